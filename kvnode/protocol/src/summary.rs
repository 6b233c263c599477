//! Summaries of the live keys in a range, with which replicas count keys without sending them.
//!
//! If the replicas of a quorum have the same live keys in a partition, a listing would return exactly those keys, whatever
//! their stamps. Equal numbers of keys do not prove that, because one replica may have missed a create and a delete. So
//! a summary also has a hash of the keys. Nodes exchange it, so the hash function must not change.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::id::PartitionId;
use crate::key::Partitioner;

/// The live keys that one replica has in one partition of a range.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionSummary {
    pub keys: u32,
    /// The wrapping sum of the keys' hashes.
    pub hash: u64,
    /// Whether some of the keys are hidden from most listings. Only the node that has the request knows if they count.
    pub has_internal_keys: bool,
}

/// One replica's summaries of a range, or of its first part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// The partitions that have live keys.
    pub partitions: BTreeMap<PartitionId, PartitionSummary>,
    /// The first key that is not covered, if the replica stopped before the end of the range.
    pub next: Option<bytes::Bytes>,
}

/// Adds up keys by partition.
pub struct Summarizer {
    seed: u64,
    by_partition: Vec<PartitionSummary>,
}

impl Summarizer {
    #[must_use]
    pub fn new(partitioner: Partitioner) -> Self {
        let seed = xxh3_64_with_seed(&partitioner.hash_key(), 0);
        Self { seed, by_partition: vec![PartitionSummary::default(); partitioner.count().into()] }
    }

    pub fn add(&mut self, partition: PartitionId, key: &[u8], is_internal: bool) {
        if let Some(summary) = self.by_partition.get_mut(usize::from(partition.0)) {
            summary.keys += 1;
            summary.hash = summary.hash.wrapping_add(xxh3_64_with_seed(key, self.seed));
            summary.has_internal_keys |= is_internal;
        }
    }

    /// Returns the summaries of the `wanted` partitions that have keys.
    #[must_use]
    pub fn finish(&self, wanted: &[PartitionId]) -> BTreeMap<PartitionId, PartitionSummary> {
        let summaries = wanted.iter().filter_map(|id| Some((*id, *self.by_partition.get(usize::from(id.0))?)));
        summaries.filter(|(_, summary)| summary.keys > 0).collect()
    }
}

/// The result of comparing the summaries of a range.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SummaryComparison {
    /// The number of keys in the partitions on which all replicas agree.
    pub agreed_keys: u64,
    /// The other partitions, in ascending order.
    pub to_list: Vec<PartitionId>,
}

/// Compares summaries that cover the same range. Each comes with the partitions that its replica was asked for.
pub fn compare<'a>(replies: impl IntoIterator<Item = (&'a [PartitionId], &'a RangeSummary)>) -> SummaryComparison {
    // The summary that all replicas so far have reported, or `None` once two differ.
    let mut agreed = BTreeMap::new();
    for (asked, reply) in replies {
        for partition in asked {
            let summary = reply.partitions.get(partition).copied().unwrap_or_default();
            agreed.entry(*partition).or_insert(Some(summary)).take_if(|earlier| *earlier != summary);
        }
    }

    let mut comparison = SummaryComparison::default();
    for (partition, summary) in agreed {
        match summary {
            Some(summary) if !summary.has_internal_keys => comparison.agreed_keys += u64::from(summary.keys),
            _ => comparison.to_list.push(partition),
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];
    /// Keys 0 and 1 are in the first partition, and keys 2 and 3 in the second. Key 3 is internal.
    const KEY_BITS: [u8; 2] = [0b0011, 0b1100];
    const INTERNAL_KEY: u8 = 3;

    /// Summarizes a replica that has the keys whose bits are set.
    fn summarize(live: u8) -> RangeSummary {
        let mut summarizer = Summarizer::new(Partitioner::new([7; 16], 2).expect("valid"));
        for key in (0..4).filter(|key| live >> key & 1 == 1) {
            summarizer.add(PARTITIONS[usize::from(key / 2)], &[key], key == INTERNAL_KEY);
        }
        RangeSummary { partitions: summarizer.finish(&PARTITIONS), next: None }
    }

    #[test]
    fn partition_is_counted_only_if_all_replicas_have_the_same_ordinary_keys() {
        for replicas in (0..1_u16 << 12).map(|bits| [0, 4, 8].map(|shift| (bits >> shift & 15) as u8)) {
            let mut expected = SummaryComparison::default();
            for (partition, bits) in PARTITIONS.into_iter().zip(KEY_BITS) {
                let keys = replicas[0] & bits;
                if replicas.iter().all(|live| live & bits == keys) && keys >> INTERNAL_KEY == 0 {
                    expected.agreed_keys += u64::from(keys.count_ones());
                } else {
                    expected.to_list.push(partition);
                }
            }

            let summaries = replicas.map(summarize);
            assert_eq!(compare(summaries.iter().map(|it| (&PARTITIONS[..], it))), expected, "{replicas:?}");
        }
    }

    #[test]
    fn hash_is_the_same_in_every_release() {
        assert_eq!(summarize(0b0011).partitions[&PARTITIONS[0]].hash, 1_157_815_194_305_299_815);
    }
}
