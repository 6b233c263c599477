//! Tests histories with conditional writes and TTLs against brute force and a simulated register.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::timed::ExpiryWindows;
use super::*;
use crate::history::ClientId;

/// Tries every order of every subset that includes all certain steps, applying each step as early as possible.
fn brute_force(steps: &[RegisterStep], expiry_windows: &ExpiryWindows) -> bool {
    fn explore(
        steps: &[RegisterStep],
        expiry_windows: &ExpiryWindows,
        used: u32,
        register: Option<ValueId>,
        now: u64,
    ) -> bool {
        let open = |index: usize| used & (1 << index) == 0;
        if (0..steps.len()).all(|index| !open(index) || !steps[index].certain) {
            return true;
        }
        (0..steps.len()).filter(|&index| open(index)).any(|index| {
            let step = steps[index];
            let mut at = now.max(step.from);
            let is_possible = match register {
                Some(value) if step.effect.observes_absence() => {
                    expiry_windows.get(&value).is_some_and(|(fades, _)| {
                        at = at.max(*fades);
                        true
                    })
                }
                _ => step.effect.is_possible_on(register),
            };
            let after = if step.effect.writes() { step.effect.value() } else { register };
            is_possible && at <= step.to && explore(steps, expiry_windows, used | 1 << index, after, at)
        })
    }
    explore(steps, expiry_windows, 0, None, 0)
}

fn random_steps(random: &mut StdRng) -> (Vec<RegisterStep>, ExpiryWindows) {
    let (count, span) = (random.random_range(1..=7), random.random_range(2..20));
    let (mut written, mut expiry_windows) = (0, ExpiryWindows::new());
    let mut steps = Vec::new();
    for index in 0..count {
        let from = random.random_range(0..span);
        let seen = random.random_bool(0.6).then(|| ValueId(random.random_range(1..=3)));
        let mut new = || {
            written += 1;
            let value = ValueId(written);
            if random.random_bool(0.4) {
                let fades = from + random.random_range(0..span / 2);
                expiry_windows.insert(value, (fades, fades + random.random_range(0..span)));
            }
            random.random_bool(0.7).then_some(value)
        };
        let effect = match index % 3 {
            0 => RegisterEffect::Write(new()),
            1 => RegisterEffect::Read(seen),
            _ => RegisterEffect::Swap { expected: seen, new: new() },
        };
        let certain = !effect.writes() || random.random_bool(0.7);
        let to = if certain { from + random.random_range(0..span / 2) } else { u64::MAX };
        steps.push(RegisterStep { effect, from, to, certain, index });
    }
    (timed::clamp_to_expiry(steps, &expiry_windows), expiry_windows)
}

#[test]
fn verdict_matches_brute_force_and_shrunk_history_still_fails() {
    let mut verdicts = [0u32; 2];
    for seed in 0..20_000 {
        let (steps, expiry_windows) = random_steps(&mut StdRng::seed_from_u64(seed));
        let truth = brute_force(&steps, &expiry_windows);
        let expected = if truth { KeyVerdict::Linearizable } else { KeyVerdict::Violated };
        verdicts[usize::from(truth)] += 1;
        assert_eq!(
            timed::decide(&steps, &expiry_windows, &[None]),
            expected,
            "seed {seed}: {steps:#?} {expiry_windows:?}"
        );
        if !truth {
            let core = suffix::minimize_history(steps.clone(), &expiry_windows);
            assert!(
                !core.is_empty() && !brute_force(&core, &expiry_windows),
                "seed {seed}: {core:#?} of {steps:#?} {expiry_windows:?}"
            );
        }
    }
    assert!(verdicts.iter().all(|&count| count > 4_000), "a one-sided test: {verdicts:?}");
}

/// The TTL of a value, and how long after its expiry it may still be read.
const TTL: u64 = 300;
const EXPIRY_GRACE: u64 = 100;

/// A model of one key: its value and expiry time.
#[derive(Default)]
struct ModelRegister {
    value: Option<(ValueId, Option<u64>)>,
}

