//! Predicts the ring change of `cluster up`: the nodes that join and leave, the data that moves, and what prevents it.
//!
//! It only reads the nodes' reports. `resizer` makes the change.

use std::fmt;

use infra::topology::{NodeName, ZoneName};
use kvnode_api::types::{HealthDocument, NodeDocument, PartitionsDocument, RingChangeResponse, RingDocument};
use serde::Serialize;

use super::desired::{DesiredRing, fetch_health, fetch_newest_ring};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Consent, HazardKind, Subject};
use crate::lifecycle::ring::change::describe_change;
use crate::lifecycle::ring::receivers::{self, ReceiverObstacle};
use crate::nodes::forecast::{ForecastOptions, predict_ring_change};
use crate::roll::releases;
use crate::session::Session;
use crate::ui::table::{format_age, format_bytes};

/// The assumed rate at which a serving node receives data, in bytes per second. It is well below disk speed.
const ASSUMED_TRANSFER_RATE: u64 = 10 * 1024 * 1024;

/// The planned ring change, and the nodes to remove afterwards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ResizePlan {
    /// Nodes to add to the ring.
    pub(crate) add: Vec<String>,
    /// Nodes to remove from the ring.
    pub(crate) remove: Vec<String>,
    /// Nodes to stop afterwards, and to remove with their data.
    pub(crate) stop: Vec<String>,
    /// Whether an earlier rebalance is still running or was aborted.
    pub(crate) under_way: bool,
    /// The predicted replica moves. `None` if there are none to predict, or no node reports the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) change: Option<RingChangeResponse>,
    /// The reason that the desired ring is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    impossible: Option<String>,
    /// The receivers that lack disk space, or are down and will not be started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    obstacles: Vec<ReceiverObstacle>,
    /// `None` if nothing moves, or no node reports its store size.
    #[serde(flatten)]
    estimate: Option<TransferEstimate>,
    /// The members with their releases, if the ring must change.
    #[serde(skip)]
    members: Vec<NodeDocument>,
}

/// How much moves, and how long that takes at [`ASSUMED_TRANSFER_RATE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct TransferEstimate {
    bytes: u64,
    seconds: u64,
}

impl TransferEstimate {
    /// Extrapolates from the store `sizes` of some nodes. Keys are hashed, so all partitions are about equally large.
    fn from_store_sizes(change: &RingChangeResponse, sizes: &[(&str, u64)]) -> Option<Self> {
        let replica_bytes = receivers::average_replica_bytes(change, sizes.iter().copied())?;
        // Nodes receive in parallel, so the one that receives most determines the duration.
        let largest_gain = change.nodes.values().map(|share| share.then.saturating_sub(share.now)).max()?;
        Some(Self {
            bytes: replica_bytes.saturating_mul(change.moves as u64),
            seconds: replica_bytes.saturating_mul(largest_gain as u64).div_ceil(ASSUMED_TRANSFER_RATE),
        })
    }
}

impl ResizePlan {
    /// Plans the change to a formed ring. If no node reports the ring, the plan lists only the nodes to stop.
    pub(crate) async fn observe(desired_ring: DesiredRing<'_>) -> Self {
        Self::try_observe(&desired_ring)
            .await
            .unwrap_or_else(|| Self { stop: desired_ring.leaving_names(), ..Self::default() })
    }

    /// Plans the change from the nodes' reports. Returns `None` if no node reports the ring.
    pub(crate) async fn try_observe(desired_ring: &DesiredRing<'_>) -> Option<Self> {
        let clients = desired_ring.query_clients().ok()?;
        let (ring, partitions) = fetch_newest_ring(&clients).await?;
        let mut plan = Self::between(&desired_ring.desired, desired_ring.leaving_names(), &ring, &partitions);
        if let Some(change) = &plan.change
            && let Some(health) = fetch_health(&clients).await
        {
            let sizes =
                health.nodes.iter().filter_map(|node| Some((node.name.as_str(), node.report.as_ref()?.store_bytes)));
            plan.estimate = TransferEstimate::from_store_sizes(change, &sizes.collect::<Vec<_>>());
            plan.obstacles = predicted_obstacles(change, &health, &desired_ring.desired);
        }
        if !plan.is_empty() {
            plan.members = clients.members().await;
        }
        Some(plan)
    }

    /// Compares the ring with `desired`. `stop` names the nodes that kvctl is about to stop. Only those are removed, so
    /// that members that kvctl does not manage stay in the ring.
    pub(super) fn between(
        desired: &[(NodeName, ZoneName)],
        stop: Vec<String>,
        ring: &RingDocument,
        partitions: &PartitionsDocument,
    ) -> Self {
        let options = Self::member_changes(desired, &stop, ring);

        // An aborted (`held`) rebalance is unfinished too, even if nothing is moving.
        let under_way = ring.change.as_ref().is_some_and(|change| change.held || !change.moving.is_empty());
        let mut change = None;
        let mut impossible = None;
        let changes_members = !options.add.is_empty() || !options.remove.is_empty();
        if changes_members {
            match predict_ring_change(ring, partitions, &options) {
                Ok(predicted) => change = Some(predicted),
                Err(reason) => impossible = Some(reason),
            }
        }

        Self {
            add: options.add.into_iter().map(|(name, _)| name).collect(),
            remove: options.remove,
            stop,
            under_way,
            change,
            impossible,
            obstacles: Vec::new(),
            estimate: None,
            members: Vec::new(),
        }
    }

