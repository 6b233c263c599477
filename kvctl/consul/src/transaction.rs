//! Decides what a sequence of steps on one key does, so that one conditional write can apply all of them. Pure.
//!
//! A put or a delete outside a transaction is a sequence of one step.

use std::time::Duration;

use crate::failure::Failure;
use crate::rules::{Decision, Holder, KeyState, PutAction, Situation, Write, decide};
use crate::session::SessionId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Write(Write),
    /// Fails if the key is absent.
    Get,
    GetOrEmpty,
    CheckIndex(u64),
    CheckSession(SessionId),
    CheckAbsent,
}

impl Step {
    /// Returns the session for which the step takes or releases the lock.
    pub(crate) fn lock_session(&self) -> Option<SessionId> {
        match self {
            Self::Write(Write::Put { action: PutAction::Acquire(id) | PutAction::Release(id), .. }) => Some(*id),
            _ => None,
        }
    }

    pub(crate) fn acquirer(&self) -> Option<SessionId> {
        if let Self::Write(write) = self { write.acquirer() } else { None }
    }

    /// Whether the step can take or free the lock, and so must consult the claim record.
    pub(crate) fn affects_lock(&self) -> bool {
        self.lock_session().is_some() || matches!(self, Self::Write(Write::Delete { .. } | Write::Sweep))
    }
}

/// The key as one step reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StepResult {
    /// Only a get has the value.
    pub(crate) state: KeyState,
    /// `None` stands for the index of the transaction's own write.
    pub(crate) index: Option<u64>,
}

/// The step because of which nothing is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) step: usize,
    /// `None` if the step's condition does not hold.
    pub(crate) failure: Option<Failure>,
}

/// The effect of steps that all succeed.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) after: Situation,
    pub(crate) changes_key: bool,
    pub(crate) results: Vec<StepResult>,
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Commit(Plan),
    Refuse(Refusal),
    /// Decides again after the rest of the lock delay.
    Wait(Duration),
}

pub(crate) fn plan(steps: &[Step], before: Situation) -> Verdict {
    let mut plan = Plan { after: before, changes_key: false, results: Vec::new() };
    for (number, step) in steps.iter().enumerate() {
        let refuse = |failure| Verdict::Refuse(Refusal { step: number, failure });
        let decision = match decide_step(step, &plan.after) {
            Ok(Decision::Respond(false)) => return refuse(None),
            Ok(Decision::Wait(rest)) => return Verdict::Wait(rest),
            Ok(decision) => decision,
            Err(failure) => return refuse(Some(failure)),
        };

        plan.apply(step, decision);
        plan.results.extend(result_of(step, &plan.after));
    }
    Verdict::Commit(plan)
}

fn decide_step(step: &Step, situation: &Situation) -> Result<Decision, Failure> {
    let visible = situation.visible();
    Ok(Decision::Respond(match step {
        Step::Write(write) => return decide(write, situation),
        Step::Get => visible.is_some(),
        Step::GetOrEmpty => true,
        Step::CheckIndex(index) => visible.is_some() && situation.index == Some(*index),
        Step::CheckSession(id) => visible.is_some_and(|key| key.session() == Some(*id)),
        Step::CheckAbsent => visible.is_none(),
    }))
}

impl Plan {
    fn apply(&mut self, step: &Step, decision: Decision) {
        let after = &mut self.after;
        // A stored key has taken over the record's claim. A delete frees the lock, but does not end a lock delay.
        let is_delete = matches!(step, Step::Write(Write::Delete { .. }));
        if matches!(decision, Decision::Store(_)) || is_delete && matches!(after.recorded, Holder::Live(_)) {
            after.recorded = Holder::Nobody;
        }

        after.stored = match decision {
            Decision::Store(key) => Some(key),
            Decision::Remove => None,
            Decision::Respond(_) | Decision::Wait(_) => return,
        };
        after.index = None;
        self.changes_key = true;
    }
}

fn result_of(step: &Step, situation: &Situation) -> Option<StepResult> {
    let Some(key) = situation.visible() else {
        return (*step == Step::GetOrEmpty).then(|| StepResult { state: KeyState::default(), index: Some(0) });
    };
    let state = match step {
        Step::Get | Step::GetOrEmpty => key.clone(),
        Step::Write(Write::Put { .. }) | Step::CheckIndex(_) | Step::CheckSession(_) => {
            KeyState { value: bytes::Bytes::new(), ..key.clone() }
        }
        Step::Write(Write::Delete { .. } | Write::Sweep) | Step::CheckAbsent => return None,
    };
    Some(StepResult { state, index: situation.index })
}
