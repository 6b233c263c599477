//! Loss detection: a store that lacks acknowledged data fails to open or fails its scrub. Power cuts, other releases
//! and concurrent writers cause no false alarms.

use std::path::Path;

use protocol::id::NodeId;

use super::*;
use crate::storage::engine::{Batch, Store};
use crate::storage::format::keyspace;
use crate::storage::{OpenError, WRITER_DOCUMENT};

fn config(dir: &Path) -> StorageConfig {
    on_disk_config(&Engine::Sled, dir)
}

fn corruption_reason(opened: Result<Storage, OpenError>) -> Option<String> {
    match opened {
        Err(OpenError::Damaged { reason, .. }) => Some(reason.to_string()),
        Err(other) => panic!("{other}"),
        Ok(_) => None,
    }
}

/// Returns a store with a hint, a document and ten records.
///
/// The last batch has a chunked value, and is therefore atomic like every batch on disk. A store in memory would take a
/// row that is missing from any other last batch for an unfinished write.
fn open_filled_store(memory: &MemoryStore) -> Storage {
    let storage = open_memory(memory);
    storage.add_hint(NodeId::from_bits(1), PARTITION, &key("hint"), &value(1, "v"));
    storage.put_document_blocking("document", Bytes::from_static(b"d")).unwrap();
    for number in 0..10 {
        write(&storage, &key(&format!("k{number}")), &value(1, vec![1; number * 1000])).unwrap();
    }
    storage
}

#[test]
fn store_missing_acknowledged_batch_fails_to_open() {
    let dir = tempfile::tempdir().expect("folder");
    let db = dir.path().join("sled/db");
    let storage = Storage::open(config(dir.path())).expect("opens");
    write(&storage, &key("a"), &value(1, "old")).unwrap();
    flush(&storage);
    let older = std::fs::read(&db).expect("db");
    write(&storage, &key("a"), &value(2, "new")).unwrap();
    storage.close();
    std::fs::write(&db, older).expect("db");
    let reason = corruption_reason(Storage::open(config(dir.path())));
    assert_eq!(reason.as_deref(), Some("it acknowledged batch 2 and ends with batch 1"));
}

#[test]
fn corrupt_record_in_last_batch_is_not_reported_as_loss() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    write(&storage, &key("k"), &value(1, "v")).unwrap();
    let acknowledged = Some(storage.batch_number());
    let load = || crate::storage::integrity::tally::Tally::load(&memory, acknowledged);
    let intact = load().expect("intact");
    // A bit of the stamp, which is part of the fingerprint.
    assert_eq!(memory.damage(80, keyspace::is_record), 1);
    assert_eq!(load(), Ok(intact));
    assert_eq!(memory.lose(keyspace::is_record), 1);
    assert!(load().is_err());
}

#[test]
fn write_behind_scrub_is_not_reported_as_loss() {
    let storage = open_memory(&MemoryStore::new());
    storage.put_document_blocking("a", Bytes::from_static(b"1")).expect("kept");
    for steps in 0..6 {
        let mut scrub = storage.scrub();
        let early = (0..steps).map(|_| scrub.step().expect("readable")).filter(Option::is_some).count();
        assert_eq!(early, 0, "{steps}");
        storage.put_document_blocking(&format!("b{steps}"), Bytes::from_static(b"2")).expect("kept");
        let found = std::iter::from_fn(|| Some(scrub.step().expect("readable"))).flatten().next();
        assert_eq!(found.map(|found| found.lost), Some(false), "after {steps} steps");
    }
}

#[test]
fn scrub_detects_loss_of_every_row_kind() {
    let check = |prefix: u8, suffix: &[u8], lost: bool| {
        let memory = MemoryStore::new();
        let storage = open_filled_store(&memory);
        assert_eq!(scrub(&storage), Ok(ScrubReport { heads: 12, damaged: 0, lost: false }));
        assert_eq!(memory.lose(|row| row[0] == prefix && row.ends_with(suffix)), 1);
        let found = scrub(&storage).expect("readable");
        assert_eq!(found.lost, lost, "{prefix} {suffix:?}: {found:?}");
        assert!(found.lost || found.damaged == 1, "{found:?}");
        // The result is the same after a reopen.
        storage.close();
        assert_eq!(scrub(&open_memory(&memory)), Ok(found));
    };
    check(b'r', b"k3", true);
    check(b'h', b"hint", true);
    check(b'm', b"document", true);
    // Losing the last chunk of the longest value counts as corruption, because its head still exists.
    check(b'c', &[0, 0, 0, 2], false);
}

