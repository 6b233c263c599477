//! The resources that `server` creates and hands to a node at its start.
//!
//! Each group clones the ones it needs; no group keeps the whole set.

use std::sync::Arc;

use protocol::id::{NodeId, NodeName, ZoneName};
use protocol::ring::DecodeError;

use super::membership::gossip::GossipHandle;
use crate::metrics::Metrics;
use crate::peer::client::PeerPool;
use crate::peer::handshake::LocalIdentity;
use crate::runtime::tasks::Tasks;
use crate::storage::{ReadError, Storage};

/// A failure to load what a node needs before it serves, which indicates a faulty store. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read the ring or the tokens from the store")]
    Store(#[source] ReadError),
    #[error("the stored ring is corrupt")]
    CorruptRing(#[source] DecodeError),
    /// Without its revocations, the node would accept revoked tokens of its token file.
    #[error("the stored tokens are corrupt; move the data directory away, and the node is rebuilt from its peers")]
    CorruptTokens(#[source] serde_json::Error),
}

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
    /// Whether authentication is on.
    pub uses_tokens: bool,
}
