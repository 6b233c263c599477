#!/bin/sh
# Everything that must hold before a change lands, in the order in which it fails fastest. What this machine lacks
# the tools for is said in a line that begins with LEFT OUT; with CI=true it is a failure. What takes long and concerns
# one part only stands in `.ci/deep.sh`.
set -eu
cd "$(dirname "$0")/.."
logs=$PWD/target/ci
mkdir -p "$logs"
begun=$(date +%s)
step() { printf '\n== %s  (minute %s)\n' "$1" "$((($(date +%s) - begun) / 60))"; }

# Runs a command beside what follows. `finish` waits for it, shows what it said, and ends this run if it failed.
beside() {
    name=$1
    shift
    { "$@" >"$logs/$name.log" 2>&1 && echo 0 || echo 1; } >"$logs/$name.exit" &
    eval "process_$name=$!"
}
finish() {
    eval "wait \"\$process_$1\""
    printf '\n-- %s\n' "$1"
    cat "$logs/$1.log"
    [ "$(cat "$logs/$1.exit")" = 0 ] || {
        echo "failed: $1" >&2
        exit 1
    }
}
# Whatever still runs beside a run that failed ends with it, children first.
end() {
    for child in $(cat "/proc/$1/task/$1/children" 2>/dev/null); do end "$child"; done
    [ "$1" = $$ ] || kill "$1" 2>/dev/null || true
}
trap 'end $$' EXIT

step "formatting"
cargo fmt --all --check
cargo fmt --check --manifest-path kvnode/fuzz/Cargo.toml
# Fetched and unpacked while the compiler works.
made() { sh .ci/deny.sh && sh .ci/playbooks.sh && sh .ci/clients.sh python && sh .ci/hosts.sh && sh .ci/lint.sh; }
beside others made
step "lints, and everything that follows compiled"
. .ci/build.sh
# Always the whole workspace: with other features the SDK would be compiled again.
cargo test --workspace --all-targets --locked --no-run
step "licences, playbooks, scripts, and a root folder for machines"
finish others
# Terraform waits for minutes, so this test begins first. It gives way to those that have limits of time.
longest=terraform::lifecycle::the_reference_network_comes_and_goes
beside terraform nice -n 10 sh .ci/aws.sh --exact $longest
step "unit, property and model tests"
# The two largest models only compute, and run when real processes wait.
networks=verify::tests:: watchers=watch::tests::every_watcher
cargo test --workspace --lib --bins --locked -- --skip $networks --skip $watchers
step "documentation examples"
cargo test --workspace --doc --locked
# Real processes wait half of their time, which goes to these. The lints last: they hold cargo's lock. Terraform's
# real provider is driven by kvctl's own tests of its Terraform engine; by hand in `make test-deep`.
checks() {
    nice -n 19 cargo test --workspace --lib --bins --locked -- $networks $watchers &&
        nice -n 19 sh .ci/terraform.sh static mock checkov &&
        nice -n 19 cargo clippy --locked --no-default-features --bins -p kvctl -p kvnode -- -D warnings
}
beside checks checks
step "real processes"
# Two at a time: each test starts a cluster of its own, and this may be a two-core machine.
sh .ci/deep.sh --without it cargo test --workspace --locked --test it -- --test-threads=2
step "the Python client, the tutorial and the recipes"
sh .ci/python.sh
step "the largest models, terraform/, and lints without the AWS SDK, which is what \`make up\` builds"
finish checks
# Beside the emulated AWS, because they wait more than they work; one after another, because machines have their limits
# of time too.
machines() {
    sh .ci/deep.sh --without machine cargo test --workspace --locked --test machine -- &&
        sh .ci/deep.sh --without hosts cargo test --workspace --locked --test hosts --
}
beside machines machines
step "kvctl on an emulated AWS"
sh .ci/deep.sh --without aws sh .ci/aws.sh --skip $longest
step "user data and playbooks, executed on throw-away machines; the same network by Terraform"
finish machines
finish terraform
grep -q '^test result: ok. 1 passed' "$logs/terraform.log" || grep -q '^LEFT OUT' "$logs/terraform.log"
step "done"
