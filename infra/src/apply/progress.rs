//! The state machine of a single step: its current phase, and the transition after each result.
//!
//! It keeps the counts and times that `decision` needs, and knows nothing of other steps or of the cloud. `machine`
//! schedules its operations and passes it their results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::decision::{
    self, DeleteDecision, DenialCause, LookupCause, LookupDecision, OperationKind, ReadyDecision, RetryDecision,
    RetryHistory,
};
use super::event::ApplyEventKind;
use super::limits::{ApplyLimits, ApplySafeguard};
use super::machine::{CloudOperation, OperationResult};
use super::reason::StepFailureReason;
use super::token::client_token;
use crate::observed::ResourceStatus;
use crate::plan::{Plan, PlanStep, StepAction};
use crate::provider::{CloudFailure, FailureClass, ResourceHolder, ResourceIds};
use crate::resource::{CLUSTER_TAG, DesiredResource, Kind, Spec};

/// The state of the run that a step needs to advance.
pub(super) struct StepContext<'a> {
    pub(super) now: Duration,
    pub(super) plan: &'a Plan,
    pub(super) step: &'a PlanStep,
    pub(super) limits: &'a ApplyLimits,
    /// Resources that the plan deletes, which must never be adopted.
    pub(super) planned_deletions: &'a BTreeSet<(Kind, String)>,
    /// A random number that differs for each step and result.
    pub(super) jitter: u64,
}

/// A step's next action after a result.
#[derive(Debug)]
pub(super) enum StepTransition {
    /// Run [`StepProgress::operation`] at this time.
    At(Duration),
    Done,
    Failed(StepFailureReason),
}

#[derive(Debug)]
enum StepPhase {
    Creating,
    Finding {
        cause: LookupCause,
        failure: CloudFailure,
        polled: u32,
    },
    Configuring,
    AwaitingReady,
    Deleting,
    /// The deletion was refused: list the resources that block it, then retry.
    ListingHolders {
        retry_at: Duration,
    },
    AwaitingDeletion,
}

#[derive(Debug)]
struct FailureCount {
    count: u32,
    since: Duration,
}

/// When the cloud accepted the first and the last delete call.
#[derive(Debug, Clone, Copy)]
struct DeletionTimes {
    first: Duration,
    last: Duration,
}

/// The state of a step in progress.
#[derive(Debug)]
pub(super) struct StepProgress {
    pub(super) started: Duration,
    phase: StepPhase,
    /// The time at which the step's current phase began.
    phase_started: Duration,
    id: Option<String>,
    /// Failures in this phase by class, because each class has its own timeout.
    failures_by_class: BTreeMap<FailureClass, FailureCount>,
    /// Number of times that the create call was repeated after a lookup.
    repeated_creates: u32,
    /// Number of times that the resource failed and was replaced.
    replacement_count: u32,
    /// Whether to recreate the resource after the current deletion.
    recreate_after_delete: bool,
    /// Ids of failed resources, which must not be adopted.
    failed_ids: BTreeSet<String>,
    deletion_times: Option<DeletionTimes>,
    holders: Vec<ResourceHolder>,
    last_reported_wait: Option<String>,
    /// A persistent "not found" from configuring. The next poll shows whether the resource or a dependency is missing.
    configure_not_found: Option<CloudFailure>,
    /// Whether a deletion was denied before. The second denial is final.
    was_deletion_denied: bool,
}

impl StepProgress {
    pub(super) fn start(action: &StepAction, now: Duration) -> Self {
        let (phase, id) = match action {
            StepAction::Create { .. } => (StepPhase::Creating, None),
            StepAction::Update { id, .. } => (StepPhase::Configuring, Some(id.clone())),
            StepAction::Await { id, .. } => (StepPhase::AwaitingReady, Some(id.clone())),
            StepAction::Delete { found } => (StepPhase::Deleting, Some(found.id.clone())),
        };
        Self {
            started: now,
            phase,
            phase_started: now,
            id,
            failures_by_class: BTreeMap::new(),
            repeated_creates: 0,
            replacement_count: 0,
            recreate_after_delete: false,
            failed_ids: BTreeSet::new(),
            deletion_times: None,
            holders: Vec::new(),
            last_reported_wait: None,
            configure_not_found: None,
            was_deletion_denied: false,
        }
    }

    /// Returns the resource's id, or an empty string until it is known.
    pub(super) fn id(&self) -> &str {
        self.id.as_deref().unwrap_or_default()
    }

