//! Distinguishes a new cluster from one that has lost all its volumes, for both engines.
//!
//! Nodes on new volumes form a ring by themselves, so this must be decided before a volume is created. Earlier releases
//! did not record that a cluster has served. So every cluster of which AWS has a trace counts as having served, and it
//! is the unfinished first `up` that leaves a mark. `down --delete-data` removes all traces.

use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use infra::resource::{Bucket, Kind};

use super::backups;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::daemon_record;
use crate::aws::state;
use crate::error::CommandError;
use crate::lifecycle::lost_data::LostData;
use crate::lifecycle::plan::{ClusterPlan, HazardKind};
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;

pub(crate) const EVIDENCE: &str = "AWS has no usable data volume with the cluster's tags";

/// Yields the cluster's resources of one kind, except those that are being deleted.
fn existing(observed: &ObservedCluster, kind: Kind) -> impl Iterator<Item = &ObservedResource> {
    observed.of(kind).filter(|found| {
        found.cluster() == Some(observed.cluster.as_str())
            && !matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone)
    })
}

fn has_trace(target: &AwsTarget, observed: &ObservedCluster) -> Result<bool, CommandError> {
    let kinds = [Kind::Volume, Kind::Parameter, Kind::Instance, Kind::LoadBalancer];
    Ok(state::has_record(&target.dir)? || kinds.into_iter().any(|kind| existing(observed, kind).next().is_some()))
}

/// Whether the cluster has served and has no usable volume. An incomplete observation proves no loss.
pub(crate) fn is_lost(target: &AwsTarget, observed: &ObservedCluster) -> Result<bool, CommandError> {
    let has_data = existing(observed, Kind::Volume).any(|it| !matches!(it.condition, ResourceStatus::Failed { .. }));
    Ok(!has_data
        && observed.unseen.is_empty()
        && has_trace(target, observed)?
        && !Unfinished::load(&target.dir).is_first_start())
}

/// Marks a new cluster until [`daemon_record::record_first_start`] ends that. Call this before the state is first published.
pub(crate) fn mark_if_new(target: &AwsTarget, observed: &ObservedCluster) -> Result<(), CommandError> {
    if has_trace(target, observed)? { Ok(()) } else { daemon_record::record_first_start(target, true) }
}

/// Fails if the data is lost, unless the operator has chosen an empty start or a restore (exit 13).
pub(crate) async fn require_consent(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) -> Result<(), CommandError> {
    if session.starts_empty || !is_lost(target, observed)? {
        return Ok(());
    }
    let mut lost = LostData::new(&target.dir, EVIDENCE);
    let has_backup_bucket = existing(observed, Kind::Bucket).any(|bucket| bucket.role() == Some(Bucket::BACKUPS_ROLE));
    if has_backup_bucket {
        // The refusal names the newest backup: the one that this machine knows of, or a daily one from the bucket.
        match Box::pin(backups::find_newest(session, target, &connected.caller.account)).await {
            Ok(daily) => lost.backup = lost.backup.into_iter().chain(daily).max_by_key(|backup| backup.taken),
            Err(error) => session.ui.warn(format!("warning: {}", error.message())),
        }
    }
    lost.require_consent(session)
}

/// Adds the loss to a plan.
pub(crate) fn add_to(
    plan: &mut ClusterPlan,
    session: &Session,
    target: &AwsTarget,
    observed: &ObservedCluster,
) -> Result<(), CommandError> {
    if is_lost(target, observed)? {
        LostData::new(&target.dir, EVIDENCE).warn(session);
        plan.add_hazard(HazardKind::DataLoss, format!("{EVIDENCE}; up requires --restore-from or --start-empty"));
    }
    Ok(())
}
