//! Adds votes on conditional writes to a batch. Their replies are valid once the batch is durable.
//!
//! A promise reports the record's version as of this batch, so it never reports one that a crash could undo. A proposed
//! value is dropped from the vote once the record itself is written. The Paxos rules are in `protocol`.

use bytes::Bytes;
use protocol::id::EpochNumber;
use protocol::record::{Content, Record, Value, Version};
use protocol::register::ReplicaReply;
use protocol::register::acceptor::{Acceptor, Ballot, Outbid, Proposal};
use protocol::stamp::Stamp;

use super::{BatchBuilder, EncodedRecord, MutationOutcome, from_chunk_error, from_engine_error};
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteError;
use crate::storage::format::{chunk, keyspace, proposal, record};

/// Room for the heads of a few dozen votes.
const BUFFER_BYTES: usize = 8 << 10;

/// A vote request for one key.
pub(in crate::storage) struct Vote {
    record_row: Bytes,
    request: VoteRequest,
}

/// The kind of a vote request.
pub(in crate::storage) enum VoteRequest {
    /// Promise a ballot.
    Prepare(Ballot),
    /// Accept a proposal.
    Accept(Ballot, Proposal),
    /// Merge another replica's acceptor state.
    TakeOver(Acceptor),
}

/// The cutoff for collecting a key's votes along with its tombstone. Both conditions must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoteCutoff {
    /// The votes must be from an earlier epoch than this.
    pub epoch: EpochNumber,
    /// The votes must be older than this wall time.
    pub micros: u64,
}

/// A vote that chooses its proposal if it is granted.
pub(in crate::storage) struct DecidingVote {
    pub(in crate::storage) ballot: Ballot,
    /// The proposal without its record.
    pub(in crate::storage) proposal: Proposal,
    pub(in crate::storage) record: EncodedRecord,
}

impl Vote {
    pub(in crate::storage) fn new(record_row: Bytes, request: VoteRequest) -> Self {
        Self { record_row, request }
    }

    /// Returns the bytes that the vote counts against the queue limit.
    pub(in crate::storage) fn size(&self) -> usize {
        self.record_row.len() + self.record().map_or(0, Record::value_bytes)
    }

    fn record(&self) -> Option<&Record> {
        let proposal = match &self.request {
            VoteRequest::Prepare(_) => None,
            VoteRequest::Accept(_, proposal) => Some(proposal),
            VoteRequest::TakeOver(acceptor) => acceptor.accepted.as_ref().map(|accepted| &accepted.proposal),
        };
        proposal?.record.as_ref()
    }
}

/// A deliberate fault for the simulator: the acceptor then accepts any ballot.
fn forget_promise_if_safeguard_is_off(acceptor: &mut Acceptor) {
    if !Safeguard::PromiseCheck.is_on() {
        acceptor.promised = Ballot::ZERO;
    }
}