    /// Returns whether the step can be left to the next run without losing track of a resource.
    pub(super) fn can_defer(&self) -> bool {
        match self.phase {
            StepPhase::AwaitingReady | StepPhase::AwaitingDeletion => true,
            // A create call is retried only if the previous one was refused or left no visible resource.
            StepPhase::Creating => true,
            // A deletion that was refused as "in use" has left the resource in place for the next run to find.
            StepPhase::Deleting => self.failures_by_class.contains_key(&FailureClass::InUse),
            StepPhase::Finding { .. } | StepPhase::Configuring | StepPhase::ListingHolders { .. } => false,
        }
    }

    pub(super) const fn awaits_readiness(&self) -> bool {
        matches!(self.phase, StepPhase::AwaitingReady)
    }

    /// Returns the operation for the current phase.
    pub(super) fn operation(&self, step: &PlanStep, nonce: &str, ids: &ResourceIds) -> CloudOperation {
        let id = self.id().to_owned();
        match self.phase {
            StepPhase::Creating => {
                // Only a delete step lacks a desired resource, and it never enters this phase.
                let token =
                    desired_resource(step).map(|desired| client_token(nonce, desired, ids, self.replacement_count));
                CloudOperation::Create { token: token.unwrap_or_default() }
            }
            StepPhase::Finding { .. } => CloudOperation::Find,
            StepPhase::Configuring => CloudOperation::Configure { id, fresh: self.needs_full_configuration(step) },
            StepPhase::AwaitingReady | StepPhase::AwaitingDeletion => CloudOperation::Poll { id },
            StepPhase::Deleting => CloudOperation::Delete { id },
            StepPhase::ListingHolders { .. } => CloudOperation::Holders { id },
        }
    }

    /// Returns whether to apply all settings rather than only the planned changes.
    fn needs_full_configuration(&self, step: &PlanStep) -> bool {
        !matches!(step.action, StepAction::Update { .. }) || self.replacement_count > 0
    }

    /// Handles the result of the last operation.
    pub(super) fn advance(
        &mut self,
        context: &StepContext<'_>,
        result: OperationResult,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        match result {
            // These kinds need neither configuring nor polling.
            OperationResult::Made(Ok(id)) if context.step.kind().is_made_at_once() => {
                self.id = Some(id);
                StepTransition::Done
            }
            OperationResult::Made(Ok(id)) => self.on_created(context, id),
            OperationResult::Made(Err(failure)) => self.on_failure(context, OperationKind::Create, failure, events),
            OperationResult::Found(Ok(found)) => self.on_lookup_result(context, found, events),
            OperationResult::Found(Err(failure)) => self.on_failure(context, OperationKind::Find, failure, events),
            OperationResult::Configured(Ok(())) => self.on_configured(context),
            OperationResult::Configured(Err(failure)) => {
                self.on_failure(context, OperationKind::Configure, failure, events)
            }
            // The cloud has terminated the resource on its own. That is a problem unless the step is deleting it
            // anyway.
            OperationResult::Seen(Err(failure))
                if failure.is_termination() && !matches!(self.phase, StepPhase::AwaitingDeletion) =>
            {
                self.on_terminated(context, failure.message, events)
            }
            OperationResult::Seen(Err(failure)) if failure.class == FailureClass::Gone => {
                self.on_status(context, ResourceStatus::Gone, events)
            }
            OperationResult::Seen(Ok(condition)) => self.on_status(context, condition, events),
            OperationResult::Seen(Err(failure)) => self.on_failure(context, OperationKind::Poll, failure, events),
            OperationResult::Deleted(Ok(())) => self.on_delete_accepted(context),
            OperationResult::Deleted(Err(failure)) => self.on_failure(context, OperationKind::Delete, failure, events),
            OperationResult::Held(holders) => self.on_holders(context, holders, events),
        }
    }

    fn enter(&mut self, phase: StepPhase, at: Duration) -> StepTransition {
        self.phase = phase;
        self.phase_started = at;
        self.failures_by_class.clear();
        StepTransition::At(at)
    }

    fn on_created(&mut self, context: &StepContext<'_>, id: String) -> StepTransition {
        self.id = Some(id);
        self.enter(StepPhase::Configuring, context.now)
    }

