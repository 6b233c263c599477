//! The coordinator's entry points for reads and plain writes. Each asks the key's replicas directly, and is forwarded
//! only if this node is not a replica and cannot reach them all.
//!
//! An operation that reached too few replicas and certainly changed nothing is retried briefly, so that clients do not
//! see a reconnect or an epoch change. An operation forwarded by a peer is neither forwarded again nor retried.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::Either;
use protocol::id::EpochNumber;
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::ReplicaRefusal;

use super::flight::OperationContext;
use super::route::KeyRoute;
use super::state::Coordinator;
use super::{client_results, count, expired, forward, listing, request, write};
use crate::node::operation::{
    FailedOperation, ListQuery, ListResult, OperationOptions, PutValue, ReadResult, WriteReceipt,
};
use crate::peer::{FailureKind, ForwardReply, ForwardedOperation, OperationFailure, PeerReply, Responder};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How long an operation that found too few replicas is retried: longer than a reconnect after a restart, and short
/// compared with any deadline.
const RETRY_WINDOW: Duration = Duration::from_millis(300);
/// The failure that makes the sender of a forwarded operation try the next replica.
const NOT_STARTED: OperationFailure =
    OperationFailure { kind: FailureKind::NotReplica, may_be_applied: false, required: 1, received: 0 };
/// The pause between two attempts.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(30);

/// Reads the live value of a key.
pub(in crate::node) async fn get(
    coordinator: &Arc<Coordinator>,
    key: Key,
    options: OperationOptions,
) -> Result<ReadResult, FailedOperation> {
    let began = clock::monotonic_now();
    loop {
        let result = read_once(coordinator, key.clone(), options).await;
        if !should_retry(coordinator, &result, began, options) {
            client_results::record(&coordinator.client_results.reads, result.as_ref().err(), began, options);
            return result.map(|(epoch, record)| request::to_read_result(coordinator, epoch, record));
        }
        pause_before_retry().await;
    }
}

/// Reads one page of live keys.
pub(in crate::node) async fn list(
    coordinator: &Arc<Coordinator>,
    query: ListQuery,
) -> Result<ListResult, FailedOperation> {
    if query.may_count
        && let Some(page) = Box::pin(count::count_page(coordinator, &query)).await
    {
        return Ok(page);
    }

    let began = clock::monotonic_now();
    let options = OperationOptions { consistency: query.consistency, deadline: query.deadline };
    loop {
        let result = listing::list(coordinator, query.clone(), None).await;
        if !should_retry(coordinator, &result, began, options) {
            return result;
        }
        pause_before_retry().await;
    }
}

/// Writes a value, or a tombstone if there is none.
pub(in crate::node) async fn put(
    coordinator: &Arc<Coordinator>,
    key: Key,
    value: Option<PutValue>,
    options: OperationOptions,
) -> Result<WriteReceipt, FailedOperation> {
    let intent = value.map(|value| write::to_stored_value(coordinator, value)).transpose()?;
    put_intent(coordinator, key, intent, options).await
}

/// Like [`put`], for a value whose expiry time is already set.
pub(super) async fn put_intent(
    coordinator: &Arc<Coordinator>,
    key: Key,
    intent: write::WriteContent,
    options: OperationOptions,
) -> Result<WriteReceipt, FailedOperation> {
    let began = clock::monotonic_now();
    loop {
        let result = write_once(coordinator, coordinator.route(&key)?, key.clone(), intent.clone(), options).await;
        if !should_retry(coordinator, &result, began, options) {
            client_results::record(&coordinator.client_results.writes, result.as_ref().err(), began, options);
            return result;
        }
        pause_before_retry().await;
    }
}

/// Makes one attempt to read a key's record, which may be a tombstone or expired.
pub(in crate::node) async fn read_once(
    coordinator: &Arc<Coordinator>,
    key: Key,
    options: OperationOptions,
) -> Result<(EpochNumber, Option<Record>), FailedOperation> {
    // The block keeps the route out of this function's future.
    let (epoch, is_replica, reading) = {
        let route = coordinator.route(&key)?;
        let epoch = route.epoch_number();
        let is_replica = route.includes_self();
        let reading = if forward::can_coordinate(coordinator, &route) {
            Some(request::read(coordinator, route, key.clone(), options))
        } else {
            None
        };
        (epoch, is_replica, reading)
    };

    if let Some(reading) = reading {
        match reading.await {
            // The value has expired. A replica must settle any unfinished conditional write before it counts as gone.
            Ok((_, version)) if request::needs_settling(coordinator, version, options) => {}
            Ok((record, _)) => return Ok((epoch, record)),
            // A replica may reach the quorum that this node did not, so the read is forwarded.
            Err(failed) if !is_replica && forward::is_retryable_elsewhere(&failed.failure) => {}
            Err(failed) => return Err(failed),
        }
    }

    // Boxed, so that the future of an ordinary read stays small.
    Box::pin(read_expired_or_forward(coordinator, key, options)).await
}

