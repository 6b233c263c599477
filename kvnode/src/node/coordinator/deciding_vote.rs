//! Puts a proposal to the vote, in one round trip with the write of its record where that is possible.
//!
//! The proposer votes first, and then asks the other replicas for [deciding votes](DecidingVote). If its own disk is
//! slow or refuses, it holds an ordinary vote, which the other replicas can win without it.

use std::time::Instant;

use protocol::quorum::Consistency;
use protocol::register::acceptor::{Ballot, Proposal};
use protocol::register::deciding_vote::{DecidingOutcome, DecidingVote};
use protocol::register::replicas::{QuorumEvent, ReplicaIndex, ReplicaRequestKind, SendRequest};
use protocol::register::vote::VoteProgress;
use protocol::register::{ReplicaReply, ReplicaRequest};
use tokio::sync::oneshot;

use super::flight::{self, FlightAction, OperationContext, OperationMachine, Sends};
use super::outbox::{MessageSharing, Outbox};
use super::request::{self, RequestPayload, Voters};
use super::{hedging, write};
use crate::node::operation::{FailedOperation, WriteReceipt};
use crate::node::replica::fence;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

/// The result of putting a proposal to the vote.
pub(super) enum AcceptOutcome {
    /// The result of the vote alone. If it is granted, the record must still be written.
    Voted(VoteProgress, Voters),
    /// The proposal is chosen, and this is the result of writing its record.
    Decided(Result<WriteReceipt, FailedOperation>),
}

/// Asks the replicas to accept a proposal. If two votes are a majority, this node votes first, so that each other
/// replica can vote and write the record in one step.
pub(super) async fn propose(target: OperationContext, ballot: Ballot, proposal: Proposal) -> AcceptOutcome {
    let mut may_have_voted_locally = false;
    if let Some(own_replica) = first_voter(&target)
        && let Some(record) = proposal.record.clone()
    {
        match vote_locally(&target, RequestPayload::Proposal(ballot, &proposal)).await {
            Some(ReplicaReply::Accepted) => {
                let mut sends = Sends::new();
                let participants = target.route.participants();
                let zones = target.route.zones();
                let consistency = decided_write_consistency(target.options.consistency);
                let machine = DecidingVote::start(participants, zones, consistency, own_replica, record, &mut sends);
                return run_flight(target, DecidingFlight { machine, ballot, proposal, respond: None }, sends).await;
            }
            Some(ReplicaReply::Outbid { promised }) => {
                return AcceptOutcome::Voted(VoteProgress::Outbid(promised), Voters::default());
            }
            Some(ReplicaReply::Refused(refusal)) => may_have_voted_locally = refusal.may_have_acted(),
            _ => {
                // The local disk did not respond in time. Its vote is not cancelled, and may still become durable.
                target.coordinator.mark_slow(target.coordinator.id);
                may_have_voted_locally = true;
            }
        }
    }

    // The single round trip is not possible, so all replicas are asked for an ordinary vote.
    let OperationContext { coordinator, route, key, options, .. } = target;
    let (mut progress, voters) =
        request::vote(&coordinator, route, key, RequestPayload::Proposal(ballot, &proposal), options).await;
    if let VoteProgress::Failed(failure) = &mut progress {
        failure.may_be_applied |= may_have_voted_locally;
    }
    AcceptOutcome::Voted(progress, voters)
}

/// Returns the consistency at which a decided record is written. Always `requested` outside the simulator.
fn decided_write_consistency(requested: Consistency) -> Consistency {
    if Safeguard::DecidedRecordOnQuorum.is_on() { requested } else { Consistency::One }
}

/// Returns this node's replica if its vote plus any other replica's vote can decide the proposal, or `None` if an
/// ordinary vote is needed. The safeguards are off only in tests that prove them necessary.
fn first_voter(OperationContext { coordinator, route, .. }: &OperationContext) -> Option<ReplicaIndex> {
    let two_votes_are_majority = DecidingVote::is_possible(route.participants());
    // A replica writes the record on its own vote and this node's, which is safe only if those two choose it.
    if !two_votes_are_majority && Safeguard::MajorityOfTwo.is_on() {
        return None;
    }
    // Voting first on a slow disk would hold up a vote that the other replicas can win alone.
    if coordinator.is_own_disk_slow(hedging::MAX_HEDGE_DELAY) && Safeguard::LateOwnVote.is_on() {
        return None;
    }
    // A deciding vote also writes the record, for which too few replicas have space.
    if coordinator.disk_full_failure(route, Consistency::Quorum).is_some() {
        return None;
    }
    route.own_replica()
}

