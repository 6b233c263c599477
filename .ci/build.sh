# Sourced by what builds tests. Clippy is the compiler of this workspace's own crates, so that
# one build serves lints and tests: dependencies, the AWS SDK above all, are compiled once instead of also checked once.
# This is what `cargo clippy` does itself, but for `check`.
KVSTORE_CLIPPY=$(rustup which clippy-driver 2>/dev/null || command -v clippy-driver) || {
    echo "clippy is missing (get it: rustup component add clippy)" >&2
    exit 1
}
KVSTORE_LINT_LEVEL=$(sh .ci/lint-level.sh)
export KVSTORE_CLIPPY KVSTORE_LINT_LEVEL RUSTC_WORKSPACE_WRAPPER="$PWD/.ci/clippy.sh"
# What is compiled once gains nothing from being ready for the next change. A panic still names its line.
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}" CARGO_PROFILE_DEV_DEBUG="${CARGO_PROFILE_DEV_DEBUG:-false}"
