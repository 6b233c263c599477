//! Decides what a request to change the tokens adds to the registry, or why it is refused.
//!
//! Nodes and kvctl use the same decision, kvctl also for dry runs and while no node runs. Every change can be repeated.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{
    Grant, KVCTL_TOKEN, MAX_NAME, MAX_REGISTRY_BYTES, MAX_TOKENS, PLAYBOOKS_TOKEN, PREVIOUS_SUFFIX, PROMETHEUS_TOKEN,
    Role, StoredToken, TokenDefinition, TokenHash, TokenRegistry,
};

/// The admin token that kvnode and the chart generate.
const FIRST_ADMIN_TOKEN: &str = "admin";
/// Revocations can take a registry past its limit, and its backup must still restore.
const MERGE_HEADROOM_BYTES: usize = 96 * 1024;

/// A change of the cluster's tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum TokenChange {
    /// Adds a token under a free name.
    Create {
        /// The new token.
        token: TokenDefinition,
    },
    /// Changes the grants or limits of a token, and keeps its secret.
    Update {
        /// The name of the token.
        name: String,
        /// The new grants and limits.
        edit: TokenEdit,
    },
    /// Adds a token with a new secret, and renames the old one to `NAME.previous`.
    Rotate {
        /// The name of the token to replace.
        name: String,
        /// The SHA-256 of the new secret.
        #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-fA-F]{64}$"))]
        hash: TokenHash,
        /// The grants and limits that the new token does not inherit.
        #[serde(default)]
        edit: TokenEdit,
    },
    /// Revokes a token and `NAME.previous` for good.
    Revoke {
        /// The name of the token.
        name: String,
        /// Do nothing unless one of them has this hash. A repeated request then succeeds, and spares a later token
        /// of that name.
        #[serde(default)]
        #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, pattern = "^[0-9a-fA-F]{64}$"))]
        if_hash: Option<TokenHash>,
    },
    /// Creates or updates the declared tokens, which are matched by hash.
    Apply {
        /// The declared tokens.
        tokens: Vec<TokenDefinition>,
        /// Revoke all others, except the caller's and those of kvctl itself.
        #[serde(default)]
        prune: bool,
    },
    /// Adds the tokens and revocations of a backup.
    Merge {
        /// The backup's copy.
        registry: TokenRegistry,
    },
}

/// New grants and limits. An absent field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TokenEdit {
    /// Replaces all grants.
    pub grants: Option<Vec<Grant>>,
    /// Seconds since 1970, or 0 for never.
    pub expires_at: Option<u64>,
    /// Requests per second on each node, or 0 for no limit.
    pub rate: Option<u32>,
    /// Whether the token is exempt from pacing.
    pub unpaced: Option<bool>,
}

impl TokenEdit {
    fn apply_to(&self, old: &TokenDefinition) -> TokenDefinition {
        TokenDefinition {
            grants: self.grants.as_ref().unwrap_or(&old.grants).clone(),
            expires_at: self.expires_at.map_or(old.expires_at, |at| (at > 0).then_some(at)),
            rate: self.rate.map_or(old.rate, NonZeroU32::new),
            unpaced: self.unpaced.unwrap_or(old.unpaced),
            ..old.clone()
        }
    }
}

/// The effect of a change on one token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenEffect {
    /// The kind of effect.
    pub effect: EffectKind,
    /// The token afterwards, or before its revocation.
    pub token: TokenDefinition,
}

/// The kinds of [`TokenEffect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    /// It becomes valid.
    Create,
    /// The token's name, grants or limits change.
    Update,
    /// It is revoked.
    Revoke,
    /// It is not declared, and stays valid.
    Undeclared,
    /// It is declared, but was revoked and stays so.
    StaysRevoked,
}

impl EffectKind {
    /// Returns the word for messages and the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Revoke => "revoke",
            Self::Undeclared => "undeclared",
            Self::StaysRevoked => "stays revoked",
        }
    }

    /// Whether the token is changed, and not only named.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Revoke)
    }
}

