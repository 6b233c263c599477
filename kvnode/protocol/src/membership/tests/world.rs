//! Simulates membership nodes under loss, duplication, delay, reordering, partitions, slow nodes, pauses, crashes and
//! restarts. A seed determines the whole run. The assertions are in the scenarios.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::id::{ClusterId, NodeId};
use crate::membership::config::MembershipConfig;
use crate::membership::machine::{Membership, MembershipInit};
use crate::membership::member::{Incarnation, Member, MemberAddresses, MemberFacts, State};
use crate::membership::message::{Packet, StateExchange};
use crate::membership::{
    ContactAddress, MembershipEvent, MembershipInput, MembershipOutput, MonotonicTime, SavedGossipState,
};

/// The Unix time at which every simulation starts.
const START_UNIX_MS: u64 = 1_700_000_000_000;
/// Matches the real driver's timeout for one exchange.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Clone)]
enum ScheduledEvent {
    Packet { to: SocketAddr, from: SocketAddr, packet: Packet },
    Wake { node: usize, life: u32 },
    Request { to: ContactAddress, node: usize, life: u32, ticket: u64, exchange: StateExchange },
    Reply { node: usize, life: u32, ticket: u64, exchange: Option<StateExchange> },
}

pub(super) struct Node {
    pub(super) machine: Option<Membership>,
    pub(super) remembered: Option<SavedGossipState>,
    pub(super) seeds: Vec<ContactAddress>,
    pub(super) facts: MemberFacts,
    /// Milliseconds by which the node's wall clock is behind.
    pub(super) clock_behind: u64,
    /// Extra latency on all traffic to and from this node.
    pub(super) extra_latency: Duration,
    pub(super) events: Vec<(Duration, MembershipEvent)>,
    life: u32,
    paused_until: Duration,
    wake_at: Option<Duration>,
    zone: usize,
    /// Index from which the addresses are derived. Equals the node's number unless it moved.
    address_index: usize,
}

/// `observer` declared `subject` dead while it was running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FalseDeath {
    pub(super) at: Duration,
    pub(super) observer: usize,
    pub(super) subject: usize,
}

pub(super) struct World {
    pub(super) rng: StdRng,
    pub(super) now: Duration,
    pub(super) nodes: Vec<Node>,
    pub(super) config: MembershipConfig,
    /// Chance that a datagram is lost.
    pub(super) loss: f64,
    /// Chance that a datagram is duplicated.
    pub(super) duplication: f64,
    /// Maximum one-way latency.
    pub(super) delay: Duration,
    /// Whether the simulated network carries stream connections.
    pub(super) streams: bool,
    /// Directed network links that drop all traffic.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// Directed links that carry no datagrams.
    pub(super) datagrams_blocked: BTreeSet<(usize, usize)>,
    pub(super) false_deaths: Vec<FalseDeath>,
    pub(super) packets: u64,
    queue: BTreeMap<(Duration, u64), ScheduledEvent>,
    serial: u64,
}

pub(super) fn id(node: usize) -> NodeId {
    NodeId::from_bits(node as u128 + 1)
}

fn address(port: u16, node: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, u8::try_from(node).unwrap()], port))
}

pub(super) fn addresses(node: usize) -> MemberAddresses {
    MemberAddresses { api: address(8080, node), peer: address(7946, node), gossip: address(7947, node) }
}

pub(super) fn member(node: usize, zone: usize, incarnation: u64) -> Member {
    Member {
        id: id(node),
        name: format!("n{node}").parse().unwrap(),
        zone: format!("z{zone}").parse().unwrap(),
        addresses: addresses(node),
        incarnation: Incarnation::new(incarnation).unwrap(),
        release: "0.1.0".parse().unwrap(),
        facts: MemberFacts::default(),
        load: 0,
    }
}

