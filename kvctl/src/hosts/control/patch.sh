# shellcheck shell=sh
# Patches a node's host: stops kvnode, runs the operator's command, and reboots or starts kvnode again. A systemd unit
# does the work and records it on disk, so a lost connection neither ends nor repeats it. POSIX shell, run as root.
#
# The host reboots by itself only while kvnode is down. A node that was started meanwhile counts as healthy, so another one
# may have been stopped. The reboot is then deferred until the roll has checked that, and begins again.
#
#   begin ROLL REBOOT COMMAND   starts the work, once for each roll, or its deferred reboot; REBOOT is empty or "yes"
#   result ROLL                 prints "running", "deferred", "done", or "failed" and the reason; forgets a failure
action=$1 roll=$2
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
record=/etc/kvstore/patch
unit=kvstore-patch.service
umask 077

boot_id() { cat /proc/sys/kernel/random/boot_id; }

# The unit is looked at first, because it writes its status before it ends.
state() {
    case $(systemctl is-active "$unit") in
    active | activating | deactivating) echo running && return ;;
    esac
    if [ "$(cat "$record/roll" 2>/dev/null)" != "$roll" ]; then
        echo absent
    elif [ "$(cat "$record/status" 2>/dev/null)" != 0 ]; then
        echo failed
    elif [ "$(cat "$record/reboot" 2>/dev/null)" = "$(boot_id)" ]; then
        if [ -e "$record/deferred" ]; then echo deferred; else echo running; fi
    else
        echo "done"
    fi
}

# The unit's script. It outlives a SIGTERM that ends the command, so that it still starts kvnode.
write_runner() {
    cat >"$record/run" <<'RUN'
record=$(dirname "$0")
save_status() { echo "$1" >"$record/status" && sync "$record/status" "$record"; }
trap : TERM
systemctl stop kvnode.service && sh "$record/command"
status=$?
trap '' TERM
save_status "$status"
if [ "$status" = 0 ] && [ -e "$record/reboot" ]; then
    case $(systemctl is-active kvnode.service) in
    inactive | failed)
        rm -f "$record/deferred"
        systemctl reboot && exit
        save_status "$?"
        ;;
    *) : >"$record/deferred" ;;
    esac
fi
systemctl start kvnode.service
RUN
}

# The command is a file, because systemd would expand $ and % in an argument. It must not be restarted, as needrestart
# would do to a unit whose libraries the command has upgraded.
start_unit() {
    rm -rf "$record" && mkdir "$record" && write_runner && printf '%s\n' "$2" >"$record/command" || return
    if [ -n "$1" ]; then boot_id >"$record/reboot" || return; fi
    echo "$roll" >"$record/roll" && sync "$record"/* "$record" "${record%/*}" && run_unit
}

run_unit() {
    systemd-run --quiet --collect --unit="$unit" --property=User=root --property=RefuseManualStop=yes \
        --property=SyslogIdentifier="kvstore-$roll" sh "$record/run"
}

begin() {
    case $(state) in
    absent) start_unit "$@" || { rm -rf "$record" && exit 1; } ;;
    deferred) echo : >"$record/command" && run_unit ;;
    running)
        [ "$(cat "$record/roll")" = "$roll" ] && return
        echo "the command of an earlier rolling restart is still running; see: journalctl --unit $unit" >&2
        exit 1
        ;;
    # The work is over, but the roll waits for a new process.
    *) systemctl restart kvnode.service ;;
    esac
}

result() {
    state=$(state)
    case $state in
    absent) printf 'failed\nit was not started\n' ;;
    failed)
        echo failed
        if status=$(cat "$record/status" 2>/dev/null); then echo "exit status $status"; else echo "it was cut short"; fi
        journalctl --sync
        journalctl --identifier="kvstore-$roll" --output=cat --no-pager --quiet --lines=20
        rm -rf "$record"
        ;;
    *) echo "$state" ;;
    esac
}

case $action in
begin) begin "$3" "$4" ;;
result) result ;;
*) exit 2 ;;
esac
