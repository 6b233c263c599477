//! The backup format: keys as JSON lines in byte order, between a header and a trailer, with checksums in between.
//!
//! ```text
//! {"backup":{"version":1,"cluster":"local","prefix":"","at":"2026-01-31T12:00:00.000000Z","id":"..."}}
//! {"key":"greeting","value":"aGVsbG8="}
//! {"so_far":{"keys":1,"at":"...","sha256":"..."}}
//! {"end":{"keys":1,"at":"...","sha256":"..."}}
//! ```
//! A checksum covers all text before its line, as UTF-8 with LF, so a backup that PowerShell redirected into a file
//! still verifies. One follows each page, so that an interrupted backup can resume after the last one. Fields that a
//! later release adds are skipped; one that changes the meaning raises the version.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Read};

use kvclient::LinePage;
use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_api::tokens::TokenRegistry;
use kvnode_api::types::{ListItem, times};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::envelope::{self, Identities, UnpackError};
use crate::input::{BoundedLines, CommonPrefix};

/// The first bytes of every backup.
pub(crate) const HEADER_PREFIX: &[u8] = b"{\"backup\":";
const VERSION: u32 = 1;
/// Maximum number of unknown field names that are recorded.
const MAX_UNKNOWN_FIELDS: usize = 10;

/// The first line of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    version: u32,
    /// The name of the kvctl context that was backed up.
    pub cluster: String,
    /// The prefix of all keys in the backup, percent-encoded.
    pub prefix: String,
    /// Start time of the backup, in RFC 3339.
    pub at: String,
    /// The cluster's id, which distinguishes clusters of the same name. Release 0.2.0 wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Whether the backup was read from single replicas, and so may miss acknowledged writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_quorum: bool,
    /// Whether the backup is an undo file, which holds only the values that one command replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// The hashes of the tokens that the cluster keeps, and of the revoked ones. A backup of a prefix has none.
    #[serde(default, skip_serializing_if = "TokenRegistry::is_empty")]
    pub tokens: TokenRegistry,
}

impl BackupHeader {
    /// The header of a backup that starts at `micros`.
    #[must_use]
    pub fn new(cluster: &str, id: Option<String>, prefix: &[u8], micros: u64) -> Self {
        let cluster = cluster.to_owned();
        let prefix = key_text::encode(prefix);
        let (at, tokens) = (format_timestamp(micros), TokenRegistry::default());
        Self { version: VERSION, cluster, prefix, at, id, without_quorum: false, undo: false, tokens }
    }

    #[must_use]
    pub fn prefix_bytes(&self) -> Vec<u8> {
        decode_key(&self.prefix)
    }

    /// Returns the start time in microseconds since 1970, or 0 if the header has no valid time.
    #[must_use]
    pub fn micros(&self) -> u64 {
        times::parse_moment(&self.at).unwrap_or(0)
    }
}

/// The bytes of a percent-encoded key or prefix.
#[must_use]
pub fn decode_key(text: &str) -> Vec<u8> {
    key_text::decode(text.as_bytes()).map_or_else(|_| text.into(), std::borrow::Cow::into_owned)
}

fn format_timestamp(micros: u64) -> String {
    times::moment(micros).unwrap_or_default()
}

/// A backup line that holds a checksum and the number of keys so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumLine {
    /// The number of keys before this checksum line.
    pub keys: u64,
    /// When the line was written, in RFC 3339.
    pub at: String,
    /// SHA-256 of the text before the line, in hexadecimal.
    pub sha256: String,
}

/// A backup line that holds metadata instead of a key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MetadataLine {
    Backup(BackupHeader),
    SoFar(ChecksumLine),
    End(ChecksumLine),
}

/// Whether a line is a header or a checksum.
pub(crate) fn is_metadata_line(line: &[u8]) -> bool {
    [HEADER_PREFIX, b"{\"so_far\":", b"{\"end\":"].iter().any(|start| line.starts_with(start))
}

/// A position between two lines of a backup.
#[derive(Debug, Clone, Default)]
pub struct BackupPosition {
    /// Offset in bytes.
    pub offset: u64,
    /// Number of preceding lines.
    pub lines: u64,
    /// Number of preceding keys.
    pub keys: u64,
    /// The last key before this position, percent-encoded; empty if there is none.
    pub last: String,
    sum: Sha256,
}

