//! Runs a cluster's lifecycle, with the file that `init` writes, on a host that already has other work.
//!
//! The host has a web server, a node exporter, firewall rules, a kvnode binary and a disk with another service's files,
//! which is mounted late. The login comes from the operator's ssh configuration.

use std::collections::BTreeSet;
use std::fs;

use testkit::run::KvctlRun;

use crate::cluster::{HostsCluster, path_str};
use crate::host::LabHost;
use crate::lab::{run, wait_until};
use crate::operator::HostsOperator;
use crate::remote::assert_contains_all;

pub(crate) const MACHINES: [[&str; 2]; 1] = [["a1", ADDRESS]];
const ADDRESS: &str = "10.0.0.11";
const UP: &str = "cluster up -f cluster.yaml --kvnode kvnode";
const OCCUPY: &str = "set -e
apt-get -qq update && apt-get -qq -y --no-install-recommends install prometheus-node-exporter
echo ARGS=--collector.textfile.directory=/srv >/etc/default/prometheus-node-exporter
systemctl restart prometheus-node-exporter
systemd-run --quiet --unit web python3 -m http.server 8443 --directory /srv
systemd-run --quiet --unit private python3 -m http.server 8444 --directory /srv
nft 'table inet own { chain input { type filter hook input priority 0; tcp dport 8444 reject with tcp reset; }; }'
echo mine >/usr/local/bin/kvnode
mkdir -p /srv/disk /opt/platter/uploads && echo theirs | tee /opt/platter/lock >/opt/platter/uploads/invoice
chown -R www-data: /opt/platter && chmod 0640 /opt/platter/uploads/invoice
echo '/opt/platter /srv/disk none bind,nofail 0 0' >>/etc/fstab && systemctl daemon-reload";
/// Lists the content, owner and mode of everything on the disk but the data directory, whether it is mounted or not.
const LIST_OTHER_FILES: &str =
    "find /opt/platter -name 'kvnode*' -prune -o -printf '%M %u:%g %p\\n' -type f -exec md5sum {} + | sort";
/// Lists packages, units, rules and files. The files that end in `-` are the backups of `useradd` and `userdel`.
const LIST_STATE: &str = "dpkg-query --show --showformat='${Package} ${Status}\\n'
systemctl list-unit-files --no-legend | tr -s ' '
systemctl list-units --type=service --state=running,failed --no-legend --plain | cut -d ' ' -f 1 | grep -v ^user@
nft list ruleset
find /etc /usr/local /usr/libexec /srv/disk /opt /var/lib/kv* -printf '%M %u:%g %p %l\\n' 2>/dev/null
find /etc /usr/local -type f ! -name '*-' -exec md5sum {} +";

/// The state of a host, for a comparison after everything was removed.
pub(crate) struct HostSnapshot(BTreeSet<String>);

impl HostSnapshot {
    pub(crate) fn take(host: &LabHost) -> Self {
        Self(host.run(LIST_STATE).lines().map(str::to_owned).collect())
    }

    #[track_caller]
    pub(crate) fn assert_restored(&self, host: &LabHost) {
        let now = Self::take(host);
        let added: Vec<_> = now.0.difference(&self.0).collect();
        let missing: Vec<_> = self.0.difference(&now.0).collect();
        assert!(added.is_empty() && missing.is_empty(), "added: {added:#?}\nmissing: {missing:#?}");
    }
}

fn dial(cluster: &HostsCluster, port: u16) -> Result<String, String> {
    cluster.lab.try_run_inside(&["timeout", "3", "bash", "-c", &format!("exec 3<>/dev/tcp/{ADDRESS}/{port}")])
}

/// Lists the processes of the host's services, which nothing may restart, and their files.
fn list_other_work(cluster: &HostsCluster) -> String {
    cluster
        .host("a1")
        .run(&format!("systemctl show --property MainPID web prometheus-node-exporter; {LIST_OTHER_FILES}"))
}

/// Runs kvctl, and checks after each command that the host's other work is as it was.
struct CheckedOperator<'a> {
    cluster: &'a HostsCluster,
    operator: HostsOperator<'a>,
    other_work: String,
}

impl CheckedOperator<'_> {
    fn run(&self, line: &str) -> KvctlRun {
        let result = self.operator.run(line);
        dial(self.cluster, 8443).expect("the web server answers");
        dial(self.cluster, 9100).expect("the exporter answers");
        dial(self.cluster, 8444).expect_err("the host's own rule holds");
        assert_eq!(list_other_work(self.cluster), self.other_work, "after {line}");
        result
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        self.run(line).exits(0).stdout.trim_end().to_owned()
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &str) {
        assert_contains_all(&self.run(line).fails(), &[expected]);
    }
}

/// ssh takes the home directory from the account, so a wrapper names the configuration.
fn configure_ssh(cluster: &HostsCluster) {
    let config = cluster.file("ssh_config");
    let text = format!("Host {ADDRESS}\nUser keeper\nPort 2222\nIdentityFile {}\n", path_str(&cluster.file("id")));
    fs::write(&config, text).expect("written");
    fs::create_dir(cluster.file("bin")).expect("made");
    let ssh = run(&["sh", "-c", "command -v ssh"]);
    testkit::executable::write(
        &cluster.file("bin/ssh"),
        format!("#!/bin/sh\nexec {ssh} -F {} \"$@\"\n", path_str(&config)),
    );
    cluster.host("a1").run("echo Port 2222 >/etc/ssh/sshd_config.d/port.conf && systemctl restart ssh");
}

