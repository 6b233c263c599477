//! Clusters on existing machines, which are reached over ssh, set up by Ansible and queried through their API.
//!
//! `cluster_state` stores the cluster's local state. `ssh` runs one command on one host, `facts` gathers a host's
//! facts, and `ansible` runs the playbooks with the `inventory`. `roll` restarts nodes using `service` and
//! `credentials`, and `rollback` saves their state for rollback. `patch` runs a roll's command and
//! reboot, and `faults` injects the faults of drills. `inspection`
//! checks a host's requirements, and `tunnel` reaches a blocked API through ssh. `ssh_config` reads the
//! operator's logins, and `data` finds a node's data. The callers make all decisions.

pub(crate) mod ansible;
pub(crate) mod cluster_state;
pub(crate) mod credentials;
pub(crate) mod data;
pub(crate) mod facts;
mod faults;
pub(crate) mod inspection;
pub(crate) mod inventory;
mod patch;
pub(crate) mod read_token;
pub(crate) mod roll;
mod rollback;
pub(crate) mod service;
pub(crate) mod ssh;
pub(crate) mod ssh_config;
pub(crate) mod tunnel;
