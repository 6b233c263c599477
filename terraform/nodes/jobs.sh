# shellcheck shell=bash
# A node's scheduled jobs: the backup, the metrics that the CloudWatch alarms watch, and Prometheus.
# The metrics job also starts peers that EC2 has stopped.
#
# Settings precede this text: CLUSTER, REGION, BUCKET, BACKUP_BUCKET (empty: no backups), BACKUP_HOURLY (empty: daily),
# KVCTL_SHA256 and METRICS (empty: none).
# Without arguments, the script installs itself and its timers, or removes those that are switched off.
# With Prometheus there are also PROMETHEUS_SHA256, RULES_SHA256, SERVERS (node names) and TARGETS (NODE=ADDRESS).
# It runs at the first boot and through Systems Manager, also on instances of release 0.3.0, and never restarts kvnode.
set -Eeuo pipefail
shopt -s inherit_errexit
umask 077
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
export AWS_DEFAULT_REGION=$REGION AWS_REGION=$REGION AWS_RETRY_MODE=standard AWS_MAX_ATTEMPTS=5 AWS_PAGER=
export AWS_METADATA_SERVICE_TIMEOUT=5 AWS_METADATA_SERVICE_NUM_ATTEMPTS=3

ETC=/etc/kvstore
RUN=/run/kvstore
JOBS=/usr/local/lib/kvstore/jobs
KVCTL=/usr/local/lib/kvstore/kvctl
CA=$ETC/credentials/ca.pem
TOKENS=$ETC/credentials/tokens
TOKEN_ENTRY="read jobs-of-this-machine"
# The age of this file is the backup age. Having no data counts as a backup.
BACKED_UP=$ETC/backed-up
# Its time stands in until the first backup. It is on the data volume, which outlives the instance.
SWITCHED_ON=/var/lib/kvnode/backups-switched-on
# A day, less one interval of the timer.
BACKUP_INTERVAL_SECONDS=$((86400 - 600))
# After a failure, a node leaves the backup to the others for this long.
BACKOFF_SECONDS=3600
if [ -n "$BACKUP_HOURLY" ]; then BACKUP_INTERVAL_SECONDS=$((3600 - 600)) BACKOFF_SECONDS=900; fi
CLAIM_SECONDS=900
# This file has the time at which the instance's image was created.
IMAGE_CREATED=$ETC/image-created
PROMETHEUS=/usr/local/lib/kvstore/prometheus
PROMETHEUS_ETC=$ETC/prometheus
# On the root disk, where systemd keeps the state of a dynamic user.
PROMETHEUS_DATA=/var/lib/private/kvstore-prometheus
PROMETHEUS_UNIT=kvstore-prometheus.service
PROMETHEUS_RETENTION_MIB=1024

die() {
    printf 'kvstore: %s\n' "$*" >&2
    exit 1
}

# A new permission takes some seconds to reach an instance.
retry() {
    local pause
    for pause in 1 2 4 8 16 30; do
        if "$@"; then return 0; fi
        sleep "$pause"
    done
    "$@"
}

file_age() { echo $((EPOCHSECONDS - $(stat -c %Y "$1" 2>/dev/null || echo 0))); }

node_setting() { sed -n "s/^$1 = \"\\(.*\\)\"\$/\\1/p" "$ETC/kvnode.toml"; }

# replace_file FILE MODE: standard input becomes the file, atomically and durably.
replace_file() {
    cat >"$1.part"
    chmod "$2" "$1.part"
    sync "$1.part"
    mv -f "$1.part" "$1"
}

# Adds a read token to this node's list alone. kvctl's remote commands take the same lock to change the list.
ensure_token() (
    flock -w 30 8
    [ -s "$RUN/jobs-token" ] ||
        printf 'kv_read_%s' "$(head -c 32 /dev/urandom | base64 -w 0 | tr '+/' '-_' | tr -d =)" >"$RUN/jobs-token"
    entry="$TOKEN_ENTRY $(sha256sum <"$RUN/jobs-token" | cut -d ' ' -f 1)"
    if grep -qxF "$entry" "$TOKENS"; then return 0; fi
    # kvnode refuses a list of more than 1024 tokens, and kvctl's remote commands need one too.
    (($(grep -v "^$TOKEN_ENTRY " "$TOKENS" | grep -Ec ' [0-9a-f]{64}') < 1023)) || die "the token list is full"
    cp -p "$TOKENS" "$TOKENS.jobs"
    { grep -v "^$TOKEN_ENTRY " "$TOKENS" && echo "$entry"; } >"$TOKENS.jobs" || die "cannot rewrite $TOKENS"
    sync "$TOKENS.jobs"
    mv -f "$TOKENS.jobs" "$TOKENS"
) 8>"$RUN/lock"

