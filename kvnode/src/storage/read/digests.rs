//! The segment hashes of each partition, kept in memory and changed with every batch.
//!
//! Digests are not stored. On first use, a partition is scanned a few records at a time while writes continue. A batch
//! updates the digest only for keys that the scan has passed, since the scan will reach the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::digest::PartitionDigest;
use protocol::id::PartitionId;
use protocol::record::Version;
use protocol::stamp::Stamp;

use crate::storage::ReadError;
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::{keyspace, record};
use crate::storage::shared::SharedStore;

/// Number of records scanned per step, during which writes are blocked.
const RECORDS_PER_STEP: usize = 64;

/// A change of one record's stamp in a batch. `None` means that there is no record.
pub(in crate::storage) struct StampChange {
    pub(in crate::storage) row: Bytes,
    pub(in crate::storage) before: Option<Stamp>,
    pub(in crate::storage) was_tombstone: bool,
    pub(in crate::storage) after: Option<Stamp>,
    /// The whole version that `after` belongs to.
    pub(in crate::storage) version: Option<Version>,
}

/// The digests of the partitions that were requested since the engine was opened.
#[derive(Default)]
pub(in crate::storage) struct Digests(BTreeMap<PartitionId, Box<IncrementalDigest>>);

struct IncrementalDigest {
    digest: PartitionDigest,
    /// The next key to scan; `None` once the digest is complete.
    first_unscanned_key: Option<Vec<u8>>,
}

impl Digests {
    /// Updates the digests for a batch that was just applied.
    pub(in crate::storage) fn advance(&mut self, restamped: &[StampChange]) {
        for StampChange { row, before, after, .. } in restamped {
            if let Some((partition, key)) = keyspace::parse_record(row)
                && let Some(progress) = self.0.get_mut(&partition)
                && progress.first_unscanned_key.as_deref().is_none_or(|next| key < next)
            {
                progress.digest.change(key, *before, *after);
            }
        }
    }
}

/// Advances the partition's scan by one step, and returns the digest once it is complete. Blocks on disk I/O.
pub(in crate::storage) fn advance_digest_scan(
    shared: &SharedStore,
    partition: PartitionId,
) -> Result<Option<PartitionDigest>, ReadError> {
    // The gate blocks writes during the step, so no change is counted by both the scan and its batch.
    let _gate = shared.apply_gate.read();
    let mut digests = shared.digests.lock();
    let unscanned =
        || Box::new(IncrementalDigest { digest: PartitionDigest::default(), first_unscanned_key: Some(Vec::new()) });
    let progress = digests.0.entry(partition).or_insert_with(unscanned);
    let Some(next) = &progress.first_unscanned_key else { return Ok(Some(progress.digest.clone())) };

    let (start, end) = keyspace::record_range(partition, next, &[]);
    let rows: Result<Vec<_>, _> = shared.store.scan(&start, &end).take(RECORDS_PER_STEP).collect();
    let rows = rows.map_err(|error| shared.read_error(ChunkReadError::Engine(error)))?;
    add_records(&mut progress.digest, &rows);

    // A step with fewer rows has reached the end of the partition.
    let last_of_full_step = rows.get(RECORDS_PER_STEP - 1).and_then(|(row, _)| keyspace::parse_record(row));
    progress.first_unscanned_key = last_of_full_step.map(|(_, key)| keyspace::successor(key));
    let is_complete = progress.first_unscanned_key.is_none();
    Ok(is_complete.then(|| progress.digest.clone()))
}

/// Adds scanned rows, each with its stored bytes, to a digest.
fn add_records(digest: &mut PartitionDigest, rows: &[(Bytes, Bytes)]) {
    for (row, stored) in rows {
        // A corrupt record counts as missing.
        if let Some((_, key)) = keyspace::parse_record(row)
            && let Ok(head) = record::decode(row, stored)
        {
            digest.change(key, None, Some(head.version.stamp));
        }
    }
}
