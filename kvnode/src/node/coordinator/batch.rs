//! Runs the gets, puts and deletes of a batch together, with one message for each replica and round.
//!
//! Each key has its own state machine, so quorums, hints and epoch changes work as for a single operation. Keys that
//! this node does not hold are coordinated here too, because forwarding would split the batch into many small ones.
//! Anything unusual is handed back, and the caller runs it as a single operation.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use protocol::id::EpochNumber;
use protocol::register::restored;
use tokio::sync::oneshot::{self, Receiver};

use super::failure::Applied;
use super::flight::OperationContext;
use super::outbox::{MessageSharing, Outbox};
use super::request::{self, VersionedRecord};
use super::state::Coordinator;
use super::write::{self, WriteInput};
use super::{client_results, failure, forward};
use crate::node::operation::{BatchItem, BatchOutcome, FailedOperation, OperationOptions, WriteReceipt};
use crate::runtime::clock;

/// How long the second round waits for the slowest replica of the first. Afterwards each key continues on its own.
const MAX_FIRST_ROUND_WAIT: Duration = Duration::from_millis(20);

enum PendingItem {
    Get(EpochNumber, Receiver<Result<VersionedRecord, FailedOperation>>),
    /// Includes the failure to report if the node shuts down first.
    Write(FailedOperation, Receiver<Result<WriteReceipt, FailedOperation>>),
}

/// Returns an outcome for each item, in order. `None` means that nothing was changed, and the item must run alone.
pub(in crate::node) async fn run(
    coordinator: &Arc<Coordinator>,
    items: Vec<BatchItem>,
    options: OperationOptions,
) -> Vec<Option<BatchOutcome>> {
    let started_at = clock::monotonic_now();
    // The items share their messages, so the metrics count at most one hedge for the whole batch.
    let is_hedge_counted = Arc::new(AtomicBool::new(false));
    let typical_quorum_size = 2;
    let mut outbox = Outbox::with_capacity(typical_quorum_size * items.len());

    let pending_items: Vec<Option<PendingItem>> = items
        .into_iter()
        .map(|item| start_item(coordinator, item, options, started_at, &is_hedge_counted, &mut outbox))
        .collect();

    // The guard holds back follow-up requests until all replicas have replied, so that those share messages too.
    let follow_up_guard = coordinator.links.send_round(outbox);
    let mut outcomes = std::pin::pin!(async {
        let mut outcomes = Vec::with_capacity(pending_items.len());
        for pending in pending_items {
            outcomes.push(await_outcome(coordinator, pending, started_at, options).await);
        }
        outcomes
    });

    // A slow replica must not stall every key, so the follow-up requests are released after a short wait.
    let early_outcomes = clock::until(started_at + MAX_FIRST_ROUND_WAIT, outcomes.as_mut()).await;
    drop(follow_up_guard);
    match early_outcomes {
        Some(outcomes) => outcomes,
        None => outcomes.await,
    }
}

/// Starts an item, and leaves its first requests in the outbox. Returns `None` if it needs forwarding or cannot start.
/// The caller then runs it as a single operation, which reports any error.
fn start_item(
    coordinator: &Arc<Coordinator>,
    item: BatchItem,
    options: OperationOptions,
    started_at: Instant,
    is_hedge_counted: &Arc<AtomicBool>,
    outbox: &mut Outbox,
) -> Option<PendingItem> {
    let (BatchItem::Get(key) | BatchItem::Write(key, _) | BatchItem::Restore(key, _)) = &item;
    let route = coordinator.route(key).ok()?;
    if !forward::can_coordinate(coordinator, &route) {
        return None;
    }

    let coordinator = Arc::clone(coordinator);
    // All items share this flag, so that the metrics count at most one hedge for the batch.
    let batch = Some(Arc::clone(is_hedge_counted));
    let (key, input) = match item {
        BatchItem::Get(key) => {
            let epoch = route.epoch_number();
            let target = OperationContext { coordinator, route, key, options, started_at, batch };
            return Some(PendingItem::Get(epoch, request::start_read(target, MessageSharing::Always, outbox)));
        }
        BatchItem::Write(key, value) => {
            let content = value.map(|value| write::to_stored_value(&coordinator, value)).transpose().ok()?;
            (key, WriteInput::New(content))
        }
        BatchItem::Restore(key, value) => {
            let stamp = restored::stamp_of(&route.epoch, &key, &value)?;
            (key, WriteInput::Restored(stamp, value))
        }
    };

    let (result_tx, result_rx) = oneshot::channel();
    let shutdown_failure = failure::timed_out(&route, Applied::Maybe);
    let target = OperationContext { coordinator, route, key, options, started_at, batch };
    write::start(target, input, move |result| drop(result_tx.send(result)), outbox);
    Some(PendingItem::Write(shutdown_failure, result_rx))
}

/// Waits for an item's outcome. Returns `None` if the caller must run the item as a single operation instead, for
/// example because it was never `started`.
async fn await_outcome(
    coordinator: &Coordinator,
    started: Option<PendingItem>,
    started_at: Instant,
    options: OperationOptions,
) -> Option<BatchOutcome> {
    let pending = started?;
    let results = match &pending {
        PendingItem::Get(..) => &coordinator.client_results.reads,
        PendingItem::Write(..) => &coordinator.client_results.writes,
    };
    let outcome = match pending {
        // A read's channel closes without a result if its value did not fit into the batch's shared reply.
        PendingItem::Get(epoch, result_rx) => match result_rx.await.ok()? {
            // The value has expired, and only a single read runs the vote that confirms that it is gone.
            Ok((_, version)) if request::needs_settling(coordinator, version, options) => return None,
            Ok((record, _)) => BatchOutcome::Got(request::to_read_result(coordinator, epoch, record)),
            Err(failed) => BatchOutcome::Failed(failed),
        },
        PendingItem::Write(shutdown_failure, result_rx) => {
            result_rx.await.unwrap_or(Err(shutdown_failure)).map_or_else(BatchOutcome::Failed, BatchOutcome::Wrote)
        }
    };

    let failed = if let BatchOutcome::Failed(failed) = &outcome { Some(failed) } else { None };
    // Too few replicas were reached and nothing changed. A single operation retries that, which hides a reconnect or an
    // epoch change from the client.
    if failed.is_some_and(|failed| forward::is_retryable_elsewhere(&failed.failure)) {
        return None;
    }

    client_results::record(results, failed, started_at, options);
    Some(outcome)
}
