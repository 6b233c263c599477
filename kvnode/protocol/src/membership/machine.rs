//! The membership state machine: its state, input dispatch, deadlines and sending.
//!
//! The rules are in `merge` (precedence of updates), `probe` (failure detection) and `contact` (full-state exchanges).
//! The driver needs only one timer, set to [`Membership::next_deadline`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use super::config::MembershipConfig;
use super::contact::Contacts;
use super::dissemination::{UpdateQueue, retransmit_limit};
use super::health::LocalHealth;
use super::member::{Incarnation, KnownMember, Member, MemberAddresses, MemberFacts, State};
use super::merge::LastReportTimes;
use super::message::{Accusation, MemberUpdate, PACKET_BUDGET, Packet, PacketBody};
use super::probe::Prober;
use super::suspicion::{Suspicion, Witness};
use super::{ContactAddress, KnownPeer, MembershipEvent, MembershipInput, MembershipOutput, MonotonicTime};
use crate::id::NodeId;

/// Maximum number of members notified directly at startup, on leaving and after a stall. Gossip reaches the rest.
pub(super) const MAX_ANNOUNCE_FANOUT: usize = 32;

/// Monotonic event counters for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MembershipCounters {
    /// Probes that neither the target nor a helper answered.
    pub probes_failed: u64,
    /// Suspicions raised locally or received through gossip.
    pub suspected: u64,
    /// Suspicions that ended with the accused alive.
    pub refuted: u64,
    /// Members declared or accepted as dead.
    pub died: u64,
    /// Accusations of this node that it refuted.
    pub refuted_self: u64,
    /// Packets, records and exchanges dropped because they came from another cluster.
    pub foreign: u64,
    /// Records refused because another process holds the id.
    pub conflicts: u64,
    /// Process stalls that reached `stall_limit`.
    pub stalls: u64,
    /// Nodes that answered over a stream after datagrams failed.
    pub datagrams_blocked: u64,
}

/// The local state for one other member.
#[derive(Debug, Clone)]
pub(super) struct RosterEntry {
    pub(super) known: KnownMember,
    /// The accusing node. Meaningful only while the member is suspect or dead.
    pub(super) accuser: NodeId,
    pub(super) suspicion: Option<Suspicion>,
    /// Time of the member's last reply to this node.
    pub(super) last_reply: Option<MonotonicTime>,
    /// Last time the accusation was sent to the accused.
    pub(super) accusation_sent: Option<MonotonicTime>,
    /// The incarnation of the last id conflict reported for this member.
    pub(super) conflict: Option<Incarnation>,
    /// When this id was last claimed from another address.
    pub(super) address_claimed_at: Option<MonotonicTime>,
}

/// The context for handling one input: current time, random generator and output buffer.
pub(super) struct MembershipStep<'a> {
    pub(super) now: MonotonicTime,
    pub(super) rng: &'a mut dyn Rng,
    pub(super) out: &'a mut Vec<MembershipOutput>,
}

impl MembershipStep<'_> {
    pub(super) fn event(&mut self, event: MembershipEvent) {
        self.out.push(MembershipOutput::Event(event));
    }
}

/// The SWIM state machine. Each process has one.
#[derive(Debug)]
pub struct Membership {
    pub(super) config: MembershipConfig,
    pub(super) local: Arc<Member>,
    pub(super) leaving: bool,
    pub(super) roster: BTreeMap<NodeId, RosterEntry>,
    pub(super) update_queue: UpdateQueue,
    pub(super) health: LocalHealth,
    pub(super) prober: Prober,
    pub(super) contacts: Contacts,
    /// Accusations against unknown nodes, held until their member record arrives.
    pub(super) pending_accusations: BTreeMap<NodeId, MemberUpdate>,
    pub(super) next_gossip: MonotonicTime,
    pub(super) needs_save: bool,
    pub(super) reports: LastReportTimes,
    pub(super) counters: MembershipCounters,
}

