//! Runs the gets, puts and deletes of a batch together, with one message for each replica and round.
//!
//! Each key has its own state machine, so quorums, hints and epoch changes work as for a single operation. Keys that
//! this node does not hold are coordinated here too, because forwarding would split the batch into many small ones.
//! Anything unusual is handed back, and the caller runs it as a single operation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::id::EpochNumber;
use tokio::sync::oneshot::{self, Receiver};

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
    let batch = Arc::default();
    let mut outbox = Outbox::with_capacity(2 * items.len());

    let mut start = |item: BatchItem| {
        let (key, value) = match item {
            BatchItem::Get(key) => (key, None),
            BatchItem::Write(key, value) => (key, Some(value)),
        };
        let route = coordinator.route(&key).ok().filter(|route| forward::can_coordinate(coordinator, route))?;
        let coordinator = Arc::clone(coordinator);
        let batch = Some(Arc::clone(&batch));
        let target = OperationContext { coordinator, route, key, options, started_at, batch };
        // The outer `Option` is `None` for a get, and the inner one for a delete.
        let Some(value) = value else {
            let epoch = target.route.epoch_number();
            return Some(PendingItem::Get(epoch, request::start_read(target, MessageSharing::Always, &mut outbox)));
        };
        let intent = value.map(|value| write::to_stored_value(&target.coordinator, value)).transpose().ok()?;
        let (result_tx, result_rx) = oneshot::channel();
        let unknown = failure::timed_out(&target.route, true);
        write::start(target, WriteInput::New(intent), move |result| drop(result_tx.send(result)), &mut outbox);
        Some(PendingItem::Write(unknown, result_rx))
    };
    let started: Vec<Option<PendingItem>> = items.into_iter().map(&mut start).collect();

    let hold = coordinator.links.send_round(outbox);
    let mut outcomes = std::pin::pin!(async {
        let mut outcomes = Vec::with_capacity(started.len());
        for started in started {
            outcomes.push(await_outcome(coordinator, started, started_at, options).await);
        }
        outcomes
    });

    // Dropping `hold` sends the second round, even if a replica has not replied to the first.
    let early = clock::until(started_at + MAX_FIRST_ROUND_WAIT, outcomes.as_mut()).await;
    drop(hold);
    match early {
        Some(outcomes) => outcomes,
        None => outcomes.await,
    }
}

async fn await_outcome(
    coordinator: &Coordinator,
    started: Option<PendingItem>,
    started_at: Instant,
    options: OperationOptions,
) -> Option<BatchOutcome> {
    let results = &coordinator.client_results;
    let results = if matches!(started, Some(PendingItem::Get(..))) { &results.reads } else { &results.writes };
    let outcome = match started? {
        PendingItem::Get(epoch, found) => match found.await.ok()? {
            Ok((_, version)) if request::needs_settling(coordinator, version, options) => return None,
            Ok((record, _)) => BatchOutcome::Got(request::to_read_result(coordinator, epoch, record)),
            Err(failed) => BatchOutcome::Failed(failed),
        },
        PendingItem::Write(unknown, wrote) => {
            wrote.await.unwrap_or(Err(unknown)).map_or_else(BatchOutcome::Failed, BatchOutcome::Wrote)
        }
    };

    let failed = if let BatchOutcome::Failed(failed) = &outcome { Some(failed) } else { None };
    // A single operation waits out a reconnect or an epoch change.
    if failed.is_some_and(|failed| forward::is_retryable_elsewhere(&failed.failure)) {
        return None;
    }

    client_results::record(results, failed, started_at, options);
    Some(outcome)
}
