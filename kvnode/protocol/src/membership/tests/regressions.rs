//! Regression tests for known bugs of other implementations, and edge cases of ids and addresses.

use std::sync::Arc;

use super::world::{World, addresses, id, member, millis, packet, seconds};
use crate::id::NodeId;
use crate::membership::config::MembershipConfig;
use crate::membership::machine::{Membership, MembershipInit};
use crate::membership::member::{Incarnation, Member, State};
use crate::membership::message::{Accusation, MemberStatus, MemberUpdate, Packet, PacketBody, StateExchange};
use crate::membership::{MembershipEvent, MembershipInput, MembershipOutput, MonotonicTime};

use rand::SeedableRng;
use rand::rngs::StdRng;

/// A single state machine (node 0, incarnation 10) that the test drives directly.
struct SingleNodeHarness {
    machine: Membership,
    rng: StdRng,
    now: MonotonicTime,
}

fn incarnation(value: u64) -> Incarnation {
    Incarnation::new(value).unwrap()
}

fn at(ms: u64) -> MonotonicTime {
    MonotonicTime::from_start(millis(ms))
}

impl SingleNodeHarness {
    fn new() -> Self {
        let mut rng = StdRng::seed_from_u64(1);
        let start = MembershipInit { local: member(0, 0, 10), peers: vec![], seeds: vec![] };
        let machine = Membership::new(MembershipConfig::default(), start, at(0), &mut rng);
        Self { machine, rng, now: at(0) }
    }

    fn input(&mut self, input: MembershipInput) -> Vec<MembershipOutput> {
        let mut out = Vec::new();
        self.machine.handle(input, self.now, &mut self.rng, &mut out);
        out
    }

    fn packet(&mut self, sender: Member, updates: Vec<MemberUpdate>) -> Vec<MembershipOutput> {
        let from = sender.addresses.gossip;
        let packet = Packet { updates, ..packet(sender, PacketBody::Gossip) };
        self.input(MembershipInput::Packet { from, packet })
    }

    /// Advances time, firing each deadline as the driver would, and returns all outputs.
    fn run(&mut self, ms: u64) -> Vec<MembershipOutput> {
        let (end, mut out) = (self.now + millis(ms), Vec::new());
        while self.machine.next_deadline() <= end {
            self.now = self.now.max(self.machine.next_deadline());
            out.extend(self.input(MembershipInput::Wake));
        }
        self.now = end;
        out
    }

    fn state(&self, node: usize) -> Option<(State, u64)> {
        let known = self.machine.members().find(|known| known.member.id == id(node))?;
        Some((known.state, known.incarnation.get()))
    }
}

fn suspect(subject: usize, at: u64, accuser: usize) -> MemberUpdate {
    MemberUpdate::Suspect(Accusation { subject: id(subject), incarnation: incarnation(at), accuser: id(accuser) })
}

fn dead(subject: usize, at: u64, accuser: usize) -> MemberUpdate {
    MemberUpdate::Dead(Accusation { subject: id(subject), incarnation: incarnation(at), accuser: id(accuser) })
}

fn alive(node: usize, at: u64) -> MemberUpdate {
    MemberUpdate::Alive(Arc::new(member(node, node % 3, at)))
}

/// Packets sent to a node.
fn packets_sent_to(out: &[MembershipOutput], node: usize) -> impl Iterator<Item = &Packet> {
    out.iter().filter_map(move |output| match output {
        MembershipOutput::Send { to, packet } if *to == addresses(node).gossip => Some(packet),
        _ => None,
    })
}

fn contains_event(out: &[MembershipOutput], desired: impl Fn(&MembershipEvent) -> bool) -> bool {
    out.iter().any(|output| matches!(output, MembershipOutput::Event(event) if desired(event)))
}

/// Node 2 restarts without its saved incarnation and with its clock set back. Only datagrams work.
pub(super) fn restart_with_lower_incarnation(seed: u64, config: MembershipConfig) -> Result<(), String> {
    let mut world = World::formed(seed, 3, config);
    world.kill(2);
    world.run_for(seconds(20));
    world.streams = false;
    world.nodes[2].clock_behind = 3_600_000;
    world.nodes[2].remembered = world.nodes[2].remembered.take().map(|mut remembered| {
        remembered.incarnation = Incarnation::default();
        remembered
    });
    world.start(2);
    world.run_until(seconds(3), World::is_converged).map(|_| ()).ok_or_else(|| "not alive within 3 s".to_owned())
}

