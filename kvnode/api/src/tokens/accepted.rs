//! The tokens that a node accepts, prepared for the lookup that every request makes.
//!
//! A set never changes. The node builds another when its file or its copy of the cluster's tokens does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use subtle::ConstantTimeEq;

use super::{Grant, Role, StoredToken, Terms, TokenHash, Tokens, allows};

/// A token that a node accepts.
#[derive(Debug)]
pub struct AcceptedToken {
    /// The token's name, which another may have too.
    pub name: String,
    /// The SHA-256 of its secret.
    pub hash: TokenHash,
    /// The highest role of its grants.
    pub role: Role,
    /// `None` if it has that role on all keys, so that its requests need no check of their keys.
    pub limiting_grants: Option<Arc<[Grant]>>,
    /// The token's expiry, rate and pacing.
    pub terms: Terms,
    was_used: AtomicBool,
}

impl AcceptedToken {
    /// Records that a request has presented it.
    pub fn mark_used(&self) {
        // Reading first keeps the flag in every core's cache.
        if !self.was_used.load(Ordering::Relaxed) {
            self.was_used.store(true, Ordering::Relaxed);
        }
    }

    /// Whether it was used since the last call.
    pub fn take_use(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed)
    }
}

/// The tokens that a node accepts.
#[derive(Debug, Default)]
pub struct AcceptedTokens {
    tokens: Vec<AcceptedToken>,
    /// Positions by the first byte of the hash, so that a request is not compared with every token.
    by_first_hash_byte: BTreeMap<u8, Vec<usize>>,
}

impl AcceptedTokens {
    /// Indexes the tokens. Of two with one hash, the last one counts.
    #[must_use]
    pub fn new(stored: Vec<StoredToken>) -> Self {
        let mut accepted = Self::default();
        for StoredToken { token, .. } in stored {
            let (role, terms) = (token.role(), token.terms());
            let limiting_grants = (!allows(&token.grants, role, <[u8]>::is_empty)).then(|| token.grants.into());
            let (name, hash, was_used) = (token.name, token.hash, AtomicBool::new(false));
            accepted.by_first_hash_byte.entry(hash.0[0]).or_default().push(accepted.tokens.len());
            accepted.tokens.push(AcceptedToken { name, hash, role, limiting_grants, terms, was_used });
        }
        accepted
    }

    /// The tokens, in the order in which they were given.
    #[must_use]
    pub fn all(&self) -> &[AcceptedToken] {
        &self.tokens
    }

    /// Returns the index of a presented token in [`Self::all`].
    #[must_use]
    pub fn position_of(&self, presented: &[u8]) -> Option<usize> {
        let hash = TokenHash::of(presented);
        // Every candidate is compared in constant time, so the timing reveals at most the first byte of a hash.
        let mut found = None;
        for position in self.by_first_hash_byte.get(&hash.0[0]).into_iter().flatten() {
            if bool::from(self.tokens[*position].hash.0.ct_eq(&hash.0)) {
                found = Some(*position);
            }
        }
        found
    }
}

impl From<Tokens> for AcceptedTokens {
    fn from(file: Tokens) -> Self {
        Self::new(file.accepted())
    }
}
