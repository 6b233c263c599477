//! Records what each step of a repair changes, and plans how to revert it.
//!
//! A record is made before its step runs and holds everything that the step removes. The undo is an ordinary plan,
//! which can be shown, checked and applied step by step. Resources that have since vanished or been restored are
//! skipped.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::observed::{ObservedCluster, ObservedResource};
use crate::plan::{FORMAT as PLAN_FORMAT, FieldDifference, Plan, PlanStep, Risk, StepAction};
use crate::resource::{DesiredResource, OnChange, ResourceKey};

/// The only supported version of the undo file format.
pub const FORMAT: u32 = 1;
/// The size limit of an undo file; enough for thousands of steps.
pub const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The effect of one repair step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordedChange {
    /// The resource was created.
    Made,
    /// The resource was updated in place.
    Changed {
        before: ObservedResource,
    },
    Deleted {
        before: ObservedResource,
    },
}

/// The undo record of one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoRecord {
    pub key: ResourceKey,
    pub name: String,
    pub change: RecordedChange,
}

/// A repair's records, in the order of its steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoLog {
    /// The undo log's format version, which must equal [`FORMAT`].
    pub format: u32,
    pub cluster: String,
    /// The AWS account id.
    pub account: String,
    pub records: Vec<UndoRecord>,
}

/// The reason why an undo file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the file has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLong { bytes: usize },
    #[error("this is not an undo file")]
    Unreadable(#[source] serde_json::Error),
    #[error("the file has format {found}, but this kvctl reads format {FORMAT}")]
    Format { found: u32 },
}

impl UndoRecord {
    /// Records a step before it is applied. Returns `None` for a step that only waits, and for an update of a resource
    /// that was not observed, because there is no earlier state to restore.
    #[must_use]
    pub fn of(step: &PlanStep, observed: &ObservedCluster) -> Option<Self> {
        let observed_by_id = |id: &str| {
            let is_match = |resource: &&ObservedResource| resource.kind() == step.kind() && resource.id == id;
            observed.found.iter().find(is_match).cloned()
        };
        let change = match &step.action {
            StepAction::Create { .. } => RecordedChange::Made,
            StepAction::Update { id, .. } => RecordedChange::Changed { before: observed_by_id(id)? },
            StepAction::Delete { found } => RecordedChange::Deleted { before: found.clone() },
            StepAction::Await { .. } => return None,
        };
        Some(Self { key: step.key.clone(), name: step.name.clone(), change })
    }
}

impl UndoLog {
    /// Returns an empty undo log.
    #[must_use]
    pub const fn new(cluster: String, account: String) -> Self {
        Self { format: FORMAT, cluster, account, records: Vec::new() }
    }

    /// Serializes the log as pretty-printed JSON.
    ///
    /// # Errors
    /// Never fails for records from [`UndoRecord::of`].
    pub fn to_json(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self)
    }

    /// Parses an undo file.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub fn from_json(text: &str) -> Result<Self, LoadError> {
        if text.len() > MAX_BYTES {
            return Err(LoadError::TooLong { bytes: text.len() });
        }
        let undo: Self = serde_json::from_str(text).map_err(LoadError::Unreadable)?;
        if undo.format == FORMAT { Ok(undo) } else { Err(LoadError::Format { found: undo.format }) }
    }

    /// Plans the reversal of all steps, last first. `known` maps keys to current ids, as in `Plan::ids`.
    #[must_use]
    pub fn plan(&self, observed: &ObservedCluster, known: &[(ResourceKey, String)]) -> Plan {
        let mut steps: Vec<PlanStep> = Vec::new();
        for record in self.records.iter().rev() {
            if let Some(action) = reverse_action(record, observed, known) {
                // Run the steps sequentially, because only the repair's own order is known to work.
                let previous_step = steps.len().checked_sub(1);
                let after = BTreeSet::from_iter(previous_step);
                let risk = if matches!(action, StepAction::Delete { .. }) { Risk::Disruptive } else { Risk::Safe };
                let key = record.key.clone();
                let name = record.name.clone();
                steps.push(PlanStep { key, name, action, because: "a fix is being undone".to_owned(), risk, after });
            }
        }
        Plan {
            format: PLAN_FORMAT,
            cluster: self.cluster.clone(),
            basis: observed.fingerprint(),
            steps,
            ids: known.to_vec(),
            blockers: Vec::new(),
            notes: Vec::new(),
        }
    }
}

