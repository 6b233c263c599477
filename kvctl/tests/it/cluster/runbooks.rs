//! Follows the diagnosis steps of the runbooks for a node that is down and for a lost quorum.

use std::fs;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use certificates::{CertificateAuthority, NodeCertificateRequest};
use nix::sys::signal::Signal;
use testkit::wait::eventually;

use super::local::LocalTestCluster;
use crate::lock::signal;

const NODE_DOWN: &str = "runbooks/node-down.md";
const QUORUM_LOST: &str = "runbooks/quorum-lost.md";

/// curl's exit code when its own time limit expires.
const CURL_TIMED_OUT: i32 = 28;

/// Runs a runbook's `curl` command against a1, and returns its exit code and output.
fn curl_a1(local: &LocalTestCluster, runbook: &str) -> (Option<i32>, String) {
    let printed = runbook.split('`').find(|text| text.starts_with("curl ")).expect("a curl command");
    let line = printed.replace(" CA ", " certs/ca.pem ").replace("https://ADDRESS", &local.credentials().0[0]);
    let mut shell = Command::new("timeout");
    // With `failglob`, bash rejects an unquoted `?` as zsh does.
    shell.args(["30", "bash", "-O", "failglob", "-c", &line]).current_dir(local.dir()).env("no_proxy", "*");
    let output = shell.output().expect("bash runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
#[ignore = "deep: commands"]
fn the_printed_probes_work_and_give_up_on_a_paused_node() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::started();
    for runbook in [testkit::manual(NODE_DOWN), testkit::manual(QUORUM_LOST)] {
        let (code, output) = curl_a1(&local, runbook);
        assert!(code == Some(0) && output.contains("check passed"), "{code:?}: {output}");
    }
    signal(local.pids()["a1"], Signal::SIGSTOP);
    for runbook in [testkit::manual(NODE_DOWN), testkit::manual(QUORUM_LOST)] {
        let (code, output) = curl_a1(&local, runbook);
        assert_eq!(code, Some(CURL_TIMED_OUT), "{output}");
    }
}

#[test]
fn a_mismatched_gossip_keyring_is_named_and_restored_without_a_restart() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put greeting hello");
    let (keyring, cause) = (local.dir().join("keyring"), "share no gossip key");
    let original = fs::read(&keyring).expect("a keyring");
    // The running nodes refuse an unrelated keyring, so only c1 gets it.
    fs::write(&keyring, BASE64_STANDARD.encode(rand::random::<[u8; 32]>())).expect("written");
    local.kill([&local.pids()["c1"]]);
    assert_ne!(local.run("cluster up --timeout 4s").exit, 0);
    assert!(testkit::manual(QUORUM_LOST).contains(cause));
    for node in ["a1", "b1", "c1"] {
        eventually("the node logs the cause", || local.succeeds(&format!("logs --node {node}")).contains(cause));
    }
    eventually("health names the cause", || local.run("cluster status").stdout.contains("no key in common with c1"));
    fs::write(&keyring, original).expect("written");
    local.succeeds("certs sync");
    eventually("c1 is back", || local.run("kv get greeting --consistency all").stdout == "hello");
}

#[test]
fn up_renews_the_expired_certificates_of_a_stopped_cluster() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put greeting hello");
    local.succeeds("cluster down");
    let certs = local.dir().join("certs");
    let read = |name: &str| fs::read_to_string(certs.join(name)).expect("readable");
    let ca = CertificateAuthority::from_pem(&read("ca.pem"), &read("ca-key.pem")).expect("the cluster's CA");
    for (node, host) in [("a1", "127.0.1.1"), ("b1", "127.0.2.1"), ("c1", "127.0.3.1")] {
        let request = NodeCertificateRequest::new(node.parse().expect("a name"), vec![host.to_owned()]);
        let issued = ca.issue(&NodeCertificateRequest { validity: Duration::from_secs(1), ..request }).expect("issued");
        issued.write(&certs.join(format!("{node}.pem")), &certs.join(format!("{node}-key.pem"))).expect("written");
    }
    // A certificate is still valid during its last second.
    kvnode_runtime::clock::pause_thread(Duration::from_secs(2));

    let shown = local.exits(10, "certs show");
    assert_eq!(shown.matches("days ago").count(), 3, "{shown}");
    assert!(local.exits(0, "cluster up").contains("renewed the certificates of a1, b1, c1"));
    assert_eq!(local.succeeds("kv get greeting --consistency all"), "hello");
}
