//! A backup file while it is written: it has the suffix `.part` until it is complete and durable.
//!
//! The writer holds a lock on it, so an unlocked part is a leftover. A part survives a failure only if `--resume` can
//! continue it, and the next backup into the directory removes it. Values may be secret, so only the owner can read it.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use formats::backup::{BackupHeader, BackupReader, BackupVerifier};
use formats::name::{self, BackupSeries, ParsedBackupName};
use formats::retention;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::platform;

pub(crate) const PART_SUFFIX: &str = ".part";
/// The age after which the leftover of any cluster or prefix is removed, in microseconds: a day.
pub(crate) const STALE_MICROS: u64 = 24 * 60 * 60 * 1_000_000;

pub(crate) struct PartFile {
    file: File,
    /// The final path, without the `.part` suffix.
    pub(crate) path: PathBuf,
    /// Whether the file is kept when this value is dropped.
    pub(crate) keep_on_drop: bool,
}

fn part_path(path: &Path) -> PathBuf {
    let mut part = path.as_os_str().to_owned();
    part.push(PART_SUFFIX);
    part.into()
}

pub(crate) fn parent_directory(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub(crate) fn write_error(path: &Path, error: &io::Error) -> CommandError {
    CommandError::failed(format!("cannot write {}", path.display())).because(error)
}

/// Creates a directory and its missing parents, durably.
fn create_directory(directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        directory.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty() && !ancestor.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    missing.into_iter().try_for_each(|created| File::open(parent_directory(created))?.sync_all())
}

impl PartFile {
    /// Creates an empty `.part` file for `path`.
    pub(crate) fn create(path: &Path) -> Result<Self, CommandError> {
        create_directory(parent_directory(path)).map_err(|error| write_error(path, &error))?;
        let file = Self::lock(path, OpenOptions::new().create(true).truncate(false))?;
        file.set_len(0).map_err(|error| write_error(path, &error))?;
        Ok(Self { file, path: path.to_owned(), keep_on_drop: false })
    }

    /// Opens the part that an earlier attempt left, and cuts it off after its last valid checksum.
    pub(crate) fn resume(path: &Path, head: &BackupHeader) -> Result<(Self, BackupVerifier), CommandError> {
        if !part_path(path).exists() {
            return Err(nothing_to_resume(&part_path(path)));
        }

        let mut file = Self::lock(path, &mut OpenOptions::new())?;
        let verifier = verify_part(&file, path, head)?;
        let truncated = file.set_len(verifier.verified.offset).and_then(|()| file.seek(SeekFrom::End(0)));
        truncated.map_err(|error| write_error(path, &error))?;
        Ok((Self { file, path: path.to_owned(), keep_on_drop: true }, verifier))
    }

    /// Opens and locks the part of `path`. `options` says whether to create it.
    fn lock(path: &Path, options: &mut OpenOptions) -> Result<File, CommandError> {
        let part = part_path(path);
        let failed = |error: io::Error| write_error(path, &error);
        options.read(true).write(true).mode(0o600);
        loop {
            let file = options.open(&part).map_err(failed)?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let message = format!("another backup is writing {}", part.display());
                    return Err(CommandError::new(Exit::Refused, message));
                }
                Err(TryLockError::Error(error)) => return Err(failed(error)),
            }
            // The previous lock holder may have renamed or removed the file between the open and the lock.
            let locked_inode = file.metadata().map_err(failed)?.ino();
            if fs::metadata(&part).is_ok_and(|current| current.ino() == locked_inode) {
                return Ok(file);
            }
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        let written = self.file.write_all(bytes);
        written.map_err(|error| self.abandon(&error))?;
        // The final sync then has little left to wait for.
        platform::start_writeback(&self.file);
        Ok(())
    }

    /// Syncs the file and renames it to its final path.
    pub(crate) fn finish(&mut self) -> Result<(), CommandError> {
        self.finish_as(&self.path.clone())
    }

    /// Like [`PartFile::finish`], but with another name in the same directory.
    pub(crate) fn finish_as(&mut self, path: &Path) -> Result<(), CommandError> {
        let renamed = self.file.sync_all().and_then(|()| fs::rename(part_path(&self.path), path));
        renamed.map_err(|error| self.abandon(&error))?;
        self.keep_on_drop = true;
        let synced = File::open(parent_directory(&self.path)).and_then(|directory| directory.sync_all());
        synced.map_err(|error| write_error(&self.path, &error))
    }

    /// Marks the file for deletion after a write error, because the usual cause is a full disk.
    fn abandon(&mut self, error: &io::Error) -> CommandError {
        self.keep_on_drop = false;
        write_error(&self.path, error).hint("the incomplete file was removed; earlier backups are unchanged")
    }
}

