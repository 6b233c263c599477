#!/bin/sh
# `make test`: everything that must pass before a change lands. A part whose tools are missing prints a line that starts
# with LEFT OUT, and fails with CI=true. .config/nextest.toml schedules the Rust tests.
set -eu
cd "$(dirname "$0")/.."
begun=$(date +%s)
step() { printf '\n== %s  (minute %s)\n' "$1" "$((($(date +%s) - begun) / 60))"; }
. .ci/build.sh

step "formatting"
cargo fmt --all --check
cargo fmt --check --manifest-path kvnode/fuzz/Cargo.toml
step "build with lints; meanwhile licences, playbooks, scripts, the chart, terraform/ and the test machines' root directory"
sh .ci/deny.sh && sh .ci/playbooks.sh && sh .ci/clients.sh python && sh .ci/hosts.sh && sh .ci/lint.sh &&
    sh .ci/kubernetes.sh chart && sh .ci/terraform.sh static mock checkov &
# Always the whole workspace: with other features the SDK would be compiled again.
cargo test --workspace --all-targets --locked --no-run
wait $!
step "documentation examples"
cargo test --workspace --doc --locked
step "Rust tests; meanwhile lints without the AWS SDK, which is what \`make up\` builds"
nice -n 19 cargo clippy --quiet --locked --target-dir target/without-aws --no-default-features --bins -p kvctl -p kvnode \
    -- "$KVSTORE_LINT_LEVEL" &
sh .ci/nextest.sh run --workspace --locked
echo "The tests that nextest counts as skipped run in \`make test-deep\`."
step "the Python client, the tutorial and the recipes"
sh .ci/python.sh
wait $!
