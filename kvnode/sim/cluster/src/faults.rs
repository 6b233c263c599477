//! Executes the steps of a plan, and ends all faults when the plan is over.
//!
//! A step that does not apply, such as starting a running node, has no effect.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use kvsim_world::disk::{self, Fault};
use kvsim_world::host::Host;
use kvsim_world::net::{self, Quality};
use kvsim_world::time;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use serde_json::json;

use crate::clients::{self, COLD_KEYS};
use crate::plan::{NODE_NAMES, ScenarioStep};
use crate::run::{Sim, sleep_millis};
use crate::{churn, crowd, failed_puts, health, late_messages, nodes, operator, recovery};

impl ScenarioStep {
    /// Whether requests may fail from this step on, although they would have succeeded just before it.
    fn begins_fault(&self) -> bool {
        use ScenarioStep::*;
        let stops_node = matches!(self, Kill(_) | PowerCut(_) | KillAll | Stop(_) | Restart(_) | Pause(_));
        let harms_links = matches!(self, Cut(..) | Isolate(_) | CutStreams(_) | Degrade { .. } | Lossy(_));
        let harms_connections = matches!(self, ResetConnections(_) | HoldBack { .. } | DropHeldConnections(_));
        let harms_store = matches!(self, Disk(..) | Wipe(_) | DeleteFiles(_) | Truncate(_) | Miscount(_));
        stops_node || harms_links || harms_connections || harms_store
    }
}

/// Records a step in the trace, and reports to the checks any fault that it begins.
fn note_step(sim: &Sim, step: ScenarioStep) {
    use ScenarioStep::*;
    sim.trace(format_args!("{step:?}"));
    if step.begins_fault() {
        sim.client_results.note_new_fault();
    }
    if let Truncate(index) | Corrupt(index) | BreakBlock(index) = step {
        sim.nodes.get(index).is_damaged.set(true);
    }
}

