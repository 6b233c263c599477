//! Forwards a read or a plain write to a replica, if this node is not one and cannot reach them all. An operation is
//! forwarded at most once.
//!
//! A read tries each replica in turn. If one is slow, the next is asked in parallel and the first good response wins. A
//! write moves to the next replica only if the previous one certainly did not start it, because it could take effect
//! twice under two stamps.

use std::sync::Arc;
use std::time::Instant;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::record::Record;

use super::failure::{Applied, timed_out, unreachable_replicas, with_context};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::write;
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, WriteReceipt};
use crate::peer::{
    CallError, FailureKind, ForwardReply, ForwardedOperation, OperationFailure, PeerReply, PeerRequest, TrafficClass,
};
use crate::runtime::clock;

/// Whether a read or a plain write needs no forwarding.
///
/// A node coordinates a key that it does not hold only while it reaches all replicas, so that hints are rarely left on
/// it.
pub(super) fn can_coordinate(coordinator: &Coordinator, route: &KeyRoute) -> bool {
    route.includes_self() || route.nodes().iter().all(|node| coordinator.reaches(*node))
}

/// Reads through a replica.
pub(super) async fn read(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: Key,
    options: OperationOptions,
) -> Result<Option<Record>, FailedOperation> {
    let operation = ForwardedOperation::Get { key, consistency: options.consistency };
    match forward_operation(coordinator, route, &operation, options.deadline).await? {
        ForwardReply::Got(record) => Ok(record),
        ForwardReply::Failed(failure) => Err(with_context(route, failure)),
        // This reply does not belong to a read, and counts as no reply.
        ForwardReply::Wrote { .. } => Err(unreachable_replicas(route, Applied::No)),
    }
}

/// Writes through a replica.
pub(super) async fn write(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: Key,
    intent: write::WriteContent,
    options: OperationOptions,
) -> Result<WriteReceipt, FailedOperation> {
    let operation = ForwardedOperation::Write { key, consistency: options.consistency, value: intent };
    match forward_operation(coordinator, route, &operation, options.deadline).await? {
        ForwardReply::Wrote { stamp, replaced, acked } => Ok(build_receipt(route, stamp, replaced, acked)),
        ForwardReply::Failed(failure) => Err(with_context(route, failure)),
        // This reply does not belong to a plain write, so its outcome is unknown.
        ForwardReply::Got(_) => Err(unreachable_replicas(route, Applied::Maybe)),
    }
}

/// Builds the client's receipt for a write that another node coordinated.
pub(super) fn build_receipt(
    route: &KeyRoute,
    stamp: protocol::stamp::Stamp,
    replaced: bool,
    acked: Vec<protocol::id::NodeName>,
) -> WriteReceipt {
    let mut zones: Vec<_> =
        route.epoch.nodes().iter().filter(|node| acked.contains(&node.name)).map(|node| &node.zone).collect();
    zones.sort();
    zones.dedup();
    WriteReceipt {
        stamp,
        replaced,
        replicas_total: route.preference().len(),
        zones_acked: zones.len(),
        acked,
        epoch: route.epoch_number(),
    }
}

/// The result of forwarding an operation to one replica.
enum ForwardAttempt {
    /// The final result; no other replica is tried.
    Final(Result<ForwardReply, FailedOperation>),
    /// Another replica may be tried. Holds this one's failure, if it reported one.
    Next(Option<OperationFailure>),
}

fn is_read(operation: &ForwardedOperation) -> bool {
    matches!(operation, ForwardedOperation::Get { .. })
}

/// Forwards the operation to one usable replica after another, until an attempt has a final result.
async fn forward_operation(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    operation: &ForwardedOperation,
    deadline: Instant,
) -> Result<ForwardReply, FailedOperation> {
    let mut last_failure = None;
    let mut pending = FuturesUnordered::new();
    let replicas = route.preference().iter().map(|replica| route.node(*replica));
    let replicas: Vec<_> = replicas.filter(|node| coordinator.members.is_usable(*node)).collect();
    for node in &replicas {
        pending.push(forward_to(coordinator, route, operation, *node, deadline));
        // A write goes to one replica at a time. A slow read is also sent to the next one.
        let may_hedge = is_read(operation) && replicas.last() != Some(node);
        let hedge_at = may_hedge.then(|| clock::monotonic_now() + coordinator.forward_delay(route));
        // This wait ends at `hedge_at`, or once all replicas that were asked have failed.
        while let Some(attempt) = next_reply(&mut pending, hedge_at).await {
            match attempt {
                ForwardAttempt::Final(result) => return result,
                ForwardAttempt::Next(replica_failure) => last_failure = replica_failure.or(last_failure),
            }
        }
    }
    Err(last_failure.map_or_else(|| unreachable_replicas(route, Applied::No), |failure| with_context(route, failure)))
}

/// Waits for the next reply. Returns `None` if no request is outstanding or the wait times out.
async fn next_reply<A: Future>(pending: &mut FuturesUnordered<A>, hedge_at: Option<Instant>) -> Option<A::Output> {
    match hedge_at {
        Some(end) => clock::until(end, pending.next()).await.flatten(),
        None => pending.next().await,
    }
}

/// Forwards the operation to one replica. Returns `Next`, with any failure worth reporting, if it is safe to try
/// another.
async fn forward_to(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    operation: &ForwardedOperation,
    node: NodeId,
    deadline: Instant,
) -> ForwardAttempt {
    let until = clocks::wall_micros_at(deadline);
    let request = PeerRequest::ForwardUntil { until, epoch: route.epoch_number(), operation: operation.clone() };
    let applied = if is_read(operation) { Applied::No } else { Applied::Maybe };

    match coordinator.peers.request(node, &request, TrafficClass::Client, deadline).await {
        Ok(PeerReply::Forward(ForwardReply::Failed(failure))) if failure.kind == FailureKind::NotReplica => {
            ForwardAttempt::Next(None)
        }
        Ok(PeerReply::Forward(ForwardReply::Failed(failure))) if is_retryable_elsewhere(&failure) => {
            ForwardAttempt::Next(Some(failure))
        }
        Ok(PeerReply::Forward(reply)) => ForwardAttempt::Final(Ok(reply)),
        Err(CallError::NotConnected | CallError::QueueFull | CallError::TooLarge) => ForwardAttempt::Next(None),
        Ok(PeerReply::Refused(refusal)) => {
            coordinator.record_refusal(refusal);
            ForwardAttempt::Next(None)
        }
        Err(CallError::Broken) if is_read(operation) => ForwardAttempt::Next(None),
        Err(CallError::TimedOut) => ForwardAttempt::Final(Err(timed_out(route, applied))),
        Err(CallError::Broken) | Ok(_) => ForwardAttempt::Final(Err(unreachable_replicas(route, applied))),
    }
}

/// Whether a coordinator certainly changed nothing because it reached too few replicas. Another may succeed: a node
/// that has just started accepts connections before it has connected to its peers.
pub(super) fn is_retryable_elsewhere(failure: &OperationFailure) -> bool {
    failure.kind == FailureKind::QuorumUnavailable && !failure.may_be_applied
}
