#!/bin/sh
# Runs real Consul clients against `kvctl consul-proxy`, with the binaries in target/debug or those that KVNODE and KVCTL
# name. Arguments go to pytest. `--install` only installs the programs, and prints their directory. The tests need root,
# for a network namespace in which they cut a proxy off.
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
. .ci/bounded.sh
root=$PWD
tools=$root/target/consul
tests=$root/kvctl/consul/tests

# conda-forge has no consul-template, but Vault's agent embeds it.
conda_install "$tools/programs" consul=1.7.3 postgresql=18.6 traefik=3.7.1 vault=2.0.1
if [ "${1:-}" = --install ]; then
    echo "$tools/programs/bin"
    exit 0
fi

wanted=$(cksum <"$tests/requirements.txt")
if [ "$(cat "$tools/python/made-from" 2>/dev/null || true)" != "$wanted" ]; then
    python3 -m venv --clear "$tools/python"
    "$tools/python/bin/pip" install --quiet --disable-pip-version-check --no-deps --requirement "$tests/requirements.txt"
    echo "$wanted" >"$tools/python/made-from"
fi

[ "$(id -u)" = 0 ] || { echo "the tests of Consul clients need root; run them with sudo" >&2 && exit 1; }
python=$tools/python/bin/python
export PATH="$tools/python/bin:$tools/programs/bin:$PATH"
export PYTHONPATH="$root/kvnode/client/python/src:$root/kvnode/client/python/tests"
# shellcheck disable=SC2086  # A command with its options.
exec unshare --net "$python" -B .ci/loopback.py "$python" -B "$root/.ci/supervise.py" $bounded \
    "$python" -B -m pytest -p no:cacheprovider --verbose --capture=no --durations=0 --durations-min=5 "$tests" "$@"
