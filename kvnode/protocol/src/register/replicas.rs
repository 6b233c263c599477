//! Tracks which replicas of a key were asked, have replied or have failed during one operation.
//!
//! The get, put and vote machines share it, and make the decisions from its counts. Replicas are numbered as in the
//! epoch's table. The coordinator's preference (by locality, liveness and latency) is a permutation of those numbers.

use super::super::stamp::Stamp;
use super::{ReplicaRefusal, ReplicaReply};

/// The highest replication factor. Seven replicas survive three losses; more would only slow quorums down.
pub const MAX_REPLICAS: usize = 7;

/// Maximum number of nodes in one operation. A moving replica occupies two.
pub const MAX_PARTICIPANTS: usize = MAX_REPLICAS + 1;

/// A replica's position in its partition's row of the ring table, from 0. The destination of a move comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReplicaIndex(pub u8);

impl ReplicaIndex {
    #[must_use]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// A replica that is moving between nodes. It counts toward a quorum only if both nodes do, so every quorum is valid
/// both before and after the move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MovingReplica {
    /// The source replica of the move, which has the data.
    pub from: ReplicaIndex,
    /// The destination replica. It takes part in all operations, but may lack writes from before the move.
    pub to: ReplicaIndex,
}

/// The replicas that an operation may contact.
#[derive(Debug, Clone, Copy)]
pub struct Participants<'a> {
    /// A permutation of `0..preference.len()`, at most [`MAX_PARTICIPANTS`] long, best first.
    pub preference: &'a [ReplicaIndex],
    pub moving: Option<MovingReplica>,
}

impl Participants<'_> {
    /// Returns the replica count. The two nodes of a move count as one.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.preference.len() - usize::from(self.moving.is_some())
    }
}

impl<'a> From<&'a [ReplicaIndex]> for Participants<'a> {
    fn from(preference: &'a [ReplicaIndex]) -> Self {
        Self { preference, moving: None }
    }
}

impl<'a, const N: usize> From<&'a [ReplicaIndex; N]> for Participants<'a> {
    fn from(preference: &'a [ReplicaIndex; N]) -> Self {
        Self::from(&preference[..])
    }
}

/// The kind of request to send to a replica. The operation supplies key, partition and record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRequestKind {
    /// Read the key's full durable record.
    Read,
    /// Read the version of the key's durable record.
    ReadVersion,
    /// Read the key's highest version, durable or not.
    LatestVersion,
    /// Merge the operation's record into the replica's store.
    Write,
    /// Store the operation's record, unless the replica has a higher stamp.
    Offer,
    /// Promise to refuse lower ballots.
    Prepare,
    /// Vote for the operation's proposal.
    Accept,
}

/// A request to send to one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendRequest {
    pub to: ReplicaIndex,
    pub ask: ReplicaRequestKind,
}

/// An input to an operation's state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumEvent {
    Reply {
        from: ReplicaIndex,
        /// The request kind, used to ignore replies from an earlier round.
        ask: ReplicaRequestKind,
        reply: ReplicaReply,
    },
    /// A replica was not reached.
    Unreached {
        from: ReplicaIndex,
        ask: ReplicaRequestKind,
        /// Whether the replica may still have executed the request.
        may_have_acted: bool,
    },
    /// A reply is later than usual, so another replica should be asked too.
    Hedge,
    /// The operation timed out.
    Deadline,
}

/// The details of a failed operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumFailure {
    pub kind: QuorumFailureKind,
    /// True if some replica may hold, or come to hold, the write.
    pub may_be_applied: bool,
    /// Replicas needed in the round that failed.
    pub required: usize,
    /// The number of replicas that replied in the round that failed.
    pub received: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumFailureKind {
    /// Too few replicas can be reached.
    Unreachable,
    /// The operation's deadline passed.
    Deadline,
    /// Too many replicas refused. Holds the last refusal.
    Refused(ReplicaRefusal),
}

/// The status of one replica in the current round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplicaStatus {
    Idle,
    Asked,
    Answered(Stamp),
    Failed,
}

/// The status of all replicas of an operation.
#[derive(Debug, Clone)]
pub(crate) struct QuorumTracker {
    count: usize,
    preference: [ReplicaIndex; MAX_PARTICIPANTS],
    statuses: [ReplicaStatus; MAX_PARTICIPANTS],
    moving: Option<MovingReplica>,
    last_refusal: Option<ReplicaRefusal>,
}

