//! The cases in which confirmed reports replace a read, and in which a read of all replicas gives way.
//!
//! The random schedules check only safety, so they would also pass if every change were read from a quorum.

use std::sync::Arc;
use std::time::Duration;

use crate::id::{EpochNumber, NodeId};
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::ring::samples::{epoch, node};
use crate::stamp::Stamp;
use crate::watch::confirmation::{Confirmed, Required};
use crate::watch::feed::FeedPage;
use crate::watch::follower::FeedFollower;
use crate::watch::{FeedEntry, FeedPosition, ObservedVersion};

const CONFIRMED: Confirmed = Confirmed { epoch: EpochNumber(1), entries: 1 };

fn at(seconds: u64) -> MonotonicTime {
    MonotonicTime::from_start(Duration::from_secs(seconds))
}

fn follower() -> FeedFollower {
    let mut follower = FeedFollower::default();
    let ring = Arc::new(epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]));
    follower.sources.follow(std::iter::empty(), &ring, at(0));
    follower
}

fn report(follower: &mut FeedFollower, node: u128, time: u64, confirmed: Confirmed) {
    let hints = vec![FeedEntry { key: Key::parse("k").expect("a key"), stamp: Stamp { time, writer: 1, rmw: 0 } }];
    let page =
        FeedPage { after: 0, first: FeedPosition { process: 1, number: time }, hints, continues: true, skipped: 0 };
    let poll = follower.begin_poll(NodeId::from_bits(node), true).expect("few keys wait");
    follower.confirmed_page(&poll, (&page, confirmed), NodeId::from_bits(1), |_| true, at(0));
}

/// Runs the next read on node 1, and returns the time of the stamp that needed no quorum read.
fn deliver(follower: &mut FeedFollower, after_poll: u64) -> Option<u64> {
    let read = follower.next_read(at(1)).expect("a read is due");
    let required = Required { supplier: NodeId::from_bits(1), after_poll, needs_quorum: true };
    let stamp = follower.confirmed_stamp(&read, required)?;
    assert!(follower.read(&read, Some(ObservedVersion { stamp, ended: false }), at(1)));
    Some(stamp.time)
}

#[test]
fn consecutive_writes_need_no_read() {
    let mut follower = follower();
    for time in 1..4 {
        report(&mut follower, 2, time, CONFIRMED);
        report(&mut follower, 1, time, CONFIRMED);
        assert_eq!(deliver(&mut follower, 0), Some(time));
        report(&mut follower, 3, time, Confirmed::NONE);
    }
}

#[test]
fn own_report_is_awaited_briefly_after_a_quorum_of_peers() {
    for has_own_report in [true, false] {
        let mut follower = follower();
        report(&mut follower, 1, 4, CONFIRMED);
        report(&mut follower, 2, 5, CONFIRMED);
        report(&mut follower, 3, 5, CONFIRMED);
        assert_eq!(follower.next_at(), Some(at(0) + Duration::from_millis(10)));
        if has_own_report {
            report(&mut follower, 1, 5, CONFIRMED);
            assert_eq!(follower.next_at(), Some(at(0)));
        }
        assert_eq!(deliver(&mut follower, 0), has_own_report.then_some(5));
    }
}

#[test]
fn uncertain_confirmation_needs_a_quorum_read() {
    for (doubt, (node, time, confirmed), after_poll) in [
        ("an older release", (1, 5, Confirmed::NONE), 0),
        ("another epoch", (1, 5, Confirmed { epoch: EpochNumber(2), ..CONFIRMED }), 0),
        ("an older stamp", (1, 4, CONFIRMED), 0),
        ("a newer stamp", (1, 6, CONFIRMED), 0),
        ("no local record", (3, 5, CONFIRMED), 0),
        ("an early poll", (1, 5, CONFIRMED), 1),
    ] {
        let mut follower = follower();
        report(&mut follower, 2, 5, CONFIRMED);
        report(&mut follower, node, time, confirmed);
        assert_eq!(deliver(&mut follower, after_poll), None, "{doubt}");
    }
}

#[test]
fn confirmations_lapse_with_the_cache_of_delivered_versions() {
    let mut follower = follower();
    report(&mut follower, 2, 5, CONFIRMED);
    follower.missed(&[(NodeId::from_bits(3), None)], at(0));
    report(&mut follower, 1, 5, CONFIRMED);
    assert_eq!(deliver(&mut follower, 0), None);
}

#[test]
fn a_read_of_all_replicas_gives_way_to_a_newer_change() {
    let mut follower = follower();
    report(&mut follower, 3, 5, CONFIRMED);
    for second in 1..3 {
        let read = follower.next_read(at(second)).expect("a read is due");
        follower.read(&read, Some(ObservedVersion::default()), at(second));
    }
    let read = follower.next_read(at(3)).expect("a read is due");
    assert!(read.of_all && !follower.delays_changes(&read));
    report(&mut follower, 2, 6, CONFIRMED);
    assert!(follower.delays_changes(&read));
}
