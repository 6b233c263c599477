//! Simulated disks: the rows of each store, which of them are not synced yet, and the faults of each disk.
//!
//! Only the storage engine's rows live here. The write-ahead log asks this module for its faults. The small files
//! beside them (locks, quarantine notes) are real files in a temporary directory, so a crash never tears those.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;

use crate::host::Host;

/// The contents of a store.
pub type Rows = BTreeMap<Bytes, Bytes>;
/// New values of rows; `None` removes the row.
pub type Changes = Vec<(Bytes, Option<Bytes>)>;

/// One of the stores that a host has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreId {
    pub host: Host,
    number: usize,
}

type Observer = Rc<dyn Fn(StoreId, &Changes)>;

/// The fault injected into a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fault {
    #[default]
    None,
    /// Each disk access takes up to 300 ms.
    Slow,
    /// No storage thread makes progress. Reads on the event loop still succeed, as if from the page cache.
    Hung,
    /// The next sync of the log does not return. Its batch is visible, and reads continue.
    HungSyncs,
    /// The free space is between the floor and the hard floor.
    Low,
    /// The free space is below the hard floor, but writes still succeed.
    NearlyFull,
    /// Another process has taken all free space. Writes can use only the space that the node releases from its reserve.
    Filled,
    /// Writes fail for lack of space, even if the node releases its reserve.
    Full,
    /// Writes to the log fail for lack of space, although most bytes are free.
    OutOfInodes,
    /// Syncs fail with an I/O error.
    FailingSyncs,
    /// Syncs succeed and make nothing durable. No guarantee survives this; it tests the checkers.
    IgnoredSyncs,
    /// Each disk access takes 11 to 15 s, so the disk seems to hang and to recover in turn.
    Crawling,
    /// Each sync of the log takes about this many milliseconds.
    SlowSyncs(u16),
}

impl Fault {
    /// Whether this fault leaves less free space than the default floor.
    #[must_use]
    pub fn is_below_floor(self) -> bool {
        matches!(self, Self::Low | Self::NearlyFull | Self::Filled | Self::Full)
    }
}

/// The size of every disk.
pub const DISK_BYTES: u64 = 64 << 30;

#[derive(Default)]
struct Disk {
    fault: Fault,
    /// The fault that was active during the last write to the write-ahead log.
    fault_at_append: Fault,
    has_unsynced_log: bool,
    /// The node's disk reserve, a real but sparse file.
    reserve: PathBuf,
    /// The free bytes plus the size of the reserve. Used only under [`Fault::Filled`].
    spendable_bytes: u64,
    /// Every set of engine files ever created here, quarantined ones and copies included.
    engines: Vec<EngineFiles>,
    /// The index in `engines` of the open store.
    open: usize,
    /// The number of times that a copy has replaced the open store.
    switches: u64,
}

#[derive(Default)]
struct EngineFiles {
    /// Identifies the store. A copy has the number of its original.
    store: usize,
    rows: Rows,
    /// The undo changes of each unsynced atomic write, oldest first.
    unsynced: Vec<Changes>,
    syncs: u64,
    /// The rows that the engine cannot read.
    bad_block: Option<RangeInclusive<Bytes>>,
}

/// One set of engine files. A node has two while it reclaims disk space.
#[derive(Clone, Copy)]
pub struct Engine {
    host: Host,
    /// Identifies the engine's files on their host.
    pub number: usize,
}

impl Engine {
    /// Opens the files with this number, or creates them. Unless they are a copy, they hold the open store from now on.
    #[must_use]
    pub fn open(host: Host, number: Option<usize>, is_copy: bool) -> Self {
        with_disk(host, |disk| {
            let number = number.unwrap_or(disk.engines.len());
            if number == disk.engines.len() {
                let store = if is_copy { disk.engines[disk.open].store } else { number };
                disk.engines.push(EngineFiles { store, ..EngineFiles::default() });
            }
            if !is_copy {
                disk.open = number;
            }
            Self { host, number }
        })
    }

