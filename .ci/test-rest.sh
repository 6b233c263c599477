#!/bin/sh
# `make test-rest`: everything that must pass before a change lands, except what `make test` runs. A part whose tools are
# missing prints a line that starts with LEFT OUT, and fails with CI=true. .config/nextest.toml schedules the Rust tests.
set -eu
cd "$(dirname "$0")/.."
. .ci/build.sh
. .ci/selection.sh
. .ci/steps.sh

check_without_rust() {
    status=0
    for script in deny.sh playbooks.sh hosts.sh 'try-aws.sh --install' lint.sh workflows.sh 'kubernetes.sh chart' \
        'terraform.sh static mock checkov'; do
        # shellcheck disable=SC2086  # A script with its arguments.
        sh .ci/$script || { echo "NOTE: this script failed: .ci/$script" && status=1; }
    done
    return "$status"
}

# any_of ENTRY...: a nextest filter for the tests of these entries of selection.sh.
any_of() { echo "($(printf 'test(~%s) | ' "$@")none())"; }

# shellcheck disable=SC2086  # One word for each entry.
done_before="(kind(lib) - $(any_of $slow_unit_tests)) | (binary(it) & $(any_of $guarantee_tests $command_tests))"
kvnode_tests='binary_id(kvnode::it)'
work=$PWD/target/without-sdk

# A build locks the target directory and replaces kvctl, so the tests that run beside it get their programs in advance.
prepare_programs_without_sdk() {
    mkdir -p "$work" &&
        cargo metadata --locked --no-deps --format-version 1 >"$work/cargo.json" &&
        sh .ci/nextest.sh list --workspace --no-default-features --locked --test it \
            --list-type binaries-only --message-format json >"$work/binaries.json" &&
        ln -f target/debug/kvctl target/debug/kvnode "$work"
}

run_kvnode_tests() {
    sh .ci/nextest.sh run --cargo-metadata "$work/cargo.json" --binaries-metadata "$work/binaries.json" \
        --filterset "$kvnode_tests - ($done_before)"
}

run_python_tests() { KVCTL=$work/kvctl KVNODE=$work/kvnode sh .ci/python.sh; }

finish_build() {
    status=0
    wait "$build" || status=$?
    cat "$work/build.log"
    return "$status"
}

# With the AWS SDK, kvctl is another program, so its tests of `make test` run again, except those that start a cluster.
# infra only gains two modules.
run_other_tests() {
    with_sdk="package(kvctl) - (binary(it) & test(/^(cluster|keys|readme)::/))"
    with_sdk="$with_sdk | package(kvctl-infra) & test(/^(provider::aws|user_data::tokens)::/)"
    sh .ci/nextest.sh run --workspace --locked --filterset "($with_sdk | not ($done_before)) - $kvnode_tests"
}

required_step "build without the AWS SDK" prepare_programs_without_sdk

# The next three steps need no SDK and leave one core idle. Their requests have deadlines, so the build gives way.
# Always the whole workspace: with other features the SDK would be compiled again.
nice -n 19 cargo test --workspace --all-targets --locked --no-run >"$work/build.log" 2>&1 &
build=$!
step "kvnode's process tests" run_kvnode_tests
step "the Python client, and the examples of docs/usage" run_python_tests
step "licences, playbooks, scripts, the chart and terraform/" check_without_rust
required_step "the end of the build with the AWS SDK and lints" finish_build

step "the book and its links" sh .ci/book.sh --if-possible
step "documentation examples" cargo test --workspace --doc --locked
step "the other Rust tests; those that nextest skips belong to \`make test\` or \`make test-deep\`" run_other_tests
all_steps_passed
