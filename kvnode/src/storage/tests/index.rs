//! The key index: its pages equal those of a scan, show only durable records, and stay within their bounds.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::storage::read::index::fill::Fill;
use crate::storage::{IndexBuild, PageOptions, ScanPage, Sweep};

const ALL: [PartitionId; 3] = [PartitionId(0), PartitionId(1), PARTITION];

fn numbered_key(number: usize) -> Key {
    key(&format!("q/{number:06}"))
}

fn wait<T: Send + 'static>(start: impl FnOnce(Box<dyn FnOnce(Result<T, WriteError>) + Send>)) -> T {
    let (sender, receiver) = channel();
    start(Box::new(move |outcome| sender.send(outcome).unwrap_or_default()));
    receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("stored")
}

fn write_range(storage: &Storage, numbers: std::ops::Range<usize>, record: &Record) {
    let records = numbers.map(|number| (ALL[number % 3], numbered_key(number), record.clone())).collect();
    wait(|done| storage.write_many(records, done));
}

fn finish_index_build(storage: &Storage, mut build: IndexBuild) {
    while !build.step().expect("readable") {}
    storage.finish_index(build);
    wait(|done| storage.settle(done));
}

fn build(storage: &Storage) {
    finish_index_build(storage, storage.begin_index().expect("no index yet"));
}

fn expiring_value(time: u64, at: u64) -> Record {
    let value = Value { bytes: "v".into(), content_type: None, expires_at: Some(at) };
    Record { stamp: stamp(time), content: Content::Value(value) }
}

fn read_short_page(storage: &Storage, limit: usize, with_values: bool, now: u64) -> Option<Vec<(Key, Record)>> {
    let options = PageOptions { live_at: Some(now), ..PageOptions::new(limit, with_values) };
    storage.short_indexed_page(&ALL, b"", b"", options).map(|page: ScanPage| page.items)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn pages_of_the_index_equal_those_of_a_scan(
        steps in vec((0u8..8, 0usize..150, 1usize..60, 1usize..4, any::<[bool; 3]>()), 4..25),
        begin_at in prop_oneof![0usize..3, 3usize..50],
    ) {
        const NOW: u64 = 100_000_000;
        let (storage, mut building) = (open_memory(&MemoryStore::new()), None);
        for (step, (kind, from, count, partitions, [with_values, is_live_only, has_end])) in steps.into_iter().enumerate() {
            let (time, partition) = (step as u64 % 7 * 100 + step as u64 + 1, ALL[from % 3]);
            match kind {
                0 | 1 => write_range(&storage, from..from + count, &value(time, vec![7; count])),
                2 => write_range(&storage, from..from + 2, &value(time, vec![7; 5000])),
                3 => write_range(&storage, from..from + count, &tombstone(time)),
                4 => write_range(&storage, from..from + count, &expiring_value(time, if has_end { 1 } else { NOW })),
                5 => _ = wait(|done| storage.forget(partition, count, done)),
                6 => _ = wait(|done| storage.sweep(Sweep::ExpiredValues { expired_by: NOW }, partition, b"", count, done)),
                _ => write_range(&storage, from..from + 1, &value(time, "v")),
            }
            if step == begin_at {
                // The next write comes between the build's reads and its end.
                building = storage.begin_index();
                prop_assert_eq!(building.as_mut().map(IndexBuild::step), Some(Ok(true)));
            } else if let Some(build) = building.take() {
                finish_index_build(&storage, build);
            }
            let (start, end) = (numbered_key(from / 2).to_bytes(), if has_end { numbered_key(from + 9).to_bytes() } else { Bytes::new() });
            let options = PageOptions { max_bytes: 40 * from, live_at: is_live_only.then_some(NOW), ..PageOptions::new(count, with_values) };
            let scanned = storage.scan_page(&ALL[..partitions], &start, &end, options).expect("a page");
            let at_once = storage.short_indexed_page(&ALL[..partitions], &start, &end, options);
            prop_assert!(at_once.is_none_or(|page| page == scanned));
            let indexed = storage.indexed_page(&ALL[..partitions], &start, &end, options);
            // A fill may read too few records of the wanted partitions.
            if indexed.is_some() || step > begin_at || partitions == ALL.len() {
                prop_assert_eq!(indexed, Some(scanned));
            }
        }
    }
}

