//! Tombstone GC in the random schedules: epochs advance the GC horizon, and replicas compare data and drop tombstones.
//!
//! This models a node's GC for one key. Each rule of [`GcHorizon`] and of the acceptor can be disabled.

use rand::RngExt;

use super::replica::ModelReplica;
use super::swaps::ModelRequest;
use super::world::{ClientOutcome, ModelMachine, REPLICAS, RegisterWorld, Weakness};
use crate::id::EpochNumber;
use crate::quorum::Consistency;
use crate::record::{Record, version_of};
use crate::register::acceptor::Acceptor;
use crate::register::gc_horizon::GcHorizon;
use crate::register::put::QuorumWrite;
use crate::register::replicas::{ReplicaIndex, SendRequest};
use crate::stamp::Stamp;

/// Maximum number of epochs in one schedule.
const MAX_EPOCHS: usize = 12;

/// One replica's record, in transit to another replica for comparison.
pub(super) struct ComparisonPage {
    from: usize,
    to: usize,
    epoch: usize,
    record: Option<Record>,
}

impl RegisterWorld {
    /// Returns the newest epoch, and the GC horizon to give to a conditional write.
    pub(super) fn current_epoch(&self) -> (EpochNumber, GcHorizon) {
        let gc_horizon = self.gc_horizons[self.gc_horizons.len() - 1];
        let reported = if self.weakness == Weakness::ExtendsWhatIsForgotten { GcHorizon::NONE } else { gc_horizon };
        (EpochNumber(self.gc_horizons.len() as u64), reported)
    }

    /// Takes one random step of tombstone GC on a random replica.
    pub(super) fn step_gc(&mut self) {
        let index = self.random.random_range(0..REPLICAS);
        match self.random.random_range(0..10) {
            0 => self.advance_gc_horizon(),
            1 | 2 => self.adopt_epoch(index),
            3..=5 => self.read_copy(index),
            6 | 7 => self.merge_copy(),
            _ => self.drop_tombstone(index),
        }
    }

    fn adopt_epoch(&mut self, index: usize) {
        let epoch = self.gc_horizons.len();
        let gc_horizon = self.gc_horizons[epoch - 1];
        let replica = &mut self.replicas[index];
        if replica.epoch < epoch && gc_horizon.is_pending() {
            replica.announced = (gc_horizon.announced, version_of(replica.durable.as_ref()).stamp);
        }
        replica.epoch = epoch;
    }

    fn advance_gc_horizon(&mut self) {
        let (epoch, gc_horizon) = (self.gc_horizons.len(), self.gc_horizons[self.gc_horizons.len() - 1]);
        let is_compared = |(index, replica): (usize, &ModelReplica)| {
            let others = (0..REPLICAS).filter(|other| *other != index);
            replica.epoch == epoch && others.into_iter().all(|other| replica.compared[other] == epoch)
        };
        if epoch == MAX_EPOCHS {
            return;
        }
        if !gc_horizon.is_pending() {
            let times = self.replicas.iter().map(|replica| version_of(replica.durable.as_ref()).stamp.time);
            let announced = times.max().unwrap_or_default() + self.random.random_range(0..=1);
            if announced > gc_horizon.announced {
                self.gc_horizons.push(GcHorizon { announced, ..gc_horizon });
            }
        } else if self.weakness == Weakness::NoComparison || self.replicas.iter().enumerate().all(is_compared) {
            self.gc_horizons.push(GcHorizon { in_force: gc_horizon.announced, ..gc_horizon });
        }
    }

    /// Reads another replica's record, after it has synced all writes of earlier epochs.
    fn read_copy(&mut self, to: usize) {
        let from = (to + self.random.random_range(1..REPLICAS)) % REPLICAS;
        let epoch = self.replicas[to].epoch;
        if self.replicas[from].epoch == epoch {
            self.sync(from);
            self.pages.push(ComparisonPage { from, to, epoch, record: self.replicas[from].durable.clone() });
        }
    }

    fn merge_copy(&mut self) {
        if self.pages.is_empty() {
            return;
        }
        let index = self.random.random_range(0..self.pages.len());
        let ComparisonPage { from, to, epoch, record } = self.pages.swap_remove(index);
        if self.replicas[to].epoch != epoch && self.weakness != Weakness::MergesAcrossEpochs {
            return;
        }
        self.sync(to);
        let (replica, found) = (&mut self.replicas[to], version_of(record.as_ref()).stamp);
        if found > version_of(replica.durable.as_ref()).stamp {
            replica.durable = record;
        }
        replica.compared[from] = epoch;
    }

    fn drop_tombstone(&mut self, index: usize) {
        self.sync(index);
        let (weakness, replica) = (self.weakness, &mut self.replicas[index]);
        let (version, epoch) = (version_of(replica.durable.as_ref()), replica.epoch);
        let gc_horizon = self.gc_horizons[epoch - 1];
        let is_agreed = replica.announced == (gc_horizon.in_force, version.stamp);
        let is_settled = replica.acceptor.may_be_forgotten_with(version.stamp, EpochNumber(epoch as u64), u64::MAX);
        if version.stamp == Stamp::ZERO
            || !gc_horizon.may_collect(version, is_agreed || weakness == Weakness::ForgetsUnseenDeletes)
            || !(is_settled || weakness == Weakness::KeepsVotes)
        {
            return;
        }
        replica.durable = None;
        if weakness != Weakness::KeepsVotes {
            replica.acceptor = Acceptor::NEW;
        }
        self.collected_tombstones += 1;
        // The worst moment for a late duplicate.
        if let Some((write, epoch)) = replica.first_write.take() {
            self.ask_replica(None, ReplicaIndex(u8::try_from(index).unwrap()), write, epoch);
        }
    }

    /// Delivers a missed write under the receiver's epoch.
    pub(super) fn deliver_hint(&mut self, to: ReplicaIndex, request: ModelRequest) {
        let ModelRequest::Write(record) = &request else { return };
        let epoch = self.replicas[to.index()].epoch;
        let has_passed = self.gc_horizons[epoch - 1].has_passed(record.stamp);
        if !has_passed || self.weakness == Weakness::SendsWhatHasPassed {
            self.ask_replica(None, to, request, epoch);
        }
    }

    /// Resends a write after a ring change, unless the GC horizon has passed its stamp.
    pub(super) fn write_again(&mut self, number: usize, out: &mut Vec<SendRequest>) {
        let epoch = self.gc_horizons.len();
        let operation = &mut self.operations[number];
        let ModelMachine::Put(put) = &operation.machine else { return };
        let Some(record) = put.record().filter(|_| operation.outcome == ClientOutcome::Unknown).cloned() else {
            return;
        };
        if self.gc_horizons[epoch - 1].has_passed(record.stamp) && self.weakness != Weakness::SendsWhatHasPassed {
            return;
        }
        let mut again = QuorumWrite::of_chosen(&[0, 1, 2].map(ReplicaIndex), &self.zones, Consistency::Quorum);
        out.clear();
        again.write(record, |_| true, out);
        operation.machine = ModelMachine::Put(again);
        operation.round += 1;
        operation.epoch = epoch;
    }
}
