//! Puts a proposal to the vote, in one round trip with the write of its record where that is possible.
//!
//! The proposer votes first, and then asks the other replicas for [deciding votes](DecidingVote). If its own disk is
//! slow or refuses, it holds an ordinary vote, which the other replicas can win without it.

use std::time::Instant;

use protocol::quorum::Consistency;
use protocol::register::acceptor::{Ballot, Proposal};
use protocol::register::deciding_vote::{DecidingOutcome, DecidingVote};
use protocol::register::replicas::{QuorumEvent, ReplicaIndex, ReplicaRequestKind};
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

pub(super) async fn propose(target: OperationContext, ballot: Ballot, proposal: Proposal) -> AcceptOutcome {
    let mut own_may_have_voted = false;
    if let Some(own) = first_voter(&target)
        && let Some(record) = proposal.record.clone()
    {
        match vote_locally(&target, RequestPayload::Proposal(ballot, &proposal)).await {
            Some(ReplicaReply::Accepted) => {
                let route = &target.route;
                let mut sends = Sends::new();
                let consistency = decided_write_consistency(target.options.consistency);
                let machine =
                    DecidingVote::start(route.participants(), route.zones(), consistency, own, record, &mut sends);
                return run_flight(target, DecidingFlight { machine, ballot, proposal, respond: None }, sends).await;
            }
            Some(ReplicaReply::Outbid { promised }) => {
                return AcceptOutcome::Voted(VoteProgress::Outbid(promised), Voters::default());
            }
            Some(ReplicaReply::Refused(refusal)) => own_may_have_voted = refusal.may_have_acted(),
            _ => {
                // The local vote is late, not cancelled, so it may still become durable.
                target.coordinator.mark_slow(target.coordinator.id);
                own_may_have_voted = true;
            }
        }
    }

    let OperationContext { coordinator, route, key, options, .. } = target;
    let (mut progress, voters) =
        request::vote(&coordinator, route, key, RequestPayload::Proposal(ballot, &proposal), options).await;
    if let VoteProgress::Failed(failure) = &mut progress {
        failure.may_be_applied |= own_may_have_voted;
    }
    AcceptOutcome::Voted(progress, voters)
}

/// Returns the consistency at which a decided record is written. Always `requested` outside the simulator.
fn decided_write_consistency(requested: Consistency) -> Consistency {
    if Safeguard::DecidedRecordOnQuorum.is_on() { requested } else { Consistency::One }
}

/// Returns this node's replica if its vote plus any other replica's vote can decide the proposal.
fn first_voter(OperationContext { coordinator, route, .. }: &OperationContext) -> Option<ReplicaIndex> {
    if !DecidingVote::is_possible(route.participants()) && Safeguard::MajorityOfTwo.is_on() {
        return None;
    }
    if coordinator.is_own_disk_slow(hedging::MAX_HEDGE_DELAY) && Safeguard::LateOwnVote.is_on() {
        return None;
    }
    if coordinator.disk_full_failure(route, Consistency::Quorum).is_some() {
        return None;
    }
    route.preference().iter().copied().find(|replica| route.is_self(*replica))
}

/// Returns this replica's durable vote; `None` if the disk is too slow.
async fn vote_locally(
    OperationContext { coordinator, route, key, options, started_at, .. }: &OperationContext,
    payload: RequestPayload<'_>,
) -> Option<ReplicaReply> {
    let request = request::build_replica_request(ReplicaRequestKind::Accept, route, key, payload);
    let (done, reply) = oneshot::channel();
    fence::execute(&coordinator.replica, route.epoch_number(), request, WriteOrigin::Client, |it| drop(done.send(it)));
    if !Safeguard::OwnVoteFirst.is_on() {
        return Some(ReplicaReply::Accepted);
    }
    let late_at =
        if Safeguard::LateOwnVote.is_on() { *started_at + hedging::MAX_HEDGE_DELAY } else { options.deadline };
    clock::until(late_at, reply).await?.ok()
}

async fn run_flight(target: OperationContext, machine: DecidingFlight, sends: Sends) -> AcceptOutcome {
    let (respond, outcome) = oneshot::channel();
    let mut outbox = Outbox::new();
    let schedule = target.coordinator.schedule.clone();
    flight::start(
        target,
        DecidingFlight { respond: Some(respond), ..machine },
        sends,
        MessageSharing::Allowed,
        &mut outbox,
    );
    schedule.defer(outbox);
    // The channel closes without a result only when the process is going down.
    outcome.await.unwrap_or(AcceptOutcome::Voted(VoteProgress::Pending, Voters::default()))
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

    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        let give_up_at = request::outbid_deadline(&event, target);
        let route = &target.route;
        let outcome = match (self.machine.on_event(event, sends), self.machine.chosen_write()) {
            (Some(DecidingOutcome::NotChosen(progress)), _) => Some(AcceptOutcome::Voted(progress, Voters::default())),
            (Some(DecidingOutcome::WriteFailed(failure)), _) => {
                Some(AcceptOutcome::Decided(Err(request::to_operation_error(route, failure))))
            }
            (Some(DecidingOutcome::Written), put) => {
                // The proposer sets the real value.
                let replaced = false;
                put.map(|put| AcceptOutcome::Decided(Ok(write::build_receipt(route, put, replaced))))
            }
            (None, _) => None,
        };

        if let Some(outcome) = outcome
            && let Some(respond) = self.respond.take()
        {
            drop(respond.send(outcome));
        }

        match self.machine.chosen_write() {
            Some(put) if put.is_settled() => FlightAction::Finish,
            None if self.respond.is_none() => FlightAction::Finish,
            _ => give_up_at.map_or(FlightAction::Event, FlightAction::WakeAt),
        }
    }

    fn on_wake(&mut self, _now: Instant, target: &OperationContext) -> FlightAction {
        self.on_event(QuorumEvent::Hedge, target, &mut Sends::new())
    }

    fn request(
        &self,
        ask: ReplicaRequestKind,
        OperationContext { route, key, .. }: &OperationContext,
    ) -> ReplicaRequest {
        if ask != ReplicaRequestKind::Accept {
            return request::build_replica_request(
                ask,
                route,
                key,
                RequestPayload::Record(self.proposal.record.as_ref()),
            );
        }
        ReplicaRequest::Decide {
            partition: route.partition,
            key: key.clone(),
            ballot: self.ballot,
            proposal: self.proposal.clone(),
        }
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
