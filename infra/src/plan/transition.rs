//! Compares a cluster's current and desired nodes: which join, which leave, and which have outdated instances.
//!
//! A single plan would change them all at once. To keep the cluster available, the change is split into stages with one
//! plan each: add the new nodes, remove those that have left the ring, then replace instances one at a time. The ring
//! changes between the stages are made elsewhere. A leaving node that is down is left alone until it is out of the
//! ring, because its zone may be unable to start it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Plan, StepAction};
use crate::network::{AwsZoneSpec, ExistingResources, Network, NetworkSpec};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{DesiredResource, Instance, Kind, Reference, ResourceKey, Spec};
use crate::topology::{NodeName, ValidationError};

/// Cluster state that cannot be read from the cloud. It is saved before a transition and kept until that ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransitionState {
    /// The network with every node that may be in the ring, whether it has an instance or not.
    pub network: NetworkSpec,
    /// The `image` setting of each instance that was launched with a different one than the network's, by instance id.
    /// AWS reports only the AMI id, and an image parameter's value changes over time.
    pub images: BTreeMap<String, String>,
    /// Whether the ring's members may differ from the network's nodes.
    pub ring_unsettled: bool,
    /// Ids of the instances that the operator asked to replace.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced: BTreeSet<String>,
    /// Nodes that have left the ring, but whose resources could not be deleted yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<String>,
}

impl TransitionState {
    /// Returns the state of a cluster that matches `network`, with no transition in progress.
    #[must_use]
    pub fn at_rest(network: &Network) -> Self {
        Self {
            network: network.settled_draft(),
            images: BTreeMap::new(),
            ring_unsettled: false,
            replaced: BTreeSet::new(),
            retired: BTreeSet::new(),
        }
    }

    /// Records the live instances that the operator asked to replace, and those that were not launched from `image`.
    fn record_outdated_instances(&mut self, saved: &Self, image: &str, observed: &ObservedCluster) {
        for (found, instance) in live_instances(observed) {
            // An operator's request to replace an instance holds for as long as that instance exists.
            if saved.replaced.contains(&found.id) {
                self.replaced.insert(found.id.clone());
            }
            // `image` may name an SSM parameter, but AWS reports only an AMI id, so the saved setting is compared too.
            let launch_image = saved.images.get(&found.id).unwrap_or(&saved.network.image);
            let has_desired_image = launch_image == image || instance.image == image;
            if !has_desired_image {
                self.images.insert(found.id.clone(), launch_image.clone());
            }
        }
    }

    /// Returns how many replicas of one key `nodes` hold at most: one each, up to `replicas_per_zone` in a zone.
    /// Retired nodes have already left the ring, and hold none.
    fn max_replicas_on(&self, nodes: &[NodeName], replicas_per_zone: usize) -> usize {
        let may_hold_replica =
            |name: &String| !self.retired.contains(name) && nodes.iter().any(|node| node.as_str() == name);
        let mut replicas = 0;
        for zone in &self.network.zones {
            let holders = zone.node_names(&self.network.region).filter(may_hold_replica).count();
            replicas += holders.min(replicas_per_zone);
        }
        replicas
    }

    /// Extends the network to every node that may be in the ring: those in `saved`, and those that have an instance.
    fn add_saved_and_observed_nodes(&mut self, saved: &Self, desired: &Network, observed: &ObservedCluster) {
        let observed_zones =
            live_instances(observed).filter_map(|(found, _)| observed_zone_of(found.role()?, desired, observed));
        for zone in saved.network.zones.iter().cloned().chain(observed_zones) {
            merge_zone(&mut self.network, zone);
        }
    }
}

/// The nodes that must leave, start or be replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeTransition {
    /// Nodes that are not desired any more.
    pub leaving: Vec<NodeName>,
    /// Desired nodes that lack a running instance with an attached volume.
    pub absent: Vec<NodeName>,
    /// Desired nodes whose instances have another type or image, or are replaced on request.
    pub outdated: Vec<NodeName>,
    /// The state to save, in order to resume after an interruption.
    pub origin: TransitionState,
}

impl NodeTransition {
    /// Computes the transition from the saved state `origin` to `desired`. The result's `origin` is the state to save
    /// next.
    #[must_use]
    pub fn between(origin: &TransitionState, desired: &Network, observed: &ObservedCluster) -> Self {
        let saved = origin;
        let mut next = TransitionState::at_rest(desired);

        let mut leaving = Vec::new();
        // The ring is stored on the nodes' volumes. Without any, no node has to leave it, whatever was saved.
        let may_have_ring = observed.of(Kind::Volume).any(|volume| volume.role().is_some());
        if may_have_ring {
            next.add_saved_and_observed_nodes(saved, desired, observed);
            leaving = undesired_nodes(&next.network, desired);
            let grows = desired.draft().zones.iter().any(|zone| zone.nodes > node_count(&saved.network, &zone.name));
            next.ring_unsettled = saved.ring_unsettled || grows || !leaving.is_empty();
        }
        next.retired = leaving.iter().map(ToString::to_string).filter(|node| saved.retired.contains(node)).collect();

        next.record_outdated_instances(saved, &desired.draft().image, observed);

        let mut transition = Self { leaving, absent: Vec::new(), outdated: Vec::new(), origin: next };
        for node in desired.nodes() {
            transition.classify_node(&node.name, desired, observed);
        }
        transition
    }

