//! A key as a mirror compares it, and the write that removes a difference.
//!
//! Both sides are compared without their Terraform and Consul locks, so that taking or releasing a lock is no change.

use std::hash::Hasher;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consul_proxy::saved;
use formats::backup::decode_key;
use formats::locks;
use kvclient::line::Line;
use kvnode_api::types::{BatchOperation, times};
use kvnode_api::{MIRROR_RECORD_PREFIX, terraform};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

/// The target computes its own expiry time, which differs slightly from the source's.
const EXPIRY_TOLERANCE_MICROS: u64 = 2_000_000;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// Records hold these hashes, so they must be the same in every release.
pub(crate) fn stable_hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = SipHasher13::new();
    for part in parts {
        hasher.write(&(part.len() as u64).to_le_bytes());
        hasher.write(part);
    }
    hasher.finish()
}

/// The summary by which values are compared and remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    /// Covers the key, the value and its types.
    pub(crate) hash: u64,
    pub(crate) expiry_micros: Option<u64>,
}

impl Content {
    /// Whether it has expired, or does so before a copy would be of any use.
    pub(crate) fn is_ending(self, now_seconds: u64) -> bool {
        self.expiry_micros.is_some_and(|expiry| expiry <= now_seconds * MICROS_PER_SECOND + EXPIRY_TOLERANCE_MICROS)
    }

    pub(crate) fn is_permanent(self) -> bool {
        self.expiry_micros.is_none()
    }

    fn equals(self, other: Self) -> bool {
        let has_same_expiry = match (self.expiry_micros, other.expiry_micros) {
            (Some(own), Some(other)) => own.abs_diff(other) <= EXPIRY_TOLERANCE_MICROS,
            (own, other) => own == other,
        };
        self.hash == other.hash && has_same_expiry
    }
}

/// A value of the source, as it would be stored.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) line: Line,
    pub(crate) content: Content,
}

impl Entry {
    /// Returns `None` for a value that no mirror copies: a session, a bare lock, or the record of a mirror.
    pub(crate) fn new(key: &[u8], line: Line) -> Option<Self> {
        let is_session = saved::may_be_session(&line.key) && saved::is_session_live(&decode(&line)).is_some();
        if is_session || key.starts_with(MIRROR_RECORD_PREFIX.as_bytes()) {
            return None;
        }
        let locks::UnlockedEntry { line, is_terraform_state } = locks::without_lock(line)?;

        // The header of a Terraform state also changes with each lock, so only the state itself counts.
        let stored = if is_terraform_state { decode(&line) } else { Vec::new() };
        let value = terraform::split_value(&stored).and_then(|(_, state)| state).unwrap_or(line.value.as_bytes());
        let content_type = saved::comparable_type(line.content_type.as_deref());
        let encoding = line.content_encoding.as_deref().unwrap_or_default();
        let hash = stable_hash(&[key, value, content_type.as_bytes(), encoding.as_bytes()]);

        let expiry_micros = line.expires_at.as_deref().and_then(times::parse_moment);
        Some(Self { line, content: Content { hash, expiry_micros } })
    }
}

fn decode(line: &Line) -> Vec<u8> {
    STANDARD.decode(&line.value).unwrap_or_default()
}

/// A key that the target has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TargetKey {
    pub(crate) etag: String,
    /// `None` if [`Entry::new`] leaves the value out. Such a key is never deleted.
    pub(crate) content: Option<Content>,
    /// Whether a run of Terraform holds its lock.
    pub(crate) is_locked: bool,
}

impl TargetKey {
    pub(crate) fn new(key: &[u8], line: Line, etag: String) -> Self {
        let is_locked = locks::is_state_key(&line.key)
            && terraform::split_value(&decode(&line)).is_some_and(|(header, _)| header.lock.is_some());
        Self { etag, content: Entry::new(key, line).map(|entry| entry.content), is_locked }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    Create,
    Overwrite,
    Delete,
}

pub(crate) fn find_difference(
    source: Option<Content>,
    target: Option<Content>,
    now_seconds: u64,
) -> Option<DifferenceKind> {
    match (source, target) {
        (Some(source), Some(target)) if source.equals(target) => None,
        (Some(source), None) if !source.is_ending(now_seconds) => Some(DifferenceKind::Create),
        (Some(source), Some(_)) if !source.is_ending(now_seconds) => Some(DifferenceKind::Overwrite),
        (_, Some(target)) if !target.is_ending(now_seconds) => Some(DifferenceKind::Delete),
        _ => None,
    }
}

/// One conditional write to the target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlannedWrite {
    pub(crate) operation: BatchOperation,
    pub(crate) old: Option<Content>,
    /// `None` for a delete.
    pub(crate) new: Option<Content>,
}

