//! Runs the clients of a pause drill, which use only the nodes that are not paused.
//!
//! The load itself is in `load::stalls`, which `make bench-peers` uses too.

use std::cell::RefCell;
use std::time::Duration;

use load::stalls::{CounterCheck, StallLoad, TimedRequest, summarize};

use super::{DrillWorkload, KEY_PREFIX, LoadFailure, RequestSample};
use crate::drill::pause::PauseReport;

pub(in crate::drill::runner) struct PauseSamples {
    /// Each request with its completion time, relative to the start of the load.
    requests: Vec<(Duration, TimedRequest)>,
    counters: CounterCheck,
}

impl PauseSamples {
    pub(in crate::drill::runner) fn report_since(&self, paused_at: Duration) -> PauseReport {
        let requests = self.requests.iter().filter(|(at, _)| *at >= paused_at);
        PauseReport::new(summarize(requests.map(|(_, request)| request)), self.counters)
    }
}

impl DrillWorkload {
    /// Runs the clients until they are stopped. At least one node must be unaffected by the fault.
    pub(in crate::drill::runner) async fn run_for_pause(&self, clients: usize) -> PauseSamples {
        let unpaused = self.targets.iter().zip(&self.is_target_faulted).filter(|(_, is_paused)| !**is_paused);
        let targets: Vec<_> = unpaused.map(|(target, _)| target.clone()).collect();
        let requests = RefCell::new(Vec::new());
        let record = |request: TimedRequest| {
            let at = self.elapsed();
            let failure = request.failure.map(LoadFailure::name);
            let used_faulted_node = false;
            self.samples.borrow_mut().push(RequestSample { at, took: request.took, hit: used_faulted_node, failure });
            requests.borrow_mut().push((at, request));
        };
        let is_stopped = || self.stopped.get();
        let load =
            StallLoad { targets: &targets, clients, prefix: KEY_PREFIX, is_stopped: &is_stopped, record: &record };
        let counters = load.run().await;
        PauseSamples { requests: requests.take(), counters }
    }
}
