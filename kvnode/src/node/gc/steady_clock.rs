//! A wall time that follows a step forward only after an hour or two.
//!
//! Erasing a value is final, and even a majority of clocks can be briefly wrong: on a single node it is one clock.
//! So the time is also extrapolated from two earlier readings by the monotonic clock, and the earliest result counts.

use std::time::{Duration, Instant};

use crate::node::repair::gc_progress::micros;

const READING_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy)]
struct WallReading {
    at: Instant,
    wall_micros: u64,
}

/// The last two hourly readings; none before the first call.
#[derive(Default)]
pub(super) struct SteadyClock(Option<[WallReading; 2]>);

impl SteadyClock {
    /// Takes the current wall time, and returns a time that has passed even if that one is wrong.
    pub(super) fn advance(&mut self, now: Instant, wall_micros: u64) -> u64 {
        let current = WallReading { at: now, wall_micros };
        let [older, newer] = self.0.get_or_insert([current; 2]);
        let age = |reading: &WallReading| now.saturating_duration_since(reading.at);
        if age(newer) >= READING_INTERVAL {
            *older = *newer;
            *newer = current;
        }

        let extrapolate = |reading: &WallReading| reading.wall_micros.saturating_add(micros(age(reading)));
        wall_micros.min(extrapolate(older)).min(extrapolate(newer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn temporary_clock_error_expires_nothing() {
        const MINUTE: u64 = 60_000_000;
        let began = clock::monotonic_now();
        let mut steady = SteadyClock::default();
        for (minute, shown, expected) in [
            (0, 0, 0),
            (30, 30, 30),
            (59, 9059, 59),
            (60, 9060, 60),
            (119, 9119, 119),
            (120, 9120, 9120),
            (121, 121, 121),
        ] {
            let now = began + Duration::from_micros(minute * MINUTE);
            assert_eq!(steady.advance(now, shown * MINUTE), expected * MINUTE, "minute {minute}");
        }
    }
}
