#!/bin/sh
# `try.sh FOLDER`: what `make dist` put into a folder, used as on a machine that never saw this repository: the package and
# the archive in a clean Debian without a network, the image as a container host runs it. Needs root, and the root folder
# that `.ci/hosts.sh` makes; nothing is changed in it.
set -eu
cd "$(dirname "$0")/../.."
dist=$(cd "$1" && pwd)
base=$PWD/target/hosts/base
step() { printf '\n-- dist: %s\n' "$1"; }

# in_debian SCRIPT: a shell in a copy of the clean root that is gone afterwards.
in_debian() {
    systemd-nspawn --quiet --directory="$base" --machine=kvstore-dist --volatile=overlay --bind-ro="$dist:/dist" --private-network \
        --register=no --keep-unit --as-pid2 --pipe --setenv=HOME=/root /bin/sh -euc "$1"
}
# What both ways of installing lead to: a cluster that works, until it is stopped.
cycle='kvctl cluster up
    kvctl kv put greeting "hello world"
    [ "$(kvctl kv get greeting)" = "hello world" ]
    kvctl cluster status
    kvctl cluster down'

step "checksums"
(cd "$dist" && sha256sum --check SHA256SUMS)

step "the package"
in_debian "dpkg --install /dist/kvstore_*_$(dpkg --print-architecture).deb
    dpkg --verify kvstore
    systemd-analyze verify kvnode.service
    [ \"\$(stat -c %U:%a /usr/bin/kvnode)\" = root:755 ]
    id kvnode
    grep -q override_rc /etc/needrestart/conf.d/kvstore.conf
    gzip -t /usr/share/man/man1/kvctl-cluster-up.1.gz
    $cycle
    mkdir /var/lib/kvnode && touch /var/lib/kvnode/data
    dpkg --purge kvstore
    [ -e /var/lib/kvnode/data ]
    [ ! -e /etc/needrestart/conf.d/kvstore.conf ]
    [ ! -e /usr/bin/kvnode ]"

step "the archive, by somebody who is not root"
in_debian "useradd --create-home ada
    runuser -u ada -- env HOME=/home/ada sh -euc 'cd
        tar -xzf /dist/kvstore-*-$(uname -m)-linux.tar.gz
        PATH=\$(echo \$HOME/kvstore-*/bin):\$PATH
        $cycle'"

step "the image, with a root that is read-only"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/layout" "$folder/root"
tar -xf "$dist"/kvnode-*.oci.tar -C "$folder/layout"
# Prints user, program and arguments after unpacking the layers, each of which must be what its digest says.
run=$(python3 - "$folder" <<'PYTHON'
import hashlib, json, pathlib, subprocess, sys

folder = pathlib.Path(sys.argv[1])

def blob(named):
    path = folder / "layout/blobs" / named["digest"].replace(":", "/")
    content = path.read_bytes()
    assert (len(content), "sha256:" + hashlib.sha256(content).hexdigest()) == (named["size"], named["digest"]), named
    return path

index = json.loads((folder / "layout/index.json").read_text())
manifest = json.loads(blob(index["manifests"][0]).read_text())
config = json.loads(blob(manifest["config"]).read_text())
for layer, unpacked in zip(manifest["layers"], config["rootfs"]["diff_ids"], strict=True):
    content = subprocess.run(["gzip", "-dc", blob(layer)], check=True, capture_output=True).stdout
    assert "sha256:" + hashlib.sha256(content).hexdigest() == unpacked, unpacked
    subprocess.run(["tar", "-x", "-C", folder / "root"], input=content, check=True)
config = config["config"]
print(config["User"], *config["Entrypoint"], *config["Cmd"])
PYTHON
)
# shellcheck disable=SC2016
unshare --mount --net --pid --fork --kill-child sh -euc '
    root=$1 user=$2 program=$3 data=$1/var/lib/kvnode
    shift 3
    ip link set lo up
    mount --bind "$root" "$root"
    mount --bind "$data" "$data"
    mount -t proc proc "$root/proc"
    mount -o remount,bind,ro "$root"
    if touch "$root/written" 2>/dev/null; then echo "the root can be written" >&2; exit 1; fi
    chroot --userspec="$user" "$root" "$program" --version
    chroot --userspec="$user" "$root" "$program" "$@" 2>"$data/log" &
    node=$!
    for _ in $(seq 60); do
        ready=$(curl --silent --cacert "$data/credentials/ca.pem" https://127.0.0.1:8080/readyz) && break
        sleep 0.5
    done
    [ -n "$ready" ] || { cat "$data/log" >&2; exit 1; }
    echo "$ready"
    [ "$(stat -c %u:%g "$data/credentials")" = "$user" ]
    kill "$node"
    wait "$node"
' sh "$folder/root" $run
step "all of it runs"
