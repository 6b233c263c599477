//! Gives each state of a key or a listing the index that Consul's clients wait on and compare. Pure.
//!
//! The cluster has no global revision, so an index is the microsecond at which this process first saw the state. It
//! therefore also grows across restarts, and stays below 2^53, which JavaScript needs. An ETag cannot serve, because
//! clients skip a response whose index has not grown.
//!
//! Terraform keeps the index of its state for a whole run, and loses the state if its `cas` fails. So a transaction stores
//! the index with the value, where the next process finds it.
//!
//! As in Consul, a listing has the highest index of its keys, unless that would hide a change such as a deletion.

use std::num::NonZeroUsize;

use lru::LruCache;
use sha2::{Digest as _, Sha256};

/// Stands for a key, a prefix or a state, so that all entries of the table have one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 32]);

impl Fingerprint {
    pub(crate) fn of<P: AsRef<[u8]>>(parts: impl IntoIterator<Item = P>) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part.as_ref().len().to_le_bytes());
            hash.update(part);
        }
        Self(hash.finalize().into())
    }
}

/// The point in the table's history at which a read began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadStart(u64);

/// The index that a listing had when a read of it began, or 0.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListingStart(u64);

/// The index of one read of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListingIndex {
    pub(crate) index: u64,
    /// Whether a concurrent read has recorded another state with a higher index. This one may still be the newer.
    pub(crate) is_overtaken: bool,
}

#[derive(Clone, Copy)]
struct Seen {
    state: Fingerprint,
    index: u64,
    /// The point in the table's history at which it was recorded. Only a stored index is lower.
    recorded: u64,
    is_listing: bool,
}

pub(crate) struct IndexTable {
    seen: LruCache<Fingerprint, Seen>,
    last_index: u64,
    /// The highest index of the listings that the table has forgotten, which their clients may still wait on.
    forgotten_listings: u64,
}

impl IndexTable {
    pub(crate) fn new(capacity: NonZeroUsize, now_micros: u64) -> Self {
        // The listings of an earlier process count as forgotten.
        Self { seen: LruCache::sparse(capacity), last_index: 0, forgotten_listings: now_micros.saturating_sub(1) }
    }

    pub(crate) fn begin_listing(&mut self, subject: Fingerprint) -> ListingStart {
        ListingStart(self.seen.get(&subject).map_or(0, |seen| seen.index))
    }

    pub(crate) fn begin_read(&self) -> ReadStart {
        ReadStart(self.last_index)
    }

    pub(crate) fn may_have_issued(&self, index: u64) -> bool {
        (1..=self.last_index).contains(&index)
    }

    /// Returns the index of a key's state. Returns `None` if the read must be repeated: another state was recorded since it
    /// began, and nothing says which of the two is newer. `stored` is the index that was written with the value.
    pub(crate) fn observe(
        &mut self,
        subject: Fingerprint,
        state: Fingerprint,
        stored: Option<u64>,
        start: ReadStart,
        now_micros: u64,
    ) -> Option<u64> {
        let earlier_index = match self.seen.get(&subject) {
            Some(seen) if seen.state == state => return Some(seen.index),
            Some(seen) if seen.recorded > start.0 => return None,
            seen => seen.map_or(0, |seen| seen.index),
        };

        let recorded = self.next_index(now_micros);
        let index = stored.filter(|stored| (earlier_index + 1..recorded).contains(stored)).unwrap_or(recorded);
        self.record(subject, Seen { state, index, recorded, is_listing: false });
        Some(index)
    }

    /// Returns the index of a listing whose keys have these indexes.
    ///
    /// A long listing beside a busy key could be overtaken every time, so it is not repeated. It gets an index below
    /// the recorded one instead, and so its client's next blocking query returns at once.
    pub(crate) fn observe_listing(
        &mut self,
        subject: Fingerprint,
        key_indexes: &[u64],
        start: ListingStart,
        now_micros: u64,
    ) -> ListingIndex {
        // No two keys have the same index, so the indexes identify a listing's state.
        let state = Fingerprint::of(key_indexes.iter().map(|index| index.to_le_bytes()));
        let highest = key_indexes.iter().copied().max().unwrap_or(0);

        let index = match self.seen.get(&subject).copied() {
            Some(seen) if seen.state == state => seen.index,
            Some(seen) if highest > seen.index => highest,
            Some(seen) if seen.index != start.0 => {
                return ListingIndex { index: highest.max(start.0).min(seen.index - 1).max(1), is_overtaken: true };
            }
            None if highest > self.forgotten_listings => highest,
            _ => self.next_index(now_micros),
        };
        self.record(subject, Seen { state, index, recorded: index, is_listing: true });
        ListingIndex { index, is_overtaken: false }
    }

    pub(crate) fn next_index(&mut self, now_micros: u64) -> u64 {
        self.last_index = now_micros.max(self.last_index + 1);
        self.last_index
    }

    fn record(&mut self, subject: Fingerprint, seen: Seen) {
        if let Some((other, forgotten)) = self.seen.push(subject, seen)
            && other != subject
            && forgotten.is_listing
        {
            self.forgotten_listings = self.forgotten_listings.max(forgotten.index);
        }
    }
}
