//! Serves Consul's key and session API from a kvstore cluster, for `kvctl consul-proxy`. Only kvctl may use this crate.
//!
//! The proxy stores nothing itself, and has no token: each request brings one. In reading order:
//!
//! - Pure: `limits`, `failure`, `session`, `metadata` (the stored form), `rules` (what a write does), `transaction`,
//!   `indexes`, `request` and `response`. `saved` is the part of the stored form that restores and imports need.
//! - `store` is the cluster as one token sees it, and `cluster` implements it with kvclient.
//! - `engine` has the operations, and the safeguards of locks.
//! - `blocking` shares watches among blocking queries, `api` handles a request, and `server` its connection.
//! - `warnings` and `outage` show an operator and a probe why requests fail.

mod api;
mod blocking;
mod cluster;
mod engine;
mod failure;
mod indexes;
mod limits;
mod metadata;
mod outage;
mod request;
mod response;
mod rules;
pub mod saved;
mod server;
mod session;
mod store;
#[cfg(test)]
mod tests;
mod transaction;
mod warnings;

pub use metadata::SessionPrefix;
pub use server::{ProxySettings, serve};
