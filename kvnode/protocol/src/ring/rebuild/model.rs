//! Model test of reads and writes to one key while a lost replica is replaced and rebuilt, or while a replica moves to
//! another node, including aborted moves.
//!
//! Coordinators run the real state machines and may use any decided epoch, as if they had been suspended. The old
//! replica may be dead or still responding. Replicas adopt epochs at random times, crash, and acknowledge only synced
//! writes. The invariant is that no operation misses what an earlier completed one wrote or read. For each protocol
//! rule, one test removes it and expects a violation.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;
use crate::quorum::Consistency;
use crate::record::{Content, Record, version_of};
use crate::register::ReplicaReply;
use crate::register::get::{self, QuorumRead};
use crate::register::put::{self, QuorumWrite};
use crate::register::replicas::{
    MovingReplica, Participants, QuorumEvent, ReplicaIndex, ReplicaRequestKind, SendRequest,
};
use crate::ring::epoch::{NodeState, RingNode};
use crate::ring::rebalance::{self, RebalanceNodeChanges};
use crate::ring::replacement::{self, EpochAuthor, replace};
use crate::ring::samples::{epoch, node};
use crate::stamp::Stamp;

const EVENTS: usize = 400;
const OPERATIONS: usize = 8;
const PARTITION: PartitionId = PartitionId(0);
/// Index of the node that is lost, and of the one that takes its place.
const LOST: usize = 0;
const NEWCOMER: usize = 3;
/// Zones by replica index.
const ZONES: [u8; 4] = [0, 1, 2, 0];

/// A protocol rule that a test removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InjectedBug {
    None,
    /// Replicas serve requests from older epochs.
    NoFence,
    /// A write's epoch is checked on arrival, but not again once it is durable.
    JudgedOnArrivalOnly,
    /// A partition counts as complete after merging from a single source.
    OneSource,
    /// Sources need not have adopted the epoch of the replacement.
    SourcesNotFenced,
    /// The new replica votes before it has merged the partition.
    VotesBeforeMerge,
    /// A write that is retried under a newer epoch still counts its earlier acknowledgements.
    CountsEarlierAcks,
    /// During a move, a quorum of the old replica set is enough.
    OldReplicasOnly,
    /// During a move, a quorum of the new replica set is enough.
    NewReplicasOnly,
    /// A move ends before the new node has merged.
    ArrivesBeforeMerge,
}

/// The ring change under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RingScenario {
    /// A node that lost its disk comes back and is rebuilt.
    Replaced,
    /// One node joins and another leaves.
    Moved,
    /// Like `Moved`, but the rebalance is aborted.
    BrokenOff,
}

#[derive(Default)]
struct Replica {
    ring: Option<Arc<RingEpoch>>,
    durable: Option<Record>,
    /// Unsynced writes, each with the request that awaits it.
    pending: Vec<(Record, RequestOrigin)>,
    progress: Option<RebuildProgress>,
    gone: bool,
}

/// Identifies a request to a replica, so that its reply can be routed back.
#[derive(Clone, Copy)]
struct RequestOrigin {
    operation: usize,
    attempt: usize,
    epoch: EpochNumber,
    to: ReplicaIndex,
}

enum Machine {
    Get(QuorumRead),
    Put(QuorumWrite),
}

struct Operation {
    machine: Machine,
    epoch: Arc<RingEpoch>,
    /// The attempt number, incremented on each retry under a newer epoch.
    attempt: usize,
    /// Acknowledgements of all attempts.
    acknowledged: Vec<QuorumEvent>,
    invoked: usize,
    /// Completion time, and the stamp that was written or read.
    completed: Option<(usize, Stamp)>,
}

enum Message {
    Request { sender: RequestOrigin, ask: ReplicaRequestKind, record: Option<Record> },
    Event { sender: RequestOrigin, event: QuorumEvent },
}

struct World {
    random: StdRng,
    weakness: InjectedBug,
    /// All epochs of the scenario. The first `decided` have been decided so far.
    epochs: Vec<Arc<RingEpoch>>,
    decided: usize,
    replicas: [Replica; 4],
    merge: Option<PartitionMerge>,
    operations: Vec<Operation>,
    network: Vec<Message>,
    moment: usize,
}

fn id(index: usize) -> NodeId {
    NodeId::from_bits(index as u128 + 1)
}