impl BackupPosition {
    fn sha256(&self) -> String {
        hex::encode(self.sum.clone().finalize())
    }
}

/// Produces the text of a backup.
pub struct BackupWriter {
    point: BackupPosition,
}

impl BackupWriter {
    /// Starts a backup, and returns its first line.
    #[must_use]
    pub fn begin(head: BackupHeader) -> (Self, Vec<u8>) {
        let mut writer = Self { point: BackupPosition::default() };
        let text = writer.encode_metadata(&MetadataLine::Backup(head));
        (writer, text)
    }

    /// Continues a backup after a verified point.
    #[must_use]
    pub fn resume(point: BackupPosition) -> Self {
        Self { point }
    }

    /// Returns the number of keys written so far.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.point.keys
    }

    /// Returns the text of a page and its checksum line, or `None` if an item has no value.
    pub fn page(&mut self, items: Vec<ListItem>, micros: u64) -> Option<Vec<u8>> {
        self.page_of_lines(LinePage::of(items)?, micros).ok()
    }

    /// Returns the text of a page and its checksum line.
    ///
    /// # Errors
    /// The page has a line that is not a key with its value.
    pub fn page_of_lines(&mut self, mut page: LinePage, micros: u64) -> Result<Vec<u8>, kvclient::Error> {
        let checksum_line_bytes = 256;
        let mut text = Vec::with_capacity(page.text().len() + checksum_line_bytes);
        while page.take_line(|line, _| text.extend_from_slice(line))?.is_some() {
            self.point.keys += 1;
        }

        self.point.sum.update(&text);
        text.extend(self.encode_metadata(&MetadataLine::SoFar(self.checksum(micros))));
        Ok(text)
    }

    /// Returns the trailer, both as a value and as text.
    #[must_use]
    pub fn end(mut self, micros: u64) -> (ChecksumLine, Vec<u8>) {
        let sum = self.checksum(micros);
        (sum.clone(), self.encode_metadata(&MetadataLine::End(sum)))
    }

    fn checksum(&self, micros: u64) -> ChecksumLine {
        ChecksumLine { keys: self.point.keys, at: format_timestamp(micros), sha256: self.point.sha256() }
    }

    fn encode_metadata(&mut self, metadata: &MetadataLine) -> Vec<u8> {
        let mut line = serde_json::to_vec(metadata).expect("invariant: text and numbers serialize");
        line.push(b'\n');
        self.point.sum.update(&line);
        line
    }
}

/// Verifies a backup line by line.
#[derive(Debug, Default)]
pub struct BackupVerifier {
    /// The header, once it was read.
    pub head: Option<BackupHeader>,
    /// The trailer, once it was verified.
    pub end: Option<ChecksumLine>,
    /// The position after the last checksum that matched.
    pub verified: BackupPosition,
    /// Fields that this release does not know.
    pub skipped: BTreeSet<String>,
    pub(crate) position: BackupPosition,
}

impl BackupVerifier {
    /// Checks a line, given with its line ending, and returns its entry if it has one.
    pub(crate) fn check_line(&mut self, raw: &[u8]) -> Result<Option<Line>, String> {
        let line = text_file::line_content(raw);
        if self.head.is_none() && !line.starts_with(HEADER_PREFIX) {
            return Err("this is not a backup".to_owned());
        }
        if self.end.is_some() {
            return if line.is_empty() { Ok(None) } else { Err("there is data after the last line".to_owned()) };
        }
        if !raw.ends_with(b"\n") {
            return Err("it is truncated here".to_owned());
        }

        if !is_metadata_line(line) {
            let entry = self.read_entry(line)?;
            self.advance(raw, line);
            return Ok(Some(entry));
        }

        self.check_metadata(line)?;
        self.advance(raw, line);
        self.verified = self.position.clone();
        Ok(None)
    }

    /// Parses and counts an entry, and notes the names of its unknown fields.
    fn read_entry(&mut self, line: &[u8]) -> Result<Line, String> {
        let (entry, unknown_fields) = Line::read(line).map_err(|error| error.to_string())?;
        let room = MAX_UNKNOWN_FIELDS.saturating_sub(self.skipped.len());
        self.skipped.extend(unknown_fields.into_iter().take(room));
        self.position.keys += 1;
        self.position.last.clone_from(&entry.key);
        Ok(entry)
    }

