//! A simulated cluster in virtual time, with processes, gossip delays, hints and faults. It models the true state
//! separately from what can be observed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::observation::{
    ClockOffset, ClusterObservation, LatencyHistogram, NodeObservation, ObservedPeer, ObservedRing, RollNodeReport,
    TargetState,
};
use crate::roll::change::{ChangeSide, PatchState};
use crate::roll::driver::RollAction;

/// A seeded random number generator (splitmix64).
#[derive(Debug, Clone)]
pub(super) struct RollSimRng(u64);

impl RollSimRng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }

    pub(super) fn below(&mut self, most: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % most.max(1)
    }

    /// Returns true with a probability of `per_mille` in 1000.
    pub(super) fn happens(&mut self, per_mille: u64) -> bool {
        per_mille > 0 && self.below(1000) < per_mille
    }
}

/// Fault rates per mille, and delays in milliseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultRates {
    /// The rate at which a node does not respond to an observation.
    pub(super) lost_observations: u64,
    /// The rate at which an action succeeds but is reported as failed.
    pub(super) lost_responses: u64,
    /// The rate at which an action fails without effect.
    pub(super) failed_actions: u64,
    /// The rate at which a restarted node exits at once.
    pub(super) failed_starts: u64,
    /// The rate at which the command of a patch fails. Its node is started again all the same.
    pub(super) failed_commands: u64,
    /// Somebody starts a node while its host is being patched.
    pub(super) early_starts: u64,
    /// A random node crashes during an observation, and returns later.
    pub(super) crashes: u64,
    /// Maximum gossip delay.
    pub(super) gossip: u64,
    /// Maximum random part of the startup time.
    pub(super) start: u64,
}

/// A defect in the change that is rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ChangeDefect {
    #[default]
    None,
    /// Nodes do not start.
    Dies,
    /// Nodes start but never become ready.
    NeverReady,
    /// Nodes respond slowly.
    Slow,
}

/// The true state of a node.
#[derive(Debug, Clone)]
pub(super) struct SimRollNode {
    pub(super) name: NodeName,
    pub(super) zone: ZoneName,
    pub(super) process: u64,
    pub(super) side: ChangeSide,
    /// The time from which the node responds; `NEVER` if it stays down.
    pub(super) up: u64,
    pub(super) ready: u64,
    /// The time at which the node has caught up.
    pub(super) in_sync: u64,
    pub(super) draining: bool,
    /// Whether an operator, as opposed to a crash, last disrupted the node.
    pub(super) disrupted_by_roll: bool,
    pub(super) restarts: u32,
    /// Whether the node crashed by itself.
    pub(super) died: bool,
    pub(super) incarnation: u64,
    /// The stale view that peers may hold: the time of the change, and the previous liveness and incarnation.
    stale_view: (u64, bool, u64),
    pub(super) clock: i64,
    pub(super) epoch: u64,
    /// Peers always consider the node dead.
    pub(super) cut_off: bool,
    /// The node never catches up after a restart.
    pub(super) stays_behind: bool,
    /// Whether the command of a patch has succeeded, as the host records it. `None` if it has not run.
    pub(super) patch_result: Option<bool>,
    /// Whether the node was started during its patch, so that its host has not rebooted.
    pub(super) awaits_reboot: bool,
    pub(super) lease: Option<(String, u64)>,
}

const NEVER: u64 = u64::MAX;

/// The simulated cluster.
#[derive(Debug, Clone)]
pub(super) struct SimRollCluster {
    pub(super) now: u64,
    pub(super) nodes: Vec<SimRollNode>,
    pub(super) partitions: Vec<Vec<usize>>,
    pub(super) faults: FaultRates,
    pub(super) defect: ChangeDefect,
    pub(super) has_load_balancer: bool,
    pub(super) dirty: bool,
    pub(super) rng: RollSimRng,
    /// The invariant violations so far.
    pub(super) violations: Vec<String>,
}

