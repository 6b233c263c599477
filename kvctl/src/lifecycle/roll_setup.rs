//! The start of a roll under any provider: admits it, and settles what it changes.
//!
//! A provider builds its driver from the [`RollSetup`], and hands the driver back to run the roll.

use super::unfinished::{Unfinished, admit_roll};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::lease_guard::LeaseGuard;
use crate::roll::artifacts;
use crate::roll::change::RollChange;
use crate::roll::driver::RollDriver;
use crate::roll::journal::RollJournal;
use crate::roll::runner::journal_file::UnfinishedRoll;
use crate::roll::runner::{Roll, RollOptions, effective_change};
use crate::session::Session;
use crate::state::ClusterDir;

/// A roll that may run.
pub(crate) struct RollSetup<'a> {
    dir: ClusterDir,
    options: &'a RollOptions,
    unfinished_roll: Option<UnfinishedRoll>,
    /// The journal of the unfinished roll, if there is one.
    pub(crate) journal: Option<RollJournal>,
    /// The requested change, or that of the roll that is resumed.
    pub(crate) change: RollChange,
}

impl<'a> RollSetup<'a> {
    /// Admits a roll. `store_files` copies the files of a new change into the cluster's directory.
    ///
    /// # Errors
    /// Unfinished work forbids the roll, or a file of the change cannot be read. Nothing was changed.
    pub(crate) fn admit(
        dir: &ClusterDir,
        options: &'a RollOptions,
        store_files: fn(&ClusterDir, &RollChange) -> Result<RollChange, artifacts::Error>,
    ) -> Result<Self, CommandError> {
        let unfinished = Unfinished::load(dir);
        let journal = admit_roll(dir, options, &unfinished)?;
        let change = effective_change(dir, options, journal.as_ref(), store_files)?;
        Ok(Self { dir: dir.clone(), options, unfinished_roll: unfinished.roll_report(), journal, change })
    }

    pub(crate) fn lease_guard(&self) -> LeaseGuard {
        LeaseGuard::new(self.options.purpose.is_part_of_up())
    }

    pub(crate) async fn run(self, session: &Session, driver: &impl RollDriver) -> Result<Exit, CommandError> {
        let Self { dir, options, unfinished_roll, journal, change } = self;
        Roll { session, options, dir: &dir, driver, unfinished_roll }.run(journal, change).await
    }
}
