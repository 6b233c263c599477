//! Failure detection by direct and indirect probes (SWIM, sections 3.1 and 4.3; Lifeguard, section IV-A).
//!
//! One member is probed per interval, in shuffled round-robin order. If it does not reply, helpers probe it and it is
//! also tried over a stream. A lost connection, a gossiped suspicion or a new member triggers an extra probe. A ping to
//! a suspect or dead member carries the accusation, so that it can refute within one round trip. `merge` applies
//! accusations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rand::RngExt;
use rand::seq::SliceRandom;

use super::machine::{Membership, MembershipStep};
use super::member::State;
use super::message::{Accusation, MemberUpdate, Packet, PacketBody};
use super::{MembershipEvent, MonotonicTime};
use crate::id::NodeId;

/// Maximum number of probes in flight. Further suspects wait for their scheduled probe.
const MAX_PROBES_IN_FLIGHT: usize = 32;
/// Maximum number of concurrent probes on behalf of peers. Further requests are dropped and count as a missed nack.
const MAX_RELAYS: usize = 64;
/// The timeout of a probe on behalf of a peer, as a fraction of the normal one.
const RELAY_TIMEOUT_FRACTION: f64 = 0.8;

/// A probe in flight.
#[derive(Debug, Clone)]
struct PendingProbe {
    target: NodeId,
    started: MonotonicTime,
    direct_until: MonotonicTime,
    until: MonotonicTime,
    /// Nodes asked to probe indirectly; empty until the direct probe times out.
    helpers: Vec<NodeId>,
    nacks: BTreeSet<NodeId>,
    indirect: bool,
    /// The target was alive when the probe began. Only then does a failure affect the local health score.
    target_was_alive: bool,
}

/// A ping on behalf of another node.
#[derive(Debug, Clone)]
struct RelayedProbe {
    origin: SocketAddr,
    origin_sequence: u64,
    target: NodeId,
    until: MonotonicTime,
}

#[derive(Debug)]
pub(super) struct Prober {
    next_round: MonotonicTime,
    rotation: Vec<NodeId>,
    /// Last dead member that was pinged.
    last_dead_pinged: Option<NodeId>,
    sequence: u64,
    pending: BTreeMap<u64, PendingProbe>,
    relays: BTreeMap<u64, RelayedProbe>,
}

impl Prober {
    /// `sequence` should be random, so that acks meant for an earlier run of this node match no probe.
    pub(super) fn new(next_round: MonotonicTime, sequence: u64) -> Self {
        Self {
            next_round,
            rotation: Vec::new(),
            last_dead_pinged: None,
            sequence,
            pending: BTreeMap::new(),
            relays: BTreeMap::new(),
        }
    }

    pub(super) fn next_deadline(&self) -> MonotonicTime {
        let probes = self.pending.values().map(|probe| if probe.indirect { probe.until } else { probe.direct_until });
        let relays = self.relays.values().map(|relay| relay.until);
        probes.chain(relays).min().map_or(self.next_round, |first| first.min(self.next_round))
    }

    /// Cancels all probes and relays, whose deadlines passed during a stall.
    pub(super) fn cancel_all(&mut self, now: MonotonicTime) {
        self.pending.clear();
        self.relays.clear();
        self.next_round = now;
    }

    /// Inserts a new member at a random position in the probe order (SWIM, section 4.3).
    pub(super) fn add(&mut self, id: NodeId, rng: &mut dyn rand::Rng) {
        let place = rng.random_range(0..=self.rotation.len());
        self.rotation.insert(place, id);
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }

    fn remove_probes_where(&mut self, is_selected: impl Fn(&PendingProbe) -> bool) -> Vec<PendingProbe> {
        let sequences: Vec<u64> =
            self.pending.iter().filter(|(_, probe)| is_selected(probe)).map(|(sequence, _)| *sequence).collect();
        sequences.iter().filter_map(|sequence| self.pending.remove(sequence)).collect()
    }
}

