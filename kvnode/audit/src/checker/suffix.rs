//! Shrinks the failing history of a key with conditional writes or TTLs.
//!
//! Values depend on each other here, so not all reductions of [`super::shrink`] are sound. Only three are used: ending
//! the history early, starting it late with any value that the key may have had by then, and dropping a read.

use std::collections::HashSet;

use super::shrink::{minimize, shortest_prefix};
use super::timed::{self, ExpiryWindows, UNOBSERVED_VALUE};
use super::{INITIALLY_ABSENT, KeyVerdict, RegisterEffect, RegisterStep};
use crate::history::ValueId;

/// Returns a failing part of a failing history that starts late, ends early and has few reads.
pub(super) fn minimize_history(steps: Vec<RegisterStep>, expiry_windows: &ExpiryWindows) -> Vec<RegisterStep> {
    // A step that saw an expired value is a violation by itself.
    if let Some(step) = steps.iter().find(|step| step.certain && step.observes_expired_value()) {
        return vec![*step];
    }

    let steps =
        shortest_prefix(steps, &|steps| timed::decide(steps, expiry_windows, INITIALLY_ABSENT) == KeyVerdict::Violated);

    let mut starts: Vec<u64> = steps.iter().map(|step| step.from).collect();
    starts.sort_unstable();
    starts.dedup();
    let fails_from = |start: u64| {
        is_violation(&steps_from_time(&steps, start), &values_written_before(&steps, start), expiry_windows)
    };
    // Binary search works, because a later start only removes constraints.
    let first_passing = starts.partition_point(|&start| fails_from(start));
    let Some(last_failing) = first_passing.checked_sub(1) else {
        // The violation depends on the key being absent at first, so the start cannot be cut.
        return timed::relevant_steps(&steps, expiry_windows);
    };
    let suffix = steps_from_time(&steps, starts[last_failing]);
    let earlier_values = values_written_before(&steps, starts[last_failing]);

    let (writes, reads): (Vec<RegisterStep>, Vec<RegisterStep>) =
        suffix.into_iter().partition(|step| step.effect.writes());
    let with_writes = |reads: &[RegisterStep]| [reads, &writes].concat();
    let needed_reads = minimize(reads, |reads| is_violation(&with_writes(reads), &earlier_values, expiry_windows));
    timed::relevant_steps(&with_writes(&needed_reads), expiry_windows)
}

fn values_written_before(steps: &[RegisterStep], start: u64) -> HashSet<ValueId> {
    let writes = steps.iter().filter(|step| step.from < start && step.effect.writes());
    writes.filter_map(|step| step.effect.value()).collect()
}

/// Returns the history from `start` on. Writes in flight become uncertain, since they may have been applied earlier.
/// Like any write of unknown outcome, they then have no end. All other steps that began earlier are dropped.
fn steps_from_time(steps: &[RegisterStep], start: u64) -> Vec<RegisterStep> {
    let cut = |step: &RegisterStep| {
        if step.from >= start {
            return Some(*step);
        }
        let is_write_in_flight = !matches!(step.effect, RegisterEffect::Read(_)) && step.to >= start;
        is_write_in_flight.then_some(RegisterStep { to: u64::MAX, certain: false, ..*step })
    };
    steps.iter().filter_map(cut).collect()
}

/// Whether no order explains the steps, whichever of the earlier values the key had at first.
fn is_violation(steps: &[RegisterStep], earlier_values: &HashSet<ValueId>, expiry_windows: &ExpiryWindows) -> bool {
    let seen = steps.iter().filter_map(|step| step.effect.observed_value());
    let mut initial: Vec<Option<ValueId>> = seen.filter(|value| earlier_values.contains(value)).map(Some).collect();
    initial.extend([None, Some(UNOBSERVED_VALUE)]);
    timed::decide(steps, expiry_windows, &initial) == KeyVerdict::Violated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_drops_the_steps_before_a_late_violation() {
        let step = |index: usize, effect| {
            let from = 10 * u64::try_from(index).expect("few");
            RegisterStep { effect, from, to: from + 5, certain: true, index }
        };
        let value = |number: usize| Some(ValueId(u64::try_from(number).expect("few")));
        let swap = |index| step(index, RegisterEffect::Swap { expected: value(index), new: value(index + 1) });
        let mut steps = vec![step(0, RegisterEffect::Write(value(1)))];
        steps.extend((1..100).map(swap));
        steps.push(step(100, RegisterEffect::Read(value(100))));
        let expiry_windows = ExpiryWindows::new();
        assert_eq!(timed::decide(&steps, &expiry_windows, &[None]), KeyVerdict::Linearizable);
        steps.push(step(101, RegisterEffect::Read(value(50))));
        let shown: Vec<usize> = minimize_history(steps, &expiry_windows).iter().map(|step| step.index).collect();
        assert_eq!(shown, [100, 101], "two reads in a row, of which the second is old");
    }
}
