//! A fake node that keeps its keys in a map and fails on demand.
//!
//! Stamps count up from 1 with writer 0xa, so that tests can assert exact responses. It has no quorum logic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use kvnode_api::tokens::{TokenChange, TokenChangeDocument, TokenHash, TokenListDocument, TokenRegistry};
use kvnode_api::types::{BackupDocument, BackupRequest, HealthDocument, ReclaimDocument};
use parking_lot::Mutex;
use protocol::id::{ClusterId, EpochNumber, NodeId, NodeName, PartitionId};
use protocol::key::Key;
use protocol::lease::{Lease, LeaseClaim, LeaseDecision};
use protocol::record::{Content, Record, Value};
use protocol::ring::epoch::NodeAddress;
use protocol::stamp::Stamp;
use protocol::watch::{ObservedVersion, WatchCursor};

use crate::admission::TokenAccount;
use crate::node::operation::{
    BatchItem, BatchOutcome, ConditionalResult, ConditionalWrite, FailedOperation, FailureKind, KeyExplanation,
    ListQuery, ListResult, MemberState, OperationFailure, OperationOptions, PutValue, ReadResult, ReplicaExplanation,
    UpdateEffect, UpdateId, UpdateReceipt, UpdateResult, UpdateStatus, UpdateWrite, WriteReceipt,
};
use crate::node::service::{
    BootstrapError, BootstrapOutcome, BootstrapParams, ClusterView, EpochView, LeaseError, LocalView, NodeService,
    NodeView, ProbeCheck, RecoveryOutcome, RelayError, RingChange, RingChangeError, RingChangeOutcome,
    TokenChangeError,
};
use crate::node::watch::{NoticeStream, WatchError, WatchNotice, WatchQuery, WatchedChange};

/// The fake node's fixed wall time.
const NOW_MICROS: u64 = 1_700_000_000_000_000;

#[derive(Clone, Default)]
pub(super) struct FakeNode {
    pub(super) state: Arc<Mutex<FakeState>>,
}

#[derive(Default)]
pub(super) struct FakeState {
    keys: BTreeMap<Key, Record>,
    stamps: u64,
    pub(super) is_closed: bool,
    pub(super) has_no_ring: bool,
    pub(super) lacks_tokens: bool,
    /// The failure of every data operation, and whether the operation may have been applied.
    pub(super) failure: Option<(FailureKind, bool)>,
    /// Number of operations that succeed before the disk is reported full.
    pub(super) operations_until_disk_full: Option<usize>,
    /// Keys whose partitions have no quorum. While there is one, listings fail too.
    pub(super) unavailable: Vec<String>,
    /// Whether one replica of those keys is left.
    pub(super) has_last_replica: bool,
    /// Whether gets, listings and conditional writes let other requests run first.
    pub(super) yields: bool,
    /// Whether gets and watches wait for ever.
    pub(super) stuck: bool,
    pub(super) draining: bool,
    /// Whether all other nodes are dead.
    pub(super) alone: bool,
    lease: Option<Lease>,
    /// The consistency level of the last operation.
    pub(super) last_consistency: &'static str,
    /// The issue time and session of each conditional write and update.
    pub(super) conditional_writes: Vec<(Option<u32>, Option<UpdateId>)>,
    pub(super) last_ttl: Option<Duration>,
    pub(super) last_deadline: Option<Instant>,
}

impl FakeNode {
    fn begin(&self, options: OperationOptions) -> Result<(), FailedOperation> {
        let mut state = self.state.lock();
        state.last_consistency = options.consistency.name();
        state.last_deadline = Some(options.deadline);
        let disk_full = (state.operations_until_disk_full == Some(0)).then_some((FailureKind::DiskFull, false));
        state.operations_until_disk_full = state.operations_until_disk_full.map(|left| left.saturating_sub(1));
        let Some((kind, may_be_applied)) = state.failure.or(disk_full) else {
            return Ok(());
        };
        let (required, received) = if kind == FailureKind::NoRing { (0, 0) } else { (2, 1) };
        let failure = OperationFailure { kind, may_be_applied, required, received };
        Err(FailedOperation { failure, epoch: EpochNumber(7), partition: Some(PartitionId(113)), replicas_total: 3 })
    }

