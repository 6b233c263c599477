//! The methods of [`Storage`] that find and remove garbage, one page of a partition at a time.
//!
//! The calling thread selects the rows, which also brings them into the cache. The committer checks each one again,
//! because it may have changed since. Corrupt rows are left to the scrub. All methods that read block on disk I/O.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::record::{Content, Version};
use protocol::register::acceptor::Acceptor;
use protocol::register::gc_horizon::GcHorizon;
use protocol::register::retries::VOTE_RETENTION_SECONDS;
use protocol::stamp::Stamp;

use super::Storage;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteError;
use crate::storage::commit::batch::VoteCutoff;
use crate::storage::commit::mutation::Mutation;
use crate::storage::format::{chunk, keyspace, proposal, record};

/// A page ends once the names of its selected rows take this much, which bounds the batch that removes them.
const MAX_SELECTED_BYTES: usize = 256 << 10;

/// The kind of garbage that a sweep handles.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sweep {
    /// Replaces the values that expired by this wall time with tombstones.
    ExpiredValues { expired_by: u64 },
    /// Removes the tombstones below a horizon that is in force, with their votes.
    Tombstones(GcHorizon),
    /// Removes the votes of keys without a record, as refused writes leave them.
    OrphanedVotes(GcHorizon),
    /// Only lists the keys whose votes need a Paxos round before GC; see [`Acceptor::needs_settling`].
    UnsettledVotes { epoch: EpochNumber, now: u64 },
}

/// A key that a sweep selected.
pub(crate) struct SweptKey {
    pub(crate) key: Key,
    /// The stamp of its record; zero if it has none.
    pub(crate) stamp: Stamp,
}

/// The result of sweeping one page.
#[derive(Default)]
pub(crate) struct SweptPage {
    /// The last key scanned, if more may follow.
    pub(crate) last: Option<Key>,
    pub(crate) scanned: usize,
    pub(crate) selected: Vec<SweptKey>,
    /// The stored size of the selected rows.
    pub(crate) bytes: u64,
    /// Rows of the kind that the sweep looks for, whose time has not come.
    pub(crate) postponed: u64,
    /// Rows that were skipped because they are corrupt.
    pub(crate) corrupt: u64,
}

impl SweptPage {
    fn expiry_mutation(&self, partition: PartitionId, ended_by: u64) -> Mutation {
        let rows = self.selected.iter().map(|swept| keyspace::record_row(partition, &swept.key)).collect();
        Mutation::ReclaimExpired { rows, ended_by }
    }

    fn gc_mutation(&self, partition: PartitionId, votes_before: VoteCutoff) -> Mutation {
        let tombstones =
            self.selected.iter().map(|swept| (keyspace::record_row(partition, &swept.key), swept.stamp)).collect();
        Mutation::DropTombstones { tombstones, votes_before }
    }
}

/// Returns what the removal of a record adds to a batch: the names of its row and of its value's chunk rows.
fn removal_bytes(row: &[u8], head: &record::RecordHead) -> usize {
    let chunk_rows = chunk::rows(row, head.version.stamp, head.chunked_bytes);
    row.len() + chunk_rows.map(|chunk| chunk.len()).sum::<usize>()
}

/// The verdict on a row of the kind that a sweep looks for.
struct Candidate {
    stamp: Stamp,
    is_due: bool,
}

impl Storage {
    /// Begins a run of tombstone GC. It must precede the first request under the epoch that announces the horizon.
    pub(crate) fn begin_gc_run(&self, horizon: u64, epoch: EpochNumber) {
        self.shared().gc_run.begin(horizon, epoch, self.shared().counters.read().records);
    }

    /// Whether this process began the run for this horizon, and has not ended it.
    pub(crate) fn has_gc_run(&self, horizon: u64) -> bool {
        self.shared().gc_run.of_horizon(horizon).is_some()
    }

    pub(crate) fn end_gc_run(&self, horizon: u64) {
        self.shared().gc_run.end(horizon);
    }

    /// Returns that count of the statistics, without measuring the size of the store.
    pub(crate) fn committed_operations(&self) -> u64 {
        self.shared().counters.committed_operations.load(Ordering::Relaxed)
    }

    /// Estimates the number of keys that have votes and no record.
    pub(crate) fn orphaned_votes(&self) -> u64 {
        self.shared().counters.orphaned_votes.load(Ordering::Relaxed).try_into().unwrap_or(0)
    }

