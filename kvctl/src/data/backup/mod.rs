//! Backs up all keys with their values and metadata while clients keep writing, and restores them.
//!
//! Each key appears once, with a value that it had during the backup. Every write that was acknowledged before the
//! start is included, or a newer one. The backup is not a snapshot across keys.
//!
//! `create` writes a backup to a `target`, which for files is a `part` until it is complete. `typos` refuses mistyped
//! targets, and `replace` protects an existing file. `store` is a directory or a bucket of backups, `counts` finds
//! their key counts, `list` shows them, and `expire` applies retention. `select` picks one for `restore`.
//! `schedule` makes the systemd timer, and `age_keys` reads age keys. The formats and the decisions are
//! in the crate `formats`. `rebuild` creates a lost cluster again and restores into it, and `closed` then opens it.

mod age_keys;
pub(crate) mod closed;
mod counts;
mod create;
mod expire;
pub(crate) mod list;
pub(crate) mod rebuild;
mod replace;
pub(crate) mod restore;
pub(crate) mod schedule;
mod select;
mod store;
mod target;
pub(crate) mod typos;

pub(crate) use create::{BackupOptions, write};
