//! The asynchronous shell of the daemon: drives the pure state machines of `protocol` with storage, peers and timers.
//!
//! The API sees only [`service::NodeService`], [`operation`] and [`watch`]. `node` is the handle that implements the
//! service, and `peer_service` handles the requests of other nodes. Both call into groups, one directory each, which
//! `groups` builds.
//!
//! Each group has its own state and imports only groups below it. From the bottom: `membership`, `replica`; then
//! `coordinator` and `watch` for clients, and `repair`, `ring` and `gc` for background work. `outcomes` evaluates the
//! results of the work, `tokens` keeps who may call the API, and `status` reads them all.

mod admin;
mod coordinator;
mod gc;
mod groups;
pub(crate) mod internal_keys;
mod lease;
mod membership;
#[expect(clippy::module_inception, reason = "the handle of a node is a node")]
pub mod node;
pub(crate) mod operation;
mod outcomes;
mod parts;
mod peer_service;
mod repair;
mod replica;
mod ring;
pub mod service;
mod status;
mod tokens;
pub(crate) mod watch;

#[cfg(test)]
mod tests;

pub use self::membership::gossip;
pub(crate) use self::membership::{identity, lineage};
pub(crate) use self::parts::LoadError;
pub(crate) use self::replica::claim;
pub(crate) use self::ring::adoption;
