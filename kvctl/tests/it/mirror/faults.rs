//! A client writes to the source while the mirror, the source's members and the target's nodes are killed and paused.
//!
//! The oracle is the client's own record of its acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::programs::{ForeignCluster, run_tool};
use super::{PATIENCE, await_output, signal, spawn};
use crate::cluster::background::BackgroundKvctl;
use crate::cluster::local::LocalTestCluster;

const KEYS: usize = 60;
const FAULTS: usize = 12;
/// Longer than a lease, and than the silence after which the mirror reconnects.
const MAX_PAUSE_SECONDS: u64 = 18;

/// Sends a put, or without a value a delete, through one of the three members. Returns whether it was acknowledged.
type Write<'a> = &'a (dyn Fn(usize, &str, Option<u32>) -> bool + Sync);

/// Writes until `is_over`, and returns what the source must then hold.
fn write_randomly(write: Write<'_>, is_over: &AtomicBool, seed: u64) -> BTreeMap<String, String> {
    let (mut random, mut expected, mut retired) = (StdRng::seed_from_u64(seed), BTreeMap::new(), BTreeSet::new());
    while !is_over.load(Ordering::Relaxed) {
        let key = format!("app/{}", random.random_range(0..KEYS + retired.len()));
        let value = random.random_bool(0.8).then(|| random.random());
        if retired.contains(&key) {
            continue;
        }

        // A failed attempt may still arrive later, so its key gets no other write.
        testkit::wait::within(PATIENCE, "a write", || {
            let is_acknowledged = write(random.random_range(0..3), &key, value);
            retired.extend((!is_acknowledged).then(|| key.clone()));
            is_acknowledged
        });
        match value {
            Some(value) => expected.insert(key, value.to_string()),
            None => expected.remove(&key),
        };
    }
    expected
}

fn node_pid(stage: &LocalTestCluster, cluster: &str, node: usize) -> u32 {
    let status: Value =
        serde_json::from_str(&stage.run(&format!("cluster status {cluster} -o json")).stdout).expect("JSON");
    u32::try_from(status["nodes"][node]["pid"].as_u64().expect("it runs")).expect("a process id")
}

fn pause(pid: u32, time: Duration) {
    signal(pid, Signal::SIGSTOP);
    std::thread::sleep(time);
    signal(pid, Signal::SIGCONT);
}

/// Pauses or kills a node, and lets it run again after `time`.
fn disturb_node(stage: &LocalTestCluster, cluster: &str, node: usize, is_kill: bool, time: Duration) {
    let pid = node_pid(stage, cluster, node);
    if !is_kill {
        return pause(pid, time);
    }
    stage.kill([&pid]);
    std::thread::sleep(time);
    stage.succeeds(&format!("-q cluster up {cluster} --keep-context"));
}

#[expect(clippy::print_stderr, reason = "a failure must show the seed and the faults")]
fn check_cutover(stage: &LocalTestCluster, source: &str, write: Write<'_>, mut foreign: Option<ForeignCluster>) {
    let (seed, mirror) = (testkit::search::first_seed(), format!("mirror {source} --prefix app/"));
    let mut random = StdRng::seed_from_u64(seed);
    testkit::wait::within(PATIENCE, "the first write", || write(0, "app/first", Some(0)));
    let mut follower: BackgroundKvctl = spawn(stage, &format!("{mirror} --follow"));
    await_output(&follower, "in sync", 1);

    let is_over = AtomicBool::new(false);
    let mut expected = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_randomly(write, &is_over, seed));
        let disturb = std::panic::AssertUnwindSafe(|| {
            for fault in 0..FAULTS {
                let (member, time) =
                    (random.random_range(0..3), Duration::from_secs(random.random_range(1..MAX_PAUSE_SECONDS)));
                let is_kill = fault / 3 % 2 == 0;
                eprintln!(
                    "seed {seed}: fault {fault}, member {member}, {time:?}; the follower so far:\n{}",
                    follower.output()
                );
                match (fault % 3, &mut foreign) {
                    (0, _) => disturb_node(stage, "stage", member, is_kill, time),
                    (1, None) => disturb_node(stage, "local", member, is_kill, time),
                    (1, Some(foreign)) if !is_kill => pause(foreign.pid(member), time),
                    (1, Some(foreign)) => {
                        foreign.kill(member);
                        std::thread::sleep(time);
                        foreign.restart(member);
                    }
                    _ if !is_kill => pause(follower.child.id(), time),
                    _ => drop(std::mem::replace(&mut follower, spawn(stage, &format!("{mirror} --follow")))),
                }
                std::thread::sleep(Duration::from_secs(2));
                assert!(follower.child.try_wait().expect("a child").is_none(), "{}", follower.output());
            }
        });
        let disturbed = std::panic::catch_unwind(disturb);
        is_over.store(true, Ordering::Relaxed);
        disturbed.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        writer.join().expect("every write was acknowledged")
    });
    expected.insert("app/first".to_owned(), "0".to_owned());

    // The follower must catch up by itself, because the cutover's own pass would hide that it had stalled.
    testkit::wait::within(PATIENCE, "the follower", || stage.run(&format!("{mirror} --dry-run")).exit == 0);
    stage.succeeds(&format!("{mirror} --finish"));

    let keys = stage.succeeds("kv list");
    let found = BTreeMap::from_iter(keys.lines().map(|key| (key.to_owned(), stage.succeeds(&format!("kv get {key}")))));
    assert_eq!(found, expected);
    assert_eq!(follower.wait().code(), Some(0), "{}", follower.output());
}

#[test]
#[ignore = "deep: mirror"]
fn cutover_from_a_cluster_has_every_acknowledged_write() {
    let stage = LocalTestCluster::beside_a_default_cluster_with("");
    let write = |_, key: &str, value: Option<u32>| {
        let line = value.map_or(format!("kv delete {key}"), |value| format!("kv put {key} {value}"));
        stage.run(&format!("-q --context local {line}")).exit == 0
    };
    check_cutover(&stage, "context:local", &write, None);
}

fn start_stage() -> LocalTestCluster {
    let stage = LocalTestCluster::named("stage");
    stage.succeeds(&format!("{} stage", stage.first_up()));
    stage
}

#[test]
#[ignore = "deep: mirror"]
fn cutover_from_etcd_has_every_acknowledged_write() {
    let stage = start_stage();
    let (dir, etcd) =
        (stage.path(""), ForeignCluster::etcd(&stage.path(""), 3, "http", "--auto-compaction-retention 5s"));
    let addresses = etcd.addresses.clone();
    let write = |member: usize, key: &str, value: Option<u32>| {
        let line = value.map_or(format!("del {key}"), |value| format!("put {key} {value}"));
        run_tool(&dir, &format!("etcdctl --endpoints {} {line}", addresses[member]), &[]).status.success()
    };
    check_cutover(&stage, &format!("etcd:{} --leased-keys skip", addresses.join(",")), &write, Some(etcd));
}

#[test]
#[ignore = "deep: mirror"]
fn cutover_from_consul_has_every_acknowledged_write() {
    let stage = start_stage();
    let (dir, consul) = (stage.path(""), ForeignCluster::consul(&stage.path(""), 3, &json!({})));
    let addresses = consul.addresses.clone();
    let write = |member: usize, key: &str, value: Option<u32>| {
        let line = value.map_or(format!("delete {key}"), |value| format!("put {key} {value}"));
        run_tool(&dir, &format!("consul kv {line}"), &[("CONSUL_HTTP_ADDR", &addresses[member])]).status.success()
    };
    check_cutover(&stage, &format!("consul:{}", addresses[0]), &write, Some(consul));
}
