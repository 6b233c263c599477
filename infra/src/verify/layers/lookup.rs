//! Maps desired resources to observed ones and back, using the planner's matching.
//!
//! Resources that the planner would replace are included, because they exist. Resources that are being deleted count as
//! absent.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::plan::{Plan, PlanStep, StepAction};
use crate::resource::{DesiredResource, Kind, Reference, ResourceKey};
use crate::verify::check::CheckContext;

/// A two-way index of desired and observed resources.
pub(crate) struct ResourceIndex<'a> {
    by_key: BTreeMap<&'a ResourceKey, &'a ObservedResource>,
    by_id: BTreeMap<(Kind, &'a str), &'a ObservedResource>,
    keys: BTreeMap<(Kind, &'a str), &'a ResourceKey>,
    plan: &'a Plan,
}

impl<'a> ResourceIndex<'a> {
    pub(crate) fn of(context: &CheckContext<'a>) -> Self {
        Self::between(context.desired, &context.snapshot.observed, context.drift)
    }

    /// `plan` must have been computed from `desired` and `observed`.
    pub(crate) fn between(desired: &'a [DesiredResource], observed: &'a ObservedCluster, plan: &'a Plan) -> Self {
        let existing =
            observed.found.iter().filter(|found| !matches!(found.condition, ResourceStatus::Deleting { .. }));
        let by_id: BTreeMap<_, _> = existing.map(|found| ((found.kind(), found.id.as_str()), found)).collect();

        let mut by_key: BTreeMap<&ResourceKey, &ObservedResource> = BTreeMap::new();
        for (key, id) in matched_ids(desired, plan) {
            if let Some(&found) = by_id.get(&(key.kind, id)) {
                by_key.insert(key, found);
            }
        }
        let keys = by_key.iter().map(|(key, found)| ((key.kind, found.id.as_str()), *key)).collect();
        Self { by_key, by_id, keys, plan }
    }

    /// Returns the observed resource for a desired key.
    pub(crate) fn by_key(&self, key: &ResourceKey) -> Option<&'a ObservedResource> {
        self.by_key.get(key).copied()
    }

    /// Like [`ResourceIndex::by_key`], by kind and role.
    pub(crate) fn by_role(&self, kind: Kind, role: &str) -> Option<&'a ObservedResource> {
        self.by_key(&ResourceKey::new(kind, role))
    }

    /// Returns the observed resource with this id.
    pub(crate) fn by_id(&self, kind: Kind, id: &str) -> Option<&'a ObservedResource> {
        self.by_id.get(&(kind, id)).copied()
    }

    /// Returns the desired key of the observed resource with this id.
    pub(crate) fn key_of(&self, kind: Kind, id: &str) -> Option<&'a ResourceKey> {
        self.keys.get(&(kind, id)).copied()
    }

    /// The role of the desired resource that a reference names.
    pub(crate) fn role_of(&self, kind: Kind, reference: &Reference) -> Option<&'a str> {
        match reference {
            Reference::Id(id) => self.key_of(kind, id).map(|key| key.role.as_str()),
            Reference::Key(_) => None,
        }
    }

    /// Returns the create and update steps for a kind, except those that only set tags.
    pub(crate) fn repair_steps(&self, kind: Kind) -> impl Iterator<Item = &'a PlanStep> + use<'a> {
        self.plan.steps.iter().filter(move |step| step.kind() == kind).filter(|step| match &step.action {
            StepAction::Create { .. } => true,
            StepAction::Update { changes, .. } => changes.iter().any(|change| !change.field.starts_with("tag ")),
            StepAction::Await { .. } | StepAction::Delete { .. } => false,
        })
    }

    /// Returns the step that creates or updates this resource.
    pub(crate) fn repair_step(&self, key: &ResourceKey) -> Option<&'a PlanStep> {
        self.repair_steps(key.kind).find(|step| step.key == *key)
    }
}

/// Pairs each desired key with the id of the existing resource that the plan keeps or replaces for it.
fn matched_ids<'a>(desired: &[DesiredResource], plan: &'a Plan) -> Vec<(&'a ResourceKey, &'a str)> {
    let desired_keys: BTreeSet<&ResourceKey> = desired.iter().map(|resource| &resource.key).collect();
    let kept = plan.ids.iter().map(|(key, id)| (key, id.as_str()));
    // The delete step of a replacement has the key of the desired resource.
    let replaced = plan.steps.iter().filter_map(|step| match &step.action {
        StepAction::Delete { found } if desired_keys.contains(&step.key) => Some((&step.key, found.id.as_str())),
        _ => None,
    });
    kept.chain(replaced).collect()
}
