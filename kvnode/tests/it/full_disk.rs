//! Each engine on tmpfs and ext4: it never fills a disk, and still works on one that another program has filled.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kvclient::PutOptions;
use kvnode::runtime::clock;
use kvnode::storage::{DiskFloor, Engine, Storage, StorageConfig, WriteError, WriteOrigin};
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Value};
use protocol::stamp::Stamp;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::oneshot;

use super::bulk;
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};

const PARTITION: PartitionId = PartitionId(0);
const VALUE_BYTES: usize = 100_000;

/// A small file system.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount(kind: &str, mib: u64) -> Option<Self> {
        let disk = Self(tempfile::tempdir().expect("a directory"));
        std::fs::create_dir(disk.path("")).expect("created");
        let run = |line: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", line]).current_dir(&disk.0).output().is_ok_and(|output| output.status.success())
        };
        let is_mounted = if kind == "ext4" {
            File::create(disk.0.path().join("image")).and_then(|image| image.set_len(mib << 20)).expect("created");
            run("mkfs.ext4 -qF -b 4096 image && mount -o loop image mount")
        } else {
            run(&format!("mount -t tmpfs -o size={mib}m tmpfs mount"))
        };
        if !is_mounted {
            testkit::skip(&format!("a full disk needs the right to create and mount {kind}"));
        }
        is_mounted.then_some(disk)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("mount").join(name)
    }

    fn config(&self, engine: &Engine) -> StorageConfig {
        StorageConfig { engine: engine.clone(), cache_bytes: 16 << 20, ..StorageConfig::new(self.path("data")) }
    }

    fn free_bytes(&self) -> u64 {
        let space = nix::sys::statvfs::statvfs(&self.path("")).expect("mounted");
        space.blocks_available() * space.fragment_size()
    }

    fn reserve_bytes(&self) -> u64 {
        self.path("data/reserve").metadata().expect("a file").len()
    }

    /// Runs `work`, and returns the smallest size of the reserve that was seen meanwhile.
    async fn smallest_reserve_during(&self, work: impl Future<Output = ()>) -> u64 {
        let mut smallest_bytes = u64::MAX;
        let mut work = std::pin::pin!(work);
        loop {
            smallest_bytes = smallest_bytes.min(self.reserve_bytes());
            tokio::select! {
                () = &mut work => return smallest_bytes,
                () = clock::sleep(Duration::from_millis(1)) => {}
            }
        }
    }

    async fn await_idle_engine(&self) {
        eventually("an idle engine", WAIT_TIMEOUT, async || {
            let before = self.free_bytes();
            clock::sleep(Duration::from_secs(3)).await;
            let change = self.free_bytes().abs_diff(before);
            (change < 1 << 16).then_some(()).ok_or_else(|| format!("the free space changed by {change} bytes"))
        })
        .await;
    }

    fn leave_free(&self, free_bytes: u64) -> File {
        let filler = OpenOptions::new().create(true).append(true).open(self.path("filler")).expect("created");
        let length = filler.metadata().expect("a file").len();
        let excess_bytes = self.free_bytes().saturating_sub(free_bytes);
        // A compaction may have taken the last block already.
        if excess_bytes > 0 {
            nix::fcntl::posix_fallocate(&filler, 0, (length + excess_bytes).try_into().expect("small"))
                .expect("it fits");
        }
        filler
    }

    /// Takes every block, also those that ext4 keeps for root.
    fn fill(&self) {
        let mut filler = self.leave_free(32 << 20);
        while filler.write_all(&[1; 4096]).is_ok() {}
    }

    fn free(&self) {
        std::fs::remove_file(self.path("filler")).expect("removed");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.path("")).output());
    }
}

/// Yields a mounted disk and a configuration for each engine on each file system.
#[expect(clippy::print_stdout, reason = "the output of a failed test names its case")]
fn disks(mib: u64) -> impl Iterator<Item = (SmallDisk, StorageConfig)> {
    let cases = ["tmpfs", "ext4"].into_iter().flat_map(|kind| Engine::ON_DISK.map(|engine| (kind, engine)));
    cases.filter_map(move |(kind, engine)| {
        println!("{} on {kind}", engine.name());
        let disk = SmallDisk::mount(kind, mib)?;
        let config = disk.config(&engine);
        Some((disk, config))
    })
}

fn key(number: usize) -> Key {
    Key::parse(bulk::key(number).into_bytes()).expect("a key")
}

/// Returns incompressible bytes.
fn incompressible_bytes(seed: usize, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed as u64).fill_bytes(&mut bytes);
    bytes
}

fn value(number: usize, bytes: usize) -> Record {
    let value = Value { bytes: incompressible_bytes(number, bytes).into(), content_type: None, expires_at: None };
    Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Value(value) }
}

fn tombstone() -> Record {
    Record { stamp: Stamp { time: 2, writer: 1, rmw: 0 }, content: Content::Tombstone }
}

