#!/bin/sh
# `make dist`: both programs for machines that have no compiler, in target/dist. For x86-64 and arm64 it makes an archive
# and a Debian package, and for this machine's architecture a container image. They run wherever glibc is 2.34 or newer:
# Amazon Linux 2023, Debian 12, Ubuntu 22.04, and later systems. ARCHITECTURES=$(uname -m) leaves the other one out.
#
# `dist.sh PROGRAMS OUT [OTHER_PROGRAMS]` packs the programs of a directory, and optionally those for the other
# architecture, and compiles nothing. The same programs become the same bytes: times are those of the last commit
# (SOURCE_DATE_EPOCH), names are sorted, all belongs to root. IMAGE_ONLY=1 packs only the image.
set -eu
umask 022
cd "$(dirname "$0")/.."
programs=${1:-} out=${2:-target/dist} other_programs=${3:-}
. .ci/dist/cross.sh
# The newest glibc on which the compiler's result asks for nothing newer than that.
harmless=2.36

die() {
    echo "make dist: $*" >&2
    exit 1
}
newer() { [ "$1" != "$2" ] && [ "$(printf '%s\n%s\n' "$1" "$2" | sort -V | tail -n 1)" = "$1" ]; }
# The oldest glibc that has all that a program asks for.
needs() {
    readelf --version-info --wide "$1" |
        sed -n 's/GLIBC_ABI_DT_RELR /GLIBC_2.36 /; s/.*Name: GLIBC_\([0-9.]*\) .*/\1/p' | sort -V | tail -n 1
}

for program in readelf strip ar tar gzip; do
    command -v "$program" >/dev/null || die "$program is missing (get it: apt install binutils tar gzip)"
done
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)} || die "without git's history set SOURCE_DATE_EPOCH"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)

if [ -z "$programs" ]; then
    # The flags of .cargo/config.toml trade speed for build time.
    export RUSTFLAGS=
    programs=target/dist-build/dist
    if newer "$(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2)" "$harmless" && install_zig; then
        programs=target/dist-build/$native-unknown-linux-gnu/dist
        zig_build "$native" --profile dist --target-dir target/dist-build -p kvctl -p kvnode --bins
    else
        cargo build --profile dist --target-dir target/dist-build --locked -p kvctl -p kvnode --bins
    fi
    case ${ARCHITECTURES:-$other} in *"$other"*)
        if install_target "$other" && install_zig; then
            other_programs=target/dist-build/$other-unknown-linux-gnu/dist
            zig_build "$other" --profile dist --target-dir target/dist-build -p kvctl -p kvnode --bins
        else
            echo "LEFT OUT: the packages for $other (they need a package index, and: rustup target add $other-unknown-linux-gnu)" >&2
            [ "${CI:-}" != true ]
        fi
        ;;
    esac
fi

# Not before cargo has run: it would compile again all that holds C, now and at the next `make up`.
export SOURCE_DATE_EPOCH version
part=$out.part
rm -rf "$part"
mkdir -p "$part/made/man" "$part/files" "$part/$native" "$part/$other"
for program in kvctl kvnode; do
    [ -x "$programs/$program" ] || die "there is no $programs/$program"
    # Symbols stay, so that a backtrace names functions.
    strip --strip-debug -o "$part/$native/$program" "$programs/$program"
    [ -z "$other_programs" ] || cp "$other_programs/$program" "$part/$other"
done
for program in "$part/$native"/* ${other_programs:+"$part/$other"/*}; do
    needed=$(needs "$program")
    ! newer "$needed" "$oldest" ||
        die "${program##*/} needs glibc $needed, and older machines have $oldest: run this on Debian 12, or where python3 has pip and a package index (for cargo-zigbuild)"