    fn on_configured(&mut self, context: &StepContext<'_>) -> StepTransition {
        if context.limits.is_disabled(ApplySafeguard::WaitForReady) || context.step.kind().is_made_at_once() {
            return StepTransition::Done;
        }
        self.enter(StepPhase::AwaitingReady, context.now)
    }

    fn on_delete_accepted(&mut self, context: &StepContext<'_>) -> StepTransition {
        if context.limits.is_disabled(ApplySafeguard::WaitForGone) || context.step.kind().is_made_at_once() {
            return self.on_deleted(context);
        }
        self.poll_whether_gone(context)
    }

    fn poll_whether_gone(&mut self, context: &StepContext<'_>) -> StepTransition {
        let first = self.deletion_times.map_or(context.now, |deleted| deleted.first);
        self.deletion_times = Some(DeletionTimes { first, last: context.now });
        self.enter(StepPhase::AwaitingDeletion, context.now)
    }

    /// Handles a completed deletion: finishes the step, or schedules the replacement.
    fn on_deleted(&mut self, context: &StepContext<'_>) -> StepTransition {
        if !self.recreate_after_delete {
            return StepTransition::Done;
        }
        self.recreate_after_delete = false;
        self.deletion_times = None;

        // Each replacement waits longer, because the usual cause is a dependency that has not propagated yet.
        let backoff = context.limits.before_replacement * self.replacement_count;
        self.enter(StepPhase::Creating, context.now + backoff)
    }

    /// Counts a failed operation, then retries it, investigates the failure, or fails the step.
    fn on_failure(
        &mut self,
        context: &StepContext<'_>,
        operation: OperationKind,
        failure: CloudFailure,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        let history = self.count_failure(context, failure.class);
        let RetryHistory { attempt, waited, .. } = history;

        match self.decide_retry(context, operation, &failure, history) {
            RetryDecision::Again { after } => {
                let after_ms = millis(after);
                events.push(ApplyEventKind::Retrying { failure, after_ms, attempt });
                StepTransition::At(context.now + after)
            }
            RetryDecision::Find => self.start_lookup(context, failure, events),
            RetryDecision::Ask { after } => {
                // The step lists the resources that block the deletion before it retries. It bypasses `enter`, which
                // would forget how long the deletion has been blocked.
                self.phase = StepPhase::ListingHolders { retry_at: context.now + after };
                StepTransition::At(context.now)
            }
            RetryDecision::Poll => self.poll_whether_gone(context),
            RetryDecision::Stop if (operation, failure.class) == (OperationKind::Configure, FailureClass::Gone) => {
                // "Not found" may mean the resource or one of its dependencies. One poll shows which is missing.
                self.configure_not_found = Some(failure);
                self.enter(StepPhase::AwaitingReady, context.now)
            }
            RetryDecision::Stop => StepTransition::Failed(StepFailureReason::from_failure(
                failure,
                operation,
                attempt,
                waited,
                &self.holders,
            )),
        }
    }

    /// Decides how to continue after a failure, and remembers whether it was a denied deletion.
    fn decide_retry(
        &mut self,
        context: &StepContext<'_>,
        operation: OperationKind,
        failure: &CloudFailure,
        history: RetryHistory,
    ) -> RetryDecision {
        let limits = context.limits.for_kind(context.step.kind());
        let decision = match self.explain_denial(context, operation, failure) {
            Some(cause) => decision::decide_after_denial(cause, history, &limits),
            None => decision::decide_after_failure(operation, failure.class, history, &limits),
        };
        // The flag is set after the decision, because `explain_denial` must see only earlier denials.
        self.was_deletion_denied |= operation == OperationKind::Delete && failure.class == FailureClass::Denied;
        decision
    }

    /// Counts a failure, and returns the history of its class in the current phase.
    fn count_failure(&mut self, context: &StepContext<'_>, class: FailureClass) -> RetryHistory {
        let failures = self.failures_by_class.entry(class).or_insert(FailureCount { count: 0, since: context.now });
        failures.count = failures.count.saturating_add(1);
        let waited = context.now.saturating_sub(failures.since);
        RetryHistory { attempt: failures.count, waited, jitter: context.jitter }
    }