# get PATH: prints the status of a request to this node (000 without a response), and saves the body in $WORK/body.
get() {
    printf 'header = "Authorization: Bearer %s"\n' "$(<"$RUN/jobs-token")" |
        curl --config - --silent --show-error --noproxy '*' --cacert "$CA" --max-time 8 --output "$WORK/body" \
            --write-out '%{http_code}' "https://$(node_setting listen-api)$1" || true
}

# Saves the node's metrics in $WORK/metrics, which is empty if the node does not respond.
scrape() {
    local status tries
    ensure_token
    for ((tries = 0; tries < 25; tries++)); do
        status=$(get /metrics)
        # A node that has started with an empty store answers an unknown token with 503.
        [[ $status == 401 || $status == 503 ]] || break
        ((tries > 0)) || systemctl reload kvnode.service
        sleep 0.2
    done
    if [ "$status" = 200 ]; then mv "$WORK/body" "$WORK/metrics"; else : >"$WORK/metrics"; fi
}

# metric PATTERN: prints the smallest value of the matching samples as an integer, or nothing.
metric() { awk -v name="^kvnode_$1\$" '$1 ~ name { printf "%.0f\n", $NF }' "$WORK/metrics" | sort -n | sed -n 1p; }

# list_objects PREFIX: prints the time and key of each object that is not empty, oldest first.
list_objects() {
    local modified size key
    aws s3api list-objects-v2 --bucket "$BACKUP_BUCKET" --prefix "$1" --output text \
        --query 'Contents[].[LastModified, Size, Key]' |
        while read -r modified size key; do
            if ((${size:-0} > 0)); then echo "$(date -d "$modified" +%s) $key"; fi
        done | sort -n
}

newest_time() { list_objects "$1" | awk 'BEGIN { time = 0 } { time = $1 } END { print time }'; }

# Takes the backup age from the bucket, so that a new instance continues it.
update_backup_age() {
    local newest
    newest=$(newest_time latest/) || return 1
    if ! [ -e "$BACKED_UP" ] && ((newest == 0)); then newest=$(stat -c %Y "$SWITCHED_ON" || echo "$EPOCHSECONDS"); fi
    if ((EPOCHSECONDS - newest < $(file_age "$BACKED_UP"))); then touch -d "@$newest" "$BACKED_UP"; fi
}

exit_unless_due() {
    local newest
    newest=$(newest_time daily/)
    ((EPOCHSECONDS - newest >= BACKUP_INTERVAL_SECONDS)) || exit 0
}

# Nodes cannot delete, so an empty object withdraws a claim.
write_claim() { printf %s "$1" | aws s3 cp --only-show-errors - "s3://$BACKUP_BUCKET/running/$NODE"; }

exit_if_claimed() {
    local others
    others=$(list_objects running/ |
        awk -v own="running/$NODE" -v since=$((EPOCHSECONDS - CLAIM_SECONDS)) '$2 != own && $1 > since { print $2 }')
    [ -z "$others" ] || { echo "another node is taking the backup: $others" && exit 0; }
}

# A node writes its claim before it reads the others', so at most one of two competing nodes continues. A lock in the
# cluster would put a key into the users' data, and would fail when the disks are full.
claim_backup() {
    exit_if_claimed
    (while sleep $((CLAIM_SECONDS / 3)); do write_claim running || true; done) >/dev/null 2>&1 7>&- &
    RENEWAL=$!
    write_claim running
    exit_if_claimed
}

