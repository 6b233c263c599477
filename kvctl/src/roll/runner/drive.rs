//! The loop of a roll: observe, ask the state machine, write the journal, act.
//!
//! It makes no decisions. It renews the lease during long actions and passes Ctrl-C on to the state machine.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvnode_runtime::clock;

use super::journal_file;
use super::progress::RollDisplay;
use crate::error::CommandError;
use crate::nodes::action::{ActionError, OperatorLease};
use crate::nodes::observation::ClusterObservation;
use crate::roll::driver::{RollAction, RollDriver};
use crate::roll::event::RollOutcome;
use crate::roll::journal::{RestartBatch, RollJournal};
use crate::roll::machine::{RollDecision, RollGoal, RollMachine};
use crate::session::Session;
use crate::state::ClusterDir;

/// Interval between redraws of the elapsed wait time.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// One kvctl process's execution of a roll.
pub(crate) struct RollRunner<'a, D> {
    session: &'a Session,
    /// The cluster's directory, which holds the journal.
    dir: &'a ClusterDir,
    driver: &'a D,
    machine: RollMachine,
    screen: RollDisplay<'a>,
    lease: OperatorLease,
    began: Instant,
    /// The journal as it was last saved. `None` if this roll has none on disk.
    written: Option<RollJournal>,
    reported_interruption: bool,
}

impl<'a, D: RollDriver> RollRunner<'a, D> {
    pub(crate) fn new(
        session: &'a Session,
        dir: &'a ClusterDir,
        driver: &'a D,
        machine: RollMachine,
        observation: &ClusterObservation,
    ) -> Self {
        let lease = OperatorLease { id: machine.journal().id.clone(), holder: journal_file::lease_holder() };
        let screen = RollDisplay::new(session, observation, machine.goal());
        let began = clock::monotonic_now();
        // Only a resumed roll already has its journal on disk.
        let is_own = |saved: &RollJournal| machine.goal() == RollGoal::Restart && saved.id == machine.journal().id;
        let written = journal_file::load(dir).ok().flatten().filter(is_own);
        Self { session, dir, driver, machine, screen, lease, began, written, reported_interruption: false }
    }

    pub(super) fn elapsed(&self) -> Duration {
        clock::monotonic_now().duration_since(self.began)
    }

    pub(super) const fn machine(&self) -> &RollMachine {
        &self.machine
    }

    /// Returns the error from writing the event stream, if any.
    pub(super) fn output_failure(self) -> Option<CommandError> {
        self.screen.failure()
    }

    #[cfg(feature = "aws")]
    pub(crate) fn journal(&self) -> &RollJournal {
        self.machine.journal()
    }

    /// Runs the roll to its end. The first Ctrl-C stops it gracefully; a second one aborts it and prints `resume_hint`.
    pub(crate) async fn finish(&mut self, resume_hint: &'static str) -> Result<RollOutcome, CommandError> {
        self.session.interruption.end_orderly_or(resume_hint);
        let outcome = self.run_loop().await;
        if outcome.is_err() {
            self.undrain().await;
        }
        self.driver.release(&self.lease).await;
        let outcome = outcome?;

        // If this roll never saved a journal, the file may belong to another operator on this machine.
        let owns_journal_file = self.written.is_some();
        if outcome.is_final() && owns_journal_file {
            journal_file::remove(self.dir);
        }
        Ok(outcome)
    }

