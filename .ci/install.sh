#!/usr/bin/env bash
# Installs what `make test-all` calls and the machine lacks: packages of Debian or Ubuntu, which needs root, and
# micromamba and Terraform into target/tools/bin, which must be in PATH. `install.sh deep` adds the tools of the deep parts.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=$PWD/target/tools

# Each program with its package.
wanted=(cc:gcc make:make git:git curl:curl debootstrap:debootstrap systemd-nspawn:systemd-container ip:iproute2
    mkfs.ext4:e2fsprogs losetup:mount unshare:util-linux openssl:openssl ssh:openssh-client strip:binutils
    faketime:faketime nft:nftables haproxy:haproxy setpriv:util-linux shellcheck:shellcheck jq:jq setfacl:acl
    xz:xz-utils)
if [ "${1:-}" = deep ]; then
    wanted+=(nginx:nginx prometheus:prometheus node:nodejs npm:npm go:golang-go java:default-jdk-headless qemu-aarch64:qemu-user c++:g++
        chromium:chromium buildah:buildah)
fi
missing=()
for pair in "${wanted[@]}"; do
    command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
done
# Ubuntu lacks the keys with which debootstrap checks Debian's packages.
[ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || missing+=(debian-archive-keyring)
if [ "${1:-}" = deep ] && ! [ -e /usr/aarch64-linux-gnu/lib/libgcc_s.so.1 ]; then
    missing+=(libc6-arm64-cross libgcc-s1-arm64-cross)
fi
python3 -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || missing+=(python3 python3-venv)
if [ "${#missing[@]}" -gt 0 ]; then
    apt-get update
    DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "${missing[@]}"
fi

mkdir -p "$tools/bin"
if ! command -v micromamba >/dev/null; then
    # Debian 12 has no micromamba. rattler, the conda project's library, gets it from conda-forge.
    python3 -m venv --clear "$tools/rattler"
    "$tools/rattler/bin/pip" install --quiet --disable-pip-version-check py-rattler==0.30.0
    "$tools/rattler/bin/python" - "$tools/micromamba" <<'PYTHON'
import asyncio, sys
from rattler import VirtualPackage, install, solve

async def main() -> None:
    records = await solve(["conda-forge"], ["micromamba=2"], virtual_packages=VirtualPackage.detect())
    await install(records, sys.argv[1], show_progress=False)

asyncio.run(main())
PYTHON
    ln -sf ../micromamba/bin/micromamba "$tools/bin/micromamba"
fi
if ! command -v terraform >/dev/null; then
    . .ci/conda.sh
    conda_install "$tools/terraform" 'terraform>=1.11'
    ln -sf ../terraform/bin/terraform "$tools/bin/terraform"
fi
