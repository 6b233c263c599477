//! Readings of wall clocks, with their uncertainty.
//!
//! No node knows the true time. `clock_vote` compares the readings, and decides whose clock is wrong.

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
    pub(crate) fn surely_apart(self, other: Self) -> u64 {
        let apart = self.ahead.abs_diff(other.ahead);
        apart.saturating_sub(self.uncertainty).saturating_sub(other.uncertainty)
    }

    /// Returns the more precise of two readings of one clock, or `newer` if the clock was stepped between them.
    #[must_use]
    pub fn or_newer(self, newer: Self) -> Self {
        if newer.uncertainty <= self.uncertainty || self.surely_apart(newer) > 0 { newer } else { self }
    }
}
