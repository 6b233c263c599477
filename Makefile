# `make help` lists the targets.
CARGO ?= cargo
KVCTL := target/release/kvctl
# Names the local cluster, because the current context or a variable may select another one.
LOCAL := local --provider local
# The two programs that are shipped. The other packages have the simulator and tools for tests.
SHIPPED := -p kvctl -p kvnode --bins
# Records that kvctl was built with its AWS commands, so that a later `make up` keeps them.
WITH_AWS := target/release/with-aws
# Runs a test script, stops any process that it left behind, and prints how many tests passed, failed or were skipped.
SUMMARY := bash .ci/summary.sh

.PHONY: up down status help build aws try-aws dist book check test test-changed test-all test-rest test-deep test-real-aws verify fix
.PHONY: bench bench-backup bench-clients bench-limits bench-peers bench-scale bench-verify

up: build ## build, and start a three-zone cluster on this machine
	$(KVCTL) cluster up $(LOCAL)

down: ## stop the local cluster, and keep its data
	$(KVCTL) cluster down $(LOCAL)

status: ## show the local cluster's health
	$(KVCTL) cluster status $(LOCAL)

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(firstword $(MAKEFILE_LIST)) | awk -F '|' '{ printf "%-15s%s\n", $$1, $$2 }'

build: ## build kvnode and kvctl, without the AWS SDK unless `make aws` has run before
	$(CARGO) build --release --locked $(SHIPPED) $(if $(wildcard $(WITH_AWS)),,--no-default-features)

aws: ## build kvnode and kvctl with the AWS SDK, which needs 8 GB of memory
	$(CARGO) build --release --locked $(SHIPPED)
	@mkdir -p $(dir $(WITH_AWS)) && touch $(WITH_AWS)

try-aws: $(if $(PROGRAMS),,aws) ## open a shell in which kvctl talks to an emulated AWS; PROGRAMS=DIR skips the build
	@exec sh .ci/try-aws.sh "$(or $(PROGRAMS),target/release)"

dist: ## write archives, Debian packages, the image and the Python wheel to target/dist
	sh .ci/dist.sh

book: ## render the manual to target/book/html, and check its links
	sh .ci/book.sh

check: ## the fast loop: formatting, clippy and the unit tests of `make test`, compiled incrementally
	CARGO_INCREMENTAL="$${CARGO_INCREMENTAL:-1}" $(SUMMARY) sh .ci/test.sh unit

test: ## lints, unit tests, the simulator, and real nodes for each guarantee; needs only Rust and a C compiler
	$(SUMMARY) sh .ci/test.sh

test-changed: ## the tests that cover what differs from REVISION (default: main); LIST=1 only lists them
	sh .ci/changed.sh $(if $(LIST),--list) $(or $(REVISION),main)

test-all: test ## `make test`, then `make test-rest`
	$(MAKE) test-rest

test-rest: ## all other process tests, the emulated AWS, test machines, Terraform, playbooks, the chart, the book and Python
	$(SUMMARY) sh .ci/test-rest.sh

test-deep: ## the long tests: several hours, or only some parts (PARTS="machines upgrade")
	$(SUMMARY) sh .ci/deep.sh $(PARTS)

test-real-aws: ## create, operate and delete a cluster in YOUR AWS account; shows the cost and asks first
	sh .ci/real-aws.sh $(OPTIONS)

verify: ## formatting, lints and licences, without any test
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path kvnode/fuzz/Cargo.toml
	$(CARGO) clippy --workspace --all-targets --locked -- $$(sh .ci/lint-level.sh)
	sh .ci/deny.sh
	sh .ci/lint.sh

fix: ## format the code, and regenerate the OpenAPI document, the command reference, the network tables and terraform/cluster
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path kvnode/fuzz/Cargo.toml
	KVSTORE_REGENERATE=1 $(CARGO) test -p kvnode --lib --locked openapi
	KVSTORE_REGENERATE=1 $(CARGO) test --workspace --no-default-features --test it --locked -- command_reference network_tables terraform_module

bench: build ## measure puts and gets of 1 KiB at 1, 16 and 64 connections on a temporary cluster
	sh .ci/bench.sh

bench-backup: build ## measure the time and memory of plain and encrypted backups of 10^5 and 10^6 keys
	python3 -B kvctl/benches/backup.py

bench-clients: $(if $(PROGRAMS),,build) ## compare concurrent with sequential gets, and lock handovers with etcdctl; PROGRAMS=DIR skips the build
	programs="$$(cd "$(or $(PROGRAMS),target/release)" && pwd)" && \
		KVNODE="$$programs/kvnode" KVCTL="$$programs/kvctl" PYTHONPATH=kvnode/client/python/src \
		"$$(sh .ci/python.sh --interpreter)" -B kvnode/client/python/tests/benchmark.py

bench-verify: build ## measure the CPU time and memory of `verify sg-rules` on plans of 264 and 2 640 resources
	python3 -B kvctl/benches/verify.py

bench-limits: ## measure how a busy token slows a quiet one, and deleted keys a queue; rewrites the manual's tables (or PARTS="put list batch queue ...")
	python3 -B kvnode/benches/compare/limits.py $(PARTS)

bench-scale: ## check what ten times the keys cost; rewrites the manual's tables (PARTS="small-cache default-cache")
	python3 -B kvnode/benches/compare/scale.py $(PARTS)

bench-peers: ## compare both engines with etcd and Redis; rewrites the manual's tables (PARTS="applications tasks retries small nodes zones distance stalls consul mirror sizes background many")
	PYTHONPATH=kvnode/client/python/src "$$(sh .ci/python.sh --interpreter)" -B kvnode/benches/compare/run.py $(PARTS)
