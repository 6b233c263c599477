//! Looks at a target before its provider runs: what are its settings, does it have its token, is it locked, and
//! what is unfinished?
//!
//! Nothing here changes a cluster.

use std::time::Duration;

use infra::network::Network;
use infra::spec::Specification;
use infra::topology::Topology;

use super::target::Target;
use crate::aws::{self, definition as aws_definition};
use crate::error::CommandError;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::action::LeaseRefused;
use crate::nodes::clients::NodeClients;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};
use crate::{hosts, local};

const LEASE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster of any provider, which need not exist yet.
pub(super) struct InspectedCluster {
    /// The name of its context.
    pub(super) label: String,
    pub(super) dir: ClusterDir,
    /// The specification that `up` would apply, with derived values filled in.
    pub(super) desired: Specification,
}

/// Loads the target's state directory and desired specification.
pub(super) fn inspect(session: &Session, target: &Target) -> Result<InspectedCluster, CommandError> {
    // A detached session keeps this cluster from becoming the subject of the command's hints.
    let session = &session.detached();
    let request = &target.request;
    Ok(match target.provider()? {
        Provider::Local => {
            let (dir, desired) = local::desired_layout(session, request)?;
            InspectedCluster { label: dir.cluster().to_string(), dir, desired: Specification::Local(desired) }
        }
        Provider::Hosts => {
            let target = hosts::resolve(session, request)?;
            let desired = Specification::Hosts(Box::new(target.desired));
            InspectedCluster { label: target.dir.cluster().to_string(), dir: target.dir, desired }
        }
        Provider::Aws => {
            let target = aws_definition::resolve(session, request)?;
            // All subnet blocks are made explicit where possible, so that a file compares equal to its saved form.
            let settled = Network::parse_with(target.network.settled_draft(), target.network.existing().clone());
            let desired = Specification::Aws(Box::new(settled.unwrap_or(target.network)));
            InspectedCluster { label: target.state_entry.label, dir: target.dir, desired }
        }
    })
}

/// Fails if the cluster's admin token is lost, which would otherwise look like nodes that do not respond. A cluster in
/// AWS can be repaired without it.
pub(super) fn require_admin_token(session: &Session, target: &Target) -> Result<(), CommandError> {
    // The command itself reports a cluster that cannot be loaded.
    let Ok(cluster) = inspect(session, target) else { return Ok(()) };
    if matches!(cluster.desired, Specification::Aws(_)) {
        return Ok(());
    }

    session.ui.caller.set_cluster(&cluster.label);
    Ok(secrets::check_admin_token(&cluster.dir)?)
}

/// Returns what this machine knows to be unfinished in a cluster. `None` if it cannot load the cluster.
pub(super) fn load_unfinished(session: &Session, target: &Target) -> Option<Unfinished> {
    Some(Unfinished::load(&inspect(session, target).ok()?.dir))
}

/// Warns of the unfinished work that a preview does not show.
pub(crate) fn warn_of_unfinished(session: &Session, target: &Target) {
    if let Some(unfinished) = load_unfinished(session, target) {
        // The preview itself shows which resources a `down` has left.
        unfinished.apart_from_down().warn(session);
    }
}

/// Returns the directory of a cluster that this machine manages.
pub(crate) fn cluster_dir(session: &Session, target: &Target) -> Result<ClusterDir, CommandError> {
    Ok(inspect(session, target)?.dir)
}

/// The command that holds a cluster's lock.
#[derive(PartialEq, Eq)]
pub(crate) struct LockHolder {
    pub(crate) description: String,
    /// Whether it holds only the nodes' maintenance lease.
    pub(crate) is_lease: bool,
}

/// Describes the command that holds the cluster's lock. Returns `None` if the lock is free, and also if it cannot be
/// checked, because the waiting command then reports that problem itself.
pub(crate) async fn find_lock_holder(session: &Session, target: &Target) -> Option<LockHolder> {
    let holder_from_error = |error: CommandError| {
        error.is_contended().then(|| LockHolder { description: error.message().to_owned(), is_lease: false })
    };
    let cluster = inspect(session, target).ok()?;
    if let Err(error) = cluster.dir.check_unlocked() {
        return holder_from_error(error.into());
    }

    // Another machine may hold the lock in S3 or, outside AWS, the maintenance lease that the nodes grant.
    let refusal = match &cluster.desired {
        Specification::Aws(_) => {
            let checked = Box::pin(aws::check_unlocked(&session.detached(), &target.request)).await;
            return holder_from_error(checked.err()?);
        }
        Specification::Local(topology) => lease_refusal(&cluster.dir, topology).await?,
        Specification::Hosts(machines) => lease_refusal_on_hosts(session, &cluster, machines.topology()).await?,
    };

    let (LeaseRefused::Held { holder, .. } | LeaseRefused::HeldByMinority { holder, .. }) = refusal else {
        return None;
    };
    Some(LockHolder { description: format!("{holder} holds this cluster's maintenance lease"), is_lease: true })
}

/// Like [`lease_refusal`]. If too few nodes respond, they may be behind a jump host, so it retries through ssh tunnels.
async fn lease_refusal_on_hosts(
    session: &Session,
    cluster: &InspectedCluster,
    topology: &Topology,
) -> Option<LeaseRefused> {
    match lease_refusal(&cluster.dir, topology).await? {
        LeaseRefused::TooFew { .. } => {
            Box::pin(hosts::open_for_context(session, &cluster.label, hosts::NeededNodes::All)).await;
            lease_refusal(&cluster.dir, topology).await
        }
        other => Some(other),
    }
}

/// Only the nodes know of a roll or a drill that runs from another state directory, or that was killed.
async fn lease_refusal(dir: &ClusterDir, topology: &Topology) -> Option<LeaseRefused> {
    NodeClients::with_timeout(dir, topology, LEASE_CHECK_TIMEOUT).ok()?.nodes(topology).check_lease().await.err()
}
