//! Tracks the peer processes that completed a handshake with this node, by node id.
//!
//! It permanently keeps each id's last serving process, and other processes while they are connected. It only
//! informs each process of the others with the same id. That process decides whether it may serve (`duplicate_id`).
//! A process is identified by `writer`, a random number that it draws at startup.

use std::collections::BTreeMap;

use super::MonotonicTime;
use super::duplicate_id::{OtherProcess, ProcessIdentity, ProcessLiveness};
use crate::id::NodeId;

/// Maximum number of ids tracked, equal to gossip's upper limit. Beyond it, an id without connections is evicted.
pub(crate) const MAX_NODES: usize = 4096;
/// Maximum number of processes per id. More than two at once require several copies of one data directory.
pub const MAX_PROCESSES: usize = 4;
/// A peer's batch number is persisted only after it advances this far. Persisting it is itself a batch, so a threshold
/// of one would make idle nodes trigger each other's writes forever.
const PERSIST_INTERVAL_BATCHES: u64 = 64;

/// This node's observations of one peer process.
#[derive(Debug, Clone, Copy)]
struct TrackedProcess {
    process: ProcessIdentity,
    /// Time of the first handshake; `None` if there has been none since this node started.
    first_handshake: Option<MonotonicTime>,
    /// When the last challenge that the process answered was sent.
    answered_challenge: Option<MonotonicTime>,
    connections: u32,
    /// Sequence number assigned when the process began to serve; `None` if it never did.
    serving_order: Option<u64>,
    /// The last batch number that was marked for persisting.
    persisted_batch: u64,
}

/// The known peer processes, by node id.
#[derive(Debug, Default)]
pub struct ProcessRegistry {
    nodes: BTreeMap<NodeId, Vec<TrackedProcess>>,
    last_serving_order: u64,
    changed: bool,
}

impl ProcessRegistry {
    /// Restores the registry from the processes that were persisted before a restart.
    #[must_use]
    pub fn remembering(served: impl IntoIterator<Item = (NodeId, ProcessIdentity)>) -> Self {
        let tracked = |process: ProcessIdentity| TrackedProcess {
            process,
            first_handshake: None,
            answered_challenge: None,
            connections: 0,
            // The order counts from 1, so any process that serves from now on is more recent.
            serving_order: Some(0),
            persisted_batch: process.batch,
        };
        let nodes = served.into_iter().take(MAX_NODES).map(|(id, process)| (id, vec![tracked(process)])).collect();
        Self { nodes, last_serving_order: 0, changed: false }
    }