    /// Replaces that estimate by the count of a sweep.
    pub(crate) fn set_orphaned_votes(&self, count: u64) {
        self.shared().counters.orphaned_votes.store(count.cast_signed(), Ordering::Relaxed);
    }

    /// Returns a key's votes, durable or not; `None` if they are unreadable.
    pub(crate) fn votes_of(&self, partition: PartitionId, key: &Key) -> Option<Acceptor> {
        let row = keyspace::proposal_row(&keyspace::record_row(partition, key));
        match self.shared().visible_record(&row).ok()?.map(|record| record.content) {
            None => Some(Acceptor::NEW),
            Some(Content::Value(value)) => proposal::decode(value.bytes),
            // Votes are always stored as a value, so this row is corrupt.
            Some(Content::Tombstone) => None,
        }
    }

    /// Sweeps up to `limit` rows from the key `start`, and calls `done` once the change is durable.
    pub(crate) fn sweep(
        &self,
        sweep: Sweep,
        partition: PartitionId,
        start: &[u8],
        limit: usize,
        done: impl FnOnce(Result<SweptPage, WriteError>) + Send + 'static,
    ) {
        let records = keyspace::record_range(partition, start, &[]);
        let range = match sweep {
            Sweep::ExpiredValues { .. } | Sweep::Tombstones(_) => records,
            Sweep::OrphanedVotes(_) | Sweep::UnsettledVotes { .. } => keyspace::proposal_range(records),
        };
        let page = self.select_rows(&range, limit, |key, head| self.examine(sweep, partition, key, head));
        match sweep {
            Sweep::ExpiredValues { expired_by } => {
                self.commit_page(page, |page| page.expiry_mutation(partition, expired_by), done);
            }
            Sweep::Tombstones(horizon) | Sweep::OrphanedVotes(horizon) => {
                self.commit_page(page, |page| page.gc_mutation(partition, self.vote_cutoff(horizon)), done);
            }
            // This sweep changes nothing. It only finds the keys whose conditional writes the caller must settle.
            Sweep::UnsettledVotes { .. } => done(page),
        }
    }

    /// Only votes from before the run may go: every replica has settled the proposals that those votes outbid.
    fn vote_cutoff(&self, horizon: GcHorizon) -> VoteCutoff {
        VoteCutoff {
            epoch: self.shared().gc_run.of_horizon(horizon.in_force).map_or(EpochNumber(0), |run| run.epoch),
            micros: horizon.in_force.saturating_sub(u64::from(VOTE_RETENTION_SECONDS) * 1_000_000),
        }
    }

    /// Whether a conditional write on top of an expired value may be half finished, so that the value must stay.
    fn must_keep_expired(&self, partition: PartitionId, key: &Key, stamp: Stamp) -> bool {
        let may_be_unsettled = self.votes_of(partition, key).is_none_or(|votes| votes.is_unsettled(stamp));
        // Only tests turn the safeguard off.
        may_be_unsettled && Safeguard::UnsettledValuesStay.is_on()
    }

    /// Decides whether a row is due for a sweep; `None` if it is not of the kind that the sweep looks for.
    /// `head` is the version of the scanned row, which means nothing if that is a row of votes.
    fn examine(&self, sweep: Sweep, partition: PartitionId, key: &Key, head: Version) -> Option<Candidate> {
        let row = || keyspace::record_row(partition, key);
        let may_drop_votes = |stamp, horizon| self.may_drop_votes(partition, key, stamp, horizon);

        match sweep {
            Sweep::ExpiredValues { .. } if head.expires_at.is_none() => None,
            Sweep::ExpiredValues { expired_by } => {
                let is_due = head.ended_by(expired_by) && !self.must_keep_expired(partition, key, head.stamp);
                Some(Candidate { stamp: head.stamp, is_due })
            }
            Sweep::Tombstones(_) if head.is_value => None,
            Sweep::Tombstones(horizon) => {
                let gc_run = self.shared().gc_run.of_horizon(horizon.in_force);
                let predates_gc_run = gc_run.is_some_and(|run| run.covers(&row()));
                let is_due = horizon.may_collect(head, predates_gc_run) && may_drop_votes(head.stamp, horizon);
                Some(Candidate { stamp: head.stamp, is_due })
            }
            Sweep::OrphanedVotes(horizon) => {
                let is_orphaned = self.shared().visible_version(&row()).ok()? == Version::NONE;
                is_orphaned.then(|| Candidate { stamp: Stamp::ZERO, is_due: may_drop_votes(Stamp::ZERO, horizon) })
            }
            Sweep::UnsettledVotes { epoch, now } => {
                let votes = self.votes_of(partition, key)?;
                let record = self.shared().visible_version(&row()).ok()?;
                votes.needs_settling(record, epoch, now).then_some(Candidate { stamp: record.stamp, is_due: true })
            }
        }
    }

