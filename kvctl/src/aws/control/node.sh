# What kvctl does on the machine of a node in AWS: asks the node's own API, has it take up changed tokens and
# certificates, shows its journal and settings, stops and starts it, and restarts it, also with another program,
# configuration or certificate. The cloud's agent runs it as root; nothing else reaches these machines.
# Settings stand before this text. Neither they nor what is printed may hold a secret: the cloud keeps both for weeks.
# May be run again at any time.
set -Eeuo pipefail
set +x
umask 077
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" LC_ALL=C
export AWS_DEFAULT_REGION=$REGION AWS_RETRY_MODE=standard AWS_MAX_ATTEMPTS=5 AWS_PAGER=
export AWS_METADATA_SERVICE_TIMEOUT=5 AWS_METADATA_SERVICE_NUM_ATTEMPTS=3

ETC=/etc/kvstore
SECRETS=$ETC/credentials
# What a node was before an operation changed it.
BEFORE=$ETC/before
RUN=/run/kvstore
LIBRARY=/usr/local/lib/kvstore
LINK=/usr/local/bin/kvnode
BOOT_LOG=/var/log/kvstore-boot.log
BOOT_LOCK=/run/kvstore-user-data.lock
# The operator's settings follow this line of the configuration.
MARK="# Added by kvctl rolling-restart."
# Whose token root's is, in this node's list alone.
OWNER="admin root-of-this-machine"

die() {
    printf 'kvstore: %s\n' "$*" >&2
    exit 1
}

# Changes the list of tokens that this node accepts: standard input is its new text.
accept() {
    cp -p "$SECRETS/tokens" "$SECRETS/tokens.part"
    cat >"$SECRETS/tokens.part"
    mv -f "$SECRETS/tokens.part" "$SECRETS/tokens"
    if systemctl --quiet is-active kvnode.service; then systemctl reload kvnode.service; fi
}

# The scheduled jobs add a token of their own, and must not write back a list that has been replaced meanwhile.
lock_tokens() { flock -w 10 8 || die "another command on this instance is changing the token list"; }

others() { grep -v "^$OWNER " "$SECRETS/tokens" || true; }

# Root makes itself a token for this node. It stays in memory files of this machine, and allows nothing that root of this
# machine could not do anyway.
admit() {
    local token hash
    exec 8>"$RUN/lock"
    lock_tokens
    token=kv_admin_$(head -c 32 /dev/urandom | base64 -w 0 | tr '+/' '-_' | tr -d '=')
    hash=$(printf %s "$token" | sha256sum | cut -d ' ' -f 1)
    { others && printf '%s %s\n' "$OWNER" "$hash"; } | accept
    printf 'header = "Authorization: Bearer %s"\n' "$token" >"$RUN/curl.part"
    mv -f "$RUN/curl.part" "$RUN/curl"
    exec 8>&-
}

