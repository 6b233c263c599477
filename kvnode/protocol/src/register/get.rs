//! One linearizable read: query a quorum, and ensure that a quorum stores the result.
//!
//! This is the ABD read. One replica returns the record and the others only its version. If all versions agree, one
//! round suffices. Otherwise the newest record is fetched, if needed, and written back to a quorum before it is
//! returned, so that no later read sees an older value. Replicas report only durable state, so a crash cannot undo a
//! read. The machine reads no clock: `Hedge` and `Deadline` are events.
//!
//! Replicas drop a tombstone at different times, and a write-back would undo that. So if garbage collection (GC) may
//! explain why the replies differ, the read asks further replicas first. If a quorum has no record, it returns none.

use super::super::quorum::Consistency;
use super::super::record::{Record, Version, version_of};
use super::super::stamp::Stamp;
use super::gc_horizon::GcHorizon;
use super::replicas::{
    Participants, QuorumEvent, QuorumFailure, QuorumTracker, ReplicaIndex, ReplicaRequestKind, SendRequest,
};
use super::{ReplicaRefusal, ReplicaReply};

/// A read in flight.
#[derive(Debug)]
pub struct QuorumRead {
    replicas: QuorumTracker,
    phase: ReadPhase,
    required: usize,
    write_back_required: usize,
    fetched_record: Option<Record>,
    has_fetched: bool,
    /// The highest version with a value that any replica reported.
    newest_value: Version,
    /// A replica that reported `newest_value`, and was not yet asked for its record.
    value_holder: Option<ReplicaIndex>,
    repaired: bool,
    /// Tombstones below this horizon are written back only if no quorum agrees in time.
    gc_horizon: GcHorizon,
    has_ignored_hedge: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadPhase {
    /// The read collects the replicas' versions, and the record with the highest version.
    Query,
    /// The read writes the newest record back to the replicas.
    WriteBack,
    Finished,
}

/// The state of the read after an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadProgress {
    /// Waiting for replies.
    Pending,
    /// The read succeeded.
    Done {
        /// The record, which may be a tombstone; `None` if the key was never written.
        record: Option<Record>,
        /// Whether a write-back was needed.
        repaired: bool,
    },
    Failed(QuorumFailure),
}

