//! Stops a roll early: rolls back the canary and undrains nodes, or touches nothing if the lease is lost.
//!
//! The journal is kept, so that another run can resume.

use std::time::Duration;

use super::{RollDecision, RollMachine, RollStep};
use crate::nodes::observation::ClusterObservation;
use crate::roll::change::ChangeSide;
use crate::roll::event::{RollEventKind, RollOutcome};
use crate::roll::gate::RollGate;
use crate::roll::journal::{BatchStage, RestartBatch};
use crate::roll::limits::SafetyRule;

impl RollMachine {
    /// Handles the timeout of a gate.
    pub(super) fn gate_timed_out(&mut self, now: Duration, gate: RollGate, awaited: String) {
        self.roll_back_or_stop(now, RollOutcome::TimedOut { nodes: self.batch_names(), gate, awaited });
    }

    /// Rolls back or stops after the last attempt at an action has failed. `self.outcome` holds that failure.
    pub(super) fn handle_failure(&mut self, now: Duration, observation: &ClusterObservation) {
        let failure = self.outcome.clone();
        let Some(batch) = &self.journal.batch else {
            // No node is being restarted, so there is nothing to roll back.
            return self.stop(now, failure);
        };

        let runs_old_process = batch.nodes.iter().all(|batch_node| {
            let Some(report) = observation.report(&batch_node.node) else { return false };
            batch_node.process.as_ref() == Some(&report.process)
        });
        // A canary that still runs its old process counts as rolled back without another restart.
        if runs_old_process && is_changed_canary(batch) {
            let nodes = batch.names();
            return self.stop(now, RollOutcome::TakenBack { nodes, why: failure.to_string() });
        }
        self.roll_back_or_stop(now, failure);
    }

    /// Ends the run after a failed patch. The batch is back in service, and its nodes are still to be done.
    pub(super) fn patch_failed(&mut self, what: String) {
        self.journal.batch = None;
        self.finish_run(RollOutcome::Failed { what });
    }

    /// Rolls back if the batch is a canary that got the change, and otherwise stops the roll.
    pub(super) fn roll_back_or_stop(&mut self, now: Duration, outcome: RollOutcome) {
        let batch = match &mut self.journal.batch {
            Some(batch) if is_changed_canary(batch) => batch,
            _ => return self.stop(now, outcome),
        };

        // A rollback takes the same batch through its steps again, this time restarting it without the change.
        let why = outcome.to_string();
        batch.side = ChangeSide::Old;
        batch.stage = BatchStage::Drain;
        batch.fault = Some(why.clone());
        self.attempts = 0;
        self.emit(now, RollEventKind::TakingBack { why });
        self.enter(RollStep::Drain, now);
    }

    /// Undrains the batch, then finishes with `outcome`.
    pub(super) fn stop(&mut self, now: Duration, outcome: RollOutcome) {
        self.outcome = outcome;
        self.attempts = 0;
        self.enter(RollStep::Undo, now);
    }

    /// Undrains the current batch before the run ends, provided that this run holds the lease.
    pub(super) fn undo(&mut self, now: Duration) -> RollDecision {
        let outcome = self.outcome.clone();
        if self.journal.batch.is_none() || self.limits.is_disabled(SafetyRule::Undo) {
            return self.finish_run(outcome);
        }
        if self.is_renewal_due(now) {
            return RollDecision::Lease;
        }
        // Even a late grant shows that no other operator has taken over, and a healthy node must not stay drained.
        if self.lease.is_held(now, self.limits.lease) || self.lease.was_just_granted() {
            return self.undrain();
        }
        if outcome != RollOutcome::Abandoned {
            // This run has lost the lease, so it must not touch any node.
            return self.finish_run(outcome);
        }

        // A run with `--abandon` starts here without the lease, and requests it until it has been refused for too long.
        match self.lease.refused(now, self.step_started, self.limits.settle) {
            None => RollDecision::Lease,
            Some(why) => self.finish_run(RollOutcome::NoLease { why }),
        }
    }

    pub(super) fn finish_run(&mut self, outcome: RollOutcome) -> RollDecision {
        self.step = RollStep::Finished;
        self.outcome = outcome.clone();
        RollDecision::End(outcome)
    }
}

/// Whether the batch is a canary that may already have been restarted with the change.
fn is_changed_canary(batch: &RestartBatch) -> bool {
    batch.canary && batch.side == ChangeSide::New && batch.stage != BatchStage::Drain
}
