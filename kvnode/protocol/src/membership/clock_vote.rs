//! Decides by a majority of the ring which wall clocks are right, and by which time values expire.
//!
//! The nodes of a zone share their time source, so each zone has one vote, which its known clocks share. Fewer than
//! three zones cannot outvote one of them, so there each node has a vote. A voter whose clock is unknown still counts
//! toward the total: a failure must not turn a minority into a majority.

use std::collections::BTreeMap;

use super::clocks::ClockReading;
use crate::id::NodeId;
use crate::ring::epoch::RingNode;
use crate::stamp::CLOCK_BOUND;

/// The weight of one vote. Up to 16 clocks share it without a remainder, and rounding down never makes a majority.
const VOTE_WEIGHT: usize = 720_720;
const MIN_VOTING_ZONES: usize = 3;

/// Groups the nodes of a ring by the vote that they share.
#[must_use]
pub fn voters(nodes: &[RingNode]) -> Vec<Vec<NodeId>> {
    let mut zones: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        zones.entry(&node.zone).or_default().push(node.id);
    }
    if zones.len() >= MIN_VOTING_ZONES {
        zones.into_values().collect()
    } else {
        nodes.iter().map(|node| vec![node.id]).collect()
    }
}

#[derive(Debug, Clone, Copy)]
struct WeightedClock {
    reading: ClockReading,
    weight: usize,
}

/// The known clocks of all voters.
#[derive(Debug, Default)]
pub struct ClockVote {
    clocks: Vec<WeightedClock>,
    total_weight: usize,
}

impl ClockVote {
    /// Adds a voter with its known clocks, of which there may be none.
    pub fn add_voter(&mut self, readings: impl IntoIterator<Item = ClockReading>) {
        let first = self.clocks.len();
        self.clocks.extend(readings.into_iter().map(|reading| WeightedClock { reading, weight: 0 }));
        let count = self.clocks.len() - first;
        self.clocks[first..].iter_mut().for_each(|clock| clock.weight = VOTE_WEIGHT / count);
        self.total_weight += VOTE_WEIGHT;
    }

    /// Whether a majority agrees with this clock.
    #[must_use]
    pub fn confirms(&self, clock: ClockReading) -> bool {
        2 * self.weight_of(|other| clock.surely_apart(other) <= CLOCK_BOUND) > self.total_weight
    }

    /// Whether so many votes contradict this clock that the unknown ones could not confirm it.
    #[must_use]
    pub fn rejects(&self, clock: ClockReading) -> bool {
        2 * self.weight_of(|other| clock.surely_apart(other) > CLOCK_BOUND) >= self.total_weight
    }

    /// Returns the clock by which values expire: `own` if it is confirmed, or else the latest one that a majority has
    /// reached. Returns `None` if the known clocks are no majority.
    #[must_use]
    pub fn expiry_clock(mut self, own: ClockReading) -> Option<ClockReading> {
        if self.confirms(own) {
            return Some(own);
        }

        self.clocks.sort_unstable_by_key(|clock| clock.reading.ahead);
        let mut weight_at_or_ahead = 0;
        for clock in self.clocks.iter().rev() {
            weight_at_or_ahead += clock.weight;
            if 2 * weight_at_or_ahead > self.total_weight {
                return Some(clock.reading);
            }
        }
        None
    }

    fn weight_of(&self, is_counted: impl Fn(ClockReading) -> bool) -> usize {
        self.clocks.iter().filter(|clock| is_counted(clock.reading)).map(|clock| clock.weight).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::node;

    const HOUR: i64 = 3_600_000_000;

    fn reading(hours: i64) -> ClockReading {
        ClockReading { ahead: hours * HOUR, uncertainty: 1000 }
    }

    fn vote(zones: &[&[i64]]) -> ClockVote {
        let mut vote = ClockVote::default();
        zones.iter().for_each(|zone| vote.add_voter(zone.iter().copied().map(reading)));
        vote
    }

    /// Checks which of the given clocks are confirmed and rejected, and that all nodes expire by the same one.
    #[track_caller]
    fn check(zones: &[&[i64]], confirmed: Option<i64>, rejected: &[i64], expiry: Option<i64>) {
        for own in zones.concat() {
            assert_eq!(vote(zones).confirms(reading(own)), confirmed == Some(own), "{own}");
            assert_eq!(vote(zones).rejects(reading(own)), rejected.contains(&own), "{own}");
            assert_eq!(vote(zones).expiry_clock(reading(own)), expiry.map(reading), "{own}");
        }
    }

    #[test]
    fn a_minority_of_votes_is_outvoted() {
        check(&[&[2, 2, 2, 2], &[0], &[0]], Some(0), &[2], Some(0));
        check(&[&[-2, -2], &[0, 0], &[0, 0]], Some(0), &[-2], Some(0));
        check(&[&[2, 0], &[2, 0], &[0, 0]], Some(0), &[2], Some(0));
    }

    #[test]
    fn expiry_continues_without_one_zone_and_on_a_single_node() {
        check(&[&[], &[0], &[0]], Some(0), &[], Some(0));
        check(&[&[2]], Some(2), &[], Some(2));
    }

    #[test]
    fn without_a_majority_values_expire_late_or_not_at_all() {
        check(&[&[2, 2], &[0, 0], &[]], None, &[], Some(0));
        check(&[&[2], &[2], &[0], &[], &[]], None, &[], Some(0));
        check(&[&[2], &[2], &[0], &[0]], None, &[0, 2], Some(0));
        check(&[&[2, 2, 2], &[], &[]], None, &[], None);
    }

    #[test]
    fn zones_vote_only_if_there_are_three() {
        let nodes = [node(1, "a"), node(2, "a"), node(3, "b"), node(4, "c")];
        let sizes = |nodes| voters(nodes).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(&nodes), [2, 1, 1]);
        assert_eq!(sizes(&nodes[..3]), [1, 1, 1]);
    }
}
