//! What restores, imports and mirrors must know of the stored form, so that they keep Consul's flags and move no lock.
//!
//! They do not know a proxy's `--sessions`, so sessions and claims are recognised by their form alone.

use crate::metadata::{self, Metadata};
use crate::session::{Behavior, SessionId, SessionRecord};

/// A session's hold on a key. The session may have ended since.
#[derive(Debug, PartialEq, Eq)]
pub struct SavedClaim<'a> {
    pub session_key: &'a str,
    /// Whether the key disappears when the session ends.
    pub ends_with_session: bool,
}

/// Returns the claim in a value's Content-Type.
#[must_use]
pub fn claim_of(content_type: Option<&str>) -> Option<SavedClaim<'_>> {
    let session_key = metadata::parameter(content_type, "consul-session")?;
    let behavior = metadata::parameter(content_type, "consul-end").and_then(Behavior::parse);
    Some(SavedClaim { session_key, ends_with_session: behavior == Some(Behavior::Delete) })
}

/// Whether the key has been used as a lock.
#[must_use]
pub fn was_locked(content_type: Option<&str>) -> bool {
    ["consul-locks", "consul-session"].iter().any(|name| metadata::parameter(content_type, name).is_some())
}

/// Returns the Content-Type that a release of the lock would leave.
#[must_use]
pub fn without_claim(content_type: Option<&str>) -> String {
    Metadata::decode_unlocked(content_type).encode_unlocked()
}

/// Returns the Content-Type of an unlocked value with these flags.
#[must_use]
pub fn with_flags(flags: u64) -> String {
    Metadata { flags, ..Metadata::default() }.encode_unlocked()
}

/// Returns a Content-Type without what locks and transactions add to it, so that two values can be compared.
#[must_use]
pub fn comparable_type(content_type: Option<&str>) -> String {
    let is_own_form = |text: &str| {
        let mut parts = text.split(';').map(str::trim);
        parts.next() == Some(metadata::OCTET_STREAM) && parts.all(|parameter| parameter.starts_with("consul-"))
    };
    match content_type {
        Some(text) if !is_own_form(text) => text.to_owned(),
        _ => with_flags(Metadata::decode_unlocked(content_type).flags),
    }
}

/// Whether a value is the record of a claim, which has no meaning without its key's lock.
#[must_use]
pub fn is_claim_record(content_type: Option<&str>) -> bool {
    content_type == Some(metadata::CLAIM_RECORD_TYPE)
}

/// Whether a key has the form of a session's. Its value decides.
#[must_use]
pub fn may_be_session(key: &str) -> bool {
    key.rsplit_once('/').is_some_and(|(_, id)| SessionId::parse(id).is_some())
}

/// Returns whether a session lives, or `None` if the value is not that of a session.
#[must_use]
pub fn is_session_live(value: &[u8]) -> Option<bool> {
    SessionRecord::decode(value).map(|record| record != SessionRecord::Ended)
}
