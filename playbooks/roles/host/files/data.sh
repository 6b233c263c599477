#!/bin/sh
# Finds a node's data and its volume. The playbooks and kvctl both run it as root, and nothing else looks for the data.
#
# Arguments are key=value: data_dir, own_volume (true, false or empty), patience (seconds to wait for a volume), and
# action, which is one of:
#
#   find     reports whether there is a store, and on which disk; changes nothing
#   check    reports whether the setup can use data_dir, like inspect.sh; changes nothing
#   mount    tries once to mount the volume that `find` reports as unmounted
#   await    waits for the volume of data_dir, and fails if `check` then finds a problem
#   claim    creates data_dir, and gives it and the node's entries to the user kvnode
#   delete   deletes the node's entries, and reports each path where data stays as `kept=PATH: REASON`
#
# The output is key=value too. `claim` and `delete` print "changed" after a change.
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
home=/var/lib/kvnode
default_dir=$home/data
configuration=/etc/kvstore/kvnode.toml
action='' data_dir='' own_volume='' patience=120
for argument; do
    value=${argument#*=}
    case ${argument%%=*} in
    action) action=$value ;;
    data_dir) data_dir=${value%/} ;;
    own_volume) own_volume=$value ;;
    patience) patience=$value ;;
    esac
done

say() {
    key=$1
    shift
    printf '%s=%s\n' "$key" "$*"
}
die() {
    printf '%s\n' "$*" >&2
    exit 1
}
property() { systemctl show --value --property "$2" "$1" 2>/dev/null; }
has_store() { [ -e "$1/sled" ] || [ -e "$1/fjall" ]; }
belongs_to_node() { [ "$(stat -L -c %U "$1" 2>/dev/null)" = kvnode ]; }

# node_entries DIRECTORY: prints the names of the entries that a node creates. Some names are common, so the kind counts too.
node_entries() {
    for name in lock reserve; do [ ! -f "$1/$name" ] || echo $name; done
    if [ -f "$1/credentials/gossip.key" ] && [ -f "$1/credentials/node.pem" ]; then echo credentials; fi
    for name in put-aside sled fjall; do [ ! -d "$1/$name" ] || echo $name; done
}

# has_other_entries DIRECTORY LINES: whether it holds anything but lost+found and the names in LINES.
has_other_entries() {
    find -H "$1" -mindepth 1 -maxdepth 1 ! -name lost+found -printf '%f\n' 2>/dev/null | grep -qvxF "$2"
}

# Whether fstab or a unit mounts something at this path. systemd also remembers units of past mounts, which have no file.
is_configured() {
    case $(property "$1" LoadState) in
    masked) return 1 ;;
    loaded) [ -z "$(property "$1" FragmentPath)" ] || return 0 ;;
    esac
    findmnt --fstab --mountpoint "$1" >/dev/null 2>&1
}

is_mount_point() { [ "$1" = "$required_mount" ] || mountpoint -q "$1" || is_configured "$1"; }

