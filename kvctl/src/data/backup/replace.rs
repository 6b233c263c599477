//! Protects the file that `kvctl backup FILE` would replace.
//!
//! It is replaced only if it is a backup of the same cluster and prefix. It also stays under a second name if it has more
//! than twice the keys of the new backup, or no cluster id, without which it may be that of an earlier cluster.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use formats::backup::{self, BackupHeader, BackupReader};
use formats::envelope::Identities;
use formats::name::BackupSeries;

use crate::data::bulk::part_file::{parent_directory, write_error};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::ui::Ui;

/// Opens an existing backup. Returns `None` if the file is missing or empty.
fn open(path: &Path) -> Result<Option<Result<BackupReader<'static>, backup::Error>>, CommandError> {
    if !fs::metadata(path).is_ok_and(|found| found.len() > 0) {
        return Ok(None);
    }
    let file = File::open(path).map_err(|error| write_error(path, &error))?;
    Ok(Some(BackupReader::open(Box::new(file), &Identities::default())))
}

/// Refuses a file that the backup with this header may not replace.
pub(super) fn check_replaceable(path: &Path, head: &BackupHeader) -> Result<(), CommandError> {
    let Some(reader) = open(path)? else { return Ok(()) };
    let old_file_kind = match reader.map(|reader| reader.head) {
        Ok(old) if old.undo => "an undo file",
        Ok(old) if !BackupSeries::of(&old).is_same(&BackupSeries::of(head)) => "a backup of another cluster or prefix",
        // The new backup has no cluster id to compare. If kvctl saved the old file under a second name instead
        // of refusing, every later run would leave another copy.
        Ok(_) if BackupSeries::of(head).id.is_none() => {
            "possibly a backup of an earlier cluster with this name (a cluster id is missing)"
        }
        Ok(old) if head.without_quorum && !old.without_quorum => "a backup that was read with a quorum",
        Ok(_) => return Ok(()),
        Err(backup::Error::NotBackup) => "no backup",
        Err(_) => "encrypted or unreadable",
    };
    Err(CommandError::new(Exit::Refused, format!("{} is {old_file_kind} and is not replaced", path.display()))
        .hint("nothing was changed; name another file, or a directory, which gets a new file each time"))
}

/// Gives the file a second name if it has no cluster id or more than twice `new_keys`, and says so.
pub(super) fn keep_if_valuable(ui: &Ui, path: &Path, new_keys: u64) -> Result<(), CommandError> {
    // A missing file needs no copy, and `check_replaceable` has already refused an unreadable one.
    let Some(Ok(mut reader)) = open(path)? else { return Ok(()) };
    let (label, reason) = if BackupSeries::of(&reader.head).id.is_none() {
        ("without-id", "it has no cluster id, so it may be the backup of an earlier cluster")
    } else if has_more_keys_than(&mut reader, new_keys.saturating_mul(2)) {
        ("before-drop", "the new backup has fewer than half of its keys")
    } else {
        return Ok(());
    };

    let timestamp = reader.head.at.replace(|letter: char| !letter.is_ascii_alphanumeric(), "");
    let mut kept = path.as_os_str().to_owned();
    kept.push(format!(".{label}-{timestamp}"));
    let kept = PathBuf::from(kept);
    link_or_copy(path, &kept).map_err(|error| write_error(&kept, &error))?;
    ui.warn(format!("warning: the previous file is kept as {}: {reason}", kept.display()));
    Ok(())
}

fn has_more_keys_than(reader: &mut BackupReader<'_>, count: u64) -> bool {
    (0..=count).all(|_| matches!(reader.next_key(), Ok(Some(_))))
}

/// Durably gives a file the second name `to`, by a hard link or, where that fails, by a copy.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    // The name has the time of the backup, so an existing file is an interrupted attempt to keep the same one.
    if to.exists() {
        fs::remove_file(to)?;
    }
    if fs::hard_link(from, to).is_err() {
        fs::copy(from, to)?;
        File::open(to)?.sync_all()?;
    }
    File::open(parent_directory(to))?.sync_all()
}