/// The slow path of a read. A replica reads again and, if the value has expired, settles any unfinished conditional
/// write that could bring it back. Any other node forwards the read to a replica.
async fn read_expired_or_forward(
    coordinator: &Arc<Coordinator>,
    key: Key,
    options: OperationOptions,
) -> Result<(EpochNumber, Option<Record>), FailedOperation> {
    let route = coordinator.route(&key)?;
    let epoch = route.epoch_number();
    let record = if route.includes_self() {
        expired::read(coordinator, route, key, options).await?
    } else {
        forward::read(coordinator, &route, key, options).await?
    };
    Ok((epoch, record))
}

fn write_once(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    intent: write::WriteContent,
    options: OperationOptions,
) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> {
    // A node that reaches all replicas saves a hop by writing to them itself. Only tests turn that off.
    let writes_directly =
        route.includes_self() || (forward::can_coordinate(coordinator, &route) && Safeguard::DirectPuts.is_on());
    if writes_directly {
        Either::Left(write::coordinate_write(coordinator, route, key, write::WriteInput::New(intent), options))
    } else {
        // Boxed, so that the future of an ordinary write stays small.
        Either::Right(Box::pin(async move { forward::write(coordinator, &route, key, intent, options).await }))
    }
}

/// Whether to retry: the operation reached too few replicas, certainly changed nothing, and has time left. This hides
/// the few milliseconds of a reconnect from clients. Adopting an epoch takes as long as the slowest disk, so each epoch
/// mismatch restarts the retry window.
pub(super) fn should_retry<T>(
    coordinator: &Coordinator,
    result: &Result<T, FailedOperation>,
    began: Instant,
    options: OperationOptions,
) -> bool {
    let Err(FailedOperation { failure, .. }) = result else { return false };
    let is_retryable = failure.kind == FailureKind::QuorumUnavailable && !failure.may_be_applied;
    let window_start = coordinator.last_epoch_mismatch.lock().map_or(began, |mismatch_at| mismatch_at.max(began));
    let retry_until = options.deadline.min(window_start + RETRY_WINDOW);
    is_retryable && clock::monotonic_now() + RETRY_DELAY < retry_until
}

/// Waits for [`RETRY_DELAY`]. The timer is boxed, so that it does not enlarge the future of every operation.
async fn pause_before_retry() {
    Box::pin(clock::sleep(RETRY_DELAY)).await;
}

