//! Compares the tokens that a file declares with the cluster's, and applies the differences.
//!
//! A token that the file lacks is only named, unless pruning is asked for: a revocation is final, and the file may be
//! outdated.

use kvnode_api::tokens::{EffectKind, TokenChange, TokenDefinition, TokenEffect, TokenListDocument};
use serde::Serialize;

use super::token_store::{self, TokenStore};
use super::tokens::{describe_nodes, describe_token, require_quorum};
use crate::error::CommandError;
use crate::lifecycle::declared_tokens::expiry_warnings;
use crate::session::Session;

/// The tokens that a cluster should have.
pub(crate) struct DeclaredTokens(TokenChange);

/// The differences between the declared tokens and the cluster's.
#[derive(Default, Serialize)]
pub(crate) struct TokenDifferences(Vec<TokenDifference>);

#[derive(Serialize)]
pub(crate) struct TokenDifference {
    pub(crate) action: EffectKind,
    pub(crate) name: String,
    /// The grants and limits, and for an update also the old ones.
    pub(crate) detail: String,
    #[serde(skip)]
    pub(crate) token: TokenDefinition,
    /// The same secret before an update.
    #[serde(skip)]
    pub(crate) old: Option<TokenDefinition>,
}

impl DeclaredTokens {
    /// Warns of expired entries. They are not refused, or an unchanged file would stop every `up` from that day on.
    pub(crate) fn new(session: &Session, tokens: &[TokenDefinition], prune: bool) -> Self {
        expiry_warnings(tokens).iter().for_each(|warning| session.ui.warn(format!("warning: {warning}")));
        Self(TokenChange::Apply { tokens: tokens.to_vec(), prune })
    }

    /// Returns those for which `is_kept` holds. They revoke no other token.
    pub(crate) fn keeping(&self, is_kept: impl Fn(&TokenDefinition) -> bool) -> Self {
        let TokenChange::Apply { tokens, .. } = &self.0 else { unreachable!("invariant: `new` makes no other change") };
        Self(TokenChange::Apply {
            tokens: tokens.iter().filter(|token| is_kept(token)).cloned().collect(),
            prune: false,
        })
    }

    pub(crate) fn compare_with(&self, listing: &TokenListDocument) -> Result<TokenDifferences, CommandError> {
        let decision = token_store::decide(listing, &self.0).map_err(token_store::refusal_error)?;
        Ok(TokenDifferences::new(listing, &decision.effects))
    }

    /// Whether the file would become the owner of tokens that have none yet. That must not stop an upgrade.
    pub(crate) async fn can_take_over(&self, session: &Session, store: &TokenStore) -> bool {
        store.preview(&self.0).is_ok_and(|expected| !expected.delta.is_empty())
            && store.require_upgraded_nodes(session).await.is_ok()
    }

    /// Applies them, and returns the differences that there were.
    ///
    /// # Errors
    /// The change is refused, or has not reached a quorum.
    pub(crate) async fn apply(&self, session: &Session, store: &TokenStore) -> Result<TokenDifferences, CommandError> {
        let differences = self.compare_with(&store.listing)?;
        if !differences.has_changes() {
            if !self.can_take_over(session, store).await || store.change(session, &self.0).await.is_err() {
                store.save_copy(session, &store.listing.registry).await;
            }
            return Ok(differences);
        }

        store.require_upgraded_nodes(session).await?;
        let applied = store.change(session, &self.0).await?;
        let differences = TokenDifferences::new(&store.listing, &applied.effects);
        session.ui.note(describe_nodes(&applied.nodes));
        require_quorum(&applied).inspect_err(|_| session.ui.note(differences.render(true)))?;
        Ok(differences)
    }
}

impl TokenDifferences {
    fn new(before: &TokenListDocument, effects: &[TokenEffect]) -> Self {
        let describe = |TokenEffect { effect, token }: &TokenEffect| {
            let old = before.tokens.iter().find(|stored| stored.token.hash == token.hash).map(|stored| &stored.token);
            let old = old.filter(|_| *effect == EffectKind::Update);
            let detail = match old {
                Some(old) if old.name != token.name => format!("{} (was named {})", describe_token(token), old.name),
                Some(old) => format!("{} (was {})", describe_token(token), describe_token(old)),
                None => describe_token(token),
            };
            TokenDifference {
                action: *effect,
                name: token.name.clone(),
                detail,
                token: token.clone(),
                old: old.cloned(),
            }
        };
        Self(effects.iter().map(describe).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &TokenDifference> {
        self.0.iter()
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.0.iter().any(|difference| difference.action.is_change())
    }

    pub(crate) fn revoked_names(&self) -> Vec<&str> {
        let revocations = self.0.iter().filter(|difference| difference.action == EffectKind::Revoke);
        revocations.map(|difference| difference.name.as_str()).collect()
    }

    pub(crate) fn render(&self, is_applied: bool) -> String {
        let count = self.0.iter().filter(|difference| difference.action.is_change()).count();
        let mut lines = vec![match (count, is_applied) {
            (0, _) => "tokens: nothing to do".to_owned(),
            (_, true) => format!("tokens: {count} changed"),
            (_, false) => format!("tokens: {count} to change"),
        }];

        let width = self.0.iter().map(|difference| difference.name.len()).max().unwrap_or_default();
        for TokenDifference { action, name, detail, .. } in &self.0 {
            lines.push(format!("  {:<13}  {name:<width$}  {detail}", action.name()));
        }
        let has = |action| self.0.iter().any(|difference| difference.action == action);
        if has(EffectKind::Undeclared) {
            lines
                .push("undeclared tokens stay valid; --prune-tokens revokes them for good, except your own".to_owned());
        }
        if has(EffectKind::StaysRevoked) {
            lines.push("a revoked token needs a new secret: kvctl token generate NAME --out FILE".to_owned());
        }
        lines.join("\n")
    }
}