impl QuorumTracker {
    /// Creates a tracker with all replicas idle.
    #[must_use]
    pub(crate) fn new<'a>(asked: impl Into<Participants<'a>>) -> Self {
        let Participants { preference, moving } = asked.into();
        let mut order = [ReplicaIndex(0); MAX_PARTICIPANTS];
        let count = preference.len().min(MAX_PARTICIPANTS);
        order[..count].copy_from_slice(&preference[..count]);
        Self { count, preference: order, statuses: [ReplicaStatus::Idle; MAX_PARTICIPANTS], moving, last_refusal: None }
    }

    /// Clears all replies and failures for a new round.
    pub(crate) fn reset(&mut self) {
        self.statuses = [ReplicaStatus::Idle; MAX_PARTICIPANTS];
        self.last_refusal = None;
    }

    /// Stops waiting for outstanding replies. Those replicas may be asked again.
    pub(crate) fn stop_waiting(&mut self) {
        for status in self.statuses.iter_mut().filter(|status| **status == ReplicaStatus::Asked) {
            *status = ReplicaStatus::Idle;
        }
    }

    /// Marks the most preferred idle replica as asked, and returns it.
    pub(crate) fn ask_next(&mut self) -> Option<ReplicaIndex> {
        let next = self.preferred().find(|replica| self.statuses[replica.index()] == ReplicaStatus::Idle)?;
        self.statuses[next.index()] = ReplicaStatus::Asked;
        Some(next)
    }

    /// Marks a replica as asked, regardless of its status.
    pub(crate) fn ask(&mut self, replica: ReplicaIndex) {
        self.statuses[replica.index()] = ReplicaStatus::Asked;
    }

    /// Records that a replica reported or stored `stamp`.
    pub(crate) fn answered(&mut self, replica: ReplicaIndex, stamp: Stamp) {
        self.statuses[replica.index()] = ReplicaStatus::Answered(stamp);
    }

    /// Marks an awaited replica as failed, remembering why it refused if it did.
    pub(crate) fn failed(&mut self, replica: ReplicaIndex, refusal: Option<ReplicaRefusal>) {
        if self.is_awaited(replica) {
            self.statuses[replica.index()] = ReplicaStatus::Failed;
            self.last_refusal = refusal.or(self.last_refusal);
        }
    }

    /// Whether a reply from this replica is outstanding.
    #[must_use]
    pub(crate) fn is_awaited(&self, replica: ReplicaIndex) -> bool {
        self.statuses[replica.index()] == ReplicaStatus::Asked
    }

    /// Counts the replicas whose status matches. A moving replica counts only if both its nodes match.
    fn count_matching(&self, counts: impl Fn(ReplicaStatus) -> bool) -> usize {
        let counts = |replica: ReplicaIndex| counts(self.statuses[replica.index()]);
        let nodes = self.preferred().filter(|replica| counts(*replica)).count();
        // Subtracting one makes both nodes of a move count as one replica, and a single one as none.
        let includes_move = self.moving.is_some_and(|moving| counts(moving.from) || counts(moving.to));
        if includes_move { nodes - 1 } else { nodes }
    }

    /// Counts the replicas that replied in this round.
    #[must_use]
    pub(crate) fn answers(&self) -> usize {
        self.count_matching(|status| matches!(status, ReplicaStatus::Answered(_)))
    }

    /// Counts the replicas that reported `stamp` or a higher one.
    #[must_use]
    pub(crate) fn holding(&self, stamp: Stamp) -> usize {
        self.count_matching(|status| matches!(status, ReplicaStatus::Answered(found) if found >= stamp))
    }

    /// Counts the replicas that reported no record.
    pub(super) fn without_record(&self) -> usize {
        self.count_matching(|status| status == ReplicaStatus::Answered(Stamp::ZERO))
    }

    /// Counts the replicas that have replied or have a request outstanding.
    #[must_use]
    pub(crate) fn asked(&self) -> usize {
        self.count_matching(|status| matches!(status, ReplicaStatus::Asked | ReplicaStatus::Answered(_)))
    }

    /// Counts the outstanding replies.
    #[must_use]
    pub(crate) fn awaited(&self) -> usize {
        self.preferred().filter(|replica| self.is_awaited(*replica)).count()
    }

    /// Counts the replicas that have not failed.
    #[must_use]
    pub(crate) fn usable(&self) -> usize {
        self.count_matching(|status| status != ReplicaStatus::Failed)
    }

    /// Returns the highest reported stamp, or zero.
    #[must_use]
    pub(crate) fn highest(&self) -> Stamp {
        self.preferred().filter_map(|replica| self.stamp_of(replica)).max().unwrap_or(Stamp::ZERO)
    }

    /// Returns the stamp that a replica reported.
    #[must_use]
    pub(crate) fn stamp_of(&self, replica: ReplicaIndex) -> Option<Stamp> {
        match self.statuses[replica.index()] {
            ReplicaStatus::Answered(stamp) => Some(stamp),
            _ => None,
        }
    }

    /// Returns all replicas in order of preference.
    pub(crate) fn preferred(&self) -> impl Iterator<Item = ReplicaIndex> + use<> {
        self.preference.into_iter().take(self.count)
    }

    /// Returns the replicas that failed in this round.
    pub(crate) fn failures(&self) -> impl Iterator<Item = ReplicaIndex> + '_ {
        self.preferred().filter(|replica| self.statuses[replica.index()] == ReplicaStatus::Failed)
    }

    /// Builds the failure for too few available replicas.
    #[must_use]
    pub(crate) fn too_few(&self, required: usize, may_be_applied: bool) -> QuorumFailure {
        let kind = self.last_refusal.map_or(QuorumFailureKind::Unreachable, QuorumFailureKind::Refused);
        QuorumFailure { kind, may_be_applied, required, received: self.answers() }
    }

    /// Builds the failure for a timeout.
    #[must_use]
    pub(crate) fn too_late(&self, required: usize, may_be_applied: bool) -> QuorumFailure {
        QuorumFailure { kind: QuorumFailureKind::Deadline, may_be_applied, required, received: self.answers() }
    }
}
