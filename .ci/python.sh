#!/bin/sh
# Runs the tests of the Python client against the binaries in target/debug, or those that KVNODE and KVCTL name.
# Arguments go to pytest. `--interpreter` only prepares the virtual environment and prints its interpreter. Without
# Python or a package index the tests are LEFT OUT, which is a failure with CI=true. KVSTORE_SOURCES names the
# source tree of another release, whose client and tests then run instead.
set -eu
cd "$(dirname "$0")/.."
client=kvnode/client/python
tools=$PWD/target/python
requirements=$client/tests/requirements.txt

leave_out() {
    echo "LEFT OUT: the Python client: $1" >&2
    [ "${CI:-}" != true ] || exit 1
    exit 0
}

wanted=$(cksum <"$requirements")
if [ "$(cat "$tools/made-from" 2>/dev/null || true)" != "$wanted" ]; then
    { python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' && python3 -m venv --clear "$tools"; } >&2 ||
        leave_out "Python 3.11 or newer with venv is missing (get it: apt install python3 python3-venv)"
    "$tools/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps --requirement "$requirements" >&2 ||
        leave_out "its packages cannot be installed (see above)"
    echo "$wanted" >"$tools/made-from"
fi
if [ "${1:-}" = --interpreter ]; then
    echo "$tools/bin/python"
    exit 0
fi
. .ci/bounded.sh
supervise=$PWD/.ci/supervise.py
cd "${KVSTORE_SOURCES:-.}/$client"
# shellcheck disable=SC2086  # A command with its options.
exec "$tools/bin/python" "$supervise" $bounded "$tools/bin/python" -B -m pytest --quiet -ra "$@"
