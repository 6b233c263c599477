//! Resizes a local cluster.
//!
//! Data moves first, no node in the ring is stopped, and an interrupted resize resumes.

use std::process::Stdio;
use std::time::Duration;

use kvclient::types::RingChangeRequest;
use kvclient::{Client, Config};
use serde_json::Value;
use testkit::wait::eventually;

use super::background::BackgroundKvctl;
use super::lifecycle::{check_keys, write_keys};
use super::local::LocalTestCluster;

/// Returns the number of partitions on each node.
#[track_caller]
fn partitions_per_node(local: &LocalTestCluster) -> Vec<(String, u64)> {
    let shown = local.json(0, "ring show");
    let nodes = shown["ring"]["nodes"].as_array().expect("nodes").iter();
    nodes.filter_map(|node| Some((node["name"].as_str()?.to_owned(), node["partitions"].as_u64()?))).collect()
}

fn to_owned_shares(shares: &[(&str, u64)]) -> Vec<(String, u64)> {
    shares.iter().map(|(name, held)| ((*name).to_owned(), *held)).collect()
}

fn sorted_names(names: &Value) -> Vec<&str> {
    let mut names: Vec<&str> = names.as_array().expect("names").iter().filter_map(Value::as_str).collect();
    names.sort_unstable();
    names
}

#[test]
#[ignore = "deep: commands"]
fn a_cluster_grows_and_shrinks_with_its_data() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    let before = local.pids();
    let plan = local.json(10, "cluster plan --nodes-per-zone 2");
    assert_eq!(
        (sorted_names(&plan["ring"]["add"]), &plan["ring"]["change"]["moves"]),
        (vec!["a2", "b2", "c2"], &384.into())
    );
    assert!(plan["ring"]["bytes"].as_u64() > Some(0) && plan["ring"]["seconds"].is_u64(), "{plan}");
    for _ in 0..2 {
        assert_eq!(local.json(0, "cluster up --nodes-per-zone 2")["nodes"].as_array().map(Vec::len), Some(6));
        assert_eq!(
            partitions_per_node(&local),
            to_owned_shares(&["a1", "a2", "b1", "b2", "c1", "c2"].map(|name| (name, 128)))
        );
        let after = local.pids();
        assert!(before.iter().all(|(node, pid)| after.get(node) == Some(pid)), "{before:?} {after:?}");
        local.exits(0, "cluster status");
        assert_eq!(local.json(0, "cluster up")["changed"], false);
        check_keys(&local);

        let plan = local.json(10, "cluster plan --nodes-per-zone 1");
        assert_eq!(
            (sorted_names(&plan["ring"]["remove"]), sorted_names(&plan["ring"]["stop"])),
            (vec!["a2", "b2", "c2"], vec!["a2", "b2", "c2"])
        );
        local.succeeds("cluster up --nodes-per-zone 1");
        assert_eq!(partitions_per_node(&local), to_owned_shares(&["a1", "b1", "c1"].map(|name| (name, 256))));
        assert_eq!(local.pids(), before);
        assert_eq!(local.processes().len(), 3);
        assert!(!local.dir().join("a2").exists());
        assert_eq!(local.json(0, "context show")["endpoints"].as_array().map(Vec::len), Some(3));
        assert_eq!(local.json(0, "cluster up")["changed"], false);
        check_keys(&local);
    }
}

#[test]
#[ignore = "deep: commands"]
fn engine_setting_applies_only_to_new_stores() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    let before = local.pids();
    let file = local.path("fjall.yaml");
    std::fs::write(&file, "engine: fjall\n").expect("written");
    local.succeeds(&format!("{} -f {}", local.first_up(), file.display()));
    assert_eq!(local.pids(), before, "nobody is restarted for it");
    local.kill([&before["c1"]]);
    std::fs::remove_dir_all(local.dir().join("c1/data")).expect("removed");
    local.succeeds("cluster up");
    local.succeeds("cluster up --nodes-per-zone 2");
    let has_fjall = |node: &str| local.dir().join(node).join("data/fjall").exists();
    assert_eq!(["a1", "b1", "c1", "a2"].map(has_fjall), [false, false, true, true]);
    check_keys(&local);
}

