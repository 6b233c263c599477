//! Builds one write batch. Each change is compared with the stored state and with earlier changes in the batch.
//!
//! The higher version wins (merge = max), so repeated and late writes have no effect. The chunks of a replaced value
//! are removed in the same batch. Counters and documents are changed on copies, which the committer publishes after the
//! sync, so a failed batch leaves memory unchanged. This module neither applies nor syncs the batch.

mod vote;

use std::time::Instant;

use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use protocol::id::{NodeId, PartitionId};
use protocol::record::{Content, Record, Value, Version};
use protocol::register::acceptor::Acceptor;
use protocol::register::{OfferVerdict, ReplicaRefusal, ReplicaReply};
use protocol::stamp::Stamp;

use super::hint::{HintLedger, HintLimits, TargetHints};
use super::mutation::{EncodedRecord, Mutation, Replies, RequestPart};
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteError;
use crate::storage::disk::disk_guard::BatchSpaceBudget;
use crate::storage::engine::{self, Batch, Store};
use crate::storage::format::chunk::{self, ChunkReadError};
use crate::storage::format::keyspace;
use crate::storage::integrity::tally::{HeadChange, NO_HEAD};
use crate::storage::integrity::totals::RecordTotals;
use crate::storage::read::digests::StampChange;
use crate::storage::read::summary::{self, HeadSummary};
pub(crate) use vote::VoteCutoff;
pub(in crate::storage) use vote::{DecidingVote, Vote, VoteRequest};

/// The result of adding a change to the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum MutationOutcome {
    /// The change, or one that supersedes it, is in the batch and will be durable after the sync.
    InBatch,
    /// Durable data already covers the change.
    Durable,
}

impl MutationOutcome {
    /// The outcome of two changes together.
    fn and(self, other: Self) -> Self {
        if self == Self::InBatch { self } else { other }
    }
}

/// The in-memory state changes to publish once the batch is durable.
#[derive(Default)]
pub(in crate::storage) struct BatchEffects {
    /// The record and tombstone totals after the batch.
    pub(in crate::storage) totals: RecordTotals,
    /// Hint counts that changed.
    pub(in crate::storage) targets: HintLedger,
    /// Documents put or removed.
    pub(in crate::storage) documents: Vec<(String, Option<Bytes>)>,
    /// Heads put, replaced or removed, each once.
    pub(in crate::storage) changes: Vec<HeadChange>,
    /// The stamp changes of all heads, in order.
    pub(in crate::storage) restamped: Vec<StampChange>,
    /// Number of dirty marks made so far by this process.
    pub(in crate::storage) marks: u64,
    /// Number of values written with a TTL.
    pub(in crate::storage) expiring: u64,
    /// Number of expired values replaced by tombstones.
    pub(in crate::storage) expired: u64,
    /// Number of tombstones collected.
    pub(in crate::storage) collected: u64,
    /// The change in the number of keys that have votes and no record.
    pub(in crate::storage) orphaned_votes: i64,
    /// Number of changes that hit a corrupt record.
    pub(in crate::storage) corrupt: u64,
    /// Number of changes refused at the hard floor of free disk space.
    pub(in crate::storage) refused: u64,
}

/// Builds one write batch.
pub(in crate::storage) struct BatchBuilder<'a> {
    store: &'a dyn Store,
    ledger: &'a HintLedger,
    limits: HintLimits,
    allowance: BatchSpaceBudget,
    now_micros: u64,
    now: Instant,
    /// The rows that this batch has changed so far; `None` for a removed row.
    changed_rows: HashMap<Bytes, Option<HeadSummary>>,
    /// Acceptor states as changed by this batch.
    acceptors: HashMap<Bytes, Acceptor>,
    /// Shared buffer for encoding vote heads.
    buffer: BytesMut,
    batch: Batch,
    effects: BatchEffects,
}

impl<'a> BatchBuilder<'a> {
    /// Creates an empty batch. `now_micros` is the wall time, for hint ages, and `now` decides which puts have
    /// expired. `marks` is the number of times that this process has marked a partition as dirty.
    pub(in crate::storage) fn new(
        store: &'a dyn Store,
        ledger: &'a HintLedger,
        limits: HintLimits,
        allowance: BatchSpaceBudget,
        now_micros: u64,
        now: Instant,
        marks: u64,
    ) -> Self {
        Self {
            store,
            ledger,
            limits,
            allowance,
            now_micros,
            now,
            changed_rows: HashMap::default(),
            acceptors: HashMap::default(),
            buffer: BytesMut::new(),
            batch: Batch::default(),
            effects: BatchEffects { marks, ..BatchEffects::default() },
        }
    }

