//! Runs whole rolls against simulated clusters in virtual time, with seeded faults and kills of kvctl.
//!
//! Invariants: the roll costs no partition its quorum, never disrupts two zones at once, terminates, can be finished
//! with `--resume`, and leaves no node drained. A failure prints its seed.

mod durations;
mod invariants;
mod maintenance;
mod rules;
mod world;

use std::time::Duration;

use durations::Durations;
use world::{FaultRates, RollSimRng, SimRollCluster};

use super::change::RollChange;
use super::driver::RollAction;
use super::event::RollOutcome;
use super::journal::{JournalOptions, RollJournal};
use super::limits::RollLimits;
use super::machine::{RollDecision, RollMachine};
use super::order::{MaxUnavailable, sort_by_zone};
use crate::nodes::action::{ActionError, OperatorLease};

/// Number of decisions after which a run counts as non-terminating.
const MAX_DECISIONS: u32 = 5000;

fn limits() -> RollLimits {
    RollLimits {
        interval: Duration::from_secs(2),
        back: Duration::from_secs(60),
        soak: Duration::from_secs(1),
        observations: 1,
        requests_to_judge: 50,
        ..RollLimits::default()
    }
}

fn binary_upgrade() -> RollChange {
    RollChange { program: Some("/opt/kvnode".into()), ..RollChange::default() }
}

/// A simulated kvctl process.
struct SimOperator {
    machine: RollMachine,
    lease: OperatorLease,
    /// The journal on disk.
    saved: RollJournal,
    /// The virtual time of this operator's next turn.
    next_turn_at: u64,
    began: u64,
    results: Option<Vec<Result<(), ActionError>>>,
    /// The delay between a decision and its actions.
    action_delay: u64,
    decided: Option<Vec<RollAction>>,
    decisions: u32,
    durations: Durations,
}

/// The point within a turn at which the operator is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KillPoint {
    BeforeWriting,
    BeforeActing,
    AfterActing,
}

/// The result of one turn of the operator's loop.
enum OperatorTurn {
    Continues,
    Killed,
    Ended(RollOutcome),
}

impl OperatorTurn {
    /// Returns the outcome if the roll has ended. Panics if the operator was killed.
    fn into_outcome(self) -> Option<RollOutcome> {
        match self {
            Self::Continues => None,
            Self::Killed => panic!("nobody kills it"),
            Self::Ended(outcome) => Some(outcome),
        }
    }
}

impl SimOperator {
    fn new(world: &SimRollCluster, journal: RollJournal, limits: RollLimits) -> Self {
        let lease = OperatorLease { id: journal.id.clone(), holder: "somebody".to_owned() };
        let machine = RollMachine::new(journal.clone(), limits);
        Self {
            machine,
            lease,
            saved: journal,
            next_turn_at: world.now,
            began: world.now,
            results: None,
            action_delay: 0,
            decided: None,
            decisions: 0,
            durations: Durations::default(),
        }
    }

    fn since(&self, at: u64) -> Duration {
        Duration::from_millis(at - self.began)
    }

    /// Runs one turn of the loop.
    fn turn(&mut self, world: &mut SimRollCluster, kill: Option<KillPoint>) -> OperatorTurn {
        world.now = world.now.max(self.next_turn_at);
        if let Some(actions) = self.decided.take() {
            self.act(world, &actions);
            return OperatorTurn::Continues;
        }
        if let Some(results) = self.results.take() {
            self.machine.performed(self.since(world.now), &results);
        }

        self.decisions += 1;
        let observation = world.observe();
        world.now += self.durations.observation.draw(&mut world.rng);
        let decision = self.machine.next(self.since(world.now), &observation);
        if kill == Some(KillPoint::BeforeWriting) {
            return OperatorTurn::Killed;
        }
        self.saved = self.machine.journal().clone();
        if kill == Some(KillPoint::BeforeActing) {
            return OperatorTurn::Killed;
        }

        match decision {
            RollDecision::End(end) => return OperatorTurn::Ended(end),
            RollDecision::Wait(time) => {
                self.next_turn_at = world.now + u64::try_from(time.as_millis()).expect("short").max(1);
            }
            RollDecision::Lease => {
                let ttl = u64::try_from(self.machine.lease_time().as_millis()).expect("short");
                let response = world.lease(&self.lease, ttl);
                self.machine.leased(self.since(world.now), response);
                self.next_turn_at = world.now + 10 + self.durations.lease.draw(&mut world.rng);
            }
            RollDecision::CheckPatches(nodes) => {
                let states = nodes.iter().map(|node| world.patch_state(node.as_str())).collect();
                self.machine.checked_patches(self.since(world.now), states);
                self.next_turn_at = world.now + 10 + self.durations.action.draw(&mut world.rng);
            }
            RollDecision::Act(actions) if self.action_delay == 0 => self.act(world, &actions),
            RollDecision::Act(actions) => {
                self.decided = Some(actions);
                self.next_turn_at = world.now + self.action_delay;
            }
        }
        if kill == Some(KillPoint::AfterActing) { OperatorTurn::Killed } else { OperatorTurn::Continues }
    }