impl Membership {
    /// Handles the timeouts of direct, indirect and relayed probes, and starts the next round if it is due.
    pub(super) fn wake_probes(&mut self, step: &mut MembershipStep<'_>) {
        let now = step.now;
        let timed_out: Vec<u64> = self
            .prober
            .pending
            .iter()
            .filter(|(_, probe)| !probe.indirect && probe.direct_until <= now)
            .map(|(sequence, _)| *sequence)
            .collect();
        for sequence in timed_out {
            self.start_indirect_probe(sequence, step);
        }

        for probe in self.prober.remove_probes_where(|probe| probe.indirect && probe.until <= now) {
            self.probe_failed(&probe, step);
        }
        self.send_nacks(step);

        if self.prober.next_round <= now {
            self.prober.next_round = now + self.health.scale_duration(self.config.probe_interval);
            if !self.leaving {
                self.probe_next(step);
                self.ping_earliest_suspect(step);
                self.ping_next_dead_member(step);
            }
        }
    }

    fn probe_next(&mut self, step: &mut MembershipStep<'_>) {
        if self.prober.rotation.is_empty() {
            let present = self.roster.iter().filter(|(_, entry)| entry.known.state.is_present());
            self.prober.rotation = present.map(|(id, _)| *id).collect();
            self.prober.rotation.shuffle(step.rng);
        }
        while let Some(target) = self.prober.rotation.pop() {
            if self.roster.get(&target).is_some_and(|entry| entry.known.state.is_present()) {
                self.probe(target, step);
                return;
            }
        }
    }

    /// Pings the suspect with the earliest deadline. Gossip may have lost its refutation, which an ack would carry.
    fn ping_earliest_suspect(&mut self, step: &mut MembershipStep<'_>) {
        let suspects = self.roster.iter().filter_map(|(id, entry)| Some((entry.suspicion.as_ref()?.deadline, *id)));
        if let Some((_, target)) = suspects.min() {
            let sequence = self.prober.next_sequence();
            self.ping(target, sequence, step);
        }
    }

    /// Pings one dead member per round, in rotation, so that one that was only partitioned or paused can refute.
    fn ping_next_dead_member(&mut self, step: &mut MembershipStep<'_>) {
        let dead = || self.roster.iter().filter(|(_, entry)| entry.known.state == State::Dead).map(|(id, _)| *id);
        let after_last = dead().find(|id| self.prober.last_dead_pinged.is_none_or(|last| *id > last));
        let next = after_last.or_else(|| dead().next());
        self.prober.last_dead_pinged = next;
        if let Some(target) = next {
            let sequence = self.prober.next_sequence();
            self.ping(target, sequence, step);
        }
    }

    /// Starts a probe, unless `target` is unknown or already being probed, too many probes run, or this node is
    /// leaving.
    pub(super) fn probe(&mut self, target: NodeId, step: &mut MembershipStep<'_>) {
        let in_flight = self.prober.pending.values().any(|probe| probe.target == target);
        let Some(entry) = self.roster.get(&target) else { return };
        if self.leaving || in_flight || self.prober.pending.len() >= MAX_PROBES_IN_FLIGHT {
            return;
        }
        let probe = PendingProbe {
            target,
            started: step.now,
            direct_until: step.now + self.health.scale_duration(self.config.probe_timeout),
            until: step.now + self.health.scale_duration(self.config.probe_interval),
            helpers: Vec::new(),
            nacks: BTreeSet::new(),
            indirect: false,
            target_was_alive: entry.known.state == State::Alive,
        };
        let sequence = self.prober.next_sequence();
        self.prober.pending.insert(sequence, probe);
        self.ping(target, sequence, step);
    }

    fn ping(&mut self, target: NodeId, sequence: u64, step: &mut MembershipStep<'_>) {
        let Some(entry) = self.roster.get(&target) else { return };
        let to = entry.known.member.addresses.gossip;
        self.send_ping(to, target, sequence, step);
    }

    /// Sends a ping with any accusation against its target, so that the ack can refute it.
    fn send_ping(&mut self, to: SocketAddr, target: NodeId, sequence: u64, step: &mut MembershipStep<'_>) {
        let accusation = if self.config.mechanisms.accuse_the_accused { self.accusation(target) } else { None };
        self.send(to, PacketBody::Ping { sequence, target }, accusation, step);
    }