impl World {
    /// `count` nodes over three zones, each knowing node 0 (and node 0 knowing node 1) as seed; none is started.
    pub(super) fn new(seed: u64, count: usize, config: MembershipConfig) -> Self {
        let node = |number: usize| Node {
            machine: None,
            remembered: None,
            seeds: vec![ContactAddress::from(addresses(usize::from(number == 0)).peer)],
            facts: MemberFacts::default(),
            clock_behind: 0,
            extra_latency: Duration::ZERO,
            events: Vec::new(),
            life: 0,
            paused_until: Duration::ZERO,
            wake_at: None,
            zone: number % 3,
            address_index: number,
        };
        Self {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            nodes: (0..count).map(node).collect(),
            config,
            loss: 0.0,
            duplication: 0.0,
            delay: millis(2),
            streams: true,
            cut: BTreeSet::new(),
            datagrams_blocked: BTreeSet::new(),
            false_deaths: Vec::new(),
            packets: 0,
            queue: BTreeMap::new(),
            serial: 0,
        }
    }

    /// Like `new`, but starts the nodes and waits for convergence.
    pub(super) fn formed(seed: u64, count: usize, config: MembershipConfig) -> Self {
        let mut world = Self::new(seed, count, config);
        (0..count).for_each(|node| world.start(node));
        world.run_until(seconds(5), World::is_converged).expect("a healthy cluster forms");
        world
    }

    pub(super) fn set_cluster(&mut self, nodes: impl IntoIterator<Item = usize>, cluster: u128) {
        for node in nodes {
            let facts = MemberFacts { cluster: Some(ClusterId::from_bits(cluster)), ..MemberFacts::default() };
            self.nodes[node].facts = facts;
            self.input(node, MembershipInput::SetFacts(facts));
        }
    }

    /// Starts or restarts a node from its saved state.
    pub(super) fn start(&mut self, number: usize) {
        let now = MonotonicTime::from_start(self.now);
        let unix_ms = START_UNIX_MS + u64::try_from(self.now.as_millis()).unwrap() - self.nodes[number].clock_behind;
        let node = &mut self.nodes[number];
        let remembered = node.remembered.clone().unwrap_or_default();
        let saved = node.remembered.as_ref().map(|remembered| remembered.incarnation);
        let incarnation = Incarnation::at_start(saved, unix_ms);
        let (facts, addresses) = (node.facts, addresses(node.address_index));
        let local = Member { incarnation, facts, addresses, ..member(number, node.zone, 0) };
        let start = MembershipInit { local, peers: remembered.peers, seeds: node.seeds.clone() };
        node.machine = Some(Membership::new(self.config.clone(), start, now, &mut self.rng));
        node.life += 1;
        node.wake_at = None;
        node.paused_until = Duration::ZERO;
        self.schedule_wake(number);
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.nodes[node].machine = None;
    }

    /// Changes the addresses at which the node is reached. It advertises them from its next start.
    pub(super) fn move_to(&mut self, node: usize, place: usize) {
        self.nodes[node].address_index = place;
    }

    /// Simulates SIGSTOP. The node's events are deferred until it resumes after `duration`.
    pub(super) fn pause(&mut self, node: usize, duration: Duration) {
        self.nodes[node].paused_until = self.now + duration;
    }

