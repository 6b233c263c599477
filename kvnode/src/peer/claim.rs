//! This process's claim to its node id, and its record of peer processes. It drives
//! `protocol::membership::duplicate_id` and `registry`.
//!
//! Each handshake identifies the dialing process, and the reply lists other processes seen with the same node id. That
//! report is evaluated immediately. A process serves only after it has verified its id; see [`NodeIdClaim::serve`].
//! `node::claim` repeats inconclusive queries and stops a displaced node.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::id::{NodeId, NodeName};
use protocol::membership::MonotonicTime;
use protocol::membership::duplicate_id::{
    IdClaimVerdict, OtherProcess, ProcessIdentity, ProcessLiveness, StoreLineage,
};
use protocol::membership::registry::ProcessRegistry;
use tokio::sync::watch;

use super::PeerIdentity;
use super::handshake::LocalIdentity;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How long to wait for proof that another process with this id is alive. Every process pings its neighbours every 2 s.
const LIVENESS_PROOF_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the number of the store's last durable batch.
pub(crate) type BatchNumber = Box<dyn Fn() -> u64 + Send + Sync>;

/// A conflict over the node id, which forces this process to stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeIdConflict {
    /// True if this store lacks writes that the other process acknowledged; false if that process is still running.
    pub behind: bool,
    pub other: ProcessIdentity,
    pub reported_by: NodeName,
}

/// The claim of one process to its node's id.
pub(crate) struct NodeIdClaim {
    lineage: StoreLineage,
    batch: BatchNumber,
    began: Instant,
    serving: AtomicBool,
    registry: Mutex<ProcessRegistry>,
    /// Peers whose last report did not show whether another process is alive.
    doubts: Mutex<BTreeSet<NodeId>>,
    conflict: watch::Sender<Option<NodeIdConflict>>,
}

impl fmt::Debug for NodeIdClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim").field("own", &self.lineage.own).field("serving", &self.serving).finish_non_exhaustive()
    }
}

impl NodeIdClaim {
    /// Creates an unverified claim.
    #[must_use]
    pub(crate) fn new(lineage: StoreLineage, batch: BatchNumber, registry: ProcessRegistry) -> Self {
        Self {
            lineage,
            batch,
            began: clock::monotonic_now(),
            serving: AtomicBool::new(false),
            registry: Mutex::new(registry),
            doubts: Mutex::default(),
            conflict: watch::Sender::new(None),
        }
    }

    /// Returns the claim of a serving process on an empty store.
    pub(super) fn verified(writer: u64) -> Self {
        let own =
            ProcessIdentity { writer, start: 1, batch: 0, began_micros: 0, address: ([127, 0, 0, 1], 7946).into() };
        let claim = Self::new(StoreLineage { past: Vec::new(), own }, Box::new(|| 0), ProcessRegistry::default());
        claim.serve();
        claim
    }

    /// Describes this process, with its current batch number.
    #[must_use]
    pub(crate) fn process(&self) -> ProcessIdentity {
        ProcessIdentity { batch: (self.batch)(), ..self.lineage.own }
    }

    /// Marks the claim as verified, so that this process starts serving as a replica.
    pub(crate) fn serve(&self) {
        self.serving.store(true, Ordering::Release);
    }

    /// Whether this process may serve under its node id.
    #[must_use]
    pub(crate) fn is_serving(&self) -> bool {
        self.serving.load(Ordering::Acquire)
    }

    /// Returns the peers to query again before serving. Empty once all reports are conclusive, or after a timeout.
    #[must_use]
    pub(crate) fn doubts(&self) -> BTreeSet<NodeId> {
        if self.began.elapsed() < LIVENESS_PROOF_TIMEOUT { self.doubts.lock().clone() } else { BTreeSet::new() }
    }

    /// Resolves when a conflict over the node id forces this process to stop.
    pub(crate) async fn contested(&self) -> NodeIdConflict {
        let mut conflict = self.conflict.subscribe();
        let found = conflict.wait_for(Option::is_some).await.ok().and_then(|conflict| conflict.clone());
        match found {
            Some(conflict) => conflict,
            // Unreachable: `self` owns the sender, which therefore outlives this future.
            None => std::future::pending().await,
        }
    }

    /// Returns the last serving process of each node id, if any has changed since the last call.
    #[must_use]
    pub(crate) fn take_changes(&self) -> Option<Vec<(NodeId, ProcessIdentity)>> {
        self.registry.lock().take_changes()
    }

    /// Returns the payload of a ping: the store's batch number plus one, or 0 before this process serves.
    pub(super) fn ping_payload(&self) -> u64 {
        if self.is_serving() { (self.batch)().saturating_add(1) } else { 0 }
    }

