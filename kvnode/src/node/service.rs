//! All that the API sees of the node, as a trait, so that the API can be tested against a small fake.
//!
//! Every method is safe to call at any time, also before there is a ring. An operation that was started runs to
//! its end even if the returned future is dropped.

use std::sync::Arc;

use kvnode_api::types::{BackupDocument, BackupRequest, HealthDocument};
use protocol::id::{ClusterId, EpochNumber, NodeName};
use protocol::key::Key;
use protocol::lease;

use super::operation::{
    BatchItem, BatchOutcome, Changed, ConditionalWrite, Explained, Failed, FailureKind, Got, ListQuery, Listed,
    OperationFailure, Options, PutValue, UpdateWrite, Updated, Wrote,
};
use super::watch::{Notices, WatchError, WatchQuery};
use crate::admission::{Account, Capacity};

pub use super::admin::{
    Bootstrap, BootstrapError, Bootstrapped, ChangeView, Check, ClockView, ClusterView, EpochView, LeaseError,
    LocalView, NodeView, Recovered, RepairView, RingChange, RingChangeError, RingChanged,
};

/// The node, as the API uses it.
pub trait NodeService: Clone + Send + Sync + 'static {
    /// Reads a key.
    fn get(&self, key: Key, options: Options) -> impl Future<Output = Result<Got, Failed>> + Send;
    /// Writes a key.
    fn put(&self, key: Key, value: PutValue, options: Options) -> impl Future<Output = Result<Wrote, Failed>> + Send;
    /// Deletes a key; idempotent.
    fn delete(&self, key: Key, options: Options) -> impl Future<Output = Result<Wrote, Failed>> + Send;
    /// Writes or deletes a key if a condition holds, which is judged and done as one step.
    fn write_if(
        &self,
        key: Key,
        write: ConditionalWrite,
        options: Options,
    ) -> impl Future<Output = Result<Changed, Failed>> + Send;
    /// Runs operations together, and returns an outcome for each. `None` means that nothing was changed, and that the
    /// caller must run the operation on its own. That is all that the default does.
    fn batch(
        &self,
        items: Vec<BatchItem>,
        _options: Options,
    ) -> impl Future<Output = Vec<Option<BatchOutcome>>> + Send {
        std::future::ready(vec![None; items.len()])
    }
    /// [`Self::put`] that also returns when the value expires, in microseconds since 1970. The default does not know.
    fn put_until(
        &self,
        key: Key,
        value: PutValue,
        options: Options,
    ) -> impl Future<Output = Result<(Wrote, Option<u64>), Failed>> + Send {
        async move { Ok((self.put(key, value, options).await?, None)) }
    }
    /// The same for [`Self::write_if`]. A retry returns the expiry time of the attempt that was applied.
    fn write_if_until(
        &self,
        key: Key,
        write: ConditionalWrite,
        options: Options,
    ) -> impl Future<Output = Result<(Changed, Option<u64>), Failed>> + Send {
        async move { Ok((self.write_if(key, write, options).await?, None)) }
    }
    /// Updates a key atomically. The default refuses, as a release without updates does.
    fn update(
        &self,
        _key: Key,
        _write: UpdateWrite,
        _options: Options,
    ) -> impl Future<Output = Result<Updated, Failed>> + Send {
        let failure =
            OperationFailure { kind: FailureKind::OldReplica, may_be_applied: false, required: 0, received: 0 };
        std::future::ready(Err(Failed { failure, epoch: EpochNumber(0), partition: None, replicas_total: 0 }))
    }
    /// One page of keys in order.
    fn list(&self, query: ListQuery) -> impl Future<Output = Result<Listed, Failed>> + Send;
    /// What changes under a prefix, until the client goes away or is to ask another node.
    fn watch(&self, query: WatchQuery) -> impl Future<Output = Result<Notices, WatchError>> + Send;
    /// The same within a token's share of the watchers and the memory.
    fn watch_as(
        &self,
        query: WatchQuery,
        _account: Arc<Account>,
    ) -> impl Future<Output = Result<Notices, WatchError>> + Send {
        self.watch(query)
    }
    /// The capacity that its transfers draw on, if the API is to share it. Without one, the API has its own.
    fn capacity(&self) -> Option<Arc<Capacity>> {
        None
    }
    /// Why a key reads as it does.
    fn explain(&self, key: Key, options: Options) -> impl Future<Output = Result<Explained, Failed>> + Send;
    /// What this node believes of the cluster.
    fn view(&self) -> ClusterView;
    /// The id of the cluster; none until this node has a ring.
    fn cluster_id(&self) -> Option<ClusterId> {
        self.view().cluster
    }
    /// Asks every member for its report and assesses the cluster.
    fn health(&self) -> impl Future<Output = HealthDocument> + Send {
        std::future::ready(self.last_health())
    }
    /// Assesses the cluster without waiting, from the reports at hand. The default has none.
    fn last_health(&self) -> HealthDocument {
        kvnode_api::health::assess(&self.view().facts())
    }
    /// Durably notes who asked for an epoch, for the ring's history. The default forgets it.
    fn note_actor(&self, _epoch: EpochNumber, _actor: String) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
    /// Durably records a complete backup, or returns why it cannot. The default has no store.
    fn record_backup(&self, _request: BackupRequest) -> impl Future<Output = Result<BackupDocument, String>> + Send {
        std::future::ready(Err("this node has no store".to_owned()))
    }
    /// The checks behind `/livez`: the event loop turns, the committer is not stuck.
    fn liveness(&self) -> Vec<Check>;
    /// The checks behind `/readyz`: ring known, store open, not draining.
    fn readiness(&self) -> Vec<Check>;
    /// Forms the first ring; safe to repeat with the same act.
    fn bootstrap(&self, act: Bootstrap) -> impl Future<Output = Result<Bootstrapped, BootstrapError>> + Send;
    /// The last epochs of the ring as this node adopted them, oldest first.
    fn ring_history(&self) -> Vec<EpochView>;
    /// Takes nodes into the ring, empties them or takes them out; safe to repeat. Partitions move in the background.
    fn change_ring(&self, change: RingChange) -> impl Future<Output = Result<RingChanged, RingChangeError>> + Send;
    /// Forces a ring on what is left after these nodes lost their data; without names only tells what that would cost.
    fn force_recovery(
        &self,
        lost: Option<Vec<NodeName>>,
    ) -> impl Future<Output = Result<Recovered, RingChangeError>> + Send;
    /// Turns draining on or off: `/readyz` fails and peers send no new client work while on.
    fn set_draining(&self, draining: bool);
    /// Whether draining is on. Asked for every request.
    fn is_draining(&self) -> bool;
    /// Has this node compare its copies with the others' now; the number of that look, as the view tells it.
    fn repair(&self) -> u64;
    /// Has all nodes forget the deletes made so far; the time up to which, in microseconds.
    fn forget_deletes(&self) -> u64;
    /// The progress of returning disk space. With `start`, begins that first unless it is running.
    fn reclaim(&self, _start: bool) -> kvnode_api::types::ReclaimDocument {
        kvnode_api::types::ReclaimDocument::default()
    }
    /// Grants, renews, refuses or takes back the operators' lease; what is granted is durable. Safe to repeat.
    fn lease(&self, ask: lease::Ask) -> impl Future<Output = Result<lease::Answer, LeaseError>> + Send;
}
