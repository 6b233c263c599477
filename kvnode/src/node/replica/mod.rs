//! This node as a replica: its current epoch, and fenced access to its store.
//!
//! Reading order: `state`, `fence` (which requests are admitted), `local`, `shared_message`, `pages` and `scans` (their
//! execution), `replica_sets` (which partitions a listing plans together), `feed` and `saved_feed` (what watchers learn
//! of writes), `claim` (whether this process may use its node id), `full_disks` (which nodes refuse values),
//! `confirmation` (which feed entries are still current), `put_deadlines` (until when a peer's put is stored),
//! `summaries` (its part in a count).

pub(crate) mod claim;
pub(super) mod confirmation;
mod feed;
pub(super) mod fence;
mod full_disks;
pub(super) mod local;
pub(super) mod pages;
pub(super) mod put_deadlines;
pub(super) mod replica_sets;
pub(super) mod saved_feed;
pub(super) mod scans;
pub(super) mod shared_message;
pub(super) mod state;
mod summaries;
