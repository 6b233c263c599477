//! Finds accepted secrets by hash, name or id, so that a file's entries are not compared with every secret.
//!
//! The index only narrows the search. Its callers decide which of the related secrets belong to a token.

use std::collections::{BTreeMap, BTreeSet};

use crate::tokens::{StoredToken, TokenHash};

/// A property that secrets of one token may share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SharedProperty<'a> {
    Hash(TokenHash),
    BaseName(&'a str),
    Id(&'a str),
}

impl<'a> SharedProperty<'a> {
    fn all_of(stored: &'a StoredToken) -> impl Iterator<Item = Self> {
        let id = stored.id.as_deref().map(Self::Id);
        [Self::Hash(stored.token.hash), Self::BaseName(stored.token.base_name())].into_iter().chain(id)
    }
}

pub(super) struct SecretIndex<'a> {
    accepted: &'a [StoredToken],
    positions: BTreeMap<SharedProperty<'a>, Vec<usize>>,
}

impl<'a> SecretIndex<'a> {
    pub(super) fn new(accepted: &'a [StoredToken]) -> Self {
        let mut positions = BTreeMap::<_, Vec<usize>>::new();
        for (position, stored) in accepted.iter().enumerate() {
            SharedProperty::all_of(stored).for_each(|property| positions.entry(property).or_default().push(position));
        }
        Self { accepted, positions }
    }

    /// Returns the secret with this hash. If two lines have it, the last one counts.
    pub(super) fn find(&self, hash: TokenHash) -> Option<&'a StoredToken> {
        self.positions.get(&SharedProperty::Hash(hash))?.last().map(|position| &self.accepted[*position])
    }

    /// Returns the secrets that have this base name, or share a property with one of `secrets`, in their listed order.
    pub(super) fn find_related(&self, base_name: &str, secrets: &[&StoredToken]) -> Vec<&'a StoredToken> {
        let properties = secrets.iter().flat_map(|stored| SharedProperty::all_of(stored));
        let properties = properties.chain([SharedProperty::BaseName(base_name)]);
        let positions: BTreeSet<usize> =
            properties.filter_map(|property| self.positions.get(&property)).flatten().copied().collect();
        positions.into_iter().map(|position| &self.accepted[position]).collect()
    }
}