take_backup() {
    local cluster_id url
    [ "$(get /v1/cluster)" = 200 ] || die "kvnode does not respond; another node will take the backup"
    cluster_id=$(sed -n 's/.*"cluster":"\([0-9a-f]*\)".*/\1/p' "$WORK/body")
    export KVCTL_STATE_DIR=$WORK/state
    "$KVCTL" context add "$CLUSTER" --endpoint "https://$(node_setting listen-api)" --ca-file "$CA" \
        --token-file "$RUN/jobs-token" >/dev/null
    url=$("$KVCTL" --context "$CLUSTER" backup "s3://$BACKUP_BUCKET/daily/" --compress -o json | grep -o 's3://[^"]*')
    # Daily backups expire even if no new ones follow. This copy does not.
    retry aws s3 cp --only-show-errors "$url" "s3://$BACKUP_BUCKET/latest/$cluster_id.jsonl.zst"
    touch "$BACKED_UP"
    echo "backed up to $url"
}

back_up_if_due() {
    exec 7>"$RUN/backup-lock"
    flock --nonblock 7 || die "a backup is already running on this instance"
    update_backup_age
    exit_unless_due
    scrape
    case $(metric store_records) in
        '') die "kvnode does not respond; another node will take the backup" ;;
        # An empty backup of a rebuilt cluster would hide the one that is about to be restored.
        0)
            # A node that is not ready may only be waiting for its data.
            [ "$(get /readyz)" != 200 ] || touch "$BACKED_UP"
            exit 0
            ;;
    esac
    (($(file_age "$RUN/backup-attempt") >= BACKOFF_SECONDS)) || die "the last backup failed less than $((BACKOFF_SECONDS / 60)) minutes ago"
    claim_backup
    exit_unless_due
    touch "$RUN/backup-attempt"
    take_backup
    rm "$RUN/backup-attempt"
}

# Whether a node, or the cluster itself, has had a warning in both this run and the last one. A roll moves from node to
# node, and its healthy moments in between are too short to be seen.
has_lasting_warning() {
    touch "$RUN/warnings"
    mv -f "$RUN/warnings" "$WORK/earlier"
    sed -n '/^kvnode_health_condition{.*severity="warning"/s/.*\(peer="[^"]*"\).*/\1/p' "$WORK/metrics" >"$RUN/warnings"
    [ -s "$RUN/warnings" ] || [ "$(metric 'health.verdict="healthy".')" != 0 ] || echo cluster >"$RUN/warnings"
    grep -qxFf "$WORK/earlier" "$RUN/warnings"
}

# new_crashes RESTARTS: systemd counts only its own restarts after failures, and a manual start resets the count.
new_crashes() {
    local published=$1
    ! [ -s "$RUN/restarts" ] || published=$(<"$RUN/restarts")
    echo $(($1 < published ? $1 : $1 - published))
}

# The next run is the retry.
ec2() { AWS_MAX_ATTEMPTS=1 aws ec2 "$@" --output text --cli-connect-timeout 3 --cli-read-timeout 10; }

# describe_instances FIELD FILTER...: prints a field of the cluster's matching instances.
describe_instances() {
    ec2 describe-instances --query "Reservations[].Instances[].$1" --filters "Name=tag:kvstore:cluster,Values=$CLUSTER" "${@:2}"
}

look_up_image() {
    local image created
    if [ -e "$IMAGE_CREATED" ] || (($(file_age "$RUN/image-attempt") < BACKOFF_SECONDS)); then return 0; fi
    touch "$RUN/image-attempt"
    image=$(describe_instances ImageId "Name=tag:kvstore:role,Values=$NODE" Name=instance-state-name,Values=running) &&
        [ -n "$image" ] &&
        created=$(ec2 describe-images --query 'Images[].CreationDate' --image-ids "$image") &&
        [ -n "$created" ] &&
        touch -d "$created" "$IMAGE_CREATED"
}

# An image that is deregistered, or that the role may not read, is at least as old as the instance's first boot.
image_age_days() {
    local file=$IMAGE_CREATED
    [ -e "$file" ] || file=$ETC/booted
    [ -e "$file" ] && echo $(($(file_age "$file") / 86400))
}

# A stop by a person, through the API or on the instance, has a reason that begins with Client. A lack of capacity means
# that a start has failed. Several nodes may start the same instance, which is harmless.
start_retired_peers() {
    local retired instance status=0
    [ "$(metric 'health.verdict="healthy".')" != 1 ] || return 0
    retired=$(describe_instances InstanceId Name=instance-state-name,Values=stopped \
        Name=state-reason-code,Values=Server.ScheduledStop,Server.InsufficientInstanceCapacity) || return 1
    for instance in $retired; do
        echo "starting $instance, which EC2 has stopped" >&2
        ec2 start-instances --instance-ids "$instance" >/dev/null || status=1
    done
    return "$status"
}

