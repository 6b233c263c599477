//! Decides which notices of one watcher carry a cursor.
//!
//! The cursor of a prefix has a position for each node. In a large cluster it is longer than most events, so it is sent
//! at a bounded rate. A client that resumes from an earlier cursor only gets a few events twice.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::watch::WatchCursor;

/// A cursor with at most this many positions goes with every event.
const MAX_UNPACED_POSITIONS: usize = 6;
/// Limits the cursors of one watcher to about 1.5 kB per second.
const PAUSE_PER_POSITION: Duration = Duration::from_millis(10);
/// Reached with 300 nodes. It is shorter than the heartbeat interval.
const MAX_PAUSE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct CursorPacer {
    /// The end of the pause after the last cursor.
    paused_until: Option<Instant>,
    withheld: Option<Arc<WatchCursor>>,
}

impl CursorPacer {
    /// Returns the cursor if it should be sent now, and withholds it otherwise.
    pub(super) fn admit(&mut self, cursor: Arc<WatchCursor>, now: Instant) -> Option<Arc<WatchCursor>> {
        let is_long = cursor.positions.len() > MAX_UNPACED_POSITIONS;
        if is_long && self.paused_until.is_some_and(|until| now < until) {
            self.withheld = Some(cursor);
            return None;
        }

        let pause = PAUSE_PER_POSITION * u32::try_from(cursor.positions.len()).unwrap_or(u32::MAX);
        self.paused_until = is_long.then(|| now + pause.min(MAX_PAUSE));
        self.withheld = None;
        Some(cursor)
    }

    /// Returns when the withheld cursor may be sent; `None` if there is none.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if self.withheld.is_some() { self.paused_until } else { None }
    }

    /// Returns the withheld cursor, for the end of the stream.
    pub(super) fn flush(&mut self) -> Option<Arc<WatchCursor>> {
        self.withheld.take()
    }
}

#[cfg(test)]
mod tests {
    use protocol::watch::FeedPosition;

    use super::*;
    use crate::runtime::clock;

    #[test]
    fn large_clusters_send_the_same_number_of_positions_per_second() {
        for (nodes, expected) in [(6, 3000), (30, 10), (300, 1)] {
            let positions = vec![FeedPosition { process: 1, number: 1 }; nodes];
            let cursor = Arc::new(WatchCursor { positions, ..WatchCursor::NOWHERE });
            let (mut pacer, began) = (CursorPacer::default(), clock::monotonic_now());
            let events = (0..3000).map(|millis| began + Duration::from_millis(millis));
            assert_eq!(events.filter_map(|now| pacer.admit(Arc::clone(&cursor), now)).count(), expected);
            assert_eq!(pacer.due_at(), (nodes > 6).then(|| began + Duration::from_secs(3)));
            assert_eq!((pacer.flush().is_some(), pacer.flush()), (nodes > 6, None));
        }
    }
}
