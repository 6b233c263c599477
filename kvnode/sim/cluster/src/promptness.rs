//! Checks that one slow node delays nobody: every request through a healthy node is decided within a bound.
//!
//! The check applies from a plan's `ExpectPrompt` step on. Such a plan keeps the ring stable, and harms one node at a
//! time. Each attempt is checked by itself, so a retry cannot hide a failure.

use std::cell::Cell;
use std::time::Duration;

use kvnode_api::types::{BatchResponse, Problem};
use kvsim_world::time::{self, Instant};

use crate::http::{SendFailure, SimRequest, SimResponse};
use crate::plan::NODE_NAMES;
use crate::run::{Rule, Sim};

/// The longest wait that the guarantee allows with fast links and disks.
const BOUND: Duration = Duration::from_secs(1);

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
        let result = result.as_ref().map(|it| (it.status, it.json::<Problem>().map(|it| (it.kind, it.detail))));
        let at = time::age().as_secs_f64();
        sim.fail(
            Rule::Prompt,
            format!("{request} through {} ends at {at:.3}, after {took:.0?}, as {result:?}", NODE_NAMES[node]),
        );
    }
}
