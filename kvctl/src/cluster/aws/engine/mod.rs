//! The two engines that create and delete a cluster's resources.
//!
//! `sdk` calls AWS itself, and `terraform` runs the modules of `terraform/`.

pub(super) mod sdk;
pub(super) mod terraform;
