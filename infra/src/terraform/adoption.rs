//! Computes the remaining steps to move a cluster from one engine to the other.
//!
//! The steps follow from the observed state, so an interrupted move can be resumed. The ManagedBy tag names the current
//! engine. A move to Terraform imports everything in the same apply that changes the tags. A move to kvctl changes the
//! tags first, the VPC's last, and only then empties Terraform's state. In the opposite order, Terraform would still be
//! the manager but have an empty state, and would create the cluster a second time.

use std::collections::BTreeSet;

use super::addresses::{AclAssociationIds, ResourceImport, is_in_state, resource_imports};
use super::lock::LockInfo;
use crate::observed::{ObservedCluster, UnreadableKinds};
use crate::plan::{Blocker, Plan, PlanStep as Planned, ResourceComparison, StepAction};
use crate::resource::{DesiredResource, Kind, ResourceKey};

/// The `ManagedBy` value of kvctl's own engine.
pub const KVCTL: &str = "kvctl";
/// The `ManagedBy` value of Terraform.
pub const TERRAFORM: &str = "terraform";
/// The only field that an adoption may change.
const MANAGER_FIELD: &str = "tag ManagedBy";
/// Maximum number of differences that are listed individually when an adoption is refused.
const MAX_REPORTED_DIFFERENCES: usize = 8;

/// The inputs for planning a cluster's move from one engine to the other.
#[derive(Debug, Clone, Copy)]
pub struct AdoptionInputs<'a> {
    /// The desired resources, as kvctl's own engine would create them.
    pub desired: &'a [DesiredResource],
    pub observed: &'a ObservedCluster,
    /// Network ACL association ids, which `observed` does not contain.
    pub lists: &'a AclAssociationIds,
    /// Every address in Terraform's state.
    pub known: &'a BTreeSet<String>,
    /// The lock on Terraform's state, if it is held.
    pub lock: Option<&'a LockInfo>,
}

/// A step of moving a cluster to kvctl's own engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Sets the `ManagedBy` tags to kvctl.
    Tag {
        /// A plan that changes only the `ManagedBy` tags.
        plan: Box<Plan>,
    },
    /// Removes all resources from Terraform's state.
    Forget { addresses: Vec<String> },
}

/// The reason why a cluster cannot move to the other engine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdoptionRefusal {
    #[error("the cluster has no resources")]
    Absent,
    /// Some resources could not be read.
    #[error("cannot read {}: {}", .0.action, .0.reason)]
    Unseen(UnreadableKinds),
    #[error("Terraform's state is locked by {}", .0.holder())]
    Locked(Box<LockInfo>),
    /// A resource is managed by neither kvctl nor Terraform.
    #[error("{id} is managed by {manager}")]
    ThirdManager {
        id: String,
        /// The resource's `ManagedBy` tag.
        manager: String,
    },
    /// The cluster has drifted, so the new engine would have to change more than the tag.
    #[error("the cluster does not match its specification: {}", .0.join("; "))]
    NotWhole(Vec<String>),
}

/// Returns the resources that are not yet in Terraform's state. If there are none, only Terraform's plan shows whether
/// the move is complete: an interrupted apply may have imported a resource without updating it.
///
/// # Errors
/// See [`AdoptionRefusal`].
pub fn plan_move_to_terraform(inputs: &AdoptionInputs<'_>) -> Result<Vec<ResourceImport>, AdoptionRefusal> {
    // Both directions have the same preconditions. The plan itself is not needed, because Terraform changes the tags.
    let _retagging = plan_retagging(inputs)?;

    let AdoptionInputs { desired, observed, lists: acl_associations, known: addresses_in_state, .. } = *inputs;
    let mut imports = resource_imports(&ResourceComparison::of(desired, observed), acl_associations);
    imports.retain(|import| !is_in_state(&import.address, |address| addresses_in_state.contains(address)));
    Ok(imports)
}

/// Returns the remaining steps to make kvctl's own engine the manager.
///
/// # Errors
/// See [`AdoptionRefusal`].
pub fn plan_move_to_kvctl(inputs: &AdoptionInputs<'_>) -> Result<Vec<Step>, AdoptionRefusal> {
    let mut steps = Vec::new();
    let retagging = plan_retagging(inputs)?;
    if !retagging.is_empty() {
        steps.push(Step::Tag { plan: Box::new(order_vpc_last(retagging)) });
    }

    let addresses_in_state = inputs.known;
    if !addresses_in_state.is_empty() {
        steps.push(Step::Forget { addresses: addresses_in_state.iter().cloned().collect() });
    }
    Ok(steps)
}

