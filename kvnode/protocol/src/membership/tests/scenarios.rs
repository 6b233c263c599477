//! Cluster-wide properties. Scenarios return violations instead of panicking, so that `mutations` can expect them.

use rand::RngExt;

use super::world::{World, millis, seconds};
use crate::id::ClusterId;
use crate::membership::config::MembershipConfig;
use crate::membership::machine::Membership;
use crate::membership::member::State;
use crate::membership::{ContactAddress, MembershipEvent, MembershipInput};

type Outcome = Result<(), String>;

fn check_seeds(seeds: u64, scenario: impl Fn(u64) -> Outcome) {
    for seed in 0..seeds {
        if let Err(wrong) = scenario(seed) {
            panic!("seed {seed}: {wrong}");
        }
    }
}

fn expect_within(world: &mut World, limit: u64, what: &str, holds: impl Fn(&World) -> bool) -> Outcome {
    match world.run_until(seconds(limit), holds) {
        Some(_) => Ok(()),
        None => Err(format!("{what}: not within {limit} s")),
    }
}

fn no_false_death(world: &World) -> Outcome {
    match world.false_deaths.first() {
        None => Ok(()),
        Some(death) => Err(format!("{} false deaths, first {death:?}", world.false_deaths.len())),
    }
}

fn kill_one(seed: u64, nodes: usize) -> Outcome {
    let mut world = World::formed(seed, nodes, MembershipConfig::default());
    let victim = world.rng.random_range(0..nodes);
    world.kill(victim);
    expect_within(&mut world, 10, "dead everywhere", |w| w.all_see(victim, State::Dead))?;
    no_false_death(&world)
}

#[test]
fn a_killed_node_is_dead_everywhere_within_ten_seconds() {
    check_seeds(50, |seed| kill_one(seed, 3));
    check_seeds(10, |seed| kill_one(seed, 9));
    check_seeds(10, |seed| kill_one(seed, 2));
}

#[test]
fn a_killed_node_of_three_is_usually_dead_within_five_seconds() {
    let slow = (0..50).filter(|seed| {
        let mut world = World::formed(*seed, 3, MembershipConfig::default());
        world.kill(1);
        world.run_until(seconds(5), |w| w.all_see(1, State::Dead)).is_none()
    });
    assert_eq!(slow.count(), 0);
}

#[test]
fn update_after_idle_period_is_not_a_stall() {
    check_seeds(5, |seed| {
        let mut world = World::formed(seed, 3, MembershipConfig::default());
        world.run_for(seconds(600));
        world.kill(1);
        expect_within(&mut world, 10, "dead everywhere", |w| w.all_see(1, State::Dead))?;
        let stalled =
            world.running().find(|node| world.has_event(*node, |it| matches!(it, MembershipEvent::Stalled { .. })));
        stalled.map_or(Ok(()), |node| Err(format!("node {node} believes that it was paused")))
    });
}

#[test]
fn two_killed_of_three_are_dead_within_ten_seconds() {
    check_seeds(30, |seed| {
        let mut world = World::formed(seed, 3, MembershipConfig::default());
        world.kill(1);
        world.kill(2);
        expect_within(&mut world, 10, "both dead", |w| w.all_see(1, State::Dead) && w.all_see(2, State::Dead))
    });
}

fn restart(seed: u64, nodes: usize, down: u64, memory: bool) -> Outcome {
    let mut world = World::formed(seed, nodes, MembershipConfig::default());
    let victim = 1 + (usize::try_from(seed).unwrap_or(0) % (nodes - 1));
    world.kill(victim);
    world.run_for(seconds(down));
    if !memory {
        world.nodes[victim].remembered = None;
    }
    world.start(victim);
    expect_within(&mut world, 3, "alive everywhere", World::is_converged)
}

#[test]
fn a_restarted_node_is_alive_everywhere_within_three_seconds() {
    for down in [0, 1, 4, 20, 300] {
        check_seeds(5, |seed| restart(seed, 3, down, true));
        check_seeds(5, |seed| restart(seed, 3, down, false));
    }
    check_seeds(5, |seed| restart(seed, 9, 20, true));
}

pub(super) fn packet_loss_scenario(seed: u64, nodes: usize, minutes: u64, config: MembershipConfig) -> Outcome {
    let mut world = World::formed(seed, nodes, config);
    (world.loss, world.duplication, world.delay, world.streams) = (0.2, 0.05, millis(60), false);
    world.run_for(seconds(60 * minutes));
    no_false_death(&world)
}

#[test]
fn memberlist_145_packet_loss_causes_no_false_deaths() {
    check_seeds(3, |seed| packet_loss_scenario(seed, 3, 10, MembershipConfig::default()));
    check_seeds(2, |seed| packet_loss_scenario(seed, 9, 10, MembershipConfig::default()));
}

