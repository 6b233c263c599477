//! Tracks the accusers of a suspect member and computes when it is declared dead.
//!
//! The timeout shrinks from the maximum to the minimum with the logarithm of the confirmations (Lifeguard, section
//! IV-B). Only independent confirmations count: one per zone, or one per node if all witnesses share a zone. If no node
//! could confirm, the maximum applies. memberlist uses the minimum there, which lets a single accuser quickly declare a
//! node dead in a cluster of three.

use std::collections::BTreeSet;
use std::time::Duration;

use super::MonotonicTime;
use crate::id::{NodeId, ZoneName};

/// Maximum number of accusers per suspicion; more than any setting of `confirmations` needs.
const MAX_ACCUSERS: usize = 16;

/// A node whose accusation counts: a live member, or this node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Witness {
    pub(super) zone: ZoneName,
    pub(super) id: NodeId,
}

#[derive(Debug, Clone)]
pub(super) struct Suspicion {
    pub(super) started: MonotonicTime,
    pub(super) deadline: MonotonicTime,
    /// The first accuser, which is gossiped with the suspicion.
    pub(super) first_accuser: NodeId,
    accusers: BTreeSet<Witness>,
}

impl Suspicion {
    /// Starts a suspicion. `witness` is `None` for an accuser not known to be alive, which is then not counted.
    pub(super) fn new(started: MonotonicTime, first: NodeId, witness: Option<Witness>, longest: Duration) -> Self {
        Self { started, deadline: started + longest, first_accuser: first, accusers: witness.into_iter().collect() }
    }

    /// Adds an accuser; false if it is known already.
    pub(super) fn confirm(&mut self, witness: Witness) -> bool {
        self.accusers.len() < MAX_ACCUSERS && self.accusers.insert(witness)
    }

    /// Returns the accusers' zone, if they all share one.
    pub(super) fn only_zone(&self) -> Option<&ZoneName> {
        let first = &self.accusers.first()?.zone;
        self.accusers.iter().all(|accuser| accuser.zone == *first).then_some(first)
    }

    /// Returns the suspicion timeout. `witnesses` are all nodes that could confirm, including this one.
    pub(super) fn timeout(
        &self,
        witnesses: &BTreeSet<Witness>,
        max_confirmations: usize,
        min: Duration,
        max: Duration,
    ) -> Duration {
        let possible_accusers = || witnesses.union(&self.accusers);
        let possible_zones: BTreeSet<_> = possible_accusers().map(|witness| &witness.zone).collect();
        let accusing_zones: BTreeSet<_> = self.accusers.iter().map(|witness| &witness.zone).collect();

        let counts_zones = possible_zones.len() > 1;
        let possible_votes = if counts_zones { possible_zones.len() } else { possible_accusers().count() };
        let votes = if counts_zones { accusing_zones.len() } else { self.accusers.len() };

        // The first accuser raises the suspicion, so only the others confirm it.
        let possible = possible_votes.saturating_sub(1).min(max_confirmations);
        let confirmed = votes.saturating_sub(1);
        interpolate_timeout(min, max, confirmed, possible)
    }

    /// Postpones the deadline, for example by the length of a local stall.
    pub(super) fn postpone(&mut self, by: Duration) {
        self.started = self.started + by;
        self.deadline = self.deadline + by;
    }
}

/// `max - (max - min) * ln(confirmed + 1) / ln(possible + 1)`, not below `min`.
fn interpolate_timeout(min: Duration, max: Duration, confirmed: usize, possible: usize) -> Duration {
    if possible == 0 || confirmed == 0 {
        return max;
    }
    if confirmed >= possible {
        return min;
    }
    #[expect(clippy::cast_precision_loss, reason = "confirmations are at most 16")]
    let part = ((confirmed + 1) as f64).ln() / ((possible + 1) as f64).ln();
    max.saturating_sub(max.saturating_sub(min).mul_f64(part)).max(min)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_secs(2);
    const MAX: Duration = Duration::from_secs(6);

    fn witness(text: &str) -> Witness {
        let (zone, id) = text.split_at(1);
        Witness { zone: zone.parse().unwrap(), id: NodeId::from_bits(id.parse().unwrap()) }
    }

    /// Asserts the suspicion timeout. Members are named by zone and number, such as `a1`.
    fn check(witnesses: &str, accusers: &str, max_confirmations: usize, expected_ms: u128) {
        let witnesses: BTreeSet<Witness> = witnesses.split_whitespace().map(witness).collect();
        let mut accusers = accusers.split_whitespace().map(witness);
        let first = accusers.next().unwrap();
        let mut suspicion = Suspicion::new(MonotonicTime::default(), first.id, Some(first), MAX);
        for accuser in accusers {
            suspicion.confirm(accuser);
        }
        let timeout_ms = suspicion.timeout(&witnesses, max_confirmations, MIN, MAX).as_millis();
        assert_eq!(timeout_ms, expected_ms, "{witnesses:?} {suspicion:?}");
    }

    #[test]
    fn only_independent_confirmations_shorten_the_wait() {
        check("a1 b2", "a1", 2, 6000); // three nodes, the third alive: one confirmation is required …
        check("a1 b2", "a1 b2", 2, 2000); // … and suffices
        check("a1", "a1", 2, 6000); // no other witness: the maximum timeout
        check("a1 a2 b3", "a1 a2", 2, 6000); // both accusers in one zone
        check("a1 a2 b3", "a1 b3", 2, 2000);
        check("a1 a2 a3", "a1 a2", 2, 3476); // a single zone: each node counts
        check("a1 a2 a3", "a1 a2 a3", 2, 2000);
        check("a1 b2 c3", "a1 b2", 2, 3476);
        check("a1 b2 c3", "a1 b2 c3", 2, 2000);
        check("a1 b2 c3", "a1 b2", 1, 2000);
    }

    #[test]
    fn an_accuser_counts_once() {
        let mut suspicion = Suspicion::new(MonotonicTime::default(), NodeId::from_bits(1), Some(witness("a1")), MAX);
        assert!(!suspicion.confirm(witness("a1")));
        assert!(suspicion.confirm(witness("b2")));
        assert!(!suspicion.confirm(witness("b2")));
    }
}
