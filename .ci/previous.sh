#!/bin/sh
# Builds kvnode and kvctl of release 0.3.0 for the upgrade tests, and prints the directory that holds them and their
# `source`. Today's profiles let the build reuse the dependencies of the tests. A shallow clone lacks that commit: the
# tests are then LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
released=07751d347824caf9a78a330d7933a1c42202feca
folder=$PWD/target/previous
leave_out() {
    echo "LEFT OUT: the upgrade from release 0.3.0, $1" >&2
    [ "${CI:-}" != true ]
    exit
}
if ! git rev-parse --quiet --verify "$released^{commit}" >/dev/null; then
    leave_out "which this clone does not have (git fetch --unshallow)"
fi
if [ "$(cat "$folder/made" 2>/dev/null || true)" != "$released" ]; then
    rm -rf "$folder"
    mkdir -p "$folder/source" "$folder/target/debug"
    git archive "$released" | tar -x -C "$folder/source"
    sed -i '/^\[profile\./,$d' "$folder/source/Cargo.toml"
    sed -n '/^\[profile\./,$p' Cargo.toml >>"$folder/source/Cargo.toml"
    for part in .fingerprint build deps; do
        [ ! -d "target/debug/$part" ] || cp -al "target/debug/$part" "$folder/target/debug/"
    done
    # Its lints were its own time's business.
    unset RUSTC_WORKSPACE_WRAPPER
    # `--examples` selects no target, but gives the dependencies the features that they have in a test build.
    if ! cargo build --manifest-path "$folder/source/Cargo.toml" --target-dir "$folder/target" --locked \
        --workspace --examples --bin kvnode --bin kvctl >&2; then
        leave_out "which does not build"
    fi
    cp "$folder/target/debug/kvnode" "$folder/target/debug/kvctl" "$folder/"
    rm -rf "$folder/target"
    echo "$released" >"$folder/made"
fi
echo "$folder"
