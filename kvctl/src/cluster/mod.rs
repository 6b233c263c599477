//! The operations on a cluster of any provider. They take plain options, not flags.
//!
//! `dispatch` is the only place that chooses between `local`, `hosts` and `aws`. `change` is `plan` and `up`. `credentials` and `monitoring` work
//! through `dispatch::ClusterHandle`. `contexts` saves how to reach a cluster, and `machine_checks` are the checks of
//! this machine in `doctor`.

pub(crate) mod change;
pub(crate) mod contexts;
pub(crate) mod credentials;
pub(crate) mod dispatch;
mod machine_checks;
pub(crate) mod monitoring;