/// The initial state of a [`Membership`].
#[derive(Debug, Clone)]
pub struct MembershipInit {
    /// This node, with the incarnation to start at ([`Incarnation::at_start`]).
    pub local: Member,
    /// Peers saved before the restart.
    pub peers: Vec<KnownPeer>,
    /// Seeds from the configuration.
    pub seeds: Vec<ContactAddress>,
}

impl Membership {
    /// Creates a state machine with no known members. The first deadline is `now`.
    pub fn new(config: MembershipConfig, start: MembershipInit, now: MonotonicTime, rng: &mut dyn Rng) -> Self {
        let MembershipInit { local, peers, seeds } = start;
        let first_probe_at = now + config.probe_interval.mul_f64(rng.random());
        // Probe numbers start at a random 63-bit value, so that acks for an earlier run of this node match no probe.
        let probe_sequence = rng.next_u64() >> 1;

        Self {
            health: LocalHealth::new(config.health_max),
            prober: Prober::new(first_probe_at, probe_sequence),
            contacts: Contacts::new(&config, seeds, peers, now),
            config,
            local: Arc::new(local),
            leaving: false,
            roster: BTreeMap::new(),
            update_queue: UpdateQueue::default(),
            pending_accusations: BTreeMap::new(),
            next_gossip: now,
            needs_save: true,
            reports: LastReportTimes::default(),
            counters: MembershipCounters::default(),
        }
    }

    /// Handles one input. `now` must never decrease between calls.
    pub fn handle(
        &mut self,
        input: MembershipInput,
        now: MonotonicTime,
        rng: &mut dyn Rng,
        out: &mut Vec<MembershipOutput>,
    ) {
        let mut step = MembershipStep { now, rng, out };
        self.detect_stall(&mut step);

        match input {
            MembershipInput::Packet { from, packet } => self.on_packet(from, packet, &mut step),
            MembershipInput::Wake => self.on_wake(&mut step),
            MembershipInput::ExchangeReply { ticket, exchange } => self.on_exchange_reply(ticket, &exchange, &mut step),
            MembershipInput::ExchangeFailed { ticket } => {
                self.contacts.finish(ticket);
            }
            MembershipInput::Heard { node, at } => self.on_data_plane_message(node, at),
            MembershipInput::ConnectionLost { node } => self.on_connection_lost(node, &mut step),
            MembershipInput::SetFacts(facts) => self.set_facts(facts, &mut step),
            MembershipInput::SetLoad(load) => self.set_load(load, &mut step),
            MembershipInput::SetAddresses(addresses) => self.set_addresses(addresses, &mut step),
            MembershipInput::Join(seeds) => self.contacts.add_seeds(seeds, now),
            MembershipInput::Leave => self.leave(&mut step),
        }

        self.emit_saved_state(&mut step);
    }