fn epochs(scenario: RingScenario) -> Vec<Arc<RingEpoch>> {
    let first = epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]);
    let author = || EpochAuthor { name: "b2".parse().expect("a name"), at_micros: 7 };
    let newcomer = |number| RingNode { id: id(NEWCOMER), ..node(number, "a") };
    let options = || RebalanceNodeChanges { join: vec![newcomer(4)], states: vec![(id(LOST), NodeState::Leaving)] };
    let second = match scenario {
        RingScenario::Replaced => replace(&first, id(LOST), newcomer(1), author()),
        RingScenario::Moved | RingScenario::BrokenOff => rebalance::begin(&first, &options(), author()),
    };
    let second = second.expect("possible");
    let third = match scenario {
        RingScenario::Replaced => replacement::finish(&second, id(NEWCOMER), author()),
        RingScenario::Moved => rebalance::complete_moves_to(&second, id(NEWCOMER), author()),
        RingScenario::BrokenOff => rebalance::abort(&second, author()),
    };
    [first, second, third.expect("possible")].map(Arc::new).into()
}

/// Returns the replicas to contact under an epoch, and the move in progress, if any.
fn replicas_to_contact(ring: &RingEpoch) -> (Vec<ReplicaIndex>, Option<MovingReplica>) {
    let moving =
        ring.move_of(PARTITION).map(|it| MovingReplica { from: ReplicaIndex(it.position), to: ReplicaIndex(3) });
    ((0..3 + u8::from(moving.is_some())).map(ReplicaIndex).collect(), moving)
}

impl World {
    fn new(seed: u64, weakness: InjectedBug, epochs: &[Arc<RingEpoch>]) -> Self {
        let mut replicas: [Replica; 4] = Default::default();
        replicas[..3].iter_mut().for_each(|replica| replica.ring = Some(Arc::clone(&epochs[0])));
        let operations = Vec::new();
        let network = Vec::new();
        let random = StdRng::seed_from_u64(seed);
        Self {
            random,
            weakness,
            epochs: epochs.to_vec(),
            decided: 1,
            replicas,
            merge: None,
            operations,
            network,
            moment: 0,
        }
    }

    fn run(mut self) -> Self {
        for _ in 0..EVENTS {
            match self.random.random_range(0..100) {
                0..3 => self.start(),
                3..5 => self.decide(),
                5..9 => self.adopt(),
                9..15 => self.pull(),
                15 => self.crash(),
                16 => self.replicas[LOST].gone |= self.random.random_bool(0.3),
                17 => self.fire_timer(),
                18..45 => self.sync(),
                _ => self.deliver(),
            }
        }
        self
    }

    fn now(&mut self) -> usize {
        self.moment += 1;
        self.moment
    }

    /// Decides the next epoch. A change can start or be aborted at any time, but completes only after the merge.
    fn decide(&mut self) {
        let merged = self.replicas[NEWCOMER].progress.is_some()
            || self.weakness == InjectedBug::ArrivesBeforeMerge
            || self.admits(NEWCOMER, EpochNumber(2)).is_ok() && self.weakness == InjectedBug::VotesBeforeMerge;
        let held = self.epochs[2].rebalance().is_some();
        if self.decided == 1 || (self.decided == 2 && (merged || held)) {
            self.decided += 1;
        }
    }

    fn adopt(&mut self) {
        let index = self.random.random_range(0..4);
        let to = self.random.random_range(0..self.decided);
        let replica = &mut self.replicas[index];
        let epoch = &self.epochs[to];
        let own = replica.ring.as_ref().map_or(EpochNumber(0), |ring| ring.number());
        if epoch.number() > own && (own.0 > 0 || epoch.node(id(index)).is_some()) {
            replica.ring = Some(Arc::clone(epoch));
        }
    }

    fn admits(&self, index: usize, epoch: EpochNumber) -> Result<(), ReplicaRefusal> {
        let replica = &self.replicas[index];
        let ring = replica.ring.as_deref();
        let mut progress = replica.progress.clone();
        let rebuild = ring.and_then(|ring| ring.rebuild_of(id(index)));
        if let Some(rebuild) = rebuild.filter(|_| self.weakness == InjectedBug::VotesBeforeMerge) {
            progress = Some(RebuildProgress::new(rebuild.since, 4).with(PARTITION));
        }
        let own = ring.map_or(EpochNumber(0), RingEpoch::number);
        let epoch = if self.weakness == InjectedBug::NoFence { own.max(epoch) } else { epoch };
        check_fence(ring, progress.as_ref(), id(index), epoch, PARTITION)
    }