pub(crate) async fn execute(sim: &Rc<Sim>, step: ScenarioStep) {
    use ScenarioStep::*;
    let node = |index| sim.nodes.get(index);
    note_step(sim, step);
    match step {
        RestSeconds(seconds) => sim.resting_until.set(Some(time::now() + Duration::from_secs(seconds))),
        ExpectPrompt => expect_promptness(sim).await,
        ExpectTimelyPuts => failed_puts::start_checking(sim),
        ExpectHealthy => health::expect_healthy(sim).await,
        ExpectReady(expected) => health::expect_ready(sim, &expected).await,
        Excuse(index) => sim.promptness.excuse(index),
        WaitMillis(millis) => sleep_millis(millis).await,
        SuspendSeconds(seconds) => time::skip(Duration::from_secs(seconds)),
        Kill(index) => node(index).kill(),
        PowerCut(index) => cut_power(sim, index),
        KillAll => (0..sim.plan.hosts).for_each(|index| node(index).kill()),
        Stop(index) => node(index).stop(),
        Restart(index) => restart(sim, index).await,
        Start(index) => reconnect_and_start(sim, index),
        Pause(index) => node(index).host.set_paused(true),
        Resume(index) => node(index).host.set_paused(false),
        Cut(from, to) => net::cut(node(from).host, node(to).host),
        Isolate(index) => isolate(sim, index),
        CutStreams(index) => net::cut_streams(node(index).host),
        Degrade { delay_millis, loss_percent } => {
            net::set_quality(Quality { most_delay_micros: delay_millis * 1000, loss_percent });
        }
        ResetConnections(index) => net::reset_connections(node(index).host),
        HoldBack { node: index, overtaken_by } => net::hold_back(node(index).host, overtaken_by),
        DropHeldConnections(index) => net::drop_held_connections(node(index).host),
        Lossy(index) => net::set_lossy_host(node(index).host, 20),
        WatchAt(index) => move_watchers(sim, index),
        Heal => {
            sim.watched_node.set(None);
            net::heal();
        }
        SetClock { node: index, ahead_seconds } => node(index).host.set_clock_offset(ahead_seconds * 1_000_000),
        Disk(index, fault) => node(index).set_disk_fault(fault),
        Wipe(index) => restart_without_store(sim, index),
        DeleteFiles(index) => delete_files(sim, index),
        Truncate(index) => truncate_store(sim, index).await,
        Miscount(index) => falsify_counts(sim, index).await,
        Corrupt(index) => corrupt_random_row(sim, node(index).host),
        BreakBlock(index) => break_block(sim, node(index).host),
        Arm(ambush) => sim.ambush.set(Some(ambush)),
        Race(index) => operator::race_ring_changes(sim, index).await,
        Add(index) => change_ring(sim, json!({ "add": [NODE_NAMES[index]], "accept_risk": true })).await,
        Drain(index) => change_ring(sim, json!({ "drain": [NODE_NAMES[index]], "accept_risk": true })).await,
        Remove(index) => change_ring(sim, json!({ "remove": [NODE_NAMES[index]], "accept_risk": true })).await,
        Abort => change_ring(sim, json!({ "abort": true })).await,
        AwaitStableRing => await_stable_ring(sim).await,
        Repair => drop(operator::post(sim, "repair", None).await),
        Compact => drop(operator::post(sim, "compact", None).await),
        Reclaim(index) => drop(operator::post_to(sim, index, "reclaim", None).await),
        PutCold(index) => clients::put_batch(sim, index, &COLD_KEYS, Some(Duration::from_secs(1800))).await,
        BeginColdWrites(index) => failed_puts::begin_cold_writes(sim, index),
        BeginColdBatch { node, first, count } => clients::begin_batch(sim, node, &COLD_KEYS[first..first + count]),
        Burst { node, round } => late_messages::begin_burst(sim, node, round),
        SwapCold(index) => clients::compare_and_swap_all(sim, index, &COLD_KEYS).await,
        RaceCold => race_for_cold_keys(sim).await,
        Churn(index) => churn::create_garbage(sim, index).await,
        Flood => clients::evict_stored_results(sim).await,
        Crowd { node, seconds } => crowd::start(sim, node, Duration::from_secs(seconds)),
        DeleteMany(index) => clients::delete_many(sim, index).await,
        DeleteCold(index) => clients::delete_batch(sim, index, &COLD_KEYS).await,
    }
}

pub(crate) async fn end_all(sim: &Rc<Sim>) {
    sim.trace(format_args!("all faults end"));
    net::heal();
    for index in 0..sim.plan.hosts {
        let host = sim.nodes.get(index).host;
        host.set_paused(false);
        host.set_clock_offset(0);
        disk::set_fault(host, Fault::None);
        nodes::start(sim, index);
    }
    sleep_millis(3000).await;
}

async fn expect_promptness(sim: &Sim) {
    recovery::await_health(sim).await;
    sim.promptness.expect_all();
}

async fn race_for_cold_keys(sim: &Rc<Sim>) {
    join_all((0..sim.plan.hosts).map(|index| clients::compare_and_swap_all(sim, index, &COLD_KEYS))).await;
}

fn move_watchers(sim: &Sim, index: usize) {
    sim.watched_node.set(Some(index));
    net::reset_connections(Host::OUTSIDE);
}

fn cut_power(sim: &Rc<Sim>, index: usize) {
    isolate(sim, index);
    sim.nodes.get(index).kill();
}

fn reconnect_and_start(sim: &Rc<Sim>, index: usize) {
    if !sim.nodes.get(index).is_running() {
        net::reconnect(sim.nodes.get(index).host);
    }
    nodes::start(sim, index);
}

fn restart_without_store(sim: &Rc<Sim>, index: usize) {
    sim.history.borrow_mut().has_lost_store = true;
    wipe(sim, index);
    nodes::start(sim, index);
}

