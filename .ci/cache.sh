#!/bin/sh
# `cache.sh restore` and `cache.sh save` keep compiled dependencies and installed tools between runs of `.ci/run`, in the
# directory that KVSTORE_CI_CACHE names. An empty value switches the cache off. Cargo's fingerprints and each tool's own
# record still decide what is up to date, and the workspace's own crates are always compiled again.
set -eu
cd "$(dirname "$0")/.."
cache=${KVSTORE_CI_CACHE-${XDG_CACHE_HOME:-${HOME:-/var/tmp}/.cache}/kvstore-ci}
[ -n "$cache" ] || exit 0
# The cache's directory may hold other things. Only entries with this file in them are ours to use and to delete.
marker=made-by-kvstore-ci
key=$({ cat Cargo.lock Cargo.toml .cargo/config.toml rust-toolchain.toml && rustc --version; } | sha256sum | cut -c 1-16)
entry=$cache/kvstore-$key
parts="debug/.fingerprint debug/build debug/deps tools deny emulator hosts/base hosts/base.made terraform/checkov
    terraform/checkov-made-from"

# An entry with another key is used too: one new crate is no reason to compile the AWS SDK again.
restore() {
    for old in "$cache"/kvstore-*; do
        if [ ! -e target ] && [ -f "$old/$marker" ] && [ -d "$old/target" ]; then
            echo "dependencies from $old"
            cp -a "$old/target" target
        fi
    done
}

save() {
    [ -d target/debug/deps ] || return 0
    for old in "$cache"/kvstore-*; do
        if [ -f "$old/$marker" ]; then rm -rf "$old"; fi
    done
    mkdir -p "$cache"
    # This fails if somebody else's directory has that name.
    mkdir "$entry"
    : >"$entry/$marker"
    for part in $parts; do
        [ -e "target/$part" ] || continue
        directory=$(dirname "$entry/part/$part")
        mkdir -p "$directory"
        # Hard links work only within one file system.
        cp -al "target/$part" "$directory" 2>/dev/null || cp -a "target/$part" "$directory"
    done
    for prefix in kvclient kvctl kvnode kvsim; do
        rm -rf "$entry/part/debug/.fingerprint/$prefix"-* "$entry/part/debug/deps/lib$prefix"*
    done
    # Test programs are large, and never reused.
    find "$entry/part/debug/deps" -type f ! -name '*.*' -delete
    mv "$entry/part" "$entry/target"
}

case ${1:-} in
restore) restore ;;
save) save ;;
*) echo "usage: sh .ci/cache.sh restore|save" >&2 && exit 2 ;;
esac
