//! The state machine that runs all steps of a plan, without a clock or a cloud.
//!
//! It returns the operations to run and when to call it again, and is fed their results. The same machine runs against
//! a real cloud (`drive`) and in simulation. A step starts when all its dependencies are done. A failed step holds
//! up only the steps that depend on it, and the deletions if a resource is now missing. After an interruption, the
//! deadline or the loss of the credentials, no new step starts: creations in progress are finished, and steps that only
//! wait are left to the next run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::event::{ApplyEvent, ApplyEventKind, EventStep};
use super::limits::ApplyLimits;
use super::progress::{StepContext, StepProgress, StepTransition, millis};
use super::reason::StepFailureReason;
use crate::observed::ResourceStatus;
use crate::plan::{FORMAT, Plan, StepAction, StepId};
use crate::provider::{CloudFailure, FailureClass, ResourceHolder, ResourceIds};
use crate::resource::{IdentifiedBy, Kind, ResourceKey};

/// One operation of a [`Cloud`](crate::provider::Cloud) on the resource of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CloudOperation {
    Create {
        /// The client token that makes the create call idempotent.
        token: String,
    },
    Find,
    Configure {
        id: String,
        /// True to apply all settings, false to apply only the step's planned changes.
        fresh: bool,
    },
    /// Reads the resource's status with `Cloud::condition`.
    Poll {
        id: String,
    },
    Delete {
        id: String,
    },
    Holders {
        id: String,
    },
}

/// The result of a [`CloudOperation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OperationResult {
    Made(Result<String, CloudFailure>),
    Found(Result<Vec<String>, CloudFailure>),
    Configured(Result<(), CloudFailure>),
    Seen(Result<ResourceStatus, CloudFailure>),
    Deleted(Result<(), CloudFailure>),
    Held(Result<Vec<ResourceHolder>, CloudFailure>),
}

impl OperationResult {
    const fn failure(&self) -> Option<&CloudFailure> {
        match self {
            Self::Made(Err(failure))
            | Self::Found(Err(failure))
            | Self::Configured(Err(failure))
            | Self::Seen(Err(failure))
            | Self::Deleted(Err(failure))
            | Self::Held(Err(failure)) => Some(failure),
            _ => None,
        }
    }
}

/// An operation that the driver must run now.
#[derive(Debug, Clone)]
pub(crate) struct StepCommand {
    pub step: StepId,
    pub operation: CloudOperation,
    /// All resource ids known so far, for resolving references.
    pub ids: Arc<ResourceIds>,
}

/// The reason that a plan was rejected before any change was made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPlan {
    /// The plan has blockers.
    #[error("the plan is blocked for {count} reasons; the first is: {first}")]
    Blocked {
        /// Number of blockers.
        count: usize,
        /// Message of the first blocker.
        first: String,
    },
    /// Another version of kvctl saved the plan.
    #[error("the plan has format {format}, but this kvctl applies format {FORMAT}; create a new plan")]
    Format { format: u32 },
    /// A step depends on itself or on a later step.
    #[error("the plan is corrupt: step {step} depends on step {after}; create a new plan")]
    Order { step: StepId, after: StepId },
}

/// A step that failed.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct StepFailure {
    /// The failed step's index in the plan.
    pub step: StepId,
    pub key: ResourceKey,
    pub name: String,
    pub reason: StepFailureReason,
}

/// The result of applying a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyOutcome {
    /// Completed steps, in order of completion.
    pub done: Vec<StepId>,
    /// Steps that failed, in order.
    pub failed: Vec<StepFailure>,
    /// Steps that were still waiting when the run stopped. The next plan resumes them.
    pub left: Vec<StepId>,
    pub not_started: Vec<StepId>,
    /// Ids of the desired resources that are known to exist.
    pub ids: ResourceIds,
    /// Whether the run was interrupted.
    pub interrupted: bool,
    /// Whether the deadline stopped the run.
    pub late: bool,
}

impl ApplyOutcome {
    /// Whether every step is done.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.failed.is_empty() && self.left.is_empty() && self.not_started.is_empty()
    }
}

