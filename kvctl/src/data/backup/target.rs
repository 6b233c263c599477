//! Opens the destination of a backup: a stream, a named file, or a new file in a directory or a bucket.
//!
//! A new file's name has the time in microseconds, and never takes the place of another file. A named file is replaced
//! only if it holds an earlier backup of the same cluster and prefix, and only once the new one is complete.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use formats::backup::{BackupHeader, BackupVerifier};
use formats::name::{self, BackupContents};

use super::store::{BackupLocation, BackupStore};
use super::{counts, replace};
use crate::cluster::dispatch::{BackupBucket, BucketUpload};
use crate::data::bulk::part_file::{self, PartFile, write_error};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// The backup that a destination is opened for.
pub(super) struct DestinationRequest<'a> {
    pub(super) head: &'a BackupHeader,
    /// The name that the backup gets in a directory or a bucket.
    pub(super) name: &'a str,
    pub(super) resume: bool,
    /// Whether the destination must be a directory or a bucket.
    pub(super) needs_store: bool,
}

pub(super) struct BackupDestination {
    pub(super) sink: BackupSink,
    /// The path or URL of the backup; none for a stream.
    pub(super) location: Option<String>,
    /// The directory or bucket, if kvctl chose the name, and that name.
    pub(super) store: Option<(BackupStore, String)>,
    /// The verified progress of the interrupted backup that is being resumed.
    pub(super) resumed: Option<BackupVerifier>,
}

pub(super) enum BackupSink {
    Stdout,
    /// A pipe or a device.
    Device(File, PathBuf),
    File(PartFile),
    Object(Box<BucketUpload>),
}

/// Whether a path means a directory, which need not exist yet.
pub(super) fn is_directory(path: &Path, needs_store: bool) -> bool {
    let is_file_name = path.to_str().is_some_and(name::has_backup_extension);
    path.is_dir() || path.as_os_str().as_bytes().ends_with(b"/") || (needs_store && !path.exists() && !is_file_name)
}

pub(super) fn store_required_error() -> CommandError {
    CommandError::usage("--keep and --schedule need a directory or s3://BUCKET/PREFIX as the target")
}

impl BackupDestination {
    /// Opens the destination `to`, unless it cannot support `--keep` or `--resume`.
    pub(super) async fn open(
        session: &Session,
        to: &Path,
        request: &DestinationRequest<'_>,
    ) -> Result<Self, CommandError> {
        let not_resumable = || CommandError::usage("only a backup to a file or a directory can be resumed");
        let with_sink = |sink| Self { sink, location: None, store: None, resumed: None };

        match BackupLocation::parse(to)? {
            BackupLocation::Path(path) if is_directory(path, request.needs_store) => {
                open_in_directory(session, path, request)
            }
            BackupLocation::S3 { .. } if request.resume => Err(not_resumable()),
            BackupLocation::S3 { bucket, key } if !name::has_backup_extension(key) => {
                open_in_bucket(session, bucket, key, request).await
            }
            // The remaining targets hold a single backup, but `--keep` needs a directory or an S3 prefix.
            _ if request.needs_store => Err(store_required_error()),
            BackupLocation::S3 { bucket, key } => {
                let upload = BackupBucket::connect(session, bucket).await?.upload(key.to_owned());
                Ok(Self { location: Some(to.display().to_string()), ..with_sink(BackupSink::Object(Box::new(upload))) })
            }
            BackupLocation::Path(path) if path.is_file() || !path.exists() => {
                // Follow a symbolic link, so that the file is replaced and not the link.
                let link_target = if path.is_symlink() { fs::canonicalize(path).ok() } else { None };
                replace::check_replaceable(path, request.head)?;
                Self::file(link_target.as_deref().unwrap_or(path), request)
            }
            // The remaining targets are streams and devices, which cannot be read back.
            _ if request.resume => Err(not_resumable()),
            BackupLocation::Stream => Ok(with_sink(BackupSink::Stdout)),
            BackupLocation::Path(path) => {
                let device = OpenOptions::new().write(true).open(path).map_err(|error| write_error(path, &error))?;
                Ok(with_sink(BackupSink::Device(device, path.to_owned())))
            }
        }
    }

    /// Makes the backup durable and visible. A name that kvctl chose gets the key count.
    pub(super) async fn finish(&mut self, session: &Session, contents: BackupContents) -> Result<(), CommandError> {
        // `store` is set if kvctl chose the file's name, and is `None` if the user did.
        match (&mut self.sink, &mut self.store) {
            (BackupSink::Stdout | BackupSink::Device(..), _) => {}
            (BackupSink::File(part), None) => {
                replace::keep_if_valuable(&session.ui, &part.path, contents.keys)?;
                part.finish()?;
            }
            (BackupSink::File(part), Some((_, file))) => {
                *file = contents.add_to(file);
                let path = part.path.with_file_name(file);
                finish_unless_exists(part, &path)?;
            }
            (BackupSink::Object(upload), None) => upload.finish().await?,
            (BackupSink::Object(upload), Some((store, file))) => {
                finish_upload_with_count(session, upload, store, file, contents).await?;
            }
        }

        if let Some((store, file)) = &self.store {
            self.location = Some(store.display_path(file));
        }
        Ok(())
    }