    fn act(&mut self, world: &mut SimRollCluster, actions: &[RollAction]) {
        let (took, results) = world.perform(actions);
        self.results = Some(results);
        self.next_turn_at = world.now + took + self.durations.action.draw(&mut world.rng);
    }

    /// Runs until the roll finishes, or until the kill at the given turn.
    fn run(&mut self, world: &mut SimRollCluster, kill: Option<(u32, KillPoint)>) -> Option<RollOutcome> {
        while self.decisions < MAX_DECISIONS {
            let kill = kill.filter(|(turn, _)| *turn == self.decisions).map(|(_, kill)| kill);
            match self.turn(world, kill) {
                OperatorTurn::Continues => {}
                OperatorTurn::Killed => return None,
                OperatorTurn::Ended(outcome) => return Some(outcome),
            }
        }
        panic!("it never ends");
    }
}

/// Creates the journal of a roll of all nodes.
fn journal(world: &mut SimRollCluster, change: RollChange, budget: MaxUnavailable) -> RollJournal {
    let faults = std::mem::take(&mut world.faults);
    let names = world.names();
    let nodes = sort_by_zone(&world.observe(), names);
    world.faults = faults;
    let options =
        JournalOptions { budget, start_stopped: change != RollChange::default(), ..JournalOptions::default() };
    RollJournal::new("roll".to_owned(), String::new(), change, options, nodes)
}

/// Resumes a roll repeatedly until it finishes, and returns its outcome.
fn resume(world: &mut SimRollCluster, mut journal: RollJournal, limits: &RollLimits) -> Result<RollOutcome, String> {
    let mut last = RollOutcome::Interrupted;
    for _ in 0..5 {
        world.now += 70_000;
        // Round-trip the journal through its file format.
        let bytes = serde_json::to_vec(&journal).expect("plain data");
        journal = RollJournal::parse(&bytes).expect("our own");
        let mut operator = SimOperator::new(world, journal, limits.clone());
        last = operator.run(world, None).expect("nobody kills it");
        if matches!(last, RollOutcome::Done | RollOutcome::TakenBack { .. }) {
            return Ok(last);
        }
        journal = operator.saved;
    }
    Err(format!("does not finish: {last:?}"))
}

/// Returns the invariant violations after a roll.
fn violations(world: &SimRollCluster) -> Vec<String> {
    let mut wrong = world.violations.clone();
    for (at, node) in world.nodes.iter().enumerate() {
        if node.draining {
            wrong.push(format!("{} is still drained", node.name));
        }
        if !world.is_up(at) {
            wrong.push(format!("{} is down", node.name));
        }
    }
    wrong
}

/// Reports nodes that the roll skipped. A node that crashed by itself may count as restarted.
fn skipped_node_violations(world: &SimRollCluster) -> Vec<String> {
    let skipped = world.nodes.iter().filter(|node| node.restarts == 0 && !node.died);
    skipped.map(|node| format!("{} was not restarted", node.name)).collect()
}

fn scenario_rng(seed: u64) -> RollSimRng {
    RollSimRng::new(!seed)
}
