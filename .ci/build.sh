# Sourced by what builds tests. Clippy is the compiler of this workspace's own crates (a warning is an error), so that
# one build serves lints and tests: dependencies, the AWS SDK above all, are compiled once instead of also checked once.
# This is what `cargo clippy` does itself, but for `check`.
RUSTC_WORKSPACE_WRAPPER=$(rustup which clippy-driver 2>/dev/null || command -v clippy-driver) || {
    echo "clippy is missing (get it: rustup component add clippy)" >&2
    exit 1
}
CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__
export RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS
# Cargo starts every test program through this runner.
. .ci/bounded.sh
export "CARGO_TARGET_$(rustc --print host-tuple | tr a-z- A-Z_)_RUNNER=$bounded"
# What is compiled once gains nothing from being ready for the next change. A panic still names its line.
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}" CARGO_PROFILE_DEV_DEBUG="${CARGO_PROFILE_DEV_DEBUG:-false}"
