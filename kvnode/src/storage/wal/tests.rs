//! The log over the memory engine, with real log files: crashes, damage, a full disk, failed syncs and bounds.

use std::collections::BTreeMap;

use super::*;
use crate::storage::DiskFloor;
use crate::storage::disk::reserve::DiskReserve;
use crate::storage::engine::memory::MemoryStore;
use crate::storage::integrity::tally::Tally;

const PAGE: usize = entry::PAGE_BYTES;
const SMALL: WalLimits = WalLimits { half_bytes: 4 * PAGE as u64, table_bytes: 1 << 20 };
/// Every disk is below this floor, and below half of it.
const UNREACHABLE_FLOOR: DiskFloor = DiskFloor { percent: u8::MAX, most_bytes: u64::MAX };

impl Wal {
    pub(in crate::storage) fn engine(&self) -> &dyn Store {
        &*self.engine
    }

    /// Gives the values of the active table to the engine, as a flush does before it writes the mark.
    pub(in crate::storage) fn flush_rows_only(&self) {
        let table = Arc::clone(&self.tables.read().active);
        let mut batch = Batch::default();
        for step in MergedRows::new(std::iter::once(table), Box::new(std::iter::empty()), b"", b"\xff") {
            let (row, value) = step.expect("memory");
            if row != crate::storage::format::keyspace::tally_row() {
                batch.put(row, value);
            }
        }
        self.engine.apply(batch).and_then(|()| self.engine.sync()).expect("written");
    }
}

struct WalHarness {
    engine: MemoryStore,
    directory: tempfile::TempDir,
    limits: WalLimits,
    wal: Arc<Wal>,
    model: BTreeMap<Bytes, Bytes>,
}

fn open(engine: &MemoryStore, directory: &Path, limits: WalLimits) -> Result<Arc<Wal>, Error> {
    Wal::open(Arc::new(engine.clone()), directory, limits, DiskGuard::new(None, DiskFloor::NONE).into()).map(Arc::new)
}

impl WalHarness {
    fn new(limits: WalLimits) -> Self {
        let (engine, directory) = (MemoryStore::new(), tempfile::tempdir().expect("a directory"));
        let wal = open(&engine, directory.path(), limits).expect("opens");
        Self { engine, directory, limits, wal, model: BTreeMap::new() }
    }

    /// A log with a reserve of 8 MiB.
    fn with_reserve(limits: WalLimits, floor: DiskFloor) -> Self {
        let rig = Self::new(limits);
        let directory = rig.directory.path();
        let mut guard = DiskGuard::new(Some(directory.to_owned()), floor);
        guard.reserve = Arc::new(DiskReserve::open(directory, true, 40 << 20));
        guard.reserve.refill(0);
        let wal = Wal::open(Arc::new(rig.engine.clone()), directory, limits, guard.into()).expect("opens");
        Self { wal: Arc::new(wal), ..rig }
    }

    /// Commits a value of this length; 0 removes the row.
    fn commit(&mut self, row: u8, length: usize) -> Result<(), Error> {
        let (row, value) = self.append(row, length)?;
        self.wal.sync()?;
        drop(if length == 0 { self.model.remove(&row) } else { self.model.insert(row, value) });
        Ok(())
    }

    /// Like `commit`, but without the sync.
    fn append(&self, row: u8, length: usize) -> Result<(Bytes, Bytes), Error> {
        let tally = Tally::load(&self.wal, None)?;
        let (row, value) = (Bytes::from(vec![b'x', row]), Bytes::from(vec![tally.batch.to_le_bytes()[0]; length]));
        let mut batch = Batch::default();
        if length == 0 {
            batch.remove(row.clone());
        } else {
            batch.put(row.clone(), value.clone());
        }
        tally.seal(&mut batch, &[]);
        self.wal.apply(batch).map(|()| (row, value))
    }

    fn freeze(&self) {
        self.wal.switch_halves(&mut self.wal.files.lock()).expect("frozen");
    }

