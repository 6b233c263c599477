//! The pure state machine of a roll: it uses no clock, socket or file.
//!
//! The caller passes in a fresh observation for each decision, and must save the journal before each
//! [`RollDecision::Act`] so that a killed run can resume. The same machine runs against real nodes and, in virtual
//! time, against thousands of simulated clusters. `drain` takes nodes down, `rejoin` brings them back, and `abort`
//! stops a roll early.

mod abort;
mod drain;
mod rejoin;

use std::time::Duration;

use infra::topology::NodeName;

use super::change::PatchState;
use super::driver::RollAction;
use super::event::{RollEvent, RollEventKind, RollOutcome};
use super::gate::RollGate;
use super::journal::{BatchStage, RestartBatch, RollJournal};
use super::latency::RequestCounterSnapshot;
use super::lease_tracker::LeaseTracker;
use super::limits::RollLimits;
use super::safety;
use crate::nodes::action::{ActionError, LeaseRefused};
use crate::nodes::observation::ClusterObservation;

/// The caller's next step.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RollDecision {
    /// Acquire or renew the lease, then call [`RollMachine::leased`].
    Lease,
    /// Save the journal, execute these actions concurrently, then call [`RollMachine::performed`].
    Act(Vec<RollAction>),
    /// Ask the hosts of these nodes for their patches, then call [`RollMachine::checked_patches`].
    CheckPatches(Vec<NodeName>),
    /// Observe again after this delay.
    Wait(Duration),
    /// The run has finished.
    End(RollOutcome),
}

/// The operation that a run performs on its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollGoal {
    Restart,
    /// The first half of a restart, with the same checks. The nodes stay down.
    Stop,
    /// The second half of a restart.
    Start,
    /// Gives stopped nodes the change, and starts them. They need only respond, because others may still be stopped.
    StartChanged,
}

impl RollGoal {
    /// Whether the run may take a node down. Otherwise it needs no safety rule, and no quorum for its lease.
    pub(crate) const fn is_disruptive(self) -> bool {
        matches!(self, Self::Restart | Self::Stop)
    }
}

/// The current step of the roll's state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RollStep {
    /// Choosing the next batch and checking that it is safe.
    Choose,
    /// Measuring the baseline traffic.
    Measure,
    Drain,
    /// Waiting until clients have left the draining nodes.
    AwaitDrain,
    /// Restarting, stopping or starting the batch, as the goal demands.
    Restart,
    /// Waiting until the stopped nodes no longer respond.
    AwaitStop,
    /// An action's last attempt failed; determining its effect.
    HandleFailure,
    /// Waiting for the batch to pass a gate.
    Gate(RollGate),
    Undrain,
    /// Asking the hosts for the result of their patch.
    ConfirmPatch,
    Probe,
    Soak,
    /// Undraining nodes before stopping.
    Undo,
    Finished,
}

/// A measurement window, for the baseline or for a soak without faults.
#[derive(Debug)]
struct MeasurementWindow {
    since: Duration,
    observations: u32,
    counters: RequestCounterSnapshot,
}

/// Statistics for a run's summary.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RollRunSummary {
    /// Probes that failed.
    pub failed_probes: u32,
    /// The nodes, gate and duration of the longest wait.
    pub slowest: Option<(Vec<NodeName>, RollGate, Duration)>,
    /// The nodes that did not respond in the last observation.
    pub silent: Vec<NodeName>,
    /// Whether a started node cannot serve yet, because too many others are down.
    pub lacks_quorum: bool,
    /// Whether the run has ended because another command is at work.
    pub is_contended: bool,
}

