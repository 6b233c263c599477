//! A write in one round trip, for a coordinator that is one of three replicas.
//!
//! The coordinator takes a stamp above its own version, and *offers* the record to both peers. A peer stores it unless
//! it has a higher stamp. If one does, two replicas had lower stamps after the write began, which is all that round 1
//! proves, and the write continues as round 2.
//!
//! If no peer stores it, the record exists nowhere and may get a higher stamp. That needs the replies of both peers,
//! because a write that is stored under two stamps can take effect twice. For the same reason an offer is never resent.

use super::{QuorumWrite, WritePhase, WriteProgress};
use crate::quorum::Consistency;
use crate::record::Version;
use crate::register::OfferVerdict;
use crate::register::replicas::{Participants, ReplicaIndex, ReplicaRequestKind, SendRequest};

impl QuorumWrite {
    /// Whether the coordinator and any one peer are a quorum, which the peers also are without it.
    #[must_use]
    pub fn can_offer(asked: Participants<'_>, consistency: Consistency) -> bool {
        asked.moving.is_none() && asked.copies() == 3 && consistency != Consistency::One
    }

    /// Starts a write that asks only `own` for its version, and then offers the record. If that replica is slow or
    /// fails, the write takes two rounds.
    pub fn start_with_offer(
        asked: Participants<'_>,
        zones: &[u8],
        consistency: Consistency,
        own: ReplicaIndex,
        out: &mut Vec<SendRequest>,
    ) -> Self {
        debug_assert!(Self::can_offer(asked, consistency), "offers need three replicas");
        let mut put = Self::new(asked, zones, consistency).with_peers_first(Some(own));
        put.will_offer = true;
        put.replicas.ask(own);
        out.push(SendRequest { to: own, ask: ReplicaRequestKind::LatestVersion });
        put
    }

    /// Whether the next call of [`QuorumWrite::write`] offers the record.
    #[must_use]
    pub fn will_offer(&self) -> bool {
        self.will_offer
    }

    /// Handles a peer's reply to the offer. `previous` is the version that it had.
    pub(super) fn on_offer_reply(
        &mut self,
        from: ReplicaIndex,
        verdict: OfferVerdict,
        previous: Version,
        out: &mut Vec<SendRequest>,
    ) -> WriteProgress {
        // A peer may already have this record from a read of the other peer, which is no earlier version.
        let is_replaced = self.record.as_ref().is_some_and(|record| previous.stamp < record.stamp);
        if is_replaced && previous.outranks(self.highest) {
            self.highest = previous;
        }

        match verdict {
            OfferVerdict::Stored => {
                self.phase = WritePhase::Write;
                self.on_ack(from, out)
            }
            OfferVerdict::StoredInOldEpoch => {
                self.phase = WritePhase::Write;
                self.held_back.push(from);
                self.on_peer_copy(out);
                WriteProgress::Pending
            }
            OfferVerdict::Superseded => {
                // The peer acknowledges a plain write at once, which is valid as soon as the other one has the record.
                self.held_back.push(from);
                if self.phase == WritePhase::Write {
                    self.send_held_back(out);
                    return WriteProgress::Pending;
                }
                self.superseding = self.superseding.filter(|other| other.outranks(previous)).or(Some(previous));
                self.end_offer_if_unstored()
            }
        }
    }

    /// Asks for a new stamp or fails, once both peers have replied and neither is known to have the record.
    pub(super) fn end_offer_if_unstored(&mut self) -> WriteProgress {
        if self.outstanding().next().is_some() {
            return WriteProgress::Pending;
        }

        // The own version and that of a refusing peer are the versions of a quorum.
        if let Some(highest) = self.superseding.take().filter(|_| !self.may_be_applied) {
            self.highest = highest;
            self.phase = WritePhase::Stamping;
            return WriteProgress::NeedStamp { highest };
        }

        // No quorum has confirmed the stamp, so the caller must not send the record again.
        self.record = None;
        self.phase = WritePhase::Finished;
        WriteProgress::Failed(self.replicas.too_few(self.acks_required, self.may_be_applied))
    }
}
