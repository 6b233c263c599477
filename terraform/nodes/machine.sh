# The boot script, which loader.sh downloads and sources. It uses the loader's settings and functions.
# Works on Amazon Linux 2023 and Debian 12. May be run again at any time: what is as it should be is left alone, and a
# running node is never restarted by it (that is kvctl's to do, one node after the other).
# No secret is in this text, in an argument or in what it prints.
SECRETS=$ETC/credentials
DATA=/var/lib/kvnode
PROGRAM=/usr/local/lib/kvstore/$SHA256/kvnode
LINK=/usr/local/bin/kvnode
# Seconds to wait for the volume's attachment and for a large store to open.
LONG_PATIENCE=900
# On a volume from its creation until its file system is durable.
FORMAT_TAG=kvstore:format
RESTART=
RELOAD=

# The machine's own metrics, on TCP 9100. Amazon Linux has the program among its supplementary packages.
install_exporter() {
    local name=prometheus-node-exporter
    if systemctl --quiet is-active $name; then return 0; fi
    if [ -n "$OFFLINE" ]; then
        if systemctl --quiet enable --now $name 2>/dev/null; then return 0; fi
        # Only Amazon Linux has its repositories in S3, which has an endpoint.
        if is_debian; then die "the image lacks $name"; fi
    fi
    if is_debian; then packages $name; else packages spal-release && { packages golang-github-$name || packages node-exporter; }; fi &&
        systemctl --quiet enable --now $name
}

add_user() {
    if getent passwd kvnode >/dev/null; then return 0; fi
    useradd --system --user-group --no-create-home --home-dir "$DATA" --shell /usr/sbin/nologin kvnode
    say "added the user kvnode"
}

# Asks EC2 for the data volume and its history. VOLUME_ID stays empty until the volume is attached.
describe_volume() {
    local found
    found=$(aws ec2 describe-volumes --output text --filters "Name=attachment.device,Values=$VOLUME" \
        "Name=attachment.instance-id,Values=$(cat /var/lib/cloud/data/instance-id)" --query \
        "Volumes[].[VolumeId, SnapshotId || SourceVolumeId || 'none', Tags[?Key=='$FORMAT_TAG'].Value | [0]]") || return 1
    read -r VOLUME_ID ORIGIN FORMAT <<<"$found"
}

# NVMe devices are numbered in any order; their serial number is the volume's id. Xen renames sdf to xvdf.
find_device() {
    local disk
    [ -n "$VOLUME_ID" ] || { describe_volume && [ -n "$VOLUME_ID" ]; } || return 1
    for disk in "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${VOLUME_ID/-/}" "$VOLUME" "${VOLUME/sd/xvd}"; do
        if [ -b "$disk" ]; then
            DEVICE=$(readlink -f "$disk")
            return 0
        fi
    done
    return 1
}

# Random bytes can match ext4's two-byte signature, so tune2fs must accept the superblock too.
has_file_system() {
    TYPE=$(blkid -p -n ext4,xfs -o value -s TYPE "$DEVICE") || true
    [ "$TYPE" = xfs ] || { [ "$TYPE" = ext4 ] && tune2fs -l "$DEVICE" >/dev/null; }
}

remove_format_tag() {
    aws ec2 delete-tags --resources "$VOLUME_ID" --tags "Key=$FORMAT_TAG" && describe_volume && [ "$FORMAT" = None ]
}

# A new encrypted volume reads as random bytes, so only its history shows that it is empty. The tag is removed after
# mkfs and before the first mount: a crash before that leaves no data, and a volume with data has no tag. An intact file
# system is kept even with the tag, because EC2 may report a deleted tag for a short time.
format_volume() {
    if ! has_file_system; then
        [ "$ORIGIN" = none ] || die "$VOLUME_ID was copied from $ORIGIN and has no readable file system; it was not formatted"
        [ "$FORMAT" = pending ] || die "$VOLUME_ID has no readable file system and may hold data; it was not formatted." \
            "Repair it with e2fsck, or tag it $FORMAT_TAG=pending to have it erased"
        wipefs --quiet --all --force "$DEVICE"
        # Blocks reserved for root would swallow the space that a full node frees from its own reserve.
        mkfs.ext4 -qF -m 0 -E nodiscard -L kvstore-data "$DEVICE"
        sync "$DEVICE"
        say "made a file system on $VOLUME_ID ($DEVICE)"
        TYPE=ext4
    fi
    if [ "$FORMAT" != None ]; then PATIENCE=300 retry "the removal of the tag $FORMAT_TAG" remove_format_tag; fi
    VOLUME_UUID=$(blkid -p -n "$TYPE" -o value -s UUID "$DEVICE")
}

