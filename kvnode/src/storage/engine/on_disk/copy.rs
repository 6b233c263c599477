//! Rewrites an engine into a fresh copy while it is in use, and switches to the copy.
//!
//! Rows are copied in order, and every write goes to both engines; one lock keeps the two apart. The finished copy is
//! closed, opened again and checked. It becomes the store when its marker is durable (see `engine_copies`), and the old
//! files are deleted once the last scan of them has ended. Until the marker, any failure only discards the copy.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::{DATA_ENTRY, Database, DiskEngine, catch_engine_panic, from_io};
use crate::storage::disk::store_files::StoreFile;
use crate::storage::engine::{Batch, Error, LoggedChange, Store, engine_copies};
use crate::storage::format::keyspace;

/// Bytes copied in one step, for which writes wait.
const STEP_BYTES: usize = 256 << 10;
/// Bytes of writes that are kept for a copy while it opens. They are in memory, so more of them fail the copy.
const MAX_BACKLOG_BYTES: usize = 64 << 20;
/// No row begins with this byte.
const AFTER_ALL_ROWS: &[u8] = &[u8::MAX];
/// The result of a step that only prepares, switches or waits.
const CONTINUE_NOTHING_COPIED: RewriteStep = RewriteStep::More(0);
/// Under load, a closed engine's threads may need several waits to release its files.
const MAX_UNLOCK_WAITS: usize = 100;

/// The result of one step of an engine rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum RewriteStep {
    /// This many bytes were copied, and more steps follow.
    More(u64),
    /// The store switched to the copy, or discarded it because it was no smaller.
    Done,
}

/// Looks up a change that is in the log and perhaps not in the engine.
type LatestChange<'a> = &'a dyn Fn(&[u8]) -> LoggedChange;

/// An engine that can rewrite itself.
pub(in crate::storage) trait Rewrite: Send + Sync {
    /// Does the next step, or the first. An error ends the rewrite. Rows are copied with their latest changes, so that
    /// deletes free space even if the old engine has no room for them. The log must be synced before the next step.
    fn rewrite_step(&self, latest: LatestChange<'_>) -> Result<RewriteStep, Error>;
    /// Ends a rewrite early.
    fn abandon_rewrite(&self);
}

pub(super) enum RewriteStage<D> {
    /// `last` is the last row that was copied, and empty at first.
    Copying { copy: D, last: Bytes },
    /// The copy is being closed and opened again, and misses these writes.
    Reopening { backlog: Vec<Batch>, bytes: usize },
    /// The old engine, and the count of its scans.
    Retiring { old: D, scans: Arc<()> },
    /// The copy was discarded, and the next step reports why.
    Failed(Error),
}

/// Applies a batch to the copy, if there is one. The next step syncs it. An error fails only the rewrite, not the
/// write, so it is kept in `stage` for that step.
pub(super) fn mirror_batch<D: Database>(stage: &mut Option<RewriteStage<D>>, batch: &Batch) {
    let mirrored = match stage {
        Some(RewriteStage::Copying { copy, .. }) => catch_engine_panic(|| copy.apply(batch.clone())),
        Some(RewriteStage::Reopening { bytes, .. }) if *bytes > MAX_BACKLOG_BYTES => {
            Err(Error::Failed { reason: "too many writes arrived while the copy opened; retry under less load".into() })
        }
        Some(RewriteStage::Reopening { backlog, bytes }) => {
            *bytes += batch.bytes();
            backlog.push(batch.clone());
            Ok(())
        }
        _ => Ok(()),
    };
    if let Err(error) = mirrored {
        discard(stage.replace(RewriteStage::Failed(error)));
    }
}

/// Drops a stage, catching any panic while its engine closes.
fn discard<D>(stage: Option<RewriteStage<D>>) {
    let _closed = catch_engine_panic(|| {
        drop(stage);
        Ok(())
    });
}

impl<D: Database> DiskEngine<D> {
    fn next_copy(&self) -> (u64, PathBuf) {
        let number = self.copy_number.load(Ordering::Relaxed) + 1;
        (number, engine_copies::path(&self.dir, number))
    }

