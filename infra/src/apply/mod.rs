//! Applies a plan: runs its steps concurrently in dependency order, and handles each response from the cloud.
//!
//! `decision` is the pure decision table, `progress` tracks one step, `machine` tracks all steps, and `drive` connects
//! the machine to a clock and a cloud. A run stops at the first unexpected result, waits for slow resources, and can be
//! repeated however it ended. After a lost response it looks for the resource before creating it again. This module
//! never adds, drops or reorders a step, and prints nothing.

pub(crate) mod decision;
mod drive;
mod event;
mod limits;
mod machine;
mod progress;
mod reason;
#[cfg(test)]
mod simulation;
mod token;

pub use drive::{ApplyClock, ApplyOptions, apply_plan};
pub use event::{ApplyEvent, ApplyEventKind, EventStep, StepVerb};
#[cfg(test)]
pub(crate) use limits::ApplyLimits;
#[cfg(test)]
pub(crate) use machine::{ApplyMachine, CloudOperation, OperationResult, StepCommand};
pub use machine::{ApplyOutcome, StepFailure};
pub use reason::StepFailureReason;
pub use reason::{ACCOUNT_BLOCKED_ADVICE, BALANCERS_FORBIDDEN, PENDING_VERIFICATION_ADVICE};
