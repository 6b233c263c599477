//! Measures how the costs of a cluster grow with its size. `docs/internals/resources.md` has the results.
//!
//! `cluster` starts and observes many real daemons, `scenario` takes the measurements, and `table` prints them.
//! `planning` times the ring's planner alone, because computing takes no simulated time.

pub(crate) mod cluster;
mod planning;
pub(crate) mod scenario;
pub(crate) mod table;
