//! The feeds that a watch of one key follows, the reads that it makes, and its cursor.
//!
//! The random schedules check only safety, so they would also pass if such a watch followed every feed.

use std::sync::Arc;
use std::time::Duration;

use crate::id::NodeId;
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::ring::samples::{epoch, node};
use crate::stamp::Stamp;
use crate::watch::WatchCursor;
use crate::watch::feed::{ChangeFeed, FeedStart};
use crate::watch::follower::FeedFollower;
use crate::watch::scopes::WatchScope;
use crate::watch::single_key::KeyFeedsVerdict::{Complete, Read, Unreachable};
use crate::watch::single_key::{KeyFeeds, KeyState, KeyView};

fn at(seconds: u64) -> MonotonicTime {
    MonotonicTime::from_start(Duration::from_secs(seconds))
}

fn key(name: &'static str) -> Key {
    Key::parse(name).expect("a key")
}

fn state(time: u64, has_value: bool) -> KeyState {
    KeyState { stamp: Stamp { time, writer: time * 7, rmw: 0 }, has_value }
}

/// Returns a follower for the key `k` among 30 nodes, and the nodes whose feeds it receives.
fn follower() -> (FeedFollower, Vec<NodeId>) {
    let ring = epoch(1, (0..30).map(|number| node(number, ["a", "b", "c"][number as usize % 3])).collect());
    let mut follower = FeedFollower::default();
    follower.add_scope(&WatchScope::Key(key("k")));
    follower.follow(None, &Arc::new(ring), at(0));
    let nodes: Vec<NodeId> = follower.unpolled().collect();
    nodes.iter().for_each(|node| follower.sources.heard(*node, &ChangeFeed::new(1, 0).page(FeedStart::Now), 0, at(0)));
    (follower, nodes)
}

#[test]
fn only_the_replicas_are_followed_until_the_last_watcher_leaves() {
    let (mut follower, nodes) = follower();
    let (ring, scope) = (Arc::clone(follower.sources.ring().expect("a ring")), WatchScope::Key(key("k")));
    assert!(nodes.iter().all(|node| ring.is_replica(ring.partition_of(&key("k")), *node)));
    assert!(!follower.add_scope(&scope));
    for expected in [3, 0] {
        follower.remove_scope(&scope);
        follower.follow(None, &ring, at(1));
        assert_eq!(follower.sources.nodes().count(), expected);
    }
}

#[test]
fn joining_watchers_cancel_at_most_every_second_poll() {
    let (mut follower, nodes) = follower();
    for (prefix, is_filtered, is_kept) in [("p", true, false), ("q", false, true), ("pp", true, true)] {
        let poll = follower.begin_poll(nodes[0], true).expect("followed");
        follower.add_scope(&WatchScope::Prefix(prefix.into()));
        assert_eq!((poll.filter.is_some(), poll.may_wait), (is_filtered, is_filtered), "{prefix}");
        assert_eq!((follower.end_poll(&poll), follower.has_caught_up(u64::MAX)), (is_kept, is_kept), "{prefix}");
    }
}

#[test]
fn key_is_read_when_a_feed_fails_and_again_when_earlier_writes_have_ended() {
    let (mut follower, nodes) = follower();
    let mut feeds = KeyFeeds::new(key("k"), &follower.sources, at(0));
    assert_eq!(feeds.check(&follower.sources, at(50)), Complete);
    for (second, expected) in [(100, Read), (101, Complete), (144, Complete), (145, Read), (200, Complete)] {
        follower.sources.lost(nodes[0], at(second));
        assert_eq!(feeds.check(&follower.sources, at(second)), expected, "{second}");
    }
    follower.sources.lost(nodes[1], at(300));
    assert_eq!([300, 309, 310].map(|second| feeds.check(&follower.sources, at(second))), [Read, Complete, Unreachable]);
}

#[test]
fn resumed_watch_sends_only_a_changed_state() {
    for (case, before, after, is_sent) in [
        ("unchanged", state(5, true), state(5, true), false),
        ("overwritten", state(5, true), state(6, true), true),
        ("expired", state(5, true), state(5, false), true),
        ("deleted and collected", state(5, true), state(0, false), true),
        ("collected", state(5, false), state(0, false), false),
        ("never written", state(0, false), state(0, false), false),
        ("written and deleted", state(0, false), state(6, false), true),
    ] {
        let (mut first, mut second) = (KeyView::new(&key("k"), true), KeyView::new(&key("k"), false));
        assert_eq!((first.advance(before), first.cursor(0)), (before.has_value, None), "{case}");
        first.complete();
        let cursor = first.cursor(0).expect("complete");
        assert!(!KeyView::new(&key("other"), false).resume(&cursor) && !second.resume(&WatchCursor::NOWHERE));
        assert_eq!((second.resume(&cursor), second.advance(after)), (true, is_sent), "{case}");
    }
}
