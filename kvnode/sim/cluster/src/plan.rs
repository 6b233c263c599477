//! Draws a scenario from a seed: the cluster, the workload, and a list of faults and operator actions.
//!
//! Each seed enables a random subset of the fault kinds, which reaches rare combinations sooner than enabling all of
//! them (Groce et al., Swarm Testing, ISSTA 2012). Most seeds concentrate on a theme. At most one store is corrupted,
//! and the clocks of one zone are wrong. One store is lost, or rarely two, which may need a forced recovery. A plan is
//! plain data, so a test can also write one.
//!
//! A crash loses a random suffix of the engine's unsynced writes, and keeps, tears or loses the last entry of the
//! write-ahead log. The simulated log is only a few entries long, so it is flushed often.

use kvsim_daemon::Safeguard;
use kvsim_world::disk::Fault;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::ambush::{Ambush, AmbushFault, AmbushTrigger};
use crate::retries::Timing::{self, Behind, Right, Untimed, Wrong};
use crate::{late_messages, themes};

/// The nodes. The letter is the zone, and a node is identified by its index here.
pub(crate) const NODE_NAMES: [&str; 6] = ["a1", "b1", "c1", "c2", "a2", "b2"];

/// Continues [`NODE_NAMES`] for large clusters, with a node for each zone in turn.
pub(crate) fn node_name(index: usize) -> String {
    let generated = || format!("{}{}", ["a", "b", "c"][index % 3], index / 3 + 1);
    NODE_NAMES.get(index).map_or_else(generated, |name| (*name).to_owned())
}

