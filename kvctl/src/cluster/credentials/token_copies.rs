//! Carries tokens between the cluster and its copies: the state directory and a backup.
//!
//! Copies are merged and never replaced, so none of these steps undoes a revocation that the other side knows.

use kvnode_api::tokens::{StoredToken, TokenChange, TokenHash, TokenRegistry};
use kvnode_runtime::clock;

use super::rotation;
use super::token_store::TokenStore;
use crate::cluster::dispatch::{ClusterArguments, ClusterHandle, Target};
use crate::error::CommandError;
use crate::session::Session;

const NO_TUNNEL: &str = "this step opens no tunnel to the nodes";

/// Brings the state directory's copy up to date, if the nodes respond. A failure is at most a warning.
pub(crate) async fn refresh_state(session: &Session, target: &Target) {
    if target.check_managed().is_ok()
        && let Ok(store) = TokenStore::open(&session.without_overrides(), target).await
    {
        store.save_copy(session, &store.listing.registry).await;
    }
}

/// Like [`refresh_state`], but opens no tunnel to AWS, where every command that changes a token updates the shared
/// state anyway. Both also rewrite a token file of release 0.8.0.
pub(crate) async fn refresh_state_without_tunnel(session: &Session, target: &Target) {
    match ClusterHandle::find(session, target) {
        Ok(cluster) if cluster.reachable_topology().is_none() => {
            if let Ok(store) = TokenStore::of_file(cluster, NO_TUNNEL) {
                store.save_copy(session, &TokenRegistry::default()).await;
            }
        }
        _ => refresh_state(session, target).await,
    }
}

/// Gives a cluster that `up` has rebuilt the tokens and revocations of its backup. They travel in the token file,
/// because a restore in AWS needs no tunnel otherwise.
pub(crate) async fn restore_into_rebuilt(
    session: &Session,
    target: &Target,
    backup: &TokenRegistry,
) -> Result<(), CommandError> {
    let open = || TokenStore::of_file(ClusterHandle::find(session, target)?, NO_TUNNEL);
    if open()?.kvctl_token()?.is_some_and(|hash| backup.is_revoked(hash)) {
        session.ui.note("this state directory's admin token was revoked before the backup, so it is replaced");
        let revoke_old = true;
        Box::pin(rotation::run(session, target, revoke_old, false)).await?;
    }
    merge(session, &open()?, backup).await
}

/// Revokes exactly the secrets with these hashes, whatever their tokens are named by now.
pub(crate) async fn revoke_secrets(
    session: &Session,
    store: &TokenStore,
    hashes: impl Iterator<Item = TokenHash>,
) -> Result<(), CommandError> {
    let mut revocations = TokenRegistry::default();
    hashes.for_each(|hash| revocations.revoke(hash));
    if revocations.is_empty() { Ok(()) } else { merge(session, store, &revocations).await }
}

/// Gives the session's cluster what a backup has, through the API.
pub(crate) async fn restore(session: &Session, backup: &TokenRegistry) -> Result<(), CommandError> {
    let target = Target::resolve(session, &ClusterArguments::default())?;
    merge(session, &TokenStore::open(session, &target).await?, backup).await
}

async fn merge(session: &Session, store: &TokenStore, backup: &TokenRegistry) -> Result<(), CommandError> {
    // The nodes would refuse the whole backup for one such token.
    let mut registry = backup.clone();
    registry.tokens.retain(|stored| {
        let checked = stored.check_mergeable(clock::wall_micros());
        checked.inspect_err(|why| session.ui.warn(format!("warning: a token is not restored: {why}"))).is_ok()
    });

    let change = TokenChange::Merge { registry };
    let merged = store.change(session, &change).await?.registry;
    let is_back = |stored: &&StoredToken| stored.line.is_none() && merged.find(stored.token.hash).is_some();
    let mut names: Vec<&str> = backup.tokens.iter().filter(is_back).map(|stored| stored.token.name.as_str()).collect();
    if !names.is_empty() {
        names.sort_unstable();
        session.ui.warn(format!(
            "restored the tokens {}; if one was revoked after the backup, revoke it again",
            names.join(", ")
        ));
    }
    Ok(())
}
