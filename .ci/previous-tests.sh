#!/bin/sh
# `sh .ci/previous-tests.sh` runs the last release's own tests, unchanged, against the programs in target/debug:
#
#   - its process tests of `kv`, `lock`, `backup` and `restore`, against today's kvctl and kvnode
#   - the tests of its Python client, with its kvctl, against today's kvnode
#
# They show changes of behaviour, which a list of flags cannot. A test that fails is a break of the promise, unless
# previous-tests.excluded gives the reason. An argument, `kvctl` or `python`, selects one of the two.
set -eu
cd "$(dirname "$0")/.."
# shellcheck source=.ci/bounded.sh
. .ci/bounded.sh
root=$PWD
release=$(sh .ci/previous.sh)
[ -n "$release" ] || exit 0

# Prints the names of the excluded tests of one suite.
excluded() { awk -v suite="$1" '$1 == suite { print $2 }' .ci/previous-tests.excluded; }

run_kvctl() {
    mkdir -p "$release/target/debug"
    ln -f target/debug/kvctl target/debug/kvnode "$release/target/debug/"
    names=$("$release/tests" --list --format terse cluster::keys:: cluster::lock | sed 's/: test$//')
    for name in $(excluded kvctl); do
        echo "$names" | grep -qxF "$name" || { echo "the last release has no test $name to exclude" >&2; return 1; }
        names=$(echo "$names" | grep -vxF "$name")
    done
    [ -n "$names" ] || { echo "no test of the last release was found" >&2; return 1; }
    # setsid drops the terminal, on which `kvctl lock` behaves differently.
    # shellcheck disable=SC2086  # A command with its options, and names without spaces.
    (cd "$release/source/kvctl" && python3 "$root/.ci/supervise.py" $bounded setsid --wait \
        "$release/tests" --include-ignored --test-threads 2 --exact $names)
}

run_python() {
    excluded python | sed 's/^/--deselect=/' |
        KVSTORE_SOURCES=$release/source KVCTL=$release/kvctl KVNODE=$root/target/debug/kvnode xargs sh .ci/python.sh
}

status=0
[ "${1:-}" = python ] || run_kvctl || status=1
[ "${1:-}" = kvctl ] || run_python || status=1
exit "$status"
