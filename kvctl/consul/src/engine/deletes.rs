//! Recursive deletes: finds the keys under a prefix, and deletes those without a lock in batches.
//!
//! A batch does what `writes` does for such a key: it reads the key, then its claim record, and deletes the key if it is
//! unchanged. The caller deletes all other keys one by one, so that each lock keeps its delay.

use std::collections::{BTreeSet, HashSet};

use super::listings::Pages;
use super::unsettled::Doubt;
use super::{Detail, Engine, Safeguard, Subject};
use crate::failure::Failure;
use crate::limits::{CALLS_PER_REQUEST, MAX_LISTING_KEYS};
use crate::rules::Holder;
use crate::store::{DeleteOutcome, ListedKey, Store};

/// The keys that a recursive delete must remove, including those that an ended session hides.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KeysToDelete {
    /// The keys that had neither a claim nor a claim record, for [`Engine::delete_unclaimed`].
    pub(crate) unclaimed: Vec<ListedKey>,
    pub(crate) others: BTreeSet<Vec<u8>>,
}

impl<S: Store> Engine<S> {
    /// Without any key, no delete follows that the store could refuse, so this refuses a token that may not write.
    pub(crate) async fn keys_to_delete(&self, store: &S, prefix: &[u8]) -> Result<KeysToDelete, Failure> {
        let _slot = self.listing_slots.acquire().await;
        let detail = Detail::Names { separator: String::new() };
        self.settle(store, &Subject::Prefix { prefix: prefix.to_vec(), detail: detail.clone() }).await?;

        let mut unclaimed = Vec::new();
        let listing = self.first_pass(store, prefix, &detail, |entry| {
            unclaimed.push(ListedKey { key: entry.key.clone(), etag: entry.etag.clone() });
        });
        let listing = listing.await?;
        let mut others: BTreeSet<_> =
            listing.keys.into_iter().map(|key| key.key).chain(listing.claimed.into_keys()).collect();
        if others.is_empty() {
            // The check changes nothing, so any key under the prefix will do. An empty prefix is not a valid key.
            let key_under_prefix = if prefix.is_empty() { b"-" } else { prefix };
            self.check_may_write(store, key_under_prefix).await?;
        }

        // A few keys are deleted sooner one by one than all claim records are listed.
        let records = if unclaimed.len() > CALLS_PER_REQUEST { self.claim_records(store).await } else { None };
        let Some(records) = records else { return Ok(KeysToDelete { unclaimed: Vec::new(), others }) };
        unclaimed.retain(|it| !records.contains(&self.sessions.claim_key_of(&it.key)) && others.remove(&it.key));
        Ok(KeysToDelete { unclaimed, others })
    }

    /// Returns the keys of all claim records, or `None` if they cannot be listed or are too many.
    async fn claim_records(&self, store: &S) -> Option<HashSet<Vec<u8>>> {
        let mut records = HashSet::new();
        if self.skips(Safeguard::RecordClaims) {
            return Some(records);
        }
        let prefix = self.sessions.claims_prefix();
        self.settle(store, &Subject::Prefix { prefix: prefix.clone(), detail: Detail::Entries }).await.ok()?;

        let mut pages = Pages::new(&prefix, false);
        while records.len() <= MAX_LISTING_KEYS {
            match pages.fetch(store).await {
                Ok(Some(entries)) => records.extend(entries.into_iter().map(|entry| entry.key)),
                // As for a single delete, a token that may not read the sessions can still delete unlocked keys.
                Ok(None) | Err(Failure::Denied(..)) => return Some(records),
                Err(_) => return None,
            }
        }
        None
    }

    /// Deletes keys in one batch. Returns those that have changed or have failed, which must be deleted one by one.
    pub(crate) async fn delete_unclaimed(&self, store: &S, keys: &[ListedKey]) -> Result<Vec<Vec<u8>>, Failure> {
        self.check_has_room()?;
        let guards: Vec<_> =
            keys.iter().map(|it| self.guard(store, &it.key, Doubt::Replacement(it.etag.clone()))).collect();
        let outcomes = store.delete_batch(keys).await;

        let mut remaining = Vec::new();
        for ((ListedKey { key, .. }, mut guard), outcome) in keys.iter().zip(guards).zip(outcomes) {
            if outcome != DeleteOutcome::Unknown {
                guard.dismiss();
            }
            if outcome == DeleteOutcome::Deleted {
                self.sweep_after_write(store, key, Holder::Nobody);
            } else {
                remaining.push(key.clone());
            }
        }
        Ok(remaining)
    }
}
