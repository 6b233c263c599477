//! kvctl with real daemons: clusters on this machine's loopback addresses, started, broken, repaired and removed.
//!
//! Each test has ports and a state folder of its own and leaves neither a process nor a file behind. The daemon is
//! the `kvnode` beside the `kvctl` under test. What a daemon does by itself is tested where daemons are built.

mod audit;
mod beside;
mod conditions;
mod dashboard;
mod drills;
mod guest;
mod health;
mod interruption;
mod keys;
mod library;
mod lifecycle;
mod load;
mod local;
mod lock;
mod monitoring;
mod operations;
mod page;
mod reclaim;
mod recover;
mod reshape;
mod rolling;
mod rolling_refused;
mod rolling_resumed;
mod runbooks;
mod state;
mod terraform_state;
mod token_expiry;
mod verify;

pub(crate) use local::{Local, free_ports};
