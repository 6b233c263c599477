//! One linearizable write: learn the highest stamp of a quorum, then write above it to all replicas.
//!
//! This is the multi-writer ABD write. Round 1 needs no durability: a stamp that was seen and then lost only makes the
//! new one higher than necessary. Round 2 succeeds after the required durable acknowledgements, from at least two zones
//! if the replicas span two. The machine continues until every replica has replied or failed, so that the caller can
//! store hints. A write that cannot get enough acknowledgements is refused before it is sent, because a definite
//! failure is more useful than an unknown outcome. The machine reads no clock; the caller issues the stamp on
//! [`WriteProgress::NeedStamp`].
//!
//! A client's write goes to [the peers first](QuorumWrite::with_peers_first), and `offer` saves it round 1.

mod offer;
#[cfg(test)]
mod tests;

use super::super::quorum::Consistency;
use super::super::record::{Record, Version};
use super::super::stamp::Stamp;
use super::replicas::{
    MAX_PARTICIPANTS, Participants, QuorumEvent, QuorumFailure, QuorumTracker, ReplicaIndex, ReplicaRequestKind,
    SendRequest,
};
use super::{ReplicaRefusal, ReplicaReply};

/// A write in flight.
#[derive(Debug)]
pub struct QuorumWrite {
    replicas: QuorumTracker,
    /// Zone number of each replica, by replica index.
    zones: [u8; MAX_PARTICIPANTS],
    phase: WritePhase,
    versions_required: usize,
    acks_required: usize,
    zones_required: usize,
    highest: Version,
    record: Option<Record>,
    may_be_applied: bool,
    result_reported: bool,
    /// The coordinator's own replica, if it comes last.
    own: Option<ReplicaIndex>,
    /// Set until a peer has stored the record, if the peers come first.
    awaits_peer_copy: bool,
    /// The replicas that get the record once a peer has stored it. They count as asked.
    held_back: Vec<ReplicaIndex>,
    will_offer: bool,
    /// The highest version for which a peer refused the offer.
    superseding: Option<Version>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WritePhase {
    Version,
    Stamping,
    /// The record is offered, and no peer is known to have stored it.
    Offer,
    Write,
    Finished,
}

/// The state of the write after an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteProgress {
    /// Waiting for replies.
    Pending,
    /// Issue a stamp above `highest.stamp` and call [`QuorumWrite::write`]. This recurs if the peers refuse an offer.
    NeedStamp {
        /// The highest version of the replicas that were asked.
        highest: Version,
    },
    /// The write succeeded. More events may follow until [`QuorumWrite::is_settled`].
    Done,
    /// The write failed. If `may_be_applied` is set, the replicas that missed it need hints.
    Failed(QuorumFailure),
}

