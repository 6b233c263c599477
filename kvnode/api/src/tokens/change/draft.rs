//! Decides the commands that create, update, rotate and revoke one token, and the merge of a backup.
//!
//! A command applies to every secret that is listed under the token's name. `registry` explains how the records that
//! it writes hold against concurrent changes.

use std::collections::BTreeSet;

use super::index::SecretIndex;
use super::{EffectKind, TokenDecision, TokenEdit, TokenEffect, TokenFacts, TokenRefusal, find_generations};
use crate::tokens::{
    KVCTL_TOKEN, MAX_NAME, MAX_TOKENS, PREVIOUS_SUFFIX, PROMETHEUS_TOKEN, Role, StoredToken, TokenDefinition,
    TokenHash, TokenOwner, TokenRegistry,
};

/// A decision in the making.
pub(super) struct Draft<'a> {
    pub(super) facts: TokenFacts<'a>,
    pub(super) index: SecretIndex<'a>,
    decision: TokenDecision,
}

/// The token to which a secret belongs.
pub(super) struct TokenIdentity<'a> {
    pub(super) id: String,
    /// The token's secrets before the change.
    pub(super) secrets: Vec<&'a StoredToken>,
}

/// Fails for a line of the token file whose secret kvctl keeps or derives.
pub(super) fn refuse_kvctl_token(stored: &StoredToken) -> Result<(), TokenRefusal> {
    let name = &stored.token.name;
    let is_own = stored.line.is_some() && [KVCTL_TOKEN, PROMETHEUS_TOKEN].contains(&name.as_str());
    if is_own { Err(TokenRefusal::KvctlToken(name.clone())) } else { Ok(()) }
}

/// Returns `new` with an expiry and a rate that are no higher than those of `old`.
pub(super) fn without_extension(old: &TokenDefinition, new: TokenDefinition) -> TokenDefinition {
    TokenDefinition {
        expires_at: old.expires_at.into_iter().chain(new.expires_at).min(),
        rate: old.rate.into_iter().chain(new.rate).min(),
        ..new
    }
}

fn refuse_previous(name: &str) -> Result<(), TokenRefusal> {
    let Some(token) = name.strip_suffix(PREVIOUS_SUFFIX) else { return Ok(()) };
    Err(TokenRefusal::Invalid(format!("{name} names the older secret of a token; use the token's name, {token}")))
}

impl<'a> Draft<'a> {
    pub(super) fn new(facts: TokenFacts<'a>) -> Self {
        Self { facts, index: SecretIndex::new(facts.accepted), decision: TokenDecision::default() }
    }

    /// Returns the newest secret with this name and its token, if the commands may change that.
    fn find_changeable(&self, name: &str) -> Result<(&'a StoredToken, TokenIdentity<'a>), TokenRefusal> {
        let newest = self.facts.accepted.iter().rfind(|stored| stored.token.name == name);
        let newest = newest.ok_or_else(|| TokenRefusal::Unknown(name.to_owned()))?;
        let secrets = find_generations(self.facts.accepted, name);
        secrets.iter().copied().try_for_each(refuse_kvctl_token)?;
        if secrets.iter().any(|stored| stored.owner == TokenOwner::Declared) {
            return Err(TokenRefusal::Declared(newest.token.base_name().to_owned()));
        }
        Ok((newest, TokenIdentity { id: newest.token_id(), secrets }))
    }

    pub(super) fn report(&mut self, effect: EffectKind, token: &TokenDefinition) {
        self.decision.effects.push(TokenEffect { effect, token: token.clone() });
    }

    /// Adds a secret, or a new version of one. A new id or owner alone is recorded, but has no effect to report.
    pub(super) fn store(
        &mut self,
        identity: &TokenIdentity<'_>,
        owner: TokenOwner,
        token: TokenDefinition,
    ) -> Result<(), TokenRefusal> {
        let (old, id) = (self.index.find(token.hash), Some(identity.id.clone()));
        match old {
            Some(old) if (&old.token, &old.id, old.owner) == (&token, &id, owner) => return Ok(()),
            Some(old) if old.token == token => {}
            _ => {
                token.check_new().map_err(TokenRefusal::Invalid)?;
                old.into_iter().try_for_each(refuse_kvctl_token)?;
                self.report(if old.is_some() { EffectKind::Update } else { EffectKind::Create }, &token);
            }
        }

        // Grants that stay keep their version, so that they do not replace those of a concurrent update.
        let records = self.facts.registry.tokens.iter().filter(|it| it.token.hash == token.hash || it.id == id);
        let records: Vec<&StoredToken> = records.chain(identity.secrets.iter().copied()).collect();
        let keeps_grants = records.iter().all(|it| it.token.grants == token.grants);
        let grants_version = records.iter().map(|it| it.versioned_grants().0).max();
        let replaced = records.iter().map(|it| it.version).chain(grants_version).max().unwrap_or_default();
        let version = self.facts.now_micros.max(replaced.saturating_add(1));
        let grants_version = grants_version.filter(|_| keeps_grants);

        let caller =
            || self.facts.caller.and_then(|hash| self.index.find(hash)).map(|caller| caller.token.name.clone());
        let (created_by, line) = old.map_or_else(|| (caller(), None), |old| (old.created_by.clone(), old.line.clone()));
        self.decision.delta.tokens.push(StoredToken { version, token, created_by, line, id, grants_version, owner });
        Ok(())
    }

    pub(super) fn revoke_secret(&mut self, stored: &StoredToken) {
        self.decision.delta.revoke(stored.token.hash);
        self.report(EffectKind::Revoke, &stored.token);
    }

