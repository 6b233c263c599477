//! The steps of one conditional write, for each reply that it can get.

mod batches;
mod lost_votes;
mod retries;
mod reused_keys;
mod shared_writes;
mod single_replica;

use super::super::acceptor::{AcceptedProposal, MAX_PINNED_OUTCOMES};
use super::*;

const BALLOT: Ballot = Ballot { epoch: EpochNumber(1), round: 5, proposer: 9 };
const ID: OperationId = OperationId(1);

fn version(time: u64, expires_at: Option<u64>) -> Version {
    Version { stamp: Stamp { time, writer: 1, rmw: 0 }, is_value: true, expires_at }
}

fn granted_reply(newest: Version, latest: Option<&Proposal>) -> MajorityReply {
    let accepted = |proposal: &Proposal| AcceptedProposal { ballot: Ballot::ZERO, proposal: proposal.clone() };
    MajorityReply { newest, accepted: latest.map(|proposal| Box::new(accepted(proposal))) }
}

/// Returns a conditional delete of `base` that is preparing its second attempt, and its failed first proposal.
fn cas_after_failed_attempt(base: Version) -> (Cas, Proposal) {
    let change = CasWrite {
        id: ID,
        issued: None,
        session: None,
        earlier: PriorAttempt::None,
        condition: CasCondition::OneOf(vec![base.stamp]),
        content: Content::Tombstone,
    };
    let (mut cas, step) = Cas::start(change, BALLOT, GcHorizon::NONE);
    assert_eq!(step, CasStep::Read);
    assert_eq!(cas.on_read(base, 0), CasStep::Prepare(BALLOT));
    let CasStep::Accept(_, proposal) = cas.on_prepared(granted_reply(base, None), 0) else { panic!("no proposal") };
    assert_eq!(cas.on_failure(), CasStep::Pause);
    assert!(matches!(cas.retry(), CasStep::Prepare(ballot) if ballot > BALLOT));
    (cas, proposal)
}

#[test]
fn failed_condition_needs_only_a_read() {
    let change = CasWrite {
        id: ID,
        issued: None,
        session: None,
        earlier: PriorAttempt::None,
        condition: CasCondition::Absent,
        content: Content::Tombstone,
    };
    let (mut cas, _) = Cas::start(change, BALLOT, GcHorizon::NONE);
    assert_eq!(cas.on_read(version(3, None), 0), CasStep::Done(CasOutcome::NotMet(version(3, None))));
}

#[test]
fn refusal_after_proposal_needs_a_vote() {
    // The value expires between the attempts. A replica that did not reply may have accepted the first.
    let base = version(3, Some(10));
    let (mut cas, _) = cas_after_failed_attempt(base);
    let later = u64::MAX;
    assert_eq!(cas.on_prepared(granted_reply(base, None), later), CasStep::Read);
    let CasStep::Accept(_, refusal) = cas.on_read(base, later) else { panic!("no vote") };
    assert_eq!(refusal.outcome_of(ID).map(|decided| decided.took_place), Some(false));
    let expired = Version { is_value: false, expires_at: None, ..base };
    assert_eq!(cas.on_accepted(), CasStep::Done(CasOutcome::NotMet(expired)));
}

#[test]
fn refused_proposal_is_not_applied_unless_proposed_before() {
    let base = version(3, None);
    let change = CasWrite {
        id: ID,
        issued: None,
        session: None,
        earlier: PriorAttempt::None,
        condition: CasCondition::Present,
        content: Content::Tombstone,
    };
    let (mut first, _) = Cas::start(change, BALLOT, GcHorizon::NONE);
    assert_eq!(first.on_read(base, 0), CasStep::Prepare(BALLOT));
    assert!(matches!(first.on_prepared(granted_reply(base, None), 0), CasStep::Accept(..)));
    assert!(first.may_be_applied());
    assert_eq!(first.on_refused(), CasStep::Done(CasOutcome::Failed));
    assert!(!first.may_be_applied());

    let (mut second, _) = cas_after_failed_attempt(base);
    assert!(matches!(second.on_prepared(granted_reply(base, None), 0), CasStep::Accept(..)));
    assert_eq!(second.on_refused(), CasStep::Pause);
    assert!(second.may_be_applied());
}

#[test]
fn write_refused_on_another_node_stays_refused() {
    // The client retried on another node, which found a value and refused. The value has since been deleted.
    let change = CasWrite {
        id: ID,
        issued: None,
        session: None,
        earlier: PriorAttempt::None,
        condition: CasCondition::Absent,
        content: Content::Tombstone,
    };
    let (mut cas, _) = Cas::start(change, BALLOT, GcHorizon::NONE);
    let (found, newest) = (version(3, None), Version { is_value: false, ..version(4, None) });
    assert_eq!(cas.on_read(newest, 0), CasStep::Prepare(BALLOT));
    let refusal = Proposal::NONE.refusing(ID, found.stamp, true, RETAINED_OUTCOMES);
    assert_eq!(cas.on_prepared(granted_reply(newest, Some(&refusal)), 0), CasStep::Read);
    assert!(matches!(cas.on_read(newest, 0), CasStep::Accept(..)));
    assert_eq!(cas.on_accepted(), CasStep::Done(CasOutcome::NotMet(found)));
}