done
"$part/$native/kvctl" man --to "$part/made/man"
gzip -9n "$part"/made/man/*
for shell in bash zsh fish; do "$part/$native/kvctl" completions "$shell" >"$part/made/kvctl.$shell"; done
[ -n "${IMAGE_ONLY:-}" ] || sh .ci/book.sh --if-possible >/dev/null

# fill PREFIX PROGRAMS ZSH: everything below a prefix. PROGRAMS is where the unit will find kvnode.
# The unit is the one that machines in AWS and hosts have. Only there it is sure that the data has a disk of its own.
fill() {
    mkdir -p "$1/bin" "$1/lib/systemd/system" "$1/share/man/man1" "$1/share/doc/kvstore" "$1/share/$3" \
        "$1/share/bash-completion/completions" "$1/share/fish/vendor_completions.d"
    cp "$part/$architecture/kvctl" "$part/$architecture/kvnode" "$1/bin"
    # kvctl installs these on machines of the other architecture. Nodes in AWS take backups with kvctl.
    for program in ${other_programs:+kvnode kvctl}; do
        cp "$part/$(opposite "$architecture")/$program" "$1/bin/$program-$(opposite "$architecture")"
    done
    cp "$part"/made/man/* "$1/share/man/man1"
    cp "$part/made/kvctl.bash" "$1/share/bash-completion/completions/kvctl"
    cp "$part/made/kvctl.zsh" "$1/share/$3/_kvctl"
    cp "$part/made/kvctl.fish" "$1/share/fish/vendor_completions.d/kvctl.fish"
    cp LICENSE-APACHE LICENSE-MIT "$1/share/doc/kvstore"
    # Alerts cite pages by paths such as docs/runbooks/node-down.md, and a server has no browser.
    if [ -d target/book ]; then
        cp -R target/book/markdown/. target/book/html "$1/share/doc/kvstore"
    else
        cp -R docs "$1/share/doc/kvstore"
    fi
    # Where Ansible looks for collections. The names are listed, because a clone may hold an operator's secrets there.
    collection=$1/share/ansible/collections/ansible_collections/kvstore/cluster
    mkdir -p "$collection"
    tar --create --directory playbooks --exclude=__pycache__ README.md ansible.cfg galaxy.yml hosts.example.yml bootstrap.yml \
        collect.yml decommission.yml prometheus.yml rolling-restart.yml upgrade.yml meta playbooks roles |
        tar --extract --directory "$collection"
    sed "/^# Never on the root disk/d; /^AssertPathIsMountPoint=/d; s|/usr/local/bin/|$2/|" \
        terraform/nodes/kvnode.service >"$1/lib/systemd/system/kvnode.service"
    grep -q "^ExecStart=$2/kvnode " "$1/lib/systemd/system/kvnode.service" || die "the unit starts another program"
    chmod -R u=rwX,go=rX "$1"
}
# pack FOLDER NAME...: an archive on standard output.
pack() {
    folder=$1
    shift
    tar --create --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
        --directory "$folder" "$@"
}

for architecture in $native ${other_programs:+$other}; do
    [ -z "${IMAGE_ONLY:-}" ] || break
    name=kvstore-$version-$architecture-linux
    fill "$part/$name" /usr/local/bin zsh/site-functions
    pack "$part" "$name" | gzip -n >"$part/files/$name.tar.gz"
    cp "$part/$architecture/kvnode" "$part/files/kvnode-$architecture"
    cp "$part/$architecture/kvctl" "$part/files/kvctl-$architecture"
    fill "$part/deb/usr" /usr/bin zsh/vendor-completions
    . .ci/dist/deb.sh
    rm -r "$part/deb" "$part/control" "$part/members"
done
[ -n "${IMAGE_ONLY:-}" ] || sh .ci/wheel.sh "$part/files"
. .ci/dist/image.sh
# Outside a clone there is nothing to build from.
grep -v '^ *\(build:\|# Builds\|# The file \.env\)' infra/compose/compose.yaml >"$part/files/compose.yaml"
(cd "$part/files" && sha256sum -- * >SHA256SUMS)
rm -rf "$out"
mv "$part/files" "$out"
rm -rf "$part"
echo "in $out, for glibc $oldest and newer:"
(cd "$out" && du --apparent-size --human-readable -- *)
