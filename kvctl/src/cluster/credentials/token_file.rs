//! Changes the copy of the registry in the state directory's token file, and delivers that file to the nodes.
//!
//! Nodes merge the copy into their own, so new and stopped nodes get it before they reach a peer. The copy may be
//! outdated, so only a revocation, a restore and the declared tokens of a new cluster start here.

use kvnode_api::credentials::TOKENS;
use kvnode_api::tokens::{
    EffectKind, TokenChangeDocument, TokenDecision, TokenListDocument, TokenNodes, TokenRegistry, Tokens,
};

use super::confirmation;
use crate::cluster::dispatch::{ClusterHandle, CredentialChange};
use crate::error::CommandError;
use crate::lifecycle::options::AffectedCredentials;
use crate::session::Session;
use crate::state::secrets;

/// Makes a change that `decide` has accepted for the current file.
pub(super) async fn change(
    session: &Session,
    cluster: &ClusterHandle,
    decide: &dyn Fn(&TokenListDocument) -> Result<TokenDecision, CommandError>,
) -> Result<TokenChangeDocument, CommandError> {
    cluster
        .with_sync(session, async |cluster| {
            let dir = cluster.dir();
            let _lock = dir.lock()?;
            let TokenDecision { delta, effects } = decide(&secrets::list_tokens(dir)?)?;
            let delivery = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
            let file = with_registry(&secrets::read_token_file(dir)?, &delta);
            secrets::write_token_file(dir, &file)?;

            let current = if effects.iter().any(|it| it.effect == EffectKind::Revoke) {
                deliver_revocation(session, cluster, &delivery).await?
            } else {
                delivery.reload_nodes(session).await?
            };
            let nodes = TokenNodes { current, has_quorum: true, ..TokenNodes::default() };
            Ok(TokenChangeDocument { effects, registry: file.registry().clone(), nodes })
        })
        .await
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

/// Merges `registry` into the file's copy and delivers the file, unless that changes nothing and it has today's form.
/// Returns whether it was written.
pub(super) async fn merge(
    session: &Session,
    cluster: &ClusterHandle,
    registry: &TokenRegistry,
) -> Result<bool, CommandError> {
    let dir = cluster.dir();
    let file = secrets::read_token_file(dir)?;
    if with_registry(&file, registry) == file && !secrets::has_marked_token_lines(dir) {
        return Ok(false);
    }

    cluster
        .with_sync(session, async |cluster| {
            let _lock = dir.lock()?;
            let delivery = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
            secrets::write_token_file(dir, &with_registry(&secrets::read_token_file(dir)?, registry))?;
            delivery.reload_nodes(session).await.map(|_| true)
        })
        .await
}

fn with_registry(file: &Tokens, registry: &TokenRegistry) -> Tokens {
    Tokens::new(file.entries().to_vec(), file.registry().merged(registry))
}
