//! Merges gossip updates into the local membership view.
//!
//! Updates are ordered by (incarnation, state), with alive < suspect < dead < left. Only a higher update changes the
//! state, so duplicates, reordering and replays are harmless. There are two additions to SWIM. A member that is alive
//! locally but reported dead is first suspected and probed. And a member whose record ranks below an accusation is sent
//! that accusation, or it could never refute it (hashicorp/memberlist#311, #345).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::machine::{Membership, MembershipStep, RosterEntry};
use super::member::{Incarnation, KnownMember, Member, State};
use super::message::{Accusation, MemberStatus, MemberUpdate, PacketBody, StateExchange};
use super::suspicion::Suspicion;
use super::{MembershipEvent, MonotonicTime};
use crate::id::NodeId;

/// Maximum number of stored accusations against unknown members. Further ones are neither stored nor forwarded.
const MAX_PENDING_ACCUSATIONS: usize = 64;
/// How long a claim from another address counts. It outlasts the probe and the suspicion of the old address.
const ADDRESS_CLAIM_LIFETIME: Duration = Duration::from_secs(60);
/// Minimum interval between repeats of an event that every packet would otherwise trigger.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The time at which each rate-limited event was last emitted; see [`MIN_REPORT_INTERVAL`].
#[derive(Debug, Default)]
pub(super) struct LastReportTimes {
    foreign: Option<MonotonicTime>,
    heard: Option<MonotonicTime>,
    own_id: Option<MonotonicTime>,
}

/// Returns whether enough time has passed since `last` to emit an event again. If so, it sets `last` to `now`.
fn passes_rate_limit(last: &mut Option<MonotonicTime>, now: MonotonicTime) -> bool {
    let due = last.is_none_or(|last| now.since(last) >= MIN_REPORT_INTERVAL);
    if due {
        *last = Some(now);
    }
    due
}

impl Membership {
    /// Returns whether a sender's message may be merged. It may not if the sender has this node's id or belongs to
    /// another cluster; such a conflict is handled or reported here.
    pub(super) fn accept_sender(&mut self, sender: &Arc<Member>, step: &mut MembershipStep<'_>) -> bool {
        if sender.id == self.local.id {
            self.on_own_record(sender, step);
            return false;
        }
        match (sender.facts.cluster, self.local.facts.cluster) {
            (Some(cluster), Some(own)) if cluster != own => {
                self.counters.foreign += 1;
                if passes_rate_limit(&mut self.reports.foreign, step.now) {
                    step.event(MembershipEvent::ForeignCluster { cluster, from: Arc::clone(sender) });
                }
                return false;
            }
            // This node has no cluster id yet, so it accepts the sender and reports the cluster that it has found.
            (Some(cluster), None) if passes_rate_limit(&mut self.reports.heard, step.now) => {
                step.event(MembershipEvent::ClusterHeard { cluster, from: Arc::clone(sender) });
            }
            _ => {}
        }
        true
    }

    pub(super) fn apply(&mut self, update: MemberUpdate, step: &mut MembershipStep<'_>) {
        match update {
            MemberUpdate::Alive(member) => self.apply_record(member, None, step),
            MemberUpdate::Suspect(accusation) => self.apply_suspect(accusation, step),
            MemberUpdate::Dead(accusation) => self.apply_dead(accusation, step),
            MemberUpdate::Left { subject, incarnation } => self.apply_left(subject, incarnation, step),
        }
    }

    /// Merges a member's record. `from` is the source address if the member sent the record itself.
    pub(super) fn apply_record(
        &mut self,
        member: Arc<Member>,
        from: Option<SocketAddr>,
        step: &mut MembershipStep<'_>,
    ) {
        if member.id == self.local.id {
            return self.on_own_record(&member, step);
        }
        if self.is_foreign(&member) {
            self.counters.foreign += 1;
            return;
        }

        let Some(entry) = self.roster.get_mut(&member.id) else { return self.add_member(member, State::Alive, step) };
        let known = &mut entry.known;
        let is_newer = (member.incarnation, State::Alive) > (known.incarnation, known.state);
        let has_moved = member.addresses != known.member.addresses;
        let is_first_hand = from.is_some();

        // A new address may belong to a clone, so it is accepted only once the member is dead or has left.
        let claims_new_address = has_moved && (is_newer || is_first_hand);
        if claims_new_address && known.state.is_present() {
            return self.report_id_conflict(member, step);
        }

        if is_newer {
            return self.revive(member, step);
        }
        if known.state == State::Alive {
            // The record is not newer, so only its load is taken, and only from the member itself.
            if is_first_hand && known.member.incarnation == member.incarnation {
                Arc::make_mut(&mut known.member).load = member.load;
            }
            return;
        }

        // The record ranks below an accusation, which the member must hear of before it can refute it.
        self.notify_accused(member.id, from, step);
    }

