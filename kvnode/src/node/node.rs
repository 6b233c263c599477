//! The handle of a running node, which the API, the peer server and `server` hold.
//!
//! It has no logic of its own: each method calls the group that does the work.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use arc_swap::ArcSwap;
use bytes::Bytes;
use kvnode_api::tokens::{
    AcceptedTokens, TokenChange, TokenChangeDocument, TokenHash, TokenListDocument, TokenRegistry, Tokens,
};
use kvnode_api::types::{BackupDocument, BackupRequest, HealthDocument};
use protocol::id::{ClusterId, EpochNumber, NodeId, NodeName};
use protocol::key::Key;
use protocol::lease::{LeaseClaim, LeaseDecision};
use protocol::ring::epoch::NodeAddress;

use super::admin::{
    BootstrapError, BootstrapOutcome, BootstrapParams, ClusterView, EpochView, LeaseError, ProbeCheck, RecoveryOutcome,
    RelayError, RingChange, RingChangeError, RingChangeOutcome, TokenChangeError,
};
use super::coordinator::{batch, dispatch, explain, updates};
use super::groups::Groups;
use super::lease;
use super::membership::clocks;
use super::operation::{
    BatchItem, BatchOutcome, ConditionalResult, ConditionalWrite, FailedOperation, KeyExplanation, ListQuery,
    ListResult, OperationOptions, PutValue, ReadResult, UpdateReceipt, UpdateWrite, WriteReceipt,
};
use super::replica::{claim, saved_feed};
use super::ring::{bootstrap, change, history, rebalance, recovery};
use super::service::NodeService;
use super::status::{health, view};
use super::tokens;
use super::watch::{NoticeStream, WatchError, WatchQuery, watcher};
use crate::admission::{NodeCapacity, TokenAccount};
use crate::metrics::Metrics;

pub(crate) use super::parts::{LoadError, NodeParts};

/// A running node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Node {
    pub(super) groups: Arc<Groups>,
}

impl Node {
    /// Loads the stored ring, if any, and starts the loops. Transfers share `capacity` with the API's requests.
    pub(crate) fn start(parts: NodeParts, capacity: Arc<NodeCapacity>) -> Result<Self, LoadError> {
        Ok(Self { groups: Arc::new(Groups::start(parts, capacity)?) })
    }

    #[must_use]
    pub(crate) fn capacity(&self) -> Arc<NodeCapacity> {
        Arc::clone(&self.groups.capacity)
    }

    #[must_use]
    pub(crate) fn metrics(&self) -> Metrics {
        self.groups.parts.metrics.clone()
    }

    /// Whether every key can be read and written through this node: a quorum of its replicas is connected. Also true
    /// while there is no ring.
    #[must_use]
    pub(crate) fn reaches_quorums(&self) -> bool {
        view::reaches_quorums(&self.groups.status)
    }

    /// Saves the tail of the change feed and the cached results of requests, so that neither watchers nor retries
    /// notice the restart. Call it last in a clean shutdown, when the node accepts no more writes.
    pub(crate) async fn leave_feed(&self) {
        saved_feed::save(&self.groups.replica).await;
        self.groups.coordinator.save_results().await;
    }

    /// Resolves when this node has to stop because another process owns its id.
    pub(crate) async fn displaced(&self) -> claim::Displaced {
        claim::wait_until_displaced(&self.groups.replica).await
    }

    /// Records the credentials in force, for this node's health report and metrics.
    pub(crate) fn set_credentials(&self, report: kvnode_api::credentials::CredentialReport) {
        self.groups.status.credentials.set_own(report);
    }

    /// Accepts the tokens of `file` and of the cluster from now on. Returns the set, which this node keeps current.
    pub(crate) fn follow_tokens(&self, file: &Tokens) -> Arc<ArcSwap<AcceptedTokens>> {
        let state = &self.groups.tokens;
        state.set_file(file);
        self.groups.parts.tasks.spawn("tokens", tokens::exchange::run(Arc::clone(state)));
        self.groups.parts.tasks.spawn("first tokens", tokens::exchange::complete_copy(Arc::clone(state)));
        Arc::clone(&state.accepted)
    }

