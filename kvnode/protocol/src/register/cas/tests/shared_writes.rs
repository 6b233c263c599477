//! Puts and deletes in a batch, and their retries as single conditional writes, which is how release 0.5.0 runs them.

use super::super::{CasCondition, CasOutcome, CasWrite, PriorAttempt};
use super::single_replica::{SingleReplica, increment};
use crate::record::{Content, Value};
use crate::register::acceptor::OperationId;
use crate::register::retries::{IssueTime, Issuer};
use crate::register::update::UpdateStatus::{Created, NotMet, Replaced};
use crate::register::update::{AtomicUpdate, UpdateResult};

fn value(text: &'static str) -> Content {
    Content::Value(Value { bytes: text.into(), content_type: None, expires_at: None })
}

fn conditional(id: u128, condition: CasCondition, content: Content) -> CasWrite {
    let issued = Some(IssueTime { seconds: 2, issuer: Issuer::Client });
    // `SingleReplica` gives small ids to its batches.
    CasWrite { id: OperationId(id << 64), earlier: PriorAttempt::Perhaps, condition, content, issued, session: None }
}

fn plain(id: u128, content: Content) -> AtomicUpdate {
    AtomicUpdate { condition: None, ..conditional(id, CasCondition::Present, content).into_update() }
}

fn stored(replica: &SingleReplica) -> Content {
    replica.record.clone().expect("a record").content
}

#[test]
fn batch_stores_its_last_write_and_a_retry_never_overwrites_it() {
    let mut replica = SingleReplica::new();
    let first = replica.run(vec![plain(1, value("5")), increment(2, 0), plain(3, Content::Tombstone)]);
    let summary: Vec<_> = first.iter().map(|it| (it.ending, it.step, it.number)).collect();
    assert_eq!(summary, [(Created, 1, 0), (Replaced, 2, 6), (Replaced, 0, 0)]);

    assert_eq!(replica.run(vec![plain(1, value("5"))]), [first[0]]);
    assert_eq!(stored(&replica), Content::Tombstone);
}

#[test]
fn plain_write_and_its_first_conditional_step_find_each_others_result() {
    let mut replica = SingleReplica::new();
    let first_step = |id| conditional(id, CasCondition::Present, value("retried"));
    assert!(matches!(replica.change(first_step(1)), CasOutcome::NotMet(_)));
    let created = replica.run(vec![plain(2, value("retried"))])[0];
    let replaced = replica.change(first_step(3));
    replica.run(vec![plain(4, value("last"))]);

    let retried = replica.run(vec![plain(1, value("retried")), plain(3, value("retried"))]);
    assert_eq!(retried[0].ending, NotMet);
    assert_eq!(replica.change(first_step(2)), CasOutcome::Applied { stamp: created.stamp, replaced: false });
    assert_eq!(replaced, CasOutcome::Applied { stamp: retried[1].stamp, replaced: true });
    assert_eq!(stored(&replica), value("last"));
}

#[test]
fn creates_in_one_batch_have_one_winner_and_final_refusals() {
    let mut replica = SingleReplica::new();
    let create = |id, text| conditional(id, CasCondition::Absent, value(text));
    let results = replica.run(vec![create(1, "a").into_update(), create(2, "b").into_update()]);
    let stamp = replica.record.as_ref().expect("a record").stamp;
    assert_eq!(results, [UpdateResult::of(Created, stamp), UpdateResult::of(NotMet, stamp)]);

    replica.run(vec![plain(3, Content::Tombstone)]);
    assert_eq!(replica.change(create(1, "a")), CasOutcome::Applied { stamp, replaced: false });
    assert!(matches!(replica.change(create(2, "b")), CasOutcome::NotMet(_)));
    assert_eq!(replica.run(vec![create(1, "other").into_update()]), [UpdateResult::KEY_REUSED]);
    assert_eq!(stored(&replica), Content::Tombstone);
}