    /// Returns a cause for "access denied" other than a missing permission. The IAM policies allow calls only on
    /// resources with the cluster's tag, so AWS also denies them if the resource is gone or was only just tagged.
    fn explain_denial(
        &self,
        context: &StepContext<'_>,
        operation: OperationKind,
        failure: &CloudFailure,
    ) -> Option<DenialCause> {
        if failure.class != FailureClass::Denied {
            return None;
        }

        let inconclusive_failures = [FailureClass::Transient, FailureClass::Unknown, FailureClass::Gone];
        let may_be_deleted = self.deletion_times.is_some()
            || inconclusive_failures.iter().any(|class| self.failures_by_class.contains_key(class));
        let is_first_denied_deletion = operation == OperationKind::Delete && !self.was_deletion_denied;
        if is_first_denied_deletion && may_be_deleted {
            return Some(DenialCause::RepeatedDeletion);
        }

        // Waiting for the tag cannot help the call that sets it.
        let is_tagging_call = failure.action == "ec2:CreateTags";
        if !is_tagging_call && depends_on_late_tag(context.plan, context.step) {
            return Some(DenialCause::LateTag);
        }
        None
    }

    /// Starts looking for a resource that may exist although its create call failed.
    fn start_lookup(
        &mut self,
        context: &StepContext<'_>,
        failure: CloudFailure,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        let cause = if failure.class == FailureClass::Exists { LookupCause::Exists } else { LookupCause::Unknown };
        events.push(ApplyEventKind::Retrying {
            failure: failure.clone(),
            after_ms: 0,
            attempt: self.repeated_creates + 1,
        });

        // Repeating a call with an unknown outcome could create a duplicate. The safeguard is disabled only in the test
        // that demonstrates this.
        if cause == LookupCause::Unknown && context.limits.is_disabled(ApplySafeguard::FindAfterUnknown) {
            return self.enter(StepPhase::Creating, context.now);
        }
        self.enter(StepPhase::Finding { cause, failure, polled: 0 }, context.now)
    }

    /// Handles the `ids` that a lookup found after a failed create call: adopts one, tries again, or fails the step.
    fn on_lookup_result(
        &mut self,
        context: &StepContext<'_>,
        mut ids: Vec<String>,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        // A failed resource can survive its deletion if it was not yet visible to the delete call. Delete it again.
        let may_delete_again = self.is_lookup_after_conflict() && self.repeated_creates < context.limits.recreations;
        if may_delete_again && let Some(id) = ids.iter().find(|id| self.failed_ids.contains(*id)) {
            self.id = Some(id.clone());
            self.recreate_after_delete = true;
            self.repeated_creates += 1;
            return self.enter(StepPhase::Deleting, context.now);
        }

        // The lookup can still list a resource that this run deletes, and adopting it would leave the cluster without
        // one. Only tests disable this filter.
        if !context.limits.is_disabled(ApplySafeguard::NeverAdoptDeleted) {
            let kind = context.step.kind();
            ids.retain(|id| !context.planned_deletions.contains(&(kind, id.clone())) && !self.failed_ids.contains(id));
        }

        self.failures_by_class.clear();
        self.adopt_or_retry(context, ids, events)
    }

    /// Adopts one of `ids`. If there is none, the step repeats the lookup or the create call, or fails.
    fn adopt_or_retry(
        &mut self,
        context: &StepContext<'_>,
        mut ids: Vec<String>,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        let waited = context.now.saturating_sub(self.phase_started);
        // Only the `Finding` phase requests a lookup, so a result in any other phase is ignored.
        let StepPhase::Finding { cause, failure, polled } = &mut self.phase else {
            return StepTransition::At(context.now);
        };

        *polled += 1;
        match decision::decide_after_lookup(*cause, ids.len(), *polled, waited, self.repeated_creates, context.limits) {
            LookupDecision::Adopt => {
                // Adopting the lowest id makes the choice independent of the order of the listing.
                ids.sort_unstable();
                let id = ids.swap_remove(0);
                events.push(ApplyEventKind::Adopted { id: id.clone() });
                self.on_created(context, id)
            }
            LookupDecision::Again { after } => StepTransition::At(context.now + after),
            LookupDecision::Create => {
                self.repeated_creates += 1;
                self.enter(StepPhase::Creating, context.now)
            }
            LookupDecision::Foreign => StepTransition::Failed(StepFailureReason::Foreign { failure: failure.clone() }),
            LookupDecision::Stop => StepTransition::Failed(StepFailureReason::GaveUp {
                failure: failure.clone(),
                attempts: self.repeated_creates + 1,
                waited_seconds: context.now.saturating_sub(self.started).as_secs(),
            }),
        }
    }