    /// Returns the clock by which tokens expire.
    pub(crate) fn token_clock(&self) -> Arc<super::service::ExpiryClock> {
        Arc::clone(&self.groups.tokens.clock)
    }

    /// Replaces the token file's tokens. Returns the accepted tokens before and after.
    pub(crate) fn set_token_file(&self, file: &Tokens) -> [Arc<AcceptedTokens>; 2] {
        let state = &self.groups.tokens;
        let before = state.accepted.load_full();
        state.set_file(file);
        [before, state.accepted.load_full()]
    }

    /// Learns the changes of the tokens that this node has missed, from the peers that respond in time.
    pub(crate) async fn catch_up_on_tokens(&self) {
        tokens::exchange::catch_up(&self.groups.tokens).await;
    }

    pub(crate) fn has_connected_peer(&self) -> bool {
        self.groups.status.has_connected_peer()
    }

    /// Records whether the last scrub found corrupt or missing records, for this node's health report.
    pub(crate) fn set_corrupt(&self, corrupt: bool) {
        self.groups.status.corrupt.store(corrupt, Ordering::Relaxed);
    }

    /// Has the ring treat this node's store as lost, after reading all of its partitions from other replicas. The
    /// voters ensure that two replicas of a partition never do so at once. On success the caller must distrust the
    /// store.
    pub(crate) async fn give_up_store(&self) -> Result<(), recovery::GiveUpStoreError> {
        recovery::give_up_store(&self.groups.ring).await
    }
}

impl NodeService for Node {
    // Not `async`: another future around these would hold a second copy of the arguments.
    fn get(
        &self,
        key: Key,
        options: OperationOptions,
    ) -> impl Future<Output = Result<ReadResult, FailedOperation>> + Send {
        dispatch::get(&self.groups.coordinator, key, options)
    }

    fn put(
        &self,
        key: Key,
        value: PutValue,
        options: OperationOptions,
    ) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> + Send {
        dispatch::put(&self.groups.coordinator, key, Some(value), options)
    }

    fn delete(
        &self,
        key: Key,
        options: OperationOptions,
    ) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> + Send {
        dispatch::put(&self.groups.coordinator, key, None, options)
    }

    async fn batch(&self, items: Vec<BatchItem>, options: OperationOptions) -> Vec<Option<BatchOutcome>> {
        batch::run(&self.groups.coordinator, items, options).await
    }

    async fn put_until(
        &self,
        key: Key,
        value: PutValue,
        options: OperationOptions,
    ) -> Result<(WriteReceipt, Option<u64>), FailedOperation> {
        updates::put_returning_expiry(&self.groups.coordinator, key, value, options).await
    }

    async fn write_if(
        &self,
        key: Key,
        write: ConditionalWrite,
        options: OperationOptions,
    ) -> Result<(ConditionalResult, Option<u64>), FailedOperation> {
        updates::write_if(&self.groups.coordinator, key, write, options).await
    }

    async fn update(
        &self,
        key: Key,
        write: UpdateWrite,
        options: OperationOptions,
    ) -> Result<UpdateReceipt, FailedOperation> {
        updates::update(&self.groups.coordinator, key, write, options).await
    }

    async fn list(&self, query: ListQuery) -> Result<ListResult, FailedOperation> {
        dispatch::list(&self.groups.coordinator, query).await
    }

    async fn watch(&self, query: WatchQuery, account: Arc<TokenAccount>) -> Result<NoticeStream, WatchError> {
        watcher::watch(&self.groups.watch, query, account).await
    }

    fn now_micros(&self) -> u64 {
        clocks::now_micros(&self.groups.members)
    }