#[test]
fn overwritten_attempt_reports_applied() {
    let base = version(3, None);
    let (mut cas, mine) = cas_after_failed_attempt(base);
    let record = Record { stamp: next_stamp(mine.stamp), content: Content::Tombstone };
    let newest = record.version();
    let later = Proposal { record: None, ..mine.followed_by(record, OperationId(2), true, RETAINED_OUTCOMES) };
    assert_eq!(cas.on_prepared(granted_reply(newest, Some(&later)), 0), CasStep::Read);
    assert!(matches!(cas.on_read(newest, 0), CasStep::Accept(..)));
    assert_eq!(cas.on_accepted(), CasStep::Done(CasOutcome::Applied { stamp: mine.stamp, replaced: true }));
}

#[test]
fn evicted_outcome_is_unknown() {
    let base = version(3, None);
    let (mut cas, mine) = cas_after_failed_attempt(base);
    let others = (2..2 + RETAINED_OUTCOMES as u128).fold(mine, |latest, id| {
        let record = Record { stamp: next_stamp(latest.stamp), content: Content::Tombstone };
        latest.followed_by(record, OperationId(id), true, RETAINED_OUTCOMES)
    });
    let newest = Version { stamp: others.stamp, ..Version::NONE };
    let others = Proposal { record: None, ..others };
    assert_eq!(cas.on_prepared(granted_reply(newest, Some(&others)), 0), CasStep::Done(CasOutcome::Forgotten));
}

/// Starts a conditional delete whose first step is a prepare.
fn start_delete(earlier: PriorAttempt, condition: CasCondition, floor: GcHorizon) -> Cas {
    Cas::start(
        CasWrite { id: ID, issued: None, session: None, earlier, condition, content: Content::Tombstone },
        BALLOT,
        floor,
    )
    .0
}

/// Returns a tombstone that extends `base`, and its proposal after the replica has dropped the record from it.
fn settled_delete(base: Stamp, id: OperationId) -> (Record, Proposal) {
    let record = Record { stamp: next_stamp(base), content: Content::Tombstone };
    (record.clone(), Proposal { record: None, ..Proposal::NONE.followed_by(record, id, true, RETAINED_OUTCOMES) })
}

#[test]
fn record_older_than_votes_is_not_extended() {
    let base = version(3, None);
    let (_, copied) = settled_delete(base.stamp, OperationId(2));
    let mut cas = start_delete(PriorAttempt::Perhaps, CasCondition::OneOf(vec![base.stamp]), GcHorizon::NONE);
    assert_eq!(cas.on_prepared(granted_reply(base, Some(&copied)), 0), CasStep::Read);
    assert_eq!(cas.on_read(base, 0), CasStep::Pause);
}

#[test]
fn minority_tombstone_below_gc_horizon_is_rewritten() {
    let floor = GcHorizon { announced: 7, in_force: 7 };
    let (tombstone, mine) = settled_delete(floor.base_of(Stamp::ZERO), ID);
    let mut cas = start_delete(PriorAttempt::Perhaps, CasCondition::Present, floor);
    assert_eq!(cas.on_prepared(granted_reply(tombstone.version(), Some(&mine)), 0), CasStep::Read);
    assert_eq!(cas.on_read(Version::NONE, 0), CasStep::Write(tombstone));
    assert!(matches!(cas.on_written(), CasStep::Prepare(_)));
}

#[test]
fn unanswered_forward_is_retried_only_with_etag() {
    let base = version(3, None);
    let step = |condition| {
        start_delete(PriorAttempt::Unanswered, condition, GcHorizon::NONE).on_prepared(granted_reply(base, None), 0)
    };
    assert!(matches!(step(CasCondition::OneOf(vec![base.stamp])), CasStep::Accept(..)));
    assert_eq!(step(CasCondition::Present), CasStep::Done(CasOutcome::Forgotten));
    assert_eq!(step(CasCondition::Absent), CasStep::Done(CasOutcome::Forgotten));
}

