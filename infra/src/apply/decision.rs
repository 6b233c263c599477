//! Decides the next action after each response from the cloud.
//!
//! It is a pure function of the operation, its result, the attempts and time so far, and the limits. `progress` keeps
//! the counts. Failures are classified by the provider, and that class is trusted here.

use std::time::Duration;

use super::limits::ApplyLimits;
use crate::observed::ResourceStatus;
use crate::provider::FailureClass;
use crate::resource::Kind;

/// The first and the longest delay of an exponential backoff.
#[derive(Clone, Copy)]
struct BackoffRange {
    first_ms: u64,
    max_ms: u64,
}

const NOT_FOUND_BACKOFF: BackoffRange = BackoffRange { first_ms: 1_000, max_ms: 4_000 };
const THROTTLED_BACKOFF: BackoffRange = BackoffRange { first_ms: 1_000, max_ms: 20_000 };
const PROPAGATION_BACKOFF: BackoffRange = BackoffRange { first_ms: 500, max_ms: 5_000 };
const TRANSIENT_BACKOFF: BackoffRange = BackoffRange { first_ms: 500, max_ms: 10_000 };

const FIRST_LOOKUP_DELAY_MS: u64 = 500;
const MAX_LOOKUP_DELAY_DOUBLINGS: u32 = 4;

/// The kind of operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperationKind {
    Create,
    /// Looking up a resource that may have been created.
    Find,
    /// Applying the desired settings.
    Configure,
    /// Reading the resource's status.
    Poll,
    Delete,
}

/// The retry history of one failure class within one phase of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RetryHistory {
    /// Number of failures so far, including this one.
    pub attempt: u32,
    /// Time since the first failure.
    pub waited: Duration,
    /// A random number that spreads the retries of steps that failed together.
    pub jitter: u64,
}

/// The action to take after a failed operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Retry after a delay.
    Again { after: Duration },
    /// Look up the resource, which may have been created.
    Find,
    /// List the resources that block the deletion, then retry after a delay.
    Ask { after: Duration },
    /// Poll to confirm that the resource is deleted.
    Poll,
    /// Give up on the step for this run.
    Stop,
}

/// Returns the action to take after a failed operation.
#[must_use]
pub(crate) fn decide_after_failure(
    operation: OperationKind,
    class: FailureClass,
    history: RetryHistory,
    limits: &ApplyLimits,
) -> RetryDecision {
    let not_found_responses_needed = limits.gone_voices;
    match (operation, class) {
        (
            _,
            FailureClass::Denied
            | FailureClass::Credentials
            | FailureClass::Quota
            | FailureClass::Capacity
            | FailureClass::Invalid,
        ) => RetryDecision::Stop,
        (OperationKind::Create, FailureClass::Unknown | FailureClass::Exists) => RetryDecision::Find,
        // AWS is eventually consistent: a single "not found" may only mean that a new resource is not visible yet.
        (OperationKind::Delete, FailureClass::Gone) if history.attempt < not_found_responses_needed => {
            RetryDecision::Again { after: backoff(history, NOT_FOUND_BACKOFF) }
        }
        // Still confirm by polling: a code like `InvalidRoute.NotFound` may refer to another resource.
        (OperationKind::Delete, FailureClass::Gone) => RetryDecision::Poll,
        // Before each retry, the step asks the cloud which resources block the deletion.
        (OperationKind::Delete, FailureClass::InUse) => {
            match retry_within(history, limits.blocked, limits.in_use_interval) {
                RetryDecision::Again { after } => RetryDecision::Ask { after },
                other => other,
            }
        }
        (_, FailureClass::InUse) => retry_within(history, limits.busy, limits.in_use_interval),
        (_, FailureClass::Throttled) => retry_within(history, limits.throttled, backoff(history, THROTTLED_BACKOFF)),
        (_, FailureClass::NotYet) => retry_within(history, limits.not_yet, backoff(history, PROPAGATION_BACKOFF)),
        // A referenced resource is either too new to be visible or really deleted.
        (_, FailureClass::Gone) => retry_within(history, limits.invisible, backoff(history, PROPAGATION_BACKOFF)),
        // All operations except creation are idempotent, so an unknown outcome can be retried.
        (_, FailureClass::Transient | FailureClass::Unknown | FailureClass::Exists) => {
            retry_within(history, limits.transient, backoff(history, TRANSIENT_BACKOFF))
        }
    }
}

