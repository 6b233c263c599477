//! Runs `data.sh` on a machine without Ansible, for each combination of a directory, its disk and its contents.
//!
//! The disk is a bind mount of `/opt/platter`, so the test sees its files while the script does not.

use crate::cluster::HostsCluster;
use crate::host::LabHost;
use crate::remote::assert_contains_all;

const SCRIPT: &str = include_str!("../../../playbooks/roles/host/files/data.sh");
const RESET: &str = "umount -q /srv/disk /var/lib/kvnode; set -e
rm -rf /opt/platter /srv/old /srv/new /srv/disk /var/lib/kvnode /etc/kvstore
mkdir /opt/platter /srv/disk /var/lib/kvnode /etc/kvstore && touch /srv/attached";
const MAKE_STORE: &str = "mkdir sled put-aside && touch sled/db lock reserve";
/// One of the other service's names is also one that a node may use.
const MAKE_OTHER_FILES: &str = "mkdir credentials && echo theirs | tee credentials/key >'.an invoice' && \
    chown -R www-data credentials '.an invoice'";
const LIST_OTHER_FILES: &str = "find /opt/platter -user www-data -printf '%M %g %s %p\\n' | sort";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disk {
    Mounted,
    Unmounted,
    Detached,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contents {
    Store,
    /// A directory that the node owns has got other files.
    OtherFilesAdded,
    MovedAmongOtherFiles,
}

#[derive(Debug)]
struct DataCase {
    mount_point: &'static str,
    subdirectory: &'static str,
    disk: Disk,
    contents: Contents,
}

fn run_script(host: &LabHost, action: &str, data_dir: &str) -> String {
    host.run(&format!("sh /root/data.sh action={action} data_dir={data_dir} patience=0 2>&1 || echo failed"))
}

pub(crate) fn run_all(cluster: &HostsCluster) {
    let host = cluster.host("a1");
    host.run(&format!("useradd --system kvnode && cat >/root/data.sh <<'END'\n{SCRIPT}END"));
    moved_store_is_found_and_claimed(host);
    store_of_another_user_stays(host);
    links_are_followed(host);

    for (mount_point, subdirectory) in [("/srv/disk", ""), ("/srv/disk", "/kvnode"), ("/var/lib/kvnode", "/data")] {
        host.run(&format!(
            "printf '%s\\n' '[Unit]' AssertPathExists=/srv/attached StartLimitIntervalSec=0 '[Mount]' What=/opt/platter \
             Where={mount_point} Options=bind >/etc/systemd/system/$(systemd-escape --path {mount_point}).mount && \
             systemctl daemon-reload"
        ));
        for disk in [Disk::Mounted, Disk::Unmounted, Disk::Detached] {
            for contents in [Contents::Store, Contents::OtherFilesAdded, Contents::MovedAmongOtherFiles] {
                check(host, &DataCase { mount_point, subdirectory, disk, contents });
            }
        }
    }
}

fn check(host: &LabHost, case: &DataCase) {
    let DataCase { mount_point, subdirectory, disk, contents } = *case;
    let script = |action| run_script(host, action, &format!("{mount_point}{subdirectory}"));
    let on_disk = format!("/opt/platter{subdirectory}");
    let fill = match contents {
        Contents::Store => String::new(),
        Contents::OtherFilesAdded => MAKE_OTHER_FILES.to_owned(),
        Contents::MovedAmongOtherFiles => format!("{MAKE_OTHER_FILES} && chown root ."),
    };
    let set_disk = match disk {
        Disk::Mounted => format!("mountpoint {mount_point} || mount --bind /opt/platter {mount_point}"),
        Disk::Unmounted => format!("! mountpoint {mount_point} || umount {mount_point}"),
        Disk::Detached => "rm -f /srv/attached".to_owned(),
    };
    host.run(&format!(
        "{RESET}\nmkdir -p {on_disk}; cd {on_disk}; {MAKE_STORE}; chown -R kvnode .\n{fill}\n{set_disk}"
    ));
    let other_files = host.run(LIST_OTHER_FILES);

    let expected = if disk == Disk::Mounted { "disk=".to_owned() } else { format!("unmounted={mount_point}") };
    script("check");
    let found = script("find");
    assert!(found.starts_with(&expected), "{case:?}: {found}");

    // The default directory is inside the service's StateDirectory, and is never refused.
    let is_shared = contents == Contents::MovedAmongOtherFiles && mount_point != "/var/lib/kvnode";
    let awaited = script("await");
    assert_eq!(awaited.ends_with("failed"), is_shared || disk == Disk::Detached, "{case:?}: {awaited}");
    if awaited.is_empty() {
        script("claim");
    }

    host.run(&set_disk);
    let deleted = script("delete");
    let left = host.run("find /opt/platter -user kvnode -o -name sled -o -name lock");
    assert!(!deleted.contains("failed"), "{case:?}: {deleted}");
    assert_eq!(left.is_empty(), disk != Disk::Detached, "{case:?}: {left}");
    assert_eq!(deleted.contains("kept="), !left.is_empty(), "{case:?}: {deleted}");
    assert_eq!(host.run(&format!("test -d {mount_point} && {LIST_OTHER_FILES}")), other_files, "{case:?}");
}

fn moved_store_is_found_and_claimed(host: &LabHost) {
    host.run(&format!("{RESET}\necho 'data-dir = \"/srv/old\"' >/etc/kvstore/kvnode.toml"));
    let script = |action| run_script(host, action, "/srv/new");
    assert_contains_all(&script("find"), &["store=none"]);

    host.run(&format!("mkdir /srv/old && cd /srv/old && {MAKE_STORE} && chown -R kvnode ."));
    assert!(script("find").starts_with("disk="));
    assert_contains_all(&script("check"), &["problem=the node's data is in /srv/old"]);

    host.run("cp -R /srv/old /srv/new");
    assert!(!script("check").contains("problem="));
    assert_contains_all(&script("claim"), &["changed"]);
    assert_eq!(script("claim"), "");
    assert_eq!(host.run("find /srv/new ! -user kvnode"), "");

    script("delete");
    host.run("! test -e /srv/old && ! test -e /srv/new && ! test -e /var/lib/kvnode");
}

fn store_of_another_user_stays(host: &LabHost) {
    host.run(&format!("{RESET}\nmkdir /srv/new; cd /srv/new; {MAKE_STORE}; chown -R www-data ."));
    assert_contains_all(&run_script(host, "delete", "/srv/new"), &["kept=/srv/new/sled: it does not belong"]);
    host.run("test -e /srv/new/sled/db && test -e /srv/new/lock");
}

fn links_are_followed(host: &LabHost) {
    host.run(&format!("{RESET}\ncd /opt/platter; {MAKE_STORE}; chown -R kvnode *; {MAKE_OTHER_FILES}"));
    host.run("ln -s /opt/platter /var/lib/kvnode/data");
    assert_contains_all(&run_script(host, "check", ""), &["problem=/var/lib/kvnode/data holds other files"]);
    run_script(host, "delete", "");
    assert_eq!(host.run("ls -A /opt/platter"), ".an invoice\ncredentials");

    host.run("ln -s /srv/new /srv/new");
    assert_contains_all(&run_script(host, "delete", "/srv/new"), &["kept=/srv/new: it cannot be read"]);
}
