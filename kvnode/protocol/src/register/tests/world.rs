//! A seeded simulation of one key, three replicas and a few clients, with fault injection.
//!
//! Messages are reordered, lost and duplicated. Replicas refuse requests, and lose unsynced state in crashes.
//! Coordinators crash with messages in flight, clocks are wrong, and hints arrive late. Coordinators run the real state
//! machines against model replicas. Conditional writes are in [`super::swaps`].

use std::collections::HashMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::history::{ObservedOperation, RegisterAction};
use super::replica::ModelReplica;
use super::swaps::{ModelCas, ModelRequest};
use super::tombstone_gc::ComparisonPage;
use crate::quorum::Consistency;
use crate::record::{Content, Record, Value};
use crate::register::cas::KeptBallot;
use crate::register::gc_horizon::GcHorizon;
use crate::register::get::{self, QuorumRead};
use crate::register::put::{self, QuorumWrite};
use crate::register::replicas::{QuorumEvent, QuorumFailureKind, ReplicaIndex, ReplicaRequestKind, SendRequest};
use crate::register::vote::Vote;
use crate::register::{ReplicaRefusal, ReplicaReply};
use crate::stamp::{HybridClock, Stamp};

pub(super) const REPLICAS: usize = 3;
const EVENTS: usize = 300;
/// The number of events in a schedule with conditional writes, which take several rounds.
const EVENTS_WITH_SWAPS: usize = 900;
/// Epochs have to pass while messages are under way.
const EVENTS_WITH_GC: usize = 2000;
/// Probability that an event is a GC step, in schedules with tombstone GC.
const GC_STEP_PROBABILITY: f64 = 0.6;
/// Probability that a message on a slow path is held back, in schedules with tombstone GC.
const HOLD_BACK_PROBABILITY: f64 = 0.97;
/// Probability that the next operation is postponed, in schedules with tombstone GC.
const POSTPONE_PROBABILITY: f64 = 0.8;
/// Number of times that the next message is drawn again if it is on a slow path.
const SLOW_PATH_REDRAWS: usize = 4;
pub(super) static VALUES: [u8; 8] = [0, 1, 2, 3, 4, 5, 6, 7];

/// A deliberate defect in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Weakness {
    None,
    /// A read skips its write-back.
    NoWriteBack,
    /// A write learns nothing of earlier stamps.
    NoRound1,
    /// Replicas serve reads from unsynced state.
    ReadsSeeNonDurable,
    /// Replicas acknowledge writes before syncing them.
    AckBeforeDurable,
    /// One replica is enough for reads and writes.
    QuorumOfOne,
    /// All coordinators issue stamps under one writer id, so that a stamp may be issued twice.
    WriterShared,
    /// Replicas vote for a proposal though they promised a higher ballot.
    NoPromiseCheck,
    /// Proposers ignore the unfinished proposals of others.
    NoReproposal,
    /// Proposers cannot look up the outcomes of their earlier attempts.
    NoOperationIds,
    /// A conditional write is acknowledged once it is chosen, before a quorum has the record.
    NoCommit,
    /// Conditions are evaluated on unsynced records.
    ConditionSeesNonDurable,
    /// Replicas accept requests from other epochs.
    NoFence,
    /// A GC horizon takes effect without a comparison of the replicas under the epoch that announced it.
    NoComparison,
    /// A record read from another replica is merged even after an epoch change.
    MergesAcrossEpochs,
    /// Writes and hints are sent again, however old they are.
    SendsWhatHasPassed,
    /// Conditional writes of deleted keys extend the stamp that they found instead of the GC horizon.
    ExtendsWhatIsForgotten,
    /// Conditional deletes are collected without having been seen on all replicas.
    ForgetsUnseenDeletes,
    /// Replicas keep a key's votes after collecting its tombstone.
    KeepsVotes,
    /// Several proposers use round 0 at once.
    RoundZeroForAnyone,
    /// Round 0 is used on keys that have votes.
    RoundZeroDespiteVotes,
}

/// The workload of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScheduleWorkload {
    /// Puts, deletes and reads.
    Plain,
    /// Plain operations and conditional writes.
    Swaps,
    /// All operations, with concurrent tombstone GC.
    Forgetting,
}

/// The recipient of a reply: an operation's index, and the round of its request.
pub(super) type Requester = (usize, usize);

