//! Checks health and readiness against what the clients saw, whatever the cause.
//!
//! If a node's reads or its writes have failed for 30 s, no member may report HEALTHY. If its reads have, while another
//! node serves writes, it must fail `/readyz`. If the writes of all have, none may say that writes continue.
//!
//! A wrong report counts only once a later request has failed too, because the node may have recovered since the last
//! one. That request proves nothing if a new fault has begun in between.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvnode_api::types::Verdict;
use kvsim_world::time::{self, Instant};
use rand::RngExt as _;

use crate::health::fetch_health;
use crate::http::{SendFailure, SimRequest, SimResponse};
use crate::plan::NODE_NAMES;
use crate::run::{Rule, Sim, sleep_millis};

/// The time within which health must follow.
const BOUND: Duration = Duration::from_secs(30);
/// After a longer time without requests, the node may have worked in between.
const MAX_GAP: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKind {
    Reads,
    Writes,
}

/// Requests of one kind through one node, all of which failed.
struct Streak {
    since: Instant,
    until: Instant,
    /// When one of them was last refused as `forgotten`.
    refused_at: Option<Instant>,
    /// A report that is wrong if a request which begins after this time fails too.
    doubted: Option<(Instant, String)>,
}

/// The results that the clients got from each node.
#[derive(Default)]
pub(crate) struct ClientResults {
    streaks: RefCell<BTreeMap<(usize, RequestKind), Streak>>,
    last_write: Cell<Option<Instant>>,
    faults: Cell<u64>,
}

impl ClientResults {
    /// Forgets the reports so far. The cluster may have been healthy for a moment before this fault.
    pub(crate) fn note_new_fault(&self) {
        self.faults.set(self.faults.get() + 1);
        self.streaks.borrow_mut().values_mut().for_each(|streak| streak.doubted = None);
    }
}

/// Records a request that has just ended. Only quorum operations on one key count.
pub(crate) fn record(
    sim: &Sim,
    node: usize,
    request: &SimRequest,
    began: Instant,
    result: &Result<SimResponse, SendFailure>,
) {
    let is_quorum = !["consistency=all", "consistency=one"].iter().any(|level| request.line.contains(level));
    if !request.line.contains(" /v1/kv/") || !is_quorum {
        return;
    }
    let kind = if request.line.starts_with("GET") { RequestKind::Reads } else { RequestKind::Writes };
    let now = time::now();
    let mut streaks = sim.client_results.streaks.borrow_mut();
    match result.as_ref().map(|response| response.status) {
        Ok(200..300 | 404) => {
            streaks.remove(&(node, kind));
            if kind == RequestKind::Writes {
                sim.client_results.last_write.set(Some(now));
            }
        }
        // A refused condition needs no write, and a late attempt can fail on a healthy cluster.
        Ok(..500) => {}
        Ok(504) if request.may_be_forgotten(sim) => {}
        _ => {
            // Only a node that reaches a quorum refuses a write as forgotten. So a refusal after a time without any
            // shows that an outage has ended, and health has its 30 s to report the refusals.
            let is_refusal = result.as_ref().is_ok_and(|response| response.body.contains("error:forgotten"));
            let is_recent = |at: Instant| now <= at + MAX_GAP;
            let ends_outage = |streak: &Streak| is_refusal && !streak.refused_at.is_some_and(is_recent);
            let earlier = streaks.remove(&(node, kind)).filter(|it| is_recent(it.until) && !ends_outage(it));

            let mut streak = earlier.unwrap_or(Streak { since: now, until: now, refused_at: None, doubted: None });
            streak.until = now;
            streak.refused_at = is_refusal.then_some(now).or(streak.refused_at);
            if let Some((_, text)) = streak.doubted.as_ref().filter(|(reported_at, _)| *reported_at <= began) {
                sim.fail(
                    Rule::Health,
                    format!("{kind:?} through {} have failed for 30 s, but {text}", NODE_NAMES[node]),
                );
            }
            streaks.insert((node, kind), streak);
        }
    }
}

/// Asks for reports while requests keep failing, until the faults end.
pub(crate) async fn monitor(sim: Rc<Sim>) {
    let mut random = sim.random(600);
    while !sim.is_ending.get() {
        sleep_millis(1000).await;
        for ((node, kind), since) in lasting_streaks(&sim) {
            let observer = random.random_range(0..sim.plan.hosts);
            let faults_before = sim.client_results.faults.get();
            let Some(text) = find_wrong_report(&sim, node, kind, observer).await else { continue };
            if sim.client_results.faults.get() != faults_before {
                continue;
            }
            let mut streaks = sim.client_results.streaks.borrow_mut();
            if let Some(streak) = streaks.get_mut(&(node, kind)).filter(|streak| streak.since == since) {
                streak.doubted.get_or_insert((time::now(), text));
            }
        }
    }
}

fn lasting_streaks(sim: &Sim) -> Vec<((usize, RequestKind), Instant)> {
    let streaks = sim.client_results.streaks.borrow();
    let is_lasting = |streak: &Streak| streak.until >= streak.since + BOUND && streak.until.elapsed() <= MAX_GAP;
    streaks.iter().filter(|(_, streak)| is_lasting(streak)).map(|(key, streak)| (*key, streak.since)).collect()
}

async fn find_wrong_report(sim: &Sim, node: usize, kind: RequestKind, observer: usize) -> Option<String> {
    let is_member = |index: usize| sim.stores.borrow().has_latest_ring(NODE_NAMES[index]);
    if !is_member(node) || !is_member(observer) {
        return None;
    }
    let health = fetch_health(sim, observer).await?;
    sim.count("health verdicts while requests keep failing", 1);
    if health.verdict == Verdict::Healthy {
        return Some(format!("{} says HEALTHY", NODE_NAMES[observer]));
    }
    let failing_writers = lasting_streaks(sim).iter().filter(|((_, kind), _)| *kind == RequestKind::Writes).count();
    if failing_writers == sim.plan.hosts && health.summary.contains("writes continue") {
        return Some(format!("{} says: {}", NODE_NAMES[observer], health.summary));
    }

    // Elsewhere the failures may be those of a few partitions, and the node may serve the others.
    let holds_all_keys = health.nodes.len() == health.replicas && health.transfers.is_empty();
    let others_serve = sim.client_results.last_write.get().is_some_and(|at| at.elapsed() <= MAX_GAP);
    if kind == RequestKind::Writes || !holds_all_keys || !others_serve {
        return None;
    }
    let probe = SimRequest::new("GET /readyz").send(sim, node).await.ok()?;
    sim.count("readiness probes while reads keep failing", 1);
    (probe.status == 200).then(|| "it passes /readyz".to_owned())
}