    /// Atomically merges one source's durable record into the new node.
    fn pull(&mut self) {
        let newcomer = &self.replicas[NEWCOMER];
        let copies = |ring: &Arc<RingEpoch>| ring.number() == EpochNumber(2);
        let Some(ring) = newcomer.ring.clone().filter(copies) else { return };
        let required = if self.weakness == InjectedBug::OneSource { 1 } else { 2 };
        let merge =
            self.merge.get_or_insert_with(|| PartitionMerge::start_with(&ring, id(NEWCOMER), PARTITION, required));
        let known = merge.missing().filter_map(|node| (0..3).find(|index| id(*index) == node));
        let missing: Vec<usize> = known.filter(|index| !self.replicas[*index].gone).collect();
        let Some(&source) = missing.choose(&mut self.random) else { return };
        if self.admits(source, ring.number()).is_err() && self.weakness != InjectedBug::SourcesNotFenced {
            return;
        }
        let found = self.replicas[source].durable.clone();
        let newcomer = &mut self.replicas[NEWCOMER];
        newcomer.durable = newcomer.durable.take().into_iter().chain(found).max_by_key(|record| record.stamp);
        let Some(merge) = &mut self.merge else { return };
        merge.merged_from(id(source));
        let rebuilt = ring.rebuild_of(id(NEWCOMER)).map(|rebuild| rebuild.since);
        let since = rebuilt.or(ring.rebalance().map(|rebalance| rebalance.since));
        if let Some(since) = since.filter(|_| merge.is_complete()) {
            newcomer.progress = Some(RebuildProgress::new(since, 4).with(PARTITION));
        }
    }

    fn crash(&mut self) {
        let index = self.random.random_range(0..4);
        self.replicas[index].pending.clear();
        if index == NEWCOMER {
            self.merge = None;
        }
    }

    /// Starts an operation under any decided epoch, which simulates a stale coordinator.
    fn start(&mut self) {
        if self.operations.len() == OPERATIONS {
            return;
        }
        let epoch = Arc::clone(&self.epochs[self.random.random_range(0..self.decided)]);
        let (mut preference, moving) = self.asked(&epoch);
        preference.shuffle(&mut self.random);
        let mut out = Vec::new();
        let asked = Participants { preference: &preference, moving };
        let machine = if self.random.random_bool(0.6) {
            Machine::Get(QuorumRead::start(asked, Consistency::Quorum, &mut out))
        } else {
            Machine::Put(QuorumWrite::start(asked, &ZONES, Consistency::Quorum, &mut out).0)
        };
        let invoked = self.now();
        self.operations.push(Operation {
            machine,
            epoch,
            attempt: 0,
            acknowledged: Vec::new(),
            invoked,
            completed: None,
        });
        self.send(self.operations.len() - 1, out);
    }

    fn asked(&self, ring: &RingEpoch) -> (Vec<ReplicaIndex>, Option<MovingReplica>) {
        let (all, moving) = replicas_to_contact(ring);
        let without = |one: ReplicaIndex| (all.iter().copied().filter(|it| *it != one).collect(), None);
        match (moving, self.weakness) {
            (Some(moving), InjectedBug::OldReplicasOnly) => without(moving.to),
            (Some(moving), InjectedBug::NewReplicasOnly) => without(moving.from),
            _ => (all, moving),
        }
    }

    fn send(&mut self, operation: usize, out: Vec<SendRequest>) {
        let it = &self.operations[operation];
        let record = match &it.machine {
            Machine::Get(get) => get.record().cloned(),
            Machine::Put(put) => put.record().cloned(),
        };
        let attempt = it.attempt;
        let epoch = it.epoch.number();
        let message = |send: SendRequest| {
            let sender = RequestOrigin { operation, attempt, epoch, to: send.to };
            Message::Request { sender, ask: send.ask, record: record.clone() }
        };
        self.network.extend(out.into_iter().map(message));
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let index = self.random.random_range(0..self.network.len());
        match self.network.swap_remove(index) {
            Message::Request { sender, ask, record } => self.handle_request(sender, ask, record),
            Message::Event { sender, event } => {
                let operation = &mut self.operations[sender.operation];
                if matches!(event, QuorumEvent::Reply { reply: ReplicaReply::Written, .. }) {
                    operation.acknowledged.push(event.clone());
                }
                if operation.attempt == sender.attempt {
                    self.feed_event(sender.operation, event);
                }
            }
        }
    }

