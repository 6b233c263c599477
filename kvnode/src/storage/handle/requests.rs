//! The writes and votes that a coordinator sends together, as one operation of the committer.
//!
//! They share one buffer, one place in the queue and one completion, but each has its own reply. Whatever is allocated
//! here is freed on the committer's thread, which makes each allocation several times as expensive as usual.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::ReplicaReply;
use protocol::register::acceptor::{Ballot, Proposal};

use super::Storage;
use crate::storage::WriteError;
use crate::storage::commit::batch::{DecidingVote, Vote, VoteRequest};
use crate::storage::commit::mutation::{EncodedRecord, Mutation, Replies, RequestPart};
use crate::storage::format::{keyspace, proposal};

/// A client's change of one key.
pub(crate) enum KeyChange {
    /// Merges a record; see [`Storage::write`].
    Write(Record),
    /// Merges a peer's put, unless it is still queued at `expires_at`. The reply to an offer has the key's old version.
    Put { record: Record, is_offer: bool, expires_at: Option<Instant> },
    /// Votes on a conditional write; see [`Storage::vote`].
    Vote(Ballot, Option<Proposal>),
    /// Votes for a proposal, and stores its record if the vote is granted.
    Decide(Ballot, Proposal),
}

impl Storage {
    /// Accepts `proposal`, or prepares the ballot if it is `None`. Calls `done` once the vote is durable.
    pub(crate) fn vote(
        &self,
        partition: PartitionId,
        key: &Key,
        ballot: Ballot,
        proposal: Option<Proposal>,
        done: impl FnOnce(Result<ReplicaReply, WriteError>) + Send + 'static,
    ) {
        self.change(partition, key.clone(), KeyChange::Vote(ballot, proposal), done);
    }

    /// Makes one change, and calls `done` with its reply once it is durable.
    pub(crate) fn change(
        &self,
        partition: PartitionId,
        key: Key,
        change: KeyChange,
        done: impl FnOnce(Result<ReplicaReply, WriteError>) + Send + 'static,
    ) {
        self.change_all(vec![(partition, key, change)], move |mut replies| {
            // One change gets exactly one reply, so the fallback only avoids a panic.
            done(replies.pop().unwrap_or(Err(WriteError::Closed)));
        });
    }

    /// Makes the changes in one batch, and calls `done` with a reply for each once they are durable.
    pub(crate) fn change_all(
        &self,
        changes: Vec<(PartitionId, Key, KeyChange)>,
        done: impl FnOnce(Vec<Result<ReplicaReply, WriteError>>) + Send + 'static,
    ) {
        let buffer_bytes = |(_, key, change): &(_, Key, KeyChange)| {
            let record_bytes = match change {
                KeyChange::Write(record) | KeyChange::Put { record, .. } => EncodedRecord::shared_bytes(record),
                KeyChange::Vote(..) | KeyChange::Decide(..) => 0,
            };
            keyspace::KEY_OFFSET + key.as_bytes().len() + record_bytes
        };
        let mut buffer = BytesMut::with_capacity(changes.iter().map(buffer_bytes).sum());
        let is_full = self.disk_full();

        let mut parts = Vec::with_capacity(changes.len());
        let mut refused = Vec::new();
        for (index, (partition, key, change)) in changes.into_iter().enumerate() {
            let row = keyspace::record_row_in(&mut buffer, partition, &key);
            match self.encode_change(&mut buffer, row, change, is_full) {
                Ok(part) => parts.push(part),
                Err(error) => refused.push((index, error)),
            }
        }

        let part_count = parts.len();
        // The committer stores the reply to each part in this shared list before it calls `on_commit`.
        let replies = Replies::default();
        let committed_replies = Arc::clone(&replies);
        let on_commit = move |outcome: Result<(), WriteError>| {
            let mut results = match outcome {
                Ok(()) => std::mem::take(&mut *committed_replies.lock()),
                Err(error) => vec![Err(error); part_count],
            };
            // The indexes ascend, so each refusal lands at the position of its change.
            for (index, error) in refused {
                results.insert(index, Err(error));
            }
            done(results);
        };

        if parts.is_empty() {
            return on_commit(Ok(()));
        }
        let bytes = parts.iter().map(RequestPart::size).sum();
        self.submit(Mutation::Requests { parts, bytes, replies }, Some(Box::new(on_commit)));
    }

    /// Converts a change for the committer, unless its value is too long or the disk is full.
    fn encode_change(
        &self,
        buffer: &mut BytesMut,
        row: Bytes,
        change: KeyChange,
        is_full: bool,
    ) -> Result<RequestPart, WriteError> {
        match change {
            KeyChange::Write(record) => {
                self.admit(Some(&record), is_full, super::NO_OVERHEAD_BYTES)?;
                Ok(RequestPart::Write(EncodedRecord::new_in(buffer, row, &record)))
            }
            KeyChange::Put { record, is_offer, expires_at } => {
                self.admit(Some(&record), is_full, super::NO_OVERHEAD_BYTES)?;
                Ok(RequestPart::Put { record: EncodedRecord::new_in(buffer, row, &record), is_offer, expires_at })
            }
            KeyChange::Vote(ballot, None) => Ok(RequestPart::Vote(Vote::new(row, VoteRequest::Prepare(ballot)))),
            KeyChange::Decide(ballot, Proposal { record: Some(record), stamp, count, decided }) => {
                self.admit(Some(&record), is_full, super::NO_OVERHEAD_BYTES)?;
                // The record goes straight into its own row, so the vote needs no copy of it.
                let proposal = Proposal { record: None, stamp, count, decided };
                let record = EncodedRecord::new(row, &record);
                Ok(RequestPart::Decide(Box::new(DecidingVote { ballot, proposal, record })))
            }
            // Without a record to store, a deciding vote is an ordinary one.
            KeyChange::Vote(ballot, Some(proposal)) | KeyChange::Decide(ballot, proposal) => {
                // This record is stored inside the vote, whose other fields count towards the size limit.
                self.admit(proposal.record.as_ref(), is_full, proposal::MAX_OVERHEAD_BYTES)?;
                Ok(RequestPart::Vote(Vote::new(row, VoteRequest::Accept(ballot, proposal))))
            }
        }
    }
}