async fn restart(sim: &Rc<Sim>, index: usize) {
    let node = sim.nodes.get(index);
    node.stop();
    for _ in (0..600).take_while(|_| node.is_running()) {
        sleep_millis(50).await;
    }
    nodes::start(sim, index);
}

pub(crate) fn isolate(sim: &Sim, index: usize) {
    let host = sim.nodes.get(index).host;
    for other in (0..sim.plan.hosts).map(|other| sim.nodes.get(other).host) {
        net::cut(host, other);
        net::cut(other, host);
    }
}

pub(crate) fn wipe(sim: &Sim, index: usize) {
    let node = sim.nodes.get(index);
    node.kill();
    delete_files(sim, index);
}

fn delete_files(sim: &Sim, index: usize) {
    let node = sim.nodes.get(index);
    node.has_deleted_files.set(node.is_running());
    if node.data_directory().exists() {
        std::fs::remove_dir_all(node.data_directory()).expect("a temporary directory can be removed");
    }
}

async fn truncate_store(sim: &Rc<Sim>, index: usize) {
    let node = sim.nodes.get(index);
    node.kill();
    let earlier = disk::rows(node.host, |rows| rows.clone());
    nodes::start(sim, index);
    sleep_millis(3000).await;
    node.kill();
    disk::rows(node.host, |rows| *rows = earlier.unwrap_or_default());
    sim.history.borrow_mut().has_lost_store = true;
    nodes::start(sim, index);
}

async fn falsify_counts(sim: &Sim, index: usize) {
    // A clean stop empties the write-ahead log, whose replay would overwrite the falsified counts.
    let node = sim.nodes.get(index);
    node.stop();
    sleep_millis(3000).await;
    node.kill();
    let (row, wrong) = kvsim_daemon::rows::encode_totals([3, 1000]);
    disk::rows(node.host, |rows| rows.get_mut(&row).map(|stored| *stored = wrong));
}

/// Extracts the key from a row name. The name is a tag (`r` for records, `p` for votes, `h` for hints), the target node
/// (hints only), the partition and the key.
fn key_of_row(row: &[u8]) -> String {
    String::from_utf8_lossy(&row[if row[0] == b'h' { 19 } else { 3 }..]).into_owned()
}

fn corrupt_random_row(sim: &Sim, host: Host) {
    let mut random = sim.random(300);
    let key = disk::rows(host, |rows| {
        let (row, value) = rows.iter_mut().filter(|(row, _)| b"rph".contains(&row[0])).choose(&mut random)?;
        let mut bytes = value.to_vec();
        bytes[random.random_range(0..value.len())] ^= 1 << random.random_range(0..8);
        *value = bytes.into();
        sim.trace(format_args!("corrupted row {} of {}", char::from(row[0]), key_of_row(row)));
        Some(key_of_row(row))
    });
    sim.history.borrow_mut().corrupted.extend(key.flatten());
}

/// Makes up to three neighbouring rows of votes or records unreadable.
fn break_block(sim: &Sim, host: Host) {
    let rows = disk::rows(host, |rows| rows.keys().filter(|row| b"pr".contains(&row[0])).cloned().collect::<Vec<_>>());
    if let Some(block) = rows.unwrap_or_default().chunks(3).choose(&mut sim.random(300)) {
        sim.trace(format_args!("unreadable: {block:?}"));
        disk::break_block(host, block[0].clone()..=block[block.len() - 1].clone());
        sim.history.borrow_mut().corrupted.extend(block.iter().map(|row| key_of_row(row)));
    }
}

async fn change_ring(sim: &Sim, change: serde_json::Value) {
    let is_accepted = operator::post(sim, "ring", Some(&change)).await.is_some();
    sim.count("accepted ring changes", is_accepted.into());
}

async fn await_stable_ring(sim: &Sim) {
    for _ in 0..10 {
        if operator::latest_ring(sim).await.is_some_and(|(_, ring)| ring.change.is_none()) {
            return;
        }
        sleep_millis(1000).await;
    }
}
