//! Compares the tokens that a file declares with the cluster's, and applies the differences.
//!
//! A token that the file lacks is only named, unless pruning is asked for: a revocation is final, and the file may be
//! outdated.

use kvnode_api::tokens::{EffectKind, TokenChange, TokenDefinition, TokenEffect, TokenListDocument};
use kvnode_runtime::clock;
use serde::Serialize;

use super::token_store::{self, TokenStore};
use super::tokens::{describe_nodes, describe_token, require_quorum};
use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// The tokens that a cluster should have.
pub(crate) struct DeclaredTokens(TokenChange);

/// The differences between the declared tokens and the cluster's.
#[derive(Default, Serialize)]
pub(crate) struct TokenDifferences(Vec<TokenDifference>);

#[derive(Serialize)]
struct TokenDifference {
    action: EffectKind,
    name: String,
    /// The grants and limits, and for an update also the old ones.
    detail: String,
}

impl DeclaredTokens {
    /// Warns of expired entries. They are not refused, or an unchanged file would stop every `up` from that day on.
    pub(crate) fn new(session: &Session, tokens: &[TokenDefinition], prune: bool) -> Self {
        let now = clock::wall_seconds();
        for token in tokens.iter().filter(|token| token.terms().is_expired(now)) {
            let (name, at) = (&token.name, token.terms().expiry_text().unwrap_or_default());
            session.ui.warn(format!("warning: the token {name} expired at {at}; change its `expires`, or remove it"));
        }
        Self(TokenChange::Apply { tokens: tokens.to_vec(), prune })
    }

    /// Returns the tokens in the file of `cluster up` or `cluster plan`, if it has the key.
    pub(crate) fn of(session: &Session, target: &Target, prune: bool) -> Result<Option<Self>, CommandError> {
        let tokens = target.request.file.as_ref().and_then(|file| file.tokens.as_deref());
        if prune && tokens.is_none() {
            return Err(CommandError::usage("--prune-tokens needs a file with the key `tokens`")
                .hint("nothing was changed; add -f cluster.yaml, or leave the flag out"));
        }
        Ok(tokens.map(|tokens| Self::new(session, tokens, prune)))
    }

    /// Compares them with the tokens of a cluster that may not exist yet.
    pub(crate) async fn compare(&self, session: &Session, target: &Target) -> Result<TokenDifferences, CommandError> {
        if lacks_token_file(session, target) {
            let none = TokenListDocument::default();
            let decision = token_store::decide(&none, &self.0).map_err(token_store::refusal_error)?;
            return Ok(TokenDifferences::new(&none, &decision.effects));
        }
        self.compare_with(&TokenStore::open(session, target).await?)
    }

    pub(crate) fn compare_with(&self, store: &TokenStore) -> Result<TokenDifferences, CommandError> {
        Ok(TokenDifferences::new(&store.listing, &store.preview(&self.0)?.effects))
    }

    /// Applies them, and passes the differences to `show`.
    pub(crate) async fn apply(
        &self,
        session: &Session,
        store: &TokenStore,
        show: impl FnOnce(&TokenDifferences) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let expected = store.preview(&self.0)?;
        let differences = TokenDifferences::new(&store.listing, &expected.effects);
        if !differences.has_changes() {
            // The file takes over tokens that have no owner yet. That can wait, and must not stop an upgrade.
            let can_take_over = !expected.delta.is_empty() && store.require_upgraded_nodes(session).await.is_ok();
            if !can_take_over || store.change(session, &self.0).await.is_err() {
                store.save_copy(session, &store.listing.registry).await;
            }
            return show(&differences);
        }

        store.require_upgraded_nodes(session).await?;
        let applied = store.change(session, &self.0).await?;
        show(&TokenDifferences::new(&store.listing, &applied.effects))?;
        session.ui.note(describe_nodes(&applied.nodes));
        require_quorum(&applied)
    }
}

impl TokenDifferences {
    fn new(before: &TokenListDocument, effects: &[TokenEffect]) -> Self {
        let describe = |TokenEffect { effect, token }: &TokenEffect| {
            let old = before.tokens.iter().find(|stored| stored.token.hash == token.hash).map(|stored| &stored.token);
            let detail = match old.filter(|_| *effect == EffectKind::Update) {
                Some(old) if old.name != token.name => format!("{} (was named {})", describe_token(token), old.name),
                Some(old) => format!("{} (was {})", describe_token(token), describe_token(old)),
                None => describe_token(token),
            };
            TokenDifference { action: *effect, name: token.name.clone(), detail }
        };
        Self(effects.iter().map(describe).collect())
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.0.iter().any(|difference| difference.action.is_change())
    }

    pub(crate) fn revoked_names(&self) -> Vec<&str> {
        let revocations = self.0.iter().filter(|difference| difference.action == EffectKind::Revoke);
        revocations.map(|difference| difference.name.as_str()).collect()
    }

    /// Returns the exit code of a dry run that would otherwise end with `exit`.
    pub(crate) fn dry_run_exit(&self, exit: Exit) -> Exit {
        if exit == Exit::Ok && self.has_changes() { Exit::Findings } else { exit }
    }

    pub(crate) fn render(&self, is_applied: bool) -> String {
        let count = self.0.iter().filter(|difference| difference.action.is_change()).count();
        let mut lines = vec![match (count, is_applied) {
            (0, _) => "tokens: nothing to do".to_owned(),
            (_, true) => format!("tokens: {count} changed"),
            (_, false) => format!("tokens: {count} to change"),
        }];

        let width = self.0.iter().map(|difference| difference.name.len()).max().unwrap_or_default();
        for TokenDifference { action, name, detail } in &self.0 {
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

    /// Prints them after the report of `cluster plan` or `cluster up`, which owns standard output if that is JSON.
    pub(crate) fn print_after_report(&self, session: &Session, is_applied: bool) -> Result<(), CommandError> {
        if session.is_machine_readable() {
            session.ui.note(self.render(is_applied));
            return Ok(());
        }
        session.ui.line(self.render(is_applied))
    }
}

pub(crate) fn lacks_token_file(session: &Session, target: &Target) -> bool {
    dispatch::cluster_dir(session, target).is_ok_and(|dir| !dir.tokens_file().exists())
}

/// Runs a plan or a dry run of `up`, and adds the differences of the declared tokens to its report and exit code.
pub(crate) async fn with_differences(
    session: &Session,
    target: &Target,
    declared: Option<&DeclaredTokens>,
    plan: impl AsyncFnOnce(&Session) -> Result<Exit, CommandError>,
) -> Result<Exit, CommandError> {
    let Some(declared) = declared else { return plan(session).await };
    let differences = declared.compare(&session.without_overrides(), target).await?;
    let mut session = session.clone();
    session.has_token_changes = differences.has_changes();
    let exit = plan(&session).await?;
    differences.print_after_report(&session, false)?;
    Ok(differences.dry_run_exit(exit))
}