/// Reads the part of `path` to its last valid checksum. Fails unless the backup with the header `head` can continue it.
fn verify_part(file: &File, path: &Path, head: &BackupHeader) -> Result<BackupVerifier, CommandError> {
    let reader = BackupReader::plain(Box::new(file)).ok();
    let Some(mut reader) = reader.filter(|reader| can_continue(&reader.head, head)) else {
        let reason =
            "it is from another or an unknown cluster, has another prefix or consistency, or is not a plain backup";
        let message = format!("cannot resume {}: {reason}", part_path(path).display());
        return Err(CommandError::new(Exit::Refused, message).hint("to start a new backup, omit --resume"));
    };

    // Reading all keys makes the verifier find the last valid checksum. The read error that ends the loop is
    // expected, because the file was cut off.
    while let Ok(Some(_)) = reader.next_key() {}
    Ok(reader.checker)
}

impl Drop for PartFile {
    fn drop(&mut self) {
        if !self.keep_on_drop {
            // If this fails, the next backup removes it.
            drop(fs::remove_file(part_path(&self.path)));
        }
    }
}

pub(crate) fn nothing_to_resume(place: &Path) -> CommandError {
    CommandError::usage(format!("there is no interrupted backup at {}", place.display()))
        .hint("to start a new backup, omit --resume")
}

/// Lists the `.part` files with generated backup names, oldest first. Returns each one's path without the suffix, and
/// its parsed name. An unreadable directory counts as empty.
fn list_part_files(directory: &Path) -> Vec<(PathBuf, ParsedBackupName)> {
    let names =
        fs::read_dir(directory).into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let parse_part = |part: String| {
        let name = part.strip_suffix(PART_SUFFIX)?;
        Some((directory.join(name), name::parse(name)?))
    };
    let mut parts: Vec<_> = names.filter_map(parse_part).collect();
    parts.sort_by_key(|(_, parsed_name)| parsed_name.micros);
    parts
}

/// Whether two headers have the same cluster, prefix and consistency, so that one backup can continue the other.
fn can_continue(old: &BackupHeader, new: &BackupHeader) -> bool {
    BackupSeries::of(old).is_certainly_same(&BackupSeries::of(new)) && old.without_quorum == new.without_quorum
}

/// The name of the newest part in a directory that `head` could continue.
pub(crate) fn find_resumable(directory: &Path, head: &BackupHeader) -> Option<PathBuf> {
    let fits = |path: &PathBuf| {
        let reader = File::open(part_path(path)).ok().and_then(|file| BackupReader::plain(Box::new(file)).ok());
        reader.is_some_and(|reader| BackupSeries::of(&reader.head).is_same(&BackupSeries::of(head)))
    };
    list_part_files(directory).into_iter().map(|(path, _)| path).rfind(fits)
}

/// Removes the unlocked parts that are stale or belong to the new backup's series. Returns their paths.
pub(crate) fn remove_leftovers(directory: &Path, head: &BackupHeader) -> Vec<PathBuf> {
    let new_series = BackupSeries::of(head);
    // The new backup has just begun, so its header has the current time.
    let now_seconds = Duration::from_micros(head.micros()).as_secs();
    let is_obsolete = |parsed_name: &ParsedBackupName| {
        let is_superseded =
            parsed_name.series.as_ref().is_some_and(|series| retention::supersedes_series(&new_series, series));
        let is_stale = parsed_name.micros.saturating_add(STALE_MICROS) < head.micros();
        is_superseded || is_stale
    };

    let mut removed = Vec::new();
    for (path, parsed_name) in list_part_files(directory) {
        let part = part_path(&path);
        if is_obsolete(&parsed_name) && remove_if_unused(&part, now_seconds) {
            removed.push(part);
        }
    }
    removed
}

/// Removes a part unless a backup is writing it. Returns whether it was removed.
fn remove_if_unused(part: &Path, now_seconds: u64) -> bool {
    let Ok(file) = OpenOptions::new().write(true).open(part) else { return false };
    // An empty part of the last minute may be that of a backup which is about to lock it.
    let is_new =
        file.metadata().is_ok_and(|found| found.len() == 0 && found.mtime().unsigned_abs().abs_diff(now_seconds) < 60);
    !is_new && file.try_lock().is_ok() && fs::remove_file(part).is_ok()
}
