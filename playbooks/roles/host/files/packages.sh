#!/bin/sh
# packages.sh SECONDS download|install PACKAGE...
# packages.sh SECONDS remove FILE: removes the package that owns the file, if one does and no other package needs it.
#
# `install` records the packages and accounts that come with a package, and `remove` takes those away that are unused.
# Uses apt-get or dnf, and waits SECONDS for another process to release apt's locks; dnf waits by itself. Ansible's
# modules would need Python bindings on the host, and older releases do not wait. The last line is "changed" after a change.
set -eu
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive
# Installing a package must not restart services whose libraries were replaced earlier.
export NEEDRESTART_SUSPEND=1
patience=$1 action=$2
deadline=$(($(date +%s) + patience))
shift 2
exec </dev/null
records=/var/lib/kvstore-setup

has() { command -v "$1" >/dev/null; }

run_apt() {
    until output=$(apt-get --quiet --yes --no-install-recommends -o Dpkg::Options::=--force-confold "$@" 2>&1); do
        case $output in
        *'Could not get lock'*)
            if [ "$(date +%s)" -ge "$deadline" ]; then
                printf '%s\napt is still locked after %s s; try again when that process has ended\n' "$output" "$patience" >&2
                exit 1
            fi
            sleep 2
            ;;
        *)
            printf '%s\n' "$output" >&2
            return 1
            ;;
        esac
    done
}

# simulate ARGUMENT...: prints the packages that apt would newly install or purge.
simulate() {
    apt-get --simulate --no-install-recommends "$@" | sed -n 's/^Inst \([^ ]*\) (.*/\1/p; s/^Purg \([^ ]*\).*/\1/p'
}

install_package() {
    mkdir -p $records
    users=$(cut -d : -f 1 /etc/passwd)
    if has apt-get; then
        simulate install "$1" >>"$records/$1.packages"
        run_apt install "$1"
    else
        echo "$1" >"$records/$1.packages"
        dnf --quiet --assumeyes install "$1"
    fi
    cut -d : -f 1 /etc/passwd | grep -vxF "$users" >>"$records/$1.users" || true
}

# purge_with_apt PACKAGE
purge_with_apt() {
    if [ "$(simulate purge "$1")" != "$1" ]; then return; fi
    dependencies=$(simulate purge --auto-remove "$1" | grep -sxFf "$records/$1.packages" || true)
    # shellcheck disable=SC2086 # One argument for each package.
    run_apt purge "$1" $dependencies
}

# forget PACKAGE: packages leave their accounts behind. One that a remaining service runs as stays.
forget() {
    if [ -e "$records/$1.users" ]; then
        while read -r user; do
            grep -rqsx "User=$user" /etc/systemd/system /lib/systemd/system || userdel "$user" || true
        done <"$records/$1.users"
    fi
    rm -f "$records/$1.packages" "$records/$1.users"
    rmdir $records 2>/dev/null || true
}

case $action in
download)
    if has apt-get; then
        # One broken repository fails the update, although the others may have the packages.
        run_apt update || true
        run_apt install --download-only "$@"
    else
        dnf --quiet --assumeyes install --downloadonly "$@"
    fi
    ;;
install)
    for package; do install_package "$package"; done
    echo changed
    ;;
remove)
    if has apt-get && owner=$(dpkg-query --search "$1" 2>/dev/null); then
        owner=${owner%%:*}
        purge_with_apt "$owner"
    elif has dnf && owner=$(rpm --query --queryformat '%{NAME}' --file "$1" 2>/dev/null); then
        if rpm --erase --test "$owner" 2>/dev/null; then dnf --quiet --assumeyes remove "$owner"; fi
    else
        exit 0
    fi
    forget "$owner"
    [ -e "$1" ] || echo changed
    ;;
esac
