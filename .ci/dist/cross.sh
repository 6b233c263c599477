#!/bin/sh
# Sourced: builds for another architecture or an older glibc, with zig as C compiler and linker.
oldest=2.34

opposite() { if [ "$1" = x86_64 ]; then echo aarch64; else echo x86_64; fi; }
debian_name() { if [ "$1" = x86_64 ]; then echo amd64; else echo arm64; fi; }

native=$(uname -m)
case $native in
x86_64 | aarch64) ;;
*)
    echo "this machine is $native; use an x86_64 or aarch64 machine" >&2
    exit 1
    ;;
esac
# shellcheck disable=SC2034  # Used by the scripts that source this one.
other=$(opposite "$native")

install_zig() {
    requirements=.ci/dist/requirements.txt
    if [ "$(cat target/zig/made-from 2>/dev/null || true)" != "$(cksum <"$requirements")" ]; then
        rm -rf target/zig
        python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary=:all: --require-hashes \
            --target target/zig --requirement "$requirements" >&2 || return 1
        cksum <"$requirements" >target/zig/made-from
    fi
}

# install_target ARCHITECTURE: Rust's standard library for it.
install_target() {
    [ -d "$(rustc --print target-libdir --target "$1-unknown-linux-gnu")" ] || rustup target add "$1-unknown-linux-gnu"
}

# zig_build ARCHITECTURE CARGO_ARGUMENT...
zig_build() {
    triple=$1-unknown-linux-gnu.$oldest
    shift
    PYTHONPATH=$PWD/target/zig PATH=$PWD/target/zig/bin:$PATH cargo zigbuild --locked --target "$triple" "$@"
}