    /// Checks a header or checksum line against the lines before it, and stores the header and the trailer.
    fn check_metadata(&mut self, line: &[u8]) -> Result<(), String> {
        match serde_json::from_slice::<MetadataLine>(line).map_err(|_| "this header or checksum is corrupt")? {
            MetadataLine::Backup(_) if self.head.is_some() => return Err("another backup begins here".to_owned()),
            MetadataLine::Backup(head) if head.version == VERSION => self.head = Some(head),
            MetadataLine::Backup(BackupHeader { version, .. }) => {
                return Err(format!("it has format {version}, and this kvctl reads {VERSION}; use a newer kvctl"));
            }
            MetadataLine::SoFar(sum) | MetadataLine::End(sum)
                if sum.keys != self.position.keys || sum.sha256 != self.position.sha256() =>
            {
                return Err("the preceding lines are corrupt: the checksum does not match".to_owned());
            }
            MetadataLine::SoFar(_) => {}
            MetadataLine::End(sum) => self.end = Some(sum),
        }
        Ok(())
    }

    fn advance(&mut self, raw: &[u8], line: &[u8]) {
        self.position.sum.update(line);
        self.position.sum.update(b"\n");
        self.position.offset += raw.len() as u64;
        self.position.lines += 1;
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be read, decompressed or decrypted.
    #[error(transparent)]
    Open(#[from] UnpackError),
    /// The source does not start with a backup header.
    #[error("this is not a backup")]
    NotBackup,
    /// The backup is corrupt or truncated.
    #[error("{0}")]
    Damaged(String),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        if error.raw_os_error().is_some() { Self::Open(error.into()) } else { Self::Damaged(error.to_string()) }
    }
}

/// Reads the keys of a backup, and verifies them on the way.
pub struct BackupReader<'a> {
    lines: BoundedLines<BufReader<Box<dyn Read + 'a>>>,
    pub head: BackupHeader,
    /// The verification state.
    pub checker: BackupVerifier,
}

impl<'a> BackupReader<'a> {
    /// Unpacks a source and reads its header.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn open(source: Box<dyn Read + 'a>, identities: &Identities) -> Result<Self, Error> {
        let text = envelope::unpack(source, identities).map_err(|error| match error {
            UnpackError::Read(error) => error.into(),
            other => Error::Open(other),
        })?;
        Self::plain(text)
    }

    /// Reads the header of a source that is neither compressed nor encrypted, so that offsets are those of the source.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn plain(source: Box<dyn Read + 'a>) -> Result<Self, Error> {
        let (start, source) = crate::input::peek(source, HEADER_PREFIX.len() as u64)?;
        if start != HEADER_PREFIX {
            return Err(Error::NotBackup);
        }
        let mut lines = BoundedLines::new(BufReader::new(source));
        let mut checker = BackupVerifier::default();
        if let Some((_, line)) = lines.next()? {
            checker.check_line(line).map_err(|why| Error::Damaged(format!("line 1: {why}")))?;
        }
        Ok(Self { lines, head: checker.head.clone().ok_or(Error::NotBackup)?, checker })
    }

    /// Returns the next entry, or `None` after a valid trailer. An entry is verified only by the following checksum.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn next_key(&mut self) -> Result<Option<Line>, Error> {
        while let Some((number, line)) = self.lines.next()? {
            let entry = self.checker.check_line(line).map_err(|why| Error::Damaged(format!("line {number}: {why}")))?;
            if entry.is_some() {
                return Ok(entry);
            }
        }
        match self.checker.end {
            Some(_) => Ok(None),
            None => Err(Error::Damaged(format!("it is truncated after {} keys", self.checker.position.keys))),
        }
    }

    /// Returns the decoded key and the entry of the next key with this prefix.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn next_with(&mut self, prefix: &[u8]) -> Result<Option<(Vec<u8>, Line)>, Error> {
        while let Some(line) = self.next_key()? {
            let key = decode_key(&line.key);
            if key.starts_with(prefix) {
                return Ok(Some((key, line)));
            }
        }
        Ok(None)
    }
}

