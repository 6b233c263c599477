//! Detects plans that would cause an outage by deleting running instances.
//!
//! A plan follows only the cloud's dependencies, so all replaced instances are down at the same time. A key stays
//! available while a majority of its replicas is up. Stopping more nodes than that allows, or removing a node and its
//! replicas permanently, is an outage that the operator must accept.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::{Plan, PlanStep, Risk, StepAction};
use crate::resource::{Instance, Kind, ROLE_TAG, ResourceKey, Spec};
use crate::topology::NodeName;

/// The nodes that a plan stops, when that is more than the cluster tolerates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// Nodes whose instances are replaced at the same time.
    pub anew: Vec<String>,
    /// Nodes that are removed permanently, with their replicas.
    pub gone: Vec<String>,
    /// Number of other nodes that are already down.
    pub missing: usize,
    /// Number of nodes that may be down at once.
    pub spare: usize,
    /// Whether the new instances use different ports than the running ones.
    pub other_ports: bool,
}

/// The nodes whose serving instances a plan deletes.
#[derive(Default)]
struct StoppedNodes {
    replaced: Vec<String>,
    removed: Vec<String>,
    /// Whether any replacement listens on other ports than the instance that it replaces.
    changes_ports: bool,
}

impl Plan {
    /// Returns the nodes whose instances the plan deletes while they may be serving.
    #[must_use]
    pub fn stopped_nodes(&self) -> Vec<&str> {
        let stopped = self.steps.iter().filter_map(|step| match &step.action {
            StepAction::Delete { found } if serving_instance(step, &found.spec).is_some() => {
                Some(found.role().unwrap_or(&found.id))
            }
            _ => None,
        });
        stopped.collect()
    }

    /// Returns the nodes that get a new instance.
    #[must_use]
    pub fn launched_nodes(&self) -> Vec<NodeName> {
        let launches = self.instance_steps().filter(|step| matches!(step.action, StepAction::Create { .. }));
        launches.filter_map(|step| step.key.role.parse().ok()).collect()
    }

    /// Returns the outage that the plan would cause at this replication factor, or `None` if the cluster stays
    /// available.
    #[must_use]
    pub fn outage(&self, replicas: u8) -> Option<Outage> {
        let StoppedNodes { replaced, removed, changes_ports } = self.classify_stopped_nodes();

        // A replaced instance also has a create step, and must not be counted twice.
        let already_down =
            self.instance_steps().filter(|step| is_down_before(step) && !replaced.contains(&step.key.role)).count();
        // A majority of the replicas must stay up.
        let tolerated_down = usize::from(replicas.saturating_sub(1) / 2);
        let keeps_quorum = replaced.is_empty() || replaced.len() + already_down <= tolerated_down;
        if keeps_quorum && removed.is_empty() {
            return None;
        }
        Some(Outage {
            anew: replaced,
            gone: removed,
            missing: already_down,
            spare: tolerated_down,
            other_ports: changes_ports,
        })
    }

    /// Divides the nodes that lose a serving instance into those that get a new one and those that are left with none.
    fn classify_stopped_nodes(&self) -> StoppedNodes {
        let created: BTreeMap<&ResourceKey, &Instance> =
            self.instance_steps().filter_map(|step| Some((&step.key, created_instance(step)?))).collect();
        let kept_keys = self.ids.iter().map(|(key, _)| key);
        let remaining_nodes: BTreeSet<&str> =
            kept_keys.chain(created.keys().copied()).filter_map(instance_role).collect();

        let mut stopped = StoppedNodes::default();
        for step in self.instance_steps() {
            let StepAction::Delete { found } = &step.action else { continue };
            let Some(old) = serving_instance(step, &found.spec) else { continue };
            // Deleting a duplicate instance does not remove its node.
            let node_remains = found.tags.get(ROLE_TAG).is_some_and(|role| remaining_nodes.contains(role.as_str()));
            if let Some(new) = created.get(&step.key) {
                stopped.replaced.push(step.key.role.clone());
                let boot_settings = new.started_with.zip(old.started_with);
                stopped.changes_ports |= boot_settings.is_some_and(|(new, old)| new.ports() != old.ports());
            } else if !node_remains {
                stopped.removed.push(step.name.clone());
            }
        }
        stopped
    }

    fn instance_steps(&self) -> impl Iterator<Item = &PlanStep> {
        self.steps.iter().filter(|step| step.kind() == Kind::Instance)
    }
}

const fn created_instance(step: &PlanStep) -> Option<&Instance> {
    match &step.action {
        StepAction::Create { resource } => match &resource.spec {
            Spec::Instance(instance) => Some(instance),
            _ => None,
        },
        _ => None,
    }
}

fn instance_role(key: &ResourceKey) -> Option<&str> {
    (key.kind == Kind::Instance).then_some(key.role.as_str())
}

