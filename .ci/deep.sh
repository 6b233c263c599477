#!/bin/sh
# `make test-deep`: what takes too long for `make test`, by part. Without a word all parts run, one after another; words
# name parts: `sh .ci/deep.sh machines upgrade`. Minutes are those of two cores, with everything compiled.
#
#   storage     power cuts, kills and flipped bits, many rounds          16   kvnode/src/storage
#   simulation  every engine of infra over thousands of seeds            17   infra/src/apply
#   repairs     every seeded defect of the network, repaired step by step  3   infra/src/verify
#   histories   a minute of kills and pauses, counters raised 1 000 times  6  kvnode/src/node
#   soak        ten minutes under load in which nobody may be called dead 11  kvnode/protocol/src/membership
#   kvsim       the daemon simulated: 10 000 seeds, and days of uptime    60  kvnode
#   ring        every change of nodes under load and kills, damaged stores 20 kvnode/src/node, kvnode/src/server
#   faults      twice ten minutes under faults, once with a million keys  30  kvnode, whatever orders, stores or moves
#   resume      backups, changes of nodes and rolls that were broken off   1  kvctl/src/cluster, kvctl/src/rolling
#   upgrade     a roll from release 0.2.0 to this one and back             6  kvnode, wire and stored formats
#   aws         every drift, every fault, the rest of the tests            35 infra/src/provider/aws
#   terraform   each module, terraform/ by hand, between the two engines  50  terraform, infra/src/terraform
#   sweep       kvctl killed after each of its calls                       30 infra/src/apply
#   mixtures    200 mixtures of faults                                     30 infra/src/apply
#   machines    everything that user data and playbooks meet on machines  33  infra/src/user_data, playbooks
#   hosts       awkward hosts, Debian 13, the oldest and the newest Ansible  6  playbooks, kvctl/src/provider/hosts
#   whole-aws   a cluster's life on machines behind the emulated AWS      25  terraform/nodes, kvctl/src/provider/aws
#   clients     clients of Node, Java, generated; fuzzing; balancers; Prometheus 9  kvnode/src/api, docs/operations/load-balancers
#   locks       a lock and an election under kills, pauses and a wrong clock 6 kvnode/client/python, kvnode/src/node/coordinator
#   health      each health condition on real nodes, ended by its advice (root) 4  kvnode/api/src/health, kvnode/src/node/status
#   page        the page at /ui/ in Chromium (Debian's package)            1  kvnode/src/ui, kvctl/src/cluster/dashboard
#   fuzz        our parsers under cargo fuzz, ten minutes each           55   kvnode/fuzz, wire, stored and backup formats
#   dist        what `make dist` packs, on a machine without a compiler     3  .ci/dist
#   arm         the arm64 daemon under qemu-user; a cluster moves to it    12  .ci/dist, dependencies of kvnode
#
# Tests that `make test` leaves out stand in `.ci/deep-tests`: part, program, name.
set -eu
cd "$(dirname "$0")/.."
list=.ci/deep-tests
. .ci/build.sh

# The tests of a program that belong to a part (all parts: any).
names() { awk -v part="$1" -v program="$2" '!/^#/ && (part == "any" || $1 == part) && $2 == program { print $3 }' "$list"; }

# `--without PROGRAM COMMAND`: a program without its deep tests, as `make test` runs it.
if [ "${1:-}" = --without ]; then
    program=$2
    shift 2
    set -- "$@" --exact
    for name in $(names any "$program"); do set -- "$@" --skip "$name"; done
    echo "$(names any "$program" | wc -l) tests of \`$program\` run in \`make test-deep\` only"
    exec "$@"
fi

# The tests of a part, by name; a name that no test has any more is a failure.
listed() {
    part=$1 program=$2
    shift 2
    wanted=$(names "$part" "$program" | wc -l)
    # shellcheck disable=SC2046
    "$@" $(names "$part" "$program") --exact | tee "target/deep-$part.log"
    # kvctl and kvnode each have a program called `it`.
    passed=$(awk '/^test result: ok/ { sum += $4 } END { print sum + 0 }' "target/deep-$part.log")
    [ "$passed" -eq "$wanted" ] ||
        { echo "$list names $wanted tests of $program for $part, and $passed passed" >&2; exit 1; }
}

# kvnode's tests with real processes, as it is shipped: for many keys, and for figures.
optimised() { KVSTORE_DEEP=1 cargo test --release --locked -p kvnode --test it -- --nocapture "$@"; }

