//! The parts of a transition that deal with broken instances, lost volumes and old images.
//!
//! A repair only deletes what is broken; the next ordinary plan creates what is then missing.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::transition::{has_volume, live_instances};
use super::{Blocker, Plan, StepAction, TransitionState};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{DesiredResource, Kind};
use crate::topology::NodeName;

/// The replacements that the operator requests, beyond those that follow from the specification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacementRequest {
    /// Nodes that get a new instance and keep their volume.
    pub instances: Vec<NodeName>,
    /// Nodes that get a new instance and an empty volume.
    pub volumes: Vec<NodeName>,
    /// Whether to replace the instances that do not run the image that the `image` parameter names now.
    pub refresh_image: bool,
    /// Whether to install the scheduled jobs again on instances that should have them already.
    pub install_jobs: bool,
}

fn belongs_to(found: &ObservedResource, kind: Kind, nodes: &[NodeName]) -> bool {
    found.kind() == kind && nodes.iter().any(|node| found.role() == Some(node.as_str()))
}

impl ObservedCluster {
    /// Returns a node's instances or volumes, except those that are being deleted.
    pub fn of_node<'a>(&'a self, kind: Kind, node: &'a NodeName) -> impl Iterator<Item = &'a ObservedResource> {
        self.of(kind).filter(move |found| {
            found.role() == Some(node.as_str())
                && !matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone)
        })
    }

    /// Whether a node has a volume that has not failed.
    #[must_use]
    pub fn has_usable_volume(&self, node: &NodeName) -> bool {
        self.of_node(Kind::Volume, node).any(|volume| !matches!(volume.condition, ResourceStatus::Failed { .. }))
    }

    /// Whether a node has a running instance with a usable volume attached.
    #[must_use]
    pub fn can_serve(&self, node: &NodeName) -> bool {
        let mut instances = live_instances(self).filter(|(found, _)| found.role() == Some(node.as_str()));
        self.has_usable_volume(node) && instances.any(|(found, instance)| instance.running && has_volume(found, self))
    }
}

impl TransitionState {
    /// Marks the instances that do not run the AMI `latest` as outdated. They count as launched from their own AMI id,
    /// so setting `image` to that id rolls the refresh back.
    pub fn refresh_image(&mut self, latest: &str, observed: &ObservedCluster) {
        let old = live_instances(observed).filter(|(_, instance)| instance.image != latest);
        self.images.extend(old.map(|(found, instance)| (found.id.clone(), instance.image.clone())));
    }
}

impl Plan {
    /// Returns two plans to apply in order. The first deregisters and terminates the instances of the nodes in
    /// `instances`, and the second deletes the volumes of the nodes in `volumes`.
    #[must_use]
    pub fn discarding(
        desired: &[DesiredResource],
        observed: &ObservedCluster,
        instances: &[NodeName],
        volumes: &[NodeName],
    ) -> [Self; 2] {
        let is_termination = |action: &StepAction| match action {
            StepAction::Delete { found } => belongs_to(found, Kind::Instance, instances),
            _ => false,
        };
        // `filtered` also keeps the steps that a termination depends on, such as the deregistration.
        let terminations = Self::replacing(desired, observed, instances).filtered(|step| is_termination(&step.action));

        let mut lost_volumes = observed.clone();
        lost_volumes.found.retain(|found| belongs_to(found, Kind::Volume, volumes));
        let keep_data = false;
        let volume_deletions = Self::removal(&lost_volumes, keep_data);

        // A repair also applies to a cluster that Terraform manages, so another manager does not block it.
        [terminations, volume_deletions].map(|mut plan| {
            plan.blockers.retain(|blocker| !matches!(blocker, Blocker::OtherManager { .. }));
            plan
        })
    }
}
