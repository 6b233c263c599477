//! Late attempts of requests with an issue time.
//!
//! Each rule has a schedule that applies a request twice, or after its refusal, exactly if the rule is disabled.

use std::ops::Range;
use std::time::Duration;

use super::super::{CasCondition, CasOutcome, CasWrite, PriorAttempt};
use super::single_replica::{SingleReplica, increment};
use crate::id::EpochNumber;
use crate::record::Content;
use crate::register::acceptor::{Acceptor, OperationId};
use crate::register::fingerprint::RequestDigest;
use crate::register::history::{EvictedResults, HistoryEntry};
use crate::register::result_cache::RecentResults;
use crate::register::retries::{IssueTime, Issuer, RetryRule};
use crate::register::update::{AtomicUpdate, UpdateId, UpdateResult, UpdateStatus};

const NOW: u32 = 1000;

fn micros(seconds: u32) -> u64 {
    u64::from(seconds) * 1_000_000
}

fn replica() -> SingleReplica {
    SingleReplica { now: micros(NOW), ..SingleReplica::new() }
}

fn add(replica: &mut SingleReplica, slot: u128, sequence: u64, seconds: u32) -> UpdateResult {
    replica.run(vec![AtomicUpdate {
        issued: Some(IssueTime { seconds, issuer: Issuer::Client }),
        ..increment(slot, sequence)
    }])[0]
}

fn add_many(replica: &mut SingleReplica, slots: Range<u128>, seconds: u32) {
    slots.for_each(|slot| assert!(add(replica, slot, 0, seconds).ending.is_applied()));
}

fn delete(id: u128, condition: CasCondition, issuer: Issuer) -> CasWrite {
    let issued = Some(IssueTime { seconds: NOW, issuer });
    CasWrite {
        id: OperationId(id),
        earlier: PriorAttempt::Perhaps,
        condition,
        content: Content::Tombstone,
        issued,
        session: None,
    }
}

fn assert_rule_is_needed(rule: RetryRule, applies_late_attempt: impl Fn(&mut SingleReplica) -> bool) {
    assert!(!applies_late_attempt(&mut replica()));
    assert!(applies_late_attempt(&mut SingleReplica { disabled_rule: Some(rule), ..replica() }));
}

#[test]
fn refused_write_stays_refused_after_the_lists_evict_it() {
    assert_rule_is_needed(RetryRule::RecordedRefusals, |replica| {
        for id in 1..200 {
            assert!(matches!(replica.change(delete(id, CasCondition::Present, Issuer::Client)), CasOutcome::NotMet(_)));
        }
        add(replica, 999, 0, NOW);
        !matches!(replica.change(delete(1, CasCondition::Present, Issuer::Client)), CasOutcome::NotMet(_))
    });
}

#[test]
fn lost_cache_refuses_only_requests_up_to_the_mark() {
    assert_rule_is_needed(RetryRule::EvictionMark, |replica| {
        add_many(replica, 0..100, NOW);
        replica.memory = RecentResults::default();
        assert_eq!(add(replica, 999, 0, NOW + 1).number, 101);
        add(replica, 0, 0, NOW).new_from() != Some(NOW + 1)
    });
}

#[test]
fn cache_with_a_gap_does_not_lower_the_mark() {
    assert_rule_is_needed(RetryRule::ContiguousResults, |replica| {
        add_many(replica, 0..100, NOW - 1);
        let early = std::mem::take(&mut replica.memory);
        add_many(replica, 100..200, NOW);
        replica.memory = early;
        add(replica, 100, 0, NOW).ending.is_applied()
    });
}

#[test]
fn session_entry_keeps_its_highest_issue_time() {
    assert_rule_is_needed(RetryRule::SessionKeepsTime, |replica| {
        add(replica, 999, 1, NOW);
        add(replica, 999, 2, NOW - 5);
        add_many(replica, 0..100, NOW - 5);
        replica.memory = RecentResults::default();
        add(replica, 999, 1, NOW).ending.is_applied()
    });
}

#[test]
fn request_is_not_new_after_its_votes_were_collected() {
    assert_rule_is_needed(RetryRule::IssueHorizon, |replica| {
        let stamp = add(replica, 1, 0, NOW + 2).stamp;
        let may_collect = |before| replica.acceptor.may_be_forgotten_with(stamp, EpochNumber(2), micros(before));
        assert!(!may_collect(NOW + 1) && may_collect(NOW + 2));
        (replica.acceptor, replica.kept) = (Acceptor::NEW, None);
        (replica.floor.in_force, replica.now) = (micros(NOW + 122), micros(NOW + 140));
        add(replica, 1, 0, NOW + 2).ending.is_applied()
    });
}

#[test]
fn stale_etag_is_refused_however_many_writes_came_between() {
    let mut replica = replica();
    let stale = CasCondition::OneOf(vec![add(&mut replica, 999, 0, NOW).stamp]);
    add_many(&mut replica, 0..20, NOW - 1);
    assert!(matches!(replica.change(delete(1000, stale.clone(), Issuer::Arrival)), CasOutcome::NotMet(_)));
    add_many(&mut replica, 20..500, NOW);
    assert!(matches!(replica.change(delete(1001, stale, Issuer::Client)), CasOutcome::NotMet(_)));
}

