//! The register protocol: one linearizable register per key over N replicas.
//!
//! This is ABD (Attiya, Bar-Noy, Dolev, JACM 1995) with multiple writers (Lynch and Shvartsman 1997). If replicas
//! differ, a read writes its result back before returning it. A write first learns the highest stamp of a quorum,
//! which three replicas can do while they store it.
//!
//! A coordinator runs one state machine per request ([`get::QuorumRead`], [`put::QuorumWrite`]), and replicas serve its
//! [`ReplicaRequest`]s. A conditional write ([`cas::Cas`]) chains several of them with votes ([`vote::Vote`]). An
//! [`update`] is proposed in the same way; [`history`] and [`result_cache`] keep its result for retries. The machines
//! do no I/O and read no clock: kvnode's `node` module drives them.

pub mod acceptor;
pub mod cas;
pub mod deciding_vote;
pub mod fingerprint;
pub mod gc_horizon;
pub mod get;
pub mod history;
pub mod put;
pub mod replicas;
pub mod restored;
pub mod result_cache;
pub mod retries;
#[cfg(test)]
mod tests;
pub mod update;
pub mod vote;

use super::id::{EpochNumber, PartitionId};
use super::key::Key;
use super::record::{Record, Version};
use super::stamp::Stamp;
use acceptor::{AcceptedProposal, Ballot, Proposal};

/// A request from a coordinator to one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaRequest {
    /// Read the durable record of a key.
    Read {
        /// Partition of `key` under the epoch in the frame.
        partition: PartitionId,
        key: Key,
    },
    /// Read the version of the durable record (the digest of a quorum read).
    ReadVersion { partition: PartitionId, key: Key },
    /// Read the highest version in memory or on disk (round 1 of a write, which needs no durability).
    LatestVersion { partition: PartitionId, key: Key },
    /// Merge this record. The replica replies once it or a newer one is durable.
    Write { partition: PartitionId, key: Key, record: Record },
    /// A client's plain write, from its coordinator to a peer. The peer refuses it after the deadline, and completes it
    /// if the coordinator fails.
    Put {
        partition: PartitionId,
        key: Key,
        record: Record,
        /// The deadline, in microseconds of the coordinator's wall clock.
        until: u64,
        /// An offer gets [`ReplicaReply::Offered`]. Any other put is merged like a `Write`.
        is_offer: bool,
    },
    /// Durably promise to reject lower ballots, and report the newest version and proposal.
    Prepare { partition: PartitionId, key: Key, ballot: Ballot },
    /// Durably accept a proposal, unless a higher ballot was promised.
    Accept { partition: PartitionId, key: Key, ballot: Ballot, proposal: Proposal },
    /// Like `Accept`, from a proposer whose own vote is durable and forms a majority with this one. A replica that
    /// grants it stores the proposal's record too, and replies [`ReplicaReply::Written`].
    Decide { partition: PartitionId, key: Key, ballot: Ballot, proposal: Proposal },
}

impl ReplicaRequest {
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        match self {
            Self::Read { partition, .. }
            | Self::ReadVersion { partition, .. }
            | Self::LatestVersion { partition, .. }
            | Self::Write { partition, .. }
            | Self::Put { partition, .. }
            | Self::Prepare { partition, .. }
            | Self::Accept { partition, .. }
            | Self::Decide { partition, .. } => *partition,
        }
    }

    /// Returns the key and the stamp that are durable if the reply [says so](ReplicaReply::is_stored).
    #[must_use]
    pub fn written(&self) -> Option<(&Key, Stamp)> {
        match self {
            Self::Write { key, record, .. } | Self::Put { key, record, .. } => Some((key, record.stamp)),
            Self::Decide { key, proposal, .. } => Some((key, proposal.stamp)),
            _ => None,
        }
    }
}

/// A replica's reply to a [`ReplicaRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaReply {
    /// To `Read`; none if the key was never written here.
    Record(Option<Record>),
    /// The key's version, in reply to `ReadVersion` or `LatestVersion`.
    Version(Version),
    /// To `Write`: a record at or above the one sent is durable on this replica.
    Written,
    /// To an offer.
    Offered {
        verdict: OfferVerdict,
        /// The replica's version before the offer.
        previous: Version,
    },
    /// To `Prepare`: the replica will reject all lower ballots.
    Promised {
        /// The version of the key's durable record.
        newest: Version,
        /// The last proposal that the replica accepted.
        accepted: Option<Box<AcceptedProposal>>,
    },
    /// The reply to `Accept`: the vote is durable.
    Accepted,
    /// To `Prepare` and `Accept`: a higher ballot was promised.
    Outbid {
        /// The replica's promised ballot, which a retry must exceed.
        promised: Ballot,
    },
    /// The replica refused the request. A write may still be applied; see [`ReplicaRefusal::may_have_acted`].
    Refused(ReplicaRefusal),
}

impl ReplicaReply {
    /// Whether the request's record, or a newer one, is durable on the replica.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        matches!(self, Self::Written | Self::Offered { verdict: OfferVerdict::Stored, .. })
    }
}

/// A replica's decision on an offered record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfferVerdict {
    /// The replica had no higher stamp, and the record is durable.
    Stored,
    /// Like `Stored`, but the replica adopted another epoch meanwhile, so this is no acknowledgement.
    StoredInOldEpoch,
    /// The replica has a higher stamp, and stored nothing.
    Superseded,
}

/// The reason that a replica refused a request. A retry, later or under another epoch, may succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRefusal {
    /// The request's epoch is not the replica's.
    WrongEpoch {
        /// The replica's epoch.
        current: EpochNumber,
    },
    /// The replica holds no copy of the requested partition.
    NotReplica,
    /// The replica lost that partition and has not finished rebuilding it.
    Rebuilding,
    /// The replica's queue is full.
    Overloaded,
    /// The replica's free space is below the disk floor.
    DiskFull,
    /// The replica's store failed, possibly in the middle of a write.
    StoreFailed,
    /// The request's deadline had passed on arrival, or passed while a put was waiting for the disk.
    Expired,
}

impl ReplicaRefusal {
    /// Whether a write may have reached the replica's disk, or may still reach it, despite this refusal.
    #[must_use]
    pub fn may_have_acted(self) -> bool {
        match self {
            // The epoch is checked again after a write is durable.
            Self::StoreFailed | Self::WrongEpoch { .. } => true,
            Self::NotReplica | Self::Rebuilding | Self::Overloaded | Self::DiskFull | Self::Expired => false,
        }
    }
}