/// Random nodes pause for up to 900 ms, as they would on two busy cores.
fn cpu_starvation_scenario(seed: u64) -> Outcome {
    let mut world = World::formed(seed, 3, MembershipConfig::default());
    for _ in 0..1200 {
        let (node, stop) = (world.rng.random_range(0..3), world.rng.random_range(0..900));
        world.pause(node, millis(stop));
        world.run_for(millis(500));
    }
    no_false_death(&world)
}

#[test]
fn cpu_starvation_causes_no_false_deaths() {
    check_seeds(5, cpu_starvation_scenario);
}

fn pause(seed: u64, nodes: usize) -> Outcome {
    let mut world = World::formed(seed, nodes, MembershipConfig::default());
    world.pause(1, seconds(20));
    expect_within(&mut world, 10, "paused is dead", |w| w.all_see(1, State::Dead))?;
    world.run_until(seconds(20), |w| w.is_running(1)).ok_or("never resumed")?;
    expect_within(&mut world, 3, "alive again", World::is_converged)?;
    // The resumed node must not declare others dead because of its own pause.
    world.run_for(seconds(30));
    no_false_death(&world)
}

#[test]
fn paused_node_rejoins_without_false_deaths() {
    check_seeds(20, |seed| pause(seed, 3));
    check_seeds(5, |seed| pause(seed, 9));
}

fn mass_restart(seed: u64, memory: bool, seeds: bool) -> Outcome {
    let mut world = World::formed(seed, 6, MembershipConfig::default());
    (0..6).for_each(|node| world.kill(node));
    world.run_for(seconds(5));
    for node in 0..6 {
        if !memory {
            world.nodes[node].remembered = None;
        }
        if !seeds {
            world.nodes[node].seeds.clear();
        }
        world.start(node);
        let gap = world.rng.random_range(0..1500);
        world.run_for(millis(gap));
    }
    expect_within(&mut world, 5, "converged", World::is_converged)
}

#[test]
fn a_mass_restart_converges_from_memory_or_from_seeds() {
    check_seeds(10, |seed| mass_restart(seed, true, true));
    check_seeds(10, |seed| mass_restart(seed, true, false));
    check_seeds(10, |seed| mass_restart(seed, false, true));
}

/// A node restarts at a new address while peers still consider the old one alive.
fn address_change_scenario(seed: u64) -> Outcome {
    let mut world = World::formed(seed, 4, MembershipConfig::default());
    world.kill(3);
    world.move_to(3, 103);
    world.start(3);
    expect_at_new_address(&mut world)
}

/// Waits until all peers know node 3 at the addresses with index 103.
fn expect_at_new_address(world: &mut World) -> Outcome {
    expect_within(world, 10, "alive at its new place", |w| {
        let place = super::world::addresses(103);
        let seen = |observer: usize| {
            let machine = w.nodes[observer].machine.as_ref();
            machine.is_some_and(|m| m.members().any(|k| k.state == State::Alive && k.member.addresses == place))
        };
        (0..3).all(seen) && w.is_converged()
    })
}

#[test]
fn new_address_is_accepted_once_old_one_is_dead() {
    check_seeds(10, address_change_scenario);
}

#[test]
fn a_running_node_returns_at_a_new_address() {
    for unnoticed_seconds in [0, 10, 60] {
        check_seeds(10, |seed| {
            let mut world = World::formed(seed, 4, MembershipConfig::default());
            world.move_to(3, 103);
            world.run_for(seconds(unnoticed_seconds));
            world.input(3, MembershipInput::SetAddresses(super::world::addresses(103)));
            expect_at_new_address(&mut world)
        });
    }
}

fn partition(seed: u64) -> Outcome {
    let mut world = World::formed(seed, 6, MembershipConfig::default());
    world.cut_between(&[0, 1, 2], &[3, 4, 5]);
    world.run_for(seconds(60));
    if world.state(0, 3) != Some(State::Dead) || world.state(3, 0) != Some(State::Dead) {
        return Err("the halves do not hold each other dead".to_owned());
    }
    world.cut.clear();
    expect_within(&mut world, 6, "healed", World::is_converged)
}

#[test]
fn a_healed_partition_converges() {
    check_seeds(10, partition);
}

#[test]
fn isolated_node_rejoins_after_partition_heals() {
    check_seeds(10, |seed| {
        let mut world = World::formed(seed, 3, MembershipConfig::default());
        world.cut_between(&[2], &[0, 1]);
        world.run_for(seconds(30));
        world.cut.clear();
        expect_within(&mut world, 3, "back", World::is_converged)
    });
}

/// One node's traffic is delayed by 1.2 s. It may be suspected, but no healthy node may be declared dead.
pub(super) fn slow_node_scenario(seed: u64, config: MembershipConfig) -> Outcome {
    let mut world = World::formed(seed, 6, config);
    world.nodes[5].extra_latency = millis(1200);
    world.run_for(seconds(300));
    world.false_deaths.retain(|death| death.subject != 5);
    no_false_death(&world)
}

