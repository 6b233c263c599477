#!/bin/sh
# `arm.sh [KVNODE]`: runs the arm64 daemon under qemu-user, with a put, a get and a restart on each engine. Without an
# argument, it cross-compiles an unoptimised daemon as `make dist` does.
set -eu
cd "$(dirname "$0")/../.."
. .ci/dist/cross.sh
kvnode=${1:-target/aarch64-unknown-linux-gnu/debug/kvnode}
libraries=/usr/aarch64-linux-gnu
if [ "$native" = aarch64 ]; then
    run="env"
elif command -v qemu-aarch64 >/dev/null && [ -e "$libraries/lib/libc.so.6" ]; then
    run="qemu-aarch64 -L $libraries"
else
    echo "qemu is missing (get it: apt install qemu-user libc6-arm64-cross libgcc-s1-arm64-cross)" >&2
    exit 1
fi
if [ "$#" -eq 0 ]; then
    install_target aarch64
    install_zig
    CARGO_PROFILE_DEV_DEBUG=false zig_build aarch64 --package kvnode --bin kvnode
fi
readelf --file-header "$kvnode" | grep -q AArch64

work=$(mktemp -d) node=
trap '[ -z "$node" ] || kill -KILL "$node"; rm -rf "$work"' EXIT
host=127.77.0.1
request() {
    curl --silent --fail --max-time 10 --cacert "$data/credentials/ca.pem" \
        --header "Authorization: Bearer $(cat "$data/credentials/admin.token" 2>/dev/null)" "$@" "https://$host:28080/v1/kv/greeting"
}
start() {
    $run "$kvnode" --data-dir "$data" --engine "$engine" --listen-api "$host:28080" --listen-peer "$host:27946" \
        --listen-gossip "$host:27947" 2>>"$work/log" &
    node=$!
}
# Repeats a request until the node is ready for it.
eventually() {
    for _ in $(seq 120); do
        if request "$@"; then return 0; fi
        sleep 0.5
    done
    cat "$work/log" >&2
    return 1
}

for engine in sled fjall; do
    data=$work/$engine
    start
    eventually --request PUT --data "hello $engine"
    [ "$(request)" = "hello $engine" ]
    kill -KILL "$node"
    wait "$node" || true
    start
    [ "$(eventually)" = "hello $engine" ]
    kill "$node"
    wait "$node"
    node=
    echo "arm64, $engine: put, get and restart work"
done
