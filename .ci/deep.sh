#!/bin/sh
# `make test-deep`: what takes too long for `make test-all`, by part. Without a word all parts run, one after another; words
# name parts: `sh .ci/deep.sh machines upgrade`. .ci/parts.txt lists them.
#
# Searches run at a tenth of their size unless KVSTORE_FULL=1, from the seed KVSTORE_SEED.
# A part runs the tests that are marked `#[ignore = "deep: PART"]`, and larger samples of some others.
set -eu
cd "$(dirname "$0")/.."
. .ci/build.sh
# The longest program outside nextest needs about an hour.
export KVSTORE_TEST_SECONDS="${KVSTORE_TEST_SECONDS:-10800}"
. .ci/bounded.sh

# A repeated search finds something new only with a new seed.
export KVSTORE_SEED="${KVSTORE_SEED:-$(($(od -A n -N 3 -t u4 /dev/urandom) * 100 + $$ % 100))}"
is_full() { [ "${KVSTORE_FULL:-}" = 1 ]; }
# size FULL [SMALL]: the size of a search in this run, by default a tenth of the full one.
size() { if is_full; then echo "$1"; else echo "${2:-$(($1 / 10))}"; fi; }

# kvnode's tests with real processes, as it is shipped: for many keys, and for figures.
optimised="--release -p kvnode --test it"
tests() { sh .ci/nextest.sh run --profile deep --locked $build "$@"; }
build_programs() { cargo test --locked $build --test it --no-run; }

# Runs the marked tests of a part. nextest cannot filter by the reason of `ignore`, so names come from the sources.
marked() {
    names=$(grep -r -A 1 --include='*.rs' --exclude-dir=target "^#\[ignore = \"deep: $1\"\]" kvnode kvctl infra |
        sed -nE 's,^(.*/src|[a-z]+/tests/[a-z]+)/(.*)\.rs-(async )?fn ([a-z0-9_]+).*,\2/\4,p' |
        sed -E 's,(^|/)(mod|main|lib)/,\1,; s,/,::,g')
    [ -n "$names" ] || return 0
    found=$(sh .ci/nextest.sh list --locked $build --run-ignored only -T oneline -- --exact $names)
    for name in $names; do
        echo "$found" | grep -q " $name\$" || { echo "the deep test $name was not found in this build" >&2; exit 1; }
    done
    tests --run-ignored only -- --exact $names
}

# Installs what a part needs on a new machine. Only the parts that call AWS compile its SDK.
prepare() {
    build="--workspace --no-default-features"
    case $1 in
    aws* | plans | terraform* | opentofu | differential | sweep | mixtures) build=--workspace && sh .ci/emulator.sh ;;
    machines | walks | whole-aws | takeover | arm) build=--workspace && sh .ci/hosts.sh ;;
    hosts | dist) sh .ci/hosts.sh ;;
    esac
    case $1 in aws-commands | plans | terraform* | opentofu | differential | whole-aws | takeover) sh .ci/terraform.sh mirror ;; esac
    case $1 in aws-commands) sh .ci/try-aws.sh --install ;; esac
    case $1 in machines | hosts | walks) sh .ci/playbooks.sh --install ;; esac
}

