//! The checker for keys that write a value twice: [`super::order`] with the rules of a plain register.
//!
//! That search is exponential in the worst case, so it gives up at a limit.

use super::order::{self, CallSpan, OrderVerdict};
use super::{KeyVerdict, RegisterStep};

/// The maximum number of states searched for one key, which takes about 20 MB and one second.
pub(super) const MAX_CONFIGURATIONS: usize = 100_000;

pub(super) fn decide(steps: &[RegisterStep]) -> KeyVerdict {
    let to_span = |step: &RegisterStep| CallSpan {
        from: step.from,
        to: step.certain.then_some(step.to),
        is_read: !step.effect.writes(),
    };
    let calls: Vec<CallSpan> = steps.iter().map(to_span).collect();
    // A step that is possible leaves the register with the value that it wrote or read.
    let apply = |index: usize, register| {
        let effect = steps[index].effect;
        effect.is_possible_on(register).then_some(effect.value())
    };

    let initial_value = None;
    match order::find(&calls, initial_value, MAX_CONFIGURATIONS, apply) {
        OrderVerdict::Linearizable => KeyVerdict::Linearizable,
        OrderVerdict::Violated(_) => KeyVerdict::Violated,
        OrderVerdict::Undecided => KeyVerdict::Undecided,
    }
}
