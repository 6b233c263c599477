//! Starts a ring change, waits until the ring is stable, and explains refusals.
//!
//! The nodes run the change themselves. kvctl may exit at any time, and the same command waits again.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use kvclient::Client;
use kvnode_api::types::{
    ConditionKind, NodeState, Problem, RingChangeRequest, RingChangeResponse, RingDocument, Transfer,
};
use kvnode_runtime::clock;

use super::receivers::ReceiverObstacle;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::render;
use crate::ui::progress::{ProgressDisplay, ProgressTask};

/// Interval between polls of the ring.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a poll waits for one member before it asks the next.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a receiving node may be down before the wait fails. A restart takes less.
const RECEIVER_DOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a wait without a deadline lasts while the change is stalled or no node responds.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a change is retried while the nodes discover each other and adopt the previous epoch.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts ring changes and waits for them, showing progress.
pub(crate) struct RingChangeMonitor<'a> {
    /// One client that may connect to any node of the ring, or one for each of several members. The first one starts
    /// a change. There must be at least one.
    pub(crate) clients: &'a [Client],
    pub(crate) progress: &'a ProgressDisplay,
    /// The deadline of the wait. The nodes continue the change after it.
    pub(crate) deadline: Option<Instant>,
}

impl RingChangeMonitor<'_> {
    /// Starts a change. Retries for [`DISCOVERY_TIMEOUT`], because newly started nodes are not known at once.
    ///
    /// # Errors
    /// The change is refused, or no node responds.
    pub(crate) async fn begin(&self, request: &RingChangeRequest) -> Result<RingChangeResponse, CommandError> {
        let task = self.progress.task("ring");
        let client = &self.clients[0];
        let retry_deadline = clock::monotonic_now() + DISCOVERY_TIMEOUT;
        loop {
            match client.change_ring(request).await {
                Ok(begun) => return Ok(begun),
                Err(error) if clock::monotonic_now() < retry_deadline && is_retryable(client, &error).await => {
                    let reason = error.problem().map_or_else(|| error.to_string(), |problem| problem.detail.clone());
                    task.waiting(&reason);
                }
                Err(error) => return Err(refusal_error_with_ring(client, error).await),
            }
            clock::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the ring is stable, and returns it. `begun` is the change that the caller has just started, if any.
    ///
    /// # Errors
    /// The deadline passed, the rebalance was aborted or has long been stalled, or a receiving node is down.
    pub(crate) async fn await_stable(&self, begun: Option<&RingChangeResponse>) -> Result<RingDocument, CommandError> {
        let task = self.progress.task("moving");
        let mut poll = RingPoll { clients: self.clients, turn: 0, min_epoch: begun.map_or(0, |begun| begun.epoch) };
        let mut receivers = ReceiverWatch::default();
        let mut transfers = TransferWatch::new(clock::monotonic_now());
        loop {
            let now = clock::monotonic_now();

            let waiting_for = match poll.next().await {
                Ok((client, ring)) => {
                    let Some(change) = &ring.change else {
                        task.done(&format!("rebalance finished, epoch {}", ring.epoch));
                        return Ok(ring);
                    };
                    if change.held {
                        task.failed("aborted");
                        return Err(aborted_error());
                    }
                    if let Some(node) = receivers.down_too_long(&ring, now) {
                        task.failed(&format!("{node} is gone"));
                        return Err(receiver_down_error(&node));
                    }

                    transfers.refresh(client, now).await;
                    describe_progress(&ring, begun) + &transfers.text
                }
                // A failed poll is shown, but does not end the wait.
                Err(reason) => reason,
            };

            // Without an explicit deadline, the wait lasts as long as the transfers make progress.
            let deadline = self.deadline.unwrap_or(transfers.progressed_at + STALL_TIMEOUT);
            if now >= deadline {
                task.failed("still running");
                return Err(wait_timeout_error(&waiting_for));
            }
            wait(&task, &waiting_for).await;
        }
    }
}

/// Asks the members for the ring in turn, so that one that is dead, hung or cut off cannot hold up the wait.
struct RingPoll<'a> {
    clients: &'a [Client],
    turn: usize,
    /// The newest epoch that is known to exist.
    min_epoch: u64,
}

