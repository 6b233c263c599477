//! Controls the processes of a local cluster, which has one loopback subnet per zone: `127.0.<zone>.<node>`.
//!
//! `ports` checks that ports are free, `observe` inspects the nodes, and `launch` builds the daemon's command line.
//! `roll` restarts nodes, and `rollback` saves their state. `faults` injects the faults of drills, and `resume_guard`
//! resumes paused nodes if kvctl dies during one. `sockets` lists listeners and `unauthenticated` probes ports, both
//! for verification.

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
