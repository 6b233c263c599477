//! The calls to AWS behind `kvctl verify`.
//!
//! `snapshot` observes, and `repairer` applies the steps of `--fix`. The checks are in `infra::verify`.

pub(super) mod repairer;
pub(super) mod snapshot;
