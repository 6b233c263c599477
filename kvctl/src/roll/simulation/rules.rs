//! Shows that each safety rule is needed: a scenario that passes with the rule fails without it.

use super::super::gate::RollGate;
use super::super::limits::SafetyRule;
use super::*;

/// Injects a problem into a simulated cluster.
type InjectProblem = fn(&mut SimRollCluster);

fn limits_without(rule: Option<SafetyRule>) -> RollLimits {
    RollLimits { disabled_rule: rule, ..limits() }
}

/// Whether a roll of only a1 restarts it despite the problem.
fn roll_starts(inject: InjectProblem, rule: Option<SafetyRule>) -> bool {
    let mut world = SimRollCluster::new(1, 5, 1, 5);
    let mut journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
    journal.left.truncate(1);
    inject(&mut world);
    let mut operator = SimOperator::new(&world, journal, limits_without(rule));
    let end = operator.run(&mut world, None);
    let touched = world.nodes[0].restarts > 0;
    assert_eq!(!touched, matches!(end, Some(RollOutcome::Refused { .. })), "{rule:?}: {end:?}");
    touched
}

#[test]
fn each_precondition_blocks_the_roll() {
    let table: [(&str, InjectProblem, SafetyRule); 7] = [
        ("a node is away, with quorums to spare", |world| world.stop(1, 400_000), SafetyRule::Silent),
        ("a node is not ready", |world| world.nodes[1].ready = u64::MAX, SafetyRule::Ready),
        ("writes wait for a node", |world| world.nodes[1].in_sync = u64::MAX, SafetyRule::Hints),
        (
            "whole partitions wait for a node",
            |world| {
                world.dirty = true;
                world.nodes[1].in_sync = u64::MAX;
            },
            SafetyRule::Dirty,
        ),
        ("a node has another ring", |world| world.nodes[1].epoch = 8, SafetyRule::RingChange),
        ("a clock is wrong", |world| world.nodes[1].clock = 700_000, SafetyRule::Clocks),
        ("others do not reach a node", |world| world.nodes[1].cut_off = true, SafetyRule::Views),
    ];
    for (what, inject, rule) in table {
        assert!(!roll_starts(inject, None), "{what}: it begins");
        assert!(roll_starts(inject, Some(rule)), "{what}: {rule:?} is not what forbids it");
    }
}

/// Counts the violations in rolls with 40 seeds.
fn count_violations(rule: Option<SafetyRule>, budget: MaxUnavailable, make: fn(u64) -> SimRollCluster) -> usize {
    let count = |seed| {
        let mut world = make(seed);
        let journal = journal(&mut world, RollChange::default(), budget);
        SimOperator::new(&world, journal, limits_without(rule)).run(&mut world, None);
        world.now += 100_000;
        violations(&world).len()
    };
    (0..40).map(count).sum()
}

fn assert_rule_is_needed(rule: SafetyRule, budget: MaxUnavailable, make: fn(u64) -> SimRollCluster) {
    assert_eq!(count_violations(None, budget, make), 0, "with {rule:?}");
    assert!(count_violations(Some(rule), budget, make) > 0, "{rule:?} does not matter");
}

#[test]
fn quorum_rule_protects_clusters_with_too_few_zones() {
    assert_rule_is_needed(SafetyRule::Quorum, MaxUnavailable::Zone, |seed| SimRollCluster::new(seed, 2, 2, 3));
}

/// Returns a cluster whose nodes crash at random.
fn cluster_with_crashes(seed: u64) -> SimRollCluster {
    let mut world = SimRollCluster::new(seed, 3, 1, 3);
    world.faults.crashes = 100;
    world
}

#[test]
fn recheck_before_restart_keeps_quorum_when_peers_crash() {
    assert_rule_is_needed(SafetyRule::SecondObservation, MaxUnavailable::default(), cluster_with_crashes);
}

#[test]
fn stopped_roll_undrains_its_nodes() {
    assert_rule_is_needed(SafetyRule::Undo, MaxUnavailable::default(), cluster_with_crashes);
}

#[test]
fn lease_prevents_concurrent_rolls_in_two_zones() {
    let broken = |rule: Option<SafetyRule>| -> usize {
        let count = |seed| {
            let mut world = SimRollCluster::new(seed, 3, 1, 3);
            let first = journal(&mut world, RollChange::default(), MaxUnavailable::default());
            let mut second = first.clone();
            second.id = "other".to_owned();
            second.left.reverse();
            let mut operators = [first, second].map(|journal| SimOperator::new(&world, journal, limits_without(rule)));
            operators.iter_mut().for_each(|operator| operator.action_delay = 300);
            let mut over = [false; 2];
            while over.contains(&false) {
                let next =
                    (0..2).filter(|at| !over[*at]).min_by_key(|at| operators[*at].next_turn_at).expect("one works");
                over[next] = operators[next].turn(&mut world, None).into_outcome().is_some();
            }
            world.violations.len()
        };
        (0..10).map(count).sum()
    };
    assert_eq!(broken(None), 0);
    assert!(broken(Some(SafetyRule::Lease)) > 0);
}

/// Returns the outcome of a roll of only a1, with a problem on that node.
fn roll_outcome(rule: Option<SafetyRule>, inject: InjectProblem) -> Option<RollOutcome> {
    let mut world = SimRollCluster::new(1, 3, 1, 3);
    inject(&mut world);
    let mut journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
    journal.left.truncate(1);
    SimOperator::new(&world, journal, limits_without(rule)).run(&mut world, None)
}

#[test]
fn seen_and_in_sync_gates_block_until_met() {
    let table: [(InjectProblem, SafetyRule, RollGate); 2] = [
        (|world| world.nodes[0].cut_off = true, SafetyRule::Seen, RollGate::Seen),
        (|world| world.nodes[0].stays_behind = true, SafetyRule::InSync, RollGate::InSync),
    ];
    for (inject, rule, gate) in table {
        let found = roll_outcome(None, inject);
        assert!(matches!(&found, Some(RollOutcome::TimedOut { gate: at, .. }) if *at == gate), "{found:?}");
        assert_eq!(roll_outcome(Some(rule), inject), Some(RollOutcome::Done), "{rule:?}");
    }
}

#[test]
fn restarting_unhealthy_nodes_first_unblocks_the_roll() {
    let end = |rule| {
        let mut world = SimRollCluster::new(1, 3, 1, 3);
        // Only a restart makes it ready.
        world.nodes[1].ready = u64::MAX;
        let journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
        let end = SimOperator::new(&world, journal, limits_without(rule)).run(&mut world, None);
        (end == Some(RollOutcome::Done), violations(&world))
    };
    assert_eq!(end(None), (true, Vec::new()));
    assert_eq!(end(Some(SafetyRule::BadFirst)), (false, Vec::new()));
}

#[test]
fn process_identity_prevents_a_second_restart() {
    let restarts = |rule| {
        let mut world = SimRollCluster::new(1, 3, 1, 3);
        let journal = journal(&mut world, RollChange::default(), MaxUnavailable::default());
        let mut operator = SimOperator::new(&world, journal, limits());
        while world.nodes[0].restarts == 0 {
            operator.turn(&mut world, None);
        }
        assert!(resume(&mut world, operator.saved, &limits_without(rule)).is_ok() || rule.is_some());
        world.nodes[0].restarts
    };
    assert_eq!(restarts(None), 1);
    assert!(restarts(Some(SafetyRule::Identity)) > 1);
}