run() {
    case $1 in
    storage)
        KVSTORE_POWER_CUTS=200 KVSTORE_BIT_FLIPS=500 cargo test --workspace --lib --locked storage::
        KVSTORE_DEEP=1 cargo test --workspace --locked --test it durability::
        ;;
    simulation) KVSTORE_DEEP=1 KVSTORE_SIMULATION_SEEDS=3000 cargo test --workspace --lib --locked apply::simulation ;;
    repairs) KVSTORE_DEEP=1 cargo test --workspace --lib --locked verify::tests::heal ;;
    histories) KVSTORE_DEEP=1 cargo test --workspace --locked --test it -- linearizability:: conditional:: updates:: ;;
    soak) KVSTORE_SOAK_SECONDS=600 cargo test --workspace --locked --test it load_kills_nobody ;;
    kvsim)
        cargo test --locked --profile simulation -p kvsim-cluster --lib -- --ignored
        cargo build --locked --profile simulation -p kvsim-cluster
        # A run uses one thread. xargs fails if any range does.
        seq 0 500 9500 | xargs -n 1 -P "$(nproc)" $bounded target/simulation/kvsim-cluster run --seeds 500 --from
        ;;
    ring) KVSTORE_RING_KEYS=${KVSTORE_RING_KEYS:-1000000} listed ring it optimised --test-threads=1 ;;
    faults)
        for keys in 0 1000000; do KVSTORE_FAULTS_KEYS=$keys KVSTORE_FAULTS_SECONDS=600 optimised faults::; done
        ;;
    resume) listed resume it cargo test --workspace --locked --test it -- ;;
    upgrade)
        previous=$(sh .ci/previous.sh)
        listed upgrade it env KVSTORE_DEEP=1 KVSTORE_PREVIOUS_KVNODE="$previous" cargo test --workspace --locked --test it --
        ;;
    # All that no other part has, so that no test that tries a sample is forgotten here.
    aws) KVSTORE_DEEP=1 sh .ci/aws.sh --skip terraform:: --skip sweep:: --skip mixtures_of_faults ;;
    terraform)
        sh .ci/terraform.sh modules real options upgrade
        listed terraform aws sh .ci/aws.sh
        ;;
    sweep) KVSTORE_DEEP=1 sh .ci/aws.sh sweep:: ;;
    mixtures) KVCTL_SEEDS=200 sh .ci/aws.sh mixtures ;;
    machines)
        sh .ci/hosts.sh
        listed machines machine cargo test --workspace --locked --test machine --
        # shellcheck disable=SC2046
        KVSTORE_DEEP=1 cargo test --workspace --locked --test hosts -- --test-threads=1 $(names hosts hosts | sed 's/^/--skip /')
        ;;
    hosts)
        sh .ci/hosts.sh
        sh .ci/hosts-deep.sh
        listed hosts hosts cargo test --workspace --locked --test hosts -- --test-threads=1
        ;;
    whole-aws)
        sh .ci/hosts.sh
        # For kvnode, which the machines run.
        cargo test --workspace --locked --test it --no-run
        # The full scenarios run beside the others, which take turns.
        listed whole-aws machine cargo test --workspace --locked --test machine -- --show-output --test-threads=6
        ;;
    clients) listed clients it cargo test --workspace --locked --test it -- --test-threads=1 ;;
    locks)
        cargo test --workspace --locked --test it --no-run
        KVSTORE_DEEP=1 sh .ci/python.sh -s -k contention
        ;;
    health) listed health it cargo test --workspace --locked --test it -- ;;
    page) listed page it cargo test --workspace --locked --test it -- ;;
    fuzz) sh .ci/fuzz.sh ;;
    arm)
        $bounded sh .ci/dist/arm.sh
        sh .ci/hosts.sh
        cargo test --workspace --locked --test it --no-run
        listed arm machine cargo test --workspace --locked --test machine -- --show-output
        ;;
    dist)
        sh .ci/hosts.sh
        # The programs of the tests: those that are shipped take much longer to compile, and are packed the same way.
        cargo test --workspace --locked --test it --no-run
        sh .ci/dist.sh target/debug target/dist-tried
        $bounded sh .ci/dist/try.sh target/dist-tried
        ;;
    *) exit 2 ;;
    esac
}

if [ "${1:-}" = --part ]; then
    run "$2"
    exit
fi

parts="storage simulation repairs histories soak kvsim ring faults resume upgrade aws terraform sweep mixtures machines hosts whole-aws clients locks health page fuzz dist arm"
# shellcheck disable=SC2086
[ "$#" -gt 0 ] || set -- $parts
# Said now, and not when the part's turn has come after hours.
missing=
for part; do
    case " $parts " in
    *" $part "*) ;;
    *) echo "nothing was run: there is no part called $part; choose from: $parts" >&2; exit 2 ;;
    esac
    case $part in
    clients) needed="haproxy nginx prometheus node npm java" ;;
    arm) needed="qemu-aarch64 readelf haproxy nft" ;;
    fuzz) needed="c++ prlimit basenc" ;;
    health) needed="faketime mount" ;;
    hosts) needed="nft debootstrap" ;;
    locks) needed=faketime ;;
    page) needed=chromium ;;
    terraform) needed=terraform ;;
    whole-aws) needed="terraform haproxy nft" ;;
    *) needed= ;;
    esac
    for program in $needed; do command -v "$program" >/dev/null || missing="$missing $program"; done
done
[ -z "$missing" ] || { echo "nothing was run; install these, or name other parts:$missing" >&2; exit 1; }
# The longest test program of a part needs about an hour.
export KVSTORE_TEST_SECONDS="${KVSTORE_TEST_SECONDS:-10800}"
# A failed part does not stop the run, because the other parts would then need hours again.
results= status=0
for part; do
    printf '\n== %s  (%s)\n' "$part" "$(date +%H:%M:%S)"
    began=$(date +%s) result=passed
    # In a shell of its own, because `set -e` has no effect on the left of `||`.
    sh .ci/deep.sh --part "$part" || { result=FAILED status=1; }
    results=$(printf '%s\n%-11s %s %6d s' "$results" "$part" "$result" $(($(date +%s) - began)))
done
printf '%s\n' "$results"
exit "$status"