    /// Closes the spare engine of a running rewrite, and deletes its files. If `error` is given, the next rewrite step
    /// returns it. The caller must hold the `files` lock.
    pub(super) fn end_rewrite(&self, error: Option<Error>) {
        let mut stage = self.rewrite.lock();
        let Some(ended) = stage.take() else { return };
        *stage = error.map(RewriteStage::Failed);
        drop(stage);
        discard(Some(ended));
        // The next start deletes the files that remain.
        let _removed = self.remove_unused();
    }

    fn remove_unused(&self) -> Result<(), Error> {
        if self.is_active_copy_unknown.load(Ordering::Relaxed) {
            return Ok(());
        }
        engine_copies::remove_unused(&self.dir, self.copy_number.load(Ordering::Relaxed))
            .map_err(|error| from_io(&error))
    }

    /// Runs one step. It opens and closes engines without the lock, because that can take seconds and would block
    /// writes.
    fn advance(&self, latest: LatestChange<'_>) -> Result<RewriteStep, Error> {
        let mut stage = self.rewrite.lock();
        match stage.take() {
            // No rewrite is running, so this step starts one.
            None => {
                drop(stage);
                let (number, path) = self.next_copy();
                engine_copies::create(&self.dir, number).map_err(|error| from_io(&error))?;
                let copy = D::open(&path, D::cache_while_copying(self.cache_bytes))?;
                *self.rewrite.lock() = Some(RewriteStage::Copying { copy, last: Bytes::new() });
            }
            Some(RewriteStage::Copying { copy, mut last }) => {
                let batch = self.rows_after(&mut last, latest)?;
                let is_all_copied = batch.is_empty();
                if is_all_copied {
                    *stage = Some(RewriteStage::Reopening { backlog: Vec::new(), bytes: 0 });
                    drop(stage);
                    return self.switch(self.reopen_copy(copy)?, &last);
                }

                let bytes = batch.bytes() as u64;
                copy.apply(batch).and_then(|()| copy.sync())?;
                *stage = Some(RewriteStage::Copying { copy, last });
                return Ok(RewriteStep::More(bytes));
            }
            // Every open scan of the old engine holds a clone of `scans`, and the engine must outlive them all.
            Some(RewriteStage::Retiring { old, scans }) if Arc::strong_count(&scans) > 1 => {
                *stage = Some(RewriteStage::Retiring { old, scans });
            }
            Some(RewriteStage::Retiring { old, .. }) => {
                drop(stage);
                drop(old);
                return Ok(RewriteStep::Done);
            }
            Some(RewriteStage::Failed(error)) => return Err(error),
            Some(RewriteStage::Reopening { .. }) => return Err(Error::Busy),
        }

        Ok(CONTINUE_NOTHING_COPIED)
    }

    /// Reads about `STEP_BYTES` of rows after `last_copied_row`, and advances it. Newer changes from the write-ahead
    /// log are applied to the rows, so that deletes free space even if the old engine has no room for them.
    fn rows_after(&self, last_copied_row: &mut Bytes, latest_in_log: LatestChange<'_>) -> Result<Batch, Error> {
        let mut batch = Batch::default();
        let mut read_bytes = 0;
        let start = keyspace::successor(last_copied_row);
        let mut rows = self.scan(&start, AFTER_ALL_ROWS).peekable();
        while let Some((row, value)) = rows.next().transpose()? {
            read_bytes += row.len() + value.len();
            if read_bytes >= STEP_BYTES || rows.peek().is_none() {
                // `switch` compares the last row in both engines, so it is copied unchanged.
                *last_copied_row = row.clone();
                batch.put(row, value);
                break;
            }

            // The tally row names the engine's last batch, where a replay of the log begins, so it keeps its old value.
            let change = if row == keyspace::tally_row() { LoggedChange::Unchanged } else { latest_in_log(&row) };
            match change {
                LoggedChange::Unchanged => batch.put(row, value),
                LoggedChange::Replaced(newer) => batch.put(row, newer),
                LoggedChange::Removed => {}
            }
        }
        Ok(batch)
    }

