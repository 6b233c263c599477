//! Clusters of local processes on loopback addresses, with one subnet per zone: `127.0.<zone>.<node>`.
//!
//! `process` starts, identifies and signals daemons, and never touches a process that is not ours. `ports` checks that
//! ports are free, `observe` inspects the nodes, `launch` builds the daemon's command line, and `bootstrap` turns
//! started daemons into a serving cluster. `roll` restarts nodes, `rollback` saves their state for rollback, and
//! `artifacts` stores their binaries and configuration. `faults` injects the faults of drills. `sockets` lists
//! listeners and `unauthenticated` probes ports, both for verification. `resume_guard` resumes paused nodes
//! if kvctl dies during a drill.

mod command_error;
mod faults;
pub(crate) mod launch;
pub(crate) mod observe;
pub(crate) mod ports;
mod resume_guard;
pub(crate) mod roll;
mod rollback;
pub(crate) mod sockets;
pub(crate) mod unauthenticated;
