//! Plans and applies the `tokens` of cluster.yaml, as part of `cluster plan` and `cluster up`.
//!
//! The nodes are asked if they can be. Otherwise the plan compares with kvctl's record of the tokens, and says so, and
//! `up` compares again once the nodes run.

use std::collections::BTreeSet;

use kvnode_api::tokens::{EffectKind, TokenDefinition, TokenListDocument, allows_key};

use crate::cluster::credentials::declared::{DeclaredTokens, TokenDifference, TokenDifferences};
use crate::cluster::credentials::token_copies;
use crate::cluster::credentials::token_store::TokenStore;
use crate::cluster::credentials::tokens::describe_grants;
use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, HazardKind, PlanReview, Subject};
use crate::session::Session;

/// This much of a hash identifies a secret in a plan.
const HASH_DIGITS: usize = 16;

/// The step of `up` for the tokens, once the nodes run.
pub(super) enum PlannedTokens {
    /// The file lacks the key.
    Undeclared,
    /// The nodes have answered, and have the declared tokens. It holds the report.
    Settled(String),
    Pending {
        declared: DeclaredTokens,
        /// Whether this `up` creates the cluster's credentials.
        is_new: bool,
    },
}

/// Returns the tokens of the file, if it has the key.
pub(super) fn declared(
    session: &Session,
    target: &Target,
    options: &UpOptions,
) -> Result<Option<DeclaredTokens>, CommandError> {
    let tokens = target.request.file.as_ref().and_then(|file| file.tokens.as_deref());
    if options.prune_tokens && tokens.is_none() {
        return Err(CommandError::usage("--prune-tokens needs a file with the key `tokens`")
            .hint("nothing was changed; add -f cluster.yaml, or leave the flag out"));
    }
    Ok(tokens.map(|tokens| DeclaredTokens::new(session, tokens, options.prune_tokens)))
}

impl PlannedTokens {
    pub(super) async fn add_to(
        plan: &mut ClusterPlan,
        session: &Session,
        target: &Target,
        declared: Option<DeclaredTokens>,
        options: &UpOptions,
        is_new: bool,
    ) -> Result<Self, CommandError> {
        let Some(declared) = declared else { return Ok(Self::Undeclared) };
        let session = &session.without_overrides();
        let recorded = match (is_new, options.dry_run) {
            (true, _) => Some(Ok(TokenListDocument::default())),
            (false, true) => dispatch::recorded_tokens(session, target).await,
            (false, false) => None,
        };
        match recorded {
            Some(Ok(listing)) => add_differences(plan, &declared.compare_with(&listing)?),
            Some(Err(why)) => plan.add_unknown(Subject::Token, why),
            None => return Box::pin(Self::compare_with_nodes(plan, session, target, declared, options)).await,
        }
        if !is_new && !plan.unknown.iter().any(|unknown| unknown.subject == Subject::Token) {
            plan.add_note("the tokens were compared with the cluster's state, because this machine has no admin token");
        }
        Ok(Self::Pending { declared, is_new })
    }

    async fn compare_with_nodes(
        plan: &mut ClusterPlan,
        session: &Session,
        target: &Target,
        declared: DeclaredTokens,
        options: &UpOptions,
    ) -> Result<Self, CommandError> {
        let store = TokenStore::open_for_change(session, target).await?;
        let differences = declared.compare_with(&store.listing)?;
        let other_changes = plan.changes.len();
        add_differences(plan, &differences);

        if store.file_reason().is_some() {
            plan.add_note("the tokens were compared with this machine's copy, because no node answers");
            // The copy may be outdated, which must not keep `up --plan` from starting the nodes.
            plan.changes[other_changes..].iter_mut().for_each(|change| change.can_wait = true);
            return Ok(Self::Pending { declared, is_new: false });
        }

        if !options.dry_run {
            store.save_copy(session, &store.listing.registry).await;
        }
        if !differences.has_changes() && declared.can_take_over(session, &store).await {
            plan.add(takeover());
        }
        // A restore or an empty start gives the cluster other tokens than it has now.
        let is_settled = plan.changes.len() == other_changes && !options.start_empty;
        Ok(if is_settled { Self::Settled(differences.render(true)) } else { Self::Pending { declared, is_new: false } })
    }

