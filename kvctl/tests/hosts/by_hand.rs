//! Runs the playbooks without kvctl on two unusual hosts, with most variables changed from their defaults.
//!
//! Both nodes use their host's second address. a1 is reached through a forwarded port, and b1's apt is locked at first.
//! The scenario runs with the oldest and with the newest ansible-core.

use std::path::Path;

use serde_json::{Value, json};

use crate::cluster::{HostsCluster, playbooks_dir};
use crate::lab::{BRIDGE_ADDRESS, run, wait_until};
use crate::steps::{SHOW_PROCESS, assert_nothing_changed};

/// The name and the first address of each host.
pub(crate) const MACHINES: [[&str; 2]; 2] = [["a1", "10.0.0.11"], ["b1", "10.0.32.11"]];
const SECOND_ADDRESSES: [&str; 2] = ["10.0.0.21", "10.0.32.21"];
const API_NAME: &str = "kv.example.test";
const PRINT_RUNNING_BINARY: &str = "readlink /proc/$(systemctl show --value --property MainPID kvnode)/exe";
/// Holds both of apt's locks until `apt-get` has been called twice, which shows that it was refused once.
const HOLD_APT: &str = r#"printf '#!/bin/sh\necho >>/run/apt-calls\nexec /usr/bin/apt-get "$@"\n' >/usr/local/bin/apt-get
chmod +x /usr/local/bin/apt-get && : >/run/apt-calls
systemd-run --quiet --unit=holder python3 -c '
import fcntl, os, time
locks = [open(path, "w") for path in ("/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock")]
for lock in locks:
    fcntl.lockf(lock, fcntl.LOCK_EX)
while os.path.getsize("/run/apt-calls") < 2:
    time.sleep(0.2)'"#;

fn digest(path: &Path) -> String {
    run(&["sha256sum", path.to_str().expect("a plain path")]).split(' ').next().expect("a digest").to_owned()
}

fn write_inventory(cluster: &HostsCluster) {
    let file = |name: &str| cluster.file(name);
    let credential = |name: &str| file(&format!("credentials/{{{{ kvstore_node }}}}/{name}"));
    let inventory = json!({"kvnode": {
        "hosts": {
            "a1": {
                "ansible_host": BRIDGE_ADDRESS, "ansible_port": 2201,
                "kvstore_zone": "a", "kvstore_address": SECOND_ADDRESSES[0], "kvstore_join": [format!("{}:7001", SECOND_ADDRESSES[1])],
                "kvstore_node_exporter": false,
            },
            "b1": {
                "ansible_host": MACHINES[1][1],
                "kvstore_zone": "b", "kvstore_address": SECOND_ADDRESSES[1], "kvstore_listen_address": SECOND_ADDRESSES[1],
            },
        },
        "vars": {
            "ansible_user": "keeper",
            "kvstore_cluster": "shop", "kvstore_node": "{{ inventory_hostname }}",
            "kvstore_client_cidrs": [format!("{BRIDGE_ADDRESS}/32")], "kvstore_monitoring_cidrs": ["10.0.96.0/24"],
            "kvstore_api_port": 7000, "kvstore_peer_port": 7001, "kvstore_gossip_port": 7002,
            "kvstore_replicas": 2, "kvstore_partitions": 16, "kvstore_settings": {"worker-threads": 1},
            "kvstore_program_file": file("kvnode"),
            "kvstore_ca_file": credential("ca.pem"), "kvstore_certificate_file": credential("node.pem"),
            "kvstore_key_file": credential("node.key"), "kvstore_keyring_file": credential("gossip.key"),
            "kvstore_tokens_file": credential("tokens"), "kvstore_read_token_file": file("read.token"),
            "kvstore_api_certificate_file": file("api.pem"), "kvstore_api_key_file": file("api.key"),
            "kvstore_firewall": true, "kvstore_own_volume": false,
            "kvstore_firewall_more_rules": [{"what": "web", "protocol": "tcp", "port": 443, "from": ["0.0.0.0/0"]}],
            "kvstore_start_patience": 200, "kvstore_level_patience": 100, "kvstore_package_patience": 300,
        },
    }});
    for ([name, _], address) in MACHINES.into_iter().zip(SECOND_ADDRESSES) {
        cluster.ca.issue(name, address, &file("credentials").join(name));
    }
    let [certificate, key] = ["api.pem", "api.key"].map(|name| file(name).display().to_string());
    let request = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN={API_NAME} \
         -addext subjectAltName=DNS:{API_NAME} -addext basicConstraints=CA:FALSE"
    );
    run(&request.split(' ').chain(["-out", &certificate, "-keyout", &key]).collect::<Vec<_>>());
    std::fs::write(file("read.token"), cluster.ca.token()).expect("written");
    std::fs::write(file("hosts.yml"), inventory.to_string()).expect("written");
}

#[track_caller]
pub(crate) fn run_playbook(cluster: &HostsCluster, line: &str) -> String {
    cluster.play(line).unwrap_or_else(|failure| panic!("{failure}"))
}