/// Returns the plan that sets every `ManagedBy` tag to kvctl. Refuses if Terraform's state is locked, or the cluster is
/// unreadable, absent, managed by a third tool, or differs from its specification in more than that tag.
fn plan_retagging(inputs: &AdoptionInputs<'_>) -> Result<Plan, AdoptionRefusal> {
    if let Some(lock) = inputs.lock {
        return Err(AdoptionRefusal::Locked(Box::new(lock.clone())));
    }

    let mut plan = Plan::between(inputs.desired, inputs.observed);
    let mut mismatches = Vec::new();
    for blocker in std::mem::take(&mut plan.blockers) {
        match blocker {
            Blocker::Unseen(unseen) => return Err(AdoptionRefusal::Unseen(unseen)),
            // Terraform is one of the two engines of the move, so its tag is expected.
            Blocker::OtherManager { manager, .. } if manager == TERRAFORM => {}
            Blocker::OtherManager { id, manager } => return Err(AdoptionRefusal::ThirdManager { id, manager }),
            Blocker::Foreign { .. } | Blocker::Fixed { .. } | Blocker::AmbiguousVolume { .. } => {
                mismatches.push(blocker.to_string());
            }
        }
    }

    // A cluster that has only the resources that `cluster down` leaves behind counts as absent.
    if plan.ids.iter().all(|(key, _)| is_retained_by_down(key)) {
        return Err(AdoptionRefusal::Absent);
    }

    mismatches.extend(plan.steps.iter().filter(|step| !changes_only_manager_tag(step)).map(describe_step));
    if mismatches.is_empty() { Ok(plan) } else { Err(AdoptionRefusal::NotWhole(truncate_mismatches(mismatches))) }
}

/// Replaces the mismatches beyond the reporting limit with their count.
fn truncate_mismatches(mut mismatches: Vec<String>) -> Vec<String> {
    let more = mismatches.len().saturating_sub(MAX_REPORTED_DIFFERENCES);
    mismatches.truncate(MAX_REPORTED_DIFFERENCES);
    if more > 0 {
        mismatches.push(format!("and {more} more"));
    }
    mismatches
}

/// Whether `cluster down` retains this resource.
const fn is_retained_by_down(key: &ResourceKey) -> bool {
    matches!(key.kind, Kind::Volume | Kind::Parameter | Kind::Bucket | Kind::Topic)
}

fn changes_only_manager_tag(step: &Planned) -> bool {
    match &step.action {
        StepAction::Update { changes, .. } => changes.iter().all(|change| change.field == MANAGER_FIELD),
        StepAction::Create { .. } | StepAction::Await { .. } | StepAction::Delete { .. } => false,
    }
}

/// Describes how a step's resource deviates from the specification. The `ManagedBy` tag is omitted,
/// because the move is expected to change it.
fn describe_step(step: &Planned) -> String {
    let what = match &step.action {
        StepAction::Create { .. } => "is missing".to_owned(),
        StepAction::Await { .. } => "is still being created".to_owned(),
        StepAction::Delete { found } => format!("({}) is not part of it", found.id),
        StepAction::Update { changes, .. } => {
            let fields = changes.iter().filter(|change| change.field != MANAGER_FIELD);
            format!("differs in {}", fields.map(|change| change.field.as_str()).collect::<Vec<_>>().join(", "))
        }
    };
    format!("{} {what}", step.key)
}

/// Moves the VPC's retagging to the end. Until then, commands that read its tag still see Terraform as the manager.
fn order_vpc_last(mut plan: Plan) -> Plan {
    let (mut vpc_steps, mut other_steps): (Vec<Planned>, Vec<Planned>) =
        plan.steps.into_iter().partition(|step| step.key.kind == Kind::Vpc);
    // `after` holds the indexes of the steps to wait for. Only the VPC's tag update waits, for all the others.
    for step in &mut other_steps {
        step.after.clear();
    }
    for step in &mut vpc_steps {
        step.after = (0..other_steps.len()).collect();
    }
    plan.steps = other_steps;
    plan.steps.append(&mut vpc_steps);
    plan
}

#[cfg(test)]
mod tests;
