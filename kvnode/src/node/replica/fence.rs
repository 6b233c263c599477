//! The epoch fence: checks that a request has this node's epoch and that this node may serve the partition.
//!
//! A write is checked twice, on arrival and once it is durable. An epoch adopted in between may make other nodes copy
//! this node's data, and a write that they could have missed must not be acknowledged. A read is also checked twice,
//! because its partition may be removed while it waits for the disk. Requests from peers and from this node's own
//! coordinator pass the same checks.

use std::sync::Arc;

use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::{OfferVerdict, ReplicaRefusal, ReplicaReply, ReplicaRequest};
use protocol::ring::rebuild::check_fence;
use protocol::stamp::Stamp;

use super::local;
use super::put_deadlines::PutDeadlines;
use super::state::Replica;
use crate::peer::{PeerReply, Responder, ScanRequest};
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

impl Replica {
    /// Checks that this node may serve `partition` under `epoch`.
    pub(in crate::node) fn check_fence(
        &self,
        epoch: EpochNumber,
        partition: PartitionId,
    ) -> Result<(), ReplicaRefusal> {
        self.check_fence_for_each(epoch, &[partition])
    }

    /// Checks that this node may serve all partitions of a scan.
    pub(in crate::node) fn check_scan_fence(&self, request: &ScanRequest) -> Result<(), ReplicaRefusal> {
        self.check_fence_for_each(request.epoch, &request.partitions)
    }

    /// Always `requested` outside the simulator, where a disabled fence takes every request for a current one.
    fn epoch_to_check(&self, requested: EpochNumber) -> EpochNumber {
        if Safeguard::Fence.is_on() { requested } else { self.epoch_number() }
    }

    /// Checks that this node may serve all `partitions` under `epoch`, and returns the first refusal otherwise.
    fn check_fence_for_each(&self, epoch: EpochNumber, partitions: &[PartitionId]) -> Result<(), ReplicaRefusal> {
        let ring = self.epoch.load();
        let rebuilt = self.rebuilt.load();
        let stale = self.stale.load();
        let epoch = self.epoch_to_check(epoch);

        for partition in partitions {
            match check_fence(ring.as_deref(), rebuilt.as_deref(), self.id, epoch, *partition) {
                // Production never takes this arm. A test turns the safeguard off to prove that serving a partition
                // before it is copied loses writes.
                Err(ReplicaRefusal::Rebuilding) if !Safeguard::MergeBeforeVote.is_on() => {}
                verdict => verdict?,
            }
            // A partition that moved back here is not served until its outdated data is deleted.
            if stale.contains(partition) {
                return Err(ReplicaRefusal::Rebuilding);
            }
        }
        Ok(())
    }
}

/// Executes a request if it passes the fence. `done` is called exactly once and must not block. Only a peer's put has
/// `deadlines`.
pub(in crate::node) fn execute(
    replica: &Arc<Replica>,
    epoch: EpochNumber,
    request: ReplicaRequest,
    origin: WriteOrigin,
    deadlines: Option<PutDeadlines>,
    done: impl FnOnce(ReplicaReply) + Send + 'static,
) {
    // No epoch may be adopted between the check and the moment at which the request is in the store's queue.
    let _same_ring = replica.pin_epoch();
    match AdmittedRequest::check(replica, epoch, &request) {
        Ok(admitted) => admitted.execute(replica, request, origin, deadlines, done),
        Err(refusal) => done(ReplicaReply::Refused(refusal)),
    }
}

/// A request that has passed the first check of the epoch fence.
pub(super) struct AdmittedRequest {
    epoch: EpochNumber,
    partition: PartitionId,
    /// The key and stamp of a write.
    written: Option<(Key, Stamp)>,
}

impl AdmittedRequest {
    /// Applies the first check. The epoch must stay pinned until the request is in the store's queue.
    pub(super) fn check(
        replica: &Replica,
        epoch: EpochNumber,
        request: &ReplicaRequest,
    ) -> Result<Self, ReplicaRefusal> {
        debug_assert!(replica.is_epoch_pinned(), "the epoch is pinned while a request is admitted");

        let partition = request.partition();
        replica.check_fence(epoch, partition)?;
        Ok(Self { epoch, partition, written: request.written().map(|(key, stamp)| (key.clone(), stamp)) })
    }

