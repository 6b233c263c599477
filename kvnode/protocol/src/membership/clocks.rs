//! Readings of wall clocks, and their comparison with one vote for each clock.
//!
//! No node knows the true time, so a clock counts as wrong if it is certainly more than [`CLOCK_BOUND`] from a
//! majority. The daemon weighs the clocks by zone instead, in `clock_vote`; the functions here remain for programs that
//! were written against a release.

use crate::stamp::CLOCK_BOUND;

/// A clock's offset from a reference that all readings share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    /// The clock's offset from the reference clock in microseconds; negative if it is behind.
    pub ahead: i64,
    /// Maximum measurement error, in microseconds.
    pub uncertainty: u64,
}

impl ClockReading {
    /// Returns a lower bound on the difference between two clocks, in microseconds.
    #[must_use]
    pub fn surely_apart(self, other: Self) -> u64 {
        let apart = self.ahead.abs_diff(other.ahead);
        apart.saturating_sub(self.uncertainty).saturating_sub(other.uncertainty)
    }

    /// Returns the more precise of two readings of one clock, or `newer` if the clock was stepped between them.
    #[must_use]
    pub fn or_newer(self, newer: Self) -> Self {
        if newer.uncertainty <= self.uncertainty || self.surely_apart(newer) > 0 { newer } else { self }
    }
}

/// Returns whether a majority of all clocks disagrees with `clock`.
#[must_use]
pub fn is_wrong(clock: ClockReading, others: &[ClockReading]) -> bool {
    let against = others.iter().filter(|other| clock.surely_apart(**other) > CLOCK_BOUND).count();
    // The total includes `clock` itself.
    against * 2 > others.len() + 1
}

/// Returns how many microseconds a [wrong](is_wrong) clock is ahead of the others' median, or 0 if it is not wrong.
#[must_use]
pub fn offset_if_wrong(clock: ClockReading, others: &[ClockReading]) -> i64 {
    if !is_wrong(clock, others) {
        return 0;
    }

    let mut ahead: Vec<i64> = others.iter().map(|other| other.ahead).collect();
    ahead.sort_unstable();
    let median = ahead.get(ahead.len() / 2);
    median.map_or(0, |median| clock.ahead.saturating_sub(*median))
}

/// Whether at least one other clock agrees with this one, and most do not contradict it.
#[must_use]
pub fn is_confirmed(clock: ClockReading, others: &[ClockReading]) -> bool {
    !is_wrong(clock, others) && others.iter().any(|other| clock.surely_apart(*other) <= CLOCK_BOUND)
}

/// Returns how many microseconds `clock` is ahead of the time used for expiry, or `None` without another clock.
///
/// Expiry uses this clock if it is [confirmed](is_confirmed), or else the others' median if that is confirmed. Failing
/// both, it uses the earliest clock, so that no value expires early as long as one clock is right.
#[must_use]
pub fn ahead_of_expiry(clock: ClockReading, others: &[ClockReading]) -> Option<i64> {
    if is_confirmed(clock, others) {
        return Some(0);
    }
    let mut rest = others.to_vec();
    rest.sort_unstable_by_key(|other| other.ahead);
    let earliest = rest.first()?.ahead.min(clock.ahead);
    // The median is compared with every clock but itself, so `clock` takes its place in `rest`.
    let median = std::mem::replace(&mut rest[others.len() / 2], clock);
    let expiry_clock_ahead = if is_confirmed(median, &rest) { median.ahead } else { earliest };
    Some(clock.ahead.saturating_sub(expiry_clock_ahead))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: i64 = 1_000_000;

    fn wrong_clock_indices(clocks: &[i64]) -> Vec<usize> {
        let readings: Vec<_> = clocks.iter().map(|ahead| ClockReading { ahead: *ahead, uncertainty: 1000 }).collect();
        let is_wrong_at = |index: &usize| {
            let mut others = readings.clone();
            is_wrong(others.remove(*index), &others)
        };
        (0..clocks.len()).filter(is_wrong_at).collect()
    }

    #[test]
    fn clock_is_wrong_if_majority_disagrees() {
        for (clocks, expected) in [
            (&[0][..], vec![]),
            (&[0, 9 * SECOND], vec![]),
            (&[0, 9 * SECOND, 0], vec![1]),
            (&[0, -9 * SECOND, SECOND / 10], vec![1]),
            (&[0, SECOND / 2, SECOND / 4], vec![]),
            (&[0, 9 * SECOND, 18 * SECOND], vec![0, 1, 2]),
            (&[0, 0, 9 * SECOND, 9 * SECOND], vec![]),
            (&[0, 0, 0, 9 * SECOND, 9 * SECOND], vec![3, 4]),
        ] {
            assert_eq!(wrong_clock_indices(clocks), expected, "{clocks:?}");
        }
    }

    proptest! {
        /// A clock within the bound of a majority is never called wrong, however imprecise the readings are.
        #[test]
        fn good_clocks_are_never_called_wrong(
            clocks in proptest::collection::vec((0..=CLOCK_BOUND.cast_signed(), 0u64..2_000_000, -100i64..=100), 1..9),
        ) {
            // Each reading errs by a part of its uncertainty.
            let reading = |(ahead, uncertainty, error): &(i64, u64, i64)| ClockReading {
                ahead: ahead + uncertainty.cast_signed() / 100 * error,
                uncertainty: *uncertainty,
            };
            let readings: Vec<_> = clocks.iter().map(reading).collect();
            prop_assert!(!is_wrong(readings[0], &readings[1..]));
        }
    }

    #[test]
    fn wrong_clock_offset_is_measured_from_median() {
        let reading = |ahead| ClockReading { ahead, uncertainty: 1000 };
        let error = |clock: i64, others: &[i64]| {
            offset_if_wrong(reading(clock), &others.iter().map(|ahead| reading(*ahead)).collect::<Vec<_>>())
        };
        assert_eq!(error(3600 * SECOND, &[0, 5, 7]), 3600 * SECOND - 5);
        assert_eq!(error(-9 * SECOND, &[2, 800 * SECOND, 1, 3]), -9 * SECOND - 3, "another wrong one does not count");
        assert_eq!(error(SECOND / 4, &[0, 5, 7]), 0, "within the bound every clock is right");
        assert_eq!((error(9 * SECOND, &[0]), error(9 * SECOND, &[])), (0, 0), "of two neither is wrong");
    }

    #[test]
    fn values_expire_by_a_confirmed_clock_or_by_the_earliest() {
        let reading = |ahead| ClockReading { ahead, uncertainty: 1000 };
        for (clock, others, expected) in [
            (SECOND / 4, &[0][..], Some(0)),
            (0, &[5, 7200 * SECOND], Some(0)),
            (7200 * SECOND, &[0, 5], Some(7200 * SECOND - 5)),
            (-7200 * SECOND, &[0, 5], Some(-7200 * SECOND - 5)),
            (7200 * SECOND, &[0], Some(7200 * SECOND)),
            (0, &[7200 * SECOND], Some(0)),
            (9 * SECOND, &[0, 18 * SECOND], Some(9 * SECOND)),
            (0, &[], None),
        ] {
            let readings: Vec<_> = others.iter().copied().map(reading).collect();
            assert_eq!(ahead_of_expiry(reading(clock), &readings), expected, "{clock} {others:?}");
        }
    }
}