# alarms.json in terraform/alerts names these metrics. One that cannot be measured is omitted, which raises most alarms.
publish_metrics() {
    local data=() node="Dimensions=[{Name=Node,Value=$NODE}]" ready=0 healthy=1 value restarts
    scrape
    [ "$(get /readyz)" != 200 ] || ready=1
    data+=("MetricName=Ready,$node,Value=$ready")
    if mountpoint -q /var/lib/kvnode; then
        data+=("MetricName=DiskFreePercent,$node,Value=$(($(stat -f -c '100 * %a / %b' /var/lib/kvnode)))")
    fi
    data+=("MetricName=RootDiskFreePercent,$node,Value=$(($(stat -f -c '100 * %a / %b' /)))")
    if value=$(image_age_days); then data+=("MetricName=ImageAgeDays,Value=$value"); fi
    restarts=$(systemctl show --value --property NRestarts kvnode.service) || restarts=0
    data+=("MetricName=Crashes,$node,Value=$(new_crashes "$restarts")")
    value=$(metric 'health.verdict="unavailable".')
    if has_lasting_warning || [ "$value" = 1 ]; then healthy=0; fi
    [ -z "$value" ] || data+=("MetricName=Healthy,Value=$healthy" "MetricName=Available,Value=$((1 - value))")
    # A token that a rotation has replaced is meant to expire.
    sed -i '/^kvnode_token_expiry_seconds{token="[^"]*\.previous["@]/d' "$WORK/metrics"
    value=$(metric 'token_expiry_seconds.*')
    [ -z "$value" ] || data+=("MetricName=TokenDaysLeft,Value=$(((value - EPOCHSECONDS) / 86400))")
    value=$(metric '(certificate_end_seconds|credentials_expiry_seconds.*)')
    [ -z "$value" ] || data+=("MetricName=CertificateDaysLeft,Value=$(((value - EPOCHSECONDS) / 86400))")
    ! [ -e "$BACKED_UP" ] || data+=("MetricName=BackupAgeHours,Value=$(($(file_age "$BACKED_UP") / 3600))")
    if is_prometheus_server && value=$(count_critical_alerts); then data+=("MetricName=CriticalAlerts,Value=$value"); fi
    aws cloudwatch put-metric-data --namespace "kvstore/$CLUSTER" --metric-data "${data[@]}"
    echo "$restarts" >"$RUN/restarts"
}

# The metrics come first, and need no call of EC2, which a role or a boundary from release 0.5.0 denies.
run_metrics_job() {
    local advice='for the permissions that nodes need, see: kvctl aws policy --role nodes'
    publish_metrics
    start_retired_peers || echo "cannot find or start retired instances; $advice" >&2
    look_up_image || echo "cannot read the image's age, so it counts from the first boot; $advice" >&2
}

has_digest() { [ -f "$2" ] && echo "$1  $2" | sha256sum --check --status; }

# install_artifact SHA256 FILE MODE: downloads the file from the bucket. An executable one must run here.
install_artifact() {
    local url=s3://$BUCKET/kvnode/$1/${2##*/}
    if has_digest "$1" "$2"; then return 0; fi
    retry aws s3 cp --only-show-errors --no-progress "$url" "$2.part"
    has_digest "$1" "$2.part" || die "$url does not match its checksum, and was not installed"
    chmod "$3" "$2.part"
    ! [ -x "$2.part" ] || "$2.part" --version >/dev/null || die "$url does not run on this instance; use the binary of a release"
    sync "$2.part"
    mv -f "$2.part" "$2"
}

# install_timer JOB TIMEOUT TIMER_SETTING...
install_timer() {
    local unit=/etc/systemd/system/kvstore-$1
    printf '%s\n' '[Unit]' 'After=network-online.target kvnode.service' '[Service]' Type=oneshot "ExecStart=$JOBS $1" \
        "TimeoutStartSec=$2" Nice=10 NoNewPrivileges=yes | replace_file "$unit.service" 0644
    printf '%s\n' '[Timer]' AccuracySec=1s "${@:3}" '[Install]' WantedBy=timers.target | replace_file "$unit.timer" 0644
    systemctl daemon-reload
    systemctl --quiet enable --now "kvstore-$1.timer"
}