#[test]
fn writes_are_listed_only_once_they_are_durable() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    write(&storage, &key("a"), &value(1, "old")).expect("written");
    build(&storage);
    memory.hold_syncs(true);
    let deleted = start_write(&storage, &key("a"), &tombstone(2));
    let row = crate::storage::format::keyspace::record_row(PARTITION, &key("a"));
    while storage.shared().visible_version(&row).expect("readable").is_value {
        std::thread::yield_now();
    }
    let (names, values) = (read_short_page(&storage, 9, false, 0), read_short_page(&storage, 9, true, 0));
    memory.hold_syncs(false);
    assert_eq!((names, values), (Some(vec![(key("a"), value(1, ""))]), None));
    assert_eq!(deleted.recv_timeout(COMPLETION_TIMEOUT), Ok(Ok(())));
    assert_eq!(read_short_page(&storage, 9, true, 0), Some(Vec::new()));
}

/// A short page visits at most 4096 entries, so it cannot have passed these.
#[test]
fn queue_listing_does_not_rescan_dead_entries() {
    let storage = open_memory(&MemoryStore::new());
    write_range(&storage, 0..10_000, &tombstone(1));
    write_range(&storage, 10_000..15_000, &expiring_value(1, 1));
    write_range(&storage, 15_000..15_001, &value(1, "job"));
    build(&storage);
    assert!(storage.index_bytes().is_some_and(|bytes| bytes < 15_000 * 36), "{:?}", storage.index_bytes());
    let first = |now| read_short_page(&storage, 1, true, now).map(|items| items[0].0.clone());
    assert_eq!((first(0), first(u64::MAX)), (Some(numbered_key(10_000)), None));
    let options = PageOptions { live_at: Some(u64::MAX), ..PageOptions::new(1, false) };
    assert_eq!(storage.indexed_page(&ALL, b"", b"", options).expect("a page").items[0].0, numbered_key(15_000));
    assert_eq!(first(u64::MAX), Some(numbered_key(15_000)), "expired values are passed once");
    assert_eq!(first(0), None, "after the clock was set back, the scan decides");
}

#[test]
fn an_index_past_its_bound_is_dropped_until_the_store_has_shrunk() {
    let config = StorageConfig { cache_bytes: 8 * 10_000, ..StorageConfig::in_memory(MemoryStore::new()) };
    let storage = Storage::open(config).expect("opens");
    write_range(&storage, 0..200, &value(1, "v"));
    build(&storage);
    assert!(read_short_page(&storage, 1, false, 0).is_some());
    write_range(&storage, 200..600, &value(1, "v"));
    assert!(storage.index_bytes().is_none() && storage.begin_index().is_none());
    for partition in &ALL[..2] {
        wait(|done| storage.forget(*partition, 1000, done));
    }
    build(&storage);
    assert_eq!(read_short_page(&storage, 1000, false, 0).map(|items| items.len()), Some(200));
}

#[test]
fn corrupt_records_are_left_to_the_scan_and_a_reopen_drops_the_index() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    write_range(&storage, 0..9, &value(1, "v"));
    let damage = |key: &[u8]| assert_eq!(memory.damage(47, |row| row[0] == b'r' && row.ends_with(key)), 1);
    damage(b"q/000005");
    build(&storage);
    damage(b"q/000002");
    let serves = |limit, with_values| read_short_page(&storage, limit, with_values, 0).is_some();
    assert_eq!([serves(5, false), serves(6, false), serves(2, true), serves(3, true)], [true, false, true, false]);
    storage.shared().reload_counts().expect("counted");
    assert_eq!(storage.index_bytes(), None);
}

/// Opens a store of 10 000 keys whose index has room for fewer than half of them.
fn open_large_store() -> Storage {
    let config = StorageConfig { cache_bytes: 1 << 20, ..StorageConfig::in_memory(MemoryStore::new()) };
    let storage = Storage::open(config).expect("opens");
    write_range(&storage, 0..10_000, &value(1, "v"));
    assert!(storage.begin_index().is_none());
    storage
}

