//! The types that the API sees of a watch: the query, the notices in the stream, and the errors.
//!
//! Plain data, except that a [`Change`] holds memory of its watchers' token for as long as it exists.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use protocol::id::NodeName;
use protocol::key::Key;
use protocol::record::Value;
use protocol::watch::{Cursor, Seen};

use crate::admission::Ticket;

/// Watchers of one node: twice as many as were ever asked for, and half of the connections that clients may have.
pub const MAX_WATCHERS: usize = 2048;
/// How often a watcher hears that it is still being served: proxies end what is silent for 30 s, or for 60.
pub const HEARTBEAT: Duration = Duration::from_secs(10);

/// What a change takes besides key and value.
const CHANGE_BYTES: usize = 512;

/// What a client wants to watch.
#[derive(Debug, Clone)]
pub struct WatchQuery {
    /// What its keys begin with; empty for all.
    pub prefix: Bytes,
    /// Keys from this one on are not watched; empty for no such bound. The prefix and a zero byte leave one key.
    pub end: Bytes,
    /// Where it begins.
    pub start: WatchStart,
}

/// Where a watcher begins.
#[derive(Debug, Clone)]
pub enum WatchStart {
    /// With all values that there are.
    Present,
    /// With what changes from now on.
    Now,
    /// Where it was.
    Cursor(Cursor),
}

/// One item in the stream of a watch.
#[derive(Debug)]
pub enum Notice {
    /// Something may have been missed: all values follow, and what is not among them is gone.
    Reset,
    /// A key changed, or is reported as it is.
    Changed {
        /// The key.
        change: Arc<Change>,
        /// Where the client can resume after this change; none if it must use an earlier cursor.
        cursor: Option<Arc<Cursor>>,
    },
    /// All values that there were have been reported.
    Complete,
    /// Nothing happened, and the client can resume from here.
    Quiet(Option<Arc<Cursor>>),
}

/// A watcher's notices; the end means that another node is to be asked.
pub type Notices = Pin<Box<dyn Stream<Item = Notice> + Send>>;

/// A key as it was read.
#[derive(Debug)]
pub struct Change {
    /// The key.
    pub key: Key,
    /// How new it is.
    pub seen: Seen,
    /// Its value; none if it was deleted or has ended.
    pub value: Option<Value>,
    /// When its value expires or expired, in microseconds since 1970.
    pub expires_at: Option<u64>,
    /// The text for clients, which is the same for all: made by the first that needs it.
    pub text: OnceLock<Bytes>,
    /// Pays for it, and for the other changes of its page.
    pub(super) _ticket: Option<Arc<Ticket>>,
}

impl Change {
    /// The memory that it takes at most, with its text: base64 for the value, and two escaped forms of the key.
    pub(super) fn footprint(&self) -> usize {
        CHANGE_BYTES + 10 * self.key.as_bytes().len() + self.value.as_ref().map_or(0, |value| value.bytes.len() * 7 / 3)
    }

    /// The same change, paid for by this ticket. The value is shared, and the text is not.
    pub(super) fn paid_by(&self, ticket: &Arc<Ticket>) -> Arc<Self> {
        let (key, value, _ticket) = (self.key.clone(), self.value.clone(), Some(Arc::clone(ticket)));
        Arc::new(Self { key, seen: self.seen, value, expires_at: self.expires_at, text: OnceLock::new(), _ticket })
    }

    /// For tests of the API.
    #[cfg(test)]
    pub(crate) fn new(key: Key, seen: Seen, value: Option<Value>) -> Self {
        let expires_at = value.as_ref().and_then(|value| value.expires_at);
        Self { key, seen, value, expires_at, text: OnceLock::new(), _ticket: None }
    }
}

/// Why a watch does not begin. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// There is no ring yet.
    #[error("this node has no ring")]
    NoRing,
    /// A node of the ring runs a release without a change feed.
    #[error("{node} runs a release that does not support watches")]
    OldNode {
        /// The node.
        node: NodeName,
    },
    /// The token has its share of the node's [`MAX_WATCHERS`], or of the memory for them.
    #[error("this token has its share of the node's {MAX_WATCHERS} watchers, or of the memory for them")]
    TooMany,
    /// Writes could go unnoticed.
    #[error("too few nodes are reachable to see every write")]
    Unreachable,
}