    /// Handles a record with this node's id. A newer one comes from an earlier run whose state was lost, or from a
    /// clone.
    fn on_own_record(&mut self, member: &Arc<Member>, step: &mut MembershipStep<'_>) {
        if member.incarnation < self.local.incarnation {
            return;
        }

        let may_be_clone = member.addresses != self.local.addresses;
        let is_newer = member.incarnation > self.local.incarnation;
        let has_other_content = member.facts != self.local.facts || member.release != self.local.release;
        if may_be_clone {
            self.counters.conflicts += 1;
            if passes_rate_limit(&mut self.reports.own_id, step.now) {
                step.event(MembershipEvent::IdConflict { held: Arc::clone(&self.local), claimed: Arc::clone(member) });
            }
        } else if is_newer || has_other_content {
            // The record is from an earlier run at this address. A higher incarnation replaces it everywhere.
            self.refute(member.incarnation, step);
        }
    }

    /// Refutes an accusation against this node by gossiping a higher incarnation.
    fn refute(&mut self, accused: Incarnation, step: &mut MembershipStep<'_>) {
        let is_already_refuted = accused < self.local.incarnation;
        // A leaving node must not declare itself alive again. Only tests turn refutation off.
        let may_refute = !self.leaving && self.config.mechanisms.refutation;
        if is_already_refuted || !may_refute {
            return;
        }

        let incarnation = accused.next();
        Arc::make_mut(&mut self.local).incarnation = incarnation;
        self.needs_save = true;
        self.counters.refuted_self += 1;
        // Being accused suggests that this node is slow, so it gives its own probes more time (Lifeguard).
        self.worsen_health(1);

        self.queue_update(MemberUpdate::Alive(Arc::clone(&self.local)), step.now);
        self.next_gossip = step.now;
        step.event(MembershipEvent::Refuted { incarnation });
    }

    /// Adds a previously unknown member, which may already be dead or have left, and applies any accusation that
    /// arrived before it. A full roster takes the member only if it can evict a departed one.
    fn add_member(&mut self, member: Arc<Member>, state: State, step: &mut MembershipStep<'_>) {
        if self.roster.len() >= self.config.max_members && !self.evict_oldest_departed(step) {
            step.event(MembershipEvent::RosterFull);
            return;
        }

        let id = member.id;
        let incarnation = member.incarnation;
        let since = step.now;
        let known = KnownMember { member, state, incarnation, since };
        let entry = RosterEntry {
            known: known.clone(),
            accuser: self.local.id,
            suspicion: None,
            last_reply: None,
            accusation_sent: None,
            conflict: None,
            address_claimed_at: None,
        };

        if state.is_present() {
            self.report_name_conflict(&known.member, step);
            self.queue_update(MemberUpdate::Alive(Arc::clone(&known.member)), step.now);
            self.prober.add(id, step.rng);
        }
        self.roster.insert(id, entry);
        self.needs_save = true;
        step.event(MembershipEvent::Changed { known, previous: None });

        // A member can be probed only once it is in the roster.
        if state.is_present() {
            self.probe(id, step);
        }

        if let Some(accusation) = self.pending_accusations.remove(&id) {
            self.apply(accusation, step);
        }
    }

    /// Applies a newer record of a known member, which makes it alive regardless of its previous state.
    fn revive(&mut self, member: Arc<Member>, step: &mut MembershipStep<'_>) {
        self.report_name_conflict(&member, step);
        let Some(entry) = self.roster.get_mut(&member.id) else { return };

        let id = member.id;
        let previous = entry.known.state;
        let suspicion = entry.suspicion.take();
        entry.address_claimed_at = None;
        self.needs_save |= entry.known.member.addresses != member.addresses;
        entry.known.incarnation = member.incarnation;
        entry.known.member = Arc::clone(&member);
        entry.known.state = State::Alive;
        if previous != State::Alive {
            entry.known.since = step.now;
        }
        let known = entry.known.clone();

        if let Some(suspicion) = suspicion {
            self.counters.refuted += 1;
            self.report_if_zone_link_degraded(&suspicion, &member, step);
        }
        step.event(MembershipEvent::Changed { known, previous: Some(previous) });
        self.queue_update(MemberUpdate::Alive(member), step.now);

        if !previous.is_present() {
            self.prober.add(id, step.rng);
            self.probe(id, step);
        }
    }