    fn restart(&mut self) -> Result<(), Error> {
        self.engine.cut_power(0);
        open(&self.engine, self.directory.path(), self.limits).map(|wal| self.wal = wal)
    }

    fn check(&self) {
        assert!(self.wal.scan(b"x", b"y").map(Result::unwrap).eq(self.model.clone()));
        for row in 0..16 {
            assert_eq!(self.wal.get(&[b'x', row]), Ok(self.model.get(&[b'x', row][..]).cloned()));
        }
    }

    fn flip(&self, file: &str, offset: usize) {
        let path = self.directory.path().join(file);
        let mut bytes = std::fs::read(&path).expect("a log");
        bytes[offset] ^= 4;
        std::fs::write(path, bytes).expect("written");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(24))]
    #[test]
    fn crashes_at_any_step_of_a_flush_lose_nothing(steps in proptest::collection::vec((0..8u8, 0..16u8, 0..6usize), 1..60)) {
        let mut rig = WalHarness::new(SMALL);
        for (step, row, size) in steps {
            match step {
                0 => rig.restart().expect("opens"),
                1 => (0..=size).for_each(|_| rig.wal.flush_step().expect("flushed")),
                2 => {
                    // The power fails during the engine's sync, and some of the unsynced rows survive.
                    rig.engine.fail_syncs(true);
                    drop(rig.wal.flush_frozen());
                    rig.engine.fail_syncs(false);
                    rig.engine.cut_power(size);
                    rig.restart().expect("opens");
                }
                _ => rig.commit(row, [0, 0, 10, 10, 5000, 20_000][size]).expect("committed"),
            }
            rig.check();
        }
    }
}

#[test]
fn a_flipped_bit_is_a_torn_write_only_in_the_last_entry() {
    // Entries 1 to 4 are in the first half, and 5 and 6 in the second.
    for (entry, offset) in (0..6).flat_map(|entry| [3, 22, 40].map(|offset| (entry, offset))) {
        let mut rig = WalHarness::new(SMALL);
        (0..6).for_each(|row| rig.commit(row, 10).expect("committed"));
        rig.flip(["0.log", "1.log"][entry / 4], entry % 4 * PAGE + offset);
        if entry < 5 {
            assert!(matches!(rig.restart(), Err(Error::Damaged { .. })), "entry {entry}");
            continue;
        }
        rig.restart().expect("opens");
        assert!(matches!(Tally::load(&rig.wal, Some(6)), Err(Error::Damaged { .. })), "it was acknowledged");
        rig.model.pop_last();
        rig.commit(9, 20).and_then(|()| rig.restart()).expect("its place is reused");
        rig.check();
    }
}

#[test]
fn engine_without_its_mark_is_corrupt() {
    let mut rig = WalHarness::new(SMALL);
    (0..10).for_each(|row| rig.commit(row, 10).expect("committed"));
    assert!(rig.engine.lose(|_| true) > 0);
    assert!(matches!(rig.restart(), Err(Error::Damaged { .. })));
}

#[test]
fn a_scan_misses_no_row_that_moves_to_the_engine() {
    let mut rig = WalHarness::new(SMALL);
    (0..14).for_each(|row| rig.commit(row, 10).expect("committed"));
    rig.commit(1, 0).expect("removed");
    let mut scan = rig.wal.scan(b"x", b"y").map(Result::unwrap);
    let first = scan.next();
    rig.wal.empty().expect("flushed");
    assert!(first.into_iter().chain(scan).eq(rig.model.clone()));
    assert_eq!(rig.directory.path().read_dir().expect("there").count(), 0);
}

#[test]
fn a_full_engine_holds_writers_back_and_loses_no_row() {
    let mut rig = WalHarness::new(SMALL);
    rig.engine.fill(true);
    (0..8).for_each(|row| rig.commit(row, 10).expect("the log has room"));
    assert_eq!(rig.commit(8, 10), Err(Error::Full));
    assert_eq!(rig.wal.empty(), Err(Error::Full));
    rig.check();
    rig.restart().expect("opens");
    assert_eq!(rig.commit(8, 10), Err(Error::Full));
    rig.engine.fill(false);
    rig.wal.signal.lock().stalled_at = None;
    rig.commit(8, 10).and_then(|()| rig.restart()).expect("there is room again");
    rig.check();
}

