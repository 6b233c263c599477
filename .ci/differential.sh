#!/bin/sh
# Terraform and OpenTofu plan and apply random edits against the AWS emulator, and `kvctl verify sg-rules --changes` must
# agree with the account. Arguments such as `--rounds 5 --seed 7` are passed on. It uses target/debug/kvctl, and keeps
# each round in target/differential. The provider is that of .ci/terraform-versions.sh, unless TF_PLUGIN_MIRROR is set.
set -eu
cd "$(dirname "$0")/.."
root=$PWD
work=$root/target/differential
python=$root/$(sh .ci/emulator.sh)
sh .ci/terraform-versions.sh
versions=$root/target/terraform/versions

alone="--net"
[ "$(id -u)" = 0 ] || alone="--map-root-user --net"
rm -rf "$work"
# In a network with nothing but loopback, so that no tool can reach the real AWS.
# shellcheck disable=SC2086
exec unshare $alone "$python" -B .ci/loopback.py "$python" -B "$root/kvctl/tests/differential/differential.py" \
    "$root/target/debug/kvctl" "$work" --mirror "${TF_PLUGIN_MIRROR:-$versions/plugins}" \
    --tool "$(command -v terraform)" --tool "$versions/bin/tofu" "$@"