struct ModelCoordinator {
    clock: HybridClock,
    wall_micros: u64,
}

pub(super) enum ModelMachine {
    Get(QuorumRead),
    Put(QuorumWrite),
    Vote(Vote),
}

/// A client's operation.
pub(super) struct ModelOperation {
    pub(super) machine: ModelMachine,
    /// Set for a conditional write. `machine` then runs its current step.
    pub(super) swap: Option<ModelCas>,
    /// Numbers the steps, so that replies to earlier ones are ignored.
    pub(super) round: usize,
    coordinator: usize,
    /// The epoch of the operation's requests.
    pub(super) epoch: usize,
    /// The value to write; `None` for a delete.
    pub(super) value: Option<u8>,
    pub(super) invoked: usize,
    pub(super) outcome: ClientOutcome,
    pub(super) crashed: bool,
    hinted: bool,
    /// The replicas behind a slow path, so that concurrent operations reach different replicas first.
    slow: [bool; REPLICAS],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientOutcome {
    /// The client got no response, or one with an unknown outcome.
    Unknown,
    /// The client got a response at this logical time.
    Answered(usize, RegisterAction),
    /// The client got a definite failure.
    NotApplied,
}

#[derive(Clone)]
pub(super) enum ModelMessage {
    Request { asker: Option<Requester>, to: ReplicaIndex, question: ModelRequest, epoch: usize, repeated: bool },
    Event { asker: Requester, event: QuorumEvent },
}

pub(super) struct RegisterWorld {
    pub(super) random: StdRng,
    pub(super) weakness: Weakness,
    mix: ScheduleWorkload,
    pub(super) replicas: [ModelReplica; REPLICAS],
    coordinators: Vec<ModelCoordinator>,
    pub(super) zones: [u8; REPLICAS],
    pub(super) operations: Vec<ModelOperation>,
    /// The value written with each stamp.
    pub(super) written: HashMap<Stamp, Option<u8>>,
    /// Values that clients saw, with their stamps.
    pub(super) known: Vec<(Stamp, u8)>,
    /// Number of outcomes that proposals retain.
    pub(super) remembered: usize,
    to_start: usize,
    pub(super) network: Vec<ModelMessage>,
    moment: usize,
    next_writer: u64,
    loss: f64,
    crashes: f64,
    /// The GC horizon of each epoch.
    pub(super) gc_horizons: Vec<GcHorizon>,
    /// Records in transit between replicas for comparison.
    pub(super) pages: Vec<ComparisonPage>,
    /// Number of tombstones collected.
    pub(super) collected_tombstones: usize,
    /// The ballots that proposers have kept, however old; none if proposers take no shortcuts.
    pub(super) kept: Option<Vec<KeptBallot>>,
    /// The operation that last tried round 0.
    pub(super) in_round_zero: Option<usize>,
    /// Number of writes that completed with a kept ballot.
    pub(super) shortcuts: usize,
}

impl RegisterWorld {
    pub(super) fn new(seed: u64, weakness: Weakness, mix: ScheduleWorkload) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let coordinators = (1..=random.random_range(1..=2))
            .map(|number| ModelCoordinator {
                clock: HybridClock::new(effective_writer_id(weakness, number)),
                wall_micros: random.random_range(0..6),
            })
            .collect();
        Self {
            weakness,
            mix,
            replicas: [(); REPLICAS].map(|()| ModelReplica::new()),
            coordinators,
            zones: *[[0, 1, 2], [0, 0, 1], [0, 0, 0]].choose(&mut random).expect("not empty"),
            operations: Vec::new(),
            written: HashMap::new(),
            known: Vec::new(),
            remembered: if mix != ScheduleWorkload::Plain {
                *[1, 2, 8, 8].choose(&mut random).expect("not empty")
            } else {
                0
            },
            to_start: random.random_range(2..=8),
            network: Vec::new(),
            moment: 0,
            next_writer: 100,
            loss: *[0.0, 0.0, 0.05, 0.2].choose(&mut random).expect("not empty"),
            crashes: *[0.0, 0.01, 0.03].choose(&mut random).expect("not empty"),
            gc_horizons: vec![GcHorizon::NONE],
            pages: Vec::new(),
            collected_tombstones: 0,
            kept: None,
            in_round_zero: None,
            shortcuts: 0,
            random,
        }
    }