    /// Preallocates for this many changes. Growing incrementally would hash every row twice more.
    pub(in crate::storage) fn reserve(&mut self, changes: usize) {
        self.changed_rows.reserve(changes);
        self.batch.reserve(changes + 1);
        self.effects.changes.reserve(changes);
        self.effects.restamped.reserve(changes);
    }

    /// Adds a mutation. An error leaves other mutations valid, but may leave a multi-write one partly added.
    pub(in crate::storage) fn add(&mut self, mutation: &Mutation) -> Result<MutationOutcome, WriteError> {
        let outcome = match mutation {
            Mutation::Write(write) => self.merge(write),
            Mutation::WriteMany(writes) => self.merge_all(writes),
            Mutation::Hint { target, partition, record } => self.add_hint(*target, *partition, record),
            Mutation::RemoveHints { target, delivered } => self.remove_hints(*target, delivered),
            Mutation::MarkDirty { target, partition } => Ok(self.mark_dirty(*target, *partition)),
            Mutation::ClearDirty { target, partition, marks } => Ok(self.clear_dirty(*target, *partition, *marks)),
            Mutation::Document { name, bytes } => self.set_document(name, bytes.as_ref()),
            Mutation::Vote(vote) => self.vote(vote).map(|(_, outcome)| outcome),
            Mutation::Requests { parts, replies, .. } => Ok(self.add_requests(parts, replies)),
            Mutation::RemoveRows { rows } => self.remove_rows(rows),
            Mutation::ReclaimExpired { rows, ended_by: expired_by } => self.reclaim_expired(rows, *expired_by),
            Mutation::DropTombstones { tombstones, votes_before } => self.drop_tombstones(tombstones, *votes_before),
            Mutation::SelfTest | Mutation::Barrier => Ok(MutationOutcome::InBatch),
        };
        if outcome == Err(WriteError::Damaged) {
            self.effects.corrupt += 1;
        }
        outcome
    }

    fn merge_all(&mut self, writes: &[EncodedRecord]) -> Result<MutationOutcome, WriteError> {
        let mut combined = MutationOutcome::Durable;
        for write in writes {
            combined = combined.and(self.merge(write)?);
        }
        Ok(combined)
    }

    /// Adds independent requests, and stores the reply to each in `replies`.
    fn add_requests(&mut self, parts: &[RequestPart], replies: &Replies) -> MutationOutcome {
        let mut combined = MutationOutcome::Durable;
        let mut part_replies = Vec::with_capacity(parts.len());
        for part in parts {
            let result = match part {
                RequestPart::Put { expires_at: Some(at), .. } if self.has_expired(*at) => {
                    Ok((ReplicaReply::Refused(ReplicaRefusal::Expired), MutationOutcome::Durable))
                }
                RequestPart::Put { record, is_offer: true, .. } => self.offer(record),
                RequestPart::Put { record, .. } | RequestPart::Write(record) => {
                    self.merge(record).map(|outcome| (ReplicaReply::Written, outcome))
                }
                RequestPart::Vote(vote) => self.vote(vote),
                RequestPart::Decide(vote) => self.decide(vote),
            };
            let outcome = match &result {
                Ok((_, outcome)) => *outcome,
                // A part that failed may have left a change in the batch.
                Err(_) => MutationOutcome::InBatch,
            };
            combined = combined.and(outcome);
            if matches!(result, Err(WriteError::Damaged)) {
                self.effects.corrupt += 1;
            }
            part_replies.push(result.map(|(reply, _)| reply));
        }
        *replies.lock() = part_replies;
        combined
    }

    fn has_expired(&self, expires_at: Instant) -> bool {
        self.now >= expires_at && Safeguard::LatePutsRefused.is_on()
    }