/// A count of keys, and their longest common prefix.
#[derive(Debug, Default)]
pub struct KeySummary {
    /// The number of keys.
    pub keys: u64,
    common: CommonPrefix,
}

impl KeySummary {
    /// Counts a key.
    pub fn add(&mut self, key: &[u8]) {
        self.keys += 1;
        self.common.add(key);
    }

    /// Returns the longest common prefix of the counted keys, or `None` if there are none.
    #[must_use]
    pub fn common_prefix(&self) -> Option<&[u8]> {
        self.common.0.as_deref()
    }
}

/// Verifies a whole backup in memory, compressed or not, and returns its first and last line. Fuzzers call this.
///
/// # Errors
/// See [`Error`].
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn verify(bytes: &[u8]) -> Result<(BackupHeader, ChecksumLine), Error> {
    let mut reader = BackupReader::open(Box::new(bytes), &Identities::default())?;
    while reader.next_key()?.is_some() {}
    Ok((reader.head, reader.checker.end.ok_or(Error::NotBackup)?))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn items(keys: &[&str]) -> Vec<ListItem> {
        let item = |key| serde_json::from_str(&format!(r#"{{"key":"{key}","etag":"","value":"MTAw"}}"#)).unwrap();
        keys.iter().map(item).collect()
    }

    /// Builds a sample backup of two pages with two keys each.
    pub(crate) fn backup() -> String {
        let (mut writer, mut text) = BackupWriter::begin(BackupHeader::new("local", None, b"", 0));
        text.extend(writer.page(items(&["a", "b"]), 1).unwrap());
        text.extend(writer.page(items(&["c", "d"]), 2).unwrap());
        text.extend(writer.end(3).1);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn verify_detects_any_changed_or_missing_byte() {
        let whole = backup().into_bytes();
        assert_eq!(verify(&whole).unwrap().1.keys, 4);
        // No checksum follows the trailer's timestamp, which says nothing about the keys.
        let time = whole.windows(6).rposition(|text| text == b"\"at\":\"").unwrap() + 6;
        let time = time..time + "2026-01-31T12:00:00.000000Z".len();
        for at in 0..whole.len() {
            assert!(verify(&whole[..at]).is_err(), "cut off at {at}");
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(verify(&changed).is_err() || time.contains(&at), "changed at {at}");
        }
    }

    #[test]
    fn a_backup_redirected_by_powershell_verifies() {
        let saved = format!("\u{feff}{}\r\n", backup().replace('\n', "\r\n"));
        let bytes: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(verify(&bytes).unwrap().1.keys, 4);
    }

    #[test]
    fn a_killed_backup_resumes_after_its_last_checksum() {
        let whole = backup();
        let killed = &whole.as_bytes()[..whole.find("{\"key\":\"d\"").unwrap() + 5];
        let mut reader = BackupReader::plain(Box::new(killed)).unwrap();
        while let Ok(Some(_)) = reader.next_key() {}
        let point = reader.checker.verified;
        assert_eq!((point.last.as_str(), point.keys, point.lines), ("b", 2, 4));
        let mut text = killed[..usize::try_from(point.offset).unwrap()].to_vec();
        let mut writer = BackupWriter::resume(point);
        text.extend(writer.page(items(&["c", "d", "e"]), 4).unwrap());
        text.extend(writer.end(5).1);
        assert_eq!(verify(&text).unwrap().1.keys, 5);
    }

    #[test]
    fn other_files_are_refused_with_the_reason() {
        let newer = "{\"backup\":{\"version\":2,\"cluster\":\"x\",\"prefix\":\"\",\"at\":\"\"}}\n";
        for (text, expected) in [
            ("", "this is not a backup"),
            ("{\"key\":\"a\",\"value\":\"\"}\n", "this is not a backup"),
            (newer, "line 1: it has format 2, and this kvctl reads 1; use a newer kvctl"),
            (&backup().repeat(2), "line 9: there is data after the last line"),
        ] {
            assert_eq!(verify(text.as_bytes()).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn the_header_is_that_of_release_0_2_0_plus_optional_fields() {
        let start = r#"{"backup":{"version":1,"cluster":"local","prefix":"","at":"1970-01-01T00:00:00.000000Z"}}"#;
        assert_eq!(backup().lines().next(), Some(start));
    }
}