    /// Starts a suspicion if the accusation outranks the member's known state, or confirms the current one if they rank
    /// equally.
    fn apply_suspect(&mut self, accusation: Accusation, step: &mut MembershipStep<'_>) {
        let Accusation { subject, incarnation, accuser } = accusation;
        if subject == self.local.id {
            return self.refute(incarnation, step);
        }
        let Some(entry) = self.roster.get(&subject) else {
            return self.defer_accusation(MemberUpdate::Suspect(accusation), step);
        };

        let offered = (incarnation, State::Suspect);
        let held = (entry.known.incarnation, entry.known.state);
        if offered == held {
            self.confirm_suspicion(accusation, step);
        } else if offered > held {
            let longest = self.config.suspicion_max;
            let suspicion = Suspicion::new(step.now, accuser, self.witness(accuser), longest);
            self.counters.suspected += 1;
            // A dead or departed member is no longer probed, so as a suspect it rejoins the rotation.
            if !entry.known.state.is_present() {
                self.prober.add(subject, step.rng);
            }
            self.set_member_state(accusation, State::Suspect, Some(suspicion), step);
            self.queue_update(MemberUpdate::Suspect(accusation), step.now);
            self.recompute_deadline(subject);

            // This node accuses only after a failed probe, so only another node's accusation needs one.
            if accuser != self.local.id {
                self.probe(subject, step);
            }
        }
    }

    /// Counts another accuser of a suspect, which may shorten its timeout. Only a known, alive accuser counts.
    fn confirm_suspicion(&mut self, accusation: Accusation, step: &mut MembershipStep<'_>) {
        let Some(witness) = self.witness(accusation.accuser) else { return };
        let entry = self.roster.get_mut(&accusation.subject);
        let Some(suspicion) = entry.and_then(|entry| entry.suspicion.as_mut()) else { return };
        let is_new_accuser = suspicion.confirm(witness);
        if is_new_accuser {
            self.recompute_deadline(accusation.subject);
            self.queue_update(MemberUpdate::Suspect(accusation), step.now);
        }
    }

    fn recompute_deadline(&mut self, subject: NodeId) {
        let witnesses = self.witnesses(subject);
        let Some(entry) = self.roster.get_mut(&subject) else { return };
        let Some(suspicion) = &mut entry.suspicion else { return };
        let min = self.config.suspicion_min;
        let max = self.config.suspicion_max;
        // Confirmations from other nodes shorten the timeout. Only tests turn them off.
        let timeout = if self.config.mechanisms.confirmations {
            suspicion.timeout(&witnesses, self.config.confirmations, min, max)
        } else {
            min
        };
        suspicion.deadline = suspicion.started + timeout;
    }

    /// Declares `subject` dead when its suspicion expires, unless changed witnesses or a recent reply extend the
    /// deadline.
    pub(super) fn on_suspicion_timeout(&mut self, subject: NodeId, step: &mut MembershipStep<'_>) {
        self.recompute_deadline(subject);
        let Some(entry) = self.roster.get(&subject) else { return };
        let Some(deadline) = entry.suspicion.as_ref().map(|suspicion| suspicion.deadline) else { return };
        if deadline > step.now {
            return;
        }

        if self.replied_recently(entry, step.now) {
            // The suspect still replies, so it gets more time from now on, and is sent the accusation to refute.
            let extension = self.config.suspicion_min;
            if let Some(suspicion) = self.roster.get_mut(&subject).and_then(|entry| entry.suspicion.as_mut()) {
                suspicion.postpone(step.now.since(deadline) + extension);
            }
            return self.notify_accused(subject, None, step);
        }

        let incarnation = entry.known.incarnation;
        self.apply_dead(Accusation { subject, incarnation, accuser: self.local.id }, step);
    }

    fn apply_dead(&mut self, accusation: Accusation, step: &mut MembershipStep<'_>) {
        let Accusation { subject, incarnation, accuser } = accusation;
        if subject == self.local.id {
            return self.refute(incarnation, step);
        }
        let Some(entry) = self.roster.get(&subject) else {
            return self.defer_accusation(MemberUpdate::Dead(accusation), step);
        };

        let known_incarnation = entry.known.incarnation;
        let known_state = entry.known.state;
        if (incarnation, State::Dead) <= (known_incarnation, known_state) {
            return;
        }

        // Another node's verdict alone does not kill a member that looks alive here. It only starts a suspicion.
        let is_suspected_here = known_state == State::Suspect
            && incarnation == known_incarnation
            && !self.replied_recently(entry, step.now);
        let is_own_verdict = accuser == self.local.id;
        let is_already_gone = !known_state.is_present();
        if is_own_verdict || is_suspected_here || is_already_gone {
            self.counters.died += 1;
            self.set_member_state(accusation, State::Dead, None, step);
            self.queue_update(MemberUpdate::Dead(accusation), step.now);
        } else {
            self.apply_suspect(accusation, step);
        }
    }