    /// Makes this copy the open store, unless a newer one is open already.
    pub fn promote(self) {
        with_disk(self.host, |disk| {
            disk.switches += u64::from(self.number > disk.open);
            disk.open = disk.open.max(self.number);
        });
    }

    fn with_files<T>(self, access: impl FnOnce(&mut EngineFiles) -> T) -> T {
        with_disk(self.host, |disk| access(&mut disk.engines[self.number]))
    }

    /// Reads the rows, including unsynced ones.
    pub fn read<T>(self, access: impl FnOnce(&Rows) -> T) -> T {
        self.with_files(|files| access(&files.rows))
    }

    /// Whether a row is in the unreadable block.
    #[must_use]
    pub fn is_unreadable(self, row: &[u8]) -> bool {
        self.with_files(|files| {
            files.bad_block.as_ref().is_some_and(|it| (&it.start()[..]..=&it.end()[..]).contains(&row))
        })
    }

    /// Applies changes atomically. They are visible at once, and durable after the next [`Engine::sync`].
    pub fn write(self, changes: Changes) -> io::Result<()> {
        allocate(
            self.host,
            changes.iter().map(|(row, value)| row.len() + value.as_ref().map_or(0, Bytes::len)).sum::<usize>() as u64,
        )?;
        self.with_files(|files| files.unsynced.push(apply(&mut files.rows, changes)));
        Ok(())
    }

    /// Makes all writes so far durable. Returns the number of syncs since the files were created.
    pub fn sync(self) -> io::Result<u64> {
        check_sync(self.host)?;
        let is_ignored = fault(self.host) == Fault::IgnoredSyncs;
        Ok(self.with_files(|files| {
            if !is_ignored {
                files.unsynced.clear();
            }
            files.syncs += 1;
            files.syncs
        }))
    }
}

