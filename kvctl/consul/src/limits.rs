//! The limits of the proxy, each with its reason.
//!
//! docs/reference/bounds.md lists those that a user can meet.

use std::num::NonZeroUsize;
use std::time::Duration;

/// A lock holder that is cut off must learn it from a few failed requests, before its session and lock delay end.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);
/// A little shorter, so that the client's more exact error is the one reported.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_millis(2800);
/// Consul's default and maximum for a blocking query.
pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(300);
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(600);

/// Each blocked query takes a connection.
pub(crate) const MAX_CONNECTIONS: usize = 4096;
/// Further connections that get a refusal instead of being closed.
pub(crate) const MAX_REFUSED_CONNECTIONS: usize = 64;
/// The time to read a response and send the next request's head. Go's client closes idle connections after 90 s.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time to send a body, as on a node.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A node's default limit for a value.
pub(crate) const MAX_VALUE_BYTES: usize = 1 << 20;
/// A value in base64, and room for the rest of a transaction.
pub(crate) const MAX_TRANSACTION_BYTES: usize = MAX_VALUE_BYTES * 3 / 2;
/// Half of Consul's 128. All steps are on one key here, so a client needs only a few.
pub(crate) const MAX_TRANSACTION_STEPS: usize = 64;
/// A session's name is read with every key that it holds.
pub(crate) const MAX_SESSION_NAME_BYTES: usize = 1024;

/// A listing is held in memory, and must be read twice within [`OPERATION_TIMEOUT`].
pub(crate) const MAX_LISTING_KEYS: usize = 10_000;
pub(crate) const MAX_LISTING_BYTES: usize = 16 << 20;
/// Further listings wait, which bounds their memory and leaves connections for renewals.
pub(crate) const MAX_CONCURRENT_LISTINGS: usize = 16;
/// The calls that one request makes at a time, to read sessions or to delete keys.
pub(crate) const CALLS_PER_REQUEST: usize = 16;
/// The batches that a recursive delete sends at a time. If all fail, their keys still fit [`MAX_UNSETTLED_WRITES`].
pub(crate) const BATCHES_PER_REQUEST: usize = 5;

/// Each watch takes a connection to a node, which allows 2048 watchers in all.
pub(crate) const MAX_WATCHES: usize = 1024;
/// Each token has its own connections. The least recently used one loses them.
pub(crate) const MAX_TOKENS: NonZeroUsize = NonZeroUsize::new(256).unwrap();
/// About 15 MB. A key that is forgotten gets a new index, which wakes its queries and fails one `cas`.
pub(crate) const MAX_INDEXES: NonZeroUsize = NonZeroUsize::new(100_000).unwrap();
/// The lock delay of a session that is forgotten starts again.
pub(crate) const MAX_ENDED_SESSIONS: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();
/// A key that is forgotten is removed after the next listing that meets it.
pub(crate) const MAX_KEYS_TO_SWEEP: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();
/// These must never be forgotten, so further writes are refused instead.
pub(crate) const MAX_UNSETTLED_WRITES: usize = 1024;
/// Further unsupported routes are not logged.
pub(crate) const MAX_LOGGED_ROUTES: usize = 64;