remove_timer() {
    local unit=/etc/systemd/system/kvstore-$1
    [ -e "$unit.timer" ] || return 0
    systemctl --quiet disable --now "kvstore-$1.timer"
    rm -f "$unit.service" "$unit.timer"
    systemctl daemon-reload
}

is_prometheus_server() { [[ -n ${SERVERS:-} && " $SERVERS " == *" $NODE "* ]]; }

prometheus_address() { node_setting listen-api | sed 's/:[0-9]*$/:9090/'; }

ask_prometheus() { curl --silent --fail --noproxy '*' --max-time 8 "http://$(prometheus_address)$1" "${@:2}"; }

# Warnings also fire during a roll. So do server errors, which include failed probes; another alarm has the clients'.
count_critical_alerts() {
    local firing='ALERTS{alertstate="firing", severity="critical", alertname!="KvstoreServerErrors"}'
    ask_prometheus /api/v1/query --data-urlencode "query=count($firing) or vector(0)" |
        sed -n 's/.*"value":\[[0-9.]*,"\([0-9]*\)".*/\1/p' | grep .
}

# The token is a hash of the gossip keyring, so no further secret has to reach the nodes. kvctl derives the same one,
# and adds it to the cluster's list.
prometheus_token() {
    local escaped
    escaped=$(printf 'prometheus token\n%s' "$(<"$ETC/credentials/gossip-keyring")" | sha256sum | sed 's/ .*//; s/../\\x&/g')
    printf 'kv_metrics_%s' "$(printf %b "$escaped" | base64 -w 0 | tr '+/' '-_' | tr -d =)"
}

# scrape_job NAME PORT: jobs and labels are those of `kvctl monitoring`, which the rules expect.
scrape_job() {
    local target
    printf '%s\n' "  - job_name: $1" '    sample_limit: 20000' '    static_configs:'
    for target in $TARGETS; do
        echo "      - {targets: ['${target#*=}:$2'], labels: {node: '${target%=*}', node_zone: '$REGION${target%%[0-9]*}'}}"
    done
}

prometheus_config() {
    printf '%s\n' 'global: {scrape_interval: 15s, evaluation_interval: 15s}' 'rule_files: [kvstore.rules.yml]' scrape_configs:
    scrape_job host 9100
    scrape_job kvnode "$(node_setting listen-api | sed 's/.*://')"
    printf '    %s\n' 'scheme: https' 'authorization: {credentials_file: token}' "tls_config: {ca_file: $CA}"
}

# The group kvnode can read the CA's certificate, but no private key.
prometheus_unit() {
    cat <<UNIT
[Unit]
Description=Prometheus for the kvstore cluster
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0
[Service]
ExecStart=$PROMETHEUS --config.file=$PROMETHEUS_ETC/prometheus.yml --web.listen-address=$(prometheus_address) \\
    --storage.tsdb.path=%S/kvstore-prometheus --storage.tsdb.retention.size=${PROMETHEUS_RETENTION_MIB}MB \\
    --storage.tsdb.retention.time=15d --query.max-concurrency=4 --query.max-samples=2000000
Restart=always
RestartSec=15
DynamicUser=yes
SupplementaryGroups=kvnode
StateDirectory=kvstore-prometheus
InaccessiblePaths=-/var/lib/kvnode
IPAddressDeny=link-local
MemoryMax=15%
MemorySwapMax=0
OOMScoreAdjust=1000
CPUWeight=10
IOWeight=10
[Install]
WantedBy=multi-user.target
UNIT
}

# Retention deletes only finished blocks, so the log of a server that keeps crashing would fill the root disk.
limit_prometheus_data() {
    local used
    used=$(du -sm "$PROMETHEUS_DATA" | cut -f 1) || true
    ((${used:-0} > 2 * PROMETHEUS_RETENTION_MIB)) || return 0
    echo "Prometheus uses $used MiB; deleting its history"
    systemctl stop "$PROMETHEUS_UNIT"
    rm -rf "$PROMETHEUS_DATA"
    systemctl start "$PROMETHEUS_UNIT"
}