#[test]
fn reserve_lets_deletes_pass_a_stalled_flush_on_either_side_of_the_floor() {
    for floor in [UNREACHABLE_FLOOR, DiskFloor::NONE] {
        let mut rig = WalHarness::with_reserve(SMALL, floor);
        (0..100).for_each(|row| rig.commit(row, 10).expect("committed"));
        rig.engine.fill(true);

        (0..50).for_each(|row| assert_eq!(rig.commit(row, 0), Ok(()), "row {row} with {floor:?}"));
        assert!(rig.wal.signal.lock().stalled_at.is_some());
        rig.restart().expect("opens");
        rig.check();
    }
}

#[test]
fn a_failed_sync_of_log_or_engine_is_final() {
    for is_log in [true, false] {
        let mut rig = WalHarness::new(SMALL);
        (0..8).for_each(|row| rig.commit(row, 10).expect("committed"));
        let fail = |rig: &WalHarness, on| {
            if is_log { rig.wal.files.lock().fail_syncs = on } else { rig.engine.fail_syncs(on) }
        };
        fail(&rig, true);
        assert!(matches!(rig.commit(15, 0), Err(Error::Failed { .. })));
        fail(&rig, false);
        let syncs = rig.engine.syncs();
        assert!(rig.wal.sync().is_err() && rig.wal.empty().is_err() && rig.wal.get(b"x").is_err());
        assert_eq!(rig.engine.syncs(), syncs);
        rig.restart().expect("opens");
        rig.check();
    }
}

#[test]
fn tables_are_bounded_and_rewrites_reach_the_engine_once() {
    let mut rig = WalHarness::new(WalLimits { half_bytes: MAX_HALF_BYTES, table_bytes: 20_000 });
    (0..50).for_each(|_| rig.commit(0, 1000).expect("committed"));
    assert_eq!((rig.engine.row_count(), rig.engine.syncs()), (0, 0));
    assert!(rig.wal.size_on_disk() <= 2 * 51 * PAGE as u64, "the log grows in steps");
    for row in 0..100 {
        rig.commit(row, 1000).expect("committed");
        assert!(rig.wal.tables.read().active.bytes() <= 20_000 + 512);
    }
    assert!(rig.engine.row_count() > 60);
    rig.check();
}

#[test]
fn tables_and_filter_fit_in_cache_budget() {
    for cache in [2, 16, 64, 256, 4096].map(|mib: u64| mib << 20) {
        let limits = WalLimits::new(cache, u64::MAX);
        assert!(3 * limits.engine_cache(cache) + 2 * limits.table_bytes + limits.filter_bytes() <= 3 * cache);
    }
    assert_eq!([64 << 20, 1 << 40].map(|disk| WalLimits::new(0, disk).half_bytes), [512 << 10, MAX_HALF_BYTES]);
}

#[test]
fn flush_pauses_only_while_ahead_of_writers() {
    for half_bytes in [16 << 20, 1 << 30] {
        let mut rig = WalHarness::new(WalLimits { half_bytes, table_bytes: 16 << 20 });
        (0..6).for_each(|row| rig.commit(row, 1 << 20).expect("committed"));
        rig.freeze();
        // Rewrites fill only the log, and new rows the table too.
        for row in 6..14 {
            assert!(rig.wal.take_pause());
            rig.commit(if half_bytes == 16 << 20 { 6 } else { row }, 1 << 20).expect("committed");
        }
        assert!(!rig.wal.take_pause(), "the writers have caught up");
        rig.wal.flush_step().expect("a step");
        assert!(rig.wal.take_pause());
        rig.check();
        rig.wal.close();
        assert!(!rig.wal.take_pause(), "a rest must not delay a shutdown");
    }
}

