//! Tests of the storage guarantees: against a model, under every fault that the memory engine can inject, and on both
//! disk engines. To test a property on all engines, pass a closure to [`check_engines`]. Tests that need real
//! processes, such as SIGKILL under load, are elsewhere.

mod bit_flips;
mod cold_reads;
mod copy;
mod durability;
mod engines;
mod expiry;
mod faults;
mod filter;
mod floors;
mod hints;
mod index;
mod listing;
mod loss;
mod model;
mod power_cut;
mod queue;
mod reclaim;
mod requests;
mod store_files;
mod totals;
mod unreadable;
mod votes;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Value, Version};
use protocol::stamp::Stamp;

use self::copy::copy_data_dir;
use super::engine::memory::MemoryStore;
use super::{DiskFloor, Engine, ReadError, ScrubReport, Storage, StorageConfig, WriteError, WriteOrigin};

/// Longer than any sync here takes; reached only when a completion was lost.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

const PARTITION: PartitionId = PartitionId(7);

fn key(text: &str) -> Key {
    Key::parse(text.as_bytes().to_vec()).expect("test key")
}

fn stamp(time: u64) -> Stamp {
    Stamp { time, writer: 1, rmw: 0 }
}

fn value(time: u64, bytes: impl Into<Bytes>) -> Record {
    let value = Value { bytes: bytes.into(), content_type: None, expires_at: None };
    Record { stamp: stamp(time), content: Content::Value(value) }
}

fn tombstone(time: u64) -> Record {
    Record { stamp: stamp(time), content: Content::Tombstone }
}

fn open_memory(memory: &MemoryStore) -> Storage {
    Storage::open(StorageConfig::in_memory(memory.clone())).expect("memory opens")
}

/// Starts a write and returns the receiver for its outcome.
fn start_write(storage: &Storage, key: &Key, record: &Record) -> Receiver<Result<(), WriteError>> {
    let (sender, receiver) = channel();
    storage.write(PARTITION, key, record, WriteOrigin::Client, move |outcome| sender.send(outcome).unwrap_or_default());
    receiver
}

fn write(storage: &Storage, key: &Key, record: &Record) -> Result<(), WriteError> {
    start_write(storage, key, record).recv_timeout(COMPLETION_TIMEOUT).expect("a completion")
}

fn start_read(storage: &Storage, key: &Key) -> Receiver<Result<Option<Record>, ReadError>> {
    let (sender, receiver) = channel();
    storage.read(PARTITION, key, move |outcome| sender.send(outcome).unwrap_or_default());
    receiver
}

fn read(storage: &Storage, key: &Key) -> Result<Option<Record>, ReadError> {
    start_read(storage, key).recv_timeout(COMPLETION_TIMEOUT).expect("a completion")
}

fn read_version(storage: &Storage, key: &Key) -> Result<Version, ReadError> {
    let (sender, receiver) = channel();
    storage.read_version(PARTITION, key, move |outcome| sender.send(outcome).unwrap_or_default());
    receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion")
}

/// Runs a check on every engine. Its argument opens, or closes and reopens, the same store.
fn check_engines(check: impl Fn(&dyn Fn() -> Storage)) {
    let memory = MemoryStore::new();
    check(&|| open_memory(&memory));
    for engine in &Engine::ON_DISK {
        let dir = tempfile::tempdir().expect("folder");
        let held: Mutex<Option<Storage>> = Mutex::new(None);
        check(&|| {
            // Close the previous handle first, to release the directory lock.
            if let Some(before) = held.lock().take() {
                before.close();
            }
            let storage = Storage::open(on_disk_config(engine, dir.path())).expect("opens");
            *held.lock() = Some(storage.clone());
            storage
        });
    }
}

fn on_disk_config(engine: &Engine, dir: &Path) -> StorageConfig {
    StorageConfig { engine: engine.clone(), free_floor: DiskFloor::NONE, ..StorageConfig::new(dir) }
}

/// Moves the log to the engine, and deletes its files.
fn flush(storage: &Storage) {
    storage.shared().disk.as_ref().expect("on disk").wal.empty().expect("flushed");
}

/// Runs a scrub to completion.
fn scrub(storage: &Storage) -> Result<ScrubReport, ReadError> {
    let mut scrub = storage.scrub();
    loop {
        if let Some(found) = scrub.step()? {
            return Ok(found);
        }
    }
}

fn failure_recorder() -> (Arc<Mutex<Vec<String>>>, super::FailureHook) {
    let reasons = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&reasons);
    (reasons, Arc::new(move |reason: &str| sink.lock().push(reason.to_owned())))
}