    /// Lists a desired node as `absent` if it lacks a running instance with a volume, and as `outdated` if its instance
    /// must be replaced. Both can apply.
    fn classify_node(&mut self, node: &NodeName, desired: &Network, observed: &ObservedCluster) {
        let instances = live_instances(observed).filter(|(found, _)| found.role() == Some(node.as_str()));
        // If a node has several instances, the one with the volume counts.
        let Some((found, instance)) = instances.max_by_key(|(found, _)| has_volume(found, observed)) else {
            self.absent.push(node.clone());
            return;
        };
        if !instance.running || !has_volume(found, observed) {
            self.absent.push(node.clone());
        }

        let has_old_type = instance.instance_type != desired.draft().instance_type;
        let has_old_image = self.origin.images.contains_key(&found.id);
        let is_replacement_requested = self.origin.replaced.contains(&found.id);
        if has_old_type || has_old_image || is_replacement_requested {
            self.outdated.push(node.clone());
        }
    }

    /// Returns the desired network plus the leaving nodes and zones.
    ///
    /// # Errors
    /// The old and new zones do not fit in the VPC together.
    #[cfg(test)]
    pub(crate) fn interim(&self) -> Result<Network, Vec<ValidationError>> {
        self.interim_with(ExistingResources::default())
    }

    /// Like [`NodeTransition::interim`], for a cluster that uses existing resources.
    ///
    /// # Errors
    /// See [`NodeTransition::interim`].
    pub fn interim_with(&self, existing: ExistingResources) -> Result<Network, Vec<ValidationError>> {
        // Zone fault tolerance is checked for the desired network, and by the nodes for each ring.
        Network::parse_with(NetworkSpec { accept_zone_outage: true, ..self.origin.network.clone() }, existing)
    }

    /// Returns the leaving nodes that are down, if every key has a majority of its replicas without them. Otherwise it
    /// returns none, because they must run to hand over their data. `before` is the state before this transition.
    #[must_use]
    pub fn abandoned(&self, before: &TransitionState, is_down: impl Fn(&NodeName) -> bool) -> Vec<NodeName> {
        let down: Vec<NodeName> = self.leaving.iter().filter(|node| is_down(node)).cloned().collect();
        let replicas = usize::from(self.origin.network.replicas);
        let replicas_per_zone = replicas.div_ceil(before.network.zones.len().max(1));
        let replicas_down = self.origin.max_replicas_on(&down, replicas_per_zone);

        let is_majority_up = 2 * replicas_down < replicas;
        if is_majority_up { down } else { Vec::new() }
    }

    /// The outdated nodes that may be serving, and those that certainly are not.
    #[must_use]
    pub fn serving_and_idle(&self) -> (Vec<NodeName>, Vec<NodeName>) {
        self.outdated.iter().cloned().partition(|node| !self.absent.contains(node))
    }
}

impl Plan {
    /// Plans one stage: applies all of `desired`, except that only the `replaced` nodes get their new type and image.
    ///
    /// Load balancer targets and alarms are only deleted here, and are written after the last stage: a target is
    /// healthy only once its node is in the ring, and an alarm's actions depend on the final instance type. The removal of
    /// policies also waits until then.
    #[must_use]
    pub fn stage(desired: &[DesiredResource], observed: &ObservedCluster, replaced: &[NodeName]) -> Self {
        let desired = with_current_instance_types(desired, observed, replaced);
        Self::replacing(&desired, observed, replaced).filtered(|step| match step.kind() {
            Kind::TargetRegistration | Kind::Alarm => matches!(step.action, StepAction::Delete { .. }),
            _ => !step.only_removes_policies(),
        })
    }

    /// Returns the plan without the steps for the instances and volumes of `nodes`, and without those for zones that
    /// hold only such nodes. A step stays if a remaining one depends on it.
    #[must_use]
    pub fn avoiding(&self, nodes: &[NodeName], network: &Network) -> Self {
        let mut avoided_zones = Vec::new();
        for zone in network.zones() {
            let mut zone_nodes = network.nodes().iter().filter(|node| node.zone == zone.name);
            if zone_nodes.all(|node| nodes.contains(&node.name)) {
                avoided_zones.push(zone.name.as_str());
            }
        }

        self.filtered(|step| {
            // The role of a zone's resource contains the zone's name, as in `private-us-east-1a`.
            let is_in_avoided_zone = avoided_zones.iter().any(|&zone| step.key.role.contains(zone));
            let is_avoided = is_in_avoided_zone || is_machine_of(&step.key, nodes);
            !is_avoided
        })
    }

