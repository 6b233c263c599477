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
    [ -s /usr/share/doc/kvstore/docs/runbooks/node-down.md ]
    [ -s /usr/share/doc/kvstore/html/docs/runbooks/node-down.html ]
    [ -s /usr/share/ansible/collections/ansible_collections/kvstore/cluster/roles/kvnode/files/kvnode.service ]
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

step "the image and compose.yaml"
sh .ci/dist/containers.sh "$dist"
step "the Dockerfile"
sh .ci/dist/dockerfile.sh "$dist"
step "what a release adds"
sh .ci/release.sh complete "$dist" registry.example.com/kvnode
(cd "$dist" && sha256sum --check SHA256SUMS | grep -c 'tgz: OK\|cdx.json: OK' | grep -x 2)
jq --exit-status 'any(.components[]; .name == "rustls")' "$dist"/*.cdx.json
target/kubernetes/helm/bin/helm template "$dist"/kvstore-*.tgz --kube-version 1.30.0 --set 'zones={a,b,c}' |
    grep -m 1 'image: "*registry.example.com/kvnode:'
sh .ci/release.sh push "$dist" "oci:$dist/pushed"
list=$(jq --raw-output '.manifests[0].digest | sub(":"; "/")' "$dist/pushed/index.json")
jq --exit-status --arg own "$(dpkg --print-architecture)" '[.manifests[].platform.architecture] == [$own]' "$dist/pushed/blobs/$list"
rm -r "$dist/pushed"
step "all of it runs"