#[test]
fn late_retry_without_issue_time_is_never_refused_if_it_was_applied() {
    let mut replica = replica();
    let first = delete(1000, CasCondition::OneOf(vec![add(&mut replica, 999, 0, NOW).stamp]), Issuer::Arrival);
    let applied = replica.change(first.clone());
    add_many(&mut replica, 0..100, NOW);
    assert!(matches!(applied, CasOutcome::Applied { replaced: true, .. }) && replica.change(first.clone()) == applied);
    (replica.memory, replica.now) = (RecentResults::default(), micros(NOW + 3600));
    let late = CasWrite { issued: Some(IssueTime { seconds: NOW + 3600, issuer: Issuer::Arrival }), ..first };
    assert_eq!(replica.change(late), CasOutcome::Forgotten);
}

#[test]
fn conditional_writes_of_a_session_share_one_entry() {
    let mut replica = replica();
    let numbered = |sequence: u64| CasWrite {
        session: Some(UpdateId { slot: 5, sequence }),
        ..delete(sequence.into(), CasCondition::Absent, Issuer::Client)
    };
    (1..200).for_each(|sequence| assert!(matches!(replica.change(numbered(sequence)), CasOutcome::Applied { .. })));
    assert_eq!(replica.change(numbered(1)), CasOutcome::Forgotten);
    assert_eq!(replica.acceptor.accepted.map(|accepted| accepted.proposal.decided.len()), Some(5 + 8));
}

#[test]
fn key_accepts_requests_after_all_clocks_were_ahead() {
    let mut replica = SingleReplica { now: micros(NOW + 7200), ..replica() };
    add_many(&mut replica, 0..100, NOW + 7200);
    (replica.memory, replica.floor.in_force, replica.now) = (RecentResults::default(), micros(NOW + 7000), micros(NOW));
    assert_eq!(add(&mut replica, 999, 0, NOW).ending, UpdateStatus::Replaced);
}

#[test]
fn write_without_issue_time_is_unknown_for_a_minute_after_the_cache_is_lost() {
    let mut replica = replica();
    add_many(&mut replica, 0..100, NOW);
    replica.memory = RecentResults::default();
    let is_unknown = [5, 62].map(|later| {
        let issued = Some(IssueTime { seconds: NOW + later, issuer: Issuer::Arrival });
        replica.change(CasWrite { issued, ..delete(1000, CasCondition::Present, Issuer::Arrival) })
            == CasOutcome::Forgotten
    });
    assert_eq!(is_unknown, [true, false]);
}

fn untimed_increment(slot: u128, arrival: u32) -> AtomicUpdate {
    AtomicUpdate { issued: Some(IssueTime { seconds: arrival, issuer: Issuer::Arrival }), ..increment(slot, 0) }
}

#[test]
fn update_without_issue_time_is_new_exactly_when_both_clocks_have_passed_the_lost_results() {
    for lost_at in NOW..NOW + 15 {
        for (arrival, proposal) in [(61, 61), (61, 62), (62, 61), (62, 62)] {
            let mut replica = SingleReplica { now: micros(lost_at), ..replica() };
            add_many(&mut replica, 0..80, lost_at);
            replica.memory = RecentResults::default();
            // Later results share a span with the lost ones, unless a new period has begun.
            replica.now = micros(lost_at + 7);
            add_many(&mut replica, 100..180, lost_at + 7);

            replica.now = micros(lost_at + proposal);
            let results = replica.run([999, 100].map(|slot| untimed_increment(slot, lost_at + arrival)).to_vec());
            let shares_span = lost_at / 15 == (lost_at + 7) / 15;
            let is_new = proposal == 62 && (arrival == 62 || !shares_span);
            assert_eq!(results[0].ending.is_applied(), is_new, "{lost_at} {arrival} {proposal}");
            assert_eq!(results[1].number, 81, "a retry gets its cached result");
        }
    }
}

#[test]
fn overflowing_cache_refuses_only_the_retries_of_its_dropped_results() {
    let mut replica = replica();
    for slot in 0..100 {
        replica.run(vec![untimed_increment(slot, NOW)]);
    }
    let filler = |serial: u64| HistoryEntry {
        name: UpdateId { slot: serial.into(), sequence: 0 },
        serial,
        seconds: NOW,
        verdict: UpdateResult::KEY_REUSED,
        digest: RequestDigest::UNKNOWN,
    };
    let entries = (1..=50_000).map(filler).collect();
    let mut other_key = EvictedResults { lineage: 0, covers: (0, 50_000), entries, mark: Some(0) };
    for lineage in 100..113 {
        other_key.lineage = lineage << 32;
        replica.memory.learn(&other_key, Duration::ZERO);
    }

    let results = replica.run([0, 500].map(|slot| untimed_increment(slot, NOW + 1)).to_vec());
    assert_eq!((results[0], results[1].number), (UpdateResult::RESULTS_MISSING, 101));
    assert!(add(&mut replica, 1, 0, NOW).new_from().is_some(), "a retry with an issue time is not applied either");

    let issued = Some(IssueTime { seconds: NOW + 1, issuer: Issuer::Arrival });
    let [retry, new] =
        [2, 501].map(|id| replica.change(CasWrite { issued, ..delete(id, CasCondition::Present, Issuer::Arrival) }));
    assert!(retry == CasOutcome::Forgotten && matches!(new, CasOutcome::Applied { .. }), "{retry:?} {new:?}");
}
