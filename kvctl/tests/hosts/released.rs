//! Runs an operator's copies of the plays of release 0.5.0, and that release's variables, with today's roles.
//!
//! `v0_5_0/` has the plays as they were released. The binary is given as a link, and Prometheus has a host of its own.

use std::fs;

use serde_json::json;

use crate::by_hand::run_playbook;
use crate::cluster::{HostsCluster, ansible_bin_dir, path_str, playbooks_dir};
use crate::lab::{BRIDGE_ADDRESS, run, wait_until};
use crate::occupied::HostSnapshot;
use crate::remote::assert_contains_all;

pub(crate) const MACHINES: [[&str; 2]; 2] = [["a1", "10.0.0.11"], ["watch", "10.0.96.11"]];
const PLAYS: &str = "../kvctl/tests/hosts/v0_5_0";

fn write_inventory(cluster: &HostsCluster) {
    let credential = |name: &str| cluster.file("credentials").join(name);
    let inventory = json!({
        "all": {"vars": {"ansible_user": "keeper"}},
        "prometheus": {"hosts": {"watch": {"ansible_host": MACHINES[1][1]}}},
        "kvnode": {"hosts": {"a1": {
            "ansible_host": MACHINES[0][1], "kvstore_address": MACHINES[0][1],
            "kvstore_cluster": "shop", "kvstore_node": "a1", "kvstore_zone": "a", "kvstore_replicas": 1,
            "kvstore_client_cidrs": [format!("{BRIDGE_ADDRESS}/32")], "kvstore_firewall_scope": "own-ports",
            "kvstore_monitoring_cidrs": ["10.0.96.0/24"], "firewall_monitoring": [MACHINES[1][1]],
            "kvstore_program_file": cluster.file("current"),
            "kvstore_ca_file": credential("ca.pem"), "kvstore_certificate_file": credential("node.pem"),
            "kvstore_key_file": credential("node.key"), "kvstore_keyring_file": credential("gossip.key"),
            "kvstore_tokens_file": credential("tokens"), "kvstore_read_token_file": cluster.file("read.token"),
        }}},
    });
    cluster.ca.issue("a1", MACHINES[0][1], &cluster.file("credentials"));
    std::os::unix::fs::symlink("kvnode", cluster.file("current")).expect("linked");
    fs::write(cluster.file("read.token"), cluster.ca.token()).expect("written");
    fs::write(cluster.file("hosts.yml"), inventory.to_string()).expect("written");
}

pub(crate) fn run_all(cluster: &HostsCluster) {
    write_inventory(cluster);
    let node = cluster.host("a1");
    let before = HostSnapshot::take(node);

    let output = run_playbook(cluster, &format!("{PLAYS}/bootstrap.yml"));
    assert_contains_all(&output, &["TCP port 9100 (node exporter) also admits 10.0.96.0/24"]);
    wait_until(|| cluster.ca.call(&cluster.lab, "10.0.0.11:8080", "/readyz", &[]));
    node.run("systemctl is-active prometheus-node-exporter");

    let output = run_playbook(cluster, &format!("{PLAYS}/prometheus.yml --check"));
    assert_contains_all(&output, &["the nodes have the firewall scope own-ports"]);
    run_playbook(cluster, &format!("{PLAYS}/prometheus.yml -e kvstore_firewall_scope=own-ports"));
    let rules = cluster.host("watch").run("nft list table inet kvstore");
    assert_contains_all(&rules, &["policy accept", "tcp dport 9090 drop"]);

    run_playbook(
        cluster,
        &format!("{PLAYS}/decommission.yml -e kvstore_whole_cluster=true -e kvstore_delete_data=true"),
    );
    before.assert_restored(node);
}

#[test]
fn firewall_warns_if_the_defaults_admit_more_than_the_operator() {
    let ansible = ansible_bin_dir().join("ansible-playbook");
    if !ansible.exists() {
        return testkit::skip("the playbooks need Ansible (made by: sh .ci/playbooks.sh)");
    }
    let home = tempfile::tempdir().expect("a directory");
    let home = format!("ANSIBLE_HOME={}", path_str(home.path()));
    let dir = playbooks_dir();
    let inventory = "--inventory=tests/firewall/cases.yml";
    run(&["env", "-C", path_str(&dir), &home, path_str(&ansible), inventory, "tests/firewall/warnings.yml"]);
}
