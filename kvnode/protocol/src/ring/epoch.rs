//! A ring epoch: an immutable snapshot of the cluster's nodes and their partition assignment.
//!
//! The constructor validates it, so every epoch is self-consistent. It is encoded once, and the SHA-256 of those
//! canonical bytes identifies it. Lookups run on every request and do not allocate. An epoch has no liveness
//! information, and every change creates a new epoch.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::assignment::{self, AssignmentTable, assign};
use super::encoding::DecodeError;
use crate::id::{ClusterId, EpochNumber, NodeId, NodeName, PartitionId, ZoneName};
use crate::key::{Key, Partitioner};
use crate::register;
use crate::register::gc_horizon::GcHorizon;

mod change;
mod check;
mod codec;
#[cfg(test)]
mod tests;
mod voters;

pub(super) use change::find_underreplicated_partition;
pub use change::min_voting_replicas;
pub(crate) use change::{EpochChange, Rebalance, Rebuild, ReplicaMove};
pub(crate) use check::EpochError;
pub(super) use voters::choose as choose_voters;

/// Maximum nodes in a ring. Keeps an epoch under 1 MiB and cluster views readable.
pub(crate) const MAX_NODES: usize = 1024;
/// Maximum replication factor, set by the register state machines.
pub const MAX_REPLICAS: usize = register::replicas::MAX_REPLICAS;
/// Maximum number of voters. Every ring change waits for a majority of them.
pub const MAX_VOTERS: usize = 7;
/// Largest weight: leaves room for gigabytes or cores as the unit, and sums never overflow.
pub(crate) const MAX_WEIGHT: u32 = 1_000_000;
/// Longest encoded epoch in bytes: [`MAX_NODES`] with the longest names and addresses, 32768 partitions, 7 replicas.
pub(crate) const MAX_ENCODED_BYTES: usize = 2 * 1024 * 1024;

/// SHA-256 of an epoch's canonical bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EpochHash(pub [u8; 32]);

impl EpochHash {
    /// The placeholder parent hash of a cluster's first epoch.
    pub(crate) const NONE: Self = Self([0; 32]);
}

impl fmt::Display for EpochHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for EpochHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EpochHash({self})")
    }
}

/// A node's unresolved `host:port`, at most [`NodeAddress::MAX_BYTES`] long.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddress(Arc<str>);

/// A string is not a valid `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an address is host:port with a port from 1 to 65535, at most {max} bytes, this is {text:?}", max = NodeAddress::MAX_BYTES)]
pub struct AddressError {
    /// The first 64 characters of the rejected string.
    pub text: String,
}

impl NodeAddress {
    /// Longest address in bytes: the longest DNS name is 253, and it must fit a length byte with its port.
    pub(crate) const MAX_BYTES: usize = 255;

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for NodeAddress {
    type Err = AddressError;
    fn from_str(text: &str) -> Result<Self, AddressError> {
        let is_host = |host: &str| !host.is_empty() && host.chars().all(|letter| letter.is_ascii_graphic());
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
        let is_valid = text.len() <= Self::MAX_BYTES
            && text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port));
        if is_valid { Ok(Self(Arc::from(text))) } else { Err(AddressError { text: text.chars().take(64).collect() }) }
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// Whether a node may be assigned partitions. This is independent of liveness, which gossip tracks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NodeState {
    /// The node holds partitions in proportion to its weight.
    Active,
    /// The node hands off all its partitions but stays in the ring.
    Draining,
    /// The node hands off all its partitions and is then removed from the ring.
    Leaving,
}

/// A node's entry in the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingNode {
    pub id: NodeId,
    /// The node's name, unique in the ring.
    pub name: NodeName,
    pub zone: ZoneName,
    /// The node's relative share of its zone's partitions, 1 to [`MAX_WEIGHT`].
    pub weight: u32,
    /// REST address.
    pub api: NodeAddress,
    /// Peer protocol address (TCP).
    pub peer: NodeAddress,
    /// Gossip address (UDP).
    pub gossip: NodeAddress,
    pub state: NodeState,
}

