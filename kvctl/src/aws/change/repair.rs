//! Decides which instances and volumes `up` replaces on request, and whether that is safe.
//!
//! A healthy node gets its new instance from a roll. A broken one cannot be drained, so its instance is discarded before
//! all other stages. A request to delete a volume is never saved: each attempt needs the flag and a new check.

use infra::desired::DATA_DEVICE;
use infra::observed::ObservedCluster;
use infra::plan::{ReplacementRequest, TransitionState};
use infra::provider::aws::{describe_image, lacks_device};
use infra::resource::Kind;
use infra::topology::NodeName;
use serde::Serialize;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::nodes::maintenance::{MaintenanceReport, join_names};
use crate::aws::nodes::roll_driver::find_instances;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::observation::ClusterObservation;
use crate::roll::change::RollChange;
use crate::roll::driver::RollDriver;
use crate::roll::impact::compute_quorum_impact;
use crate::roll::safety::{NodeHealthSets, SafetyExceptions};
use crate::session::Session;

/// The instances and volumes that are deleted without a roll, by node.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct DiscardedResources {
    pub(super) instances: Vec<NodeName>,
    pub(super) volumes: Vec<NodeName>,
    /// The reason that terminating the instances needs `--accept-outage`.
    pub(super) outage: Option<String>,
    /// Whether the volumes may be deleted only while the other replicas form a quorum.
    #[serde(skip)]
    needs_quorum: bool,
}

impl DiscardedResources {
    /// Repeats the check for data loss, because another node may have failed during the plan or the prompt.
    pub(super) async fn recheck_data_loss(&self, session: &Session, target: &AwsTarget) -> Result<(), CommandError> {
        if !self.needs_quorum {
            return Ok(());
        }
        refuse_data_loss(target, &observe_nodes(session, target).await?, &self.volumes)
    }
}

/// The inputs for planning repairs. Planning changes no resource.
pub(super) struct RepairPlanner<'a> {
    pub(super) session: &'a Session,
    pub(super) target: &'a AwsTarget,
    pub(super) connected: &'a AwsConnection,
    pub(super) observed: &'a ObservedCluster,
    pub(super) maintenance: &'a MaintenanceReport,
    pub(super) request: &'a ReplacementRequest,
}

impl RepairPlanner<'_> {
    /// Returns the instances and volumes to discard at once. Healthy instances are left to a roll instead, by marking
    /// them in `origin`, the saved state from which the change starts.
    ///
    /// # Errors
    /// The request is invalid (exit 2), or may lose data (exit 13).
    pub(super) async fn plan(&self, origin: &mut TransitionState) -> Result<DiscardedResources, CommandError> {
        let Self { request, observed, .. } = *self;
        let requested = self.requested_nodes()?;
        let mut discarded = DiscardedResources::default();
        // An incomplete observation blocks the plan anyway.
        if !observed.unseen.is_empty() {
            return Ok(discarded);
        }

        if request.refresh_image {
            origin.refresh_image(&latest_image(self.session, self.target, self.connected).await?, observed);
        }
        discarded.instances = self.find_instances_without_volume().await?;
        if requested.is_empty() {
            return Ok(discarded);
        }

        let observation = observe_nodes(self.session, self.target).await?;
        let health = NodeHealthSets::of(&observation);
        for node in requested {
            let replaces_volume = request.volumes.contains(&node);
            let is_healthy = !health.unwell.contains(&node);
            if is_healthy && !replaces_volume {
                origin.replaced.extend(observed.of_node(Kind::Instance, &node).map(|found| found.id.clone()));
                continue;
            }
            if replaces_volume {
                discarded.volumes.push(node.clone());
            }
            if !discarded.instances.contains(&node) {
                discarded.instances.push(node);
            }
        }

        discarded.needs_quorum = self.needs_quorum(&observation, &discarded.volumes);
        if discarded.needs_quorum {
            refuse_data_loss(self.target, &observation, &discarded.volumes)?;
        }

        if discarded.instances.iter().any(|node| self.may_serve(node, &observation, &health)) {
            discarded.outage = describe_missing_quorum(&observation, &discarded.instances);
        }
        Ok(discarded)
    }

    /// Whether `node` may still serve. The nodes know best, so EC2's status checks count only if none has reported.
    fn may_serve(&self, node: &NodeName, observation: &ClusterObservation, health: &NodeHealthSets) -> bool {
        let is_presumed_down = observation.ring.is_none() && self.maintenance.is_broken(node);
        self.observed.can_serve(node) && health.serving.contains(node) && !is_presumed_down
    }

    /// Returns each node that the request names once, in the cluster's order. Fails for an unknown node.
    fn requested_nodes(&self) -> Result<Vec<NodeName>, CommandError> {
        let request = self.request;
        let requested = [&request.instances[..], &request.volumes].concat();
        let known: Vec<NodeName> = self.target.network.nodes().iter().map(|node| node.name.clone()).collect();
        if let Some(node) = requested.iter().find(|node| !known.contains(node)) {
            return Err(CommandError::usage(format!("there is no node {node} in cluster {}", self.target.name))
                .hint(format!("its nodes are {}", join_names(&known))));
        }
        Ok(known.into_iter().filter(|node| requested.contains(node)).collect())
    }

    /// Whether `volumes` may be deleted only while the other replicas form a quorum.
    fn needs_quorum(&self, observation: &ClusterObservation, volumes: &[NodeName]) -> bool {
        let is_data_loss_accepted = self.session.accepts_risk && !self.target.network.is_protected();
        if is_data_loss_accepted {
            return false;
        }

        // A volume that has lost its tags is not observed, but a node that is ready must have one.
        let is_ready = |node: &NodeName| observation.report(node).is_some_and(|report| report.not_ready.is_none());
        volumes.iter().any(|node| self.observed.has_usable_volume(node) || is_ready(node))
    }

    /// Finds the nodes whose instance has outlived its volume. They need a new instance too, because only a first boot
    /// formats a new volume.
    async fn find_instances_without_volume(&self) -> Result<Vec<NodeName>, CommandError> {
        let mut nodes = Vec::new();
        for node in self.target.network.nodes().iter().map(|node| &node.name) {
            if self.observed.of_node(Kind::Volume, node).next().is_some() {
                continue;
            }
            let Some(instance) = self.observed.of_node(Kind::Instance, node).next() else { continue };
            // A volume that has lost its tags is not observed either, so the instance's devices are checked.
            let is_gone = lacks_device(self.connected.cloud.clients(), &instance.id, DATA_DEVICE).await;
            if is_gone.map_err(|failure| failure::from_call(&failure, &self.target.network, CommandStage::Untouched))? {
                nodes.push(node.clone());
            }
        }
        Ok(nodes)
    }
}

