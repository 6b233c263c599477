//! Queues conditional writes and updates on the replica that proposes them, one proposal for each key at a time.
//!
//! One task serves each key, and continues if a client disconnects. `turns` decides which writes share a proposal. Writes
//! that the key's last proposal already rules out need none: they share one read, which gives them the current ETag.

use std::sync::Arc;

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, version_of};
use protocol::register::cas::{CasCondition, PriorAttempt};
use tokio::sync::oneshot;

use super::contention::OnContention;
use super::failure::Applied;
use super::key_queue::{ProposedWrite, QueuePlace, QueuedWork, TurnResult, WorkByKey};
use super::proposer::{self, Proposer};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::turns::{Turn, TurnKind, Waiting};
use super::{expired, failure};
use crate::node::operation::{FailedOperation, OperationOptions, UpdateReceipt};
use crate::peer::FailureKind;
use crate::peer::wire::update::QueuedWrite;
use crate::runtime::clock;

/// Queues a write, and waits for its result. A write that is ruled out, now or at its turn, joins the queue of
/// refusals, which reads the key's current version for it.
pub(super) async fn run(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: &Key,
    proposed: ProposedWrite,
    options: OperationOptions,
) -> Result<UpdateReceipt, FailedOperation> {
    let queues = &coordinator.key_queues;
    let mut result = if is_ruled_out(coordinator, route, key, &proposed.write) {
        TurnResult::RuledOut
    } else {
        let request = TurnRequest { route, key, kind: turn_kind(&proposed.write), options };
        let spawn_server =
            || coordinator.tasks.spawn_to_end("proposals", serve_writes(Arc::clone(coordinator), key.clone()));
        request.wait_in(&queues.writes, proposed, spawn_server).await
    };

    // The version in a refusal must come from a read that starts after the write was ruled out.
    if matches!(result, TurnResult::RuledOut) {
        let options = OperationOptions { consistency: Consistency::Quorum, ..options };
        let request = TurnRequest { route, key, kind: TurnKind::Refusals, options };
        let spawn_server =
            || coordinator.tasks.spawn_to_end("refusals", serve_refusals(Arc::clone(coordinator), key.clone()));
        result = request.wait_in(&queues.refusals, (), spawn_server).await;
    }

    match result {
        TurnResult::Finished(result) => result,
        // The write never got its turn: its time ran out, or the queue refused it as unable to finish in time.
        _ if clock::monotonic_now() >= options.deadline => Err(failure::timed_out(route, Applied::No)),
        _ => Err(failure::from_kind(route, FailureKind::Overloaded, Applied::No)),
    }
}

fn is_ruled_out(coordinator: &Coordinator, route: &KeyRoute, key: &Key, write: &QueuedWrite) -> bool {
    matches!(write, QueuedWrite::Change(change) if coordinator.key_queues.rules_out(key, route.epoch_number(), change))
}

/// Classifies a write by the other writes with which it may share a proposal.
fn turn_kind(write: &QueuedWrite) -> TurnKind {
    let is_delete = matches!(write.content(), Some(Content::Tombstone));
    let conditional = match write {
        QueuedWrite::Update(_) if is_delete => return TurnKind::Deletes,
        QueuedWrite::Update(_) => return TurnKind::Updates,
        QueuedWrite::Change(conditional) => conditional,
    };

    match (&conditional.condition, conditional.earlier) {
        // These writes compete for one version of the key: once one wins, a read suffices to refuse the others.
        (CasCondition::OneOf(_), _) | (CasCondition::Absent, PriorAttempt::None) => TurnKind::Racing,
        // This create may be a retry, which a shared proposal recognizes only if the request has an issue time.
        (CasCondition::Absent, PriorAttempt::Perhaps) if !is_delete && conditional.issued.is_some() => {
            TurnKind::Creates
        }
        (CasCondition::Absent | CasCondition::Present, _) => TurnKind::Single,
    }
}

/// A request's wait for its turn.
struct TurnRequest<'a> {
    route: &'a KeyRoute,
    key: &'a Key,
    kind: TurnKind,
    options: OperationOptions,
}

