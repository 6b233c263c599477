//! What `plan` and `up` say about a cluster before they show the plan, with either engine.
//!
//! It calls nothing in AWS, so `--skip-preflight` does not skip it.

use infra::observed::ObservedCluster;
use infra::plan::RoleUpgrade;

use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::state;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Warns of the specification's risks, and announces an upgrade of the nodes' IAM role, which no plan shows.
///
/// # Errors
/// The cluster is new, and its name would let one cluster's IAM policy reach another's resources (exit 13).
pub(crate) fn review_cluster(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) -> Result<(), CommandError> {
    if let Some(overlap) = target.network.name_overlap() {
        if is_new(target, observed)? {
            return Err(CommandError::new(Exit::Refused, overlap)
                .hint("nothing was changed; choose another `project` or `environment` in cluster.yaml"));
        }
        session.ui.warn(format!("{overlap}; to avoid that, restore a backup into a cluster with another name"));
    }
    if let Some(risk) = target.network.gateway_risk() {
        session.ui.warn(risk);
    }

    if let Some(RoleUpgrade { role, .. }) = RoleUpgrade::find(&connected.desired, observed) {
        session.ui.note(format!("`up` also lets the role {role} start retired nodes, if you may change that role"));
    }
    Ok(())
}

/// An incomplete observation does not prove that a cluster is new.
fn is_new(target: &AwsTarget, observed: &ObservedCluster) -> Result<bool, CommandError> {
    let has_resources = observed.found.iter().any(|found| found.cluster() == Some(target.name.as_str()));
    Ok(!has_resources && observed.unseen.is_empty() && !state::has_record(&target.dir)?)
}
