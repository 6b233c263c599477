//! The two loops that collect outcomes and run the self-tests: one for commits, and one for client requests.
//!
//! Together the self-tests take the path of a write, and change no key. One has the committer write and sync a page of
//! the log. The other asks a quorum for the version of a random key, as the first round of a write does. The second
//! round is each replica's commit, which that replica tests itself. So the cost does not depend on the cluster's size.

use std::sync::Arc;
use std::time::Duration;

use kvnode_api::health::WorkFailures;
use kvnode_api::limits::DEFAULT_TIMEOUT;
use parking_lot::Mutex;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::ring::epoch::RingNode;
use tokio::sync::oneshot;

use super::path_health::{Outcome, PathHealth};
use super::readiness::{self, STORE_FAILING_LOAD};
use super::state::Outcomes;
use crate::node::coordinator::dispatch;
use crate::node::operation::{FailedOperation, FailureKind, OperationOptions};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteError;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    Write,
}

/// Evaluates this node's commits, until shutdown.
pub(in crate::node) async fn evaluate_commits(outcomes: Arc<Outcomes>) {
    // The loop is endless in production. A test turns the safeguard off to prove that failing commits then go unseen.
    while Safeguard::HealthFromOutcomes.is_on() {
        clock::sleep(ROUND_INTERVAL).await;
        reset_unless_serving(&outcomes, &outcomes.commits);
        let commit_outcomes = [outcomes.storage.take_commit_results().map_or(Outcome::Unknown, commit_outcome)];
        let is_due = outcomes.commits.lock().needs_self_test(&commit_outcomes, clock::monotonic_now());
        let self_test = if is_due { test_commit(&outcomes).await } else { Outcome::Unknown };
        outcomes.commits.lock().record(commit_outcomes, self_test, clock::monotonic_now());
        readiness::advertise(&outcomes);
    }
}

/// Evaluates the client requests that this node coordinates, until shutdown.
pub(in crate::node) async fn evaluate_requests(outcomes: Arc<Outcomes>) {
    // The condition is false only in a test, which proves that failing requests would otherwise go unnoticed.
    while Safeguard::HealthFromOutcomes.is_on() {
        clock::sleep(ROUND_INTERVAL).await;
        reset_unless_serving(&outcomes, &outcomes.requests);

        let results = &outcomes.coordinator.client_results;
        let reads = results.reads.take().map(|result| request_outcome(&outcomes, RequestKind::Read, result));
        let writes = results.writes.take().map(|result| request_outcome(&outcomes, RequestKind::Write, result));
        let client_outcomes = [reads.unwrap_or(Outcome::Unknown), writes.unwrap_or(Outcome::Unknown)];

        let is_due = outcomes.requests.lock().needs_self_test(&client_outcomes, clock::monotonic_now());
        let self_test = if is_due { test_quorum(&outcomes).await } else { Outcome::Unknown };
        outcomes.requests.lock().record(client_outcomes, self_test, clock::monotonic_now());
        evaluate_connections(&outcomes);
        evaluate_result_caches(&outcomes);
        readiness::advertise(&outcomes);
    }
}

/// Records whether this node could accept client connections since the last round.
fn evaluate_connections(outcomes: &Outcomes) {
    let accepts = match outcomes.metrics.accept_results.take() {
        None => Outcome::Unknown,
        Some(Ok(())) => Outcome::Succeeded,
        Some(Err(error)) => Outcome::Failed(error),
    };
    // There is no self-test for accepting connections. It is recorded as passed, so that only real connections count.
    let self_test = Outcome::Succeeded;
    outcomes.connections.lock().record([accepts], self_test, clock::monotonic_now());
}

/// Records whether a gap in the result caches has refused a write since the last round. There is no self-test for that.
fn evaluate_result_caches(outcomes: &Outcomes) {
    let lookups = match outcomes.coordinator.client_results.cache_gaps.take() {
        Some(Err(())) => Outcome::Failed(WorkFailures::RESULTS_MISSING.to_owned()),
        Some(Ok(())) | None => Outcome::Unknown,
    };
    outcomes.result_caches.lock().record([lookups], Outcome::Unknown, clock::monotonic_now());
}

/// A node that is starting or outside the ring is not expected to work, and has no failure to recover from.
fn reset_unless_serving<const KINDS: usize>(outcomes: &Outcomes, path: &Mutex<PathHealth<KINDS>>) {
    if !outcomes.replica.is_in_ring() || !outcomes.members.local.claim().is_serving() {
        *path.lock() = PathHealth::new(clock::monotonic_now());
    }
}