    /// Revokes a secret. If it is the current one, this also ends any secret that a concurrent rotation adds.
    pub(super) fn revoke_with_token(&mut self, stored: &StoredToken) {
        self.revoke_secret(stored);
        if !stored.token.is_previous() {
            self.decision.delta.revoked.insert(stored.token_id());
        }
    }

    /// Whether an earlier attempt has already given `name` this secret. Fails if the secret is not new otherwise.
    fn is_repeated(&self, name: &str, hash: TokenHash) -> Result<bool, TokenRefusal> {
        match self.index.find(hash) {
            Some(known) if known.token.name == name => Ok(true),
            None if !self.facts.registry.is_revoked(hash) => Ok(false),
            _ => Err(TokenRefusal::SecretInUse(name.to_owned())),
        }
    }

    pub(super) fn create(&mut self, token: &TokenDefinition) -> Result<(), TokenRefusal> {
        if self.is_repeated(&token.name, token.hash)?
            && self.index.find(token.hash).is_some_and(|old| old.token == *token)
        {
            return Ok(());
        }
        refuse_previous(&token.name)?;
        // An older secret that is left over would get the new token's grants with its first update.
        if let Some(taken) = find_generations(self.facts.accepted, &token.name).iter().map(|it| &it.token.name).min() {
            return Err(TokenRefusal::NameTaken(taken.clone()));
        }
        let identity = TokenIdentity { id: token.derive_id(), secrets: Vec::new() };
        self.store(&identity, TokenOwner::Commands, token.clone())
    }

    pub(super) fn update(&mut self, name: &str, edit: &TokenEdit) -> Result<(), TokenRefusal> {
        if edit.grants.is_some() {
            refuse_previous(name)?;
        }
        let (newest, identity) = self.find_changeable(name)?;
        let grants = edit.apply_to(&newest.token).grants;

        for old in &identity.secrets {
            let new = TokenDefinition { grants: grants.clone(), ..edit.apply_to(&old.token) };
            let new = if old.token.name == name { new } else { without_extension(&old.token, new) };
            self.store(&identity, old.owner, new)?;
        }
        Ok(())
    }

    pub(super) fn rotate(&mut self, name: &str, hash: TokenHash, edit: &TokenEdit) -> Result<(), TokenRefusal> {
        refuse_previous(name)?;
        let (newest, identity) = self.find_changeable(name)?;
        if self.is_repeated(name, hash)? {
            return Ok(());
        }
        let previous_name = format!("{name}{PREVIOUS_SUFFIX}");
        if identity.secrets.iter().any(|stored| stored.token.is_previous()) {
            return Err(TokenRefusal::PreviousIsValid(name.to_owned()));
        }
        if previous_name.len() > MAX_NAME {
            let longest = MAX_NAME - PREVIOUS_SUFFIX.len();
            let reason = format!("the name {name} has more than {longest} characters; create a second token instead");
            return Err(TokenRefusal::Invalid(reason));
        }

        let new = TokenDefinition { hash, ..edit.apply_to(&newest.token) };
        if new.terms().is_expired(self.facts.now_micros / 1_000_000) {
            return Err(TokenRefusal::Expired(name.to_owned()));
        }
        for old in identity.secrets.iter().filter(|old| old.token.name == name) {
            let previous = TokenDefinition { name: previous_name.clone(), hash: old.token.hash, ..new.clone() };
            self.store(&identity, old.owner, without_extension(&old.token, previous))?;
        }
        self.store(&identity, newest.owner, new)
    }

    pub(super) fn revoke(&mut self, name: &str, if_hash: Option<TokenHash>) -> Result<(), TokenRefusal> {
        let secrets = find_generations(self.facts.accepted, name);
        if if_hash.is_some_and(|hash| secrets.iter().all(|stored| stored.token.hash != hash)) {
            return Ok(());
        }
        if secrets.is_empty() {
            return Err(TokenRefusal::Unknown(name.to_owned()));
        }
        secrets.iter().copied().try_for_each(refuse_kvctl_token)?;
        secrets.iter().for_each(|stored| self.revoke_with_token(stored));
        Ok(())
    }

    pub(super) fn merge(&mut self, other: &TokenRegistry) -> Result<(), TokenRefusal> {
        other.check().map_err(TokenRefusal::Invalid)?;
        let merged = self.facts.registry.merged(other);
        for stored in merged.tokens.iter().filter(|stored| self.facts.registry.find(stored.token.hash) != Some(stored))
        {
            stored.check_mergeable(self.facts.now_micros).map_err(TokenRefusal::Invalid)?;
            match self.index.find(stored.token.hash) {
                None if stored.line.is_none() => self.report(EffectKind::Create, &stored.token),
                Some(old) if old.token != stored.token && (stored.line.is_none() || stored.line == old.line) => {
                    self.report(EffectKind::Update, &stored.token);
                }
                _ => {}
            }
        }
        for stored in self.facts.accepted.iter().filter(|stored| merged.is_revoked(stored.token.hash)) {
            self.report(EffectKind::Revoke, &stored.token);
        }
        self.decision.delta = other.clone();
        Ok(())
    }

    /// Checks the result as a whole.
    pub(super) fn finish(self, max_bytes: usize) -> Result<TokenDecision, TokenRefusal> {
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

        // A full registry still takes the hashes and ids of valid tokens, which are few.
        let only_revokes = delta.tokens.is_empty() && delta.revoked.len() <= 2 * changed.len();
        let bytes = || self.facts.registry.merged(delta).to_json().len();
        if only_revokes || bytes() <= max_bytes.max(self.facts.registry.to_json().len()) {
            return Ok(self.decision);
        }
        // An unchanged file must not fail for lack of room to record its ownership.
        if changed.is_empty() && delta.revoked.is_empty() {
            return Ok(TokenDecision { delta: TokenRegistry::default(), ..self.decision });
        }
        Err(TokenRefusal::TooLarge)
    }
}