impl SimRollCluster {
    /// Creates `zones` zones of `nodes_per_zone` nodes. A partition's replicas are in consecutive zones.
    pub(super) fn new(seed: u64, zones: usize, nodes_per_zone: usize, replicas: usize) -> Self {
        let letter = |zone: usize| char::from(b'a' + u8::try_from(zone).expect("few zones"));
        let node = |zone: usize, index: usize| SimRollNode {
            name: format!("{}{}", letter(zone), index + 1).parse().expect("a name"),
            zone: letter(zone).to_string().parse().expect("a name"),
            process: 1,
            side: ChangeSide::Old,
            up: 0,
            ready: 0,
            in_sync: 0,
            draining: false,
            disrupted_by_roll: false,
            restarts: 0,
            died: false,
            incarnation: 1,
            stale_view: (0, true, 1),
            clock: 0,
            epoch: 7,
            cut_off: false,
            stays_behind: false,
            patch_result: None,
            awaits_reboot: false,
            lease: None,
        };
        let nodes = (0..zones).flat_map(|zone| (0..nodes_per_zone).map(move |index| node(zone, index))).collect();
        let replica = |number: usize, index: usize| {
            ((number + index) % zones) * nodes_per_zone + (number / zones + index / zones) % nodes_per_zone
        };
        let partitions = (0..zones * nodes_per_zone)
            .map(|number| (0..replicas).map(|index| replica(number, index)).collect())
            .collect();
        Self {
            now: 100_000,
            nodes,
            partitions,
            faults: FaultRates { gossip: 500, start: 2000, ..FaultRates::default() },
            defect: ChangeDefect::None,
            has_load_balancer: false,
            dirty: false,
            rng: RollSimRng::new(seed),
            violations: Vec::new(),
        }
    }

    pub(super) fn names(&self) -> Vec<NodeName> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    fn find(&self, name: &str) -> usize {
        self.nodes.iter().position(|node| node.name.as_str() == name).expect("a node of this world")
    }

    pub(super) fn is_up(&self, index: usize) -> bool {
        self.nodes[index].up <= self.now
    }

    fn is_in_sync(&self, index: usize) -> bool {
        self.is_up(index) && self.nodes[index].in_sync <= self.now
    }

    /// Returns a node's liveness and incarnation as `observer` sees them, which lags by a gossip delay.
    fn peer_view(&self, observer: usize, index: usize) -> (bool, u64) {
        let node = &self.nodes[index];
        if node.cut_off {
            return (false, node.incarnation);
        }
        let (changed_at, was_alive, old_incarnation) = node.stale_view;
        let delay = (u64::try_from(observer * 7 + index * 3).expect("few nodes") % 10) * self.faults.gossip / 10;
        let is_up = self.is_up(index);
        let changed_at = if is_up { changed_at.max(node.up) } else { changed_at };
        if self.now < changed_at + delay { (was_alive, old_incarnation) } else { (is_up, node.incarnation) }
    }

    /// Stops a node's process. It returns after `downtime`, which may be `NEVER`.
    pub(super) fn stop(&mut self, index: usize, downtime: u64) {
        let before = (self.now, self.is_up(index), self.nodes[index].incarnation);
        let up = self.now.saturating_add(downtime);
        let node = &mut self.nodes[index];
        node.stale_view = before;
        node.up = up;
        node.ready = up.saturating_add(300);
        // Catching up takes about half of the downtime.
        node.in_sync = up.saturating_add(400 + downtime / 2);
        node.draining = false;
        node.disrupted_by_roll = false;
        node.incarnation += 1;
        node.process += 1;
        node.lease = None;
    }

    /// Returns the observation that a driver would make.
    pub(super) fn observe(&mut self) -> ClusterObservation {
        if self.rng.happens(self.faults.crashes) {
            let index = usize::try_from(self.rng.below(self.nodes.len() as u64)).expect("few nodes");
            // A cluster is designed to tolerate one crash at a time.
            if (0..self.nodes.len()).all(|other| self.is_in_sync(other)) {
                let downtime = 5000 + self.rng.below(20_000);
                self.stop(index, downtime);
                self.nodes[index].died = true;
            }
        }
        let mut nodes = BTreeMap::new();
        for index in 0..self.nodes.len() {
            let lost = self.rng.happens(self.faults.lost_observations);
            let seen = match self.is_up(index) && !lost {
                true => NodeObservation::Answers(Box::new(self.report(index))),
                false => NodeObservation::Silent { why: "connection refused".to_owned() },
            };
            nodes.insert(self.nodes[index].name.clone(), (self.nodes[index].zone.clone(), seen));
        }
        let any_responds = nodes.values().any(|(_, seen)| matches!(seen, NodeObservation::Answers(_)));
        let names = |replicas: &Vec<usize>| replicas.iter().map(|index| self.nodes[*index].name.clone()).collect();
        let ring = any_responds.then(|| ObservedRing {
            epoch: 7,
            partitions: self.partitions.iter().map(names).collect(),
            moving: 0,
        });
        ClusterObservation { nodes, ring }
    }

