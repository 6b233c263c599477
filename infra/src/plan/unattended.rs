//! Decides what a repair may do without a person, as `cluster up --repair-only` does on a schedule.
//!
//! It gives a node a running instance, with its attachment, target and alarms. A node gets all the steps that it needs
//! or none: if one of them, or one of their dependencies, is not on that list, the node is skipped.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Blocker, DataVolumes, Plan, PlanStep, StepAction};
use crate::observed::{ObservedCluster, ObservedResource};
use crate::resource::{Alarm, DesiredResource, Kind, Reference, ResourceKey, Spec};
use crate::topology::NodeName;

/// The inputs of a repair besides the observation.
#[derive(Debug, Clone, Default)]
pub struct RepairFacts {
    /// Ids of the instances that EC2 has stopped.
    pub retired: BTreeSet<String>,
    /// Ids of the instances to replace because of their image.
    pub outdated: BTreeSet<String>,
    /// The nodes on which an earlier repair was working when it stopped.
    pub unfinished: BTreeSet<NodeName>,
    /// The id of the volume that each node last used.
    pub volumes: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RepairAction {
    /// Launches an instance for a node that has none.
    Launch,
    /// Starts an instance that EC2 has stopped.
    Start,
    /// Completes an earlier repair, whose instance runs.
    Finish,
    /// Terminates an outdated instance, and launches another.
    Replace,
}

/// The repairs that need no person.
#[derive(Debug, Clone)]
pub struct NodeRepairs {
    pub actions: BTreeMap<NodeName, RepairAction>,
    /// The nodes that need more than a repair may do, each with the reason.
    pub skipped: BTreeMap<NodeName, String>,
    /// The steps of all `actions`.
    pub plan: Plan,
}

impl NodeRepairs {
    /// Decides for each desired node. The caller must refuse a cluster that another engine manages.
    #[must_use]
    pub fn decide(desired: &[DesiredResource], observed: &ObservedCluster, facts: &RepairFacts) -> Self {
        let instances = desired.iter().filter(|resource| resource.key.kind == Kind::Instance);
        let nodes: Vec<NodeName> = instances.filter_map(|resource| resource.key.role.parse().ok()).collect();
        let is_outdated = |node: &&NodeName| choose_action(node, observed, facts) == Ok(Some(RepairAction::Replace));
        let outdated: Vec<NodeName> = nodes.iter().filter(is_outdated).cloned().collect();
        let mut everything = Plan::replacing(desired, observed, &outdated);
        everything.blockers.retain(|blocker| !matches!(blocker, Blocker::OtherManager { .. }));

        let mut actions = BTreeMap::new();
        let mut skipped = BTreeMap::new();
        let mut repaired_keys = BTreeSet::new();
        for node in nodes {
            match decide_node(&node, desired, observed, facts, &everything) {
                Ok(None) => {}
                Ok(Some((action, keys))) => {
                    actions.insert(node, action);
                    repaired_keys.extend(keys);
                }
                Err(reason) => {
                    skipped.insert(node, reason);
                }
            }
        }
        Self { actions, skipped, plan: everything.filtered(|step| repaired_keys.contains(&step.key)) }
    }

    /// Plans the replacement of every instance. `skipped` has the nodes that would not return if theirs were lost.
    #[must_use]
    pub fn rehearse(desired: &[DesiredResource], observed: &ObservedCluster, facts: RepairFacts) -> Self {
        let is_desired = |found: &&ObservedResource| {
            desired.iter().any(|one| one.key.kind == Kind::Instance && found.role() == Some(&one.key.role))
        };
        let own = observed.of(Kind::Instance).filter(is_desired);
        let instances: BTreeSet<String> = own.map(|instance| instance.id.clone()).collect();

        // An attachment ends with its instance, and may be all that distinguishes a node's volume from a copy.
        let is_instance = |reference: &Reference| matches!(reference, Reference::Id(id) if instances.contains(id));
        let mut after_loss = observed.clone();
        after_loss.found.retain(|found| match &found.spec {
            Spec::Instance(_) => !instances.contains(&found.id),
            Spec::VolumeAttachment(attachment) => !is_instance(&attachment.instance),
            _ => true,
        });
        let skipped = Self::decide(desired, &after_loss, &facts).skipped;

        Self { skipped, ..Self::decide(desired, observed, &RepairFacts { outdated: instances, ..facts }) }
    }
}

/// Returns the node's action with the keys of the resources that it may change, or the reason to skip the node.
fn decide_node<'a>(
    node: &NodeName,
    desired: &'a [DesiredResource],
    observed: &ObservedCluster,
    facts: &RepairFacts,
    everything: &Plan,
) -> Result<Option<(RepairAction, BTreeSet<&'a ResourceKey>)>, String> {
    let Some(action) = choose_action(node, observed, facts)? else { return Ok(None) };

    // An instance that is only started keeps its id, so its alarms stay as they are.
    let is_repaired = |resource: &&DesiredResource| {
        node_of(resource) == Some(node.as_str()) && (resource.key.kind != Kind::Alarm || action != RepairAction::Start)
    };
    let keys: BTreeSet<&ResourceKey> = desired.iter().filter(is_repaired).map(|resource| &resource.key).collect();
    let needed = everything.filtered(|step| keys.contains(&step.key));
    if let Some(blocker) = needed.blockers.first() {
        return Err(blocker.to_string());
    }
    // Waiting again for a node that stays unhealthy would hold the cluster's lock in every run.
    if needed.changes().next().is_none() {
        return Ok(None);
    }

    check_volume(node, observed, facts)?;
    match needed.steps.iter().find(|step| !keys.contains(&step.key) || !is_allowed(action, step)) {
        Some(step) => Err(format!("its repair would also change {} {}", step.kind().noun(), step.name)),
        None => Ok(Some((action, keys))),
    }
}

