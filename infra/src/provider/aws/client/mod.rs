//! The SDK clients, and the handling that all calls share.
//!
//! `clients` holds the service clients. `connector` sends every request, at the rate that `rate_limit` allows. `call`
//! runs one call, `pages` follows pagination, and `failure` classifies errors. `credentials` renews the credentials,
//! and `login` looks after a session of `aws login`.

pub(super) mod call;
pub(super) mod clients;
pub(super) mod connector;
mod credentials;
pub(super) mod failure;
mod login;
pub(super) mod pages;
pub(super) mod rate_limit;
pub(super) mod retry;