    fn report(&self, index: usize) -> RollNodeReport {
        let node = &self.nodes[index];
        let ready = node.ready <= self.now && !node.draining;
        let others = (0..self.nodes.len()).filter(|other| *other != index);
        // The next live node holds a lagging node's hints.
        let behind = others
            .clone()
            .filter(|other| self.nodes[*other].in_sync > self.now && self.hint_holder(*other) == Some(index));
        let behind: Vec<NodeName> = behind.map(|other| self.nodes[other].name.clone()).collect();
        let members = others.map(|other| {
            let (alive, incarnation) = self.peer_view(index, other);
            let state = if alive { "alive" } else { "dead" }.to_owned();
            (self.nodes[other].name.clone(), ObservedPeer { alive, state, incarnation, epoch: 7, connected: alive })
        });
        let served = (self.now - node.up) / 10;
        let slow = if self.defect == ChangeDefect::Slow && node.side == ChangeSide::New { served / 2 } else { 0 };
        RollNodeReport {
            process: node.process.to_string(),
            not_ready: (!ready).then(|| "draining or starting".to_owned()),
            draining: node.draining,
            is_closed: false,
            epoch: (node.epoch, "hash".to_owned()),
            in_flight: 0,
            clock: ClockOffset { micros: node.clock, uncertainty: Duration::from_millis(5) },
            hints: if self.dirty { BTreeMap::new() } else { behind.iter().map(|name| (name.clone(), 9)).collect() },
            dirty: if self.dirty { behind.into_iter().collect() } else { BTreeSet::new() },
            members: members.collect(),
            latencies: LatencyHistogram {
                buckets: vec![(0.01, served - slow), (1.0, served), (f64::INFINITY, served)],
                failed: 0,
            },
            balancer: self.has_load_balancer.then_some(if node.draining || !ready {
                TargetState::Out
            } else {
                TargetState::InService
            }),
            version: String::new(),
        }
    }

    fn hint_holder(&self, behind: usize) -> Option<usize> {
        (1..self.nodes.len()).map(|step| (behind + step) % self.nodes.len()).find(|index| self.is_up(*index))
    }

    /// Checks the invariants and executes the actions. Returns their duration and results.
    pub(super) fn perform(&mut self, actions: &[RollAction]) -> (u64, Vec<Result<(), ActionError>>) {
        self.check_invariants(actions);
        let mut longest = 10;
        let mut results = Vec::new();
        for action in actions {
            let failed = |reason: &str| Err(ActionError { reason: reason.to_owned() });
            if self.rng.happens(self.faults.failed_actions) {
                results.push(failed("not done"));
                continue;
            }
            let done = match action {
                RollAction::Drain { node } => self.set_draining(node, true),
                RollAction::Undrain { node } => self.set_draining(node, false),
                RollAction::Restart { node, side } => {
                    longest = longest.max(self.restart(node, *side));
                    Ok(())
                }
                RollAction::Probe { .. } => Ok(()),
                RollAction::Stop { node } => {
                    let index = self.find(node);
                    self.stop(index, NEVER);
                    Ok(())
                }
                RollAction::Start { node } => {
                    let index = self.find(node);
                    // A process that is still starting is left alone.
                    if self.nodes[index].up == NEVER {
                        longest = longest.max(self.restart(node, ChangeSide::Old));
                    }
                    Ok(())
                }
                RollAction::ConfirmPatch { .. } => unreachable!("a roll checks patches instead"),
            };
            let lost = self.rng.happens(self.faults.lost_responses);
            results.push(if lost { failed("no answer") } else { done });
        }
        (longest, results)
    }

    fn set_draining(&mut self, node: &str, draining: bool) -> Result<(), ActionError> {
        let index = self.find(node);
        if !self.is_up(index) {
            return Err(ActionError { reason: "connection refused".to_owned() });
        }
        self.nodes[index].draining = draining;
        self.nodes[index].disrupted_by_roll |= draining;
        Ok(())
    }

