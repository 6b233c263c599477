//! The membership that a resize aims for, and the queries with which it learns the current one.
//!
//! Nothing here changes the ring.

use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::{NodeName, Topology, TopologyNode, ZoneName};
use kvnode_api::types::{HealthDocument, PartitionsDocument, RingDocument};

use crate::error::CommandError;
use crate::lifecycle::health;
use crate::nodes::clients::NodeClients;
use crate::session::Session;
use crate::state::ClusterDir;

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
    pub(super) fn query_clients(&self) -> Result<NodeClients, CommandError> {
        self.clients(None)
    }

    /// Returns a client per node. The default timeout suits only requests that a node answers without its peers.
    /// Tunnelled clients already exist, and keep their own timeout.
    pub(super) fn clients(&self, timeout: Option<Duration>) -> Result<NodeClients, CommandError> {
        Ok(match (&self.access, timeout) {
            (NodeAccess::Direct(dir, nodes), Some(timeout)) => NodeClients::with_timeout(dir, nodes, timeout)?,
            (NodeAccess::Direct(dir, nodes), None) => NodeClients::new(dir, nodes)?,
            #[cfg(feature = "aws")]
            (NodeAccess::Tunnelled(clients), _) => NodeClients::clone(clients),
        })
    }

    pub(super) fn leaving_names(&self) -> Vec<String> {
        self.leaving.iter().map(ToString::to_string).collect()
    }
}

pub(super) fn node_zones(topology: &Topology) -> Vec<(NodeName, ZoneName)> {
    topology.nodes().iter().map(|node| (node.name.clone(), node.zone.clone())).collect()
}

pub(super) async fn fetch_health(clients: &NodeClients) -> Option<HealthDocument> {
    Some(health::survey_nodes(clients.all().map(|(_, client)| client.clone()).collect()).await.ok()?.health)
}

/// Fetches the ring from the node with the highest epoch.
pub(super) async fn fetch_newest_ring(clients: &NodeClients) -> Option<(RingDocument, PartitionsDocument)> {
    let rings =
        join_all(clients.all().map(|(_, client)| async move { Some((client.ring().await.ok()?, client)) })).await;
    let (ring, client) =
        rings.into_iter().flatten().filter(|(ring, _)| ring.epoch > 0).max_by_key(|(ring, _)| ring.epoch)?;
    Some((ring, client.partitions().await.ok()?))
}
