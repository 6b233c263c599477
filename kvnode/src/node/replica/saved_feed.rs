//! Saves the tail of the change feed at a clean shutdown and restores it at the next start.
//!
//! The saved tail is removed when it is read. After a crash there is none, because the last durable writes were never
//! saved in it.

use bytes::{Buf as _, BufMut as _, Bytes};
use protocol::key::Key;
use protocol::stamp::Stamp;
use protocol::watch::feed::FeedTail;
use protocol::watch::{FeedEntry, FeedPosition};

use super::state::Replica;
use crate::storage::Storage;

const DOCUMENT: &str = "feed";
const VERSION: u8 = 1;

/// Removes and returns the saved tail. No later write can become durable before the removal does.
pub(in crate::node) fn take(storage: &Storage) -> Option<FeedTail> {
    let saved = storage.document(DOCUMENT).ok().flatten()?;
    storage.remove_document(DOCUMENT, |_| {});
    decode(saved)
}

/// Saves the feed's tail for the next process. No writes may follow.
pub(in crate::node) async fn save(replica: &Replica) {
    let is_recording = replica.feed.tail().is_some();
    if !is_recording {
        return;
    }
    // This empty write is a barrier: the store commits in order, so all accepted writes are in the feed afterwards. If
    // it fails, the tail may be incomplete and must not be saved.
    if replica.persist_document(DOCUMENT, Bytes::new()).await.is_err() {
        return;
    }

    if let Some(tail) = replica.feed.tail()
        && let Err(error) = replica.persist_document(DOCUMENT, encode(&tail)).await
    {
        tracing::warn!(error, "watchers may receive all values again after this restart");
    }
}

fn encode(tail: &FeedTail) -> Bytes {
    let mut out = vec![VERSION];
    out.put_u64(tail.first.process);
    out.put_u64(tail.first.number);
    for FeedEntry { key, stamp } in &tail.hints {
        out.put_u64(stamp.time);
        out.put_u64(stamp.writer);
        out.put_u32(stamp.rmw);
        out.put_u16(u16::try_from(key.as_bytes().len()).unwrap_or(u16::MAX));
        out.put_slice(key.as_bytes());
    }
    out.into()
}

fn decode(mut bytes: Bytes) -> Option<FeedTail> {
    if bytes.try_get_u8().ok()? != VERSION {
        return None;
    }

    let first = FeedPosition { process: bytes.try_get_u64().ok()?, number: bytes.try_get_u64().ok()? };
    let mut entries = Vec::new();
    while bytes.has_remaining() {
        let time = bytes.try_get_u64().ok()?;
        let writer = bytes.try_get_u64().ok()?;
        let stamp = Stamp { time, writer, rmw: bytes.try_get_u32().ok()? };
        let length = usize::from(bytes.try_get_u16().ok()?);
        if bytes.len() < length {
            return None;
        }
        entries.push(FeedEntry { key: Key::parse(bytes.split_to(length)).ok()?, stamp });
    }
    Some(FeedTail { first, hints: entries })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::StorageConfig;
    use crate::storage::engine::memory::MemoryStore;

    #[test]
    fn saved_tail_is_restored_once() {
        let key = |name: &[u8]| Key::parse(name.to_vec()).expect("a key");
        let hint = |name, time| FeedEntry { key: key(name), stamp: Stamp { time, writer: 2, rmw: 3 } };
        let tail =
            FeedTail { first: FeedPosition { process: 7, number: 9 }, hints: vec![hint(b"a", 1), hint(b"bc", 2)] };
        let storage = Storage::open(StorageConfig::in_memory(MemoryStore::new())).expect("opens");
        assert_eq!(take(&storage), None);
        storage.put_document_blocking(DOCUMENT, encode(&tail)).expect("kept");
        assert_eq!(take(&storage), Some(tail));
        storage.put_document_blocking("other", Bytes::new()).expect("kept");
        assert_eq!(take(&storage), None);
    }
}
