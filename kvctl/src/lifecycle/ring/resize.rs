//! Changes the ring when `cluster up` adds or removes nodes, for every provider.
//!
//! New nodes run before they join. A leaving node is drained first, and stopped only when every remaining node has a
//! ring without it. The provider starts and stops the nodes. Each step follows from the recorded layout and the nodes'
//! reports, so an interrupted run can resume.

use std::fmt;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use infra::topology::{NodeName, Topology, TopologyNode, ZoneName};
use kvclient::Client;
use kvnode_api::types::{
    HealthDocument, NodeDocument, PartitionsDocument, RingChangeRequest, RingChangeResponse, RingDocument,
};
use kvnode_runtime::clock;
use serde::Serialize;

use super::change::{RingChangeMonitor, describe_change};
use super::receivers::{self, ReceiverObstacle};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Consent, HazardKind, Subject};
use crate::nodes::clients::NodeClients;
use crate::nodes::forecast::{ForecastOptions, predict_ring_change};
use crate::roll::releases;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::ui::progress::{ProgressDisplay, ProgressTask};
use crate::ui::table::{format_age, format_bytes};

/// Timeout of one request. It is long because a majority of the voters must decide a ring change.
pub(crate) const RING_CHANGE_TIMEOUT: Duration = Duration::from_secs(35);
/// The assumed rate at which a serving node receives data, in bytes per second. It is well below disk speed.
const ASSUMED_TRANSFER_RATE: u64 = 10 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the remaining nodes to learn that a node has left the ring.
const EPOCH_ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node that has just been started may take to connect to the others.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a removed node may take to deliver its hints. Each hinted write already has a quorum without it.
const HINT_DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The desired membership of the ring, and how to reach the current nodes.
pub(crate) struct DesiredRing<'a> {
    /// The nodes that can be queried, including leaving ones.
    pub(crate) access: NodeAccess<'a>,
    /// The nodes after the change.
    pub(crate) desired: Vec<(NodeName, ZoneName)>,
    /// Whether the new ring may be unable to survive the loss of a zone.
    pub(crate) accept_zone_outage: bool,
    /// Whether data may move to a node that is down or too small.
    pub(crate) accept_risk: bool,
    /// The leaving nodes, in the order of their removal. Some may be unreachable.
    pub(crate) leaving: Vec<NodeName>,
}

/// How nodes are reached.
pub(crate) enum NodeAccess<'a> {
    /// Nodes are reached at their own addresses, with the credentials from the cluster's directory.
    Direct(&'a ClusterDir, &'a Topology),
    /// Nodes are reached through tunnels that the provider has opened.
    #[cfg(feature = "aws")]
    Tunnelled(&'a NodeClients),
}

impl<'a> DesiredRing<'a> {
    /// Builds the desired membership for nodes that are reachable at their own addresses. `queryable` has the nodes
    /// that can be asked for the ring, including leaving ones.
    pub(crate) fn direct(
        dir: &'a ClusterDir,
        queryable: &'a Topology,
        desired: &Topology,
        leaving: &[TopologyNode],
    ) -> Self {
        Self {
            access: NodeAccess::Direct(dir, queryable),
            desired: node_zones(desired),
            accept_zone_outage: desired.draft().accept_zone_outage,
            accept_risk: false,
            leaving: leaving.iter().map(|node| node.name.clone()).collect(),
        }
    }

    /// Applies the operator's `--accept-risk`.
    pub(crate) fn with_accepted_risk(self, session: &Session) -> Self {
        Self { accept_risk: session.accepts_risk, ..self }
    }

    /// Returns a client per node, for queries that a node answers by itself.
    fn query_clients(&self) -> Result<NodeClients, CommandError> {
        self.clients(None)
    }

    /// Returns a client per node. The default timeout suits only requests that a node answers without its peers.
    /// Tunnelled clients already exist, and keep their own timeout.
    fn clients(&self, timeout: Option<Duration>) -> Result<NodeClients, CommandError> {
        Ok(match (&self.access, timeout) {
            (NodeAccess::Direct(dir, nodes), Some(timeout)) => NodeClients::with_timeout(dir, nodes, timeout)?,
            (NodeAccess::Direct(dir, nodes), None) => NodeClients::new(dir, nodes)?,
            #[cfg(feature = "aws")]
            (NodeAccess::Tunnelled(clients), _) => NodeClients::clone(clients),
        })
    }

