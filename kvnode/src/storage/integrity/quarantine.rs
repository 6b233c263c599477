//! Quarantine for stores that cannot prove that they kept every acknowledged write. They are moved, never deleted.
//!
//! A corrupt, rolled-back or cloned store may have lost its promises, so it must not vote. It is renamed to
//! `put-aside/TIME` in the data directory, and `put-aside/TIME.json` records the time and the reason. That note is
//! first written under a temporary name, so the next start completes an interrupted move and never mistakes an empty
//! store for the old one. At most three stores are kept, so that a restart loop cannot fill the disk; after that the
//! node refuses to start.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::storage::engine::engine_dir::sync_dir;

/// The quarantine subdirectory of the data directory.
const QUARANTINE_DIR: &str = "put-aside";
/// Maximum number of quarantined stores: enough for another fault while the first is investigated. The limit keeps a
/// crash loop from filling the disk.
const MAX_QUARANTINED_STORES: usize = 3;
/// File extension of a quarantine note until its store has been moved.
const PENDING: &str = "pending";
/// Marker file in an engine's directory that forbids opening the store. It contains the reason.
pub(in crate::storage) const DISTRUSTED: &str = "distrusted";
/// Maximum stored length of a quarantine reason, in bytes.
const MAX_REASON_BYTES: usize = 4096;

/// A quarantined store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuarantinedStore {
    /// Time of the quarantine in RFC 3339, such as `2026-01-31T12:00:00Z`.
    pub at: String,
    /// The reason that the store was not trusted.
    pub reason: String,
    /// The store's location in quarantine.
    #[serde(skip)]
    pub folder: PathBuf,
}

