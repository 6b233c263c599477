# What only a host knows, as lines of key=value; read by facts.rs. POSIX shell, run as root; it changes nothing.
# Nothing secret is printed: a certificate is public.
LC_ALL=C
export LC_ALL PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
began=$(date +%s%N)
say() { printf '%s=%s\n' "$1" "$2"; }

say system "$(. /etc/os-release 2>/dev/null && printf '%s' "$PRETTY_NAME")"
# What a program must have been made for to run here.
say processor "$(uname -m)"
say libc "$(getconf GNU_LIBC_VERSION 2>/dev/null)"
say uptime "$(cut -d. -f1 /proc/uptime)"

# The unit: systemd's own words.
unit=$(systemctl show kvnode.service --property=LoadState,ActiveState,UnitFileState,MainPID,ExecMainPID,NRestarts,Result)
printf '%s\n' "$unit" | sed 's/^/unit./'
pid=$(printf '%s\n' "$unit" | sed -n 's/^MainPID=//p')

# The program that the next start takes, and the one that runs.
say program.next "$(readlink -f /usr/local/bin/kvnode 2>/dev/null)"
if [ "${pid:-0}" != 0 ]; then say program.now "$(readlink "/proc/$pid/exe" 2>/dev/null)"; fi
say version "$(/usr/local/bin/kvnode --version 2>/dev/null)"

credentials=/etc/kvstore/credentials
if [ -f "$credentials/ca.pem" ]; then say authority "$(sha256sum <"$credentials/ca.pem" | cut -d' ' -f1)"; fi
if [ -f "$credentials/certificate.pem" ]; then say certificate "$(tr '\n' '|' <"$credentials/certificate.pem")"; fi

# The store and its disk. data.rs defines this function.
data_sh action=find "$@"

if [ -e /run/systemd/timesync/synchronized ] || chronyc -n tracking 2>/dev/null | grep -q 'Leap status *: Normal'; then
    say synchronised yes
fi
say clock "$began $(date +%s%N)"
