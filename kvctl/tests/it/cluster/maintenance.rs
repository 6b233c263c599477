//! `node_settings`, `node stop` and `node start` on a local cluster, and the warning about a single replica.
//!
//! What a node runs with is read from `/proc`, not from kvctl.

use std::collections::BTreeMap;
use std::fs;

use super::local::LocalTestCluster;
use super::rolling::start_load;
use super::rolling_refused::set_foreign_lease;
use super::rolling_resumed::kill_roll_at_stage;
use super::runbook_fixes::follow_page;

const PAGE: &str = "operations/maintenance.md";

/// Writes the cluster's own specification with other `node_settings`, and returns the option that names the file.
pub(super) fn write_spec(local: &LocalTestCluster, settings: &str) -> String {
    let printed = local.succeeds("cluster spec");
    let layout = printed.split("node_settings").next().expect("a first part").trim_end_matches("# ");
    fs::write(local.path("next.yaml"), format!("{layout}node_settings: {settings}\n")).expect("written");
    format!("-f {}", local.path("next.yaml").display())
}

/// Returns each node's value of a setting: from its flags, else from its configuration file.
pub(super) fn running_values(local: &LocalTestCluster, name: &str) -> Vec<String> {
    let value_of = |pid: u32| {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("a process of this test");
        let flag = |flag: &str| line.split('\0').skip_while(|word| *word != flag).nth(1).map(str::to_owned);
        let file = flag("--config").map(|path| fs::read_to_string(path).expect("readable")).unwrap_or_default();
        let in_file = file.lines().find_map(|line| line.strip_prefix(&format!("{name} = ")));
        flag(&format!("--{name}")).or(in_file.map(|value| value.replace('"', ""))).unwrap_or_default()
    };
    local.pids().into_values().map(value_of).collect()
}

pub(super) fn restarted_since(local: &LocalTestCluster, before: &BTreeMap<String, u32>) -> Vec<String> {
    local.pids().into_iter().filter(|(node, pid)| before.get(node) != Some(pid)).map(|(node, _)| node).collect()
}

#[test]
#[ignore = "deep: commands"]
fn settings_and_a_stop_work_as_the_manual_shows_and_fail_no_request() {
    let local = LocalTestCluster::started();
    let load = start_load(&local);

    follow_page(&local, PAGE, "Change a setting");
    assert_eq!(running_values(&local, "cache-size"), ["512MiB"; 3]);
    assert_eq!(local.json(0, &format!("cluster up {}", write_spec(&local, "{cache-size: 512MiB}")))["changed"], false);

    let before = local.pids();
    follow_page(&local, PAGE, "Stop one node");
    local.exits(0, "node start b1");
    assert_eq!(restarted_since(&local, &before), ["b1"]);
    assert!(!local.dir().join("roll.json").exists());
    local.exits(0, "cluster status");
    // Each node grants this only if it has no other lease, not even that of its own stop.
    set_foreign_lease(&local, 0);

    let seen = load.finish();
    assert_eq!(seen.failures, [""; 0]);
    seen.assert_linearizable();
}

#[test]
fn wrong_settings_are_refused_with_their_lines() {
    let local = LocalTestCluster::new();
    let text =
        "replicas: 3\nnode_settings:\n  cache_size: 1GiB\n  max-connections: many\n  data-dir: /srv\n  hint-age:\n";
    fs::write(local.path("bad.yaml"), text).expect("written");

    let reported = local.exits(2, &format!("cluster up -f {}", local.path("bad.yaml").display()));

    let problems = [(3, "did you mean cache-size?"), (4, "whole number"), (5, "kvctl decides"), (6, "no value")];
    for (line, problem) in problems {
        let is_reported = |text: &str| text.contains(&format!("line {line} ")) && text.contains(problem);
        assert!(reported.lines().any(is_reported), "{reported}");
    }
    assert!(!local.dir().exists());
}

