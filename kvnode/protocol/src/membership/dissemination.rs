//! The queue of updates that are piggybacked on packets, least-sent first (SWIM, section 4.1).
//!
//! Each update is sent `factor * ceil(log10(members + 1))` times. `merge` decides which updates to accept and queue.

use super::message::MemberUpdate;

/// Queue capacity. On overflow the most-sent update is dropped; push/pull still spreads the full state.
const MAX_QUEUED_UPDATES: usize = 1024;

#[derive(Debug, Clone, Default)]
pub(super) struct UpdateQueue {
    waiting: Vec<QueuedUpdate>,
}

#[derive(Debug, Clone)]
struct QueuedUpdate {
    update: MemberUpdate,
    times_sent: u32,
}

impl UpdateQueue {
    /// Queues an update and drops the ones that it supersedes.
    pub(super) fn push(&mut self, update: MemberUpdate) {
        self.waiting.retain(|old| !update.replaces(&old.update));
        if self.waiting.len() >= MAX_QUEUED_UPDATES {
            self.waiting.pop();
        }
        self.waiting.insert(0, QueuedUpdate { update, times_sent: 0 });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the least-sent updates that fit in `budget` bytes. An update is dequeued after `limit` transmissions.
    pub(super) fn take(&mut self, mut budget: usize, limit: u32) -> Vec<MemberUpdate> {
        let mut taken = Vec::new();
        for waiting in &mut self.waiting {
            let size = waiting.update.bytes_at_most();
            if size <= budget {
                budget -= size;
                waiting.times_sent += 1;
                taken.push(waiting.update.clone());
            }
        }
        // The loop above relies on the queue staying sorted, with the least-sent updates first.
        self.waiting.retain(|waiting| waiting.times_sent < limit);
        self.waiting.sort_by_key(|waiting| waiting.times_sent);
        taken
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&MemberUpdate) -> bool) {
        self.waiting.retain(|waiting| keep(&waiting.update));
    }
}

/// Returns how many times each update is sent: `factor * ceil(log10(members + 1))`, and at least `factor`.
pub(super) fn retransmit_limit(factor: u32, members: usize) -> u32 {
    let mut log = 1;
    let mut power_of_ten = 10_usize;
    while power_of_ten < members + 1 {
        log += 1;
        power_of_ten = power_of_ten.saturating_mul(10);
    }
    factor * log
}

#[cfg(test)]
mod tests {
    use super::super::member::Incarnation;
    use super::super::message::Accusation;
    use super::*;
    use crate::id::NodeId;

    fn suspect(subject: u128, incarnation: u64, accuser: u128) -> MemberUpdate {
        MemberUpdate::Suspect(Accusation {
            subject: NodeId::from_bits(subject),
            incarnation: Incarnation::new(incarnation).unwrap(),
            accuser: NodeId::from_bits(accuser),
        })
    }

    #[test]
    fn retransmit_limit_is_logarithmic_in_cluster_size() {
        for (members, expected) in [(1, 4), (3, 4), (9, 4), (10, 8), (99, 8), (100, 12)] {
            assert_eq!(retransmit_limit(4, members), expected, "{members}");
        }
    }

    #[test]
    fn least_sent_update_goes_first_until_retransmit_limit() {
        let mut queue = UpdateQueue::default();
        let (one, other) = (suspect(1, 1, 9), suspect(2, 1, 9));
        queue.push(one.clone());
        assert_eq!(queue.take(1000, 2), vec![one.clone()]);
        queue.push(other.clone());
        assert_eq!(queue.take(41, 2), vec![other.clone()], "only one fits: the least told");
        assert_eq!(queue.take(1000, 2).len(), 2);
        assert!(queue.is_empty());
        queue.push(one);
        assert_eq!(queue.take(40, 2), vec![], "nothing fits, nothing counts as told");
        assert!(!queue.is_empty());
    }

    #[test]
    fn an_update_replaces_weaker_ones_but_not_other_accusers() {
        let mut queue = UpdateQueue::default();
        queue.push(suspect(1, 1, 8));
        queue.push(suspect(1, 1, 9));
        queue.push(suspect(1, 1, 9));
        assert_eq!(queue.take(1000, 9).len(), 2);
        queue.push(suspect(1, 2, 9));
        assert_eq!(queue.take(1000, 9), vec![suspect(1, 2, 9)]);
    }
}
