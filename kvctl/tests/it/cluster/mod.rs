//! Tests kvctl with real daemons on loopback addresses.
//!
//! Each test has its own ports and state directory, and leaves no process or file behind. The daemon is the `kvnode`
//! next to the `kvctl` under test. Its own behaviour is tested in `kvnode/tests`.

mod audit;
mod background;
mod closed_pipes;
mod conditions;
mod consul_proxy;
mod containers;
mod credentials;
mod dashboard;
mod drills;
mod health;
mod interruption;
mod keys;
mod library;
mod lifecycle;
mod load;
mod local;
mod lock;
mod lock_jobs;
mod lost_data;
mod maintenance;
mod mirror;
mod monitoring;
mod multiple_clusters;
mod old_nodes;
mod operations;
mod page;
mod pasted_commands;
mod plans;
mod reclaim;
mod recover;
mod recovery;
mod remote_context;
mod resize;
mod rolling;
mod rolling_refused;
mod rolling_resumed;
mod runbook_fixes;
mod runbooks;
mod screens;
mod signals;
mod state;
mod stored_releases;
mod target;
mod terraform_state;
mod token_expiry;
pub(crate) mod tokens;
mod unused_input;
mod verify;
mod walk;

pub(crate) use local::{LocalTestCluster, free_ports};
