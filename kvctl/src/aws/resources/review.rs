//! What `plan` and `up` say about a cluster before they show the plan, with either engine.
//!
//! It calls nothing in AWS, so `--skip-preflight` does not skip it.

use std::collections::BTreeSet;

use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::resource::Kind;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::state;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::session::Session;

/// Warns of the specification's risks.
///
/// # Errors
/// The cluster is new, and its name would let one cluster's IAM policy reach another's resources; or the change would
/// leave the load balancer without clients (exit 13).
pub(crate) fn review_cluster(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
    options: &UpOptions,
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

    review_clients(session, target, observed, options)?;
    note_backup_permission(session, target, connected, observed);
    Ok(())
}

/// Refuses to set up a load balancer that no client can reach. The clients of an existing cluster may connect to its nodes
/// directly, so a restore or any other change gets only a warning.
fn review_clients(
    session: &Session,
    target: &AwsTarget,
    observed: &ObservedCluster,
    options: &UpOptions,
) -> Result<(), CommandError> {
    const PROBLEM: &str = "the load balancer is public and admits nobody, because client_cidrs has only private \
        addresses, and its clients arrive from public ones";
    const FIX: &str =
        "set `load_balancer: internal` in cluster.yaml, or add the clients' public addresses to client_cidrs";

    let network = &target.network;
    if !network.balancer_admits_nobody() {
        return Ok(());
    }

    let blocks = |network: &Network| BTreeSet::from_iter(network.clients().to_vec());
    let changes_access =
        target.saved_network().is_ok_and(|recorded| recorded.is_internal() || blocks(&recorded) != blocks(network));
    if options.restore_command.is_none() && (changes_access || is_new(target, observed)?) {
        return Err(CommandError::new(Exit::Refused, PROBLEM).hint(format!("nothing was changed; {FIX}")));
    }
    session.ui.warn(format!("warning: {PROBLEM}; {FIX}"));
    Ok(())
}

/// kvctl does not change an existing role, so it says what that needs before the backup bucket is created.
fn note_backup_permission(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) {
    let network = &target.network;
    let Some(profile) = &network.existing().instance_profile else { return };
    let bucket = network.backup_bucket(&connected.caller.account);
    if network.has_backups() && !observed.of(Kind::Bucket).any(|found| found.name == bucket) {
        session.ui.note(format!(
            "note: for the backups, the role of {profile} needs s3:PutObject and s3:ListBucket on {bucket}; to \
             print all its permissions: kvctl aws policy --role nodes -f FILE"
        ));
    }
}

/// An incomplete observation does not prove that a cluster is new.
fn is_new(target: &AwsTarget, observed: &ObservedCluster) -> Result<bool, CommandError> {
    let has_resources = observed.found.iter().any(|found| found.cluster() == Some(target.name.as_str()));
    Ok(!has_resources && observed.unseen.is_empty() && !state::has_record(&target.dir)?)
}
