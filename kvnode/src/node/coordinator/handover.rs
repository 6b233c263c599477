//! Hands a conditional write or an update to the replica that proposes it: a peer, or this node.
//!
//! Both ends are here. `conditional` chooses the replica, and `queued_writes` queues the work there.

use std::sync::Arc;
use std::time::Instant;

use protocol::id::NodeId;
use protocol::key::Key;
use protocol::register::ReplicaRefusal;
use protocol::register::result_cache::ResultQuery;
use protocol::register::update::UpdateStatus;

use super::contention::OnContention;
use super::failure::Applied;
use super::key_queue::ProposedWrite;
use super::route::KeyRoute;
use super::state::Coordinator;
use super::{failure, forward, queued_writes};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, UpdateReceipt};
use crate::peer::wire::update::{ForwardedWrite, QueuedWrite, UpdateMessage};
use crate::peer::{CallError, FailureKind, ForwardReply, PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// The result of handing a conditional write or an update to one replica.
pub(super) enum HandoverResult {
    Finished(Result<UpdateReceipt, FailedOperation>),
    /// The replica gave up with this failure, and another one may succeed.
    Declined(FailedOperation),
    /// The replica did not start the work.
    NotStarted,
    /// The connection broke, so the work may have been done.
    Lost,
}

/// Has a replica propose the work. `on_contention` applies only if the replica is this node.
pub(super) async fn send(
    coordinator: &Arc<Coordinator>,
    (route, key): (&KeyRoute, &Key),
    (node, on_contention): (NodeId, OnContention),
    work: QueuedWrite,
    options: OperationOptions,
) -> HandoverResult {
    if node != coordinator.id {
        return send_to_peer(coordinator, route, node, key, work, options).await;
    }
    match coordinate(coordinator, route.clone(), key.clone(), work, options, on_contention).await {
        // The local proposer fails this way when it leaves a contended key to another replica.
        Err(failed) if failed.failure.kind == FailureKind::NotReplica => HandoverResult::Declined(failed),
        result => HandoverResult::Finished(result),
    }
}

/// Asks `node` to propose the work. The result is `NotStarted` if the peer certainly did nothing, `Declined` if it
/// failed where another replica may succeed, and `Lost` if its outcome is unknown.
async fn send_to_peer(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    node: NodeId,
    key: &Key,
    work: QueuedWrite,
    options: OperationOptions,
) -> HandoverResult {
    let forwarded = ForwardedWrite {
        until: clocks::wall_micros_at(options.deadline),
        epoch: route.epoch_number(),
        key: key.clone(),
        consistency: options.consistency,
        work,
    };
    let Ok(request) = UpdateMessage::Run(forwarded).encode().map(PeerRequest::Update) else {
        return HandoverResult::NotStarted;
    };

    let reply = coordinator.peers.request(node, &request, TrafficClass::Client, options.deadline).await;
    let (verdict, acked) = match reply {
        Ok(PeerReply::Update(body)) => match UpdateMessage::decode(body) {
            Ok(UpdateMessage::Done(verdict, acked)) => (verdict, acked),
            Ok(UpdateMessage::ContendedDone(verdict, acked)) => {
                coordinator.activities.mark_contended(key, clock::monotonic_now());
                (verdict, acked)
            }
            _ => return HandoverResult::Lost,
        },
        Ok(PeerReply::Forward(ForwardReply::Failed(failure))) => {
            return on_peer_failure(coordinator, key, failure::with_context(route, failure));
        }
        Err(CallError::NotConnected | CallError::QueueFull | CallError::TooLarge) => {
            return HandoverResult::NotStarted;
        }
        Ok(PeerReply::Refused(refusal)) => {
            coordinator.record_refusal(refusal);
            return HandoverResult::NotStarted;
        }
        Err(CallError::TimedOut) => return HandoverResult::Finished(Err(failure::timed_out(route, Applied::Maybe))),
        Err(CallError::Broken) | Ok(_) => return HandoverResult::Lost,
    };

    let replaced = verdict.ending == UpdateStatus::Replaced;
    let wrote = forward::build_receipt(route, verdict.stamp, replaced, acked);
    HandoverResult::Finished(Ok(UpdateReceipt { verdict, wrote }))
}

/// Decides whether the failure that a peer reported is final, or whether another replica should be tried.
fn on_peer_failure(coordinator: &Coordinator, key: &Key, failed: FailedOperation) -> HandoverResult {
    // The mark keeps this node from proposing the key's next write itself, against the peer's full queue.
    if failed.failure.kind == FailureKind::Overloaded {
        coordinator.activities.mark_contended(key, clock::monotonic_now());
    }

    let may_succeed_elsewhere = matches!(failed.failure.kind, FailureKind::NotReplica | FailureKind::QuorumUnavailable);
    if may_succeed_elsewhere { HandoverResult::Declined(failed) } else { HandoverResult::Finished(Err(failed)) }
}

/// Whether a peer replies in time to an empty query, which takes the path of a write but needs no disk.
pub(super) async fn responds(coordinator: &Coordinator, peer: NodeId, deadline: Instant) -> bool {
    let query = UpdateMessage::Recall(ResultQuery { lineage: 0, range: (0, 0), slots: Vec::new() });
    let Ok(request) = query.encode().map(PeerRequest::Update) else { return false };
    coordinator.peers.request(peer, &request, TrafficClass::Client, deadline).await.is_ok()
}

/// Proposes a conditional write or an update that a peer handed over.
pub(super) async fn handle_forwarded(
    coordinator: &Arc<Coordinator>,
    from: NodeId,
    forwarded: ForwardedWrite,
    deadline: Instant,
) -> PeerReply {
    let ForwardedWrite { epoch, key, consistency, work, .. } = forwarded;
    let route = match coordinator.route(&key) {
        Ok(route) if route.epoch_number() != epoch => {
            return PeerReply::Refused(ReplicaRefusal::WrongEpoch { current: route.epoch_number() });
        }
        Ok(route) if route.includes_self() => route,
        _ => return PeerReply::Refused(ReplicaRefusal::NotReplica),
    };

    let activities = &coordinator.activities;
    let options = OperationOptions { consistency, deadline };
    // Registering the request detects whether several nodes send work for the key. The reply then reports that
    // the key is contended, so that the peer keeps forwarding.
    let _active = activities.start(&key, from, clock::monotonic_now());
    match coordinate(coordinator, route, key.clone(), work, options, OnContention::Retry).await {
        Ok(UpdateReceipt { verdict, wrote }) if activities.is_contended(&key, clock::monotonic_now()) => {
            encode_reply(&UpdateMessage::ContendedDone(verdict, wrote.acked))
        }
        Ok(UpdateReceipt { verdict, wrote }) => encode_reply(&UpdateMessage::Done(verdict, wrote.acked)),
        Err(failed) => PeerReply::Forward(ForwardReply::Failed(failed.failure)),
    }
}

/// Encodes a reply. An empty one leaves the outcome open, whereas a refusal would mean that nothing was done.
pub(super) fn encode_reply(message: &UpdateMessage) -> PeerReply {
    PeerReply::Update(message.encode().unwrap_or_default())
}

/// Proposes work on this node, which must be a replica of the key.
async fn coordinate(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    work: QueuedWrite,
    options: OperationOptions,
    on_contention: OnContention,
) -> Result<UpdateReceipt, FailedOperation> {
    coordinator.check_reachable(&route, options.consistency)?;
    queued_writes::run(coordinator, &route, &key, ProposedWrite { write: work, on_contention }, options).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use protocol::quorum::Consistency;
    use protocol::record::Content;
    use protocol::register::acceptor::OperationId;
    use protocol::register::cas::{CasCondition, CasWrite, PriorAttempt};

    use super::*;
    use crate::node::tests::{rings, start_alone};
    use crate::peer::OperationFailure;

    #[tokio::test]
    async fn write_that_cannot_succeed_does_not_queue() {
        let (node, [ring, _], key) = (start_alone().await, rings(), Key::parse("k").expect("a key"));
        node.replica.install(ring);
        let _busy = node.coordinator.key_queues.acquire(&key).await;
        let (id, earlier) = (OperationId(1), PriorAttempt::None);
        let change = CasWrite {
            id,
            issued: None,
            session: None,
            earlier,
            condition: CasCondition::Absent,
            content: Content::Tombstone,
        };
        let deadline = clock::monotonic_now() + Duration::from_secs(60);
        let (route, options) = (
            node.coordinator.route(&key).expect("a ring"),
            OperationOptions { consistency: Consistency::All, deadline },
        );
        let result =
            coordinate(&node.coordinator, route, key, QueuedWrite::Change(change), options, OnContention::Retry)
                .now_or_never();
        let expected =
            OperationFailure { kind: FailureKind::QuorumUnavailable, may_be_applied: false, required: 3, received: 1 };
        assert_eq!(result.expect("it did not wait").err().map(|failed| failed.failure), Some(expected));
    }
}