/// Attempts after a late tag, even if waiting behind other steps has used up the time limit.
const MIN_LATE_TAG_ATTEMPTS: u32 = 5;

/// An earlier call of the run that can explain a denial, because the policies depend on the cluster's tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DenialCause {
    /// The run tags a resource that already exists. Only tags that are given at creation take effect at once.
    LateTag,
    /// The resource may be deleted already, and then has no tags.
    RepeatedDeletion,
}

/// Returns the action to take after a denial that may not mean a missing permission.
pub(super) fn decide_after_denial(cause: DenialCause, history: RetryHistory, limits: &ApplyLimits) -> RetryDecision {
    match cause {
        // A tag added to an existing resource reaches the policies with a delay. The first attempts ignore the time
        // limit, which waiting behind other steps may have used up.
        DenialCause::LateTag if history.attempt < MIN_LATE_TAG_ATTEMPTS => {
            RetryDecision::Again { after: backoff(history, PROPAGATION_BACKOFF) }
        }
        DenialCause::LateTag => retry_within(history, limits.invisible, backoff(history, PROPAGATION_BACKOFF)),
        // The resource may be deleted already, and so lack the tag that the policies require.
        DenialCause::RepeatedDeletion => RetryDecision::Poll,
    }
}

fn retry_within(history: RetryHistory, limit: Duration, after: Duration) -> RetryDecision {
    if history.waited >= limit { RetryDecision::Stop } else { RetryDecision::Again { after } }
}

/// Returns a delay that doubles from `first_ms` up to `max_ms` milliseconds, with jitter of 50 to 100 %.
fn backoff(history: RetryHistory, BackoffRange { first_ms, max_ms }: BackoffRange) -> Duration {
    let doubled = first_ms.saturating_mul(1 << history.attempt.saturating_sub(1).min(16)).min(max_ms);
    let half = doubled / 2;
    Duration::from_millis(half + history.jitter % (doubled - half + 1))
}

/// The reason for looking up a resource after a failed create call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupCause {
    /// The outcome of the create call is unknown.
    Unknown,
    /// The cloud reported that the resource already exists.
    Exists,
}

/// The action to take after looking up a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupDecision {
    /// Use the first match. The next plan handles duplicates.
    Adopt,
    /// No match is visible yet: repeat the lookup after a delay.
    Again { after: Duration },
    /// The resource was not created: retry with the same client token.
    Create,
    /// The resource exists but does not belong to this cluster.
    Foreign,
    /// Creation was retried too often.
    Stop,
}

/// Returns the action to take after a lookup with `found` matches. `recreated` counts earlier
/// [`LookupDecision::Create`] decisions, `waited` is the time since the first lookup, and `polled` counts the lookups
/// from 1.
#[must_use]
pub(crate) fn decide_after_lookup(
    cause: LookupCause,
    found: usize,
    polled: u32,
    waited: Duration,
    recreated: u32,
    limits: &ApplyLimits,
) -> LookupDecision {
    if found > 0 {
        return LookupDecision::Adopt;
    }

    // A new resource may not be visible yet, so an empty result is believed only after a timeout.
    let unknown_outcome_timeout = limits.soak;
    let timeout = match cause {
        LookupCause::Unknown => unknown_outcome_timeout,
        LookupCause::Exists => limits.invisible,
    };
    if waited < timeout {
        let doublings = polled.saturating_sub(1).min(MAX_LOOKUP_DELAY_DOUBLINGS);
        let delay = Duration::from_millis(FIRST_LOOKUP_DELAY_MS << doublings);
        return LookupDecision::Again { after: delay.min(timeout - waited) };
    }

    match cause {
        // The name is taken, yet the cluster has no such resource, so someone else owns it.
        LookupCause::Exists => LookupDecision::Foreign,
        LookupCause::Unknown if recreated < limits.recreations => LookupDecision::Create,
        LookupCause::Unknown => LookupDecision::Stop,
    }
}

