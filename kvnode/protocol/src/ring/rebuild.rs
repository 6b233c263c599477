//! Decides when a partition that a node copies from other replicas is complete and counts toward quorums.
//!
//! A write acknowledged in an older epoch may survive on a single replica. So a partition counts as merged only after
//! it was fully read from enough replicas to include that one. Each source must first have adopted the replacement's
//! epoch, because from then on it acknowledges no writes of older epochs. Until the merge completes, the new node
//! refuses all requests for the partition, including its own. [`RebuildProgress`] is durable, so a rebuild resumes
//! after a restart.
//!
//! A move (`rebalance`) completes by the same rule. Its target does serve requests in the meantime, because it counts
//! only together with the source, which has all the data.

use bytes::{BufMut, Bytes};

use super::DecodeError;
use super::encoding::Reader;
use super::epoch::{RingEpoch, find_underreplicated_partition};
use crate::id::{EpochNumber, NodeId, PartitionId};
use crate::quorum::Consistency;
use crate::register::ReplicaRefusal;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

const VERSION: u8 = 1;

/// The fence, checked on every request. This node may serve a partition only if it is at the request's epoch, is a
/// replica of the partition, and is not still rebuilding it.
pub fn check_fence(
    ring: Option<&RingEpoch>,
    progress: Option<&RebuildProgress>,
    me: NodeId,
    epoch: EpochNumber,
    partition: PartitionId,
) -> Result<(), ReplicaRefusal> {
    let Some(ring) = ring.filter(|ring| ring.number() == epoch) else {
        return Err(ReplicaRefusal::WrongEpoch { current: ring.map_or(EpochNumber(0), RingEpoch::number) });
    };
    if !ring.is_replica(partition, me) {
        return Err(ReplicaRefusal::NotReplica);
    }
    let Some(rebuild) = ring.rebuild_of(me) else { return Ok(()) };
    let is_rebuilt = progress.is_some_and(|progress| progress.is_merged(rebuild.since, partition));
    if is_rebuilt { Ok(()) } else { Err(ReplicaRefusal::Rebuilding) }
}

/// Returns the partitions that this node must clear when it adopts `next` in place of `before`, its ring so far, if
/// any.
///
/// Stale data could bring back values whose tombstones the other replicas have collected. So a node clears the
/// partitions that start moving to it, or all of its partitions if it rejoins with a disk that was considered lost.
#[must_use]
pub fn partitions_to_clear(before: Option<&RingEpoch>, next: &RingEpoch, me: NodeId) -> Vec<PartitionId> {
    // A rebuilding node may hold values whose tombstones are gone, unless it was a member at the current GC horizon.
    let gc_horizon = next.floor();
    let has_gc_begun = gc_horizon.in_force > 0;
    let knew_gc_horizon = before.is_some_and(|before| before.node(me).is_some() && before.floor() == gc_horizon);
    let may_have_missed_gc = next.rebuild_of(me).is_some() && has_gc_begun && !knew_gc_horizon;
    // The disk is spared if a forced recovery left a partition with too few replicas: old data is better than none.
    if may_have_missed_gc && find_underreplicated_partition(next.draft()).is_none() {
        return next.partitions_of(me).collect();
    }

    // Moves that were already under way keep what they have copied.
    let moves_began_in = |ring: &RingEpoch| ring.rebalance().map(|rebalance| rebalance.since);
    let under_way: Vec<PartitionId> = match before {
        Some(before) if moves_began_in(before) == moves_began_in(next) => before.moving_to(me).collect(),
        _ => Vec::new(),
    };
    next.moving_to(me).filter(|partition| !under_way.contains(partition)).collect()
}

/// The partitions that a node has merged in the rebuild or move that began with epoch `since`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebuildProgress {
    since: EpochNumber,
    /// A bitmap of the merged partitions, one bit each.
    merged: Vec<u8>,
}

impl RebuildProgress {
    /// Creates a record with no merged partitions.
    #[must_use]
    pub fn new(since: EpochNumber, partitions: u16) -> Self {
        Self { since, merged: vec![0; usize::from(partitions).div_ceil(8)] }
    }

    /// Returns whether this progress belongs to the transfer that began with epoch `since`.
    #[must_use]
    pub fn is_of(&self, since: EpochNumber) -> bool {
        self.since == since
    }

    /// Returns whether `partition` has been merged in the transfer that began with epoch `since`.
    #[must_use]
    pub fn is_merged(&self, since: EpochNumber, partition: PartitionId) -> bool {
        let byte = self.merged.get(usize::from(partition.0 / 8)).copied().unwrap_or_default();
        self.is_of(since) && byte & (1 << (partition.0 % 8)) != 0
    }

    /// Returns a copy with `partition` marked as merged. Persist it before serving that partition.
    #[must_use]
    pub fn with(&self, partition: PartitionId) -> Self {
        let mut next = self.clone();
        if let Some(byte) = next.merged.get_mut(usize::from(partition.0 / 8)) {
            *byte |= 1 << (partition.0 % 8);
        }
        next
    }

    /// How many partitions are merged.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn count(&self) -> u32 {
        self.merged.iter().map(|byte| byte.count_ones()).sum()
    }

    /// Encodes the progress for storage: version (1 byte), epoch (8), bitmap length (2), bitmap.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_u64(self.since.0);
        out.put_u16(u16::try_from(self.merged.len()).unwrap_or(u16::MAX));
        out.put_slice(&self.merged);
        out.into()
    }

    /// Decodes stored progress. After an error all partitions must be merged again, which is always safe.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let what = "version of a rebuild's progress";
        match input.u8(what)? {
            VERSION => {}
            found => return Err(DecodeError::Unknown { what, found }),
        }
        let since = EpochNumber(input.u64("epoch")?);
        let merged = input.u16_bytes("merged partitions")?.to_vec();
        input.finish().map(|()| Self { since, merged })
    }
}

/// Tracks which sources of one partition have been fully read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMerge {
    pub partition: PartitionId,
    /// Number of sources that must be read. It is a field so that a test can show that fewer are unsafe.
    required: usize,
    sources: Vec<(NodeId, bool)>,
}

impl PartitionMerge {
    /// Starts a merge with all other replicas as sources. A quorum `q` of the `n` replicas holds each acknowledged
    /// write, so any `n - q + 1` surviving replicas include one that has it. Only a forced recovery leaves fewer
    /// complete replicas, and then all of them are read.
    #[must_use]
    pub fn start(ring: &RingEpoch, me: NodeId, partition: PartitionId) -> Self {
        let replicas = ring.replica_count();
        let complete = ring.replicas(partition).filter(|node| ring.rebuild_of(node.id).is_none()).count();
        Self::start_with(ring, me, partition, complete.min(replicas - Consistency::Quorum.required(replicas) + 1))
    }

    fn start_with(ring: &RingEpoch, me: NodeId, partition: PartitionId, required: usize) -> Self {
        let others = ring.replicas(partition).filter(|node| node.id != me);
        Self { partition, required, sources: others.map(|node| (node.id, false)).collect() }
    }

    /// Returns the sources that have not been fully read, in ring order.
    pub fn missing(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.sources.iter().filter(|(_, done)| !done).map(|(node, _)| *node)
    }

    /// Marks `source` as fully read. Its data must be durable here, and read under an epoch that includes this node.
    pub fn merged_from(&mut self, source: NodeId) {
        self.sources.iter_mut().filter(|(node, _)| *node == source).for_each(|(_, done)| *done = true);
    }

    /// Returns whether enough sources have been read for this replica to count.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.sources.iter().filter(|(_, done)| *done).count() >= self.required
    }
}