    /// Whether a key has no Paxos votes, or only ones that may be removed with its record of this `stamp`. Unreadable
    /// votes are kept.
    fn may_drop_votes(&self, partition: PartitionId, key: &Key, stamp: Stamp, horizon: GcHorizon) -> bool {
        let VoteCutoff { epoch, micros } = self.vote_cutoff(horizon);
        let Some(votes) = self.votes_of(partition, key) else { return false };
        votes == Acceptor::NEW || votes.may_be_forgotten_with(stamp, epoch, micros)
    }

    /// Scans up to `limit` rows of a range, and selects those that `examine` finds due. The page ends early if the
    /// batch that removes them, which holds only the names of their rows and chunks, would grow too large.
    fn select_rows(
        &self,
        (start, end): &keyspace::RowRange,
        limit: usize,
        examine: impl Fn(&Key, Version) -> Option<Candidate>,
    ) -> Result<SweptPage, WriteError> {
        // The scan ends before the lookups begin, because it may hold a lock that they need.
        let rows: Result<Vec<(Bytes, Bytes)>, _> = self.shared().store.scan(start, end).take(limit).collect();

        let mut page = SweptPage::default();
        let mut removal_batch_bytes = 0;
        for (row, stored) in rows.map_err(|error| self.scan_error(error))? {
            page.scanned += 1;
            let Some(key) = keyspace::key_of_row(&row) else {
                page.corrupt += 1;
                continue;
            };
            match record::decode(&row, &stored) {
                Ok(head) => match examine(&key, head.version) {
                    Some(Candidate { stamp, is_due: true }) => {
                        removal_batch_bytes += removal_bytes(&row, &head);
                        page.bytes += (row.len() + stored.len() + head.chunked_bytes) as u64;
                        page.selected.push(SweptKey { key: key.detached(), stamp });
                    }
                    Some(Candidate { is_due: false, .. }) => page.postponed += 1,
                    None => {}
                },
                Err(_) => page.corrupt += 1,
            }

            page.last = Some(key);
            if removal_batch_bytes >= MAX_SELECTED_BYTES {
                return Ok(page);
            }
        }

        if page.scanned < limit {
            page.last = None;
        }
        Ok(page)
    }

    /// Commits the mutation for the selected rows, then passes the page to `done`. An error or an empty selection goes
    /// to `done` at once.
    fn commit_page(
        &self,
        page: Result<SweptPage, WriteError>,
        to_mutation: impl FnOnce(&SweptPage) -> Mutation,
        done: impl FnOnce(Result<SweptPage, WriteError>) + Send + 'static,
    ) {
        match page {
            Ok(page) if !page.selected.is_empty() => {
                let mutation = to_mutation(&page);
                let done = move |outcome: Result<(), WriteError>| done(outcome.map(|()| page));
                self.submit(mutation, Some(Box::new(done)));
            }
            unchanged => done(unchanged),
        }
    }

    /// Scans `limit` records from `start` and removes the tombstones that the predicate allows, unless they have newer
    /// votes. Once that is durable, `done` receives the last key if more may follow. Blocks on disk I/O.
    #[cfg(test)]
    pub(crate) fn drop_tombstones(
        &self,
        partition: PartitionId,
        start: &[u8],
        limit: usize,
        votes_before: VoteCutoff,
        is_collectable: impl Fn(&Key, Version) -> bool,
        done: impl FnOnce(Result<Option<Key>, WriteError>) + Send + 'static,
    ) {
        let examine =
            |key: &Key, head: Version| Some(Candidate { stamp: head.stamp, is_due: is_collectable(key, head) });
        let page = self.select_rows(&keyspace::record_range(partition, start, &[]), limit, examine);
        self.commit_page(
            page,
            |page| page.gc_mutation(partition, votes_before),
            move |page| done(page.map(|page| page.last)),
        );
    }
}
