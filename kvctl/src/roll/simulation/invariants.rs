//! Checks the invariants over many simulated rolls.

use super::super::journal::JournalOptions;
use super::world::ChangeDefect;
use super::*;

const SEEDS: u64 = 1000;

/// Runs one roll with faults and possibly a kill, then resumes it without faults.
fn check(seed: u64) -> Result<(), String> {
    let mut rng = scenario_rng(seed);
    let (zones, each, replicas) = match seed % 10 {
        0 => (3, 2, 3),
        1 => (5, 1, 5),
        _ => (3, 1, 3),
    };
    let mut world = SimRollCluster::new(seed, zones, each, replicas);
    world.has_load_balancer = rng.happens(300);
    world.dirty = rng.happens(300);
    let mut rate = |most| if rng.happens(500) { rng.below(most) } else { 0 };
    world.faults = FaultRates {
        lost_observations: rate(60),
        lost_responses: rate(100),
        failed_actions: rate(100),
        failed_starts: rate(100),
        failed_commands: 0,
        early_starts: 0,
        crashes: rate(60),
        gossip: 100 + rate(5000),
        start: 500 + rate(20_000),
    };
    let change = if rng.happens(500) { binary_upgrade() } else { RollChange::default() };
    let budget = [MaxUnavailable::Nodes(1), MaxUnavailable::Nodes(2), MaxUnavailable::Zone]
        [usize::try_from(rng.below(3)).expect("small")];
    let kinds = [KillPoint::BeforeWriting, KillPoint::BeforeActing, KillPoint::AfterActing];
    let kind = kinds[usize::try_from(rng.below(3)).expect("small")];
    let kill = rng.happens(500).then(|| (u32::try_from(rng.below(60)).expect("small"), kind));
    let journal = journal(&mut world, change, budget);
    let mut operator = SimOperator::new(&world, journal, limits());
    let end = operator.run(&mut world, kill);
    world.stop_faults();
    let last = match end {
        Some(end @ (RollOutcome::Done | RollOutcome::TakenBack { .. })) => end,
        _ => {
            resume(&mut world, operator.saved, &limits()).map_err(|why| format!("seed {seed}: {why} after {end:?}"))?
        }
    };
    world.now += 100_000;
    let mut wrong = violations(&world);
    if last == RollOutcome::Done {
        wrong.extend(skipped_node_violations(&world));
    }
    if wrong.is_empty() { Ok(()) } else { Err(format!("seed {seed}: {}", wrong.join("; "))) }
}

