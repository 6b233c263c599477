//! The epoch that opens a closed ring to clients.
//!
//! A cluster that is formed for a restore starts closed, so that no client takes a key for absent that is yet to be
//! loaded. The mark is part of the epoch, so it is there from the ring's first moment, and survives restarts and ring
//! changes. Voters accept only the successors that they can compute, and none of those closes a ring.

use super::epoch::{RingEpoch, UncheckedEpoch};
use super::replacement::draft_next_epoch;

/// Returns the epoch that opens `ring` and changes nothing else, or `None` if it is open.
#[must_use]
pub fn open(ring: &RingEpoch) -> Option<RingEpoch> {
    let draft = ring.is_closed().then(|| UncheckedEpoch { is_closed: false, ..draft_next_epoch(ring) })?;
    RingEpoch::new(draft).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::replacement::is_valid_successor;
    use crate::ring::samples::{epoch, node};
    use crate::ring::tombstone_gc;

    #[test]
    fn ring_stays_closed_until_it_is_opened_and_never_closes_again() {
        let first = epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]).closed().expect("valid");
        let closed = tombstone_gc::announce(&first, 7).expect("a horizon");
        assert!(RingEpoch::from_bytes(&closed.to_bytes()).expect("valid").is_closed());

        let opened = open(&closed).expect("it is closed");
        assert!(!opened.is_closed() && is_valid_successor(&closed, &opened) && open(&opened).is_none());
        let closed_again = RingEpoch::new(UncheckedEpoch { is_closed: true, ..draft_next_epoch(&opened) });
        assert!(!is_valid_successor(&opened, &closed_again.expect("valid")));
    }
}
