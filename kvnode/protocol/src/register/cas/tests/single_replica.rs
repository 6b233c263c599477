//! Runs proposers against one replica that never fails.
//!
//! Tests change its fields to move the clock, lose the cache or disable a rule.

use std::time::Duration;

use super::super::{Cas, CasOutcome, CasStep, CasWrite, KeptBallot};
use crate::id::EpochNumber;
use crate::record::{Record, version_of};
use crate::register::acceptor::{Acceptor, Ballot, OperationId};
use crate::register::gc_horizon::GcHorizon;
use crate::register::result_cache::RecentResults;
use crate::register::retries::RetryRule;
use crate::register::update::{AtomicUpdate, UpdateEffect, UpdateId, UpdateResult};
use crate::register::vote::MajorityReply;

pub(super) struct SingleReplica {
    pub(super) record: Option<Record>,
    pub(super) acceptor: Acceptor,
    pub(super) kept: Option<KeptBallot>,
    pub(super) memory: RecentResults,
    pub(super) now: u64,
    pub(super) prepares: usize,
    pub(super) floor: GcHorizon,
    pub(super) disabled_rule: Option<RetryRule>,
    pub(super) pins_names: bool,
}

impl SingleReplica {
    pub(super) fn new() -> Self {
        Self {
            record: None,
            acceptor: Acceptor::NEW,
            kept: None,
            memory: RecentResults::default(),
            now: 1,
            prepares: 0,
            floor: GcHorizon::NONE,
            disabled_rule: None,
            pins_names: false,
        }
    }

    pub(super) fn run(&mut self, updates: Vec<AtomicUpdate>) -> Vec<UpdateResult> {
        let ballot = self.next_ballot();
        let (mut cas, first) = Cas::start_batch(updates, OperationId(self.now.into()), ballot, self.floor);
        self.drive(&mut cas, first);
        cas.verdicts().expect("it is decided").to_vec()
    }

    pub(super) fn change(&mut self, change: CasWrite) -> CasOutcome {
        let (mut cas, first) = Cas::start(change, self.next_ballot(), self.floor);
        self.drive(&mut cas, first)
    }

    fn next_ballot(&mut self) -> Ballot {
        self.now += 1;
        Ballot { epoch: EpochNumber(1), round: self.now, proposer: 7 }
    }

    fn drive(&mut self, cas: &mut Cas, first: CasStep) -> CasOutcome {
        if self.pins_names {
            cas.pin_name();
        }
        cas.set_time(self.now);
        cas.set_confirmed_time(Some(self.now));
        self.disabled_rule.into_iter().for_each(|rule| cas.disable_rule(rule));
        let mut step = self.kept.take().and_then(|kept| cas.resume(kept)).unwrap_or(first);
        let outcome = loop {
            let newest = version_of(self.record.as_ref());
            step = match step {
                CasStep::Read => {
                    cas.set_record(self.record.clone());
                    cas.set_recalled(cas.sought(self.now).map(|it| self.memory.recall(&it)).unwrap_or_default());
                    cas.on_read(newest, self.now)
                }
                CasStep::Prepare(ballot) => {
                    self.prepares += 1;
                    self.acceptor.prepare(ballot).expect("the only proposer");
                    cas.on_prepared(
                        MajorityReply { newest, accepted: self.acceptor.accepted.clone().map(Box::new) },
                        self.now,
                    )
                }
                CasStep::Accept(ballot, proposal) => {
                    self.acceptor.accept(ballot, proposal).expect("the only proposer");
                    cas.on_accepted()
                }
                CasStep::Write(record) => {
                    self.record = Some(record);
                    cas.on_written()
                }
                CasStep::Pause => panic!("nothing competes"),
                CasStep::Done(outcome) => break outcome,
            };
        };
        cas.take_news().iter().for_each(|news| self.memory.learn(news, Duration::ZERO));
        self.kept = cas.take_kept();
        outcome
    }
}

pub(super) fn increment(slot: u128, sequence: u64) -> AtomicUpdate {
    AtomicUpdate {
        name: Some(UpdateId { slot, sequence }),
        issued: None,
        condition: None,
        effect: UpdateEffect::Increment(1),
        expires_at: None,
    }
}
