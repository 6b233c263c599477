#!/bin/sh
# `sh .ci/previous.sh` builds the last release, and prints the directory that holds it:
#
#   kvnode, kvctl   its programs; they have the AWS SDK only after a call with KVSTORE_PREVIOUS_AWS=1
#   source/         its files
#   tests           its process tests of kvctl, which run the programs that are put into target/debug/ beside them
#
# Today's profiles and features let the build reuse the dependencies of the tests. A shallow clone lacks the commit: the
# tests are then LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
version=0.9.0
released=35faf1c1642bc267c24949115d98871e665128b2
folder=$PWD/target/previous/$version
if ! git rev-parse --quiet --verify "$released^{commit}" >/dev/null; then
    echo "LEFT OUT: the tests with release $version, which this clone does not have (git fetch --unshallow)" >&2
    [ "${CI:-}" != true ]
    exit
fi
options=--no-default-features
if [ "${KVSTORE_PREVIOUS_AWS:-}" = 1 ]; then
    options=
    [ -e "$folder/with-aws" ] || rm -f "$folder/made"
fi
if [ "$(cat "$folder/made" 2>/dev/null || true)" != "$released $folder" ]; then
    rm -rf "$folder"
    mkdir -p "$folder/source" "$folder/target/debug"
    git archive "$released" | tar -x -C "$folder/source"
    sed -i '/^\[profile\./,$d' "$folder/source/Cargo.toml"
    sed -n '/^\[profile\./,$p' Cargo.toml >>"$folder/source/Cargo.toml"
    # With a name of their own, kvctl's tests are built without kvnode's.
    printf '[[test]]\nname = "kvctl-processes"\npath = "tests/it/main.rs"\n' >>"$folder/source/kvctl/Cargo.toml"
    for part in .fingerprint build deps; do
        [ ! -d "target/debug/$part" ] || cp -al "target/debug/$part" "$folder/target/debug/"
    done
    # Today's lints do not apply to a release.
    unset RUSTC_WORKSPACE_WRAPPER
    CARGO_INCREMENTAL=0 cargo build --locked --manifest-path "$folder/source/Cargo.toml" --target-dir "$folder/target" $options \
        --workspace --bin kvnode --bin kvctl --test kvctl-processes >&2
    cp "$folder/target/debug/kvnode" "$folder/target/debug/kvctl" "$folder/"
    find "$folder/target/debug/deps" -name 'kvctl_processes-*' -perm -u+x -exec cp {} "$folder/tests" \;
    rm -rf "$folder/target"
    [ -n "$options" ] || : >"$folder/with-aws"
    echo "$released $folder" >"$folder/made"
fi
echo "$folder"
