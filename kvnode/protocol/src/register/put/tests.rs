//! The outcomes of a write for each combination of replies.
//!
//! Whole histories are tested in `register::tests` and in the simulator.

use std::collections::VecDeque;

use super::*;
use crate::record::Content;
use crate::register::OfferVerdict;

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
        assert!(matches!(progress, WriteProgress::Failed(QuorumFailure { may_be_applied: false, .. })), "{context}");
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

const OWN: ReplicaIndex = ReplicaIndex(0);
const REPLICAS: [ReplicaIndex; 3] = [OWN, ReplicaIndex(1), ReplicaIndex(2)];

fn version_at(time: u64) -> Version {
    Version { stamp: Stamp { time, writer: 1, rmw: 0 }, is_value: true, expires_at: None }
}

/// A peer's reaction to an offer at time 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerResponse {
    Stores,
    StoresInOldEpoch,
    HasTime(u64),
    Refuses(ReplicaRefusal),
    NotConnected,
    Breaks,
    Silent,
}

const PEER_RESPONSES: [PeerResponse; 10] = [
    PeerResponse::Stores,
    PeerResponse::StoresInOldEpoch,
    PeerResponse::HasTime(7),
    PeerResponse::HasTime(8),
    PeerResponse::Refuses(ReplicaRefusal::DiskFull),
    PeerResponse::Refuses(ReplicaRefusal::WrongEpoch { current: crate::id::EpochNumber(2) }),
    PeerResponse::Refuses(ReplicaRefusal::StoreFailed),
    PeerResponse::NotConnected,
    PeerResponse::Breaks,
    PeerResponse::Silent,
];

impl PeerResponse {
    fn event(self, from: ReplicaIndex) -> Option<QuorumEvent> {
        let ask = ReplicaRequestKind::Offer;
        let offered = |verdict, time| ReplicaReply::Offered { verdict, previous: version_at(time) };
        let reply = match self {
            Self::Stores => offered(OfferVerdict::Stored, 3),
            Self::StoresInOldEpoch => offered(OfferVerdict::StoredInOldEpoch, 3),
            Self::HasTime(time) => offered(OfferVerdict::Superseded, time),
            Self::Refuses(refusal) => ReplicaReply::Refused(refusal),
            Self::NotConnected => return Some(QuorumEvent::Unreached { from, ask, may_have_acted: false }),
            Self::Breaks => return Some(QuorumEvent::Unreached { from, ask, may_have_acted: true }),
            Self::Silent => return None,
        };
        Some(QuorumEvent::Reply { from, ask, reply })
    }

    fn has_stored(self) -> bool {
        matches!(self, Self::Stores | Self::StoresInOldEpoch)
    }

    fn may_have_stored(self) -> bool {
        self.has_stored() || matches!(self, Self::Breaks | Self::Silent | Self::Refuses(ReplicaRefusal::StoreFailed))
    }
}

/// Offers a record at time 5. Every plain write is acknowledged. Returns the result, and the replicas that got one.
fn offer_to(peers: [PeerResponse; 2]) -> (QuorumWrite, WriteProgress, Vec<ReplicaIndex>) {
    let mut out = Vec::new();
    let mut put = QuorumWrite::start_with_offer((&REPLICAS).into(), &[0, 1, 2], Consistency::Quorum, OWN, &mut out);
    let (ask, reply) = (ReplicaRequestKind::LatestVersion, ReplicaReply::Version(version_at(2)));
    assert_eq!(std::mem::take(&mut out), [SendRequest { to: OWN, ask }]);
    let progress = put.on_event(QuorumEvent::Reply { from: OWN, ask, reply }, &mut out);
    assert_eq!(progress, WriteProgress::NeedStamp { highest: version_at(2) });
    put.write(Record { stamp: version_at(5).stamp, content: Content::Tombstone }, |_| true, &mut out);
    let offers = [1, 2].map(|peer| SendRequest { to: REPLICAS[peer], ask: ReplicaRequestKind::Offer });
    assert_eq!(std::mem::take(&mut out), offers);

    let mut events: VecDeque<_> = [1, 2].into_iter().filter_map(|peer| peers[peer - 1].event(REPLICAS[peer])).collect();
    let (mut result, mut written) = (WriteProgress::Pending, Vec::new());
    while !put.is_settled() && !matches!(result, WriteProgress::NeedStamp { .. }) {
        let progress = put.on_event(events.pop_front().unwrap_or(QuorumEvent::Deadline), &mut out);
        if progress != WriteProgress::Pending {
            assert_eq!(std::mem::replace(&mut result, progress), WriteProgress::Pending, "one result");
        }
        for SendRequest { to, ask } in out.drain(..) {
            assert_eq!(ask, ReplicaRequestKind::Write, "an offer is never repeated");
            written.push(to);
            events.push_back(QuorumEvent::Reply { from: to, ask, reply: ReplicaReply::Written });
        }
    }
    (put, result, written)
}

