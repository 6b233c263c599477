//! Takes nodes down: chooses a batch, checks safety, drains it, waits for clients, checks again and restarts it.
//!
//! Every disruptive action requires a safe observation and a fresh lease.

use std::time::Duration;

use infra::topology::NodeName;

use super::{MeasurementWindow, RollDecision, RollGoal, RollMachine, RollStep};
use crate::nodes::observation::ClusterObservation;
use crate::roll::driver::RollAction;
use crate::roll::event::{RollEventKind, RollOutcome};
use crate::roll::gate::{self, DrainBlocker, RollGate};
use crate::roll::journal::{BatchNode, BatchStage, RestartBatch};
use crate::roll::latency::RequestCounterSnapshot;
use crate::roll::limits::SafetyRule;
use crate::roll::order;
use crate::roll::reason::UnsafeReason;
use crate::roll::safety::{self, NodeHealthSets, SafetyExceptions};

impl RollMachine {
    /// Ends the run if no node is left or it was interrupted, and otherwise tries to start the next batch. Returns
    /// `None` if the machine has moved on to another step.
    pub(super) fn choose_batch(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        // Skip nodes that have left the cluster.
        self.journal.left.retain(|node| observation.nodes.contains_key(node));
        if self.journal.left.is_empty() {
            return Some(self.finish_run(RollOutcome::Done));
        }
        if self.interrupted {
            return Some(self.finish_run(RollOutcome::Interrupted));
        }

        let untouched = self.journal.is_untouched();
        // Request the lease first: another operator at work would explain any other problem.
        if untouched && !self.lease.was_requested() && !self.limits.is_disabled(SafetyRule::Lease) {
            return Some(RollDecision::Lease);
        }

        self.start_batch_if_safe(now, observation)
    }

    /// Picks the next batch, and starts it once it is safe, the lease is fresh and the baseline traffic is measured.
    /// Returns `None` if the machine has moved on to another step.
    fn start_batch_if_safe(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        let canary = self.journal.needs_canary();
        let health = NodeHealthSets::of(observation);
        let budget = self.journal.options.budget;
        let nodes = order::next_batch(&self.journal.left, observation, &health, budget, canary, &self.limits);
        let already_unhealthy = nodes.iter().all(|node| health.unwell.contains(node));

        let reasons = if !self.goal.is_disruptive() {
            Vec::new()
        } else if self.journal.is_untouched() {
            // Before the first node is touched, all batches are checked, so that the roll does not stop halfway.
            let (_, reasons) = order::preview(observation, &self.journal, &self.limits);
            reasons
        } else {
            safety::blocking_reasons(observation, &nodes, already_unhealthy, self.consent(), &self.limits)
        };
        if !reasons.is_empty() {
            return self.wait_or_refuse(now, reasons);
        }

        if let Some(decision) = self.request_lease_unless_fresh(now) {
            return Some(decision);
        }

        // The soak compares traffic with a baseline, which must be measured before any node is drained.
        let lacks_baseline = self.journal.before.is_none();
        if lacks_baseline && !self.limits.soak.is_zero() {
            self.enter(RollStep::Measure, now);
            return None;
        }

        self.start_batch(now, &nodes, already_unhealthy, observation);
        None
    }

    /// Records `nodes` as the current batch, and moves on to draining them.
    fn start_batch(
        &mut self,
        now: Duration,
        nodes: &[NodeName],
        already_unhealthy: bool,
        observation: &ClusterObservation,
    ) {
        debug_assert!(self.journal.batch.is_none(), "a batch starts only after the previous one has finished");
        debug_assert!(
            nodes.windows(2).all(|pair| observation.zone(&pair[0]) == observation.zone(&pair[1])),
            "a batch never spans zones"
        );

        let canary = self.journal.needs_canary();
        self.journal.batch = Some(RestartBatch::new(nodes, canary, already_unhealthy, observation));
        self.batch_started = now;
        self.emit(now, RollEventKind::Taken { canary });
        self.enter(RollStep::Drain, now);
    }

    fn consent(&self) -> SafetyExceptions {
        let options = self.journal.options;
        SafetyExceptions { outage: options.accept_outage, start_stopped: options.start_stopped }
    }

    /// Waits for the `reasons` to clear. If they persist, refuses a roll that has touched no node, and stops any other.
    /// Returns `None` after a stop, because the step that undrains the nodes must run next.
    fn wait_or_refuse(&mut self, now: Duration, reasons: Vec<UnsafeReason>) -> Option<RollDecision> {
        let (since, earlier_observations) = self.unsafe_since.unwrap_or((now, 0));
        let observations = earlier_observations + 1;
        self.unsafe_since = Some((since, observations));

        if !self.has_waited_enough(now, since, observations, &reasons) {
            let what = reasons.first().map(ToString::to_string).unwrap_or_default();
            return Some(self.wait(now, what));
        }

        if self.journal.is_untouched() {
            return Some(self.finish_run(RollOutcome::Refused { reasons }));
        }
        self.stop(now, RollOutcome::Unsafe { reasons });
        None
    }

