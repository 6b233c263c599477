//! Reads that find an expired value settle the key's pending conditional write before they report it as gone.
//!
//! A proposal made while the value was live may lie half finished on some replicas, and the next proposer would finish
//! it: the key would come back after clients saw 404. One Paxos round that proposes nothing new prevents that. It
//! either finds the proposal and completes it, or outbids it for good. Reads of values that have not expired are not
//! affected. GC runs the same round on keys that no client reads.

use std::sync::Arc;
use std::time::Duration;

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Record, Version};
use protocol::register::acceptor::{Ballot, Proposal};
use protocol::register::vote::{MajorityReply, VoteProgress};
use protocol::stamp::{CLOCK_BOUND, Stamp};

use super::contention::Backoff;
use super::failure::{self, Applied};
use super::request::{self, RequestPayload};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::write::{self, WriteInput};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How long GC waits for the round on one key. A replica may be down.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The caller for which the votes of a key are settled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SettleFor {
    /// A read, which needs no round once the key has no expired value.
    Read,
    /// GC, which needs this replica's own vote replaced, and so a ballot above its promise.
    Gc { promised: Ballot },
}

/// Completes or cancels any unfinished conditional write of a key that this node holds.
pub(in crate::node) async fn settle_for_gc(coordinator: Arc<Coordinator>, key: Key) -> Result<(), FailedOperation> {
    let route = coordinator.route(&key)?;
    let options =
        OperationOptions { consistency: Consistency::Quorum, deadline: clock::monotonic_now() + SETTLE_TIMEOUT };
    // The round must outbid this replica's own promise. If that is unreadable, the clock alone sets the ballot.
    let promised = coordinator.storage.votes_of(route.partition, &key).map_or(Ballot::ZERO, |votes| votes.promised);
    let found = request::read(&coordinator, route.clone(), key.clone(), options).await?;
    settle(&coordinator, &route, &key, options, found, SettleFor::Gc { promised }).await.map(drop)
}

/// Reads a key as its replica. An expired value is returned only once no conditional write can extend it.
pub(super) async fn read(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    options: OperationOptions,
) -> Result<Option<Record>, FailedOperation> {
    let (record, version) = request::read(coordinator, route.clone(), key.clone(), options).await?;
    // A read from one replica must work without a quorum, so it runs no Paxos round.
    if options.consistency == Consistency::One || !is_unsettled(coordinator, &key, version) {
        return Ok(record);
    }
    // Boxed, so that the future of an ordinary read stays small.
    Box::pin(settle(coordinator, &route, &key, options, (record, version), SettleFor::Read)).await
}

pub(super) fn is_unsettled(coordinator: &Coordinator, key: &Key, version: Version) -> bool {
    let has_expired = version.is_value && !clocks::is_live(&coordinator.members, version);
    has_expired && !coordinator.settled.contains(key, version.stamp) && Safeguard::SettledExpiry.is_on()
}

/// Runs Paxos rounds until no pending proposal is newer than the key's record, and returns that record. `record` and
/// `version` come from the caller's read. A client's read stops early once the key has no expired value to settle.
async fn settle(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: &Key,
    options: OperationOptions,
    (mut record, mut version): (Option<Record>, Version),
    purpose: SettleFor,
) -> Result<Option<Record>, FailedOperation> {
    let key_guard = clock::until(options.deadline, coordinator.key_queues.acquire(key)).await.flatten();
    let _key_guard = key_guard.ok_or_else(|| failure::timed_out(route, Applied::No))?;

    // These rounds outbid the ballot that this node kept from the key's last write, which makes that one useless.
    drop(coordinator.key_queues.take_kept_ballot(key));
    let mut ballot = Ballot { epoch: route.epoch_number(), round: clock::wall_micros(), proposer: rand::random() };
    if let SettleFor::Gc { promised } = purpose {
        // GC needs this replica's own vote replaced, so it must outbid this replica's promise.
        ballot.round = ballot.max(promised).round;
    }

    // This is the stamp of the last accepted write whose record was searched for on all replicas.
    let mut searched_stamp = Stamp::ZERO;
    let mut reads_of_all = 0;
    let mut backoff = Backoff::new(clock::monotonic_now());
    loop {
        if purpose == SettleFor::Read && !is_unsettled(coordinator, key, version) {
            return Ok(record);
        }

        // If the value had expired on all clocks before this round, no later write can extend it, so later reads need
        // no round.
        let has_expired_everywhere = is_expiry_final(coordinator, version);
        match repropose_latest(coordinator, route, key, version, searched_stamp, &mut ballot, options).await {
            Ok(Some(chosen)) if chosen.stamp <= version.stamp => {
                if has_expired_everywhere {
                    coordinator.settled.insert(key, version.stamp);
                }
                return Ok(record);
            }
            // A newer write was pending, and is completed here.
            Ok(Some(Proposal { record: Some(chosen), .. })) => {
                let options = OperationOptions { consistency: Consistency::Quorum, ..options };
                let written = write::coordinate_write(
                    coordinator,
                    route.clone(),
                    key.clone(),
                    WriteInput::Chosen(chosen),
                    options,
                );
                written.await.map_err(mark_not_applied)?;
            }
            // The record is already written, perhaps only on a replica that a quorum read does not ask.
            Ok(Some(written)) => {
                if let Some(found) =
                    request::read_all_replicas(coordinator, route, key, options.deadline, &mut reads_of_all).await
                {
                    (record, version) = found;
                    searched_stamp = written.stamp;
                    continue;
                }
            }
            // Another proposer outbid this round.
            Ok(None) => clock::sleep_until(backoff.next_attempt_at(clock::monotonic_now(), rand::random())).await,
            Err(failed) => return Err(mark_not_applied(failed)),
        }

        if clock::monotonic_now() >= options.deadline {
            return Err(failure::timed_out(route, Applied::No));
        }
        (record, version) = request::read(coordinator, route.clone(), key.clone(), options).await?;
    }
}

