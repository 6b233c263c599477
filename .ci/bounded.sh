# shellcheck shell=sh
# For test programs outside nextest: `$bounded PROGRAM` fails after KVSTORE_TEST_SECONDS instead of waiting for
# ever. SIGINT lets Python print where it was and clean up. `--foreground` keeps Ctrl-C working.
# shellcheck disable=SC2034  # The script that sources this file uses it.
bounded="timeout --foreground --verbose --signal=INT --kill-after=60 ${KVSTORE_TEST_SECONDS:-2700}"
