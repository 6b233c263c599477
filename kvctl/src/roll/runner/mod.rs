//! A rolling restart for any provider: starts, resumes or abandons a roll.
//!
//! `roll::machine` decides and a provider's driver acts. `drive` is the loop between them, `journal_file` stores the
//! journal, `releases` refuses a roll that skips a release, and `review` checks and describes its change. `progress` and
//! `output` show progress and result.

pub(crate) mod drive;
pub(crate) mod journal_file;
pub(crate) mod output;
mod progress;
mod review;

use std::fs::File;
use std::io::Read;
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

use self::drive::RollRunner;
use self::journal_file::UnfinishedRoll;
use self::review::ChangeReview;
use super::artifacts;
use super::change::{HostPatch, RollChange};
use super::driver::RollDriver;
use super::event::RollOutcome;
use super::journal::{JournalOptions, RollJournal};
use super::limits::RollLimits;
use super::machine::{RollGoal, RollMachine};
use super::order::{self, MaxUnavailable};
use super::reason::UnsafeReason;
use super::releases;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::observation::ClusterObservation;
use crate::nodes::report;
use crate::session::Session;
use crate::state::ClusterDir;

/// The command that a roll runs for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollPurpose {
    RollingRestart,
    /// `cluster up` rolls out the release that `version` names. It prints its own result, but holds no lock meanwhile.
    Upgrade,
    /// `cluster up` rolls out `node_settings`. It prints its own result, so a roll that stops is an error. With
    /// `resume`, it finishes only the current batch, because the settings may have changed since.
    NodeSettings,
    /// Like `NodeSettings`, for those of the selected nodes that are in the ring and not ready.
    SettingsOfUnready,
    /// Like `NodeSettings`, for nodes that are stopped.
    SettingsOfStopped,
    NodeStop,
    NodeStart,
}

impl RollPurpose {
    const fn goal(self) -> RollGoal {
        match self {
            Self::RollingRestart | Self::Upgrade | Self::NodeSettings | Self::SettingsOfUnready => RollGoal::Restart,
            Self::SettingsOfStopped => RollGoal::StartChanged,
            Self::NodeStop => RollGoal::Stop,
            Self::NodeStart => RollGoal::Start,
        }
    }

    /// Whether the roll is a step of `cluster up`, which holds the directory's lock.
    pub(crate) const fn is_part_of_up(self) -> bool {
        matches!(self, Self::NodeSettings | Self::SettingsOfUnready | Self::SettingsOfStopped)
    }
}

/// Options of a rolling restart.
#[derive(Debug, Clone)]
pub(crate) struct RollOptions {
    pub(crate) purpose: RollPurpose,
    /// With `zones`, the nodes to restart. Both empty means all nodes.
    pub(crate) nodes: Vec<NodeName>,
    pub(crate) zones: Vec<ZoneName>,
    pub(crate) max_unavailable: MaxUnavailable,
    pub(crate) dry_run: bool,
    /// Continue the roll in the journal.
    pub(crate) resume: bool,
    /// Undrain the nodes of the roll in the journal, and delete the journal.
    pub(crate) abandon: bool,
    /// Timeout of each step of a node's return to service. `None` keeps that of a resumed roll, or the default.
    pub(crate) timeout: Option<Duration>,
    /// How long a node must serve before the next one restarts.
    pub(crate) soak: Duration,
    pub(crate) accept_outage: bool,
    /// The new binary, configuration or certificates.
    pub(crate) change: RollChange,
    /// Hosts only: the command and the reboot.
    pub(crate) patch: Option<HostPatch>,
    /// Dry runs only: why the real command would be refused before it looks at the nodes.
    pub(crate) obstacle: Option<String>,
}

impl RollOptions {
    /// Returns the default options for a roll of these nodes.
    pub(crate) fn new(purpose: RollPurpose, nodes: Vec<NodeName>) -> Self {
        let limits = RollLimits::default();
        Self {
            purpose,
            nodes,
            zones: Vec::new(),
            max_unavailable: MaxUnavailable::default(),
            dry_run: false,
            resume: false,
            abandon: false,
            timeout: None,
            // Without a change there is nothing to compare the traffic for.
            soak: if purpose.goal() == RollGoal::Restart { limits.soak } else { Duration::ZERO },
            accept_outage: false,
            change: RollChange::default(),
            patch: None,
            obstacle: None,
        }
    }

