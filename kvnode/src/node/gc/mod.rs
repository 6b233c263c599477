//! Reclaims the space of expired values, deleted keys and refused writes.
//!
//! `policy` decides when, and `sweep` walks the store for each kind of garbage. `expiry` erases expired values, by the
//! time of `steady_clock`. `tombstones` runs GC with the other nodes, for which `votes` settles unfinished writes.
//! `space` keeps the disk reserve, and returns freed space to a full disk. Partitions that moved to another node are
//! deleted by `ring::cleanup`.

pub(super) mod expiry;
mod policy;
pub(super) mod space;
pub(super) mod state;
mod steady_clock;
mod sweep;
pub(super) mod tombstones;
mod votes;
