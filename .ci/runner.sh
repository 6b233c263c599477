#!/bin/sh
# Cargo and nextest start every program through this script. Tests that start daemons run under supervise.py, and tests
# against the AWS emulator also in a network namespace with only loopback, so that nothing can reach the real AWS.
set -eu
[ "${NEXTEST_TEST_GROUP:-}" != background ] || renice -n 15 -p $$ >/dev/null 2>&1 || true
case $1 in
*/deps/it-* | */deps/aws-* | */deps/machine-* | */deps/hosts-*) ;;
*) exec "$@" ;;
esac
[ "${2:-}" != --list ] || exec "$@"
ci=${0%/*}
target=${1%/*/deps/*}
python=$target/emulator/venv/bin/python
[ -x "$python" ] || python=python3
# `make test` must work without Python. Its tests then rely on their own cleanup.
"$python" -c '' 2>/dev/null || exec "$@"

# Users other than root need a user namespace to own the network namespace.
user=
[ "$(id -u)" = 0 ] || user=yes
case $1 in
*/deps/aws-*) [ "$python" != python3 ] && unshare --net ${user:+--map-root-user} true 2>/dev/null ;;
*) false ;;
esac || exec "$python" "$ci/supervise.py" "$@"

detach=
isolate() {
    cd "$ci/.."
    exec ${detach:+setsid} unshare --net ${user:+--map-root-user} "$python" "$ci/loopback.py" "$python" "$ci/supervise.py" "$@"
}
[ "${NEXTEST_TEST_GROUP:-}" = emulator ] || isolate "$@"
case " $*" in
*" commands::safeguards::"*) isolate "$@" ;;
*" commands::"* | *" conformance::"* | *" drift::"* | *" network::"* | *" verify::"*) ;;
*) isolate "$@" ;;
esac

# An emulator takes seconds to start, and nextest runs each test in its own process. Tests that start no daemon therefore
# share the emulator and the namespace of their slot. The emulator exits when nextest does.
slot=$target/nextest/emulator-$NEXTEST_RUN_ID-$NEXTEST_TEST_GROUP_SLOT
if ! [ -s "$slot.port" ] || ! nsenter --target "$(cat "$slot.pid")" --net ${user:+--user --preserve-credentials} true; then
    mkdir -p "$target/nextest"
    : >"$slot.port"
    # When a test ends, nextest kills its process group, and supervise.py its children.
    (
        detach=yes
        isolate "$python" -B tests/aws/emulator/launcher.py 0 "$PPID" >"$slot.port" 2>"$slot.log" &
        echo $! >"$slot.pid"
    )
    until [ -s "$slot.port" ]; do
        kill -0 "$(cat "$slot.pid")" 2>/dev/null || { cat "$slot.log" >&2 && exit 1; }
        sleep 0.1
    done
fi
KVCTL_TEST_EMULATOR_PORT=$(cat "$slot.port")
export KVCTL_TEST_EMULATOR_PORT
exec nsenter --target "$(cat "$slot.pid")" --net ${user:+--user --preserve-credentials} "$python" "$ci/supervise.py" "$@"
