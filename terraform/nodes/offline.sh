# shellcheck shell=bash
# With `nat: none` these replace the functions of machine.sh that would wait for package mirrors. They are a separate
# file so that the script of every other cluster, and thus its digest, does not depend on them.
packages() { die "the image lacks $*, and with nat: none no package mirror can be reached"; }
install_exporter() { systemctl --quiet enable --now prometheus-node-exporter || die; }