/// The reason that a change is refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// A name, grant or limit is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A valid token has this name.
    #[error("a token named {0} already exists")]
    NameTaken(String),
    /// No token has this name.
    #[error("{0} has no token")]
    Unknown(String),
    /// Only kvctl replaces this token, through the token file.
    #[error("{0} is kvctl's own token")]
    KvctlToken(String),
    /// `NAME.previous` must be revoked before the next rotation.
    #[error("the previous token of {0} is still valid")]
    PreviousIsValid(String),
    /// A rotation would inherit an expiry that has passed.
    #[error("the token of {0} has expired, so the new one needs an expiry")]
    Expired(String),
    /// The hash is not new.
    #[error("the secret of {0} belongs to another token, or was revoked")]
    SecretInUse(String),
    /// Nobody could manage the cluster afterwards.
    #[error("no valid admin token would be left")]
    LastAdmin,
    /// The number of tokens is at its limit.
    #[error("token limit ({MAX_TOKENS}) reached; revoke one first")]
    TooMany,
    /// The size of the registry is at its limit.
    #[error("the cluster's tokens and revoked hashes have reached {} KiB; revoke unused tokens", MAX_REGISTRY_BYTES / 1024)]
    TooLarge,
}

/// The inputs of a decision.
#[derive(Debug, Clone, Copy)]
pub struct TokenFacts<'a> {
    /// The tokens of the file and the registry.
    pub accepted: &'a [StoredToken],
    /// The deciding node's copy.
    pub registry: &'a TokenRegistry,
    /// The token that asks for the change.
    pub caller: Option<TokenHash>,
    /// The current time, which becomes the version.
    pub now_micros: u64,
}

/// An accepted change.
#[derive(Debug, Default)]
pub struct TokenDecision {
    /// The versions and revocations to merge into every copy.
    pub delta: TokenRegistry,
    /// The effect on each token.
    pub effects: Vec<TokenEffect>,
}

impl TokenChange {
    /// Decides the change, without applying it.
    pub fn decide(&self, facts: TokenFacts<'_>) -> Result<TokenDecision, TokenRefusal> {
        let mut draft = Draft { facts, decision: TokenDecision::default() };
        match self {
            Self::Create { token } => draft.create(token)?,
            Self::Update { name, edit } => {
                for old in draft.find_changeable(name)? {
                    draft.store(edit.apply_to(&old.token))?;
                }
            }
            Self::Rotate { name, hash, edit } => draft.rotate(name, *hash, edit)?,
            Self::Revoke { name, if_hash } => draft.revoke_generations(name, *if_hash)?,
            Self::Apply { tokens, prune } => draft.apply(tokens, *prune)?,
            Self::Merge { registry } => draft.merge(registry)?,
        }
        let headroom = if matches!(self, Self::Merge { .. }) { MERGE_HEADROOM_BYTES } else { 0 };
        draft.finish(MAX_REGISTRY_BYTES + headroom)
    }

    /// Whether it could undo a change that this node has not seen, unless a quorum was asked first. Only revocations
    /// cannot.
    #[must_use]
    pub fn needs_quorum(&self) -> bool {
        match self {
            Self::Revoke { .. } => false,
            Self::Merge { registry } => !registry.tokens.is_empty(),
            Self::Create { .. } | Self::Update { .. } | Self::Rotate { .. } | Self::Apply { .. } => true,
        }
    }
}

/// Returns the tokens through which the owner of `name` has access: its own, those from before its rotations, and any
/// copy of them under another name.
#[must_use]
pub fn find_generations<'a>(accepted: &'a [StoredToken], name: &str) -> Vec<&'a StoredToken> {
    let is_own = |stored: &&StoredToken| {
        stored.token.name.strip_prefix(name).is_some_and(|rest| rest.trim_end_matches(PREVIOUS_SUFFIX).is_empty())
    };
    let hashes: Vec<TokenHash> = accepted.iter().filter(is_own).map(|stored| stored.token.hash).collect();
    accepted.iter().filter(|stored| hashes.contains(&stored.token.hash)).collect()
}

/// Whether only kvctl may replace this line of the token file, because it keeps or derives the secret.
fn is_kvctl_token(stored: &StoredToken) -> bool {
    stored.line.is_some() && [KVCTL_TOKEN, PROMETHEUS_TOKEN].contains(&stored.token.name.as_str())
}

/// Whether a token belongs to kvctl, kvnode or the chart, and so is never declared.
fn is_infrastructure_token(stored: &StoredToken) -> bool {
    let owner = stored.token.name.trim_end_matches(PREVIOUS_SUFFIX);
    stored.line.is_some() && [KVCTL_TOKEN, PROMETHEUS_TOKEN, PLAYBOOKS_TOKEN, FIRST_ADMIN_TOKEN].contains(&owner)
}