/// How an epoch was decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EpochKind {
    /// Decided by the voters of the epoch before it.
    Stable,
    /// Forced by an operator after too many nodes lost their data; acknowledged writes may be gone.
    Forced,
}

/// The contents of an epoch, before validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncheckedEpoch {
    pub cluster: ClusterId,
    /// The epoch number, starting at 1.
    pub number: EpochNumber,
    /// The hash of the previous epoch; [`EpochHash::NONE`] for the first.
    pub parent: EpochHash,
    pub kind: EpochKind,
    /// The nodes, in ascending order of id.
    pub nodes: Vec<RingNode>,
    /// The nodes that decide the next epoch, sorted by id.
    pub voters: Vec<NodeId>,
    pub partitioner: Partitioner,
    /// The partition assignment.
    pub table: AssignmentTable,
    /// The change in progress, if any.
    pub change: Option<EpochChange>,
    /// The tombstone GC horizon.
    pub floor: GcHorizon,
    /// Whether the cluster awaits the end of its restore, and serves no clients; see `opening`.
    pub is_closed: bool,
}

/// A validated, immutable epoch. Cloning is a deep copy, so share it in an `Arc`.
#[derive(Clone, PartialEq, Eq)]
pub struct RingEpoch {
    draft: UncheckedEpoch,
    encoded: Bytes,
    hash: EpochHash,
}