/// Lists live keys as a node does and checks them. Returns whether the index had them.
fn list_hits(storage: &Storage, from: usize, limit: usize) -> bool {
    let options = PageOptions { live_at: Some(0), ..PageOptions::new(limit, false) };
    let start = numbered_key(from).to_bytes();
    let cached = storage.short_indexed_page(&ALL, &start, b"", options);
    let page = cached.clone().or_else(|| storage.indexed_page(&ALL, &start, b"", options));
    assert_eq!(page, Some(storage.scan_page(&ALL, &start, b"", options).expect("a page")));
    assert!(storage.listed_range_bytes() <= 128 << 10);
    cached.is_some()
}

#[test]
fn a_hot_range_outlasts_a_walk_over_more_keys_than_fit() {
    let storage = open_large_store();
    assert!(!list_hits(&storage, 0, 10));
    let mut misses = 0;
    for from in (100..10_000).step_by(100) {
        misses += usize::from(!list_hits(&storage, from, 100));
        assert!(list_hits(&storage, 0, 10));
    }
    assert!(misses < 25, "a walk reads ahead, but missed {misses} times");
    assert!(!storage.is_whole_index_due());
    for from in [200, 400, 600] {
        assert!(!list_hits(&storage, from, 10), "the oldest ranges are evicted");
    }
    assert!(storage.is_whole_index_due());
}

#[test]
fn a_walk_with_read_ahead_misses_only_its_first_pages() {
    let storage = open_large_store();
    let options = PageOptions { live_at: Some(0), ..PageOptions::new(200, false) };
    let mut misses = Vec::new();
    for from in (0..10_000).step_by(200) {
        if !list_hits(&storage, from, 200) {
            misses.push(from);
        }
        let page = storage.indexed_page(&ALL, numbered_key(from).as_bytes(), b"", options).expect("a page");
        if let Some(start) = storage.take_read_ahead(&page, options) {
            assert_ne!(from, 0, "a single page is no walk");
            assert_eq!(storage.take_read_ahead(&page, options), None, "one fill is enough");
            storage.fill_index(&ALL, &start, b"", options);
        }
    }
    assert_eq!(misses, [0, 200]);
}

#[test]
fn writes_cannot_grow_a_range_past_the_bound() {
    let storage = open_large_store();
    assert!(!list_hits(&storage, 10_000, 10) && !list_hits(&storage, 0, 10));
    write_range(&storage, 10_000..20_000, &value(1, "v"));
    assert!(list_hits(&storage, 0, 10) && !list_hits(&storage, 10_000, 10));
}

#[test]
fn a_queue_in_a_large_store_rarely_misses_and_keeps_no_deleted_keys() {
    let storage = open_large_store();
    let mut misses = 0;
    for head in (0..2000).step_by(10) {
        misses += usize::from(!list_hits(&storage, 0, 10));
        write_range(&storage, head..head + 10, &tombstone(2));
    }
    assert!(misses <= 6, "{misses}");
    assert!(storage.listed_range_bytes() < 20_000);
}

#[test]
fn a_fill_includes_the_writes_after_its_scan_and_is_cancelled_by_a_reopen() {
    for is_reopened in [false, true] {
        let storage = open_memory(&MemoryStore::new());
        write_range(&storage, 0..6, &value(1, "v"));
        let fill =
            Fill::begin(&storage, &ALL, b"", b"", PageOptions { live_at: Some(0), ..PageOptions::new(9, false) });
        let scanned = fill.scan().expect("readable");
        write_range(&storage, 0..2, &tombstone(2));
        write_range(&storage, 5..8, &value(2, "v"));
        wait(|done| storage.forget(PARTITION, 1, done));
        if is_reopened {
            storage.shared().reload_counts().expect("counted");
        }
        fill.finish(&scanned);
        assert_eq!(list_hits(&storage, 0, 9), !is_reopened);
    }
}