/// A store could not be quarantined, and remains in place.
#[derive(Debug, thiserror::Error)]
pub(in crate::storage) enum Error {
    #[error(
        "{MAX_QUARANTINED_STORES} stores are already quarantined in {}; check the reason saved with each one, then move them away",
        .0.display()
    )]
    TooMany(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The most recently quarantined store of this data directory.
pub(in crate::storage) fn last_quarantined_store(data: &Path) -> Option<QuarantinedStore> {
    let newest = list_notes(data, "json").ok()?.pop()?;
    let text = std::fs::read(&newest).unwrap_or_default();
    // An unreadable note still shows that a store was quarantined.
    let unreadable = || QuarantinedStore {
        at: "an unknown time".to_owned(),
        reason: format!("{} is unreadable", newest.display()),
        folder: PathBuf::new(),
    };
    let note = serde_json::from_slice(&text).unwrap_or_else(|_| unreadable());
    Some(QuarantinedStore { folder: newest.with_extension(""), ..note })
}

/// Moves an engine's directory into quarantine.
pub(in crate::storage) fn move_to_quarantine(
    data: &Path,
    engine: &Path,
    reason: &str,
    now_micros: u64,
) -> Result<(), Error> {
    let parent = data.join(QUARANTINE_DIR);
    DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
    if list_notes(data, "json")?.len() >= MAX_QUARANTINED_STORES {
        return Err(Error::TooMany(parent));
    }

    // Zero-padded microseconds make the names unique and sort them by time.
    let dir = parent.join(format!("{now_micros:020}"));
    let note = encode_note(reason, now_micros)?;
    write_durably(&dir.with_extension(PENDING), &note)?;
    // With the note on disk, the move is the same as one that resumes after a crash.
    finish_pending_moves(data, engine)?;
    Ok(())
}

/// Encodes the note that records when and why a store was quarantined. A long reason is truncated.
fn encode_note(reason: &str, now_micros: u64) -> io::Result<Vec<u8>> {
    // A character takes up to four bytes.
    let reason = reason.chars().take(MAX_REASON_BYTES / 4).collect();
    // `folder` stays empty, because a reader derives it from the note's own path.
    let note = QuarantinedStore { at: format_time(now_micros), reason, folder: PathBuf::new() };
    serde_json::to_vec_pretty(&note).map_err(io::Error::from)
}

/// Formats a wall time as RFC 3339. The text is only informational, so a time out of range is no error.
fn format_time(now_micros: u64) -> String {
    let now_seconds = i64::try_from(now_micros / 1_000_000).unwrap_or(0);
    let now = OffsetDateTime::from_unix_timestamp(now_seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    now.format(&Rfc3339).unwrap_or_default()
}

/// Completes pending moves, including any that a crash interrupted.
pub(in crate::storage) fn finish_pending_moves(data: &Path, engine: &Path) -> io::Result<()> {
    for note in list_notes(data, PENDING)? {
        let destination = note.with_extension("");
        let is_already_moved = destination.exists();
        if !is_already_moved && engine.exists() {
            std::fs::rename(engine, &destination)?;
            sync_dir(data)?;
        }
        std::fs::rename(&note, note.with_extension("json"))?;
        sync_dir(&data.join(QUARANTINE_DIR))?;
    }
    Ok(())
}

/// Notes for the next start that this store must not be opened again.
pub(in crate::storage) fn mark_distrusted(engine: &Path, reason: &str) -> io::Result<()> {
    write_durably(&engine.join(DISTRUSTED), reason.as_bytes())
}

/// Returns the reason if the store is marked as distrusted.
pub(in crate::storage) fn read_distrust_reason(engine: &Path) -> Option<String> {
    std::fs::read(engine.join(DISTRUSTED)).ok().map(|reason| String::from_utf8_lossy(&reason).into_owned())
}

/// Lists the quarantine notes with this extension, oldest first.
fn list_notes(data: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match data.join(QUARANTINE_DIR).read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
    let mut notes = paths?;
    notes.retain(|path| path.extension().is_some_and(|found| found == extension));
    notes.sort();
    Ok(notes)
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), sync_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a fake store whose file contains `number`.
    fn store(data: &Path, number: u64) -> PathBuf {
        let engine = data.join("sled");
        std::fs::create_dir(&engine).expect("folder");
        std::fs::write(engine.join("db"), number.to_string()).expect("file");
        engine
    }

    #[test]
    fn quarantine_records_time_and_reason_up_to_limit() {
        let data = tempfile::tempdir().expect("folder");
        assert_eq!(last_quarantined_store(data.path()), None);
        for number in 0..3 {
            let engine = store(data.path(), number);
            let now = 1_800_000_000_000_000 + number;
            move_to_quarantine(data.path(), &engine, &format!("reason {number}"), now).expect("moved");
            let found = last_quarantined_store(data.path()).expect("told");
            assert_eq!((found.at.as_str(), found.reason), ("2027-01-15T08:00:00Z", format!("reason {number}")));
            assert_eq!(std::fs::read_to_string(found.folder.join("db")).expect("kept"), number.to_string());
            assert!(!engine.exists());
        }
        let engine = store(data.path(), 9);
        let refused = move_to_quarantine(data.path(), &engine, "again", 1_900_000_000_000_000).expect_err("too many");
        assert!(matches!(&refused, Error::TooMany(_)), "{refused}");
        assert!(engine.join("db").exists(), "it stays where it was");
    }

    #[test]
    fn interrupted_quarantine_completes_on_next_start() {
        for moved in [false, true] {
            let data = tempfile::tempdir().expect("folder");
            let engine = store(data.path(), 7);
            let dir = data.path().join(QUARANTINE_DIR).join("1");
            std::fs::create_dir(data.path().join(QUARANTINE_DIR)).expect("folder");
            std::fs::write(dir.with_extension(PENDING), b"{}").expect("file");
            if moved {
                std::fs::rename(&engine, &dir).expect("moved");
                store(data.path(), 8);
            }
            finish_pending_moves(data.path(), &engine).expect("finished");
            assert_eq!(std::fs::read_to_string(dir.join("db")).expect("kept"), "7", "{moved}");
            assert_eq!(engine.exists(), moved, "a new store is not taken for the old one");
            assert!(last_quarantined_store(data.path()).is_some());
        }
    }
}
