#!/bin/sh
# Runs actionlint on the action. It reads only workflows, so this writes two: the manual's example, which makes it check
# the action's metadata and inputs, and one that has the action's own step, for its expressions and its shell.
set -eu
cd "$(dirname "$0")"
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT
mkdir -p "$project/.git" "$project/.github/workflows" "$project/action"
cp action.yml "$project/action"
job() { printf 'jobs:\n  verify:\n    runs-on: ubuntu-latest\n    steps:\n'; }
{
    echo 'on: pull_request'
    job
    sed -n '/^- uses: OWNER/,/^```/p' ../../../docs/aws/verify-pull-requests.md | sed '$d; s|OWNER.*|./action|; s/^/    /'
} >"$project/.github/workflows/manual.yml"
{
    printf 'on:\n  workflow_call:\n    inputs:\n'
    sed -n '/^inputs:/,/^outputs:/s/^  \([a-z0-9-]*\):$/      \1: {type: string}/p' action.yml
    job
    sed '1,/^  steps:/d' action.yml
} >"$project/.github/workflows/step.yml"
cd "$project"
actionlint