#[test]
#[ignore = "deep: resume"]
fn killed_resize_resumes() {
    let local = LocalTestCluster::with_six_nodes();
    write_keys(&local);
    for (line, reached) in
        [("cluster up --nodes-per-zone 1", "\"next\""), ("cluster up --nodes-per-zone 2", "\"nodes\": 2")]
    {
        let mut up = local.command(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("kvctl runs");
        let saved = || std::fs::read_to_string(local.dir().join("cluster.json")).expect("readable");
        eventually(line, || saved().contains(reached));
        up.kill().expect("a child of this test");
        up.wait().expect("a child of this test");
        local.succeeds("cluster up");
        let nodes = if line.ends_with('1') { 3 } else { 6 };
        assert_eq!((partitions_per_node(&local).len(), local.processes().len()), (nodes, nodes), "{line}");
        assert!(!saved().contains("\"next\""));
        local.exits(0, "cluster status");
        check_keys(&local);
    }
}

#[test]
fn aborted_rebalance_resumes() {
    let local = LocalTestCluster::with_six_nodes();
    write_keys(&local);
    // Without its receiver, the move cannot finish before the abort.
    local.kill([&local.pids()["c1"]]);
    local.succeeds("node drain c2 --accept-risk --no-wait");

    let (endpoints, ca_pem, token) = local.credentials();
    let a1 = Client::new(&Config::new(endpoints[..1].to_vec(), ca_pem, Some(token))).expect("a client");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let dry_abort = RingChangeRequest { abort: true, dry_run: true, ..RingChangeRequest::default() };
    eventually("a1 knows the rebalance", || runtime.block_on(a1.change_ring(&dry_abort)).is_ok());
    assert!(!runtime.block_on(a1.ring()).expect("the ring").change.expect("a rebalance").held);

    assert_eq!(local.json(0, "ring abort")["change"]["held"], true);
    assert!(local.run("cluster status").stdout.contains("the rebalance was aborted"));
    assert!(local.succeeds("ring show").contains("the rebalance was aborted"));
    check_keys(&local);
    local.succeeds("cluster up");
    local.succeeds("node drain c2");
    assert_eq!(partitions_per_node(&local)[4..], to_owned_shares(&[("c1", 256), ("c2", 0)]));
    let epochs = local.json(0, "ring history");
    let last = epochs.as_array().and_then(|epochs| epochs.last()).expect("epochs");
    assert_eq!(last["epoch"], local.json(0, "ring show")["ring"]["epoch"], "{last}");
    check_keys(&local);
}

#[test]
fn decommission_and_replace_move_partitions() {
    let local = LocalTestCluster::with_six_nodes();
    write_keys(&local);
    let would = local.json(10, "node decommission c2 --dry-run");
    assert_eq!((&would["moves"], &would["done"]), (&128.into(), &false.into()), "{would}");
    assert_eq!(local.json(0, "node decommission c2")["done"], true);
    local.succeeds("node replace c1");
    let nodes = [("a1", 128), ("a2", 128), ("b1", 128), ("b2", 128), ("c2", 256)];
    assert_eq!(partitions_per_node(&local), to_owned_shares(&nodes));
    check_keys(&local);
    assert!(local.exits(13, "node drain nobody").contains("unknown or down, as seen from this node: nobody"));
    // Without c2, most replicas of a partition would be in one zone.
    assert!(local.exits(13, "node decommission c2").contains("--accept-risk"));
    assert_eq!(partitions_per_node(&local), to_owned_shares(&nodes), "nothing was changed");
}

#[test]
fn concurrent_ring_changes_have_one_winner() {
    let local = LocalTestCluster::with_six_nodes();
    // Retry, because on a busy machine one command may finish before the other starts.
    for (verb, then) in [("drain", 0), ("undrain", 128)].repeat(3) {
        let start = |node| {
            let mut command = local.command(&format!("node {verb} {node}"));
            (node, command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it runs"))
        };
        let ended = ["a2", "b2"].map(start).map(|(node, child)| (node, child.wait_with_output().expect("it ends")));
        let (won, lost): (Vec<_>, Vec<_>) = ended.iter().partition(|(_, output)| output.status.success());
        let Some((loser, output)) = lost.first() else { continue };
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!((won.len(), output.status.code()), (1, Some(13)), "{stderr}");
        assert!(stderr.contains("partitions in epoch"), "{stderr}");
        let (expected, shares) =
            (to_owned_shares(&[(won[0].0, then), (loser, 128 - then)]), partitions_per_node(&local));
        assert!(expected.iter().all(|share| shares.contains(share)), "{shares:?}");
        return;
    }
    panic!("they never met");
}

#[test]
#[ignore = "deep: resume"]
fn a_resize_ends_although_any_one_member_crashes_during_the_move() {
    for victim in ["a1", "b1"] {
        let local = LocalTestCluster::started();
        let keys: Vec<_> = (0..20_000).map(|number| format!("K{number}=1\n")).collect();
        std::fs::write(local.path("keys.env"), keys.concat()).expect("written");
        local.succeeds("kv import keys.env");
        let pid = local.pids()[victim];

        let mut command = local.command("cluster up --nodes-per-zone 2 --yes");
        let mut up = BackgroundKvctl::spawn(&mut command, local.path("up.log"), Duration::from_secs(150));
        eventually("the move has begun", || local.run("ring show -o json").stdout.contains("\"moving\""));
        local.kill([&pid]);

        assert_eq!(up.wait().code(), Some(14), "{}", up.output());
        assert!(up.output().contains(&format!("{victim} is no longer running")), "{}", up.output());
        local.succeeds(&format!("node start {victim}"));
        local.succeeds("cluster up");
        assert_eq!(partitions_per_node(&local).len(), 6);
        assert_eq!(local.succeeds("kv count").trim(), "20000");
    }
}
