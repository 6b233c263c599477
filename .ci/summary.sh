#!/usr/bin/env bash
# Runs a command, and then lists everything that it skipped. Scripts print a line with "LEFT OUT: ", and Rust tests,
# whose output is hidden, append it to KVSTORE_SKIP_LOG.
set -uo pipefail
logs=$(mktemp -d)
trap 'rm -r "$logs"' EXIT
export KVSTORE_SKIP_LOG=$logs/skipped
"$@" 2>&1 | tee "$logs/output"
status=$?
printf '\n== summary\n'
grep -aho 'LEFT OUT: .*' "$logs"/* | sort -u || echo "nothing was left out"
if [ "$status" = 0 ]; then result=passed; else result=FAILED; fi
echo "$result after $SECONDS s"
exit "$status"