/// The state machine of a roll.
#[derive(Debug)]
pub(crate) struct RollMachine {
    journal: RollJournal,
    limits: RollLimits,
    goal: RollGoal,
    step: RollStep,
    /// When the step began.
    step_started: Duration,
    /// No decision is made before this time.
    paused_until: Duration,
    attempts: u32,
    lease: LeaseTracker,
    /// The time at which the cluster was first found unsafe, and the number of such observations.
    unsafe_since: Option<(Duration, u32)>,
    window: Option<MeasurementWindow>,
    /// Whether an earlier run started the current batch.
    resumed: bool,
    interrupted: bool,
    batch_started: Duration,
    outcome: RollOutcome,
    events: Vec<RollEvent>,
    awaited: String,
    tally: RollRunSummary,
}

impl RollMachine {
    /// Starts or resumes a roll.
    #[must_use]
    pub(crate) fn new(journal: RollJournal, limits: RollLimits) -> Self {
        let resumed = journal.batch.is_some();
        let batch_started_event = |batch: &RestartBatch| RollEvent {
            at_ms: 0,
            nodes: batch.names(),
            news: RollEventKind::Taken { canary: batch.canary },
        };
        let events = journal.batch.iter().map(batch_started_event).collect();

        Self {
            journal,
            limits,
            goal: RollGoal::Restart,
            // A resumed batch starts at `Drain` whatever its stage, because that step skips restarted nodes.
            step: if resumed { RollStep::Drain } else { RollStep::Choose },
            step_started: Duration::ZERO,
            paused_until: Duration::ZERO,
            attempts: 0,
            lease: LeaseTracker::default(),
            unsafe_since: None,
            window: None,
            resumed,
            interrupted: false,
            batch_started: Duration::ZERO,
            outcome: RollOutcome::Done,
            events,
            awaited: String::new(),
            tally: RollRunSummary::default(),
        }
    }

    /// Creates a machine that abandons an unfinished roll: it undrains the batch and stops.
    #[must_use]
    pub(crate) fn abandoning(journal: RollJournal, limits: RollLimits) -> Self {
        Self { step: RollStep::Undo, outcome: RollOutcome::Abandoned, events: Vec::new(), ..Self::new(journal, limits) }
    }

    /// Sets the goal of a new run. Only a restart can be resumed, because the journal does not record the goal.
    pub(crate) fn with_goal(self, goal: RollGoal) -> Self {
        Self { goal, ..self }
    }

    pub(crate) const fn goal(&self) -> RollGoal {
        self.goal
    }

    /// Returns the journal, which must be saved before each action.
    #[must_use]
    pub(crate) fn journal(&self) -> &RollJournal {
        &self.journal
    }

    /// Returns the lease duration to request.
    #[must_use]
    pub(crate) fn lease_time(&self) -> Duration {
        self.limits.lease
    }

    #[must_use]
    pub(crate) fn tally(&self) -> &RollRunSummary {
        &self.tally
    }

    /// Removes and returns the events since the last call.
    pub(crate) fn events(&mut self) -> Vec<RollEvent> {
        std::mem::take(&mut self.events)
    }

    /// Stops the roll after the current batch has finished.
    pub(crate) fn interrupt(&mut self) {
        self.interrupted = true;
    }

    /// Returns the next decision, given a fresh observation.
    pub(crate) fn next(&mut self, now: Duration, observation: &ClusterObservation) -> RollDecision {
        if self.step == RollStep::Finished {
            return RollDecision::End(self.outcome.clone());
        }
        self.tally.silent = observation.silent();
        if let Some(why) = self.lease.taken_over(self.goal.is_disruptive()) {
            // Do not even undrain: the new lease holder may rely on the drain.
            self.tally.is_contended = true;
            return self.finish_run(RollOutcome::NoLease { why });
        }
        if now < self.paused_until {
            return RollDecision::Wait(self.paused_until - now);
        }

        // The step runs even if a renewal is due, so that it sees its timeout and an interruption. It may finish without
        // a decision. The next step then runs on the same observation.
        let decision = loop {
            match self.advance(now, observation) {
                Some(RollDecision::Wait(_)) if self.is_renewal_due(now) => break RollDecision::Lease,
                Some(decision) => break decision,
                None => {}
            }
        };
        self.lease.record_decision(now, self.limits.lease);
        decision
    }

