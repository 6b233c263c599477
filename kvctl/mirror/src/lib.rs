//! Makes the keys under a prefix of a cluster, the target, equal to those of a source, and keeps them equal.
//!
//! A `source` lists its keys in order, and reports changes. A `pass` merges that listing with the target's, and the
//! `writer` sends the differences, which `entry` finds. No position in the source is kept, so every restart or failure
//! leads to another pass. `follow` also writes the changes that its `inbox` collects, and `commands` has the entry points.
//!
//! Each mirror has a `record` in the target, with the `lease` of the one run that may write. `guards` holds the refusals
//! that protect the target's keys. `entry`, `record` and `guards` are pure.

mod commands;
mod entry;
mod error;
mod follow;
mod guards;
mod inbox;
mod lease;
mod pass;
mod record;
mod source;
mod writer;

pub use commands::{forget, promote, status};
pub use entry::DifferenceKind;
pub use error::{Error, ErrorKind};
pub use guards::KeyCounts;
pub use pass::Mirror;
pub use record::{MirrorState, MirrorStatus};
pub use source::{BackupSource, ConsulSource, EtcdSource, Source, Variables};

use futures_util::future::LocalBoxFuture;
use kvnode_api::types::ListItem;

/// The current activity of a run, for the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress<'a> {
    /// This many keys have been compared so far.
    Comparing(u64),
    Writing {
        done: u64,
        total: u64,
    },
    /// Another run holds the lease, or has died with it.
    WaitingForLease,
    /// A write of an earlier run may take effect for this many more seconds.
    WaitingForWrites(u64),
    /// A follower has caught up.
    InSync,
    /// A follower has failed for this reason, and tries again.
    Behind(&'a str),
}

/// The user's side of a run. An error from any method ends the run.
pub trait Operator {
    fn report(&self, progress: Progress<'_>);

    /// Receives each difference of a pass, in key order. `replaced` is the key as the target has it.
    fn note_difference(&self, kind: DifferenceKind, key: &[u8], replaced: Option<ListItem>) -> Result<(), Error>;

    /// Receives the counts of a pass before its first write.
    fn approve(&self, counts: &KeyCounts, needs_confirmation: bool) -> Result<(), Error>;

    /// Returns once the user has asked the run to stop.
    fn interruption(&self) -> LocalBoxFuture<'_, ()>;
}
