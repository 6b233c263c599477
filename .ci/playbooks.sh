#!/bin/sh
# playbooks/: syntax, Ansible's linter in its strictest profile, and the alert rules. Makes the virtual environment
# target/ansible if its requirements changed; tests that run playbooks use it too. What cannot run here is LEFT OUT, which
# is a failure with CI=true. `--install` only makes the environment.
set -eu
cd "$(dirname "$0")/.."
folder=$PWD/target/ansible
requirements=playbooks/tests/requirements.txt

leave_out() {
    echo "LEFT OUT: $1" >&2
    if [ "${CI:-}" = true ]; then exit 1; fi
    exit 0
}

wanted=$(cksum <"$requirements")
if [ "$(cat "$folder/made-from" 2>/dev/null || true)" != "$wanted" ]; then
    rm -rf "$folder"
    mkdir -p "$folder"
    for python in python3.13 python3.12 python3.11 python3; do
        "$python" -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' >/dev/null 2>&1 && break
    done
    "$python" -m venv "$folder/venv" >&2 && "$folder/venv/bin/python" -m pip install --quiet --no-compile \
        --disable-pip-version-check --no-deps --requirement "$requirements" >&2 ||
        leave_out "checks of playbooks/: Ansible cannot be installed (needs python3 with venv, 3.11 or newer, and a package index)"
    echo "$wanted" >"$folder/made-from"
fi
[ "${1:-}" != --install ] || exit 0

export PATH="$folder/venv/bin:$PATH" ANSIBLE_HOME="$folder/home"
# Installed without bytecode, of which little is needed: that little is kept when it is first made.
unset PYTHONDONTWRITEBYTECODE
cd playbooks
ansible-lint --offline --nocolor --format=pep8

# On a machine without it the rules are still checked where Prometheus is installed: kvctl/tests/hosts.
if command -v promtool >/dev/null; then
    promtool check rules roles/prometheus/files/kvstore.rules.yml
    promtool test rules tests/alerts.yml
fi
