//! Measures for how long background work has made no progress, from samples of its counters.
//!
//! The work itself keeps no timestamps. Samples are taken whenever this node makes a report, so at least once in each
//! round of `health`.

use std::collections::BTreeMap;
use std::time::Instant;

use protocol::id::{EpochNumber, NodeId};

/// The last samples, and when each last showed progress.
#[derive(Default)]
pub(super) struct StallTimers {
    transfer: Option<TransferTimer>,
    /// This node's epoch, and since when it has known of a later one.
    lag: Option<(EpochNumber, Instant)>,
    /// The size of the hint backlog for each connected peer, and when it last shrank.
    backlogs: BTreeMap<NodeId, (u64, Instant)>,
}

/// A sample of a rebuild, or of the moves to this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TransferSample {
    /// The epoch that started the transfer.
    pub(super) task: EpochNumber,
    /// The number of partitions left to transfer.
    pub(super) pending: usize,
    /// Pages copied by this process.
    pub(super) pages: u64,
}

struct TransferTimer {
    first: TransferSample,
    started_at: Instant,
    last: TransferSample,
    progressed_at: Instant,
}

impl StallTimers {
    /// Returns the seconds since the last progress and, once a partition has finished, the estimated seconds left.
    pub(super) fn transfer(&mut self, sample: TransferSample, now: Instant) -> (u64, Option<u64>) {
        let is_other_transfer = self.transfer.as_ref().is_some_and(|timer| timer.first.task != sample.task);
        if is_other_transfer {
            self.transfer = None;
        }
        let new_timer = TransferTimer { first: sample, started_at: now, last: sample, progressed_at: now };
        let timer = self.transfer.get_or_insert(new_timer);
        if timer.last != sample {
            timer.last = sample;
            timer.progressed_at = now;
        }

        // The estimate assumes that each pending partition takes as long as the finished ones did on average.
        let finished = timer.first.pending.saturating_sub(sample.pending);
        let elapsed_millis = now.saturating_duration_since(timer.started_at).as_millis();
        let remaining_millis = (elapsed_millis * sample.pending as u128).checked_div(finished as u128);
        let remaining_seconds = remaining_millis.and_then(|millis| u64::try_from(millis.div_ceil(1000)).ok());
        (seconds_between(timer.progressed_at, now), remaining_seconds)
    }

    /// Returns the seconds for which this node has stayed at `own` although a peer has a later epoch.
    pub(super) fn epoch_lag(&mut self, own: EpochNumber, is_behind: bool, now: Instant) -> u64 {
        if !is_behind {
            self.lag = None;
        } else if self.lag.is_none_or(|(epoch, _)| epoch != own) {
            self.lag = Some((own, now));
        }
        self.lag.map_or(0, |(_, since)| seconds_between(since, now))
    }

    /// Returns the seconds since each backlog last shrank. The timers of omitted peers are reset.
    pub(super) fn backlog_idle_seconds(&mut self, sizes: &[(NodeId, u64)], now: Instant) -> BTreeMap<NodeId, u64> {
        let previous = std::mem::take(&mut self.backlogs);
        let mut idle_seconds = BTreeMap::new();
        for &(target, size) in sizes {
            let shrank_at = match previous.get(&target) {
                Some(&(size_before, shrank_at)) if size >= size_before => shrank_at,
                _ => now,
            };
            self.backlogs.insert(target, (size, shrank_at));
            idle_seconds.insert(target, seconds_between(shrank_at, now));
        }
        idle_seconds
    }
}

fn seconds_between(since: Instant, now: Instant) -> u64 {
    now.saturating_duration_since(since).as_secs()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runtime::clock;

    #[test]
    fn idle_time_counts_from_the_last_progress() {
        let (mut timers, start) = (StallTimers::default(), clock::monotonic_now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut transfer = |seconds, task, pending, pages| {
            timers.transfer(TransferSample { task: EpochNumber(task), pending, pages }, at(seconds))
        };
        assert_eq!(transfer(0, 2, 100, 0), (0, None));
        assert_eq!(transfer(5, 2, 100, 7), (0, None), "pages are progress, but give no estimate");
        assert_eq!(transfer(10, 2, 80, 9), (0, Some(40)));
        assert_eq!(transfer(50, 2, 80, 9), (40, Some(200)));
        assert_eq!(transfer(60, 3, 80, 9), (0, None), "another task");

        let lags = [(0, 1, true), (9, 1, true), (10, 2, true), (12, 2, false), (20, 2, true)];
        assert_eq!(lags.map(|(now, own, behind)| timers.epoch_lag(EpochNumber(own), behind, at(now))), [0, 9, 0, 0, 0]);

        let peer = NodeId::from_bits(1);
        let sizes = [(0, 5), (4, 9), (6, 8), (9, 8)];
        assert_eq!(sizes.map(|(now, size)| timers.backlog_idle_seconds(&[(peer, size)], at(now))[&peer]), [0, 4, 0, 3]);
    }
}
