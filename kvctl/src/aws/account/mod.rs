//! Connects to a cluster's account, and translates its failures.
//!
//! `state_dir` names the cluster's local files, and `failure` turns failed calls into errors. `binaries` selects the
//! programs for the instances, `connection` opens the account, and `placement` fits the nodes into an existing VPC.
//! `daemon_record` records what new instances get, and `volumes` which volume each node uses.

pub(super) mod binaries;
pub(super) mod connection;
pub(super) mod daemon_record;
pub(super) mod failure;
pub(super) mod placement;
pub(super) mod state_dir;
pub(super) mod volumes;