    fn check_available(&self, is_needed: impl Fn(&str) -> bool) -> Result<(), FailedOperation> {
        if !self.state.lock().unavailable.iter().any(|key| is_needed(key)) {
            return Ok(());
        }
        let failure =
            OperationFailure { kind: FailureKind::QuorumUnavailable, may_be_applied: false, required: 2, received: 1 };
        Err(FailedOperation { failure, epoch: EpochNumber(7), partition: Some(PartitionId(113)), replicas_total: 3 })
    }

    async fn maybe_yield(&self) {
        if self.state.lock().yields {
            tokio::task::yield_now().await;
        }
    }

    fn write(&self, key: Key, content: Content) -> WriteReceipt {
        let mut state = self.state.lock();
        state.stamps += 1;
        let stamp = Stamp { time: state.stamps, writer: 0xa, rmw: 0 };
        let before = state.keys.insert(key, Record { stamp, content });
        let replaced = before.is_some_and(|record| record.live_value(0).is_some());
        receipt(stamp, replaced)
    }
}

fn receipt(stamp: Stamp, replaced: bool) -> WriteReceipt {
    WriteReceipt {
        stamp,
        replaced,
        acked: acked_node_names(),
        replicas_total: 3,
        zones_acked: 2,
        epoch: EpochNumber(7),
    }
}

fn expiry_after(ttl: Duration) -> u64 {
    NOW_MICROS + u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)
}

fn to_stored_value(value: PutValue) -> Value {
    Value { bytes: value.bytes, content_type: value.content_type, expires_at: value.ttl.map(expiry_after) }
}

impl NodeService for FakeNode {
    async fn get(&self, key: Key, options: OperationOptions) -> Result<ReadResult, FailedOperation> {
        self.maybe_yield().await;
        if self.state.lock().stuck {
            std::future::pending::<()>().await;
        }
        self.begin(options)?;
        self.check_available(|other| other.as_bytes() == key.as_bytes())?;
        let state = self.state.lock();
        let value = state.keys.get(&key).and_then(|record| Some((record.stamp, record.live_value(0)?.clone())));
        Ok(ReadResult { value, epoch: EpochNumber(7) })
    }

    async fn put(&self, key: Key, value: PutValue, options: OperationOptions) -> Result<WriteReceipt, FailedOperation> {
        self.begin(options)?;
        self.check_available(|other| other.as_bytes() == key.as_bytes())?;
        self.state.lock().last_ttl = value.ttl;
        Ok(self.write(key, Content::Value(to_stored_value(value))))
    }

    async fn delete(&self, key: Key, options: OperationOptions) -> Result<WriteReceipt, FailedOperation> {
        self.begin(options)?;
        self.check_available(|other| other.as_bytes() == key.as_bytes())?;
        Ok(self.write(key, Content::Tombstone))
    }

    async fn write_if(
        &self,
        key: Key,
        write: ConditionalWrite,
        options: OperationOptions,
    ) -> Result<(ConditionalResult, Option<u64>), FailedOperation> {
        self.maybe_yield().await;
        self.begin(options)?;
        self.check_available(|other| other.as_bytes() == key.as_bytes())?;
        self.state.lock().conditional_writes.push((write.issued, write.session));
        let before = protocol::record::version_of(self.state.lock().keys.get(&key));
        if !write.condition.is_met_by(before, 0) {
            let current = before.is_value.then_some(before.stamp);
            return Ok((ConditionalResult::NotMet { current, epoch: EpochNumber(7) }, None));
        }
        let value = write.value.map(to_stored_value);
        let expires_at = value.as_ref().and_then(|value| value.expires_at);
        Ok((ConditionalResult::Wrote(self.write(key, value.map_or(Content::Tombstone, Content::Value))), expires_at))
    }