    /// Executes the request on its own, and confirms its reply.
    pub(super) fn execute(
        self,
        replica: &Arc<Replica>,
        request: ReplicaRequest,
        origin: WriteOrigin,
        deadlines: Option<PutDeadlines>,
        done: impl FnOnce(ReplicaReply) + Send + 'static,
    ) {
        let callback_replica = Arc::clone(replica);
        let confirm = move |reply| done(self.confirm(&callback_replica, reply));
        local::execute(&replica.storage, request, origin, deadlines, confirm);
    }

    /// Adds a durable write to the change feed, and applies the second check to the store's reply.
    pub(super) fn confirm(self, replica: &Replica, reply: ReplicaReply) -> ReplicaReply {
        if let Some((key, stamp)) = self.written.as_ref().filter(|_| reply.is_stored()) {
            replica.feed.record_write(key, *stamp);
        }

        let Err(refusal) = replica.check_fence(self.epoch, self.partition) else { return reply };
        match reply {
            // The coordinator needs the verdict on its offer, because it cannot repeat it.
            ReplicaReply::Offered { verdict: OfferVerdict::Stored, previous } => {
                ReplicaReply::Offered { verdict: OfferVerdict::StoredInOldEpoch, previous }
            }
            ReplicaReply::Offered { .. } | ReplicaReply::Refused(_) => reply,
            _ => ReplicaReply::Refused(refusal),
        }
    }
}

/// Merges a batch of hinted or repaired records, with the same two checks as a single write.
pub(in crate::node) fn write_many(
    replica: &Arc<Replica>,
    epoch: EpochNumber,
    records: Vec<(PartitionId, Key, Record)>,
    respond: Responder,
) {
    let _same_ring = replica.pin_epoch();
    for (partition, _, record) in &records {
        if let Err(refusal) = replica.check_fence(epoch, *partition) {
            return respond(PeerReply::Refused(refusal));
        }
        replica.observe(record.stamp);
    }

    let callback_replica = Arc::clone(replica);
    let written = records.iter().map(|(partition, key, record)| (*partition, key.clone(), record.stamp));
    let written: Vec<_> = written.collect();
    replica.storage.write_many(records, move |result| {
        if let Err(error) = result {
            return respond(PeerReply::Refused(local::to_refusal(&error)));
        }
        for (_, key, stamp) in &written {
            callback_replica.feed.record_write(key, *stamp);
        }

        // The epoch may have changed while the records were being written.
        let checked = written.iter().try_for_each(|(partition, ..)| callback_replica.check_fence(epoch, *partition));
        respond(checked.map_or_else(PeerReply::Refused, |()| PeerReply::WrittenMany));
    });
}

/// Merges a write that this node coordinated but refused as a replica, for example because it adopted the next epoch
/// first. The other replicas have the write and hold no hint for this node.
pub(in crate::node) fn merge_refused_write(replica: &Arc<Replica>, partition: PartitionId, key: &Key, record: &Record) {
    let _same_ring = replica.pin_epoch();
    // A record below the GC horizon is left to repair, because its key may have been deleted and collected since.
    if replica.ring().is_some_and(|ring| ring.floor().has_passed(record.stamp)) {
        return;
    }
    let has_moved_away = replica.check_fence(replica.epoch_number(), partition) == Err(ReplicaRefusal::NotReplica);
    if has_moved_away {
        return;
    }
    // If the store cannot take the record now, anti-entropy brings it later.
    let lacks_space = record.version().is_value && replica.storage.disk_full();
    if lacks_space || replica.storage.has_lost_files() {
        return;
    }

    let callback_replica = Arc::clone(replica);
    let written = key.clone();
    let stamp = record.stamp;
    replica.storage.write(partition, key, record, WriteOrigin::Repair, move |result| match result {
        Ok(()) => callback_replica.feed.record_write(&written, stamp),
        Err(error) => tracing::warn!(%partition, %error, "this node missed a write that other replicas have"),
    });
}
