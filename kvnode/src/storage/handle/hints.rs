//! The hinted handoff methods of [`Storage`].
//!
//! They store, list and remove hints. The node decides when and how to deliver them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::record::Record;
use protocol::stamp::Stamp;

use super::{Storage, encode};
use crate::storage::ReadError;
use crate::storage::commit::hint::{HintCount, HintPage};
use crate::storage::commit::mutation::Mutation;
use crate::storage::commit::queue::QueuedOperation;
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::keyspace;
use crate::storage::read::scan;

impl Storage {
    /// Keeps a record for a target that missed it; durable with the next sync. If the target's hints exceed their size
    /// or age limit, or the queue is full, the partition is marked dirty instead, so that all of it is pushed to the
    /// target later. A store that is failed or closed keeps nothing.
    pub(crate) fn add_hint(&self, target: NodeId, partition: PartitionId, key: &Key, record: &Record) {
        let hint = encode(keyspace::hint_row(target, partition, key), record);
        let queued = hint.and_then(|record| {
            let operation = QueuedOperation { mutation: Mutation::Hint { target, partition, record }, done: None };
            self.shared().queue.push(operation).map_err(|refused| refused.error)
        });
        if queued.is_err() {
            self.shared().pending_dirty_marks.lock().insert((target, partition));
        }
    }

    /// Returns the target's next hints after `after`: up to `limit`, and about 3 MiB at most. A corrupt hint is skipped
    /// and its partition marked dirty once, so that a full push still delivers the record.
    pub(crate) fn hints(
        &self,
        target: NodeId,
        after: Option<&(PartitionId, Key)>,
        limit: usize,
    ) -> Result<HintPage, ReadError> {
        let shared = self.shared();
        let (mut start, end) = keyspace::hint_range(target);
        if let Some((partition, key)) = after {
            start = keyspace::successor(&keyspace::hint_row(target, *partition, key));
        }

        let mut page = HintPage::default();
        let mut bytes = 0;
        for row in shared.store.scan(&start, &end) {
            if page.hints.len() >= limit || bytes >= scan::MAX_PAGE_BYTES {
                break;
            }

            let (row, _) = row.map_err(|error| shared.read_error(ChunkReadError::Engine(error)))?;
            let parsed = keyspace::parse_hint(&row);
            let (partition, key) = parsed.ok_or_else(|| shared.read_error(ChunkReadError::Corrupt))?;
            match shared.visible_record(&row) {
                Ok(Some(record)) => {
                    bytes += record.value_bytes();
                    page.hints.push((partition, key.clone(), record));
                }
                // Skip a hint that was removed since the scan.
                Ok(None) => {}
                Err(ReadError::Damaged) => {
                    let is_newly_found = shared.record_corrupt_hint(target, &row);
                    if is_newly_found {
                        page.damaged += 1;
                        shared.pending_dirty_marks.lock().insert((target, partition));
                    }
                }
                Err(other) => return Err(other),
            }
            page.last = Some((partition, key));
        }

        shared.check_not_failed()?;
        Ok(page)
    }

    /// Counts hints that their target refused one by one, for [`Statistics::refused_hints`].
    pub(crate) fn count_refused_hints(&self, refused: u64) {
        self.shared().counters.refused_hints.fetch_add(refused, Ordering::Relaxed);
    }

    /// Removes hints that were delivered, unless a higher stamp has replaced them. Dropped under overload: they are
    /// then delivered again, which is harmless.
    pub(crate) fn remove_hints(&self, target: NodeId, delivered: Vec<(PartitionId, Key, Stamp)>) {
        let rows = delivered.into_iter();
        let delivered = rows.map(|(partition, key, stamp)| (keyspace::hint_row(target, partition, &key), stamp));
        self.submit(Mutation::RemoveHints { target, delivered: delivered.collect() }, None);
    }

    /// Returns each target's hint counts as of the last sync. Known corrupt hints are excluded, as they cannot be
    /// delivered.
    #[must_use]
    pub(crate) fn hint_counts(&self) -> BTreeMap<NodeId, HintCount> {
        let ledger = self.shared().ledger.lock();
        let corrupt_hints = self.shared().corrupt_hints.lock();

        let mut summaries = BTreeMap::new();
        for (target, hints) in ledger.iter() {
            let corrupt = corrupt_hints.get(target).map_or(0, |rows| rows.len() as u64);
            let mut summary = hints.count();
            summary.count = summary.count.saturating_sub(corrupt);
            if summary.count > 0 || !summary.dirty.is_empty() {
                summaries.insert(*target, summary);
            }
        }
        summaries
    }

    /// Clears a partition's dirty mark, unless the target was marked again since [`HintCount::marks`] was read before
    /// the push. That preserves the mark for a hint dropped during the push. Durable with the next sync.
    /// Dropped under overload: the partition is then pushed again, which is harmless.
    pub(crate) fn clear_dirty(&self, target: NodeId, partition: PartitionId, marks: u64) {
        self.submit(Mutation::ClearDirty { target, partition, marks }, None);
    }
}