/// One fault or operator action. A `usize` is an index into [`NODE_NAMES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScenarioStep {
    WaitMillis(u64),
    /// Keeps the clients idle during the next steps, which makes a long wait much cheaper.
    RestSeconds(u64),
    /// Waits until all nodes report HEALTHY. From then on, requests through any node must be decided within a bound.
    ExpectPrompt,
    /// Lifts that bound for requests through one node, until the next `ExpectPrompt`.
    Excuse(usize),
    /// From now on, a plain write must take effect within a bound, or never. The plan may harm only one node.
    ExpectTimelyPuts,
    /// Checks at once that all nodes report HEALTHY and are ready.
    ExpectHealthy,
    /// Checks at once which of the first three nodes are ready.
    #[cfg_attr(not(test), expect(dead_code, reason = "only scripted plans know the result"))]
    ExpectReady([bool; 3]),
    /// Suspends all hosts, clients included. This is a cheap way to make hourly and daily jobs due.
    SuspendSeconds(u64),
    Kill(usize),
    /// Kills a node while it is cut off, so that its peers see no connection close.
    PowerCut(usize),
    KillAll,
    Stop(usize),
    Start(usize),
    /// Stops a node, waits for its exit and starts it.
    Restart(usize),
    Pause(usize),
    Resume(usize),
    /// Cuts the link from the first node to the second.
    Cut(usize, usize),
    Isolate(usize),
    /// Blocks TCP between a node and its peers. Gossip and clients get through.
    CutStreams(usize),
    Degrade {
        delay_millis: u64,
        loss_percent: u32,
    },
    /// Loses a fifth of one node's packets.
    Lossy(usize),
    ResetConnections(usize),
    /// Holds back the requests on a node's open connections to its peers. Later connections work, and the held requests
    /// arrive once this many of their segments have overtaken them, or at the next `Heal`.
    HoldBack {
        node: usize,
        overtaken_by: u32,
    },
    /// Resets the held connections at the node's own end, so that it opens new ones at once.
    DropHeldConnections(usize),
    /// Resets the clients' connections. Until the next `Heal`, all watchers reconnect to this node.
    WatchAt(usize),
    Heal,
    SetClock {
        node: usize,
        ahead_seconds: i64,
    },
    Disk(usize, Fault),
    Wipe(usize),
    /// Deletes the data directory under an idle node. A `Wipe` must follow.
    #[cfg_attr(not(test), expect(dead_code, reason = "only scripted plans keep the node idle"))]
    DeleteFiles(usize),
    /// Restarts a node on a store that lacks its last acknowledged batches.
    Truncate(usize),
    /// Stops a node and falsifies its stored counts, as a crash under an older release does.
    Miscount(usize),
    /// Flips one bit of one record, vote or hint.
    Corrupt(usize),
    /// Makes a block of records or votes unreadable for the storage engine.
    BreakBlock(usize),
    /// Arms an ambush, replacing any earlier one.
    Arm(Ambush),
    /// Several operators add or remove a node at once.
    Race(usize),
    Add(usize),
    Drain(usize),
    Remove(usize),
    Abort,
    /// Waits up to about 10 s for the ring change to finish.
    AwaitStableRing,
    Repair,
    Compact,
    /// Has a node rewrite its store, which takes a few milliseconds on a healthy disk.
    Reclaim(usize),
    /// Writes all cold keys through a node. Other clients only read those, so their state lasts.
    PutCold(usize),
    /// Starts plain writes of all cold keys through a node, and does not wait for them.
    BeginColdWrites(usize),
    /// Starts one batch that puts `count` cold keys, from the one with the index `first` on.
    BeginColdBatch {
        node: usize,
        first: usize,
        count: usize,
    },
    /// Starts a few requests with short timeouts through a node, on keys that only this round uses.
    Burst {
        node: usize,
        round: usize,
    },
    /// Writes each cold key on the condition that it has not changed.
    SwapCold(usize),
    /// Conditionally writes each cold key, like `SwapCold`, but through all nodes at once.
    RaceCold,
    DeleteCold(usize),
    /// Deletes enough other keys to make the daily tombstone GC worthwhile.
    DeleteMany(usize),
    /// Creates short-lived keys through a node. The run then ends by checking that GC leaves nothing of dead keys.
    Churn(usize),
    /// Sends enough requests with idempotency keys to evict all results that the busiest keys store.
    Flood,
    /// Starts many clients that increment one key through a node during the next steps.
    Crowd {
        node: usize,
        seconds: u64,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct Workload {
    pub(crate) clients: usize,
    /// The number of further clients, which update the counter and the lease.
    pub(crate) updaters: usize,
    pub(crate) hot_keys: usize,
    pub(crate) most_pause_millis: u64,
    /// The share of operations that are reads or listings, in percent.
    pub(crate) read_percent: u32,
    /// The shares of writes with `consistency=all`, an idempotency key, a condition and a TTL, in percent.
    pub(crate) all_percent: u32,
    pub(crate) named_percent: u32,
    pub(crate) conditional_percent: u32,
    pub(crate) ttl_percent: u32,
    /// The shares of requests with an idempotency key that use a session, and whose first attempt a proxy holds back.
    pub(crate) session_percent: u32,
    pub(crate) held_percent: u32,
    /// The shares of such requests that send `Idempotency-Key`, and that reuse the key of a different request by mistake.
    pub(crate) standard_percent: u32,
    pub(crate) reused_percent: u32,
    /// The proxy picks one of these delays. It also delivers all attempts when the faults end.
    pub(crate) hold_millis: &'static [u64],
    /// The `Kv-Issued` behaviours, assigned to clients in turn.
    pub(crate) timings: &'static [Timing],
    /// The first two watchers move between nodes. Each further one is pinned to its own node.
    pub(crate) watchers: usize,
    /// The number of further watchers, each of one key. All of them move between nodes.
    pub(crate) key_watchers: usize,
}

/// The complete description of one run.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// The first `members` nodes form the first ring. The rest of the `hosts` run outside it.
    pub(crate) members: usize,
    pub(crate) hosts: usize,
    pub(crate) partitions: u32,
    pub(crate) replicas: usize,
    /// Whether hints are collected for only a few seconds, so that whole partitions have to be pushed.
    pub(crate) has_short_hints: bool,
    pub(crate) workload: Workload,
    pub(crate) steps: Vec<ScenarioStep>,
    /// Whether a new cluster replaces this one at the end, as after a restore.
    pub(crate) has_successor: bool,
    /// Whether the nodes require tokens, and operators change them.
    pub(crate) has_tokens: bool,
    /// The safeguard that is switched off.
    pub(crate) without: Option<Safeguard>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    Restart,
    Outage,
    Pause,
    Partition,
    Network,
    Clock,
    Disk,
    Loss,
    Corruption,
    Ring,
    Gc,
    Suspension,
    Ambush,
    LeaveAndReturn,
    /// An ambush that kills nodes at a step of a conditional write. Only [`apply_lock_theme`] enables it.
    CrashInWrite,
}