    fn leaving_names(&self) -> Vec<String> {
        self.leaving.iter().map(ToString::to_string).collect()
    }
}

fn node_zones(topology: &Topology) -> Vec<(NodeName, ZoneName)> {
    topology.nodes().iter().map(|node| (node.name.clone(), node.zone.clone())).collect()
}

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
    fn between(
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
            let join = Change::new(Subject::Node, Action::Start, node).with_detail("it joins the ring");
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

async fn fetch_health(clients: &NodeClients) -> Option<HealthDocument> {
    Some(health::survey_nodes(clients.all().map(|(_, client)| client.clone()).collect()).await.ok()?.health)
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

/// Refuses a change that would move data to a node that is down or too small.
///
/// New nodes report their free space only once they run, so the receivers are checked again just before the ring
/// changes.
async fn refuse_unfit_receivers(change: &RingChangeResponse, clients: &NodeClients) -> Result<(), CommandError> {
    let deadline = clock::monotonic_now() + PEER_CONNECT_TIMEOUT;
    loop {
        // Only a known obstacle blocks the change, so it proceeds if no node reports the cluster's health.
        let Some(health) = fetch_health(clients).await else { return Ok(()) };
        let obstacles = receivers::find_obstacles(change, &health);
        if obstacles.is_empty() {
            return Ok(());
        }

        // A node that looks down may still be connecting, but a small disk stays small.
        let lacks_space = obstacles.iter().any(|obstacle| matches!(obstacle, ReceiverObstacle::TooSmall { .. }));
        if lacks_space || clock::monotonic_now() >= deadline {
            return Err(obstacles_error(&obstacles));
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}

fn obstacles_error(obstacles: &[ReceiverObstacle]) -> CommandError {
    let error = CommandError::new(Exit::Refused, receivers::describe(obstacles)).hint("the ring was not changed");
    let error = obstacles.iter().map(ReceiverObstacle::remedy).fold(error, CommandError::hint);
    error.hint("then repeat the command; to move the data anyway, add --accept-risk")
}

/// Fetches the ring from the node with the highest epoch.
async fn fetch_newest_ring(clients: &NodeClients) -> Option<(RingDocument, PartitionsDocument)> {
    let rings =
        join_all(clients.all().map(|(_, client)| async move { Some((client.ring().await.ok()?, client)) })).await;
    let (ring, client) =
        rings.into_iter().flatten().filter(|(ring, _)| ring.epoch > 0).max_by_key(|(ring, _)| ring.epoch)?;
    Some((ring, client.partitions().await.ok()?))
}

/// Applies a ring change, then waits until the removed nodes can be stopped.
pub(crate) struct RingResizer<'a> {
    pub(crate) desired_ring: DesiredRing<'a>,
    pub(crate) progress: &'a ProgressDisplay,
    /// The deadline of the rebalance, if there is one.
    pub(crate) deadline: Option<Instant>,
}

impl RingResizer<'_> {
    /// Adds and removes nodes, and waits until the rebalance has finished.
    pub(crate) async fn converge(&self) -> Result<(), CommandError> {
        let DesiredRing { ref desired, accept_zone_outage, accept_risk, .. } = self.desired_ring;
        let clients = self.desired_ring.clients(Some(RING_CHANGE_TIMEOUT))?;
        loop {
            let Some((ring, partitions)) = fetch_newest_ring(&clients).await else {
                return Err(CommandError::new(Exit::Partial, "no node reports the ring")
                    .hint("see: kvctl cluster status; to resume: kvctl cluster up"));
            };
            let client = self.live_member_client(&clients, &ring)?;
            let monitor = RingChangeMonitor { client, progress: self.progress, deadline: self.deadline };

            // A rebuild, or a change that another command started, must finish first. An aborted (`held`) change does
            // not run until the request below resumes it.
            let is_change_running = ring.change.as_ref().is_some_and(|change| !change.held);
            if is_change_running {
                monitor.await_stable(None).await?;
                continue;
            }

            let leaving = self.desired_ring.leaving_names();
            let ResizePlan { add, remove, under_way, change, .. } =
                ResizePlan::between(desired, leaving, &ring, &partitions);
            if add.is_empty() && remove.is_empty() && !under_way {
                return Ok(());
            }

            if !accept_risk && let Some(change) = &change {
                refuse_unfit_receivers(change, &clients).await?;
            }

            // The only risk that the nodes check is a ring that cannot survive the loss of a zone. Either option
            // accepts it.
            let request = RingChangeRequest {
                add,
                remove,
                accept_risk: accept_risk || accept_zone_outage,
                ..RingChangeRequest::default()
            };
            let begun = monitor.begin(&request).await?;
            monitor.await_stable(Some(&begun)).await?;
        }
    }

    /// Returns a client of a live ring member, preferring one that stays.
    fn live_member_client<'b>(
        &self,
        clients: &'b NodeClients,
        ring: &RingDocument,
    ) -> Result<&'b Client, CommandError> {
        use kvnode_api::types::NodeState::{Alive, Draining};
        let alive = ring.nodes.iter().filter(|node| matches!(node.state, Alive | Draining));
        let names = alive.filter_map(|node| node.name.parse::<NodeName>().ok());
        let stays = |name: &NodeName| self.desired_ring.desired.iter().any(|(desired, _)| desired == name);
        let (staying, others): (Vec<NodeName>, Vec<NodeName>) = names.partition(stays);
        staying
            .iter()
            .chain(&others)
            .find_map(|name| clients.of(name))
            .ok_or_else(|| CommandError::failed("no node of the ring is alive"))
    }

    /// Waits until a node can be stopped: it is in no remaining node's ring, and has had time to deliver its hints.
    pub(crate) async fn await_safe_to_stop(&self, node: &NodeName) -> Result<(), CommandError> {
        let clients = self.desired_ring.query_clients()?;
        self.await_removal(node, &clients).await?;
        if let Some(client) = clients.of(node) {
            await_hint_delivery(client, &self.progress.task(format!("hinted handoff from {node}"))).await;
        }
        Ok(())
    }

    /// Waits until every remaining node has adopted a ring without `leaving`.
    async fn await_removal(&self, leaving: &NodeName, clients: &NodeClients) -> Result<(), CommandError> {
        let deadline = clock::monotonic_now() + EPOCH_ADOPTION_TIMEOUT;
        let task = self.progress.task(format!("{leaving} is out of the ring"));
        loop {
            let Some(reason) = self.removal_blocker(leaving, clients).await else { return Ok(()) };
            if clock::monotonic_now() >= deadline {
                task.failed(&reason);
                return Err(CommandError::new(Exit::Partial, format!("{leaving} was not stopped: {reason}"))
                    .hint("to resume: kvctl cluster up"));
            }
            task.waiting(&reason);
            clock::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the remaining nodes for their rings, and returns the first reason why `leaving` cannot be stopped yet.
    async fn removal_blocker(&self, leaving: &NodeName, clients: &NodeClients) -> Option<String> {
        let queryable = self.desired_ring.desired.iter().filter_map(|(name, _)| Some((name, clients.of(name)?)));
        let rings = join_all(queryable.map(|(name, client)| async move { (name, client.ring().await) })).await;
        rings.iter().find_map(|(name, ring)| match ring {
            Err(_) => Some(format!("{name} does not answer")),
            Ok(ring) if ring.epoch == 0 => Some(format!("{name} has no ring")),
            Ok(ring) if ring.nodes.iter().any(|node| node.name == leaving.as_str()) => {
                Some(format!("{name} still has {leaving} in its ring"))
            }
            Ok(_) => None,
        })
    }
}

/// Waits up to [`HINT_DELIVERY_TIMEOUT`] for a node to deliver its hints.
///
/// A timeout or an unreachable node is not an error, because each hinted write already has a quorum without this node.
async fn await_hint_delivery(client: &Client, task: &ProgressTask) {
    let deadline = clock::monotonic_now() + HINT_DELIVERY_TIMEOUT;
    while clock::monotonic_now() < deadline {
        match client.cluster().await {
            Ok(view) if view.this_node.hints.values().any(|count| *count > 0) => task.waiting("its hinted writes"),
            _ => return,
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use infra::topology::LocalSpec;

    use super::*;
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
