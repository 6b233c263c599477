//! Builds the failures that the coordinator reports, with the epoch and partition that an error response shows.
//!
//! The caller always chooses [`Applied`], because only it knows whether a request left this node.

use super::route::KeyRoute;
use crate::node::operation::FailedOperation;
use crate::peer::{FailureKind, OperationFailure};

/// Whether a failed operation may still take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Applied {
    No,
    Maybe,
}

impl Applied {
    pub(super) fn maybe_if(may_be_applied: bool) -> Self {
        if may_be_applied { Self::Maybe } else { Self::No }
    }
}

pub(super) fn unreachable_replicas(route: &KeyRoute, applied: Applied) -> FailedOperation {
    let kind = FailureKind::QuorumUnavailable;
    with_context(route, OperationFailure { kind, may_be_applied: applied == Applied::Maybe, required: 1, received: 0 })
}

/// Returns a timeout during which this node counted no responses, such as one in a queue or at another coordinator.
pub(super) fn timed_out(route: &KeyRoute, applied: Applied) -> FailedOperation {
    from_kind(route, FailureKind::Deadline, applied)
}

pub(super) fn from_kind(route: &KeyRoute, kind: FailureKind, applied: Applied) -> FailedOperation {
    with_context(route, OperationFailure { kind, may_be_applied: applied == Applied::Maybe, required: 0, received: 0 })
}

pub(super) fn with_context(route: &KeyRoute, failure: OperationFailure) -> FailedOperation {
    FailedOperation {
        failure,
        epoch: route.epoch_number(),
        partition: Some(route.partition),
        replicas_total: route.preference().len(),
    }
}

/// Replaces the outcome of a step's failure by that of the whole operation.
pub(super) fn with_outcome(mut failed: FailedOperation, applied: Applied) -> FailedOperation {
    failed.failure.may_be_applied = applied == Applied::Maybe;
    failed
}
