//! Full-state exchanges over streams: periodic push/pull, joining through seeds, and rejoining after isolation.
//!
//! Seeds and saved peers are retried indefinitely at a limited rate, so a mass restart or a healed partition converges
//! without an operator. Startup never waits for them. Concurrent exchanges are bounded, and `merge` applies the
//! results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;

use super::config::MembershipConfig;
use super::machine::{MAX_ANNOUNCE_FANOUT, Membership, MembershipStep, RosterEntry};
use super::member::State;
use super::message::{MemberStatus, PacketBody, StateExchange};
use super::{ContactAddress, KnownPeer, MembershipOutput, MonotonicTime, SavedGossipState};

/// Maximum number of concurrent exchanges. Each may spend seconds trying to connect.
const MAX_EXCHANGES: usize = 4;
/// Timeout for the reply to an exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of contacts tried in parallel at startup.
const STARTUP_CONTACT_COUNT: usize = 3;
const MAX_SEEDS: usize = 64;
/// Cluster size above which push/pull runs less often, as in memberlist, because each exchange grows with the cluster.
const PUSH_PULL_SCALE_THRESHOLD: usize = 32;

#[derive(Debug)]
pub(super) struct Contacts {
    seeds: Vec<ContactAddress>,
    peers: Vec<KnownPeer>,
    cursor: usize,
    started: bool,
    in_flight: BTreeMap<u64, (ContactAddress, MonotonicTime)>,
    last_ticket: u64,
    next_try: MonotonicTime,
    next_seed: MonotonicTime,
    next_push_pull: MonotonicTime,
}

impl Contacts {
    pub(super) fn new(
        config: &MembershipConfig,
        mut seeds: Vec<ContactAddress>,
        mut peers: Vec<KnownPeer>,
        now: MonotonicTime,
    ) -> Self {
        seeds.truncate(MAX_SEEDS);
        peers.truncate(SavedGossipState::MAX_PEERS);
        let next_seed = now + config.seed_interval;
        let next_push_pull = now + config.push_pull_interval;
        Self {
            seeds,
            peers,
            cursor: 0,
            started: false,
            in_flight: BTreeMap::new(),
            last_ticket: 0,
            next_try: now,
            next_seed,
            next_push_pull,
        }
    }

    pub(super) fn next_deadline(&self) -> MonotonicTime {
        let first = self.next_try.min(self.next_push_pull);
        self.in_flight.values().map(|(_, until)| *until).min().map_or(first, |until| first.min(until))
    }

    /// Adds new seeds up to the limit, and makes the next attempt to contact one due at once.
    pub(super) fn add_seeds(&mut self, seeds: Vec<ContactAddress>, now: MonotonicTime) {
        for seed in seeds {
            if self.seeds.len() < MAX_SEEDS && !self.seeds.contains(&seed) {
                self.seeds.push(seed);
            }
        }
        self.next_try = now;
        self.next_seed = now;
    }

    pub(super) fn finish(&mut self, ticket: u64) -> bool {
        self.in_flight.remove(&ticket).is_some()
    }

    /// Postpones the deadlines by the length of a stall.
    pub(super) fn postpone(&mut self, by: Duration) {
        self.next_try = self.next_try + by;
        self.next_push_pull = self.next_push_pull + by;
        for (_, until) in self.in_flight.values_mut() {
            *until = *until + by;
        }
    }
}

impl Membership {
    /// Abandons the exchanges that have timed out, and starts those that are due. The push/pull timer also removes
    /// expired members from the roster.
    pub(super) fn wake_contacts(&mut self, step: &mut MembershipStep<'_>) {
        let now = step.now;
        self.contacts.in_flight.retain(|_, (_, until)| *until > now);
        if now >= self.contacts.next_try {
            self.contacts.next_try = now + self.config.reconnect_interval;
            if !self.leaving {
                self.contact_missing_peers(step);
            }
        }

        if now >= self.contacts.next_push_pull {
            // An exchange grows with the cluster, so each doubling beyond the threshold adds one interval to the wait.
            let doublings = (self.roster.len() as f64 / PUSH_PULL_SCALE_THRESHOLD as f64).log2().max(0.0);
            let scale = 1.0 + doublings;
            let jitter = step.rng.random_range(0.9..1.1);
            self.contacts.next_push_pull = now + self.config.push_pull_interval.mul_f64(scale * jitter);
            self.remove_expired_members(step);
            self.push_pull(step);
        }
    }

    /// Contacts seeds and absent peers in rotation: several at startup, and then one at a time. While another member is
    /// alive, it does so only once per seed interval. A starting or isolated node also announces itself by datagram,
    /// which is faster than an exchange.
    fn contact_missing_peers(&mut self, step: &mut MembershipStep<'_>) {
        let is_startup = !self.contacts.started;
        let is_alone = !self.roster.values().any(|entry| entry.known.state == State::Alive);
        let is_due = is_startup || is_alone || step.now >= self.contacts.next_seed;
        if !is_due {
            return;
        }

        if is_startup {
            self.announce_to_saved_peers(MAX_ANNOUNCE_FANOUT, step);
        } else if is_alone {
            self.announce_to_saved_peers(1, step);
        }
        self.contacts.started = true;
        self.contacts.next_seed = step.now + self.config.seed_interval;

        let candidates = self.contact_candidates();
        let exchange_count = if is_startup { STARTUP_CONTACT_COUNT } else { 1 };
        for _ in 0..exchange_count.min(candidates.len()) {
            let contact = candidates[self.contacts.cursor % candidates.len()].clone();
            self.contacts.cursor = self.contacts.cursor.wrapping_add(1);
            self.exchange_with(contact, step);
        }
    }