/// Returns this replica's durable vote; `None` if the disk is too slow.
async fn vote_locally(
    OperationContext { coordinator, route, key, options, started_at, .. }: &OperationContext,
    payload: RequestPayload<'_>,
) -> Option<ReplicaReply> {
    let request = request::build_replica_request(ReplicaRequestKind::Accept, route, key, payload);
    let (reply_tx, reply_rx) = oneshot::channel();
    let on_reply = |reply| drop(reply_tx.send(reply));
    fence::execute(&coordinator.replica, route.epoch_number(), request, WriteOrigin::Client, None, on_reply);

    // The other replicas count on this vote being durable. Only the test that proves this skips the wait.
    if !Safeguard::OwnVoteFirst.is_on() {
        return Some(ReplicaReply::Accepted);
    }

    // The wait is short, so that the other replicas still have time to vote without this one. Only a test waits until
    // the deadline.
    let give_up_at =
        if Safeguard::LateOwnVote.is_on() { *started_at + hedging::MAX_HEDGE_DELAY } else { options.deadline };
    clock::until(give_up_at, reply_rx).await?.ok()
}

/// Sends the requests for deciding votes, and waits for the outcome.
async fn run_flight(target: OperationContext, mut vote: DecidingFlight, sends: Sends) -> AcceptOutcome {
    let (outcome_tx, outcome_rx) = oneshot::channel();
    vote.respond = Some(outcome_tx);

    let mut outbox = Outbox::new();
    let schedule = target.coordinator.schedule.clone();
    flight::start(target, vote, sends, MessageSharing::Allowed, &mut outbox);
    // Deferring lets the requests share messages with those of other tasks that are ready now.
    schedule.defer(outbox);

    // The channel closes without a result only when the process is going down.
    outcome_rx.await.unwrap_or(AcceptOutcome::Voted(VoteProgress::Pending, Voters::default()))
}

struct DecidingFlight {
    machine: DecidingVote,
    ballot: Ballot,
    proposal: Proposal,
    /// The channel that sends the outcome to the proposer; `None` once it is sent.
    respond: Option<oneshot::Sender<AcceptOutcome>>,
}

impl OperationMachine for DecidingFlight {
    const ORIGIN: WriteOrigin = WriteOrigin::Client;

    /// Advances the vote, and sends its outcome to the proposer as soon as that is known.
    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        // If this event outbids the proposal, the other replicas get only until `give_up_at` to reply.
        let give_up_at = request::outbid_deadline(&event, target);
        let route = &target.route;
        let outcome = match self.machine.on_event(event, sends) {
            Some(DecidingOutcome::NotChosen(progress)) => Some(AcceptOutcome::Voted(progress, Voters::default())),
            Some(DecidingOutcome::WriteFailed(failure)) => {
                Some(AcceptOutcome::Decided(Err(request::to_operation_error(route, failure))))
            }
            Some(DecidingOutcome::Written) => {
                // Only the proposer knows whether the key had a value, so it overwrites this field of the receipt.
                let replaced = false;
                let receipt = self.machine.chosen_write().map(|put| write::build_receipt(route, put, replaced));
                receipt.map(|receipt| AcceptOutcome::Decided(Ok(receipt)))
            }
            None => None,
        };

        if let Some(outcome) = outcome
            && let Some(respond) = self.respond.take()
        {
            drop(respond.send(outcome));
        }

        // The write of a chosen proposal outlives the response, until no replica's reply is awaited any more.
        let has_responded = self.respond.is_none();
        let is_finished = match self.machine.chosen_write() {
            Some(put) => put.is_settled(),
            None => has_responded,
        };
        if is_finished {
            return FlightAction::Finish;
        }
        give_up_at.map_or(FlightAction::Wait, FlightAction::WakeAt)
    }

    fn on_wake(&mut self, _now: Instant, target: &OperationContext) -> FlightAction {
        self.on_event(QuorumEvent::Hedge, target, &mut Sends::new())
    }

    /// Builds a request to a replica. A vote is sent as `Decide`, which also has the replica write the record.
    fn request(&self, send: SendRequest, OperationContext { route, key, .. }: &OperationContext) -> ReplicaRequest {
        if send.ask == ReplicaRequestKind::Accept {
            return ReplicaRequest::Decide {
                partition: route.partition,
                key: key.clone(),
                ballot: self.ballot,
                proposal: self.proposal.clone(),
            };
        }
        request::build_replica_request(send.ask, route, key, RequestPayload::Record(self.proposal.record.as_ref()))
    }

    fn may_hedge(&self) -> bool {
        false
    }

    fn finish(self, target: &OperationContext, _outbox: &mut Outbox) {
        if let Some(put) = self.machine.chosen_write() {
            write::store_hints(target, put);
        }
    }
}
