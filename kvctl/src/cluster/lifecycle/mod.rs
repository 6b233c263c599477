//! The steps and reports of `cluster up`, `down` and `list` that providers share.
//!
//! `startup` brings started nodes into service, and `save_context` records how to reach them. `up_report`,
//! `down_report` and `listing` are the commands' results. `certificates` renews those that are due, and `partitions`
//! warns if there are too few. `lost_data` keeps an empty store from replacing a lost one. `deadline` limits the waits.
//! `node_settings` rolls out the settings that cluster.yaml declares.

pub(super) mod certificates;
pub(super) mod closed_start;
pub(super) mod deadline;
pub(super) mod down_report;
pub(crate) mod first_use;
pub(crate) mod listing;
pub(super) mod lost_data;
pub(crate) mod node_settings;
pub(super) mod partitions;
pub(crate) mod save_context;
pub(super) mod startup;
pub(super) mod up_report;