impl TurnRequest<'_> {
    /// Queues work for the key and waits for its result. Calls `spawn_server` if no task serves the queue yet.
    /// `TooLate` means that the work never started, because the queue was too long.
    async fn wait_in<T>(self, queues: &WorkByKey<T>, work: T, spawn_server: impl FnOnce()) -> TurnResult {
        let Self { route, key, kind, options } = self;
        let ticket = queues.next_ticket();
        let (result_tx, mut result_rx) = oneshot::channel();
        let work = QueuedWork { ticket, work, result_tx };
        match queues.push(key, Waiting { work, kind, options, since: clock::monotonic_now() }) {
            QueuePlace::First => spawn_server(),
            QueuePlace::Behind => {}
            QueuePlace::Refused => return TurnResult::TooLate,
        }

        let has_own_turn = kind.capacity() == 1;
        let result = match clock::until(options.deadline, &mut result_rx).await {
            Some(result) => result.ok(),
            // The deadline passed while the work was still queued.
            None if queues.withdraw(key, ticket) => return TurnResult::TooLate,
            // The running turn ends at this same deadline, and its result shows whether the write was proposed.
            None if has_own_turn => result_rx.await.ok(),
            // A shared turn may run on until the later deadline of another request.
            None => None,
        };

        // A turn of refusals only reads the key's version.
        let applied = if kind == TurnKind::Refusals { Applied::No } else { Applied::Maybe };
        result.unwrap_or_else(|| TurnResult::Finished(Err(failure::timed_out(route, applied))))
    }
}

/// Responds to the queued writes whose conditions are known to fail. Those of one turn share a read, which supplies the
/// key's current version for their refusals.
async fn serve_refusals(coordinator: Arc<Coordinator>, key: Key) {
    while let Some(turn) = coordinator.key_queues.refusals.next_turn(&key, clock::monotonic_now()) {
        let read = async {
            let route = own_route(&coordinator, &key)?;
            let record = expired::read(&coordinator, route.clone(), key.clone(), turn.options).await?;
            Ok(proposer::not_met_result(&coordinator, &route, version_of(record.as_ref())))
        };
        let result = read.await;
        finish_all(turn.work.into_iter().map(|queued| queued.result_tx), &result);
    }
}

/// Proposes the key's queued writes, one turn at a time, until none is left.
async fn serve_writes(coordinator: Arc<Coordinator>, key: Key) {
    let queues = &coordinator.key_queues;
    loop {
        // The guard lasts for the turn, and keeps it from competing with a read that runs Paxos on an expired value.
        let key_guard = queues.acquire(&key).await;
        let Some(turn) = queues.writes.next_turn(&key, clock::monotonic_now()) else { return };

        // A replica may have become unreachable while the work was queued.
        let route = own_route(&coordinator, &key).and_then(|route| {
            let has_too_many_waiters = key_guard.is_none();
            if has_too_many_waiters {
                return Err(failure::from_kind(&route, FailureKind::Overloaded, Applied::No));
            }
            coordinator.check_reachable(&route, turn.options.consistency).map(|()| route)
        });
        match route {
            Ok(route) => run_turn(&coordinator, route, &key, turn).await,
            Err(failed) => finish_all(turn.work.into_iter().map(|queued| queued.result_tx), &Err(failed)),
        }
    }
}

/// Proposes the writes of a turn together, and sends each its result. No proposal is made if the key's last one shows
/// that all their conditions fail.
async fn run_turn(coordinator: &Arc<Coordinator>, route: KeyRoute, key: &Key, turn: Turn<QueuedWork<ProposedWrite>>) {
    let began = clock::monotonic_now();
    if turn.work.iter().all(|queued| is_ruled_out(coordinator, &route, key, &queued.work.write)) {
        for queued in turn.work {
            drop(queued.result_tx.send(TurnResult::RuledOut));
        }
        return;
    }

    // Yielding passes the whole turn to another replica, which is not allowed for a write that was already forwarded.
    let may_yield = turn.work.iter().all(|queued| queued.work.on_contention == OnContention::Yield);
    let on_contention = if may_yield { OnContention::Yield } else { OnContention::Retry };
    let (writes, result_txs): (Vec<_>, Vec<_>) =
        turn.work.into_iter().map(|queued| (queued.work.write, queued.result_tx)).unzip();
    let mut proposer = Proposer::new(coordinator, route, key.clone(), turn.options, on_contention);
    let receipts = match proposer.run_writes(writes).await {
        Ok(receipts) => receipts,
        Err(failed) => return finish_all(result_txs, &Err(failed)),
    };

    // The queue predicts waiting times from these durations, so only a proposal without retries is measured.
    if proposer.was_typical() {
        coordinator.key_queues.writes.record_turn(key, clock::monotonic_now() - began);
    }
    for (result_tx, receipt) in result_txs.into_iter().zip(receipts) {
        drop(result_tx.send(TurnResult::Finished(Ok(receipt))));
    }
}

fn finish_all(
    result_txs: impl IntoIterator<Item = oneshot::Sender<TurnResult>>,
    result: &Result<UpdateReceipt, FailedOperation>,
) {
    for result_tx in result_txs {
        drop(result_tx.send(TurnResult::Finished(result.clone())));
    }
}

/// Returns the key's route under the current epoch, which may have changed while the work waited.
fn own_route(coordinator: &Coordinator, key: &Key) -> Result<KeyRoute, FailedOperation> {
    let route = coordinator.route(key)?;
    if route.includes_self() { Ok(route) } else { Err(failure::unreachable_replicas(&route, Applied::No)) }
}