#[test]
fn offer_outcome_follows_from_what_the_peers_may_have_stored() {
    for peers in PEER_RESPONSES.into_iter().flat_map(|first| PEER_RESPONSES.map(|second| [first, second])) {
        let (put, result, written) = offer_to(peers);
        if peers.iter().any(|peer| peer.has_stored()) {
            assert_eq!((result, put.replaced_version()), (WriteProgress::Done, version_at(3)), "{peers:?}");
            assert!(written.contains(&OWN), "{peers:?}");
            assert_eq!(put.acknowledged().count() + put.missed().count(), 3, "{peers:?}");
            continue;
        }

        assert_eq!((written.len(), put.missed().count()), (0, 0), "{peers:?}: nothing may stay on the coordinator");
        let may_be_stored = peers.iter().any(|peer| peer.may_have_stored());
        let times =
            peers.iter().filter_map(|peer| if let PeerResponse::HasTime(time) = peer { Some(*time) } else { None });
        match (times.max().filter(|_| !may_be_stored), result) {
            (Some(time), result) => assert_eq!(result, WriteProgress::NeedStamp { highest: version_at(time) }),
            (None, WriteProgress::Failed(failure)) => assert_eq!(failure.may_be_applied, may_be_stored, "{peers:?}"),
            (None, result) => panic!("{peers:?}: {result:?}"),
        }
    }
}

#[test]
fn refused_offer_is_written_to_the_peers_first() {
    let (mut put, ..) = offer_to([PeerResponse::HasTime(7); 2]);
    let (mut out, ask) = (Vec::new(), ReplicaRequestKind::Write);
    put.write(Record { stamp: version_at(9).stamp, content: Content::Tombstone }, |_| true, &mut out);
    assert_eq!(std::mem::take(&mut out), [1, 2].map(|peer| SendRequest { to: REPLICAS[peer], ask }));

    let ack = |from| QuorumEvent::Reply { from, ask, reply: ReplicaReply::Written };
    assert_eq!(put.on_event(ack(REPLICAS[2]), &mut out), WriteProgress::Pending);
    assert_eq!(out, [SendRequest { to: OWN, ask }]);
    assert_eq!(put.on_event(ack(OWN), &mut out), WriteProgress::Done);
}

#[test]
fn slow_or_failed_own_lookup_falls_back_to_two_rounds() {
    let (ask, reply) = (ReplicaRequestKind::LatestVersion, ReplicaReply::Refused(ReplicaRefusal::Rebuilding));
    for (event, peers_asked) in [(QuorumEvent::Hedge, 1), (QuorumEvent::Reply { from: OWN, ask, reply }, 2)] {
        let mut out = Vec::new();
        let mut put = QuorumWrite::start_with_offer((&REPLICAS).into(), &[0, 1, 2], Consistency::Quorum, OWN, &mut out);
        assert_eq!(put.on_event(event, &mut out), WriteProgress::Pending);
        assert_eq!((out.len() - 1, put.will_offer()), (peers_asked, false));
    }
}
