//! Rolls whose observations, lease requests and actions take any time, from none to several lease durations.
//!
//! A silent SSM agent or a stalled ssh connection makes each of them wait for its timeout.

use super::*;

const SEEDS: u64 = 600;
/// Milliseconds on both sides of the lease's retry interval, its renewal age and its duration.
const SCALES: [u64; 8] = [0, 1000, 5000, 11_000, 21_000, 35_000, 61_000, 400_000];

/// A range of milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Delay {
    min: u64,
    spread: u64,
}

impl Delay {
    fn random(rng: &mut RollSimRng) -> Self {
        let scale = SCALES[usize::try_from(rng.below(SCALES.len() as u64)).expect("small")];
        if rng.happens(500) { Self { min: scale, spread: 0 } } else { Self { min: 0, spread: 2 * scale } }
    }

    pub(super) fn draw(self, rng: &mut RollSimRng) -> u64 {
        if self.spread == 0 { self.min } else { self.min + rng.below(self.spread) }
    }
}

/// The time that each kind of request adds to a turn.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Durations {
    pub(super) observation: Delay,
    pub(super) lease: Delay,
    pub(super) action: Delay,
}

/// Slows a roll down from a random turn on. At that turn, a node may also fall silent and the operator press Ctrl-C.
fn check(seed: u64) {
    let rng = &mut scenario_rng(seed);
    let mut world = SimRollCluster::new(seed, 3, 1, 3);
    world.has_load_balancer = rng.happens(500);
    let journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
    let mut operator = SimOperator::new(&world, journal, limits());
    for _ in 0..rng.below(15) {
        operator.turn(&mut world, None);
    }

    let durations =
        Durations { observation: Delay::random(rng), lease: Delay::random(rng), action: Delay::random(rng) };
    operator.durations = durations;
    let has_silent_node = rng.happens(400);
    if has_silent_node {
        world.stop(2, u64::MAX);
    }
    let is_interrupted = rng.happens(300);
    if is_interrupted {
        operator.machine.interrupt();
    }
    let done_before = operator.saved.done.len();

    let outcome = (0..MAX_DECISIONS).find_map(|_| operator.turn(&mut world, None).into_outcome());

    let case = format!("seed {seed}, {durations:?}: {outcome:?}");
    assert!(outcome.is_some(), "{case}");
    assert!(world.violations.is_empty() && world.nodes.iter().all(|node| !node.draining), "{case}");
    if is_interrupted {
        assert!(operator.saved.done.len() <= done_before + 1, "{case}");
    }
    let slowest_renewal: u64 =
        [durations.lease, durations.observation].iter().map(|delay| delay.min + delay.spread).sum();
    if !has_silent_node && !is_interrupted && Duration::from_millis(slowest_renewal) < limits().lease {
        assert_eq!(outcome, Some(RollOutcome::Done), "{case}");
    }
}

#[test]
fn roll_ends_and_leaves_no_node_drained_whatever_its_requests_take() {
    (0..SEEDS).for_each(check);
}