    /// Returns the patch to apply: the journal's when resuming, else the requested one.
    pub(crate) fn effective_patch(&self, unfinished: Option<&RollJournal>) -> Option<HostPatch> {
        unfinished.filter(|_| self.resume).map_or(&self.patch, |journal| &journal.patch).clone()
    }

    /// Returns the timeout of each step: the requested one, else the journal's when resuming, else the default.
    pub(crate) fn effective_timeout(&self, unfinished: Option<&RollJournal>) -> Duration {
        let resumed = unfinished.filter(|_| self.resume).and_then(|journal| journal.timeout);
        self.timeout.or(resumed).unwrap_or(RollLimits::default().back)
    }

    /// Returns the hint for finishing what this run was asked to do, if it stops early.
    const fn resume_hint(&self) -> &'static str {
        match self.purpose {
            RollPurpose::RollingRestart if self.abandon => output::ABANDON_HINT,
            RollPurpose::RollingRestart => output::RESUME_HINT,
            _ => output::REPEAT_HINT,
        }
    }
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
        // A dry run copies nothing, so it reads one byte to see that the real run could.
        for path in requested.change.program.iter().chain(&requested.change.config) {
            File::open(path).and_then(|mut file| file.read(&mut [0])).map_err(|error| {
                CommandError::new(Exit::Refused, format!("cannot read {}", path.display())).because(&error)
            })?;
        }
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
    /// The report on an unfinished roll, for the output of a dry run.
    pub(crate) unfinished_roll: Option<UnfinishedRoll>,
}

