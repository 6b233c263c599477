//! Rolling restarts and upgrades under load fail no request, whether by node or by zone.
//!
//! The running binaries are read from `/proc`, not from kvctl. `rolling_refused` covers refusals, and `rolling_resumed`
//! interruptions.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvctl::bench::connection::LoadTarget;

use super::load::{BackgroundLoad, LoadResults};
use super::local::LocalTestCluster;

/// The number of clients in the rolling restart guarantee.
const CLIENTS: usize = 64;
/// Ample time for the nodes to stop reporting the stalls that the load has caused.
const STALLS_FORGOTTEN: Duration = Duration::from_secs(120);
/// The variable with the path of the previous release's kvnode, next to its kvctl. `.ci/previous.sh` builds both.
const PREVIOUS_KVNODE_VAR: &str = "KVSTORE_PREVIOUS_KVNODE";

/// Runs a roll under load and asserts that every node restarted. Returns its start and end times.
#[track_caller]
fn run_roll(local: &LocalTestCluster, load: &BackgroundLoad, line: &str) -> (Duration, Duration) {
    let before = local.pids();
    let begun = load.now();
    local.exits(0, line);
    let ended = load.now();
    let after = local.pids();
    assert_eq!(before.len(), after.len());
    assert!(before.iter().all(|(node, pid)| after[node] != *pid), "every node was restarted: {before:?}, {after:?}");
    assert_healthy_or_stalling(local);
    // Informational, so a closed stream is ignored.
    drop(writeln!(std::io::stderr(), "kvctl {line}: {:.1} s", (ended - begun).as_secs_f64()));
    (begun, ended)
}

/// The load can saturate the machine's CPUs, and the nodes then rightly report that they stall. No other finding passes.
#[track_caller]
fn assert_healthy_or_stalling(local: &LocalTestCluster) {
    let status = local.run("cluster status");
    let findings: Vec<&str> = status.stdout.lines().filter(|line| line.starts_with('✘')).collect();
    let only_stalls = !findings.is_empty() && findings.iter().all(|line| line.contains(" stalls repeatedly"));
    assert!(status.exit == 0 || (status.exit == 10 && only_stalls), "kvctl cluster status: {status}");
}

/// Stops the load and checks its history. The cluster must then become healthy, so no stall is excused for good.
#[track_caller]
fn finish_load(local: &LocalTestCluster, load: BackgroundLoad) -> LoadResults {
    let seen = load.finish();
    seen.assert_linearizable();
    testkit::wait::within(STALLS_FORGOTTEN, "healthy without the load", || local.run("cluster status").exit == 0);
    seen
}

/// Like [`run_roll`], but also asserts that no request failed.
#[track_caller]
fn roll_without_failures(local: &LocalTestCluster, load: &BackgroundLoad, line: &str) -> (Duration, Duration) {
    let before = load.failures().len();
    let span = run_roll(local, load, line);
    let failures = load.failures().split_off(before);
    assert!(failures.is_empty(), "during kvctl {line}: {failures:#?}");
    span
}

/// Returns the binary that each node is running.
fn running_binaries(local: &LocalTestCluster) -> BTreeMap<String, PathBuf> {
    let binary = |(node, pid): (String, u32)| {
        (node, std::fs::read_link(format!("/proc/{pid}/exe")).expect("a process of this test"))
    };
    local.pids().into_iter().map(binary).collect()
}

fn digest(path: &Path) -> Vec<u8> {
    use sha2::Digest;
    sha2::Sha256::digest(std::fs::read(path).expect("readable")).to_vec()
}

/// Asserts that every node runs a copy of this binary, and that `up` would keep it.
#[track_caller]
fn assert_nodes_run(local: &LocalTestCluster, binary: &Path) {
    let desired = digest(binary);
    let found: Vec<PathBuf> = running_binaries(local).into_values().collect();
    assert_eq!(found.len(), 6);
    assert!(found.iter().all(|path| *path == found[0]), "{found:?}");
    assert!(digest(&found[0]) == desired, "{} is no copy of {}", found[0].display(), binary.display());
    assert!(local.exits(0, "cluster up").contains("nothing to do"));
}

/// Starts six nodes and their clients.
fn start_cluster_under_load() -> (LocalTestCluster, BackgroundLoad) {
    let local = LocalTestCluster::with_six_nodes();
    let load = start_load(&local);
    (local, load)
}

