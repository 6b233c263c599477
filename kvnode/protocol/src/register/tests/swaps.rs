//! Conditional writes in the random schedules: client behaviour and replica voting.
//!
//! A client without a response may retry on another coordinator, even while the first is alive. The history records
//! this as one operation, from the first request to the last response.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::history::{FailedCondition, ModelCondition, RegisterAction};
use super::replica::ModelReplica;
use super::world::{ClientOutcome, ModelMachine, ModelOperation, RegisterWorld, Weakness, content};
use crate::quorum::Consistency;
use crate::record::{Record, version_of};
use crate::register::ReplicaReply;
use crate::register::acceptor::{AcceptedProposal, Acceptor, Ballot, OperationId, Proposal};
use crate::register::cas::{self, Cas, CasCondition, CasStep, CasWrite, PriorAttempt};
use crate::register::get::{self, QuorumRead};
use crate::register::put::{self, QuorumWrite};
use crate::register::replicas::{QuorumEvent, ReplicaIndex, ReplicaRequestKind};
use crate::register::vote::{self, Vote};

/// A request to a replica, with its payload.
#[derive(Debug, Clone)]
pub(super) enum ModelRequest {
    Read,
    ReadVersion,
    LatestVersion,
    Write(Record),
    Prepare(Ballot),
    Accept(Ballot, Proposal),
}

impl ModelRequest {
    pub(super) fn kind(&self) -> ReplicaRequestKind {
        match self {
            Self::Read => ReplicaRequestKind::Read,
            Self::ReadVersion => ReplicaRequestKind::ReadVersion,
            Self::LatestVersion => ReplicaRequestKind::LatestVersion,
            Self::Write(_) => ReplicaRequestKind::Write,
            Self::Prepare(_) => ReplicaRequestKind::Prepare,
            Self::Accept(..) => ReplicaRequestKind::Accept,
        }
    }
}

/// A conditional write in the simulation.
pub(super) struct ModelCas {
    cas: Cas,
    change: CasWrite,
    when: ModelCondition,
    preference: [ReplicaIndex; 3],
    /// The current step of the conditional write.
    step: CasStep,
    /// The client no longer waits for this attempt.
    pub(super) is_abandoned: bool,
}

impl ModelCas {
    /// Returns the history action for this write, assuming that it is not refused.
    pub(super) fn action(&self, to: Option<u8>) -> RegisterAction {
        RegisterAction::Swap { when: self.when, to, refused: None }
    }
}

impl ModelOperation {
    /// Builds the full request for `ask` from the operation's state.
    pub(super) fn build_request(&self, ask: ReplicaRequestKind) -> ModelRequest {
        let record = match &self.machine {
            ModelMachine::Get(get) => get.record(),
            ModelMachine::Put(put) => put.record(),
            ModelMachine::Vote(_) => None,
        };
        match (ask, record, self.swap.as_ref().map(|swap| &swap.step)) {
            (ReplicaRequestKind::Write, Some(record), _) => ModelRequest::Write(record.clone()),
            (ReplicaRequestKind::Prepare, _, Some(CasStep::Prepare(ballot))) => ModelRequest::Prepare(*ballot),
            (ReplicaRequestKind::Accept, _, Some(CasStep::Accept(ballot, proposal))) => {
                ModelRequest::Accept(*ballot, proposal.clone())
            }
            (ReplicaRequestKind::Read, ..) => ModelRequest::Read,
            (ReplicaRequestKind::ReadVersion, ..) => ModelRequest::ReadVersion,
            (ReplicaRequestKind::LatestVersion, ..) => ModelRequest::LatestVersion,
            (ask, ..) => unreachable!("{ask:?} without its content"),
        }
    }
}

impl ModelReplica {
    /// Handles a prepare or an accept. The vote is durable on return.
    pub(super) fn vote(&mut self, request: ModelRequest, weakness: Weakness) -> ReplicaReply {
        let newest = version_of(self.durable.as_ref());
        let voted = match request {
            ModelRequest::Prepare(Ballot::ZERO)
                if self.acceptor == Acceptor::NEW || weakness == Weakness::RoundZeroDespiteVotes =>
            {
                Ok(ReplicaReply::Promised { newest, accepted: None })
            }
            ModelRequest::Prepare(ballot) => self.acceptor.prepare(ballot).map(|()| {
                self.acceptor.settle(newest);
                ReplicaReply::Promised {
                    newest,
                    accepted: self
                        .acceptor
                        .accepted
                        .clone()
                        .and_then(|reported| weaken(reported, weakness))
                        .map(Box::new),
                }
            }),
            ModelRequest::Accept(ballot, proposal) => {
                if weakness == Weakness::NoPromiseCheck {
                    self.acceptor.promised = Ballot::ZERO;
                }
                self.acceptor.accept(ballot, proposal).map(|()| ReplicaReply::Accepted)
            }
            other => unreachable!("{other:?} is no vote"),
        };
        voted.unwrap_or_else(|outbid| ReplicaReply::Outbid { promised: outbid.promised })
    }
}