/// Runs an operation that another node forwarded.
pub(in crate::node) fn handle_forwarded(
    coordinator: &Arc<Coordinator>,
    epoch: EpochNumber,
    operation: ForwardedOperation,
    deadline: Instant,
    respond: Responder,
) {
    let (ForwardedOperation::Get { key, .. } | ForwardedOperation::Write { key, .. }) = &operation;
    let key = key.clone();
    let route = match coordinator.route(&key) {
        Ok(route) if route.epoch_number() != epoch => {
            return respond(PeerReply::Refused(ReplicaRefusal::WrongEpoch { current: route.epoch_number() }));
        }
        Ok(route) if route.includes_self() => route,
        // This node has no ring, or is not a replica of the key.
        _ => return respond(PeerReply::Forward(ForwardReply::Failed(NOT_STARTED))),
    };

    let respond = move |reply| respond(PeerReply::Forward(reply));
    let task_coordinator = Arc::clone(coordinator);
    let to_failed_reply = |failed: FailedOperation| ForwardReply::Failed(failed.failure);
    match operation {
        ForwardedOperation::Get { consistency, .. } => coordinator.tasks.spawn_to_end("forwarded", async move {
            let read = expired::read(&task_coordinator, route, key, OperationOptions { consistency, deadline }).await;
            respond(read.map_or_else(to_failed_reply, ForwardReply::Got));
        }),
        ForwardedOperation::Write { consistency, value, .. } => {
            let target = OperationContext::new(coordinator, route, key, OperationOptions { consistency, deadline });
            let to_wrote_reply =
                |WriteReceipt { stamp, replaced, acked, .. }| ForwardReply::Wrote { stamp, replaced, acked };
            let on_result = move |result: Result<WriteReceipt, FailedOperation>| {
                respond(result.map_or_else(to_failed_reply, to_wrote_reply));
            };
            write::write_with_callback(target, write::WriteInput::New(value), on_result);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use protocol::quorum::Consistency;

    use super::*;
    use crate::node::coordinator::failure::{self, Applied};
    use crate::node::ring::adoption;
    use crate::node::tests::{rings, start_alone};

    #[tokio::test]
    async fn epoch_mismatch_extends_retry_window() {
        let (node, [first, _]) = (start_alone().await, rings());
        let coordinator = Arc::clone(&node.coordinator);
        adoption::adopt(&node.ring, first).await.expect("adopted");
        let route = coordinator.route(&Key::parse(b"key".to_vec()).expect("a key")).expect("a ring");
        let (wrong_epoch, long) = (ReplicaRefusal::WrongEpoch { current: EpochNumber(2) }, Duration::from_secs(60));
        for (refusal, may_be_applied, left, is_repeated) in [
            (ReplicaRefusal::NotReplica, false, long, false),
            (wrong_epoch, false, long, true),
            (wrong_epoch, true, long, false),
            (wrong_epoch, false, Duration::ZERO, false),
        ] {
            let now = clock::monotonic_now();
            let failed = failure::unreachable_replicas(&route, Applied::maybe_if(may_be_applied));
            let options = OperationOptions { consistency: Consistency::Quorum, deadline: now + left };
            coordinator.record_refusal(refusal);
            assert_eq!(should_retry::<()>(&coordinator, &Err(failed), now - RETRY_WINDOW, options), is_repeated);
        }
    }

    #[tokio::test]
    async fn count_covers_a_range_in_several_summaries_and_lists_only_internal_keys() {
        const KEYS: u64 = 5000;
        let node = start_alone().await;
        node.replica.install(protocol::ring::samples::epoch(1, vec![protocol::ring::samples::node(1, "a")]));
        let consistency = Consistency::Quorum;
        let deadline = clock::monotonic_now() + Duration::from_secs(120);
        let names = (0..KEYS).map(|number| format!("{number:04}")).chain(["2500.~queue".to_owned()]);
        let puts = names.map(|name| {
            let value = PutValue { bytes: "v".into(), content_type: None, ttl: None };
            let key = Key::parse(name.into_bytes()).expect("a key");
            put(&node.coordinator, key, Some(value), OperationOptions { consistency, deadline })
        });
        futures_util::stream::iter(puts).for_each_concurrent(100, async |put| drop(put.await.expect("stored"))).await;

        let mut pages = Vec::new();
        let mut next = Some(bytes::Bytes::new());
        while let Some(start) = next {
            let query = ListQuery {
                start,
                end: "".into(),
                limit: 16,
                with_values: false,
                may_count: true,
                consistency,
                deadline,
            };
            let page = list(&node.coordinator, query).await.expect("counted");
            pages.push((page.counted, page.items.len()));
            next = page.next;
        }
        assert_eq!(pages, [(Some(2048), 0), (Some(2047), 1), (Some(KEYS - 4095), 0)]);
    }

    #[tokio::test]
    async fn listing_honors_consistency_and_retries_after_epoch_change() {
        let (node, [first, _]) = (start_alone().await, rings());
        adoption::adopt(&node.ring, first).await.expect("adopted");
        let listed = |consistency| {
            let (start, end, deadline) = ("".into(), "".into(), clock::monotonic_now() + Duration::from_secs(60));
            list(
                &node.coordinator,
                ListQuery { start, end, limit: 10, with_values: false, may_count: false, consistency, deadline },
            )
        };
        assert!(listed(Consistency::One).await.is_ok());
        let failed = listed(Consistency::Quorum).await.expect_err("no peer answers");
        assert_eq!(failed.failure.kind, FailureKind::QuorumUnavailable);

        // The first attempt fails at once; by the retry this node is the whole ring.
        let mut listing = std::pin::pin!(listed(Consistency::All));
        assert!(futures_util::FutureExt::now_or_never(listing.as_mut()).is_none());
        node.replica.install(protocol::ring::samples::epoch(1, vec![protocol::ring::samples::node(1, "a")]));
        assert!(listing.await.is_ok());
    }
}
