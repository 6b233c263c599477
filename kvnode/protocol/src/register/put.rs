//! One linearizable write: learn the highest stamp of a quorum, then write above it to all replicas.
//!
//! This is the multi-writer ABD write. Round 1 needs no durability: a stamp that was seen and then lost only makes the
//! new one higher than necessary. Round 2 succeeds after the required durable acknowledgements, from at least two zones
//! if the replicas span two. The machine continues until every replica has replied or failed, so that the caller can
//! store hints. A write that cannot get enough acknowledgements is refused before it is sent, because a definite
//! failure is more useful than an unknown outcome. The machine reads no clock; the caller issues the stamp on
//! [`WriteProgress::NeedStamp`].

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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WritePhase {
    Version,
    Stamping,
    Write,
    Finished,
}

/// The state of the write after an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteProgress {
    /// Waiting for replies.
    Pending,
    /// Issue a stamp above `highest.stamp` and call [`QuorumWrite::write`].
    NeedStamp {
        /// The highest version known to a quorum; [`Version::NONE`] if round 1 was skipped.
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
        let participants = participants.into();
        let replica_count = participants.preference.len().min(MAX_PARTICIPANTS);
        let mut replica_zones = [0; MAX_PARTICIPANTS];
        replica_zones[..replica_count].copy_from_slice(&zones[..replica_count]);

        let acks_required = consistency.required(participants.copies());
        // Two zones are enough for the write to survive the loss of one.
        let zones_required = count_distinct(&replica_zones[..replica_count]).min(2).min(acks_required);
        let mut put = Self {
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
        };

        if consistency == Consistency::One {
            put.phase = WritePhase::Stamping;
            return (put, WriteProgress::NeedStamp { highest: Version::NONE });
        }

        // Round 1 asks only a quorum. `try_ask_next` returns false when no replica is left.
        while put.replicas.asked() < put.versions_required && put.try_ask_next(out) {}
        (put, WriteProgress::Pending)
    }

    /// Starts a write of a record that was chosen by a vote: its stamp is given, so call [`QuorumWrite::write`] at
    /// once.
    #[must_use]
    pub fn of_chosen<'a>(asked: impl Into<Participants<'a>>, zones: &[u8], consistency: Consistency) -> Self {
        let (put, _) = Self::start(asked, zones, consistency, &mut Vec::new());
        Self { phase: WritePhase::Stamping, ..put }
    }

    /// Starts a write with [`Consistency::One`] on a node that is not a replica. Its clock has not seen the key's
    /// earlier stamps, so it first asks one replica for the version.
    pub fn start_after_one_version(asked: Participants<'_>, zones: &[u8], out: &mut Vec<SendRequest>) -> Self {
        // `of_chosen` builds a write that has sent nothing. It is then set back to round 1.
        let mut put = Self::of_chosen(asked, zones, Consistency::One);
        put.phase = WritePhase::Version;
        put.versions_required = 1;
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
        debug_assert!(self.phase == WritePhase::Stamping, "round 2 starts once, after round 1");
        debug_assert!(record.stamp > self.highest.stamp, "a write is stamped above every version that it saw");

        // Both rounds use one tracker, and the replies of round 1 must not count as acknowledgements.
        self.replicas.reset();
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

        self.phase = WritePhase::Write;
        self.record = Some(record);
        let asked = self.replicas.preferred().filter(|replica| self.replicas.is_awaited(*replica));
        out.extend(asked.map(|to| SendRequest { to, ask: ReplicaRequestKind::Write }));
        WriteProgress::Pending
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
            (_, QuorumEvent::Reply { from, reply: ReplicaReply::Refused(refusal), .. }) => {
                self.on_failure(from, Some(refusal), refusal.may_have_acted(), out)
            }
            (WritePhase::Version, QuorumEvent::Reply { from, reply: ReplicaReply::Version(version), .. }) => {
                self.on_version(from, version)
            }
            (WritePhase::Write, QuorumEvent::Reply { from, reply: ReplicaReply::Written, .. }) => self.on_ack(from),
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
            (WritePhase::Write, QuorumEvent::Hedge) => WriteProgress::Pending,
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
        let needs_hints = self.may_be_applied && self.record.is_some();
        self.replicas.failures().filter(move |_| needs_hints)
    }

    /// True when no reply is awaited any more.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.phase == WritePhase::Finished || (self.phase == WritePhase::Write && self.replicas.awaited() == 0)
    }

    fn expects(&self, from: ReplicaIndex, ask: ReplicaRequestKind) -> bool {
        self.replicas.is_awaited(from) && (ask == ReplicaRequestKind::Write) == (self.phase == WritePhase::Write)
    }

    fn on_version(&mut self, from: ReplicaIndex, version: Version) -> WriteProgress {
        self.replicas.answered(from, version.stamp);
        if version.outranks(self.highest) {
            self.highest = version;
        }
        if self.replicas.answers() < self.versions_required {
            return WriteProgress::Pending;
        }
        self.phase = WritePhase::Stamping;
        WriteProgress::NeedStamp { highest: self.highest }
    }

    /// Counts an acknowledgement of round 2, and reports success once.
    fn on_ack(&mut self, from: ReplicaIndex) -> WriteProgress {
        let stamp = self.record.as_ref().map_or(Stamp::ZERO, |record| record.stamp);
        self.replicas.answered(from, stamp);
        self.may_be_applied = true;
        let enough = self.replicas.answers() >= self.acks_required && self.zones_acknowledged() >= self.zones_required;
        if enough && !self.result_reported {
            self.result_reported = true;
            return WriteProgress::Done;
        }
        // A write that can no longer succeed may have waited only to learn whether any replica applied it.
        self.fail_if_quorum_impossible()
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
        let is_record_sent = self.phase == WritePhase::Write;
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

    /// Asks one more replica, or both nodes of a moving one.
    fn ask_another_replica(&mut self, out: &mut Vec<SendRequest>) {
        let enough = self.replicas.asked() + 1;
        while self.replicas.asked() < enough && self.try_ask_next(out) {}
    }

    fn try_ask_next(&mut self, out: &mut Vec<SendRequest>) -> bool {
        let next = self.replicas.ask_next();
        out.extend(next.map(|to| SendRequest { to, ask: ReplicaRequestKind::LatestVersion }));
        next.is_some()
    }
}

