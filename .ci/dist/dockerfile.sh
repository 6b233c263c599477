#!/bin/sh
# `dockerfile.sh DIRECTORY`: builds the Dockerfile with buildah, compares the image with the one that `make dist` put into
# the directory, and runs a node from it. Needs root. To need no registry, the builder's base is an empty image in which
# this machine's /usr and Rust toolchain are mounted. The build reuses what `make build` has compiled.
set -eu
dist=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
work=$PWD/target/dockerfile
rm -rf "$work"
mkdir -p "$work/base/tmp" "$work/base/etc"
trap 'rm -rf "$work"' EXIT
builder() { buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs "$@"; }
export BUILDAH_ISOLATION=chroot TMPDIR="$work"

toolchain=$(rustc --print sysroot)
cargo_home=${CARGO_HOME:-$HOME/.cargo}
cargo fetch --locked
for directory in bin sbin lib lib64; do ln -s "usr/$directory" "$work/base/$directory"; done
cp -a /etc/alternatives /etc/passwd "$work/base/etc"
base=$(builder from scratch)
builder copy --quiet "$base" "$work/base" /
builder config --env "PATH=$toolchain/bin:/usr/bin" --env "CARGO_HOME=$cargo_home" --env CARGO_NET_OFFLINE=true \
    --env CARGO_TARGET_DIR=/compiled "$base"
builder commit --quiet "$base" localhost/builder
builder build --pull-never --build-arg BUILDER=localhost/builder --volume /usr/bin:/usr/bin:ro --volume /usr/lib:/usr/lib:ro \
    --volume /usr/lib64:/usr/lib64:ro --volume /usr/include:/usr/include:ro --volume /usr/share:/usr/share:ro \
    --volume "$toolchain:$toolchain:ro" --volume "$cargo_home:$cargo_home" --volume "$PWD/target:/compiled" --tag built .

# describe IMAGE: its settings, and the mode and owner of each file.
describe() {
    builder inspect --type image "$1" | jq --sort-keys '.OCIv1.config | del(.Labels."io.buildah.version")'
    find "$(builder mount "$(builder from "$1")")" -mindepth 1 -printf '%P %M %U:%G\n' | sort
}
describe localhost/built >"$work/built"
describe "$(builder pull --quiet "oci-archive:$(echo "$dist"/kvnode-*.oci.tar)")" >"$work/packed"
grep -q '^var/lib/kvnode drwxr-xr-x 65532:65532$' "$work/built"
diff "$work/packed" "$work/built"

builder push --quiet localhost/built "oci:$work/layout"
tar --create --file "$work/built.tar" --directory "$work/layout" .
unshare --net --mount --pid --fork --kill-child --mount-proc python3 -B .ci/dist/containers.py "$work/built.tar"