fn weaken(mut reported: AcceptedProposal, weakness: Weakness) -> Option<AcceptedProposal> {
    match weakness {
        Weakness::NoReproposal if reported.proposal.record.is_some() => return None,
        Weakness::NoOperationIds => reported.proposal.decided.clear(),
        _ => {}
    }
    Some(reported)
}

impl RegisterWorld {
    pub(super) fn start_swap(&mut self, preference: [ReplicaIndex; 3], value: Option<u8>) {
        let number = self.operations.len();
        let is_open = |operation: &ModelOperation| {
            let is_awaited = operation.swap.as_ref().is_some_and(|swap| !swap.is_abandoned);
            // Clients stop retrying before outcomes are garbage collected.
            let is_remembered = operation.epoch == self.gc_horizons.len();
            is_awaited && is_remembered && operation.outcome == ClientOutcome::Unknown
        };
        let open: Vec<usize> = (0..number).filter(|earlier| is_open(&self.operations[*earlier])).collect();
        let again = open.choose(&mut self.random).copied();
        let again = again.filter(|_| self.random.random_bool(0.5));
        let (change, when, value, invoked) = match again {
            Some(earlier) => self.abandon_for_retry(earlier),
            None => {
                let (when, condition) = self.draw_condition();
                let id = OperationId(number as u128);
                let change = CasWrite {
                    id,
                    issued: None,
                    session: None,
                    earlier: PriorAttempt::None,
                    condition,
                    content: content(value),
                };
                (change, when, value, None)
            }
        };
        let round = self.random.random_range(0..4);
        let (epoch, floor) = self.current_epoch();
        // Far enough apart for kept ballots to count up.
        let ballot = Ballot { epoch, round, proposer: (number as u64 + 1) << 8 };
        let (mut cas, step) = Cas::start_with(change.clone(), ballot, floor, self.remembered);
        let step = self.shortcut(&mut cas, ballot.proposer).unwrap_or(step);
        let machine = ModelMachine::Get(QuorumRead::start(&preference, Consistency::Quorum, &mut Vec::new()));
        let swap = ModelCas { cas, change, when, preference, step: CasStep::Pause, is_abandoned: false };
        self.begin(machine, Some(swap), value);
        if let Some(invoked) = invoked {
            self.operations[number].invoked = invoked;
        }
        self.run_step(number, step);
    }

    fn shortcut(&mut self, cas: &mut Cas, number: u64) -> Option<CasStep> {
        let kept = self.kept.as_mut()?;
        cas.set_time(1);
        if !kept.is_empty() && self.random.random_bool(0.8) {
            return cas.resume(kept.swap_remove(self.random.random_range(0..kept.len())));
        }
        let is_running = |operation: &ModelOperation| !operation.crashed && operation.outcome == ClientOutcome::Unknown;
        let is_taken = self.in_round_zero.is_some_and(|last| is_running(&self.operations[last]));
        if is_taken && self.weakness != Weakness::RoundZeroForAnyone {
            return None;
        }
        self.in_round_zero = Some(self.operations.len());
        Some(cas.try_round_zero(number))
    }

    /// Abandons an operation that has no response, and returns the parameters for its retry.
    fn abandon_for_retry(&mut self, earlier: usize) -> (CasWrite, ModelCondition, Option<u8>, Option<usize>) {
        let operation = &mut self.operations[earlier];
        let swap = operation.swap.as_mut().expect("it was looked for");
        swap.is_abandoned = true;
        let change = CasWrite { earlier: PriorAttempt::Unanswered, ..swap.change.clone() };
        (change, swap.when, operation.value, Some(operation.invoked))
    }

    fn draw_condition(&mut self) -> (ModelCondition, CasCondition) {
        match self.known.choose(&mut self.random) {
            Some((stamp, value)) if self.random.random_bool(0.6) => {
                (ModelCondition::Is(*value), CasCondition::OneOf(vec![*stamp]))
            }
            _ if self.random.random_bool(0.6) => (ModelCondition::Absent, CasCondition::Absent),
            _ => (ModelCondition::Present, CasCondition::Present),
        }
    }

