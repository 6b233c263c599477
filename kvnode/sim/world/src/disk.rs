//! Simulated disks: the rows of each store, which of them are not synced yet, and the faults of each disk.
//!
//! Only the storage engine's rows live here. The write-ahead log asks this module for its faults. The small files beside
//! them (locks, quarantine notes) are real files in a temporary directory, so a crash never tears those.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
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
    /// Its host.
    pub host: Host,
    number: usize,
}

type Observer = Rc<dyn Fn(StoreId, &Changes)>;

/// What is wrong with a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fault {
    /// Nothing.
    #[default]
    None,
    /// An access takes up to 300 ms.
    Slow,
    /// It reports almost no free space, but still accepts writes.
    NearlyFull,
    /// Writes fail for lack of space.
    Full,
    /// Syncs fail with an I/O error.
    FailingSyncs,
    /// Syncs succeed and make nothing durable. No guarantee survives this; it tests the checkers.
    IgnoredSyncs,
}

#[derive(Default)]
struct Disk {
    fault: Fault,
    /// Every store ever created here, quarantined ones included.
    stores: Vec<Rows>,
    open: usize,
    /// For each unsynced atomic write of the open store, the changes that undo it.
    unsynced: Vec<Changes>,
    /// A store, and the rows of it that the engine cannot read.
    bad_block: Option<(usize, RangeInclusive<Bytes>)>,
}

thread_local! {
    static DISKS: RefCell<BTreeMap<Host, Disk>> = const { RefCell::new(BTreeMap::new()) };
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

fn with<T>(host: Host, access: impl FnOnce(&mut Disk) -> T) -> T {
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
    with(host, |disk| disk.bad_block = Some((disk.open, rows)));
}

/// Whether a row of the open store is in its unreadable block.
#[must_use]
pub fn is_unreadable(host: Host, row: &[u8]) -> bool {
    with(host, |disk| {
        let block = disk.bad_block.as_ref().filter(|(store, _)| *store == disk.open);
        block.is_some_and(|(_, rows)| (&rows.start()[..]..=&rows.end()[..]).contains(&row))
    })
}

/// Replaces the fault of a host's disk.
pub fn set_fault(host: Host, fault: Fault) {
    with(host, |disk| disk.fault = fault);
}

/// The fault of a host's disk.
#[must_use]
pub fn fault(host: Host) -> Fault {
    with(host, |disk| disk.fault)
}

pub(crate) fn latency(host: Host) -> Duration {
    let most = if fault(host) == Fault::Slow { 300_000 } else { 2_000 };
    Duration::from_micros(crate::random(|random| random.random_range(50..most)))
}

/// Opens the store with this number, or creates one. Returns its number.
#[must_use]
pub fn open(host: Host, store: Option<usize>) -> usize {
    with(host, |disk| {
        let store = store.unwrap_or_else(|| {
            disk.stores.push(Rows::new());
            disk.unsynced.clear();
            disk.stores.len() - 1
        });
        disk.open = store;
        store
    })
}

/// Accesses the rows of the store that was opened last, synced or not. `None` if the host never had one.
pub fn rows<T>(host: Host, access: impl FnOnce(&mut Rows) -> T) -> Option<T> {
    with(host, |disk| disk.stores.get_mut(disk.open).map(access))
}

/// Fails if the host cannot write now.
pub fn check_write(host: Host) -> io::Result<()> {
    match fault(host) {
        _ if host.is_dying() => Err(io::Error::other("the process was killed")),
        Fault::Full => Err(ErrorKind::StorageFull.into()),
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

/// Applies changes atomically. They are visible at once, and durable after the next [`sync`].
pub fn write(host: Host, changes: Changes) -> io::Result<()> {
    check_write(host)?;
    with(host, |disk| disk.unsynced.push(apply(&mut disk.stores[disk.open], changes)));
    Ok(())
}

/// Makes all writes so far durable.
pub fn sync(host: Host) -> io::Result<()> {
    check_sync(host)?;
    if fault(host) != Fault::IgnoredSyncs {
        with(host, |disk| disk.unsynced.clear());
    }
    Ok(())
}

/// Reports to the observer that a batch has become durable in the log of the open store.
pub fn report_durable(host: Host, changes: &Changes) {
    if let Some(observer) = OBSERVER.with_borrow(Clone::clone) {
        observer(StoreId { host, number: with(host, |disk| disk.open) }, changes);
    }
}

pub(crate) fn lose_unsynced(host: Host) {
    with(host, |disk| {
        let kept = crate::random(|random| random.random_range(0..=disk.unsynced.len()));
        for undo in std::mem::take(&mut disk.unsynced).into_iter().skip(kept).rev() {
            apply(&mut disk.stores[disk.open], undo);
        }
    });
}

/// Returns the changes that undo these.
fn apply(rows: &mut Rows, changes: Changes) -> Changes {
    let replace = |(row, value): (Bytes, Option<Bytes>)| match value {
        Some(value) => (row.clone(), rows.insert(row, value)),
        None => (row.clone(), rows.remove(&row)),
    };
    let mut undo: Changes = changes.into_iter().map(replace).collect();
    undo.reverse();
    undo
}