const DISK_FAULTS: [Fault; 8] = [
    Fault::Slow,
    Fault::Hung,
    Fault::HungSyncs,
    Fault::Low,
    Fault::NearlyFull,
    Fault::Filled,
    Fault::Full,
    Fault::FailingSyncs,
];

const FAULT_KINDS: [FaultKind; 14] = [
    FaultKind::Restart,
    FaultKind::Outage,
    FaultKind::Pause,
    FaultKind::Partition,
    FaultKind::Network,
    FaultKind::Clock,
    FaultKind::Disk,
    FaultKind::Loss,
    FaultKind::Corruption,
    FaultKind::Ring,
    FaultKind::Gc,
    FaultKind::Suspension,
    FaultKind::Ambush,
    FaultKind::LeaveAndReturn,
];

impl Plan {
    pub(crate) fn random(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let count = pick(&mut random, &[1, 2, 2, 3, 3, 4, 6, FAULT_KINDS.len()]);
        let mut kinds: Vec<FaultKind> = FAULT_KINDS.sample(&mut random, count).copied().collect();
        kinds.extend(random.random::<bool>().then_some(FaultKind::Restart));
        let members =
            pick(&mut random, &[3, 3, 3, 3, 4, 5]).max(3 + usize::from(kinds.contains(&FaultKind::LeaveAndReturn)));
        let replicas = if members == 5 && random.random_ratio(1, 3) { 5 } else { 3 };
        let hosts = members + usize::from(kinds.contains(&FaultKind::Ring));
        let mut workload = Workload {
            clients: random.random_range(2..=4),
            updaters: pick(&mut random, &[0, 0, 3]),
            hot_keys: pick(&mut random, &[1, 2, 4, 8]),
            most_pause_millis: pick(&mut random, &[400, 1000, 3000]),
            read_percent: pick(&mut random, &[30, 80]),
            all_percent: pick(&mut random, &[0, 20, 60]),
            named_percent: pick(&mut random, &[0, 70, 70]),
            conditional_percent: pick(&mut random, &[0, 50, 100]),
            ttl_percent: pick(&mut random, &[0, 30, 90]),
            session_percent: pick(&mut random, &[0, 70]),
            held_percent: pick(&mut random, &[0, 10]),
            standard_percent: if seed.is_multiple_of(3) { 0 } else { 40 },
            reused_percent: if seed % 5 < 2 { 10 } else { 0 },
            hold_millis: &[2, 300, 3000, 15_000, 45_000, 600_000],
            timings: pick::<&[Timing]>(&mut random, &[&[Right], &[Right, Untimed], &[Right, Wrong, Untimed, Behind]]),
            watchers: pick(&mut random, &[0, 2, 2 + members]),
            key_watchers: if seed.is_multiple_of(2) { 0 } else { 4 },
        };
        let partitions = pick(&mut random, &[2, 4, 8]);
        let has_short_hints = random.random_ratio(1, 5);
        let has_successor = random.random_ratio(1, 8);
        // Themes use a separate random stream, so that changing one leaves the plans of the other seeds unchanged.
        let mut theme = StdRng::seed_from_u64(!seed);
        let theme_number = theme.random_range(0..10);
        if theme_number == 0 {
            apply_lock_theme(&mut theme, &mut workload, &mut kinds);
        }
        let mut steps = StepGenerator::new(random, hosts, kinds).generate();
        if theme.random_ratio(1, 4) {
            steps = insert_reclaim_steps(&mut theme, hosts, steps);
        }
        // A stream of its own again, which leaves the themes as they are.
        let mut churn = StdRng::seed_from_u64(seed.rotate_left(32) ^ 1);
        if churn.random_ratio(1, 4) {
            steps = insert_churn_steps(&mut churn, hosts, steps);
        }
        let plan = Self {
            seed,
            members,
            hosts,
            partitions,
            replicas,
            has_short_hints,
            workload,
            steps,
            has_successor,
            has_tokens: theme_number == 9,
            // The rings of release 0.8.0 and earlier start without a GC horizon.
            without: (seed % 4 == 3 && !has_successor).then_some(Safeguard::FirstHorizon),
        };
        match theme_number {
            1 | 2 => themes::one_faulty_node(&mut theme, &plan),
            3 => themes::late_attempts_plan(&mut theme, &plan),
            4 => themes::lasting_fault(&mut theme, &plan),
            5 if theme.random() => themes::wrong_zone(&mut theme, &plan),
            5 => single_node(theme, &plan),
            6 if theme.random() => themes::crowded_key(&mut theme, &plan),
            7 if theme.random() => themes::failed_coordinator(&mut theme, &plan),
            6..=8 if theme.random_ratio(2, 3) => late_messages::plan(&mut theme, &plan),
            _ => plan,
        }
    }