    /// Returns the time at which the next [`MembershipInput::Wake`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> MonotonicTime {
        let suspicions = self.roster.values().filter_map(|entry| entry.suspicion.as_ref()).map(|s| s.deadline);
        let mut earliest = self.prober.next_deadline().min(self.contacts.next_deadline());
        if !self.update_queue.is_empty() {
            earliest = earliest.min(self.next_gossip);
        }
        suspicions.fold(earliest, MonotonicTime::min)
    }

    /// Returns the record that this node advertises.
    #[must_use]
    pub fn local(&self) -> &Arc<Member> {
        &self.local
    }
    /// Returns all other members, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = &KnownMember> {
        self.roster.values().map(|entry| &entry.known)
    }
    /// Returns this node's Lifeguard local health score; 0 is healthy.
    #[must_use]
    pub fn health_score(&self) -> u32 {
        self.health.score()
    }
    #[must_use]
    pub fn counters(&self) -> MembershipCounters {
        self.counters
    }
    /// Whether [`MembershipInput::Leave`] was given.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Detects a stall. A very late timer means that this process was paused or starved, so missing replies prove
    /// nothing. Cancels probes in flight, extends suspicions by the lost time and announces that this node is alive.
    pub(super) fn detect_stall(&mut self, step: &mut MembershipStep<'_>) {
        let lateness = step.now.since(self.next_deadline());
        if lateness < self.config.stall_limit {
            return;
        }

        self.counters.stalls += 1;
        self.worsen_health(1);
        self.prober.cancel_all(step.now);
        self.contacts.postpone(lateness);
        for entry in self.roster.values_mut() {
            if let Some(suspicion) = &mut entry.suspicion {
                suspicion.postpone(lateness);
            }
        }
        self.next_gossip = step.now;

        step.event(MembershipEvent::Stalled { lateness });
        // Every packet carries this node's record, so the announcement needs no update of its own.
        self.announce(None, step);
    }

    fn on_wake(&mut self, step: &mut MembershipStep<'_>) {
        self.wake_probes(step);
        self.wake_suspicions(step);
        self.wake_contacts(step);
        if step.now >= self.next_gossip && !self.update_queue.is_empty() {
            self.next_gossip = step.now + self.config.gossip_interval;
            for to in self.choose_random_peers(self.config.gossip_fanout, step, |_| true) {
                self.send(to, PacketBody::Gossip, None, step);
            }
        }
    }

    fn wake_suspicions(&mut self, step: &mut MembershipStep<'_>) {
        let due: Vec<NodeId> = self.due_suspicions(step.now).collect();
        for subject in due {
            self.on_suspicion_timeout(subject, step);
        }
    }

    fn due_suspicions(&self, now: MonotonicTime) -> impl Iterator<Item = NodeId> {
        let due =
            move |entry: &RosterEntry| entry.suspicion.as_ref().is_some_and(|suspicion| suspicion.deadline <= now);
        self.roster.iter().filter(move |(_, entry)| due(entry)).map(|(id, _)| *id)
    }

    fn set_facts(&mut self, facts: MemberFacts, step: &mut MembershipStep<'_>) {
        if self.local.facts == facts {
            return;
        }
        Arc::make_mut(&mut self.local).facts = facts;
        // The facts include this node's cluster id, which may show that some members belong to another cluster.
        self.remove_foreign_members(step);
        self.gossip_changed_record(step);
    }

    fn set_load(&mut self, load: u8, step: &mut MembershipStep<'_>) {
        if self.local.load != load {
            Arc::make_mut(&mut self.local).load = load;
            self.gossip_changed_record(step);
        }
    }

    fn set_addresses(&mut self, addresses: MemberAddresses, step: &mut MembershipStep<'_>) {
        if self.local.addresses != addresses {
            Arc::make_mut(&mut self.local).addresses = addresses;
            self.gossip_changed_record(step);
        }
    }

    /// Raises this node's incarnation, so that its changed record replaces the old one, and gossips it. A leaving node
    /// does not gossip it, because that would declare it alive again.
    fn gossip_changed_record(&mut self, step: &mut MembershipStep<'_>) {
        let local = Arc::make_mut(&mut self.local);
        local.incarnation = local.incarnation.next();
        self.needs_save = true;
        if !self.leaving {
            self.queue_update(MemberUpdate::Alive(Arc::clone(&self.local)), step.now);
        }
    }

    fn leave(&mut self, step: &mut MembershipStep<'_>) {
        self.leaving = true;
        let left = MemberUpdate::Left { subject: self.local.id, incarnation: self.local.incarnation };
        self.queue_update(left.clone(), step.now);
        self.announce(Some(&left), step);
    }

    /// Sends this node's record (it is in every packet) to present members.
    pub(super) fn announce(&mut self, first: Option<&MemberUpdate>, step: &mut MembershipStep<'_>) {
        for to in self.choose_random_peers(MAX_ANNOUNCE_FANOUT, step, |_| true) {
            self.send(to, PacketBody::Gossip, first.cloned(), step);
        }
    }

    /// Queues an update for gossip. If the queue was empty, it is sent immediately.
    pub(super) fn queue_update(&mut self, update: MemberUpdate, now: MonotonicTime) {
        if self.update_queue.is_empty() {
            // Reset the deadline: one left over from the last update would look like a stall.
            self.next_gossip = now;
        }
        self.update_queue.push(update);
    }

    /// Sends a packet with the update `first`, if any, and as many queued updates as fit.
    pub(super) fn send(
        &mut self,
        to: SocketAddr,
        body: PacketBody,
        first: Option<MemberUpdate>,
        step: &mut MembershipStep<'_>,
    ) {
        let used_bytes = self.local.bytes_at_most() + first.as_ref().map_or(0, MemberUpdate::bytes_at_most);
        let members_with_self = self.roster.len() + 1;
        let max_transmissions = retransmit_limit(self.config.retransmit_factor, members_with_self);

        let mut updates: Vec<MemberUpdate> = first.into_iter().collect();
        updates.extend(self.update_queue.take(PACKET_BUDGET.saturating_sub(used_bytes), max_transmissions));
        let packet = Packet { sender: Arc::clone(&self.local), body, updates };
        step.out.push(MembershipOutput::Send { to, packet });
    }

    /// Returns the gossip addresses of up to `count` random alive or suspect members. It shuffles the whole list,
    /// because sampling with limited retries misses members of tiny clusters (hashicorp/memberlist#350).
    pub(super) fn choose_random_peers(
        &self,
        count: usize,
        step: &mut MembershipStep<'_>,
        is_eligible: impl Fn(&RosterEntry) -> bool,
    ) -> Vec<SocketAddr> {
        let present = self.roster.values().filter(|entry| entry.known.state.is_present() && is_eligible(entry));
        let mut addresses: Vec<SocketAddr> = present.map(|entry| entry.known.member.addresses.gossip).collect();
        addresses.shuffle(step.rng);
        addresses.truncate(count);
        addresses
    }

    /// Returns the live members, including this node, that could confirm a suspicion of `subject`.
    pub(super) fn witnesses(&self, subject: NodeId) -> BTreeSet<Witness> {
        let alive = self.roster.values().filter(|entry| entry.known.state == State::Alive).map(|e| &e.known.member);
        let all = alive.chain([&self.local]).filter(|member| member.id != subject);
        all.map(|member| Witness { zone: member.zone.clone(), id: member.id }).collect()
    }

    /// Returns the member `id` as one that can confirm a suspicion, or `None` if it is unknown or not alive.
    pub(super) fn witness(&self, id: NodeId) -> Option<Witness> {
        let member = if id == self.local.id {
            &self.local
        } else {
            &self.roster.get(&id).filter(|entry| entry.known.state == State::Alive)?.known.member
        };
        Some(Witness { zone: member.zone.clone(), id })
    }

    /// Returns the update that `subject` would have to refute, or `None` if it is considered alive.
    pub(super) fn accusation(&self, subject: NodeId) -> Option<MemberUpdate> {
        let entry = self.roster.get(&subject)?;
        let incarnation = entry.known.incarnation;
        let accusation = Accusation { subject, incarnation, accuser: entry.accuser };
        match entry.known.state {
            State::Alive => None,
            State::Suspect => Some(MemberUpdate::Suspect(accusation)),
            State::Dead => Some(MemberUpdate::Dead(accusation)),
            State::Left => Some(MemberUpdate::Left { subject, incarnation }),
        }
    }

    /// Returns whether the member replied too recently to be declared dead.
    pub(super) fn replied_recently(&self, entry: &RosterEntry, now: MonotonicTime) -> bool {
        let window: Duration = self.config.evidence_window;
        self.config.mechanisms.evidence && entry.last_reply.is_some_and(|heard| now.since(heard) < window)
    }

    pub(super) fn worsen_health(&mut self, by: u32) {
        if self.config.mechanisms.local_health {
            self.health.worsen(by);
        }
    }
}