install_prometheus() {
    local version
    install -d -m 0750 -g kvnode "$PROMETHEUS_ETC"
    install_artifact "$PROMETHEUS_SHA256" "$PROMETHEUS" 0755
    install_artifact "$RULES_SHA256" "$PROMETHEUS_ETC/kvstore.rules.yml" 0644
    prometheus_token | replace_file "$PROMETHEUS_ETC/token" 0644
    prometheus_config | replace_file "$PROMETHEUS_ETC/prometheus.yml" 0644
    prometheus_unit | replace_file "/etc/systemd/system/$PROMETHEUS_UNIT" 0644
    install_timer limit-history 5min OnCalendar=minutely
    version=$({ echo "$PROMETHEUS_SHA256 $RULES_SHA256" && prometheus_config && prometheus_unit; } | sha256sum)
    grep -sqxF "$version" "$PROMETHEUS_ETC/started" || systemctl try-restart "$PROMETHEUS_UNIT"
    systemctl --quiet enable --now "$PROMETHEUS_UNIT"
    retry ask_prometheus /-/healthy >/dev/null || die "Prometheus does not start; see: journalctl -u $PROMETHEUS_UNIT"
    echo "$version" >"$PROMETHEUS_ETC/started"
}

remove_prometheus() {
    [ -d "$PROMETHEUS_ETC" ] || return 0
    remove_timer limit-history
    ! [ -e "/etc/systemd/system/$PROMETHEUS_UNIT" ] || systemctl --quiet disable --now "$PROMETHEUS_UNIT"
    rm -rf "/etc/systemd/system/$PROMETHEUS_UNIT" "$PROMETHEUS" "$PROMETHEUS_DATA" "$PROMETHEUS_ETC"
    systemctl daemon-reload
}

install_jobs() {
    exec 7>"$RUN/jobs-lock"
    flock -w 200 7 || die "another installation of the jobs has not ended"
    if [ -z "$BACKUP_BUCKET" ]; then
        remove_timer backup
        rm -f "$KVCTL" "$BACKED_UP" "$SWITCHED_ON"
    elif ! [ -e "$SWITCHED_ON" ]; then
        # Release 0.4.0 kept the time only on the instance. The directory is kvnode's, so root follows no link in it.
        (set -o noclobber && : >"$SWITCHED_ON") || echo "cannot create $SWITCHED_ON" >&2
        ! [ -e "$BACKED_UP" ] || touch --no-create --no-dereference --reference "$BACKED_UP" "$SWITCHED_ON" || true
    fi
    replace_file "$JOBS" 0755 <"$0"
    # Metrics come first, so that an alarm reports it if the rest fails.
    if [ -n "$METRICS" ]; then install_timer metrics 50s OnCalendar=minutely; else remove_timer metrics; fi
    [ -z "$BACKUP_BUCKET" ] || install_backups
    if is_prometheus_server; then
        install_prometheus
    elif [ -z "${KEEP_PROMETHEUS:-}" ]; then
        remove_prometheus
    fi
}

install_backups() {
    install_artifact "$KVCTL_SHA256" "$KVCTL" 0755
    install_timer backup 20h 'OnCalendar=*:0/10' RandomizedDelaySec=9min
    retry update_backup_age ||
        die "cannot list s3://$BACKUP_BUCKET; for the permissions that nodes need, see: kvctl aws policy --role nodes"
}

clean_up() {
    rm -rf "$WORK"
    if [ -n "${RENEWAL:-}" ]; then
        kill "$RENEWAL" 2>/dev/null || true
        write_claim '' || true
    fi
}

main() {
    if [ -r "$ETC/aws.env" ]; then
        set -a
        # shellcheck source=/dev/null
        . "$ETC/aws.env"
        set +a
    fi
    [ -e "$ETC/kvnode.toml" ] || die "the first boot of this instance has not finished"
    NODE=$(node_setting name)
    install -d -m 0700 "$RUN"
    WORK=$(mktemp -d "$RUN/jobs.XXXXXX")
    trap clean_up EXIT
    case ${1:-install} in
        install) install_jobs ;;
        backup) back_up_if_due ;;
        backup-now)
            scrape
            take_backup
            ;;
        metrics) run_metrics_job ;;
        limit-history) limit_prometheus_data ;;
        token-line) echo "metrics prometheus-on-nodes $(prometheus_token | sha256sum | cut -d ' ' -f 1)" ;;
        *) die "unknown job $1; use backup, backup-now, metrics, limit-history or token-line" ;;
    esac
}

main "$@" </dev/null
