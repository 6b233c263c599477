//! The ring: the assignment of partitions to nodes, as a sequence of immutable, numbered epochs.
//!
//! Reading order: [`epoch`] defines an epoch and its lookups, and [`assignment`] computes its table. [`first_epoch`]
//! agrees on the first epoch and [`next_epoch`] on each later one, both using [`paxos`]. [`replacement`] replaces a
//! node that lost its disk, [`rebalance`] adds and removes nodes, and [`rebuild`] decides when a copied partition is
//! complete. [`tombstone_gc`] advances the tombstone GC horizon. [`recovery`] is the operator's last resort when too
//! many disks are lost for a replacement.
//!
//! The ring ignores liveness: ownership changes only through an agreed epoch, never through a timeout.

pub mod assignment;
mod encoding;
pub mod epoch;
pub mod first_epoch;
pub mod next_epoch;
pub mod opening;
pub(crate) mod paxos;
mod quota;
pub mod rebalance;
pub mod rebuild;
pub mod recovery;
pub mod replacement;
#[cfg(any(test, feature = "samples"))]
pub mod samples;
pub mod tombstone_gc;

pub use encoding::DecodeError;
