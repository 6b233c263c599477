# Thin: each target is one line a person could type. `up` and `test` are the two that README names.
CARGO ?= cargo
KVCTL := target/release/kvctl
# Tells that kvctl has its AWS commands, so that a later `make up` does not take them away.
WITH_AWS := target/release/with-aws
# As C23, the default since GCC 15, mimalloc needs glibc 2.38, and Amazon Linux 2023 has 2.34.
PORTABLE_C := CFLAGS="-std=gnu17 $$CFLAGS"
# Leaves no process behind, and ends with a list of what was skipped.
SUPERVISED := bash .ci/summary.sh python3 .ci/supervise.py

.PHONY: up down status check test test-deep test-real-aws verify fix bench bench-backup bench-clients bench-limits bench-peers bench-verify build aws dist

up: build ## build and start a three-zone cluster on this machine
	$(KVCTL) cluster up

down: ## stop it; data stays
	$(KVCTL) cluster down

status: ## how it does
	$(KVCTL) cluster status

build: ## kvnode and kvctl for this machine; the AWS SDK is compiled only if `make aws` did so before
	$(PORTABLE_C) $(CARGO) build --release --locked --bins $(if $(wildcard $(WITH_AWS)),,--no-default-features -p kvctl -p kvnode)

aws: ## the same with `kvctl --provider aws`; the SDK takes minutes and some GB of memory to compile
	$(PORTABLE_C) $(CARGO) build --release --locked --bins
	touch $(WITH_AWS)

dist: ## programs for machines without a compiler, in target/dist: archives, Debian packages, image, Python wheel
	sh .ci/dist.sh

check: ## the fast loop: formatting, clippy, unit tests and a simulator sample, without the AWS SDK
	bash .ci/summary.sh sh .ci/check.sh

test: ## everything: formatting, lints, licences, unit, property and model tests, real clusters, AWS emulated, machines
	$(SUPERVISED) sh .ci/test.sh

test-deep: ## what takes too long for that: about eight hours, or some parts of it (PARTS="machines upgrade")
	$(SUPERVISED) sh .ci/deep.sh $(PARTS)

test-real-aws: ## a cluster's whole life in YOUR AWS account; shows the cost and asks first (docs/aws/testing.md)
	sh .ci/real-aws.sh $(OPTIONS)

verify: ## what needs no cluster and writes nothing
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path kvnode/fuzz/Cargo.toml
	$(CARGO) clippy --workspace --all-targets --locked -- $$(sh .ci/lint-level.sh)
	sh .ci/deny.sh
	sh .ci/lint.sh

fix: ## rewrite what can be rewritten: formatting, generated files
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
