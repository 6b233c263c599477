//! Request handling: from a parsed HTTP request to a response. Nothing here knows sockets, TLS or connections.
//!
//! `service` is the entry point. It routes (`action`), validates (`headers`, `query`), authorizes (`auth`, `scope`) and
//! calls a handler: `kv`, `update`, `conditional`, `list`, `batch` and `events` for keys; `cluster`, `ring`, `repair`
//! and `load` for operators; `health`, `probes`, `quorum` and `ui` for monitoring. `audit` writes the audit log.
//! Handlers share `state`, and key handlers get a ticket on the token's account (`accounts`). `terraform` is the state
//! backend. Retries rely on `idempotency_key`, `keyed_write` and `issue_time`, and `locate` leads clients to a replica.
//! `tokens` manages them, and `relay` passes a request on to another node.
//! `internal_keys` keeps our own keys out of listings and watches.

mod accounts;
pub(super) mod action;
pub mod audit;
pub(crate) mod auth;
mod backup;
mod batch;
mod cluster;
pub(crate) mod conditional;
mod cursor;
mod events;
mod forwarded;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
pub(super) mod headers;
mod health;
mod idempotency_key;
mod internal_keys;
mod issue_time;
mod key_in_query;
mod keyed_write;
mod kv;
mod list;
mod load;
mod locate;
mod media;
#[cfg(test)]
pub(super) mod openapi;
mod outcome;
mod plus_sign;
mod probes;
mod query;
mod quorum;
mod relay;
mod repair;
mod restore;
mod ring;
mod scope;
pub mod service;
mod slow;
mod state;
mod terraform;
mod timestamps;
mod tokens;
mod update;

pub(crate) use kvnode_dashboard as ui;
