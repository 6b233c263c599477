//! The places that hold backups: a directory, or a prefix in an S3 bucket.
//!
//! [`BackupLocation`] parses what the user typed. [`BackupStore`] lists, opens and deletes backups in the same way for
//! both. Subdirectories and files that are no backups are ignored.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use formats::backup::{self, BackupHeader, BackupReader};
use formats::envelope::{Identities, UnpackError};
use formats::name::{self, BackupEntry, BackupSeries, ParsedBackupName};

use crate::cluster::dispatch::BackupBucket;
use crate::data::bulk::{self, part_file};
use crate::error::CommandError;
use crate::session::Session;

/// Enough bytes of an object to decode its first line: an age header, an age chunk and a zstd block.
pub(super) const HEAD_BYTES: u64 = 512 * 1024;
/// URL schemes that are recognised even without their two slashes.
const SCHEMES: [&str; 7] = ["s3", "s3a", "gs", "file", "http", "https", "arn"];
const MICROS_PER_SECOND: u64 = 1_000_000;
const BYTES_PER_MIB: usize = 1024 * 1024;

/// A target or source as the user named it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BackupLocation<'a> {
    /// Standard input or output, given as `-`.
    Stream,
    Path(&'a Path),
    S3 {
        bucket: &'a str,
        key: &'a str,
    },
}

impl<'a> BackupLocation<'a> {
    /// Parses `-`, an S3 URL or a local path. Text that is not UTF-8 is always a path.
    pub(super) fn parse(named: &'a Path) -> Result<Self, CommandError> {
        let text = named.to_str().unwrap_or_default();
        match split_scheme(text) {
            None if text == "-" => Ok(Self::Stream),
            None => check_path(text).map(|()| Self::Path(named)),
            Some(("s3" | "S3", rest)) => {
                let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
                if bucket.is_empty() {
                    return Err(CommandError::usage(format!("{text} names no bucket")).hint("write s3://BUCKET/PREFIX"));
                }
                Ok(Self::S3 { bucket, key })
            }
            Some((scheme, _)) => Err(CommandError::usage(format!("{scheme}:// is not supported"))
                .hint("name a file, a directory or s3://BUCKET/PREFIX, or use - and a pipe")),
        }
    }
}

/// Splits `SCHEME://REST`. Returns `None` for any other text, such as a path that merely contains `://`.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    text.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

/// Refuses a relative path that looks like a URL, a remote path or an unexpanded home directory.
fn check_path(text: &str) -> Result<(), CommandError> {
    let first_component = text.split('/').next().unwrap_or_default().to_ascii_lowercase();
    let before_colon = first_component.split_once(':').map(|(before, _)| before);
    let is_mistyped_url = text.starts_with("s3//") || before_colon.is_some_and(|scheme| SCHEMES.contains(&scheme));
    // `user@host:path` is remote, but `kv@2030-01-31T02:30.jsonl` is an ordinary file name.
    let has_user_and_host = before_colon.is_some_and(|login| login.contains('@')) && !has_time_of_day(&first_component);

    let (problem, fix) = if is_mistyped_url {
        ("is not a valid S3 URL", "write s3://BUCKET/PREFIX")
    } else if first_component.ends_with(':') || has_user_and_host {
        ("looks like a path on another host", "use - and a pipe through ssh")
    } else if first_component == "~" {
        ("starts with a ~ that the shell did not expand", "write $HOME instead")
    } else {
        return Ok(());
    };
    Err(CommandError::usage(format!("{text} {problem}")).hint(format!("{fix}; for a local path, write ./{text}")))
}

/// Whether the first colon is between two digits, as in `kv@2030-01-31T02:30.jsonl`, and follows no IP address.
fn has_time_of_day(name: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let Some((before, after)) = name.split_once(':') else { return false };
    before.ends_with(is_digit) && after.starts_with(is_digit) && before.matches('.').count() < 3
}

pub(super) enum BackupStore {
    Directory(PathBuf),
    /// A location in an S3 bucket. `prefix` is empty or ends with a slash.
    Bucket {
        bucket: BackupBucket,
        name: String,
        prefix: String,
    },
}

