//! Hedged requests: when to ask another replica because one is slow, and how long to avoid the slow one.
//!
//! A request is hedged after the peer's 95th percentile latency (Dean and Barroso, The Tail at Scale, 2013), clamped to
//! a floor and a ceiling. A token bucket limits these hedges to 5 % of operations, because more would add load during
//! an overload. A replica that is slower than the ceiling has stalled, and hedges against it are not limited.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use protocol::id::NodeId;

use crate::runtime::clock;

/// The shortest hedge delay. Below it, scheduling noise looks like a slow peer.
pub(super) const MIN_HEDGE_DELAY: Duration = Duration::from_millis(2);
/// The longest hedge delay, and so the most that a paused replica adds to one round.
pub(super) const MAX_HEDGE_DELAY: Duration = Duration::from_millis(40);
/// How long a stalled replica is asked last: long enough that a paused one delays only a few operations, and short
/// enough that a brief stall is soon forgotten.
pub(super) const SLOW_PEER_PENALTY: Duration = Duration::from_millis(500);
/// The shortest hedge delay for forwarded work, which takes several round trips and syncs.
const MIN_FORWARD_DELAY: Duration = Duration::from_millis(100);
const FORWARD_DELAY_ROUND_TRIPS: u32 = 10;
const OPERATIONS_PER_HEDGE: i64 = 20;
/// The capacity of the token bucket for hedged requests, in operations.
const BUDGET_CAPACITY: i64 = 128 * OPERATIONS_PER_HEDGE;

/// A node's token bucket for hedges. It is one atomic and reads no clock.
#[derive(Debug)]
pub(super) struct HedgeBudget {
    saved: AtomicI64,
}

impl Default for HedgeBudget {
    fn default() -> Self {
        Self { saved: AtomicI64::new(BUDGET_CAPACITY) }
    }
}

impl HedgeBudget {
    /// Counts an operation that may need a hedge.
    pub(super) fn earn(&self) {
        if self.saved.load(Ordering::Relaxed) < BUDGET_CAPACITY {
            self.saved.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Takes one hedge from the bucket. Returns false if it is empty.
    #[must_use]
    pub(super) fn spend(&self) -> bool {
        let remainder = |saved: i64| (saved >= OPERATIONS_PER_HEDGE).then(|| saved - OPERATIONS_PER_HEDGE);
        self.saved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, remainder).is_ok()
    }
}

/// The nodes that were slow recently, each with the time until which it is asked last.
#[derive(Default)]
pub(super) struct AvoidedNodes(RwLock<HashMap<NodeId, Instant>>);

impl AvoidedNodes {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        let nodes = self.0.read();
        !nodes.is_empty() && nodes.get(&node).is_some_and(|until| clock::monotonic_now() < *until)
    }

    pub(super) fn remove(&self, node: NodeId) {
        self.0.write().remove(&node);
    }

    pub(super) fn insert(&self, node: NodeId, duration: Duration) {
        let mut nodes = self.0.write();
        let now = clock::monotonic_now();
        nodes.retain(|_, until| now < *until);
        nodes.insert(node, now + duration);
    }
}

/// Returns the hedge delay for a peer with this 95th percentile latency.
#[must_use]
pub(super) fn delay(p95: Option<Duration>) -> Duration {
    p95.map_or(MAX_HEDGE_DELAY / 2, |p95| p95.clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY))
}

/// Returns the hedge delay for work that another node coordinates.
#[must_use]
pub(super) fn forward_delay(round_trip: Duration) -> Duration {
    (round_trip.min(MAX_HEDGE_DELAY) * FORWARD_DELAY_ROUND_TRIPS).max(MIN_FORWARD_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_allows_one_hedge_in_twenty_operations() {
        let budget = HedgeBudget::default();
        while budget.spend() {}
        let hedges = (0..2000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        assert_eq!(hedges.count(), 100);
    }

    #[test]
    fn delay_stays_between_floor_and_ceiling() {
        assert_eq!(delay(Some(Duration::from_micros(10))), MIN_HEDGE_DELAY);
        assert_eq!(delay(Some(Duration::from_secs(9))), MAX_HEDGE_DELAY);
        assert_eq!(delay(Some(Duration::from_millis(7))), Duration::from_millis(7));
        assert_eq!(delay(None), Duration::from_millis(20));
    }

    #[test]
    fn forward_delay_is_ten_round_trips_within_bounds() {
        let delays = [0, 15, 9000].map(|millis| forward_delay(Duration::from_millis(millis)).as_millis());
        assert_eq!(delays, [100, 150, 400]);
    }
}
