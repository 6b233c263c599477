//! Shrinks a failing key's history to the few operations that contradict each other.
//!
//! Each reduction must be *sound*: if the smaller history has no valid order, neither has the larger. These are sound:
//!
//! - ending the history early;
//! - dropping a read;
//! - dropping all writes and reads of one value, since the last write before any other read stays the last;
//! - dropping a delete that no remaining read of absence can have observed.
//!
//! Reductions are tried in halves (delta debugging, Zeller and Hildebrandt 2002), so a few hundred trials suffice for
//! 100 000 operations.

use std::collections::HashSet;

use super::{KeyVerdict, RegisterEffect, RegisterStep, decide};
use crate::history::ValueId;

fn is_violation(steps: &[RegisterStep]) -> bool {
    decide(steps) == KeyVerdict::Violated
}

/// Returns a small failing part of a failing history, usually two to five steps.
pub(super) fn minimize_history(steps: Vec<RegisterStep>) -> Vec<RegisterStep> {
    let mut steps = shortest_prefix(steps, &is_violation);
    loop {
        let before = steps.len();
        steps = minimize_values(&steps);
        steps = minimize_reads(steps);
        steps = without_unseen_deletes(&steps);
        if steps.len() == before {
            return steps;
        }
    }
}

/// Returns the history up to the first response that no order explains.
pub(super) fn shortest_prefix(steps: Vec<RegisterStep>, fails: &dyn Fn(&[RegisterStep]) -> bool) -> Vec<RegisterStep> {
    let mut ends: Vec<u64> = steps.iter().filter(|step| step.certain).map(|step| step.to).collect();
    ends.sort_unstable();
    ends.dedup();
    // Binary search works, because every prefix of a linearizable history is linearizable.
    let first_failing = ends.partition_point(|&end| !fails(&prefix(&steps, end)));
    match ends.get(first_failing) {
        Some(&end) => prefix(&steps, end),
        None => steps,
    }
}

/// Returns the history up to `end`. Reads in flight are dropped, and writes in flight get an unknown outcome.
fn prefix(steps: &[RegisterStep], end: u64) -> Vec<RegisterStep> {
    let mut kept = Vec::new();
    for step in steps.iter().filter(|step| step.from <= end) {
        if step.to <= end {
            kept.push(*step);
        } else if step.effect.writes() {
            kept.push(RegisterStep { to: u64::MAX, certain: false, ..*step });
        }
    }
    kept
}

/// Drops all steps of each value that the violation does not need.
fn minimize_values(steps: &[RegisterStep]) -> Vec<RegisterStep> {
    let mut values: Vec<Option<ValueId>> = steps.iter().map(|step| step.effect.value()).collect();
    values.sort_unstable();
    values.dedup();

    let steps_of = |kept_values: &[Option<ValueId>]| -> Vec<RegisterStep> {
        let kept: HashSet<_> = kept_values.iter().collect();
        steps.iter().filter(|step| kept.contains(&step.effect.value())).copied().collect()
    };
    let needed_values = minimize(values, |candidates| is_violation(&steps_of(candidates)));
    steps_of(&needed_values)
}

fn minimize_reads(steps: Vec<RegisterStep>) -> Vec<RegisterStep> {
    let (reads, writes): (Vec<RegisterStep>, Vec<RegisterStep>) =
        steps.into_iter().partition(|step| matches!(step.effect, RegisterEffect::Read(_)));
    let with_writes = |reads: &[RegisterStep]| [reads, &writes].concat();
    with_writes(&minimize(reads, |reads| is_violation(&with_writes(reads))))
}

/// Drops deletes that no read of absence can have observed. A read cannot observe a delete if it completed before the
/// delete began, or if a put ran entirely between the two. Deletes without which the history would pass are kept.
fn without_unseen_deletes(steps: &[RegisterStep]) -> Vec<RegisterStep> {
    let absent_reads: Vec<RegisterStep> =
        steps.iter().filter(|step| step.effect == RegisterEffect::Read(None)).copied().collect();
    let is_completed_put = |step: &&RegisterStep| step.certain && matches!(step.effect, RegisterEffect::Write(Some(_)));
    let puts: Vec<RegisterStep> = steps.iter().filter(is_completed_put).copied().collect();
    let is_unseen_delete = |step: &RegisterStep| {
        let has_put_between = |read: &RegisterStep| puts.iter().any(|put| step.to < put.from && put.to < read.from);
        step.effect == RegisterEffect::Write(None)
            && absent_reads.iter().all(|read| read.to < step.from || has_put_between(read))
    };

    let (deletes, rest): (Vec<RegisterStep>, Vec<RegisterStep>) = steps.iter().partition(|step| is_unseen_delete(step));
    let with_rest = |deletes: &[RegisterStep]| [deletes, &rest].concat();
    let needed_deletes = minimize(deletes, |candidates| is_violation(&with_rest(candidates)));
    with_rest(&needed_deletes)
}

/// Drops ever smaller chunks of `units` as long as the rest still fails.
pub(super) fn minimize<T: Clone>(mut units: Vec<T>, still_fails: impl Fn(&[T]) -> bool) -> Vec<T> {
    let mut chunk = units.len();
    while chunk > 0 {
        let mut start = 0;
        while start < units.len() {
            let end = (start + chunk).min(units.len());
            let rest = [&units[..start], &units[end..]].concat();
            if still_fails(&rest) {
                units = rest;
            } else {
                start = end;
            }
        }
        chunk /= 2;
    }
    units
}