/// Returns the file of `init`, with the host's address.
fn initial_spec(operator: &HostsOperator<'_>) -> String {
    let text = operator.succeeds("cluster init --provider hosts --zones 1 --replicas 1 --accept-zone-outage --to -");
    format!("{}\n", text.replace("192.0.2.11", ADDRESS))
}

pub(crate) fn run_all(cluster: &HostsCluster) {
    let host = cluster.host("a1");
    host.run(OCCUPY);
    configure_ssh(cluster);
    wait_until(|| dial(cluster, 8443).and(dial(cluster, 9100)));
    let before = HostSnapshot::take(host);

    let operator =
        CheckedOperator { cluster, operator: HostsOperator::new(cluster), other_work: list_other_work(cluster) };
    let spec = initial_spec(&operator.operator);
    let set_data_dir =
        |path: &str| fs::write(cluster.file("cluster.yaml"), format!("{spec}data_dir: {path}\n")).expect("written");
    plan_says_what_would_happen(cluster, &operator, &spec);

    // The other files show only once `up` has mounted the disk.
    set_data_dir("/srv/disk");
    operator.fails(UP, "/srv/disk holds other files");
    operator.fails("cluster plan -f cluster.yaml", "/srv/disk holds other files");
    host.run("umount /srv/disk");

    set_data_dir("/srv/disk/kvnode");
    operator.succeeds(UP);
    operator.succeeds("kv put hello world");
    host.run("test -d /srv/disk/kvnode/sled && systemctl cat kvnode | grep -x AssertPathIsMountPoint=/srv/disk");
    dial(cluster, 7946).expect_err("only nodes reach the peer port");
    operator.succeeds("rolling-restart --accept-outage --yes --dwell 0s");
    set_data_dir("/srv/disk/kvnode-moved");
    operator.fails(UP, "the node's data is in /srv/disk/kvnode;");
    operator.succeeds("cluster down");

    host.run("mv /srv/disk/kvnode /srv/disk/kvnode-moved && umount /srv/disk && nft flush table inet kvstore");
    operator.fails("cluster status", "a1 waits for its data volume, which is not mounted at /srv/disk");
    host.run("! mountpoint /srv/disk");
    operator.succeeds(UP);
    assert_eq!(operator.succeeds("kv get hello"), "world");
    dial(cluster, 7946).expect_err("the flushed rules are back");

    host.run("systemctl stop kvnode && umount /srv/disk && nft delete table inet kvstore");
    assert_contains_all(&operator.succeeds("cluster down --delete-data --yes"), &["its data was deleted"]);
    host.run("umount /srv/disk");
    before.assert_restored(host);
}

/// The deletion finishes without a disk that does not appear, and names what stays.
pub(crate) fn delete_without_the_disk(cluster: &HostsCluster) {
    let host = cluster.host("a1");
    host.run("mkdir /opt/platter /var/lib/kvnode && mount --bind /opt/platter /var/lib/kvnode");
    configure_ssh(cluster);
    let operator = HostsOperator::new(cluster);
    let spec = format!("{}node_exporter: false\nfirewall: false\n", initial_spec(&operator));
    fs::write(cluster.file("cluster.yaml"), spec).expect("written");
    operator.succeeds(UP);

    host.run("systemctl stop kvnode && umount /var/lib/kvnode");
    let down = operator.run("cluster down --delete-data --yes -o json");
    let down: serde_json::Value = serde_json::from_str(&down.exits(14).stdout).expect("JSON");
    assert!(down["data_deleted"] == false && down["data_kept"][0]["path"] == "/var/lib/kvnode/data", "{down}");
    host.run("test -d /var/lib/kvnode && test $(stat -c %U /opt/platter/data/sled) = kvnode && ! test -e /etc/kvstore");
}

fn plan_says_what_would_happen(cluster: &HostsCluster, operator: &CheckedOperator<'_>, spec: &str) {
    let plan = |text: &str| {
        fs::write(cluster.file("plan.yaml"), text).expect("written");
        operator.run("cluster plan -f plan.yaml").fails()
    };
    let shared = plan(spec);
    assert_contains_all(&shared, &["guards only kvstore's ports", "no node exporter", "/usr/local/bin/kvnode exists"]);
    assert!(!shared.contains("closes"), "{shared}");

    let rule = "firewall_more_rules: [{what: private, protocol: tcp, port: 8444-8450, from: [10.0.0.0/8]}]";
    let dedicated = plan(&format!("{}{rule}\n", spec.replace("\nfirewall_scope", "\n# firewall_scope")));
    assert_contains_all(
        &dedicated,
        &["close TCP port 8443 (python3), TCP port 9100 (prometheus-node); set", "own-ports"],
    );
    let refused = operator.run("cluster up -f plan.yaml --kvnode kvnode --yes");
    assert_contains_all(&refused.exits(13).stderr, &["would close TCP port 8443", "set firewall_scope"]);
    cluster.host("a1").run("! test -e /usr/libexec/kvstore && ! test -e /etc/kvstore");

    let whole_host = plan(&spec.replace("firewall_scope: \"own-ports\"", "firewall_scope: host"));
    assert_contains_all(&whole_host, &["the firewall closes TCP port 8443"]);
    assert_contains_all(&plan(&format!("{spec}data_dir: /srv/disk/kvnode\n")), &["data in /srv/disk/kvnode"]);
    cluster.host("a1").run("! mountpoint /srv/disk");
}
