//! A Bloom filter of the keys and prefixes that a node watches, which it sends with each long poll of a feed.
//!
//! The replica skips the other keys, so their writes cause no message. The filter has a bounded size and needs no state
//! between polls. A false positive costs one report, which the follower ignores.

use std::hash::Hasher as _;
use std::sync::Arc;

use siphasher::sip::SipHasher13;

use crate::key::Key;

/// Gives less than one false positive in a thousand keys, for each distinct length of a prefix.
const BYTES_PER_ITEM: usize = 4;
const MIN_BYTES: usize = 8;
/// Reached with 128 items. With 2048, half of all keys pass.
const MAX_BYTES: usize = 512;
/// A longer prefix is cut, so that the lengths fit in one bitmap.
const MAX_PREFIX_BYTES: usize = 63;

/// A superset of the watched keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFilter {
    /// Bit `n` is set if the filter holds a prefix of `n` bytes.
    prefix_lengths: u64,
    bits: Arc<[u8]>,
}

impl KeyFilter {
    /// Builds the filter. Long prefixes are cut so that their lengths fit in one bitmap, which only lets more keys
    /// pass.
    #[must_use]
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a Key>, prefixes: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut items: Vec<&[u8]> = prefixes.into_iter().map(|it| &it[..it.len().min(MAX_PREFIX_BYTES)]).collect();
        // Bit `n` is set if a prefix has `n` bytes, so that a lookup knows which prefixes of a key to try.
        let prefix_lengths = items.iter().fold(0, |lengths, prefix| lengths | (1 << prefix.len()));
        items.extend(keys.into_iter().map(Key::as_bytes));

        let size = (items.len() * BYTES_PER_ITEM).clamp(MIN_BYTES, MAX_BYTES);
        let mut bits = vec![0_u8; size];
        for bit in items.iter().flat_map(|item| bit_indexes(item, size)) {
            bits[bit / 8] |= 1 << (bit % 8);
        }
        Self { prefix_lengths, bits: bits.into() }
    }

    /// The inverse of [`KeyFilter::parts`]; `None` if the size is out of range.
    #[must_use]
    pub fn from_parts(prefix_lengths: u64, bits: &[u8]) -> Option<Self> {
        (MIN_BYTES..=MAX_BYTES).contains(&bits.len()).then(|| Self { prefix_lengths, bits: bits.into() })
    }

    /// Returns the bitmap of prefix lengths and the filter's bits, for encoding.
    #[must_use]
    pub fn parts(&self) -> (u64, &[u8]) {
        (self.prefix_lengths, &self.bits)
    }

    #[must_use]
    pub fn matches(&self, key: &Key) -> bool {
        self.matches_all_under(key.as_bytes()) || self.contains(key.as_bytes())
    }

    /// Whether every key with this prefix passes.
    pub(super) fn matches_all_under(&self, prefix: &[u8]) -> bool {
        // Bit `n` is set if a watched prefix has `n` bytes.
        let mut untried_lengths = self.prefix_lengths;
        while untried_lengths != 0 {
            let shortest = untried_lengths.trailing_zeros() as usize;
            let Some(start) = prefix.get(..shortest) else { return false };
            if self.contains(start) {
                return true;
            }
            untried_lengths &= !(1 << shortest);
        }
        false
    }

    fn contains(&self, item: &[u8]) -> bool {
        bit_indexes(item, self.bits.len()).iter().all(|bit| self.bits[bit / 8] >> (bit % 8) & 1 == 1)
    }
}

/// Returns an item's bits in a filter of `size` bytes. The hash is part of the wire format.
fn bit_indexes(item: &[u8], size: usize) -> [usize; 3] {
    let hash = stable_hash(item).to_le_bytes();
    [0, 2, 4].map(|at| usize::from(u16::from_le_bytes([hash[at], hash[at + 1]])) % (size * 8))
}

pub(super) fn stable_hash(bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(prefix: &str, count: usize) -> Vec<Key> {
        (0..count).map(|number| Key::parse(format!("{prefix}{number}")).expect("a key")).collect()
    }

    #[test]
    fn watched_keys_pass_and_few_others_do() {
        for (count, max_false_positives) in [(0, 0), (1, 10), (128, 20), (2048, 5500)] {
            let watched = keys("watched/", count);
            let filter = KeyFilter::new(&watched, []);
            assert!(watched.iter().all(|key| filter.matches(key)) && filter.parts().1.len() <= MAX_BYTES);
            let passed = keys("other/", 10_000).iter().filter(|key| filter.matches(key)).count();
            assert!(passed <= max_false_positives, "{passed} with {count} keys");
        }
    }

    #[test]
    fn keys_under_a_prefix_of_any_length_pass() {
        for length in [0, 1, 5, 63, 64, 1000] {
            let prefix = "p".repeat(length);
            let filter = KeyFilter::new([], [prefix.as_bytes(), b"abc"]);
            assert!(filter.matches_all_under(prefix.as_bytes()), "{length}");
            assert!(keys(&prefix, 20).iter().all(|key| filter.matches(key)), "{length}");
            assert_eq!(filter.matches_all_under(b"ab"), length == 0);
        }
    }
}