    /// Whether to give up on a cluster that has been unsafe for `observations` in a row, starting at `since`.
    fn has_waited_enough(&self, now: Duration, since: Duration, observations: u32, reasons: &[UnsafeReason]) -> bool {
        let untouched = self.journal.is_untouched();
        let is_transient = reasons.iter().all(UnsafeReason::is_transient);
        let is_between_batches = !untouched && self.step == RollStep::Choose;

        if untouched && !is_transient {
            // Waiting will not help, so the roll only rules out a lost response before it refuses to start.
            observations >= self.limits.confirmations
        } else if is_between_batches && is_transient {
            // Under load, replicas may be slow to catch up. A long wait is harmless while every node is up.
            now >= since + self.limits.gate_timeout()
        } else {
            now >= since + self.limits.settle
        }
    }

    /// Returns `None` if the lease is fresh, so that the caller may proceed. Otherwise requests the lease, or stops the
    /// roll once it has been refused for too long or keeps arriving too late.
    fn request_lease_unless_fresh(&mut self, now: Duration) -> Option<RollDecision> {
        if self.is_renewal_due(now) {
            return Some(RollDecision::Lease);
        }
        // The first request has found no other operator, and a start may be what restores the majority.
        if !self.goal.is_disruptive() {
            return None;
        }
        if self.lease.is_fresh(now, self.limits.lease) || self.limits.is_disabled(SafetyRule::Lease) {
            return None;
        }

        let refused = self.lease.refused(now, self.step_started, self.limits.settle);
        match refused.or_else(|| self.lease.too_slow(now, self.limits.lease, self.limits.attempts)) {
            None => Some(RollDecision::Lease),
            Some(why) => {
                self.stop(now, RollOutcome::NoLease { why });
                Some(self.undo(now))
            }
        }
    }

    /// Measures the baseline traffic for one soak time, before any node is touched. Returns `None` once that is done
    /// and the machine is back at choosing a batch.
    pub(super) fn measure_baseline(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        let window = self.window.get_or_insert_with(|| MeasurementWindow {
            since: now,
            observations: 0,
            counters: RequestCounterSnapshot::of(observation),
        });
        let end = window.since + self.limits.soak;
        if now < end && !self.interrupted {
            self.emit_waiting(now, "measuring baseline client traffic".to_owned());
            return Some(RollDecision::Wait(end - now));
        }

        let baseline = RequestCounterSnapshot::of(observation).since(&window.counters);
        self.journal.before = Some(baseline);
        self.emit(now, RollEventKind::Measured { requests: baseline.requests, p99: baseline.p99 });
        self.enter(RollStep::Choose, now);
        None
    }

    fn is_restarted(&self, batch: &RestartBatch, batch_node: &BatchNode, observation: &ClusterObservation) -> bool {
        batch.restarted(batch_node, observation.report(&batch_node.node))
            && !self.limits.is_disabled(SafetyRule::Identity)
    }

    /// Drains the nodes that have yet to restart. Returns `None` if the machine has moved on to another step.
    pub(super) fn drain(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        if let Some(decision) = self.request_lease_unless_fresh(now) {
            return Some(decision);
        }
        if !self.goal.is_disruptive() {
            self.skip_drain(now);
            return None;
        }

        let batch = self.journal.batch.as_ref()?;
        let not_restarted: Vec<&BatchNode> =
            batch.nodes.iter().filter(|batch_node| !self.is_restarted(batch, batch_node, observation)).collect();
        if not_restarted.is_empty() {
            self.enter(RollStep::Gate(RollGate::Restart), now);
            return None;
        }

        // A node that an earlier run restarted may still be starting, so it gets time before it is restarted again.
        let restarted_by_earlier_run = self.resumed && batch.stage == BatchStage::Return;
        if restarted_by_earlier_run && now < self.step_started + self.limits.settle {
            return Some(self.wait(now, "no answer yet".to_owned()));
        }

        let answering = not_restarted.iter().filter(|batch_node| observation.report(&batch_node.node).is_some());
        let drains: Vec<RollAction> =
            answering.map(|batch_node| RollAction::Drain { node: batch_node.node.to_string() }).collect();
        if drains.is_empty() {
            self.enter(RollStep::AwaitDrain, now);
            return None;
        }
        Some(RollDecision::Act(drains))
    }

    /// Takes a batch that is back in service down once more, with all the checks of a healthy one.
    pub(super) fn repeat_batch(&mut self, now: Duration) {
        if let Some(batch) = &mut self.journal.batch {
            batch.stage = BatchStage::Drain;
            batch.bad = false;
        }
        self.resumed = false;
        self.enter(RollStep::Drain, now);
    }

    /// Moves on to starting the batch. The nodes may be running already, so the gates must not demand a new process.
    fn skip_drain(&mut self, now: Duration) {
        for batch_node in self.journal.batch.iter_mut().flat_map(|batch| &mut batch.nodes) {
            batch_node.process = None;
            batch_node.incarnation = 0;
        }
        self.enter(RollStep::Restart, now);
    }