/// Writes a record as a repair, which only the hard disk floor rejects.
async fn write(storage: &Storage, number: usize, record: Record) -> Result<(), WriteError> {
    let (sender, receiver) = oneshot::channel();
    storage.write(PARTITION, &key(number), &record, WriteOrigin::Repair, move |outcome| drop(sender.send(outcome)));
    receiver.await.expect("a completion")
}

async fn write_until_refused(storage: &Storage, bytes: usize) -> (usize, WriteError) {
    let mut written = 0;
    loop {
        match write(storage, written, value(written, bytes)).await {
            Ok(()) => written += 1,
            Err(error) => return (written, error),
        }
    }
}

async fn delete_until_refused(storage: &Storage) {
    for round in 0..usize::MAX {
        let long_key = |number: usize| Key::parse(incompressible_bytes(100 * round + number, 1000)).expect("a key");
        let deletes = (0..100).map(|number| (PARTITION, long_key(number), tombstone())).collect();
        let (sender, receiver) = oneshot::channel();
        storage.write_many(deletes, move |outcome| drop(sender.send(outcome)));
        if let Err(refusal) = receiver.await.expect("a completion") {
            assert!(round > 30 && refusal == WriteError::BelowFloor, "{refusal} in round {round}");
            break;
        }
    }
}

async fn await_write(storage: &Storage, number: usize, bytes: usize) {
    let attempt = async || write(storage, number, value(number, bytes)).await.map_err(|error| error.to_string());
    eventually("a write succeeds", WAIT_TIMEOUT, attempt).await;
}

async fn assert_holds(storage: &Storage, number: usize, record: Record) {
    let (sender, receiver) = oneshot::channel();
    storage.read(PARTITION, &key(number), move |found| drop(sender.send(found)));
    assert!(receiver.await.expect("a completion").expect("readable") == Some(record), "key {number} differs");
}

async fn reclaim(storage: &Storage) -> Result<u64, String> {
    storage.reclaim();
    eventually("reclaiming ends", WAIT_TIMEOUT, async || storage.reclaimed().outcome.ok_or_else(String::new)).await.0
}

/// Restarts a store. The other program takes whatever becomes free meanwhile.
fn restart_on_full_disk(disk: &SmallDisk, storage: &Storage, config: &StorageConfig) -> Storage {
    disk.fill();
    storage.close();
    disk.fill();
    let storage = Storage::open(config.clone()).expect("opens on a full disk");
    disk.fill();
    storage.put_document_blocking("start", "recorded".into()).expect("a node can record its start");
    storage
}

#[tokio::test]
async fn repairs_stop_at_the_hard_floor() {
    for (disk, config) in disks(300) {
        let storage = Storage::open(config).expect("opens");
        let floor_bytes = storage.disk_space().expect("on disk").floor_bytes;
        disk.leave_free(2 * floor_bytes);
        let (written, refusal) = write_until_refused(&storage, VALUE_BYTES).await;
        assert!(written > 0 && refusal == WriteError::BelowFloor, "{refusal} after {written} writes");
        storage.close();
        // Allow a margin, because the last rows take more space in the engine than their own size.
        assert!(disk.free_bytes() > floor_bytes / 4, "{} bytes are free", disk.free_bytes());
    }
}

#[tokio::test]
#[ignore = "deep: daemon"]
async fn filled_disk_still_starts_reads_deletes_and_reclaims() {
    const KEYS: usize = 520;
    for (disk, config) in disks(400) {
        let storage = Storage::open(config.clone()).expect("opens");
        for number in 0..KEYS {
            write(&storage, number, value(number, VALUE_BYTES)).await.expect("written");
        }
        let storage = restart_on_full_disk(&disk, &storage, &config);
        assert_eq!(write(&storage, KEYS, value(KEYS, 1)).await, Err(WriteError::BelowFloor));
        for number in 20..KEYS {
            disk.fill();
            write(&storage, number, tombstone()).await.expect("deleted");
        }
        let storage = restart_on_full_disk(&disk, &storage, &config);
        assert_holds(&storage, 0, value(0, VALUE_BYTES)).await;
        let before = storage.statistics().store_bytes;
        let after = reclaim(&storage).await.expect("reclaimed");
        assert!(after < before / 2, "{before} bytes became {after}");
        await_write(&storage, KEYS, VALUE_BYTES).await;
        storage.close();
        let storage = Storage::open(config).expect("opens");
        for number in 0..=KEYS {
            let is_deleted = (20..KEYS).contains(&number);
            assert_holds(&storage, number, if is_deleted { tombstone() } else { value(number, VALUE_BYTES) }).await;
        }
    }
}

