#!/bin/sh
# Checks the GitHub workflows and the actions with actionlint, which also runs shellcheck on their scripts.
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
if conda_install "$PWD/target/tools/actionlint" actionlint=1.7.11; then
    PATH=$PWD/target/tools/actionlint/bin:$PATH
    actionlint .github/workflows/*.yml docs/examples/repair-workflow.yml
    sh .github/actions/lint.sh
else
    echo "LEFT OUT: the check of the workflows (it needs micromamba and conda-forge)" >&2
    [ "${CI:-}" != true ]
fi