#[test]
fn memberlist_345_node_restarted_with_lower_incarnation_refutes() {
    for seed in 0..10 {
        assert_eq!(restart_with_lower_incarnation(seed, MembershipConfig::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn traffic_from_a_new_address_does_not_keep_the_old_one_alive() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![]);
    for _ in 0..150 {
        harness.packet(Member { addresses: addresses(101), ..member(1, 1, 20) }, vec![]);
        harness.input(MembershipInput::Heard { node: id(1), at: harness.now });
        harness.run(100);
    }
    assert_eq!(harness.state(1), Some((State::Alive, 20)));
}

#[test]
fn memberlist_311_stale_record_of_dead_node_triggers_accusation() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 100), suspect(2, 100, 1)]);
    harness.packet(member(1, 1, 10), vec![dead(2, 100, 1)]);
    assert_eq!(harness.state(2), Some((State::Dead, 100)));
    harness.now = harness.now + millis(300);
    let out = harness.packet(member(2, 2, 1), vec![]);
    assert!(packets_sent_to(&out, 2).any(|packet| packet.updates.contains(&dead(2, 100, 1))), "{out:?}");
    let again = harness.packet(member(2, 2, 1), vec![]);
    assert_eq!(packets_sent_to(&again, 2).count(), 0, "at most once per gossip interval");
    harness.now = harness.now + millis(300);
    let hearsay = harness.packet(member(1, 1, 10), vec![alive(2, 1)]);
    assert!(packets_sent_to(&hearsay, 2).any(|packet| packet.updates.contains(&dead(2, 100, 1))), "{hearsay:?}");
    harness.packet(member(2, 2, 101), vec![]);
    assert_eq!(harness.state(2), Some((State::Alive, 101)));
}

#[test]
fn memberlist_345_accusation_of_unknown_node_is_forwarded_and_kept() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![suspect(7, 5, 1)]);
    let out = harness.run(500);
    assert!(packets_sent_to(&out, 1).any(|packet| packet.updates.contains(&suspect(7, 5, 1))));
    harness.packet(member(1, 1, 10), vec![alive(7, 5)]);
    assert_eq!(harness.state(7), Some((State::Suspect, 5)));
}

#[test]
fn memberlist_350_the_only_possible_helper_is_always_asked() {
    for seed in 0..200 {
        let mut harness = SingleNodeHarness::new();
        harness.rng = StdRng::seed_from_u64(seed);
        harness.packet(member(1, 1, 10), vec![]);
        harness.packet(member(2, 2, 10), vec![]);
        let out = harness.run(260);
        let asked = |helper, target| {
            packets_sent_to(&out, helper)
                .any(|p| matches!(p.body, PacketBody::PingRequest { target: t, .. } if t == id(target)))
        };
        assert!(asked(1, 2) && asked(2, 1), "seed {seed}");
    }
}

#[test]
fn memberlist_312_a_gone_node_is_not_revived_by_full_state() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 3), suspect(2, 3, 1)]);
    harness.packet(member(1, 1, 10), vec![dead(2, 3, 1)]);
    let standing = MemberStatus::Dead { incarnation: incarnation(5), accuser: id(1) };
    let members = vec![(Arc::new(member(2, 2, 5)), standing), (Arc::new(member(4, 1, 5)), standing)];
    let request = StateExchange { sender: Arc::new(member(1, 1, 10)), members };
    let mut out = Vec::new();
    harness.machine.answer_exchange(&request, harness.now, &mut harness.rng, &mut out);
    let revived = |event: &MembershipEvent| matches!(event, MembershipEvent::Changed { known, .. } if known.state.is_present() && known.member.id != id(1));
    assert!(!contains_event(&out, revived), "{out:?}");
    assert_eq!((harness.state(2), harness.state(4)), (Some((State::Dead, 5)), Some((State::Dead, 5))));
}

#[test]
fn memberlist_197_newer_death_overrides_older_alive_update() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 1), suspect(2, 1, 1)]);
    harness.packet(member(1, 1, 10), vec![dead(2, 1, 1), dead(2, 10, 1), alive(2, 2)]);
    assert_eq!(harness.state(2), Some((State::Dead, 10)));
}