    /// Returns the desired nodes that must join the ring, and the nodes of `stop` that are still in it.
    fn member_changes(desired: &[(NodeName, ZoneName)], stop: &[String], ring: &RingDocument) -> ForecastOptions {
        let leaves = |name: &str| ring.change.iter().flat_map(|change| &change.leaving).any(|leaving| leaving == name);
        let stays = |name: &str| ring.nodes.iter().any(|node| node.name == name) && !leaves(name);
        // A desired node that is on its way out of the ring must be added again, like a new one.
        let add = desired.iter().filter(|(name, _)| !stays(name.as_str()));
        let remove = ring.nodes.iter().map(|node| &node.name).filter(|name| stop.contains(name));
        ForecastOptions {
            add: add.map(|(name, zone)| (name.to_string(), zone.to_string())).collect(),
            remove: remove.cloned().collect(),
        }
    }

    /// Refuses an invalid ring, nodes that are too old and, unless the operator accepts the risk, moves to unfit nodes.
    pub(crate) fn check_allowed(&self, session: &Session) -> Result<(), CommandError> {
        releases::refuse_old_members(&self.members)?;
        if let Some(reason) = &self.impossible {
            return Err(CommandError::new(Exit::Refused, reason.clone()).hint("nothing was changed"));
        }
        if self.obstacles.is_empty() || session.accepts_risk { Ok(()) } else { Err(obstacles_error(&self.obstacles)) }
    }

    /// Prints the plan and, on a terminal, prompts before nodes are removed.
    ///
    /// # Errors
    /// The plan is refused or not confirmed, and must not be applied.
    pub(crate) fn show_and_confirm(&self, session: &Session, cluster: &str) -> Result<(), CommandError> {
        self.check_allowed(session)?;
        if !self.is_empty() {
            session.ui.note(self.to_string());
        }
        // Prompt only on a terminal, because existing scripts remove nodes without `--yes`.
        if !self.stop.is_empty() && session.settings.interactive {
            session.ui.confirm(
                &format!("Removes {} from {cluster} and deletes their stores", self.stop.join(", ")),
                cluster,
            )?;
        }
        Ok(())
    }

    /// Adds the nodes that join the ring and those that are deleted to `plan`. Their lines are this value's `Display`.
    pub(crate) fn add_to(&self, plan: &mut ClusterPlan) {
        for node in &self.add {
            let join = Change::of_join(node);
            plan.changes
                .retain(|other| (other.subject, other.action, &other.name) != (join.subject, join.action, node));
            plan.changes.push(join);
        }
        self.stop.iter().for_each(|node| plan.add_retirement(node));
        self.add_obstacles_to(plan);
    }

    /// Adds the unfinished rebalance, and what keeps `up` from changing the ring.
    pub(crate) fn add_obstacles_to(&self, plan: &mut ClusterPlan) {
        if self.under_way {
            plan.changes.push(Change::new(Subject::Node, Action::Finish, "the rebalance"));
        }
        if let Some(reason) = &self.impossible {
            plan.add_pending_blocker(reason);
        }
        if !self.obstacles.is_empty() {
            plan.add_hazard(HazardKind::Outage, obstacles_error(&self.obstacles).message());
            plan.needs.insert(Consent::Risk);
        }
    }

    /// Whether the ring is as desired and no node is left to stop.
    pub(crate) fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty() && self.stop.is_empty() && !self.under_way
    }
}

impl fmt::Display for ResizePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        if !self.add.is_empty() {
            lines.push(format!("into the ring: {}", self.add.join(", ")));
        }
        if !self.remove.is_empty() {
            lines.push(format!("out of the ring: {}", self.remove.join(", ")));
        }
        if self.under_way {
            lines.push("the unfinished rebalance resumes first".to_owned());
        }

        if let Some(change) = &self.change {
            lines.push(describe_change(change, &self.obstacles));
        }
        if !self.obstacles.is_empty() {
            lines.push("this move needs --accept-risk".to_owned());
        }
        if let Some(estimate) = self.estimate {
            lines.push(format!(
                "up to {} move; {} if each node receives {} per second",
                format_bytes(estimate.bytes),
                format_age(estimate.seconds),
                format_bytes(ASSUMED_TRANSFER_RATE)
            ));
        }
        if let Some(reason) = &self.impossible {
            lines.push(format!("invalid ring change: {reason}"));
        }

        if !self.stop.is_empty() {
            lines.push(format!("to stop and remove once they have left the ring: {}", self.stop.join(", ")));
        }
        f.write_str(&lines.join("\n"))
    }
}

