//! Checks the daemon's health verdict against the ground truth, in both directions.
//!
//! No ring member may report HEALTHY if a fault lasted throughout the request. After the faults have ended, every
//! member must report HEALTHY again.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::join;
use kvnode_api::types::{Condition, ConditionKind, HealthDocument, Severity, Verdict};
use kvsim_world::disk;
use protocol::id::EpochNumber;
use rand::RngExt as _;

use crate::http::SimRequest;
use crate::plan::NODE_NAMES;
use crate::run::{Rule, Sim, sleep_millis};

/// The interval between samples of the ground truth.
const SAMPLE_MILLIS: u64 = 50;
/// The number of samples before the request. They span over a second, the interval at which a node reads its free
/// space.
const SAMPLES_BEFORE: usize = 25;
/// The number of samples during the request, which may wait a second for other nodes.
const SAMPLES_DURING: usize = 25;

/// Returns the current faults of the latest ring's members. Empty unless `observer` is a member and has that ring.
///
/// Each pause has its own number, because a node may run and respond between two samples that both find it paused.
fn member_faults(sim: &Sim, observer: usize) -> BTreeSet<(EpochNumber, &'static str, &'static str, u64)> {
    let stores = sim.stores.borrow();
    let Some(ring) = stores.ring().filter(|_| stores.has_latest_ring(NODE_NAMES[observer])) else {
        return BTreeSet::new();
    };
    let defect = |index: usize| {
        let member = ring.nodes().iter().find(|it| it.name.as_str() == NODE_NAMES[index])?;
        let node = sim.nodes.get(index);
        let kinds = [
            (!node.is_running(), "is down"),
            (node.host.is_paused(), "is paused"),
            (disk::fault(node.host).is_below_floor(), "has a full disk"),
            (node.has_deleted_files.get(), "has no files"),
            (ring.rebuild_of(member.id).is_some(), "is being rebuilt"),
            (stores.id_of(NODE_NAMES[index]) != Some(member.id), "has lost its store"),
        ];
        let pause = if node.host.is_paused() { node.host.pauses() } else { 0 };
        kinds.into_iter().find(|(holds, _)| *holds).map(|(_, text)| (ring.number(), NODE_NAMES[index], text, pause))
    };
    (0..sim.plan.hosts).filter_map(defect).collect()
}

pub(crate) async fn fetch_health(sim: &Sim, node: usize) -> Option<HealthDocument> {
    SimRequest::new("GET /v1/health").fetch(sim, node).await
}

/// Checks the health verdicts of random nodes until the faults end.
pub(crate) async fn monitor(sim: Rc<Sim>) {
    let mut random = sim.random(500);
    while !sim.is_ending.get() {
        sleep_millis(random.random_range(0..1000)).await;
        let node = random.random_range(0..sim.plan.hosts);
        let mut lasting = member_faults(&sim, node);
        if lasting.is_empty() {
            continue;
        }
        let mut sample = async |count| {
            for _ in 0..count {
                sleep_millis(SAMPLE_MILLIS).await;
                lasting = &lasting & &member_faults(&sim, node);
            }
        };
        sample(SAMPLES_BEFORE).await;
        let (health, ()) = join(fetch_health(&sim, node), sample(SAMPLES_DURING)).await;
        let still = member_faults(&sim, node);
        let (Some(health), Some((_, name, text, _))) = (health, lasting.intersection(&still).next()) else { continue };
        sim.count("health verdicts during a fault", 1);
        if health.verdict == Verdict::Healthy {
            sim.fail(Rule::Health, format!("{} says HEALTHY while {name} {text}", NODE_NAMES[node]));
        }
    }
}

/// Whether the plan has emptied a zone, so that replicas share another one until an operator uses it again.
fn has_unused_zone(sim: &Sim) -> bool {
    let stores = sim.stores.borrow();
    let Some(ring) = stores.ring() else { return false };
    let holders = || ring.nodes().iter().filter(|node| ring.partitions_of(node.id).next().is_some());
    ["a", "b", "c"].into_iter().any(|zone| holders().all(|node| node.zone.as_str() != zone))
}

fn warns_only_of_zones(health: &HealthDocument) -> bool {
    let is_expected = |it: &Condition| it.severity == Severity::Notice || it.kind == ConditionKind::SharedZone;
    health.verdict == Verdict::Degraded && health.conditions.iter().all(is_expected)
}

/// Fails unless the node reports HEALTHY, or warns only about a zone that really is unused.
pub(crate) async fn check_healthy(sim: &Sim, node: usize) -> Result<(), String> {
    match fetch_health(sim, node).await {
        Some(health) if health.verdict == Verdict::Healthy => Ok(()),
        Some(health) if warns_only_of_zones(&health) && has_unused_zone(sim) => Ok(()),
        other => Err(format!("all is well, and {} says {:?}", NODE_NAMES[node], other.map(|health| health.summary))),
    }
}

/// Fails the run unless every node of the first ring reports HEALTHY and is ready now.
pub(crate) async fn expect_healthy(sim: &Sim) {
    for node in 0..sim.plan.members {
        check_healthy(sim, node).await.err().into_iter().for_each(|text| sim.fail(Rule::Health, text));
    }
    expect_ready(sim, &vec![true; sim.plan.members]).await;
}

/// Fails the run unless exactly these nodes pass `/readyz` now.
pub(crate) async fn expect_ready(sim: &Sim, expected: &[bool]) {
    for (node, is_expected) in expected.iter().enumerate() {
        let probe = SimRequest::new("GET /readyz").send(sim, node).await.map(|it| (it.status, it.body));
        if matches!(probe, Ok((200, _))) != *is_expected {
            sim.fail(Rule::Health, format!("{expected:?} should be ready, but {} says {probe:?}", NODE_NAMES[node]));
        }
    }
}
