//! Tests `ring.py`, with which `decommission.yml` decides whether data may be deleted.
//!
//! It runs here without Ansible: once through its own tests, and once against real nodes.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::FakeHosts;

const PLAYBOOKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../playbooks");

#[test]
fn ring_script_passes_its_tests() {
    if !testkit::requires("python3") {
        return;
    }
    let mut python = Command::new("python3");
    python.args(["-B", "tests/test_ring.py"]).current_dir(PLAYBOOKS).env("PYTHONPATH", "roles/kvnode/files");
    let output = python.output().expect("Python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn silent_nodes_count_as_members_unless_the_ring_says_otherwise() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, "cluster up -f cluster.yaml --timeout 5m");
    let port = hosts.json(0, "inventory --host a1")["kvstore_api_port"].take();
    let read = |name| fs::read_to_string(hosts.home.path().join("state/.hosts/prod").join(name)).expect("read");

    // a2 and b2 are in the inventory, but neither run nor are in the ring.
    let ask = |leaving: [&str; 2], token: &str| {
        let mut question = json!({
            "kind": "deletable", "node": "a1", "listen": "127.0.1.1", "leaving": leaving, "replicas": "3", "patience": 0,
            "ca": read("certs/ca.pem"), "token": token.trim(),
        });
        for (name, address) in [("a1", "1.1"), ("b1", "2.1"), ("c1", "3.1"), ("a2", "1.2"), ("b2", "2.2")] {
            question["endpoints"][name] = json!(format!("127.0.{address}:{port}"));
            question["zones"][name] = json!(name.trim_end_matches(char::is_numeric));
            question["names"][name] = json!(name);
        }
        let file = hosts.home.path().join("question.json");
        fs::write(&file, question.to_string()).expect("written");

        let mut python = Command::new("python3");
        python.arg("roles/kvnode/files/ring.py").current_dir(PLAYBOOKS).stdin(fs::File::open(file).expect("opened"));
        let output = python.output().expect("Python runs");
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    };

    let token = read("read.token");
    assert_eq!(ask(["a2", "b2"], &token), Ok(()));
    assert_eq!(ask(["a1", "b2"], &token), Ok(()));
    assert!(ask(["a1", "b1"], &token).expect_err("a quorum").contains("b1 is in the ring"));
    for token in ["", "revoked"] {
        assert!(ask(["a2", "b2"], token).expect_err("possible members").contains("kvstore_read_token_file"));
    }
}
