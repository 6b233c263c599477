#!/bin/sh
# The deep part `portable`: links both programs in a Debian 13 root, and deploys them from there with each engine at
# 2 Mbit/s. The Rust code is that of the tests, because only the C compiler and the linker see the system's glibc.
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
work=$PWD/target/portable
root=$work/debian13
python=$(sh .ci/emulator.sh)

if [ "${1:-}" != --own-mounts ]; then
    [ "$(id -u) $(uname -m)" = "0 x86_64" ] || { echo "this part needs root on an x86-64 machine" >&2; exit 1; }
    if [ ! -e "$root.made" ]; then
        rm -rf "$root"
        mkdir -p "$root"
        debootstrap --variant=minbase --include=gcc,libc6-dev,ca-certificates trixie "$root" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"}
        : >"$root.made"
    fi
    # The glibc version of Amazon Linux 2023.
    conda_install "$work/glibc" sysroot_linux-64=2.34 libgcc
    sh .ci/terraform.sh mirror
    exec unshare --mount sh .ci/portable.sh --own-mounts
fi

export TF_CLI_CONFIG_FILE="$PWD/target/terraform/cli.tfrc"
mirror=$(sed -n 's/ *path = "\(.*\)"/\1/p' "$TF_CLI_CONFIG_FILE")
for directory in /dev /proc "$PWD" "$(rustc --print sysroot)" "${CARGO_HOME:-$HOME/.cargo}/registry" "$mirror"; do
    mkdir -p "$root$directory"
    mount --bind "$directory" "$root$directory"
done
cp "$(command -v terraform)" "$root/usr/bin/"

"$python" -B .ci/portable/link.py "$work"
# The engines mostly wait for the network, and each has its own.
printf '%s\n' sdk terraform | PYTHONPATH=.ci xargs -n 1 -P 2 unshare --net "$python" -B .ci/portable/deploy.py "$work"
