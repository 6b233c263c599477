#!/bin/sh
# Checks that a host can be set up, and reports how. It runs as root and changes nothing. The playbooks and kvctl both run it.
#
# Arguments are key=value: address, listen, dialed (the name that ssh was given), tcp and udp (ports), scope (of the
# firewall; empty if unset), open (further ports that it opens, as tcp/443 or udp/5000-5010), and wants (any of node, firewall, exporter,
# prometheus). Without an address the host is not a node. data.sh checks the data directory and its volume.
#
# The output is key=value too. A `problem` stops the setup; a `warning` does not. `installed` names what the playbooks
# have put on the host, and `foreign` what was there without them.
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
home=/var/lib/kvnode
configuration=/etc/kvstore/kvnode.toml
records=/var/lib/kvstore-setup
address='' listen='' dialed='' tcp='' udp='' scope='' open='' wants=''
for argument; do
    value=${argument#*=}
    case ${argument%%=*} in
    address) address=$value ;;
    listen) listen=$value ;;
    dialed) dialed=$value ;;
    tcp) tcp=$value ;;
    udp) udp=$value ;;
    scope) scope=$value ;;
    open) open=$value ;;
    wants) wants=$value ;;
    esac
done

say() {
    key=$1
    shift
    printf '%s=%s\n' "$key" "$*"
}
has() { command -v "$1" >/dev/null; }
is_wanted() { case " $wants " in *" $1 "*) ;; *) return 1 ;; esac }
property() { systemctl show --value --property "$2" "$1" 2>/dev/null; }
release() { sed -n "s/^$1=//p" /etc/os-release 2>/dev/null | tr -d '"'; }
# The binary is the first thing that the playbooks install, and the last that they remove.
is_set_up() { [ -d /usr/libexec/kvstore ] || [ -d /usr/local/lib/kvstore ]; }
listeners() { ss -Hlntp "sport = :$1" 2>/dev/null; }

check_system() {
    case "$(release ID) $(release VERSION_ID)" in
    'debian 12' | 'debian 13') ;;
    *) say warning "$(release PRETTY_NAME | grep . || echo this system) is not tested; Debian 12 and 13 are" ;;
    esac
    [ -d /run/systemd/system ] || say problem "systemd is not running; use a host that boots with it"
    for program in python3 useradd sha256sum mountpoint find; do
        has $program || say problem "$program is missing; install it"
    done
}

# needs PACKAGE
needs() {
    if has apt-get || has dnf; then
        say install "$1"
    else
        say problem "$1 is missing, and there is neither apt-get nor dnf; install it$2"
    fi
}

# Release 0.2.0 wrote the exporter's settings, but no drop-in.
installed_exporter() {
    [ -e /etc/systemd/system/prometheus-node-exporter.service.d/kvstore.conf ] ||
        { is_set_up && grep -qsx '# Written by Ansible.' /etc/default/prometheus-node-exporter &&
            grep -qx 'ARGS="--web.listen-address=[^ ]*"' /etc/default/prometheus-node-exporter; }
}

has_foreign_exporter() {
    if installed_exporter; then
        # Releases before 0.6.0 installed theirs beside another one, where it never gets its port.
        grep -qs ':9100"' /etc/default/prometheus-node-exporter &&
            [ "$(property prometheus-node-exporter.service ActiveState)" != active ] &&
            listeners 9100 | grep -qv "pid=$(property prometheus-node-exporter.service MainPID),"
    else
        has prometheus-node-exporter || has node_exporter || [ -e /etc/default/prometheus-node-exporter ] ||
            [ "$(property node_exporter.service LoadState)" = loaded ] || listeners 9100 | grep -q .
    fi
}

# is_as_packaged FILE: whether a package has installed this configuration file, and nobody has edited it.
is_as_packaged() {
    if has dpkg-query; then
        dpkg-query --show --showformat='${Conffiles}\n' | grep -qF " $1 $(md5sum <"$1" | cut -d ' ' -f 1)"
    else
        rpm --query --file "$1" >/dev/null 2>&1 && ! rpm --verify --file "$1" | grep -q "^..5.* $1\$"
    fi
}

has_foreign_prometheus() {
    file=/etc/prometheus/prometheus.yml
    if ! [ -e $file ]; then
        has prometheus || listeners 9090 | grep -q .
    elif grep -qx '# Written by Ansible.' $file && grep -q kvstore-token $file; then
        false
    else
        ! is_as_packaged $file
    fi
}

