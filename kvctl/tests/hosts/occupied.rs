//! Runs a cluster's lifecycle, with the file that `init` writes, on a host that already has other work.
//!
//! The host has a web server, a node exporter, firewall rules, a kvnode binary and a disk with other files. The login
//! comes from the operator's ssh configuration.

use std::collections::BTreeSet;
use std::fs;

use crate::cluster::{HostsCluster, path_str};
use crate::host::LabHost;
use crate::lab::{run, wait_until};
use crate::operator::HostsOperator;
use crate::remote::assert_contains_all;

pub(crate) const MACHINES: [[&str; 2]; 1] = [["a1", ADDRESS]];
const ADDRESS: &str = "10.0.0.11";
const OCCUPY: &str = "set -e
apt-get -qq update && apt-get -qq -y --no-install-recommends install prometheus-node-exporter
echo ARGS=--collector.textfile.directory=/srv >/etc/default/prometheus-node-exporter
systemctl restart prometheus-node-exporter
systemd-run --quiet --unit web python3 -m http.server 8443 --directory /srv
systemd-run --quiet --unit private python3 -m http.server 8444 --directory /srv
nft 'table inet own { chain input { type filter hook input priority 0; tcp dport 8444 reject with tcp reset; }; }'
echo mine >/usr/local/bin/kvnode
mkdir /srv/disk && mount -t tmpfs none /srv/disk && echo theirs >/srv/disk/other";
/// Lists packages, units, rules and files. The files that end in `-` are the backups of `useradd` and `userdel`.
const LIST_STATE: &str = "dpkg-query --show --showformat='${Package} ${Status}\\n'
systemctl list-unit-files --no-legend | tr -s ' '
systemctl list-units --type=service --state=running,failed --no-legend --plain | cut -d ' ' -f 1 | grep -v ^user@
nft list ruleset
find /etc /usr/local /usr/libexec /srv/disk /var/lib/kv* -printf '%M %u:%g %p %l\\n' 2>/dev/null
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

/// The processes of the host's services, which nothing may restart.
fn list_processes(cluster: &HostsCluster) -> String {
    cluster.host("a1").run("systemctl show --property MainPID web prometheus-node-exporter")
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
    let processes = list_processes(cluster);

    let operator = HostsOperator::new(cluster);
    let spec = initial_spec(&operator);
    plan_says_what_would_happen(cluster, &operator, &spec);
    fs::write(cluster.file("cluster.yaml"), format!("{spec}data_dir: /srv/disk/kvnode\n")).expect("written");

    let step = |line: &str| {
        let output = operator.succeeds(line);
        dial(cluster, 8443).expect("the web server answers");
        dial(cluster, 9100).expect("the exporter answers");
        dial(cluster, 8444).expect_err("the host's own rule holds");
        assert_eq!(list_processes(cluster), processes, "after {line}");
        output
    };
    step("cluster up -f cluster.yaml --kvnode kvnode");
    step("kv put hello world");
    host.run("test -d /srv/disk/kvnode/sled && systemctl cat kvnode | grep -x AssertPathIsMountPoint=/srv/disk");
    dial(cluster, 7946).expect_err("only nodes reach the peer port");
    step("rolling-restart --accept-outage --yes --dwell 0s");
    step("cluster down");
    step("cluster up");
    assert_eq!(step("kv get hello"), "world");

    fs::write(cluster.file("moved.yaml"), spec).expect("written");
    let refused = operator.run("cluster up -f moved.yaml").expect_err("the node would start without its data");
    assert_contains_all(&refused, &["the node's data is in /srv/disk/kvnode"]);
    step("cluster down --delete-data --yes");
    before.assert_restored(host);
}

fn plan_says_what_would_happen(cluster: &HostsCluster, operator: &HostsOperator<'_>, spec: &str) {
    let plan = |text: &str| {
        fs::write(cluster.file("plan.yaml"), text).expect("written");
        operator.run("cluster plan -f plan.yaml").expect_err("there are changes")
    };
    let shared = plan(spec);
    assert_contains_all(&shared, &["guards only kvstore's ports", "no node exporter", "/usr/local/bin/kvnode exists"]);
    assert!(!shared.contains("closes"), "{shared}");

    let rule = "firewall_more_rules: [{what: private, protocol: tcp, port: 8444-8450, from: [10.0.0.0/8]}]";
    let dedicated = plan(&format!("{}{rule}\n", spec.replace("\nfirewall_scope", "\n# firewall_scope")));
    assert_contains_all(
        &dedicated,
        &["closes TCP port 8443 (python3), TCP port 9100 (prometheus-node); to", "own-ports"],
    );
    assert_contains_all(&plan(&format!("{spec}data_dir: /srv/disk\n")), &["/srv/disk holds other files"]);
}