    /// Runs the schedule and returns the clients' history.
    pub(super) fn run(&mut self) -> Vec<ObservedOperation> {
        let events = match self.mix {
            ScheduleWorkload::Plain => EVENTS,
            ScheduleWorkload::Swaps => EVENTS_WITH_SWAPS,
            ScheduleWorkload::Forgetting => EVENTS_WITH_GC,
        };
        for _ in 0..events {
            if self.mix == ScheduleWorkload::Forgetting && self.random.random_bool(GC_STEP_PROBABILITY) {
                self.step_gc();
                continue;
            }
            let idle = self.network.is_empty() && self.replicas.iter().all(|replica| replica.pending.is_empty());
            if idle && self.to_start == 0 {
                break;
            }
            match self.random.random_range(0.0..1.0) {
                chance if chance < self.crashes => self.crash_replica(),
                chance if chance < 2.0 * self.crashes => self.crash_coordinator(),
                chance if idle || chance > 0.94 => self.start_operation(),
                chance if chance > 0.93 => self.deliver_to_random_operation(QuorumEvent::Hedge),
                chance if chance > 0.925 => self.deliver_to_random_operation(QuorumEvent::Deadline),
                chance if chance > 0.75 => self.sync_replica(),
                _ => self.deliver(),
            }
        }
        self.history()
    }

    fn history(&self) -> Vec<ObservedOperation> {
        let seen = |operation: &ModelOperation| {
            if operation.swap.as_ref().is_some_and(|swap| swap.is_abandoned) {
                return None;
            }
            let invoked = operation.invoked;
            match (operation.outcome, &operation.machine) {
                (ClientOutcome::Answered(moment, action), _) => {
                    Some(ObservedOperation { invoked, answered: Some(moment), action })
                }
                (ClientOutcome::Unknown, _) if operation.swap.is_some() => operation
                    .swap
                    .as_ref()
                    .map(|swap| ObservedOperation { invoked, answered: None, action: swap.action(operation.value) }),
                (ClientOutcome::Unknown, ModelMachine::Put(_)) => {
                    Some(ObservedOperation { invoked, answered: None, action: RegisterAction::Write(operation.value) })
                }
                (ClientOutcome::Unknown, ModelMachine::Get(_) | ModelMachine::Vote(_))
                | (ClientOutcome::NotApplied, _) => None,
            }
        };
        self.operations.iter().filter_map(seen).collect()
    }

    pub(super) fn now(&mut self) -> usize {
        self.moment += 1;
        self.moment
    }

    fn start_operation(&mut self) {
        let waits = self.mix == ScheduleWorkload::Forgetting && self.random.random_bool(POSTPONE_PROBABILITY);
        if self.to_start == 0 || waits {
            return;
        }
        self.to_start -= 1;
        let number = self.operations.len();
        let value = VALUES.get(number).copied().filter(|_| self.random.random_bool(0.75));
        let mut preference = [0, 1, 2].map(ReplicaIndex);
        preference.shuffle(&mut self.random);
        if self.mix != ScheduleWorkload::Plain && self.random.random_bool(0.5) {
            return self.start_swap(preference, value);
        }
        let consistency = if self.weakness == Weakness::QuorumOfOne { Consistency::One } else { Consistency::Quorum };
        let mut out = Vec::new();
        let mut progress = put::WriteProgress::Pending;
        let machine = if self.random.random_bool(0.5) {
            ModelMachine::Get(
                QuorumRead::start(&preference, consistency, &mut out).with_gc_horizon(self.current_epoch().1),
            )
        } else {
            let (put, first) = QuorumWrite::start(&preference, &self.zones, consistency, &mut out);
            progress = first;
            ModelMachine::Put(put)
        };
        self.begin(machine, None, value);
        self.on_put_progress(number, &progress, &mut out);
        self.send(number, out);
    }

    pub(super) fn begin(&mut self, machine: ModelMachine, swap: Option<ModelCas>, value: Option<u8>) {
        let (coordinator, invoked) = (self.random.random_range(0..self.coordinators.len()), self.now());
        let slow = [0.4; REPLICAS].map(|chance| self.random.random_bool(chance));
        let (round, outcome, crashed, hinted, epoch) =
            (0, ClientOutcome::Unknown, false, false, self.gc_horizons.len());
        let operation =
            ModelOperation { machine, swap, round, coordinator, epoch, value, invoked, outcome, crashed, hinted, slow };
        self.operations.push(operation);
    }