    fn file(path: &Path, request: &DestinationRequest<'_>) -> Result<Self, CommandError> {
        let (part, resumed) = match request.resume {
            true => PartFile::resume(path, request.head).map(|(part, checker)| (part, Some(checker)))?,
            false => (PartFile::create(path)?, None),
        };
        Ok(Self { sink: BackupSink::File(part), location: Some(path.display().to_string()), store: None, resumed })
    }
}

/// Continues an unfinished backup for `--resume`. Otherwise removes what failed backups left, and starts a new file.
fn open_in_directory(
    session: &Session,
    directory: &Path,
    request: &DestinationRequest<'_>,
) -> Result<BackupDestination, CommandError> {
    let path = if request.resume {
        part_file::find_resumable(directory, request.head).ok_or_else(|| part_file::nothing_to_resume(directory))?
    } else {
        for leftover in part_file::remove_leftovers(directory, request.head) {
            session.ui.note(format!("removed {}, which a failed backup left behind", leftover.display()));
        }
        directory.join(request.name)
    };
    let target = BackupDestination::file(&path, request)?;
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(BackupDestination { store: Some((BackupStore::Directory(directory.to_owned()), file)), ..target })
}

/// Renames a complete part to `path`, or discards it if that name is taken.
fn finish_unless_exists(part: &mut PartFile, path: &Path) -> Result<(), CommandError> {
    // No other backup can create this name between the check and the rename, because it would need the lock
    // that we hold on the `.part` file.
    if path.symlink_metadata().is_ok() {
        part.keep_on_drop = false;
        let error = CommandError::new(Exit::Refused, format!("{} exists and is not replaced", path.display()));
        return Err(error.hint("check this machine's clock, and try again"));
    }
    part.finish_as(path)
}

/// Completes an upload, and records its key count in the name `file` or else in a marker object.
async fn finish_upload_with_count(
    session: &Session,
    upload: &mut BucketUpload,
    store: &BackupStore,
    file: &mut String,
    contents: BackupContents,
) -> Result<(), CommandError> {
    let name_with_count = contents.add_to(file);
    // An upload that has sent a part can no longer be renamed. Its count goes into a marker object.
    let is_renamed = match store {
        BackupStore::Bucket { prefix, .. } => upload.rename(&format!("{prefix}{name_with_count}")),
        BackupStore::Directory(_) => false,
    };
    upload.finish().await?;
    if is_renamed {
        *file = name_with_count;
    } else if let Err(error) = counts::write_marker(store, file, contents).await {
        session.ui.warn(format!("warning: the key count was not recorded: {}", error.message()));
    }
    Ok(())
}

/// Starts an upload into a directory of a bucket, after aborting the uploads that were abandoned there.
async fn open_in_bucket(
    session: &Session,
    bucket_name: &str,
    directory: &str,
    request: &DestinationRequest<'_>,
) -> Result<BackupDestination, CommandError> {
    let bucket = BackupBucket::connect(session, bucket_name).await?;
    let prefix = BackupStore::prefix_of(directory);

    // An upload has no lock, so only its age shows that it was abandoned.
    let is_stale = |key: &str| {
        let file_name = key.strip_prefix(prefix.as_str()).filter(|rest| !rest.contains('/'));
        let Some(parsed_name) = file_name.and_then(name::parse) else { return false };
        parsed_name.micros.saturating_add(part_file::STALE_MICROS) < request.head.micros()
    };
    match bucket.abort_uploads(&prefix, &is_stale).await {
        Ok(keys) if keys.is_empty() => {}
        Ok(keys) => session.ui.note(format!("aborted {} uploads that failed backups left behind", keys.len())),
        // A backup needs only the permission to write. If that is missing too, the upload says so.
        Err(error) => session.ui.note(format!("note: {}", error.message())),
    }

    let sink = BackupSink::Object(Box::new(bucket.upload(format!("{prefix}{}", request.name))));
    let store = BackupStore::Bucket { bucket, name: bucket_name.to_owned(), prefix };
    Ok(BackupDestination {
        sink,
        location: Some(store.display_path(request.name)),
        store: Some((store, request.name.to_owned())),
        resumed: None,
    })
}

impl BackupSink {
    pub(super) async fn write(&mut self, session: &Session, bytes: &[u8]) -> Result<(), CommandError> {
        match self {
            Self::Stdout => {
                session.ui.bytes(bytes)?;
                // Other commands ignore a closed pipe, but here it leaves the backup incomplete.
                if session.ui.is_output_closed() {
                    return Err(CommandError::failed("cannot write the backup: the output pipe was closed"));
                }
                Ok(())
            }
            Self::Device(device, path) => device.write_all(bytes).map_err(|error| write_error(path, &error)),
            Self::File(part) => part.write(bytes),
            Self::Object(upload) => upload.write(bytes).await,
        }
    }

    /// Cleans up after a failure, and adds a hint about any remaining partial data to the error.
    pub(super) async fn abandon(self, error: CommandError) -> CommandError {
        match self {
            Self::File(part) if part.keep_on_drop => {
                error.hint("to continue this backup, repeat the command with --resume")
            }
            Self::Object(upload) => match upload.abort().await {
                Ok(()) => error,
                Err(abort_error) => error.hint(format!("the parts that were sent remain: {}", abort_error.message())),
            },
            _ => error,
        }
    }
}
