//! Wall clocks of peers, measured by the pings of their connections.
//!
//! A pong carries the peer's wall time, which is attributed to the middle of the round trip, with half the round trip
//! as uncertainty. Readings are relative to this node's monotonic clock. They therefore stay valid when its own wall
//! clock is set, and an error in that clock shows immediately. `protocol::membership::clock_vote` decides which
//! clock is wrong.

use std::time::{Duration, Instant};

use protocol::membership::clocks::ClockReading;

use crate::runtime::clock;

/// How often a peer that is monitored or gets calls is pinged for its clock.
pub(super) const CLOCK_PING_INTERVAL: Duration = Duration::from_secs(2);
/// Limits the pings on idle connections to four a second, up to [`MAX_IDLE_PING_INTERVAL`].
const IDLE_PING_SPACING: Duration = Duration::from_millis(250);
/// Shorter than TCP's keep-alive time and the server's idle timeout.
const MAX_IDLE_PING_INTERVAL: Duration = Duration::from_secs(25);
/// The age at which a reading is replaced even by a less precise one. Unsynchronized clocks drift 10 ms in 100 s.
const MAX_READING_AGE: Duration = Duration::from_secs(60);

/// Returns how often a peer is pinged that is not monitored and gets no calls.
pub(super) fn idle_ping_interval(peers: usize) -> Duration {
    (IDLE_PING_SPACING * u32::try_from(peers).unwrap_or(u32::MAX)).clamp(CLOCK_PING_INTERVAL, MAX_IDLE_PING_INTERVAL)
}

/// The monotonic instant that all clock readings are relative to.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockReference(Instant);

impl ClockReference {
    pub(super) fn new() -> Self {
        Self(clock::monotonic_now())
    }

    /// Returns the reading of a clock that showed `wall_micros` between `earliest` and `latest`.
    pub(super) fn reading(self, wall_micros: u64, earliest: Instant, latest: Instant) -> ClockReading {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let half = latest.saturating_duration_since(earliest) / 2;
        let middle = micros(earliest.saturating_duration_since(self.0) + half);
        let ahead = i64::try_from(wall_micros).unwrap_or(i64::MAX).saturating_sub(middle);
        ClockReading { ahead, uncertainty: u64::try_from(half.as_micros()).unwrap_or(u64::MAX).saturating_add(1) }
    }

    /// Returns the microseconds until `clock` has certainly reached `wall_micros`; negative if it already has.
    pub(super) fn until(self, clock: ClockReading, wall_micros: u64, now: Instant) -> i64 {
        let elapsed = i64::try_from(now.saturating_duration_since(self.0).as_micros()).unwrap_or(i64::MAX);
        let clock_micros = elapsed.saturating_add(clock.ahead);
        let remaining = i64::try_from(wall_micros).unwrap_or(i64::MAX).saturating_sub(clock_micros);
        remaining.saturating_add(i64::try_from(clock.uncertainty).unwrap_or(i64::MAX))
    }

    /// Returns the time from `now` to the next multiple of `period`; never zero.
    pub(super) fn until_multiple_of(self, period: Duration, now: Instant) -> Duration {
        let past = now.saturating_duration_since(self.0).as_nanos() % period.as_nanos();
        period - Duration::from_nanos(u64::try_from(past).unwrap_or(0))
    }

    /// Reads this node's wall clock.
    pub(super) fn local_reading(self) -> OwnClock {
        let earliest = clock::monotonic_now();
        let wall_micros = clock::wall_micros();
        OwnClock { wall_micros, reading: self.reading(wall_micros, earliest, clock::monotonic_now()) }
    }
}

/// One reading of this node's wall clock. The clock can be set at any moment, so a caller that compares `reading` with
/// other clocks must use `wall_micros`, and not read the clock again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnClock {
    pub(crate) wall_micros: u64,
    pub(crate) reading: ClockReading,
}

impl OwnClock {
    /// Returns the time that `other` showed at the moment of this reading.
    pub(crate) fn micros_on(self, other: ClockReading) -> u64 {
        self.wall_micros.saturating_add_signed(other.ahead.saturating_sub(self.reading.ahead))
    }
}

/// The last good reading of one peer's clock.
#[derive(Debug, Default)]
pub(super) struct PeerClockEstimate {
    kept: Option<(ClockReading, Instant)>,
    /// The round trip of the last reading, even if that was not kept.
    pub(super) last_round_trip: Option<Duration>,
}

impl PeerClockEstimate {
    /// Keeps `reading`, unless a recent one is more precise and the peer's clock has not been set since.
    pub(super) fn record(&mut self, reading: ClockReading, now: Instant) {
        let half_round_trip = Duration::from_micros(reading.uncertainty);
        self.last_round_trip = Some(half_round_trip * 2);

        let recent = self.kept.filter(|(_, read_at)| now.saturating_duration_since(*read_at) < MAX_READING_AGE);
        // `or_newer` picks the more precise reading, or the newer one if the clock was set between the two.
        let is_best = recent.is_none_or(|(previous, _)| previous.or_newer(reading) == reading);
        if is_best {
            self.kept = Some((reading, now));
        }
    }

    pub(super) fn reading(&self) -> Option<ClockReading> {
        self.kept.map(|(reading, _)| reading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_until_peer_deadline_includes_uncertainty() {
        let reference = ClockReference::new();
        // An hour ahead, known to 10 ms.
        let clock = ClockReading { ahead: 3_600_000_000, uncertainty: 10_000 };
        let now = reference.0 + Duration::from_secs(5);
        assert_eq!(reference.until(clock, 3_607_000_000, now), 2_010_000);
        assert_eq!(reference.until(clock, 3_602_000_000, now), -2_990_000);
    }

    #[test]
    fn precise_reading_is_kept_until_stale_or_clock_jumps() {
        let reference = ClockReference::new();
        let at = |ms| reference.0 + Duration::from_millis(ms);
        let exact = reference.reading(5_010_000, at(0), at(20));
        assert_eq!(exact, ClockReading { ahead: 5_000_000, uncertainty: 10_001 });
        let vague = reference.reading(6_100_000, at(1000), at(1400));
        let set = reference.reading(9_100_000, at(2000), at(2400));
        let mut watched = PeerClockEstimate::default();
        for (reading, now, kept) in [
            (exact, at(20), exact),
            (vague, at(1400), exact),
            (set, at(2400), set),
            (exact, at(2500), exact),
            (vague, at(2500) + MAX_READING_AGE, vague),
        ] {
            watched.record(reading, now);
            assert_eq!(watched.reading(), Some(kept));
        }
    }
}
