//! The logic of a rolling restart (a "roll"), which restarts nodes in turn without affecting clients.
//!
//! It is pure: every decision follows from observations and elapsed time. `observation` is the
//! input, `driver` the provider's interface, and `change` what is rolled out. `settings` compares the nodes' settings
//! with new ones. `safety` and `impact` decide which nodes
//! may go down, and `order` in which order. `gate` and `latency` check a restarted node. `machine` combines them, and
//! `journal` persists its progress.
//!
//! `roll::runner` executes a roll through a provider, and shows its progress.

pub(crate) mod artifacts;
pub(crate) mod change;
pub(crate) mod driver;
pub(crate) mod event;
pub(crate) mod gate;
pub(crate) mod impact;
pub(crate) mod journal;
pub(crate) mod latency;
mod lease_tracker;
pub(crate) mod limits;
pub(crate) mod machine;
pub(crate) mod order;
pub(crate) mod reason;
pub(crate) mod releases;
pub(crate) mod runner;
pub(crate) mod safety;
pub(crate) mod saved_identity;
pub(crate) mod settings;
#[cfg(test)]
mod simulation;