# request METHOD PATH BODY: sets STATUS (000: no answer), SENT and ANSWERED; the answer's body is in a file.
request() {
    local send=() limit=8
    # A change of tokens may wait for its turn. If it succeeded unanswered, the new secret would never be shown.
    if [ "$2" = /v1/admin/change-tokens ]; then limit=25; fi
    if [ -n "$3" ]; then
        base64 -d <<<"$3" >"$WORK/send"
        send=(--header 'Content-Type: application/json' --data-binary "@$WORK/send")
    fi
    # A roll must also work in a cluster that is closed for its restore.
    if [[ $2 == /v1/kv/kvctl.probe/* ]]; then send+=(--header 'Kv-Restore: true'); fi
    : >"$WORK/body"
    SENT=${EPOCHREALTIME/./}
    STATUS=$(curl --config "$RUN/curl" --silent --show-error --noproxy '*' --http1.1 --cacert "$SECRETS/ca.pem" \
        --connect-timeout 2 --max-time "$limit" --request "$1" ${send[@]+"${send[@]}"} --output "$WORK/body" \
        --write-out '%{http_code}' "https://$API$2" 2>"$WORK/error") || STATUS=000
    ANSWERED=${EPOCHREALTIME/./}
    if [ "$STATUS" = 000 ]; then
        printf '%s; kvnode.service is %s' "$(head -c 300 "$WORK/error")" "$(systemctl is-active kvnode.service || true)" \
            >"$WORK/body"
    fi
}

# A node that has started with an empty store answers an unknown token with 503.
is_token_unknown() { [ "$STATUS" = 401 ] || { [ "$STATUS" = 503 ] && grep -q ':tokens-incomplete"' "$WORK/body"; }; }

# A node reads its tokens a moment after it was told to.
request_as_root() {
    local tries=0
    request "$@"
    while is_token_unknown && ((tries < 25)); do
        if ((tries == 0)); then admit; fi
        tries=$((tries + 1))
        sleep 0.2
        request "$@"
    done
}

find_api() {
    API=$(sed -n 's/^listen-api = "\(.*\)"$/\1/p' "$ETC/kvnode.toml")
    [ -n "$API" ] || die "$ETC/kvnode.toml names no API: did the first start of this machine succeed?"
}

# One answer for each line of REQUESTS, in text without any white space, since that may be lost on the way.
ask() {
    local method path body
    find_api
    if ! [ -e "$RUN/curl" ]; then : >"$RUN/curl"; fi
    while read -r method path body <&3; do
        request_as_root "$method" "$path" "$body"
        # Of the figures only those that kvctl looks at.
        if [ "$path" = /metrics ] && [ "$STATUS" = 200 ]; then
            grep -E -e '^kvnode_http_request(s_total|_duration_seconds_bucket)\{.*op="(get|put|delete)"' \
                -e '^kvnode_health_condition\{' -e '^kvnode_credentials_' -e '^kvnode_build_info\{' \
                "$WORK/body" >"$WORK/figures" || true
            mv -f "$WORK/figures" "$WORK/body"
        fi
        printf '%s,%s,%s,%s;' "$STATUS" "$SENT" "$ANSWERED" "$(base64 -w 0 <"$WORK/body")" >>"$WORK/answers"
    done 3<<<"$REQUESTS"
    # How far this clock is from the true time, where something watches it.
    printf 'clock,%s;' "$({ chronyc -c tracking 2>/dev/null || true; } | base64 -w 0)" >>"$WORK/answers"
}

# Prints how much there is, and its first piece; the rest is asked for piece by piece.
deliver() {
    local size
    size=$(stat -c %s "$WORK/answers")
    printf '%s:' "$size"
    head -c "$PIECE" "$WORK/answers"
    if ((size > PIECE)); then mv "$WORK/answers" "$RUN/answers-$ID"; fi
}

more() { dd if="$RUN/answers-$ID" iflag=skip_bytes,count_bytes skip="$OFFSET" count="$PIECE" status=none; }

# Root's token goes.
retire() {
    if grep -q "^$OWNER " "$SECRETS/tokens"; then { lock_tokens; others | accept; } 8>"$RUN/lock"; fi
    rm -f "$RUN/curl"
}

# Nobody works here any more.
leave() {
    retire
    rm -f "$RUN"/answers-*
}

point() {
    ln -sfn "$1" "$LINK.part"
    mv -fT "$LINK.part" "$LINK"
}

# Writes down what this node is, once in an operation.
remember() {
    if [ "$(cat "$BEFORE/operation" 2>/dev/null)" = "$OPERATION" ]; then return 0; fi
    rm -rf "$BEFORE" "$BEFORE.part"
    mkdir "$BEFORE.part"
    cp -p "$ETC/kvnode.toml" "$SECRETS/certificate.pem" "$SECRETS/key.pem" "$BEFORE.part/"
    readlink "$LINK" >"$BEFORE.part/program"
    printf '%s\n' "$OPERATION" >"$BEFORE.part/operation"
    mv -T "$BEFORE.part" "$BEFORE"
}

put_back() {
    cp -p "$1" "$2.part"
    mv -f "$2.part" "$2"
}

# What this operation did not change stays as it is.
restore() {
    if [ "$(cat "$BEFORE/operation" 2>/dev/null)" != "$OPERATION" ]; then return 0; fi
    point "$(cat "$BEFORE/program")"
    put_back "$BEFORE/kvnode.toml" "$ETC/kvnode.toml"
    put_back "$BEFORE/certificate.pem" "$SECRETS/certificate.pem"
    put_back "$BEFORE/key.pem" "$SECRETS/key.pem"
}

is_artifact() { printf '%s  %s\n' "$SHA256" "$1" | sha256sum --check --status; }

install_program() {
    local program=$LIBRARY/$SHA256/kvnode
    if ! [ -f "$program" ] || ! is_artifact "$program"; then
        install -d -m 0755 "$LIBRARY" "${program%/*}"
        rm -f "$program.part"
        aws s3 cp --only-show-errors --no-progress "s3://$BUCKET/$OBJECT" "$program.part" >&2
        is_artifact "$program.part" || die "s3://$BUCKET/$OBJECT has not the checksum $SHA256; it is not installed"
        chmod 0755 "$program.part"
        mv -f "$program.part" "$program"
    fi
    point "$program"
}

# Prints the configuration with the operator's settings after the machine's own. What both name, the daemon refuses.
# The first line names the load balancer's subnets, which is only a default. Release 0.1.0 does not know that setting.
with_settings() {
    local settings
    settings=$(base64 -d <<<"$SETTINGS")
    if [ -n "$PROXIES" ] && ! grep -Eq '^[[:space:]]*"?trusted-proxy' <<<"$settings" &&
        [[ $("$LINK" --help) == *--trusted-proxy* ]]; then
        printf 'trusted-proxy = %s\n' "$PROXIES"
    fi
    sed -e '1{/^trusted-proxy/d}' -e "/^$MARK\$/,\$d" "$ETC/kvnode.toml"
    printf '%s\n%s\n' "$MARK" "$settings"
}

install_settings() {
    cp -p "$ETC/kvnode.toml" "$ETC/kvnode.toml.part"
    with_settings >"$ETC/kvnode.toml.part"
    mv -f "$ETC/kvnode.toml.part" "$ETC/kvnode.toml"
}

print_settings() { sed -n "/^$MARK\$/,\$p" "$ETC/kvnode.toml" | base64 -w 0; }

# Prints the daemon's complaints about the settings, if any, without their positions in the temporary file.
check_settings() {
    with_settings >"$WORK/kvnode.toml"
    if "$LINK" check-config --config "$WORK/kvnode.toml" >"$WORK/said" 2>&1; then return 0; fi
    [ -s "$WORK/said" ] || die "kvnode check-config failed without a reason"
    sed -n "1,20{s|$WORK/kvnode.toml:[0-9:]* ||;p}" "$WORK/said" | base64 -w 0
}

install_certificate() {
    local file text
    for file in certificate.pem key.pem; do
        text=$(aws ssm get-parameter --with-decryption --name "$PARAMETERS/nodes/$NODE/$file" \
            --query Parameter.Value --output text)
        [[ $text == -----BEGIN* ]] || die "$PARAMETERS/nodes/$NODE/$file holds no PEM"
        cp -p "$SECRETS/$file" "$SECRETS/$file.part"
        printf '%s\n' "$text" >"$SECRETS/$file.part"
        mv -f "$SECRETS/$file.part" "$SECRETS/$file"
    done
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

install_tokens() {
    read_list "$PARAMETERS/tokens" || die "$PARAMETERS/tokens cannot be read whole; kvctl cluster up allows it to machines of release 0.1.0"
    {
        lock_tokens
        # A running backup keeps its token, unless the list is full.
        {
            printf '%s\n' "$SECRET"
            (($(grep -Ec ' [0-9a-f]{64}' <<<"$SECRET") >= 1023)) || sed -n '/^read jobs-of-this-machine /p' "$SECRETS/tokens"
        } | accept
    } 8>"$RUN/lock"
    SECRET=
}

install_trust() {
    local file
    for file in ca.pem gossip-keyring; do
        read_secret "$PARAMETERS/$file" || die "$PARAMETERS/$file cannot be read"
        cp -p "$SECRETS/$file" "$SECRETS/$file.part"
        printf '%s\n' "$SECRET" >"$SECRETS/$file.part"
        mv -f "$SECRETS/$file.part" "$SECRETS/$file"
    done
    SECRET=
}

# The node reads its tokens last: once it takes one that root has just made, it has loaded or refused the other files.
take_up() {
    NODE=$(sed -n 's/^name = "\(.*\)"$/\1/p' "$ETC/kvnode.toml")
    if [ -n "${TRUST:-}" ]; then install_trust; fi
    if [ -n "$CERTIFICATE" ]; then install_certificate; fi
    if [ -n "$TOKENS" ]; then install_tokens; fi
    if ! systemctl --quiet is-active kvnode.service; then
        echo stopped
        return 0
    fi
    find_api
    : >"$RUN/curl"
    if [ -n "$CERTIFICATE" ]; then
        # curl refuses the old certificate if it has expired or names another address.
        local deadline=$((SECONDS + 5))
        systemctl reload kvnode.service
        while request GET /readyz '' && [ "$STATUS" = 000 ] && ((SECONDS < deadline)); do sleep 0.2; done
    fi
    request_as_root GET /metrics ''
    retire
    [ "$STATUS" = 200 ] || die "kvnode does not take up what was changed ($STATUS); it goes on with what it had"
    if [ -n "$CERTIFICATE" ] && grep -Eq '^kvnode_credentials_refused\{file="(certificate|keyring)"' "$WORK/body"; then
        die "kvnode refuses its certificate or keyring and keeps the previous one; its log has the reason"
    fi
    echo running
}

# Instances of earlier releases logged their first boot only through cloud-init.
boot_log() {
    tail -n "$1" "$BOOT_LOG" 2>/dev/null || tail -n "$1" /var/log/cloud-init-output.log 2>/dev/null || true
}

# The last COUNT lines; with MATCH, of the lines of the whole journal that contain it.
log_lines() {
    if [ -n "$MATCH" ]; then
        journalctl --unit=kvnode.service --output=cat --no-pager | { grep -aF -e "$MATCH" || true; } | tail -n "$COUNT"
    else
        boot_log "$COUNT" && journalctl --unit=kvnode.service --output=cat --no-pager --lines="$COUNT"
    fi
}

# No more than an answer may have.
journal() { log_lines | tail -c 1500000 | base64 -w 0 >"$WORK/answers"; }

# One word for what the first boot is doing. An instance that a roll has changed is past its first boot.
boot_activity() {
    local system
    # Read before the lock: when systemd has finished starting, the script has taken the lock or has ended.
    system=$(systemctl is-system-running 2>/dev/null || true)
    if [ -e "$ETC/booted" ] || [ -e "$BEFORE" ]; then
        echo serving
    elif ! [ -e "$BOOT_LOG" ] && [ -e "$ETC/kvnode.toml" ] && [[ $(boot_log 400) != *'kvstore: FAILED'* ]]; then
        # An instance of an earlier release, whose cloud-init log may have been rotated.
        echo serving
    elif ! flock --nonblock "$BOOT_LOCK" true; then
        echo running
    elif systemctl --quiet is-active kvnode.service && (find_api && exec 3<>"/dev/tcp/${API/://}") 2>/dev/null; then
        echo serving
    elif [[ $system == initializing || $system == starting ]] || systemctl --quiet is-active kvstore-boot.service; then
        echo starting
    else
        echo idle
    fi
}

boot_state() { printf '%s %s\n' "$(boot_activity)" "$(boot_log 400 | tail -c 16000 | base64 -w 0)"; }

# Starts the bootstrap script in a unit of its own, so that it outlives this command, and waits until it has logged.
boot_again() {
    local before tries
    [ "$(boot_activity)" = idle ] || return 0
    before=$(cksum <<<"$(boot_log 1)")
    base64 -d <<<"$SCRIPT" >"$RUN/boot"
    systemd-run --quiet --collect --property=StandardOutput=journal+console bash "$RUN/boot"
    for ((tries = 0; tries < 150; tries++)); do
        [ "$(cksum <<<"$(boot_log 1)")" = "$before" ] || return 0
        sleep 0.2
    done
    die "the bootstrap script did not start"
}

change() {
    if [ -n "$SHA256" ]; then install_program; fi
    if [ -n "$SETTINGS" ]; then install_settings; fi
    if [ -n "$CERTIFICATE" ]; then install_certificate; fi
    # While the node still serves: what cannot run is taken back and was never tried.
    runuser -u kvnode -- "$LINK" check-config --config "$ETC/kvnode.toml" >"$WORK/said" 2>&1 ||
        die "the daemon refuses its configuration, nothing was restarted: $(head -c 400 "$WORK/said")"
}

restart() {
    if [ "$SIDE" = old ]; then
        restore
    elif [ -n "$SHA256$SETTINGS$CERTIFICATE" ]; then
        remember
        # In a shell of its own, so that any failure in it ends it and is mended here.
        set +e
        (
            set -e
            change
        )
        local status=$?
        set -e
        if ((status != 0)); then
            restore
            exit 1
        fi
    fi
    bring_up restart
}

# bring_up start|restart
bring_up() {
    systemctl reset-failed kvnode.service 2>/dev/null || true
    systemctl "$1" kvnode.service || die "kvnode.service does not start: $(systemctl is-active kvnode.service || true)"
}

main() {
    [ "$(id -u)" = 0 ] || die "only root can do this"
    if [ -r "$ETC/aws.env" ]; then
        set -a
        # shellcheck source=/dev/null
        . "$ETC/aws.env"
        set +a
    fi
    install -d -m 0700 "$RUN"
    find "$RUN" -maxdepth 1 -name 'answers-*' -mmin +10 -delete
    WORK=$(mktemp -d "$RUN/work.XXXXXX")
    trap 'rm -rf "$WORK"' EXIT
    case $TASK in
        ask)
            ask
            deliver
            ;;
        more) more ;;
        take-up) take_up ;;
        journal)
            journal
            deliver
            ;;
        boot-state) boot_state ;;
        boot-again) boot_again ;;
        leave) leave ;;
        settings) print_settings ;;
        check-settings) check_settings ;;
        restart) restart ;;
        stop) systemctl stop kvnode.service ;;
        start) bring_up start ;;
        *) die "nobody knows the task $TASK" ;;
    esac
}

# A function, so that all of this is read before anything is done.
main </dev/null
