//! Brings restarted nodes back: through the gates, into service, then a probe through each zone and the soak.
//!
//! `gate` defines each gate's condition, and `limits` its timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

use super::{MeasurementWindow, RollDecision, RollGoal, RollMachine, RollStep, millis};
use crate::nodes::observation::ClusterObservation;
use crate::roll::change::ChangeSide;
use crate::roll::driver::RollAction;
use crate::roll::event::{RollEventKind, RollOutcome};
use crate::roll::gate::{self, RollGate};
use crate::roll::latency::{RequestCounterSnapshot, TrafficComparison, TrafficSummary};

impl RollMachine {
    /// Waits for the current batch to pass a gate. Returns `None` once it has passed or timed out, because the machine
    /// has then entered another step.
    pub(super) fn await_gate(
        &mut self,
        gate: RollGate,
        now: Duration,
        observation: &ClusterObservation,
    ) -> Option<RollDecision> {
        let batch = self.journal.batch.as_ref()?;
        // A rolled-back node that was unhealthy before the change only has to run again.
        let was_already_unhealthy = batch.bad;
        let only_needs_to_run = batch.side == ChangeSide::Old && was_already_unhealthy;
        let is_waived = only_needs_to_run && gate == RollGate::Service;

        if !is_waived && let Some(awaited) = gate::unmet_condition(gate, batch, observation, &self.limits) {
            if now >= self.step_started + self.limits.gate_timeout() {
                self.gate_timed_out(now, gate, awaited);
                return None;
            }
            return Some(self.wait(now, awaited));
        }

        self.record_gate_passed(gate, now, describe_passed_gate(gate, observation));

        // A node that only has to run skips the remaining gates, the probe and the soak, but is still undrained.
        match gate {
            RollGate::Restart if self.goal == RollGoal::StartChanged => self.finish_batch(now),
            RollGate::Service if only_needs_to_run => self.finish_batch(now),
            // A new process does not show that the command has succeeded: the host starts one after a failure too.
            RollGate::Service if self.journal.patch.is_some() => self.enter(RollStep::ConfirmPatch, now),
            RollGate::Service => self.enter(RollStep::Probe, now),
            // A node that was running already may be drained, and is then not ready. The soak checks all gates.
            RollGate::Restart if self.goal == RollGoal::Start => self.enter(RollStep::Undrain, now),
            _ if only_needs_to_run => self.enter(RollStep::Undrain, now),
            _ => self.enter(gate.next().map_or(RollStep::Undrain, RollStep::Gate), now),
        }
        None
    }

    pub(super) fn undrain(&self) -> RollDecision {
        self.act_on_batch(|node| RollAction::Undrain { node })
    }

    /// Picks one ready node per zone, preferring those of the current batch.
    pub(super) fn one_of_each_zone(&self, observation: &ClusterObservation) -> Vec<String> {
        let in_batch = |node: &NodeName| {
            self.journal.batch.iter().flat_map(|batch| &batch.nodes).any(|member| member.node == *node)
        };
        let mut chosen: BTreeMap<&ZoneName, &NodeName> = BTreeMap::new();
        for (node, report) in observation.answering() {
            if report.not_ready.is_some() || report.draining {
                continue;
            }
            let Some(zone) = observation.zone(node) else { continue };
            let choice = chosen.entry(zone).or_insert(node);
            if in_batch(node) && !in_batch(choice) {
                *choice = node;
            }
        }
        chosen.into_values().map(ToString::to_string).collect()
    }

