//! Visits the live keys of a range in the index of the whole store, for counts.
//!
//! It copies no key and reads no record. The lock is released between steps, so the result is not a snapshot.

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::id::PartitionId;

use super::CORRUPT;
use super::fill::exclusive_end;
use super::page::VISITS_PER_LOCK;
use crate::storage::Storage;

/// How far a visit of live keys has come.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VisitedKeys {
    All,
    /// The visit has reached its limit before this key.
    Before(Bytes),
    /// The index cannot serve the range, and the keys that were visited must be ignored.
    NotIndexed,
}

impl Storage {
    /// Calls `visit` with each key from `start` up to `end` that is live at the wall time `now`. It looks at no more than
    /// `max_entries` values, including the expired ones.
    pub(crate) fn visit_live_keys(
        &self,
        (start, end): (&[u8], &[u8]),
        now: u64,
        max_entries: usize,
        mut visit: impl FnMut(PartitionId, &[u8]),
    ) -> VisitedKeys {
        let shared = self.shared();
        let generation = shared.generation();
        let end = exclusive_end(end);
        let mut position = (start.to_vec(), PartitionId(0));
        let mut entries_left = max_entries;

        let outcome = 'steps: loop {
            let state = shared.index.state.lock();
            // If the clock was set back, some values that have left `values` are live again.
            let whole = state.whole.as_ref().filter(|whole| whole.is_complete && now >= whole.tables.dead_from);
            let Some(whole) = whole else { return VisitedKeys::NotIndexed };

            let mut cursor = whole.tables.values.seek((&position.0, position.1));
            for visits in 0.. {
                let Some(((key, partition), version)) = cursor.entry().filter(|((key, _), _)| *key < end) else {
                    break 'steps VisitedKeys::All;
                };
                if entries_left == 0 {
                    break 'steps VisitedKeys::Before(Bytes::copy_from_slice(key));
                }
                if visits == VISITS_PER_LOCK {
                    position = (key.to_vec(), partition);
                    break;
                }
                if version == CORRUPT {
                    return VisitedKeys::NotIndexed;
                }

                if version.is_live(now) {
                    visit(partition, key);
                }
                entries_left -= 1;
                cursor.advance();
            }
            MutexGuard::unlock_fair(state);
        };

        if shared.check_not_rolled_back(generation).is_ok() { outcome } else { VisitedKeys::NotIndexed }
    }
}
