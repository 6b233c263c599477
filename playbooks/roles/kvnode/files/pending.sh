#!/bin/sh
# Prints "pending" if a running node started before its binary, configuration or unit was installed.
# With the argument "files", the binary does not count.
export LC_ALL=C TZ=UTC
property() { systemctl show --value --property "$1" kvnode.service; }

running=$(readlink "/proc/$(property MainPID)/exe") || exit 0
installed=$(readlink /usr/local/bin/kvnode)
if [ "${1:-}" = files ]; then installed=$running; fi
started=$(date --date="$(property ExecMainStartTimestamp)" +%s)
written=$(stat -c %Y /etc/kvstore/kvnode.toml /etc/systemd/system/kvnode.service /etc/systemd/system/kvnode.service.d/volume.conf |
    sort -n | tail -n 1)

# Only the checksum in the path counts, because release 0.2.0 kept the binaries in another directory.
if [ "${running##*/kvstore/}" != "${installed##*/kvstore/}" ] || [ "${written:-0}" -gt "$started" ]; then echo pending; fi