/// Whether no proposer can find the value live any more. Its clock and this node's may each be off by `CLOCK_BOUND`.
fn is_expiry_final(coordinator: &Coordinator, version: Version) -> bool {
    let slowest_clock = clocks::time_lower_bound_micros(&coordinator.members).saturating_sub(2 * CLOCK_BOUND);
    version.ended_by(slowest_clock)
}

/// Marks a failure as not applied, because a read may be retried whatever its votes did.
fn mark_not_applied(failed: FailedOperation) -> FailedOperation {
    failure::with_outcome(failed, Applied::No)
}

/// Proposes the latest proposal known to a majority again, and returns it; `None` if outbid.
///
/// A proposal that is newer than `quorum_version` but lacks its record is returned without a vote. The caller then
/// searches all replicas for the record, and calls again with the proposal's stamp as `searched_stamp`.
async fn repropose_latest(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: &Key,
    quorum_version: Version,
    searched_stamp: Stamp,
    ballot: &mut Ballot,
    options: OperationOptions,
) -> Result<Option<Proposal>, FailedOperation> {
    ballot.round = ballot.round.saturating_add(1).max(clock::wall_micros());
    let own_ballot = *ballot;

    let (promises, _) =
        request::vote(coordinator, route.clone(), key.clone(), RequestPayload::Ballot(own_ballot), options).await;
    let Some(promises) = majority_or_raise_ballot(promises, ballot, route)? else { return Ok(None) };

    let mut latest = promises.accepted.map_or(Proposal::NONE, |accepted| accepted.proposal);
    // A replica removes the record from its vote once it has stored it, and it may be the only one that has.
    let is_record_missing = latest.record.is_none() && latest.stamp > quorum_version.stamp;
    if is_record_missing {
        if latest.stamp != searched_stamp {
            // A new vote would overwrite the votes that still hold the record.
            return Ok(Some(latest));
        }
        // The search found the record on no replica, so the write is lost.
        latest = latest.without_writes_after(quorum_version.stamp);
    }

    // A record that a quorum already has is left out, because a nearly full disk refuses votes that carry a value.
    latest.record.take_if(|record| record.stamp <= quorum_version.stamp);
    let (votes, _) =
        request::vote(coordinator, route.clone(), key.clone(), RequestPayload::Proposal(own_ballot, &latest), options)
            .await;
    let is_chosen = majority_or_raise_ballot(votes, ballot, route)?.is_some();
    Ok(is_chosen.then_some(latest))
}

/// Returns the majority's reply to a vote. If the vote was outbid, raises `ballot` to that round and returns `None`.
fn majority_or_raise_ballot(
    progress: VoteProgress,
    ballot: &mut Ballot,
    route: &KeyRoute,
) -> Result<Option<MajorityReply>, FailedOperation> {
    match progress {
        VoteProgress::Granted(granted) => Ok(Some(granted)),
        VoteProgress::Outbid(promised) => {
            ballot.round = ballot.round.max(promised.round);
            Ok(None)
        }
        VoteProgress::Failed(failure) => Err(request::to_operation_error(route, failure)),
        VoteProgress::Pending => Err(failure::timed_out(route, Applied::No)),
    }
}

#[cfg(test)]
mod tests {
    use protocol::record::{Content, Value};
    use protocol::register::acceptor::{OperationId, RETAINED_OUTCOMES};
    use protocol::ring::samples::{epoch, node};

    use super::*;
    use crate::node::coordinator::dispatch;
    use crate::node::tests::start_alone;

    #[tokio::test]
    async fn expired_value_never_comes_back() {
        let groups = start_alone().await;
        groups.replica.install(epoch(1, vec![node(1, "a")]));
        let coordinator = &groups.coordinator;
        let deadline = clock::monotonic_now() + Duration::from_secs(60);
        let options = OperationOptions { consistency: Consistency::Quorum, deadline };
        let record = |rmw, expires_at| Record {
            stamp: Stamp { time: 5, writer: 1, rmw },
            content: Content::Value(Value { bytes: "v".into(), content_type: None, expires_at }),
        };
        let pending = Proposal::NONE.followed_by(record(1, None), OperationId(1), true, RETAINED_OUTCOMES);
        for (key, arrives_first) in [("early", true), ("late", false)] {
            let key = Key::parse(key).expect("a key");
            let route = || coordinator.route(&key).expect("a ring");
            let expired = WriteInput::Chosen(record(0, Some(1)));
            write::coordinate_write(coordinator, route(), key.clone(), expired, options).await.expect("written");
            let ballot = Ballot { epoch: route().epoch_number(), round: 1, proposer: 1 };
            let propose = || {
                request::vote(coordinator, route(), key.clone(), RequestPayload::Proposal(ballot, &pending), options)
            };
            if arrives_first {
                assert!(matches!(propose().await.0, VoteProgress::Granted(_)));
            }
            let got = dispatch::get(coordinator, key.clone(), options).await.expect("a read");
            assert_eq!(got.value.map(|(stamp, _)| stamp), arrives_first.then_some(pending.stamp));
            if !arrives_first {
                assert!(matches!(propose().await.0, VoteProgress::Outbid(_)));
                assert!(coordinator.settled.contains(&key, record(0, None).stamp), "later reads need no vote");
            }
        }
    }
}
