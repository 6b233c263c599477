//! A session's id and settings, and the value of the key that stores it.
//!
//! The key holds the settings while the session lives, and a marker after its end. `engine::sessions` writes both.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Consul's maximum.
pub(crate) const MAX_LOCK_DELAY_MILLIS: u32 = 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct SessionId(Uuid);

impl SessionId {
    /// No session has this id. It is shown as the holder of a lock that this proxy cannot interpret.
    pub(crate) const UNKNOWN: Self = Self(Uuid::nil());

    pub(crate) fn from_random(bytes: [u8; 16]) -> Self {
        Self(uuid::Builder::from_random_bytes(bytes).into_uuid())
    }

    /// Accepts only a UUID with hyphens, so that an id can never name another key.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse::<uuid::fmt::Hyphenated>().ok().map(|id| Self(id.into_uuid()))
    }
}

impl TryFrom<String> for SessionId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a session id")
    }
}

impl From<SessionId> for String {
    fn from(id: SessionId) -> Self {
        id.to_string()
    }
}

impl std::fmt::Display for SessionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

/// The effect of a session's end on its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Behavior {
    Release,
    Delete,
}

impl Behavior {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Release, Self::Delete].into_iter().find(|behavior| behavior.name() == text)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionSettings {
    pub(crate) name: String,
    /// The TTL as the client wrote it, which Consul repeats in its responses.
    pub(crate) ttl_text: String,
    pub(crate) ttl_millis: u32,
    pub(crate) behavior: Behavior,
    pub(crate) lock_delay_millis: u32,
}

impl SessionSettings {
    /// The TTL of the session's key. Consul's clients rely on its grace period of a second TTL.
    pub(crate) fn lifetime(&self) -> Duration {
        2 * Duration::from_millis(self.ttl_millis.into())
    }
}

/// The value of a session's key. Proxies of other releases read it too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(crate) enum SessionRecord {
    Live(SessionSettings),
    Ended,
}

impl SessionRecord {
    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("invariant: strings and numbers serialize").into()
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }
}
