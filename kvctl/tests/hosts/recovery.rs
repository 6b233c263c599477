//! Runs the playbooks as an installed collection, for an operator who makes mistakes and repeats steps.
//!
//! Both hosts are nodes and in the group `prometheus`. a1 is empty, and b1 has a Prometheus of its own. The inventory has
//! variables of other roles, and asks for sudo everywhere.

use std::fs;

use serde_json::json;

use crate::by_hand::run_playbook;
use crate::cluster::{HostsCluster, path_str, playbooks_dir};
use crate::lab::{BRIDGE_ADDRESS, run, wait_until};
use crate::occupied::HostSnapshot;
use crate::remote::assert_contains_all;
use crate::steps::{SHOW_PROCESS, assert_nothing_changed};

pub(crate) const MACHINES: [[&str; 2]; 2] = [["a1", "10.0.0.11"], ["b1", "10.0.32.11"]];
const BOOTSTRAP: &str = "kvstore.cluster.bootstrap";
const OWN_PROMETHEUS: &str = "apt-get -qq update && apt-get -qq -y --no-install-recommends install prometheus && \
    echo '# mine' >>/etc/prometheus/prometheus.yml";
/// A release that passes the checks, but does not start.
const BROKEN_BINARY: &str = "#!/bin/sh\ncase $1 in --version | check-config) ;; *) exit 1 ;; esac\n";

/// Installs the working tree from a git repository, as an operator installs a clone.
fn install_collection(cluster: &HostsCluster) {
    let script = r#"cd "$1" && mkdir clone && cp -R "$2" clone && git -C clone init -q && git -C clone add . &&
        git -C clone -c user.name=test -c user.email=test@example.com commit -q -m test &&
        ANSIBLE_HOME=$PWD/ansible "$3/ansible-galaxy" collection install "git+file://$PWD/clone""#;
    let [home, playbooks] = [cluster.file(""), playbooks_dir()];
    run(&["sh", "-c", script, "sh", path_str(&home), path_str(&playbooks), path_str(&cluster.ansible)]);
}

fn write_inventory(cluster: &HostsCluster) {
    let credential = |name: &str| cluster.file(&format!("credentials/{{{{ kvstore_node }}}}/{name}"));
    let inventory = json!({
        "kvnode": {"hosts": {
            "a1": {"ansible_host": MACHINES[0][1], "kvstore_zone": "a", "kvstore_data_dir": "/usr/local/kvnode-data"},
            "b1": {"ansible_host": MACHINES[1][1], "kvstore_zone": "b"},
        }},
        "prometheus": {"hosts": {"a1": {}, "b1": {}}},
        "all": {"vars": {
            "ansible_user": "keeper", "ansible_become": true, "ansible_pipelining": true,
            "firewall_rules": ["allow 443", {"port": 80}, {"what": "web", "protocol": "tcp", "port": 443, "from": ["0.0.0.0/0"]}],
            "host_packages": ["vim"], "host_exporter": "theirs",
            "kvstore_cluster": "shop", "kvstore_node": "{{ inventory_hostname }}", "kvstore_address": "{{ ansible_host }}",
            "kvstore_replicas": 1, "kvstore_partitions": 16, "kvstore_firewall_scope": "host",
            "kvstore_client_cidrs": [format!("{BRIDGE_ADDRESS}/32")], "kvstore_wait_for_ring": true,
            "kvstore_program_file": cluster.file("kvnode"),
            "kvstore_ca_file": credential("ca.pem"), "kvstore_certificate_file": credential("node.pem"),
            "kvstore_key_file": credential("node.key"), "kvstore_keyring_file": credential("gossip.key"),
            "kvstore_tokens_file": credential("tokens"), "kvstore_read_token_file": cluster.file("read.token"),
        }},
    });
    for [name, address] in MACHINES {
        cluster.ca.issue(name, address, &cluster.file("credentials").join(name));
    }
    fs::write(cluster.file("read.token"), cluster.ca.token()).expect("written");
    fs::write(cluster.file("hosts.yml"), inventory.to_string()).expect("written");
}

fn read_key(cluster: &HostsCluster, address: &str) -> Result<String, String> {
    cluster.ca.call(&cluster.lab, &format!("{address}:8080"), "/v1/kv/k", &[])
}

