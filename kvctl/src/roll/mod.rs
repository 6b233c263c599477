//! A rolling restart (a "roll"), which restarts nodes in turn without affecting clients.
//!
//! The decisions are pure: each follows from a `nodes::observation` and the elapsed time. `driver` is the provider's
//! interface, and `change` what is rolled out. `settings` compares the nodes' settings with new ones. `safety` and
//! `impact` decide which nodes may go down, and `order` in which order. `gate` and `latency` check a restarted node.
//! `machine` combines them, and `journal` is its progress.
//!
//! Four modules do I/O. `runner` executes a roll through a driver, and shows its progress. `releases` refuses to skip a
//! release, `artifacts` stores a change's files, and `saved_identity` keeps a certificate for a rollback.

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