/// The state machine that applies a plan.
#[derive(Debug)]
pub(crate) struct ApplyMachine<'p> {
    plan: &'p Plan,
    nonce: String,
    lineage: String,
    seed: u64,
    limits: ApplyLimits,
    deadline: Option<Duration>,
    started_at: Option<Duration>,
    /// Steps in progress.
    active: BTreeMap<StepId, StepProgress>,
    /// Number of unfinished dependencies of each step.
    unfinished_dependencies: Vec<usize>,
    /// The steps that depend on each step.
    dependents: Vec<Vec<StepId>>,
    ready: BTreeSet<StepId>,
    timers: BTreeSet<(Duration, StepId)>,
    in_flight: usize,
    /// The current concurrency limit: halved when the cloud throttles, raised by one after each success.
    concurrency_limit: usize,
    result_count: u64,
    ids: Arc<ResourceIds>,
    planned_deletions: BTreeSet<(Kind, String)>,
    stopping: bool,
    /// Set once a planned resource cannot be created, because a deletion may remove what it was to replace.
    holds_deletions: bool,
    outcome: ApplyOutcome,
    events: Vec<ApplyEvent>,
    summary_emitted: bool,
}

impl<'p> ApplyMachine<'p> {
    /// Creates the machine for one run. `nonce` must be unique per run, because client tokens derive from it. `seed`
    /// seeds the retry jitter, and `deadline` uses the same clock as `poll`.
    ///
    /// # Errors
    ///
    /// The plan is blocked or invalid.
    pub(crate) fn new(
        plan: &'p Plan,
        nonce: &str,
        seed: u64,
        deadline: Option<Duration>,
        limits: ApplyLimits,
    ) -> Result<Self, InvalidPlan> {
        validate_plan(plan)?;

        let dependents = dependents_by_step(plan);
        let unfinished_dependencies: Vec<usize> = plan.steps.iter().map(|step| step.after.len()).collect();
        let ready = (0..plan.steps.len()).filter(|&step| unfinished_dependencies[step] == 0).collect();
        let planned_deletions = plan.steps.iter().filter_map(|step| match &step.action {
            StepAction::Delete { found } => Some((found.kind(), found.id.clone())),
            StepAction::Create { .. } | StepAction::Update { .. } | StepAction::Await { .. } => None,
        });

        Ok(Self {
            plan,
            nonce: nonce.to_owned(),
            lineage: String::new(),
            seed,
            deadline,
            started_at: None,
            active: BTreeMap::new(),
            ready,
            unfinished_dependencies,
            dependents,
            timers: BTreeSet::new(),
            in_flight: 0,
            concurrency_limit: limits.concurrent.max(1),
            result_count: 0,
            ids: Arc::new(plan.ids.iter().cloned().collect()),
            planned_deletions: planned_deletions.collect(),
            limits,
            stopping: false,
            holds_deletions: false,
            outcome: ApplyOutcome {
                done: Vec::new(),
                failed: Vec::new(),
                left: Vec::new(),
                not_started: Vec::new(),
                ids: ResourceIds::new(),
                interrupted: false,
                late: false,
            },
            events: Vec::new(),
            summary_emitted: false,
        })
    }

    /// Sets the lineage: an id that is constant across runs until the cluster and its data are removed.
    #[must_use]
    pub(crate) fn with_lineage(self, lineage: &str) -> Self {
        Self { lineage: lineage.to_owned(), ..self }
    }

    /// Returns the nonce for client tokens of `kind`. Volumes use the lineage, so a killed run and its successor never
    /// create two. A constant would not do, because AWS remembers the tokens of deleted volumes.
    fn nonce_of(&self, kind: Kind) -> &str {
        if kind == Kind::Volume { &self.lineage } else { &self.nonce }
    }

