//! The names of the API's own HTTP headers.
//!
//! Like the JSON fields, they are never renamed or given a new meaning.

use http::header::HeaderName;

/// The durability receipt of a write: `replicas=3/3; zones=3`.
pub const KV_ACKS: HeaderName = HeaderName::from_static("kv-acks");
/// The ring epoch that an operation ran under.
pub const KV_EPOCH: HeaderName = HeaderName::from_static("kv-epoch");
/// When the value that was read or written expires, RFC 3339 in UTC; absent if it has no TTL.
pub const KV_EXPIRES: HeaderName = HeaderName::from_static("kv-expires");
/// Set to `one` on responses with weaker guarantees than a quorum gives.
pub const KV_CONSISTENCY: HeaderName = HeaderName::from_static("kv-consistency");
/// The idempotency key of a conditional write: a retry with the same key is applied only once.
pub const KV_OPERATION: HeaderName = HeaderName::from_static("kv-operation");
/// The standard idempotency key, for any write of keys. A version 7 UUID also supplies the issue time.
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Marks a batch as part of a prefix delete, for the audit log. The value is the prefix, percent-encoded like a key.
pub const KV_DELETE_PREFIX: HeaderName = HeaderName::from_static("kv-delete-prefix");
/// The version of a value or a deletion, which is a fencing token; see [`crate::version`].
pub const KV_VERSION: HeaderName = HeaderName::from_static("kv-version");
/// The sequence number of an update within a session. [`KV_OPERATION`] then holds the session id.
pub const KV_SEQUENCE: HeaderName = HeaderName::from_static("kv-sequence");
/// The id of the cluster, on listings. A cluster that is created again under the same name gets a new id.
pub const KV_CLUSTER: HeaderName = HeaderName::from_static("kv-cluster");
/// The `next` of a listing, so that a client can ask for the next page before it has parsed this one.
pub const KV_NEXT: HeaderName = HeaderName::from_static("kv-next");
/// The node's time in whole seconds since 1970, on every response.
pub const KV_TIME: HeaderName = HeaderName::from_static("kv-time");
/// When a write with an idempotency key was first sent, derived from [`KV_TIME`]. It is the same in every attempt.
pub const KV_ISSUED: HeaderName = HeaderName::from_static("kv-issued");
/// The session of a conditional write and its number in that session, as `ID:NUMBER`.
pub const KV_SESSION: HeaderName = HeaderName::from_static("kv-session");
/// Set to `lease` on the renewal or release of a lock, which then does not wait behind its token's other requests.
pub const KV_PRIORITY: HeaderName = HeaderName::from_static("kv-priority");
/// Set to `true` on a request for one key, to ask for [`KV_REPLICA`].
pub const KV_LOCATE: HeaderName = HeaderName::from_static("kv-locate");
/// The API address of a node in the same zone that holds the key, if the responding node does not.
pub const KV_REPLICA: HeaderName = HeaderName::from_static("kv-replica");
/// Set to `true` on the requests of a restore, which a closed cluster serves. On a bootstrap, the ring starts closed.
pub const KV_RESTORE: HeaderName = HeaderName::from_static("kv-restore");
/// `true` or `false` on a listing or a watch: whether it includes the saved versions of Terraform states.
#[doc(hidden)]
pub const KV_HISTORY: HeaderName = HeaderName::from_static("kv-history");