    /// Puts the machine's messages on the network, or their failures.
    pub(super) fn send(&mut self, number: usize, out: Vec<SendRequest>) {
        let (asker, epoch) = ((number, self.operations[number].round), self.operations[number].epoch);
        for SendRequest { to, ask } in out {
            let operation = &self.operations[number];
            let is_get = matches!(operation.machine, ModelMachine::Get(_));
            let question = operation.build_request(ask);
            let failed = if is_get && ask == ReplicaRequestKind::Write && self.weakness == Weakness::NoWriteBack {
                Some(QuorumEvent::Reply { from: to, ask, reply: ReplicaReply::Written })
            } else if self.random.random_bool(self.loss / 2.0) {
                Some(QuorumEvent::Unreached { from: to, ask, may_have_acted: false })
            } else if self.random.random_bool(self.loss / 4.0) {
                Some(QuorumEvent::Reply { from: to, ask, reply: ReplicaReply::Refused(ReplicaRefusal::Overloaded) })
            } else {
                None
            };
            self.network.push(match failed {
                Some(event) => ModelMessage::Event { asker, event },
                None => ModelMessage::Request { asker: Some(asker), to, question, epoch, repeated: false },
            });
        }
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let pick = |random: &mut StdRng| random.random_range(0..self.network.len());
        let mut index = pick(&mut self.random);
        for _ in 0..SLOW_PATH_REDRAWS {
            if self.is_slow(&self.network[index]) {
                index = pick(&mut self.random);
            }
        }
        if self.mix == ScheduleWorkload::Forgetting
            && self.is_slow(&self.network[index])
            && self.random.random_bool(HOLD_BACK_PROBABILITY)
        {
            return;
        }
        let message = self.network.swap_remove(index);
        if self.random.random_bool(self.loss) {
            self.lose(&message);
            return;
        }
        if self.random.random_bool(self.loss / 2.0) {
            let mut again = message.clone();
            if let ModelMessage::Request { repeated, .. } = &mut again {
                *repeated = true;
            }
            self.network.push(again);
        }
        match message {
            ModelMessage::Request { asker: None, to, question, .. } => self.deliver_hint(to, question),
            ModelMessage::Request { asker, to, question, epoch, repeated } => {
                self.ask_replica(asker.filter(|_| !repeated), to, question, epoch);
            }
            ModelMessage::Event { asker, event } => self.deliver_event(asker, event),
        }
    }

    fn is_slow(&self, message: &ModelMessage) -> bool {
        match *message {
            ModelMessage::Request { asker: Some((operation, _)), to: replica, .. }
            | ModelMessage::Event { asker: (operation, _), event: QuorumEvent::Reply { from: replica, .. } } => {
                self.operations[operation].slow[replica.index()]
            }
            ModelMessage::Request { .. } | ModelMessage::Event { .. } => false,
        }
    }

    /// Drops a message, either silently or with a connection error.
    fn lose(&mut self, message: &ModelMessage) {
        let reported = match message {
            ModelMessage::Request { asker: Some(asker), to, question, repeated: false, .. } => {
                Some((*asker, *to, question.kind()))
            }
            ModelMessage::Event { asker, event: QuorumEvent::Reply { from, ask, .. } } => Some((*asker, *from, *ask)),
            _ => None,
        };
        if let Some((asker, from, ask)) = reported.filter(|_| self.random.random_bool(0.5)) {
            let event = QuorumEvent::Unreached { from, ask, may_have_acted: true };
            self.network.push(ModelMessage::Event { asker, event });
        }
    }

    /// Crashes a random coordinator. Its operations get no response, but their messages stay in flight.
    fn crash_coordinator(&mut self) {
        let index = self.random.random_range(0..self.coordinators.len());
        for operation in self.operations.iter_mut().filter(|operation| operation.coordinator == index) {
            operation.crashed = true;
        }
        self.next_writer += 1;
        self.coordinators[index].clock = HybridClock::new(effective_writer_id(self.weakness, self.next_writer));
    }

    fn deliver_to_random_operation(&mut self, event: QuorumEvent) {
        if !self.operations.is_empty() {
            let number = self.random.random_range(0..self.operations.len());
            self.deliver_event((number, self.operations[number].round), event);
        }
    }

