//! Each engine on a real file system that runs full: it says so, loses nothing, and goes on when there is room again.

use std::io::Write as _;
use std::process::Command;

use kvnode::storage::{Config, Engine, Origin, Storage, WriteError};
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Value};
use protocol::stamp::Stamp;
use tokio::sync::oneshot;

use super::bulk;
use super::cluster::{PATIENCE, eventually};

const PARTITION: PartitionId = PartitionId(0);
const DISK_MIB: usize = 64;

/// A small file system in memory.
struct Disk(tempfile::TempDir);

impl Disk {
    fn mount() -> Option<Self> {
        let folder = tempfile::tempdir().expect("a folder");
        let size = format!("size={DISK_MIB}m");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder.path()).output();
        mounted.is_ok_and(|output| output.status.success()).then(|| Self(folder))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.0.path()).status());
    }
}

fn item(number: usize) -> (Key, Record) {
    let value = Value { bytes: bulk::value(number, 0, 10_000).into(), content_type: None, expires_at: None };
    let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Value(value) };
    (Key::parse(bulk::key(number).into_bytes()).expect("a key"), record)
}

/// As a repair, which the floor of free space lets pass.
async fn write(storage: &Storage, number: usize) -> Result<(), WriteError> {
    let ((key, record), (sender, receiver)) = (item(number), oneshot::channel());
    storage.write(PARTITION, &key, &record, Origin::Repair, move |outcome| drop(sender.send(outcome)));
    receiver.await.expect("a completion")
}

async fn check(disk: &Disk, engine: &Engine, free_kib: usize) {
    let (data, ballast) = (disk.0.path().join("data"), disk.0.path().join("ballast"));
    std::fs::write(&ballast, vec![1; (DISK_MIB << 20) - (free_kib << 10)]).expect("it fits");
    let config = Config { engine: engine.clone(), cache_bytes: 4 << 20, ..Config::new(&data) };
    let storage = Storage::open(config.clone()).expect("opens");
    let mut acknowledged = 0;
    let refusal = loop {
        match write(&storage, acknowledged).await {
            Ok(()) => acknowledged += 1,
            Err(error) => break error,
        }
    };
    let case = format!("{}, {free_kib} KiB, {acknowledged} writes", engine.name());
    assert!(acknowledged > 0 && refusal == WriteError::DiskFull, "{case}: {refusal}");
    std::fs::remove_file(ballast).expect("removed");
    eventually(&case, PATIENCE, async || write(&storage, acknowledged).await.map_err(|error| error.to_string())).await;
    storage.close();
    let found = Storage::open(config).expect("opens again").scan(&[PARTITION], b"", b"", 1000, true).expect("readable");
    assert!(found.items.into_iter().eq((0..=acknowledged).map(item)), "{case}");
}

#[tokio::test]
async fn an_engine_that_ran_full_loses_nothing_and_goes_on() {
    for engine in &Engine::ON_DISK {
        // The first is too small for fjall's journal, the second for its first table.
        for free_kib in [700, 1800] {
            let Some(disk) = Disk::mount() else {
                testkit::skip("a full disk needs the right to mount");
                return;
            };
            check(&disk, engine, free_kib).await;
        }
    }
}
