#!/bin/sh
# `make try-aws`: a shell in which the kvctl of a directory talks only to the tests' emulator; see try_aws.py.
# `try-aws.sh --install` only installs the emulator and the AWS command line, both below target/.
set -eu
cd "$(dirname "$0")/.."
python=$(sh .ci/emulator.sh)
if [ -z "$python" ]; then
    [ "$1" = --install ]
    exit
fi
cli=target/tools/aws-cli
requirements=kvctl/tests/machine/requirements-hosts.txt
if [ "$(cat "$cli/made-from" 2>/dev/null)" != "$(cksum <"$requirements")" ]; then
    echo "Installing the AWS command line in $cli. This happens once." >&2
    quiet=--quiet
    [ ! -t 1 ] || quiet=
    rm -rf "$cli"
    "$python" -m pip install ${quiet:+"$quiet"} --disable-pip-version-check --no-deps --target "$cli" --requirement "$requirements"
    cksum <"$requirements" >"$cli/made-from"
fi
[ "$1" != --install ] || exit 0

# In a network of its own, nothing can leave the machine and the nodes can have their addresses of the VPC. A user
# namespace allows that without root, but some systems forbid it.
PATH=$PATH:/usr/sbin:/sbin
network='ip link set lo up && ip route add local 10.0.0.0/16 dev lo'
if command -v curl >/dev/null && unshare --map-root-user --net sh -c "$network" 2>/dev/null; then
    exec "$python" -B .ci/try_aws_relay.py \
        unshare --map-root-user --net sh -c "$network"' && exec "$@"' sh "$python" -B .ci/try_aws.py "$1" --nodes
fi
exec "$python" -B .ci/try_aws.py "$1"