    /// Handles a direct probe's timeout: asks helpers to ping the target, and tries it over a stream.
    fn start_indirect_probe(&mut self, sequence: u64, step: &mut MembershipStep<'_>) {
        let Some(probe) = self.prober.pending.get(&sequence) else { return };
        let target = probe.target;
        let started = probe.started;
        let Some(entry) = self.roster.get(&target) else {
            self.prober.pending.remove(&sequence);
            return;
        };

        // Any reply since the probe began, such as one on the data plane, is as good as the missing ack.
        if self.has_replied_since(target, started) {
            self.probe_answered(sequence, step.now);
            return;
        }

        let addresses = entry.known.member.addresses;
        let mut helpers: Vec<(NodeId, SocketAddr)> = (self.roster.iter())
            .filter(|(id, entry)| **id != target && entry.known.state == State::Alive)
            .map(|(id, entry)| (*id, entry.known.member.addresses.gossip))
            .collect();
        helpers.shuffle(step.rng);
        helpers.truncate(self.config.indirect_probes);

        if let Some(probe) = self.prober.pending.get_mut(&sequence) {
            probe.indirect = true;
            probe.helpers = helpers.iter().map(|(id, _)| *id).collect();
        }
        for (_, to) in helpers {
            self.send(to, PacketBody::PingRequest { sequence, target, address: addresses.gossip }, None, step);
        }
        self.exchange_with(addresses.peer.into(), step);
    }

    /// Whether `node` has replied to anything since `start`. Only tests turn this evidence off.
    fn has_replied_since(&self, node: NodeId, start: MonotonicTime) -> bool {
        let last_reply = self.roster.get(&node).and_then(|entry| entry.last_reply);
        self.config.mechanisms.evidence && last_reply.is_some_and(|at| at >= start)
    }

    /// Suspects the target of a probe that got no ack, unless it has replied to something else in the meantime.
    fn probe_failed(&mut self, probe: &PendingProbe, step: &mut MembershipStep<'_>) {
        let Some(entry) = self.roster.get(&probe.target) else { return };
        if self.has_replied_since(probe.target, probe.started) {
            self.health.improve();
            return;
        }

        self.counters.probes_failed += 1;
        let incarnation = entry.known.incarnation;
        let present = entry.known.state.is_present();
        // Only the silence of a member that was thought alive counts against this node's own health.
        if probe.target_was_alive {
            // Each helper that did not even send a nack suggests a local fault. Without helpers, the probe counts once.
            let missed_nacks = probe.helpers.len().saturating_sub(probe.nacks.len());
            let penalty = if probe.helpers.is_empty() { 1 } else { u32::try_from(missed_nacks).unwrap_or(u32::MAX) };
            self.worsen_health(penalty);
        }
        if present {
            let accusation = Accusation { subject: probe.target, incarnation, accuser: self.local.id };
            self.apply(MemberUpdate::Suspect(accusation), step);
        }
    }

    fn probe_answered(&mut self, sequence: u64, now: MonotonicTime) {
        if let Some(probe) = self.prober.pending.remove(&sequence) {
            self.health.improve();
            self.on_heard(probe.target, now);
        }
    }

    /// Ends the relayed probes that have timed out, and notifies each origin that its target did not reply.
    fn send_nacks(&mut self, step: &mut MembershipStep<'_>) {
        let due: Vec<u64> = self
            .prober
            .relays
            .iter()
            .filter(|(_, relay)| relay.until <= step.now)
            .map(|(sequence, _)| *sequence)
            .collect();
        for sequence in due {
            let Some(relay) = self.prober.relays.remove(&sequence) else { continue };
            self.send(relay.origin, PacketBody::Nack { sequence: relay.origin_sequence }, None, step);
        }
    }

    pub(super) fn on_heard(&mut self, node: NodeId, at: MonotonicTime) {
        if let Some(entry) = self.roster.get_mut(&node) {
            entry.last_reply = entry.last_reply.max(Some(at));
        }
    }

