//! Coordinates client operations: finds the replicas of a key and runs a quorum protocol against them.
//!
//! Reading order: `dispatch` (the entry points), `state`, `route` and `routing` (which replicas, in which order),
//! `flight` (an operation in flight), `outbox` (its messages), `schedule` (its timers), `request` (reads and votes),
//! `write`, `batch`, `conditional`, `forward`, `listing` and `count` with `scan_round` and `scan_plan`, `explain`.
//! `failure`, `hedging` and `key_queue` support them, and `client_results` collects how they ended. `offers` decides
//! whether a put takes one round, and `put_completion` completes the `unsettled_puts` of a failed coordinator.
//!
//! Conditional writes and updates enter at `updates`. `conditional` chooses their proposer with the help of
//! `contention`, and `handover` brings them there. `queued_writes` queues them in `turns` for `proposer`, which uses
//! `round_zero`, `deciding_vote`, and `result_lookup` with `result_cache`.

pub(super) mod batch;
mod client_results;
mod conditional;
mod contention;
mod count;
mod deciding_vote;
pub(super) mod dispatch;
pub(super) mod expired;
pub(super) mod explain;
mod failure;
mod flight;
mod forward;
mod handover;
mod hedging;
mod key_queue;
pub(super) mod listing;
mod offers;
mod outbox;
mod proposer;
pub(super) mod put_completion;
mod queued_writes;
mod request;
mod result_cache;
pub(super) mod result_lookup;
mod round_zero;
mod route;
mod routing;
mod scan_plan;
mod scan_round;
mod schedule;
pub(super) mod state;
#[cfg(test)]
mod tests;
mod turns;
mod unsettled_puts;
pub(super) mod updates;
mod write;