#[test]
fn next_stamp_is_immediate_successor() {
    let stamp = |time, writer, rmw| Stamp { time, writer, rmw };
    for (base, next) in [
        (Stamp::ZERO, stamp(0, 0, 1)),
        (stamp(4, 7, 2), stamp(4, 7, 3)),
        (stamp(4, 7, u32::MAX), stamp(4, 8, 0)),
        (stamp(4, u64::MAX, u32::MAX), stamp(5, 0, 0)),
    ] {
        assert_eq!(next_stamp(base), next);
    }
}

#[test]
fn pending_write_is_settled_before_a_condition_fails_for_expiry() {
    let (base, later) = (version(3, Some(10)), u64::MAX);
    let (_, pending) = cas_after_failed_attempt(base);
    let start = || {
        let (id, content) = (OperationId(2), Content::Tombstone);
        let change = CasWrite {
            id,
            issued: None,
            session: None,
            earlier: PriorAttempt::None,
            condition: CasCondition::Present,
            content,
        };
        let (mut cas, _) = Cas::start(change, BALLOT, GcHorizon::NONE);
        assert_eq!(cas.on_read(base, later), CasStep::Prepare(BALLOT));
        cas
    };
    assert_eq!(start().on_prepared(granted_reply(base, Some(&pending)), later), CasStep::Accept(BALLOT, pending));
    let mut unseen = start();
    assert_eq!(unseen.on_prepared(granted_reply(base, None), later), CasStep::Read);
    assert!(matches!(unseen.on_read(base, later), CasStep::Accept(..)), "the vote outbids a minority's proposal");
}

#[test]
fn created_keys_get_stamps_of_their_cluster() {
    let stamp = |cluster, condition, base| {
        let mut cas = start_delete(PriorAttempt::Perhaps, condition, GcHorizon::NONE);
        cas.set_cluster(ClusterId::from_bits(cluster));
        let CasStep::Accept(_, proposal) = cas.on_prepared(granted_reply(base, None), 0) else { panic!("no proposal") };
        proposal.stamp
    };
    let created = |cluster| stamp(cluster, CasCondition::Absent, Version::NONE);
    assert_ne!(created(7), created(8));
    assert!(created(u128::from(u64::MAX)) < Stamp { time: 1, ..Stamp::ZERO }, "below every plain write");
    // The ETag that release 0.2.0 gave to every created key still matches its value, and no new one.
    let old = Version { stamp: next_stamp(Stamp::ZERO), is_value: true, expires_at: None };
    assert_ne!(created(0), old.stamp);
    assert_eq!(stamp(7, CasCondition::OneOf(vec![old.stamp]), old), next_stamp(old.stamp));
}

#[test]
fn retry_of_applied_write_is_never_refused() {
    let base = version(3, None);
    let (_, mine) = cas_after_failed_attempt(base);
    let retry = |id, latest: Proposal| {
        let condition = CasCondition::OneOf(vec![base.stamp]);
        let change = CasWrite {
            id,
            issued: None,
            session: None,
            earlier: PriorAttempt::Perhaps,
            condition,
            content: Content::Tombstone,
        };
        let (mut cas, _) = Cas::start(change, BALLOT, GcHorizon::NONE);
        let newest = Version { stamp: latest.stamp, ..Version::NONE };
        match cas.on_prepared(granted_reply(newest, Some(&Proposal { record: None, ..latest })), 0) {
            CasStep::Read => assert!(matches!(cas.on_read(newest, 0), CasStep::Accept(..))),
            other => return other,
        }
        cas.on_accepted()
    };
    let others = || (2..100).map(OperationId);
    let losers = others().fold(mine.clone(), |latest, id| latest.refusing(id, mine.stamp, false, RETAINED_OUTCOMES));
    assert_eq!(losers.decided.len(), RETAINED_OUTCOMES + 1);
    assert_eq!(retry(ID, losers.clone()), CasStep::Done(CasOutcome::Applied { stamp: mine.stamp, replaced: true }));
    assert!(matches!(retry(OperationId(500), losers), CasStep::Done(CasOutcome::NotMet(_))));
    let winners = others().fold(mine, |latest, id| {
        let record = Record { stamp: next_stamp(latest.stamp), content: Content::Tombstone };
        latest.followed_by(record, id, true, RETAINED_OUTCOMES)
    });
    assert_eq!(retry(ID, winners), CasStep::Done(CasOutcome::Forgotten));
}

#[test]
fn stamps_of_different_epochs_differ() {
    let stamp = |writer, rmw| Stamp { time: 4, writer, rmw };
    for (base, epoch, next) in [
        (stamp(7, 0), 1, stamp(7, 1)),
        (stamp(7, 5), 1, stamp(7, 6)),
        (stamp(7, 5), 1001, stamp(7, 0x3e80_0001)),
        (stamp(7, 0x3e80_0001), 1001, stamp(7, 0x3e80_0002)),
        // The counter is used up, or the tag has wrapped.
        (stamp(7, 0x000f_ffff), 1, stamp(8, 1)),
        (stamp(7, 0xfff0_0001), 4098, stamp(8, 0x0010_0001)),
        (stamp(7, u32::MAX), 4096, stamp(8, 0xfff0_0001)),
    ] {
        assert_eq!(next_stamp_in_epoch(base, EpochNumber(epoch)), next, "{base} in epoch {epoch}");
    }
}