    async fn batch(&self, items: Vec<BatchItem>, _options: OperationOptions) -> Vec<Option<BatchOutcome>> {
        vec![None; items.len()]
    }

    async fn put_until(
        &self,
        key: Key,
        value: PutValue,
        options: OperationOptions,
    ) -> Result<(WriteReceipt, Option<u64>), FailedOperation> {
        let expires_at = value.ttl.map(expiry_after);
        Ok((self.put(key, value, options).await?, expires_at))
    }

    /// Applies puts and deletes. Tests of the other updates use real nodes.
    async fn update(
        &self,
        key: Key,
        write: UpdateWrite,
        options: OperationOptions,
    ) -> Result<UpdateReceipt, FailedOperation> {
        self.begin(options)?;
        self.check_available(|other| other.as_bytes() == key.as_bytes())?;
        let UpdateEffect::Write(mut content) = write.effect else { panic!("the fake node computes no value") };
        self.state.lock().conditional_writes.push((write.issued, None));
        let expires_at = write.ttl.map(expiry_after);
        if let Content::Value(value) = &mut content {
            value.expires_at = expires_at;
        }
        let wrote = self.write(key, content);
        let status = if wrote.replaced { UpdateStatus::Replaced } else { UpdateStatus::Created };
        Ok(UpdateReceipt { verdict: UpdateResult { expires_at, ..UpdateResult::of(status, wrote.stamp) }, wrote })
    }

    fn replica_in_zone(&self, _key: &Key) -> Option<NodeAddress> {
        None
    }

    async fn list(&self, query: ListQuery) -> Result<ListResult, FailedOperation> {
        self.maybe_yield().await;
        self.begin(OperationOptions { consistency: protocol::quorum::Consistency::Quorum, deadline: query.deadline })?;
        let is_served = query.consistency == protocol::quorum::Consistency::One && self.state.lock().has_last_replica;
        self.check_available(|_| !is_served)?;
        let state = self.state.lock();
        let inside =
            |key: &Key| key.as_bytes() >= &*query.start && (query.end.is_empty() || key.as_bytes() < &*query.end);
        let live = |(key, record): (&Key, &Record)| Some((key.clone(), record.live_value(0).map(|_| record.clone())?));
        let mut items: Vec<_> = state.keys.iter().filter(|(key, _)| inside(key)).filter_map(live).collect();
        let next = items.get(query.limit).map(|(key, _)| key.to_bytes());
        items.truncate(query.limit);
        Ok(ListResult { items, next, epoch: EpochNumber(7), counted: None })
    }

    async fn watch(&self, query: WatchQuery, _account: Arc<TokenAccount>) -> Result<NoticeStream, WatchError> {
        if self.state.lock().alone {
            return Err(WatchError::Unreachable);
        }
        let state = self.state.lock();
        let reported = state.keys.iter().filter(|(key, _)| key.as_bytes().starts_with(&query.prefix));
        let notices = reported.map(|(key, record)| {
            let seen = ObservedVersion { stamp: record.stamp, ended: false };
            let change = Arc::new(WatchedChange::new(key.clone(), seen, record.live_value(0).cloned()));
            WatchNotice::Changed { change, cursor: None }
        });
        let cursor = WatchCursor { epoch: EpochNumber(7), ended_by: 0, positions: Vec::new() };
        let notices: Vec<_> =
            notices.chain([WatchNotice::Complete, WatchNotice::Quiet(Some(Arc::new(cursor)))]).collect();
        let rest = futures_util::stream::pending().take(usize::from(state.stuck));
        Ok(Box::pin(futures_util::stream::iter(notices).chain(rest)))
    }

