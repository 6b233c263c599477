//! The epoch that an operator forces when too many nodes lost their data for [`replacement`](super::replacement).
//!
//! All lost nodes are replaced at once, without a vote, and rebuilt from the remaining replicas. Writes that only lost
//! nodes held are gone, so this never happens automatically, and it is refused if the ring can heal without it. The
//! epoch number jumps ahead: the lost voters may have decided epochs that no survivor knows, and a disk that reappears
//! with one of them must not take precedence.

use super::epoch::{EpochKind, RingEpoch, RingNode, find_underreplicated_partition};
use super::replacement::{self, EpochAuthor, draft_next_epoch, substitute_node};
use crate::id::{EpochNumber, NodeId, PartitionId};
use crate::quorum::Consistency;

/// Increase of the epoch number. Tombstone GC needs the survivors, so only operator changes can have created unseen
/// epochs.
const EPOCH_NUMBER_JUMP: u64 = 1000;

/// A forced epoch and the extent of the possible data loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForcedRecovery {
    pub epoch: RingEpoch,
    /// Partitions that lost a quorum but still have a replica. Their latest writes may be missing.
    pub at_risk: usize,
    /// Partitions with no complete replica left.
    pub without_copy: usize,
}

/// The reason that a forced recovery was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForcedRecoveryError {
    /// Enough voters and replicas remain for a normal replacement.
    #[error("nothing has to be forced: enough voters and replicas are left, so the ring heals by itself")]
    Needless,
    /// One of the replacements is invalid.
    #[error(transparent)]
    Replacement(#[from] replacement::EpochChangeError),
}

/// Builds the forced epoch. `returned` pairs each lost id with the node that replaces it.
pub fn force(
    ring: &RingEpoch,
    returned: &[(NodeId, RingNode)],
    author: &EpochAuthor,
) -> Result<ForcedRecovery, ForcedRecoveryError> {
    let mut next = draft_next_epoch(ring);
    next.number = EpochNumber(ring.number().0 + EPOCH_NUMBER_JUMP);
    next.kind = EpochKind::Forced;
    for (lost, newcomer) in returned {
        substitute_node(&mut next, *lost, newcomer.clone(), author.clone())?;
    }

    // With a majority of the voters and enough replicas, normal replacements heal the ring and lose no write.
    let surviving_voters = ring.voters().iter().filter(|voter| next.voters.contains(voter)).count();
    let can_heal = 2 * surviving_voters > ring.voters().len() && find_underreplicated_partition(&next).is_none();
    if returned.is_empty() || can_heal {
        return Err(ForcedRecoveryError::Needless);
    }
    let epoch = RingEpoch::new(next).map_err(replacement::EpochChangeError::from)?;

    // An acknowledged write may be missing on every replica outside its quorum.
    let outside_quorum = epoch.replica_count() - Consistency::Quorum.required(epoch.replica_count());
    let mut at_risk = 0;
    let mut without_copy = 0;
    for partition in (0..epoch.partitioner().count()).map(PartitionId) {
        let complete_replicas = epoch.copies_among(partition, |node| epoch.rebuild_of(node.id).is_none());
        if complete_replicas == 0 {
            without_copy += 1;
        } else if complete_replicas <= outside_quorum {
            at_risk += 1;
        }
    }
    Ok(ForcedRecovery { epoch, at_risk, without_copy })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::rebuild::PartitionMerge;
    use crate::ring::replacement::{finish, is_valid_successor};
    use crate::ring::samples::{epoch, node};

    fn author() -> EpochAuthor {
        EpochAuthor { name: "a1".parse().expect("a name"), at_micros: 7 }
    }

    /// Builds a ring with one node per entry of `zones`, and forces a recovery after losing the last `lost` nodes.
    fn forced(zones: &[&str], lost: usize) -> (RingEpoch, Result<ForcedRecovery, ForcedRecoveryError>) {
        let ring = epoch(1, (1..).zip(zones).map(|(number, zone)| node(number, zone)).collect());
        let successor =
            |old: &RingNode| (old.id, RingNode { id: NodeId::from_bits(old.id.bits() + 90), ..old.clone() });
        let returned: Vec<_> = ring.nodes().iter().rev().take(lost).map(successor).collect();
        let recovery = force(&ring, &returned, &author());
        (ring, recovery)
    }

    #[test]
    fn recovery_is_forced_only_when_needed_and_counts_loss() {
        #[track_caller]
        fn check(zones: &[&str], lost: usize, expected: Option<(usize, usize)>) {
            assert_eq!(
                forced(zones, lost).1.map(|it| (it.at_risk, it.without_copy)),
                expected.ok_or(ForcedRecoveryError::Needless)
            );
        }
        check(&["a", "b", "c"], 0, None);
        check(&["a", "b", "c"], 1, None);
        check(&["a", "b", "c", "c"], 2, None);
        check(&["a", "b", "c"], 2, Some((4, 0)));
        check(&["a", "a", "b", "c"], 3, Some((2, 2)));
        // With two replicas, each holds every acknowledged write.
        check(&["a", "b"], 1, Some((0, 0)));
    }

    #[test]
    fn forced_epoch_bypasses_voters_and_rebuilds_normally() {
        let (ring, recovery) = forced(&["a", "b", "c"], 2);
        let mut now = recovery.expect("needed").epoch;
        assert!(!is_valid_successor(&ring, &now));
        assert_eq!((now.number(), now.kind()), (EpochNumber(1001), EpochKind::Forced));
        assert_eq!(RingEpoch::from_bytes(&now.to_bytes()).as_ref(), Ok(&now));

        let mut merge = PartitionMerge::start(&now, NodeId::from_bits(92), PartitionId(0));
        assert!(!merge.is_complete());
        merge.merged_from(NodeId::from_bits(1));
        assert!(merge.is_complete(), "the one copy that is left");
        for newcomer in [92, 93] {
            let next = finish(&now, NodeId::from_bits(newcomer), author()).expect("rebuilt");
            assert!(is_valid_successor(&now, &next));
            now = next;
        }
        assert_eq!((now.change(), now.kind(), now.to_bytes()[0]), (None, EpochKind::Stable, 1));
    }
}