    /// Announces this node to saved peers by datagram, which is cheaper and faster than a stream.
    fn announce_to_saved_peers(&mut self, count: usize, step: &mut MembershipStep<'_>) {
        let own = self.local.addresses.gossip;
        let peers: Vec<SocketAddr> =
            self.contacts.peers.iter().map(|peer| peer.gossip).filter(|address| *address != own).collect();
        for offset in 0..count.min(peers.len()) {
            let to = peers[(self.contacts.cursor + offset) % peers.len()];
            self.send(to, PacketBody::Gossip, None, step);
        }
    }

    /// Returns the seeds, saved peers and dead members, excluding this node and members that are alive or suspect.
    fn contact_candidates(&self) -> Vec<ContactAddress> {
        let present = self.roster.values().filter(|entry| entry.known.state.is_present());
        let mut excluded: BTreeSet<ContactAddress> =
            present.map(|entry| entry.known.member.addresses.peer.into()).collect();
        excluded.insert(self.local.addresses.peer.into());

        let dead = self.roster.values().filter(|entry| entry.known.state == State::Dead);
        let saved = self.contacts.peers.iter().map(|peer| peer.peer);
        let mut candidates = self.contacts.seeds.clone();
        candidates.extend(saved.map(ContactAddress::from));
        candidates.extend(dead.map(|entry| ContactAddress::from(entry.known.member.addresses.peer)));

        // Each kept contact joins the excluded ones, which also removes duplicates.
        candidates.retain(|contact| excluded.insert(contact.clone()));
        candidates
    }

    /// Exchanges the full state with a random live member, unless this node is leaving.
    fn push_pull(&mut self, step: &mut MembershipStep<'_>) {
        let alive = self.roster.values().filter(|entry| entry.known.state == State::Alive);
        let partner = alive.map(|entry| entry.known.member.addresses.peer).choose(step.rng);
        if !self.leaving
            && let Some(partner) = partner
        {
            self.exchange_with(partner.into(), step);
        }
    }

    /// Starts an exchange, unless one with the same contact or too many are in flight.
    pub(super) fn exchange_with(&mut self, with: ContactAddress, step: &mut MembershipStep<'_>) {
        let busy = self.contacts.in_flight.values().any(|(contact, _)| *contact == with);
        if busy || self.contacts.in_flight.len() >= MAX_EXCHANGES {
            return;
        }
        self.contacts.last_ticket += 1;
        let ticket = self.contacts.last_ticket;
        self.contacts.in_flight.insert(ticket, (with.clone(), step.now + EXCHANGE_TIMEOUT));
        step.out.push(MembershipOutput::Exchange { ticket, with, request: self.full_state() });
    }

    pub(super) fn on_exchange_reply(&mut self, ticket: u64, exchange: &StateExchange, step: &mut MembershipStep<'_>) {
        if self.contacts.finish(ticket) && self.merge(exchange, step) {
            self.on_stream_reply(exchange.sender.id, step);
        }
    }

    /// Serves an exchange: merges the peer's state and returns ours. A node from another cluster receives only this
    /// node's record, which shows it the mismatch.
    pub fn answer_exchange(
        &mut self,
        request: &StateExchange,
        now: MonotonicTime,
        rng: &mut dyn rand::Rng,
        out: &mut Vec<MembershipOutput>,
    ) -> StateExchange {
        let mut step = MembershipStep { now, rng, out };
        self.detect_stall(&mut step);
        let is_accepted = self.merge(request, &mut step);
        self.emit_saved_state(&mut step);
        if is_accepted {
            self.full_state()
        } else {
            StateExchange { sender: Arc::clone(&self.local), members: Vec::new() }
        }
    }

    fn full_state(&self) -> StateExchange {
        let members = self.roster.values().map(|entry| (Arc::clone(&entry.known.member), member_status(entry)));
        StateExchange { sender: Arc::clone(&self.local), members: members.collect() }
    }

    /// Emits changed persistent state as the first output, so that it is saved before any message that depends on it.
    pub(super) fn emit_saved_state(&mut self, step: &mut MembershipStep<'_>) {
        if !std::mem::take(&mut self.needs_save) {
            return;
        }

        let current = self.roster.values().filter(|entry| entry.known.state != State::Left).map(|entry| {
            let addresses = entry.known.member.addresses;
            KnownPeer { peer: addresses.peer, gossip: addresses.gossip }
        });
        // Current members come before the previously saved peers, so that the limit drops them last.
        let mut peers: Vec<KnownPeer> = current.chain(self.contacts.peers.iter().copied()).collect();
        let mut seen_addresses = BTreeSet::new();
        peers.retain(|known| seen_addresses.insert(known.peer));
        peers.truncate(SavedGossipState::MAX_PEERS);

        let remembered = SavedGossipState { incarnation: self.local.incarnation, peers };
        step.out.insert(0, MembershipOutput::Remember(remembered));
    }
}

/// Returns the status that a full-state exchange reports for a member. Of a suspicion's accusers, it names the first.
fn member_status(entry: &RosterEntry) -> MemberStatus {
    let incarnation = entry.known.incarnation;
    match (entry.known.state, &entry.suspicion) {
        (State::Alive, _) => MemberStatus::Alive,
        (State::Suspect, Some(suspicion)) => MemberStatus::Suspect { incarnation, accuser: suspicion.first_accuser },
        (State::Suspect, None) => MemberStatus::Suspect { incarnation, accuser: entry.accuser },
        (State::Dead, _) => MemberStatus::Dead { incarnation, accuser: entry.accuser },
        (State::Left, _) => MemberStatus::Left { incarnation },
    }
}