    async fn explain(&self, key: Key, options: OperationOptions) -> Result<KeyExplanation, FailedOperation> {
        self.begin(options)?;
        let stamp = self.state.lock().keys.get(&key).map(|record| record.stamp);
        let replica = |name: &str, latency: Option<Duration>| ReplicaExplanation {
            name: format!("{name}1").parse().expect("a name"),
            zone: name.parse().expect("a zone"),
            stamp: latency.and(stamp),
            tombstone: false,
            expired: false,
            latency,
            hints: 0,
        };
        let replicas = vec![replica("a", Some(Duration::from_micros(250))), replica("b", None)];
        Ok(KeyExplanation { partition: PartitionId(113), epoch: EpochNumber(7), replicas })
    }

    fn now_micros(&self) -> u64 {
        NOW_MICROS
    }

    fn view(&self) -> ClusterView {
        let id = NodeId::from_bits;
        let node = |number: u128, zone: &str, state| NodeView {
            id: id(number),
            name: format!("{zone}1").parse().expect("a name"),
            zone: zone.parse().expect("a zone"),
            in_ring: true,
            state,
            since_micros: NOW_MICROS,
            incarnation: 2,
            version: "0.1.0".to_owned(),
            api: format!("127.0.{number}.1:8080"),
            peer: format!("127.0.{number}.1:7946"),
            gossip: format!("127.0.{number}.1:7947"),
            epoch: EpochNumber(7),
            hints: 0,
            connected: true,
        };
        ClusterView {
            this: id(1),
            cluster: Some(ClusterId::from_bits(0xc)),
            epoch: EpochNumber(7),
            epoch_hash: "ab".to_owned(),
            replicas: 3,
            nodes: vec![
                node(1, "a", MemberState::Alive),
                node(2, "b", MemberState::Dead),
                node(3, "c", if self.state.lock().alone { MemberState::Dead } else { MemberState::Alive }),
            ],
            assignment: Arc::new(vec![vec![id(1), id(2), id(3)], vec![id(3), id(1), id(9)]]),
            change: None,
            local: LocalView {
                store_bytes: 4096,
                hints: BTreeMap::from([(id(2), 5)]),
                draining: self.state.lock().draining,
                pid: 42,
                started_micros: NOW_MICROS,
                now_micros: NOW_MICROS,
                ..LocalView::default()
            },
        }
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        self.view().cluster
    }

    fn knows_tokens(&self) -> bool {
        !self.state.lock().lacks_tokens
    }

    fn is_closed(&self) -> Option<bool> {
        let state = self.state.lock();
        (!state.has_no_ring).then_some(state.is_closed)
    }

    async fn open(&self) -> Result<Option<EpochNumber>, String> {
        Ok(std::mem::take(&mut self.state.lock().is_closed).then_some(EpochNumber(8)))
    }

    async fn health(&self) -> HealthDocument {
        self.last_health()
    }

    fn last_health(&self) -> HealthDocument {
        kvnode_api::health::assess(&self.view().facts())
    }

    async fn note_actor(&self, _epoch: EpochNumber, _actor: String) {}

    async fn record_backup(&self, _request: BackupRequest) -> Result<BackupDocument, String> {
        Err("this node has no store".to_owned())
    }

    async fn list_tokens(&self, caller: Option<TokenHash>) -> TokenListDocument {
        TokenListDocument { caller, ..TokenListDocument::default() }
    }

    async fn change_tokens(
        &self,
        _: TokenChange,
        _: Option<TokenHash>,
    ) -> Result<TokenChangeDocument, TokenChangeError> {
        Err(TokenChangeError::NotStored)
    }

    fn token_registry(&self) -> TokenRegistry {
        TokenRegistry::default()
    }

    async fn quorum_token_registry(&self) -> Result<TokenRegistry, TokenChangeError> {
        Err(TokenChangeError::NoQuorum(vec!["b1".to_owned(), "c1".to_owned()]))
    }

    async fn relay(&self, _peer: NodeId, _request: Bytes, _deadline: Instant) -> Result<Bytes, RelayError> {
        Err(RelayError::Unreachable)
    }

