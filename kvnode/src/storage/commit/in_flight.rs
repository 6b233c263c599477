//! Tracks submitted writes that are not yet durable, and the readers waiting for them.
//!
//! The committer applies a batch before syncing it, so the engine can show records that a power cut would undo. After
//! reading the engine, a reader checks this table. If the stamp is in flight, the reader is called back after the sync
//! that covers it. Otherwise the stamp is durable. The table holds no values.

use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};
use parking_lot::{Mutex, MutexGuard};
use protocol::record::Version;
use protocol::stamp::Stamp;
use smallvec::SmallVec;

/// Enough shards to keep lock contention low on a large machine.
const SHARDS: usize = 32;

/// Called once, when the stamp is durable or its write has failed.
pub(in crate::storage) type Waiter = Box<dyn FnOnce(Result<(), Arc<str>>) + Send>;

/// The table of in-flight writes. The committer's queue bounds its size.
pub(in crate::storage) struct InFlightWrites {
    shards: [Mutex<HashTable<InFlightRow>>; SHARDS],
    hasher: DefaultHashBuilder,
}

struct InFlightRow {
    row: Bytes,
    /// One per submission; a stamp may occur twice. Nearly always just one.
    versions: SmallVec<[Version; 1]>,
    waiters: Vec<(Stamp, Waiter)>,
}

impl InFlightRow {
    fn has(&self, stamp: Stamp) -> bool {
        self.versions.iter().any(|version| version.stamp == stamp)
    }
}

/// Why a submission leaves the table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SubmissionEnd {
    Finished,
    Withdrawn,
}

impl InFlightWrites {
    pub(in crate::storage) fn new() -> Self {
        Self { shards: Default::default(), hasher: DefaultHashBuilder::default() }
    }

    /// A row's shard and hash. The shard comes from bits of the hash that the table does not use.
    fn shard(&self, row: &[u8]) -> (MutexGuard<'_, HashTable<InFlightRow>>, u64) {
        let hash = self.hasher.hash_one(row);
        (self.shards[(hash >> 32) as usize % SHARDS].lock(), hash)
    }

    /// Records a submitted write as in flight.
    pub(in crate::storage) fn submit(&self, row: &Bytes, version: Version) {
        let (mut shard, hash) = self.shard(row);
        let entry = shard.entry(hash, |entry| entry.row == row, |entry| self.hasher.hash_one(&entry.row[..]));
        let empty = || InFlightRow { row: row.clone(), versions: SmallVec::new(), waiters: Vec::new() };
        entry.or_insert_with(empty).get_mut().versions.push(version);
    }

    /// The highest version in flight for a row; [`Version::NONE`] if there is none.
    pub(in crate::storage) fn highest(&self, row: &[u8]) -> Version {
        let (shard, hash) = self.shard(row);
        let versions = shard.find(hash, |entry| entry.row == row).map(|entry| entry.versions.iter().copied());
        versions.and_then(|versions| versions.max_by_key(|version| version.stamp)).unwrap_or(Version::NONE)
    }

    /// Calls the waiter when the write of this stamp ends. A stamp that is no longer in flight counts as durable, so
    /// its waiter is called at once.
    pub(in crate::storage) fn call_when_durable(&self, row: &[u8], stamp: Stamp, waiter: Waiter) {
        if let Err(waiter) = self.wait_for(row, stamp, waiter) {
            waiter(Ok(()));
        }
    }

    /// Registers the waiter if this stamp is in flight, and otherwise returns it.
    fn wait_for(&self, row: &[u8], stamp: Stamp, waiter: Waiter) -> Result<(), Waiter> {
        let (mut shard, hash) = self.shard(row);
        match shard.find_mut(hash, |entry| entry.row == row) {
            Some(entry) if entry.has(stamp) => {
                entry.waiters.push((stamp, waiter));
                Ok(())
            }
            _ => Err(waiter),
        }
    }

    /// Whether this stamp is in flight.
    pub(in crate::storage) fn contains(&self, row: &[u8], stamp: Stamp) -> bool {
        let (shard, hash) = self.shard(row);
        shard.find(hash, |entry| entry.row == row).is_some_and(|entry| entry.has(stamp))
    }

    /// Removes a submission whose batch has completed, and moves the waiters for its stamp to `woken`.
    pub(in crate::storage) fn finish(&self, row: &[u8], stamp: Stamp, woken: &mut Vec<Waiter>) {
        self.remove_submission(row, stamp, SubmissionEnd::Finished, woken);
    }

    /// Removes a submission that never reached a batch. Any waiters saw an earlier submission of the same stamp, so
    /// they are woken only if none remains.
    pub(in crate::storage) fn withdraw(&self, row: &[u8], stamp: Stamp, woken: &mut Vec<Waiter>) {
        self.remove_submission(row, stamp, SubmissionEnd::Withdrawn, woken);
    }

    /// Removes one submitted write from the table, and moves the readers that waited for its stamp to `woken`.
    fn remove_submission(&self, row: &[u8], stamp: Stamp, end: SubmissionEnd, woken: &mut Vec<Waiter>) {
        let (mut shard, hash) = self.shard(row);
        let Ok(mut found) = shard.find_entry(hash, |entry| entry.row == row) else { return };
        let entry = found.get_mut();
        if let Some(at) = entry.versions.iter().position(|version| version.stamp == stamp) {
            entry.versions.swap_remove(at);
        }

        // A stamp can be submitted twice. A withdrawn submission made nothing durable, so readers keep waiting for the
        // other one.
        if end == SubmissionEnd::Withdrawn && entry.has(stamp) {
            return;
        }
        woken.extend(entry.waiters.extract_if(.., |(waits_for, _)| *waits_for == stamp).map(|(_, waiter)| waiter));
        if entry.versions.is_empty() {
            found.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    fn version(time: u64) -> Version {
        Version { stamp: Stamp { time, writer: 1, rmw: 0 }, is_value: true, expires_at: None }
    }

    #[test]
    fn waiter_wakes_only_for_its_stamp() {
        let table = InFlightWrites::new();
        let row = Bytes::from_static(b"row");
        table.submit(&row, version(1));
        table.submit(&row, version(2));
        assert_eq!(table.highest(&row), version(2));
        let called = Arc::new(AtomicU32::new(0));
        let waiter = |called: &Arc<AtomicU32>| {
            let called = Arc::clone(called);
            Box::new(move |_| {
                called.fetch_add(1, Ordering::Relaxed);
            })
        };
        assert!(table.wait_for(&row, version(2).stamp, waiter(&called)).is_ok());
        assert!(table.wait_for(&row, version(3).stamp, waiter(&called)).is_err());
        let mut woken = Vec::new();
        table.finish(&row, version(1).stamp, &mut woken);
        table.submit(&row, version(2));
        table.withdraw(&row, version(2).stamp, &mut woken);
        assert!(woken.is_empty() && !table.contains(&row, version(1).stamp));
        table.finish(&row, version(2).stamp, &mut woken);
        assert_eq!(woken.len(), 1);
        woken.into_iter().for_each(|waiter| waiter(Ok(())));
        assert_eq!(called.load(Ordering::Relaxed), 1);
        assert_eq!(table.highest(&row), Version::NONE);
        assert!(table.shards.iter().all(|shard| shard.lock().is_empty()));
    }
}