    /// Returns the last process that served under each id, or `None` if nothing changed since the previous call.
    pub fn take_changes(&mut self) -> Option<Vec<(NodeId, ProcessIdentity)>> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }

        let last_serving = |processes: &Vec<TrackedProcess>| {
            let served = processes.iter().filter(|tracked| tracked.serving_order.is_some());
            served.max_by_key(|tracked| tracked.serving_order).map(|tracked| tracked.process)
        };
        Some(self.nodes.iter().filter_map(|(id, processes)| Some((*id, last_serving(processes)?))).collect())
    }

    /// Records a handshake and returns the other processes with that id. The connection counts until
    /// [`ProcessRegistry::closed`].
    pub fn greeted(&mut self, now: MonotonicTime, id: NodeId, process: ProcessIdentity) -> Vec<OtherProcess> {
        // A full registry evicts an id without connections. If there is none, the new id stays untracked.
        if !self.nodes.contains_key(&id) && self.nodes.len() >= MAX_NODES {
            let Some(idle_id) = self.id_without_connections() else { return Vec::new() };
            self.nodes.remove(&idle_id);
        }

        let processes = self.nodes.entry(id).or_default();
        let is_new = processes.iter().all(|tracked| tracked.process.writer != process.writer);
        if is_new && processes.len() < MAX_PROCESSES {
            processes.push(TrackedProcess {
                process,
                first_handshake: None,
                answered_challenge: None,
                connections: 0,
                serving_order: None,
                persisted_batch: 0,
            });
        }

        // A process beyond `MAX_PROCESSES` is not tracked, but still learns of the others.
        let mut first_handshake_at = now;
        if let Some(tracked) = processes.iter_mut().find(|tracked| tracked.process.writer == process.writer) {
            tracked.connections += 1;
            first_handshake_at = *tracked.first_handshake.get_or_insert(now);
        }
        other_processes(processes, process.writer, first_handshake_at)
    }

    fn id_without_connections(&self) -> Option<NodeId> {
        let (id, _) =
            self.nodes.iter().find(|(_, processes)| processes.iter().all(|tracked| tracked.connections == 0))?;
        Some(*id)
    }

    fn tracked(&mut self, id: NodeId, writer: u64) -> Option<&mut TrackedProcess> {
        self.nodes.get_mut(&id)?.iter_mut().find(|tracked| tracked.process.writer == writer)
    }

    /// Whether several processes are known under an id, so that it matters which of them are alive.
    #[must_use]
    pub fn is_shared(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|processes| processes.len() > 1)
    }

    /// Records that a process answered the challenge that was sent at `sent_at`, and so was alive after that time.
    pub fn answered(&mut self, sent_at: MonotonicTime, id: NodeId, writer: u64) {
        if let Some(tracked) = self.tracked(id, writer) {
            tracked.answered_challenge = Some(sent_at);
        }
    }

    /// Records the store's latest batch number, which the pings of a serving process include.
    pub fn record_batch(&mut self, id: NodeId, writer: u64, batch: Option<u64>) {
        let (Some(batch), Some(processes)) = (batch, self.nodes.get_mut(&id)) else { return };
        let Some(tracked) = processes.iter_mut().find(|tracked| tracked.process.writer == writer) else { return };

        tracked.process.batch = tracked.process.batch.max(batch);
        let starts_serving = tracked.serving_order.is_none();
        let is_persist_due = tracked.process.batch >= tracked.persisted_batch.saturating_add(PERSIST_INTERVAL_BATCHES);
        if starts_serving || is_persist_due {
            tracked.persisted_batch = tracked.process.batch;
            self.changed = true;
        }
        if starts_serving {
            self.last_serving_order += 1;
            tracked.serving_order = Some(self.last_serving_order);
        }
        prune_disconnected(processes);
    }

    /// Discards a process's answer, because the connection that carried it has ended. The process may have died, while
    /// another of its connections still looks open. A live process is challenged again within 2 s.
    pub fn forget_answer(&mut self, id: NodeId, writer: u64) {
        if let Some(tracked) = self.tracked(id, writer) {
            tracked.answered_challenge = None;
        }
    }

    /// Records that one of a process's connections closed.
    pub fn closed(&mut self, id: NodeId, writer: u64) {
        let Some(processes) = self.nodes.get_mut(&id) else { return };
        if let Some(tracked) = processes.iter_mut().find(|tracked| tracked.process.writer == writer) {
            tracked.connections = tracked.connections.saturating_sub(1);
        }
        prune_disconnected(processes);
        if processes.is_empty() {
            self.nodes.remove(&id);
        }
    }
}

/// Describes the other processes of a node id to the one identified by `writer`, whose first handshake was at `since`.
fn other_processes(processes: &[TrackedProcess], writer: u64, since: MonotonicTime) -> Vec<OtherProcess> {
    let others = processes.iter().filter(|tracked| tracked.process.writer != writer);
    let reported = others.map(|tracked| {
        let has_answered = tracked.answered_challenge.is_some_and(|sent_at| sent_at >= since);
        let liveness = match tracked.connections {
            0 => ProcessLiveness::Gone,
            _ if has_answered => ProcessLiveness::Alive,
            _ => ProcessLiveness::Connected,
        };
        OtherProcess { process: tracked.process, sign: liveness, served: tracked.serving_order.is_some() }
    });
    reported.collect()
}

/// Drops disconnected processes, except the last one that served.
fn prune_disconnected(processes: &mut Vec<TrackedProcess>) {
    let last = processes.iter().filter_map(|tracked| tracked.serving_order).max();
    processes.retain(|tracked| {
        tracked.connections > 0 || (tracked.serving_order.is_some() && tracked.serving_order == last)
    });
}