    fn reclaim(&self, _start: bool) -> ReclaimDocument {
        ReclaimDocument::default()
    }

    fn liveness(&self) -> Vec<ProbeCheck> {
        vec![ProbeCheck { name: "loop", failure: None }, ProbeCheck { name: "committer", failure: None }]
    }

    fn readiness(&self) -> Vec<ProbeCheck> {
        let draining = self.state.lock().draining.then(|| "draining on request".to_owned());
        let mut checks =
            vec![ProbeCheck { name: "ring", failure: None }, ProbeCheck { name: "draining", failure: draining }];
        if self.state.lock().operations_until_disk_full == Some(0) {
            checks.push(ProbeCheck { name: "disk", failure: Some("it is full".to_owned()) });
        }
        checks
    }

    async fn bootstrap(&self, request: BootstrapParams) -> Result<BootstrapOutcome, BootstrapError> {
        match request.nodes.len() {
            1 => Err(BootstrapError::Missing { missing: request.nodes }),
            2 => Err(BootstrapError::OtherRing { cluster: ClusterId::from_bits(1), nodes: request.nodes }),
            3 => Ok(BootstrapOutcome { cluster: ClusterId::from_bits(0xc), epoch: EpochNumber(1), already: false }),
            4 => Err(BootstrapError::NotAgreed { reason: "b1 did not answer".to_owned() }),
            5 => Err(BootstrapError::Unconfirmed { reason: "b1 did not confirm".to_owned() }),
            _ => Err(BootstrapError::Impossible { reason: "more replicas than nodes".to_owned() }),
        }
    }

    fn ring_history(&self) -> Vec<EpochView> {
        vec![EpochView { number: EpochNumber(7), at_micros: NOW_MICROS, text: "added c1".to_owned() }]
    }

    async fn force_recovery(&self, _lost: Option<Vec<NodeName>>) -> Result<RecoveryOutcome, RingChangeError> {
        Err(RingChangeError::NoRing)
    }

    async fn change_ring(&self, change: RingChange) -> Result<RingChangeOutcome, RingChangeError> {
        let named = |name: &str| change.add.iter().chain(&change.remove).any(|it| it.as_str() == name);
        let epoch = EpochNumber(7);
        match () {
            () if change.epoch.is_some_and(|it| it != epoch) => Err(RingChangeError::MovedOn { current: epoch }),
            () if named("x1") => Err(RingChangeError::Missing { missing: change.add }),
            () if named("b1") && !change.accept_risk => {
                Err(RingChangeError::Risky { zone: "a".parse().expect("a zone") })
            }
            () if change.abort => Err(RingChangeError::Refused { reason: "no rebalance is in progress".to_owned() }),
            () => {
                let partitions = change.add.into_iter().map(|name| (name, (0, 2))).collect();
                Ok(RingChangeOutcome { epoch: EpochNumber(8), moves: 2, partitions, loses: None })
            }
        }
    }

    fn set_draining(&self, draining: bool) {
        self.state.lock().draining = draining;
    }

    fn is_draining(&self) -> bool {
        self.state.lock().draining
    }

    fn repair(&self) -> u64 {
        7
    }

    fn forget_deletes(&self) -> u64 {
        NOW_MICROS
    }

    async fn lease(&self, request: LeaseClaim) -> Result<LeaseDecision, LeaseError> {
        let mut state = self.state.lock();
        let decision = request.decide(state.lease.clone(), NOW_MICROS);
        state.lease = Some(decision.lease.clone());
        Ok(decision)
    }
}

/// Returns a value of `length` bytes.
pub(super) fn value_with_length(length: usize) -> Bytes {
    Bytes::from(vec![b'v'; length])
}

fn acked_node_names() -> Vec<NodeName> {
    ["a1", "b1"].into_iter().map(|name| name.parse().expect("a name")).collect()
}