    /// Returns whether the current lookup follows an "already exists" error.
    const fn is_lookup_after_conflict(&self) -> bool {
        matches!(self.phase, StepPhase::Finding { cause: LookupCause::Exists, .. })
    }

    /// Handles the status that a successful poll returned. The success resets the retry limits.
    fn on_status(
        &mut self,
        context: &StepContext<'_>,
        status: ResourceStatus,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        self.failures_by_class.clear();
        match self.phase {
            StepPhase::AwaitingDeletion => self.check_deletion(context, &status, events),
            _ => self.check_readiness(context, status, events),
        }
    }

    /// Finishes the step if its resource is ready. Otherwise it keeps waiting, replaces the resource, or fails.
    fn check_readiness(
        &mut self,
        context: &StepContext<'_>,
        status: ResourceStatus,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        let waited = context.now.saturating_sub(self.phase_started);
        let kind = context.step.kind();

        // Configuring kept failing with "not found". If the resource itself exists, a dependency is missing.
        if let Some(failure) = self.configure_not_found.take() {
            return match status {
                ResourceStatus::Gone => self.on_vanished(context, events),
                _ => StepTransition::Failed(StepFailureReason::Vanished { what: failure.to_string() }),
            };
        }

        match decision::decide_readiness(kind, status, waited, context.limits) {
            ReadyDecision::Done => StepTransition::Done,
            ReadyDecision::Again { after, what } => self.wait(context, after, what, events),
            ReadyDecision::Broken { reason } => self.replace(context, reason, events),
            ReadyDecision::Leaving { state } if self.may_replace(context) => {
                self.replace_once_deleted(context, &state, events)
            }
            ReadyDecision::Leaving { state } => StepTransition::Failed(StepFailureReason::Vanished {
                what: format!("{} is being deleted ({state})", self.id()),
            }),
            ReadyDecision::Vanished => self.on_vanished(context, events),
            ReadyDecision::TimedOut { what } => {
                StepTransition::Failed(StepFailureReason::TimedOut { what, waited_seconds: waited.as_secs() })
            }
        }
    }

    /// Replaces a resource that the cloud is already deleting. `state` is its status as the cloud names it.
    fn replace_once_deleted(
        &mut self,
        context: &StepContext<'_>,
        state: &str,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        events.push(ApplyEventKind::Replacing {
            why: format!("it is being deleted ({state})"),
            id: self.id().to_owned(),
        });
        self.mark_for_replacement();
        // The deletion is already under way, so the step only waits for it.
        self.deletion_times = Some(DeletionTimes { first: context.now, last: context.now });
        self.enter(StepPhase::AwaitingDeletion, context.now)
    }

    /// Handles a resource that is missing after its creation. The cloud may have recognised the client token and
    /// returned a resource that has since been deleted.
    fn on_vanished(&mut self, context: &StepContext<'_>, events: &mut Vec<ApplyEventKind>) -> StepTransition {
        if !self.may_replace(context) {
            return StepTransition::Failed(StepFailureReason::Vanished { what: self.id().to_owned() });
        }
        events.push(ApplyEventKind::Replacing { why: "it no longer exists".to_owned(), id: self.id().to_owned() });
        self.mark_for_replacement();
        self.on_deleted(context)
    }

    /// Recreates a resource that the cloud terminated. If that keeps happening, the step fails with the last reason.
    fn on_terminated(
        &mut self,
        context: &StepContext<'_>,
        why: String,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        // The termination explains any earlier "not found", which must not count against the replacement.
        self.configure_not_found = None;
        match self.replace(context, why, events) {
            failed @ StepTransition::Failed(_) => failed,
            // The resource is gone already, so the deletion that `replace` has scheduled is skipped.
            _ => self.on_deleted(context),
        }
    }

    /// Whether the step may recreate its resource. Only the planner may replace one that predates this run.
    fn may_replace(&self, context: &StepContext<'_>) -> bool {
        self.replacement_count < context.limits.replacements
            && !matches!(context.step.action, StepAction::Update { .. })
    }

    /// Starts deleting a broken resource in order to recreate it, or fails the step if it may not be replaced.
    fn replace(&mut self, context: &StepContext<'_>, why: String, events: &mut Vec<ApplyEventKind>) -> StepTransition {
        if !self.may_replace(context) {
            return StepTransition::Failed(StepFailureReason::Broken { why, times: self.replacement_count + 1 });
        }
        events.push(ApplyEventKind::Replacing { why, id: self.id().to_owned() });
        self.mark_for_replacement();
        self.enter(StepPhase::Deleting, context.now)
    }