#[test]
fn single_accuser_does_not_shorten_suspicion_timeout() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 1)]);
    harness.packet(member(1, 1, 10), vec![suspect(2, 1, 1)]);
    harness.machine.prober.cancel_all(harness.now);
    let deadline = |harness: &SingleNodeHarness| {
        let entry = harness.machine.roster.get(&id(2)).unwrap();
        entry.suspicion.as_ref().unwrap().deadline.since_start()
    };
    assert_eq!(deadline(&harness), seconds(6), "one accuser");
    harness.packet(member(1, 1, 10), vec![suspect(2, 1, 1)]);
    assert_eq!(deadline(&harness), seconds(6), "the same accuser again");
    harness.packet(member(1, 1, 10), vec![suspect(2, 1, 0)]);
    assert_eq!(deadline(&harness), seconds(2), "an accuser in another zone");
}

#[test]
fn gossiped_death_only_makes_live_member_suspect() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(2, 2, 1), vec![]);
    let out = harness.packet(member(1, 1, 10), vec![dead(2, 1, 1)]);
    assert_eq!(harness.state(2), Some((State::Suspect, 1)));
    assert!(
        out.iter()
            .all(|output| !matches!(output, MembershipOutput::Event(MembershipEvent::Changed { known, .. }) if known.state == State::Dead))
    );
}

/// Blocks all datagrams to and from node 2, while all nodes exchange data-plane replies every 300 ms.
pub(super) fn run_with_blocked_datagrams(seed: u64, config: MembershipConfig) -> Result<(), String> {
    let mut world = World::formed(seed, 3, config);
    world.streams = false;
    for other in [0, 1] {
        world.datagrams_blocked.extend([(other, 2), (2, other)]);
    }
    for _ in 0..200 {
        world.run_for(millis(300));
        for (node, peer) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let at = MonotonicTime::from_start(world.now);
            world.input(node, MembershipInput::Heard { node: id(peer), at });
        }
    }
    if world.false_deaths.is_empty() { Ok(()) } else { Err(format!("{:?}", world.false_deaths)) }
}

#[test]
fn data_plane_replies_keep_a_node_alive_whose_datagrams_are_blocked() {
    for seed in 0..5 {
        assert_eq!(run_with_blocked_datagrams(seed, MembershipConfig::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn streams_keep_a_node_alive_whose_datagrams_are_blocked_and_it_is_reported() {
    let mut world = World::formed(3, 3, MembershipConfig::default());
    for other in [0, 1] {
        world.datagrams_blocked.extend([(other, 2), (2, other)]);
    }
    world.run_for(seconds(60));
    assert_eq!(world.false_deaths, vec![]);
    assert!(world.has_event(0, |event| *event == MembershipEvent::DatagramsBlocked { id: id(2) }));
}

#[test]
fn stall_is_counted_once_and_extends_suspicions() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 1)]);
    harness.packet(member(1, 1, 10), vec![suspect(2, 1, 1)]);
    harness.now = harness.now + seconds(60);
    for _ in 0..3 {
        harness.packet(member(1, 1, 10), vec![]);
    }
    let out = harness.input(MembershipInput::Wake);
    assert_eq!((harness.machine.counters().stalls, harness.state(2)), (1, Some((State::Suspect, 1))), "{out:?}");
    harness.run(7000);
    assert_eq!((harness.machine.counters().stalls, harness.state(2)), (1, Some((State::Dead, 1))));
}

#[test]
fn a_lost_connection_starts_a_probe_at_once() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![]);
    harness.machine.prober.cancel_all(harness.now);
    let out = harness.input(MembershipInput::ConnectionLost { node: id(1) });
    assert!(
        packets_sent_to(&out, 1)
            .any(|packet| matches!(packet.body, PacketBody::Ping { target, .. } if target == id(1)))
    );
    let again = harness.input(MembershipInput::ConnectionLost { node: id(1) });
    assert_eq!(packets_sent_to(&again, 1).count(), 0, "one probe at a time");
}