    async fn explain(&self, key: Key, options: OperationOptions) -> Result<KeyExplanation, FailedOperation> {
        explain::explain_key(&self.groups.coordinator, key, options.deadline).await
    }

    fn replica_in_zone(&self, key: &Key) -> Option<NodeAddress> {
        self.groups.coordinator.replica_in_zone(key)
    }

    fn view(&self) -> ClusterView {
        view::build_cluster_view(&self.groups.status)
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        self.groups.replica.ring().map(|ring| ring.cluster())
    }

    fn is_closed(&self) -> Option<bool> {
        self.groups.replica.ring().map(|ring| ring.is_closed())
    }

    async fn open(&self) -> Result<Option<EpochNumber>, String> {
        change::open(&self.groups.ring).await
    }

    async fn health(&self) -> HealthDocument {
        health::assess_now(&self.groups.status).await
    }

    fn last_health(&self) -> HealthDocument {
        health::assess_cached(&self.groups.status)
    }

    async fn note_actor(&self, epoch: EpochNumber, actor: String) {
        let _stored = self.groups.status.actors.add([(epoch.0, actor)].into()).await;
    }

    async fn record_backup(&self, request: BackupRequest) -> Result<BackupDocument, String> {
        self.groups.status.backup.record(request).await
    }

    async fn list_tokens(&self, caller: Option<TokenHash>) -> TokenListDocument {
        tokens::change::list(&self.groups.tokens, caller).await
    }

    async fn change_tokens(
        &self,
        change: TokenChange,
        caller: Option<TokenHash>,
    ) -> Result<TokenChangeDocument, TokenChangeError> {
        tokens::change::execute(&self.groups.tokens, &change, caller).await
    }

    fn knows_tokens(&self) -> bool {
        self.groups.tokens.is_complete()
    }

    fn token_registry(&self) -> TokenRegistry {
        self.groups.tokens.registry()
    }

    async fn quorum_token_registry(&self) -> Result<TokenRegistry, TokenChangeError> {
        tokens::change::read_quorum(&self.groups.tokens).await
    }

    async fn relay(&self, peer: NodeId, request: Bytes, deadline: Instant) -> Result<Bytes, RelayError> {
        super::status::relay::send(&self.groups.status, peer, request, deadline).await
    }

    fn liveness(&self) -> Vec<ProbeCheck> {
        view::liveness(&self.groups.status)
    }

    fn readiness(&self) -> Vec<ProbeCheck> {
        view::readiness(&self.groups.status)
    }

    async fn bootstrap(&self, request: BootstrapParams) -> Result<BootstrapOutcome, BootstrapError> {
        bootstrap::propose(&self.groups.ring, request).await
    }

    fn ring_history(&self) -> Vec<EpochView> {
        self.groups.status.actors.add_to(history::list(&self.groups.ring))
    }

    async fn change_ring(&self, change: RingChange) -> Result<RingChangeOutcome, RingChangeError> {
        rebalance::execute_ring_change(&self.groups.ring, change).await
    }

    async fn force_recovery(&self, lost: Option<Vec<NodeName>>) -> Result<RecoveryOutcome, RingChangeError> {
        recovery::force_replacement_epoch(&self.groups.ring, lost).await
    }

    fn set_draining(&self, draining: bool) {
        self.groups.members.set_draining(draining);
        self.groups.replica.feed.wake();
        self.groups.replica.advertise();
    }

    fn is_draining(&self) -> bool {
        self.groups.members.is_draining()
    }

    fn repair(&self) -> u64 {
        self.groups.repair.request_full_repair()
    }

    fn forget_deletes(&self) -> u64 {
        self.groups.gc.request()
    }

    fn reclaim(&self, start: bool) -> kvnode_api::types::ReclaimDocument {
        super::status::reclaim::start_or_report_reclaim(&self.groups.parts.storage, start)
    }

    async fn lease(&self, request: LeaseClaim) -> Result<LeaseDecision, LeaseError> {
        lease::handle_request(&self.groups.lease, request).await
    }
}