impl<'a> RingPoll<'a> {
    /// Returns the first current ring with the client that reported it, or else the reason why there is none.
    async fn next(&mut self) -> Result<(&'a Client, RingDocument), String> {
        let mut reason = String::new();
        for _ in self.clients {
            let client = &self.clients[self.turn % self.clients.len()];
            self.turn += 1;

            let response = match self.clients {
                // A single client fails over by itself, and needs its own timeout for that.
                [_] => Some(client.ring().await),
                _ => clock::until(clock::monotonic_now() + MEMBER_TIMEOUT, client.ring()).await,
            };
            reason = match response {
                Some(Ok(ring)) if ring.epoch >= self.min_epoch => {
                    self.min_epoch = ring.epoch;
                    return Ok((client, ring));
                }
                Some(Ok(_)) => "a node to adopt the epoch".to_owned(),
                Some(Err(error)) => error.to_string(),
                None => "a node to respond".to_owned(),
            };
        }
        Err(reason)
    }
}

fn wait_timeout_error(waiting_for: &str) -> CommandError {
    let message = format!("timed out; still waiting: {waiting_for}");
    CommandError::new(Exit::TimedOut, message)
        .hint("the nodes continue by themselves; check with kvctl ring show, or repeat the command to wait")
}

/// Tracks how long the ring has had a receiving node that is down.
#[derive(Default)]
struct ReceiverWatch {
    down_since: Option<Instant>,
}

impl ReceiverWatch {
    fn down_too_long(&mut self, ring: &RingDocument, now: Instant) -> Option<String> {
        let Some(node) = down_receiver(ring) else {
            self.down_since = None;
            return None;
        };
        let down_since = *self.down_since.get_or_insert(now);
        if now >= down_since + RECEIVER_DOWN_TIMEOUT { Some(node) } else { None }
    }
}

/// The last known state of the transfers. It is refreshed rarely, because the query involves every node.
struct TransferWatch {
    asked_at: Instant,
    /// When a node last reported on the change without a stall.
    progressed_at: Instant,
    /// Describes a stall, or else the slowest transfer.
    text: String,
}

impl TransferWatch {
    fn new(now: Instant) -> Self {
        Self { asked_at: now, progressed_at: now, text: String::new() }
    }

    /// Reads the transfers from the cluster's health, at most once per [`PROGRESS_POLL_INTERVAL`].
    async fn refresh(&mut self, client: &Client, now: Instant) {
        if now < self.asked_at + PROGRESS_POLL_INTERVAL {
            return;
        }

        // Only a reported stall may end the wait, so a failed query counts as an empty report.
        let (conditions, transfers) =
            client.health().await.map(|health| (health.conditions, health.transfers)).unwrap_or_default();
        let stall = conditions.into_iter().find(|condition| condition.kind == ConditionKind::Stalled);
        self.record(stall.map(|condition| condition.summary), &transfers, clock::monotonic_now());
    }

    /// Updates the time of the last progress, and the suffix of the progress line. `stall` summarizes a reported stall.
    fn record(&mut self, stall: Option<String>, transfers: &[Transfer], now: Instant) {
        self.asked_at = now;

        // The change as a whole still progresses while one transfer is stalled and another one runs.
        let is_stalled = stall.is_some() && transfers.iter().all(|transfer| transfer.stalled);
        if !is_stalled {
            self.progressed_at = now;
        }

        let slowest = transfers.iter().max_by_key(|transfer| transfer.remaining_seconds);
        let text = stall.or_else(|| slowest.map(render::transfer_progress));
        self.text = text.map(|text| format!("; {text}")).unwrap_or_default();
    }
}

async fn wait(task: &ProgressTask, awaited: &str) {
    task.waiting(awaited);
    clock::sleep(POLL_INTERVAL).await;
}

/// Describes the progress of a ring change. The total number of moves is known only from `begun`, the response to
/// the request that started the change.
fn describe_progress(ring: &RingDocument, begun: Option<&RingChangeResponse>) -> String {
    let change = ring.change.as_ref();
    if let Some(nodes) = change.map(|change| &change.rebuilding).filter(|nodes| !nodes.is_empty()) {
        return format!("{} to rebuild lost data", nodes.join(", "));
    }
    let moving = change.map_or(0, |change| change.moving.len());
    let Some(begun) = begun.filter(|begun| begun.moves > 0) else {
        return format!("{moving} replicas are moving");
    };

    let yet_to_receive = |(name, share): (&String, &kvnode_api::types::ShareDocument)| {
        let current_replicas = ring.nodes.iter().find(|node| node.name == *name).map_or(0, |node| node.partitions);
        let final_replicas = share.then;
        final_replicas.saturating_sub(current_replicas)
    };
    let remaining: usize = begun.nodes.iter().map(yet_to_receive).sum();
    format!("{} of {} replicas have moved", begun.moves.saturating_sub(remaining), begun.moves)
}