impl ModelRegister {
    fn read(&self, at: u64, random: &mut StdRng) -> Option<ValueId> {
        let (value, end) = self.value?;
        let is_there = end.is_none_or(|end| at < end || (at <= end + EXPIRY_GRACE && random.random_bool(0.5)));
        is_there.then_some(value)
    }

    /// Applies an operation at time `at`, and fills in its result.
    fn apply(&mut self, operation: &mut Operation, at: u64, to: u64, random: &mut StdRng) {
        let mut completion = Completion::Ok { at: to };
        match &mut operation.kind {
            RecordedKind::Get { observed } => *observed = self.read(at, random),
            RecordedKind::Put { value } => self.value = Some((*value, None)),
            RecordedKind::PutUntil { value, fades, ends } => {
                (*fades, *ends) = (operation.invoked_at + TTL, to + TTL + EXPIRY_GRACE);
                self.value = Some((*value, Some(at + TTL)));
            }
            RecordedKind::Delete => self.value = None,
            RecordedKind::Swap { expected, new } => {
                let found = self.read(at, random);
                if found == *expected {
                    self.value = new.map(|value| (value, None));
                } else {
                    completion = Completion::NotMet { at: to, found };
                }
            }
        }
        if operation.completion != Completion::Unknown {
            operation.completion = completion;
        }
    }
}

/// Simulates closed-loop clients of one key. Each operation takes effect at a random time in its span. One of unknown
/// outcome may take effect later, or never.
fn simulate(random: &mut StdRng, clients: usize, operations: u64, unknown: f64) -> Vec<Operation> {
    let (mut clocks, mut planned) = (vec![0; clients], Vec::new());
    for number in 0..operations {
        let client = usize::try_from(number).expect("few") % clients;
        let from = clocks[client] + random.random_range(1..20);
        let to = from + random.random_range(1..60);
        clocks[client] = to;
        let is_unknown = random.random_bool(unknown);
        let late = if random.random_bool(0.3) { 5_000 } else { 0 };
        let at = random.random_range(from..=if is_unknown { to + late } else { to });
        planned.push((at, from, to, is_unknown, client));
    }
    planned.sort_unstable();
    let (mut register, mut last) = (ModelRegister::default(), None);
    let mut done = Vec::new();
    for (number, (at, from, to, is_unknown, client)) in (1..).zip(planned) {
        let value = ValueId(number);
        let kind = match random.random_range(0..10) {
            0..4 => RecordedKind::Get { observed: None },
            4 => RecordedKind::Put { value },
            5 => RecordedKind::PutUntil { value, fades: from + TTL, ends: u64::MAX },
            6 => RecordedKind::Delete,
            7 => RecordedKind::Swap { expected: last, new: None },
            8 => RecordedKind::Swap { expected: None, new: Some(value) },
            _ => RecordedKind::Swap { expected: last, new: Some(value) },
        };
        let completion = if is_unknown { Completion::Unknown } else { Completion::Ok { at: to } };
        let client = ClientId(u32::try_from(client).expect("few"));
        let mut operation = Operation { client, key: "k".into(), kind, invoked_at: from, completion };
        if !is_unknown || random.random_bool(0.5) {
            register.apply(&mut operation, at, to, random);
        }
        if let (RecordedKind::PutUntil { ends, .. }, true) = (&mut operation.kind, is_unknown) {
            *ends = u64::MAX;
        }
        last = register.value.map(|(value, _)| value);
        done.push(operation);
    }
    done
}

