//! What a node remembers of the processes that greeted it, by the id they greeted under.
//!
//! Of each id it keeps the last process that served, for ever, and others while they are connected. It judges nobody: it
//! tells each process of the others under its id, and that one judges itself (`succession`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::MonotonicTime;
use super::succession::{Other, Process, Sign};
use crate::id::NodeId;

/// Most ids remembered; as many as gossip knows members. Past it, one without a connection is forgotten.
pub const MAX_NODES: usize = 4096;
/// Most processes reported and kept for one id: more than two at once need several copies of one folder.
pub const MAX_PROCESSES: usize = 4;
/// What arrives this soon after a process greeted may have been sent by a predecessor before it ended.
const IN_FLIGHT: Duration = Duration::from_millis(500);
/// A ping counts only if its connection stays open for this long. The kernel keeps retransmitting what a killed process
/// had sent into a network partition, and resets the connection when the reply arrives.
const CONFIRMED_AFTER: Duration = Duration::from_millis(200);
/// Batches after which it is worth writing down how far a store has come. Writing it down is a batch itself: if one were
/// enough, idle nodes would make each other write for ever.
const NOTED_BATCHES: u64 = 64;

/// One process, as this node met it.
#[derive(Debug, Clone, Copy)]
struct Met {
    process: Process,
    /// When it greeted first; none if that was before this node's own start.
    first: Option<MonotonicTime>,
    /// When it last pinged, and when before that. They are at least [`CONFIRMED_AFTER`] apart, so one of them counts.
    heard: [Option<MonotonicTime>; 2],
    connections: u32,
    /// Place in the order in which processes began to serve.
    served: Option<u64>,
    /// The batch that was last worth writing down.
    noted: u64,
}

/// The memory.
#[derive(Debug, Default)]
pub struct Registry {
    nodes: BTreeMap<NodeId, Vec<Met>>,
    serials: u64,
    changed: bool,
}

impl Registry {
    /// What was remembered before this node's own start.
    #[must_use]
    pub fn remembering(served: impl IntoIterator<Item = (NodeId, Process)>) -> Self {
        let met = |process: Process| Met {
            process,
            first: None,
            heard: [None; 2],
            connections: 0,
            served: Some(0),
            noted: process.batch,
        };
        let nodes = served.into_iter().take(MAX_NODES).map(|(id, process)| (id, vec![met(process)])).collect();
        Self { nodes, serials: 0, changed: false }
    }

    /// The last process that served under each id, if that is news since the last call.
    pub fn take_changes(&mut self) -> Option<Vec<(NodeId, Process)>> {
        let last = |all: &Vec<Met>| {
            let served = all.iter().filter(|met| met.served.is_some());
            served.max_by_key(|met| met.served).map(|met| met.process)
        };
        let all = || self.nodes.iter().filter_map(|(id, met)| Some((*id, last(met)?))).collect();
        std::mem::take(&mut self.changed).then(all)
    }

    /// A process greets, on a connection that counts until [`Registry::closed`]. Returns the others under its id.
    pub fn greeted(&mut self, now: MonotonicTime, id: NodeId, process: Process) -> Vec<Other> {
        if !self.nodes.contains_key(&id) && self.nodes.len() >= MAX_NODES {
            let idle = self.nodes.iter().find(|(_, met)| met.iter().all(|met| met.connections == 0));
            let Some(idle) = idle.map(|(id, _)| *id) else { return Vec::new() };
            self.nodes.remove(&idle);
        }
        let all = self.nodes.entry(id).or_default();
        if !all.iter().any(|met| met.process.writer == process.writer) && all.len() < MAX_PROCESSES {
            all.push(Met { process, first: None, heard: [None; 2], connections: 0, served: None, noted: 0 });
        }
        let mut since = now;
        if let Some(met) = all.iter_mut().find(|met| met.process.writer == process.writer) {
            met.connections += 1;
            since = *met.first.get_or_insert(now);
        }
        others(all, process.writer, since, now)
    }

    /// A process says that it lives, and, once it serves, how far its store has come.
    pub fn heard(&mut self, now: MonotonicTime, id: NodeId, writer: u64, batch: Option<u64>) {
        let Some(all) = self.nodes.get_mut(&id) else { return };
        let Some(met) = all.iter_mut().find(|met| met.process.writer == writer) else { return };
        if met.heard[0].is_none_or(|last| now >= last + CONFIRMED_AFTER) {
            met.heard = [Some(now), met.heard[0]];
        }
        let Some(batch) = batch else { return };
        met.process.batch = met.process.batch.max(batch);
        if met.served.is_none() || met.process.batch >= met.noted.saturating_add(NOTED_BATCHES) {
            (met.noted, self.changed) = (met.process.batch, true);
        }
        if met.served.is_none() {
            self.serials += 1;
            met.served = Some(self.serials);
        }
        tidy(all);
    }

    /// Discards a process's pings, because a connection that carried some has ended. They may have been retransmitted
    /// after the process died, while another of its connections still looks open. A live process pings again within 2 s.
    pub fn forget_pings(&mut self, id: NodeId, writer: u64) {
        let all = self.nodes.get_mut(&id).into_iter().flatten();
        all.filter(|met| met.process.writer == writer).for_each(|met| met.heard = [None; 2]);
    }

    /// A connection that a process greeted on has ended.
    pub fn closed(&mut self, id: NodeId, writer: u64) {
        let Some(all) = self.nodes.get_mut(&id) else { return };
        if let Some(met) = all.iter_mut().find(|met| met.process.writer == writer) {
            met.connections = met.connections.saturating_sub(1);
        }
        tidy(all);
        if all.is_empty() {
            self.nodes.remove(&id);
        }
    }
}

fn others(all: &[Met], writer: u64, since: MonotonicTime, now: MonotonicTime) -> Vec<Other> {
    let others = all.iter().filter(|met| met.process.writer != writer);
    let reported = others.map(|met| {
        let spoke = met.heard.into_iter().flatten().any(|at| at >= since + IN_FLIGHT && now >= at + CONFIRMED_AFTER);
        let sign = match met.connections {
            0 => Sign::Gone,
            _ if spoke => Sign::Alive,
            _ => Sign::Connected,
        };
        Other { process: met.process, sign, served: met.served.is_some() }
    });
    reported.collect()
}

/// Who is gone is remembered only if nobody served after it.
fn tidy(all: &mut Vec<Met>) {
    let last = all.iter().filter_map(|met| met.served).max();
    all.retain(|met| met.connections > 0 || (met.served.is_some() && met.served == last));
}