report_owners() {
    if installed_exporter; then say installed exporter; fi
    if [ -e $records/nftables.packages ]; then say installed nftables; fi
    if [ -e /etc/prometheus/kvstore.rules.yml ]; then say installed prometheus; fi
    if [ -e /etc/systemd/system/kvstore-firewall.service ]; then say installed firewall; fi
    if has_foreign_exporter; then say foreign exporter; fi
    if has_foreign_prometheus; then say foreign prometheus; fi
    if getent group prometheus >/dev/null; then say prometheus_group prometheus; fi
    # The Debian package of kvstore needs the user too.
    if [ -e $records/user ] || { [ -e /usr/bin/kvnode ] && getent passwd kvnode >/dev/null; }; then say foreign user; fi
    if is_set_up; then
        say installed node
        return
    fi

    # Kept data keeps its user.
    if getent passwd kvnode >/dev/null && { ! [ -e $home ] || [ -e $configuration ]; }; then say foreign user; fi
    if [ -e $configuration ]; then say foreign node; fi
    for path in /etc/kvstore /etc/systemd/system/kvnode.service /usr/local/bin/kvnode; do
        [ -e $path ] || continue
        say foreign $path
        if is_wanted node; then say warning "$path exists and will be replaced; removing the node restores it"; fi
    done
}

# Outside Debian and Ubuntu the exporter is in an optional repository. A node works without it.
check_exporter() {
    if has_foreign_exporter; then
        listeners 9100 | awk '{ print $4 }' | grep -qxF -e '*:9100' -e 0.0.0.0:9100 -e '[::]:9100' -e "${listen:-$address}:9100" ||
            say warning "the host's own node exporter is left as it is, but does not listen on $address:9100, where Prometheus" \
                "expects it; start it there, or set node_exporter to false"
    elif has prometheus-node-exporter; then
        say exporter present
    elif has apt-get; then
        say exporter prometheus-node-exporter
    else
        for package in node-exporter golang-github-prometheus-node-exporter; do
            if has dnf && timeout 60 dnf --quiet list $package >/dev/null 2>&1 </dev/null; then
                say exporter $package
                return
            fi
        done
        say warning "no repository has the node exporter, so it is skipped; enable EPEL (SPAL on Amazon Linux)," \
            "or set node_exporter to false"
    fi
}

check_packages() {
    if ! is_wanted firewall; then
        [ "$(property kvstore-firewall.service ActiveState)" != active ] ||
            say warning "firewall is false, but its old rules are loaded; remove them: systemctl disable --now kvstore-firewall"
    elif ! [ -x /usr/sbin/nft ]; then
        needs nftables ", or set firewall to false"
    elif ! nft list tables >/dev/null 2>&1; then
        say problem "nft cannot read the kernel's rules; enable nf_tables, or set firewall to false"
    fi
    if is_wanted exporter; then check_exporter; fi
    if is_wanted prometheus && ! has prometheus && ! has_foreign_prometheus; then
        if has apt-get; then say install prometheus; else say problem "prometheus is missing; install it"; fi
    fi
}

# Starting nftables.service flushes all rules, while our unit stays active.
check_loaded_rules() {
    [ "$(property kvstore-firewall.service ActiveState)" = active ] || return 0
    if nft list chain inet kvstore input 2>/dev/null | grep -q dport; then return; fi
    say rules flushed
    say warning "something has flushed the firewall's rules, so kvstore's ports are not guarded; the setup loads them again"
}

# sudo removes SSH_CONNECTION from the environment, but an ancestor of this process still has it.
ssh_connection() {
    pid=$$
    while [ "${pid:-0}" -gt 1 ]; do
        tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | sed -n 's/^SSH_CONNECTION=//p' | grep . && return
        pid=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status")
    done
}

# The port that was dialed may be a forwarded one. The configuration alone misses a port of ssh.socket.
report_ssh() {
    connection=$(ssh_connection)
    say client "${connection%% *}"
    for port in $({
        echo "${connection##* }"
        sshd -T 2>/dev/null | sed -n 's/^listenaddress [^ ]*:\([0-9]*\).*/\1/p'
    } | grep . | sort -nu); do
        say ssh_port "$port"
        open="$open tcp/$port"
    done
}