    /// Checks during the soak time that the gates still hold and that client traffic has not regressed. Returns `None`
    /// once the batch has passed or timed out.
    pub(super) fn soak(&mut self, now: Duration, observation: &ClusterObservation) -> Option<RollDecision> {
        let batch = self.journal.batch.as_ref()?;
        let rolled_back = batch.side == ChangeSide::Old;
        let gates = [RollGate::Restart, RollGate::Ready, RollGate::Seen, RollGate::InSync, RollGate::Service];
        let fault = gates.iter().find_map(|gate| gate::unmet_condition(*gate, batch, observation, &self.limits));
        let verdict = match fault {
            Some(fault) => Err(fault),
            None => {
                let Some(traffic) = self.extend_soak_window(now, observation) else {
                    self.emit_waiting(now, "checking that it stays healthy".to_owned());
                    let observation_interval = self.limits.soak / self.limits.observations.max(1);
                    return Some(RollDecision::Wait(observation_interval));
                };
                self.compare_traffic(traffic)
            }
        };

        match verdict {
            Err(fault) if !rolled_back => self.restart_soak(now, fault),
            // After a rollback, any remaining problem is not caused by the change.
            Ok(description) | Err(description) => {
                self.record_gate_passed(RollGate::Soak, now, description);
                self.finish_batch(now);
                None
            }
        }
    }

    /// Restarts the measurement after a fault, because the batch must stay healthy for one whole soak time. Returns
    /// `None` if the soak has timed out instead.
    fn restart_soak(&mut self, now: Duration, fault: String) -> Option<RollDecision> {
        self.window = None;
        if now >= self.step_started + self.limits.soak + self.limits.gate_timeout() {
            self.gate_timed_out(now, RollGate::Soak, fault);
            return None;
        }
        Some(self.wait(now, fault))
    }

    /// Counts a healthy observation towards the soak. Returns the window's traffic once the soak is over.
    fn extend_soak_window(&mut self, now: Duration, observation: &ClusterObservation) -> Option<TrafficSummary> {
        let window = self.window.get_or_insert_with(|| MeasurementWindow {
            since: now,
            observations: 0,
            counters: RequestCounterSnapshot::of(observation),
        });
        window.observations += 1;

        let is_soak_over = window.observations >= self.limits.observations && now >= window.since + self.limits.soak;
        is_soak_over.then(|| RequestCounterSnapshot::of(observation).since(&window.counters))
    }

    /// Describes the traffic relative to the baseline. Returns an error for a regression.
    fn compare_traffic(&self, traffic: TrafficSummary) -> Result<String, String> {
        match traffic.against(&self.journal.before.unwrap_or_default(), &self.limits) {
            TrafficComparison::Unjudged => Ok("soak (too few requests to compare)".to_owned()),
            TrafficComparison::Near(ratio) => Ok(format!("p99 {ratio:.1} × before")),
            TrafficComparison::Slower(ratio) => Err(format!("p99 latency is {ratio:.1} × as high as before")),
            TrafficComparison::Failing(count) => Err(format!("{count} of {} requests failed", traffic.requests)),
        }
    }

    /// Marks the batch's nodes as done, or ends the run if they were rolled back.
    pub(super) fn finish_batch(&mut self, now: Duration) {
        self.emit(now, RollEventKind::Finished { took_ms: millis(now.saturating_sub(self.batch_started)) });
        let Some(batch) = self.journal.batch.take() else { return };
        let nodes = batch.names();

        // Only the batch that an earlier run left behind counts as resumed.
        self.resumed = false;
        self.enter(RollStep::Choose, now);

        if let Some(rollback_reason) = batch.fault {
            // This replaces the step just entered, so that no other node gets the change.
            self.finish_run(RollOutcome::TakenBack { nodes, why: rollback_reason });
            return;
        }
        self.journal.left.retain(|node| !nodes.contains(node));
        self.journal.done.extend(nodes);
    }
}

/// Returns the progress text for a passed gate. The peer counts exclude the restarted node itself.
fn describe_passed_gate(gate: RollGate, observation: &ClusterObservation) -> String {
    match gate {
        RollGate::Seen => {
            let responding_peers = observation.answering().count().saturating_sub(1);
            format!("seen by {responding_peers} of {}", observation.nodes.len().saturating_sub(1))
        }
        gate => gate.word().to_owned(),
    }
}