    fn mark_for_replacement(&mut self) {
        self.replacement_count += 1;
        self.recreate_after_delete = true;
        self.deletion_times = None;
        self.failed_ids.extend(self.id.clone());
    }

    /// Handles the status of a resource that should disappear: moves on, waits, deletes it again, or times out.
    fn check_deletion(
        &mut self,
        context: &StepContext<'_>,
        status: &ResourceStatus,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        // If the cloud has accepted no delete call, the wait counts from the start of this phase.
        let deleted =
            self.deletion_times.unwrap_or(DeletionTimes { first: self.phase_started, last: self.phase_started });
        let waited = context.now.saturating_sub(deleted.first);
        let since_last_delete = context.now.saturating_sub(deleted.last);
        match decision::decide_deletion(context.step.kind(), status, waited, since_last_delete, context.limits) {
            DeleteDecision::Done => self.on_deleted(context),
            DeleteDecision::Again { after, what } => self.wait(context, after, what, events),
            DeleteDecision::Delete => self.enter(StepPhase::Deleting, context.now),
            DeleteDecision::TimedOut { what } => {
                StepTransition::Failed(StepFailureReason::TimedOut { what, waited_seconds: waited.as_secs() })
            }
        }
    }

    /// Reports the resources that block a deletion (its `holders`) when they change, and schedules the next attempt.
    fn on_holders(
        &mut self,
        context: &StepContext<'_>,
        holders: Result<Vec<ResourceHolder>, CloudFailure>,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        // Only `ListingHolders` asks for the holders, so a result in any other phase is ignored.
        let StepPhase::ListingHolders { retry_at } = self.phase else { return StepTransition::At(context.now) };
        // Calling `enter` would clear the record of refusals, and so restart their timeout.
        self.phase = StepPhase::Deleting;
        let refusals = self.failures_by_class.get(&FailureClass::InUse);
        let blocked_since = refusals.map_or(context.now, |refusals| refusals.since);
        let is_first_refusal = refusals.is_some_and(|refusals| refusals.count == 1);

        // Holders are only informational, so keep the previous list if the query failed.
        let holders = holders.unwrap_or_else(|_| self.holders.clone());
        if is_first_refusal || holders != self.holders {
            events.push(ApplyEventKind::Blocked {
                holders: holders.clone(),
                since_ms: millis(blocked_since),
                until_ms: millis(blocked_since + context.limits.for_kind(context.step.kind()).blocked),
            });
        }
        self.holders = holders;
        StepTransition::At(retry_at.max(context.now))
    }

    /// Schedules the next poll after `delay`. It reports `what` the step waits for only when that changes.
    fn wait(
        &mut self,
        context: &StepContext<'_>,
        delay: Duration,
        what: String,
        events: &mut Vec<ApplyEventKind>,
    ) -> StepTransition {
        if self.last_reported_wait.as_ref() != Some(&what) {
            events.push(ApplyEventKind::Waiting {
                id: self.id().to_owned(),
                what: what.clone(),
                since_ms: millis(self.phase_started),
            });
            self.last_reported_wait = Some(what);
        }
        StepTransition::At(context.now + delay)
    }
}

/// Returns whether a step changes a security group that may get the cluster's tag only during this plan.
fn depends_on_late_tag(plan: &Plan, step: &PlanStep) -> bool {
    let restores_tag = |other: &PlanStep| match &other.action {
        StepAction::Update { changes, .. } if other.kind() == Kind::SecurityGroup => {
            changes.iter().any(|change| change.field.strip_prefix("tag ") == Some(CLUSTER_TAG))
        }
        _ => false,
    };
    match desired_resource(step).map(|resource| &resource.spec) {
        // AWS creates a VPC's default group without tags.
        Some(Spec::SecurityGroup(group)) => group.default,
        // A rule may belong to a group whose lost tag another step restores.
        _ => step.kind() == Kind::SecurityGroupRule && plan.steps.iter().any(restores_tag),
    }
}

/// Returns the step's desired resource, or `None` for a deletion.
pub(super) const fn desired_resource(step: &PlanStep) -> Option<&DesiredResource> {
    match &step.action {
        StepAction::Create { resource } | StepAction::Update { resource, .. } | StepAction::Await { resource, .. } => {
            Some(resource)
        }
        StepAction::Delete { .. } => None,
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
