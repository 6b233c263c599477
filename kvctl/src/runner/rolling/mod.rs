//! A rolling restart for any provider: starts, resumes or abandons a roll.
//!
//! `rolling::machine` decides and a provider's driver acts. `drive` is the loop between them, `journal_file` stores the
//! journal, `releases` refuses a roll that skips a release, and `progress` and `output` show progress and result.

pub(crate) mod drive;
pub(crate) mod journal_file;
pub(crate) mod output;
mod progress;
mod releases;

use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::artifacts;
use crate::rolling::change::RollChange;
use crate::rolling::driver::RollDriver;
use crate::rolling::journal::{JournalOptions, RollJournal};
use crate::rolling::limits::RollLimits;
use crate::rolling::machine::RollMachine;
use crate::rolling::observation::ClusterObservation;
use crate::rolling::order::{self, MaxUnavailable};
use crate::session::Session;
use crate::state::{self, ClusterDir};

/// Options of a rolling restart.
#[derive(Debug)]
pub(crate) struct RollOptions {
    /// With `zones`, the nodes to restart. Both empty means all nodes.
    pub(crate) nodes: Vec<NodeName>,
    pub(crate) zones: Vec<ZoneName>,
    pub(crate) max_unavailable: MaxUnavailable,
    pub(crate) dry_run: bool,
    /// Continue the roll in the journal.
    pub(crate) resume: bool,
    /// Undrain the nodes of the roll in the journal, and delete the journal.
    pub(crate) abandon: bool,
    /// Timeout of each step of a node's return to service.
    pub(crate) timeout: Duration,
    /// How long a node must serve before the next one restarts.
    pub(crate) soak: Duration,
    pub(crate) accept_outage: bool,
    /// The new binary, configuration or certificates.
    pub(crate) change: RollChange,
}

/// Returns the change to roll out: the journal's when resuming, else the requested one with its files copied by
/// `store_files`.
pub(crate) fn effective_change(
    dir: &ClusterDir,
    requested: &RollOptions,
    unfinished: Option<&RollJournal>,
    store_files: fn(&ClusterDir, &RollChange) -> Result<RollChange, artifacts::Error>,
) -> Result<RollChange, CommandError> {
    if let Some(journal) = unfinished
        && (requested.resume || requested.abandon)
    {
        return Ok(journal.change.clone());
    }
    if requested.dry_run {
        return Ok(requested.change.clone());
    }
    store_files(dir, &requested.change)
        .map_err(|error| CommandError::usage(error.to_string()).because_of_source(&error).hint("nothing was changed"))
}

/// One roll of a cluster of any provider.
pub(crate) struct Roll<'a, D> {
    pub(crate) session: &'a Session,
    pub(crate) options: &'a RollOptions,
    /// The cluster's directory, which holds the journal.
    pub(crate) dir: &'a ClusterDir,
    pub(crate) driver: &'a D,
}

