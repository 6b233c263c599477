//! Reclaims the space of deleted keys (`tombstones`) and of expired values (`expiry`), and keeps the disk
//! reserve (`space`).
//!
//! Partitions that moved to another node are deleted by `ring::cleanup`.

pub(super) mod expiry;
pub(super) mod space;
pub(super) mod state;
pub(super) mod tombstones;