fn choose_action(
    node: &NodeName,
    observed: &ObservedCluster,
    facts: &RepairFacts,
) -> Result<Option<RepairAction>, String> {
    let instances: Vec<&ObservedResource> = observed.of_node(Kind::Instance, node).collect();
    let instance = match instances.as_slice() {
        [] => return Ok(Some(RepairAction::Launch)),
        [only] => only,
        _ => return Err("several instances have its tags".to_owned()),
    };

    let is_running = matches!(&instance.spec, Spec::Instance(spec) if spec.running);
    if !is_running && facts.retired.contains(&instance.id) {
        Ok(Some(RepairAction::Start))
    } else if !is_running {
        Err(format!("{} is stopped or stopping, and EC2 has not retired it", instance.id))
    } else if facts.outdated.contains(&instance.id) {
        Ok(Some(RepairAction::Replace))
    } else if facts.unfinished.contains(node) {
        Ok(Some(RepairAction::Finish))
    } else {
        Ok(None)
    }
}

/// Fails unless the node's own volume is intact, and attached to no other node's or person's instance.
fn check_volume(node: &NodeName, observed: &ObservedCluster, facts: &RepairFacts) -> Result<(), String> {
    let volumes = DataVolumes::of(observed, &facts.volumes);
    let Some(id) = volumes.own.get(node.as_str()) else {
        return Err("its volume is gone, or cannot be distinguished from a copy".to_owned());
    };
    if !volumes.without_unproven(observed).has_usable_volume(node) {
        return Err(format!("its volume {id} has failed"));
    }

    let volume = Reference::Id(id.clone());
    // An instance that is shutting down still holds its volume.
    let is_own_instance = |instance: &Reference| {
        let mut own = observed.of(Kind::Instance).filter(|found| found.role() == Some(node.as_str()));
        own.any(|found| *instance == Reference::Id(found.id.clone()))
    };
    for found in &observed.found {
        if let Spec::VolumeAttachment(attachment) = &found.spec
            && attachment.volume == volume
            && !is_own_instance(&attachment.instance)
        {
            return Err(format!("its volume {id} is attached to {}", attachment.instance));
        }
    }
    Ok(())
}

/// Returns the node of an instance, or of the attachment, target or alarm that refers to one.
fn node_of(resource: &DesiredResource) -> Option<&str> {
    let instance = match &resource.spec {
        Spec::Instance(_) => &resource.key,
        Spec::VolumeAttachment(attachment) => attachment.instance.key()?,
        Spec::TargetRegistration(target) => target.instance.key()?,
        Spec::Alarm(Alarm { watched: Some((Kind::Instance, instance)), .. }) => instance.key()?,
        _ => return None,
    };
    Some(&instance.role)
}

/// Whether `action` includes a step on one of its node's own resources.
fn is_allowed(action: RepairAction, step: &PlanStep) -> bool {
    match (step.kind(), &step.action) {
        (_, StepAction::Await { .. }) | (Kind::Alarm, _) | (Kind::TargetRegistration, StepAction::Create { .. }) => {
            true
        }
        (_, StepAction::Delete { .. }) => action == RepairAction::Replace,
        (Kind::Instance, StepAction::Create { .. }) => matches!(action, RepairAction::Launch | RepairAction::Replace),
        (Kind::Instance, StepAction::Update { changes, .. }) => {
            action == RepairAction::Start && changes.iter().all(|change| change.field == "running")
        }
        (Kind::VolumeAttachment, StepAction::Create { .. }) => action != RepairAction::Start,
        _ => false,
    }
}
