//! The epoch that an operator forces when too many nodes lost their data for [`replacement`](super::replacement).
//!
//! All lost nodes get their successors at once, without the voters, and are rebuilt from whatever copies are left. A write
//! that only lost nodes had acknowledged is gone, so no node ever does this by itself, and it is refused where the ring can
//! heal without it. The epoch skips numbers: the lost voters may have decided epochs that no survivor heard of, and a disk
//! that turns up again must not win with one of them.

use super::epoch::{Kind, RingEpoch, RingNode, too_few_voting};
use super::replacement::{self, Author, put_in_place, successor};
use crate::id::{EpochNumber, NodeId, PartitionId};
use crate::quorum::Consistency;

/// How far the number jumps. Without the survivors no deletes are forgotten, so only an operator's changes make epochs.
const JUMP: u64 = 1000;

/// A forced epoch, and what it costs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The epoch.
    pub epoch: RingEpoch,
    /// Partitions of which a quorum is lost and some copy is left: their latest writes may be missing.
    pub at_risk: usize,
    /// Partitions of which no complete copy is left.
    pub without_copy: usize,
}

/// Why nothing is forced. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Enough voters and copies are left.
    #[error("nothing has to be forced: enough voters and replicas are left, so the ring heals by itself")]
    Needless,
    /// A successor does not fit its place.
    #[error(transparent)]
    Replacement(#[from] replacement::Refused),
}

/// The epoch in which each of these nodes has the place of the lost id beside it.
pub fn force(ring: &RingEpoch, returned: &[(NodeId, RingNode)], author: &Author) -> Result<Recovery, Refused> {
    let mut next = successor(ring);
    (next.number, next.kind) = (EpochNumber(ring.number().0 + JUMP), Kind::Forced);
    for (lost, newcomer) in returned {
        put_in_place(&mut next, *lost, newcomer.clone(), author.clone())?;
    }
    let voters_left = ring.voters().iter().filter(|voter| next.voters.contains(voter)).count();
    if returned.is_empty() || (2 * voters_left > ring.voters().len() && too_few_voting(&next).is_none()) {
        return Err(Refused::Needless);
    }
    let epoch = RingEpoch::new(next).map_err(replacement::Refused::from)?;
    let complete = |partition| epoch.copies_among(PartitionId(partition), |node| epoch.rebuild_of(node.id).is_none());
    let left: Vec<usize> = (0..epoch.partitioner().count()).map(complete).collect();
    let spare = epoch.replica_count() - Consistency::Quorum.required(epoch.replica_count());
    let at_risk = left.iter().filter(|left| (1..=spare).contains(left)).count();
    Ok(Recovery { at_risk, without_copy: left.iter().filter(|left| **left == 0).count(), epoch })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::rebuild::Merge;
    use crate::ring::replacement::{finish, follows};
    use crate::ring::samples::{epoch, node};

    fn author() -> Author {
        Author { name: "a1".parse().expect("a name"), at_micros: 7 }
    }

    /// A ring of a node in each of these zones, forced after the loss of the last so many.
    fn forced(zones: &[&str], lost: usize) -> (RingEpoch, Result<Recovery, Refused>) {
        let ring = epoch(1, (1..).zip(zones).map(|(number, zone)| node(number, zone)).collect());
        let successor =
            |old: &RingNode| (old.id, RingNode { id: NodeId::from_bits(old.id.bits() + 90), ..old.clone() });
        let returned: Vec<_> = ring.nodes().iter().rev().take(lost).map(successor).collect();
        let recovery = force(&ring, &returned, &author());
        (ring, recovery)
    }

    #[test]
    fn only_what_cannot_heal_is_forced_and_the_loss_is_counted() {
        #[track_caller]
        fn check(zones: &[&str], lost: usize, expected: Option<(usize, usize)>) {
            assert_eq!(
                forced(zones, lost).1.map(|it| (it.at_risk, it.without_copy)),
                expected.ok_or(Refused::Needless)
            );
        }
        check(&["a", "b", "c"], 0, None);
        check(&["a", "b", "c"], 1, None);
        check(&["a", "b", "c", "c"], 2, None);
        check(&["a", "b", "c"], 2, Some((4, 0)));
        check(&["a", "a", "b", "c"], 3, Some((2, 2)));
        // Of two copies each has every acknowledged write.
        check(&["a", "b"], 1, Some((0, 0)));
    }

    #[test]
    fn no_voter_accepts_it_and_ordinary_epochs_lead_from_it_to_rest() {
        let (ring, recovery) = forced(&["a", "b", "c"], 2);
        let mut now = recovery.expect("needed").epoch;
        assert!(!follows(&ring, &now));
        assert_eq!((now.number(), now.kind()), (EpochNumber(1001), Kind::Forced));
        assert_eq!(RingEpoch::from_bytes(&now.to_bytes()).as_ref(), Ok(&now));

        let mut merge = Merge::start(&now, NodeId::from_bits(92), PartitionId(0));
        assert!(!merge.is_complete());
        merge.merged_from(NodeId::from_bits(1));
        assert!(merge.is_complete(), "the one copy that is left");
        for newcomer in [92, 93] {
            let next = finish(&now, NodeId::from_bits(newcomer), author()).expect("rebuilt");
            assert!(follows(&now, &next));
            now = next;
        }
        assert_eq!((now.change(), now.kind(), now.to_bytes()[0]), (None, Kind::Stable, 1));
    }
}