    fn deliver_event(&mut self, (number, round): Requester, event: QuorumEvent) {
        let operation = &mut self.operations[number];
        if operation.crashed || operation.round != round {
            return;
        }
        if operation.swap.is_some() {
            return self.deliver_cas_event(number, event);
        }
        let mut out = Vec::new();
        match &mut operation.machine {
            ModelMachine::Get(get) => {
                let progress = get.on_event(event, &mut out);
                self.on_get_progress(number, progress);
            }
            ModelMachine::Put(put) => {
                let progress = put.on_event(event, &mut out);
                self.on_put_progress(number, &progress, &mut out);
            }
            ModelMachine::Vote(_) => unreachable!("only conditional writes vote"),
        }
        self.send(number, out);
        self.leave_hints(number);
    }

    fn on_get_progress(&mut self, number: usize, progress: get::ReadProgress) {
        let get::ReadProgress::Done { record, .. } = progress else { return };
        let coordinator = self.operations[number].coordinator;
        let seen = record.as_ref().map_or(Stamp::ZERO, |record| record.stamp);
        let coordinator = &mut self.coordinators[coordinator];
        coordinator.clock.observe(coordinator.wall_micros, seen);
        let value = record.as_ref().and_then(|record| record.live_value(0)).map(|value| value.bytes[0]);
        self.known.extend(record.zip(value).map(|(record, value)| (record.stamp, value)));
        self.operations[number].outcome = ClientOutcome::Answered(self.now(), RegisterAction::Read(value));
    }

    fn on_put_progress(&mut self, number: usize, progress: &put::WriteProgress, out: &mut Vec<SendRequest>) {
        match progress {
            put::WriteProgress::Pending => {}
            put::WriteProgress::NeedStamp { highest } => {
                let operation = &mut self.operations[number];
                let coordinator = &mut self.coordinators[operation.coordinator];
                let floor = self.gc_horizons[operation.epoch - 1].new_stamp_lower_bound();
                let stamp = coordinator.clock.issue(coordinator.wall_micros, highest.stamp.max(floor));
                let record = Record { stamp, content: content(operation.value) };
                self.written.insert(stamp, operation.value);
                let (loss, random) = (self.loss, &mut self.random);
                let unreached = [0.0; REPLICAS].map(|_| random.random_bool(loss / 2.0));
                if let ModelMachine::Put(put) = &mut operation.machine {
                    let progress = put.write(record, |replica| !unreached[replica.index()], out);
                    if let put::WriteProgress::Failed(_) = progress {
                        operation.outcome = ClientOutcome::NotApplied;
                    }
                }
            }
            put::WriteProgress::Done => {
                let moment = self.now();
                let operation = &mut self.operations[number];
                operation.outcome = ClientOutcome::Answered(moment, RegisterAction::Write(operation.value));
            }
            put::WriteProgress::Failed(failure) if !failure.may_be_applied => {
                self.operations[number].outcome = ClientOutcome::NotApplied;
            }
            put::WriteProgress::Failed(failure)
                if matches!(failure.kind, QuorumFailureKind::Refused(ReplicaRefusal::WrongEpoch { .. })) =>
            {
                self.write_again(number, out);
            }
            put::WriteProgress::Failed(_) => {}
        }
    }

    /// Queues hints for the replicas that missed a finished put, as a real node does.
    fn leave_hints(&mut self, number: usize) {
        let operation = &mut self.operations[number];
        let ModelMachine::Put(put) = &operation.machine else { return };
        if operation.hinted || !put.is_settled() {
            return;
        }
        operation.hinted = true;
        let hint = |to| {
            let question = ModelRequest::Write(put.record()?.clone());
            Some(ModelMessage::Request { asker: None, to, question, epoch: operation.epoch, repeated: false })
        };
        self.network.extend(put.missed().filter_map(hint));
    }
}

fn effective_writer_id(weakness: Weakness, drawn: u64) -> u64 {
    if weakness == Weakness::WriterShared { 0 } else { drawn }
}

pub(super) fn content(value: Option<u8>) -> Content {
    value.map_or(Content::Tombstone, |value| {
        let bytes = Bytes::from_static(&VALUES[usize::from(value)..][..1]);
        Content::Value(Value { bytes, content_type: None, expires_at: None })
    })
}
