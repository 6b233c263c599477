//! Applies a plan through the SDK, and shows resources.
//!
//! `apply` runs the steps while `progress` displays them. `overview` counts resources. `remains` lists those that still
//! cost money, and `kept_bucket` the backups that outlive a cluster.

pub(super) mod apply;
pub(super) mod kept_bucket;
pub(super) mod overview;
pub(super) mod progress;
#[cfg(test)]
mod progress_tests;
pub(super) mod remains;