    /// Applies the reviewed changes, and returns the report on them. `exit` is the provider's.
    ///
    /// # Errors
    /// The nodes refuse the change, or unreviewed changes are left (exit 14).
    pub(super) async fn apply(
        self,
        session: &Session,
        target: &Target,
        review: &PlanReview,
        exit: Exit,
    ) -> Result<Option<String>, CommandError> {
        let (declared, is_new) = match self {
            Self::Undeclared => {
                Box::pin(token_copies::refresh_state_without_tunnel(session, target)).await;
                return Ok(None);
            }
            Self::Settled(report) => return Ok(Some(report)),
            Self::Pending { declared, is_new } => (declared, is_new),
        };
        let mut store = Box::pin(TokenStore::open_for_change(&session.without_overrides(), target)).await?;
        store.is_new = is_new && exit == Exit::Ok;

        let differences = declared.compare_with(&store.listing)?;
        let changes: Vec<Change> = differences.iter().filter_map(to_change).collect();
        if let Err(unreviewed) = review.require_permitted(&changes) {
            Box::pin(apply_reviewed_part(session, &store, &declared, &differences, review)).await?;
            return Err(unreviewed);
        }
        if changes.is_empty() && !review.permits(&takeover()) {
            return Ok(Some(differences.render(true)));
        }
        Ok(Some(Box::pin(declared.apply(session, &store)).await?.render(true)))
    }
}

/// Changes the tokens that have only reviewed changes, and makes the reviewed revocations.
async fn apply_reviewed_part(
    session: &Session,
    store: &TokenStore,
    declared: &DeclaredTokens,
    differences: &TokenDifferences,
    review: &PlanReview,
) -> Result<(), CommandError> {
    let is_reviewed =
        |difference: &&TokenDifference| to_change(difference).is_none_or(|change| review.permits(&change));
    let (reviewed, unreviewed): (Vec<_>, Vec<_>) = differences.iter().partition(is_reviewed);
    let unreviewed: BTreeSet<&str> = unreviewed.iter().map(|difference| difference.token.base_name()).collect();

    let revoked = reviewed.iter().filter(|difference| difference.action == EffectKind::Revoke);
    token_copies::revoke_secrets(session, store, revoked.map(|difference| difference.token.hash)).await?;
    let part = declared.keeping(|token| !unreviewed.contains(token.base_name()));
    session.ui.note(Box::pin(part.apply(session, store)).await?.render(true));
    Ok(())
}

/// Tokens of release 0.9.0 have no owner until a file names them.
fn takeover() -> Change {
    let change = Change::new(Subject::Token, Action::Update, "the owner of the declared tokens");
    Change { can_wait: true, ..change.with_detail("only the file changes them from now on") }
}

fn add_differences(plan: &mut ClusterPlan, differences: &TokenDifferences) {
    plan.listing.lines.push(differences.render(false));
    for difference in differences.iter() {
        plan.changes.extend(to_change(difference));
        let TokenDifference { action, name, token, old, .. } = difference;
        let grants = describe_grants(&token.grants);
        match (action, old) {
            (EffectKind::Create, _) => {
                plan.add_hazard(HazardKind::WiderRights, format!("the token {name} gets a new secret, for {grants}"));
            }
            (EffectKind::Update, Some(old)) if widens(old, token) => {
                plan.add_hazard(HazardKind::WiderRights, format!("the token {name} gets {}", difference.detail));
            }
            (EffectKind::Revoke, _) => {
                plan.add_hazard(HazardKind::Revocation, format!("{name} loses {grants}, for good"));
            }
            (EffectKind::Undeclared, _) => {
                plan.notes.push(format!("the token {name} is not declared, and stays valid"));
            }
            (EffectKind::StaysRevoked, _) => {
                plan.notes.push(format!("the token {name} was revoked, and needs a new secret"));
            }
            (EffectKind::Update, _) => {}
        }
    }
}

/// Whether `new` permits a request that `old` does not, or at a later time.
fn widens(old: &TokenDefinition, new: &TokenDefinition) -> bool {
    let lasts_longer = old.expires_at.is_some_and(|before| new.expires_at.is_none_or(|after| after > before));
    lasts_longer || new.grants.iter().any(|grant| !allows_key(&old.grants, grant.role, &grant.prefix))
}

fn to_change(TokenDifference { action, name, token, old, .. }: &TokenDifference) -> Option<Change> {
    let (action, before, after) = match action {
        EffectKind::Create => (Action::Create, None, Some(token)),
        EffectKind::Update => (Action::Update, old.as_ref(), Some(token)),
        EffectKind::Revoke => (Action::Delete, Some(token), None),
        EffectKind::Undeclared | EffectKind::StaysRevoked => return None,
    };

    let [before, after] = [before, after].map(|token| token.map(list_values).unwrap_or_default());
    let mut change = Change::new(Subject::Token, action, name);
    for ((key, before), after) in
        ["name", "hash", "allow", "expires", "rate", "pacing"].into_iter().zip(before).zip(after)
    {
        if before != after && (key != "name" || action == Action::Update) {
            change = change.with_value(key, before.as_deref(), after.as_deref());
        }
    }
    Some(change)
}

fn list_values(token: &TokenDefinition) -> [Option<String>; 6] {
    [
        Some(token.name.clone()),
        Some(token.hash.to_string().chars().take(HASH_DIGITS).collect()),
        Some(describe_grants(&token.grants)),
        token.terms().expiry_text(),
        token.rate.map(|rate| rate.to_string()),
        token.unpaced.then(|| "off".to_owned()),
    ]
}