    /// Gives the copy its full cache, and proves that it opens.
    fn reopen_copy(&self, copy: D) -> Result<D, Error> {
        let (_, path) = self.next_copy();
        copy.sync().and_then(|()| copy.close())?;
        for _ in 0..MAX_UNLOCK_WAITS {
            if D::wait_until_unused(&path).is_ok() {
                return D::open(&path, self.cache_bytes);
            }
        }
        Err(Error::Busy)
    }

    /// Writes the marker that makes the next start choose this copy. After an error the marker may exist anyway, so it
    /// is removed. If that fails too, the store fails.
    fn mark_copy_complete(&self, number: u64) -> Result<(), Error> {
        let Err(io_error) = engine_copies::mark_complete(&self.dir, number) else { return Ok(()) };
        let error = from_io(&io_error);
        if engine_copies::unmark(&self.dir, number).is_err() {
            // The next start may choose either engine, so neither may change any more.
            self.is_active_copy_unknown.store(true, Ordering::Relaxed);
            let reason = format!("cannot switch to the rewritten store: {error}").into();
            *self.database.write() = Err(Error::Failed { reason });
        }
        Err(error)
    }

    /// Applies the writes that arrived while the copy reopened, spot-checks it and makes it the store. Returns `Done`
    /// without switching if the copy saves no space. After a switch, further steps must retire the old engine.
    fn switch(&self, copy: D, last_copied_row: &[u8]) -> Result<RewriteStep, Error> {
        let (number, path) = self.next_copy();
        // Writes need this lock, so neither engine changes between the comparison and the switch.
        let mut stage = self.rewrite.lock();
        match stage.take() {
            Some(RewriteStage::Reopening { backlog, .. }) => {
                backlog.into_iter().try_for_each(|batch| copy.apply(batch))?;
            }
            Some(RewriteStage::Failed(error)) => return Err(error),
            _ => return Err(Error::Busy),
        }
        copy.sync()?;

        // The spot check compares two rows. `last_copied_row` is empty if there was nothing to copy.
        for row in [&keyspace::tally_row()[..], last_copied_row].into_iter().filter(|row| !row.is_empty()) {
            if copy.get(row)? != self.get(row)? {
                return Err(Error::Failed { reason: "the copy differs from the store".into() });
            }
        }

        let copy_bytes = copy.size_on_disk().map_err(|error| from_io(&error))?;
        if copy_bytes >= self.size_on_disk() {
            return Ok(RewriteStep::Done);
        }

        self.mark_copy_complete(number)?;
        self.guard.files.watch(StoreFile::Engine, path.join(DATA_ENTRY));
        let mut database = self.database.write();
        self.copy_number.store(number, Ordering::Relaxed);
        // The old engine keeps the count of its open scans, and a later step drops it once they have ended.
        let scans = std::mem::take(&mut *self.scans.lock());
        let old = std::mem::replace(&mut *database, Ok(copy))?;
        *stage = Some(RewriteStage::Retiring { old, scans });
        Ok(CONTINUE_NOTHING_COPIED)
    }
}

impl<D: Database> Rewrite for DiskEngine<D> {
    fn rewrite_step(&self, latest: LatestChange<'_>) -> Result<RewriteStep, Error> {
        let _files = self.files.lock();
        // Fails if the engine is down or closed.
        self.with(|_| Ok(()))?;
        let outcome = catch_engine_panic(|| self.advance(latest));
        if matches!(outcome, Ok(RewriteStep::More(_))) {
            return outcome;
        }

        // The rewrite has finished or failed. This call returns the outcome, so no error is left for a later step.
        self.end_rewrite(None);
        let cleanup_result = self.remove_unused();
        let last_step = outcome?;
        cleanup_result?;
        Ok(last_step)
    }

    fn abandon_rewrite(&self) {
        let _files = self.files.lock();
        self.end_rewrite(None);
    }
}
