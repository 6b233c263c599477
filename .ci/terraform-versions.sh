#!/bin/sh
# Installs OpenTofu and version 6 of the AWS provider from conda-forge, for kvctl/tests/aws/terraform/versions.rs.
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
conda_install "$PWD/target/terraform/versions" opentofu=1.11.5 terraform-provider-aws=6.46.0
