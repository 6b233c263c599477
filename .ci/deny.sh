#!/bin/sh
# Licences, bans and sources of every dependency. Takes the cargo-deny of this machine, or a ready-made one into
# target/deny: compiling it would take longer than all that it checks.
set -eu
cd "$(dirname "$0")/.."
folder=$PWD/target/deny
requirements=.ci/requirements-deny.txt
if ! cargo deny --version >/dev/null 2>&1; then
    if [ "$(cat "$folder/made-from" 2>/dev/null || true)" != "$(cksum <"$requirements")" ]; then
        rm -rf "$folder"
        python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary=:all: --require-hashes \
            --target "$folder" --requirement "$requirements" >&2 || {
            echo "LEFT OUT: licence and ban checks (get cargo-deny: cargo install cargo-deny --locked)" >&2
            [ "${CI:-}" != true ]
            exit
        }
        cksum <"$requirements" >"$folder/made-from"
    fi
    PATH=$folder/bin:$PATH
fi
# Advisories are checked only when named: builds must not depend on a download that changes from day to day.
[ "$#" -gt 0 ] || set -- bans licenses sources
cargo deny --all-features check "$@"
