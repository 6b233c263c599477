# What a stand-in lacks of a machine, as functions that bash knows before it reads a script: systemd, users, and the
# command line of AWS, which asks the emulator. ROOT, INSTANCE, EMULATOR, PYTHON and AWS_URL are given by
# stand_ins.py.

chown() { :; }

# install -d -m MODE [-o OWNER] [-g GROUP] FOLDER...: nobody here has another user.
install() {
    local words=()
    while (($# > 0)); do
        case $1 in
            -o | -g) shift ;;
            *) words+=("$1") ;;
        esac
        shift
    done
    command install "${words[@]}"
}

runuser() {
    shift 3
    "$@"
}

alive() { [ -s "$ROOT/pid" ] && kill -0 "$(cat "$ROOT/pid")" 2>/dev/null; }

# The daemon's parent. It ends the daemon when its folder or the emulator is gone: then the test is over.
supervise() {
    set +eEu
    trap - ERR EXIT
    "$ROOT/usr/local/bin/kvnode" --config "$ROOT/etc/kvstore/kvnode.toml" >>"$ROOT/log" 2>&1 &
    local node=$!
    echo "$node" >"$ROOT/pid"
    while kill -0 "$node" 2>/dev/null; do
        if ! [ -d "$ROOT/etc" ] || ! kill -0 "$EMULATOR" 2>/dev/null; then kill -KILL "$node"; fi
        sleep 0.2
    done
    wait "$node"
    rm -f "$ROOT/pid"
}

begin() {
    (supervise </dev/null >/dev/null 2>&1 &)
    until [ -s "$ROOT/pid" ]; do sleep 0.02; done
}

finish() {
    if alive; then kill -TERM "$(cat "$ROOT/pid")"; fi
    while [ -e "$ROOT/pid" ]; do sleep 0.05; done
}

systemctl() {
    local word verb='' quiet=''
    for word in "$@"; do
        case $word in
            --quiet) quiet=yes ;;
            -*) ;;
            *) [ -n "$verb" ] || verb=$word ;;
        esac
    done
    case $verb in
        is-active)
            if alive; then word=active; else word=inactive; fi
            [ -n "$quiet" ] || echo "$word"
            [ "$word" = active ]
            ;;
        is-failed) return 1 ;;
        show) [[ $* != *NRestarts* ]] || cat "$ROOT/restarts" 2>/dev/null || echo 0 ;;
        start) alive || begin ;;
        restart)
            finish
            begin
            ;;
        stop) finish ;;
        reload) kill -HUP "$(cat "$ROOT/pid")" ;;
        *) ;;
    esac
}

journalctl() {
    local word count=+1
    for word in "$@"; do
        case $word in --lines=*) count=${word#*=} ;; esac
    done
    tail -n "$count" "$ROOT/log"
}

# asks SERVICE CURL-ARGUMENTS...
asks() {
    local scope="Credential=$INSTANCE/20260101/$AWS_DEFAULT_REGION/$1/aws4_request"
    shift
    curl --silent --show-error --fail --noproxy '*' \
        --header "Authorization: AWS4-HMAC-SHA256 $scope, SignedHeaders=host, Signature=0" "$@"
}

# ask_ec2 ACTION ELEMENT CLI-ARGUMENTS...: prints the text of each such element of the response.
ask_ec2() {
    local form="Action=$1&Version=2016-11-15" element=$2 word values index filters=0
    for word in "${@:3}"; do
        case $word in
            i-*) form+="&InstanceId.1=$word" ;;
            ami-*) form+="&ImageId.1=$word" ;;
            Name=*)
                form+="&Filter.$((++filters)).${word%%,*}"
                IFS=, read -ra values <<<"${word#*,Values=}"
                for index in "${!values[@]}"; do form+="&Filter.$filters.Value.$((index + 1))=${values[index]}"; done
                ;;
        esac
    done
    asks ec2 --data "$form" "$AWS_URL/" | tr '<' '\n' | sed -n "s/^$element>//Ip"
}

# The calls that machines make, with their arguments in the order of the scripts.
aws() {
    case "$1 $2" in
        "s3 cp") asks s3 --output "$6" "$AWS_URL/${5#s3://}" ;;
        "s3api list-objects-v2") asks s3 --output /dev/null "$AWS_URL/$4?list-type=2" ;;
        "cloudwatch put-metric-data") printf '%s\n' "${@:6}" ;;
        "ec2 describe-images") ask_ec2 DescribeImages "${4##*.}" "$@" ;;
        "ec2 describe-instances") ask_ec2 DescribeInstances "${4##*.}" "$@" ;;
        "ec2 start-instances") ask_ec2 StartInstances InstanceId "$@" ;;
        "ssm get-parameter")
            asks ssm --header 'X-Amz-Target: AmazonSSM.GetParameter' --header 'Content-Type: application/x-amz-json-1.1' \
                --data "{\"Name\": \"$5\", \"WithDecryption\": true}" "$AWS_URL/" |
                "$PYTHON" -c 'import json, sys; print(json.load(sys.stdin)["Parameter"]["Value"])'
            ;;
        *) return 1 ;;
    esac
}

# A test may add to the environment of all its instances, for example to move their clocks.
# shellcheck source=/dev/null
if [ -e "$ROOT/../../instance-environment" ]; then . "$ROOT/../../instance-environment"; fi
