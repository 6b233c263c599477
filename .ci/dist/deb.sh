# Sourced by `.ci/dist.sh`: the Debian package of what stands in $part/deb. By hand, so that any Linux can make it: a
# package is an `ar` of a form, the control files and the content. Nothing is started at its installation; data,
# configuration and secrets are not the package's, and stay when it is purged.
control=$part/control
mkdir "$control"
# Under another name than the playbooks give it, so that neither removes the other's file.
install -D -m 0644 playbooks/roles/kvnode/files/kvnode.conf "$part/deb/etc/needrestart/conf.d/kvstore.conf"
echo /etc/needrestart/conf.d/kvstore.conf >"$control/conffiles"
size=$(find "$part/deb" -type f -printf '%s\n' | awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')
cat >"$control/control" <<CONTROL
Package: kvstore
Version: $version
Architecture: $(debian_name "$architecture")
Maintainer: The kvstore project <kvstore@invalid>
Installed-Size: $size
Depends: libc6 (>= $oldest), libgcc-s1, passwd
Section: database
Priority: optional
Description: distributed key-value store without a leader
 kvctl runs clusters on this machine, on hosts reached by ssh, and in AWS.
 kvnode is the daemon. Its service is not started before it is configured.
CONTROL
cat >"$control/postinst" <<'POSTINST'
#!/bin/sh
set -e
if [ "$1" = configure ] && ! getent passwd kvnode >/dev/null; then
    useradd --system --user-group --no-create-home --home-dir /var/lib/kvnode --shell /usr/sbin/nologin kvnode
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
POSTINST
# A node that kvctl or Ansible installed here has a unit of its own, and goes on.
cat >"$control/prerm" <<'PRERM'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    case $(systemctl show --property=FragmentPath --value kvnode.service) in
    /etc/*) ;;
    *) systemctl --quiet disable --now kvnode.service ;;
    esac
fi
PRERM
chmod 0755 "$control/postinst" "$control/prerm"
(cd "$part/deb" && find usr -type f | LC_ALL=C sort | xargs md5sum) >"$control/md5sums"
chmod 0644 "$control/control" "$control/md5sums" "$control/conffiles"
package=kvstore_${version}_$(debian_name "$architecture").deb
mkdir "$part/members"
echo 2.0 >"$part/members/debian-binary"
pack "$control" . | gzip -n >"$part/members/control.tar.gz"
pack "$part/deb" . | gzip -n >"$part/members/data.tar.gz"
(cd "$part/members" && ar qcSD "../files/$package" debian-binary control.tar.gz data.tar.gz)
