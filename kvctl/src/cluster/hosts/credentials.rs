//! Copies changed tokens and certificates to the hosts over ssh.
//!
//! Running nodes reload them without a restart.

use futures_util::future::join_all;
use kvnode_api::credentials::TOKENS;

use super::failure::from_ssh;
use super::target::HostsTarget;
use super::{access, observation};
use crate::error::CommandError;
use crate::provider::hosts::credentials;
use crate::provider::hosts::ssh::Ssh;
use crate::provider::local::observe::NodeClients;
use crate::provider::nodes::credentials::{ExpectedCredentials, Unconfirmed, fetch_metrics};
use crate::session::Session;

/// Guards against an old copy of the state directory, whose delivery would bring back a replaced CA or revoked tokens.
///
/// # Errors
/// A host has a CA that the directory does not know. Nothing was changed.
pub(crate) async fn check_directory_is_current(session: &Session, target: &HostsTarget) -> Result<(), CommandError> {
    let mut observations = observation::observe(&observation::ssh_client(session, target)?, &target.desired).await;
    // An unreachable host is skipped, so that a token can still be revoked on the other hosts.
    observations.retain(|observed| observed.facts.is_ok());
    observation::refuse_unmanaged(target, observations)?;
    access::open_tunnels(session, target).await?;
    warn_of_other_tokens(session, target).await;
    Ok(())
}

/// Warns if a node's token list differs from this directory's, which may then be an old copy. It is no error, because
/// an edit by hand or a failed delivery looks the same. Nodes that cannot be asked are skipped.
pub(super) async fn warn_of_other_tokens(session: &Session, target: &HostsTarget) {
    let Ok(clients) = NodeClients::new(&target.dir, target.hosts.topology()) else { return };
    let expected = ExpectedCredentials { dir: &target.dir, files: &[TOKENS], running: &[], is_rotation: false };
    let unconfirmed = expected.find_unconfirmed(fetch_metrics(clients.all()).await);
    let stale_nodes = unconfirmed.iter().filter(|(_, why)| matches!(why, Unconfirmed::Stale(_)));
    let stale_nodes: Vec<&str> = stale_nodes.map(|(node, _)| node.as_str()).collect();
    if !stale_nodes.is_empty() {
        session.ui.warn(format!(
            "warning: the token list on {} differs from this machine's, which replaces it. If this state directory is \
             an old copy, revoked tokens become valid again; check: kvctl token list",
            stale_nodes.join(", ")
        ));
    }
}

/// Delivers the credentials, and returns the names of the running nodes that reloaded them.
pub(crate) async fn deliver(session: &Session, target: &HostsTarget) -> Result<Vec<String>, CommandError> {
    let resume_hint = "the change has not reached every host; to deliver it: kvctl cluster up";
    let ssh = Ssh::find(&session.settings.search_path, &target.hosts, &target.dir);
    let ssh = ssh.map_err(|error| from_ssh(error, resume_hint))?;
    let ssh = &ssh;
    let deliveries =
        target.hosts.hosts().iter().map(|host| async move {
            (host.node.name.to_string(), credentials::deliver(ssh, host, &target.dir).await)
        });
    let mut reloaded = Vec::new();
    for (node, delivery) in join_all(deliveries).await {
        let has_reloaded = delivery.map_err(|error| from_ssh(error, resume_hint))?;
        if has_reloaded {
            reloaded.push(node);
        }
    }

    // The caller needs the tunnels to check that the nodes accept a new token.
    access::open_tunnels(session, target).await?;
    Ok(reloaded)
}
