//! An in-memory engine for tests, which models the worst behaviour that the engine contract allows.
//!
//! It tracks unsynced batches, so that a simulated power cut can drop any suffix of them. It can also block or fail
//! syncs, report a full disk, refuse to reopen and corrupt rows. The guarantees of the layers above can thus be tested
//! in microseconds. Its data lives as long as its last handle.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::{Batch, Error, Rows, Store};

/// Previous row values for undoing one unsynced unit: a joined batch, or one change of an unjoined batch.
type Undo = Vec<(Bytes, Option<Bytes>)>;

/// A handle to rows in memory; clones share them.
#[derive(Clone, Default)]
pub struct MemoryStore {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<Bytes, Bytes>,
    unsynced: Vec<Undo>,
    syncs: u64,
    hold_syncs: bool,
    fail_syncs: bool,
    full: bool,
    refuse_reopens: Option<Error>,
}

impl MemoryStore {
    #[must_use]
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Discards unsynced data, except the first `survivors` units (joined batches or single changes).
    #[cfg(test)]
    pub(crate) fn cut_power(&self, survivors: usize) {
        let mut state = self.inner.state.lock();
        while state.unsynced.len() > survivors {
            let undo_newest = state.unsynced.pop().unwrap_or_default();
            for (row, before) in undo_newest.into_iter().rev() {
                match before {
                    Some(value) => state.rows.insert(row, value),
                    None => state.rows.remove(&row),
                };
            }
        }
        state.unsynced.clear();
    }

    /// Blocks syncs while `hold` is set.
    #[cfg(test)]
    pub(crate) fn hold_syncs(&self, hold: bool) {
        self.inner.state.lock().hold_syncs = hold;
        self.inner.released.notify_all();
    }

    /// Makes syncs fail, without persisting anything, while `fail` is set.
    #[cfg(test)]
    pub(crate) fn fail_syncs(&self, fail: bool) {
        self.inner.state.lock().fail_syncs = fail;
    }

    /// Simulates a full disk while `full` is set.
    #[cfg(test)]
    pub(crate) fn fill(&self, full: bool) {
        self.inner.state.lock().full = full;
    }

    /// Makes reopens fail with `reason`, or succeed again with `None`.
    #[cfg(test)]
    pub(crate) fn refuse_reopens(&self, reason: Option<Error>) {
        self.inner.state.lock().refuse_reopens = reason;
    }

    /// Number of syncs that succeeded.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn syncs(&self) -> u64 {
        self.inner.state.lock().syncs
    }

    /// Number of rows.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn row_count(&self) -> usize {
        self.inner.state.lock().rows.len()
    }

    /// Deletes the rows that match `choose`, and returns their number.
    #[cfg(test)]
    pub(crate) fn lose(&self, choose: impl Fn(&[u8]) -> bool) -> usize {
        let mut state = self.inner.state.lock();
        let before = state.rows.len();
        state.rows.retain(|row, _| !choose(row));
        before - state.rows.len()
    }

    /// Flips bit number `bit`, modulo the length, in each nonempty value whose row matches `choose`. Returns the number
    /// of damaged rows.
    #[cfg(test)]
    pub(crate) fn damage(&self, bit: usize, choose: impl Fn(&[u8]) -> bool) -> usize {
        let mut state = self.inner.state.lock();
        let mut damaged = 0;
        for (row, value) in &mut state.rows {
            if !value.is_empty() && choose(row) {
                let mut bytes = value.to_vec();
                let at = (bit / 8) % bytes.len();
                bytes[at] ^= 1 << (bit % 8);
                *value = bytes.into();
                damaged += 1;
            }
        }
        damaged
    }
}

impl Store for MemoryStore {
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.inner.state.lock().rows.get(row).cloned())
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if state.full {
            return Err(Error::Full);
        }
        // A power cut undoes whole elements of `unsynced`. An atomic batch is one element; in any other batch, each
        // change is its own.
        let is_atomic = batch.is_joined();
        let mut undo = Undo::new();
        for (row, value) in batch.into_changes() {
            if !is_atomic && !undo.is_empty() {
                let previous_change = std::mem::take(&mut undo);
                state.unsynced.push(previous_change);
            }
            let before = match value {
                Some(value) => state.rows.insert(row.clone(), value),
                None => state.rows.remove(&row),
            };
            undo.push((row, before));
        }
        state.unsynced.push(undo);
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        // Only what was applied before the call is covered, as with a real device.
        let covered = state.unsynced.len();
        self.inner.released.wait_while(&mut state, |state| state.hold_syncs);
        if state.fail_syncs {
            return Err(Error::Failed { reason: "input/output error (injected)".into() });
        }
        // A power cut or another sync may have shortened the list during the wait.
        let covered = covered.min(state.unsynced.len());
        state.unsynced.drain(..covered);
        state.syncs += 1;
        Ok(())
    }

    fn scan<'a>(&'a self, start: &[u8], end: &[u8]) -> Rows<'a> {
        let end = end.to_vec();
        let mut from = Bound::Included(Bytes::copy_from_slice(start));
        Box::new(std::iter::from_fn(move || {
            let state = self.inner.state.lock();
            let (row, value) = state.rows.range((from.clone(), Bound::Unbounded)).next()?;
            if row[..] >= end[..] {
                return None;
            }
            from = Bound::Excluded(row.clone());
            Some(Ok((row.clone(), value.clone())))
        }))
    }

    fn size_on_disk(&self) -> u64 {
        let state = self.inner.state.lock();
        state.rows.iter().map(|(row, value)| (row.len() + value.len()) as u64).sum()
    }

    fn reopen(&self) -> Result<(), Error> {
        self.inner.state.lock().refuse_reopens.clone().map_or(Ok(()), Err)
    }

    fn close(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(store: &MemoryStore, row: &'static str, value: &'static str) {
        let mut batch = Batch::default();
        batch.put(Bytes::from_static(row.as_bytes()), Bytes::from_static(value.as_bytes()));
        store.apply(batch).expect("not full");
    }

    #[test]
    fn a_power_cut_keeps_what_was_synced_and_a_prefix_of_the_rest() {
        for survivors in 0..=3 {
            let store = MemoryStore::new();
            put(&store, "a", "synced");
            store.sync().expect("sync");
            for value in ["one", "two", "three"] {
                put(&store, "a", value);
            }
            store.cut_power(survivors);
            let expected = ["synced", "one", "two", "three"][survivors];
            assert_eq!(store.get(b"a"), Ok(Some(Bytes::from_static(expected.as_bytes()))));
        }
    }

    #[test]
    fn scans_are_ordered_and_bounded() {
        let store = MemoryStore::new();
        for row in ["c", "a", "b", "d"] {
            put(&store, row, "v");
        }
        let rows: Vec<Bytes> = store.scan(b"b", b"d").map(|row| row.expect("memory").0).collect();
        assert_eq!(rows, ["b", "c"]);
    }
}