#[tokio::test]
async fn reads_give_none_of_the_reserve_to_a_program_that_keeps_writing() {
    // Just more than one table of the log holds, so that the restart finds a flush of many steps.
    const KEYS: usize = 270;
    const SMALL_VALUE_BYTES: usize = 8000;
    for (disk, config) in disks(400) {
        let storage = Storage::open(config.clone()).expect("opens");
        for number in 0..KEYS {
            write(&storage, number, value(number, SMALL_VALUE_BYTES)).await.expect("written");
        }
        disk.fill();
        storage.close();
        disk.fill();
        let storage = Storage::open(config).expect("opens on a full disk");

        let reserve_bytes = disk.reserve_bytes();
        for number in 0..KEYS {
            disk.fill();
            assert_holds(&storage, number, value(number, SMALL_VALUE_BYTES)).await;
            assert_eq!(disk.reserve_bytes(), reserve_bytes, "after reading key {number}");
        }
    }
}

#[tokio::test]
#[ignore = "deep: storage"]
async fn deletes_leave_enough_of_the_reserve_to_start_and_read() {
    for (disk, config) in disks(400) {
        let storage = Storage::open(config.clone()).expect("opens");
        await_write(&storage, 0, VALUE_BYTES).await;
        disk.fill();

        // fjall's worker runs out of space meanwhile, so the engine is reopened.
        let smallest_bytes = disk.smallest_reserve_during(delete_until_refused(&storage)).await;
        assert!(smallest_bytes > 0, "another program could have taken the whole reserve");

        let storage = restart_on_full_disk(&disk, &storage, &config);
        assert_holds(&storage, 0, value(0, VALUE_BYTES)).await;
        disk.free();
        for number in 1..60 {
            await_write(&storage, number, VALUE_BYTES).await;
        }
    }
}

#[tokio::test]
#[ignore = "deep: storage"]
async fn reclaim_without_room_fails_and_restores_the_reserve() {
    for (disk, config) in disks(40) {
        let storage = Storage::open(config).expect("opens");
        let (written, _) = write_until_refused(&storage, VALUE_BYTES).await;
        // A compaction would take the space that is lent to the copy.
        disk.await_idle_engine().await;
        disk.fill();
        let outcome = reclaim(&storage).await;
        assert!(outcome.as_ref().is_err_and(|reason| reason.contains("no room")), "{outcome:?}");
        assert!(disk.reserve_bytes() > 3 << 20);
        assert_holds(&storage, 0, value(0, VALUE_BYTES)).await;
        assert_eq!(write(&storage, written - 1, tombstone()).await, Ok(()));
    }
}

/// Without a floor there is no reserve, so the engine itself runs out of space.
#[tokio::test]
async fn engine_recovers_from_full_disk_without_data_loss() {
    for engine in &Engine::ON_DISK {
        // The first is too small for fjall's journal, the second for its first table.
        for free_kib in [700, 1800] {
            let Some(disk) = SmallDisk::mount("tmpfs", 64) else { return };
            disk.leave_free(free_kib << 10);
            let config = StorageConfig { cache_bytes: 4 << 20, free_floor: DiskFloor::NONE, ..disk.config(engine) };
            let storage = Storage::open(config.clone()).expect("opens");
            let (written, refusal) = write_until_refused(&storage, 10_000).await;
            let (case, store_bytes) = (format!("{}, {free_kib} KiB", engine.name()), storage.statistics().store_bytes);
            assert!(written > 0 && refusal == WriteError::DiskFull, "{case}: {refusal}");
            assert!(store_bytes > (free_kib << 10) * 2 / 3, "{case}: the store reports {store_bytes} bytes");
            disk.free();
            await_write(&storage, written, 10_000).await;
            storage.close();
            let found =
                Storage::open(config).expect("opens").scan(&[PARTITION], b"", b"", 1000, true).expect("readable");
            assert!(found.items.into_iter().eq((0..=written).map(|it| (key(it), value(it, 10_000)))), "{case}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: daemon"]
async fn disk_that_is_full_of_expired_values_frees_itself() {
    for engine in Engine::ON_DISK {
        let Some(disk) = SmallDisk::mount("tmpfs", 600) else { return };
        let mut cluster = ProcessCluster::prepare(1).await;
        std::fs::create_dir(disk.path("data")).expect("created");
        std::os::unix::fs::symlink(disk.path("data"), cluster.nodes[0].directory.join("data")).expect("linked");
        cluster.extra_flags.push(format!("--engine={}", engine.name()));
        cluster.start_all();
        cluster.bootstrap().await;
        cluster.await_ready().await;
        let client = cluster.client(0);
        let bytes = bytes::Bytes::from(incompressible_bytes(0, 1_000_000));
        let put = async |number, ttl| {
            let put = PutOptions { ttl, options: bulk::long_timeout_options(), ..PutOptions::default() };
            client.put(key(number).as_bytes(), bytes.clone(), &put).await.map_err(|error| error.to_string())
        };
        for number in 0..100 {
            put(number, Some(Duration::from_secs(1))).await.expect("there is room");
        }
        // A compaction would take or return space while the disk is being filled.
        disk.await_idle_engine().await;
        // The floor is 30 MiB.
        disk.leave_free(20 << 20);
        for number in 100..130 {
            eventually("room for new values", WAIT_TIMEOUT, async || put(number, None).await).await;
        }
        assert!(cluster.metric(0, "kvnode_ended_values_total").await >= 30.0);
    }
}