/// A file that seems to be a backup, but whose cluster and prefix cannot be read.
pub(super) struct UnreadableBackup {
    pub(super) name: String,
    /// The time in the file name, or else the modification time.
    pub(super) micros: u64,
    pub(super) error: backup::Error,
}

struct StoredFile {
    name: String,
    /// The time of the last write, in seconds since 1970.
    modified: u64,
    bytes: u64,
}

#[derive(Default)]
pub(super) struct BackupCatalog {
    pub(super) entries: Vec<BackupEntry>,
    pub(super) unreadable: Vec<UnreadableBackup>,
}

impl BackupStore {
    /// Converts an S3 key into a directory prefix, which is empty or ends with a slash.
    pub(super) fn prefix_of(key: &str) -> String {
        if key.is_empty() || key.ends_with('/') { key.to_owned() } else { format!("{key}/") }
    }

    /// The path or URL of a file, safe to print.
    pub(super) fn display_path(&self, file: &str) -> String {
        let file: String =
            file.chars().map(|letter| if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter }).collect();
        match self {
            Self::Directory(path) => path.join(file).display().to_string(),
            Self::Bucket { name, prefix, .. } => format!("s3://{name}/{prefix}{file}"),
        }
    }

    /// Lists the files that may be backups.
    async fn files(&self) -> Result<Vec<StoredFile>, CommandError> {
        match self {
            // With an empty file name, the error names the directory itself.
            Self::Directory(path) => list_files(path).map_err(|error| self.read_error("", &error)),
            Self::Bucket { bucket, prefix, .. } => {
                let mut files = Vec::new();
                for (key, modified, bytes) in bucket.list(prefix).await? {
                    // Filter by name, because reading an object costs requests and a bucket may hold many others.
                    if let Some(name) = key.strip_prefix(prefix.as_str())
                        && name.contains(".jsonl")
                    {
                        files.push(StoredFile { name: name.to_owned(), modified, bytes });
                    }
                }
                Ok(files)
            }
        }
    }

    /// The complete backups among the files that `include` accepts. A file is opened only if its name does not say
    /// what it holds.
    pub(super) async fn catalog(
        &self,
        identities: &Identities,
        include: impl Fn(&str) -> bool,
    ) -> Result<BackupCatalog, CommandError> {
        let mut catalog = BackupCatalog::default();
        for StoredFile { name, modified, bytes } in self.files().await? {
            if name.ends_with(part_file::PART_SUFFIX) || !include(&name) {
                continue;
            }

            let parsed_name = name::parse(&name);
            // The listed time is in whole seconds, so it is rounded up to be no earlier than the write.
            let modified_micros = modified.saturating_add(1).saturating_mul(MICROS_PER_SECOND);
            if let Some(ParsedBackupName { micros, series: Some(series), contents }) = parsed_name {
                catalog.entries.push(BackupEntry { name, micros, series, contents, bytes, modified_micros });
                continue;
            }

            match self.head(&name, identities).await? {
                // An undo file has the format of a backup, but holds only the values that one command replaced.
                Ok(head) if head.undo => {}
                Ok(head) => {
                    let micros = head.micros();
                    let series = BackupSeries::of(&head);
                    catalog.entries.push(BackupEntry { name, micros, series, contents: None, bytes, modified_micros });
                }
                Err(error) if resembles_backup(&name, &error) => {
                    let micros = parsed_name.map_or(modified_micros, |parsed_name| parsed_name.micros);
                    catalog.unreadable.push(UnreadableBackup { name, micros, error });
                }
                Err(_unrelated_file) => {}
            }
        }
        Ok(catalog)
    }

    /// The header of a file, or why it has none.
    pub(super) async fn head(
        &self,
        file: &str,
        identities: &Identities,
    ) -> Result<Result<BackupHeader, backup::Error>, CommandError> {
        Ok(self.peek(file, identities).await?.map(|reader| reader.head))
    }

    /// A reader for at least the first [`HEAD_BYTES`] of a file.
    ///
    /// The outer error is a failed request to the bucket. The inner one means that this file is no readable backup.
    pub(super) async fn peek(
        &self,
        file: &str,
        identities: &Identities,
    ) -> Result<Result<BackupReader<'static>, backup::Error>, CommandError> {
        let source: io::Result<Box<dyn Read>> = match self {
            Self::Directory(path) => File::open(path.join(file)).map(|file| Box::new(file) as _),
            Self::Bucket { bucket, prefix, .. } => {
                let mut start = Vec::new();
                bucket.download(&format!("{prefix}{file}"), HEAD_BYTES, &mut start).await?;
                Ok(Box::new(io::Cursor::new(start)))
            }
        };
        Ok(source.map_err(Into::into).and_then(|source| BackupReader::open(source, identities)))
    }

    /// Opens a file so that it can be read several times.
    pub(super) async fn open(&self, session: &Session, file: &str) -> Result<File, CommandError> {
        match self {
            Self::Directory(path) => bulk::open_seekable(session, &path.join(file)),
            Self::Bucket { bucket, prefix, .. } => download(session, bucket, &format!("{prefix}{file}"))
                .await?
                .ok_or_else(|| self.read_error(file, &io::ErrorKind::NotFound.into())),
        }
    }

    pub(super) async fn delete(&self, file: &str) -> Result<(), CommandError> {
        match self {
            Self::Directory(path) => match fs::remove_file(path.join(file)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(CommandError::failed(format!("cannot delete {}", self.display_path(file))).because(&error))
                }
                _ => Ok(()),
            },
            Self::Bucket { bucket, prefix, .. } => bucket.delete(&format!("{prefix}{file}")).await,
        }
    }

    fn read_error(&self, file: &str, error: &io::Error) -> CommandError {
        CommandError::failed(format!("cannot read {}", self.display_path(file))).because(error)
    }
}

