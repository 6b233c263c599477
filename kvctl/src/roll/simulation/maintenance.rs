//! Stops and starts of one node, and rolls that patch hosts, under seeded faults and kills of kvctl.
//!
//! Each outcome is compared with the simulated cluster's true state.

use super::world::{FaultRates, SimRollCluster};
use super::{KillPoint, SimOperator, journal, limits, scenario_rng, violations};
use crate::nodes::action::OperatorLease;
use crate::roll::change::{HostPatch, RollChange};
use crate::roll::event::RollOutcome;
use crate::roll::machine::{RollGoal, RollMachine};
use crate::roll::order::MaxUnavailable;

const SEEDS: u64 = 300;

fn unreliable_cluster(seed: u64) -> SimRollCluster {
    let nodes_per_zone = if seed.is_multiple_of(2) { 1 } else { 2 };
    let mut world = SimRollCluster::new(seed, 3, nodes_per_zone, 3);
    world.has_load_balancer = seed.is_multiple_of(3);
    world.faults = FaultRates { lost_observations: 20, lost_responses: 100, failed_actions: 100, ..world.faults };
    world
}

/// Runs `node stop` or `node start` for the node with this index, after any earlier lease has expired.
fn run_on_node(world: &mut SimRollCluster, goal: RollGoal, index: usize) -> RollOutcome {
    world.now += 70_000;
    let mut journal = journal(world, RollChange::default(), MaxUnavailable::default());
    journal.left = vec![world.nodes[index].name.clone()];
    journal.options.start_stopped = true;

    let mut operator = SimOperator::new(world, journal.clone(), limits());
    operator.machine = RollMachine::new(journal, limits()).with_goal(goal);
    operator.run(world, None).expect("nobody kills it")
}

/// Repeats a command until it reports success.
fn repeat_until_done(world: &mut SimRollCluster, goal: RollGoal, index: usize, seed: u64) {
    let is_done = (0..10).any(|_| run_on_node(world, goal, index) == RollOutcome::Done);
    assert!(is_done, "seed {seed}: {goal:?} never succeeds");
}

#[test]
fn stopped_node_blocks_every_other_stop_until_it_is_started() {
    for seed in 0..SEEDS {
        let mut world = unreliable_cluster(seed);
        let stopped = usize::try_from(scenario_rng(seed).below(world.nodes.len() as u64)).expect("few nodes");

        repeat_until_done(&mut world, RollGoal::Stop, stopped, seed);
        for other in (0..world.nodes.len()).filter(|other| *other != stopped) {
            assert_ne!(run_on_node(&mut world, RollGoal::Stop, other), RollOutcome::Done, "seed {seed}");
        }
        assert_eq!(violations(&world), [format!("{} is down", world.nodes[stopped].name)], "seed {seed}");

        repeat_until_done(&mut world, RollGoal::Start, stopped, seed);
        assert_eq!(violations(&world), [""; 0], "seed {seed}");
        assert!(world.nodes[stopped].in_sync <= world.now, "seed {seed}: it still lacks writes");
        assert_eq!(world.nodes.iter().map(|node| node.restarts).sum::<u32>(), 1, "seed {seed}");
    }
}

/// Covers every set of stopped nodes, and starts them in both orders.
#[test]
fn each_start_succeeds_whichever_nodes_are_down() {
    for (zones, nodes_per_zone, replicas) in [(1, 1, 1), (2, 1, 2), (3, 1, 3), (3, 2, 3)] {
        let count = zones * nodes_per_zone;
        for set in 1..1_u64 << count {
            let mut stopped: Vec<usize> = (0..count).filter(|index| set & (1 << index) != 0).collect();
            for has_load_balancer in [false, true] {
                let mut world = SimRollCluster::new(set, zones, nodes_per_zone, replicas);
                world.has_load_balancer = has_load_balancer;
                stopped.iter().for_each(|index| world.stop(*index, u64::MAX));

                for index in &stopped {
                    assert_eq!(run_on_node(&mut world, RollGoal::Start, *index), RollOutcome::Done, "{stopped:?}");
                }
                assert_eq!(violations(&world), [""; 0], "{stopped:?}");
                stopped.reverse();
            }
        }
    }
}