    pub(super) fn cut_between(&mut self, left: &[usize], right: &[usize]) {
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))) {
            self.cut.extend([(a, b), (b, a)]);
        }
    }

    pub(super) fn input(&mut self, node: usize, input: MembershipInput) {
        let now = MonotonicTime::from_start(self.now);
        let mut out = Vec::new();
        if let Some(machine) = &mut self.nodes[node].machine {
            machine.handle(input, now, &mut self.rng, &mut out);
        }
        self.execute_outputs(node, out);
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until `holds` is true and returns the elapsed time, or `None` if `limit` passes first.
    pub(super) fn run_until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> Option<Duration> {
        let start = self.now;
        while !holds(self) {
            if !self.step(start + limit) {
                return None;
            }
        }
        Some(self.now - start)
    }

    pub(super) fn state(&self, observer: usize, subject: usize) -> Option<State> {
        let machine = self.nodes[observer].machine.as_ref()?;
        machine.members().find(|known| known.member.id == id(subject)).map(|known| known.state)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.is_running(*node))
    }

    pub(super) fn is_running(&self, node: usize) -> bool {
        self.nodes[node].machine.is_some() && self.nodes[node].paused_until <= self.now
    }

    /// Returns whether all other running nodes see `subject` in this state.
    pub(super) fn all_see(&self, subject: usize, state: State) -> bool {
        self.running().filter(|observer| *observer != subject).all(|o| self.state(o, subject) == Some(state))
    }

    /// Returns whether all running nodes see each other as alive.
    pub(super) fn is_converged(&self) -> bool {
        self.running().all(|node| self.all_see(node, State::Alive))
    }

    pub(super) fn has_event(&self, node: usize, desired: impl Fn(&MembershipEvent) -> bool) -> bool {
        self.nodes[node].events.iter().any(|(_, event)| desired(event))
    }

    fn step(&mut self, end: Duration) -> bool {
        match self.queue.first_key_value() {
            Some(((at, _), _)) if *at <= end => {}
            _ => return false,
        }
        let Some(((at, _), scheduled)) = self.queue.pop_first() else { return false };
        self.now = self.now.max(at);
        self.dispatch(scheduled);
        true
    }

    fn dispatch(&mut self, scheduled: ScheduledEvent) {
        let Some(node) = self.target_node(&scheduled) else {
            return self.refuse_connection(&scheduled);
        };
        if self.is_outdated(node, &scheduled) {
            return;
        }
        let resumed = self.nodes[node].paused_until;
        if resumed > self.now {
            if matches!(scheduled, ScheduledEvent::Wake { .. }) {
                self.nodes[node].wake_at = Some(resumed);
            }
            return self.schedule_at(resumed, scheduled);
        }
        match scheduled {
            ScheduledEvent::Packet { from, packet, .. } => self.input(node, MembershipInput::Packet { from, packet }),
            ScheduledEvent::Wake { .. } => {
                self.nodes[node].wake_at = None;
                self.input(node, MembershipInput::Wake);
            }
            ScheduledEvent::Request { node: asker, life, ticket, exchange, .. } => {
                let exchange = self.serve_exchange(node, &exchange);
                self.reply(node, asker, life, ticket, exchange);
            }
            ScheduledEvent::Reply { ticket, exchange, .. } => {
                let input = match exchange {
                    Some(exchange) => MembershipInput::ExchangeReply { ticket, exchange },
                    None => MembershipInput::ExchangeFailed { ticket },
                };
                self.input(node, input);
            }
        }
    }

    /// Returns whether the event predates the node's last restart or is a superseded timer.
    fn is_outdated(&self, node: usize, scheduled: &ScheduledEvent) -> bool {
        match scheduled {
            ScheduledEvent::Wake { life, .. } => {
                *life != self.nodes[node].life || self.nodes[node].wake_at.is_none_or(|at| at > self.now)
            }
            ScheduledEvent::Reply { life, .. } => *life != self.nodes[node].life,
            ScheduledEvent::Packet { .. } | ScheduledEvent::Request { .. } => false,
        }
    }

    fn serve_exchange(&mut self, node: usize, request: &StateExchange) -> Option<StateExchange> {
        let now = MonotonicTime::from_start(self.now);
        let mut out = Vec::new();
        let machine = self.nodes[node].machine.as_mut()?;
        let exchange = machine.answer_exchange(request, now, &mut self.rng, &mut out);
        self.execute_outputs(node, out);
        Some(exchange)
    }

    fn reply(&mut self, from: usize, node: usize, life: u32, ticket: u64, exchange: Option<StateExchange>) {
        if !self.cut.contains(&(from, node)) {
            let at = self.now + self.random_latency(from, node);
            self.schedule_at(at, ScheduledEvent::Reply { node, life, ticket, exchange });
        }
    }

    fn refuse_connection(&mut self, scheduled: &ScheduledEvent) {
        if let ScheduledEvent::Request { node, life, ticket, .. } = scheduled {
            let refused = ScheduledEvent::Reply { node: *node, life: *life, ticket: *ticket, exchange: None };
            self.schedule_at(self.now + millis(1), refused);
        }
    }

    /// Returns the event's target node, if it is running or paused.
    fn target_node(&self, scheduled: &ScheduledEvent) -> Option<usize> {
        let node = match scheduled {
            ScheduledEvent::Packet { to, .. } => self.find(|addresses| addresses.gossip == *to)?,
            ScheduledEvent::Request { to, .. } => self.find(|addresses| ContactAddress::from(addresses.peer) == *to)?,
            ScheduledEvent::Wake { node, .. } | ScheduledEvent::Reply { node, .. } => *node,
        };
        self.nodes[node].machine.as_ref().map(|_| node)
    }

    fn find(&self, fits: impl Fn(MemberAddresses) -> bool) -> Option<usize> {
        (0..self.nodes.len()).find(|node| fits(addresses(self.nodes[*node].address_index)))
    }

    fn random_latency(&mut self, from: usize, to: usize) -> Duration {
        let most = u64::try_from(self.delay.as_micros()).unwrap();
        Duration::from_micros(self.rng.random_range(50..=most))
            + self.nodes[from].extra_latency
            + self.nodes[to].extra_latency
    }

    fn execute_outputs(&mut self, node: usize, out: Vec<MembershipOutput>) {
        for output in out {
            match output {
                MembershipOutput::Send { to, packet } => self.send(node, to, &packet),
                MembershipOutput::Exchange { ticket, with, request } => self.exchange(node, ticket, with, request),
                MembershipOutput::Remember(remembered) => self.nodes[node].remembered = Some(remembered),
                MembershipOutput::Event(event) => self.record_event(node, event),
            }
        }
        self.schedule_wake(node);
    }

    fn record_event(&mut self, observer: usize, event: MembershipEvent) {
        if let MembershipEvent::Changed { known, .. } = &event
            && known.state == State::Dead
            && let Some(subject) = (0..self.nodes.len()).find(|node| id(*node) == known.member.id)
            && self.is_running(subject)
        {
            self.false_deaths.push(FalseDeath { at: self.now, observer, subject });
        }
        self.nodes[observer].events.push((self.now, event));
    }

    fn send(&mut self, node: usize, to: SocketAddr, packet: &Packet) {
        self.packets += 1;
        let Some(target) = self.find(|addresses| addresses.gossip == to) else { return };
        if self.cut.contains(&(node, target)) || self.datagrams_blocked.contains(&(node, target)) {
            return;
        }
        let copies = if self.rng.random_bool(self.duplication) { 2 } else { 1 };
        for _ in 0..copies {
            if !self.rng.random_bool(self.loss) {
                let at = self.now + self.random_latency(node, target);
                let from = addresses(self.nodes[node].address_index).gossip;
                self.schedule_at(at, ScheduledEvent::Packet { to, from, packet: packet.clone() });
            }
        }
    }

    fn exchange(&mut self, node: usize, ticket: u64, with: ContactAddress, exchange: StateExchange) {
        let life = self.nodes[node].life;
        self.schedule_at(self.now + STREAM_TIMEOUT, ScheduledEvent::Reply { node, life, ticket, exchange: None });
        let target = self.find(|addresses| ContactAddress::from(addresses.peer) == with);
        if let Some(target) = target.filter(|target| self.streams && !self.cut.contains(&(node, *target))) {
            let at = self.now + self.random_latency(node, target);
            self.schedule_at(at, ScheduledEvent::Request { to: with, node, life, ticket, exchange });
        }
    }

    fn schedule_wake(&mut self, node: usize) {
        let Some(machine) = &self.nodes[node].machine else { return };
        let at = machine.next_deadline().since_start().max(self.now);
        if self.nodes[node].wake_at.is_none_or(|wake_at| at < wake_at) {
            self.nodes[node].wake_at = Some(at);
            let life = self.nodes[node].life;
            self.schedule_at(at, ScheduledEvent::Wake { node, life });
        }
    }

    fn schedule_at(&mut self, at: Duration, scheduled: ScheduledEvent) {
        self.serial += 1;
        self.queue.insert((at, self.serial), scheduled);
    }
}

/// A packet as another node would send it.
pub(super) fn packet(sender: Member, body: crate::membership::message::PacketBody) -> Packet {
    Packet { sender: Arc::new(sender), body, updates: Vec::new() }
}