/// Returns a node that should receive partitions but is dead or has left.
fn down_receiver(ring: &RingDocument) -> Option<String> {
    let is_gone = |name: &String| {
        let node = ring.nodes.iter().find(|node| node.name == *name);
        node.is_some_and(|node| matches!(node.state, NodeState::Dead | NodeState::Left))
    };
    let mut receivers = ring.change.iter().flat_map(|change| &change.moving).map(|moving| &moving.to);
    receivers.find(|name| is_gone(name)).cloned()
}

fn receiver_down_error(node: &str) -> CommandError {
    CommandError::new(Exit::Partial, format!("{node} should receive partitions but is down"))
        .hint("no replica was removed; start the node: kvctl cluster up; or abort the rebalance: kvctl ring abort")
}

fn aborted_error() -> CommandError {
    CommandError::new(Exit::Partial, "the rebalance was aborted; replicas stay where they are now")
        .hint("repeat the command to resume; see the ring: kvctl ring show")
}

/// Returns the last colon-separated segment of an API problem's kind.
fn problem_kind(problem: &Problem) -> &str {
    problem.kind.rsplit(':').next().unwrap_or_default()
}

/// Whether a refusal may be transient, for example because the nodes have yet to discover each other.
async fn is_retryable(client: &Client, error: &kvclient::Error) -> bool {
    match error.problem().map(problem_kind) {
        // A node uses this code both for unknown nodes and for a competing change, which may take hours.
        Some("ring-conflict") => !client.ring().await.is_ok_and(|ring| blocks_other_changes(&ring)),
        code => matches!(code, Some("no-ring" | "overloaded")),
    }
}

/// Only an aborted rebalance can be replaced by another change.
fn blocks_other_changes(ring: &RingDocument) -> bool {
    ring.change.as_ref().is_some_and(|change| !change.held || !change.rebuilding.is_empty())
}

/// Like [`refusal_error`], but adds the current ring to a conflict, so that the operator sees the competing change.
pub(crate) async fn refusal_error_with_ring(client: &Client, error: kvclient::Error) -> CommandError {
    let is_conflict =
        error.problem().is_some_and(|problem| matches!(problem_kind(problem), "ring-moved-on" | "ring-conflict"));
    let ring = if is_conflict { client.ring().await.ok() } else { None };
    let Some(ring) = ring else { return refusal_error(error) };

    let partition_counts: Vec<String> =
        ring.nodes.iter().map(|node| format!("{} {}", node.name, node.partitions)).collect();
    let refusal =
        refusal_error(error).hint(format!("partitions in epoch {}: {}", ring.epoch, partition_counts.join(", ")));
    ring.change.iter().flat_map(render::change_lines).fold(refusal, CommandError::hint)
}

/// Converts the refusal of a change into a command error.
pub(crate) fn refusal_error(error: kvclient::Error) -> CommandError {
    let Some(problem) = error.problem() else { return error.into() };
    let refusal = |message: String| CommandError::new(Exit::Refused, message).hint("nothing was changed");
    match problem_kind(problem) {
        "ring-risk" => {
            refusal(problem.detail.clone()).hint("add a node in another zone first, or accept the risk: --accept-risk")
        }
        "ring-moved-on" => refusal(format!("another operator changed the ring: {}", problem.detail))
            .hint("check the result before you retry: kvctl ring show"),
        "ring-conflict" => refusal(problem.detail.clone()).hint("see the ring: kvctl ring show"),
        _ => error.into(),
    }
}

/// Describes the moves of a change and its effect on fault tolerance. If there are obstacles, they replace the
/// statement that no risk is added.
pub(crate) fn describe_change(change: &RingChangeResponse, obstacles: &[ReceiverObstacle]) -> String {
    if change.moves == 0 {
        return "no data moves".to_owned();
    }
    let mut text = format!("{} replicas move", change.moves);
    let changed_shares = change.nodes.iter().filter(|(_, share)| share.now != share.then);
    for (position, (name, share)) in changed_shares.enumerate() {
        let separator = if position == 0 { ":" } else { "," };
        let _infallible = write!(text, "{separator} {name} {} → {}", share.now, share.then);
    }

    let newly_critical_zone = &change.loses;
    match newly_critical_zone {
        Some(zone) => {
            let _infallible =
                write!(text, "\nthe cluster now survives the loss of zone {zone}; after this change it would not");
        }
        None if obstacles.is_empty() => {
            text.push_str("\nduring and after this change, one more failure does no more harm than now");
        }
        None => {}
    }
    text.extend(obstacles.iter().map(|obstacle| format!("\n{obstacle}")));
    text
}

