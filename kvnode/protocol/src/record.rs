//! The record that a replica stores for a key: the value or tombstone with the highest stamp.
//!
//! Merging keeps the record with the higher stamp. This is commutative, associative and idempotent, so duplicate,
//! reordered and late writes are harmless. The reader checks expiry against its own wall clock.

use std::sync::Arc;

use bytes::Bytes;

use super::stamp::{CLOCK_BOUND, Stamp};

/// A value or a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The value, as the client sent it.
    Value(Value),
    /// The key was deleted at the record's stamp.
    Tombstone,
}

/// A stored value and its metadata.
#[derive(Clone, PartialEq, Eq)]
pub struct Value {
    pub bytes: Bytes,
    /// The client's Content-Type, at most [`Value::MAX_CONTENT_TYPE_BYTES`]; none if it sent none.
    pub content_type: Option<Arc<str>>,
    /// Expiry time in Unix microseconds, by the clock of the node that received the write; see [`Version::is_live`].
    pub expires_at: Option<u64>,
}

impl Value {
    /// Longest Content-Type kept, in bytes: real ones are under 100.
    pub const MAX_CONTENT_TYPE_BYTES: usize = 255;
}

impl std::fmt::Debug for Value {
    /// Prints only the length, so that values never reach logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Value({} bytes)", self.bytes.len())
    }
}

/// A value or tombstone with its stamp: the unit of replication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The stamp that orders the writes to one key.
    pub stamp: Stamp,
    pub content: Content,
}

/// A record's metadata without its value. Sufficient for the first round of a write and for digest reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The record's stamp; [`Stamp::ZERO`] if the key was never written here.
    pub stamp: Stamp,
    /// True for a value, even an expired one. False for a tombstone or a missing key.
    pub is_value: bool,
    /// The value's expiry time in Unix microseconds, as in [`Value::expires_at`].
    pub expires_at: Option<u64>,
}

impl Version {
    /// The version of a key that was never written.
    pub const NONE: Self = Self { stamp: Stamp::ZERO, is_value: false, expires_at: None };

    /// Returns whether this is an unexpired value at `wall_micros`. Values stay visible for twice [`CLOCK_BOUND`] past
    /// their expiry, so none expires early even if the writer's clock is behind and the reader's ahead by that bound.
    /// Readers may disagree near the cutoff.
    #[must_use]
    pub fn is_live(&self, wall_micros: u64) -> bool {
        self.is_value && self.expires_at.is_none_or(|at| wall_micros < at.saturating_add(2 * CLOCK_BOUND))
    }

    /// Returns whether this is a value that has expired by `wall_micros`.
    #[must_use]
    pub fn ended_by(&self, wall_micros: u64) -> bool {
        self.is_value && !self.is_live(wall_micros)
    }

    /// Whether `other` is the tombstone that a replica keeps of this value after erasing it as expired.
    #[must_use]
    pub fn is_erased_in(&self, other: Self) -> bool {
        self.stamp == other.stamp && self.expires_at.is_some() && !other.is_value
    }

    /// Whether a reader prefers this version. A value outranks its erased copy, whose replica may have had a wrong time.
    #[must_use]
    pub fn outranks(&self, other: Self) -> bool {
        self.stamp > other.stamp || self.is_erased_in(other)
    }
}

impl Record {
    #[must_use]
    pub fn version(&self) -> Version {
        match &self.content {
            Content::Value(value) => Version { stamp: self.stamp, is_value: true, expires_at: value.expires_at },
            Content::Tombstone => Version { stamp: self.stamp, is_value: false, expires_at: None },
        }
    }

    /// Returns the value's size in bytes; 0 for a tombstone.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match &self.content {
            Content::Value(value) => value.bytes.len(),
            Content::Tombstone => 0,
        }
    }

    /// The value a reader sees at this wall time; none if deleted or expired.
    #[must_use]
    pub fn live_value(&self, wall_micros: u64) -> Option<&Value> {
        match &self.content {
            Content::Value(value) if self.version().is_live(wall_micros) => Some(value),
            _ => None,
        }
    }
}

/// Returns the record's version, or [`Version::NONE`] if there is no record.
#[must_use]
pub fn version_of(record: Option<&Record>) -> Version {
    record.map_or(Version::NONE, Record::version)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// With both clocks within the bound a value is seen for its whole time to live, and not much longer.
        #[test]
        fn value_expires_on_time_within_clock_bound(
            ttl in 1u64..10_000_000,
            writer in 0..=2 * CLOCK_BOUND,
            reader in 0..=2 * CLOCK_BOUND,
            later in 0u64..12_000_000,
        ) {
            let true_time = 1_000_000_000;
            let expires_at = Some(true_time - CLOCK_BOUND + writer + ttl);
            let version = Version { stamp: Stamp::ZERO, is_value: true, expires_at };
            let shown = true_time + later - CLOCK_BOUND + reader;
            prop_assert!(version.is_live(shown) || later >= ttl);
            prop_assert_eq!(version.is_live(shown), Some(shown) < expires_at.map(|at| at + 2 * CLOCK_BOUND));
        }
    }
}
