//! Tests duplicate id detection with copied data directories, restarts and unreachable peers.
//!
//! `World` simulates the handshakes, pings, challenges and retries of `peer::claim` and `node::replica::claim`.

use std::cell::Cell;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::id::NodeId;
use crate::membership::MonotonicTime;
use crate::membership::registry::ProcessRegistry;

const PEERS: usize = 2;
const ID: NodeId = NodeId::from_bits(7);
/// Simulated time per step.
const STEP: Duration = Duration::from_millis(100);
/// In steps: pings are sent every 2 s, and an undecided claim is rechecked every 300 ms for up to 5 s.
const PING_INTERVAL_STEPS: u64 = 20;
const RECHECK_INTERVAL_STEPS: u64 = 3;
const CLAIM_TIMEOUT_STEPS: u64 = 50;

#[derive(Debug, Clone, Default)]
struct SimulatedDataDir {
    starts: Vec<(u64, u64)>,
    batch: u64,
}

#[derive(Debug)]
struct RunningProcess {
    dir: usize,
    lineage: StoreLineage,
    began: u64,
    serving: bool,
    /// The peers that this process can reach.
    reaches: [bool; PEERS],
    verdict: IdClaimVerdict,
}

#[derive(Default)]
struct World {
    now: u64,
    /// Counts the readings of the clock, so that the events of one step have an order.
    readings: Cell<u64>,
    dirs: Vec<SimulatedDataDir>,
    running: Vec<RunningProcess>,
    peers: [ProcessRegistry; PEERS],
    writers: u64,
    /// Crashed processes whose connections still look open, each with the step of its next event and the time of its
    /// last challenge.
    crashed: Vec<(u64, MonotonicTime, RunningProcess)>,
}

impl World {
    fn new() -> Self {
        Self { dirs: vec![SimulatedDataDir::default()], ..Self::default() }
    }

    fn time(&self) -> MonotonicTime {
        self.readings.set(self.readings.get() + 1);
        let steps = STEP * u32::try_from(self.now).expect("short");
        MonotonicTime::from_start(steps + Duration::from_micros(self.readings.get()))
    }

    fn process(&self, running: &RunningProcess) -> ProcessIdentity {
        ProcessIdentity { batch: self.dirs[running.dir].batch, ..running.lineage.own }
    }

    /// Starts a process, unless another one holds the directory's lock.
    fn start(&mut self, dir: usize, reaches: [bool; PEERS]) {
        if self.running.iter().any(|running| running.dir == dir) {
            return;
        }
        self.writers += 1;
        let kept = &mut self.dirs[dir];
        let left = kept.starts.iter().skip(1).map(|(_, found)| *found).chain([kept.batch]);
        let past =
            kept.starts.iter().zip(left).map(|((writer, _), last_batch)| PastProcess { writer: *writer, last_batch });
        let past = past.collect();
        kept.starts.push((self.writers, kept.batch));
        let (start, address) = (kept.starts.len() as u64, ([127, 0, 0, 1], 7946).into());
        let own = ProcessIdentity { writer: self.writers, start, batch: kept.batch, began_micros: self.now, address };
        let (lineage, began, verdict) = (StoreLineage { past, own }, self.now, IdClaimVerdict::Doubt);
        let running = RunningProcess { dir, lineage, began, serving: false, reaches, verdict };
        let now = self.time();
        for (peer, _) in self.peers.iter_mut().zip(reaches).filter(|(_, reached)| *reached) {
            // This connection stays open until the process stops.
            peer.greeted(now, ID, own);
        }
        self.running.push(running);
        self.ping(self.running.len() - 1);
    }

    fn stop(&mut self, index: usize) {
        let running = self.running.remove(index);
        for (peer, _) in self.peers.iter_mut().zip(running.reaches).filter(|(_, reached)| *reached) {
            peer.closed(ID, running.lineage.own.writer);
        }
    }

    /// Simulates a host failure: one last response is in flight, and peers see an open connection for a long time.
    fn crash(&mut self, index: usize) {
        let running = self.running.remove(index);
        self.crashed.push((self.now + 1, self.time(), running));
    }