impl<D: RollDriver> Roll<'_, D> {
    /// Starts, resumes or abandons a roll.
    ///
    /// # Errors
    /// The options conflict with the presence or absence of an unfinished roll, or the journal cannot be written.
    pub(crate) async fn run(&self, unfinished: Option<RollJournal>, change: RollChange) -> Result<Exit, CommandError> {
        let rejoin_timeout = self.options.timeout;
        let limits = RollLimits { back: rejoin_timeout, soak: self.options.soak, ..RollLimits::default() };
        let observation = self.driver.observe().await;

        let machine = match unfinished {
            Some(journal) if self.options.abandon => RollMachine::abandoning(journal, limits),
            Some(journal) if self.options.resume => {
                releases::refuse_skipped_release(&observation, &journal).await?;
                RollMachine::new(journal, limits)
            }
            None if self.options.resume || self.options.abandon => {
                return Err(CommandError::usage("there is no unfinished rolling restart")
                    .hint("to start one: kvctl rolling-restart"));
            }
            Some(journal) if !self.options.dry_run => return Err(existing_roll_error(self.dir, &journal)),
            // A dry run changes nothing, so it may preview a new roll even while another one is unfinished.
            Some(_) | None => {
                let journal = self.new_journal(&observation, change)?;
                releases::refuse_skipped_release(&observation, &journal).await?;
                if self.options.dry_run {
                    return output::print_preview(self.session, &observation, &journal, &limits);
                }
                self.confirm()?;
                RollMachine::new(journal, limits)
            }
        };

        drive::RollRunner::new(self.session, self.dir, self.driver, machine, &observation).run().await
    }

    fn new_journal(&self, observation: &ClusterObservation, change: RollChange) -> Result<RollJournal, CommandError> {
        let requested = self.options;
        let nodes = self.selected_nodes(observation)?;
        let has_change = change != RollChange::default();
        let has_named_nodes = !requested.nodes.is_empty();
        let options = JournalOptions {
            budget: requested.max_unavailable,
            accept_outage: requested.accept_outage,
            // A stopped node is started only if the change may fix it, or the operator selected nodes by name.
            start_stopped: has_change || has_named_nodes,
        };
        Ok(RollJournal::new(journal_file::new_id()?, journal_file::now_rfc3339(), change, options, nodes))
    }

    /// Returns the nodes that the options select by name or zone, in restart order. No selection means all nodes.
    fn selected_nodes(&self, observation: &ClusterObservation) -> Result<Vec<NodeName>, CommandError> {
        let RollOptions { nodes, zones, .. } = self.options;
        let known = self.driver.nodes();
        let zone_of = |node: &NodeName| observation.zone(node);
        let is_known_zone = |zone| known.iter().any(|node| zone_of(node) == Some(zone));

        if let Some(node) = nodes.iter().find(|node| !known.contains(node)) {
            return Err(CommandError::usage(format!("there is no node {node}")).hint("see: kvctl node list"));
        }
        if let Some(zone) = zones.iter().find(|zone| !is_known_zone(*zone)) {
            return Err(CommandError::usage(format!("there is no zone {zone}")).hint("see: kvctl node list"));
        }

        let selects_all = nodes.is_empty() && zones.is_empty();
        let is_selected = |node: &NodeName| {
            selects_all || nodes.contains(node) || zone_of(node).is_some_and(|zone| zones.contains(zone))
        };
        Ok(order::sort_by_zone(observation, known.into_iter().filter(is_selected).collect()))
    }

    /// Prompts only with `--accept-outage`, because an ordinary roll does not affect clients.
    fn confirm(&self) -> Result<(), CommandError> {
        if !self.options.accept_outage {
            return Ok(());
        }
        let cluster = self.dir.cluster();
        let what = format!("This makes keys of {cluster} unavailable while a node that they depend on restarts");
        self.session.ui.confirm(&what, cluster.as_str())
    }
}

/// Returns the error for an existing journal, whose roll is either still running or was interrupted.
fn existing_roll_error(dir: &ClusterDir, journal: &RollJournal) -> CommandError {
    // A running roll holds the lock, so trying to take it distinguishes the two cases.
    if let Err(busy @ state::Error::Busy { .. }) = dir.lock() {
        return CommandError::new(Exit::Refused, busy.to_string())
            .hint("nothing was changed; wait for it to finish")
            .contended();
    }
    unfinished_error(journal)
}

pub(crate) fn unfinished_error(journal: &RollJournal) -> CommandError {
    let done = journal.done.len();
    let total = journal.done.len() + journal.left.len();
    let message =
        format!("the rolling restart that began at {} is unfinished: {done} of {total} nodes are done", journal.begun);
    CommandError::new(Exit::Refused, message)
        .hint("to continue it: kvctl rolling-restart --resume")
        .hint("to abandon it: kvctl rolling-restart --abandon")
}