/// A decision in the making.
struct Draft<'a> {
    facts: TokenFacts<'a>,
    decision: TokenDecision,
}

impl<'a> Draft<'a> {
    /// Returns the token with this hash. If two lines have it, the last one counts.
    fn find(&self, hash: TokenHash) -> Option<&'a StoredToken> {
        self.facts.accepted.iter().rfind(|stored| stored.token.hash == hash)
    }

    fn named(&self, name: &str) -> Vec<&'a StoredToken> {
        self.facts.accepted.iter().filter(|stored| stored.token.name == name).collect()
    }

    fn find_changeable(&self, name: &str) -> Result<Vec<&'a StoredToken>, TokenRefusal> {
        let tokens = self.named(name);
        if tokens.is_empty() {
            return Err(TokenRefusal::Unknown(name.to_owned()));
        }
        if tokens.iter().copied().any(is_kvctl_token) {
            return Err(TokenRefusal::KvctlToken(name.to_owned()));
        }
        Ok(tokens)
    }

    fn report(&mut self, effect: EffectKind, token: &TokenDefinition) {
        self.decision.effects.push(TokenEffect { effect, token: token.clone() });
    }

    /// Creates a token, or a new version of the one with its hash.
    fn store(&mut self, token: TokenDefinition) -> Result<(), TokenRefusal> {
        let old = self.find(token.hash);
        if old.is_some_and(|old| old.token == token) {
            return Ok(());
        }
        token.check_new().map_err(TokenRefusal::Invalid)?;
        if let Some(old) = old.filter(|old| is_kvctl_token(old)) {
            return Err(TokenRefusal::KvctlToken(old.token.name.clone()));
        }

        let replaced = self.facts.registry.find(token.hash).map_or(0, |stored| stored.version);
        let version = self.facts.now_micros.max(replaced.saturating_add(1));
        let caller = self.facts.caller.and_then(|hash| self.find(hash)).map(|caller| caller.token.name.clone());
        let (created_by, line) = old.map_or((caller, None), |old| (old.created_by.clone(), old.line.clone()));
        self.report(if old.is_some() { EffectKind::Update } else { EffectKind::Create }, &token);
        self.decision.delta.tokens.push(StoredToken { version, token, created_by, line });
        Ok(())
    }

    fn revoke(&mut self, token: &TokenDefinition) {
        self.decision.delta.revoke(token.hash);
        self.report(EffectKind::Revoke, token);
    }

    /// Whether an earlier attempt has already given `name` this secret. Fails if the secret is not new otherwise.
    fn is_repeated(&self, name: &str, hash: TokenHash) -> Result<bool, TokenRefusal> {
        match self.find(hash) {
            Some(known) if known.token.name == name => Ok(true),
            None if !self.facts.registry.is_revoked(hash) => Ok(false),
            _ => Err(TokenRefusal::SecretInUse(name.to_owned())),
        }
    }

    fn create(&mut self, token: &TokenDefinition) -> Result<(), TokenRefusal> {
        if self.is_repeated(&token.name, token.hash)? && self.find(token.hash).is_some_and(|old| old.token == *token) {
            return Ok(());
        }
        if !self.named(&token.name).is_empty() {
            return Err(TokenRefusal::NameTaken(token.name.clone()));
        }
        self.store(token.clone())
    }

    fn rotate(&mut self, name: &str, hash: TokenHash, edit: &TokenEdit) -> Result<(), TokenRefusal> {
        let current = self.find_changeable(name)?;
        if self.is_repeated(name, hash)? {
            return Ok(());
        }
        let previous_name = format!("{name}{PREVIOUS_SUFFIX}");
        if !self.named(&previous_name).is_empty() {
            return Err(TokenRefusal::PreviousIsValid(name.to_owned()));
        }
        if previous_name.len() > MAX_NAME {
            let longest = MAX_NAME - PREVIOUS_SUFFIX.len();
            let reason = format!("the name {name} has more than {longest} characters; create a second token instead");
            return Err(TokenRefusal::Invalid(reason));
        }

        let newest = current.last().expect("invariant: `find_changeable` returns at least one");
        let new = TokenDefinition { hash, ..edit.apply_to(&newest.token) };
        if new.terms().is_expired(self.facts.now_micros / 1_000_000) {
            return Err(TokenRefusal::Expired(name.to_owned()));
        }
        for old in &current {
            self.store(TokenDefinition { name: previous_name.clone(), ..old.token.clone() })?;
        }
        self.store(new)
    }

    fn revoke_generations(&mut self, name: &str, if_hash: Option<TokenHash>) -> Result<(), TokenRefusal> {
        let generations = find_generations(self.facts.accepted, name);
        if if_hash.is_some_and(|hash| generations.iter().all(|stored| stored.token.hash != hash)) {
            return Ok(());
        }
        if generations.is_empty() {
            return Err(TokenRefusal::Unknown(name.to_owned()));
        }
        if generations.iter().copied().any(is_kvctl_token) {
            return Err(TokenRefusal::KvctlToken(name.to_owned()));
        }
        generations.iter().for_each(|stored| self.revoke(&stored.token));
        Ok(())
    }

    fn apply(&mut self, declared: &[TokenDefinition], prune: bool) -> Result<(), TokenRefusal> {
        let mut hashes = BTreeSet::new();
        for token in declared {
            if !hashes.insert(token.hash) {
                return Err(TokenRefusal::Invalid(format!("the hash of {} is declared twice", token.name)));
            }
            if self.named(&token.name).into_iter().any(is_kvctl_token) {
                return Err(TokenRefusal::KvctlToken(token.name.clone()));
            }
            if self.facts.registry.is_revoked(token.hash) {
                self.report(EffectKind::StaysRevoked, token);
            } else {
                self.store(token.clone())?;
            }
        }

        let accepted = self.facts.accepted;
        hashes.extend(accepted.iter().filter(|stored| is_infrastructure_token(stored)).map(|stored| stored.token.hash));
        for StoredToken { token, .. } in accepted.iter().filter(|stored| !hashes.contains(&stored.token.hash)) {
            if prune && self.facts.caller != Some(token.hash) {
                self.revoke(token);
            } else {
                self.report(EffectKind::Undeclared, token);
            }
        }
        Ok(())
    }

    fn merge(&mut self, other: &TokenRegistry) -> Result<(), TokenRefusal> {
        other.check().map_err(TokenRefusal::Invalid)?;
        let merged = self.facts.registry.merged(other);
        for stored in merged.tokens.iter().filter(|stored| self.facts.registry.find(stored.token.hash) != Some(stored))
        {
            stored.check_mergeable(self.facts.now_micros).map_err(TokenRefusal::Invalid)?;
            match self.find(stored.token.hash) {
                None if stored.line.is_none() => self.report(EffectKind::Create, &stored.token),
                Some(old) if old.token != stored.token && (stored.line.is_none() || stored.line == old.line) => {
                    self.report(EffectKind::Update, &stored.token);
                }
                _ => {}
            }
        }
        for stored in self.facts.accepted.iter().filter(|stored| other.is_revoked(stored.token.hash)) {
            self.report(EffectKind::Revoke, &stored.token);
        }
        self.decision.delta = other.clone();
        Ok(())
    }

    /// Checks the result as a whole.
    fn finish(self, max_bytes: usize) -> Result<TokenDecision, TokenRefusal> {
        let TokenDecision { delta, effects } = &self.decision;
        let changes = || effects.iter().filter(|it| it.effect.is_change());
        let changed: BTreeSet<TokenHash> = changes().map(|it| it.token.hash).collect();
        let before = || self.facts.accepted.iter().map(|stored| &stored.token);
        let stored = changes().filter(|it| it.effect != EffectKind::Revoke).map(|it| &it.token);
        let after: Vec<_> = before().filter(|token| !changed.contains(&token.hash)).chain(stored).collect();

        let now = self.facts.now_micros / 1_000_000;
        let is_admin = |token: &TokenDefinition| token.role() == Role::Admin && !token.terms().is_expired(now);
        if before().any(is_admin) && !after.iter().copied().any(is_admin) {
            return Err(TokenRefusal::LastAdmin);
        }
        if after.len() > MAX_TOKENS.max(before().count()) {
            return Err(TokenRefusal::TooMany);
        }

        // A full registry still takes the revocations of valid tokens, which are few.
        let only_revokes = delta.tokens.is_empty() && delta.revoked.len() <= changed.len();
        if !only_revokes {
            let bytes = self.facts.registry.merged(delta).to_json().len();
            if bytes > max_bytes && bytes > self.facts.registry.to_json().len() {
                return Err(TokenRefusal::TooLarge);
            }
        }
        Ok(self.decision)
    }
}

#[cfg(test)]
mod tests;