#[test]
fn simulated_registers_pass_and_injected_anomalies_fail() {
    let mut not_met = 0;
    for seed in 0..100 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (clients, unknown) = (random.random_range(1..10), random.random_range(0.0..0.2));
        let mut operations = simulate(random, clients, 300, unknown);
        match check(&operations) {
            Ok(statistics) => not_met += statistics.not_met,
            Err(failure) => panic!("seed {seed}: {failure} {operations:#?}"),
        }
        let end = operations.iter().filter_map(Operation::completed_at).max().unwrap_or(0) + 10_000;
        let (first, second) = (Some(ValueId(1_000_001)), Some(ValueId(1_000_002)));
        let anomalies = [
            // Two swaps of one value, a lost swap, a refusal that found an unwritten value, and a wrong refusal.
            vec![
                (RecordedKind::Swap { expected: first, new: second }, None),
                (RecordedKind::Swap { expected: first, new: None }, None),
            ],
            vec![
                (RecordedKind::Swap { expected: first, new: second }, None),
                (RecordedKind::Get { observed: first }, None),
            ],
            vec![(RecordedKind::Swap { expected: first, new: None }, Some(second))],
            vec![(RecordedKind::Swap { expected: first, new: None }, Some(first))],
        ];
        let anomaly = &anomalies[random.random_range(0..anomalies.len())];
        let mut add = |step: u64, kind, not_met: Option<Option<ValueId>>| {
            let (invoked_at, at) = (end + 10 * step, end + 10 * step + 5);
            let completion = not_met.map_or(Completion::Ok { at }, |found| Completion::NotMet { at, found });
            operations.push(Operation { client: ClientId(99), key: "k".into(), kind, invoked_at, completion });
        };
        add(0, RecordedKind::Put { value: ValueId(1_000_001) }, None);
        for (step, (kind, found)) in (1..).zip(anomaly) {
            add(step, *kind, *found);
        }
        match check(&operations) {
            Err(CheckFailure::Violation(found)) => assert!(found.operations.len() <= 4, "seed {seed}: {found:#?}"),
            other => panic!("seed {seed}: {anomaly:?}: {other:?}"),
        }
    }
    assert!(not_met > 1_000, "{not_met}");
}

#[test]
fn early_and_late_expiry_are_violations() {
    const EARLIEST_EXPIRY: u64 = 50;
    const LATEST_EXPIRY: u64 = 80;
    let value = ValueId(1);
    let operation = |kind, span: std::ops::Range<u64>| Operation {
        client: ClientId(0),
        key: "k".into(),
        kind,
        invoked_at: span.start,
        completion: Completion::Ok { at: span.end },
    };
    let put = || operation(RecordedKind::PutUntil { value, fades: EARLIEST_EXPIRY, ends: LATEST_EXPIRY }, 0..2);
    let get_absent = |span| operation(RecordedKind::Get { observed: None }, span);
    let get_value = |span| operation(RecordedKind::Get { observed: Some(value) }, span);
    let violation_in = |operations: &[Operation]| match check(operations) {
        Ok(_) => None,
        Err(CheckFailure::Violation(violation)) => Some(violation.reason),
        Err(other) => panic!("{other}"),
    };

    // A read that overlaps the expiry window may find the value or not, in either order.
    let absent_in_window = get_absent(EARLIEST_EXPIRY - 2..EARLIEST_EXPIRY + 1);
    let present_in_window = get_value(LATEST_EXPIRY - 1..LATEST_EXPIRY + 10);
    assert_eq!(violation_in(&[put(), absent_in_window, present_in_window]), None);

    let absent_too_early = get_absent(EARLIEST_EXPIRY - 2..EARLIEST_EXPIRY - 1);
    assert_eq!(violation_in(&[put(), absent_too_early]), Some(ViolationKind::NoOrder));

    let present_too_late = get_value(LATEST_EXPIRY + 1..LATEST_EXPIRY + 2);
    assert_eq!(violation_in(&[put(), present_too_late]), Some(ViolationKind::ReadAfterItsEnd));
}

#[test]
fn long_history_is_checked_within_the_budget() {
    let operations = simulate(&mut StdRng::seed_from_u64(1), 6, 20_000, 0.03);
    let statistics = check(&operations).expect("an atomic register");
    assert!(statistics.unknown > 400 && statistics.not_met > 1_000, "{statistics:?}");
}