    fn handle_request(&mut self, sender: RequestOrigin, ask: ReplicaRequestKind, record: Option<Record>) {
        let from = sender.to;
        let ring = self.epochs.iter().find(|ring| ring.number() == sender.epoch).expect("a decided epoch");
        let node = ring.replicas(PARTITION).chain(ring.arriving(PARTITION)).nth(from.index()).expect("it is there").id;
        let index = (0..4).find(|index| id(*index) == node).expect("one of the four");
        let admitted = self.admits(index, sender.epoch);
        let replica = &mut self.replicas[index];
        if replica.gone {
            let event = QuorumEvent::Unreached { from, ask, may_have_acted: true };
            return self.network.push(Message::Event { sender, event });
        }
        let latest = replica.pending.iter().map(|(record, _)| record).chain(&replica.durable).max_by_key(|it| it.stamp);
        let reply = match (admitted, ask, record) {
            (Err(refusal), ..) => ReplicaReply::Refused(refusal),
            (Ok(()), ReplicaRequestKind::Write, Some(record)) => return replica.pending.push((record, sender)),
            (Ok(()), ReplicaRequestKind::Read, _) => ReplicaReply::Record(replica.durable.clone()),
            (Ok(()), ReplicaRequestKind::LatestVersion, _) => ReplicaReply::Version(version_of(latest)),
            (Ok(()), ..) => ReplicaReply::Version(version_of(replica.durable.as_ref())),
        };
        self.network.push(Message::Event { sender, event: QuorumEvent::Reply { from, ask, reply } });
    }

    /// A random replica syncs its oldest write, and rechecks the epoch before acknowledging it.
    fn sync(&mut self) {
        let index = self.random.random_range(0..4);
        let replica = &mut self.replicas[index];
        if replica.pending.is_empty() {
            return;
        }
        let (record, sender) = replica.pending.remove(0);
        replica.durable = replica.durable.take().into_iter().chain([record]).max_by_key(|record| record.stamp);
        let reply = match self.admits(index, sender.epoch) {
            Err(refusal) if self.weakness != InjectedBug::JudgedOnArrivalOnly => ReplicaReply::Refused(refusal),
            _ => ReplicaReply::Written,
        };
        let event = QuorumEvent::Reply { from: sender.to, ask: ReplicaRequestKind::Write, reply };
        self.network.push(Message::Event { sender, event });
    }

    fn fire_timer(&mut self) {
        if !self.operations.is_empty() {
            let operation = self.random.random_range(0..self.operations.len());
            let event = if self.random.random_bool(0.5) { QuorumEvent::Hedge } else { QuorumEvent::Deadline };
            self.feed_event(operation, event);
        }
    }

    fn feed_event(&mut self, operation: usize, event: QuorumEvent) {
        let mut out = Vec::new();
        let now = self.now();
        let it = &mut self.operations[operation];
        match &mut it.machine {
            Machine::Get(machine) => {
                if let get::ReadProgress::Done { record, .. } = machine.on_event(event, &mut out) {
                    it.completed = it.completed.or(Some((now, version_of(record.as_ref()).stamp)));
                }
            }
            Machine::Put(machine) => match machine.on_event(event, &mut out) {
                put::WriteProgress::NeedStamp { highest } => {
                    let stamp = Stamp { time: highest.stamp.time + 1, writer: operation as u64, rmw: 0 };
                    machine.write(Record { stamp, content: Content::Tombstone }, |_| true, &mut out);
                }
                put::WriteProgress::Done => {
                    it.completed = machine.record().map(|record| (now, record.stamp));
                }
                put::WriteProgress::Pending => {}
                put::WriteProgress::Failed(_) => return self.send_again(operation),
            },
        }
        self.send(operation, out);
    }

