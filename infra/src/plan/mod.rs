//! Computes a plan: the difference between desired and observed resources.
//!
//! [`Plan::between`] and [`Plan::removal`] are pure. The plan contains every decision with its reason and risk, in an
//! executable order, so `apply` makes none. A plan can be applied after a prompt if the resources have not changed
//! ([`Plan::basis`]). Resources that could not be read block the plan, and foreign resources are never changed.

mod build;
mod compare;
mod comparison;
mod data_volume;
mod decide;
mod differences;
mod matching;
mod order;
mod outage;
mod owned;
mod policy_removal;
mod public_access;
mod render;
mod repair;
mod risk;
mod role_upgrade;
mod staleness;
mod subset;
mod summary;
#[cfg(test)]
pub(crate) mod tests;
mod transition;
mod unattended;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use build::with_manager_tag;
pub use comparison::ResourceComparison;
pub(crate) use comparison::{DuplicateResource, ExtraResource, MatchedResource};
pub use data_volume::{DataVolumes, UnprovenVolume};
pub use differences::{DifferenceState, ResourceDifference};
pub(crate) use matching::is_default_group;
pub use outage::Outage;
pub use public_access::NewPublicAccess;
pub(crate) use render::shorten_value;
pub use repair::ReplacementRequest;
pub use role_upgrade::RoleUpgrade;
pub use staleness::StalePlan;
pub use transition::is_machine_of;
pub use transition::{NodeTransition, TransitionState};
pub use unattended::{NodeRepairs, RepairAction, RepairFacts};

use crate::observed::{ObservedResource, UnreadableKinds};
use crate::resource::{DesiredResource, Kind, OnChange, ROLE_TAG, ResourceKey};

/// The version of a plan's JSON.
pub const FORMAT: u32 = 1;

/// The index of a step in its plan.
pub type StepId = usize;

/// The impact of a step on a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    /// Clients are not affected.
    Safe,
    /// Traffic may be interrupted for a moment.
    Disruptive,
    /// Deletes a resource that served traffic or held data.
    Destructive,
}

/// A resource field whose observed value differs from the desired one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldDifference {
    /// The field's name, or `tag NAME` for a tag.
    pub field: String,
    /// The observed value.
    pub from: String,
    /// The desired value.
    pub to: String,
    /// The action that the difference requires.
    pub on_change: OnChange,
}

/// The action of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepAction {
    /// Creates the resource and waits until it is ready.
    Create { resource: DesiredResource },
    /// Changes the resource in place and waits until it is ready.
    Update { id: String, resource: DesiredResource, changes: Vec<FieldDifference> },
    /// Waits until a pending resource is ready, without changing it.
    Await { id: String, resource: DesiredResource },
    /// Deletes the resource and waits until it is gone.
    Delete { found: ObservedResource },
}

/// One action on one resource, with its reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanStep {
    /// The resource's key. When an undesired resource is deleted, its id replaces the role.
    pub key: ResourceKey,
    /// The resource's display name.
    pub name: String,
    pub action: StepAction,
    /// The human-readable reason for the step.
    pub because: String,
    pub risk: Risk,
    /// The steps that must finish first. All have a lower index than this one.
    pub after: BTreeSet<StepId>,
}

impl PlanStep {
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.key.kind
    }
}

/// A reason that a plan cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Blocker {
    /// Some resources could not be read.
    #[error("cannot read {} ({}): {}", format_kinds(&.0.kinds), .0.action, .0.reason)]
    Unseen(UnreadableKinds),
    /// A resource that the cluster does not own has the name of a desired resource.
    #[error("{key}: {name} ({id}) exists but does not belong to this cluster: {why}")]
    Foreign {
        /// The resource that cannot be created.
        key: ResourceKey,
        name: String,
        /// Id of the foreign resource.
        id: String,
        /// The evidence, for example `it has no tag kvstore:cluster`.
        why: String,
    },
    /// Another engine manages the cluster.
    #[error("{id} is managed by {manager}; only one engine can manage a cluster")]
    #[serde(rename = "other_writer")]
    OtherManager {
        /// Id of a resource that the other engine has tagged.
        id: String,
        /// The resource's `ManagedBy` tag.
        #[serde(rename = "writer")]
        manager: String,
    },
    /// The plan changes a setting that is fixed when the cluster forms.
    #[error(
        "the cluster was formed with {formed} {what}, which cannot be changed to {desired}; keep the current {what}, \
         or create a new cluster from a backup with --restore-from"
    )]
    Fixed {
        /// The setting that cannot change: `replicas` or `partitions`.
        what: String,
        /// The value that the nodes were started with.
        formed: String,
        #[serde(rename = "wanted")]
        desired: String,
    },
    /// Several volumes have a node's tags, and none is attached to the node or recorded as its volume.
    #[error(
        "the data of node {node} may be on any of {}; find the right volume, and remove the tag {ROLE_TAG} from the \
         others (a restored copy has a SnapshotId and a later CreateTime)",
        ids.join(", ")
    )]
    AmbiguousVolume { node: String, ids: Vec<String> },
}

fn format_kinds(kinds: &[Kind]) -> String {
    kinds.iter().map(|kind| format!("{}s", kind.noun())).collect::<Vec<_>>().join(", ")
}

/// Information that causes no step, such as an ignored difference or a retained volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanNote {
    pub key: ResourceKey,
    pub name: String,
    pub text: String,
}

/// The steps that reach the desired state, and any blockers that prevent them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// See [`FORMAT`].
    pub format: u32,
    /// The cluster's name (`project-environment`).
    pub cluster: String,
    /// The cluster's [fingerprint](crate::observed::ObservedCluster::fingerprint) at planning time.
    pub basis: String,
    /// The steps, in dependency order.
    pub steps: Vec<PlanStep>,
    /// Ids of the desired resources that exist, for resolving references.
    pub ids: Vec<(ResourceKey, String)>,
    /// The plan can be applied only if this is empty.
    pub blockers: Vec<Blocker>,
    pub notes: Vec<PlanNote>,
}
