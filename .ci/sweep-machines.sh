#!/bin/sh
# Removes what the test machines of a process leave behind if it is killed: mounts, loop devices, cgroups, network
# namespaces and disks. Their names begin with kvtPID-. Usage: sweep-machines.sh PID, once its processes have ended.
set -eu
cd "$(dirname "$0")/.."
prefix=kvt${1:?}-
for lab in target/hosts/"$prefix"*; do
    [ -d "$lab" ] || continue
    for root in "$lab"/*/root; do
        ! mountpoint -q "$root" || umount --lazy "$root"
    done
    for disk in "$lab"/*; do
        [ ! -f "$disk" ] || losetup --noheadings --output NAME --associated "$disk" | xargs -r losetup --detach
    done
    rm -rf "$lab"
done
for namespace in /run/netns/"$prefix"*; do
    [ ! -e "$namespace" ] || ip netns delete "${namespace##*/}"
done
for group in /sys/fs/cgroup/"$prefix"* /sys/fs/cgroup/*/"$prefix"*; do
    [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} +
done
