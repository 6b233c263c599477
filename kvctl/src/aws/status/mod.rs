//! `cluster status` and `doctor` for a cluster in AWS.
//!
//! `service` asks whether the nodes serve, `resources` names what differs, `report` is `cluster status`, and `health`
//! has the checks of `doctor`.

pub(super) mod health;
mod next_steps;
pub(super) mod report;
mod resources;
pub(super) mod service;