    fn advance_crashed_connections(&mut self) {
        for (at, challenged_at, running) in std::mem::take(&mut self.crashed) {
            let reached = self.peers.iter_mut().zip(running.reaches).filter(|(_, reached)| *reached);
            if at > self.now {
                self.crashed.push((at, challenged_at, running));
            } else if at % 1000 == 999 {
                reached.for_each(|(peer, _)| peer.closed(ID, running.lineage.own.writer));
            } else {
                reached.for_each(|(peer, _)| peer.answered(challenged_at, ID, running.lineage.own.writer));
                self.crashed.push((self.now / 1000 * 1000 + 999, challenged_at, running));
            }
        }
    }

    fn ping(&mut self, index: usize) {
        let (now, running) = (self.time(), &self.running[index]);
        let batch = running.serving.then_some(self.dirs[running.dir].batch);
        for (peer, _) in self.peers.iter_mut().zip(running.reaches).filter(|(_, reached)| *reached) {
            peer.record_batch(ID, running.lineage.own.writer, batch);
            if peer.is_shared(ID) {
                peer.answered(now, ID, running.lineage.own.writer);
            }
        }
    }

    /// Repeats the handshake with all reachable peers and keeps the worst verdict.
    fn recheck_claim(&mut self, index: usize) {
        let (now, process) = (self.time(), self.process(&self.running[index]));
        let running = &mut self.running[index];
        let patient = self.now - running.began < CLAIM_TIMEOUT_STEPS;
        let mut worst = IdClaimVerdict::Clear;
        for (peer, _) in self.peers.iter_mut().zip(running.reaches).filter(|(_, reached)| *reached) {
            for other in peer.greeted(now, ID, process) {
                worst = worst.max(running.lineage.judge(&other, running.serving, patient));
            }
            peer.closed(ID, process.writer);
        }
        running.verdict = worst;
    }

