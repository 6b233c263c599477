//! The entry points for atomic updates and for writes that report their expiry time, from the API and from peers.
//!
//! `conditional` chooses the replica that proposes the work.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Content;
use protocol::register::ReplicaRefusal;
use protocol::register::acceptor::OperationId;
use protocol::register::cas::{CasWrite, PriorAttempt};
use protocol::register::retries::{EARLIEST_SECONDS, IssueTime, Issuer};
use protocol::register::update::{AtomicUpdate, UpdateEffect, UpdateResult, UpdateStatus};
use protocol::stamp::Stamp;

use super::failure::Applied;
use super::state::Coordinator;
use super::{client_results, conditional, dispatch, failure, handover, request, write};
use crate::node::operation::{
    ConditionalResult, ConditionalWrite, FailedOperation, OperationOptions, PutValue, UpdateReceipt, UpdateWrite,
    WriteReceipt,
};
use crate::peer::wire::update::{QueuedWrite, UpdateMessage};
use crate::peer::{PeerReply, Responder};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Writes a value, and also returns when it expires.
pub(in crate::node) async fn put_returning_expiry(
    coordinator: &Arc<Coordinator>,
    key: Key,
    value: PutValue,
    options: OperationOptions,
) -> Result<(WriteReceipt, Option<u64>), FailedOperation> {
    let value = write::to_stored_value(coordinator, value)?;
    let expires_at = value.expires_at;
    Ok((dispatch::put_intent(coordinator, key, Some(value), options).await?, expires_at))
}

/// Writes a value if a condition holds, and also returns when it expires, if that is known.
pub(in crate::node) async fn write_if(
    coordinator: &Arc<Coordinator>,
    key: Key,
    write: ConditionalWrite,
    options: OperationOptions,
) -> Result<(ConditionalResult, Option<u64>), FailedOperation> {
    let has_idempotency_key = write.id.is_some();
    let change = to_cas_write(coordinator, write);
    // With an idempotency key, an earlier request may have set another expiry time. Without one, this time is certain.
    let intended_expiry = match change.as_ref().map(|change| &change.content) {
        Ok(Content::Value(value)) if !has_idempotency_key => value.expires_at,
        _ => None,
    };

    let UpdateReceipt { verdict, wrote } =
        submit_and_record(coordinator, &key, change.map(QueuedWrite::Change), has_idempotency_key, options).await?;

    let result = match verdict.ending {
        UpdateStatus::Created | UpdateStatus::Replaced => ConditionalResult::Wrote(wrote),
        // An idempotency key that belongs to a different request is encoded as a special `Forgotten` verdict.
        UpdateStatus::Forgotten if verdict == UpdateResult::KEY_REUSED => ConditionalResult::KeyReused,
        UpdateStatus::Forgotten => ConditionalResult::Forgotten { epoch: wrote.epoch },
        // The condition failed, and the verdict has the stamp of the key's current value.
        _ => {
            let has_live_value = verdict.stamp != Stamp::ZERO;
            ConditionalResult::NotMet { current: has_live_value.then_some(verdict.stamp), epoch: wrote.epoch }
        }
    };

    Ok((result, verdict.expires_at.or(intended_expiry)))
}

/// Converts a client's write into a change with an id and an absolute expiry time.
fn to_cas_write(coordinator: &Coordinator, write: ConditionalWrite) -> Result<CasWrite, FailedOperation> {
    let value = write.value.map(|value| write::to_stored_value(coordinator, value)).transpose()?;
    // The idempotency key keeps a retry from being applied twice. Only the simulator ignores it.
    let idempotency_key = if Safeguard::OperationIds.is_on() { write.id } else { None };
    let may_be_retry = idempotency_key.is_some();
    Ok(CasWrite {
        earlier: if may_be_retry { PriorAttempt::Perhaps } else { PriorAttempt::None },
        issued: may_be_retry.then(|| issue_time(coordinator, write.issued)),
        session: if may_be_retry { write.session } else { None },
        id: idempotency_key.unwrap_or_else(|| OperationId(rand::random())),
        condition: write.condition,
        content: value.map_or(Content::Tombstone, Content::Value),
    })
}

