//! The GC horizon: the time up to which tombstones may be removed without resurrecting deleted values.
//!
//! A tombstone suppresses older writes that arrive late. It can be removed once no older write can arrive, which takes
//! two ring epochs. The first *announces* a horizon: nodes stop sending writes up to that time that other replicas may
//! not have seen. Every node then compares its data with the other replicas, after which they agree up to the horizon.
//! The second epoch puts the horizon *in force*: replicas refuse requests of earlier epochs, and each removes its
//! tombstones independently.
//!
//! A tombstone that one replica has removed may remain on another. A conditional write that finds no value therefore
//! extends the horizon, which is above all such tombstones, so no stamp is issued twice.

use super::super::record::Version;
use super::super::stamp::Stamp;

/// The GC horizon of an epoch, in microseconds of stamp time. It starts at the ring's creation, or at 0 in a ring of
/// release 0.8.0 or earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct GcHorizon {
    /// New writes get later stamps, and missed writes up to this time are no longer resent.
    pub announced: u64,
    /// All replicas agree on the records up to this time, and may remove the tombstones among them.
    pub in_force: u64,
}

impl GcHorizon {
    /// The horizon before the first tombstone GC.
    pub const NONE: Self = Self { announced: 0, in_force: 0 };

    /// Whether a time is announced and not yet in force.
    #[must_use]
    pub fn is_pending(self) -> bool {
        self.announced > self.in_force
    }

    /// Returns the stamp that every new write must exceed, in addition to the stamps of its key.
    #[must_use]
    pub fn new_stamp_lower_bound(self) -> Stamp {
        match self.announced {
            0 => Stamp::ZERO,
            time => Stamp { time, writer: u64::MAX, rmw: u32::MAX },
        }
    }

    /// Whether a record with this stamp is too old to send to replicas that may not have seen it.
    #[must_use]
    pub fn has_passed(self, stamp: Stamp) -> bool {
        stamp.time <= self.announced
    }

    /// Returns the base stamp for a conditional write that finds no live value. `dead` is the stamp that it found.
    #[must_use]
    pub(crate) fn base_of(self, dead: Stamp) -> Stamp {
        match self.in_force {
            0 => dead,
            time => dead.max(Stamp { time, writer: u64::MAX, rmw: 0 }),
        }
    }

    /// Whether a replica may remove this version: a tombstone that all replicas hold or have removed. A conditional
    /// delete inherits the time of the deleted value, so its stamp does not prove that it existed when the replicas
    /// were compared. It also needs `is_agreed`, which means that this replica stored it before they were.
    #[must_use]
    pub fn may_collect(self, version: Version, is_agreed: bool) -> bool {
        let is_below = self.in_force > 0 && version.stamp.time <= self.in_force;
        is_below && !version.is_value && (version.stamp.rmw == 0 || is_agreed)
    }
}
