//! The fixed limits of requests and responses, which clients can rely on.
//!
//! Limits that an operator can set, and those that only protect the server, are in the daemon's `api::limits`.

use std::time::Duration;

/// The maximum size of a request head: ample for a token and a fully percent-encoded key of 1024 bytes.
pub const MAX_HEAD_BYTES: usize = 16 * 1024;
/// The maximum number of operations in a batch. It bounds the batch's memory.
pub const MAX_BATCH_OPERATIONS: usize = 100;
/// The maximum size of a batch body: a hundred values of about 30 KiB.
pub const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The maximum size of an admin request body: enough for the names of several hundred nodes.
pub const MAX_ADMIN_BYTES: usize = 64 * 1024;
/// The maximum number of keys in one page of a listing. It bounds the client's memory.
pub const MAX_LIST_KEYS: usize = 1000;
/// The maximum number of keys in a page that includes values.
pub const MAX_LIST_VALUES: usize = 100;
/// The total value size at which a page or batch response is truncated, so that it fits in a client's memory.
pub const MAX_ANSWER_VALUE_BYTES: usize = 8 * 1024 * 1024;
/// Timeout of an operation that does not set one.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest timeout that an operation may set.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// A node refuses a request whose `Kv-Issued` is more than this many seconds old. Results are kept for a minute.
pub const MAX_ISSUE_AGE_SECONDS: u32 = 50;