    /// Adds the changed hint counters to the batch, and returns it with the effects to publish once it is durable.
    pub(in crate::storage) fn finish(mut self) -> (Batch, BatchEffects) {
        for (target, hints) in &self.effects.targets {
            // `join` makes the batch atomic, so that a crash cannot separate the counters from their hints.
            self.batch.join();
            let row = keyspace::hint_counter_row(*target);
            if *hints == TargetHints::default() {
                self.batch.remove(row);
            } else {
                let stored = hints.encode(&row);
                self.batch.put(row, stored);
            }
        }

        // A row can change several times in a batch, so its final fingerprint is known only now.
        for change in &mut self.effects.changes {
            let final_head = self.changed_rows.get(&change.row).copied().flatten();
            change.after = final_head.map_or(NO_HEAD, |stored| stored.fingerprint);
        }
        (self.batch, self.effects)
    }

    /// Merges an offered record, and reports how it compares with the version that the key has as of this batch.
    fn offer(&mut self, write: &EncodedRecord) -> Result<(ReplicaReply, MutationOutcome), WriteError> {
        let before = self.stored(&write.row)?;
        let previous = before.map_or(Version::NONE, |stored| stored.version);
        let is_superseded = previous.stamp > write.version.stamp && Safeguard::OffersCompared.is_on();
        let verdict = if is_superseded { OfferVerdict::Superseded } else { OfferVerdict::Stored };
        Ok((ReplicaReply::Offered { verdict, previous }, self.merge_with(before, write)?))
    }

    /// Stores a record unless its row already has the same or a higher stamp.
    fn merge(&mut self, write: &EncodedRecord) -> Result<MutationOutcome, WriteError> {
        self.merge_with(self.stored(&write.row)?, write)
    }

    fn merge_with(
        &mut self,
        before: Option<HeadSummary>,
        write: &EncodedRecord,
    ) -> Result<MutationOutcome, WriteError> {
        let is_superseded = before.is_some_and(|stored| stored.version.stamp >= write.version.stamp);
        // An expired value is erased by a tombstone with the same stamp. If that happened too early, a write may ask to
        // put the value back.
        let restores_value =
            write.restores_erased && before.is_some_and(|stored| write.version.is_erased_in(stored.version));
        if is_superseded && !restores_value {
            let awaits_sync = self.changed_rows.contains_key(&write.row);
            return Ok(if awaits_sync { MutationOutcome::InBatch } else { MutationOutcome::Durable });
        }

        // Disk space is charged only now, so that a replica with a full disk can still confirm a record that it has.
        if write.version.is_value {
            self.spend(write.size())?;
        }
        if write.version.expires_at.is_some() {
            self.effects.expiring += 1;
        }
        self.replace(before, write);

        let is_conditional = write.version.stamp.rmw > 0;
        if is_conditional {
            // The Paxos proposal for this write no longer needs its own copy of the value.
            let is_new_key = before.is_none();
            self.settle(write, is_new_key)?;
        }
        Ok(MutationOutcome::InBatch)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), WriteError> {
        if !self.allowance.spend(bytes) {
            self.effects.refused += 1;
            return Err(WriteError::BelowFloor);
        }
        Ok(())
    }

    /// Stores a write that `target` has missed. If it does not fit, its whole partition is marked for repair instead.
    fn add_hint(
        &mut self,
        target: NodeId,
        partition: PartitionId,
        hint: &EncodedRecord,
    ) -> Result<MutationOutcome, WriteError> {
        let before = self.stored(&hint.row)?;
        if before.is_some_and(|stored| stored.version.stamp >= hint.version.stamp) {
            // The stored hint may still be unsynced, but no caller waits for a hint. If its batch fails, the committer
            // marks the partition for repair, which covers this write too.
            return Ok(MutationOutcome::Durable);
        }

        let fits_on_disk = self.allowance.takes_hints && self.allowance.spend(hint.size());
        if !fits_on_disk {
            return Ok(self.mark_dirty(target, partition));
        }

        let limits = self.limits;
        let now = self.now_micros;
        let size = hint.size() as u64;
        let counts = self.target(target);
        let mut new_counts = counts.clone();
        if let Some(replaced) = before {
            new_counts.subtract(replaced.size);
        }
        let is_already_over_limit = counts.would_exceed(limits, 0, now);
        if is_already_over_limit || new_counts.would_exceed(limits, size, now) {
            return Ok(self.mark_dirty(target, partition));
        }

        // Replacing a target's only hint would restart the age of its hints, so the old start time is kept.
        new_counts.add(size, now);
        if before.is_some() {
            new_counts.since_micros = counts.since_micros;
        }

        *counts = new_counts;
        self.replace(before, hint);
        Ok(MutationOutcome::InBatch)
    }