/// Returns the action that reverts a record, or `None` if the resource has vanished or is already restored. `known`
/// maps keys to current ids.
fn reverse_action(
    record: &UndoRecord,
    observed: &ObservedCluster,
    known: &[(ResourceKey, String)],
) -> Option<StepAction> {
    let observed_by_id = |id: &str| {
        observed.found.iter().find(|resource| resource.kind() == record.key.kind && resource.id == id).cloned()
    };
    match &record.change {
        RecordedChange::Made => {
            let id = known.iter().find(|(key, _)| *key == record.key).map(|(_, id)| id)?;
            Some(StepAction::Delete { found: observed_by_id(id)? })
        }
        RecordedChange::Changed { before } => {
            let now = observed_by_id(&before.id)?;
            let changes = differences(&now, before);
            if changes.is_empty() {
                return None;
            }
            Some(StepAction::Update { id: now.id, resource: to_desired_resource(&record.key, before), changes })
        }
        RecordedChange::Deleted { before } => {
            // A restored resource has a new id, so also match by content.
            let is_same = |resource: &ObservedResource| {
                resource.id == before.id || (resource.spec == before.spec && resource.tags == before.tags)
            };
            let is_restored =
                observed.found.iter().any(|resource| resource.kind() == before.kind() && is_same(resource));
            if is_restored {
                return None;
            }
            Some(StepAction::Create { resource: to_desired_resource(&record.key, before) })
        }
    }
}

fn to_desired_resource(key: &ResourceKey, found: &ObservedResource) -> DesiredResource {
    let name = found.name.clone();
    let tags = found.tags.clone();
    let spec = found.spec.clone();
    DesiredResource { key: key.clone(), name, tags, spec, needs: Vec::new() }
}

/// Returns the changes that restore the fields and tags of `before`. Tags that were added since then stay.
fn differences(now: &ObservedResource, before: &ObservedResource) -> Vec<FieldDifference> {
    let mut changes = Vec::new();
    for (current, original) in now.spec.fields().into_iter().zip(before.spec.fields()) {
        if current.value != original.value {
            changes.push(FieldDifference {
                field: original.name.to_owned(),
                from: current.value.to_string(),
                to: original.value.to_string(),
                on_change: original.on_change,
            });
        }
    }

    for (tag, value) in &before.tags {
        if now.tags.get(tag) != Some(value) {
            changes.push(FieldDifference {
                field: format!("tag {tag}"),
                from: now.tags.get(tag).cloned().unwrap_or_else(|| "none".to_owned()),
                to: value.clone(),
                on_change: OnChange::Configure,
            });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::observed::ResourceStatus;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::resource::{Kind, Spec};

    fn contents(world: &CloudModel) -> BTreeSet<String> {
        let all = world.observed.found.iter().filter(|one| one.condition == ResourceStatus::Ready);
        all.map(|one| format!("{:?} {:?} {:?}", one.name, one.tags, one.spec)).collect()
    }

    /// Applies and records a repair, then asserts that the undo restores the previous state.
    fn check(spoil: impl FnOnce(&mut CloudModel)) {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        spoil(&mut world);
        let before = contents(&world);
        let plan = Plan::between(&desired, &world.observed);
        assert!(!plan.steps.is_empty());
        let mut undo = UndoLog::new(world.observed.cluster.clone(), "123456789012".to_owned());
        undo.records.extend(plan.steps.iter().filter_map(|step| UndoRecord::of(step, &world.observed)));
        world.apply(&plan);
        assert_ne!(contents(&world), before);
        let text = undo.to_json().expect("written");
        let undo = UndoLog::from_json(&text).expect("read again");
        let known = Plan::between(&desired, &world.observed).ids;
        world.apply(&undo.plan(&world.observed, &known));
        assert_eq!(contents(&world), before);
        let known = Plan::between(&desired, &world.observed).ids;
        assert_eq!(undo.plan(&world.observed, &known).steps.len(), 0, "a second time there is nothing to take back");
    }

    fn rule(world: &CloudModel) -> (Kind, String) {
        world.ids(|one| one.kind() == Kind::SecurityGroupRule)[0].clone()
    }

    #[test]
    fn undo_reverts_create_update_and_delete() {
        check(|world| {
            let (kind, id) = rule(world);
            world.remove(kind, &id);
        });
        check(|world| {
            let (kind, id) = rule(world);
            let Spec::SecurityGroupRule(rule) = &mut world.get_mut(kind, &id).spec else { panic!("a rule") };
            rule.description = "by hand".to_owned();
        });
        check(|world| {
            let (kind, id) = rule(world);
            let Spec::SecurityGroupRule(mut rule) = world.get_mut(kind, &id).spec.clone() else { panic!("a rule") };
            rule.ports = Some(crate::resource::PortRange { from: 22, to: 22 });
            let _id = world.push_untagged(Spec::SecurityGroupRule(rule));
        });
    }

    #[test]
    fn rejects_invalid_undo_files() {
        let format = |text: &str| UndoLog::from_json(text).map_err(|error| error.to_string());
        let undo = UndoLog { format: 9, ..UndoLog::new("kvstore-dev".to_owned(), String::new()) };
        let other = undo.to_json().expect("written");
        assert_eq!(format(&other), Err("the file has format 9, but this kvctl reads format 1".to_owned()));
        assert_eq!(format("[]"), Err("this is not an undo file".to_owned()));
    }
}
