//! Evaluates this node by what happens to its work, whatever the cause (ADR 0040).
//!
//! `rounds` takes the results of recent commits and client requests every second, and runs a self-test if none has
//! succeeded. `path_health` decides when failures have lasted. `state` has the result for health reports, and
//! `readiness` decides whether it takes the node out of service.

mod path_health;
pub(super) mod readiness;
pub(super) mod rounds;
pub(super) mod state;
