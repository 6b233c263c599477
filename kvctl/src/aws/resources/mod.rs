//! Reads, changes and shows a cluster's resources through the SDK.
//!
//! `observe` reads and plans, and `preflight` finds what AWS would refuse. `apply` runs the steps while `progress`
//! displays them. `overview` counts resources, `remains` lists those that still cost money, and `kept_bucket` the
//! backups that outlive a cluster.
//! `review` warns of a specification's risks, and `short_plan` fits a plan to a terminal. `alternative` finds
//! settings that the preflight accepts.

mod alternative;
pub(super) mod apply;
pub(super) mod kept_bucket;
pub(super) mod observe;
pub(super) mod overview;
pub(super) mod preflight;
pub(super) mod progress;
#[cfg(test)]
mod progress_tests;
pub(super) mod remains;
pub(super) mod review;
pub(super) mod short_plan;
pub(super) mod snapshots;