#[test]
#[ignore = "deep: commands"]
fn single_replica_is_a_warning_and_needs_consent_to_an_outage() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --zones a --replicas 1 --accept-zone-outage", local.first_up()));
    assert!(!local.exits(0, "cluster status").contains("single replica"), "one node needs no warning");

    let up = format!("cluster up {}", write_spec(&local, "{hint-age: 2h}"));
    assert!(local.exits(13, &up).contains("--accept-outage"));
    local.exits(0, &format!("{up} --accept-outage --yes"));
    assert!(!local.exits(13, "node stop a1").contains("--accept-outage"));

    local.exits(0, "cluster up --zones a,b --yes");
    assert_eq!(running_values(&local, "hint-age"), ["2h"; 2], "a new node gets the settings");
    local.exits(0, "node decommission b1 --accept-risk --yes");
    for command in ["node add b1 --dry-run", "node add b1"] {
        let refusal = local.exits(13, command);
        assert!(refusal.contains("--restore-from") && refusal.contains("--accept-risk"), "{command}: {refusal}");
    }
    local.exits(0, "node add b1 --accept-risk");
    for command in ["cluster status", "doctor"] {
        let reported = local.exits(0, command);
        assert!(reported.contains("single replica") && reported.contains("--restore-from"), "{command}: {reported}");
    }
}

#[test]
#[ignore = "deep: commands"]
fn dry_run_of_a_roll_is_refused_if_the_roll_would_get_no_lease() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --zones a,b,c,d", local.first_up()));
    let pids = local.pids();
    local.kill([&pids["c1"], &pids["d1"]]);
    fs::write(local.path("new.toml"), "hint-age = \"3h\"\n").expect("written");

    let roll = format!("rolling-restart --config {}", local.path("new.toml").display());
    let lacks_lease = |line: &str| local.exits(13, line).contains("too few nodes granted the maintenance lease");
    // Until gossip has noticed the two nodes, the dry run is refused for their partitions.
    testkit::wait::eventually("the dry run names the lease", || lacks_lease(&format!("{roll} --dry-run")));
    assert!(lacks_lease(&roll));
}

#[test]
#[ignore = "deep: resume"]
fn settings_converge_after_kills_partial_rolls_and_config() {
    let local = LocalTestCluster::new();
    fs::write(local.path("first.yaml"), "node_settings: {worker-threads: 2}\n").expect("written");
    local.succeeds(&format!("{} -f {}", local.first_up(), local.path("first.yaml").display()));
    assert_eq!(running_values(&local, "worker-threads"), ["2"; 3]);
    assert!(running_values(&local, "cache-size").iter().all(|share| share.ends_with("MiB")), "they keep their share");
    let load = start_load(&local);

    // Each run finishes the node of the one before, also after the file has changed.
    let up = format!("cluster up {}", write_spec(&local, "{hint-age: 1h}"));
    assert!(kill_roll_at_stage(&local, &up, ("gate", "drain")));
    write_spec(&local, "{hint-age: 2h, trusted-proxy: [10.0.0.0/8, 192.0.2.1]}");
    for stage in [("gate", "restart"), ("event", "finished")] {
        assert!(kill_roll_at_stage(&local, &up, stage), "it never came to {stage:?}");
    }
    local.exits(0, &format!("{up} --lock-timeout 2m"));
    assert_eq!(running_values(&local, "hint-age"), ["2h"; 3]);
    assert_eq!(running_values(&local, "trusted-proxy"), ["10.0.0.0/8,192.0.2.1"; 3]);
    assert!(!local.dir().join("roll.json").exists());

    fs::write(local.path("other.toml"), "hint-age = \"3h\"\n").expect("written");
    let roll = format!("rolling-restart --node b1 --dwell 0s --config {}", local.path("other.toml").display());
    assert!(local.exits(0, &roll).contains("up -f will restore them"));
    let before = local.pids();
    assert_eq!(local.json(10, &format!("{up} --dry-run"))["node_settings"]["restart"], serde_json::json!(["b1"]));
    assert_eq!(local.json(0, &up)["changed"], true);
    assert_eq!(restarted_since(&local, &before), ["b1"]);

    assert!(local.exits(0, "cluster up").contains("nothing to do"), "without the key, the settings stay");
    write_spec(&local, "{}");
    local.exits(0, &up);
    assert_eq!(running_values(&local, "hint-age"), [""; 3]);
    assert!(local.succeeds("cluster spec").ends_with("node_settings: {}\n"));
    assert_eq!(load.finish().failures, [""; 0]);
}
