//! The storage engine interface: ordered byte rows, atomic batches, and a sync that makes them durable.
//!
//! An engine knows nothing of keys, stamps or checksums. One thread writes (the committer); any thread reads.
//! No method may panic, whatever the disk holds: corruption is reported as [`Error::Damaged`].
//!
//! `sled`, `fjall` and `memory` are the engines. The first two share `on_disk`, `engine_dir` and `engine_copies`.

pub(super) mod engine_copies;
pub(super) mod engine_dir;
pub(super) mod fjall;
pub(crate) mod memory;
pub(super) mod on_disk;
pub(super) mod sled;

use std::sync::Arc;

use bytes::Bytes;

/// Rows in order, from [`Store::scan`]; each step may fail.
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), Error>> + 'a>;

/// An ordered key-value storage engine.
pub(crate) trait Store: Send + Sync + 'static {
    /// Returns a row's value, even if it is not yet synced.
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Like [`Store::get`], but calls `look` with the value if there is one, which may save a copy. It must not block.
    fn peek(&self, row: &[u8], look: &mut dyn FnMut(&[u8], ValueSource)) -> Result<(), Error> {
        self.get(row).map(|found| found.into_iter().for_each(|value| look(&value, ValueSource::Engine)))
    }

    /// Applies all changes in order. A crash before the next sync keeps a prefix of them or, for a
    /// [joined](Batch::join) batch, all or none. After an error, call [`Store::reopen`] before reading, because some
    /// changes may be visible but not durable.
    fn apply(&self, batch: Batch) -> Result<(), Error>;

    /// Makes everything applied so far survive a power cut. After an error nothing may be assumed, and it must not
    /// be retried: the kernel may have dropped the pages and answer the next sync with success.
    fn sync(&self) -> Result<(), Error>;

    /// Rows from `start` (inclusive) to `end` (exclusive) in byte order.
    fn scan<'a>(&'a self, start: &[u8], end: &[u8]) -> Rows<'a>;

    /// Returns the total size of the engine's files, in bytes.
    fn size_on_disk(&self) -> u64;

    /// Discards in-memory state and recovers from disk. After an error, all calls fail until a reopen succeeds.
    fn reopen(&self) -> Result<(), Error>;

    /// Releases the files; all later calls fail with [`Error::Closed`].
    fn close(&self);
}

/// Where [`Store::peek`] found a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueSource {
    /// The value came from the engine, so it may be corrupt.
    Engine,
    /// In a table of the log: this process wrote it, or has verified the checksum of its entry.
    Log,
}

/// A storage engine error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// No space left on the device.
    #[error("no space left on the device")]
    Full,
    /// The files are corrupt, or the engine panicked while reading them.
    #[error("damaged: {reason}")]
    Damaged { reason: Arc<str> },
    /// The engine cannot be reopened yet, because a reader still uses the previous instance.
    #[error("its files are still in use")]
    Busy,
    /// Any other failure.
    #[error("{reason}")]
    Failed { reason: Arc<str> },
    #[error("closed")]
    Closed,
}

/// The write-ahead log's change to a row, which the engine may not show yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LoggedChange {
    Unchanged,
    Replaced(Bytes),
    Removed,
}

/// A list of row changes. If a row is changed twice, the later change wins.
#[derive(Debug, Clone, Default)]
pub(crate) struct Batch {
    changes: Vec<(Bytes, Option<Bytes>)>,
    bytes: usize,
    joined: bool,
}

impl Batch {
    pub(super) fn reserve(&mut self, changes: usize) {
        self.changes.reserve(changes);
    }

    /// Sets a row.
    pub(crate) fn put(&mut self, row: Bytes, value: Bytes) {
        self.bytes += row.len() + value.len();
        self.changes.push((row, Some(value)));
    }

    /// Sets a row before all other changes: a crash that leaves any of them leaves this one too.
    pub(crate) fn put_first(&mut self, row: Bytes, value: Bytes) {
        self.bytes += row.len() + value.len();
        self.changes.insert(0, (row, Some(value)));
    }

    /// Removes a row; absent rows may be removed.
    pub(crate) fn remove(&mut self, row: Bytes) {
        self.bytes += row.len();
        self.changes.push((row, None));
    }

    /// Makes the batch atomic. Otherwise a crash may keep only a prefix of its changes, which is cheaper and sufficient
    /// for unrelated rows.
    pub(crate) fn join(&mut self) {
        self.joined = true;
    }

    /// Whether a crash must leave all of its changes or none.
    #[must_use]
    pub(crate) fn is_joined(&self) -> bool {
        self.joined
    }

    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The total size of the batch's rows and values, in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The changes in the order they were made.
    #[must_use]
    pub(crate) fn into_changes(self) -> Vec<(Bytes, Option<Bytes>)> {
        self.changes
    }
}