    pub(super) fn on_connection_lost(&mut self, node: NodeId, step: &mut MembershipStep<'_>) {
        if self.roster.get(&node).is_some_and(|entry| entry.known.state.is_present()) {
            self.probe(node, step);
        }
    }

    /// Treats a reply over a stream as an ack. If a direct ping just failed, reports that datagrams are blocked.
    pub(super) fn on_stream_reply(&mut self, node: NodeId, step: &mut MembershipStep<'_>) {
        self.on_heard(node, step.now);
        // A probe becomes indirect only after its direct ping, a datagram, got no ack.
        let probes = self.prober.remove_probes_where(|probe| probe.target == node && probe.indirect);
        if !probes.is_empty() {
            self.health.improve();
            self.counters.datagrams_blocked += 1;
            step.event(MembershipEvent::DatagramsBlocked { id: node });
        }
    }

    pub(super) fn on_packet(&mut self, from: SocketAddr, packet: Packet, step: &mut MembershipStep<'_>) {
        let sender = packet.sender.id;
        if !self.accept_sender(&packet.sender, step) {
            return;
        }

        // The updates come before the body, so that an ack already refutes an accusation that came with its ping.
        let same_cluster = packet.sender.facts.cluster == self.local.facts.cluster;
        self.apply_record(packet.sender, Some(from), step);
        for update in packet.updates {
            // An accusation against an unknown member is stored and forwarded, so it must come from this cluster.
            let is_about_known_member = self.roster.contains_key(&update.subject());
            let announces_member = matches!(update, MemberUpdate::Alive(_));
            if same_cluster || is_about_known_member || announces_member {
                self.apply(update, step);
            }
        }

        match packet.body {
            PacketBody::Gossip => {}
            PacketBody::Ping { sequence, target } if target == self.local.id => {
                self.send(from, PacketBody::Ack { sequence, about: target }, None, step);
            }
            // The ping is for a node that used this address before us, so do not ack it.
            PacketBody::Ping { .. } => {}
            PacketBody::Ack { sequence, about } => self.on_ack(sender, sequence, about, step),
            PacketBody::PingRequest { sequence, target, address } => {
                self.on_ping_request(from, sequence, target, address, step);
            }
            PacketBody::Nack { sequence } => self.on_nack(sender, sequence),
        }
    }

    /// Completes one of this node's probes, or forwards the ack of a relayed probe to its origin.
    fn on_ack(&mut self, sender: NodeId, sequence: u64, about: NodeId, step: &mut MembershipStep<'_>) {
        if let Some(probe) = self.prober.pending.get(&sequence) {
            let is_expected_sender = sender == probe.target || probe.helpers.contains(&sender);
            if about == probe.target && is_expected_sender {
                self.probe_answered(sequence, step.now);
            }
            return;
        }

        let is_from_relay_target =
            self.prober.relays.get(&sequence).is_some_and(|relay| relay.target == sender && about == sender);
        if is_from_relay_target && let Some(relay) = self.prober.relays.remove(&sequence) {
            self.on_heard(sender, step.now);
            self.send(relay.origin, PacketBody::Ack { sequence: relay.origin_sequence, about }, None, step);
        }
    }

    fn on_nack(&mut self, sender: NodeId, sequence: u64) {
        if let Some(probe) = self.prober.pending.get_mut(&sequence)
            && probe.helpers.contains(&sender)
        {
            probe.nacks.insert(sender);
        }
    }

    /// Pings `target` at `address` on behalf of the node at `from`, and remembers where to relay the ack.
    fn on_ping_request(
        &mut self,
        from: SocketAddr,
        sequence: u64,
        target: NodeId,
        address: SocketAddr,
        step: &mut MembershipStep<'_>,
    ) {
        if self.prober.relays.len() >= MAX_RELAYS {
            return;
        }

        let relay_sequence = self.prober.next_sequence();
        // The shorter timeout leaves time for a nack to reach the origin before its probe ends.
        let until = step.now + self.config.probe_timeout.mul_f64(RELAY_TIMEOUT_FRACTION);
        self.prober
            .relays
            .insert(relay_sequence, RelayedProbe { origin: from, origin_sequence: sequence, target, until });
        self.send_ping(address, target, relay_sequence, step);
    }
}
