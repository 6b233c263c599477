//! Records the id of each node's data volume in the cluster's state.
//!
//! While a node has no instance, only this record distinguishes its volume from a copy with the same tags. `up` and
//! `down` therefore write it before they terminate anything.

use infra::plan::Plan;
use infra::resource::{DesiredResource, Kind, Spec};

use super::binaries;
use super::state_dir::{DAEMON_FILE, save_json};
use crate::cluster::aws_target::AwsTarget;
use crate::error::CommandError;
use crate::session::Session;

/// Yields each node whose volume `plan` has identified, with the volume's id.
fn identified(plan: &Plan) -> impl Iterator<Item = (&String, &String)> {
    plan.ids.iter().filter(|(key, _)| key.kind == Kind::Volume).map(|(key, id)| (&key.role, id))
}

/// Records the volumes that `plan` has identified. Other nodes keep their entries.
pub(crate) fn record(target: &AwsTarget, plan: &Plan) -> Result<(), CommandError> {
    let mut record = binaries::load(target)?;
    if identified(plan).all(|(node, id)| record.volumes.get(node) == Some(id)) {
        return Ok(());
    }

    record.volumes.extend(identified(plan).map(|(node, id)| (node.clone(), id.clone())));
    save_json(&target.dir, DAEMON_FILE, &record)
}

/// Gives the desired volumes their recorded ids. Without a readable record, a plan refuses to choose among copies.
pub(super) fn with_recorded_ids(target: &AwsTarget, mut desired: Vec<DesiredResource>) -> Vec<DesiredResource> {
    let recorded = binaries::load(target).unwrap_or_default().volumes;
    for resource in &mut desired {
        if let Spec::Volume(volume) = &mut resource.spec {
            volume.recorded_id = recorded.get(&resource.key.role).cloned();
        }
    }
    desired
}

/// Warns of each node that gets another volume than it had. That is no error, because it is how a snapshot is restored.
pub(crate) fn warn_of_exchanges(session: &Session, target: &AwsTarget, plan: &Plan) -> Result<(), CommandError> {
    let recorded = binaries::load(target)?.volumes;
    for (node, id) in identified(plan) {
        let will_be_attached =
            plan.steps.iter().any(|step| step.kind() == Kind::VolumeAttachment && step.key.role == *node);
        if let Some(earlier) = recorded.get(node)
            && earlier != id
            && will_be_attached
        {
            session.ui.warn(format!(
                "warning: {node} gets the volume {id} instead of {earlier}; a restored snapshot lacks all later writes"
            ));
        }
    }
    Ok(())
}