    fn restart(&mut self, node: &str, side: ChangeSide) -> u64 {
        let index = self.find(node);
        let start = 500 + self.rng.below(self.faults.start);
        let dies = self.rng.happens(self.faults.failed_starts)
            || (side == ChangeSide::New && self.defect == ChangeDefect::Dies);
        self.stop(index, if dies { NEVER } else { start });
        let command_succeeds = !self.rng.happens(self.faults.failed_commands);
        let is_started_early = self.faults.early_starts > 0 && self.rng.happens(self.faults.early_starts);
        let node = &mut self.nodes[index];
        node.awaits_reboot = is_started_early;
        node.patch_result.get_or_insert(command_succeeds);
        node.side = side;
        node.disrupted_by_roll = true;
        node.restarts += 1;
        if side == ChangeSide::New && self.defect == ChangeDefect::NeverReady {
            node.ready = NEVER;
        }
        if node.stays_behind {
            node.in_sync = NEVER;
        }
        start
    }

    /// Reports the result of a host's patch, and forgets a failure.
    pub(super) fn patch_state(&mut self, node: &str) -> PatchState {
        if self.rng.happens(self.faults.failed_actions) {
            return PatchState::Unfinished("no answer".to_owned());
        }

        let index = self.find(node);
        let node = &mut self.nodes[index];
        node.patch_result = node.patch_result.filter(|has_succeeded| *has_succeeded);
        match node.patch_result {
            None => PatchState::Failed("the command failed".to_owned()),
            Some(_) if node.awaits_reboot => PatchState::AwaitsReboot,
            Some(_) => PatchState::Done,
        }
    }

    /// Checks the invariants that must hold whenever a node is drained or restarted.
    fn check_invariants(&mut self, actions: &[RollAction]) {
        let mut restarted = Vec::new();
        let mut disturbed = Vec::new();
        for action in actions {
            match action {
                RollAction::Restart { node, .. } | RollAction::Stop { node } => restarted.push(self.find(node)),
                RollAction::Drain { node } => disturbed.push(self.find(node)),
                RollAction::Undrain { .. }
                | RollAction::Probe { .. }
                | RollAction::Start { .. }
                | RollAction::ConfirmPatch { .. } => {}
            }
        }
        for replicas in &self.partitions {
            let left = replicas.iter().filter(|index| !restarted.contains(index) && self.is_in_sync(**index)).count();
            let stops_live_replica = replicas.iter().any(|index| restarted.contains(index) && self.is_up(*index));
            if stops_live_replica && left < replicas.len() / 2 + 1 {
                self.violations.push(format!("{} ms: {left} of {} replicas left", self.now, replicas.len()));
            }
        }
        disturbed.extend(restarted);
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let is_recovering = node.disrupted_by_roll && (!self.is_in_sync(index) || node.draining);
            if is_recovering && disturbed.iter().any(|other| self.nodes[*other].zone != node.zone) {
                self.violations.push(format!("{} ms: {} is still open", self.now, node.name));
            }
        }
    }

    /// Requests the lease from every node, as a driver does.
    pub(super) fn lease(&mut self, lease: &OperatorLease, ttl: u64) -> Result<(), LeaseRefused> {
        let now = self.now;
        let mut granted = 0;
        let mut others = Vec::new();
        for index in 0..self.nodes.len() {
            if !self.is_up(index) {
                continue;
            }
            match &self.nodes[index].lease {
                Some((id, until)) if *id != lease.id && *until > now => others.push(id.clone()),
                _ => {
                    self.nodes[index].lease = Some((lease.id.clone(), now + ttl));
                    granted += 1;
                }
            }
        }
        let needed = self.nodes.len() / 2 + 1;
        if granted >= needed {
            for index in 0..self.nodes.len() {
                if self.is_up(index) {
                    self.nodes[index].lease = Some((lease.id.clone(), now + ttl));
                }
            }
            return Ok(());
        }

        let is_split = granted > 0 && others.len() < needed;
        match others.pop() {
            Some(holder) if is_split => Err(LeaseRefused::HeldByMinority { holder, until: "soon".to_owned() }),
            Some(holder) => Err(LeaseRefused::Held { holder, until: "soon".to_owned() }),
            None => Err(LeaseRefused::TooFew { granted, needed, why: "no answer".to_owned() }),
        }
    }

    /// Stops injecting faults.
    pub(super) fn stop_faults(&mut self) {
        self.faults = FaultRates { gossip: 500, start: 2000, ..FaultRates::default() };
    }
}