    /// Returns the commands to run now. The result of each must be passed to [`ApplyMachine::finished`].
    pub(crate) fn poll(&mut self, now: Duration) -> Vec<StepCommand> {
        self.started_at.get_or_insert(now);
        let is_past_deadline = self.deadline.is_some_and(|deadline| now >= deadline);
        if is_past_deadline && !self.stopping && !self.is_over() {
            self.outcome.late = true;
            self.stop(now);
        }

        let mut commands = Vec::new();
        while self.in_flight < self.concurrency_limit {
            let Some(step) = self.resume_or_start_step(now) else { break };
            let Some(progress) = self.active.get(&step) else { continue };
            let planned = &self.plan.steps[step];
            let operation = progress.operation(planned, self.nonce_of(planned.kind()), &self.ids);
            self.in_flight += 1;
            commands.push(StepCommand { step, operation, ids: Arc::clone(&self.ids) });
        }

        if self.is_over() {
            self.emit_summary(now);
        }
        commands
    }

    /// Returns when to poll next if no result arrives first, or `None` if only results are awaited.
    #[must_use]
    pub(crate) fn wake(&self) -> Option<Duration> {
        let has_free_slot = self.in_flight < self.concurrency_limit;
        let timer = if has_free_slot { self.timers.first().map(|(at, _)| *at) } else { None };
        let deadline = if self.stopping || self.is_over() { None } else { self.deadline };
        [timer, deadline].into_iter().flatten().min()
    }

    /// Handles the result of a command.
    pub(crate) fn finished(&mut self, step: StepId, now: Duration, result: OperationResult) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.result_count += 1;
        self.adjust_concurrency(&result);

        let Some(progress) = self.active.get_mut(&step) else { return };
        let context = StepContext {
            now,
            plan: self.plan,
            step: &self.plan.steps[step],
            limits: &self.limits,
            planned_deletions: &self.planned_deletions,
            jitter: mix_jitter(self.seed, step as u64, self.result_count),
        };
        let mut events = Vec::new();
        let next = progress.advance(&context, result, &mut events);
        let id = progress.id().to_owned();

