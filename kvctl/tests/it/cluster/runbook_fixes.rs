//! Causes the fault of each local runbook on three nodes, and runs the commands of its fix as they are printed.
//! A second cluster runs beside it, and must stay as it is.
//!
//! `conditions` has the faults that need root or libfaketime: a full disk and a wrong clock. `keys::backup_files`
//! follows the runbook for restores.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sys::signal::Signal;
use testkit::transcript::{self, Step};
use testkit::wait::{self, eventually};

use super::local::LocalTestCluster;
use crate::documents::repository_root;
use crate::lock::signal;

/// The time in which a cluster must be healthy after a fix. A node that stalled stays degraded for about a minute.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Answers kvctl's questions as the operator would.
const CONFIRM: &str = "kvctl() { command kvctl --yes \"$@\"; }";

/// Runs the code blocks between a runbook's heading and the next one, and checks their exit codes and output.
pub(super) fn follow(local: &LocalTestCluster, runbook: &str, heading: &str) {
    let before = describe_default_cluster(local);
    follow_page(local, &format!("runbooks/{runbook}"), heading);
    assert_eq!(describe_default_cluster(local), before, "{runbook} changed the other cluster");
    assert_eq!(local.json(0, "context show")["name"], "stage");
}

/// Like [`follow`], for any page of the manual and any cluster.
pub(super) fn follow_page(local: &LocalTestCluster, page: &str, heading: &str) {
    let text = fs::read_to_string(repository_root().join("docs").join(page)).expect("a page");
    let mut sections = text.split("\n#").map(|section| section.trim_start_matches(['#', ' ']));
    let section = sections.find(|section| section.lines().next() == Some(heading)).expect("a section");
    let blocks = section.split("```").skip(1).step_by(2);
    let steps: Vec<Step> = blocks.flat_map(|block| transcript::parse(&unindent(block))).collect();
    assert!(!steps.is_empty(), "{page} has no commands under {heading}");

    let results = tempfile::tempdir().expect("a directory");
    let script = format!("{CONFIRM}\n{}", transcript::script(&steps, results.path(), str::to_owned));
    let programs = Path::new(env!("CARGO_BIN_EXE_kvctl")).parent().expect("a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("PATH"));
    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", &script]).current_dir(local.path(""));
    shell.env_clear().env("PATH", path).env("KVCTL_STATE_DIR", local.path("state"));
    assert!(shell.status().expect("bash runs").success());
    transcript::assert_results(&steps, results.path());
}

/// Removes the indentation of a code block in a list, which is that of its closing fence.
fn unindent(block: &str) -> String {
    let indentation = block.rsplit('\n').next().unwrap_or_default();
    block.replace(&format!("\n{indentation}"), "\n")
}

/// The process, the ring and the keys of the cluster that a command would fall back to.
fn describe_default_cluster(local: &LocalTestCluster) -> String {
    let pid = local.json(0, "cluster status local")["nodes"][0]["pid"].as_u64().expect("a running node");
    let epoch = local.json(0, "--context local ring show")["ring"]["epoch"].as_u64().expect("an epoch");
    format!("pid {pid}, epoch {epoch}, keys {}", local.succeeds("--context local kv list"))
}

pub(super) fn cluster_with_a_key() -> LocalTestCluster {
    let local = LocalTestCluster::beside_the_default_cluster();
    // The runbook for a full disk deletes this prefix.
    local.succeeds("--context local kv put bulk/other kept");
    local.succeeds("kv put canary alive --consistency all");
    local
}

fn assert_recovers(local: &LocalTestCluster) {
    wait::until(RECOVERY_TIMEOUT, || local.run("cluster status").success());
    assert_eq!(local.succeeds("kv get canary --consistency all"), "alive");
}

fn lose_disks(local: &LocalTestCluster, nodes: &[&str]) {
    let pids = local.pids();
    local.kill(nodes.iter().map(|node| &pids[*node]));
    for node in nodes {
        fs::remove_dir_all(local.dir().join(node).join("data")).expect("a data directory");
    }
}

#[test]
fn slow_node_sends_clients_elsewhere_without_moving_data() {
    if !testkit::requires("curl") || !testkit::requires("jq") {
        return;
    }
    let local = cluster_with_a_key();
    let epoch = || local.json(0, "ring show")["ring"]["epoch"].as_u64().expect("an epoch");
    let before = epoch();
    follow(&local, "node-down.md", "A slow node");
    eventually("b1 drains", || local.run("cluster status").stdout.contains("b1 is draining"));
    local.succeeds("kv put during drain --consistency all");
    follow(&local, "node-down.md", "Return the node to service");
    assert_recovers(&local);
    assert_eq!(epoch(), before);
}

#[test]
fn node_down_and_quorum_lost_start_the_missing_nodes() {
    let local = cluster_with_a_key();
    local.kill([&local.pids()["b1"]]);
    follow(&local, "node-down.md", "Fix");
    assert_recovers(&local);

    let pids = local.pids();
    local.kill([&pids["a1"], &pids["b1"]]);
    assert_ne!(local.run("kv get canary").exit, 0);
    follow(&local, "quorum-lost.md", "Fix");
    assert_recovers(&local);
}

#[test]
fn store_lost_rebuilds_the_node() {
    let local = cluster_with_a_key();
    lose_disks(&local, &["b1"]);
    follow(&local, "store-lost.md", "Fix");
    assert_recovers(&local);
}

#[test]
#[ignore = "deep: health"]
fn node_failing_rebuilds_a_node_whose_files_are_gone() {
    let local = cluster_with_a_key();
    fs::remove_dir_all(local.dir().join("a1/data")).expect("a data directory");
    eventually("a1 notices", || local.run("cluster status").stdout.contains("the data files of a1 are gone"));
    follow(&local, "node-failing.md", "Lost files");
    assert_recovers(&local);
}

#[test]
#[ignore = "deep: health"]
fn node_down_resumes_a_paused_node() {
    let local = cluster_with_a_key();
    signal(local.pids()["b1"], Signal::SIGSTOP);
    eventually("b1 is silent", || local.run("cluster status").stdout.contains("does not answer"));
    follow(&local, "node-down.md", "Fix");
    assert_recovers(&local);
}

#[test]
#[ignore = "deep: health"]
fn quorum_lost_forces_a_recovery() {
    let local = cluster_with_a_key();
    lose_disks(&local, &["a1", "b1"]);
    follow(&local, "quorum-lost.md", "Forced recovery");
    assert_recovers(&local);
    assert!(local.succeeds("ring history").contains("FORCED"));
}

#[test]
#[ignore = "deep: health"]
fn same_node_twice_rebuilds_a_restored_directory() {
    let local = cluster_with_a_key();
    let data = local.dir().join("b1/data");
    let copy = local.path("copy");
    local.kill([&local.pids()["b1"]]);
    assert!(Command::new("cp").arg("-a").arg(&data).arg(&copy).status().expect("cp runs").success());
    local.succeeds("cluster up");
    local.succeeds("kv put later value --consistency all");
    // Peers learn how many writes a node has acknowledged from its pings, which it sends every 2 s.
    clock::pause_thread(Duration::from_secs(5));
    lose_disks(&local, &["b1"]);
    fs::rename(copy, data).expect("restored");
    // This start fails, unless `up` itself starts the node a second time.
    local.run("cluster up");
    eventually("b1 notices", || local.succeeds("logs --node b1 --tail 1000").contains("older copy"));

    follow(&local, "node-down.md", "A copied data directory");
    assert_recovers(&local);
    assert_eq!(local.succeeds("kv get later --consistency all"), "value");
}