pub(super) fn start_load(local: &LocalTestCluster) -> BackgroundLoad {
    let (endpoints, ca_pem, token) = local.credentials();
    let targets = LoadTarget::all(&endpoints, &ca_pem, &token).expect("a context that works");
    BackgroundLoad::start(targets, CLIENTS, || ())
}

fn upgrade_command(binary: &Path) -> String {
    format!("rolling-restart --max-unavailable zone --dwell 1s --upgrade {}", binary.display())
}

/// Upgrades from a file that is deleted afterwards, to check that nodes run their own copy.
fn upgrade_without_failures(local: &LocalTestCluster, load: &BackgroundLoad, binary: &Path) {
    let elsewhere = local.path("kvnode-elsewhere");
    testkit::executable::write(&elsewhere, std::fs::read(binary).expect("a program"));
    roll_without_failures(local, load, &upgrade_command(&elsewhere));
    std::fs::remove_file(&elsewhere).expect("removed");
    assert_nodes_run(local, binary);
}

fn current_binary() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode")
}

#[test]
fn upgrade_by_zone_fails_no_request() {
    let (local, load) = start_cluster_under_load();
    upgrade_without_failures(&local, &load, &current_binary());
    finish_load(&local, load);
}

#[test]
#[ignore = "deep: upgrade"]
fn rolling_restart_fails_no_request_and_keeps_latency() {
    let (local, load) = start_cluster_under_load();
    let first = roll_without_failures(&local, &load, "rolling-restart");
    roll_without_failures(&local, &load, "rolling-restart --max-unavailable zone --dwell 1s");

    finish_load(&local, load).assert_no_slower(first);
}

/// Commands that a released kvctl runs against today's nodes, each with a part of its output.
const RELEASED_COMMANDS: [(&str, &str); 17] = [
    ("cluster status", "HEALTHY"),
    ("node list", "c2"),
    ("ring history", ""),
    ("kv get app/old", "stored-before"),
    ("kv put --create --ttl 1h app/new value", ""),
    ("kv increment app/counter", "1"),
    ("kv list app/", "app/new"),
    ("lock job -- /bin/echo locked", "locked"),
    ("backup saved.jsonl", ""),
    ("kv delete --prefix app/ --yes", ""),
    ("restore saved.jsonl --yes", ""),
    ("kv get app/new", "value"),
    ("token create shop --role read", ""),
    ("repair", ""),
    ("compact", ""),
    ("rolling-restart --max-unavailable zone --dwell 1s", ""),
    ("cluster status", "HEALTHY"),
];

/// Runs a released kvctl, which must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn run_released(local: &LocalTestCluster, kvctl: &Path, line: &str) -> String {
    let mut command = Command::new(kvctl);
    command.env_clear().env("KVCTL_STATE_DIR", local.path("state")).current_dir(local.path(""));
    let output = command.args(line.split(' ')).output().expect("kvctl runs");
    assert!(output.status.success(), "kvctl {line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn assert_released_commands_work(local: &LocalTestCluster, kvctl: &Path) {
    for (line, expected) in RELEASED_COMMANDS {
        let output = run_released(local, kvctl, line);
        assert!(output.contains(expected), "kvctl {line}: {output}");
    }
    assert_nodes_run(local, &current_binary());
}

#[test]
#[ignore = "deep: upgrade"]
fn cluster_of_the_previous_release_upgrades_and_keeps_serving_its_kvctl() {
    let Some(previous) = std::env::var_os(PREVIOUS_KVNODE_VAR).map(PathBuf::from) else {
        return testkit::skip(&format!("the upgrade test needs {PREVIOUS_KVNODE_VAR}"));
    };
    let local = LocalTestCluster::new();
    let kvctl = previous.with_file_name("kvctl");
    let previous_kvctl = |line: &str| run_released(&local, &kvctl, line);
    previous_kvctl(&format!("{} --nodes-per-zone 2", local.first_up()));
    assert!(running_binaries(&local).values().all(|binary| digest(binary) == digest(&previous)));
    previous_kvctl("kv put app/old stored-before");

    let load = start_load(&local);
    for binary in [&current_binary(), &previous, &current_binary()] {
        upgrade_without_failures(&local, &load, binary);
    }
    finish_load(&local, load);

    assert_released_commands_work(&local, &kvctl);
}