impl BatchBuilder<'_> {
    /// Accepts a proposal that needs only this vote to be chosen, and stores its record in the same batch unless the
    /// key already has that record or a newer one. If a higher ballot was promised, nothing is stored.
    pub(super) fn decide(
        &mut self,
        DecidingVote { ballot, proposal, record }: &DecidingVote,
    ) -> Result<(ReplicaReply, MutationOutcome), WriteError> {
        let before = self.stored(&record.row)?;
        let row = keyspace::proposal_row(&record.row);
        let mut acceptor = self.acceptor(&row)?.unwrap_or(Acceptor::NEW);
        let had_votes_without_record = before.is_none() && acceptor != Acceptor::NEW;

        // Only the simulator turns the safeguard off, to prove that promises must be kept.
        forget_promise_if_safeguard_is_off(&mut acceptor);
        if let Err(Outbid { promised }) = acceptor.accept(*ballot, proposal.clone()) {
            return Ok((ReplicaReply::Outbid { promised }, self.discard_outbid(record)?));
        }

        // The space is charged before anything is stored, so that a refusal leaves neither the vote nor the record.
        let is_newer = before.is_none_or(|stored| stored.version.stamp < record.version.stamp);
        if is_newer && record.version.is_value {
            self.spend(record.size())?;
        }

        self.store_acceptor(row, acceptor)?;
        if is_newer {
            // Joining makes the batch atomic, so that a crash cannot separate the vote from the record.
            self.batch.join();
            if had_votes_without_record {
                self.effects.orphaned_votes -= 1;
            }
            if record.version.expires_at.is_some() {
                self.effects.expiring += 1;
            }
            self.replace(before, record);
        }
        Ok((ReplicaReply::Written, MutationOutcome::InBatch))
    }

    /// Stores nothing, unless the simulator has switched that safeguard off.
    fn discard_outbid(&mut self, record: &EncodedRecord) -> Result<MutationOutcome, WriteError> {
        if Safeguard::OutbidStoresNothing.is_on() { Ok(MutationOutcome::Durable) } else { self.merge(record) }
    }

    /// Applies a Paxos request to the key's acceptor. Returns the reply, and whether it must wait for this batch's sync
    /// (`InBatch`) or not (`Durable`).
    pub(super) fn vote(&mut self, vote: &Vote) -> Result<(ReplicaReply, MutationOutcome), WriteError> {
        let stored = self.stored(&vote.record_row)?;
        let newest = stored.map_or(Version::NONE, |stored| stored.version);
        let row = keyspace::proposal_row(&vote.record_row);
        let mut acceptor = self.acceptor(&row)?.unwrap_or(Acceptor::NEW);

        // Preparing the zero ballot is a probe for votes, and stores nothing. A key without votes is answered here; on
        // any other, `prepare` refuses the ballot.
        if matches!(vote.request, VoteRequest::Prepare(Ballot::ZERO)) && acceptor == Acceptor::NEW {
            let is_record_unsynced = stored.is_some() && self.changed_rows.contains_key(&vote.record_row);
            let outcome = if is_record_unsynced { MutationOutcome::InBatch } else { MutationOutcome::Durable };
            return Ok((ReplicaReply::Promised { newest, accepted: None }, outcome));
        }

        // Deletes must work on a full disk, so a proposed tombstone is not charged for space. A vote without a record,
        // such as a promise, is charged only if nothing is stored for its key yet.
        let is_new_key = stored.is_none() && acceptor == Acceptor::NEW;
        let needs_space = match vote.record() {
            Some(record) => record.version().is_value,
            None => is_new_key,
        };
        if needs_space {
            self.spend(vote.size())?;
        }

        let voted = Self::apply_request(&mut acceptor, &vote.request, newest);

        // Votes count as orphaned for as long as their key has no record.
        if is_new_key {
            self.effects.orphaned_votes += 1;
        }
        match voted {
            Ok(reply) => self.store_acceptor(row, acceptor).map(|()| (reply, MutationOutcome::InBatch)),
            Err(Outbid { promised }) => Ok((ReplicaReply::Outbid { promised }, MutationOutcome::Durable)),
        }
    }

    /// Runs one Paxos step in memory. `newest` is the version of the key's stored record; `settle` drops a proposed
    /// value that this record makes redundant.
    fn apply_request(acceptor: &mut Acceptor, request: &VoteRequest, newest: Version) -> Result<ReplicaReply, Outbid> {
        match request {
            VoteRequest::Prepare(ballot) => {
                acceptor.prepare(*ballot)?;
                acceptor.settle(newest);
                Ok(ReplicaReply::Promised { newest, accepted: acceptor.accepted.clone().map(Box::new) })
            }
            VoteRequest::Accept(ballot, proposal) => {
                // This does nothing in production. The simulator uses it to show that promises must be kept.
                forget_promise_if_safeguard_is_off(acceptor);
                acceptor.accept(*ballot, proposal.clone())?;
                Ok(ReplicaReply::Accepted)
            }
            VoteRequest::TakeOver(other) => {
                acceptor.take_over(other.clone());
                acceptor.settle(newest);
                Ok(ReplicaReply::Accepted)
            }
        }
    }

    /// Removes tombstones and their votes. It skips keys that changed since they were scanned, and keys whose votes are
    /// not older than `cutoff`.
    pub(super) fn drop_tombstones(
        &mut self,
        tombstones: &[(Bytes, Stamp)],
        cutoff: VoteCutoff,
    ) -> Result<MutationOutcome, WriteError> {
        for (row, stamp) in tombstones {
            let stored = self.stored(row)?;
            let version = stored.map_or(Version::NONE, |stored| stored.version);
            if version.stamp != *stamp || version.is_value {
                continue;
            }

            let votes_row = keyspace::proposal_row(row);
            if let Some(acceptor) = self.acceptor(&votes_row)? {
                // A client may still retry a write whose outcome is stored in recent votes, so the whole key stays.
                if !acceptor.may_be_forgotten_with(*stamp, cutoff.epoch, cutoff.micros) {
                    continue;
                }
                if let Some(stored_votes) = self.stored(&votes_row)? {
                    self.remove(&votes_row, stored_votes);
                }
                // The engine shows the old votes until the batch is applied, so an empty state is cached to hide them.
                self.acceptors.insert(votes_row, Acceptor::NEW);
            }

            // A key that had only votes has no tombstone to remove.
            if let Some(stored) = stored {
                self.effects.collected += 1;
                self.remove(row, stored);
            }
        }

        Ok(MutationOutcome::InBatch)
    }

    /// Drops the proposed value from a key's votes, now that `written` is in the batch. `is_new_key` means that the key
    /// had no record before. Unreadable votes are left for the next vote to report.
    pub(super) fn settle(&mut self, written: &EncodedRecord, is_new_key: bool) -> Result<(), WriteError> {
        let row = keyspace::proposal_row(&written.row);
        let Ok(Some(mut acceptor)) = self.acceptor(&row) else { return Ok(()) };
        // `orphaned_votes` counts the keys that have votes but no record.
        if is_new_key && acceptor != Acceptor::NEW {
            self.effects.orphaned_votes -= 1;
        }

        let holds_value =
            |acceptor: &Acceptor| acceptor.accepted.as_ref().is_some_and(|accepted| accepted.proposal.record.is_some());
        let had_value_before = holds_value(&acceptor);
        acceptor.settle(written.version);
        let has_dropped_value = had_value_before && !holds_value(&acceptor);
        if has_dropped_value { self.store_acceptor(row, acceptor) } else { Ok(()) }
    }

    /// Whether a conditional write may be half finished on top of a record. Unreadable votes count as unsettled.
    pub(super) fn has_unsettled_votes(&self, record_row: &[u8], record: Stamp) -> bool {
        let votes = self.acceptor(&keyspace::proposal_row(record_row));
        votes.map_or(true, |votes| votes.is_some_and(|votes| votes.is_unsettled(record)))
    }

    /// Reads a key's Paxos state as of this batch, or `None` if it has none. That state is always stored as a value, so
    /// a tombstone means corruption.
    fn acceptor(&self, row: &Bytes) -> Result<Option<Acceptor>, WriteError> {
        if let Some(acceptor) = self.acceptors.get(row) {
            return Ok(Some(acceptor.clone()));
        }
        let Some(stored) = self.store.get(row).map_err(from_engine_error)? else { return Ok(None) };
        let corrupt = |_damage| WriteError::Damaged;
        let head = record::decode(row, &stored).map_err(corrupt)?;
        let chunks = chunk::join(self.store, row, head.version.stamp, head.chunked_bytes).map_err(from_chunk_error)?;
        match head.into_record(&stored, chunks).map_err(corrupt)?.content {
            Content::Value(value) => proposal::decode(value.bytes).map(Some).ok_or(WriteError::Damaged),
            Content::Tombstone => Err(WriteError::Damaged),
        }
    }

    fn store_acceptor(&mut self, row: Bytes, acceptor: Acceptor) -> Result<(), WriteError> {
        let before = self.stored(&row)?;
        // The stamp only counts up, so that the chunks of two versions never share rows.
        let time = before.map_or(0, |stored| stored.version.stamp.time) + 1;
        let value = Value { bytes: proposal::encode(&acceptor), content_type: None, expires_at: None };
        let record = Record { stamp: Stamp { time, ..Stamp::ZERO }, content: Content::Value(value) };
        // The votes of a batch are encoded into one shared buffer, which saves an allocation for each.
        if self.buffer.capacity() < EncodedRecord::shared_bytes(&record) {
            self.buffer.reserve(BUFFER_BYTES);
        }
        let encoded = EncodedRecord::new_in(&mut self.buffer, row.clone(), &record);
        self.replace(before, &encoded);
        self.acceptors.insert(row, acceptor);
        Ok(())
    }
}
