#!/bin/sh
# Lints Python and shell files: ruff, mypy and shellcheck on every file that `.ci/unlinted` does not name. What cannot run
# here is LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
tools=target/linters
requirements=.ci/requirements-lint.txt

leave_out() {
    echo "LEFT OUT: $1" >&2
    [ "${CI:-}" != true ]
}
files() { git ls-files --cached --others --exclude-standard "$1" | grep -vxFf .ci/unlinted; }

if command -v shellcheck >/dev/null; then
    files '*.sh' | xargs shellcheck --external-sources
else
    leave_out "shellcheck is missing (get it: apt install shellcheck)"
fi

# mypy reads the types of moto and boto3 from the emulator's environment.
python=$(sh .ci/emulator.sh)
[ -n "$python" ] || exit 0
wanted=$(cksum <"$requirements")
if [ "$(cat "$tools/made-from" 2>/dev/null || true)" != "$wanted" ]; then
    "$python" -m venv --clear "$tools"
    if ! "$tools/bin/pip" install --quiet --disable-pip-version-check --no-deps --requirement "$requirements"; then
        leave_out "ruff and mypy cannot be installed (they need a package index)"
        exit 0
    fi
    echo "$wanted" >"$tools/made-from"
fi
files '*.py' | xargs "$tools/bin/ruff" check --no-cache
files '*.py' | xargs "$tools/bin/ruff" format --no-cache --check
client=kvnode/client/python
consul=kvctl/consul/tests
files '*.py' | grep -v -e "^$client/" -e "^$consul/" |
    xargs "$tools/bin/mypy" --config-file .ci/mypy.ini --python-executable "$python"
# The client has dependencies of its own, and none of the exceptions in mypy.ini.
python=$(sh .ci/python.sh --interpreter)
[ -n "$python" ] || exit 0
"$tools/bin/mypy" --config-file= --strict --cache-dir "$tools/cache-client" --python-executable "$python" \
    "$client/src" "$client/tests"
# The tests of the Consul proxy use the client's test cluster.
MYPYPATH=$client/src:$client/tests "$tools/bin/mypy" --config-file .ci/mypy.ini --python-executable "$python" "$consul"