impl QuorumWrite {
    /// Starts a write. `zones[i]` is the zone number of replica `i`. [`Consistency::One`] skips round 1 and returns
    /// [`WriteProgress::NeedStamp`] immediately.
    pub fn start<'a>(
        participants: impl Into<Participants<'a>>,
        zones: &[u8],
        consistency: Consistency,
        out: &mut Vec<SendRequest>,
    ) -> (Self, WriteProgress) {
        let mut put = Self::new(participants.into(), zones, consistency);
        if consistency == Consistency::One {
            put.phase = WritePhase::Stamping;
            return (put, WriteProgress::NeedStamp { highest: Version::NONE });
        }
        put.ask_for_versions(put.versions_required, out);
        (put, WriteProgress::Pending)
    }

    /// Builds a write in round 1 that has sent nothing.
    fn new(participants: Participants<'_>, zones: &[u8], consistency: Consistency) -> Self {
        let replica_count = participants.preference.len().min(MAX_PARTICIPANTS);
        let mut replica_zones = [0; MAX_PARTICIPANTS];
        replica_zones[..replica_count].copy_from_slice(&zones[..replica_count]);

        let acks_required = consistency.required(participants.copies());
        // Two zones are enough for the write to survive the loss of one.
        let zones_required = count_distinct(&replica_zones[..replica_count]).min(2).min(acks_required);
        Self {
            replicas: QuorumTracker::new(participants),
            zones: replica_zones,
            phase: WritePhase::Version,
            versions_required: Consistency::Quorum.required(participants.copies()),
            acks_required,
            zones_required,
            highest: Version::NONE,
            record: None,
            may_be_applied: false,
            result_reported: false,
            own: None,
            awaits_peer_copy: false,
            held_back: Vec::new(),
            will_offer: false,
            superseding: None,
        }
    }

    /// Keeps the record off the coordinator's disk, as its `own` copy and as a hint, until a peer has stored it.
    ///
    /// Otherwise a coordinator that fails could hold the only copy, and bring it back long after the write has failed.
    /// The write must need more than one acknowledgement.
    #[must_use]
    pub fn with_peers_first(self, own: Option<ReplicaIndex>) -> Self {
        debug_assert!(self.acks_required > 1, "a write that waits for a peer needs that peer anyway");
        Self { own, awaits_peer_copy: true, ..self }
    }

    /// Starts a write of a record that was chosen by a vote: its stamp is given, so call [`QuorumWrite::write`] at
    /// once.
    #[must_use]
    pub fn of_chosen<'a>(asked: impl Into<Participants<'a>>, zones: &[u8], consistency: Consistency) -> Self {
        Self { phase: WritePhase::Stamping, ..Self::new(asked.into(), zones, consistency) }
    }

    /// Starts a write with [`Consistency::One`] on a node that is not a replica. Its clock has not seen the key's
    /// earlier stamps, so it first asks one replica for the version.
    pub fn start_after_one_version(asked: Participants<'_>, zones: &[u8], out: &mut Vec<SendRequest>) -> Self {
        let mut put = Self { versions_required: 1, ..Self::new(asked, zones, Consistency::One) };
        put.ask_another_replica(out);
        put
    }

    /// Starts round 2 with a record stamped above the reported version. Unreachable replicas count as failed
    /// immediately. If too few remain, nothing is sent and the write is certainly not applied.
    pub fn write(
        &mut self,
        record: Record,
        can_send_to: impl Fn(ReplicaIndex) -> bool,
        out: &mut Vec<SendRequest>,
    ) -> WriteProgress {
        debug_assert!(self.phase == WritePhase::Stamping, "round 2 starts after round 1");

        // Both rounds use one tracker, and the replies of round 1 must not count as acknowledgements.
        self.replicas.reset();
        self.held_back.clear();
        while let Some(to) = self.replicas.ask_next() {
            if !can_send_to(to) {
                self.replicas.failed(to, None);
            }
        }

        if !self.can_succeed() {
            self.phase = WritePhase::Finished;
            let may_be_applied = false;
            let mut failure = self.replicas.too_few(self.acks_required, may_be_applied);
            // Nothing was sent, so the failure counts the reachable replicas instead of replies.
            failure.received = self.replicas.awaited();
            return WriteProgress::Failed(failure);
        }

        let (phase, ask) = if std::mem::take(&mut self.will_offer) {
            (WritePhase::Offer, ReplicaRequestKind::Offer)
        } else {
            (WritePhase::Write, ReplicaRequestKind::Write)
        };
        self.phase = phase;
        self.record = Some(record);
        self.held_back.extend(self.own);
        out.extend(self.outstanding().map(|to| SendRequest { to, ask }));
        WriteProgress::Pending
    }

    /// Returns the highest known version that the record replaces.
    #[must_use]
    pub fn replaced_version(&self) -> Version {
        self.highest
    }

    /// Returns the record being written, once it is stamped.
    #[must_use]
    pub fn record(&self) -> Option<&Record> {
        self.record.as_ref()
    }

    /// Handles an event, and appends the messages to send to `out`. `Hedge` means that a replica is slow. Late and
    /// duplicate events, and all events between the two rounds, are ignored and return `Pending`.
    pub fn on_event(&mut self, event: QuorumEvent, out: &mut Vec<SendRequest>) -> WriteProgress {
        match (self.phase, event) {
            (WritePhase::Stamping | WritePhase::Finished, _) => WriteProgress::Pending,
            (_, QuorumEvent::Reply { from, ask, .. } | QuorumEvent::Unreached { from, ask, .. })
                if !self.expects(from, ask) =>
            {
                WriteProgress::Pending
            }
            (_, QuorumEvent::Reply { from, ask, reply: ReplicaReply::Refused(refusal) }) => {
                // A replica that adopts an epoch while it stores an offer says so in its verdict.
                let is_unstored_offer =
                    ask == ReplicaRequestKind::Offer && matches!(refusal, ReplicaRefusal::WrongEpoch { .. });
                self.on_failure(from, Some(refusal), refusal.may_have_acted() && !is_unstored_offer, out)
            }
            (WritePhase::Version, QuorumEvent::Reply { from, reply: ReplicaReply::Version(version), .. }) => {
                self.on_version(from, version)
            }
            (WritePhase::Write, QuorumEvent::Reply { from, reply: ReplicaReply::Written, .. }) => {
                self.on_ack(from, out)
            }
            (
                WritePhase::Offer | WritePhase::Write,
                QuorumEvent::Reply { from, reply: ReplicaReply::Offered { verdict, previous }, .. },
            ) => self.on_offer_reply(from, verdict, previous, out),
            // A reply of the wrong kind means a faulty peer, which may have applied the write.
            (_, QuorumEvent::Reply { from, .. }) => {
                let may_have_acted = true;
                self.on_failure(from, Some(ReplicaRefusal::StoreFailed), may_have_acted, out)
            }
            (_, QuorumEvent::Unreached { from, may_have_acted, .. }) => {
                self.on_failure(from, None, may_have_acted, out)
            }
            (WritePhase::Version, QuorumEvent::Hedge) => {
                self.ask_another_replica(out);
                WriteProgress::Pending
            }
            (WritePhase::Offer | WritePhase::Write, QuorumEvent::Hedge) => WriteProgress::Pending,
            (_, QuorumEvent::Deadline) => self.on_deadline(),
        }
    }

    /// Returns the replicas that acknowledged durably.
    pub fn acknowledged(&self) -> impl Iterator<Item = ReplicaIndex> + '_ {
        let writing = matches!(self.phase, WritePhase::Write | WritePhase::Finished) && self.record.is_some();
        self.replicas.preferred().filter(move |replica| writing && self.replicas.stamp_of(*replica).is_some())
    }

    /// Counts the distinct zones among the acknowledgements.
    #[must_use]
    pub fn zones_acknowledged(&self) -> usize {
        let mut seen = [0; MAX_PARTICIPANTS];
        let mut count = 0;
        for replica in self.acknowledged() {
            seen[count] = self.zones[replica.index()];
            count += 1;
        }
        count_distinct(&seen[..count])
    }

    /// Returns the replicas that need a hint: those that may have missed a write that may be stored elsewhere.
    pub fn missed(&self) -> impl Iterator<Item = ReplicaIndex> + '_ {
        let needs_hints = self.may_be_applied && self.record.is_some() && !self.awaits_peer_copy;
        self.replicas.failures().filter(move |_| needs_hints)
    }

    /// Returns the replicas whose reply to a request is outstanding.
    pub fn outstanding(&self) -> impl Iterator<Item = ReplicaIndex> + '_ {
        self.replicas
            .preferred()
            .filter(|replica| self.replicas.is_awaited(*replica) && !self.held_back.contains(replica))
    }

    /// True when no reply is awaited any more.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.phase == WritePhase::Finished || (self.phase == WritePhase::Write && self.replicas.awaited() == 0)
    }

    fn expects(&self, from: ReplicaIndex, ask: ReplicaRequestKind) -> bool {
        self.replicas.is_awaited(from)
            && (ask == ReplicaRequestKind::LatestVersion) == (self.phase == WritePhase::Version)
    }

    fn on_version(&mut self, from: ReplicaIndex, version: Version) -> WriteProgress {
        self.replicas.answered(from, version.stamp);
        if version.outranks(self.highest) {
            self.highest = version;
        }
        if self.replicas.answers() < self.versions_required && !self.will_offer {
            return WriteProgress::Pending;
        }
        self.phase = WritePhase::Stamping;
        WriteProgress::NeedStamp { highest: self.highest }
    }

    /// Counts an acknowledgement of round 2, and reports success once.
    fn on_ack(&mut self, from: ReplicaIndex, out: &mut Vec<SendRequest>) -> WriteProgress {
        let stamp = self.record.as_ref().map_or(Stamp::ZERO, |record| record.stamp);
        self.replicas.answered(from, stamp);
        self.on_peer_copy(out);

        let enough = self.replicas.answers() >= self.acks_required && self.zones_acknowledged() >= self.zones_required;
        if enough && !self.result_reported {
            self.result_reported = true;
            return WriteProgress::Done;
        }
        // A write that can no longer succeed may have waited only to learn whether any replica applied it.
        self.fail_if_quorum_impossible()
    }

    /// Notes that the record is stored, and sends it to the replicas that waited for that.
    fn on_peer_copy(&mut self, out: &mut Vec<SendRequest>) {
        self.may_be_applied = true;
        self.awaits_peer_copy = false;
        self.send_held_back(out);
    }

    fn send_held_back(&mut self, out: &mut Vec<SendRequest>) {
        out.extend(self.held_back.drain(..).map(|to| SendRequest { to, ask: ReplicaRequestKind::Write }));
    }

    /// Handles a replica's failure. Round 1 asks another replica instead; round 2 has already asked them all. `refusal`
    /// is `None` if the replica did not reply, and `may_have_acted` means that it may have stored the record.
    fn on_failure(
        &mut self,
        from: ReplicaIndex,
        refusal: Option<ReplicaRefusal>,
        may_have_acted: bool,
        out: &mut Vec<SendRequest>,
    ) -> WriteProgress {
        self.replicas.failed(from, refusal);
        if self.phase == WritePhase::Version {
            if self.replicas.usable() < self.versions_required {
                self.phase = WritePhase::Finished;
                let may_be_applied = false;
                return WriteProgress::Failed(self.replicas.too_few(self.versions_required, may_be_applied));
            }
            self.ask_another_replica(out);
            return WriteProgress::Pending;
        }

        self.may_be_applied |= may_have_acted;
        if self.phase == WritePhase::Offer {
            return self.end_offer_if_unstored();
        }
        // Without a peer that may still store the record, the own replica never gets it.
        if self.outstanding().next().is_none() {
            self.held_back.drain(..).for_each(|own| self.replicas.failed(own, None));
        }
        self.fail_if_quorum_impossible()
    }

    /// Fails if enough acknowledgements are impossible, but first waits to learn whether any replica may have the
    /// record. A write that all refuse, for example with full disks, was certainly not applied and must leave no hints.
    fn fail_if_quorum_impossible(&mut self) -> WriteProgress {
        let awaits_outcome = !self.may_be_applied && self.replicas.awaited() > 0;
        if self.result_reported || self.can_succeed() || awaits_outcome {
            return WriteProgress::Pending;
        }
        self.result_reported = true;
        WriteProgress::Failed(self.replicas.too_few(self.acks_required, self.may_be_applied))
    }

    /// Whether the replicas that have not failed can still make up the acknowledgements and zones required.
    fn can_succeed(&self) -> bool {
        let mut usable_zones = [0; MAX_PARTICIPANTS];
        let mut usable_count = 0;
        for replica in self.replicas.preferred() {
            let has_acknowledged = self.replicas.stamp_of(replica).is_some();
            if has_acknowledged || self.replicas.is_awaited(replica) {
                usable_zones[usable_count] = self.zones[replica.index()];
                usable_count += 1;
            }
        }
        // `asked` counts the replicas that have replied or still may, and leaves out those that failed.
        let possible_acks = self.replicas.asked();
        possible_acks >= self.acks_required && count_distinct(&usable_zones[..usable_count]) >= self.zones_required
    }

    /// Handles the deadline. Replicas that have not replied count as failed, but may have applied the write.
    fn on_deadline(&mut self) -> WriteProgress {
        let is_record_sent = self.phase != WritePhase::Version;
        let required = if is_record_sent { self.acks_required } else { self.versions_required };
        let failure = self.replicas.too_late(required, is_record_sent);
        self.may_be_applied |= is_record_sent;
        let all_replicas = self.replicas.preferred();
        for replica in all_replicas {
            self.replicas.failed(replica, None);
        }
        self.phase = WritePhase::Finished;
        // The caller gets only one result. After that, `Pending` means that there is nothing new to report.
        if self.result_reported { WriteProgress::Pending } else { WriteProgress::Failed(failure) }
    }

    /// Asks one more replica for its version, or both nodes of a moving one. That rules out an offer.
    fn ask_another_replica(&mut self, out: &mut Vec<SendRequest>) {
        self.will_offer = false;
        self.ask_for_versions(self.versions_required.max(self.replicas.asked() + 1), out);
    }

    /// Asks further replicas for their versions, until `count` are asked or none is left.
    fn ask_for_versions(&mut self, count: usize, out: &mut Vec<SendRequest>) {
        while self.replicas.asked() < count
            && let Some(to) = self.replicas.ask_next()
        {
            out.push(SendRequest { to, ask: ReplicaRequestKind::LatestVersion });
        }
    }
}

/// Counts the distinct numbers in a short slice.
fn count_distinct(zones: &[u8]) -> usize {
    zones.iter().enumerate().filter(|(position, zone)| !zones[..*position].contains(zone)).count()
}