        for event in events {
            self.emit(step, now, event);
        }
        self.record_id(step, &id);
        match next {
            StepTransition::At(at) if self.stopping || self.is_futile_wait(step) => {
                self.defer_or_schedule(step, at, now);
            }
            StepTransition::At(at) => {
                self.timers.insert((at, step));
            }
            StepTransition::Done => self.complete_step(step, now, id),
            StepTransition::Failed(reason) => self.fail(step, now, reason),
        }
    }

    /// Stops gracefully: no new step starts, creations in progress finish, and waiting steps are left to the next run.
    pub(crate) fn interrupt(&mut self, now: Duration) {
        if !self.stopping && !self.is_over() {
            self.outcome.interrupted = true;
            self.stop(now);
        }
    }

    /// Whether there is nothing left to run or to wait for.
    #[must_use]
    pub(crate) fn is_over(&self) -> bool {
        self.active.is_empty() && (self.stopping || self.ready.is_empty())
    }

    /// Takes the events emitted since the last call.
    pub(crate) fn events(&mut self) -> Vec<ApplyEvent> {
        std::mem::take(&mut self.events)
    }

    /// Returns the result of the run.
    #[must_use]
    pub(crate) fn into_outcome(self) -> ApplyOutcome {
        let mut outcome = self.outcome;
        let started: BTreeSet<StepId> = outcome
            .done
            .iter()
            .chain(&outcome.left)
            .chain(outcome.failed.iter().map(|failure| &failure.step))
            .chain(self.active.keys())
            .copied()
            .collect();
        outcome.not_started = (0..self.plan.steps.len()).filter(|id| !started.contains(id)).collect();
        // Steps that are still in progress are left to the next run.
        outcome.left.extend(self.active.keys());
        outcome.ids = Arc::unwrap_or_clone(self.ids);
        outcome
    }

    /// Takes a step in progress whose timer has expired, or else starts a step whose dependencies are done.
    fn resume_or_start_step(&mut self, now: Duration) -> Option<StepId> {
        if self.timers.first().is_some_and(|(at, _)| *at <= now) {
            return self.timers.pop_first().map(|(_, step)| step);
        }
        if self.stopping {
            return None;
        }

        let step = self.ready.pop_first()?;
        debug_assert!(
            self.plan.steps[step]
                .after
                .iter()
                .all(|&dependency| self.outcome.done.contains(&dependency) || self.is_optional(dependency)),
            "step {step} starts before its dependencies are done"
        );
        debug_assert!(
            !self.active.contains_key(&step) && !self.outcome.done.contains(&step),
            "step {step} starts twice"
        );
        self.active.insert(step, StepProgress::start(&self.plan.steps[step].action, now));
        self.emit(step, now, ApplyEventKind::Started);
        Some(step)
    }

    /// Halves the concurrency limit when the cloud throttles a call, and raises it by one after each success.
    fn adjust_concurrency(&mut self, result: &OperationResult) {
        match result.failure() {
            Some(failure) if failure.class == FailureClass::Throttled => {
                self.concurrency_limit = (self.concurrency_limit / 2).max(1);
            }
            Some(_) => {}
            None => self.concurrency_limit = (self.concurrency_limit + 1).min(self.limits.concurrent.max(1)),
        }
    }

    /// Records the id of a step's resource once it is known, unless the step deletes it.
    fn record_id(&mut self, step: StepId, id: &str) {
        let step = &self.plan.steps[step];
        let is_deletion = matches!(step.action, StepAction::Delete { .. });
        if !is_deletion && !id.is_empty() && self.ids.get(&step.key).is_none_or(|known| known != id) {
            Arc::make_mut(&mut self.ids).insert(step.key.clone(), id.to_owned());
        }
    }

    /// Reports a step as done, and readies the steps that waited only for it. `id` is its resource's id in the cloud.
    fn complete_step(&mut self, step: StepId, now: Duration, id: String) {
        let Some(progress) = self.active.remove(&step) else { return };
        if is_deletion(self.plan, step) {
            self.forget_deleted_resource(step, &id);
        }

        let took_ms = millis(now.saturating_sub(progress.started));
        self.emit(step, now, ApplyEventKind::Done { id, took_ms });
        self.outcome.done.push(step);
        self.release_dependents(step);
    }

    fn release_dependents(&mut self, step: StepId) {
        for &dependent in &self.dependents[step] {
            self.unfinished_dependencies[dependent] -= 1;
            let is_held = self.holds_deletions && is_deletion(self.plan, dependent);
            if self.unfinished_dependencies[dependent] == 0 && !is_held {
                self.ready.insert(dependent);
            }
        }
    }

    /// Removes the `id` that a step has deleted from the ids that later steps use.
    fn forget_deleted_resource(&mut self, step: StepId, id: &str) {
        let key = &self.plan.steps[step].key;
        // The key may already name another resource, whose id must stay.
        if self.ids.get(key).is_some_and(|known| *known == id) {
            Arc::make_mut(&mut self.ids).remove(key);
        }
        // Lookups ignore the ids in `planned_deletions`. A resource that is identified by name or content, not by a
        // tag, may be recreated with the same id, so that id must be found again.
        if key.kind.identity() != IdentifiedBy::Tag {
            self.planned_deletions.remove(&(key.kind, id.to_owned()));
        }
    }

    fn fail(&mut self, step: StepId, now: Duration, reason: StepFailureReason) {
        self.active.remove(&step);
        let planned = &self.plan.steps[step];
        let key = planned.key.clone();
        let name = planned.name.clone();
        self.emit(step, now, ApplyEventKind::Failed { reason: reason.clone() });
        let fails_every_step = matches!(reason, StepFailureReason::Credentials { .. });
        self.outcome.failed.push(StepFailure { step, key, name, reason });

        if fails_every_step {
            self.stop(now);
        } else if self.is_optional(step) {
            self.release_dependents(step);
        } else if prevents_creation(self.plan, step) {
            self.holds_deletions = true;
            self.ready.retain(|ready| !is_deletion(self.plan, *ready));
        }
    }

    /// Whether a step's dependents run even if it fails. A volume that could not be grown still holds its node's data.
    fn is_optional(&self, step: StepId) -> bool {
        let planned = &self.plan.steps[step];
        planned.kind() == Kind::Volume && matches!(planned.action, StepAction::Update { .. })
    }

    /// After a failure a target may never become healthy, and the wait for it would only delay the error.
    fn is_futile_wait(&self, step: StepId) -> bool {
        !self.outcome.failed.is_empty()
            && self.plan.steps[step].kind() == Kind::TargetRegistration
            && self.active.get(&step).is_some_and(StepProgress::awaits_readiness)
    }

    fn stop(&mut self, now: Duration) {
        self.stopping = true;
        for (at, step) in std::mem::take(&mut self.timers) {
            self.defer_or_schedule(step, at, now);
        }
    }

    /// Leaves a waiting step to the next run. If that could lose track of a resource, the step is
    /// scheduled to continue at `at` instead.
    fn defer_or_schedule(&mut self, step: StepId, at: Duration, now: Duration) {
        if !self.active.get(&step).is_some_and(StepProgress::can_defer) {
            self.timers.insert((at, step));
            return;
        }
        if let Some(progress) = self.active.remove(&step) {
            self.emit(step, now, ApplyEventKind::Left { id: progress.id().to_owned() });
            self.outcome.left.push(step);
        }
    }

    fn emit(&mut self, step: StepId, now: Duration, news: ApplyEventKind) {
        self.events.push(ApplyEvent { at_ms: millis(now), subject: EventStep::of(self.plan, step), news });
    }

    /// Emits the run's summary event, at most once.
    fn emit_summary(&mut self, now: Duration) {
        if self.summary_emitted {
            return;
        }
        self.summary_emitted = true;

        let done = self.outcome.done.len();
        let failed = self.outcome.failed.len();
        let left = self.outcome.left.len();
        debug_assert!(
            self.stopping || failed > 0 || done == self.plan.steps.len(),
            "a run that was not stopped has dropped a step"
        );

        let news = ApplyEventKind::Summary {
            done,
            failed,
            left,
            not_started: self.plan.steps.len() - done - failed - left,
            interrupted: self.outcome.interrupted,
            took_ms: millis(now.saturating_sub(self.started_at.unwrap_or(now))),
        };
        self.events.push(ApplyEvent { at_ms: millis(now), subject: None, news });
    }
}

