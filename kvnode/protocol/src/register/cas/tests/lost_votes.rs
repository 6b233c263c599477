//! Random batches on three acceptors, whose proposers often give up without learning whether they were chosen.
//!
//! The counter is the oracle: once every request has been retried, each must have added exactly one.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::{Cas, CasStep, KeptBallot};
use super::single_replica::increment;
use crate::id::EpochNumber;
use crate::record::{Record, version_of};
use crate::register::acceptor::{Acceptor, Ballot, OperationId, Proposal};
use crate::register::gc_horizon::GcHorizon;
use crate::register::result_cache::RecentResults;
use crate::register::update::{MAX_BATCH_UPDATES, UpdateResult};
use crate::register::vote::MajorityReply;

const NOW: u64 = 1_000_000_000;

struct Replicas {
    random: StdRng,
    acceptors: [Acceptor; 3],
    record: Option<Record>,
    cache: RecentResults,
    kept: Option<KeptBallot>,
    round: u64,
    timeout_percent: u32,
}

impl Replicas {
    /// Returns `None` if the proposer timed out.
    fn run(&mut self, slots: &[u128]) -> Option<Vec<UpdateResult>> {
        self.round += 100;
        let ballot = Ballot { epoch: EpochNumber(1), round: self.round, proposer: self.round };
        let updates = slots.iter().map(|slot| increment(*slot, 0)).collect();
        let (mut cas, mut step) = Cas::start_batch(updates, OperationId(self.round.into()), ballot, GcHorizon::NONE);
        if let Some(kept) = self.kept.take() {
            cas.set_cache_coverage(self.cache.coverage(kept.proposal()));
            step = cas.resume(kept).expect("the same epoch");
        }

        loop {
            cas.take_news().iter().for_each(|news| self.cache.learn(news, Duration::ZERO));
            step = match step {
                CasStep::Prepare(ballot) => self.prepare(&mut cas, ballot),
                CasStep::Read => {
                    cas.set_record(self.record.clone());
                    cas.set_recalled(cas.sought(NOW).map(|query| self.cache.recall(&query)).unwrap_or_default());
                    cas.on_read(version_of(self.record.as_ref()), NOW)
                }
                CasStep::Accept(ballot, proposal) => self.accept(&mut cas, ballot, &proposal)?,
                CasStep::Write(record) => {
                    self.record = Some(record);
                    cas.on_written()
                }
                CasStep::Pause => panic!("nothing competes"),
                CasStep::Done(_) => break,
            };
        }
        self.kept = cas.take_kept();
        cas.verdicts().map(<[_]>::to_vec)
    }

    fn pick_acceptors(&mut self, count: usize) -> &mut [Acceptor] {
        self.acceptors.rotate_left(self.random.random_range(0..3));
        &mut self.acceptors[..count]
    }

    fn prepare(&mut self, cas: &mut Cas, ballot: Ballot) -> CasStep {
        let majority = self.pick_acceptors(2);
        majority.iter_mut().for_each(|acceptor| acceptor.prepare(ballot).expect("the highest ballot"));
        let accepted = majority.iter().filter_map(|acceptor| acceptor.accepted.clone()).max_by_key(|it| it.ballot);

        accepted.iter().for_each(|accepted| cas.set_cache_coverage(self.cache.coverage(&accepted.proposal)));
        let newest = version_of(self.record.as_ref());
        cas.on_prepared(MajorityReply { newest, accepted: accepted.map(Box::new) }, NOW)
    }

    fn accept(&mut self, cas: &mut Cas, ballot: Ballot, proposal: &Proposal) -> Option<CasStep> {
        let times_out = self.random.random_ratio(self.timeout_percent, 100);
        let votes = if times_out { self.random.random_range(1..=2) } else { 2 };
        for acceptor in self.pick_acceptors(votes) {
            acceptor.accept(ballot, proposal.clone()).expect("the highest ballot");
        }

        // A deciding vote stores the record even if its reply is lost.
        if votes == 2 && proposal.record.is_some() {
            self.record.clone_from(&proposal.record);
        }
        (!times_out).then(|| cas.on_accepted())
    }
}

#[test]
fn timeouts_leave_no_gap_and_double_no_write() {
    for seed in 0..100 {
        let mut replicas = Replicas {
            random: StdRng::seed_from_u64(seed),
            acceptors: [Acceptor::NEW; 3],
            record: None,
            cache: RecentResults::default(),
            kept: None,
            round: 0,
            timeout_percent: 60,
        };
        let slots: Vec<u128> = (0..600).collect();
        let mut unsent = slots.as_slice();
        while !unsent.is_empty() {
            let size = replicas.random.random_range(1..=MAX_BATCH_UPDATES).min(unsent.len());
            replicas.run(&unsent[..size]);
            unsent = &unsent[size..];
        }

        replicas.timeout_percent = 0;
        let results = slots.chunks(MAX_BATCH_UPDATES).flat_map(|retries| replicas.run(retries).expect("no timeout"));
        let mut numbers: Vec<_> = results.map(|result| result.number).collect();
        numbers.sort_unstable();
        assert!(numbers.iter().copied().eq(1..=600), "seed {seed}: {numbers:?}");
    }
}
