#!/bin/sh
# Runs `cargo nextest` with these arguments. If it is missing or too old, it is first built into target/tools.
set -eu
cd "$(dirname "$0")/.."
PATH=$PWD/target/tools/bin:$PATH
if ! cargo-nextest nextest show-config version >/dev/null 2>&1; then
    echo "building cargo-nextest once; https://nexte.st has ready-made binaries" >&2
    env -u RUSTC_WORKSPACE_WRAPPER cargo install cargo-nextest --version 0.9.143 --locked --debug --root target/tools
fi
# The settings of the make targets. With others, cargo would compile the workspace again.
[ -n "${KVSTORE_CLIPPY:-}" ] || . .ci/build.sh
# Two slots for each core, and one for the background; see .config/nextest.toml. One test of kvnode takes four.
cores=$(nproc)
export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$((cores < 2 ? 5 : 2 * cores + 1))}"
exec cargo-nextest nextest "$@"