    /// Whether the plan has a step whose variant has this name.
    pub(crate) fn has_step(&self, name: &str) -> bool {
        self.steps.iter().any(|step| format!("{step:?}").split(['(', ' ']).next() == Some(name))
    }

    pub(crate) fn has_wrong_clock(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, ScenarioStep::SetClock { .. }))
    }
}

/// Concentrates a plan on locks and leases: conditional writes with TTLs, and crashes in the middle of them.
fn apply_lock_theme(random: &mut StdRng, workload: &mut Workload, kinds: &mut Vec<FaultKind>) {
    (workload.conditional_percent, workload.ttl_percent) = (100, pick(random, &[60, 90]));
    workload.most_pause_millis = 400;
    kinds.truncate(1);
    kinds.extend([FaultKind::CrashInWrite; 3]);
}

/// A ring of one node, with the faults that it can survive.
fn single_node(mut random: StdRng, plan: &Plan) -> Plan {
    use FaultKind::{CrashInWrite, Gc, Outage, Pause, Suspension};
    let kinds = vec![Outage, Pause, Gc, Gc, Suspension, CrashInWrite];
    let steps = StepGenerator::new(StdRng::from_rng(&mut random), 1, kinds).generate();
    let steps = insert_churn_steps(&mut random, 1, steps);
    let workload = Workload { watchers: plan.workload.watchers.min(2), ..plan.workload };
    Plan { members: 1, hosts: 1, replicas: 1, workload, steps, ..*plan }
}

/// Inserts `Churn` steps: at the start, into each ambush, and after some other steps.
fn insert_churn_steps(random: &mut StdRng, hosts: usize, steps: Vec<ScenarioStep>) -> Vec<ScenarioStep> {
    let mut all = vec![ScenarioStep::Churn(0)];
    for step in steps {
        all.push(step);
        if matches!(step, ScenarioStep::Arm(_)) || random.random_ratio(1, 8) {
            all.push(ScenarioStep::Churn(random.random_range(0..hosts)));
        }
    }
    all
}

/// Inserts `Reclaim` steps, mostly just before a fault on the same node.
fn insert_reclaim_steps(random: &mut StdRng, hosts: usize, steps: Vec<ScenarioStep>) -> Vec<ScenarioStep> {
    use ScenarioStep::*;
    let mut all = Vec::new();
    for step in steps {
        let node = match step {
            Kill(node) | PowerCut(node) | Stop(node) | Disk(node, _) | Corrupt(node) | BreakBlock(node) => Some(node),
            _ => (step == KillAll || random.random_ratio(1, 10)).then(|| random.random_range(0..hosts)),
        };
        all.extend(node.into_iter().flat_map(|node| [Reclaim(node), WaitMillis(random.random_range(0..8))]));
        all.push(step);
    }
    all
}