#[test]
fn slow_node_causes_no_false_deaths() {
    check_seeds(5, |seed| slow_node_scenario(seed, MembershipConfig::default()));
}

/// Returns how many of its probes fail in five minutes on a node whose traffic is delayed by 450 ms.
pub(super) fn failed_probes_of_slow_node(seed: u64, config: MembershipConfig) -> u64 {
    let mut world = World::formed(seed, 9, config);
    world.streams = false;
    world.nodes[8].extra_latency = millis(450);
    world.run_for(seconds(300));
    world.nodes[8].machine.as_ref().map_or(0, |machine| machine.counters().probes_failed)
}

#[test]
fn a_healthy_cluster_is_quiet() {
    let mut world = World::formed(7, 3, MembershipConfig::default());
    world.run_for(seconds(10));
    let before = world.packets;
    world.run_for(seconds(60));
    let per_node_second = (world.packets - before) / 180;
    assert!(per_node_second <= 5, "{per_node_second} packets per node and second");
    assert_eq!(world.nodes[0].machine.as_ref().map(|m| (m.counters().suspected, m.health_score())), Some((0, 0)));
}

#[test]
fn two_clusters_never_merge() {
    check_seeds(5, |seed| {
        let mut world = World::new(seed, 6, MembershipConfig::default());
        world.set_cluster([0, 1, 2], 1);
        world.set_cluster([3, 4, 5], 2);
        for node in 0..6 {
            world.nodes[node].seeds =
                (0..6).map(|seed| ContactAddress::from(super::world::addresses(seed).peer)).collect();
            world.start(node);
        }
        world.run_for(seconds(120));
        let merged = |w: &World| (0..3).any(|a| (3..6).any(|b| w.state(a, b).is_some() || w.state(b, a).is_some()));
        if merged(&world) || !(0..3).all(|a| (0..3).all(|b| a == b || world.state(a, b) == Some(State::Alive))) {
            return Err("members of the other cluster are known, or own ones are not".to_owned());
        }
        let reported = world.has_event(0, |event| matches!(event, MembershipEvent::ForeignCluster { .. }));
        reported.then_some(()).ok_or_else(|| "the other cluster was not reported".to_owned())
    });
}

#[test]
fn unbootstrapped_node_does_not_bridge_two_clusters() {
    check_seeds(5, |seed| {
        let mut world = World::new(seed, 5, MembershipConfig::default());
        world.set_cluster([0, 1], 1);
        world.set_cluster([2, 3], 2);
        world.nodes[2].seeds = vec![ContactAddress::from(super::world::addresses(3).peer)];
        world.nodes[3].seeds = vec![ContactAddress::from(super::world::addresses(2).peer)];
        let both = [0, 2].map(|node| ContactAddress::from(super::world::addresses(node).peer));
        world.nodes[4].seeds = both.to_vec();
        (0..5).for_each(|node| world.start(node));
        world.run_for(seconds(60));
        if world.state(4, 0).is_none() || world.state(4, 2).is_none() {
            return Err("the node between knows not both".to_owned());
        }
        if (0..2).any(|a| (2..4).any(|b| world.state(a, b).is_some() || world.state(b, a).is_some())) {
            return Err("the clusters know each other".to_owned());
        }
        if !world.has_event(4, |event| matches!(event, MembershipEvent::ClusterHeard { .. })) {
            return Err("the clusters were not reported".to_owned());
        }
        world.set_cluster([4], 1);
        expect_within(&mut world, 5, "other cluster forgotten", |w| {
            w.state(4, 2).is_none() && w.state(2, 4) != Some(State::Alive)
        })
    });
}

#[test]
fn departed_node_stays_left_until_restart() {
    check_seeds(10, |seed| {
        let mut world = World::formed(seed, 5, MembershipConfig::default());
        world.input(2, MembershipInput::Leave);
        expect_within(&mut world, 1, "left", |w| w.all_see(2, State::Left))?;
        world.kill(2);
        world.run_for(seconds(60));
        if !world.all_see(2, State::Left) {
            return Err("did not stay left".to_owned());
        }
        world.start(2);
        expect_within(&mut world, 3, "alive", World::is_converged)
    });
}

#[test]
fn changed_facts_propagate_within_two_seconds() {
    check_seeds(10, |seed| {
        let mut world = World::formed(seed, 9, MembershipConfig::default());
        world.set_cluster(0..9, 77);
        let reported = |w: &World| {
            let all = w.nodes.iter().filter_map(|node| node.machine.as_ref()).flat_map(Membership::members);
            all.into_iter().all(|known| known.member.facts.cluster == Some(ClusterId::from_bits(77)))
        };
        expect_within(&mut world, 2, "facts known", reported)?;
        no_false_death(&world)
    });
}
