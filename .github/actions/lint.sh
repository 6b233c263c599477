#!/bin/sh
# Runs actionlint on the actions. It reads only workflows, so this writes some: the manual's examples, which make it check
# each action's metadata and inputs, and one for each action's own step, for its expressions and its shell.
set -eu
cd "$(dirname "$0")"
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT
workflows=$project/.github/workflows
mkdir -p "$project/.git" "$workflows"

job() { printf 'jobs:\n  verify:\n    runs-on: ubuntu-latest\n    steps:\n'; }
use_local_actions() { sed 's|OWNER/kvstore/.github/actions/\(.*\)@vVERSION|./\1|'; }

use_local_actions <../../docs/examples/plan-workflow.yml >"$workflows/plan.yml"
{
    echo 'on: pull_request'
    job
    sed -n '/^- uses: OWNER/,/^```/p' ../../docs/aws/verify-pull-requests.md | sed '$d; s/^/    /' | use_local_actions
} >"$workflows/manual.yml"

for action in comment-plan setup-kvctl verify-security-groups; do
    cp -r "$action" "$project"
    {
        printf 'on:\n  workflow_call:\n    inputs:\n'
        sed -n '/^inputs:/,/^\(outputs\|runs\):/s/^  \([a-z0-9-]*\):$/      \1: {type: string}/p' "$action/action.yml"
        job
        sed '1,/^  steps:/d' "$action/action.yml"
    } >"$workflows/$action.yml"
done
cd "$project"
actionlint
