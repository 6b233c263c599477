//! kvctl on two hosts whose APIs it cannot reach directly.
//!
//! a1 is behind a bastion, uses its second address, and has another firewall, needrestart and a data volume. b1 is
//! behind NAT with a forwarded ssh port, has no apt, and claims to be Rocky Linux. This machine is not in
//! `client_cidrs`.

use crate::cluster::HostsCluster;
use crate::lab::{BRIDGE_ADDRESS, wait_until};
use crate::operator::HostsOperator;
use crate::steps::SHOW_PROCESS;

pub(crate) const MACHINES: [[&str; 2]; 3] = [["a1", "10.0.0.11"], ["b1", "10.0.32.11"], ["gate", "10.0.96.11"]];
const SECOND_ADDRESS: &str = "ip address add 10.0.0.21/16 dev host0";
const UP: &str = "cluster up -f cluster.yaml --kvnode kvnode --timeout 15m";
/// A mount unit that fails until its disk appears, like one whose device times out.
const VOLUME: &str = "mkdir /srv/disk && touch /srv/attached && printf '%s\\n' '[Unit]' AssertPathExists=/srv/attached '[Mount]' \
    What=/srv/disk Where=/var/lib/kvnode Type=none Options=bind >/etc/systemd/system/var-lib-kvnode.mount";
const NO_APT: &str = "mkdir /srv/away && mv /usr/bin/apt* /usr/bin/dpkg* /usr/sbin/nft /srv/away && rm /etc/os-release && \
    printf '%s\\n' ID=rocky VERSION_ID=9.4 'PRETTY_NAME=\"Rocky Linux 9.4\"' >/etc/os-release";
/// Stands in for dnf with the base repository only: it has nftables and no exporter.
const DNF: &str = r#"cat >/usr/bin/dnf <<'END'
#!/bin/sh
case $* in
*'--assumeyes install --downloadonly nftables') touch /run/downloaded ;;
*'--assumeyes install nftables') cp /srv/away/nft /usr/sbin ;;
*) echo "Error: Unable to find a match: $*" >&2 && exit 1 ;;
esac
END
chmod +x /usr/bin/dnf"#;
const CHECK_UNTOUCHED: &str =
    "! ls -d /etc/kvstore /usr/libexec/kvstore /etc/nftables-kvstore.conf /etc/systemd/system/kv* 2>/dev/null | grep .";

fn prepare_hosts(cluster: &HostsCluster) {
    // The other firewall admits only the bastion.
    let filter = "table inet filter { chain input { type filter hook input priority 0; policy drop; \
                  ct state established accept; iif lo accept; ip saddr 10.0.96.11 accept; }; }";
    cluster.host("a1").run(&format!("{SECOND_ADDRESS} && nft '{filter}' && {VOLUME}"));
    // The lab takes over b1's address and translates it.
    cluster.host("b1").run(&format!(
        "ip address flush dev host0 && ip address add 192.168.7.2/24 dev host0 && ip route add default via 192.168.7.1 && {NO_APT}"
    ));
    cluster.lab.ip("address add 192.168.7.1/24 dev br0");
    cluster.lab.ip("address add 10.0.32.11/16 dev br0");
    let inward = "ip daddr 10.0.32.11 tcp dport 2200 dnat to 192.168.7.2:22; ip daddr 10.0.32.11 dnat to 192.168.7.2;";
    let rules = format!(
        "table ip nat {{ chain pre {{ type nat hook prerouting priority -100; {inward} }}; \
         chain out {{ type nat hook output priority -100; {inward} }}; \
         chain post {{ type nat hook postrouting priority 100; ip saddr 192.168.7.2 snat to 10.0.32.11; \
         ip saddr 10.0.32.11 snat to {BRIDGE_ADDRESS}; }}; }}"
    );
    let route = "cd /proc/sys/net/ipv4 && echo 1 >ip_forward && echo 0 | tee conf/*/send_redirects";
    cluster.lab.try_run_inside(&["sh", "-c", &format!("{route} && nft '{rules}'")]).expect("NAT");
}

fn write_spec(cluster: &HostsCluster, a1: &str) {
    let text = format!(
        "provider: hosts\ncluster: prod\nreplicas: 2\npartitions: 16\naccept_zone_outage: true\nzones:\n\
         - {{name: a, hosts: [{{address: 10.0.0.21, {a1}}}]}}\n\
         - {{name: b, hosts: [{{address: 10.0.32.11, ssh_port: 2200, ssh_jump: none}}]}}\n\
         ssh: {{user: keeper, key_file: {}, jump: keeper@10.0.96.11}}\nclient_cidrs: [172.16.0.0/12]\n",
        cluster.file("id").display()
    );
    std::fs::write(cluster.file("cluster.yaml"), text).expect("written");
}

#[track_caller]
pub(crate) fn assert_contains_all(output: &str, expected: &[&str]) {
    for expected in expected {
        assert!(output.contains(expected), "{expected:?} is missing in: {output}");
    }
}