#[test]
fn a_scrub_is_exact_while_others_write() {
    let memory = MemoryStore::new();
    let storage = open_filled_store(&memory);
    for number in 0..300 {
        write(&storage, &key(&format!("many-{number:03}")), &value(1, "v")).unwrap();
    }
    let mut running = storage.scrub();
    let mut time = 2;
    let found = loop {
        // Add, change and remove rows behind, at and ahead of the scrub's position.
        for name in ["a", "many-070", "many-299", "z"] {
            write(&storage, &key(name), &value(time, "w")).unwrap();
        }
        storage.put_document_blocking(&format!("d{time}"), Bytes::from_static(b"d")).unwrap();
        storage.remove_document(&format!("d{}", time - 1), |_| {});
        time += 1;
        if let Some(found) = running.step().expect("readable") {
            break found;
        }
    };
    assert!(!found.lost && found.damaged == 0 && found.heads > 300, "{found:?}");
}

#[test]
fn a_newer_scrub_ends_an_older_one() {
    let storage = open_filled_store(&MemoryStore::new());
    let mut older = storage.scrub();
    let _newer = storage.scrub();
    assert!(matches!(older.step(), Err(ReadError::Failed { .. })));
}

/// Simulates release 0.1.0, which replaces the `writer` document and writes records without updating the tally.
fn write_as_0_1_0(memory: &MemoryStore, time: u64) {
    let mut batch = Batch::default();
    let document = keyspace::document_row(WRITER_DOCUMENT);
    batch.put(
        document.clone(),
        crate::storage::format::record::encode(&document, &value(time, format!("writer {time}"))),
    );
    for number in 0..5 {
        let row = keyspace::record_row(PARTITION, &key(&format!("old-{number}")));
        batch.put(row.clone(), crate::storage::format::record::encode(&row, &value(time, "v")));
    }
    memory.apply(batch).and_then(|()| memory.sync()).expect("memory");
}

#[test]
fn first_scrub_sets_baseline_for_0_1_0_data() {
    let memory = MemoryStore::new();
    for time in [100, 200] {
        // The first round upgrades a 0.1.0 store. The second simulates a temporary downgrade.
        write_as_0_1_0(&memory, time);
        let storage = open_memory(&memory);
        write(&storage, &key(&format!("new-{time}")), &value(1, "v")).unwrap();
        let heads = 6 + time / 100;
        assert_eq!(scrub(&storage), Ok(ScrubReport { heads, damaged: 0, lost: false }), "{time}");
        storage.put_document_blocking(WRITER_DOCUMENT, Bytes::from(format!("today {time}"))).unwrap();
        storage.close();
        let storage = open_memory(&memory);
        assert_eq!(scrub(&storage), Ok(ScrubReport { heads, damaged: 0, lost: false }), "{time}");
    }
    assert_eq!(memory.lose(|row| row.ends_with(b"old-3")), 1);
    assert!(scrub(&open_memory(&memory)).expect("readable").lost);
}

#[test]
fn distrusted_store_is_quarantined_and_reported() {
    let dir = tempfile::tempdir().expect("folder");
    let storage = Storage::open_or_quarantine(config(dir.path())).expect("opens");
    write(&storage, &key("k"), &value(1, "v")).unwrap();
    assert_eq!((storage.batch_number(), storage.quarantined()), (1, None));
    storage.distrust("peers remember batch 7").expect("noted");
    assert!(storage.failure().is_some() && read(&storage, &key("k")).is_err(), "it ends at once");
    storage.close();
    let reason = corruption_reason(Storage::open(config(dir.path()))).expect("refused");
    assert_eq!(reason, "peers remember batch 7");
    for _ in 0..2 {
        let storage = Storage::open_or_quarantine(config(dir.path())).expect("a new store");
        assert_eq!(read(&storage, &key("k")), Ok(None));
        let aside = storage.quarantined().expect("told of");
        assert_eq!(aside.reason, "peers remember batch 7");
        assert!(aside.folder.join("db").exists(), "nothing is deleted");
        storage.close();
    }
}

#[test]
fn io_error_does_not_quarantine_store() {
    let dir = tempfile::tempdir().expect("folder");
    let storage = Storage::open(config(dir.path())).expect("opens");
    write(&storage, &key("k"), &value(1, "v")).unwrap();
    storage.close();
    // A directory in place of the file causes an I/O error, which must not count as corruption.
    let (db, away) = (dir.path().join("sled/db"), dir.path().join("away"));
    std::fs::rename(&db, &away).expect("moved");
    std::fs::create_dir(&db).expect("folder");
    assert!(matches!(Storage::open_or_quarantine(config(dir.path())), Err(OpenError::Failed { .. })));
    std::fs::remove_dir(&db).expect("removed");
    std::fs::rename(&away, &db).expect("moved back");
    let storage = Storage::open_or_quarantine(config(dir.path())).expect("opens");
    assert_eq!((read(&storage, &key("k")), storage.quarantined()), (Ok(Some(value(1, "v"))), None));
}