impl PlannedWrite {
    /// Without a `source`, it deletes the key. It holds only while the target has the version that was compared.
    pub(crate) fn new(key: &[u8], source: Option<Entry>, target: Option<&TargetKey>) -> Self {
        let (key, if_match) = (kvnode_api::key_text::encode(key), target.map(|target| target.etag.clone()));
        let (old, new) = (target.and_then(|target| target.content), source.as_ref().map(|entry| entry.content));
        let operation = match source {
            None => BatchOperation::Delete { key, if_match, operation: None },
            Some(Entry { line, .. }) => BatchOperation::Put {
                key,
                value: line.value,
                content_type: line.content_type,
                content_encoding: line.content_encoding,
                ttl: line.expires_at,
                if_none_match: if_match.is_none().then(|| "*".to_owned()),
                if_match,
                operation: None,
            },
        };
        Self { operation, old, new }
    }

    /// Returns the key in its percent-encoding.
    pub(crate) fn key_text(&self) -> &str {
        let (BatchOperation::Put { key, .. }
        | BatchOperation::Delete { key, .. }
        | BatchOperation::Get { key }
        | BatchOperation::Renew { key, .. }) = &self.operation;
        key
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        decode_key(self.key_text())
    }

    /// Returns about the size of its JSON.
    pub(crate) fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 1024;
        let value_bytes = if let BatchOperation::Put { value, .. } = &self.operation { value.len() } else { 0 };
        OVERHEAD_BYTES + self.key_text().len() + value_bytes
    }
}

#[cfg(test)]
mod tests {
    use kvnode_api::terraform::{Header, Lock};

    use super::*;

    fn line(key: &str, value: &[u8], content_type: Option<&str>) -> Line {
        let content_type = content_type.map(str::to_owned);
        Line { key: key.into(), value: STANDARD.encode(value), content_type, content_encoding: None, expires_at: None }
    }

    fn hash_of(key: &str, value: &[u8], content_type: Option<&str>) -> Option<u64> {
        Entry::new(key.as_bytes(), line(key, value, content_type)).map(|entry| entry.content.hash)
    }

    #[test]
    fn hash_stays_what_stored_records_hold() {
        assert_eq!(hash_of("a", b"1", None), Some(7_843_683_717_240_735_661));
    }

    #[test]
    fn locks_are_no_difference_but_flags_and_types_are() {
        let of_type = |parameters: &str| hash_of("a", b"1", Some(&format!("application/octet-stream{parameters}")));
        let locked = "; consul-locks=3; consul-session=s/1; consul-end=release; consul-delay=0";
        for parameters in ["", "; consul-index=7", locked] {
            assert_eq!(of_type(parameters), hash_of("a", b"1", None), "{parameters}");
            assert_eq!(of_type(&format!("; consul-flags=2{parameters}")), of_type("; consul-flags=2"));
        }
        assert_ne!(of_type("; consul-flags=2"), of_type(""));
        assert_ne!(hash_of("a", b"1", Some("text/plain")), of_type(""));

        let state = |state: &[u8], lock| terraform::join_value(&Header { lock, ..Header::default() }, Some(state));
        let lock = Some(Lock { id: "run".into(), info: serde_json::Value::Null, serial: None });
        let held = state(b"one", lock);
        assert_eq!(hash_of("terraform/a", &held, None), hash_of("terraform/a", &state(b"one", None), None));
        assert_ne!(hash_of("terraform/a", &held, None), hash_of("terraform/a", &state(b"two", None), None));
        assert!(TargetKey::new(b"terraform/a", line("terraform/a", &held, None), String::new()).is_locked);

        assert_eq!(hash_of("kvctl.mirror/~1", b"{}", None), None);
    }

    #[test]
    fn write_leaves_no_difference_and_an_expiry_needs_no_write() {
        const NOW: u64 = 100;
        let expiries = [None, Some(90), Some(101), Some(200), Some(201), Some(300)];
        let contents = expiries.map(|seconds| seconds.map(|seconds| seconds * MICROS_PER_SECOND));
        let contents =
            contents.into_iter().flat_map(|expiry_micros| [1, 2].map(|hash| Content { hash, expiry_micros }));
        let sides = Vec::from_iter(contents.map(Some).chain([None]));

        // The oracle is what a reader sees some seconds later, with expiry times rounded to a hundred seconds.
        let seen = |side: Option<Content>| {
            let hundreds = side?.expiry_micros.map(|micros| micros / MICROS_PER_SECOND / 100);
            (hundreds.is_none_or(|hundreds| hundreds > 1)).then_some((side?.hash, hundreds))
        };
        for (source, target) in sides.iter().flat_map(|source| sides.iter().map(move |target| (*source, *target))) {
            let found = find_difference(source, target, NOW);
            assert_eq!(found.is_some(), seen(source) != seen(target), "{source:?} {target:?}");
            assert_eq!(found == Some(DifferenceKind::Delete), seen(source).is_none() && seen(target).is_some());
        }
    }
}
