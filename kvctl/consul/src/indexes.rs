//! Gives each state of a key or a listing the index that Consul's clients wait on and compare. Pure.
//!
//! The cluster has no global revision, so an index is the microsecond at which this process first saw the state. It
//! therefore also grows across restarts, and stays below 2^53, which JavaScript needs. An ETag cannot serve, because
//! clients skip a response whose index has not grown.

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

struct Seen {
    state: Fingerprint,
    index: u64,
}

pub(crate) struct IndexTable {
    seen: LruCache<Fingerprint, Seen>,
    last_index: u64,
}

impl IndexTable {
    pub(crate) fn new(capacity: NonZeroUsize) -> Self {
        Self { seen: LruCache::sparse(capacity), last_index: 0 }
    }

    pub(crate) fn begin_read(&self) -> ReadStart {
        ReadStart(self.last_index)
    }

    pub(crate) fn may_have_issued(&self, index: u64) -> bool {
        (1..=self.last_index).contains(&index)
    }

    /// Returns the index of a state. Returns `None` if the read must be repeated: another state was recorded since it
    /// began, and nothing says which of the two is newer.
    pub(crate) fn observe(
        &mut self,
        subject: Fingerprint,
        state: Fingerprint,
        start: ReadStart,
        now_micros: u64,
    ) -> Option<u64> {
        match self.seen.get(&subject) {
            Some(seen) if seen.state == state => return Some(seen.index),
            Some(seen) if seen.index > start.0 => return None,
            _ => {}
        }

        self.last_index = now_micros.max(self.last_index + 1);
        self.seen.put(subject, Seen { state, index: self.last_index });
        Some(self.last_index)
    }
}
