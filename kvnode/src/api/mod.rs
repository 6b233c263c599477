//! The REST API: HTTP/1.1 and HTTP/2 over TLS on port 8080.
//!
//! `transport` owns connections and passes each request to `handlers`, which parse, authorize and call
//! [`crate::node::service::NodeService`]. Handlers never import the transport. Both build on `limits`, `problem` (errors),
//! `body` (request bodies), `response`, `item_json`, `outbox` (unsent responses) and `session` (one connection). The JSON
//! types, the key encoding and the tokens are in the crate `kvnode_api`, which clients share.
//!
//! Limits keep every body small enough for memory; only watches stream. [`crate::admission`] shares that memory out.

mod body;
mod handlers;
mod item_json;
pub(crate) mod limits;
mod outbox;
mod problem;
mod response;
mod session;
mod transport;

pub(crate) use handlers::auth;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use handlers::fuzzing;
pub use handlers::{audit, service};
pub(crate) use kvnode_api::headers::{KV_ACKS, KV_CONSISTENCY, KV_EPOCH, KV_EXPIRES};
pub(crate) use kvnode_api::key_text;
pub use kvnode_api::{tokens, types};
pub use transport::connection;
pub(crate) use transport::listener;

#[cfg(test)]
mod tests;