mount_volume() {
    if ! mountpoint -q "$DATA"; then
        retry "the description of the data volume" describe_volume
        PATIENCE=$LONG_PATIENCE retry "the data volume $VOLUME" find_device
        format_volume
        install -d -m 0700 "$DATA"
        # nofail: without its volume the machine still starts, so that it can be looked at; the node does not.
        local line="UUID=$VOLUME_UUID $DATA $TYPE noatime,nodev,nosuid,noexec,nofail,x-systemd.device-timeout=90s 0 2"
        if ! grep -qxF "$line" /etc/fstab; then
            sed -i "\\#[[:space:]]$DATA[[:space:]]#d" /etc/fstab
            printf '%s\n' "$line" >>/etc/fstab
            systemctl daemon-reload
        fi
        mount "$DATA"
        say "mounted $DEVICE on $DATA"
    fi
    # The volume may come from another machine, where the user had another number.
    if [ "$(stat -c %U:%G:%a "$DATA")" != kvnode:kvnode:700 ]; then
        chown -R kvnode:kvnode "$DATA"
        chmod 0700 "$DATA"
    fi
}

# A volume can grow while it is in use, and a file system does not notice: it is given all of the volume now and again.
install_growth() {
    local unit=/etc/systemd/system/kvstore-grow
    place /usr/local/lib/kvstore/grow root:root 0755 <<<"$GROW" || true
    place $unit.service root:root 0644 <<<$'[Service]\nType=oneshot\nExecStart=/usr/local/lib/kvstore/grow' || true
    place $unit.timer root:root 0644 \
        <<<$'[Timer]\nOnBootSec=1min\nOnUnitActiveSec=5min\n\n[Install]\nWantedBy=timers.target' || true
    systemctl daemon-reload
    systemctl --quiet enable --now kvstore-grow.timer
    /usr/local/lib/kvstore/grow || say "the file system could not be given all of its volume"
}
GROW='#!/bin/sh
data=/var/lib/kvnode
case $(findmnt -no FSTYPE $data) in
ext4) exec resize2fs "$(findmnt -no SOURCE $data)" ;;
xfs) exec xfs_growfs $data ;;
esac'

install_program() {
    fetch_artifact "$SHA256" kvnode
    if [ "$(readlink "$LINK" || true)" != "$PROGRAM" ]; then
        ln -sfn "$PROGRAM" "$LINK.part"
        mv -fT "$LINK.part" "$LINK"
        RESTART="$RESTART program"
    fi
}

read_secret() {
    SECRET=$(aws ssm get-parameter --with-decryption --name "$1" --query Parameter.Value --output text) || return 1
    [ -n "$SECRET" ] && [ "$SECRET" != None ]
}

