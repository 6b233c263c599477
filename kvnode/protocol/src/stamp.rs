//! The total order of writes to one key, and the hybrid clock that issues it.
//!
//! `Stamp = (time, writer, rmw)`. `time` is a hybrid logical clock in microseconds (Kulkarni et al. 2014):
//! it is close to real time for readability, but correctness never depends on any clock. `writer` is chosen at random
//! on every process start and persisted before its first use, so that no stamp is issued twice.
//! `rmw` orders compare-and-set chains on one base (carstamps, Burke et al., Gryff, NSDI 2020).

use std::fmt;
use std::str::FromStr;

/// Orders all writes of one key. The zero stamp means "never written".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Stamp {
    /// Hybrid logical time in microseconds since 1970.
    pub time: u64,
    /// The process that issued the stamp; unique per process start.
    pub writer: u64,
    /// Position in a chain of compare-and-sets on the same base; 0 for a plain write.
    pub rmw: u32,
}

impl Stamp {
    /// A stamp lower than every issued stamp.
    pub const ZERO: Self = Self { time: 0, writer: 0, rmw: 0 };
}

impl fmt::Display for Stamp {
    /// `time-writer-rmw` in hexadecimal: the text inside an ETag.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}", self.time, self.writer, self.rmw)
    }
}

/// The text is not `time-writer-rmw` in hexadecimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a stamp must have the form time-writer-rmw, three lowercase hexadecimal numbers")]
pub struct StampParseError;

impl FromStr for Stamp {
    type Err = StampParseError;
    fn from_str(text: &str) -> Result<Self, StampParseError> {
        let mut parts = text.split('-');
        let (Some(time), Some(writer), Some(rmw), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(StampParseError);
        };
        let stamp = Self {
            time: u64::from_str_radix(time, 16).map_err(|_| StampParseError)?,
            writer: u64::from_str_radix(writer, 16).map_err(|_| StampParseError)?,
            rmw: u32::from_str_radix(rmw, 16).map_err(|_| StampParseError)?,
        };
        // One spelling per stamp, so that ETags compare as text.
        if stamp.to_string() == text { Ok(stamp) } else { Err(StampParseError) }
    }
}

/// Maximum tolerated clock skew, in microseconds. An unsynchronized clock drifts this far in hours, and a synchronized
/// one never does. `kvctl rolling-restart` checks clocks against the same bound.
pub const CLOCK_BOUND: u64 = 500_000;

/// Issues unique stamps, each above a lower bound that the caller supplies.
///
/// It follows the wall clock and observed stamps, except those more than [`CLOCK_BOUND`] ahead: a briefly wrong clock
/// must not affect later writes to all keys. A key with such a future stamp gets the next higher one without advancing
/// the clock. Those stamps, and stamps issued after the wall clock was set back, could repeat an earlier time, so they
/// use a fresh writer number.
#[derive(Debug)]
pub struct HybridClock {
    last: u64,
    writer: u64,
    /// The initial writer number, from which all later ones are derived.
    seed: u64,
    drawn: u64,
}

impl HybridClock {
    /// `writer` must be new to the cluster (64 random bits) and durable before the first [`HybridClock::issue`].
    #[must_use]
    pub fn new(writer: u64) -> Self {
        Self { last: 0, writer, seed: writer, drawn: 0 }
    }

    /// Advances the clock to an observed stamp, unless it is more than [`CLOCK_BOUND`] ahead.
    pub fn observe(&mut self, wall_micros: u64, seen: Stamp) {
        if seen.time <= wall_micros.saturating_add(CLOCK_BOUND) {
            self.last = self.last.max(seen.time);
        }
    }

    /// Returns a stamp above `floor`. Its time is the wall time, unless `floor` or this clock is already ahead of that.
    pub fn issue(&mut self, wall_micros: u64, floor: Stamp) -> Stamp {
        let skew_limit = wall_micros.saturating_add(CLOCK_BOUND);
        if self.last >= skew_limit {
            // The wall clock was set back. Times may now repeat, so a new writer keeps the stamps unique.
            self.last = 0;
            self.writer = self.next_writer();
        }
        if floor.time >= skew_limit {
            // A stamp from the future affects only its own key, and does not advance this clock.
            // The same time may therefore be issued again, so a new writer keeps this stamp unique.
            return Stamp { time: floor.time.saturating_add(1), writer: self.next_writer(), rmw: 0 };
        }
        self.last = self.last.max(floor.time).saturating_add(1).max(wall_micros);
        Stamp { time: self.last, writer: self.writer, rmw: 0 }
    }

    /// A writer number not used before: the n-th output of `SplitMix64` (Steele et al. 2014), which repeats none.
    fn next_writer(&mut self) -> u64 {
        self.drawn += 1;
        let mut mixed = self.seed.wrapping_add(self.drawn.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Under arbitrary clock jumps, stamps are unique and above their lower bound. They stay near wall time unless
        /// the key already has a far-future stamp.
        #[test]
        fn stamps_rise_and_never_repeat_while_clocks_jump(
            events in proptest::collection::vec((any::<bool>(), 0u64..8, 0u64..8, 0u64..3), 1..200),
        ) {
            let (mut clock, mut issued) = (HybridClock::new(5), std::collections::HashSet::new());
            for (issue, wall, seen, fine) in events {
                // Use few distinct times to provoke collisions, with gaps both below and above the bound.
                let (wall, time) = (wall * CLOCK_BOUND / 2 + fine, seen * CLOCK_BOUND / 2 + fine);
                let seen = Stamp { time, writer: 9, rmw: 3 };
                if issue {
                    let stamp = clock.issue(wall, seen);
                    prop_assert!(stamp > seen && issued.insert(stamp), "{stamp:?} above {seen:?}");
                    prop_assert!(stamp.time >= wall && stamp.time <= (wall + CLOCK_BOUND).max(time + 1));
                } else {
                    clock.observe(wall, seen);
                }
            }
        }

        #[test]
        fn text_round_trips(time: u64, writer: u64, rmw: u32) {
            let stamp = Stamp { time, writer, rmw };
            prop_assert_eq!(stamp.to_string().parse(), Ok(stamp));
        }
    }

    #[test]
    fn far_future_stamp_affects_only_its_key() {
        let (mut clock, now, hours) = (HybridClock::new(5), 1_000_000_000, 8 * 3_600_000_000);
        let wrong = Stamp { time: now + hours, writer: 9, rmw: 0 };
        clock.observe(now, wrong);
        let next = clock.issue(now, wrong);
        assert_eq!(next.time, wrong.time + 1);
        let beside = clock.issue(now, wrong);
        assert!(beside != next && beside > wrong, "two writes at once");
        assert_eq!(clock.issue(now, Stamp::ZERO), Stamp { time: now, writer: 5, rmw: 0 }, "another key");
        // This node's own clock was the wrong one, and is right again.
        assert_eq!(clock.issue(now + hours, Stamp::ZERO).time, now + hours);
        assert_eq!(clock.issue(now + 1, Stamp::ZERO).time, now + 1);
    }

    #[test]
    fn non_canonical_stamp_text_is_rejected() {
        for bad in ["", "1-2", "1-2-3-4", "01-2-3", "A-2-3", "+1-2-3", "1-2-100000000"] {
            assert_eq!(bad.parse::<Stamp>(), Err(StampParseError), "{bad}");
        }
    }
}
