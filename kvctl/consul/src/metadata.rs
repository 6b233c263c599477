//! Stores Consul's flags and locks as parameters of a value's Content-Type.
//!
//! The key and the value stay the native ones, and one conditional write changes a value and its lock together. A
//! native write drops these parameters, so a [`ClaimRecord`] beside the sessions repeats the lock.

use std::fmt::Write as _;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use protocol::record::Value;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::session::{Behavior, MAX_LOCK_DELAY_MILLIS, SessionId};

pub(crate) const OCTET_STREAM: &str = "application/octet-stream";
pub(crate) const CLAIM_RECORD_TYPE: &str = "application/vnd.kvstore.consul-claim+json";
const CLAIMS: &str = "claims/";

/// The prefix of the keys that store sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionPrefix(String);

/// A prefix that cannot be stored in a Content-Type.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSessionPrefix {
    #[error("use only letters, digits and the characters -_.:/@+~, and end with a slash, as in consul/sessions/")]
    Form,
    #[error("the prefix is too long; use at most {max} characters")]
    TooLong { max: usize },
}

impl FromStr for SessionPrefix {
    type Err = InvalidSessionPrefix;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/@+~".contains(&byte);
        if !text.ends_with('/') || !text.bytes().all(is_plain) {
            return Err(InvalidSessionPrefix::Form);
        }

        let claim =
            Claim { session: SessionId::UNKNOWN, behavior: Behavior::Release, delay_millis: MAX_LOCK_DELAY_MILLIS };
        let longest = Metadata { flags: u64::MAX, lock_index: u64::MAX, lock: Lock::Claimed(claim) };
        let max = Value::MAX_CONTENT_TYPE_BYTES - longest.encode(&Self(String::new())).len();
        if text.len() > max {
            return Err(InvalidSessionPrefix::TooLong { max });
        }
        Ok(Self(text.to_owned()))
    }
}

impl SessionPrefix {
    pub(crate) fn key_of(&self, id: SessionId) -> Vec<u8> {
        format!("{}{id}", self.0).into_bytes()
    }

    /// Returns the key of a key's [`ClaimRecord`]. It has a hash, because the key itself may be too long.
    pub(crate) fn claim_key_of(&self, key: &[u8]) -> Vec<u8> {
        format!("{}{CLAIMS}{}", self.0, URL_SAFE_NO_PAD.encode(Sha256::digest(key))).into_bytes()
    }

    /// Returns the prefix of all [`ClaimRecord`]s.
    pub(crate) fn claims_prefix(&self) -> Vec<u8> {
        format!("{}{CLAIMS}", self.0).into_bytes()
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(self.0.as_bytes())
    }
}

/// A session's hold on a key. It repeats the settings that matter after the session's own key has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) session: SessionId,
    pub(crate) behavior: Behavior,
    pub(crate) delay_millis: u32,
}

/// The copy of a key's claim that native writes of the key do not reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimRecord {
    #[serde(flatten)]
    pub(crate) claim: Claim,
    /// Random for each `acquire`, so that cleaning up after one request never removes the record of a later one.
    pub(crate) nonce: u64,
}

impl ClaimRecord {
    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("invariant: strings and numbers serialize").into()
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|record: &Self| record.claim.delay_millis <= MAX_LOCK_DELAY_MILLIS)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Lock {
    #[default]
    Free,
    /// The session may have ended since.
    Claimed(Claim),
    /// The lock is malformed, or its session is outside the prefix. Following that pointer would let one writer make
    /// another's token write any key.
    Foreign,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) flags: u64,
    pub(crate) lock_index: u64,
    pub(crate) lock: Lock,
}

impl Metadata {
    /// Decodes everything but the lock.
    pub(crate) fn decode_unlocked(content_type: Option<&str>) -> Self {
        let number = |name| parameter(content_type, name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self { flags: number("consul-flags"), lock_index: number("consul-locks"), lock: Lock::Free }
    }

    pub(crate) fn decode(content_type: Option<&str>, sessions: &SessionPrefix) -> Self {
        let parameter = |name| parameter(content_type, name);
        let claim = |session_key: &str| {
            Some(Claim {
                session: SessionId::parse(session_key.strip_prefix(&sessions.0)?)?,
                behavior: Behavior::parse(parameter("consul-end")?)?,
                delay_millis: parameter("consul-delay")?
                    .parse()
                    .ok()
                    .filter(|millis| *millis <= MAX_LOCK_DELAY_MILLIS)?,
            })
        };

        let lock = match parameter("consul-session") {
            Some(session_key) => claim(session_key).map_or(Lock::Foreign, Lock::Claimed),
            None => Lock::Free,
        };
        Self { lock, ..Self::decode_unlocked(content_type) }
    }

    /// Encodes everything but the lock.
    pub(crate) fn encode_unlocked(&self) -> String {
        let mut text = OCTET_STREAM.to_owned();
        if self.flags != 0 {
            append_parameter(&mut text, "flags", self.flags);
        }
        if self.lock_index != 0 {
            append_parameter(&mut text, "locks", self.lock_index);
        }
        text
    }

    pub(crate) fn encode(&self, sessions: &SessionPrefix) -> String {
        debug_assert!(self.lock != Lock::Foreign, "a key with a foreign lock is never written");

        let mut text = self.encode_unlocked();
        if let Lock::Claimed(claim) = self.lock {
            append_parameter(&mut text, "session", format_args!("{}{}", sessions.0, claim.session));
            append_parameter(&mut text, "end", claim.behavior.name());
            append_parameter(&mut text, "delay", claim.delay_millis);
        }
        text
    }
}

/// Adds the index of a transaction's write to the Content-Type of an unlocked key.
pub(crate) fn append_index(content_type: &mut String, index: u64) {
    append_parameter(content_type, "index", index);
}

/// Returns the value of a parameter of a Content-Type.
pub(crate) fn parameter<'a>(content_type: Option<&'a str>, name: &str) -> Option<&'a str> {
    let mut parameters = content_type?.split(';').skip(1);
    let value = parameters.find_map(|text| text.trim().strip_prefix(name)?.strip_prefix('='))?;
    Some(value.trim_matches('"'))
}

fn append_parameter(text: &mut String, name: &str, value: impl std::fmt::Display) {
    let _infallible = write!(text, "; consul-{name}=\"{value}\"");
}
