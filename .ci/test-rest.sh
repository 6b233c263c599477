#!/bin/sh
# `make test-rest`: everything that must pass before a change lands, except what `make test` runs. A part whose tools are
# missing prints a line that starts with LEFT OUT, and fails with CI=true. .config/nextest.toml schedules the Rust tests.
set -eu
cd "$(dirname "$0")/.."
. .ci/build.sh
. .ci/selection.sh
. .ci/steps.sh

# What needs no compiled program. It fills the time in which the AWS SDK keeps only one core busy.
check_without_rust() {
    status=0
    for script in deny.sh playbooks.sh 'clients.sh python' hosts.sh 'try-aws.sh --install' lint.sh workflows.sh \
        'kubernetes.sh chart' 'terraform.sh static mock checkov'; do
        # shellcheck disable=SC2086  # A script with its arguments.
        sh .ci/$script || { echo "NOTE: this script failed: .ci/$script" && status=1; }
    done
    return "$status"
}

# any_of ENTRY...: a nextest filter for the tests of these entries of selection.sh.
any_of() { echo "($(printf 'test(~%s) | ' "$@")none())"; }

# With the AWS SDK, kvctl is another program, so its tests of `make test` run again. infra only gains two modules.
run_rust_tests() {
    # shellcheck disable=SC2086  # One word for each entry.
    done_before="(kind(lib) - $(any_of $slow_unit_tests)) | (binary(it) & $(any_of $guarantee_tests $command_tests))"
    with_sdk="package(kvctl) | package(kvctl-infra) & test(/^(provider::aws|user_data::tokens)::/)"
    sh .ci/nextest.sh run --workspace --locked --filterset "$with_sdk | not ($done_before)"
}

check_without_rust &
# Always the whole workspace: with other features the SDK would be compiled again.
required_step "build with the AWS SDK and lints; meanwhile licences, playbooks, scripts, the chart and terraform/" \
    cargo test --workspace --all-targets --locked --no-run
step "the end of those checks" wait $!
step "the book and its links" sh .ci/book.sh --if-possible
step "documentation examples" cargo test --workspace --doc --locked
step "Rust tests; those that nextest skips belong to \`make test\` or \`make test-deep\`" run_rust_tests
step "the Python client, and the examples of docs/usage" sh .ci/python.sh
all_steps_passed
