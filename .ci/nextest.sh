#!/bin/sh
# Runs `cargo nextest` with these arguments. If it is missing or too old, it is first built into target/tools.
set -eu
cd "$(dirname "$0")/.."
PATH=$PWD/target/tools/bin:$PATH
if ! cargo-nextest nextest show-config version >/dev/null 2>&1; then
    echo "building cargo-nextest once; https://nexte.st has ready-made binaries" >&2
    env -u RUSTC_WORKSPACE_WRAPPER cargo install cargo-nextest --version 0.9.143 --locked --debug --root target/tools
fi
exec cargo-nextest nextest "$@"
