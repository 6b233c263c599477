//! Changes the token file in the state directory, and delivers it to the nodes.
//!
//! The file has lines, which every release reads, and a copy of the registry, which nodes merge into their own. So the
//! copy reaches new and stopped nodes in the same way as the lines.

use kvnode_api::credentials::TOKENS;
use kvnode_api::tokens::{
    EffectKind, Entry, StoredToken, TokenChange, TokenChangeDocument, TokenDecision, TokenHash, TokenListDocument,
    TokenNodes, TokenRegistry, Tokens,
};

use super::confirmation;
use crate::cluster::dispatch::{ClusterHandle, CredentialChange};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::AffectedCredentials;
use crate::nodes::metrics;
use crate::roll::releases;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

pub(super) fn list(dir: &ClusterDir) -> Result<TokenListDocument, CommandError> {
    let file = secrets::read_token_file(dir)?;
    let caller = secrets::admin_token(dir)?.map(|token| TokenHash::of(token.as_bytes()));
    Ok(TokenListDocument { tokens: file.accepted(), caller, registry: file.registry().clone(), ..Default::default() })
}

/// Whether a change cannot be written as lines, so that nodes of release 0.8.0 would ignore it.
pub(super) fn needs_registry(change: &TokenChange) -> bool {
    match change {
        TokenChange::Create { token } => token.grants.len() > 1,
        TokenChange::Update { .. } | TokenChange::Apply { .. } => true,
        TokenChange::Rotate { .. } | TokenChange::Revoke { .. } | TokenChange::Merge { .. } => false,
    }
}

pub(super) fn old_nodes_error() -> CommandError {
    CommandError::new(Exit::Refused, "nodes of release 0.8.0 know neither several grants, updates nor declared tokens")
        .hint("nothing was changed; finish the upgrade first: kvctl rolling-restart --upgrade PATH")
}

/// Makes a change that `decide` has accepted for the current file.
pub(super) async fn change(
    session: &Session,
    cluster: &ClusterHandle,
    change: &TokenChange,
    decide: &dyn Fn(&TokenListDocument) -> Result<TokenDecision, CommandError>,
    on_stored: &dyn Fn() -> Result<(), CommandError>,
) -> Result<TokenChangeDocument, CommandError> {
    cluster
        .with_sync(session, async |cluster| {
            let dir = cluster.dir();
            let _lock = dir.lock()?;
            let TokenDecision { delta, effects } = decide(&list(dir)?)?;
            let delivery = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
            if needs_registry(change) {
                refuse_old_nodes(&delivery).await?;
            }

            let file = secrets::read_token_file(dir)?;
            let file = if matches!(change, TokenChange::Create { .. } | TokenChange::Rotate { .. }) {
                secrets::mark_undelivered_tokens(dir, true)?;
                with_lines(&file, &delta.tokens)
            } else {
                with_registry(&file, &delta)
            };
            secrets::write_token_file(dir, &file)?;
            on_stored()?;

            let current = if effects.iter().any(|it| it.effect == EffectKind::Revoke) {
                deliver_revocation(session, cluster, &delivery).await?
            } else {
                delivery.reload_nodes(session).await?
            };
            secrets::mark_undelivered_tokens(dir, false)?;
            let nodes = TokenNodes { current, has_quorum: true, ..TokenNodes::default() };
            Ok(TokenChangeDocument { effects, registry: file.registry().clone(), nodes })
        })
        .await
}

async fn refuse_old_nodes(delivery: &CredentialChange<'_>) -> Result<(), CommandError> {
    let responses = delivery.fetch_metrics().await.unwrap_or_default();
    let mut versions = responses.values().filter_map(|response| metrics::parse_release(response.as_ref().ok()?));
    if versions.any(releases::lacks_token_registry) { Err(old_nodes_error()) } else { Ok(()) }
}

/// Returns the running nodes once they have loaded a file from which a token was removed.
pub(super) async fn deliver_revocation(
    session: &Session,
    cluster: &ClusterHandle,
    delivery: &CredentialChange<'_>,
) -> Result<Vec<String>, CommandError> {
    let delivered = confirmation::deliver(session, cluster, delivery, &[TOKENS]).await;
    delivered.map_err(|error| error.hint("until then, a node that lacks the change may still accept the revoked token"))
}

/// Merges `registry` into the file's copy. Returns whether that has changed the file.
pub(super) async fn merge(
    session: &Session,
    cluster: &ClusterHandle,
    registry: &TokenRegistry,
) -> Result<bool, CommandError> {
    rewrite(session, cluster, &|file| with_registry(file, registry)).await
}

/// Edits and delivers the file, unless that changes nothing and it has today's form. Returns whether it was written.
pub(super) async fn rewrite(
    session: &Session,
    cluster: &ClusterHandle,
    edit: &dyn Fn(&Tokens) -> Tokens,
) -> Result<bool, CommandError> {
    let dir = cluster.dir();
    let file = secrets::read_token_file(dir)?;
    if edit(&file) == file && !secrets::has_marked_token_lines(dir) {
        return Ok(false);
    }

    cluster
        .with_sync(session, async |cluster| {
            let _lock = dir.lock()?;
            let delivery = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
            secrets::write_token_file(dir, &edit(&secrets::read_token_file(dir)?))?;
            delivery.reload_nodes(session).await.map(|_| true)
        })
        .await
}

fn with_registry(file: &Tokens, registry: &TokenRegistry) -> Tokens {
    Tokens::new(file.entries().to_vec(), file.registry().merged(registry))
}

/// Writes each token as a line, unless it cannot be one, or the registry has a version that would override the line.
fn with_lines(file: &Tokens, tokens: &[StoredToken]) -> Tokens {
    let mut entries = file.entries().to_vec();
    let mut kept = TokenRegistry::default();
    for stored in tokens {
        if file.registry().find(stored.token.hash).is_some() || !put_line(&mut entries, stored) {
            kept.tokens.push(stored.clone());
        }
    }
    Tokens::new(entries, file.registry().merged(&kept))
}

/// Adds or replaces a token's line. Returns false if it has several grants, or another line has its name.
pub(super) fn put_line(entries: &mut Vec<Entry>, StoredToken { token, .. }: &StoredToken) -> bool {
    let is_name_taken = entries.iter().any(|entry| entry.owner() == token.name && entry.hash != token.hash);
    let Some(line) = token.to_entry().filter(|_| !is_name_taken) else { return false };
    entries.retain(|entry| entry.hash != token.hash);
    entries.push(line);
    true
}