    /// Removes delivered hints. A row with another stamp stays, because it holds a newer write that is not delivered.
    fn remove_hints(&mut self, target: NodeId, delivered: &[(Bytes, Stamp)]) -> Result<MutationOutcome, WriteError> {
        for (row, stamp) in delivered {
            if let Some(stored) = self.stored(row)?.filter(|stored| stored.version.stamp == *stamp) {
                self.target(target).subtract(stored.size);
                self.remove(row, stored);
            }
        }
        Ok(MutationOutcome::InBatch)
    }

    /// Records that `target` needs a repair of `partition`, because it has missed writes for which there are no hints.
    fn mark_dirty(&mut self, target: NodeId, partition: PartitionId) -> MutationOutcome {
        // Every mark gets a new number, by which `clear_dirty` notices a mark that was made during the repair.
        self.effects.marks += 1;
        let mark_number = self.effects.marks;
        let hints = self.target(target);
        hints.marks = mark_number;
        if hints.dirty.insert(partition) {
            // Only the presence of the row matters.
            self.batch.put(keyspace::dirty_row(target, partition), Bytes::from_static(&[1]));
        }
        MutationOutcome::InBatch
    }

    /// Clears a partition's dirty mark after a repair, unless the target's latest mark is no longer `seen_mark_number`:
    /// the repair may have missed the write behind a newer mark. Either way, the operation completes with this batch.
    fn clear_dirty(&mut self, target: NodeId, partition: PartitionId, seen_mark_number: u64) -> MutationOutcome {
        let hints = self.target(target);
        if hints.marks != seen_mark_number {
            return MutationOutcome::InBatch;
        }

        let was_dirty = hints.dirty.remove(&partition);
        if was_dirty {
            if hints.dirty.is_empty() {
                // `finish` removes the target's counter row only if all its fields are zero.
                hints.marks = 0;
            }
            self.batch.remove(keyspace::dirty_row(target, partition));
        }
        MutationOutcome::InBatch
    }

    /// Stores a document (a named piece of the node's own metadata), or deletes it if `bytes` is `None`.
    fn set_document(&mut self, name: &str, bytes: Option<&Bytes>) -> Result<MutationOutcome, WriteError> {
        let row = keyspace::document_row(name);
        let before = self.stored(&row)?;
        match (bytes, before) {
            (None, None) => {}
            (None, Some(stored)) => self.remove(&row, stored),
            (Some(bytes), before) => {
                // The stamp only counts up, so that the chunks of two versions never share rows.
                let time = before.map_or(0, |stored| stored.version.stamp.time) + 1;
                let value = Value { bytes: bytes.clone(), content_type: None, expires_at: None };
                let record = Record { stamp: Stamp { time, ..Stamp::ZERO }, content: Content::Value(value) };
                self.replace(before, &EncodedRecord::new(row, &record));
            }
        }
        self.effects.documents.push((name.to_owned(), bytes.cloned()));
        Ok(MutationOutcome::InBatch)
    }

    fn remove_rows(&mut self, rows: &[Bytes]) -> Result<MutationOutcome, WriteError> {
        for row in rows {
            let Some(stored) = self.stored(row)? else { continue };
            // If the row holds Paxos votes, this batch may have cached them.
            self.acceptors.remove(row);
            self.remove(row, stored);
        }
        Ok(MutationOutcome::InBatch)
    }

    /// Replaces expired values with tombstones of the same stamp, so other replicas see no change.
    fn reclaim_expired(&mut self, rows: &[Bytes], expired_by: u64) -> Result<MutationOutcome, WriteError> {
        for row in rows {
            let expired = self.stored(row)?.filter(|stored| stored.version.ended_by(expired_by));
            let Some(stored) = expired else { continue };

            // A conditional write on this value may be half finished. A read completes it if it finds the expired
            // value, but not if it finds a tombstone. Both safeguards below are off only in tests.
            if self.has_unsettled_votes(row, stored.version.stamp) && Safeguard::UnsettledValuesStay.is_on() {
                continue;
            }
            if Safeguard::ExpiryKeepsStamp.is_on() {
                self.replace_with_tombstone(row, stored);
            } else {
                // Without a tombstone, an older value from another replica could come back.
                self.remove(row, stored);
            }
        }
        Ok(MutationOutcome::InBatch)
    }

