//! The plan of `cluster up`: one value that lists everything the command would change, for every provider.
//!
//! `cluster_plan` is that value, and `change` is one entry. A provider adds its resources and nodes, and `cluster::change`
//! adds the tokens and the release. `specification` compares the file with the recorded one. `output` and `markdown`
//! print the plan. `saved` is the file of `plan --out`, `review` keeps `up --plan` within it, and `revision` shows that
//! such a file is outdated.

mod change;
mod cluster_plan;
mod markdown;
mod output;
mod review;
pub(crate) mod revision;
mod saved;
mod specification;
#[cfg(test)]
mod tests;

pub(crate) use self::change::{Action, Change, Subject};
pub(crate) use self::cluster_plan::{ClusterPlan, Consent, HazardKind, PlanBasis, SETTINGS_RESTART};
#[cfg(feature = "aws")]
pub(crate) use self::cluster_plan::{CostChange, Unknown};
#[cfg(feature = "aws")]
pub(crate) use self::output::MAX_LINES_BELOW_VERDICT;
pub(crate) use self::review::PlanReview;
pub(crate) use self::saved::SavedPlan;