    /// Evaluates a peer's report of other processes with this node's id, and records a conflict if there is one. A peer
    /// whose report is inconclusive stays in `doubts`, so that it is asked again.
    pub(super) fn evaluate_report(&self, reporter: &PeerIdentity, others: &[OtherProcess]) {
        let serving = self.is_serving();
        let can_await_liveness_proof = self.began.elapsed() < LIVENESS_PROOF_TIMEOUT;
        let evaluated =
            others.iter().map(|other| (self.lineage.judge(other, serving, can_await_liveness_proof), other));
        let worst = evaluated.max_by_key(|(verdict, _)| *verdict);

        if matches!(worst, Some((IdClaimVerdict::Doubt, _))) {
            self.doubts.lock().insert(reporter.id);
        } else {
            self.doubts.lock().remove(&reporter.id);
        }

        // This process must stop if the other one is still running (`Taken`), or has acknowledged writes that this
        // store lacks (`Behind`).
        if let Some((verdict @ (IdClaimVerdict::Taken | IdClaimVerdict::Behind), other)) = worst {
            let behind = verdict == IdClaimVerdict::Behind;
            self.keep_first_conflict(NodeIdConflict {
                behind,
                other: other.process,
                reported_by: reporter.name.clone(),
            });
        }
    }

    fn keep_first_conflict(&self, conflict: NodeIdConflict) {
        self.conflict.send_if_modified(|kept| {
            let is_first = kept.is_none();
            if is_first {
                *kept = Some(conflict);
            }
            is_first
        });
    }

    /// Describes this process to another one that dialed it with the same node id.
    pub(super) fn as_other(&self) -> OtherProcess {
        OtherProcess { process: self.process(), sign: ProcessLiveness::Alive, served: self.is_serving() }
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime::from_start(self.began.elapsed())
    }
}

/// Keeps a peer process registered for the lifetime of its connection.
pub(super) struct ProcessRegistration {
    local: Arc<LocalIdentity>,
    id: NodeId,
    process_id: u64,
    /// Whether the process has answered a challenge on this connection.
    has_answered: bool,
    /// When the unanswered challenge was sent.
    challenged_at: Option<MonotonicTime>,
}

impl ProcessRegistration {
    /// Registers a peer's process, and returns the others seen with its node id.
    pub(super) fn register(
        local: &Arc<LocalIdentity>,
        id: NodeId,
        process: ProcessIdentity,
    ) -> (Self, Vec<OtherProcess>) {
        let claim = local.claim();
        let others = claim.registry.lock().greeted(claim.now(), id, process);
        let registration =
            Self { local: Arc::clone(local), id, process_id: process.writer, has_answered: false, challenged_at: None };
        (registration, others)
    }

    /// Records a ping from the process. Returns whether the caller must challenge it with a ping of its own.
    ///
    /// A ping proves nothing about the present, because the network can deliver it long after its sender has died.
    pub(super) fn record_ping(&mut self, ping: u64) -> bool {
        let claim = self.local.claim();
        let mut registry = claim.registry.lock();
        registry.record_batch(self.id, self.process_id, ping.checked_sub(1));
        if !Safeguard::LivenessChallenges.is_on() {
            registry.answered(claim.now(), self.id, self.process_id);
        }

        let needs_challenge = registry.is_shared(self.id) && self.challenged_at.is_none();
        if needs_challenge {
            self.challenged_at = Some(claim.now());
        }
        needs_challenge
    }

    /// Records the reply to a challenge. Returns false if there was no challenge.
    pub(super) fn record_pong(&mut self) -> bool {
        let Some(challenged_at) = self.challenged_at.take() else { return false };
        self.has_answered = true;
        self.local.claim().registry.lock().answered(challenged_at, self.id, self.process_id);
        true
    }
}

impl Drop for ProcessRegistration {
    fn drop(&mut self) {
        let mut registry = self.local.claim().registry.lock();
        if self.has_answered {
            registry.forget_answer(self.id, self.process_id);
        }
        registry.closed(self.id, self.process_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_challenge_after_the_newcomer_proves_that_a_process_lives() {
        let (id, address) = (NodeId::from_bits(7), ([127, 0, 0, 1], 7946).into());
        let process = |writer| ProcessIdentity { writer, start: writer, batch: 0, began_micros: 0, address };
        let identity = PeerIdentity { name: "a1".parse().expect("a name"), id: NodeId::from_bits(1) };
        let local = Arc::new(LocalIdentity::new(identity, None, NodeIdClaim::verified(9)));
        let register = |writer| ProcessRegistration::register(&local, id, process(writer));
        let sign_for = |writer| register(writer).1[0].sign;

        let (mut first, _) = register(1);
        assert!(!first.record_ping(1) && !first.record_pong(), "a single process is not challenged");
        let _second = register(2);
        assert!(first.record_ping(1) && !first.record_ping(1), "one challenge at a time");
        assert_eq!(sign_for(2), ProcessLiveness::Connected);

        clock::pause_thread(Duration::from_millis(2));
        let _third = register(3);
        assert!(first.record_pong());
        assert_eq!([2, 3].map(sign_for), [ProcessLiveness::Alive, ProcessLiveness::Connected]);

        let _still_open = register(1);
        drop(first);
        assert_eq!(sign_for(2), ProcessLiveness::Connected, "a response counts only while its connection is open");
    }
}