/// A first epoch could not be built from the given nodes. Retrying the same request fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FirstEpochError {
    /// The replicas cannot be assigned to these nodes.
    #[error(transparent)]
    Assignment(#[from] assignment::Error),
    /// The epoch is inconsistent, for example because two nodes share a name.
    #[error(transparent)]
    Epoch(#[from] EpochError),
}

impl RingEpoch {
    /// Checks the draft; the error lists everything that is wrong with it.
    pub fn new(draft: UncheckedEpoch) -> Result<Self, EpochError> {
        check::check(&draft)?;
        let encoded = Bytes::from(codec::encode(&draft));
        let hash = EpochHash(Sha256::digest(&encoded).into());
        Ok(Self { draft, encoded, hash })
    }

    /// Builds a cluster's first epoch, assigning partitions and choosing voters. `nodes` may be in any order. `seed`
    /// selects among equally good tables.
    pub fn first(
        cluster: ClusterId,
        mut nodes: Vec<RingNode>,
        replicas: usize,
        partitioner: Partitioner,
        seed: u64,
    ) -> Result<Self, FirstEpochError> {
        // The table holds indexes into `nodes`, so they must be in their final order first.
        nodes.sort_by_key(|node| node.id);
        let table = assign(&nodes, replicas, partitioner.count(), None, seed)?;
        let voters = voters::choose(&nodes);

        Ok(Self::new(UncheckedEpoch {
            cluster,
            number: EpochNumber(1),
            parent: EpochHash::NONE,
            kind: EpochKind::Stable,
            nodes,
            voters,
            partitioner,
            table,
            change: None,
            floor: GcHorizon::NONE,
            is_closed: false,
        })?)
    }

    /// Gives a first epoch the time of its creation as its GC horizon, which all stamps of the cluster then exceed.
    ///
    /// So they exceed those of any cluster that this one replaces, and fencing tokens keep rising across a restore.
    pub fn created_at(self, micros: u64) -> Result<Self, FirstEpochError> {
        debug_assert!(self.number() == EpochNumber(1), "later horizons are announced first");
        Ok(Self::new(UncheckedEpoch { floor: GcHorizon { announced: micros, in_force: micros }, ..self.draft })?)
    }

    /// Makes a first epoch start closed. No later epoch can close a cluster.
    pub fn closed(self) -> Result<Self, FirstEpochError> {
        debug_assert!(self.number() == EpochNumber(1), "a cluster that has served is never closed");
        Ok(Self::new(UncheckedEpoch { is_closed: true, ..self.draft })?)
    }

    /// Decodes an epoch. Non-canonical encodings are rejected, so equal epochs have equal bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let draft = codec::decode(bytes)?;
        let invalid = |reason: String| DecodeError::Invalid { what: "ring epoch", reason };
        let epoch = Self::new(draft).map_err(|error| invalid(error.to_string()))?;
        if epoch.encoded == bytes { Ok(epoch) } else { Err(invalid("not in canonical form".to_owned())) }
    }

    /// Returns the contents, as a basis for the next epoch.
    pub(super) fn draft(&self) -> &UncheckedEpoch {
        &self.draft
    }

    /// Returns the canonical bytes without copying them.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.encoded.clone()
    }

    /// Returns the SHA-256 of the epoch's canonical encoding.
    #[must_use]
    pub fn hash(&self) -> EpochHash {
        self.hash
    }

    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.draft.cluster
    }

    #[must_use]
    pub fn number(&self) -> EpochNumber {
        self.draft.number
    }

    /// Returns the hash of the epoch that this one replaces.
    #[must_use]
    pub fn parent(&self) -> EpochHash {
        self.draft.parent
    }

    #[must_use]
    pub fn kind(&self) -> EpochKind {
        self.draft.kind
    }

    /// Returns the tombstone GC horizon.
    #[must_use]
    pub fn floor(&self) -> GcHorizon {
        self.draft.floor
    }

    /// Whether the cluster awaits the end of its restore, and serves no clients.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.draft.is_closed
    }

    /// Returns the replication factor.
    #[must_use]
    pub fn replica_count(&self) -> usize {
        self.draft.table.replicas()
    }

    #[must_use]
    pub fn partitioner(&self) -> &Partitioner {
        &self.draft.partitioner
    }

    /// Returns all nodes, sorted by id. The table's indexes refer to this list.
    #[must_use]
    pub fn nodes(&self) -> &[RingNode] {
        &self.draft.nodes
    }

    /// Returns the nodes that decide the next epoch, sorted by id.
    #[must_use]
    pub(crate) fn voters(&self) -> &[NodeId] {
        &self.draft.voters
    }

    #[must_use]
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        self.draft.partitioner.partition_of(key)
    }

    /// Replicas of a partition, preferred coordinator first; none if there is no such partition.
    pub fn replicas(&self, partition: PartitionId) -> impl ExactSizeIterator<Item = &RingNode> + Clone {
        // Indexes were checked when the epoch was made.
        self.draft.table.row(partition).iter().map(|&index| &self.draft.nodes[usize::from(index)])
    }

    /// Returns whether `node` holds the partition or is the target of its move.
    #[must_use]
    pub fn is_replica(&self, partition: PartitionId, node: NodeId) -> bool {
        let mut holders = self.replicas(partition).chain(self.arriving(partition));
        holders.any(|replica| replica.id == node)
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&RingNode> {
        self.index_of(id).map(|index| &self.draft.nodes[index])
    }

    /// Finds a node by name. This is a linear search, intended for operator input.
    #[must_use]
    pub fn node_named(&self, name: &NodeName) -> Option<&RingNode> {
        self.draft.nodes.iter().find(|node| node.name == *name)
    }

    /// Returns the partitions that the table assigns to a node, in ascending order.
    pub fn partitions_of(&self, id: NodeId) -> impl Iterator<Item = PartitionId> {
        let index = self.index_of(id).and_then(|index| u16::try_from(index).ok());
        let rows = (0..=u16::MAX).map(PartitionId).zip(self.draft.table.rows());
        rows.filter(move |(_, row)| index.is_some_and(|index| row.contains(&index))).map(|(partition, _)| partition)
    }

    /// Returns the ring's distinct zones in ascending order.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn zones(&self) -> Vec<&ZoneName> {
        let mut zones: Vec<&ZoneName> = self.draft.nodes.iter().map(|node| &node.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    fn index_of(&self, id: NodeId) -> Option<usize> {
        self.draft.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }
}

impl fmt::Debug for RingEpoch {
    /// Prints only the identifying fields, because the full epoch is long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RingEpoch({} of {}, {:?})", self.number(), self.cluster(), self.hash)
    }
}
