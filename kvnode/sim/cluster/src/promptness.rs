//! Checks that one slow node delays nobody: every request through a healthy node is decided within a bound.
//!
//! The check applies from a plan's `ExpectPrompt` step on. Such a plan keeps the ring stable, and harms one node at a
//! time. Each attempt is checked by itself, so a retry cannot hide a failure.

use std::cell::Cell;
use std::time::Duration;

use kvnode_api::types::{BatchResponse, Problem};
use kvsim_world::time::{self, Instant};

use crate::history::{self, RecordedWrite, WriteOutcome};
use crate::http::{SendFailure, SimRequest, SimResponse};
use crate::linearizable::nanos;
use crate::plan::NODE_NAMES;
use crate::run::{Rule, Sim};

/// The longest wait that the guarantee allows with fast links and disks.
const BOUND: Duration = Duration::from_secs(1);
/// A key is quiet if no other node has written it for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Two writes can collide if they are this close: a round trip and a sync, as the guarantee bounds them.
const COLLISION_WINDOW: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Promptness {
    /// The time since which each node must respond promptly; `None` while it need not.
    expected_since: [Cell<Option<Instant>>; NODE_NAMES.len()],
    pub(crate) longest_wait: Cell<Duration>,
}

impl Promptness {
    pub(crate) fn expect_all(&self) {
        self.expected_since.iter().for_each(|since| since.set(since.get().or(Some(time::now()))));
    }

    pub(crate) fn excuse(&self, node: usize) {
        self.expected_since[node].set(None);
    }
}

/// Checks a request attempt that has just ended against the latency bound.
pub(crate) fn check(
    sim: &Sim,
    node: usize,
    request: &SimRequest,
    began: Instant,
    result: &Result<SimResponse, SendFailure>,
) {
    let line = &request.line;
    let promptness = &sim.promptness;
    let took = began.elapsed();
    let is_batch = line.ends_with("/v1/batch");
    let is_covered = (is_batch || line.contains("/v1/kv")) && !line.contains("consistency=all");
    if !is_covered || promptness.expected_since.get(node).and_then(Cell::get).is_none_or(|since| since > began) {
        return;
    }
    sim.count("requests with a bounded wait", 1);
    sim.count("requests with a bounded wait of over 250 ms", (took > BOUND / 4).into());
    promptness.longest_wait.set(promptness.longest_wait.get().max(took));
    let is_decided = result.as_ref().is_ok_and(|response| match response.status {
        200 if is_batch => {
            response.json::<BatchResponse>().is_some_and(|batch| batch.results.iter().all(|it| it.status < 300))
        }
        409 | 422 | 504 => request.may_be_forgotten(sim),
        _ => response.is_decided(),
    });
    if !is_decided || took > BOUND {
        if is_first_collision(sim, node, request, took) {
            return sim.count("first collisions beside a silent node", 1);
        }
        let result = result.as_ref().map(|it| (it.status, it.json::<Problem>().map(|it| (it.kind, it.detail))));
        let at = time::age().as_secs_f64();
        sim.fail(
            Rule::Prompt,
            format!("{request} through {} ends at {at:.3}, after {took:.0?}, as {result:?}", NODE_NAMES[node]),
        );
    }
}

/// Whether a request has a plain write that met one through another node, on a key that had been quiet.
fn is_first_collision(sim: &Sim, node: usize, request: &SimRequest, took: Duration) -> bool {
    let began = history::now() - nanos(took);
    let history = sim.history.borrow();
    let plain_writes = || history.writes.iter().filter(|write| write.plain_through.is_some());
    let mut own_writes = plain_writes().filter(|write| write.plain_through == Some(node) && write.from == began);

    let has_met_first_rival = |own: &RecordedWrite| {
        let rivals = || plain_writes().filter(|write| write.key == own.key && write.plain_through != Some(node));
        // A rival that finished just before may not have reached this node yet.
        let (quiet_from, quiet_to) = (began.saturating_sub(nanos(QUIET_PERIOD)), began - nanos(COLLISION_WINDOW));
        let is_recent = |rival: &RecordedWrite| {
            rival.verdict == WriteOutcome::Applied && rival.from >= quiet_from && rival.to < quiet_to
        };
        let is_concurrent = |rival: &RecordedWrite| {
            let is_running = rival.verdict == WriteOutcome::Unknown && rival.to == rival.from;
            rival.from <= began + nanos(COLLISION_WINDOW) && (is_running || rival.to >= quiet_to)
        };
        rivals().any(is_concurrent) && !rivals().any(is_recent)
    };
    request.is_plain() && !request.line.starts_with("GET") && own_writes.any(has_met_first_rival)
}