#[test]
fn invariants_hold_under_random_faults_and_resume_finishes() {
    let wrong: Vec<String> = (0..SEEDS).filter_map(|seed| check(seed).err()).collect();
    assert!(wrong.is_empty(), "{} of {SEEDS}:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn resume_after_kill_at_any_step_restarts_each_node_once() {
    let decisions = {
        let mut world = SimRollCluster::new(1, 3, 1, 3);
        let journal = journal(&mut world, binary_upgrade(), MaxUnavailable::default());
        let mut operator = SimOperator::new(&world, journal, limits());
        assert_eq!(operator.run(&mut world, None), Some(RollOutcome::Done));
        assert_eq!(violations(&world), Vec::<String>::new());
        operator.decisions
    };
    assert!(decisions > 20, "{decisions}");
    for turn in 0..decisions {
        for kind in [KillPoint::BeforeWriting, KillPoint::BeforeActing, KillPoint::AfterActing] {
            let mut world = SimRollCluster::new(1, 3, 1, 3);
            let journal = journal(&mut world, binary_upgrade(), MaxUnavailable::default());
            let mut operator = SimOperator::new(&world, journal, limits());
            if operator.run(&mut world, Some((turn, kind))).is_none() {
                assert_eq!(
                    resume(&mut world, operator.saved, &limits()),
                    Ok(RollOutcome::Done),
                    "killed at {turn}, {kind:?}"
                );
            }
            assert_eq!(violations(&world), Vec::<String>::new(), "killed at {turn}, {kind:?}");
            let restarts: Vec<u32> = world.nodes.iter().map(|node| node.restarts).collect();
            assert_eq!(restarts, [1, 1, 1], "killed at {turn}, {kind:?}");
        }
    }
}

#[test]
fn bad_change_is_rolled_back_on_the_canary() {
    for defect in [ChangeDefect::Dies, ChangeDefect::NeverReady, ChangeDefect::Slow] {
        let mut world = SimRollCluster::new(2, 3, 2, 3);
        world.defect = defect;
        let journal = journal(&mut world, binary_upgrade(), MaxUnavailable::Zone);
        let end = SimOperator::new(&world, journal, limits()).run(&mut world, None);
        assert!(matches!(end, Some(RollOutcome::TakenBack { .. })), "{defect:?}: {end:?}");
        assert_eq!(violations(&world), Vec::<String>::new(), "{defect:?}");
        let restarts: Vec<u32> = world.nodes.iter().map(|node| node.restarts).collect();
        assert_eq!(restarts, [2, 0, 0, 0, 0, 0], "{defect:?}");
        assert!(world.nodes.iter().all(|node| node.side == super::super::change::ChangeSide::Old), "{defect:?}");
    }
}

#[test]
fn a_whole_zone_at_once_keeps_every_quorum() {
    let mut world = SimRollCluster::new(3, 3, 4, 3);
    let journal = journal(&mut world, RollChange::default(), MaxUnavailable::Zone);
    let mut operator = SimOperator::new(&world, journal, limits());
    assert_eq!(operator.run(&mut world, None), Some(RollOutcome::Done));
    assert_eq!((violations(&world), skipped_node_violations(&world)), (Vec::new(), Vec::new()));
    let one_by_one = {
        let mut world = SimRollCluster::new(3, 3, 4, 3);
        let journal = super::journal(&mut world, RollChange::default(), MaxUnavailable::default());
        let mut operator = SimOperator::new(&world, journal, limits());
        operator.run(&mut world, None);
        operator.next_turn_at - operator.began
    };
    assert!(3 * (operator.next_turn_at - operator.began) < one_by_one, "four at once take less time");
}

#[test]
fn the_second_operator_is_stopped_by_the_lease() {
    for seed in 0..20 {
        let mut world = SimRollCluster::new(seed, 3, 1, 3);
        let first = journal(&mut world, RollChange::default(), MaxUnavailable::default());
        let mut second = first.clone();
        second.id = "other".to_owned();
        let mut operators = [first, second].map(|journal| SimOperator::new(&world, journal, limits()));
        operators[1].next_turn_at += scenario_rng(seed).below(10_000);
        let mut ends = [None, None];
        while ends.iter().any(Option::is_none) {
            let working = (0..2).filter(|at| ends[*at].is_none());
            let next = working.min_by_key(|at| operators[*at].next_turn_at).expect("one works");
            ends[next] = operators[next].turn(&mut world, None).into_outcome();
        }
        let [first, second] = ends.map(|end| end.expect("both ended"));
        assert_eq!((violations(&world), first), (Vec::new(), RollOutcome::Done), "seed {seed}");
        assert!(matches!(second, RollOutcome::NoLease { .. }), "seed {seed}: {second:?}");
    }
}

#[test]
fn interrupt_finishes_the_current_batch() {
    let mut world = SimRollCluster::new(4, 3, 1, 3);
    let journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
    let mut operator = SimOperator::new(&world, journal, limits());
    while operator.machine.journal().batch.is_none() {
        operator.turn(&mut world, None);
    }
    operator.machine.interrupt();
    assert_eq!(operator.run(&mut world, None), Some(RollOutcome::Interrupted));
    assert_eq!((operator.saved.done.len(), operator.saved.left.len()), (1, 2));
    assert_eq!(violations(&world), Vec::<String>::new());
    assert_eq!(resume(&mut world, operator.saved, &limits()), Ok(RollOutcome::Done));
    assert_eq!(skipped_node_violations(&world), Vec::<String>::new());
}

#[test]
fn abandon_undrains_all_nodes() {
    let mut world = SimRollCluster::new(5, 3, 1, 3);
    let journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
    let mut operator = SimOperator::new(&world, journal, limits());
    while !world.nodes[0].draining {
        operator.turn(&mut world, None);
    }
    world.now += 70_000;
    let mut tidy = SimOperator::new(&world, operator.saved.clone(), limits());
    tidy.machine = RollMachine::abandoning(operator.saved, limits());
    assert_eq!(tidy.run(&mut world, None), Some(RollOutcome::Abandoned));
    assert_eq!(violations(&world), Vec::<String>::new());
}

#[test]
fn one_or_two_replicas_require_accept_outage() {
    for (zones, outage) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut world = SimRollCluster::new(6, zones, 1, zones);
        let mut journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
        journal.options = JournalOptions { accept_outage: outage, ..journal.options };
        let end = SimOperator::new(&world, journal, limits()).run(&mut world, None);
        assert_eq!(end == Some(RollOutcome::Done), outage, "{zones} copies: {end:?}");
        // The accepted loss of quorum must be the only violation.
        assert!(world.violations.iter().all(|violation| violation.contains("replicas left")), "{:?}", world.violations);
        assert_eq!(world.nodes.iter().map(|node| node.restarts).sum::<u32>() > 0, outage);
    }
}
