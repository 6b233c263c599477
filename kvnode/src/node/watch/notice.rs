//! The types that the API sees of a watch: the query, the notices in the stream, and the errors.
//!
//! Plain data, except that a [`WatchedChange`] holds memory of its watchers' token for as long as it exists.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use protocol::id::EpochNumber;
use protocol::key::Key;
use protocol::record::Value;
use protocol::watch::{ObservedVersion, WatchCursor};

use crate::admission::AdmissionTicket;

/// Maximum number of watchers per node: twice the highest known demand, and half of the client connection limit.
pub(crate) const MAX_WATCHERS: usize = 2048;
/// The heartbeat interval of an idle watch. Proxies close connections that are silent for 30 or 60 s.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);

/// The memory overhead of a change, excluding key and value.
const CHANGE_BYTES: usize = 512;

/// The key range and starting point of a watch.
#[derive(Debug, Clone)]
pub(crate) struct WatchQuery {
    /// The key prefix; empty for all keys.
    pub prefix: Bytes,
    /// The exclusive end key; empty if unbounded. The prefix followed by a zero byte selects a single key.
    pub end: Bytes,
    pub start: WatchStart,
}

/// The starting point of a watch.
#[derive(Debug, Clone)]
pub(crate) enum WatchStart {
    /// Send all current values, then changes.
    Present,
    /// Send only future changes.
    Now,
    /// Resume an earlier watch.
    Cursor(WatchCursor),
}

/// One item in the stream of a watch.
#[derive(Debug)]
pub(crate) enum WatchNotice {
    /// Something may have been missed: all values follow, and what is not among them is gone.
    Reset,
    /// A changed key, or the current value of a listed one.
    Changed {
        change: Arc<WatchedChange>,
        /// Where the client can resume after this change; none if it must use an earlier cursor.
        cursor: Option<Arc<WatchCursor>>,
    },
    /// All current values have been sent.
    Complete,
    /// Nothing happened, and the client can resume from here.
    Quiet(Option<Arc<WatchCursor>>),
    /// The node has adopted this epoch. A client that only watches gets no other response that would show this.
    RingChanged(EpochNumber),
}

/// The stream of a watch. When it ends, the client should reconnect to another node.
pub(crate) type NoticeStream = Pin<Box<dyn Stream<Item = WatchNotice> + Send>>;

/// The state of a key as read for watchers.
#[derive(Debug)]
pub(crate) struct WatchedChange {
    pub key: Key,
    pub seen: ObservedVersion,
    /// `None` if the key was deleted or has expired.
    pub value: Option<Value>,
    /// When the key's value expires or expired, in microseconds since 1970.
    pub expires_at: Option<u64>,
    /// The encoded event, which the first watcher that needs it builds for all.
    pub text: OnceLock<Bytes>,
    /// The memory reservation for this change and the others of its page.
    pub(super) _ticket: Option<Arc<AdmissionTicket>>,
}

impl WatchedChange {
    /// Returns an upper bound of its memory, including the encoded event: a base64 value and two escaped forms of the
    /// key.
    pub(super) fn footprint(&self) -> usize {
        CHANGE_BYTES + 10 * self.key.as_bytes().len() + self.value.as_ref().map_or(0, |value| value.bytes.len() * 7 / 3)
    }

    /// Returns a copy that is charged to `ticket`. It shares the value, but not the encoded event.
    pub(super) fn charged_to(&self, ticket: &Arc<AdmissionTicket>) -> Arc<Self> {
        let key = self.key.clone();
        let value = self.value.clone();
        let _ticket = Some(Arc::clone(ticket));
        Arc::new(Self { key, seen: self.seen, value, expires_at: self.expires_at, text: OnceLock::new(), _ticket })
    }

    /// Creates a change without a memory reservation, for API tests.
    #[cfg(test)]
    pub(crate) fn new(key: Key, seen: ObservedVersion, value: Option<Value>) -> Self {
        let expires_at = value.as_ref().and_then(|value| value.expires_at);
        Self { key, seen, value, expires_at, text: OnceLock::new(), _ticket: None }
    }
}

/// The reason that a watch could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WatchError {
    #[error("this node has no ring")]
    NoRing,
    /// The token has used up its share of the node's [`MAX_WATCHERS`], or of the memory for them.
    #[error("this token has its share of the node's {MAX_WATCHERS} watchers, or of the memory for them")]
    TooMany,
    /// Too few nodes are reachable, so writes could go unnoticed.
    #[error("too few nodes are reachable to see every write")]
    Unreachable,
}
