#!/bin/sh
# Stands in for ssh: a made-up host answers as a real one would. Only the scripts that copy credentials are run.
for word; do
    # These hosts forward no connections.
    if [ "$word" = -W ]; then exit 255; fi
    host=$command
    command=$word
done
if [ "$host" = -G ]; then
    echo "user root"
    echo "port 22"
    exit 0
fi
node=${0%/*}/nodes/$host
pid=$(cat "$node/pid" 2>/dev/null)
# The command line of a dead process that nobody waited for is empty.
runs() { [ -n "$pid" ] && [ -n "$(tr -d '\0' 2>/dev/null <"/proc/$pid/cmdline")" ]; }
stop() {
    kill "$pid"
    while runs; do sleep 0.1; done
}

run_in_node_directory() {
    sh -c "$(printf %s "${command#sudo -n }" | sed "s|/etc/kvstore/credentials|$node|; s/chown/true/; s/systemctl/false/g")"
}

if [ -e "$node/unreachable" ]; then
    cat "$node/unreachable" >&2
    exit 255
fi
# The host goes silent during a command that has the text of this file. Like ssh, only keepalives notice that.
if [ -e "$node/hangs" ] && printf %s "$command" | grep -qFf "$node/hangs"; then
    case $* in *"-o ServerAliveInterval="[1-9]*) ;; *) exec sleep 600 ;; esac
    echo "Timeout, server $host not responding." >&2
    exit 255
fi
case $command in
*program.next*)
    now=$(date +%s%N)
    echo "system=A made-up system"
    # What a test says of the machine.
    cat "${0%/*}/machine" 2>/dev/null
    if [ -d "$node" ]; then
        echo "unit.LoadState=loaded"
        if runs; then echo "unit.ActiveState=active"; else echo "unit.ActiveState=inactive"; fi
        echo "unit.UnitFileState=enabled"
        echo "unit.MainPID=$pid"
        echo "program.next=$(cat "$node/program")"
        echo "version=kvnode 0.1.0"
        echo "authority=$(sha256sum <"$node/ca.pem" | cut -d' ' -f1)"
        echo "certificate=$(tr '\n' '|' <"$node/certificate.pem")"
    fi
    if [ -e "$node/unmounted" ]; then
        echo "unmounted=/var/lib/kvnode"
    else
        [ -d "$node/data/sled" ] || echo "store=none"
        echo "disk=1000000 900000"
    fi
    echo "clock=$now $(date +%s%N)"
    ;;
*action=mount*) [ -e "$node/detached" ] || rm -f "$node/unmounted" ;;
*own_volume*) cat "${0%/*}/inspection" 2>/dev/null || true ;;
*"disable --now"*) if runs; then stop && echo stopped; fi ;;
*journalctl*) cat "$node/log" ;;
*"exec cat /etc/kvstore/kvnode.toml"*)
    cat "$node/program"
    echo
    echo 'name = "of the node"'
    ;;
*"restart kvnode.service"*)
    cat >/dev/null
    stop
    setsid sh "$node/start" >>"$node/log" 2>&1 </dev/null &
    echo "$!" >"$node/pid"
    ;;
*"echo running"*) run_in_node_directory && if runs; then kill -HUP "$pid" && echo running; fi ;;
*"cd /etc/kvstore/credentials"*) run_in_node_directory ;;
*) cat >/dev/null ;;
esac
