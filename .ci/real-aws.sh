#!/bin/sh
# `make test-real-aws`: the acceptance run in the AWS account of the current credentials. It costs money and asks first.
# Arguments go to kvctl/tests/acceptance/run.py; `--help` lists them.
set -eu
cd "$(dirname "$0")/.."
if [ -n "${CI:-}" ]; then
    echo "The acceptance run costs money and never runs in CI. Unset CI to run it by hand." >&2
    exit 2
fi
# The emulator's environment has boto3, which deletes Terraform's state bucket.
python=$(sh .ci/emulator.sh)
[ -n "$python" ] || exit 2
# The archive has a kvnode that runs on Amazon Linux 2023, whatever glibc this machine has.
sh .ci/dist.sh
rm -rf target/real-aws
mkdir target/real-aws
tar -xzf target/dist/kvstore-*-"$(uname -m)"-linux.tar.gz --strip-components=1 -C target/real-aws
exec "$python" -B kvctl/tests/acceptance/run.py --kvctl target/real-aws/bin/kvctl --kvnode target/real-aws/bin/kvnode \
    --report target/real-aws-report.md "$@"
