//! Copies changed tokens and certificates to the hosts over ssh.
//!
//! Running nodes reload them without a restart.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use kvnode_api::credentials::TOKENS;
use kvnode_api::tokens::{Entry, StoredToken, TokenListDocument, TokenOwner};

use super::control::credentials;
use super::control::ssh::Ssh;
use super::failure::from_ssh;
use super::target::HostsTarget;
use super::{access, observation};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::clients::NodeClients;
use crate::nodes::credentials::{ExpectedCredentials, Unconfirmed, fetch_metrics};
use crate::session::Session;
use crate::state::secrets;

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
    compare_tokens(session, target).await
}

/// Fails if the nodes refuse this directory's admin token, whose file would then lock out the current one.
pub(super) async fn refuse_revoked_admin_token(target: &HostsTarget) -> Result<(), CommandError> {
    let Ok(clients) = NodeClients::new(&target.dir, target.hosts.topology()) else { return Ok(()) };
    let responses = join_all(clients.all().map(|(_, client)| client.nodes())).await;
    let is_refusal = |error: &kvclient::Error| error.problem().is_some_and(|problem| problem.status == 401);
    if responses.iter().any(Result::is_ok) || !responses.iter().any(|it| it.as_ref().is_err_and(is_refusal)) {
        return Ok(());
    }
    Err(CommandError::new(Exit::Refused, "the nodes refuse the admin token of this state directory")
        .hint("nothing was changed; it may be an old copy, so use the current one")
        .hint("if that is lost: kvctl token rotate --end-old"))
}

/// Compares the nodes' token files with this directory's, which may be an old copy. Nodes that cannot be asked are
/// skipped. A difference is no error, because an edit by hand or a failed delivery looks the same.
pub(super) async fn compare_tokens(session: &Session, target: &HostsTarget) -> Result<(), CommandError> {
    let Ok(clients) = NodeClients::new(&target.dir, target.hosts.topology()) else { return Ok(()) };
    let expected = ExpectedCredentials { dir: &target.dir, files: &[TOKENS], running: &[], is_rotation: false };
    let unconfirmed = expected.find_unconfirmed(fetch_metrics(clients.all()).await);
    let stale_nodes = unconfirmed.iter().filter(|(_, why)| matches!(why, Unconfirmed::Stale(_)));
    let stale_nodes: Vec<&str> = stale_nodes.map(|(node, _)| node.as_str()).collect();
    if stale_nodes.is_empty() {
        return Ok(());
    }

    let responding = clients.all().filter(|(name, _)| {
        unconfirmed.iter().all(|(node, why)| node != *name || matches!(why, Unconfirmed::Stale(_)))
    });
    let listings: Result<Vec<_>, _> =
        join_all(responding.map(|(_, client)| client.tokens())).await.into_iter().collect();
    let differs = format!("warning: the token list on {} differs from this machine's", stale_nodes.join(", "));
    match listings {
        Ok(listings) => drop_unknown_tokens(session, target, &listings, &differs),
        Err(_) => {
            session.ui.warn(format!(
                "{differs}, which replaces it. If this state directory is an old copy, tokens that were revoked under \
                 release 0.8.0 become valid again; check: kvctl token list"
            ));
            Ok(())
        }
    }
}

/// Removes the applications' tokens that no node accepts, because release 0.8.0 has revoked them without a record.
/// Names them, and those that the nodes will lose.
fn drop_unknown_tokens(
    session: &Session,
    target: &HostsTarget,
    listings: &[TokenListDocument],
    differs: &str,
) -> Result<(), CommandError> {
    let on_nodes = || listings.iter().flat_map(|listing| &listing.tokens);
    let is_revoked = |entry: &Entry| listings.iter().any(|listing| listing.registry.is_revoked(entry.hash));
    let in_file = secrets::read_token_file(&target.dir)?.accepted();
    let system = || in_file.iter().filter(|stored| stored.owner == TokenOwner::System);
    let is_known = |entry: &Entry| system().chain(on_nodes()).any(|stored| stored.token.hash == entry.hash);
    let (kept, dropped): (Vec<_>, Vec<_>) = secrets::read_tokens(&target.dir)?.into_iter().partition(is_known);
    secrets::write_tokens(&target.dir, &kept)?;

    let unknown: Vec<&str> = dropped.iter().filter(|entry| !is_revoked(entry)).map(Entry::owner).collect();
    if !unknown.is_empty() {
        let names = unknown.join(", ");
        session.ui.warn(format!("{differs}; no node accepts {names}, which may have been revoked and is left out"));
    }
    let registry = secrets::read_token_file(&target.dir)?.registry().clone();
    let is_lost = |stored: &&StoredToken| {
        let hash = stored.token.hash;
        stored.line.is_some() && !registry.is_revoked(hash) && kept.iter().all(|entry| entry.hash != hash)
    };
    let lost: BTreeSet<&str> = on_nodes().filter(is_lost).map(|stored| stored.token.name.as_str()).collect();
    if !lost.is_empty() {
        session.ui.warn(format!("{differs}, which replaces it and lacks {}", Vec::from_iter(lost).join(", ")));
    }
    Ok(())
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
