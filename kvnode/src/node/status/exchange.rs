//! Keeps the last report of each peer, and decides which peers to ask again.
//!
//! A node remembers a fingerprint of the report that it last gave each peer. When its report changes, it notifies the
//! peers that hold an outdated one, and they fetch the new one. So an idle cluster needs no all-to-all polling.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kvnode_api::health::Contact;
use protocol::id::NodeId;

/// The reports that this node has received, and those that it has given.
#[derive(Default)]
pub(super) struct ReportExchange {
    /// The start and the result of the last request to each peer.
    received: BTreeMap<NodeId, (Instant, Contact)>,
    /// The fingerprint of the report that each peer last got.
    given: BTreeMap<NodeId, u64>,
    /// The peers that have announced a change, and were not asked since.
    changed: BTreeSet<NodeId>,
}

impl ReportExchange {
    /// Forgets all but these peers, which are sorted.
    pub(super) fn retain(&mut self, peers: &[NodeId]) {
        self.received.retain(|peer, _| peers.binary_search(peer).is_ok());
        self.given.retain(|peer, _| peers.binary_search(peer).is_ok());
    }

    /// Stores the result of a request, unless a later request has finished first.
    pub(super) fn record_received(&mut self, peer: NodeId, asked_at: Instant, contact: Contact) {
        if self.received.get(&peer).is_none_or(|(last, _)| *last <= asked_at) {
            self.received.insert(peer, (asked_at, contact));
        }
    }

    pub(super) fn record_given(&mut self, peer: NodeId, fingerprint: u64) {
        self.given.insert(peer, fingerprint);
    }

    pub(super) fn record_change(&mut self, peer: NodeId) {
        self.changed.insert(peer);
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn contact(&self, peer: NodeId) -> Option<&Contact> {
        self.received.get(&peer).map(|(_, contact)| contact)
    }

    pub(super) fn has_report(&self, peer: NodeId) -> bool {
        matches!(self.contact(peer), Some(Contact::Reported(_)))
    }

    /// Whether a peer lacks the report with this fingerprint.
    pub(super) fn is_outdated_at(&self, peer: NodeId, fingerprint: u64) -> bool {
        self.given.get(&peer) != Some(&fingerprint)
    }

    pub(super) fn least_recently_asked(&self) -> Option<NodeId> {
        self.received.iter().min_by_key(|(_, (asked_at, _))| *asked_at).map(|(peer, _)| *peer)
    }

    /// Returns a peer's current uptime, going by its last report.
    pub(super) fn uptime(&self, peer: NodeId, now: Instant) -> Option<Duration> {
        let (asked_at, Contact::Reported(report)) = self.received.get(&peer)? else { return None };
        Some(Duration::from_secs(report.uptime_seconds).saturating_add(now.saturating_duration_since(*asked_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn peer_that_saw_a_brief_state_is_outdated() {
        let (mut exchange, peers) = (ReportExchange::default(), [1, 2, 3].map(NodeId::from_bits));
        let (usual, brief) = (7, 8);
        exchange.record_given(peers[0], usual);
        exchange.record_given(peers[1], brief);
        assert_eq!(peers.map(|peer| exchange.is_outdated_at(peer, usual)), [false, true, true]);
        exchange.retain(&peers[1..]);
        assert!(exchange.is_outdated_at(peers[0], usual), "a peer that returns is notified");
    }

    #[test]
    fn late_timeout_keeps_a_newer_report() {
        let (mut exchange, peer, start) = (ReportExchange::default(), NodeId::from_bits(1), clock::monotonic_now());
        let at = |seconds| start + Duration::from_secs(seconds);
        exchange.record_received(peer, at(1), Contact::Reported(Box::default()));
        exchange.record_received(peer, at(0), Contact::Silent);
        assert_eq!(exchange.uptime(peer, at(41)), Some(Duration::from_secs(40)));
        exchange.record_received(peer, at(2), Contact::Silent);
        assert!(!exchange.has_report(peer));
    }
}
