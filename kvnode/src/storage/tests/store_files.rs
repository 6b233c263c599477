//! A store whose files have left the data directory, and the self-test of commits.

use std::fs;

use super::*;

fn test_commit(storage: &Storage) -> Result<(), WriteError> {
    let (sender, receiver) = channel();
    storage.test_commit(move |outcome| sender.send(outcome).unwrap_or_default());
    receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion")
}

/// Runs a check on each engine, with a store that has one key in its engine and one in its log.
fn check_filled_stores(check: impl Fn(&Storage, &StorageConfig)) {
    for engine in &Engine::ON_DISK {
        let parent = tempfile::tempdir().expect("a directory");
        let config = StorageConfig { cache_bytes: 1 << 20, ..on_disk_config(engine, &parent.path().join("data")) };
        let storage = Storage::open(config.clone()).expect("opens");
        write(&storage, &key("flushed"), &value(1, "v")).expect("written");
        flush(&storage);
        write(&storage, &key("logged"), &value(1, "v")).expect("written");
        check(&storage, &config);
    }
}

#[track_caller]
fn assert_read_only(storage: &Storage) {
    for record in [value(2, "w"), tombstone(2)] {
        assert_eq!(write(storage, &key("logged"), &record), Err(WriteError::FilesLost));
    }
    for name in ["flushed", "logged"] {
        assert_eq!(read(storage, &key(name)), Ok(Some(value(1, "v"))));
    }
    assert_eq!(storage.failure(), None);
}

#[test]
fn first_write_after_a_deletion_is_refused_and_the_store_stays_readable() {
    check_filled_stores(|storage, config| {
        fs::remove_dir_all(&config.directory).expect("removed");
        assert_read_only(storage);
        // More than a half of the log holds. The other half would need a new file.
        for _ in 0..40 {
            storage.put_document_blocking("ring", vec![7; 10_000].into()).expect("the node follows the ring");
        }
        storage.maintain_space();
        assert_read_only(storage);
        storage.close();
        assert!(!config.directory.exists(), "an empty store took its place");
    });
}

#[test]
fn deleted_log_or_engine_and_a_restored_copy_are_noticed() {
    let harms: [fn(&Path); 3] = [
        |engine| ["open/0.log", "open/1.log"].iter().for_each(|log| drop(fs::remove_file(engine.join(log)))),
        |engine| fs::rename(engine.join("db"), engine.with_extension("db")).expect("moved"),
        |engine| {
            let copy = copy_data_dir(engine);
            fs::rename(engine, engine.with_extension("old")).expect("moved");
            fs::rename(copy.path(), engine).expect("restored");
        },
    ];
    for harm in harms {
        check_filled_stores(|storage, config| {
            harm(&config.directory.join(config.engine.name()));
            storage.maintain_space();
            assert_read_only(storage);
        });
    }
}

#[test]
fn store_continues_when_its_directory_is_moved_back() {
    check_filled_stores(|storage, config| {
        let away = config.directory.with_extension("away");
        fs::rename(&config.directory, &away).expect("moved");
        assert_read_only(storage);
        storage.put_document_blocking("ring", "kept".into()).expect("written");
        fs::rename(&away, &config.directory).expect("moved back");
        storage.maintain_space();
        write(storage, &key("logged"), &value(2, "w")).expect("written");
        storage.close();
        let reopened = Storage::open(config.clone()).expect("opens");
        assert_eq!(read(&reopened, &key("logged")), Ok(Some(value(2, "w"))));
        assert_eq!(reopened.document("ring"), Ok(Some("kept".into())));
    });
}

#[test]
fn self_test_syncs_the_log_and_changes_nothing() {
    check_filled_stores(|storage, config| {
        assert_eq!(storage.take_commit_results(), Some(Ok(())));
        let batch = storage.batch_number();
        let before = storage.statistics();
        for _ in 0..3 {
            assert_eq!(test_commit(storage), Ok(()));
        }
        let after = storage.statistics();
        assert_eq!((after.syncs, after.records, storage.batch_number()), (before.syncs + 3, before.records, batch));
        assert_eq!(storage.take_commit_results(), None, "a self-test is no real work");

        write(storage, &key("later"), &value(1, "v")).expect("written");
        assert_eq!(test_commit(storage), Ok(()));
        let crashed = copy_data_dir(&config.directory);
        let recovered = Storage::open(on_disk_config(&config.engine, crashed.path())).expect("opens");
        for name in ["flushed", "logged", "later"] {
            assert_eq!(read(&recovered, &key(name)), Ok(Some(value(1, "v"))));
        }
    });
}
