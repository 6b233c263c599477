//! All that the API sees of the node, as a trait, so that the API can be tested against a small fake.
//!
//! Every method is safe to call at any time, also before there is a ring. An operation that was started runs to
//! its end even if the returned future is dropped.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvnode_api::tokens::{TokenChange, TokenChangeDocument, TokenHash, TokenListDocument, TokenRegistry};
use kvnode_api::types::{BackupDocument, BackupRequest, HealthDocument, ReclaimDocument};
use protocol::id::{ClusterId, EpochNumber, NodeId, NodeName};
use protocol::key::Key;
use protocol::lease;
use protocol::ring::epoch::NodeAddress;

use super::operation::{
    BatchItem, BatchOutcome, ConditionalResult, ConditionalWrite, FailedOperation, KeyExplanation, ListQuery,
    ListResult, OperationOptions, PutValue, ReadResult, UpdateReceipt, UpdateWrite, WriteReceipt,
};
use super::watch::{NoticeStream, WatchError, WatchQuery};
use crate::admission::TokenAccount;

#[cfg(test)]
pub(crate) use super::admin::LocalView;
pub(crate) use super::admin::expiry_clock::ExpiryClock;
pub(crate) use super::admin::{
    BootstrapError, BootstrapOutcome, BootstrapParams, ClusterView, EpochView, LeaseError, NodeView, ProbeCheck,
    RecoveryOutcome, RelayError, RepairView, RingChange, RingChangeError, RingChangeOutcome, RingChangeView,
    TokenChangeError,
};

