#!/bin/sh
# Removes the files of a stopped node, and restores those that the setup has replaced.
#
# Drop-ins of the operator stay.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
records=/var/lib/kvstore-setup
units=/etc/systemd/system

rm -f $units/kvnode.service.d/volume.conf $units/kvnode-volume.service /etc/needrestart/conf.d/kvnode.conf
rmdir $units/kvnode.service.d 2>/dev/null || true
command -v needrestart >/dev/null || rmdir /etc/needrestart/conf.d /etc/needrestart 2>/dev/null || true

for path in /etc/kvstore $units/kvnode.service /usr/local/bin/kvnode; do
    rm -rf "$path"
    if [ -e "$records$path" ] || [ -L "$records$path" ]; then cp --archive "$records$path" "$path"; fi
done
# Last, so that an interrupted run still finds a node. Release 0.2.0 used the second directory.
rm -rf /usr/libexec/kvstore /usr/local/lib/kvstore

rm -rf "${records:?}/etc" "${records:?}/usr"
rmdir $records 2>/dev/null || true
systemctl daemon-reload
