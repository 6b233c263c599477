//! Different requests with one idempotency key.
//!
//! Wherever the first result is kept, a retry gets it and another request does not.

use std::time::Duration;

use super::super::{CasCondition, CasOutcome, CasWrite, PriorAttempt};
use super::single_replica::{SingleReplica, increment};
use crate::record::{Content, Value};
use crate::register::acceptor::OperationId;
use crate::register::fingerprint::{Fingerprint, RequestDigest};
use crate::register::result_cache::RecentResults;
use crate::register::retries::{IssueTime, Issuer};
use crate::register::update::{AtomicUpdate, UpdateEffect, UpdateResult};

const SECOND: u64 = 1_000_000;
const NOW: u64 = 1000 * SECOND;
const ISSUED: Option<IssueTime> = Some(IssueTime { seconds: 1000, issuer: Issuer::Client });

fn replica() -> SingleReplica {
    SingleReplica { now: NOW, ..SingleReplica::new() }
}

fn value(text: &'static str) -> Value {
    Value { bytes: text.into(), content_type: None, expires_at: None }
}

fn create(value: Value) -> CasWrite {
    CasWrite {
        id: OperationId(1),
        earlier: PriorAttempt::Perhaps,
        condition: CasCondition::Absent,
        content: Content::Value(value),
        issued: ISSUED,
        session: None,
    }
}

fn add(slot: u128, by: i64) -> AtomicUpdate {
    AtomicUpdate { issued: ISSUED, effect: UpdateEffect::Increment(by), ..increment(slot, 0) }
}

/// Applies other updates, and passes the cache through its encoding.
fn write_others(replica: &mut SingleReplica, count: u128) {
    for slot in 100..100 + count {
        replica.run(vec![add(slot, 1)]);
    }
    replica.memory = RecentResults::decode(&replica.memory.encode(Duration::ZERO)).expect("valid");
}

#[test]
fn conditional_write_gets_only_its_own_result() {
    type Step = fn(&mut SingleReplica);
    let places: [(&str, Step); 5] = [
        ("an unfinished proposal", |replica| (replica.record, replica.kept) = (None, None)),
        ("the last proposal", |_| ()),
        ("the history", |replica| write_others(replica, 20)),
        ("the cache", |replica| write_others(replica, 100)),
        ("the pinned outcomes", |replica| {
            write_others(replica, 100);
            replica.memory = RecentResults::default();
        }),
    ];
    let first = create(value("1"));
    let others = [
        create(value("2")),
        create(Value { content_type: Some("text/plain".into()), ..value("1") }),
        create(Value { expires_at: Some(NOW + SECOND), ..value("1") }),
        CasWrite { condition: CasCondition::Present, ..first.clone() },
        CasWrite { content: Content::Tombstone, ..first.clone() },
    ];
    for (place, move_result) in places {
        let mut replica = SingleReplica { pins_names: place.contains("pinned"), ..replica() };
        let applied = replica.change(first.clone());
        move_result(&mut replica);
        for other in &others {
            assert_eq!(replica.change(other.clone()), CasOutcome::Forgotten, "in {place}: {other:?}");
            replica.now += SECOND;
        }
        assert!(matches!(applied, CasOutcome::Applied { .. }));
        assert_eq!(replica.change(first.clone()), applied, "in {place}");
    }
}

#[test]
fn update_gets_only_its_own_result() {
    for others in [0, 100] {
        let mut replica = replica();
        let results = replica.run(vec![add(1, 5), add(1, -5), add(1, 5)]);
        assert_eq!(results[0].number, 5);
        assert_eq!(results[1..], [UpdateResult::KEY_REUSED, results[0]]);
        write_others(&mut replica, others);
        assert_eq!(replica.run(vec![add(1, -5), add(1, 5)]), results[1..]);
    }
}

#[test]
fn retry_has_the_same_ttl_or_the_same_expiry_time() {
    let until = |seconds| create(Value { expires_at: Some(NOW + seconds * SECOND), ..value("1") });
    let mut replica = replica();
    let applied = replica.change(until(600));
    replica.now += 45 * SECOND;
    let is_retry = [645, 600, 690, 50].map(|seconds| replica.change(until(seconds)) == applied);
    assert_eq!(is_retry, [true, true, false, false]);
}

#[test]
fn result_without_a_digest_is_replayed() {
    let mut replica = replica();
    let applied = replica.change(CasWrite { issued: None, ..create(value("1")) });
    assert_eq!(replica.change(create(value("1"))), applied);
}

#[test]
fn digests_are_stable() {
    let digests = [Fingerprint::of_write(&create(value("1"))).digest, Fingerprint::of_update(&add(1, 5)).digest];
    assert_eq!(digests, [[111, 81, 225], [245, 254, 244]].map(RequestDigest));
}
