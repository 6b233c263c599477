#!/usr/bin/env bash
# Runs a command, and then lists what it left out and counts its tests. Scripts print lines with "LEFT OUT: ", and with
# "NOTE: " for what belongs at the end. Rust tests, whose output is hidden, append to KVSTORE_SKIP_LOG.
set -uo pipefail
logs=$(mktemp -d)
trap 'rm -r "$logs"' EXIT
export KVSTORE_SKIP_LOG=$logs/skipped
: >"$KVSTORE_SKIP_LOG"
# Without Python, a test that is killed can leave its daemons running.
supervisor=()
if python3 -c '' 2>/dev/null; then supervisor=(python3 "$(dirname "$0")/supervise.py"); fi
"${supervisor[@]}" "$@" 2>&1 | tee "$logs/output"
status=$?

# count WORD: the sum of the numbers before that word in the closing lines of cargo test, nextest and pytest.
count() {
    grep -aE "^test result: |^ +Summary \[|^[0-9]+ (passed|failed|skipped).* in [0-9.]+s" "$logs/output" |
        grep -av "${2:-^$}" | grep -oE "[0-9]+ ($1)" | awk '{ sum += $1 } END { print sum + 0 }'
}
# A Rust test cannot tell its runner that it did not run, so the runner has counted it as passed.
not_run=$(grep '^NOT RUN: ' "$KVSTORE_SKIP_LOG" | sort -u | wc -l)
passed=$(($(count passed) - not_run))
# nextest's own skips are tests of other targets.
skipped=$(($(count skipped Summary) + not_run))

printf '\n== summary\n'
grep -aho 'LEFT OUT: .*' "$logs"/* | sort -u || echo "nothing was left out"
if [ "$status" = 0 ]; then result=passed; else result=FAILED; fi
echo "$result after $SECONDS s"
echo "Tests: $((passed > 0 ? passed : 0)) passed, $(count 'failed|timed out') failed, $skipped skipped"
sed -n 's/^NOTE: //p' "$logs/output"
exit "$status"
