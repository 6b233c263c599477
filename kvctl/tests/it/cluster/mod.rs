//! Tests kvctl with real daemons on loopback addresses.
//!
//! Each test has its own ports and state directory, and leaves no process or file behind. The daemon is the `kvnode`
//! next to the `kvctl` under test. Its own behaviour is tested in `kvnode/tests`.

mod audit;
pub(crate) mod background;
mod closed_pipes;
mod conditions;
mod containers;
mod credentials;
mod drills;
pub(crate) mod health;
mod interruption;
mod lifecycle;
mod load;
pub(crate) mod local;
mod lost_data;
mod maintenance;
mod monitoring;
mod multiple_clusters;
mod old_nodes;
mod operations;
mod pasted_commands;
mod plans;
mod reclaim;
mod recover;
mod recovery;
pub(crate) mod remote_context;
mod resize;
pub(crate) mod rolling;
mod rolling_refused;
mod rolling_resumed;
mod runbook_fixes;
mod runbooks;
mod screens;
mod signals;
mod state;
mod stored_releases;
mod target;
mod unused_input;
mod verify;
mod walk;

pub(crate) use local::{LocalTestCluster, free_ports};