/// Stops the moves in progress, if there are any. Returns the ring afterwards, and the command that undoes the change.
pub(crate) async fn abort(client: &Client) -> Result<(RingDocument, String), CommandError> {
    let before = client.ring().await?;
    let is_moving = |ring: &RingDocument| ring.change.as_ref().is_some_and(|change| !change.moving.is_empty());
    if is_moving(&before) {
        let request = RingChangeRequest { abort: true, ..RingChangeRequest::default() };
        if let Err(error) = client.change_ring(&request).await {
            // The failure does not matter if the moves have ended in the meantime.
            let has_stopped = client.ring().await.is_ok_and(|ring| !is_moving(&ring));
            if !has_stopped {
                return Err(refusal_error(error));
            }
        }
    }
    Ok((client.ring().await?, undo_command(&before)))
}

/// Returns the command that undoes the change.
fn undo_command(ring: &RingDocument) -> String {
    // One leaving node and a single receiver make a replacement. If that receiver is down, only the opposite
    // replacement undoes it: neither adding the old node nor removing the new one works alone.
    if let Some(change) = &ring.change
        && let [leaving] = &change.leaving[..]
        && let Some(first) = change.moving.first()
        && change.moving.iter().all(|moved| moved.to == first.to)
        && down_receiver(ring).is_some()
    {
        return format!("kvctl node replace {} --by {leaving}", first.to);
    }
    "kvctl node undrain NODE, or kvctl cluster up as before".to_owned()
}

#[cfg(test)]
mod tests {
    use kvnode_api::types::ShareDocument;

    use super::*;
    use crate::nodes::forecast::tests::{change, ring};

    #[test]
    fn stall_does_not_extend_the_wait() {
        let began = clock::monotonic_now();
        let mut watch = TransferWatch::new(began);
        watch.record(Some("it is stalled".to_owned()), &[], began + STALL_TIMEOUT);
        assert_eq!((watch.progressed_at, watch.text.as_str()), (began, "; it is stalled"));

        watch.record(None, &[], began + STALL_TIMEOUT);
        assert_eq!(watch.progressed_at, began + STALL_TIMEOUT);
    }

    fn begun(shares: &[(&str, usize, usize)], loses: Option<&str>) -> RingChangeResponse {
        let share =
            |(name, now, then): &(&str, usize, usize)| ((*name).to_owned(), ShareDocument { now: *now, then: *then });
        let moves = shares.iter().map(|(_, now, then)| then.saturating_sub(*now)).sum();
        RingChangeResponse {
            epoch: 8,
            moves,
            nodes: shares.iter().map(share).collect(),
            loses: loses.map(str::to_owned),
        }
    }

    #[test]
    fn describes_moves_and_fault_tolerance() {
        let describe = |change: &RingChangeResponse| describe_change(change, &[]);
        let shares = [("a1", 16, 8), ("a2", 0, 8), ("b1", 16, 16)];
        insta::assert_snapshot!(describe(&begun(&shares, None)), @r"
        8 replicas move: a1 16 → 8, a2 0 → 8
        during and after this change, one more failure does no more harm than now
        ");
        insta::assert_snapshot!(describe(&begun(&shares, Some("b"))), @r"
        8 replicas move: a1 16 → 8, a2 0 → 8
        the cluster now survives the loss of zone b; after this change it would not
        ");
        assert_eq!(describe(&begun(&[("a1", 16, 16)], None)), "no data moves");
    }

    #[test]
    fn reports_progress_and_down_receivers() {
        let (mut ring, _) = ring(&[&["a1", "b1", "c1"], &["a2", "b1", "c1"], &["a1", "b1", "c1"], &["a1", "b1", "c1"]]);
        ring.change = Some(change(&[(0, "a1", "a2"), (2, "a1", "a2")], &[]));
        let begun = begun(&[("a1", 16, 8), ("a2", 0, 8)], None);
        assert_eq!(describe_progress(&ring, Some(&begun)), "4 of 8 replicas have moved");
        assert_eq!(describe_progress(&ring, None), "2 replicas are moving");
        assert_eq!(down_receiver(&ring), None);
        ring.nodes.iter_mut().for_each(|node| node.state = NodeState::Dead);
        assert_eq!(down_receiver(&ring).as_deref(), Some("a2"));
    }
}