impl QuorumRead {
    /// Starts a read. The most preferred replica is asked for the full record.
    pub fn start<'a>(
        participants: impl Into<Participants<'a>>,
        consistency: Consistency,
        out: &mut Vec<SendRequest>,
    ) -> Self {
        let participants = participants.into();
        let replica_count = participants.copies();
        let write_back_required = match consistency {
            Consistency::One => 1,
            Consistency::Quorum | Consistency::All => Consistency::Quorum.required(replica_count),
        };
        let mut get = Self {
            replicas: QuorumTracker::new(participants),
            phase: ReadPhase::Query,
            required: consistency.required(replica_count),
            write_back_required,
            fetched_record: None,
            has_fetched: false,
            newest_value: Version::NONE,
            value_holder: None,
            repaired: false,
            gc_horizon: GcHorizon::NONE,
            has_ignored_hedge: false,
        };
        get.try_ask_next(ReplicaRequestKind::Read, out);
        // The rest of the quorum is asked only for versions. `try_ask_next` returns false when no replica is left.
        while get.replicas.asked() < get.required && get.try_ask_next(ReplicaRequestKind::ReadVersion, out) {}
        get
    }

    /// Avoids writing back the tombstones that GC is dropping. The caller must repeat `Hedge` while a replica is silent.
    #[must_use]
    pub fn with_gc_horizon(self, gc_horizon: GcHorizon) -> Self {
        Self { gc_horizon, ..self }
    }

    /// Returns the record to send with [`ReplicaRequestKind::Write`].
    #[must_use]
    pub fn record(&self) -> Option<&Record> {
        self.fetched_record.as_ref()
    }

    /// Returns the version of the record that was read. Replicas independently replace an expired value with a
    /// tombstone of the same stamp. If any queried replica still holds the value, this is the value's version.
    #[must_use]
    pub fn version(&self, record: Option<&Record>) -> Version {
        let version = version_of(record);
        if self.newest_value.stamp == version.stamp { self.newest_value } else { version }
    }

    /// Handles an event, and appends the messages to send to `out`. `Hedge` means that a replica is slow. Late and
    /// duplicate events are ignored, and return `Pending`.
    pub fn on_event(&mut self, event: QuorumEvent, out: &mut Vec<SendRequest>) -> ReadProgress {
        match event {
            _ if self.phase == ReadPhase::Finished => ReadProgress::Pending,
            QuorumEvent::Reply { from, ask, .. } | QuorumEvent::Unreached { from, ask, .. }
                if !self.expects(from, ask) =>
            {
                ReadProgress::Pending
            }
            QuorumEvent::Reply { from, ask, reply: ReplicaReply::Refused(refusal) } => {
                self.on_failure(from, ask, Some(refusal), out)
            }
            QuorumEvent::Reply { from, ask, reply } => self.on_reply(from, ask, reply, out),
            QuorumEvent::Unreached { from, ask, .. } => self.on_failure(from, ask, None, out),
            QuorumEvent::Hedge if self.may_have_met_gc() => {
                // The read has asked further replicas in order to avoid a write-back. The first hedge timer fires too
                // early for that second round trip, so only the next one ends the wait.
                if self.has_ignored_hedge {
                    return self.write_back(out);
                }
                self.has_ignored_hedge = true;
                ReadProgress::Pending
            }
            QuorumEvent::Hedge => {
                self.ask_another_replica(self.next_request_kind(), out);
                ReadProgress::Pending
            }
            QuorumEvent::Deadline => {
                let may_be_applied = false;
                self.fail(self.replicas.too_late(self.required_replies(), may_be_applied))
            }
        }
    }

    fn expects(&self, from: ReplicaIndex, ask: ReplicaRequestKind) -> bool {
        self.replicas.is_awaited(from) && (ask == ReplicaRequestKind::Write) == (self.phase == ReadPhase::WriteBack)
    }

    fn required_replies(&self) -> usize {
        if self.phase == ReadPhase::WriteBack { self.write_back_required } else { self.required }
    }

    /// Counts a reply, keeps the newest record fetched so far, and continues once the phase has enough replies.
    fn on_reply(
        &mut self,
        from: ReplicaIndex,
        ask: ReplicaRequestKind,
        reply: ReplicaReply,
        out: &mut Vec<SendRequest>,
    ) -> ReadProgress {
        match (self.phase, reply) {
            (ReadPhase::Query, ReplicaReply::Record(record)) => {
                let version = version_of(record.as_ref());
                self.on_version(from, version);
                if !self.has_fetched || version.outranks(version_of(self.fetched_record.as_ref())) {
                    self.fetched_record = record;
                    self.has_fetched = true;
                }
            }
            (ReadPhase::Query, ReplicaReply::Version(version)) => {
                self.on_version(from, version);
                // Another replica may have erased this value as expired, so the read remembers where to fetch it.
                if version == self.newest_value {
                    self.value_holder = Some(from);
                }
            }
            (ReadPhase::WriteBack, ReplicaReply::Written) => {
                self.replicas.answered(from, version_of(self.fetched_record.as_ref()).stamp);
            }
            // A reply of the wrong kind means a faulty peer, and counts as a failure.
            _ => return self.on_failure(from, ask, Some(ReplicaRefusal::StoreFailed), out),
        }

        match self.phase {
            ReadPhase::Query if self.replicas.answers() >= self.required => self.on_quorum(out),
            ReadPhase::WriteBack if self.holder_count() >= self.write_back_required => self.finish(),
            _ => ReadProgress::Pending,
        }
    }

    fn on_version(&mut self, from: ReplicaIndex, version: Version) {
        self.replicas.answered(from, version.stamp);
        if version.is_value && version.stamp > self.newest_value.stamp {
            self.newest_value = version;
        }
    }

    /// Continues once a quorum has replied: finishes, fetches the newest record, or writes it back.
    ///
    /// While the newest record is being fetched, its holder counts as not having replied. If it is slow or fails, a
    /// quorum of the others completes the read, which is safe because any quorum is sufficient.
    fn on_quorum(&mut self, out: &mut Vec<SendRequest>) -> ReadProgress {
        let highest_stamp = self.replicas.highest();
        let fetched = version_of(self.fetched_record.as_ref());
        let lacks_newest_record = !self.has_fetched || fetched.stamp < highest_stamp;
        if lacks_newest_record {
            let holder =
                self.replicas.preferred().find(|replica| self.replicas.stamp_of(*replica) == Some(highest_stamp));
            if let Some(holder) = holder {
                self.replicas.ask(holder);
                out.push(SendRequest { to: holder, ask: ReplicaRequestKind::Read });
            }
            return ReadProgress::Pending;
        }

        // A replica replaces an expired value by a tombstone with the same stamp. Its clock may have been wrong, so the
        // value is fetched if another replica still has it.
        if self.newest_value.is_erased_in(fetched)
            && let Some(holder) = self.value_holder.take()
            && self.replicas.stamp_of(holder) == Some(fetched.stamp)
        {
            self.replicas.ask(holder);
            out.push(SendRequest { to: holder, ask: ReplicaRequestKind::Read });
            return ReadProgress::Pending;
        }

        let has_no_record = fetched.stamp == Stamp::ZERO;
        if has_no_record || self.holder_count() >= self.write_back_required {
            return self.finish();
        }
        if self.may_have_met_gc() { self.seek_quorum_without_record(out) } else { self.write_back(out) }
    }

    /// Whether a quorum has replied, each replica with the same tombstone below the GC horizon or with no record.
    fn may_have_met_gc(&self) -> bool {
        let newest = version_of(self.fetched_record.as_ref());
        let mut stamps = self.replicas.preferred().filter_map(|replica| self.replicas.stamp_of(replica));
        let has_quorum = self.phase == ReadPhase::Query && self.replicas.answers() >= self.required;
        let needs_write_back = || self.holder_count() > 0 && self.holder_count() < self.write_back_required;
        // A reader cannot know whether the replicas agreed on the tombstone, which GC requires, so it assumes they did.
        let is_agreed = true;
        has_quorum
            && needs_write_back()
            && self.gc_horizon.may_collect(newest, is_agreed)
            && stamps.all(|stamp| stamp == Stamp::ZERO || stamp == newest.stamp)
    }

    /// Finishes with "no record" if a quorum has none. Otherwise it asks all remaining replicas, and writes the
    /// tombstone back only when no more replies can come.
    fn seek_quorum_without_record(&mut self, out: &mut Vec<SendRequest>) -> ReadProgress {
        if self.replicas.without_record() >= self.required {
            self.fetched_record = None;
            return self.finish();
        }
        while self.try_ask_next(ReplicaRequestKind::ReadVersion, out) {}
        if self.replicas.awaited() > 0 { ReadProgress::Pending } else { self.write_back(out) }
    }

    /// Counts the replicas known to store the newest record durably.
    fn holder_count(&self) -> usize {
        self.replicas.holding(version_of(self.fetched_record.as_ref()).stamp)
    }

    /// Sends the newest record to the replicas that reported an older one, and to more if a quorum needs them.
    fn write_back(&mut self, out: &mut Vec<SendRequest>) -> ReadProgress {
        self.phase = ReadPhase::WriteBack;
        self.repaired = true;
        self.replicas.stop_waiting();

        let newest_stamp = version_of(self.fetched_record.as_ref()).stamp;
        for replica in self.replicas.preferred() {
            if self.replicas.stamp_of(replica).is_some_and(|stamp| stamp < newest_stamp) {
                self.replicas.ask(replica);
                out.push(SendRequest { to: replica, ask: ReplicaRequestKind::Write });
            }
        }

        while self.replicas.asked() < self.write_back_required {
            let has_asked_another = self.try_ask_next(ReplicaRequestKind::Write, out);
            if !has_asked_another {
                break;
            }
        }
        ReadProgress::Pending
    }

    fn finish(&mut self) -> ReadProgress {
        self.phase = ReadPhase::Finished;
        ReadProgress::Done { record: self.fetched_record.take(), repaired: self.repaired }
    }

    fn fail(&mut self, failure: QuorumFailure) -> ReadProgress {
        self.phase = ReadPhase::Finished;
        ReadProgress::Failed(failure)
    }

    /// Asks another replica in place of one that failed, or fails the read if too few are left. `refusal` is `None` if
    /// the replica did not reply.
    fn on_failure(
        &mut self,
        from: ReplicaIndex,
        ask: ReplicaRequestKind,
        refusal: Option<ReplicaRefusal>,
        out: &mut Vec<SendRequest>,
    ) -> ReadProgress {
        self.replicas.failed(from, refusal);
        if self.replicas.usable() < self.required_replies() {
            let may_be_applied = false;
            return self.fail(self.replicas.too_few(self.required_replies(), may_be_applied));
        }
        if self.may_have_met_gc() {
            return self.seek_quorum_without_record(out);
        }

        // A failed request for a version is repeated as such, because another replica was asked for the full record.
        let ask = if ask == ReplicaRequestKind::ReadVersion { ask } else { self.next_request_kind() };
        self.ask_another_replica(ask, out);
        ReadProgress::Pending
    }

    /// Asks one more replica, or both nodes of a moving one.
    fn ask_another_replica(&mut self, ask: ReplicaRequestKind, out: &mut Vec<SendRequest>) {
        let enough = self.replicas.asked() + 1;
        while self.replicas.asked() < enough && self.try_ask_next(ask, out) {}
    }

    /// Returns the request for an additional replica. A query asks for the full record until one has arrived.
    fn next_request_kind(&self) -> ReplicaRequestKind {
        match (self.phase, self.has_fetched) {
            (ReadPhase::WriteBack, _) => ReplicaRequestKind::Write,
            (_, true) => ReplicaRequestKind::ReadVersion,
            (_, false) => ReplicaRequestKind::Read,
        }
    }

    fn try_ask_next(&mut self, ask: ReplicaRequestKind, out: &mut Vec<SendRequest>) -> bool {
        let next = self.replicas.ask_next();
        out.extend(next.map(|to| SendRequest { to, ask }));
        next.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Content;

    const TOMBSTONE: Record = Record { stamp: Stamp { time: 5, writer: 1, rmw: 2 }, content: Content::Tombstone };
    const WRITE_BACK: [SendRequest; 1] = [SendRequest { to: ReplicaIndex(1), ask: ReplicaRequestKind::Write }];

    fn version_reply(from: u8, version: Version) -> QuorumEvent {
        let reply = ReplicaReply::Version(version);
        QuorumEvent::Reply { from: ReplicaIndex(from), ask: ReplicaRequestKind::ReadVersion, reply }
    }

    /// Starts a read whose first replica has a tombstone, and whose second has no record.
    fn read_half_dropped_tombstone(in_force: u64, out: &mut Vec<SendRequest>) -> QuorumRead {
        let mut read = QuorumRead::start(&[0, 1, 2].map(ReplicaIndex), Consistency::Quorum, &mut Vec::new())
            .with_gc_horizon(GcHorizon { announced: 9, in_force });
        let reply = ReplicaReply::Record(Some(TOMBSTONE));
        read.on_event(QuorumEvent::Reply { from: ReplicaIndex(0), ask: ReplicaRequestKind::Read, reply }, out);
        assert_eq!(read.on_event(version_reply(1, Version::NONE), out), ReadProgress::Pending);
        read
    }

    #[test]
    fn third_replica_decides_on_a_tombstone_that_gc_is_dropping() {
        for record in [None, Some(TOMBSTONE)] {
            let mut out = Vec::new();
            let mut read = read_half_dropped_tombstone(5, &mut out);
            let progress = read.on_event(version_reply(2, version_of(record.as_ref())), &mut out);
            assert_eq!(progress, ReadProgress::Done { record, repaired: false });
            assert_eq!(out, [SendRequest { to: ReplicaIndex(2), ask: ReplicaRequestKind::ReadVersion }]);
        }
    }

    #[test]
    fn tombstone_is_written_back_if_the_third_replica_may_hold_the_deleted_value() {
        let deleted = Version { stamp: Stamp { rmw: 1, ..TOMBSTONE.stamp }, is_value: true, expires_at: None };
        let ask = ReplicaRequestKind::ReadVersion;
        let unreached = QuorumEvent::Unreached { from: ReplicaIndex(2), ask, may_have_acted: false };
        for event in [version_reply(2, deleted), unreached, QuorumEvent::Hedge] {
            let mut out = Vec::new();
            let mut read = read_half_dropped_tombstone(5, &mut Vec::new());
            read.on_event(QuorumEvent::Hedge, &mut out);
            assert_eq!(out, [], "the third replica is not late yet");
            assert_eq!(read.on_event(event, &mut out), ReadProgress::Pending);
            assert!(out.starts_with(&WRITE_BACK), "{out:?}");
        }
    }

    #[test]
    fn tombstone_above_the_horizon_is_written_back_at_once() {
        let mut out = Vec::new();
        read_half_dropped_tombstone(4, &mut out);
        assert_eq!(out, WRITE_BACK);
    }

    #[test]
    fn record_is_requested_again_only_if_its_request_failed() {
        let preference = [0, 1, 2].map(ReplicaIndex);
        for (from, ask) in preference.into_iter().zip([ReplicaRequestKind::Read, ReplicaRequestKind::ReadVersion]) {
            let (mut read, mut out) =
                (QuorumRead::start(&preference, Consistency::Quorum, &mut Vec::new()), Vec::new());
            read.on_event(QuorumEvent::Unreached { from, ask, may_have_acted: false }, &mut out);
            assert_eq!(out, [SendRequest { to: preference[2], ask }]);
        }
    }
}