# Names the services that other machines can reach, and that a firewall for the whole host would cut off.
check_closed_ports() {
    for port in $tcp; do open="$open tcp/$port"; done
    # The last two are those of DHCP clients.
    for port in $udp 68 546; do open="$open udp/$port"; done
    has_foreign_exporter || open="$open tcp/9100"
    has_foreign_prometheus || ! [ -e /etc/prometheus/kvstore.rules.yml ] || open="$open tcp/9090"

    closed=$(ss -Hlntup 2>/dev/null | awk -v open="$open" '
        BEGIN { count = split(open, rules, " ") }
        $5 ~ /^(127\.|\[::1\]|\[::ffff:127\.)|%lo:/ { next }
        {
            port = $5; sub(/.*:/, "", port)
            for (i = 1; i <= count; i++) {
                last = split(rules[i], rule, "[/-]")
                if (rule[1] == $1 && port + 0 >= rule[2] + 0 && port + 0 <= rule[last] + 0) next
            }
            process = split($0, quoted, "\"") > 2 ? " (" quoted[2] ")" : ""
            if (!seen[$1 port]++) print toupper($1) " port " port process
        }' | sort -k 1,1 -k 3,3n | paste -s -d , | sed 's/,/, /g')
    [ -n "$closed" ] || return 0
    # A host that already has our firewall loses nothing more.
    if [ -z "$scope" ] && [ "$(property kvstore-firewall.service LoadState)" != loaded ]; then
        say problem "the firewall would close $closed; set firewall_scope to own-ports to guard only kvstore's ports," \
            "or to host to close them (in an inventory, the name starts with kvstore_)"
    else
        say warning "the firewall closes $closed; to guard only kvstore's ports, set firewall_scope to own-ports, or list" \
            "the services in firewall_more_rules (in an inventory, both names start with kvstore_)"
    fi
}

# A packet must pass every table, so an accept in ours does not override these.
other_firewalls() {
    if ufw status 2>/dev/null | grep -q '^Status: active'; then
        echo ufw
    elif [ "$(property firewalld.service ActiveState)" = active ]; then
        echo firewalld
    else
        nft --terse list ruleset 2>/dev/null | awk '
            $1 == "table" { name = $2 " " $3; input = drops = 0 }
            /hook input/ { input = 1 }
            /[ \t](drop|reject)/ { drops = 1 }
            /^}/ && input && drops && name !~ /^inet kvstore(_drill)?$/ { print "nftables table " name }'
    fi
}

# bind ADDRESS tcp|udp PORT: exit code 0 if that is possible, 3 if the host lacks the address, 4 otherwise.
bind() {
    python3 -I -S -c '
import errno, socket, sys
address, protocol, port = sys.argv[1:]
probe = socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
try:
    probe.bind((address, int(port)))
except OSError as error:
    sys.exit(3 if error.errno == errno.EADDRNOTAVAIL else 4)' "$@"
}

check_address() {
    own=$(ip -o -4 address show scope global 2>/dev/null | awk '{ sub("/.*", "", $4); printf " %s", $4 }')
    if bind "${listen:-$address}" tcp 0; then
        listen=${listen:-$address}
    elif [ -n "$listen" ]; then
        say problem "listen_address $listen is not an address of this host${own:+ (it has$own)}; correct it"
        return
    elif [ "$dialed" = "$address" ]; then
        # ssh arrived here through that address, so it is translated.
        listen=0.0.0.0
    else
        say problem "$address is not an address of this host${own:+ (it has$own)}. If $dialed is a bastion, make it the" \
            "jump host (ssh.jump) instead; if the host is behind NAT, set listen_address"
        return
    fi
    say listen "$listen"
    is_wanted node || return 0
    case $state in inactive | failed) ;; *) return ;; esac
    for port in $tcp; do bind "$listen" tcp "$port" || say problem "TCP port $port is in use; free it, or choose another"; done
    for port in $udp; do bind "$listen" udp "$port" || say problem "UDP port $port is in use; free it, or choose another"; done
}

# Libraries that an update has replaced since the node started. Package managers add a suffix to the old file's name.
report_replaced() {
    sed -n 's|.*/\([^/]*\.so[.0-9]*\)[^/]* (deleted)$|\1|p' "/proc/$(property kvnode.service MainPID)/maps" 2>/dev/null |
        sed 's/\.$//; s/^/replaced=/' | sort -u
}

check_system
report_owners
check_packages
report_ssh
if is_wanted firewall; then check_loaded_rules; fi
if is_wanted firewall && [ "$scope" != own-ports ]; then check_closed_ports; fi
if [ -z "$address" ]; then
    # The firewall of such a host would be written without the node's ports.
    if is_wanted prometheus && is_wanted firewall && is_set_up; then
        say problem "this host is a node; list it in the group prometheus under the name that it has in the group kvnode"
    fi
    exit 0
fi

state=$(property kvnode.service ActiveState)
if has python3; then check_address; fi
is_wanted node || exit 0
report_replaced
other_firewalls | while read -r name; do
    say firewall "$name"
    [ -e /etc/kvstore ] || say warning "$name also filters incoming traffic; it must allow TCP ports $tcp and UDP port $udp"
done