impl<D: RollDriver> Roll<'_, D> {
    /// Starts, resumes or abandons a roll. The caller has checked that `unfinished` allows that.
    ///
    /// # Errors
    /// The options select no node of the cluster, or the journal cannot be written.
    pub(crate) async fn run(&self, unfinished: Option<RollJournal>, change: RollChange) -> Result<Exit, CommandError> {
        let rejoin_timeout = self.options.effective_timeout(unfinished.as_ref());
        let limits = RollLimits { back: rejoin_timeout, soak: self.options.soak, ..RollLimits::default() };
        let observation = self.driver.observe().await;

        let machine = match unfinished {
            Some(journal) if self.options.abandon => RollMachine::abandoning(journal, limits),
            Some(journal) if self.options.resume => {
                releases::refuse_roll(&observation, &journal).await?;
                RollMachine::new(journal, limits)
            }
            _ => {
                let mut journal = self.new_journal(&observation, change)?;
                // A killed roll leaves its lease behind. That must not keep `node start` from bringing a node back, and
                // the directory's lock proves that the roll no longer runs.
                journal.id = unfinished.map_or(journal.id, |unfinished| unfinished.id);
                return self.begin(&observation, journal, limits).await;
            }
        };
        self.execute(machine, &observation, None).await
    }

    /// Checks a new roll, and previews or runs it.
    async fn begin(
        &self,
        observation: &ClusterObservation,
        journal: RollJournal,
        limits: RollLimits,
    ) -> Result<Exit, CommandError> {
        let Self { session, options, driver, .. } = *self;
        if options.purpose == RollPurpose::SettingsOfUnready && journal.left.is_empty() {
            return Ok(Exit::Ok);
        }
        releases::refuse_roll(observation, &journal).await?;

        let (batches, mut reasons) = order::preview(observation, &journal, &limits);
        let in_order: Vec<NodeName> = batches.iter().flat_map(|batch| batch.nodes.clone()).collect();
        let review = match options.purpose {
            RollPurpose::NodeStop | RollPurpose::NodeStart => None,
            _ => ChangeReview::of(driver, observation, &journal, &in_order, &options.change).await,
        };
        if options.dry_run {
            reasons.splice(..0, options.obstacle.clone().map(|why| UnsafeReason::Rejected { why }));
            if reasons.is_empty() && !batches.is_empty() {
                reasons.extend(self.lease_obstacle().await);
            }
            let unfinished_roll = self.unfinished_roll.clone();
            let preview = output::RollPreview { batches, reasons, change: review, unfinished_roll };
            return output::print_preview(session, observation, &journal, options.purpose, preview);
        }

        // An unsafe cluster has an exit code of its own. If that passes, the canary finds the rejection again.
        if let Some(why) = review.as_ref().and_then(ChangeReview::rejection) {
            if journal.patch.is_some() {
                return Err(CommandError::new(Exit::Refused, why).hint("nothing was changed"));
            }
            if reasons.is_empty() {
                let canary = in_order.into_iter().take(1).collect();
                let outcome = RollOutcome::TakenBack { nodes: canary, why: why.to_owned() };
                return self.report(&RollMachine::new(journal, limits), &outcome, None, review.as_ref());
            }
        }

        review.iter().flat_map(ChangeReview::lines).for_each(|line| session.ui.note(line));
        self.confirm()?;
        let machine = RollMachine::new(journal, limits).with_goal(options.purpose.goal());
        self.execute(machine, observation, review.as_ref()).await
    }

    /// Returns why the real run would not get its lease.
    async fn lease_obstacle(&self) -> Option<UnsafeReason> {
        if !self.options.purpose.goal().is_disruptive() {
            return None;
        }

        let refused = self.driver.check_lease().await.err()?;
        // The real run takes over the lease that an unfinished roll has left.
        let is_held = refused.has_other_holder();
        let may_be_own = is_held && self.unfinished_roll.is_some();
        (!may_be_own).then(|| UnsafeReason::NoLease { why: refused.to_string(), is_held })
    }

    /// Runs the machine to its end, and reports the result.
    async fn execute(
        &self,
        mut machine: RollMachine,
        observation: &ClusterObservation,
        review: Option<&ChangeReview>,
    ) -> Result<Exit, CommandError> {
        let Self { session, options, dir, driver, .. } = *self;
        let finishes_only_batch = options.purpose == RollPurpose::NodeSettings && options.resume;
        if finishes_only_batch {
            machine.interrupt();
        }

        let mut runner = RollRunner::new(session, dir, driver, machine, observation);
        let outcome = runner.finish(options.resume_hint()).await?;
        if finishes_only_batch && outcome == RollOutcome::Interrupted && !session.interruption.is_requested() {
            journal_file::remove(dir);
            return Ok(Exit::Ok);
        }

        let exit = self.report(runner.machine(), &outcome, Some(runner.elapsed()), review)?;
        runner.output_failure().map_or(Ok(exit), Err)
    }

    fn report(
        &self,
        machine: &RollMachine,
        outcome: &RollOutcome,
        elapsed: Option<Duration>,
        change: Option<&ChangeReview>,
    ) -> Result<Exit, CommandError> {
        let result = output::RollResult { options: self.options, machine, outcome, elapsed, change };
        output::print_result(self.session, self.dir.cluster(), &result)
    }

    fn new_journal(&self, observation: &ClusterObservation, change: RollChange) -> Result<RollJournal, CommandError> {
        let requested = self.options;
        let mut nodes = self.selected_nodes(observation)?;
        if requested.purpose == RollPurpose::SettingsOfUnready {
            nodes.retain(|node| may_be_cured(observation, node));
        }

        let has_change = change != RollChange::default();
        let has_named_nodes = !requested.nodes.is_empty();
        let options = JournalOptions {
            budget: requested.max_unavailable,
            accept_outage: requested.accept_outage,
            // A stopped node is started only if the change may fix it, or the operator selected nodes by name.
            start_stopped: has_change || has_named_nodes,
        };
        let mut journal =
            RollJournal::new(journal_file::new_id()?, journal_file::now_rfc3339(), change, options, nodes);
        journal.patch.clone_from(&requested.patch);
        journal.timeout = requested.timeout.filter(|timeout| *timeout != RollLimits::default().back);
        Ok(journal)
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

/// Whether a node is unready for a reason that a setting may cure. One that is joining or being rebuilt only needs time.
fn may_be_cured(observation: &ClusterObservation, node: &NodeName) -> bool {
    let holds_replicas = observation.ring.iter().flat_map(|ring| &ring.partitions).flatten().any(|other| other == node);
    let why_not_ready = observation.report(node).and_then(|report| report.not_ready.as_deref());
    holds_replicas && why_not_ready.is_some_and(|why| !report::is_rebuilding(why))
}
