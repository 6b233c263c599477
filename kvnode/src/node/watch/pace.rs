//! Decides whether a node's change feed is polled again at once, or after a pause.
//!
//! An idle node is polled at once, so that watchers get each change without delay. A busy one is polled every few
//! milliseconds, so that its changes come in batches. Load is measured by a leaky bucket, in which unwatched changes
//! weigh more because polling for them gains nothing.

use std::time::Duration;

/// The pause between polls of a busy node.
const BUSY_POLL_PAUSE: Duration = Duration::from_millis(4);
/// The bucket cost of a change. A node is busy above 4000 watched or 1000 unwatched changes a second.
const WATCHED_CHANGE_COST: Duration = Duration::from_micros(250);
const UNWATCHED_CHANGE_COST: Duration = Duration::from_millis(1);

/// The recent load of one feed.
#[derive(Debug, Default)]
pub(super) struct PollPacer {
    /// When the leaky bucket that measures the feed's load will be empty.
    empty_at: Duration,
}

impl PollPacer {
    /// Returns the pause after a page of `changes`, of which `unwatched` have no watcher. `now` is a monotonic time.
    pub(super) fn pause_after(&mut self, changes: usize, unwatched: usize, now: Duration) -> Duration {
        let total_cost = |cost: Duration, count: usize| cost * u32::from(u16::try_from(count).unwrap_or(u16::MAX));
        let watched = changes.saturating_sub(unwatched);
        let page_cost = total_cost(WATCHED_CHANGE_COST, watched) + total_cost(UNWATCHED_CHANGE_COST, unwatched);

        // The bucket's level is the time that it needs to drain. Its low capacity lets one pause absorb any burst.
        let capacity = BUSY_POLL_PAUSE + BUSY_POLL_PAUSE / 2;
        let level_before = self.empty_at.saturating_sub(now);
        let level = (level_before + page_cost).min(capacity);
        self.empty_at = now + level;

        let is_busy = changes > 0 && level > BUSY_POLL_PAUSE;
        if is_busy { BUSY_POLL_PAUSE } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the polls and pauses in one second, with a change every `micros` microseconds.
    fn polls(micros: u64, is_watched: bool) -> (usize, usize) {
        let (mut pace, mut asked_at, mut changes, mut counts) = (PollPacer::default(), Duration::ZERO, 0, (0, 0));
        for now in (0..1_000_000 / micros).map(|number| Duration::from_micros(number * micros)) {
            changes += 1;
            if now >= asked_at {
                let pause = pace.pause_after(changes, if is_watched { 0 } else { changes }, now);
                (asked_at, changes, counts) =
                    (now + pause, 0, (counts.0 + 1, counts.1 + usize::from(!pause.is_zero())));
            }
        }
        counts
    }

    #[test]
    fn only_a_busy_feed_is_polled_with_pauses() {
        assert_eq!(polls(400, true), (2500, 0));
        assert_eq!(polls(2000, false), (500, 0));
        assert!(polls(50, true).0 < 300 && polls(400, false).0 < 300);
    }

    #[test]
    fn burst_of_changes_pauses_polling_once() {
        let mut pace = PollPacer::default();
        assert_eq!(pace.pause_after(2000, 0, Duration::ZERO), BUSY_POLL_PAUSE);
        assert_eq!(pace.pause_after(1, 0, BUSY_POLL_PAUSE), Duration::ZERO);
    }
}