/// Returns the issue time of a request with an idempotency key: the client's, or else the time of its arrival.
fn issue_time(coordinator: &Coordinator, from_client: Option<u32>) -> IssueTime {
    match from_client {
        // Only the client's time is the same for all attempts, and so keeps a late retry from passing as a new request.
        Some(seconds) if Safeguard::IssueTimes.is_on() => {
            // Lower numbers are reserved as markers in the stored history.
            IssueTime { seconds: seconds.max(EARLIEST_SECONDS), issuer: Issuer::Client }
        }
        _ => conditional::current_issue_time(coordinator, Issuer::Arrival),
    }
}

/// Updates a key atomically.
pub(in crate::node) async fn update(
    coordinator: &Arc<Coordinator>,
    key: Key,
    UpdateWrite { name: idempotency_key, issued: client_issue_time, condition, mut effect, ttl }: UpdateWrite,
    options: OperationOptions,
) -> Result<UpdateReceipt, FailedOperation> {
    // The idempotency key lets a retry find the first attempt's result. Only the simulator drops it.
    let idempotency_key = if Safeguard::OperationIds.is_on() { idempotency_key } else { None };
    let expiry = ttl.map(|ttl| write::expiry_from_ttl(coordinator, ttl)).transpose();
    let issued = idempotency_key.map(|_| issue_time(coordinator, client_issue_time));

    // A failure to set the expiry time is passed on, so that it is recorded and reported like any other.
    let work = expiry.map(|expires_at| {
        if let UpdateEffect::Write(Content::Value(value)) = &mut effect {
            value.expires_at = expires_at;
        }
        QueuedWrite::Update(AtomicUpdate { name: idempotency_key, issued, condition, effect, expires_at })
    });
    submit_and_record(coordinator, &key, work, idempotency_key.is_some(), options).await
}

/// Submits a client's write, and records its result for the node's health. `work` is an error if the write could not be
/// built, which is then reported like any other failure.
async fn submit_and_record(
    coordinator: &Arc<Coordinator>,
    key: &Key,
    work: Result<QueuedWrite, FailedOperation>,
    has_idempotency_key: bool,
    options: OperationOptions,
) -> Result<UpdateReceipt, FailedOperation> {
    let began = clock::monotonic_now();
    let result = match work {
        Ok(work) if options.consistency == Consistency::All => {
            Box::pin(submit_to_all(coordinator, key, work, options)).await
        }
        Ok(work) => conditional::submit(coordinator, key, work, options).await,
        Err(failed) => Err(failed),
    };

    // Health must notice if conditional writes fail. A refused condition writes nothing, so it is no evidence either
    // way.
    let is_refusal = result.as_ref().is_ok_and(|updated| !updated.verdict.ending.is_applied());
    if !is_refusal && Safeguard::VotedWritesCount.is_on() {
        client_results::record(&coordinator.client_results.writes, result.as_ref().err(), began, options);
    }
    if result.as_ref().is_ok_and(|updated| updated.verdict == UpdateResult::RESULTS_MISSING) {
        coordinator.client_results.cache_gaps.record_failure(());
    }

    // A request with an idempotency key may be a retry whose first attempt can still take effect, so its failure must
    // never be reported as "not applied".
    result.map_err(|mut failed: FailedOperation| {
        let may_be_retry = has_idempotency_key && Safeguard::UnknownRetries.is_on();
        failed.failure.may_be_applied |= may_be_retry;
        failed
    })
}

/// Applies work on a quorum and then waits for the other replicas, so that a slow one does not hold up the key's queue.
async fn submit_to_all(
    coordinator: &Arc<Coordinator>,
    key: &Key,
    work: QueuedWrite,
    options: OperationOptions,
) -> Result<UpdateReceipt, FailedOperation> {
    let is_delete = matches!(work.content(), Some(Content::Tombstone));
    // A replica that is known to be unreachable or full fails the request here, before anything is applied. A full disk
    // still accepts deletes.
    let check_replicas = || async {
        let route = coordinator.route(key)?;
        coordinator.check_reachable(&route, Consistency::All)?;
        match coordinator.disk_full_failure(&route, Consistency::All) {
            Some(failure) if !is_delete => Err(request::to_operation_error(&route, failure)),
            _ => Ok(()),
        }
    };
    retry_briefly(coordinator, options, check_replicas).await?;

    let mut updated =
        conditional::submit(coordinator, key, work, OperationOptions { consistency: Consistency::Quorum, ..options })
            .await?;

    if updated.verdict.ending.is_applied() {
        // Writing the key's newest record again brings it to all replicas. A key without a record yields no receipt.
        let rewrite = || async { write::rewrite_newest(coordinator, &coordinator.route(key)?, key, options).await };
        let rewritten = retry_briefly(coordinator, options, rewrite).await;
        // A quorum has already applied the work, so a failure here must not be reported as "not applied".
        if let Some(receipt) = rewritten.map_err(|failed| failure::with_outcome(failed, Applied::Maybe))? {
            // The rewritten record may be a later write's, so only its acknowledgements are taken over.
            updated.wrote = WriteReceipt { stamp: updated.wrote.stamp, replaced: updated.wrote.replaced, ..receipt };
        }
    }
    Ok(updated)
}