    fn step(&mut self) {
        self.now += 1;
        self.advance_crashed_connections();
        for index in (0..self.running.len()).rev() {
            let age = self.now - self.running[index].began;
            if !self.running[index].serving && age.is_multiple_of(RECHECK_INTERVAL_STEPS) {
                self.recheck_claim(index);
                if self.running[index].verdict == IdClaimVerdict::Clear {
                    self.running[index].serving = true;
                    self.ping(index);
                }
            }
            if self.running[index].verdict > IdClaimVerdict::Doubt {
                self.stop(index);
                continue;
            }
            if self.running[index].serving {
                self.dirs[self.running[index].dir].batch += 1;
            }
            if age.is_multiple_of(PING_INTERVAL_STEPS) {
                self.ping(index);
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        (0..seconds * 10).for_each(|_| self.step());
    }

    fn copy(&mut self, dir: usize) -> usize {
        self.dirs.push(self.dirs[dir].clone());
        self.dirs.len() - 1
    }

    /// Returns the directories whose process is serving.
    fn serving(&self) -> Vec<usize> {
        self.running.iter().filter(|running| running.serving).map(|running| running.dir).collect()
    }
}

const ALL_PEERS: [bool; PEERS] = [true; PEERS];

#[test]
fn later_process_on_copied_directory_stops() {
    for copied_while_running in [false, true] {
        let mut world = World::new();
        world.start(0, ALL_PEERS);
        world.wait(3);
        let early = world.copy(0);
        if !copied_while_running {
            world.stop(0);
            world.start(0, ALL_PEERS);
            world.wait(3);
        }
        world.start(early, ALL_PEERS);
        world.wait(8);
        assert_eq!(world.serving(), [0], "copied while it ran: {copied_while_running}");
    }
}

#[test]
fn original_is_refused_after_its_copy_served() {
    let mut world = World::new();
    world.start(0, ALL_PEERS);
    world.wait(3);
    world.stop(0);
    let copy = world.copy(0);
    world.start(copy, ALL_PEERS);
    world.wait(3);
    assert_eq!(world.serving(), [copy], "nobody else is there, and nothing is lost");
    world.start(0, ALL_PEERS);
    world.wait(8);
    assert_eq!(world.serving(), [copy]);
    // The copy's acknowledged writes still block the original after the copy has stopped.
    world.stop(0);
    world.start(0, ALL_PEERS);
    world.wait(8);
    assert_eq!(world.serving(), [0_usize; 0]);
}

#[test]
fn store_with_missing_batches_does_not_serve() {
    let mut world = World::new();
    world.start(0, ALL_PEERS);
    world.wait(3);
    let copy = world.copy(0);
    world.wait(5);
    world.stop(0);
    world.start(copy, [false, true]);
    world.wait(1);
    assert_eq!(world.serving(), [0_usize; 0]);
}

#[test]
fn only_one_of_two_simultaneous_starts_serves() {
    let mut world = World::new();
    let copy = world.copy(0);
    world.start(0, ALL_PEERS);
    world.start(copy, ALL_PEERS);
    world.wait(10);
    assert_eq!(world.serving(), [0]);
}

#[test]
fn a_response_retransmitted_after_a_kill_does_not_stop_the_restarted_node() {
    for delay in 0..CLAIM_TIMEOUT_STEPS {
        let mut world = World::new();
        world.start(0, ALL_PEERS);
        world.wait(3);
        // It is killed while it is cut off, so the peer still sees two open connections.
        let (killed, now) = (world.running.remove(0).lineage.own, world.time());
        world.peers[0].greeted(now, ID, killed);
        world.start(0, ALL_PEERS);
        (0..delay).for_each(|_| world.step());
        // One of them delivers the response to a challenge from before the kill.
        world.peers[0].answered(now, ID, killed.writer);
        world.wait(8);
        assert_eq!(world.serving(), [0], "the response arrived {delay} steps after the restart");
    }
}

#[derive(Debug, Clone)]
enum RestartAction {
    Start(usize, [bool; PEERS]),
    Stop(usize),
    Copy(usize),
    Wait(u64),
}

fn any_actions() -> impl Strategy<Value = Vec<RestartAction>> {
    let reaches = prop_oneof![4 => Just(ALL_PEERS), 1 => Just([true, false]), 1 => Just([false, true])];
    let act = prop_oneof![
        4 => (0usize..4, reaches).prop_map(|(dir, reaches)| RestartAction::Start(dir, reaches)),
        3 => (0usize..4).prop_map(RestartAction::Stop),
        1 => (0usize..4).prop_map(RestartAction::Copy),
        4 => (0u64..8).prop_map(RestartAction::Wait),
    ];
    proptest::collection::vec(act, 1..30)
}

proptest! {
    /// A directory that was never copied can always serve again, whatever the order of events.
    #[test]
    fn restart_without_copies_is_never_refused(acts in any_actions()) {
        let mut world = World::new();
        for act in acts {
            match act {
                RestartAction::Start(_, reaches) => world.start(0, reaches),
                RestartAction::Stop(_) if !world.running.is_empty() => world.stop(0),
                RestartAction::Wait(seconds) => world.wait(seconds),
                // This test makes no copies, so use the action for a crash.
                RestartAction::Copy(_) if !world.running.is_empty() => world.crash(0),
                RestartAction::Stop(_) | RestartAction::Copy(_) => {}
            }
            prop_assert!(world.running.iter().all(|running| running.verdict <= IdClaimVerdict::Doubt));
        }
        world.start(0, ALL_PEERS);
        world.wait(6);
        prop_assert_eq!(world.serving(), [0]);
    }

    /// Among copies that reach a common peer, at most one serves.
    #[test]
    fn copies_sharing_a_peer_never_serve_together(acts in any_actions()) {
        let mut world = World::new();
        for act in acts {
            match act {
                RestartAction::Start(dir, _) => world.start(dir % world.dirs.len(), ALL_PEERS),
                RestartAction::Stop(index) if index < world.running.len() => world.stop(index),
                RestartAction::Copy(dir) => drop(world.copy(dir % world.dirs.len())),
                RestartAction::Wait(seconds) => world.wait(seconds),
                RestartAction::Stop(_) => {}
            }
            prop_assert!(world.serving().len() <= 1, "{:?}", world.running);
        }
    }
}
