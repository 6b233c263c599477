//! Records the id of each node's data volume in the cluster's state.
//!
//! While a node has no instance, only this record distinguishes its volume from a copy with the same tags. `up` and
//! `down` therefore write it before they terminate anything.

use std::collections::BTreeMap;

use infra::observed::ObservedCluster;
use infra::plan::{DataVolumes, Plan, UnprovenVolume};
use infra::resource::{DesiredResource, Kind, ROLE_TAG, Spec};
use infra::topology::NodeName;

use super::daemon_record;
use super::state_dir::save_json;
use crate::aws::definition::AwsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::aws::DAEMON_FILE;

/// Yields each node whose volume `plan` has identified, with the volume's id.
fn identified(plan: &Plan) -> impl Iterator<Item = (&String, &String)> {
    plan.ids.iter().filter(|(key, _)| key.kind == Kind::Volume).map(|(key, id)| (&key.role, id))
}

/// Returns the id of the volume that each node last used.
pub(crate) fn recorded(target: &AwsTarget) -> Result<BTreeMap<String, String>, CommandError> {
    Ok(daemon_record::load(target)?.volumes)
}

/// Divides the observed volumes into the nodes' own and possible copies.
pub(crate) fn identify(target: &AwsTarget, observed: &ObservedCluster) -> Result<DataVolumes, CommandError> {
    Ok(DataVolumes::of(observed, &recorded(target)?))
}

/// Whether `plan` has identified a volume that the record lacks.
pub(crate) fn has_unrecorded(target: &AwsTarget, plan: &Plan) -> Result<bool, CommandError> {
    let recorded = recorded(target)?;
    Ok(identified(plan).any(|(node, id)| recorded.get(node) != Some(id)))
}

/// Records the volumes that `plan` has identified. Other nodes keep their entries.
pub(crate) fn record(target: &AwsTarget, plan: &Plan) -> Result<(), CommandError> {
    record_ids(target, identified(plan).map(|(node, id)| (node.clone(), id.clone())))
}

/// Records the volumes that are known to be the nodes' own, also of nodes that the specification no longer has.
pub(crate) fn record_observed(target: &AwsTarget, observed: &ObservedCluster) -> Result<(), CommandError> {
    record_ids(target, identify(target, observed)?.own)
}

fn record_ids(target: &AwsTarget, ids: impl IntoIterator<Item = (String, String)>) -> Result<(), CommandError> {
    let mut record = daemon_record::load(target)?;
    let before = record.volumes.clone();
    record.volumes.extend(ids);
    if record.volumes == before { Ok(()) } else { save_json(&target.dir, DAEMON_FILE, &record) }
}

/// Refuses to replace the volumes of `nodes` while other volumes have their tags. The node would get such a copy, with
/// its old data, instead of an empty volume.
pub(crate) fn refuse_copies(
    target: &AwsTarget,
    observed: &ObservedCluster,
    nodes: &[NodeName],
) -> Result<(), CommandError> {
    let mut copies = identify(target, observed)?.unproven;
    copies.retain(|copy| nodes.iter().any(|node| node.as_str() == copy.node));
    if copies.is_empty() {
        return Ok(());
    }

    let lines: Vec<String> = copies.iter().map(describe_unproven).collect();
    Err(CommandError::new(Exit::Refused, format!("no volume can be replaced now: {}", lines.join("; "))).hint(format!(
        "nothing was changed; remove the tag {ROLE_TAG} from each copy, or the node would get it instead of an empty volume"
    )))
}

pub(crate) fn describe_unproven(UnprovenVolume { node, id }: &UnprovenVolume) -> String {
    format!("{id} has the tags of {node}, but is neither attached to it nor recorded as its volume")
}

/// Gives the desired volumes their recorded ids. Without a readable record, a plan refuses to choose among copies.
pub(super) fn with_recorded_ids(target: &AwsTarget, mut desired: Vec<DesiredResource>) -> Vec<DesiredResource> {
    let recorded = daemon_record::load(target).unwrap_or_default().volumes;
    for resource in &mut desired {
        if let Spec::Volume(volume) = &mut resource.spec {
            volume.recorded_id = recorded.get(&resource.key.role).cloned();
        }
    }
    desired
}

/// Warns of each node that gets another volume than it had. That is no error, because it is how a snapshot is restored.
pub(crate) fn warn_of_exchanges(
    session: &Session,
    target: &AwsTarget,
    observed: &ObservedCluster,
    plan: &Plan,
) -> Result<(), CommandError> {
    let recorded = daemon_record::load(target)?.volumes;
    let volumes = DataVolumes::of(observed, &recorded);
    for (node, id) in identified(plan).filter(|(_, id)| volumes.is_unproven(id)) {
        let earlier = recorded.get(node).map_or("an empty one", String::as_str);
        session.ui.warn(format!(
            "warning: {node} gets the volume {id} instead of {earlier}; a restored snapshot lacks all later writes"
        ));
    }
    Ok(())
}

/// Names the volumes that stay although they have the tags of the `retired` nodes.
pub(crate) fn warn_of_left_copies(
    session: &Session,
    target: &AwsTarget,
    observed: &ObservedCluster,
    retired: &[NodeName],
) -> Result<(), CommandError> {
    for copy in identify(target, observed)?.unproven {
        if retired.iter().any(|node| node.as_str() == copy.node) {
            session.ui.warn(format!("warning: {}, so it stays", describe_unproven(&copy)));
        }
    }
    Ok(())
}