    fn apply_left(&mut self, subject: NodeId, incarnation: Incarnation, step: &mut MembershipStep<'_>) {
        if subject == self.local.id {
            return self.refute(incarnation, step);
        }
        let Some(entry) = self.roster.get(&subject) else { return };
        if (incarnation, State::Left) > (entry.known.incarnation, entry.known.state) {
            self.needs_save = true;
            // A member announces its own departure, so it is recorded as its own accuser.
            self.set_member_state(Accusation { subject, incarnation, accuser: subject }, State::Left, None, step);
            self.queue_update(MemberUpdate::Left { subject, incarnation }, step.now);
        }
    }

    /// Moves the subject of an accusation to `state`, at the accusation's incarnation, and emits the change.
    fn set_member_state(
        &mut self,
        accusation: Accusation,
        state: State,
        suspicion: Option<Suspicion>,
        step: &mut MembershipStep<'_>,
    ) {
        let Some(entry) = self.roster.get_mut(&accusation.subject) else { return };
        let previous = entry.known.state;
        entry.known.state = state;
        entry.known.incarnation = accusation.incarnation;
        entry.known.since = step.now;
        entry.accuser = accusation.accuser;
        entry.suspicion = suspicion;
        step.event(MembershipEvent::Changed { known: entry.known.clone(), previous: Some(previous) });
    }

    /// Sends a member the accusation against it, at most once per gossip interval. Without `from`, which is the address
    /// of a packet that it just sent, this uses its known address and also gossips the accusation again.
    fn notify_accused(&mut self, id: NodeId, from: Option<SocketAddr>, step: &mut MembershipStep<'_>) {
        let interval = self.config.gossip_interval;
        let Some(entry) = self.roster.get_mut(&id) else { return };
        let was_notified_recently = entry.accusation_sent.is_some_and(|sent| step.now.since(sent) < interval);
        let is_disabled_by_test = !self.config.mechanisms.accuse_the_accused;
        if was_notified_recently || is_disabled_by_test {
            return;
        }

        entry.accusation_sent = Some(step.now);
        let to = from.unwrap_or(entry.known.member.addresses.gossip);
        let Some(accusation) = self.accusation(id) else { return };
        if from.is_none() {
            self.queue_update(accusation.clone(), step.now);
        }
        self.send(to, PacketBody::Gossip, Some(accusation), step);
    }

    /// Stores an accusation against an unknown member until its record arrives, and forwards it. Otherwise a restarting
    /// cluster could lose the accusation (hashicorp/memberlist#345).
    fn defer_accusation(&mut self, update: MemberUpdate, step: &mut MembershipStep<'_>) {
        let stored = self.pending_accusations.get(&update.subject());
        let is_newer = stored.is_none_or(|stored| update.precedence() > stored.precedence());
        let has_room = stored.is_some() || self.pending_accusations.len() < MAX_PENDING_ACCUSATIONS;
        if is_newer && has_room {
            self.pending_accusations.insert(update.subject(), update.clone());
            self.queue_update(update, step.now);
        }
    }

    /// Merges another node's full state. Records of dead or departed members are not applied as alive, or such a member
    /// would keep being resurrected across the cluster (hashicorp/memberlist#312).
    ///
    /// Returns false, and merges nothing, if the sender has this node's id or belongs to another cluster.
    pub(super) fn merge(&mut self, exchange: &StateExchange, step: &mut MembershipStep<'_>) -> bool {
        if !self.accept_sender(&exchange.sender, step) {
            return false;
        }

        self.apply_record(Arc::clone(&exchange.sender), None, step);
        for (member, status) in &exchange.members {
            let subject = member.id;
            let is_new = subject != self.local.id && !self.roster.contains_key(&subject);
            let is_present = matches!(status, MemberStatus::Alive | MemberStatus::Suspect { .. });
            if is_present {
                self.apply_record(Arc::clone(member), None, step);
            } else if is_new && !self.is_foreign(member) {
                let state = if matches!(status, MemberStatus::Left { .. }) { State::Left } else { State::Dead };
                self.add_member(Arc::clone(member), state, step);
            }

            match *status {
                MemberStatus::Alive => {}
                MemberStatus::Suspect { incarnation, accuser } => {
                    self.apply_suspect(Accusation { subject, incarnation, accuser }, step);
                }
                MemberStatus::Dead { incarnation, accuser } => {
                    self.apply_dead(Accusation { subject, incarnation, accuser }, step);
                }
                MemberStatus::Left { incarnation } => self.apply_left(subject, incarnation, step),
            }
        }

        true
    }

