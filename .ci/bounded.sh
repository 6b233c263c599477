# shellcheck shell=sh
# Sourced by scripts that run test programs: `$bounded PROGRAM` fails after KVSTORE_TEST_SECONDS instead of waiting for
# ever. SIGINT lets Python print where it was and clean up. `--foreground` keeps Ctrl-C working.
# This is a variable and not a script because cargo splits a runner at spaces, which the path of a clone may contain.
# shellcheck disable=SC2034  # The script that sources this file uses it.
bounded="timeout --foreground --verbose --signal=INT --kill-after=60 ${KVSTORE_TEST_SECONDS:-2700}"
