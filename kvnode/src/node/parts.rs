//! The resources that `server` creates and hands to a node at its start.
//!
//! Each group clones the ones it needs; no group keeps the whole set.

use std::sync::Arc;

use protocol::id::{NodeId, NodeName, ZoneName};

use super::membership::gossip::GossipHandle;
use crate::metrics::Metrics;
use crate::peer::client::PeerPool;
use crate::peer::handshake::LocalIdentity;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// The identity and resources from which a node is built.
pub(crate) struct NodeParts {
    /// The id stored in the data directory.
    pub id: NodeId,
    pub name: NodeName,
    pub zone: ZoneName,
    /// This process's writer number, already durable.
    pub writer: u64,
    pub storage: Storage,
    pub peers: PeerPool,
    /// The identity presented in peer handshakes.
    pub local: Arc<LocalIdentity>,
    pub gossip: GossipHandle,
    pub metrics: Metrics,
    pub tasks: Tasks,
}