/// Repeats a test commit until one ends within the request timeout, and records each slow one as a failure. The caller
/// counts no real commits meanwhile, so a disk that finishes a sync only now and then does not look healthy.
async fn test_commit(outcomes: &Outcomes) -> Outcome {
    loop {
        if outcomes.is_disk_full() || outcomes.storage.has_lost_files() {
            return Outcome::Explained;
        }
        let (done, mut result) = oneshot::channel();
        outcomes.storage.test_commit(move |result| drop(done.send(result)));
        if let Some(result) = clock::until(clock::monotonic_now() + DEFAULT_TIMEOUT, &mut result).await {
            return result.map_or(Outcome::Unknown, commit_outcome);
        }

        record_slow_commit(outcomes);
        // The slow commit is awaited however long it takes, so that tests do not pile up on a hung disk.
        while clock::until(clock::monotonic_now() + ROUND_INTERVAL, &mut result).await.is_none() {
            record_slow_commit(outcomes);
        }
    }
}

fn record_slow_commit(outcomes: &Outcomes) {
    if Safeguard::SlowCommitsFail.is_on() {
        let error = format!("a commit takes longer than a request may, over {} s", DEFAULT_TIMEOUT.as_secs());
        reset_unless_serving(outcomes, &outcomes.commits);
        outcomes.commits.lock().record([Outcome::Unknown], Outcome::Failed(error), clock::monotonic_now());
    }
}

fn commit_outcome(result: Result<(), WriteError>) -> Outcome {
    match result {
        Ok(()) => Outcome::Succeeded,
        Err(WriteError::Overloaded | WriteError::Closed) => Outcome::Unknown,
        // Health already reports low free space (`BelowFloor`) and lost files on their own.
        Err(WriteError::BelowFloor | WriteError::FilesLost) => Outcome::Explained,
        // Operators see this text only while the disk seems to have enough free space.
        Err(WriteError::DiskFull) => Outcome::Failed(
            "no space left on the device, although it has free bytes; it may be out of inodes or over a quota"
                .to_owned(),
        ),
        Err(error) => Outcome::Failed(error.to_string()),
    }
}

/// The self-test for client requests: reads a random key, which does not exist, from a quorum.
async fn test_quorum(outcomes: &Outcomes) -> Outcome {
    let name = format!("kvnode-self-test/{:016x}{:016x}", rand::random::<u64>(), rand::random::<u64>());
    let key = Key::parse(name.into_bytes()).expect("invariant: the key is short and not empty");
    let deadline = clock::monotonic_now() + DEFAULT_TIMEOUT;
    let options = OperationOptions { consistency: Consistency::Quorum, deadline };
    let result = dispatch::read_once(&outcomes.coordinator, key, options).await;
    request_outcome(outcomes, RequestKind::Read, result.map(drop))
}

/// Classifies a request's result. A failure is `Explained` if its cause is already known, and `Unknown` if it does not
/// show whether the request path works.
fn request_outcome(outcomes: &Outcomes, kind: RequestKind, result: Result<(), FailedOperation>) -> Outcome {
    let Err(failed) = result else { return Outcome::Succeeded };
    let error = match failed.failure.kind {
        FailureKind::QuorumUnavailable | FailureKind::NotReplica => "too few replicas respond",
        FailureKind::Deadline => "the replicas do not respond in time",
        FailureKind::StoreFailed => "the stores of too many replicas fail",
        FailureKind::DiskFull | FailureKind::NoRing => return Outcome::Explained,
        FailureKind::Overloaded | FailureKind::WrongClock => return Outcome::Unknown,
    };
    if is_known_to_lack_quorum(outcomes, kind, &failed) {
        return Outcome::Explained;
    }
    let operation = if kind == RequestKind::Read { "a read" } else { "a write" };
    Outcome::Failed(format!("{operation} failed because {error}"))
}

/// Whether the replicas that are down, being rebuilt or unable to write are enough to explain a failure.
fn is_known_to_lack_quorum(outcomes: &Outcomes, kind: RequestKind, failed: &FailedOperation) -> bool {
    // Without a ring or a partition, there are no replicas that should have answered.
    let Some((ring, partition)) = outcomes.replica.ring().zip(failed.partition) else { return true };
    let members = outcomes.members.gossip.members();
    let should_work = |node: &RingNode| {
        members.iter().find(|record| record.member.id == node.id).is_some_and(|record| {
            // A node advertises a failing store through the `load` of its gossip record.
            let takes_writes = record.member.load != STORE_FAILING_LOAD && !outcomes.replica.is_disk_full(node.id);
            readiness::is_running_replica(&ring, record) && (kind == RequestKind::Read || takes_writes)
        })
    };
    ring.copies_among(partition, should_work) < Consistency::Quorum.required(ring.replica_count())
}