# A long list goes on in other parameters. Each names the next one with its digest: one that is just being written does
# not fit, and all are read again.
read_list() {
    local name=${1##*/} digest='' list=''
    while [ -n "$name" ]; do
        read_secret "${1%/*}/$name" || return 1
        [[ $(printf %s "$SECRET" | sha256sum) == "$digest"* ]] || return 1
        list+=$SECRET$'\n'
        read -r name digest <<<"$(sed -n 's/^# continued in //p' <<<"$SECRET")"
    done
    SECRET=${list%$'\n'}
}

# secret NAME FILE OWNER MODE [READER]
secret() {
    retry "the parameter $1" "${5:-read_secret}" "$1"
    if place "$SECRETS/$2" "$3" "$4" <<<"$SECRET"; then RELOAD="$RELOAD $2"; fi
    SECRET=
}

install_secrets() {
    install -d -m 0750 -o root -g kvnode "$ETC" "$SECRETS"
    secret "$PARAMETERS/ca.pem" ca.pem root:kvnode 0640
    secret "$PARAMETERS/tokens" tokens root:kvnode 0640 read_list
    secret "$PARAMETERS/gossip-keyring" gossip-keyring kvnode:kvnode 0600
    secret "$PARAMETERS/nodes/$NODE/certificate.pem" certificate.pem root:kvnode 0640
    secret "$PARAMETERS/nodes/$NODE/key.pem" key.pem kvnode:kvnode 0600
}

# An SSM agent that was refused credentials at its start sleeps for up to 30 minutes, and starts no worker. The role has
# just been shown to work.
wake_agent() {
    pidof ssm-agent-worker >/dev/null || systemctl --no-block try-restart amazon-ssm-agent.service 2>/dev/null || true
}

# Release 0.1.0 does not know the setting, and the operator's own value takes precedence.
trust_load_balancer() {
    if [ -z "$PROXIES" ] || [[ $("$LINK" --help) != *--trusted-proxy* ]]; then return 0; fi
    grep -Eq '^[[:space:]]*"?trusted-proxy' <<<"$CONFIG" || CONFIG="trusted-proxy = $PROXIES"$'\n'$CONFIG
}

install_unit() {
    trust_load_balancer
    if place "$ETC/kvnode.toml" root:kvnode 0640 <<<"$CONFIG"; then RESTART="$RESTART configuration"; fi
    if place /etc/systemd/system/kvnode.service root:root 0644 <<<"$UNIT"; then
        systemctl daemon-reload
        RESTART="$RESTART unit"
    fi
    runuser -u kvnode -- "$LINK" check-config --config "$ETC/kvnode.toml"
    systemctl --quiet enable kvnode.service
}

listens() { (exec 3<>"/dev/tcp/$ADDRESS/$PORT") 2>/dev/null; }

start_node() {
    if systemctl --quiet is-active kvnode.service; then
        if [ -n "$RELOAD" ]; then systemctl reload kvnode.service; fi
        if [ -n "$RESTART" ]; then say "kvnode goes on with what it had; changed for its next start:$RESTART"; fi
        return 0
    fi
    systemctl reset-failed kvnode.service 2>/dev/null || true
    systemctl start kvnode.service || true
    local deadline=$((SECONDS + LONG_PATIENCE))
    # A large store takes minutes to open; a process that exits is reported at once.
    until listens; do
        if ((SECONDS >= deadline)) || ! systemctl --quiet is-active kvnode.service; then
            journalctl --no-pager --unit=kvnode.service --output=cat --lines=30 || true
            die "kvnode does not listen on $ADDRESS:$PORT"
        fi
        sleep 0.2
    done
}

install_jobs() {
    fetch_artifact "$JOBS_SHA256" jobs.sh
    { printf '%s' "$JOBS" && cat "$LIBRARY/$JOBS_SHA256/jobs.sh"; } >/run/kvstore-jobs && bash /run/kvstore-jobs
}

set_up_node() {
    step user add_user
    step volume mount_volume
    step binary install_program
    wake_agent
    step growth install_growth
    step secrets install_secrets
    step service install_unit
    step daemon start_node
    say "done: kvnode listens on $ADDRESS:$PORT"
    # The node depends on neither the jobs nor the exporter, so their failure is no failure of the boot.
    [ -z "${JOBS:-}" ] || (
        die() { exit 1; }
        retry "the backup and metrics jobs" install_jobs
    ) || say "the backup and metrics jobs could not be installed; to try again: kvctl cluster up --install-jobs"
    (
        die() { exit 1; }
        retry "the node exporter" install_exporter
    ) || say "the node exporter could not be installed; this instance has no host metrics"
    # The marker must not become durable before the files that it vouches for.
    sync -f /etc
    [ -e "$ETC/booted" ] || : >"$ETC/booted"
}
