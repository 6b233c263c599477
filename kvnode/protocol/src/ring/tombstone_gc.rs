//! The two epochs that advance the tombstone GC horizon; see [`GcHorizon`] for the protocol.
//!
//! Both need a stable ring, which may be an aborted one, and change nothing else in it.
//! The node that leads the GC decides when to propose them.

use super::epoch::{RingEpoch, UncheckedEpoch};
use super::replacement::draft_next_epoch;
use crate::register::gc_horizon::GcHorizon;

/// Returns the epoch that announces a new horizon, or `None` if the ring is changing, a horizon is still pending, or
/// `up_to` does not advance it.
#[must_use]
pub fn announce(ring: &RingEpoch, up_to: u64) -> Option<RingEpoch> {
    let floor = ring.floor();
    if !ring.is_stable() || floor.is_pending() || up_to <= floor.announced {
        return None;
    }
    with_gc_horizon(ring, GcHorizon { announced: up_to, ..floor })
}

/// Returns the epoch that puts the announced horizon into effect. Every node must first have compared all its
/// partitions with the other replicas under `ring`.
#[must_use]
pub fn enforce(ring: &RingEpoch) -> Option<RingEpoch> {
    let floor = ring.floor();
    if !ring.is_stable() || !floor.is_pending() {
        return None;
    }
    with_gc_horizon(ring, GcHorizon { in_force: floor.announced, ..floor })
}

fn with_gc_horizon(ring: &RingEpoch, floor: GcHorizon) -> Option<RingEpoch> {
    RingEpoch::new(UncheckedEpoch { floor, ..draft_next_epoch(ring) }).ok()
}

/// Returns whether `next` is the result of [`announce`] or [`enforce`] on `ring`.
pub(super) fn is_valid_successor(ring: &RingEpoch, next: &RingEpoch) -> bool {
    let made = [announce(ring, next.floor().announced), enforce(ring)];
    made.into_iter().flatten().any(|made| made.hash() == next.hash())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::rebalance::{self, RebalanceNodeChanges};
    use crate::ring::replacement::{self, EpochAuthor};
    use crate::ring::samples::{epoch, node};

    fn three_node_ring() -> RingEpoch {
        epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")])
    }

    fn author() -> EpochAuthor {
        EpochAuthor { name: "a1".parse().expect("a name"), at_micros: 7 }
    }

    #[test]
    fn gc_horizon_is_announced_then_enforced_and_only_rises() {
        let first = three_node_ring();
        assert_eq!((first.floor(), enforce(&first)), (GcHorizon::NONE, None));
        let announced = announce(&first, 50).expect("at rest");
        assert_eq!(announced.floor(), GcHorizon { announced: 50, in_force: 0 });
        assert_eq!(announce(&announced, 60), None, "one at a time");
        let in_force = enforce(&announced).expect("announced");
        assert_eq!(in_force.floor(), GcHorizon { announced: 50, in_force: 50 });
        assert_eq!((enforce(&in_force), announce(&in_force, 50)), (None, None));
        for (ring, next) in [(&first, &announced), (&announced, &in_force)] {
            assert!(replacement::is_valid_successor(ring, next), "voters take it");
            assert_eq!(RingEpoch::from_bytes(&next.to_bytes()).as_ref(), Ok(next));
            assert!(!replacement::is_valid_successor(ring, &three_node_ring()));
        }
        assert!(!replacement::is_valid_successor(&first, &in_force));
    }

    #[test]
    fn rebalance_keeps_announced_horizon_and_delays_enforcement() {
        let announced = announce(&three_node_ring(), 50).expect("at rest");
        let options = RebalanceNodeChanges { join: vec![node(4, "a")], ..RebalanceNodeChanges::default() };
        let moving = rebalance::begin(&announced, &options, author()).expect("possible");
        assert_eq!((moving.floor(), enforce(&moving)), (announced.floor(), None));
        assert_eq!(RingEpoch::from_bytes(&moving.to_bytes()).as_ref(), Ok(&moving));
        let rest = rebalance::complete_moves_to(&moving, node(4, "a").id, author()).expect("possible");
        assert_eq!(enforce(&rest).map(|ring| ring.floor()), Some(GcHorizon { announced: 50, in_force: 50 }));
    }

    #[test]
    fn golden_bytes_with_gc_horizon() {
        let ring = announce(&three_node_ring(), 0x0102).expect("at rest");
        let hex = hex::encode(ring.to_bytes());
        assert_eq!((&hex[..2], &hex[hex.len() - 34..]), ("03", "0000000000000001020000000000000000"));
    }

    #[test]
    fn aborted_ring_collects_tombstones_and_can_resume() {
        let options = RebalanceNodeChanges { join: vec![node(4, "a")], ..RebalanceNodeChanges::default() };
        let moving = rebalance::begin(&three_node_ring(), &options, author()).expect("possible");
        let aborted = rebalance::abort(&moving, author()).expect("possible");
        assert!(aborted.is_stable() && !moving.is_stable());
        let announced = announce(&aborted, 50).expect("stable");
        let in_force = enforce(&announced).expect("stable");
        for (ring, next) in [(&aborted, &announced), (&announced, &in_force)] {
            assert!(replacement::is_valid_successor(ring, next), "voters take it");
            assert_eq!(RingEpoch::from_bytes(&next.to_bytes()).as_ref(), Ok(next));
        }
        let resumed = rebalance::begin(&in_force, &RebalanceNodeChanges::default(), author()).expect("possible");
        assert_eq!(resumed.moving_to(node(4, "a").id).count(), moving.moving_to(node(4, "a").id).count());
    }
}
