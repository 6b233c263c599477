//! The names of backups in a directory or a bucket: `CLUSTER-TIME[_ID][_PREFIX][_Nkeys].jsonl[.zst][.age]`.
//!
//! A name gives the cluster, the prefix and the number of keys, because the machine that applies retention cannot read
//! an encrypted backup. Names of one cluster sort by time. Release 0.3.0 wrote no key count. Release 0.2.0 wrote
//! `CLUSTER-TIME.jsonl` in whole seconds for every prefix, so only the header shows what such a file holds.

use kvnode_api::types::times;
use sha2::{Digest, Sha256};

use crate::backup::BackupHeader;

/// Hexadecimal digits of a cluster id, and of the hash of a prefix, in a name.
const ID_DIGITS: usize = 8;
/// Maximum length of the cluster name and of the prefix within a file name, which is limited to 255 bytes.
const MAX_CLUSTER_CHARS: usize = 100;
const MAX_PREFIX_BYTES: usize = 32;
const BASE_EXTENSION: &str = ".jsonl";
const NO_QUORUM: &str = "-noquorum";
/// Extensions that may follow [`BASE_EXTENSION`]: kvctl's own, and those added by later manual compression.
const EXTRA_EXTENSIONS: [&str; 6] = ["", ".zst", ".gz", ".age", ".zst.age", ".gz.age"];

/// The cluster and prefix of a backup, in the form that a name can hold.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupSeries {
    /// The cluster's name, with only the characters that are safe in a file name.
    pub cluster: String,
    /// The start of the cluster's id, if it is known.
    pub id: Option<String>,
    /// The key prefix as it appears in the file name; see [`prefix_tag`].
    pub prefix: Option<String>,
}

impl BackupSeries {
    /// The series that a backup belongs to.
    #[must_use]
    pub fn of(head: &BackupHeader) -> Self {
        Self::new(&head.cluster, head.id.as_deref(), &head.prefix_bytes())
    }

    /// The series of a cluster and a prefix.
    #[must_use]
    pub fn new(cluster: &str, id: Option<&str>, prefix: &[u8]) -> Self {
        let id = id.and_then(|id| id.get(..ID_DIGITS)).filter(|id| is_id(id)).map(str::to_owned);
        Self { cluster: sanitize_cluster_name(cluster), id, prefix: prefix_tag(prefix) }
    }

    /// Whether both belong to the same cluster: by id if both have one, otherwise by name.
    #[must_use]
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        match (&self.id, &other.id) {
            (Some(id), Some(other_id)) => id == other_id,
            _ => self.cluster == other.cluster,
        }
    }

    /// Whether two backup series have the same cluster and prefix.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.is_same_cluster(other) && self.prefix == other.prefix
    }

    /// Like [`BackupSeries::is_same`], but requires matching ids. A recreated cluster has the name of its predecessor.
    #[must_use]
    pub fn is_certainly_same(&self, other: &Self) -> bool {
        self.id.is_some() && self.id == other.id && self.prefix == other.prefix
    }
}

pub(crate) fn sanitize_cluster_name(name: &str) -> String {
    // The first character is never `.` or `-`, which would hide the file or make it look like an option.
    let sanitize = |(index, letter): (usize, char)| match letter {
        _ if letter.is_ascii_alphanumeric() => letter,
        _ if index == 0 => '_',
        '.' | '_' => letter,
        _ => '-',
    };
    name.chars().take(MAX_CLUSTER_CHARS).enumerate().map(sanitize).collect()
}

/// Returns a readable part of a prefix and its hash, such as `shop-1a2b3c4d`, or `None` for the empty prefix.
#[must_use]
pub(crate) fn prefix_tag(prefix: &[u8]) -> Option<String> {
    if prefix.is_empty() {
        return None;
    }
    let words = prefix[..prefix.len().min(MAX_PREFIX_BYTES)].split(|byte| !byte.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).map(String::from_utf8_lossy).collect();
    let readable = if words.is_empty() { "prefix".to_owned() } else { words.join("-").to_ascii_lowercase() };
    Some(format!("{readable}-{}", short_hash(prefix)))
}

/// Returns eight hexadecimal digits of the SHA-256 hash of `bytes`.
#[must_use]
pub fn short_hash(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..ID_DIGITS / 2])
}