/// The node, as the API uses it.
pub(crate) trait NodeService: Clone + Send + Sync + 'static {
    /// Reads a key.
    fn get(
        &self,
        key: Key,
        options: OperationOptions,
    ) -> impl Future<Output = Result<ReadResult, FailedOperation>> + Send;
    /// Writes a key.
    fn put(
        &self,
        key: Key,
        value: PutValue,
        options: OperationOptions,
    ) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> + Send;
    /// Deletes a key; idempotent.
    fn delete(
        &self,
        key: Key,
        options: OperationOptions,
    ) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> + Send;
    /// Atomically checks a condition and writes or deletes a key. It also returns the expiry time in Unix microseconds,
    /// which for a retry is that of the attempt that was applied.
    fn write_if(
        &self,
        key: Key,
        write: ConditionalWrite,
        options: OperationOptions,
    ) -> impl Future<Output = Result<(ConditionalResult, Option<u64>), FailedOperation>> + Send;
    /// Runs operations together, and returns an outcome for each. `None` means that nothing was changed, and that the
    /// caller must run the operation on its own.
    fn batch(
        &self,
        items: Vec<BatchItem>,
        options: OperationOptions,
    ) -> impl Future<Output = Vec<Option<BatchOutcome>>> + Send;
    /// Like [`Self::put`], and also returns the expiry time in Unix microseconds.
    fn put_until(
        &self,
        key: Key,
        value: PutValue,
        options: OperationOptions,
    ) -> impl Future<Output = Result<(WriteReceipt, Option<u64>), FailedOperation>> + Send;
    /// Updates a key atomically.
    fn update(
        &self,
        key: Key,
        write: UpdateWrite,
        options: OperationOptions,
    ) -> impl Future<Output = Result<UpdateReceipt, FailedOperation>> + Send;
    /// Returns the API address of a node in this zone that holds the key, if this node does not.
    fn replica_in_zone(&self, key: &Key) -> Option<NodeAddress>;
    /// Lists one page of keys in order.
    fn list(&self, query: ListQuery) -> impl Future<Output = Result<ListResult, FailedOperation>> + Send;
    /// Streams the changes under a prefix, until the client disconnects or must switch to another node. The watch
    /// counts against the token's share of watchers and memory.
    fn watch(
        &self,
        query: WatchQuery,
        account: Arc<TokenAccount>,
    ) -> impl Future<Output = Result<NoticeStream, WatchError>> + Send;
    /// Returns the node's best estimate of the time, in Unix microseconds.
    fn now_micros(&self) -> u64;
    /// Reports a key's version on each replica.
    fn explain(
        &self,
        key: Key,
        options: OperationOptions,
    ) -> impl Future<Output = Result<KeyExplanation, FailedOperation>> + Send;
    /// Returns this node's view of the cluster.
    fn view(&self) -> ClusterView;
    /// Returns the cluster id; `None` until this node has a ring.
    fn cluster_id(&self) -> Option<ClusterId>;
    /// Whether the ring awaits the end of its restore; `None` until this node has a ring.
    fn is_closed(&self) -> Option<bool>;
    /// Opens a closed ring to clients. Returns the epoch that has opened it, or `None` if it already was open.
    fn open(&self) -> impl Future<Output = Result<Option<EpochNumber>, String>> + Send;
    /// Asks every member for its report and assesses the cluster.
    fn health(&self) -> impl Future<Output = HealthDocument> + Send;
    /// Assesses the cluster without waiting, from the reports at hand.
    fn last_health(&self) -> HealthDocument;
    /// Durably records who requested an epoch, for the ring's history.
    fn note_actor(&self, epoch: EpochNumber, actor: String) -> impl Future<Output = ()> + Send;
    /// Durably records a complete backup, or returns why it cannot.
    fn record_backup(&self, request: BackupRequest) -> impl Future<Output = Result<BackupDocument, String>> + Send;
    /// Merges the peers' copies of the tokens, and lists them. `caller` is the request's token.
    fn list_tokens(&self, caller: Option<TokenHash>) -> impl Future<Output = TokenListDocument> + Send;
    /// Changes the tokens on every reachable node. Safe to repeat.
    fn change_tokens(
        &self,
        change: TokenChange,
        caller: Option<TokenHash>,
    ) -> impl Future<Output = Result<TokenChangeDocument, TokenChangeError>> + Send;
    /// False while this node has started with an empty store, and has not merged the tokens of a quorum since.
    fn knows_tokens(&self) -> bool;
    /// Returns this node's copy of the tokens that the cluster keeps.
    fn token_registry(&self) -> TokenRegistry;
    /// Like [`Self::token_registry`], after merging the copies of a quorum.
    fn quorum_token_registry(&self) -> impl Future<Output = Result<TokenRegistry, TokenChangeError>> + Send;
    /// Sends an encoded API request to a peer, and returns the encoded response.
    fn relay(
        &self,
        peer: NodeId,
        request: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, RelayError>> + Send;
    /// Runs the `/livez` checks: the event loop responds, and the committer is not stuck.
    fn liveness(&self) -> Vec<ProbeCheck>;
    /// Runs the `/readyz` checks: the ring is known, the store is open, and the node is not draining.
    fn readiness(&self) -> Vec<ProbeCheck>;
    /// Forms the first ring. It is safe to repeat the same request.
    fn bootstrap(&self, act: BootstrapParams) -> impl Future<Output = Result<BootstrapOutcome, BootstrapError>> + Send;
    /// Returns the epochs that this node adopted recently, oldest first.
    fn ring_history(&self) -> Vec<EpochView>;
    /// Adds, drains or removes nodes; safe to repeat. Partitions move in the background.
    fn change_ring(
        &self,
        change: RingChange,
    ) -> impl Future<Output = Result<RingChangeOutcome, RingChangeError>> + Send;
    /// Forces a new ring after the nodes in `lost` lost their data. With `None`, only reports the possible loss.
    fn force_recovery(
        &self,
        lost: Option<Vec<NodeName>>,
    ) -> impl Future<Output = Result<RecoveryOutcome, RingChangeError>> + Send;
    /// Turns draining on or off: `/readyz` fails and peers send no new client work while on.
    fn set_draining(&self, draining: bool);
    /// Whether this node is draining. Called for every request.
    fn is_draining(&self) -> bool;
    /// Starts a full repair on this node, and returns the number under which the view reports it.
    fn repair(&self) -> u64;
    /// Requests cluster-wide GC of all current tombstones, and returns the GC horizon in microseconds.
    fn forget_deletes(&self) -> u64;
    /// Returns the progress of reclaiming disk space. With `start`, first starts a run unless one is active.
    fn reclaim(&self, start: bool) -> ReclaimDocument;
    /// Grants, renews, refuses or releases the operators' lease. A grant is durable. Safe to repeat.
    fn lease(&self, ask: lease::LeaseClaim) -> impl Future<Output = Result<lease::LeaseDecision, LeaseError>> + Send;
}
