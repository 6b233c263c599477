//! Records data-plane replies as evidence that a member is alive, at the cost of two loads per reply.
//!
//! Each member has one atomic timestamp, which a reply updates at most every 50 ms. The gossip task collects the
//! timestamps before it runs its timers. `protocol::membership` decides how much the evidence counts.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use protocol::id::NodeId;
use protocol::membership::MonotonicTime;

/// Probes take hundreds of milliseconds, so a finer resolution would only add cache line contention.
const RESOLUTION_MS: u64 = 50;

#[derive(Default)]
struct LastReply {
    /// The time of the last reply, in milliseconds since gossip started, plus one; 0 if there was none.
    heard: AtomicU64,
    collected: AtomicU64,
}

/// The time of each member's last data-plane reply.
#[derive(Default)]
pub(super) struct LivenessEvidence {
    last_replies: ArcSwap<HashMap<NodeId, Arc<LastReply>>>,
}

impl LivenessEvidence {
    /// Records a reply. Non-members are ignored.
    pub(super) fn record(&self, node: NodeId, now: MonotonicTime) {
        if let Some(last_reply) = self.last_replies.load().get(&node) {
            // Times are stored plus one, because 0 means that the member has never replied.
            let now = milliseconds(now) + 1;
            if now >= last_reply.heard.load(Ordering::Relaxed) + RESOLUTION_MS {
                last_reply.heard.store(now, Ordering::Relaxed);
            }
        }
    }

    /// Returns the timestamps that changed since the last call.
    pub(super) fn collect(&self) -> Vec<(NodeId, MonotonicTime)> {
        let fresh = |(node, last_reply): (&NodeId, &Arc<LastReply>)| {
            let heard = last_reply.heard.load(Ordering::Relaxed);
            let has_changed = heard != last_reply.collected.swap(heard, Ordering::Relaxed);
            // `record` adds one to each time, to keep 0 for "never".
            let since_start = Duration::from_millis(heard.saturating_sub(1));
            has_changed.then(|| (*node, MonotonicTime::from_start(since_start)))
        };
        self.last_replies.load().iter().filter_map(fresh).collect()
    }

    /// Replaces the set of tracked members.
    pub(super) fn set_members(&self, members: impl Iterator<Item = NodeId>) {
        let old = self.last_replies.load();
        let last_replies: HashMap<_, _> =
            members.map(|node| (node, old.get(&node).cloned().unwrap_or_default())).collect();
        let has_same_members =
            last_replies.len() == old.len() && last_replies.keys().all(|node| old.contains_key(node));
        if !has_same_members {
            self.last_replies.store(Arc::new(last_replies));
        }
    }
}

fn milliseconds(time: MonotonicTime) -> u64 {
    u64::try_from(time.since_start().as_millis()).unwrap_or(u64::MAX - RESOLUTION_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_replies_are_collected_once() {
        let (evidence, node) = (LivenessEvidence::default(), NodeId::from_bits(1));
        let at = |ms| MonotonicTime::from_start(Duration::from_millis(ms));
        evidence.record(node, at(0));
        assert_eq!(evidence.collect(), vec![], "not a member yet");
        evidence.set_members([node].into_iter());
        for (noted, expected) in [(60, Some(60)), (100, None), (110, Some(110)), (120, None), (500, Some(500))] {
            evidence.record(node, at(noted));
            assert_eq!(evidence.collect(), expected.map(|ms| (node, at(ms))).into_iter().collect::<Vec<_>>());
            assert_eq!(evidence.collect(), vec![]);
        }
        evidence.set_members([node, NodeId::from_bits(2)].into_iter());
        assert_eq!(evidence.collect(), vec![], "what was collected stays so");
    }
}
