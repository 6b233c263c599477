//! The process runtime: the only module that spawns tasks, sleeps or reads clocks. It also sets up logging.
//!
//! All other modules go through it, so that shutdown, panics and time are handled in one place. It knows nothing about
//! nodes. The parts that kvctl also needs are in the crate `kvnode_runtime`.

pub(crate) mod cluster_name;
pub(crate) mod descriptors;
pub mod expiry;
pub mod log;
pub(crate) mod recent_results;
pub mod safeguard;
pub(crate) mod sliced;
pub(crate) mod wal_file;
pub mod worker;

pub use kvnode_runtime::{clock, lock_file, log_file, memory, tasks};

/// The simulator replaces this module, so that each run can disable one safeguard.
#[inline(always)]
const fn disabled_safeguard() -> Option<safeguard::Safeguard> {
    None
}