#[test]
fn start_is_refused_while_all_running_nodes_name_another_operator() {
    let mut world = SimRollCluster::new(0, 3, 1, 3);
    let other = OperatorLease { id: "other".to_owned(), holder: "ann".to_owned() };
    world.lease(&other, 600_000).expect("nobody else has it");
    (0..2).for_each(|index| world.stop(index, u64::MAX));

    assert!(matches!(run_on_node(&mut world, RollGoal::Start, 0), RollOutcome::NoLease { .. }));
    assert_eq!(world.nodes[0].restarts, 0);
}

/// Covers every set of stopped nodes, with a leftover lease on each node in turn.
#[test]
fn leftover_lease_of_one_node_does_not_block_a_start() {
    for nodes_per_zone in [1, 2] {
        let count = 3 * nodes_per_zone;
        for set in 1..1_u64 << count {
            let (stopped, running): (Vec<usize>, Vec<usize>) = (0..count).partition(|index| set & (1 << index) != 0);
            // A single running node cannot show whether its lease is a leftover.
            for keeper in running.iter().filter(|_| running.len() > 1) {
                let mut world = SimRollCluster::new(set, 3, nodes_per_zone, 3);
                stopped.iter().for_each(|index| world.stop(*index, u64::MAX));
                world.nodes[*keeper].lease = Some(("ended".to_owned(), u64::MAX));

                let outcome = run_on_node(&mut world, RollGoal::Start, stopped[0]);

                assert_eq!(outcome, RollOutcome::Done, "{stopped:?} are stopped, and {keeper} has the lease");
            }
        }
    }
}

#[test]
fn start_undrains_a_running_node_without_restarting_it() {
    for seed in 0..SEEDS {
        let mut world = unreliable_cluster(seed);
        world.nodes[0].draining = seed % 4 < 2;

        repeat_until_done(&mut world, RollGoal::Start, 0, seed);

        assert_eq!(violations(&world), [""; 0], "seed {seed}");
        assert_eq!(world.nodes[0].process, 1, "seed {seed}");
    }
}

#[test]
fn node_is_done_only_if_its_command_has_succeeded() {
    let mut failures = 0;
    for seed in 0..SEEDS {
        let mut rng = scenario_rng(seed);
        let mut world = unreliable_cluster(seed);
        world.faults = FaultRates { failed_commands: 300, early_starts: 300, crashes: 5, ..world.faults };
        let budget = if seed % 4 < 2 { MaxUnavailable::Zone } else { MaxUnavailable::default() };
        let mut saved = journal(&mut world, RollChange::default(), budget);
        saved.patch = Some(HostPatch { exec: Some("upgrade".to_owned()), reboot: true });

        let mut outcomes = Vec::new();
        for run in 0..30 {
            let point = [KillPoint::BeforeWriting, KillPoint::BeforeActing, KillPoint::AfterActing][run % 3];
            let kill = (run < 6).then(|| (u32::try_from(rng.below(60)).expect("small"), point));
            if run == 10 {
                world.stop_faults();
            }

            let mut operator = SimOperator::new(&world, saved, limits());
            let outcome = operator.run(&mut world, kill);
            saved = operator.saved;
            for node in world.nodes.iter().filter(|node| saved.done.contains(&node.name)) {
                assert_eq!(node.patch_result, Some(true), "seed {seed}: {} counts as done", node.name);
                assert!(!node.awaits_reboot, "seed {seed}: {} counts as done without its reboot", node.name);
            }
            if outcome == Some(RollOutcome::Failed { what: "the command failed".to_owned() }) {
                failures += 1;
                assert!(saved.batch.is_none() && world.nodes.iter().all(|node| !node.draining), "seed {seed}");
            }
            if outcome == Some(RollOutcome::Done) {
                break;
            }
            outcomes.push(outcome);
            world.now += 70_000;
        }

        world.now += 70_000;
        assert_eq!(saved.done.len(), world.nodes.len(), "seed {seed}: {outcomes:?}");
        assert_eq!(violations(&world), [""; 0], "seed {seed}");
    }
    assert!(failures > SEEDS / 2, "only {failures} commands failed");
}
