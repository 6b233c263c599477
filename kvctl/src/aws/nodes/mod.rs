//! Reaches and operates a cluster's instances.
//!
//! `sessions` and `access` open tunnels, which `logs` and `prometheus` use. `boot` watches first boots. `roll_driver`
//! restarts nodes, and `replace` replaces their instances. `credentials` and `jobs` install files on them, and
//! `maintenance` reports what needs an operator. `api_call` reaches the API without a tunnel.

pub(super) mod access;
pub(super) mod api_call;
pub(super) mod boot;
pub(super) mod credentials;
pub(super) mod jobs;
pub(super) mod logs;
pub(super) mod maintenance;
pub(super) mod prometheus;
pub(super) mod replace;
pub(super) mod roll_driver;
pub(super) mod sessions;
