//! What the providers share in the life of a cluster: options, steps and reports.
//!
//! `request`, `spec_file`, `layout` and `options` are a command's input, and `plan` is what `up` changes. `startup` brings started nodes into service,
//! and `save_context` records how to reach them. `up_report`, `down_report` and `listing` are the commands' results.
//! `certificates` renews those that are due, and `partitions` warns if there are too few. `lost_data` keeps an empty
//! store from replacing a lost one. `deadline` limits the waits.
//!
//! `ring` changes the set of nodes, and `health` assesses them. `unfinished` decides whether a command may follow an
//! interrupted one. `roll_setup` starts a roll, and `node_settings` rolls out the settings that cluster.yaml declares.

pub(crate) mod certificates;
pub(crate) mod closed_start;
pub(crate) mod deadline;
pub(crate) mod declared_tokens;
pub(crate) mod down_report;
pub(crate) mod first_use;
pub(crate) mod health;
pub(crate) mod layout;
pub(crate) mod listing;
pub(crate) mod logs;
pub(crate) mod lost_data;
pub(crate) mod node_settings;
pub(crate) mod options;
pub(crate) mod partitions;
pub(crate) mod plan;
pub(crate) mod request;
pub(crate) mod ring;
pub(crate) mod roll_setup;
pub(crate) mod save_context;
pub(crate) mod spec_file;
pub(crate) mod startup;
pub(crate) mod unfinished;
pub(crate) mod up_report;
