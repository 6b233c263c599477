//! A node's local storage: records, hints and a few named documents, durable before they are acknowledged.
//!
//! [`Store`](engine::Store) is an engine (sled, fjall, or memory for tests): ordered keys, atomic batches, one
//! sync. [`Storage`] is what the rest of the node uses: the group committer over an engine, with records, hints
//! and documents in their stored forms. Three rules, each tested:
//! an acknowledgement follows the sync that covers it; a read never shows a record that is not yet durable
//! (else a value that was read could vanish in a crash); bytes whose checksum fails are never served.
//! An engine on disk sits behind a write-ahead log (`wal`), which is a `Store` too.
//! It decides nothing about quorums, rings or clocks.
//!
//! `handle` is the entry point. Writes go through `commit` and reads through `read`, which meet in `shared`. `format`
//! encodes the rows that `wal` and `engine` store. `integrity` detects loss and corruption, and `disk` manages the
//! directory and its space.

mod commit;
mod disk;
pub(crate) mod engine;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handle;
mod integrity;
mod read;
mod shared;
mod statistics;
#[cfg(test)]
mod tests;
mod wal;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[cfg(test)]
pub(crate) use commit::batch::VoteCutoff;
pub(crate) use commit::hint::HintCount;
pub(crate) use disk::directory::DirectoryError;
pub use disk::disk_guard::DiskFloor;
pub use disk::disk_guard::DiskSpace;
pub use disk::reclaim::ReclaimProgress;
use engine::memory::MemoryStore;
pub(crate) use format::proposal::accepted_proposal;
pub use handle::Storage;
pub(crate) use handle::{KeyChange, Sweep, SweptPage};
pub(crate) use integrity::quarantine::QuarantinedStore;
pub(crate) use integrity::scrub::ScrubReport;
pub(crate) use read::index::IndexBuild;
pub(crate) use read::index::live_keys::VisitedKeys;
pub use read::scan::{PageOptions, ScanPage};
pub use statistics::Statistics;

/// Longest value stored, in bytes: one batch must stay far below an engine segment (16 MiB) to be recoverable.
pub(crate) const MAX_VALUE_BYTES: usize = 4 << 20;

/// Longest document stored, in bytes: all documents are kept in memory.
pub(crate) const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// Longest name of a document, in bytes.
pub(crate) const MAX_DOCUMENT_NAME_BYTES: usize = 64;

/// The document that a node rewrites first at each start. It reveals whether another release has written to the store.
pub(crate) const WRITER_DOCUMENT: &str = "writer";

/// Which engine keeps the rows.
#[derive(Clone)]
pub enum Engine {
    /// sled 0.34, in the data directory.
    Sled,
    /// fjall 3, in the data directory.
    Fjall,
    /// Process memory, for tests and nodes that need no persistence. The handle outlives the [`Storage`] opened on it.
    Memory(MemoryStore),
}

impl Engine {
    /// The persistent engines.
    pub const ON_DISK: [Self; 2] = [Self::Sled, Self::Fjall];

    /// Returns the engine's name, which is also its subdirectory in the data directory.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Fjall => "fjall",
            Self::Memory(_) => "memory",
        }
    }
}

/// Called once with the reason when the store has failed for good and the process must end.
pub(crate) type FailureHook = Arc<dyn Fn(&str) + Send + Sync>;

/// How to open a store.
#[derive(Clone)]
pub struct StorageConfig {
    /// The data directory, created with mode 0700 if missing. The memory engine does not use it.
    pub directory: PathBuf,
    /// The engine for a new store. An existing store keeps its engine.
    pub engine: Engine,
    /// Maximum size of the engine's page cache, which grows on demand.
    pub cache_bytes: u64,
    /// Maximum number of queued or in-progress writes of clients. Further ones are refused as overloaded. The default
    /// is seconds of work, and bounds the queue's memory. Maintenance has as much room again, and hints twice as much.
    pub queue_writes: usize,
    /// Maximum total size of those writes.
    pub queue_bytes: usize,
    /// Client values are refused while less than this is free, and all values below half of it. Without a floor the
    /// store keeps no reserve either.
    pub free_floor: DiskFloor,
    /// Bytes of hints kept per target; past it the partition is marked dirty instead. Beyond this size, copying the
    /// partition is cheaper.
    pub hint_bytes_per_target: u64,
    /// How long hints are collected for one target that does not return. After this time, copying the partition is
    /// cheaper.
    pub hint_age: Duration,
    /// Called when the store has failed for good.
    pub on_failure: FailureHook,
    /// Injects a bug that the tests must detect: acknowledging before the sync.
    #[cfg(test)]
    pub(crate) acknowledge_before_sync: bool,
}

impl StorageConfig {
    /// Returns the default configuration for sled in this directory.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            engine: Engine::Sled,
            cache_bytes: 256 << 20,
            queue_writes: 16_384,
            queue_bytes: 64 << 20,
            free_floor: DiskFloor::DEFAULT,
            hint_bytes_per_target: 1 << 30,
            hint_age: Duration::from_secs(3 * 3600),
            on_failure: Arc::new(|_| {}),
            #[cfg(test)]
            acknowledge_before_sync: false,
        }
    }

    /// Returns the default configuration with an in-memory engine.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn in_memory(memory: MemoryStore) -> Self {
        Self { engine: Engine::Memory(memory), ..Self::new(PathBuf::new()) }
    }
}

/// The source of a write, which determines the disk floor that applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A client's put or delete; values are refused while the disk is nearly full.
    Client,
    /// Read repair, hints, partition pushes: values are accepted down to the hard floor.
    Repair,
}

/// A store could not be opened. Its contents are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The files are corrupt, so acknowledged writes may be lost. Do not retry; rebuild from peers.
    #[error("the store in {folder} is corrupt: {reason}")]
    Damaged { folder: PathBuf, reason: Arc<str> },
    /// The engine refused for another reason, for example an I/O error; may be tried again.
    #[error("the store in {folder} cannot be opened: {reason}")]
    Failed { folder: PathBuf, reason: Arc<str> },
}

/// The reason that a write was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The queue is full. Nothing was changed; retry later.
    #[error("the write queue is full")]
    Overloaded,
    /// The disk is below its free-space floor. Nothing was changed; retry when there is space.
    #[error("the disk is below its free-space floor")]
    BelowFloor,
    /// The disk filled up during the write, which may be partly applied. Retry when there is space.
    #[error("the disk is full")]
    DiskFull,
    /// The value or document is too large. Nothing was changed; do not retry.
    #[error("{bytes} bytes exceed the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The key's stored record fails its checksum, so the stamps cannot be compared. Nothing was changed.
    #[error("the stored record is corrupt")]
    Damaged,
    /// The store has failed; the write may or may not be there after a restart.
    #[error("the store failed: {reason}")]
    Failed { reason: Arc<str> },
    /// The store is closed. Nothing was changed.
    #[error("the store is closed")]
    Closed,
    /// The store's files are no longer in the data directory, so a write would not survive a stop. Nothing was changed.
    #[error("the files of the store were deleted, moved or replaced")]
    FilesLost,
}

/// The reason that a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The stored record fails its checksum. Retrying does not help; other replicas have the record.
    #[error("the stored record is corrupt")]
    Damaged,
    /// The store has failed or is being reopened; may be tried again.
    #[error("the store failed: {reason}")]
    Failed { reason: Arc<str> },
    /// The store is closed.
    #[error("the store is closed")]
    Closed,
}