/// Returns the obstacles that will remain when `up` changes the ring.
///
/// A desired node that is down is no obstacle yet, because `up` starts it before the ring changes.
fn predicted_obstacles(
    change: &RingChangeResponse,
    health: &HealthDocument,
    desired: &[(NodeName, ZoneName)],
) -> Vec<ReceiverObstacle> {
    let will_be_started = |obstacle: &ReceiverObstacle| match obstacle {
        ReceiverObstacle::Down { node, .. } => desired.iter().any(|(name, _)| name.as_str() == node),
        ReceiverObstacle::TooSmall { .. } => false,
    };
    receivers::find_obstacles(change, health).into_iter().filter(|obstacle| !will_be_started(obstacle)).collect()
}

pub(super) fn obstacles_error(obstacles: &[ReceiverObstacle]) -> CommandError {
    let error = CommandError::new(Exit::Refused, receivers::describe(obstacles)).hint("the ring was not changed");
    let error = obstacles.iter().map(ReceiverObstacle::remedy).fold(error, CommandError::hint);
    error.hint("then repeat the command; to move the data anyway, add --accept-risk")
}

#[cfg(test)]
mod tests {
    use infra::topology::{LocalSpec, Topology};

    use super::*;
    use crate::lifecycle::health;
    use crate::lifecycle::ring::resize::desired::node_zones;
    use crate::nodes::forecast::tests::{change, ring};

    fn desired(nodes_per_zone: u8) -> Vec<(NodeName, ZoneName)> {
        let mut draft = LocalSpec { partitions: 16, ..LocalSpec::default() };
        draft.zones.iter_mut().for_each(|zone| zone.nodes = nodes_per_zone);
        node_zones(&Topology::parse(draft).expect("possible"))
    }

    #[test]
    fn estimate_uses_only_stores_that_hold_replicas() {
        let shares = [("a1", 16, 8), ("a2", 0, 8), ("b1", 16, 8), ("b2", 0, 8)];
        let nodes = shares.map(|(name, now, then)| (name.to_owned(), kvnode_api::types::ShareDocument { now, then }));
        let change = RingChangeResponse { epoch: 1, moves: 16, nodes: nodes.into(), loses: None };
        let expected = TransferEstimate { bytes: 160 * ASSUMED_TRANSFER_RATE, seconds: 80 };
        assert_eq!(
            TransferEstimate::from_store_sizes(
                &change,
                &[("a1", 160 * ASSUMED_TRANSFER_RATE), ("a2", ASSUMED_TRANSFER_RATE)]
            ),
            Some(expected)
        );
        assert_eq!(TransferEstimate::from_store_sizes(&change, &[]), None, "not told is not nothing");
    }

    #[test]
    fn plan_predicts_moves_for_growing_and_shrinking() {
        let (three, held) = ring(&[&["a1", "b1", "c1"]]);
        assert!(ResizePlan::between(&desired(1), Vec::new(), &three, &held).is_empty());
        insta::assert_snapshot!(ResizePlan::between(&desired(2), Vec::new(), &three, &held), @r"
        into the ring: a2, b2, c2
        24 replicas move: a1 16 → 8, a2 0 → 8, b1 16 → 8, b2 0 → 8, c1 16 → 8, c2 0 → 8
        during and after this change, one more failure does no more harm than now
        ");
        let (six, held) = ring(&[&["a1", "b1", "c1"], &["a2", "b2", "c2"]]);
        let stop = ["c2", "b2", "a2"].map(str::to_owned).to_vec();
        insta::assert_snapshot!(ResizePlan::between(&desired(1), stop, &six, &held), @r"
        out of the ring: a2, b2, c2
        24 replicas move: a1 8 → 16, a2 8 → 0, b1 8 → 16, b2 8 → 0, c1 8 → 16, c2 8 → 0
        during and after this change, one more failure does no more harm than now
        to stop and remove once they have left the ring: c2, b2, a2
        ");
    }

    #[test]
    fn a_dead_receiver_is_an_obstacle_unless_up_starts_it() {
        let nodes = [("a1".to_owned(), kvnode_api::types::ShareDocument { now: 8, then: 16 })].into();
        let change = RingChangeResponse { epoch: 1, moves: 8, nodes, loses: None };
        let health = health::samples::assessed(kvnode_api::types::NodeState::Dead);
        assert_eq!(predicted_obstacles(&change, &health, &desired(1)), []);
        let obstacles = predicted_obstacles(&change, &health, &desired(1)[1..]);
        let plan = ResizePlan { change: Some(change), obstacles, ..ResizePlan::default() };
        insta::assert_snapshot!(plan, @r"
        8 replicas move: a1 8 → 16
        a1 is down; 8 replicas would move to it and be out of service until it returns
        this move needs --accept-risk
        ");
    }

    #[test]
    fn leaving_node_is_added_back_if_desired_again() {
        let (mut six, held) = ring(&[&["a1", "b1", "c1"], &["a2", "b2", "c2"]]);
        six.change = Some(change(&[], &["a2"]));
        assert_eq!(ResizePlan::between(&desired(2), Vec::new(), &six, &held).add, ["a2"]);
        let stop = vec!["a2".to_owned()];
        assert_eq!(ResizePlan::between(&desired(1), stop, &six, &held).remove, ["a2"], "and no stranger");
    }
}