/// The decision after polling a resource that should become ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadyDecision {
    Done,
    /// The resource is not ready yet: poll again after a delay.
    Again {
        after: Duration,
        /// The resource's pending state, for progress output.
        what: String,
    },
    /// The resource has failed permanently.
    Broken {
        reason: String,
    },
    /// The resource is being deleted: either it already was when it was adopted, or another client is deleting it.
    Leaving {
        /// The resource's state, as the cloud reports it.
        state: String,
    },
    Vanished,
    TimedOut {
        /// The resource's last pending state before the timeout.
        what: String,
    },
}

/// Evaluates the status of a resource that should become ready. `waited` is the time since the first poll.
#[must_use]
pub(crate) fn decide_readiness(
    kind: Kind,
    condition: ResourceStatus,
    waited: Duration,
    limits: &ApplyLimits,
) -> ReadyDecision {
    let poll_again = |what: String| ReadyDecision::Again { after: poll_interval(waited), what };
    match condition {
        ResourceStatus::Ready => ReadyDecision::Done,
        ResourceStatus::Pending { state } if waited < limits.ready(kind) => poll_again(state),
        ResourceStatus::Pending { state } => ReadyDecision::TimedOut { what: state },
        ResourceStatus::Failed { reason } => ReadyDecision::Broken { reason },
        ResourceStatus::Deleting { state } => ReadyDecision::Leaving { state },
        ResourceStatus::Gone if waited < limits.invisible => poll_again("to become visible".to_owned()),
        ResourceStatus::Gone => ReadyDecision::Vanished,
    }
}

/// The decision after polling a resource that is being deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DeleteDecision {
    Done,
    /// The resource is not deleted yet: poll again after a delay.
    Again {
        after: Duration,
        /// The resource's pending state, for progress output.
        what: String,
    },
    /// The deletion has had no visible effect: repeat it.
    Delete,
    TimedOut {
        /// The resource's last pending state before the timeout.
        what: String,
    },
}

/// Evaluates the status of a resource that is being deleted. `waited` is the time since the first accepted delete call,
/// and `since_last_delete` the time since the last.
#[must_use]
pub(crate) fn decide_deletion(
    kind: Kind,
    condition: &ResourceStatus,
    waited: Duration,
    since_last_delete: Duration,
    limits: &ApplyLimits,
) -> DeleteDecision {
    let timed_out = waited >= limits.gone(kind);
    match condition {
        ResourceStatus::Gone => DeleteDecision::Done,
        ResourceStatus::Deleting { state } if timed_out => DeleteDecision::TimedOut { what: state.clone() },
        _ if timed_out => DeleteDecision::TimedOut { what: "to be deleted".to_owned() },
        ResourceStatus::Deleting { state } => {
            DeleteDecision::Again { after: poll_interval(waited), what: state.clone() }
        }
        ResourceStatus::Ready | ResourceStatus::Pending { .. } | ResourceStatus::Failed { .. } => {
            if since_last_delete < limits.delete_again {
                DeleteDecision::Again { after: poll_interval(waited), what: "to be deleted".to_owned() }
            } else {
                DeleteDecision::Delete
            }
        }
    }
}

/// Returns the poll interval: a quarter of the wait so far. It starts short because most resources are ready at once.
fn poll_interval(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(200), Duration::from_secs(5))
}

#[cfg(test)]
mod tests;
