//! The data directory and its disk space.
//!
//! `directory` opens and locks it. `disk_guard` watches the free space, `reserve` holds some back for a full disk, and
//! `reclaim` returns unused space to the file system. `store_files` notices if the store's files leave the directory.

pub(super) mod directory;
pub(super) mod disk_guard;
pub(super) mod reclaim;
pub(super) mod reserve;
pub(super) mod store_files;
