//! How a roll stops before its end: the change taken back, marks taken back, or, without the lease, nothing touched.
//!
//! The journal stays as it is, so that another run can go on.

use std::time::Duration;

use super::{Decision, Machine, Step};
use crate::rolling::change::Side;
use crate::rolling::event::{End, News};
use crate::rolling::gate::Gate;
use crate::rolling::journal::{Batch, Stage};
use crate::rolling::limits::Rule;
use crate::rolling::observation::Observation;

impl Machine {
    /// A gate was not passed in time.
    pub(super) fn late(&mut self, now: Duration, gate: Gate, awaited: String) {
        let nodes = self.journal.batch.as_ref().map(Batch::names).unwrap_or_default();
        self.give_up(now, End::TimedOut { nodes, gate, awaited });
    }

    /// An action failed for good. A change that was refused while the node went on as before needs no taking back.
    pub(super) fn blame(&mut self, now: Duration, observation: &Observation) {
        let end = self.end.clone();
        let Some(batch) = &self.journal.batch else { return self.stop(now, end) };
        let unharmed = batch.nodes.iter().all(|held| {
            observation.report(&held.node).is_some_and(|report| held.process.as_ref() == Some(&report.process))
        });
        if unharmed && batch.canary && batch.side == Side::New && batch.stage != Stage::Drain {
            let nodes = batch.names();
            return self.stop(now, End::TakenBack { nodes, why: end.to_string() });
        }
        self.give_up(now, end);
    }

    /// Takes the change back if this is the first node that got it, and stops if not.
    pub(super) fn give_up(&mut self, now: Duration, end: End) {
        let first = self.journal.batch.as_mut().filter(|batch| batch.canary && batch.side == Side::New);
        let Some(batch) = first.filter(|batch| batch.stage != Stage::Drain) else { return self.stop(now, end) };
        let why = end.to_string();
        (batch.side, batch.stage, batch.fault) = (Side::Old, Stage::Drain, Some(why.clone()));
        self.attempts = 0;
        self.tell(now, News::TakingBack { why });
        self.go(Step::Drain, now);
    }

    /// Takes marks back, then ends.
    pub(super) fn stop(&mut self, now: Duration, end: End) {
        self.end = end;
        self.attempts = 0;
        self.go(Step::Undo, now);
    }

    pub(super) fn undo(&mut self, now: Duration) -> Decision {
        let end = self.end.clone();
        if self.journal.batch.is_none() || self.limits.leaves_out(Rule::Undo) {
            return self.over(end);
        }
        if self.hold.is_held(now, self.limits.lease) {
            return self.undrain();
        }
        // Who only comes to tidy up has no lease yet. Who lost it touches nothing any more.
        match self.hold.refused(now, self.since, self.limits.settle) {
            None if end == End::Abandoned => Decision::Lease,
            Some(why) if end == End::Abandoned => self.over(End::NoLease { why }),
            _ => self.over(end),
        }
    }

    pub(super) fn over(&mut self, end: End) -> Decision {
        self.step = Step::Over;
        self.end = end.clone();
        Decision::End(end)
    }
}
