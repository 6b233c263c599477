#!/bin/sh
# `sh .ci/previous.sh [VERSION]` builds a release, by default the last one, and prints the directory that holds it:
#
#   kvnode, kvctl   its programs; they have the AWS SDK only after a call with KVSTORE_PREVIOUS_AWS=1
#   source/         its files
#   tests           its process tests of kvctl, which run the programs that are put into target/debug/ beside them
#
# Today's profiles and features let the build reuse the dependencies of the tests. A shallow clone lacks the commit: the
# tests are then LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
last=0.7.0
version=${1:-$last}
case $version in
0.3.0) released=07751d347824caf9a78a330d7933a1c42202feca ;;
0.4.0) released=0db7e9e1b4648abda3c1f8cf182ed2c28b66d313 ;;
0.5.0) released=6cc5a57472ae6e48f7c368c2295ff82aca329831 ;;
0.6.0) released=59131da6295f4ba078012003e652c72155a700bd ;;
0.7.0) released=530eba8245fd395008878d214d0d0b185ef0b878 ;;
*) echo "release $version is unknown; add its commit to .ci/previous.sh" >&2; exit 2 ;;
esac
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
    if [ "$version" = 0.3.0 ] || [ "$version" = 0.4.0 ]; then
        # Today's features of crates that the release's Cargo.lock already pins. No version changes.
        cat >>"$folder/source/kvctl/Cargo.toml" <<'END'
[target.'cfg(unix)'.dependencies]
futures-util = "0.3"
getrandom = { version = "0.2", features = ["std"] }
hyper-rustls = { version = "0.27", default-features = false, features = ["native-tokio"] }
proc-macro2 = { version = "1", features = ["span-locations"] }
tracing = "0.1"
END
        cargo update --workspace --manifest-path "$folder/source/Cargo.toml"
    fi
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
