#!/bin/sh
# Fuzzes our own parsers with `cargo fuzz`: `sh .ci/fuzz.sh [--no-build] [TARGET...]`, all targets by default. Each runs
# for KVSTORE_FUZZ_SECONDS (600) under a memory cap. Logs, corpora and failing inputs are kept in target/fuzz.
set -eu
cd "$(dirname "$0")/.."
work=$PWD/target/fuzz
PATH=$work/tools/bin:$PATH

build() {
    command -v cargo-fuzz >/dev/null ||
        env -u RUSTC_WORKSPACE_WRAPPER cargo install --locked --debug --root "$work/tools" cargo-fuzz@0.13.2
    # Clippy compiles the targets, so they are linted too.
    . .ci/build.sh
    # Starting from the workspace's lock file gives the dependency versions of the shipped binaries.
    cp Cargo.lock kvnode/fuzz/Cargo.lock
    # The project has no unsafe code, so a sanitizer would add little. Without one, the stable compiler is enough.
    cargo fuzz build --fuzz-dir kvnode/fuzz --target-dir "$work" --sanitizer none --codegen-units 16
}

fuzz() {
    corpus=$work/corpus/$1 number=0
    mkdir -p "$corpus" "$work/artifacts"
    while read -r seed; do
        number=$((number + 1))
        printf %s "$seed" | tr a-f A-F | basenc --base16 --decode >"$corpus/seed-$number"
    done <"kvnode/fuzz/seeds/$1.hex"
    # libFuzzer's own limit on allocations needs a sanitizer. The cap on the address space also catches a trusted length
    # field whose memory is never touched.
    prlimit --as=1073741824 "$work/$(rustc --print host-tuple)/release/$1" "$corpus" \
        -max_total_time="${KVSTORE_FUZZ_SECONDS:-600}" -seed="${KVSTORE_SEED:-0}" -max_len=65536 -timeout=30 -rss_limit_mb=512 \
        -artifact_prefix="$work/artifacts/$1-" >"$work/$1.log" 2>&1
}

if [ "${1:-}" = --one ]; then
    fuzz "$2" || { tail -n 40 "$work/$2.log" >&2 && echo "fuzzing failed: $2" >&2 && exit 1; }
    echo "$2: $(grep DONE "$work/$2.log")"
    exit
fi

if [ "${1:-}" = --no-build ]; then shift; else build; fi
# shellcheck disable=SC2046  # Target names contain no spaces.
[ "$#" -gt 0 ] || set -- $(cargo fuzz list --fuzz-dir kvnode/fuzz)
# A target uses one core. xargs fails if any target does.
printf '%s\n' "$@" | xargs -n 1 -P "$(nproc)" sh .ci/fuzz.sh --one