fn is_id(text: &str) -> bool {
    text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The name of a new backup, before its keys are counted.
#[must_use]
pub fn for_new_backup(head: &BackupHeader, compressed: bool, encrypted: bool) -> String {
    let BackupSeries { cluster, id, prefix } = BackupSeries::of(head);
    let tags: String = id.into_iter().chain(prefix).flat_map(|tag| ["_".to_owned(), tag]).collect();
    let zst = if compressed { ".zst" } else { "" };
    let age = if encrypted { ".age" } else { "" };
    format!("{cluster}-{}{tags}{BASE_EXTENSION}{zst}{age}", head.at.replace(['-', ':'], ""))
}

/// The key count and the consistency of a complete backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupContents {
    pub keys: u64,
    pub without_quorum: bool,
}

impl BackupContents {
    /// Adds the key count and consistency to a name that [`for_new_backup`] returned.
    #[must_use]
    pub fn add_to(self, name: &str) -> String {
        let (stem, ending) = name.split_at(name.rfind(BASE_EXTENSION).unwrap_or(name.len()));
        format!("{stem}_{}keys{}{ending}", self.keys, if self.without_quorum { NO_QUORUM } else { "" })
    }

    fn parse(tag: &str) -> Option<Self> {
        let keys = tag.strip_suffix(NO_QUORUM).unwrap_or(tag).strip_suffix("keys")?.parse().ok()?;
        Some(Self { keys, without_quorum: tag.ends_with(NO_QUORUM) })
    }
}

/// The information encoded in a backup's file name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedBackupName {
    /// When the backup started, in microseconds since 1970.
    pub micros: u64,
    /// The backup's cluster and prefix; `None` for a file name written by release 0.2.0.
    pub series: Option<BackupSeries>,
    /// The summary of the backup's contents; `None` if the file name has no key count.
    pub contents: Option<BackupContents>,
}

/// Whether a name ends like that of a backup.
#[must_use]
pub fn has_backup_extension(name: &str) -> bool {
    name.rsplit_once(BASE_EXTENSION).is_some_and(|(_, ending)| EXTRA_EXTENSIONS.contains(&ending))
}

/// Parses a file name. Returns `None` if kvctl did not generate it.
#[must_use]
pub fn parse(name: &str) -> Option<ParsedBackupName> {
    if !has_backup_extension(name) {
        return None;
    }
    let (stem, _) = name.rsplit_once(BASE_EXTENSION)?;
    // Tags are in lower case, so the last `Z` ends the time.
    let (start, tags) = stem.rsplit_once('Z')?;
    let (cluster, time) = start.rsplit_once('-')?;
    let micros = parse_compact_time(time)?;

    // Only release 0.2.0 wrote whole seconds, and its names have no tags.
    if !time.contains('.') {
        return tags.is_empty().then_some(ParsedBackupName { micros, series: None, contents: None });
    }

    let (tags, contents) = if let Some((others, last)) = tags.rsplit_once('_')
        && let Some(contents) = BackupContents::parse(last)
    {
        (others, Some(contents))
    } else {
        (tags, None)
    };
    let series = parse_series(cluster, tags)?;
    Some(ParsedBackupName { micros, series: Some(series), contents })
}

/// Parses `tags`, the `[_ID][_PREFIX]` part of a name. A prefix tag ends in a hash that has the form of an id.
fn parse_series(cluster: &str, tags: &str) -> Option<BackupSeries> {
    let is_prefix = |tag: &str| tag.rsplit_once('-').is_some_and(|(_, hash)| is_id(hash));
    // Each tag starts with `_`, so the first piece is empty.
    let (id, prefix) = match tags.split('_').collect::<Vec<_>>()[..] {
        [""] => (None, None),
        ["", id] if is_id(id) => (Some(id), None),
        ["", prefix] if is_prefix(prefix) => (None, Some(prefix)),
        ["", id, prefix] if is_id(id) && is_prefix(prefix) => (Some(id), Some(prefix)),
        _ => return None,
    };

    Some(BackupSeries { cluster: cluster.to_owned(), id: id.map(str::to_owned), prefix: prefix.map(str::to_owned) })
}

/// Parses a UTC time such as `20260131T120000.5` to microseconds since 1970.
fn parse_compact_time(time: &str) -> Option<u64> {
    let year = time.get(0..4)?;
    let month = time.get(4..6)?;
    let day_and_hour = time.get(6..11)?;
    let minute = time.get(11..13)?;
    let second = time.get(13..)?;
    times::parse_moment(&format!("{year}-{month}-{day_and_hour}:{minute}:{second}Z"))
}