pub(crate) fn run_all(cluster: &HostsCluster) {
    write_inventory(cluster);
    for ([name, _], address) in MACHINES.into_iter().zip(SECOND_ADDRESSES) {
        cluster.host(name).run(&format!("ip address add {address}/16 dev host0"));
    }
    let forward = format!("ip daddr {BRIDGE_ADDRESS} tcp dport 2201 dnat to {}:22", MACHINES[0][1]);
    let rules = format!("table ip nat {{ chain out {{ type nat hook output priority -100; {forward}; }}; }}");
    cluster.lab.try_run_inside(&["nft", &rules]).expect("a forwarded port");
    bootstrap(cluster);
    check_rolling_playbook(cluster);
    upgrade_with_a_gate(cluster);
    a_changed_setting_restarts_on_request(cluster);
    run_playbook(cluster, "decommission.yml --limit a1 --extra-vars kvstore_delete_data=true");
    cluster
        .host("a1")
        .run("! ls -d /usr/local/lib/kvstore /usr/libexec/kvstore /etc/needrestart/conf.d/kvnode.conf | grep .");
}

fn bootstrap(cluster: &HostsCluster) {
    cluster.host("b1").run(HOLD_APT);
    let sha256 = digest(&cluster.file("kvnode"));
    run_playbook(cluster, &format!("bootstrap.yml --extra-vars kvstore_program_sha256={sha256}"));
    // Update (refused at least once), update, download and install.
    cluster.host("b1").run("test $(wc -l </run/apt-calls) -ge 4");
    cluster.host("b1").run("systemctl is-active prometheus-node-exporter");
    let rules = cluster.host("a1").run("! command -v prometheus-node-exporter && nft list table inet kvstore");
    for expected in ["tcp dport 22 accept", "tcp dport 443 accept", "udp dport 7002 accept", "10.0.96.0/24"] {
        assert!(rules.contains(expected), "{expected}: {rules}");
    }
    assert!(!rules.contains("2201"), "the dialed port is not sshd's: {rules}");
    // Each firewall admits only the other's second address.
    let call = |address: &str, path: &str, options: &[&str]| {
        cluster.ca.call(&cluster.lab, &format!("{address}:7000"), path, options)
    };
    wait_until(|| call(SECOND_ADDRESSES[0], "/v1/kv/k", &["--request", "PUT", "--data-binary", "both"]));
    assert_eq!(wait_until(|| call(SECOND_ADDRESSES[1], "/v1/kv/k", &[])), "both");
    let view: Value =
        serde_json::from_str(&call(SECOND_ADDRESSES[1], "/v1/cluster", &[]).expect("a view")).expect("JSON");
    assert_eq!(view["partitions"], 16, "{view}");
    let (trusted, url) = (cluster.file("api.pem").display().to_string(), format!("https://{API_NAME}:7000/readyz"));
    let address = format!("{API_NAME}:7000:{}", SECOND_ADDRESSES[1]);
    let request = ["curl", "--noproxy", "*", "--max-time", "30", "--cacert", &trusted, "--resolve", &address, &url];
    cluster.lab.try_run_inside(&request).expect("the API certificate is served for its name");
}

fn check_rolling_playbook(cluster: &HostsCluster) {
    let before = cluster.host("b1").run(SHOW_PROCESS);
    run_playbook(cluster, "rolling-restart.yml --limit b1");
    assert_ne!(cluster.host("b1").run(SHOW_PROCESS), before);
}

/// The upgrade starts from the layout of release 0.2.0.
fn upgrade_with_a_gate(cluster: &HostsCluster) {
    let (a1, binary, gate_log) = (cluster.host("a1"), cluster.file("kvnode"), cluster.file("asked"));
    a1.run("mv /usr/libexec/kvstore /usr/local/lib && ln -sf /usr/local/lib/kvstore/*/kvnode /usr/local/bin/kvnode");
    assert!(a1.run(PRINT_RUNNING_BINARY).starts_with("/usr/local/lib/kvstore/"));
    let mut bytes = std::fs::read(&binary).expect("a binary");
    bytes.push(b'\n');
    std::fs::write(&binary, bytes).expect("written");
    let gate = json!({"kvstore_gate": format!("sh -c 'echo {{{{ kvstore_node }}}} >>{}'", gate_log.display())});
    std::fs::write(cluster.file("gate.json"), gate.to_string()).expect("written");
    run_playbook(cluster, &format!("upgrade.yml --limit a1 --extra-vars @{}", cluster.file("gate.json").display()));
    assert_eq!(std::fs::read_to_string(gate_log).expect("the gate ran"), "a1\na1\n");
    assert_eq!(a1.run(PRINT_RUNNING_BINARY), format!("/usr/libexec/kvstore/{}/kvnode", digest(&binary)));
}

fn a_changed_setting_restarts_on_request(cluster: &HostsCluster) {
    assert_nothing_changed(&run_playbook(cluster, "bootstrap.yml --limit a1 --check"));
    let before = cluster.host("a1").run(SHOW_PROCESS);
    let output = run_playbook(
        cluster,
        r#"bootstrap.yml --limit a1 --extra-vars {"kvstore_restart":true,"kvstore_settings":{}}"#,
    );
    assert_eq!(output.matches("RUNNING HANDLER [kvnode : Restart the node]").count(), 1, "{output}");
    assert_ne!(cluster.host("a1").run(SHOW_PROCESS), before);
}

#[test]
fn every_documented_variable_is_used_by_a_test() {
    let readme = std::fs::read_to_string(playbooks_dir().join("README.md")).expect("the readme");
    let tests = [
        include_str!("by_hand.rs"),
        include_str!("steps.rs"),
        include_str!("operator.rs"),
        include_str!("recovery.rs"),
    ]
    .concat();
    let words = readme.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let unused: Vec<&str> = words.filter(|word| word.starts_with("kvstore_") && !tests.contains(word)).collect();
    assert_eq!(unused, [""; 0]);
}
