//! Carries tokens between the cluster and its copies: the state directory, a backup, and the files of release 0.8.0.
//!
//! Copies are merged and never replaced, so none of these steps undoes a revocation that the other side knows.

use std::path::Path;

use kvnode_api::tokens::{StoredToken, TokenChange, TokenRegistry, Tokens};
use kvnode_runtime::clock;

use super::token_store::TokenStore;
use super::{rotation, token_file};
use crate::cluster::dispatch::{ClusterArguments, ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::releases;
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
    let merged = store.change(session, &change, &|| Ok(())).await?.registry;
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

/// Before a roll to release 0.8.0, writes the cluster's tokens into the token file, which is all that it reads.
pub(crate) async fn prepare_rollback(
    session: &Session,
    target: &Target,
    binary: &Path,
    dry_run: bool,
) -> Result<(), CommandError> {
    if !releases::release_of(binary).await.is_some_and(|release| releases::lacks_token_registry(&release)) {
        return Ok(());
    }
    let store = TokenStore::open(&session.without_overrides(), target).await?;
    let (Some(cluster), listing) = (&store.cluster, &store.listing) else { return Ok(()) };
    let (kept, lines): (Vec<_>, Vec<_>) = listing.tokens.iter().partition(|stored| stored.version > 0);

    let mut entries = lines.iter().filter_map(|stored| stored.token.to_entry()).collect();
    let unfit = kept.iter().filter(|stored| !token_file::put_line(&mut entries, stored));
    let unfit: Vec<&str> = unfit.map(|stored| stored.token.name.as_str()).collect();
    if !unfit.is_empty() {
        let message = format!("release 0.8.0 would lose the tokens {}", unfit.join(", "));
        return Err(CommandError::new(Exit::Refused, message)
            .hint("no node was stopped; it knows neither several grants nor two tokens of one name")
            .hint("revoke each, or give it one grant: kvctl token update NAME --allow GRANT"));
    }
    if dry_run {
        return Ok(());
    }

    let with_lines = |file: &Tokens| {
        let mut entries = file.entries().to_vec();
        entries.retain(|entry| kept.iter().all(|stored| stored.token.hash != entry.hash));
        let registry = file.registry().merged(&listing.registry);
        entries.retain(|entry| !registry.is_revoked(entry.hash));
        kept.iter().for_each(|stored| _ = token_file::put_line(&mut entries, stored));
        Tokens::new(entries, registry)
    };
    token_file::rewrite(session, cluster, &with_lines).await?;

    // Once every node has the lines, each token is tied to its line. Otherwise the next upgrade would bring back
    // those that 0.8.0 has revoked by deleting the line.
    let tie = |stored: &&StoredToken| {
        let line = stored.token.to_entry().and_then(|entry| StoredToken::from(&entry).line);
        StoredToken { version: clock::wall_micros().max(stored.version + 1), line, ..(*stored).clone() }
    };
    let tied = TokenRegistry { tokens: kept.iter().map(tie).collect(), ..TokenRegistry::default() };
    token_file::merge(session, cluster, &tied).await.map(drop)
}