    /// Returns the plan that deletes the volumes and secrets of `retired` nodes, whose instances must be gone.
    #[must_use]
    pub fn remains(observed: &ObservedCluster, retired: &[NodeName]) -> Self {
        let belongs = |found: &ObservedResource, node: &NodeName| match (found.kind(), found.role()) {
            (Kind::Volume, Some(role)) => role == node.as_str(),
            (Kind::Parameter, Some(role)) => role.starts_with(&format!("nodes/{node}/")),
            _ => false,
        };
        let mut remains = observed.clone();
        remains.found.retain(|found| retired.iter().any(|node| belongs(found, node)));
        let keep_data = false;
        Self::removal(&remains, keep_data)
    }
}

/// Returns `desired` with each node's current instance type, so that a plan leaves its instance alone. Only the
/// `replaced` nodes, and those without an instance, keep the desired type.
fn with_current_instance_types(
    desired: &[DesiredResource],
    observed: &ObservedCluster,
    replaced: &[NodeName],
) -> Vec<DesiredResource> {
    let mut desired = desired.to_vec();
    for resource in &mut desired {
        let Spec::Instance(spec) = &mut resource.spec else { continue };
        if replaced.iter().any(|node| node.as_str() == resource.key.role) {
            continue;
        }
        if let Some((_, current)) = live_instances(observed).find(|(found, _)| found.role() == Some(&resource.key.role))
        {
            spec.instance_type.clone_from(&current.instance_type);
        }
    }
    desired
}

/// Whether `key` is the instance, volume or volume attachment of one of `nodes`.
#[must_use]
pub fn is_machine_of(key: &ResourceKey, nodes: &[NodeName]) -> bool {
    matches!(key.kind, Kind::Instance | Kind::Volume | Kind::VolumeAttachment)
        && nodes.iter().any(|node| node.as_str() == key.role)
}

fn node_count(network: &NetworkSpec, zone_name: &str) -> u8 {
    network.zones.iter().find(|zone| zone.name == zone_name).map_or(0, |zone| zone.nodes)
}

/// Adds `zone` to `network`. A zone that is already there gets the larger number of nodes.
fn merge_zone(network: &mut NetworkSpec, zone: AwsZoneSpec) {
    match network.zones.iter_mut().find(|known| known.name == zone.name) {
        Some(known) => known.nodes = known.nodes.max(zone.nodes),
        None => network.zones.push(zone),
    }
}

/// Returns the nodes of `network` that `desired` lacks.
fn undesired_nodes(network: &NetworkSpec, desired: &Network) -> Vec<NodeName> {
    let mut nodes = Vec::new();
    for zone in &network.zones {
        // A zone that shrinks loses its last nodes.
        let staying = usize::from(node_count(desired.draft(), &zone.name));
        let names = zone.node_names(desired.region()).skip(staying);
        nodes.extend(names.filter_map(|name| name.parse::<NodeName>().ok()));
    }
    nodes
}

/// Returns the instances that are neither deleted nor being deleted.
pub(super) fn live_instances(observed: &ObservedCluster) -> impl Iterator<Item = (&ObservedResource, &Instance)> {
    observed.found.iter().filter_map(|found| match (&found.spec, &found.condition) {
        (_, ResourceStatus::Deleting { .. } | ResourceStatus::Gone) => None,
        (Spec::Instance(instance), _) => Some((found, instance)),
        _ => None,
    })
}

pub(super) fn has_volume(instance: &ObservedResource, observed: &ObservedCluster) -> bool {
    let id = Reference::Id(instance.id.clone());
    observed
        .found
        .iter()
        .any(|found| matches!(&found.spec, Spec::VolumeAttachment(attachment) if attachment.instance == id))
}

/// Reconstructs the zone of `node` from the observed subnets, with just enough nodes to include it. Returns `None`
/// if the name is malformed or the zone has no private subnet.
fn observed_zone_of(node: &str, network: &Network, observed: &ObservedCluster) -> Option<AwsZoneSpec> {
    // A node's name is its zone's letter and its number in that zone: `b2` is the second node of `us-east-1b`.
    let (letter, ordinal) = node.split_at_checked(1)?;
    let name = format!("{}{letter}", network.region());
    let private_cidr = subnet_cidr(observed, &name, "private")?;
    let public_cidr = subnet_cidr(observed, &name, "public");
    Some(AwsZoneSpec { name, nodes: ordinal.parse().ok()?, private_cidr: Some(private_cidr), public_cidr })
}

/// Returns the CIDR block of the subnet in `zone` whose role tag starts with `role_prefix`.
fn subnet_cidr(observed: &ObservedCluster, zone: &str, role_prefix: &str) -> Option<String> {
    observed.found.iter().find_map(|found| match &found.spec {
        Spec::Subnet(subnet) if subnet.zone == zone && found.role()?.starts_with(role_prefix) => {
            Some(subnet.cidr.to_string())
        }
        _ => None,
    })
}