    /// Retries a refused write under a newer epoch, with the same record.
    fn send_again(&mut self, operation: usize) {
        let newest = Arc::clone(&self.epochs[self.decided - 1]);
        let it = &mut self.operations[operation];
        let Machine::Put(machine) = &it.machine else { return };
        let Some(record) = machine.record().cloned().filter(|_| newest.number() > it.epoch.number()) else { return };
        let mut out = Vec::new();
        let (preference, moving) = replicas_to_contact(&newest);
        let asked = Participants { preference: &preference, moving };
        let mut again = QuorumWrite::of_chosen(asked, &ZONES, Consistency::Quorum);
        again.write(record, |_| true, &mut out);
        (it.machine, it.epoch, it.attempt) = (Machine::Put(again), newest, it.attempt + 1);
        self.send(operation, out);
        if self.weakness == InjectedBug::CountsEarlierAcks {
            let earlier = std::mem::take(&mut self.operations[operation].acknowledged);
            earlier.into_iter().for_each(|event| self.feed_event(operation, event));
        }
    }

    /// Finds an operation that missed the result of one that completed before it began.
    fn violation(&self) -> Option<String> {
        for earlier in &self.operations {
            let Some((answered, stamp)) = earlier.completed else { continue };
            for later in self.operations.iter().filter(|later| later.invoked > answered) {
                let Some((_, seen)) = later.completed else { continue };
                let is_write = matches!(later.machine, Machine::Put(_));
                if seen < stamp || (is_write && seen == stamp) {
                    return Some(format!("{stamp:?} was answered, then {seen:?}"));
                }
            }
        }
        None
    }
}

fn first_violation(scenario: RingScenario, weakness: InjectedBug, seeds: u64) -> Option<String> {
    let epochs = epochs(scenario);
    let violation = |seed| World::new(seed, weakness, &epochs).run().violation();
    (0..seeds).find_map(|seed| violation(seed).map(|what| format!("seed {seed}: {what}")))
}

fn assert_model_detects(scenario: RingScenario, weakness: InjectedBug) {
    let found = first_violation(scenario, weakness, 100_000);
    assert!(found.is_some(), "{scenario:?} without {weakness:?} was not refuted: the model is too weak");
}

fn assert_invariant_holds(scenario: RingScenario) {
    assert_eq!(first_violation(scenario, InjectedBug::None, 20_000), None);
    let epochs = epochs(scenario);
    let mut answered = 0;
    let mut finished = 0;
    for seed in 0..500 {
        let world = World::new(seed, InjectedBug::None, &epochs).run();
        answered += world.operations.iter().filter(|operation| operation.completed.is_some()).count();
        finished += usize::from(world.replicas[NEWCOMER].progress.is_some());
    }
    assert!(answered > 1200 && finished > 40, "{answered} answers, {finished} merges in 500 schedules");
}

#[test]
fn linearizable_during_replacement() {
    assert_invariant_holds(RingScenario::Replaced);
}

#[test]
fn linearizable_during_move() {
    assert_invariant_holds(RingScenario::Moved);
}

#[test]
fn linearizable_during_aborted_move() {
    assert_invariant_holds(RingScenario::BrokenOff);
}

#[test]
fn refuted_missing_fence() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::NoFence);
    assert_model_detects(RingScenario::Moved, InjectedBug::NoFence);
}

#[test]
fn refuted_missing_epoch_recheck() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::JudgedOnArrivalOnly);
    assert_model_detects(RingScenario::Moved, InjectedBug::JudgedOnArrivalOnly);
}

#[test]
fn refuted_merge_from_one_source() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::OneSource);
    assert_model_detects(RingScenario::Moved, InjectedBug::OneSource);
}

#[test]
fn refuted_unfenced_sources() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::SourcesNotFenced);
    assert_model_detects(RingScenario::Moved, InjectedBug::SourcesNotFenced);
}

#[test]
fn refuted_voting_before_merge() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::VotesBeforeMerge);
}

#[test]
fn refuted_acks_from_earlier_epoch() {
    assert_model_detects(RingScenario::Replaced, InjectedBug::CountsEarlierAcks);
}

#[test]
fn refuted_quorum_of_old_replicas_only() {
    assert_model_detects(RingScenario::Moved, InjectedBug::OldReplicasOnly);
}

#[test]
fn refuted_quorum_of_new_replicas_only() {
    assert_model_detects(RingScenario::Moved, InjectedBug::NewReplicasOnly);
    assert_model_detects(RingScenario::BrokenOff, InjectedBug::NewReplicasOnly);
}

#[test]
fn refuted_move_completed_before_merge() {
    assert_model_detects(RingScenario::Moved, InjectedBug::ArrivesBeforeMerge);
}