pub(crate) fn run_all(cluster: &mut HostsCluster) {
    prepare_hosts(cluster);
    let operator = HostsOperator::new(cluster);
    unmet_requirements_change_no_host(cluster, &operator);
    blocked_ports_are_named_or_tunnelled(cluster, &operator);
    only_a_roll_restarts_a_node(cluster, &operator);
    a_late_disk_and_a_late_address_are_waited_for(cluster);
    HostsOperator::new(cluster).succeeds("cluster down --delete-data --yes");
    for [name, _] in MACHINES {
        cluster.host(name).run(&format!("{CHECK_UNTOUCHED} && ! nft list table inet kvstore 2>/dev/null"));
    }
}

fn unmet_requirements_change_no_host(cluster: &HostsCluster, operator: &HostsOperator<'_>) {
    write_spec(cluster, "ssh_host: 10.0.96.11, ssh_jump: none");
    let refused = operator.run(UP).fails();
    assert_contains_all(
        &refused,
        &["a1: 10.0.0.21 is not an address of this host", "bastion", "b1: nftables is missing"],
    );
    for [name, _] in MACHINES {
        cluster.host(name).run(CHECK_UNTOUCHED);
    }
    cluster.host("b1").run(DNF);
    write_spec(cluster, "own_volume: true");
    let plan = operator.run("cluster plan -f cluster.yaml").fails();
    assert_contains_all(
        &plan,
        &["CHANGES", "b1: Rocky Linux 9.4 is not tested", "b1: no repository has the node exporter"],
    );
    assert_contains_all(&plan, &["a1: nftables table inet filter also filters"]);
}

fn blocked_ports_are_named_or_tunnelled(cluster: &HostsCluster, operator: &HostsOperator<'_>) {
    let failed = operator.run(UP).fails();
    assert_contains_all(
        &failed,
        &["behind the jump host", &format!("this machine ({BRIDGE_ADDRESS}) is not in client_cidrs")],
    );
    assert_contains_all(
        &failed,
        &[
            "b1 cannot connect to a1 at 10.0.0.21:7946 (timed out): its traffic is filtered by nftables table inet filter",
        ],
    );
    cluster.host("a1").run("nft add rule inet filter input ip saddr 10.0.32.11 accept");
    cluster.host("b1").run("test -e /run/downloaded && nft list table inet kvstore | grep 'tcp dport 22 accept'");
    // The volume is remembered without the setting, and b1's binary is where release 0.2.0 put it.
    write_spec(cluster, "name: a1");
    cluster
        .host("b1")
        .run("mv /usr/libexec/kvstore /usr/local/lib && ln -sf /usr/local/lib/kvstore/*/kvnode /usr/local/bin/kvnode");
    let before = cluster.host("b1").run(SHOW_PROCESS);
    operator.succeeds(UP);
    assert_eq!(cluster.host("b1").run(SHOW_PROCESS), before);
    operator.succeeds("kv put hello world");
    assert_eq!(operator.succeeds("kv get hello"), "world");
    let status = operator.json("cluster status");
    assert!(status["verdict"] == "healthy" && status["conditions"].is_array(), "{status}");
    assert_contains_all(&operator.succeeds("logs --audit -n 1000"), &["outcome=ok"]);
}

fn only_a_roll_restarts_a_node(cluster: &HostsCluster, operator: &HostsOperator<'_>) {
    let a1 = cluster.host("a1");
    let exporter = || a1.run("systemctl show --property MainPID prometheus-node-exporter");
    let (node_before, exporter_before) = (a1.run(SHOW_PROCESS), exporter());
    a1.run("cd /usr/lib/*-linux-gnu && cp libc.so.6 libc.new && mv libc.new libc.so.6 && needrestart -l -r a");
    assert_ne!(exporter(), exporter_before, "needrestart restarts what is not exempt");
    assert_eq!(a1.run(SHOW_PROCESS), node_before);
    let doctor = || operator.run("doctor -o json").stdout;
    assert_contains_all(&doctor(), &["the node still uses the old libc.so.6", "it is reached through ssh"]);
    operator.succeeds("rolling-restart --accept-outage --yes --dwell 0s");
    assert!(!doctor().contains("still uses"));
    cluster
        .host("b1")
        .run("readlink /proc/$(systemctl show --value --property MainPID kvnode)/exe | grep ^/usr/libexec/");
}

fn a_late_disk_and_a_late_address_are_waited_for(cluster: &mut HostsCluster) {
    let a1 = &mut cluster.hosts[0];
    a1.run("rm /srv/attached && ip address del 10.0.0.21/16 dev host0");
    a1.cut_power();
    a1.start(&[]);
    wait_until(|| a1.try_run("journalctl --boot --unit kvnode | grep 'Dependency failed'"));
    // systemd's default is to give up after five starts.
    wait_until(|| a1.try_run("test $(systemctl show --value --property NRestarts prometheus-node-exporter) -gt 5"));
    a1.run("touch /srv/attached");
    wait_until(|| a1.try_run("test $(systemctl show --value --property NRestarts kvnode) -gt 0"));
    a1.run(SECOND_ADDRESS);
    wait_until(|| a1.try_run("ss -Htln | grep 10.0.0.21:9100 && ss -Htln | grep 10.0.0.21:8080"));
    let operator = HostsOperator::new(cluster);
    assert_eq!(wait_until(|| operator.run("kv get hello").success()), "world");
}