/// Returns the AMI id that the `image` parameter holds now.
pub(crate) async fn latest_image(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
) -> Result<String, CommandError> {
    let image = &target.network.draft().image;
    let is_ssm_parameter = image.starts_with('/');
    if !is_ssm_parameter {
        return Err(CommandError::usage(format!(
            "--refresh-image needs an SSM parameter as `image`, but it is {image}"
        ))
        .hint("set a newer AMI id in cluster.yaml, or remove `image` to follow Amazon Linux 2023"));
    }
    let found = describe_image(connected.cloud.clients(), image).await;
    let found = found.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))?;
    let latest = found.ok_or_else(|| {
        CommandError::new(Exit::Refused, format!("there is no image {image} in this region"))
            .hint("nothing was changed; correct `image` in cluster.yaml")
    })?;
    session.ui.note(format!("image    the latest is {} ({})", latest.id, latest.name));
    Ok(latest.id)
}

pub(crate) async fn observe_nodes(session: &Session, target: &AwsTarget) -> Result<ClusterObservation, CommandError> {
    let instances = find_instances(session, target, &RollChange::default()).await?;
    let observation = instances.observe().await;
    instances.leave().await;
    Ok(observation)
}

fn refuse_data_loss(
    target: &AwsTarget,
    observation: &ClusterObservation,
    volumes: &[NodeName],
) -> Result<(), CommandError> {
    let Some(why) = describe_missing_quorum(observation, volumes) else { return Ok(()) };
    let message = format!("deleting the volume of {} may lose data: {why}", join_names(volumes));
    Err(CommandError::new(Exit::Refused, message)
        .hint("nothing was changed; repair the other nodes first, and replace one volume at a time")
        .hint(match target.network.is_protected() {
            true => "to delete it anyway, set `deletion_protection: false` and add --accept-risk",
            false => "to delete it anyway, add --accept-risk",
        }))
}

/// Returns why some partition may lack a quorum of complete replicas without `nodes`, or cannot be checked.
fn describe_missing_quorum(observation: &ClusterObservation, nodes: &[NodeName]) -> Option<String> {
    let Some(ring) = &observation.ring else { return Some("no node reports the ring".to_owned()) };
    if ring.moving > 0 {
        return Some("partitions are moving".to_owned());
    }
    let impact =
        compute_quorum_impact(observation, nodes, &NodeHealthSets::of(observation), SafetyExceptions::default());
    let (remaining, total, needed) = (impact.left.len(), impact.of, impact.needed);
    (remaining < needed)
        .then(|| format!("some keys would have {remaining} of {total} replicas left, and need {needed}"))
}