#[test]
fn large_batches_share_a_lagging_flush_instead_of_stalling_at_the_switch() {
    let mut rig = WalHarness::new(WalLimits { half_bytes: 1 << 30, table_bytes: 4 << 20 });
    for row in 0..60 {
        let before = rig.engine.row_count();
        rig.wal.make_room(100).expect("room");
        assert_eq!(rig.engine.row_count(), before, "a small batch does not wait");
        rig.wal.make_room(256 << 10).expect("room");
        // A half has 15 rows.
        assert!(rig.engine.row_count() - before <= 5, "{before} before row {row}");
        rig.commit(row, 256 << 10).expect("committed");
    }
    assert!(rig.engine.row_count() > 30);
    rig.restart().expect("opens");
    rig.check();
}

#[test]
fn batches_on_a_full_disk_share_the_flush_and_keep_no_loan() {
    const HALF_BYTES: u64 = 1 << 20;
    // The disk fills when the active half is empty, partly used or full. Each half has 85 rows of one step.
    for (rows_before, length) in [85, 120, 170].into_iter().flat_map(|rows| [0, 9000, 50_000].map(|it| (rows, it))) {
        let limits = WalLimits { half_bytes: HALF_BYTES, table_bytes: 4 << 20 };
        let mut rig = WalHarness::with_reserve(limits, UNREACHABLE_FLOOR);
        (0..rows_before).for_each(|row| rig.commit(row, 9000).expect("committed"));
        *rig.wal.guard.reserve.fake_free_bytes.lock() = Some(1 << 20);

        let case = format!("{rows_before} rows, then {length} bytes each");
        for row in (171..=255).cycle().take(300) {
            let syncs_before = rig.engine.syncs();
            rig.wal.make_room(length).and_then(|()| rig.commit(row, length)).expect("committed");
            let syncs = rig.engine.syncs() - syncs_before;
            assert!(syncs <= 15, "{case}: a batch waited for {syncs} syncs");
            assert!(rig.wal.flush.lock().loan.is_none(), "{case}: a batch kept its loan");
            assert!(rig.wal.position.load(Ordering::Relaxed) < 3 * HALF_BYTES / 2, "{case}: the flush fell behind");
        }
        rig.restart().expect("opens");
        rig.check();
    }
}

#[test]
fn idle_flush_completes_with_regular_pauses() {
    let mut rig = WalHarness::new(WalLimits::new(1 << 30, u64::MAX));
    (0..200).for_each(|row| rig.commit(row, 4000).expect("committed"));
    rig.freeze();
    let (mut rests, mut steps_in_a_row) = (0, 0);
    while rig.wal.tables.read().frozen.is_some() {
        if rig.wal.take_pause() {
            (rests, steps_in_a_row) = (rests + 1, 0);
        } else {
            rig.wal.flush_step().expect("a step");
            steps_in_a_row += 1;
        }
        assert!(rests <= 3072 && steps_in_a_row <= 4, "{rests} rests, then {steps_in_a_row} steps");
    }
    assert_eq!((rig.engine.row_count(), rig.engine.syncs()), (201, 2));
}

#[test]
fn a_flush_skips_a_rewritten_row_only_if_the_rewrite_is_synced() {
    let mut rig = WalHarness::new(SMALL);
    (0..3).for_each(|row| rig.commit(row, 10).expect("committed"));
    rig.freeze();
    rig.commit(0, 20).expect("committed");
    rig.append(1, 20).expect("visible");
    rig.wal.flush_frozen().expect("flushed");
    assert_eq!([0, 1, 2].map(|row| rig.engine.get(&[b'x', row]).expect("memory").is_some()), [false, true, true]);
    // The power fails and tears the unsynced entry.
    rig.flip("1.log", PAGE + 40);
    rig.restart().expect("opens");
    rig.check();
    rig.wal.empty().expect("flushed");
    assert!(rig.engine.scan(b"x", b"y").map(Result::unwrap).eq(rig.model.clone()));
}
