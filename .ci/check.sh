#!/bin/sh
# `make check`: formatting, clippy, unit tests and a sample of the simulator, built incrementally without the AWS SDK.
set -eu
cd "$(dirname "$0")/.."
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-1}"
. .ci/build.sh
cargo fmt --all --check
sh .ci/nextest.sh run --profile check --workspace --exclude kvsim-daemon --no-default-features --locked --lib
