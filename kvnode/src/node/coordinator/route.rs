//! The replicas of one key under one epoch, in the order in which this node asks them.
//!
//! An operation keeps one route, and so one epoch, from start to end. While a partition moves, the receiving node is
//! last in the list.

use std::sync::Arc;

use protocol::id::{EpochNumber, NodeId, NodeName, PartitionId, ZoneName};
use protocol::register::replicas::{MAX_PARTICIPANTS, MovingReplica, Participants, ReplicaIndex};
use protocol::ring::epoch::{RingEpoch, RingNode};

use super::routing::{self, ReplicaCandidate};
use crate::runtime::safeguard::Safeguard;

/// The epoch, partition and replicas of an operation.
#[derive(Debug, Clone)]
pub(super) struct KeyRoute {
    pub(super) epoch: Arc<RingEpoch>,
    pub(super) partition: PartitionId,
    nodes: [NodeId; MAX_PARTICIPANTS],
    zones: [u8; MAX_PARTICIPANTS],
    order: [ReplicaIndex; MAX_PARTICIPANTS],
    count: usize,
    moving: Option<MovingReplica>,
    this: NodeId,
    /// Whether no replica is ranked last for being unreachable, draining or slow.
    pub(super) is_healthy: bool,
}

impl KeyRoute {
    /// Lists the nodes that hold or receive the partition, and ranks them by what `candidate` reports about each.
    /// `this` is the local node.
    pub(super) fn new(
        epoch: Arc<RingEpoch>,
        partition: PartitionId,
        this: NodeId,
        candidate: impl Fn(&RingNode) -> ReplicaCandidate,
    ) -> Self {
        // The destination of a move comes after the replicas.
        let destination = ReplicaIndex(u8::try_from(epoch.replica_count()).unwrap_or(u8::MAX));
        let moving = epoch
            .move_of(partition)
            .map(|planned| MovingReplica { from: ReplicaIndex(planned.position), to: destination });
        // A moving replica counts only with both its nodes. To prove that, the simulator drops the one at this index
        // and treats the partition as not moving. In production this is `None`.
        let excluded_by_test = moving.and_then(excluded_from_quorum);
        let holders = || {
            let replicas_and_destination = epoch.replicas(partition).chain(epoch.arriving(partition));
            let indexed = replicas_and_destination.take(MAX_PARTICIPANTS).enumerate();
            indexed.filter(|(index, _)| Some(*index) != excluded_by_test).map(|(_, node)| node)
        };

        // Fixed arrays avoid an allocation. Only their first `count` entries are used, and the rest is filler.
        let mut nodes = [this; MAX_PARTICIPANTS];
        let mut zones = [0; MAX_PARTICIPANTS];
        let mut candidates = [ReplicaCandidate::UNKNOWN; MAX_PARTICIPANTS];
        let mut count = 0;
        for replica in holders() {
            nodes[count] = replica.id;
            // A zone's number is the index of its first replica.
            let first_in_zone = holders().position(|other| other.zone == replica.zone);
            zones[count] = first_in_zone.and_then(|first| u8::try_from(first).ok()).unwrap_or_default();
            candidates[count] = candidate(replica);
            count += 1;
        }

        let moving = if excluded_by_test.is_none() { moving } else { None };
        let (order, count) = routing::rank_replicas(&candidates[..count]);
        let is_healthy = candidates[..count].iter().all(|candidate| candidate.usable);
        Self { epoch, partition, nodes, zones, order, count, moving, this, is_healthy }
    }

    /// Returns this route with the nodes that match `is_first` moved to the front.
    pub(super) fn preferring(&self, is_first: impl Fn(NodeId) -> bool) -> Self {
        let mut route = self.clone();
        let is_first = self.nodes.map(is_first);
        route.order[..self.count].sort_by_key(|replica| !is_first[replica.index()]);
        route
    }

    /// Returns the replicas that an operation may contact.
    pub(super) fn participants(&self) -> Participants<'_> {
        Participants { preference: self.preference(), moving: self.moving }
    }

    /// Returns the replica indexes in order of preference.
    pub(super) fn preference(&self) -> &[ReplicaIndex] {
        &self.order[..self.count]
    }

    /// Returns the nodes in the order of the ring's table, which is the same on every node.
    pub(super) fn nodes(&self) -> &[NodeId] {
        &self.nodes[..self.count]
    }

    /// Returns the zone number of each replica, by replica index.
    pub(super) fn zones(&self) -> &[u8] {
        &self.zones[..self.count]
    }

    pub(super) fn node(&self, replica: ReplicaIndex) -> NodeId {
        self.nodes[replica.index()]
    }

    pub(super) fn is_self(&self, replica: ReplicaIndex) -> bool {
        self.node(replica) == self.this
    }

    /// Returns this node's replica, if it is one.
    pub(super) fn own_replica(&self) -> Option<ReplicaIndex> {
        self.preference().iter().copied().find(|replica| self.is_self(*replica))
    }

    /// Returns the nodes other than this one.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes().iter().copied().filter(|node| *node != self.this)
    }

    pub(super) fn name(&self, replica: ReplicaIndex) -> Option<NodeName> {
        self.epoch.node(self.node(replica)).map(|node| node.name.clone())
    }

    /// Returns the remote replica that an operation usually waits for longest: the last of the first `required`.
    pub(super) fn awaited_remote(&self, required: usize) -> Option<NodeId> {
        let (asked, others) = self.preference().split_at(required.min(self.count));
        asked.iter().rev().chain(others).map(|replica| self.node(*replica)).find(|node| *node != self.this)
    }

    pub(super) fn is_in_zone(&self, replica: ReplicaIndex, zone: &ZoneName) -> bool {
        self.epoch.node(self.node(replica)).is_some_and(|node| node.zone == *zone)
    }

    /// Whether this node holds the key.
    pub(super) fn includes_self(&self) -> bool {
        self.nodes[..self.count].contains(&self.this)
    }

    pub(super) fn epoch_number(&self) -> EpochNumber {
        self.epoch.number()
    }
}

/// Returns the node of a move to exclude from quorums. Always `None` outside the simulator.
#[inline(always)]
fn excluded_from_quorum(moving: MovingReplica) -> Option<usize> {
    match (Safeguard::OldSet.is_on(), Safeguard::NewSet.is_on()) {
        (true, true) => None,
        (false, _) => Some(moving.from.index()),
        (_, false) => Some(moving.to.index()),
    }
}
