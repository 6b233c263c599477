//! The two engines that create and delete a cluster's resources.
//!
//! `interface` is what `up` asks of them, and `removal` what `down` asks. `sdk` calls AWS itself, and `terraform` runs
//! the modules of `terraform/`.

mod changes;
pub(super) mod interface;
pub(super) mod removal;
pub(super) mod sdk;
pub(super) mod terraform;