thread_local! {
    static DISKS: RefCell<BTreeMap<Host, Disk>> = const { RefCell::new(BTreeMap::new()) };
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

fn with_disk<T>(host: Host, access: impl FnOnce(&mut Disk) -> T) -> T {
    DISKS.with_borrow_mut(|disks| access(disks.entry(host).or_default()))
}

pub(crate) fn reset() {
    DISKS.take();
    OBSERVER.take();
}

/// Reports all writes from now on, at the moment when they become durable.
pub fn observe(observer: impl Fn(StoreId, &Changes) + 'static) {
    OBSERVER.set(Some(Rc::new(observer)));
}

/// Makes a range of rows of the open store unreadable, as a bad byte does to a block of a real engine.
pub fn break_block(host: Host, rows: RangeInclusive<Bytes>) {
    with_disk(host, |disk| disk.engines[disk.open].bad_block = Some(rows));
}

/// How often a host's store has been replaced by a copy.
#[must_use]
pub fn switches(host: Host) -> u64 {
    with_disk(host, |disk| disk.switches)
}

/// Replaces the fault of a host's disk.
pub fn set_fault(host: Host, fault: Fault) {
    let reserved = reserve_bytes(host);
    with_disk(host, |disk| (disk.fault, disk.spendable_bytes) = (fault, reserved));
    crate::worker::schedule_steps(host);
}

/// Sets the path of the file in which the host's node reserves space.
pub fn set_reserve_file(host: Host, path: PathBuf) {
    with_disk(host, |disk| disk.reserve = path);
}

fn reserve_bytes(host: Host) -> u64 {
    with_disk(host, |disk| disk.reserve.metadata().map_or(0, |file| file.len()))
}

/// The free space of a host's disk.
#[must_use]
pub fn free_bytes(host: Host) -> u64 {
    match fault(host) {
        Fault::Full => 0,
        Fault::Filled => with_disk(host, |disk| disk.spendable_bytes).saturating_sub(reserve_bytes(host)),
        // Too little for a second store.
        Fault::NearlyFull => 32 << 20,
        Fault::Low => 768 << 20,
        _ => DISK_BYTES / 2,
    }
}

/// Like [`allocate`], for a write to the log.
pub fn append(host: Host, new_bytes: u64) -> io::Result<()> {
    if fault(host) == Fault::OutOfInodes {
        return Err(ErrorKind::StorageFull.into());
    }
    allocate(host, new_bytes)
        .inspect(|()| with_disk(host, |disk| (disk.fault_at_append, disk.has_unsynced_log) = (disk.fault, true)))
}

/// Like [`check_sync`], for the log.
pub fn sync_log(host: Host) -> io::Result<()> {
    with_disk(host, |disk| disk.has_unsynced_log = false);
    check_sync(host)
}

/// Whether a storage thread is stuck in the kernel.
pub(crate) fn is_thread_blocked(host: Host, is_reader: bool) -> bool {
    with_disk(host, |disk| {
        disk.fault == Fault::Hung || (disk.fault == Fault::HungSyncs && disk.has_unsynced_log && !is_reader)
    })
}

/// The fault under which the last entry of the log was written.
#[must_use]
pub fn fault_at_append(host: Host) -> Fault {
    with_disk(host, |disk| disk.fault_at_append)
}

#[must_use]
pub fn fault(host: Host) -> Fault {
    with_disk(host, |disk| disk.fault)
}

pub(crate) fn latency(host: Host, is_reader: bool) -> Duration {
    let is_sync = !is_reader && with_disk(host, |disk| disk.has_unsynced_log);
    let micros = match fault(host) {
        Fault::Crawling => 11_000_000..15_000_000,
        Fault::Slow => 50..300_000,
        Fault::SlowSyncs(millis) if is_sync => 900 * u64::from(millis)..1100 * u64::from(millis),
        _ => 50..2_000,
    };
    Duration::from_micros(crate::random(|random| random.random_range(micros)))
}

/// Accesses the rows of the store that was opened last, synced or not. `None` if the host never had one.
pub fn rows<T>(host: Host, access: impl FnOnce(&mut Rows) -> T) -> Option<T> {
    with_disk(host, |disk| disk.engines.get_mut(disk.open).map(|files| access(&mut files.rows)))
}

/// Fails if the host cannot write now.
pub fn check_write(host: Host) -> io::Result<()> {
    allocate(host, 0)
}

/// Allocates space for a write. Fails if the host cannot write now.
pub fn allocate(host: Host, bytes: u64) -> io::Result<()> {
    match fault(host) {
        _ if host.is_dying() => Err(io::Error::other("the process was killed")),
        Fault::Full => Err(ErrorKind::StorageFull.into()),
        Fault::Filled if free_bytes(host) < bytes => Err(ErrorKind::StorageFull.into()),
        Fault::Filled => {
            with_disk(host, |disk| disk.spendable_bytes -= bytes);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Fails if the host cannot sync now.
pub fn check_sync(host: Host) -> io::Result<()> {
    match fault(host) {
        _ if host.is_dying() => Err(io::Error::other("the process was killed")),
        Fault::FailingSyncs => Err(io::Error::other("input/output error")),
        _ => Ok(()),
    }
}

/// Reports to the observer that a batch has become durable in the log of the open store.
pub fn report_durable(host: Host, changes: &Changes) {
    if let Some(observer) = OBSERVER.with_borrow(Clone::clone) {
        observer(StoreId { host, number: with_disk(host, |disk| disk.engines[disk.open].store) }, changes);
    }
}

pub(crate) fn lose_unsynced(host: Host) {
    with_disk(host, |disk| {
        for EngineFiles { rows, unsynced, .. } in &mut disk.engines {
            let kept = crate::random(|random| random.random_range(0..=unsynced.len()));
            for undo in std::mem::take(unsynced).into_iter().skip(kept).rev() {
                apply(rows, undo);
            }
        }
    });
}

/// Applies `changes`, and returns the changes that undo them.
fn apply(rows: &mut Rows, changes: Changes) -> Changes {
    let replace = |(row, value): (Bytes, Option<Bytes>)| match value {
        Some(value) => (row.clone(), rows.insert(row, value)),
        None => (row.clone(), rows.remove(&row)),
    };
    let mut undo: Changes = changes.into_iter().map(replace).collect();
    undo.reverse();
    undo
}
