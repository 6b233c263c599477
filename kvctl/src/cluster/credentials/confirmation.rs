//! Delivers a change and checks that the running nodes have loaded it.
//!
//! A single change is complete once its files are in place, so a node that cannot be asked gets only a warning. A step
//! of a rotation needs every node's confirmation, because the next step would cut off a node that missed it.

use infra::topology::NodeName;
use kvnode_api::credentials::{CA, CERTIFICATE, KEYRING};

use crate::cluster::dispatch::{ClusterHandle, CredentialChange};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::credentials::{ExpectedCredentials, Unconfirmed};
use crate::session::Session;

/// Delivers a single change of `files`, and returns the running nodes.
pub(super) async fn deliver(
    session: &Session,
    cluster: &ClusterHandle,
    change: &CredentialChange<'_>,
    files: &[&'static str],
) -> Result<Vec<String>, CommandError> {
    let running = change.reload_nodes(session).await?;
    // Where the nodes are not directly reachable, the delivery has already confirmed the reload or failed.
    if cluster.reachable_topology().is_none() {
        return Ok(running);
    }

    let expected = ExpectedCredentials { dir: cluster.dir(), files, running: &running, is_rotation: false };
    let unconfirmed = expected.wait(async || change.fetch_metrics().await).await?;

    let any_node_has_old_files = unconfirmed.iter().any(|(_, reason)| matches!(reason, Unconfirmed::Stale(_)));
    if any_node_has_old_files {
        return Err(CommandError::new(Exit::Partial, describe_unconfirmed(&unconfirmed))
            .hint("to find the cause: kvctl cluster status; then deliver the change again: kvctl certs sync"));
    }
    if !unconfirmed.is_empty() {
        session.ui.warn(format!(
            "warning: the change is not confirmed by every node: {}",
            describe_unconfirmed(&unconfirmed)
        ));
    }
    Ok(running)
}

/// Delivers a step of a rotation, and waits until no peer connection predates it.
pub(super) async fn deliver_step(
    session: &Session,
    cluster: &ClusterHandle,
    change: &CredentialChange<'_>,
) -> Result<(), CommandError> {
    let running = change.reload_nodes(session).await?;
    let expected = ExpectedCredentials {
        dir: cluster.dir(),
        files: &[CA, CERTIFICATE, KEYRING],
        running: &running,
        is_rotation: true,
    };
    let unconfirmed = expected.wait(async || change.fetch_metrics().await).await?;
    if unconfirmed.is_empty() {
        Ok(())
    } else {
        Err(CommandError::new(Exit::Partial, describe_unconfirmed(&unconfirmed))
            .hint("to find the cause: kvctl cluster status"))
    }
}

fn describe_unconfirmed(nodes: &[(NodeName, Unconfirmed)]) -> String {
    nodes.iter().map(|(node, reason)| format!("{node} {reason}")).collect::<Vec<_>>().join("\n")
}
