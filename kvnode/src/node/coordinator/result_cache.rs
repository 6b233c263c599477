//! This node's cache of the results that busy keys evicted, which a graceful stop saves for the next process.
//!
//! Without the saved cache, a rolling restart would lose the results on all replicas, and requests without an issue
//! time would have an unknown outcome for a minute. The bytes are split over numbered documents, which are removed when
//! they are read.
//!
//! ```text
//! format 1 | the encoded cache | CRC-32 of both 4
//! ```

use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::register::acceptor::Proposal;
use protocol::register::history::EvictedResults;
use protocol::register::result_cache::{CachedResults, RecentResults, ResultQuery};

use crate::node::replica::state::Replica;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::{MAX_DOCUMENT_BYTES, Storage};

const FORMAT: u8 = 1;
/// How long saving the result cache may delay a shutdown. The disk may hang.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ResultCache {
    memory: Mutex<RecentResults>,
    created_at: Instant,
}

impl ResultCache {
    /// Takes the cache that the previous process saved. It starts empty if that is missing or incomplete.
    pub(super) fn load(storage: &Storage) -> Self {
        let mut bytes = Vec::new();
        for name in (0..).map(document_name) {
            let Ok(Some(part)) = storage.document(&name) else { break };
            bytes.extend_from_slice(&part);
            // A failed removal is ignored, because safety does not depend on this cache.
            storage.remove_document(&name, |_| {});
        }

        // Only the simulator discards the saved cache, to prove that retries across a restart need it.
        let saved = if Safeguard::SavedResults.is_on() { decode(&bytes) } else { None };
        Self { memory: Mutex::new(saved.unwrap_or_default()), created_at: clock::monotonic_now() }
    }

    /// Writes the cache to disk for the next process, within `SAVE_TIMEOUT`.
    pub(super) async fn save(&self, replica: &Replica) -> Result<(), String> {
        let bytes = encode(&self.memory.lock(), self.age());
        let deadline = clock::monotonic_now() + SAVE_TIMEOUT;
        for (index, part) in bytes.chunks(MAX_DOCUMENT_BYTES).enumerate() {
            let name = document_name(index);
            let saved = clock::until(deadline, replica.persist_document(&name, bytes.slice_ref(part))).await;
            let write_result = saved.ok_or("the disk is too slow")?;
            write_result?;
        }
        Ok(())
    }

    pub(super) fn learn(&self, evicted: &EvictedResults) {
        self.memory.lock().learn(evicted, self.age());
    }

    pub(super) fn recall(&self, query: &ResultQuery) -> CachedResults {
        self.memory.lock().recall(query)
    }

    pub(super) fn coverage(&self, proposal: &Proposal) -> CachedResults {
        self.memory.lock().coverage(proposal)
    }

    pub(super) fn export(&self, proposal: &Proposal) -> Vec<EvictedResults> {
        self.memory.lock().export(proposal, self.age())
    }

    fn age(&self) -> Duration {
        clock::monotonic_now().saturating_duration_since(self.created_at)
    }
}

fn document_name(index: usize) -> String {
    format!("results.{index}")
}

/// Encodes the result cache for storage. An empty cache yields no bytes.
fn encode(memory: &RecentResults, age: Duration) -> Bytes {
    let mut bytes = memory.encode(age);
    if !bytes.is_empty() {
        bytes.insert(0, FORMAT);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    }
    bytes.into()
}

fn decode(bytes: &[u8]) -> Option<RecentResults> {
    let (content, checksum) = bytes.split_last_chunk()?;
    if crc32fast::hash(content) != u32::from_be_bytes(*checksum) {
        return None;
    }
    RecentResults::decode(content.strip_prefix(&[FORMAT])?)
}

#[cfg(test)]
mod tests {
    use protocol::register::history::HistoryEntry;
    use protocol::register::update::{UpdateId, UpdateResult, UpdateStatus};
    use protocol::stamp::Stamp;

    use super::*;
    use crate::node::tests::start_alone;

    fn news(count: u64) -> EvictedResults {
        let verdict = UpdateResult::of(UpdateStatus::Created, Stamp::ZERO);
        let entry = |serial: u64| HistoryEntry {
            digest: protocol::register::fingerprint::RequestDigest::UNKNOWN,
            name: UpdateId { slot: serial.into(), sequence: 0 },
            serial,
            seconds: 9,
            verdict,
        };
        EvictedResults { lineage: 7, covers: (0, count), entries: (1..=count).map(entry).collect(), mark: Some(3) }
    }

    #[tokio::test]
    async fn cache_larger_than_a_document_is_restored() {
        let coordinator = &start_alone().await.coordinator;
        let sought = ResultQuery { lineage: 7, range: (0, 20_000), slots: vec![1, 20_000] };
        coordinator.results.learn(&news(20_000));
        coordinator.save_results().await;
        let restored = ResultCache::load(&coordinator.storage).recall(&sought);
        assert_eq!((restored.entries.len(), &restored.marks[..]), (2, &[(0, 3)][..]));
        assert_eq!(restored, coordinator.results.recall(&sought));
    }

    #[test]
    fn truncated_or_expired_cache_is_not_restored() {
        let mut memory = RecentResults::default();
        memory.learn(&news(2), Duration::ZERO);
        let bytes = encode(&memory, Duration::ZERO);
        assert!(decode(&bytes).is_some());
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_none()));
        assert!(encode(&memory, Duration::from_secs(600)).is_empty());
    }
}
