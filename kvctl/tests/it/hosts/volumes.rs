//! What kvctl says and does while the nodes' data volumes are not mounted.
//!
//! A fake host's volume is not mounted while it has the file `unmounted`, and cannot be while it has `detached`.

use std::fs;
use std::path::PathBuf;

use serde_json::json;

use super::FakeHosts;

fn on_each_host(hosts: &FakeHosts, name: &str) -> [PathBuf; 3] {
    [1, 2, 3].map(|zone| hosts.bin_dir().join(format!("nodes/127.0.{zone}.1/{name}")))
}

fn create(markers: &[PathBuf]) {
    for marker in markers {
        fs::write(marker, "").expect("written");
    }
}

#[test]
fn unmounted_volume_is_neither_lost_nor_deleted() {
    let Some(hosts) = FakeHosts::new() else { return };
    let unmounted = on_each_host(&hosts, "unmounted");
    let detached = on_each_host(&hosts, "detached");
    hosts.exits(0, "cluster up -f cluster.yaml --timeout 5m");
    hosts.exits(0, "cluster down");

    create(&unmounted);
    assert_eq!(hosts.json(10, "cluster status")["hosts"][0]["unmounted_volume"], "/var/lib/kvnode");
    for line in ["cluster status", "cluster plan", "cluster down --delete-data --dry-run"] {
        let output = hosts.exits(10, line);
        assert!(output.contains("/var/lib/kvnode") && !output.contains("--start-empty"), "{line}: {output}");
    }
    assert!(unmounted.iter().all(|marker| marker.exists()), "only the setup and the deletion mount a volume");
    hosts.exits(0, "cluster up --timeout 5m");
    hosts.exits(0, "cluster down");

    // The volumes turn out to be blank.
    create(&unmounted);
    for data in on_each_host(&hosts, "data") {
        fs::remove_dir_all(data).expect("removed");
    }
    assert!(hosts.exits(13, "cluster up").contains("has lost its data"));

    create(&unmounted);
    create(&detached[..1]);
    let refused = hosts.exits(13, "cluster up");
    assert!(refused.contains("at /var/lib/kvnode on a1\n") && !refused.contains("--start-empty"), "{refused}");

    let down = hosts.json(14, "cluster down --delete-data --yes");
    let kept = json!({"node": "a1", "host": "127.0.1.1", "path": "/var/lib/kvnode/data", "reason": "its volume is not mounted"});
    assert_eq!((&down["data_deleted"], &down["data_kept"]), (&json!(false), &json!([kept])));
}

#[test]
fn shrink_reports_data_that_it_could_not_delete() {
    let Some(hosts) = FakeHosts::new() else { return };
    let three = fs::read_to_string(hosts.home.path().join("cluster.yaml")).expect("written before");
    let four = three.replace("[127.0.1.1]", "[127.0.1.1, 127.0.1.2]");
    fs::write(hosts.home.path().join("four.yaml"), four).expect("written");
    hosts.exits(0, "cluster up -f four.yaml --timeout 5m");

    create(&[hosts.bin_dir().join("nodes/127.0.1.2/detached")]);
    let shrunk = hosts.exits(14, "cluster up -f cluster.yaml --yes --timeout 5m");
    assert!(shrunk.contains("/var/lib/kvnode/data") && shrunk.contains("its volume is not mounted"), "{shrunk}");
    assert!(hosts.exits(0, "cluster plan").contains("NOTHING TO DO  prod: 0 of 3 hosts"));
}