    /// Counts a message as a sign of life, unless it may come from a new address. A busy node that moved would otherwise
    /// keep its old address alive, and the new one would never be accepted.
    pub(super) fn on_data_plane_message(&mut self, node: NodeId, at: MonotonicTime) {
        let address_claimed_at = self.roster.get(&node).and_then(|entry| entry.address_claimed_at);
        if address_claimed_at.is_none_or(|address_claimed_at| at >= address_claimed_at + ADDRESS_CLAIM_LIFETIME) {
            self.on_heard(node, at);
        }
    }

    /// Records that a known member's id was claimed from another address, and reports that once per incarnation.
    fn report_id_conflict(&mut self, claimed: Arc<Member>, step: &mut MembershipStep<'_>) {
        let id = claimed.id;
        let Some(entry) = self.roster.get_mut(&id) else { return };
        self.counters.conflicts += 1;
        entry.address_claimed_at = Some(step.now);

        let is_new_conflict = entry.conflict != Some(claimed.incarnation);
        if is_new_conflict {
            entry.conflict = Some(claimed.incarnation);
            step.event(MembershipEvent::IdConflict { held: Arc::clone(&entry.known.member), claimed });
            // The node may only have moved. Its new address is accepted once the old one is declared dead, and a probe
            // speeds that up.
            self.probe(id, step);
        }
    }

    /// Emits an event if this node or another alive or suspect member already has the name of `member`.
    fn report_name_conflict(&self, member: &Member, step: &mut MembershipStep<'_>) {
        let others = self.roster.values().filter(|entry| entry.known.state.is_present()).map(|e| &e.known.member);
        let holder = others.chain([&self.local]).find(|other| other.name == member.name && other.id != member.id);
        if let Some(holder) = holder {
            let name = member.name.clone();
            let held = holder.id;
            let claimed = member.id;
            step.event(MembershipEvent::NameConflict { name, held, claimed });
        }
    }

    /// Reports a degraded zone link if all accusers in a refuted suspicion were in one of several zones.
    fn report_if_zone_link_degraded(&self, suspicion: &Suspicion, accused: &Member, step: &mut MembershipStep<'_>) {
        let Some(zone) = suspicion.only_zone() else { return };
        let elsewhere = self.witnesses(accused.id).iter().any(|witness| witness.zone != *zone);
        if elsewhere && *zone != accused.zone {
            step.event(MembershipEvent::ZoneLinkDegraded { from: zone.clone(), to: accused.zone.clone() });
        }
    }

    fn is_foreign(&self, member: &Member) -> bool {
        matches!((member.facts.cluster, self.local.facts.cluster), (Some(theirs), Some(ours)) if theirs != ours)
    }

    /// Removes members of other clusters, which this node may have met before it had a cluster id.
    pub(super) fn remove_foreign_members(&mut self, step: &mut MembershipStep<'_>) {
        let foreign: Vec<NodeId> =
            self.roster.values().filter(|e| self.is_foreign(&e.known.member)).map(|e| e.known.member.id).collect();
        for id in foreign {
            self.remove_member(id, step);
        }
    }

    /// Removes members that have been dead or departed for `forget_after`.
    pub(super) fn remove_expired_members(&mut self, step: &mut MembershipStep<'_>) {
        let is_expired = |entry: &&RosterEntry| {
            !entry.known.state.is_present() && step.now.since(entry.known.since) >= self.config.forget_after
        };
        let expired: Vec<NodeId> = self.roster.values().filter(is_expired).map(|entry| entry.known.member.id).collect();
        for id in expired {
            self.remove_member(id, step);
        }
    }

    fn evict_oldest_departed(&mut self, step: &mut MembershipStep<'_>) -> bool {
        let gone = self.roster.values().filter(|entry| !entry.known.state.is_present());
        let oldest = gone.min_by_key(|entry| entry.known.since).map(|entry| entry.known.member.id);
        let Some(id) = oldest else { return false };
        self.remove_member(id, step);
        true
    }

    fn remove_member(&mut self, id: NodeId, step: &mut MembershipStep<'_>) {
        self.roster.remove(&id);
        self.update_queue.retain(|update| update.subject() != id);
        self.needs_save = true;
        step.event(MembershipEvent::Forgotten { id });
    }
}