run() {
    prepare "$1"
    case $1 in
    storage)
        KVSTORE_POWER_CUTS=$(size 200) KVSTORE_BIT_FLIPS=$(size 500) tests --lib storage::
        KVSTORE_DEEP=1 tests --test it durability::
        ;;
    simulation) KVSTORE_DEEP=1 KVSTORE_SIMULATION_SEEDS=$(size 3000) tests --lib apply::simulation ;;
    repairs) KVSTORE_DEEP=1 tests --lib verify::tests::heal verify::tests::diagram verify::tests::traffic_matrix verify::tests::random_edits \
        verify::tests::denied_reads verify::tests::worsening ;;
    histories) KVSTORE_DEEP=1 tests --test it linearizability:: conditional:: updates:: ;;
    soak) KVSTORE_SOAK_SECONDS=$(size 600) tests --test it load_causes_no_false_deaths ;;
    kvsim)
        cargo build --locked --profile simulation -p kvsim-cluster
        # A run uses one thread. xargs fails if any range does.
        seq "$KVSTORE_SEED" 100 $((KVSTORE_SEED + $(size 10000) - 1)) |
            xargs -n 1 -P "$(nproc)" $bounded target/simulation/kvsim-cluster run --seeds 100 --from
        build="--cargo-profile simulation -p kvsim-cluster --lib"
        ;;
    ring)
        build=$optimised
        export KVSTORE_DEEP=1 KVSTORE_RING_KEYS="${KVSTORE_RING_KEYS:-$(size 1000000)}"
        ;;
    faults)
        build=$optimised
        export KVSTORE_DEEP=1 KVSTORE_FAULTS_SEED="$KVSTORE_SEED"
        # Only a run of five minutes changes the ring, collects tombstones and compares the stores.
        KVSTORE_FAULTS_SECONDS=$(size 600 300) tests faults::
        KVSTORE_FAULTS_KEYS=$(size 1000000) KVSTORE_FAULTS_SECONDS=$(size 600) tests faults::
        ;;
    churn) build=$optimised ;;
    upgrade)
        # First, because the previous release reuses the dependencies.
        build_programs
        previous=$(sh .ci/previous.sh)
        [ -n "$previous" ] || return 0
        sh .ci/previous-tests.sh
        KVSTORE_PREVIOUS=$previous sh .ci/python.sh tests/test_upgrade.py
        KVSTORE_PREVIOUS=$previous KVNODE=$previous/kvnode sh .ci/python.sh tests/test_upgrade.py
        export KVSTORE_DEEP=1 KVSTORE_PREVIOUS_KVNODE="$previous/kvnode" NEXTEST_TEST_THREADS=1
        ;;
    takeover)
        cargo test --workspace --locked --test machine --no-run
        previous=$(KVSTORE_PREVIOUS_AWS=1 sh .ci/previous.sh)
        [ -n "$previous" ] || return 0
        export KVSTORE_PREVIOUS_KVNODE="$previous/kvnode"
        ;;
    aws)
        export KVSTORE_DEEP=1
        # The modules of which `make test-all` runs only a sample.
        sampled=$(cd kvctl/tests/aws && grep -rl 'sample::.*pick_evenly' -- * | sed -E 's,(/mod)?\.rs$,::,; s,/,::,g')
        tests -E "binary(aws) & test(/^($(echo $sampled | tr ' ' '|'))/)"
        ;;
    modules) sh .ci/terraform.sh modules real options example upgrade ;;
    opentofu) sh .ci/terraform-versions.sh ;;
    differential)
        build_programs
        $bounded sh .ci/differential.sh --rounds "$(size 25 3)" --seed "$KVSTORE_SEED"
        ;;
    sweep) KVSTORE_DEEP=1 tests -E 'binary(aws) & test(sweep::)' ;;
    mixtures) export KVCTL_SEEDS="$(size 200)" ;;
    hosts) sh .ci/hosts-deep.sh ;;
    clients | page) export NEXTEST_TEST_THREADS=1 ;;
    locks)
        build_programs
        KVSTORE_DEEP=1 sh .ci/python.sh -s -k 'contention or service or replaced'
        ;;
    consul)
        build_programs
        sh .ci/consul.sh
        ;;
    mirror)
        . .ci/conda.sh
        conda_install "$PWD/target/mirror" consul=1.7.3 etcd=3.4.16
        PATH=$PWD/target/mirror/bin:$PATH
        ;;
    portable) $bounded sh .ci/portable.sh ;;
    fuzz) KVSTORE_FUZZ_SECONDS=${KVSTORE_FUZZ_SECONDS:-$(size 600)} sh .ci/fuzz.sh ;;
    arm) $bounded sh .ci/dist/arm.sh ;;
    dist)
        # The programs of the tests: those that are shipped take much longer to compile, and are packed the same way.
        build_programs
        sh .ci/dist.sh target/debug target/dist-tried
        $bounded sh .ci/dist/try.sh target/dist-tried
        ;;
    kubernetes)
        build_programs
        sh .ci/kubernetes.sh deep
        ;;
    advisories) sh .ci/deny.sh advisories ;;
    esac
    marked "$1"
    if is_full; then marked "$1, full size"; fi
}

if [ "${1:-}" = --part ]; then
    run "$2"
    exit
fi

parts=$(awk '/^[a-z]/ && $1 !~ /^test/ { printf "%s%s", space, $1; space = " " }' .ci/parts.txt)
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
    clients) needed="haproxy nginx prometheus node npm java go" ;;
    arm) needed="qemu-aarch64 readelf haproxy nft" ;;
    fuzz) needed="c++ prlimit basenc" ;;
    health) needed="faketime mount nft ip prlimit" ;;
    hosts | walks) needed="nft debootstrap" ;;
    aws | locks) needed=faketime ;;
    consul) needed="micromamba faketime nft flock unshare terraform" ;;
    opentofu | differential) needed="terraform micromamba" ;;
    kubernetes) needed="micromamba nft ip nsenter setpriv openssl" ;;
    mirror) needed="micromamba openssl" ;;
    dist) needed="buildah jq micromamba" ;;
    portable) needed="debootstrap micromamba terraform ip tc readelf strip" ;;
    page) needed="chromium haproxy" ;;
    aws-commands | terraform* | modules) needed=terraform ;;
    whole-aws | takeover) needed="terraform haproxy nft" ;;
    *) needed= ;;
    esac
    for program in $needed; do command -v "$program" >/dev/null || missing="$missing $program"; done
done
[ -z "$missing" ] || { echo "nothing was run; install these, or name other parts:$missing" >&2; exit 1; }
# A failed part does not stop the run, because the other parts would then need hours again.
echo "NOTE: KVSTORE_SEED=$KVSTORE_SEED repeats the searches of this run."
results= status=0
for part; do
    printf '\n== %s  (%s)\n' "$part" "$(date +%H:%M:%S)"
    began=$(date +%s) result=passed
    # In a shell of its own, because `set -e` has no effect on the left of `||`.
    sh .ci/deep.sh --part "$part" || { result=FAILED status=1; }
    results=$(printf '%s\n%-17s %s %6d s' "$results" "$part" "$result" $(($(date +%s) - began)))
done
printf '%s\n' "$results"
exit "$status"
