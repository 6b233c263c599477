#!/bin/sh
# `rootfs.sh PROGRAMS OUT` collects the image's files, for the Dockerfile and for `make dist`. OUT/root has the programs,
# this machine's C library, Mozilla's root certificates for kvctl's backups to S3, and the image's user. OUT/data has the
# directories that belong to that user, so that a volume mounted there gets the same owner.
set -eu
umask 022
programs=$1 root=$2/root data=$2/data
user=$(sed -n 's/^USER \([0-9]*\):.*/\1/p' "$(dirname "$0")/../../Dockerfile")
mkdir -p "$root/usr/bin" "$root/proc" "$root/dev" "$root/sys" "$root/tmp" "$root/etc/ssl/certs" "$root/var/lib" \
    "$data/var/lib/kvnode" "$data/var/lib/kvnode-authority" "$data/var/lib/kvnode-client"
for program in kvnode kvctl; do
    # Symbols stay, so that a backtrace names functions.
    strip --strip-debug -o "$root/usr/bin/$program" "$programs/$program"
done
# Not this machine's own bundle, which may include private CAs.
roots=${IMAGE_ROOTS:-/usr/share/ca-certificates/mozilla}
LC_ALL=C sh -c 'awk 1 "$0"/*.crt' "$roots" >"$root/etc/ssl/certs/ca-certificates.crt" || {
    echo "$roots has no root certificates (get them: apt install ca-certificates, or set IMAGE_ROOTS to a directory of *.crt)" >&2
    exit 1
}
# Each library goes where the loader looks for it, with its licence if the system has one.
libraries=$(ldd "$root/usr/bin/kvnode" && ldd "$root/usr/bin/kvctl")
for library in $(echo "$libraries" | grep -o '/[^ ]*' | sort -u); do
    mkdir -p "$root${library%/*}"
    cp -L "$library" "$root$library"
done
for package in ca-certificates libc6 libgcc-s1; do
    [ -f "/usr/share/doc/$package/copyright" ] || continue
    mkdir -p "$root/usr/share/doc/$package"
    cp -L "/usr/share/doc/$package/copyright" "$root/usr/share/doc/$package/"
done
echo "kvnode:x:$user:$user::/var/lib/kvnode:/sbin/nologin" >"$root/etc/passwd"
echo "kvnode:x:$user:" >"$root/etc/group"
echo "hosts: files dns" >"$root/etc/nsswitch.conf"
chmod -R u=rwX,go=rX "$root" "$data"
chmod 1777 "$root/tmp"
# Every user id must be able to enter the working directory. A node makes it private before it stores data there.
chmod 0700 "$data/var/lib/kvnode-authority"
