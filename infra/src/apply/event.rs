//! Progress events of a run, each serializable as one line of JSON.
//!
//! Events are informational: no decision depends on them, so losing one is harmless. Times are milliseconds on the
//! run's clock.

use serde::Serialize;

use super::reason::StepFailureReason;
use crate::plan::{Plan, StepAction, StepId};
use crate::provider::{CloudFailure, ResourceHolder};
use crate::resource::ResourceKey;

/// The step that an event refers to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EventStep {
    /// The step's index in the plan.
    pub step: StepId,
    pub key: ResourceKey,
    pub name: String,
    pub verb: StepVerb,
}

impl EventStep {
    pub(super) fn of(plan: &Plan, step: StepId) -> Option<Self> {
        plan.steps.get(step).map(|found| Self {
            step,
            key: found.key.clone(),
            name: found.name.clone(),
            verb: StepVerb::of(&found.action),
        })
    }
}

/// The kind of a step's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum StepVerb {
    Create,
    /// Changes a resource in place.
    Update,
    /// Waits for a pending resource.
    Await,
    Delete,
}

impl StepVerb {
    const fn of(action: &StepAction) -> Self {
        match action {
            StepAction::Create { .. } => Self::Create,
            StepAction::Update { .. } => Self::Update,
            StepAction::Await { .. } => Self::Await,
            StepAction::Delete { .. } => Self::Delete,
        }
    }
}

/// The type and payload of an [`ApplyEvent`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum ApplyEventKind {
    Started,
    /// A create call seemed to fail, but the resource was found and is used.
    Adopted {
        id: String,
    },
    /// The step is waiting for the resource. Emitted whenever the pending state changes.
    Waiting {
        id: String,
        /// The resource's pending state, for example `provisioning`.
        what: String,
        /// Start of the wait, on the run's clock.
        since_ms: u64,
    },
    /// An operation failed and will be retried.
    Retrying {
        failure: CloudFailure,
        after_ms: u64,
        /// Number of failures of this class so far, including this one.
        attempt: u32,
    },
    /// The resource is in use and cannot be deleted yet. Emitted whenever the holders change.
    Blocked {
        /// The resources that block the deletion; empty if none could be identified.
        holders: Vec<ResourceHolder>,
        /// Time of the first refusal, on the run's clock.
        since_ms: u64,
        /// Time at which the step gives up, on the run's clock.
        until_ms: u64,
    },
    /// The resource has failed and is being recreated.
    Replacing {
        /// The reason that the resource failed, usually as reported by the cloud.
        why: String,
        id: String,
    },
    Done {
        id: String,
        took_ms: u64,
    },
    /// The step failed. The steps that depend on it do not start.
    Failed {
        #[serde(flatten)]
        reason: StepFailureReason,
    },
    /// The run is stopping or has failed, so this waiting step is left to the next run.
    Left {
        id: String,
    },
    /// The last event of a run, with step counts.
    Summary {
        done: usize,
        failed: usize,
        /// Number of waiting steps that were left to the next run.
        left: usize,
        not_started: usize,
        /// Whether the run was interrupted.
        interrupted: bool,
        took_ms: u64,
    },
}

/// A progress event of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ApplyEvent {
    /// The time of the event in milliseconds, on the run's clock.
    pub at_ms: u64,
    /// The step that the event refers to; `None` for the final summary.
    #[serde(flatten)]
    pub subject: Option<EventStep>,
    #[serde(flatten)]
    pub news: ApplyEventKind,
}