# Prints the nearest mount point at or above a path, mounted or not. It prints nothing for the root file system.
nearest_mount_point() (
    path=$(realpath -m "$1")
    while [ -n "$path" ] && ! is_mount_point "$path"; do path=${path%/*}; done
    echo "$path"
)

# Prints the mount point that the service requires if the node has its own volume.
volume_mount_point() {
    if [ "$data_dir" = $default_dir ]; then echo $home; else nearest_mount_point "$data_dir" | grep . || echo "$data_dir"; fi
}

# Prints the mount point of a directory's volume if that is not mounted, and fails otherwise. A running node has its disk.
unmounted_volume() (
    [ "$state" != active ] || exit 1
    path=$(nearest_mount_point "$1")
    [ -n "$path" ] && ! mountpoint -q "$path" && echo "$path"
)

# try_mount PATH SECONDS
try_mount() {
    is_configured "$1" || return 1
    # systemd reads a new line of fstab only at a reload.
    [ -n "$(property "$1" FragmentPath)" ] || systemctl daemon-reload
    # To `timeout`, 0 means no limit.
    timeout "$(($2 > 10 ? $2 : 10))" systemctl start "$1" 2>/dev/null && mountpoint -q "$1"
}

# Prints the directory that has the node's store, or may have it. After a move, the configuration still names the old one.
locate_store() {
    if [ "$state" = active ]; then
        echo "$configured_dir"
    elif has_store "$data_dir" || [ -n "$(unmounted_volume "$data_dir")" ]; then
        echo "$data_dir"
    elif has_store "$configured_dir" || [ -n "$(unmounted_volume "$configured_dir")" ]; then
        echo "$configured_dir"
    else
        echo "$data_dir"
    fi
}

report_store() {
    directory=$(locate_store)
    if volume=$(unmounted_volume "$directory"); then
        say unmounted "$volume"
        return
    fi

    has_store "$directory" || say store none
    until [ -d "$directory" ]; do directory=$(dirname "$directory"); done
    say disk "$(df -Pk "$directory" | awk 'NR == 2 { print $2, $4 }')"
}

check_path() {
    case $data_dir in
    "$default_dir") return ;;
    [!/]* | *[!A-Za-z0-9._/-]*) say problem "data_dir must be an absolute path of letters, digits and ._-" ;;
    esac
    case $(realpath -m "$data_dir")/ in
    /home/* | /root/* | /run/* | /tmp/* | /var/tmp/*)
        say problem "the service cannot use $data_dir, because systemd hides or empties that directory; choose another data_dir"
        ;;
    esac
}

check_move() {
    [ "$(locate_store)" != "$data_dir" ] || return 0
    if has_store "$configured_dir"; then
        say problem "the node's data is in $configured_dir; stop the node and move the data to $data_dir, or set data_dir back"
    elif volume=$(unmounted_volume "$configured_dir"); then
        say warning "$volume is not mounted, so the node starts in $data_dir without the data in $configured_dir"
    fi
}

# A node closes its directory to all other users, so it cannot share one. Without a store, no entry is the node's.
check_other_files() {
    if { [ "$data_dir" != $default_dir ] || [ -L $default_dir ]; } && ! belongs_to_node "$data_dir"; then
        if ! has_store "$data_dir"; then
            ! has_other_entries "$data_dir" '' || say problem "$data_dir holds other files; set data_dir to a new or empty directory"
        elif has_other_entries "$data_dir" "$(node_entries "$data_dir")"; then
            say problem "$data_dir holds other files; move the node's files ($(node_entries "$data_dir" | paste -s -d ' ')) to a" \
                "new directory, and set data_dir to that"
        fi
    fi
    if ! belongs_to_node $home && has_other_entries $home data; then
        say warning "$home holds other files, which systemd will give to the user kvnode; move them, or mount their disk" \
            "elsewhere and set data_dir"
    fi
}

# Unless told otherwise, data that once had its own volume keeps requiring it.
check_volume() {
    mount=$(volume_mount_point)
    say mount_point "$mount"
    if [ "$own_volume" = false ]; then
        say volume none
    elif mountpoint -q "$mount"; then
        say volume mounted
    elif [ "$state" != active ] && is_configured "$mount"; then
        say volume late
    elif [ "$own_volume" != true ] && [ "$required_mount" != "$(realpath -m "$mount")" ]; then
        say volume none
    elif [ "$state" = active ]; then
        say problem "the node runs without a volume at $mount; stop it and move its data to one, or set own_volume to false"
    else
        say problem "no volume is mounted at $mount; mount it and add it to /etc/fstab, or set own_volume to false"
    fi
}

check() {
    say data_dir "$(locate_store)"
    check_path
    check_volume
    check_move
    # What the directory holds is known only once its volume is mounted, so `await` repeats the check.
    if volume=$(unmounted_volume "$data_dir") && is_configured "$volume"; then
        say unmounted "$volume"
        ! has_store "$data_dir" || say warning "mounting $volume will hide the store that is now in $data_dir"
    else
        check_other_files
    fi
}

await() {
    deadline=$(($(date +%s) + patience))
    while volume=$(unmounted_volume "$data_dir") && ! try_mount "$volume" 10; do
        [ "$(date +%s)" -lt $deadline ] || die "no volume appeared at $volume; see: systemctl status $volume"
        sleep 2
    done

    problems=$(check | sed -n 's/^problem=//p')
    [ -z "$problems" ] || die "$problems"
}

claim() {
    # systemd and the node create the default directory.
    if [ "$data_dir" = $default_dir ] && ! [ -d $default_dir ]; then return; fi

    for name in $(node_entries "$data_dir"); do
        if belongs_to_node "$data_dir/$name"; then continue; fi
        chown -R -h kvnode:kvnode "$data_dir/$name" || exit 1
        echo changed
    done
    if belongs_to_node "$data_dir"; then return; fi
    install -d -m 0700 -o kvnode -g kvnode "$data_dir" || exit 1
    echo changed
}

# Another program may use the same engine, so outside the default directory a name alone does not make an entry the node's.
delete_entries() {
    # A failed disk would look empty.
    if error=$(find -H "$1" -maxdepth 1 2>&1 >/dev/null | grep -v -m 1 'No such file'); then
        say kept "$1: it cannot be read (${error##*: })"
    fi
    for name in $(node_entries "$1"); do
        if [ -L "$1/$name" ]; then
            say kept "$1/$name: it is a link to $(realpath "$1/$name")"
        elif [ "$(realpath "$1")" = $default_dir ] || belongs_to_node "$1" || belongs_to_node "$1/$name"; then
            rm -rf --one-file-system "${1:?}/$name" || exit 1
            echo changed
        elif [ -d "$1/$name" ]; then
            say kept "$1/$name: it does not belong to the user kvnode"
        fi
    done
}

delete_from() {
    # A node that ran without its volume has left a store below the mount point.
    delete_entries "$1"
    volume=$(unmounted_volume "$1") || return 0
    if try_mount "$volume" "$patience"; then
        delete_entries "$1"
    else
        say kept "$1: its volume is not mounted at $volume"
    fi
}

# Removes an empty directory of the node. One that has to stay goes to root, because the user is removed next.
release() {
    [ "$1" = $default_dir ] || [ "$1" = $home ] || belongs_to_node "$1" || return 0
    if ! is_mount_point "$(realpath -m "$1")" && rmdir "$1" 2>/dev/null; then
        echo changed
    elif belongs_to_node "$1"; then
        find -H "$1" -maxdepth 1 -name lost+found -user kvnode -exec chown -h root:root {} +
        chown root:root "$1" || exit 1
        echo changed
    fi
}

delete() {
    set -- "$data_dir"
    [ "$configured_dir" = "$data_dir" ] || set -- "$@" "$configured_dir"
    # A move may have left a copy in the default directory. If the setup replaced another node, that store is not ours.
    if [ "$data_dir" != $default_dir ] && [ "$configured_dir" != $default_dir ] && [ -d $default_dir ] &&
        ! [ -e /var/lib/kvstore-setup$configuration ]; then
        set -- "$@" $default_dir
    fi

    report=$(for directory; do delete_from "$directory"; done) || exit 1
    printf '%s\n' "$report"

    # Kept data keeps its user and its directories, for the run that deletes it.
    case $report in *kept=*) return ;; esac
    for directory in "$@" $home; do release "$directory"; done
}

state=$(property kvnode.service ActiveState)
data_dir=${data_dir:-$default_dir}
configured_dir=$(sed -n 's/^data-dir = "\(.*\)"$/\1/p' $configuration 2>/dev/null)
configured_dir=${configured_dir:-$data_dir}

# A volume that was mounted by hand is known only from the service's settings, or else from own_volume.
required_mount=$(sed -n 's/^AssertPathIsMountPoint=\(.\)/\1/p' /etc/systemd/system/kvnode.service.d/volume.conf 2>/dev/null)
if [ "$own_volume" = false ]; then required_mount=''; fi
if [ "$own_volume" = true ] && ! [ -e $configuration ]; then required_mount=$(volume_mount_point); fi
required_mount=${required_mount:+$(realpath -m "$required_mount")}

case $action in
find) report_store ;;
check) check ;;
mount) if volume=$(unmounted_volume "$(locate_store)"); then try_mount "$volume" "$patience"; fi ;;
await) await ;;
claim) claim ;;
delete) delete ;;
*) die "data.sh has no action '$action'" ;;
esac
# A failure has exited above.
exit 0
