//! The logic of a rolling restart (a "roll"), which restarts nodes in turn without affecting clients.
//!
//! It is pure: every decision follows from observations and elapsed time. `observation` is the
//! input, `driver` the provider's interface, and `change` what is rolled out. `settings` compares the nodes' settings
//! with new ones. `safety` and `impact` decide which nodes
//! may go down, and `order` in which order. `gate` and `latency` check a restarted node. `machine` combines them, and
//! `journal` persists its progress.
//!
//! `runner::rolling` executes a roll through a provider, and shows its progress.

pub mod change;
pub mod driver;
pub mod event;
pub mod gate;
pub mod impact;
pub mod journal;
pub mod latency;
mod lease_tracker;
pub mod limits;
pub mod machine;
pub mod observation;
pub mod order;
pub mod reason;
pub mod safety;
pub mod settings;
#[cfg(test)]
mod simulation;