pub(crate) fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("at least one choice")
}

/// Generates the random steps of a plan.
struct StepGenerator {
    random: StdRng,
    hosts: usize,
    kinds: Vec<FaultKind>,
    /// The one node whose clock may be wrong.
    clock_node: usize,
    steps: Vec<ScenarioStep>,
    /// The steps that will end the active faults.
    endings: Vec<ScenarioStep>,
}

impl StepGenerator {
    fn new(mut random: StdRng, hosts: usize, kinds: Vec<FaultKind>) -> Self {
        let clock_node = random.random_range(0..hosts);
        Self { random, hosts, kinds, clock_node, steps: vec![ScenarioStep::PutCold(0)], endings: Vec::new() }
    }

    /// Generates the steps. The more faults overlap, the likelier one ends, since a cluster without quorums tests
    /// little.
    fn generate(mut self) -> Vec<ScenarioStep> {
        let most_steps = pick(&mut self.random, &[12, 12, 16, 32]);
        for _ in 0..self.random.random_range(most_steps / 2..most_steps) {
            let active = self.endings.len();
            if self.random.random_range(0..3) < active {
                let ending = self.endings.remove(self.random.random_range(0..active));
                self.steps.push(ending);
            } else if let Some(&kind) = self.kinds.choose(&mut self.random) {
                self.start_fault(kind);
            }
            let max_wait_millis = pick(&mut self.random, &[20, 500, 500, 3000, 8000]);
            self.steps.push(ScenarioStep::WaitMillis(self.random.random_range(0..max_wait_millis)));
        }
        self.steps
    }

    fn start_fault(&mut self, kind: FaultKind) {
        use ScenarioStep::*;
        let node = self.random.random_range(0..self.hosts);
        let other = self.random.random_range(0..self.hosts);
        let random = &mut self.random;
        let (steps, ending) = match kind {
            FaultKind::Restart if random.random_ratio(1, 10) => (vec![Miscount(node)], Some(Start(node))),
            FaultKind::Restart => (vec![pick(random, &[Kill(node), PowerCut(node), Stop(node)])], Some(Start(node))),
            FaultKind::Outage => {
                let down = WaitMillis(pick(random, &[10, 2000, 8000]));
                ([KillAll, down].into_iter().chain((0..self.hosts).map(Start)).collect(), None)
            }
            FaultKind::Pause => (vec![Pause(node)], Some(Resume(node))),
            FaultKind::Partition => {
                (vec![pick(random, &[Cut(node, other), Cut(other, node), Isolate(node)])], Some(Heal))
            }
            FaultKind::Network => (network_fault(random, node), Some(Heal)),
            FaultKind::Clock => {
                let ahead_seconds = pick(random, &[0, 3, -3, -90, 7200, 7200, -7200]);
                (vec![SetClock { node: self.clock_node, ahead_seconds }], None)
            }
            FaultKind::Disk => (vec![Disk(node, pick(random, &DISK_FAULTS))], Some(Disk(node, Fault::None))),
            FaultKind::Loss => {
                let second = random.random_ratio(1, 8).then_some(Wipe(other));
                ([pick(random, &[Wipe(node), Wipe(node), Truncate(node)])].into_iter().chain(second).collect(), None)
            }
            FaultKind::Corruption => (vec![pick(random, &[Corrupt(node), Corrupt(node), BreakBlock(node)])], None),
            FaultKind::Ring => {
                let spare = self.hosts - 1;
                let change =
                    pick(random, &[Add(node), Add(spare), Remove(node), Remove(node), Drain(node), Race(node)]);
                (vec![change, pick(random, &[AwaitStableRing, AwaitStableRing, WaitMillis(0), Abort])], None)
            }
            FaultKind::Gc => {
                let choices: [&[ScenarioStep]; 6] = [
                    &[PutCold(node)],
                    &[SwapCold(node)],
                    &[RaceCold],
                    &[DeleteCold(node), Compact, WaitMillis(16_000)],
                    &[Compact],
                    &[Repair],
                ];
                (pick(random, &choices).to_vec(), None)
            }
            FaultKind::Suspension => {
                let suspend = SuspendSeconds(pick(random, &[700, 3700, 3700, 90_000]));
                let is_gc_due = suspend == SuspendSeconds(90_000) && random.random_ratio(1, 16);
                let garbage = is_gc_due.then_some(DeleteMany(node));
                (garbage.into_iter().chain([suspend, WaitMillis(3000), suspend]).collect(), None)
            }
            FaultKind::Ambush => (vec![Arm(draw_ambush(random))], None),
            FaultKind::CrashInWrite => (crash_in_write(random), None),
            FaultKind::LeaveAndReturn => leave_and_return(random, node, other),
        };
        self.steps.extend(steps);
        self.endings.extend(ending);
        if matches!(kind, FaultKind::Loss | FaultKind::Corruption | FaultKind::LeaveAndReturn) {
            self.kinds.retain(|other| *other != kind);
        }
    }
}