pub(crate) fn run_all(cluster: &HostsCluster) {
    install_collection(cluster);
    write_inventory(cluster);
    cluster.host("b1").run(OWN_PROMETHEUS);
    let [empty, occupied] = ["a1", "b1"].map(|name| HostSnapshot::take(cluster.host(name)));

    run_playbook(cluster, &format!("{BOOTSTRAP} kvstore.cluster.prometheus --check --diff"));
    let invalid = cluster.play(&format!("{BOOTSTRAP} -e kvstore_firewall_scope=ours")).expect_err("no such scope");
    assert_contains_all(&invalid, &["must be one of: host, own-ports"]);
    firewall_without_a_scope_is_refused(cluster);
    empty.assert_restored(cluster.host("a1"));
    occupied.assert_restored(cluster.host("b1"));

    bootstrap_fails_without_a_ring(cluster);
    a_pending_restart_is_remembered(cluster);
    upgrade_rolls_back_to_the_running_binary(cluster);
    prometheus_shares_a_host(cluster);

    let delete = "kvstore.cluster.decommission --limit a1 -e kvstore_delete_data=true";
    let refused = cluster.play(delete).expect_err("a1 has the only copy of its keys");
    assert_contains_all(&refused, &["could lose acknowledged writes", "a1 is in the ring"]);
    assert_eq!(read_key(cluster, MACHINES[0][1]).as_deref(), Ok("kept"));
    run_playbook(cluster, &format!("{delete} -e kvstore_accept_data_loss=true"));
    empty.assert_restored(cluster.host("a1"));

    run_playbook(cluster, "kvstore.cluster.decommission --limit b1");
    let rules = cluster.host("b1").run("test -d /var/lib/kvnode/data && nft list table inet kvstore");
    assert!(rules.contains("dport 9090") && !rules.contains("dport 8080"), "{rules}");
}

/// It would close the port of b1's own Prometheus.
fn firewall_without_a_scope_is_refused(cluster: &HostsCluster) {
    let inventory = fs::read_to_string(cluster.file("hosts.yml")).expect("written before");
    let without_scope = inventory.replace(r#""kvstore_firewall_scope":"host","#, "");
    fs::write(cluster.file("hosts.yml"), without_scope).expect("written");
    let refused = cluster.play(&format!("{BOOTSTRAP} --limit b1")).expect_err("no scope is set");
    assert_contains_all(&refused, &["the firewall would close TCP port 9090"]);
    fs::write(cluster.file("hosts.yml"), inventory).expect("written");
}

fn bootstrap_fails_without_a_ring(cluster: &HostsCluster) {
    let b1 = cluster.host("b1");
    b1.run("nft 'table inet own { chain input { type filter hook input priority 0; ip saddr 10.0.0.11 drop; }; }'");
    let failed = cluster.play(&format!("{BOOTSTRAP} -e kvstore_start_patience=25")).expect_err("b1 keeps a1 out");
    assert_contains_all(&failed, &["a1 has no ring", "b1 does not answer", "the firewall closes TCP port 9090"]);

    b1.run("nft delete table inet own");
    assert_nothing_changed(&run_playbook(cluster, BOOTSTRAP));
    let put = ["--request", "PUT", "--data-binary", "kept"];
    wait_until(|| cluster.ca.call(&cluster.lab, "10.0.0.11:8080", "/v1/kv/k", &put));
}

fn a_pending_restart_is_remembered(cluster: &HostsCluster) {
    let line = format!(r#"{BOOTSTRAP} --limit a1 -e {{"kvstore_settings":{{"cache-size":"77MiB"}}}}"#);
    let before = cluster.host("a1").run(SHOW_PROCESS);
    assert_contains_all(&run_playbook(cluster, &line), &["until its next start"]);
    assert_eq!(cluster.host("a1").run(SHOW_PROCESS), before);

    let restart = format!("{line} -e kvstore_restart=true");
    run_playbook(cluster, &restart);
    assert_ne!(cluster.host("a1").run(SHOW_PROCESS), before);
    assert_nothing_changed(&run_playbook(cluster, &format!("{restart} --check")));
}

fn upgrade_rolls_back_to_the_running_binary(cluster: &HostsCluster) {
    testkit::executable::write(&cluster.file("broken"), BROKEN_BINARY);
    let options = format!(
        "--limit a1 -e kvstore_start_patience=20 -e kvstore_program_file={}",
        path_str(&cluster.file("broken"))
    );
    run_playbook(cluster, &format!("{BOOTSTRAP} {options}"));
    let failed = cluster.play(&format!("kvstore.cluster.upgrade {options}")).expect_err("the binary does not start");
    assert_contains_all(&failed, &["was rolled back"]);
    assert_eq!(wait_until(|| read_key(cluster, MACHINES[0][1])), "kept");
}

/// Only b1 runs the playbook, so that a1 can be compared with its first state.
fn prometheus_shares_a_host(cluster: &HostsCluster) {
    let b1 = cluster.host("b1");
    let rules = b1.run("nft list table inet kvstore");
    assert_contains_all(&rules, &["dport 8080", "dport 9090", "dport 443"]);

    let output = run_playbook(cluster, "kvstore.cluster.prometheus --limit b1");
    assert_contains_all(&output, &["/etc/prometheus/kvstore.yml"]);
    b1.run("grep -x '# mine' /etc/prometheus/prometheus.yml && promtool check config /etc/prometheus/kvstore.yml");
    assert_eq!(b1.run("nft list table inet kvstore"), rules);
}