    fn is_renewal_due(&self, now: Duration) -> bool {
        self.lease.is_due(now, self.limits.lease)
    }

    /// Records the result of a lease request made at `requested_at`.
    pub(crate) fn leased(&mut self, requested_at: Duration, response: Result<(), LeaseRefused>) {
        if response.is_err() {
            self.paused_until = requested_at + self.limits.interval;
        }
        self.lease.record_response(requested_at, response);
    }

    /// Records the results of the last [`RollDecision::Act`], in the order of its actions.
    pub(crate) fn performed(&mut self, now: Duration, results: &[Result<(), ActionError>]) {
        let Some(error) = results.iter().find_map(|result| result.as_ref().err()) else {
            return self.succeeded(now);
        };

        self.attempts += 1;
        self.paused_until = now + self.limits.interval;
        let is_unhealthy = self.journal.batch.as_ref().is_some_and(RestartBatch::is_known_unhealthy);
        let was_last_attempt = self.attempts >= self.limits.attempts;

        match self.step {
            // An unhealthy node may refuse to drain, and has little traffic anyway.
            RollStep::Drain if is_unhealthy => self.enter(RollStep::AwaitDrain, now),
            // The roll is already stopping. A failed undrain is retried, but never replaces the outcome.
            RollStep::Undo if was_last_attempt => self.step = RollStep::Finished,
            RollStep::Undo => {}
            RollStep::Probe => self.probe_failed(now, error),
            _ => self.retry_or_fail(now, error),
        }
    }

    /// Records the results of the last [`RollDecision::CheckPatches`].
    pub(crate) fn checked_patches(&mut self, now: Duration, states: Vec<PatchState>) {
        // A host reports a failure only once, so that comes first.
        let most_urgent = states.into_iter().max_by_key(|state| match state {
            PatchState::Done => 0,
            PatchState::AwaitsReboot => 1,
            PatchState::Unfinished(_) => 2,
            PatchState::Failed(_) => 3,
        });
        match most_urgent {
            None | Some(PatchState::Done) => self.enter(RollStep::Probe, now),
            Some(PatchState::AwaitsReboot) => self.repeat_batch(now),
            Some(PatchState::Unfinished(awaited)) => self.gate_timed_out(now, RollGate::Restart, awaited),
            Some(PatchState::Failed(why)) => self.patch_failed(why),
        }
    }

    /// Counts a failed probe. It is retried until its timeout, however many attempts that takes.
    fn probe_failed(&mut self, now: Duration, error: &ActionError) {
        self.tally.failed_probes += 1;
        if now >= self.step_started + self.limits.gate_timeout() {
            self.gate_timed_out(now, RollGate::Probe, error.reason.clone());
        }
    }

    /// Fails the step after its last attempt. Until then, its action is retried after the pause.
    fn retry_or_fail(&mut self, now: Duration, error: &ActionError) {
        if self.attempts >= self.limits.attempts {
            self.outcome = RollOutcome::Failed { what: error.reason.clone() };
            self.enter(RollStep::HandleFailure, now);
        } else if self.step == RollStep::Restart && !self.goal.is_disruptive() {
            self.enter(RollStep::Drain, now);
        } else if self.step == RollStep::Restart {
            // The restart may have happened despite the error, so repeat the checks that precede it.
            self.enter(RollStep::AwaitDrain, now);
        }
    }

    /// Moves on from the current step, whose actions have all succeeded.
    fn succeeded(&mut self, now: Duration) {
        self.attempts = 0;
        match self.step {
            RollStep::Drain => self.enter(RollStep::AwaitDrain, now),
            RollStep::Restart if self.goal == RollGoal::Stop => self.enter(RollStep::AwaitStop, now),
            RollStep::Restart => {
                // A restarted node may have forgotten the lease, so it must be renewed before the next disruption.
                self.lease.mark_stale();
                self.set_stage(BatchStage::Return);
                self.enter(RollStep::Gate(RollGate::Restart), now);
            }
            RollStep::Undrain => self.enter(RollStep::Gate(RollGate::Service), now),
            RollStep::Probe => {
                self.record_gate_passed(RollGate::Probe, now, "write-read in each zone".to_owned());
                self.enter(RollStep::Soak, now);
            }
            RollStep::Undo => self.step = RollStep::Finished,
            _ => {}
        }
    }