/// Returns steps that harm the network without cutting a link.
fn network_fault(random: &mut StdRng, node: usize) -> Vec<ScenarioStep> {
    use ScenarioStep::*;
    let hold = HoldBack { node, overtaken_by: random.random_range(1..100) };
    if random.random_ratio(1, 4) {
        return vec![hold, WaitMillis(pick(random, &[50, 2100])), DropHeldConnections(node)];
    }

    let degrade = Degrade { delay_millis: pick(random, &[10, 300]), loss_percent: pick(random, &[1, 20]) };
    vec![pick(random, &[degrade, Lossy(node), WatchAt(node), ResetConnections(node), hold])]
}

/// Returns steps that kill one node or all of them in the middle of a write.
fn crash_in_write(random: &mut StdRng) -> Vec<ScenarioStep> {
    let at =
        pick(random, &[AmbushTrigger::Promise, AmbushTrigger::Accept, AmbushTrigger::Accept, AmbushTrigger::Record]);
    let strike = pick(random, &[AmbushFault::Kill, AmbushFault::KillAll, AmbushFault::KillAll]);
    let ambush = Ambush { at, strike, ..draw_ambush(random) };
    vec![ScenarioStep::Arm(ambush), ScenarioStep::WaitMillis(ambush.millis)]
}

fn draw_ambush(random: &mut StdRng) -> Ambush {
    use AmbushTrigger::{Accept, Epoch, Hint, Progress, Promise, Record, RingVote};
    Ambush {
        at: pick(random, &[Record, Record, Hint, Promise, Accept, Accept, Accept, RingVote, Epoch, Progress]),
        skip: pick(random, &[0, 0, 1, 2]),
        strike: pick(
            random,
            &[
                AmbushFault::Kill,
                AmbushFault::KillAll,
                AmbushFault::KillAll,
                AmbushFault::Pause,
                AmbushFault::Isolate,
                AmbushFault::Disk(Fault::Hung),
            ],
        ),
        millis: pick(random, &[10, 1500, 4000, 8000]),
    }
}

/// A node is removed and later added again. It may miss a tombstone GC, and may have a fault as it leaves and returns.
fn leave_and_return(random: &mut StdRng, node: usize, other: usize) -> (Vec<ScenarioStep>, Option<ScenarioStep>) {
    use ScenarioStep::*;
    let before = pick(random, &[Cut(node, other), Cut(other, node), Heal]);
    let meanwhile = pick(random, &[DeleteCold(other), DeleteCold(other), PutCold(other)]);
    let (fault, ending) = pick(random, &[(Kill(node), Start(node)), (Pause(node), Resume(node)), (Heal, Heal)]);
    let leaves = [before, PutCold(node), Remove(node), AwaitStableRing];
    let returns = [meanwhile, Compact, WaitMillis(pick(random, &[1000, 16_000, 16_000])), Add(node), fault];
    ([&leaves[..], &returns].concat(), Some(ending))
}
