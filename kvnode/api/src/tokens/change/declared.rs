//! Decides what the entries of a file's `tokens:` change.
//!
//! A declared token has exactly the secrets of its entry. But the file may be outdated, and a revocation is final. So an
//! entry revokes nothing without `prune` if it names a revoked secret, if it drops the newest secret and keeps an older
//! one, or if the token has another owner.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::{Draft, TokenIdentity, refuse_kvctl_token, without_extension};
use super::{EffectKind, TokenRefusal};
use crate::tokens::{StoredToken, TokenDefinition, TokenHash, TokenOwner};

struct Application<'a, 'd> {
    draft: &'d mut Draft<'a>,
    prune: bool,
    /// The secrets that some entry names, or has dealt with.
    claimed_secrets: BTreeSet<TokenHash>,
    claimed_ids: BTreeSet<String>,
}

pub(super) fn apply(draft: &mut Draft<'_>, declared: &[TokenDefinition], prune: bool) -> Result<(), TokenRefusal> {
    let mut claimed_secrets = BTreeSet::new();
    let mut entries: Vec<Vec<&TokenDefinition>> = Vec::new();
    let mut entry_positions = BTreeMap::new();
    for secret in declared {
        let name = &secret.name;
        if !claimed_secrets.insert(secret.hash) {
            return Err(TokenRefusal::Invalid(format!("the hash of {name} is declared twice")));
        }
        let namesakes = draft.index.find_related(secret.base_name(), &[]);
        namesakes.into_iter().filter(|it| it.token.name == *name).try_for_each(refuse_kvctl_token)?;

        let position = *entry_positions.entry(secret.base_name()).or_insert(entries.len());
        match entries.get_mut(position) {
            Some(entry) if entry[0].grants == secret.grants => entry.push(secret),
            Some(_) => return Err(TokenRefusal::Invalid(format!("{name} needs the same grants as its other secret"))),
            None => entries.push(vec![secret]),
        }
    }

    let mut application = Application { draft, prune, claimed_secrets, claimed_ids: BTreeSet::new() };
    entries.into_iter().try_for_each(|entry| application.apply_entry(entry))?;
    application.prune_others();
    Ok(())
}

/// Release 0.9.0 recorded no owner, so a file may take over a token that has no id.
fn has_other_owner(stored: &StoredToken) -> bool {
    stored.owner == TokenOwner::System || (stored.owner == TokenOwner::Commands && stored.id.is_some())
}

impl Application<'_, '_> {
    fn apply_entry(&mut self, entry: Vec<&TokenDefinition>) -> Result<(), TokenRefusal> {
        let facts = self.draft.facts;
        let (revoked, wanted): (Vec<_>, Vec<_>) = entry.into_iter().partition(|it| facts.registry.is_revoked(it.hash));
        revoked.iter().for_each(|secret| self.draft.report(EffectKind::StaysRevoked, secret));
        let Some(first) = wanted.first().copied() else { return Ok(()) };

        let named: Vec<&StoredToken> = wanted.iter().filter_map(|secret| self.draft.index.find(secret.hash)).collect();
        let belongs_to_entry = |stored: &StoredToken| {
            let has_its_name = stored.owner == TokenOwner::Declared && stored.token.base_name() == first.base_name();
            has_its_name || named.iter().any(|named| named.has_same_token(stored))
        };
        let mut dropped = self.draft.index.find_related(first.base_name(), &named);
        dropped.retain(|stored| belongs_to_entry(stored) && self.claimed_secrets.insert(stored.token.hash));

        let secrets = [named.as_slice(), &dropped].concat();
        let id = secrets.first().map_or_else(|| first.derive_id(), |stored| stored.token_id());
        if !self.claimed_ids.insert(id.clone()) {
            return Err(TokenRefusal::SecretInUse(first.name.clone()));
        }

        let drops_newest = !named.is_empty() && dropped.iter().any(|stored| !stored.token.is_previous());
        let is_doubtful = !revoked.is_empty() || drops_newest || secrets.iter().copied().any(has_other_owner);
        let (kept, ended): (Vec<_>, Vec<_>) =
            dropped.into_iter().partition(|stored| is_doubtful && !self.may_prune(stored));
        ended.into_iter().for_each(|stored| self.draft.revoke_secret(stored));
        self.store_entry(&TokenIdentity { id, secrets }, &wanted, &kept)
    }

    /// Stores the secrets of an entry, and gives its grants to the token's others, which are `kept`.
    fn store_entry(
        &mut self,
        identity: &TokenIdentity<'_>,
        wanted: &[&TokenDefinition],
        kept: &[&StoredToken],
    ) -> Result<(), TokenRefusal> {
        // An entry that leaves a secret out does not say which is the newest, so each keeps its rank.
        let in_its_rank = |old: &TokenDefinition| {
            let name = format!("{}{}", wanted[0].base_name(), &old.name[old.base_name().len()..]);
            TokenDefinition { name, hash: old.hash, ..wanted[0].clone() }
        };

        for secret in wanted {
            let old = self.draft.index.find(secret.hash).map(|stored| &stored.token);
            let new = old.filter(|_| !kept.is_empty()).map_or_else(|| (*secret).clone(), in_its_rank);
            let new = match old {
                Some(old) if new.is_previous() => without_extension(old, new),
                _ => new,
            };
            self.draft.store(identity, TokenOwner::Declared, new)?;
        }
        for old in kept {
            let owner = if has_other_owner(old) { old.owner } else { TokenOwner::Declared };
            let new = without_extension(&old.token, in_its_rank(&old.token));
            self.draft.store(identity, owner, new.clone())?;
            self.draft.report(EffectKind::Undeclared, &new);
        }
        Ok(())
    }

    fn may_prune(&self, stored: &StoredToken) -> bool {
        self.prune && stored.owner != TokenOwner::System && self.draft.facts.caller != Some(stored.token.hash)
    }

    /// Names or revokes the tokens that have no entry.
    fn prune_others(&mut self) {
        let facts = self.draft.facts;
        let system = facts.accepted.iter().filter(|stored| stored.owner == TokenOwner::System);
        self.claimed_secrets.extend(system.map(|stored| stored.token.hash));

        let caller = facts.caller.and_then(|hash| self.draft.index.find(hash));
        for stored in facts.accepted.iter().filter(|stored| !self.claimed_secrets.contains(&stored.token.hash)) {
            if self.prune && caller.is_none_or(|caller| !caller.has_same_token(stored)) {
                self.draft.revoke_with_token(stored);
            } else {
                self.draft.report(EffectKind::Undeclared, &stored.token);
            }
        }
    }
}