#[test]
fn write_continues_when_no_replica_has_the_record_of_the_votes() {
    let base = version(3, None);
    let (lost, votes) = settled_delete(base.stamp, ID);
    let mut cas = start_delete(PriorAttempt::Perhaps, CasCondition::OneOf(vec![base.stamp]), GcHorizon::NONE);
    cas.tag_stamps();
    cas.enter(EpochNumber(1001), GcHorizon::NONE);
    assert_eq!(cas.on_prepared(granted_reply(base, Some(&votes)), 0), CasStep::Read);
    assert_eq!(cas.on_read(base, 0), CasStep::Pause);
    let CasStep::Accept(_, again) = cas.on_read_of_all(base, 0) else { panic!("no proposal") };
    assert!(again.record.is_some() && again.stamp > lost.stamp, "the retry of a lost write is applied: {again:?}");

    let mut cas = start_delete(PriorAttempt::Perhaps, CasCondition::OneOf(vec![base.stamp]), GcHorizon::NONE);
    assert_eq!(cas.on_prepared(granted_reply(base, Some(&votes)), 0), CasStep::Read);
    assert!(matches!(cas.on_read_of_all(lost.version(), 0), CasStep::Accept(_, Proposal { record: None, .. })));
    assert_eq!(cas.on_accepted(), CasStep::Done(CasOutcome::Applied { stamp: lost.stamp, replaced: true }));
}

/// Runs a write with idempotency key `id` to completion on a key that has a value, and updates `votes`.
fn run_with_idempotency_key(votes: &mut Proposal, id: u128, condition: CasCondition) -> CasOutcome {
    let change = CasWrite {
        id: OperationId(id),
        issued: None,
        session: None,
        earlier: PriorAttempt::Perhaps,
        condition,
        content: Content::Tombstone,
    };
    let newest = Version { stamp: votes.stamp, is_value: true, expires_at: None };
    let (mut cas, mut step) = Cas::start(change, BALLOT, GcHorizon::NONE);
    cas.pin_name();
    loop {
        step = match step {
            CasStep::Prepare(_) => cas.on_prepared(granted_reply(newest, Some(&*votes)), 0),
            CasStep::Read => cas.on_read(newest, 0),
            CasStep::Accept(_, proposal) => {
                *votes = Proposal { record: None, ..proposal };
                cas.on_accepted()
            }
            CasStep::Write(_) => cas.on_written(),
            CasStep::Pause => panic!("nobody competes"),
            CasStep::Done(outcome) => return outcome,
        };
    }
}

#[test]
fn etag_writes_do_not_evict_pinned_outcome() {
    let mut votes = Proposal { stamp: version(3, None).stamp, ..Proposal::NONE };
    let first = run_with_idempotency_key(&mut votes, 1, CasCondition::Present);
    let second = CasCondition::OneOf(vec![votes.stamp]);
    for id in 2..500 {
        let condition = CasCondition::OneOf(vec![votes.stamp]);
        assert!(matches!(run_with_idempotency_key(&mut votes, id, condition), CasOutcome::Applied { .. }));
        assert!(matches!(run_with_idempotency_key(&mut votes, 1000 + id, CasCondition::Absent), CasOutcome::NotMet(_)));
    }
    assert_eq!(votes.decided.len(), 2 * RETAINED_OUTCOMES + 1);
    assert_eq!(run_with_idempotency_key(&mut votes, 1, CasCondition::Present), first);
    assert_eq!(
        run_with_idempotency_key(&mut votes, 2, second),
        CasOutcome::Forgotten,
        "a pinned write proves nothing of later ones"
    );
}

#[test]
fn pinned_writes_are_bounded() {
    let mut votes = Proposal { stamp: version(3, None).stamp, ..Proposal::NONE };
    let outcomes: Vec<CasOutcome> =
        (0..200).map(|id| run_with_idempotency_key(&mut votes, id, CasCondition::Present)).collect();
    assert_eq!(votes.decided.len(), 2 * RETAINED_OUTCOMES + MAX_PINNED_OUTCOMES);
    let oldest = outcomes.len() - RETAINED_OUTCOMES - MAX_PINNED_OUTCOMES;
    assert_eq!(votes.outcome_of(OperationId(oldest as u128 - 1)), None);
    assert_eq!(run_with_idempotency_key(&mut votes, oldest as u128, CasCondition::Present), outcomes[oldest]);
}