#[test]
fn duplicate_id_is_reported_and_first_holder_kept() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![]);
    let copy = Member { addresses: addresses(9), ..member(1, 1, 20) };
    let out = harness.packet(copy.clone(), vec![]);
    let conflicts = |event: &MembershipEvent| matches!(event, MembershipEvent::IdConflict { held, .. } if held.addresses == addresses(1));
    assert!(contains_event(&out, conflicts), "{out:?}");
    assert_eq!(harness.state(1), Some((State::Alive, 10)));
    assert!(!contains_event(&harness.packet(copy.clone(), vec![]), conflicts), "reported once");
    harness.packet(member(2, 2, 10), vec![suspect(1, 10, 2)]);
    harness.packet(member(2, 2, 10), vec![dead(1, 10, 2)]);
    harness.packet(copy, vec![]);
    assert_eq!(harness.state(1), Some((State::Alive, 20)), "once the first is dead, the second is taken");
}

#[test]
fn duplicate_of_own_id_is_reported_without_refutation() {
    let mut harness = SingleNodeHarness::new();
    let copy = Member { addresses: addresses(9), ..member(0, 0, 20) };
    let out = harness.packet(copy, vec![]);
    assert!(contains_event(&out, |event| matches!(event, MembershipEvent::IdConflict { .. })));
    assert_eq!(harness.machine.local().incarnation, incarnation(10));
}

#[test]
fn two_live_nodes_of_one_name_are_reported_and_both_stay() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![]);
    let twin = Member { name: "n1".parse().unwrap(), ..member(2, 2, 10) };
    let out = harness.packet(twin, vec![]);
    assert!(contains_event(
        &out,
        |event| matches!(event, MembershipEvent::NameConflict { held, claimed, .. } if (*held, *claimed) == (id(1), id(2)))
    ));
    assert_eq!((harness.state(1), harness.state(2)), (Some((State::Alive, 10)), Some((State::Alive, 10))));
}

#[test]
fn a_new_node_at_an_old_address_does_not_answer_for_the_old_one() {
    let mut harness = SingleNodeHarness::new();
    let ping = |target| packet(member(1, 1, 10), PacketBody::Ping { sequence: 4, target });
    let from = addresses(1).gossip;
    let other = harness.input(MembershipInput::Packet { from, packet: ping(NodeId::from_bits(99)) });
    let acks = |out: &[MembershipOutput]| {
        packets_sent_to(out, 1).filter(|packet| matches!(packet.body, PacketBody::Ack { .. })).count()
    };
    assert_eq!(acks(&other), 0);
    let own = harness.input(MembershipInput::Packet { from, packet: ping(id(0)) });
    assert_eq!(acks(&own), 1);
}

#[test]
fn refutation_persists_higher_incarnation_before_sending() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![]);
    let out = harness.packet(member(1, 1, 10), vec![suspect(0, 500, 1)]);
    assert_eq!(harness.machine.local().incarnation, incarnation(501));
    assert!(matches!(&out[0], MembershipOutput::Remember(remembered) if remembered.incarnation == incarnation(501)));
    harness.packet(member(1, 1, 10), vec![suspect(0, 500, 2)]);
    assert_eq!(harness.machine.local().incarnation, incarnation(501), "an old accusation is no reason");
}

#[test]
fn only_one_zone_failing_to_reach_a_node_reports_the_link() {
    let mut harness = SingleNodeHarness::new();
    harness.packet(member(1, 1, 10), vec![alive(2, 1)]);
    harness.packet(member(1, 1, 10), vec![suspect(2, 1, 1)]);
    let out = harness.packet(member(2, 2, 2), vec![]);
    assert!(contains_event(&out, |event| matches!(event, MembershipEvent::ZoneLinkDegraded { .. })), "{out:?}");
}

#[test]
fn full_roster_rejects_new_member_and_emits_event() {
    let mut harness = SingleNodeHarness::new();
    harness.machine.config.max_members = 2;
    harness.packet(member(1, 1, 10), vec![alive(2, 1)]);
    let out = harness.packet(member(3, 0, 1), vec![]);
    assert!(contains_event(&out, |event| *event == MembershipEvent::RosterFull));
    assert_eq!(harness.state(3), None);
    harness.packet(member(1, 1, 10), vec![MemberUpdate::Left { subject: id(2), incarnation: incarnation(1) }]);
    harness.packet(member(3, 0, 1), vec![]);
    assert_eq!((harness.state(2), harness.state(3)), (None, Some((State::Alive, 1))), "a gone member makes room");
}