/// Repeats an idempotent step during a reconnect or an epoch change.
async fn retry_briefly<T, F: Future<Output = Result<T, FailedOperation>>>(
    coordinator: &Coordinator,
    options: OperationOptions,
    step: impl Fn() -> F,
) -> Result<T, FailedOperation> {
    let began = clock::monotonic_now();
    loop {
        // Only a failure that was not applied is retried. The step is idempotent, so every failure may count as such.
        let result = step().await.map_err(|failed| failure::with_outcome(failed, Applied::No));
        if !dispatch::should_retry(coordinator, &result, began, options) {
            return result;
        }
        clock::sleep(dispatch::RETRY_DELAY).await;
    }
}

/// Handles a peer's message. Does not block.
pub(in crate::node) fn handle_peer_message(
    coordinator: &Arc<Coordinator>,
    from: NodeId,
    body: Bytes,
    deadline: Instant,
    respond: Responder,
) {
    match UpdateMessage::decode(body) {
        Ok(UpdateMessage::Run(forwarded)) => {
            // The frame may have been queued past its deadline, which is given on the sender's clock. If that clock is
            // unknown, `remaining` is `None` and only the local `deadline` applies.
            let remaining = coordinator.peers.time_until(from, forwarded.until);
            if remaining.is_some_and(|remaining| remaining.is_zero()) {
                return respond(PeerReply::Refused(ReplicaRefusal::Expired));
            }

            let deadline = remaining.map_or(deadline, |remaining| deadline.min(clock::monotonic_now() + remaining));
            let task_coordinator = Arc::clone(coordinator);
            coordinator.tasks.spawn_to_end("forwarded", async move {
                respond(handover::handle_forwarded(&task_coordinator, from, forwarded, deadline).await);
            });
        }
        // `Learn` fills and `Recall` queries the cache of results by which retries are recognized.
        Ok(UpdateMessage::Learn(evicted)) => {
            coordinator.results.learn(&evicted);
            respond(PeerReply::Update(Bytes::new()));
        }
        Ok(UpdateMessage::Recall(query)) => {
            let recalled = coordinator.results.recall(&query);
            respond(handover::encode_reply(&UpdateMessage::Recalled(recalled)));
        }
        // These are replies or undecodable bytes. `StoreFailed` also serves as the refusal of an invalid request.
        Ok(UpdateMessage::Done(..) | UpdateMessage::ContendedDone(..) | UpdateMessage::Recalled(_)) | Err(_) => {
            respond(PeerReply::Refused(ReplicaRefusal::StoreFailed));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::operation::CasCondition;
    use crate::node::ring::adoption;
    use crate::node::tests::{rings, start_alone};

    #[tokio::test]
    async fn failed_write_with_idempotency_key_has_unknown_outcome() {
        let (node, [first, _]) = (start_alone().await, rings());
        adoption::adopt(&node.ring, first).await.expect("adopted");
        for id in [None, Some(OperationId(1))] {
            let deadline = clock::monotonic_now() + Duration::from_secs(60);
            let write =
                ConditionalWrite { condition: CasCondition::Absent, id, issued: None, session: None, value: None };
            let options = OperationOptions { consistency: Consistency::Quorum, deadline };
            let result = write_if(&node.coordinator, Key::parse("k").expect("a key"), write, options).await;
            assert_eq!(result.err().map(|failed| failed.failure.may_be_applied), Some(id.is_some()));
        }
    }
}
