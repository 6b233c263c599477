//! Partition digests, which let two replicas compare their data without reading it.
//!
//! A partition's keys are hashed into segments. A segment's hash is the XOR of the hashes of its (key, stamp) pairs, so
//! a write updates it in constant time. Values are not hashed: a stamp identifies one value, and each replica reclaims
//! expired values at a different time. Digests only guide repair; no guarantee depends on them.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use crate::stamp::Stamp;

/// Segments per partition: enough that the in-flight writes at two comparisons rarely hit the same segment.
pub const SEGMENTS: usize = 64;

/// The segment hashes of one replica of a partition. Nodes exchange them, so the hash function must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDigest(pub [u64; SEGMENTS]);

impl Default for PartitionDigest {
    fn default() -> Self {
        Self([0; SEGMENTS])
    }
}

impl PartitionDigest {
    /// Updates the digest for a change of a key's stamp. `None` means that there is no record.
    pub fn change(&mut self, key: &[u8], before: Option<Stamp>, after: Option<Stamp>) {
        let mut key_hasher = SipHasher13::new();
        key_hasher.write(key);
        let segment = usize::from(key_hasher.finish().to_le_bytes()[0]) % SEGMENTS;
        // XOR is its own inverse, so the same step removes the old pair and adds the new one.
        for stamp in [before, after].into_iter().flatten() {
            let mut hasher = key_hasher;
            hasher.write(&stamp.time.to_be_bytes());
            hasher.write(&stamp.writer.to_be_bytes());
            hasher.write(&stamp.rmw.to_be_bytes());
            self.0[segment] ^= hasher.finish();
        }
    }

    /// Returns the combined hash of all segments.
    #[must_use]
    pub fn root(&self) -> u64 {
        self.0.iter().fold(0, |root, segment| root ^ segment)
    }

    /// Returns the digest of the records that only one of two replicas holds. A write to both does not change it.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|segment| self.0[segment] ^ other.0[segment]))
    }

    /// Keeps the segments of this difference that also differed in `earlier`. The rest are attributed to in-flight
    /// writes.
    #[must_use]
    pub fn lasting(&self, earlier: &Self) -> Self {
        Self(std::array::from_fn(|segment| if earlier.0[segment] == 0 { 0 } else { self.0[segment] }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn stamp(time: u64) -> Stamp {
        Stamp { time, writer: 7, rmw: 0 }
    }

    fn digest_of<'a>(records: impl IntoIterator<Item = (&'a [u8], u64)>) -> PartitionDigest {
        let mut digest = PartitionDigest::default();
        records.into_iter().for_each(|(key, time)| digest.change(key, None, Some(stamp(time))));
        digest
    }

    proptest! {
        #[test]
        fn digest_is_independent_of_write_history(writes: Vec<([u8; 1], Option<u64>)>) {
            let (mut kept, mut held) = (PartitionDigest::default(), BTreeMap::new());
            for (key, after) in writes {
                let before = match after {
                    Some(time) => held.insert(key, time),
                    None => held.remove(&key),
                };
                let root = kept.root();
                kept.change(&key, before.map(stamp), after.map(stamp));
                prop_assert_eq!(kept.root() == root, before == after);
            }
            prop_assert_eq!(kept, digest_of(held.iter().map(|(key, time)| (&key[..], *time))));
        }
    }

    #[test]
    fn lasting_difference_excludes_in_flight_writes() {
        let (a, b, missed) = ((&b"a"[..], 1), (&b"b"[..], 2), (&b"missed"[..], 3));
        let earlier = digest_of([a, missed]).difference(&digest_of([]));
        let later = digest_of([a, b, missed]).difference(&digest_of([a]));
        assert_eq!(later.lasting(&earlier), digest_of([missed]));
    }

    #[test]
    fn hashes_are_pinned() {
        let digest = digest_of([(&b"k"[..], 1)]);
        assert_eq!((digest.0.iter().position(|hash| *hash != 0), digest.root()), (Some(45), 0x6385_eb63_0b44_01a3));
    }
}