    fn replace_with_tombstone(&mut self, row: &Bytes, expired: HeadSummary) {
        let tombstone = Record { stamp: expired.version.stamp, content: Content::Tombstone };
        self.effects.expired += 1;
        self.replace(Some(expired), &EncodedRecord::new(row.clone(), &tombstone));
    }

    fn target(&mut self, target: NodeId) -> &mut TargetHints {
        let ledger = self.ledger;
        self.effects.targets.entry(target).or_insert_with(|| ledger.get(&target).cloned().unwrap_or_default())
    }

    fn stored(&self, row: &Bytes) -> Result<Option<HeadSummary>, WriteError> {
        if let Some(earlier) = self.changed_rows.get(row) {
            return Ok(*earlier);
        }
        summary::lookup(self.store, row).map_err(from_chunk_error)
    }

    /// Writes a record's head (its main row) and chunks. `before` describes the record that it replaces, if any.
    fn replace(&mut self, before: Option<HeadSummary>, record: &EncodedRecord) {
        if let Some(stored) = before {
            debug_assert!(
                !keyspace::is_record(&record.row) || stored.version.stamp <= record.version.stamp,
                "the store keeps the record with the highest stamp"
            );
            self.remove_chunks(&record.row, stored);
        }

        // A head and its chunks must be written atomically, which `join` requests for the whole batch.
        if !record.chunks.is_empty() {
            self.batch.join();
        }
        self.batch.put(record.row.clone(), record.head.clone());
        for (row, chunk) in &record.chunks {
            self.batch.put(row.clone(), chunk.clone());
        }

        let stored = HeadSummary {
            version: record.version,
            chunked_bytes: record.chunked_bytes,
            size: record.size() as u64,
            fingerprint: record.fingerprint,
        };
        self.record_change(&record.row, before, Some(stored));
    }

    /// Notes that a row went from `before` to `after`, where `None` means absent. `effects.restamped` lists every
    /// change in order, while `effects.changes` lists each row once, with its net change over the batch.
    fn record_change(&mut self, row: &Bytes, before: Option<HeadSummary>, after: Option<HeadSummary>) {
        let stamp = |stored: Option<HeadSummary>| stored.map(|stored| stored.version.stamp);
        let version = after.map(|stored| stored.version);
        let was_tombstone = before.is_some_and(|stored| !stored.version.is_value);
        let restamped =
            StampChange { row: row.clone(), before: stamp(before), was_tombstone, after: stamp(after), version };
        self.effects.restamped.push(restamped);

        let is_first_change = self.changed_rows.insert(row.clone(), after).is_none();
        if is_first_change {
            // `finish` fills in `after`, because the row may change again.
            let old_fingerprint = before.map_or(NO_HEAD, |stored| stored.fingerprint);
            self.effects.changes.push(HeadChange { row: row.clone(), before: old_fingerprint, after: NO_HEAD });
        }
    }

    fn remove(&mut self, row: &Bytes, stored: HeadSummary) {
        self.remove_chunks(row, stored);
        self.batch.remove(row.clone());
        self.record_change(row, Some(stored), None);
    }

    fn remove_chunks(&mut self, row: &Bytes, stored: HeadSummary) {
        for chunk in chunk::rows(row, stored.version.stamp, stored.chunked_bytes) {
            self.batch.join();
            self.batch.remove(chunk);
        }
    }
}

fn from_chunk_error(error: ChunkReadError) -> WriteError {
    match error {
        ChunkReadError::Corrupt => WriteError::Damaged,
        ChunkReadError::Engine(error) => from_engine_error(error),
    }
}

fn from_engine_error(error: engine::Error) -> WriteError {
    match error {
        engine::Error::Full => WriteError::DiskFull,
        engine::Error::Closed => WriteError::Closed,
        engine::Error::Damaged { .. } => WriteError::Damaged,
        other => WriteError::Failed { reason: other.to_string().into() },
    }
}