    /// Runs steps until one has to send messages or the write is done.
    fn run_step(&mut self, number: usize, mut step: CasStep) {
        let mut out = Vec::new();
        let (epoch, floor) = self.current_epoch();
        loop {
            let operation = &mut self.operations[number];
            let Some(swap) = &mut operation.swap else { return };
            let preference = swap.preference;
            swap.step = step.clone();
            operation.machine = match step {
                CasStep::Read => ModelMachine::Get(
                    QuorumRead::start(&preference, Consistency::Quorum, &mut out).with_gc_horizon(floor),
                ),
                CasStep::Prepare(_) => {
                    ModelMachine::Vote(Vote::start(&preference, ReplicaRequestKind::Prepare, &mut out))
                }
                CasStep::Accept(..) => {
                    ModelMachine::Vote(Vote::start(&preference, ReplicaRequestKind::Accept, &mut out))
                }
                CasStep::Write(record) => {
                    self.written.insert(record.stamp, record.live_value(0).map(|value| value.bytes[0]));
                    if self.weakness == Weakness::NoCommit {
                        step = swap.cas.on_written();
                        continue;
                    }
                    let mut put = QuorumWrite::of_chosen(&preference, &self.zones, Consistency::Quorum);
                    put.write(record, |_| true, &mut out);
                    ModelMachine::Put(put)
                }
                CasStep::Pause => {
                    operation.epoch = self.gc_horizons.len();
                    swap.cas.enter(epoch, floor);
                    step = swap.cas.retry();
                    continue;
                }
                CasStep::Done(outcome) => return self.end_swap(number, outcome),
            };
            operation.round += 1;
            return self.send(number, out);
        }
    }

    pub(super) fn deliver_cas_event(&mut self, number: usize, event: QuorumEvent) {
        let operation = &mut self.operations[number];
        let Some(swap) = &mut operation.swap else { return };
        if operation.outcome != ClientOutcome::Unknown {
            return;
        }
        if event == QuorumEvent::Deadline {
            let certain = !swap.cas.may_be_applied() && swap.change.earlier == PriorAttempt::None;
            operation.outcome = if certain { ClientOutcome::NotApplied } else { ClientOutcome::Unknown };
            operation.crashed = !certain;
            return;
        }
        let mut out = Vec::new();
        let cas = &mut swap.cas;
        let step = match &mut operation.machine {
            ModelMachine::Get(get) => match get.on_event(event, &mut out) {
                get::ReadProgress::Pending => None,
                get::ReadProgress::Done { record, .. } => Some(cas.on_read(version_of(record.as_ref()), 0)),
                get::ReadProgress::Failed(_) => Some(cas.on_failure()),
            },
            ModelMachine::Put(put) => match put.on_event(event, &mut out) {
                put::WriteProgress::Pending | put::WriteProgress::NeedStamp { .. } => None,
                put::WriteProgress::Done => Some(cas.on_written()),
                put::WriteProgress::Failed(_) => Some(cas.on_failure()),
            },
            ModelMachine::Vote(vote) => match vote.on_event(event) {
                vote::VoteProgress::Pending => None,
                vote::VoteProgress::Granted(granted) if matches!(swap.step, CasStep::Prepare(_)) => {
                    Some(cas.on_prepared(granted, 0))
                }
                vote::VoteProgress::Granted(_) => Some(cas.on_accepted()),
                vote::VoteProgress::Outbid(promised) => Some(cas.on_outbid(promised)),
                vote::VoteProgress::Failed(failure)
                    if matches!(swap.step, CasStep::Accept(..)) && !failure.may_be_applied =>
                {
                    Some(cas.on_refused())
                }
                vote::VoteProgress::Failed(_) => Some(cas.on_failure()),
            },
        };
        self.send(number, out);
        if let Some(step) = step {
            self.run_step(number, step);
        }
    }

    fn end_swap(&mut self, number: usize, outcome: cas::CasOutcome) {
        let moment = self.now();
        let operation = &mut self.operations[number];
        let Some(swap) = &mut operation.swap else { return };
        if let Some((all, kept)) = self.kept.as_mut().zip(swap.cas.take_kept()) {
            self.shortcuts += usize::from(kept.ballot().proposer % (1 << 8) > 0);
            all.push(kept);
        }
        operation.outcome = match outcome {
            cas::CasOutcome::Applied { stamp, .. } => {
                self.known.extend(operation.value.map(|value| (stamp, value)));
                ClientOutcome::Answered(moment, swap.action(operation.value))
            }
            cas::CasOutcome::NotMet(version) => {
                let found = self.written.get(&version.stamp).copied().flatten();
                let refused = Some(FailedCondition { found });
                ClientOutcome::Answered(moment, RegisterAction::Swap { when: swap.when, to: operation.value, refused })
            }
            cas::CasOutcome::Failed if swap.change.earlier == PriorAttempt::None => ClientOutcome::NotApplied,
            cas::CasOutcome::Failed | cas::CasOutcome::Forgotten => ClientOutcome::Unknown,
        };
        operation.crashed = operation.outcome == ClientOutcome::Unknown;
    }
}