    async fn run_loop(&mut self) -> Result<RollOutcome, CommandError> {
        loop {
            let observation = self.driver.observe().await;
            self.handle_interruption();
            let decision = self.machine.next(self.elapsed(), &observation);
            // The journal is saved before the decision is carried out, so that a killed run can resume.
            self.save_journal()?;
            let is_output_open = self.screen.handle_events(self.machine.events());
            if !is_output_open {
                // The roll stops gracefully, so that no node is left half restarted.
                self.machine.interrupt();
            }

            match decision {
                RollDecision::End(outcome) => return Ok(outcome),
                RollDecision::Wait(time) => self.with_redraws(clock::sleep(time)).await,
                RollDecision::Lease => {
                    let requested_at = self.elapsed();
                    let response = self.driver.lease(&self.lease, self.machine.lease_time()).await;
                    self.machine.leased(requested_at, response);
                }
                RollDecision::CheckPatches(nodes) => {
                    let checks = join_all(nodes.iter().map(|node| self.driver.patch_state(node)));
                    let states = self.with_redraws(self.keeping_lease(checks)).await;
                    self.machine.checked_patches(self.elapsed(), states);
                }
                RollDecision::Act(actions) => {
                    debug_assert!(
                        self.machine.goal() != RollGoal::Restart
                            || self.written.as_ref().is_some_and(|saved| saved.batch == self.machine.journal().batch),
                        "the batch is saved before any action on it"
                    );
                    let results = self.with_redraws(self.perform(&actions)).await;
                    self.machine.performed(self.elapsed(), &results);
                }
            }
        }
    }

    /// Passes the first Ctrl-C on to the state machine, and reports which nodes it will still finish.
    fn handle_interruption(&mut self) {
        if !self.session.interruption.is_requested() || self.reported_interruption {
            return;
        }
        self.reported_interruption = true;
        self.machine.interrupt();
        let nodes = self.machine.journal().batch.iter().flat_map(RestartBatch::names);
        let nodes: Vec<String> = nodes.map(|node| node.to_string()).collect();
        if !nodes.is_empty() {
            let text =
                format!("finishing {}, then stopping; press Ctrl-C again to stop immediately", nodes.join(" and "));
            self.session.ui.warn(text);
            self.session.interruption.acknowledge();
        }
    }

    /// Saves the journal if it has changed. Before the first node is touched there is nothing to resume, and a stop
    /// or a start is simply repeated.
    fn save_journal(&mut self) -> Result<(), CommandError> {
        let journal = self.machine.journal();
        // After a failed patch of its first node, a roll is untouched again, and its file must lose the batch.
        let has_nothing_to_resume = journal.is_untouched() && self.written.is_none();
        if self.machine.goal() != RollGoal::Restart || has_nothing_to_resume || self.written.as_ref() == Some(journal) {
            return Ok(());
        }
        journal_file::write(self.dir, journal)?;
        self.written = Some(journal.clone());
        Ok(())
    }

    async fn perform(&self, actions: &[RollAction]) -> Vec<Result<(), ActionError>> {
        let work = join_all(actions.iter().map(async |action| {
            // A stopped node misses the final release. It would start with this grant, and vote against the next
            // operation. The roll is as safe without the grant as with a restarted node that has forgotten it.
            if let RollAction::Stop { node } = action {
                self.driver.release_on(node, &self.lease).await;
            }
            self.driver.perform(action).await
        }));
        self.keeping_lease(work).await
    }

    /// Runs `work`, and renews the lease meanwhile. The state machine's own renewal detects any refusal.
    async fn keeping_lease<T>(&self, work: impl Future<Output = T>) -> T {
        let time = self.machine.lease_time();
        let renewals = async {
            loop {
                clock::sleep(time / 3).await;
                drop(self.driver.lease(&self.lease, time).await);
            }
        };
        tokio::select! {
            done = work => done,
            never = renewals => never,
        }
    }

    /// Runs `work`, and redraws the elapsed time meanwhile.
    async fn with_redraws<T>(&self, work: impl Future<Output = T>) -> T {
        let ticks = async {
            loop {
                clock::sleep(REDRAW_INTERVAL).await;
                self.screen.tick();
            }
        };
        tokio::select! {
            done = work => done,
            never = ticks => never,
        }
    }

    /// Undrains the current batch after a failed journal write, because the roll cannot be resumed.
    async fn undrain(&self) {
        for node in self.machine.journal().batch.iter().flat_map(RestartBatch::names) {
            drop(self.driver.perform(&RollAction::Undrain { node: node.to_string() }).await);
        }
    }
}