/// A complete backup in a directory or a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupEntry {
    /// The file name.
    pub name: String,
    /// Start time of the backup, in microseconds since 1970.
    pub micros: u64,
    /// The backup's cluster and prefix, from its file name or else its header.
    pub series: BackupSeries,
    /// The summary of the backup's contents; `None` if its keys were not counted.
    pub contents: Option<BackupContents>,
    /// The size of the file.
    pub bytes: u64,
    /// When the file was last written, by the clock of the file system or of S3, in microseconds since 1970.
    pub modified_micros: u64,
}

impl BackupEntry {
    #[must_use]
    pub fn keys(&self) -> Option<u64> {
        self.contents.map(|contents| contents.keys)
    }

    /// Whether the backup is known to have no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys() == Some(0)
    }

    /// Whether the backup is known to have been read without a quorum.
    #[must_use]
    pub fn is_without_quorum(&self) -> bool {
        self.contents.is_some_and(|contents| contents.without_quorum)
    }

    pub(crate) fn is_compressed(&self) -> bool {
        [".zst", ".gz"].iter().any(|ending| self.name.trim_end_matches(".age").ends_with(ending))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const HOUR: u64 = 3_600_000_000;

    /// An entry named `CLUSTER ID PREFIX HOUR [SIZE]`, with `-` for no id or no prefix. The size is a tag such as
    /// `7keys`, or the KiB of a file whose keys are unknown.
    pub(crate) fn entry(name: &str) -> BackupEntry {
        let words: Vec<&str> = name.split(' ').collect();
        let id = (words[1] != "-").then(|| words[1].repeat(ID_DIGITS));
        let series = BackupSeries::new(words[0], id.as_deref(), words[2].trim_start_matches('-').as_bytes());
        let (micros, size) = (words[3].parse::<u64>().unwrap() * HOUR, words.get(4).unwrap_or(&"10keys"));
        let contents = BackupContents::parse(size);
        let bytes = 1024 * contents.map_or_else(|| size.parse().unwrap(), |contents| contents.keys);
        BackupEntry { name: name.to_owned(), micros, series, contents, bytes, modified_micros: micros }
    }

    #[test]
    fn names_are_safe_and_parse_back() {
        let (id, micros) = (Some("0123456789abcdef".to_owned()), 1_700_000_000_000_042);
        let head = BackupHeader::new("prod", id.clone(), b"Shop/EU/", micros);
        assert_eq!(
            for_new_backup(&head, true, true),
            format!("prod-20231114T221320.000042Z_01234567_shop-eu-{}.jsonl.zst.age", short_hash(b"Shop/EU/"))
        );
        let counted = BackupContents { keys: 7, without_quorum: true }.add_to("a.jsonl.age");
        assert_eq!(counted, "a_7keys-noquorum.jsonl.age");
        for cluster in ["local", "10.0.0.1:8080", "../a_Z-b.jsonl", "-rf", &"x".repeat(300)] {
            for (id, prefix) in [(None, &b""[..]), (id.clone(), b""), (None, b"deadbeef"), (id.clone(), &[0xff; 1024])]
            {
                let head = BackupHeader::new(cluster, id, prefix, micros);
                let name = for_new_backup(&head, false, true);
                let label = ParsedBackupName { micros, series: Some(BackupSeries::of(&head)), contents: None };
                assert_eq!(parse(&name).as_ref(), Some(&label), "{name}");
                for (keys, without_quorum) in [(0, false), (12_345_678, false), (u64::MAX, true)] {
                    let contents = BackupContents { keys, without_quorum };
                    let name = contents.add_to(&name);
                    assert!(name.len() < 240 && !name.contains('/') && !name.starts_with(['.', '-']), "{name}");
                    assert_eq!(
                        parse(&name),
                        Some(ParsedBackupName { contents: Some(contents), ..label.clone() }),
                        "{name}"
                    );
                }
            }
        }
    }

    #[test]
    fn parse_reads_legacy_names_and_rejects_foreign_ones() {
        let old = ParsedBackupName { micros: 1_700_000_000_000_000, series: None, contents: None };
        assert_eq!(parse("a-b-20231114T221320Z.jsonl.gz"), Some(old));
        let ours = "a-20231114T221320.000042Z";
        for ending in [".jsonl.part", ".jsonl.sha256", "_keep.jsonl", " (copy).jsonl", ""] {
            assert_eq!(parse(&format!("{ours}{ending}")), None, "{ending}");
        }
        assert_eq!(["before-upgrade.jsonl", "a-\u{e9}\u{e9}\u{e9}Z.jsonl"].map(parse), [None, None]);
    }
}