/// Counts the distinct numbers in a short slice.
fn count_distinct(zones: &[u8]) -> usize {
    zones.iter().enumerate().filter(|(position, zone)| !zones[..*position].contains(zone)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Content;

    /// Checks whether a write is sent to three replicas in `zones` when only those in `reached` are reachable.
    fn check(consistency: Consistency, zones: [u8; 3], reached: [bool; 3], sent: bool) {
        let (mut out, preference) = (Vec::new(), [0, 1, 2].map(ReplicaIndex));
        let (mut put, mut progress) = QuorumWrite::start(&preference, &zones, consistency, &mut out);
        for from in preference {
            if progress == WriteProgress::Pending {
                let (ask, reply) = (ReplicaRequestKind::LatestVersion, ReplicaReply::Version(Version::NONE));
                progress = put.on_event(QuorumEvent::Reply { from, ask, reply }, &mut out);
            }
        }
        assert_eq!(progress, WriteProgress::NeedStamp { highest: Version::NONE });
        out.clear();
        let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Tombstone };
        let progress = put.write(record, |replica| reached[replica.index()], &mut out);
        let context = format!("{consistency:?} {zones:?} {reached:?}");
        if sent {
            assert_eq!(progress, WriteProgress::Pending, "{context}");
            assert_eq!(out.len(), reached.iter().filter(|reached| **reached).count(), "{context}");
        } else {
            assert!(
                matches!(progress, WriteProgress::Failed(QuorumFailure { may_be_applied: false, .. })),
                "{context}"
            );
            assert!(out.is_empty() && put.is_settled() && put.missed().count() == 0, "{context}");
        }
    }

    /// Feeds the replies of three replicas to a write; `None` is a broken connection. If the write fails, returns
    /// whether it may be applied and how many replicas need a hint.
    fn failed_after(replies: &[Option<ReplicaReply>]) -> Option<(bool, usize)> {
        let (mut out, preference) = (Vec::new(), [0, 1, 2].map(ReplicaIndex));
        let mut put = QuorumWrite::of_chosen(&preference, &[0, 1, 2], Consistency::Quorum);
        let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Tombstone };
        let mut progress = put.write(record, |_| true, &mut out);
        for (from, reply) in preference.into_iter().zip(replies) {
            assert_eq!(progress, WriteProgress::Pending);
            let ask = ReplicaRequestKind::Write;
            let event = match reply.clone() {
                Some(reply) => QuorumEvent::Reply { from, ask, reply },
                None => QuorumEvent::Unreached { from, ask, may_have_acted: true },
            };
            progress = put.on_event(event, &mut out);
        }
        match progress {
            WriteProgress::Failed(failure) => Some((failure.may_be_applied, put.missed().count())),
            _ => None,
        }
    }

    #[test]
    fn write_refused_by_all_is_not_applied() {
        let full = || Some(ReplicaReply::Refused(ReplicaRefusal::DiskFull));
        assert_eq!(failed_after(&[full(), full()]), None, "the third may still take it");
        assert_eq!(failed_after(&[full(), full(), full()]), Some((false, 0)));
        assert_eq!(failed_after(&[full(), full(), Some(ReplicaReply::Written)]), Some((true, 2)));
        assert_eq!(failed_after(&[full(), full(), None]), Some((true, 3)));
        assert_eq!(failed_after(&[Some(ReplicaReply::Written), full(), full()]), Some((true, 2)));
        assert_eq!(failed_after(&[Some(ReplicaReply::Refused(ReplicaRefusal::StoreFailed)), full()]), Some((true, 2)));
    }

    #[test]
    fn a_write_that_cannot_succeed_is_refused_before_it_is_sent() {
        use Consistency::{All, One, Quorum};
        let (apart, two_zones, together) = ([0, 1, 2], [0, 0, 2], [0, 0, 0]);
        check(All, apart, [true, true, true], true);
        check(All, apart, [true, true, false], false);
        check(Quorum, apart, [true, true, false], true);
        check(Quorum, apart, [true, false, false], false);
        // Two acknowledgements can be had, but only from one zone.
        check(Quorum, two_zones, [true, true, false], false);
        check(Quorum, two_zones, [true, false, true], true);
        check(Quorum, together, [true, true, false], true);
        check(One, apart, [true, false, false], true);
    }
}