fn is_deletion(plan: &Plan, step: StepId) -> bool {
    matches!(plan.steps[step].action, StepAction::Delete { .. })
}

/// Whether the `failed` step, or one that depends on it, creates a resource.
fn prevents_creation(plan: &Plan, failed: StepId) -> bool {
    // Steps depend only on earlier ones, so one pass finds the indirect dependents too.
    let mut prevented = BTreeSet::from([failed]);
    for (id, step) in plan.steps.iter().enumerate() {
        if !step.after.is_disjoint(&prevented) {
            prevented.insert(id);
        }
    }
    prevented.iter().any(|id| matches!(plan.steps[*id].action, StepAction::Create { .. }))
}

/// Returns, for each step, the steps that wait for it.
fn dependents_by_step(plan: &Plan) -> Vec<Vec<StepId>> {
    let mut dependents = vec![Vec::new(); plan.steps.len()];
    for (id, step) in plan.steps.iter().enumerate() {
        for &dependency in &step.after {
            dependents[dependency].push(id);
        }
    }
    dependents
}

/// Checks that a plan has the current format and no blockers, and that each step's dependencies (`after`) precede it,
/// which rules out cycles.
fn validate_plan(plan: &Plan) -> Result<(), InvalidPlan> {
    if plan.format != FORMAT {
        return Err(InvalidPlan::Format { format: plan.format });
    }
    if let Some(first) = plan.blockers.first() {
        return Err(InvalidPlan::Blocked { count: plan.blockers.len(), first: first.to_string() });
    }
    for (step, planned) in plan.steps.iter().enumerate() {
        if let Some(&after) = planned.after.iter().find(|&&after| after >= step) {
            return Err(InvalidPlan::Order { step, after });
        }
    }
    Ok(())
}

/// Mixes the arguments into a pseudo-random number with the splitmix64 finaliser.
fn mix_jitter(seed: u64, step: u64, result_count: u64) -> u64 {
    let mut mixed = seed ^ step.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ result_count.rotate_left(32);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests;
