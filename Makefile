# Each target is a line or two that you could also type. `make help` lists them.
CARGO ?= cargo
KVCTL := target/release/kvctl
# Records that kvctl was built with its AWS commands, so that a later `make up` keeps them.
WITH_AWS := target/release/with-aws
# As C23, the default since GCC 15, mimalloc needs glibc 2.38, and Amazon Linux 2023 has 2.34.
PORTABLE_C := CFLAGS="-std=gnu17 $$CFLAGS"
# Ends with the number of tests that passed, failed and could not run, and leaves no process behind.
SUMMARY := bash .ci/summary.sh

.PHONY: up down status help build aws try-aws dist check test test-all test-rest test-deep test-real-aws verify fix
.PHONY: bench bench-backup bench-clients bench-limits bench-peers bench-verify

up: build ## build, and start a three-zone cluster on this machine
	$(KVCTL) cluster up

down: ## stop that cluster, and keep its data
	$(KVCTL) cluster down

status: ## show that cluster's health
	$(KVCTL) cluster status

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(firstword $(MAKEFILE_LIST)) | awk -F '|' '{ printf "%-15s%s\n", $$1, $$2 }'

build: ## build kvnode and kvctl, without the AWS SDK unless `make aws` has run before
	$(PORTABLE_C) $(CARGO) build --release --locked --bins $(if $(wildcard $(WITH_AWS)),,--no-default-features -p kvctl -p kvnode)

aws: ## build them with the AWS SDK, which needs 7 GB of memory
	$(PORTABLE_C) $(CARGO) build --release --locked --bins
	@mkdir -p $(dir $(WITH_AWS)) && touch $(WITH_AWS)

try-aws: $(if $(PROGRAMS),,aws) ## open a shell in which kvctl talks to an emulated AWS; PROGRAMS=DIR skips the build
	@exec sh .ci/try-aws.sh "$(or $(PROGRAMS),target/release)"

dist: ## write archives, Debian packages, the image and the Python wheel to target/dist
	sh .ci/dist.sh

check: ## the fast loop: formatting, clippy and the unit tests of `make test`, compiled incrementally
	CARGO_INCREMENTAL="$${CARGO_INCREMENTAL:-1}" $(SUMMARY) sh .ci/test.sh unit

test: ## lints, unit tests, the simulator, and real nodes for each guarantee; needs only Rust and a C compiler
	$(SUMMARY) sh .ci/test.sh

test-all: test ## `make test`, then `make test-rest`
	$(MAKE) test-rest

test-rest: ## all other process tests, the emulated AWS, test machines, Terraform, playbooks, the chart and Python
	$(SUMMARY) sh .ci/test-rest.sh

test-deep: ## the long tests: about eight hours, or only some parts (PARTS="machines upgrade")
	$(SUMMARY) sh .ci/deep.sh $(PARTS)

test-real-aws: ## create, operate and delete a cluster in YOUR AWS account; shows the cost and asks first
	sh .ci/real-aws.sh $(OPTIONS)

verify: ## formatting, lints and licences, without any test
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path kvnode/fuzz/Cargo.toml
	$(CARGO) clippy --workspace --all-targets --locked -- $$(sh .ci/lint-level.sh)
	sh .ci/deny.sh
	sh .ci/lint.sh

fix: ## format the code, and write the generated files again
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path kvnode/fuzz/Cargo.toml
	KVSTORE_REGENERATE=1 $(CARGO) test -p kvnode --lib --locked openapi

bench: build ## puts and gets of 1 KiB at 1, 16 and 64 connections on a cluster of its own
	sh .ci/bench.sh

bench-backup: build ## time and memory of backups of 10^5 and 10^6 keys, plain and compressed with encryption
	python3 -B kvctl/benches/backup.py

bench-clients: $(if $(PROGRAMS),,build) ## concurrent gets beside a loop, lock hand-overs beside etcdctl; PROGRAMS=DIR has kvnode and kvctl
	programs="$$(cd "$(or $(PROGRAMS),target/release)" && pwd)" && \
		KVNODE="$$programs/kvnode" KVCTL="$$programs/kvctl" PYTHONPATH=kvnode/client/python/src \
		python3 -B kvnode/benches/compare/clients.py \
		"$$(sh .ci/python.sh --interpreter)" -B kvnode/client/python/tests/benchmark.py

bench-verify: build ## CPU time and memory of `verify sg-rules` on plans of 264 and 2 640 resources
	python3 -B kvctl/benches/verify.py

bench-limits: ## a busy token beside a quiet one, and a queue behind deleted keys; rewrites docs/performance.md (or PARTS="put list batch queue ...")
	python3 -B kvnode/benches/compare/limits.py $(PARTS)

bench-peers: ## both engines beside etcd and Redis; rewrites docs/performance.md (PARTS="applications small nodes zones distance stalls sizes background many")
	python3 -B kvnode/benches/compare/run.py $(PARTS)
