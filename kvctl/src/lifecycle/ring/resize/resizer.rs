//! Applies a ring change, and waits until the removed nodes can be stopped.
//!
//! It plans again from the nodes' reports before each request, and stops no node itself.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use infra::topology::NodeName;
use kvclient::Client;
use kvnode_api::types::{RingChangeRequest, RingChangeResponse, RingDocument};
use kvnode_runtime::clock;

use super::desired::{DesiredRing, fetch_health, fetch_newest_ring};
use super::plan::{ResizePlan, obstacles_error};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::change::RingChangeMonitor;
use crate::lifecycle::ring::receivers::{self, ReceiverObstacle};
use crate::nodes::clients::NodeClients;
use crate::ui::progress::{ProgressDisplay, ProgressTask};

/// Timeout of one request. It is long because a majority of the voters must decide a ring change.
pub(crate) const RING_CHANGE_TIMEOUT: Duration = Duration::from_secs(35);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the remaining nodes to learn that a node has left the ring.
const EPOCH_ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node that has just been started may take to connect to the others.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a removed node may take to deliver its hints. Each hinted write already has a quorum without it.
const HINT_DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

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
            let members = self.live_members(&clients, &ring)?;
            let monitor = RingChangeMonitor { clients: &members, progress: self.progress, deadline: self.deadline };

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

    /// Returns the clients of the live ring members, those that stay first.
    fn live_members(&self, clients: &NodeClients, ring: &RingDocument) -> Result<Vec<Client>, CommandError> {
        use kvnode_api::types::NodeState::{Alive, Draining};
        let alive = ring.nodes.iter().filter(|node| matches!(node.state, Alive | Draining));
        let names = alive.filter_map(|node| node.name.parse::<NodeName>().ok());
        let stays = |name: &NodeName| self.desired_ring.desired.iter().any(|(desired, _)| desired == name);
        let (staying, others): (Vec<NodeName>, Vec<NodeName>) = names.partition(stays);

        let members: Vec<Client> = staying.iter().chain(&others).filter_map(|name| clients.of(name)).cloned().collect();
        if members.is_empty() { Err(CommandError::failed("no node of the ring is alive")) } else { Ok(members) }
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