    /// Waits until peers know of the drain and clients have left, then checks safety again. Returns `None` if the
    /// machine has moved on to another step.
    pub(super) fn await_drain(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        let batch = self.journal.batch.as_ref()?;
        let waited = now.saturating_sub(self.step_started);
        // Gossip needs time to announce the drain, but a batch in which no node responds has no drain to announce.
        let is_batch_silent = batch.nodes.iter().all(|batch_node| observation.report(&batch_node.node).is_none());
        let peers_notified = waited >= self.limits.notice || is_batch_silent;

        let blocker = gate::drain_blocker(batch, observation);
        let (awaited, blocker_timeout) = self.drain_wait(blocker.as_ref());

        if !peers_notified || waited < blocker_timeout {
            return Some(self.wait(now, awaited));
        }

        // After the timeout, remaining clients are cut off, but never while the load balancer sends new ones.
        if blocker == Some(DrainBlocker::StillInService) {
            self.gate_timed_out(now, RollGate::Drain, awaited);
            return None;
        }

        let reasons = self.recheck_safety(observation);
        if !reasons.is_empty() {
            return self.wait_or_refuse(now, reasons);
        }
        if let Some(decision) = self.request_lease_unless_fresh(now) {
            return Some(decision);
        }

        let suffix = if blocker.is_some() { ", disconnecting the remaining clients" } else { "" };
        self.record_gate_passed(RollGate::Drain, now, format!("drained{suffix}"));
        self.enter(RollStep::Restart, now);
        None
    }

    /// Returns the progress text and the timeout of the wait for `blocker`. Without one, only gossip is awaited.
    fn drain_wait(&self, blocker: Option<&DrainBlocker>) -> (String, Duration) {
        match blocker {
            None => ("notifying the other nodes".to_owned(), Duration::ZERO),
            Some(DrainBlocker::StillInService) => {
                ("the load balancer still sends requests".to_owned(), self.limits.deregistration)
            }
            Some(DrainBlocker::Requests(count)) => (format!("{count} requests in flight"), self.limits.requests),
        }
    }

    /// Rechecks whether the batch may be restarted. Another node may have failed since it was chosen.
    fn recheck_safety(&self, observation: &ClusterObservation) -> Vec<UnsafeReason> {
        if self.limits.is_disabled(SafetyRule::SecondObservation) {
            return Vec::new();
        }
        let Some(batch) = &self.journal.batch else { return Vec::new() };

        let nodes = batch.names();
        // The roll itself may have stopped these nodes, in an earlier run or a failed restart. That must not keep it
        // from starting them again.
        let already_unhealthy = batch.is_known_unhealthy() || self.resumed;
        let consent = SafetyExceptions { start_stopped: true, ..self.consent() };
        let mut reasons = safety::blocking_reasons(observation, &nodes, already_unhealthy, consent, &self.limits);

        // The drain itself causes problems on the batch's nodes, so those are ignored.
        let concerns_batch = |reason: &UnsafeReason| reason.node().is_some_and(|node| nodes.contains(node));
        reasons.retain(|reason| !concerns_batch(reason));
        reasons
    }

    /// Restarts the nodes that still run their old process. Returns `None` if there are none left.
    pub(super) fn restart(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        match self.goal {
            RollGoal::Stop => return Some(self.act_on_batch(|node| RollAction::Stop { node })),
            RollGoal::Start => return Some(self.act_on_batch(|node| RollAction::Start { node })),
            RollGoal::Restart | RollGoal::StartChanged => {}
        }

        let batch = self.journal.batch.as_mut()?;
        if batch.stage == BatchStage::Drain {
            // The first attempt records each node's current process, so that a different one proves the restart.
            batch.nodes.iter_mut().for_each(|batch_node| batch_node.refresh(observation));
        }
        batch.stage = BatchStage::Restart;

        let batch = self.journal.batch.as_ref()?;
        let not_restarted = batch.nodes.iter().filter(|batch_node| !self.is_restarted(batch, batch_node, observation));
        let restart =
            |batch_node: &BatchNode| RollAction::Restart { node: batch_node.node.to_string(), side: batch.side };
        let restarts: Vec<RollAction> = not_restarted.map(restart).collect();
        if restarts.is_empty() {
            self.succeeded(now);
            return None;
        }

        debug_assert!(
            self.lease.is_fresh(now, self.limits.lease)
                || !self.goal.is_disruptive()
                || self.limits.is_disabled(SafetyRule::Lease),
            "a running node is restarted only under a fresh lease"
        );
        Some(RollDecision::Act(restarts))
    }

    /// Finishes the batch once none of its nodes responds. Returns `None` if the machine has moved on to another step.
    pub(super) fn await_stop(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        let mut nodes = self.journal.batch.as_ref()?.names().into_iter();
        match nodes.find(|node| observation.report(node).is_some()) {
            None => self.finish_batch(now),
            Some(_) if now < self.step_started + self.limits.settle => {
                return Some(self.wait(now, "it still responds".to_owned()));
            }
            Some(node) => self.stop(now, RollOutcome::Failed { what: format!("{node} still responds after its stop") }),
        }
        None
    }
}