/// The instance that a step deletes, if it may be serving.
fn serving_instance<'a>(step: &PlanStep, spec: &'a Spec) -> Option<&'a Instance> {
    match spec {
        Spec::Instance(instance) if instance.running && step.risk > Risk::Safe => Some(instance),
        _ => None,
    }
}

/// Returns whether the step's instance is down before the step runs.
fn is_down_before(step: &PlanStep) -> bool {
    match &step.action {
        StepAction::Create { .. } | StepAction::Await { .. } => true,
        StepAction::Update { changes, .. } => changes.iter().any(|change| change.field == "running"),
        StepAction::Delete { .. } => false,
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { anew: replaced, gone: removed, missing: already_down, spare: tolerated_down, .. } = self;
        if !replaced.is_empty() {
            write!(f, "the instances of {} would be replaced at the same time", replaced.join(", "))?;
            if *already_down > 0 {
                write!(f, ", while {already_down} other instances are not running")?;
            }
            write!(f, "; the cluster tolerates {tolerated_down} down")?;
        }
        if !removed.is_empty() {
            let separator = if replaced.is_empty() { "" } else { "; " };
            write!(f, "{separator}{} would be removed permanently, together with their replicas", removed.join(", "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{AwsZoneSpec, Network, NetworkSpec};
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    type OutageSpecEdit = fn(&mut NetworkSpec);

    /// Builds the default cluster, modifies it with `before`, and returns the outage that `change` would cause.
    fn outage(before: fn(&mut CloudModel), change: fn(&mut NetworkSpec)) -> Option<Outage> {
        // Explicit CIDR blocks keep the other subnets in place when zones change.
        let mut draft = Network::parse(NetworkSpec::default()).expect("can be built").settled_draft();
        let mut world = CloudModel::of(&build_desired_resources(draft.clone()));
        before(&mut world);
        change(&mut draft);
        let replicas = draft.replicas;
        Plan::between(&build_desired_resources(draft), &world.observed).outage(replicas)
    }

    /// Simulates a manual change to the first instance.
    fn change_first(world: &mut CloudModel, change: fn(&mut Instance)) {
        let id = world.ids(|one| one.kind() == Kind::Instance).remove(0).1;
        let Spec::Instance(instance) = &mut world.get_mut(Kind::Instance, &id).spec else { panic!("an instance") };
        change(instance);
    }

    #[test]
    fn stopping_too_many_nodes_is_an_outage() {
        let reported = |outage: Option<Outage>| outage.map(|outage| outage.to_string()).unwrap_or_default();
        let gone = "kvstore-dev-node-c1 would be removed permanently, together with their replicas";
        let all = "the instances of a1, b1, c1 would be replaced at the same time; the cluster tolerates 1 down";
        let cases: [(OutageSpecEdit, &str); 9] = [
            (|_| {}, ""),
            (|draft| draft.instance_type = "m6i.xlarge".to_owned(), all),
            (|draft| draft.ports.peer = 7956, all),
            (|draft| draft.ports.api = 9080, all),
            (|draft| draft.ports.gossip = 7957, all),
            (|draft| draft.image = "ami-0123456789abcdef0".to_owned(), ""),
            (|draft| draft.volume_gib = 200, ""),
            (|draft| draft.zones.push(AwsZoneSpec::new("us-east-1d")), ""),
            (|draft| draft.zones[2] = AwsZoneSpec::new("us-east-1d"), gone),
        ];
        for (change, expected) in cases {
            assert_eq!(reported(outage(|_| {}, change)), expected);
        }
    }

    #[test]
    fn replacing_one_instance_is_no_outage() {
        let smaller = |world: &mut CloudModel| change_first(world, |one| one.instance_type = "t3.micro".to_owned());
        assert_eq!(outage(smaller, |_| {}), None);
        let two_away = |world: &mut CloudModel| {
            let stopped = world.ids(|one| one.kind() == Kind::Instance).remove(1).1;
            world.remove(Kind::Instance, &stopped);
            change_first(world, |one| one.instance_type = "t3.micro".to_owned());
        };
        let reported = outage(two_away, |_| {}).expect("one is missing and one would go");
        assert_eq!(
            (reported.anew.as_slice(), reported.missing, reported.other_ports),
            (&["a1".to_owned()][..], 1, false)
        );
        // Without running instances there is no service to interrupt.
        let gone = |world: &mut CloudModel| {
            for (kind, id) in world.ids(|one| one.kind() == Kind::Instance) {
                world.remove(kind, &id);
            }
        };
        assert_eq!(outage(gone, |draft| draft.instance_type = "m6i.xlarge".to_owned()), None);
    }

    #[test]
    fn reports_port_changes() {
        let reported = outage(|_| {}, |draft| draft.ports.peer = 7956).expect("all at once");
        assert!(reported.other_ports);
    }
}