/// Lists the regular files of a directory, except those with unreadable metadata or a name that is not UTF-8.
fn list_files(directory: &Path) -> io::Result<Vec<StoredFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Ok(metadata) = fs::metadata(entry.path())
            && metadata.is_file()
            && let Ok(name) = entry.file_name().into_string()
        {
            files.push(StoredFile {
                name,
                modified: u64::try_from(metadata.mtime()).unwrap_or(0),
                bytes: metadata.len(),
            });
        }
    }
    Ok(files)
}

/// Whether the name or the encryption of an unreadable file suggests that it is a backup.
fn resembles_backup(file: &str, error: &backup::Error) -> bool {
    match error {
        backup::Error::NotBackup => name::parse(file).is_some(),
        backup::Error::Open(UnpackError::Encrypted | UnpackError::WrongKey) => true,
        _ => file.contains(".jsonl"),
    }
}

/// Copies an object to a temporary file, still compressed and encrypted; none if there is no such key.
pub(super) async fn download(
    session: &Session,
    bucket: &BackupBucket,
    key: &str,
) -> Result<Option<File>, CommandError> {
    let mut file = bulk::temp_file(session)?;
    let task = session.ui.progress().task("download");
    let mut counted = ProgressWriter {
        file: &mut file,
        bytes: 0,
        report: |bytes: usize| task.waiting(&format!("{} MiB", bytes / BYTES_PER_MIB)),
    };
    let no_size_limit = u64::MAX;
    let exists = bucket.download(key, no_size_limit, &mut counted).await?;
    if !exists {
        return Ok(None);
    }
    file.rewind().map_err(|error| CommandError::failed("cannot read the download").because(&error))?;
    Ok(Some(file))
}

/// Reports the progress of a download.
struct ProgressWriter<'a, F> {
    file: &'a mut File,
    bytes: usize,
    report: F,
}

impl<F: Fn(usize)> io::Write for ProgressWriter<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.bytes += count;
        (self.report)(self.bytes);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_parses_s3_urls_and_rejects_other_schemes() {
        let parse = |text| BackupLocation::parse(Path::new(text)).ok();
        assert_eq!(parse("s3://b"), Some(BackupLocation::S3 { bucket: "b", key: "" }));
        assert_eq!(parse("s3://b/a/c/"), Some(BackupLocation::S3 { bucket: "b", key: "a/c/" }));
        assert_eq!(parse("./gs://b"), Some(BackupLocation::Path(Path::new("./gs://b"))));
        assert_eq!(["s3://", "s3:///a", "gs://b/", "https://host/"].map(parse), [None, None, None, None]);
    }
}
