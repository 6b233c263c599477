//! Issues new certificates from the cluster's CA, or delivers the current credentials again.
//!
//! Running nodes reload them without a restart.

use kvnode_api::credentials::{CA, CERTIFICATE, KEYRING, TOKENS};

use super::confirmation;
use crate::cluster::dispatch::{ClusterHandle, SyncedCluster, Target};
use crate::error::CommandError;
use crate::lifecycle::options::AffectedCredentials;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::secrets;

/// Renews the certificates of the nodes in `only`, or else all, including the load balancer's.
pub(crate) async fn run(
    session: &Session,
    target: &Target,
    only: &[String],
    dry_run: bool,
) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    cluster.with_sync(session, async |cluster| renew(session, cluster, only, dry_run).await).await
}

/// Renews and delivers the certificates of the nodes named in `only`, or all certificates if it is empty.
async fn renew(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    only: &[String],
    dry_run: bool,
) -> Result<(), CommandError> {
    let dir = cluster.dir();
    let plan = plan_renewal(cluster, only)?;

    let _lock = dir.lock()?;
    if dry_run {
        return plan
            .owners()
            .iter()
            .try_for_each(|owner| session.ui.line(format!("would renew the certificate of {owner}")));
    }

    let certificates_only = AffectedCredentials::of_plan(&plan, &[]);
    let change = cluster.begin_change(session, &certificates_only).await?;
    secrets::renew_planned(dir, &plan)?;
    plan.owners().iter().for_each(|owner| session.ui.note(format!("renewed {owner}")));
    let running_nodes = confirmation::deliver(session, cluster, &change, &[CERTIFICATE]).await?;

    session.ui.note(match running_nodes.as_slice() {
        [] => "no node is running".to_owned(),
        running_nodes => format!("reloading certificates on {}", running_nodes.join(", ")),
    });
    cluster.warn_of_conditions(session);
    Ok(())
}

/// Plans the certificates of the nodes named in `only`, or all certificates if it is empty.
fn plan_renewal<'a>(cluster: &'a ClusterHandle, only: &[String]) -> Result<CertificatePlan<'a>, CommandError> {
    let mut plan = cluster.certificate_plan();
    let is_node = |name: &str| plan.nodes.iter().any(|planned| planned.node.as_str() == name);
    if let Some(name) = only.iter().find(|name| !is_node(name)) {
        return Err(CommandError::usage(format!("there is no node {name} in cluster {}", cluster.dir().cluster())));
    }
    if !only.is_empty() {
        plan = plan.only(|node| only.contains(&node.to_string()));
    }
    Ok(plan)
}

/// Gives every node the credentials of the state directory.
pub(crate) async fn sync(session: &Session, target: &Target, dry_run: bool) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    let deliver = async |cluster: &SyncedCluster<'_>| {
        let _lock = cluster.dir().lock()?;
        if dry_run {
            return session.ui.line("would deliver the CA bundle, certificates, keyring and tokens to every node");
        }

        let trust_and_tokens = [AffectedCredentials::Trust, AffectedCredentials::Tokens];
        let all_credentials = AffectedCredentials::of_plan(&cluster.certificate_plan(), &trust_and_tokens);
        let change = cluster.begin_change(session, &all_credentials).await?;
        let running = confirmation::deliver(session, cluster, &change, &[CA, CERTIFICATE, KEYRING, TOKENS]).await?;
        session.ui.note(format!("delivered; {}", super::tokens::describe_reload(&running, "credentials")));
        Ok(())
    };
    cluster.with_sync(session, deliver).await
}
