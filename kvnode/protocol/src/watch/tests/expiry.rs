//! Watchers get every expiry or a reset: beside heartbeats, beyond the limit, and again after the time went back.

use bytes::Bytes;

use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::stamp::Stamp;
use crate::watch::ObservedVersion;
use crate::watch::expiries::{MAX_TRACKED_EXPIRIES, TrackedExpiry};
use crate::watch::follower::FeedFollower;
use crate::watch::viewer::{Viewer, ViewerChange, ViewerStep};

fn change(ended: bool) -> ViewerChange<bool> {
    let seen = ObservedVersion { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, ended };
    ViewerChange { key: Key::parse(b"k".to_vec()).expect("a key"), seen, read: 1, bytes: 1, what: ended }
}

#[test]
fn the_follower_reports_each_expiry_of_a_value() {
    let (mut follower, expired, now) = (FeedFollower::default(), change(true), MonotonicTime::default());
    for round in 0..2 {
        follower.track_expiry(&expired.key, 10);
        follower.queue_expired(11, now);
        let read = follower.next_read(now).expect("the key is due");
        assert!(follower.read(&read, Some(expired.seen), now), "round {round}");
    }
}

#[test]
fn the_viewer_delivers_an_expiry_that_a_listing_undid() {
    let mut viewer = Viewer::new(Bytes::new(), true);
    viewer.read(change(true), |_| true);
    viewer.listed(vec![change(false)], None, |_| false);
    viewer.offer(change(true));
    for (what, is_all) in [(true, false), (false, false), (true, true)] {
        assert_eq!(viewer.step(), ViewerStep::Tell { what, is_all });
    }
}

fn track(follower: &mut FeedFollower, key: &str, time: u64, at: u64) {
    let key = Key::parse(key.to_owned()).expect("a key");
    follower.track_value(&key, TrackedExpiry { stamp: Stamp { time, writer: 1, rmw: 0 }, at });
}

/// Returns the keys that are read by this time, or `None` if the watchers are reset.
fn reads_by(follower: &mut FeedFollower, wall_micros: u64) -> Option<Vec<String>> {
    let now = MonotonicTime::default();
    let is_reset = follower.queue_expired(wall_micros, now);
    let reads = std::iter::from_fn(|| follower.next_read(now));
    (!is_reset).then(|| reads.map(|read| String::from_utf8_lossy(read.key.as_bytes()).into_owned()).collect())
}

#[test]
fn heartbeats_take_one_entry_and_cause_no_reads() {
    let mut follower = FeedFollower::default();
    let last = MAX_TRACKED_EXPIRIES as u64 + 10;
    (1..=last).for_each(|beat| track(&mut follower, "alive", beat, beat));
    track(&mut follower, "dead", 1, last + 1);
    track(&mut follower, "alive", last + 1, last + 5);
    assert_eq!(reads_by(&mut follower, last + 2), Some(vec!["dead".to_owned()]));
}

#[test]
fn late_read_of_an_older_value_does_not_postpone_an_expiry() {
    let mut follower = FeedFollower::default();
    track(&mut follower, "k", 2, 10);
    track(&mut follower, "k", 1, 99);
    assert_eq!(reads_by(&mut follower, 11), Some(vec!["k".to_owned()]));
}

#[test]
fn dropped_expiry_resets_the_watchers_when_it_passes() {
    let mut follower = FeedFollower::default();
    (0..MAX_TRACKED_EXPIRIES).for_each(|number| track(&mut follower, &number.to_string(), 1, 10));
    track(&mut follower, "dropped", 1, 20);
    track(&mut follower, "0", 2, 99);
    let now = MonotonicTime::default();
    assert_eq!([20, 21, 22].map(|wall_micros| follower.queue_expired(wall_micros, now)), [false, true, false]);
}