    /// Runs the current step. Returns `None` if it has entered another step, which must run next.
    fn advance(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        match self.step {
            RollStep::Choose => self.choose_batch(now, observation),
            RollStep::Measure => self.measure_baseline(now, observation),
            RollStep::Drain => self.drain(now, observation),
            RollStep::AwaitDrain => self.await_drain(now, observation),
            RollStep::Restart => self.restart(now, observation),
            RollStep::AwaitStop => self.await_stop(now, observation),
            RollStep::HandleFailure => {
                self.handle_failure(now, observation);
                None
            }
            // Waiting would not help, and would keep the operator from starting the next node.
            RollStep::Gate(RollGate::Service) | RollStep::Probe
                if self.goal == RollGoal::Start && safety::lacks_quorum(observation) =>
            {
                self.tally.lacks_quorum = true;
                self.finish_batch(now);
                None
            }
            RollStep::Gate(gate) => self.await_gate(gate, now, observation),
            RollStep::Undrain | RollStep::ConfirmPatch | RollStep::Probe if self.is_renewal_due(now) => {
                Some(RollDecision::Lease)
            }
            RollStep::Undrain => Some(self.undrain()),
            RollStep::ConfirmPatch => Some(RollDecision::CheckPatches(self.batch_names())),
            RollStep::Probe => {
                Some(RollDecision::Act(vec![RollAction::Probe { through: self.one_of_each_zone(observation) }]))
            }
            RollStep::Soak => self.soak(now, observation),
            RollStep::Undo => Some(self.undo(now)),
            RollStep::Finished => Some(RollDecision::End(self.outcome.clone())),
        }
    }

    fn batch_names(&self) -> Vec<NodeName> {
        self.journal.batch.as_ref().map(RestartBatch::names).unwrap_or_default()
    }

    /// Returns the same action for each node of the batch.
    fn act_on_batch(&self, action: impl Fn(String) -> RollAction) -> RollDecision {
        let nodes = self.journal.batch.iter().flat_map(|batch| &batch.nodes);
        RollDecision::Act(nodes.map(|batch_node| action(batch_node.node.to_string())).collect())
    }

    fn enter(&mut self, step: RollStep, now: Duration) {
        self.step = step;
        self.step_started = now;
        self.unsafe_since = None;
        self.window = None;
        self.awaited.clear();
    }

    fn set_stage(&mut self, stage: BatchStage) {
        if let Some(batch) = &mut self.journal.batch {
            batch.stage = stage;
        }
    }

    fn emit(&mut self, now: Duration, kind: RollEventKind) {
        self.events.push(RollEvent { at_ms: millis(now), nodes: self.batch_names(), news: kind });
    }

    /// Emits a `Waiting` event if the reason has changed.
    fn emit_waiting(&mut self, now: Duration, what: String) {
        if self.awaited != what {
            self.awaited.clone_from(&what);
            self.emit(now, RollEventKind::Waiting { what });
        }
    }

    fn wait(&mut self, now: Duration, what: String) -> RollDecision {
        self.emit_waiting(now, what);
        RollDecision::Wait(self.limits.interval)
    }

    fn record_gate_passed(&mut self, gate: RollGate, now: Duration, what: String) {
        let took = now.saturating_sub(self.step_started);
        self.emit(now, RollEventKind::Passed { gate, what, took_ms: millis(took) });
        let is_slowest = self.tally.slowest.as_ref().is_none_or(|(_, _, longest)| took > *longest);
        if is_slowest && let Some(batch) = &self.journal.batch {
            self.tally.slowest = Some((batch.names(), gate, took));
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
