#!/bin/sh
# `make test`: the tests that selection.sh names, without the AWS SDK. They need only rustup, a C compiler and make, so
# they run under plain `cargo test`. `test.sh unit` is `make check`, which stops after the unit tests.
set -eu
cd "$(dirname "$0")/.."
. .ci/build.sh
. .ci/bounded.sh
. .ci/selection.sh
. .ci/steps.sh

# Always the whole workspace: a single package has other features, and its dependencies would be compiled again.
# shellcheck disable=SC2086  # A command with its options.
cargo_test() { $bounded cargo test --workspace --no-default-features --locked --no-fail-fast "$@"; }

# Runs one process test, and prints its output only if it fails, because several run at once.
if [ "${1:-}" = --one ]; then
    if output=$(cargo_test --quiet --test it -- --exact "$2" 2>&1); then
        echo "$2"
        echo "$output" | grep -v ' 0 passed;' | grep '^test result: '
    else
        echo "$output"
        exit 1
    fi
    exit
fi

check_formatting() { cargo fmt --all --check && cargo fmt --check --manifest-path kvnode/fuzz/Cargo.toml; }

# shellcheck disable=SC2046,SC2086  # One word for each entry.
run_unit_tests() { cargo_test --quiet --lib -- $(printf -- '--skip %s ' $slow_unit_tests); }

# A renamed test must not drop out of the selection unnoticed.
check_selection() {
    names=$(cargo_test --quiet --test it -- --list)
    for entry in $guarantee_tests $command_tests; do
        echo "$names" | grep -qF "$entry" || { echo ".ci/selection.sh: no test matches $entry" >&2 && return 1; }
    done
}

# The requests of these tests have deadlines, so each cluster gets two cores.
run_guarantee_tests() { echo "$guarantee_tests" | xargs -n 1 -P "$((($(nproc) + 1) / 2))" sh .ci/test.sh --one; }

# shellcheck disable=SC2086  # One word for each entry.
run_command_tests() { cargo_test --quiet --test it -- $command_tests; }

step "formatting" check_formatting
if [ "${1:-}" = unit ]; then
    required_step "build with lints" cargo_test --lib --no-run
    step "unit tests and the simulator" run_unit_tests
    all_steps_passed
    exit
fi
required_step "build with lints" cargo_test --lib --test it --no-run
step "unit tests and the simulator" run_unit_tests
required_step "the selection of process tests" check_selection
step "the guarantees, on real nodes" run_guarantee_tests
step "README's commands, the documents and the architecture" run_command_tests
echo "NOTE: \`make test-all\` adds the large models, the other process tests, the AWS SDK against an emulator, test machines,"
echo "NOTE: Terraform, the playbooks, the chart, the Python client, and the checks of scripts and licences."
all_steps_passed
