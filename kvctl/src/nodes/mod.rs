//! What all providers do with nodes. It knows no terminal, and returns typed errors, which `command_error` converts.
//!
//! This file drains, probes and observes nodes through their API, with the `clients` of a cluster's directory. `report`
//! converts responses into an `observation`, `metrics` parses metrics, and `lease` counts votes. These also serve
//! providers with another transport. `forecast` predicts a ring change.
//!
//! `daemon` finds and starts kvnode on this machine, `process` identifies it, and `bootstrap` turns started daemons
//! into a serving cluster. `node_settings` and `shared_settings` are the nodes' settings, and `inventory` is their
//! Ansible inventory.

pub(crate) mod action;
pub(crate) mod bootstrap;
pub(crate) mod clients;
mod command_error;
pub(crate) mod credentials;
pub mod daemon;
pub(crate) mod forecast;
pub(crate) mod inventory;
pub(crate) mod lease;
pub(crate) mod lease_guard;
pub mod metrics;
pub(crate) mod names;
pub(crate) mod node_settings;
pub(crate) mod observation;
pub(crate) mod probe;
pub mod process;
pub(crate) mod report;
pub(crate) mod shared_settings;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::{NodeName, ZoneName};
use kvclient::Client;
use kvnode_api::types::LeaseRequest;
use kvnode_runtime::clock;

use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::observation::{ClusterObservation, NodeObservation, ObservedRing, RollNodeReport};
use lease::LeaseVote;
use report::{NodeResponses, RoundTrip};

/// A cluster's nodes, each with a client that is pinned to it.
#[derive(Clone)]
pub(crate) struct ClusterNodes {
    nodes: BTreeMap<NodeName, (ZoneName, Client)>,
}

impl ClusterNodes {
    /// Takes the nodes of the cluster's specification. Each client's timeout bounds its requests.
    #[must_use]
    pub(crate) fn new(nodes: impl IntoIterator<Item = (NodeName, ZoneName, Client)>) -> Self {
        Self { nodes: nodes.into_iter().map(|(name, zone, client)| (name, (zone, client))).collect() }
    }

    /// Returns the node names, sorted.
    #[must_use]
    pub(crate) fn names(&self) -> Vec<NodeName> {
        self.nodes.keys().cloned().collect()
    }

    /// Observes all nodes concurrently.
    pub(crate) async fn observe(&self) -> ClusterObservation {
        let observations = self.nodes.iter().map(|(name, (zone, client))| async move {
            let seen = match observe(client).await {
                Ok(report) => NodeObservation::Answers(Box::new(report)),
                Err(error) => NodeObservation::Silent { why: error.to_string() },
            };
            (name.clone(), (zone.clone(), seen))
        });
        let nodes = join_all(observations).await.into_iter().collect();
        let ring = self.ring(&nodes).await;
        ClusterObservation { nodes, ring }
    }

    /// Fetches the ring from the node with the highest epoch, or from the next one if that node does not respond.
    async fn ring(&self, seen: &BTreeMap<NodeName, (ZoneName, NodeObservation)>) -> Option<ObservedRing> {
        let mut candidates = Vec::new();
        for (name, (_, observation)) in seen {
            let NodeObservation::Answers(report) = observation else { continue };
            let (epoch, _) = report.epoch;
            let has_ring = epoch > 0;
            if has_ring {
                candidates.push((epoch, name));
            }
        }
        candidates.sort_by_key(|(epoch, _)| std::cmp::Reverse(*epoch));

        for (_, name) in candidates {
            if let Some((_, client)) = self.nodes.get(name)
                && let Ok(partitions) = client.partitions().await
                && let Ok(ring) = client.ring().await
            {
                let moving = ring.change.map_or(0, |change| change.moving.len());
                return report::to_observed_ring(&partitions).map(|ring| ObservedRing { moving, ..ring });
            }
        }
        None
    }

    pub(crate) async fn drain(&self, node: &str) -> Result<(), ActionError> {
        self.set_draining(node, true).await
    }

    pub(crate) async fn undrain(&self, node: &str) -> Result<(), ActionError> {
        self.set_draining(node, false).await
    }

    /// Drains or undrains a node.
    ///
    /// # Errors
    /// The node did not confirm the request.
    pub(crate) async fn set_draining(&self, node: &str, draining: bool) -> Result<(), ActionError> {
        let (_, client) = self.find(node)?;
        let response = client.set_draining(draining).await;
        response
            .map(drop)
            .map_err(|error| ActionError { reason: format!("cannot change the drain state of {node}: {error}") })
    }

    /// Whether a node responds, whatever its health.
    pub(crate) async fn answers(&self, node: &NodeName) -> bool {
        match self.nodes.get(node) {
            Some((_, client)) => client.livez().await.is_ok(),
            None => false,
        }
    }

    /// Takes or renews the lease; see [`lease::acquire_or_renew`].
    ///
    /// # Errors
    /// Another operator holds the lease, or too few nodes responded.
    pub(crate) async fn lease(&self, lease: &OperatorLease, duration: Duration) -> Result<(), LeaseRefused> {
        lease::acquire(lease, duration, async |request| self.request_lease(request).await).await
    }

    /// Releases the lease. On an unreachable node it expires instead.
    pub(crate) async fn release(&self, lease: &OperatorLease) {
        self.request_lease(lease.request(0)).await;
    }

    /// Releases one node's grant of the lease.
    pub(crate) async fn release_on(&self, node: &str, lease: &OperatorLease) {
        if let Ok((_, client)) = self.find(node) {
            drop(client.lease(&lease.request(0)).await);
        }
    }

    pub(crate) async fn check_lease(&self) -> Result<(), LeaseRefused> {
        lease::check(async |request| self.request_lease(request).await).await
    }

    async fn request_lease(&self, request: LeaseRequest) -> Vec<(NodeName, LeaseVote)> {
        let request = &request;
        let votes = self.nodes.iter().map(|(name, (_, client))| async move {
            let vote = match client.lease(request).await {
                Ok(response) => LeaseVote::of_response(response),
                Err(error) => LeaseVote::Silent { why: error.to_string() },
            };
            (name.clone(), vote)
        });
        join_all(votes).await
    }

    /// Writes and reads with a quorum through each of these nodes.
    ///
    /// # Errors
    /// A node refused, did not respond, or read the wrong value.
    pub(crate) async fn probe(&self, through: &[String]) -> Result<(), ActionError> {
        let found: Vec<_> = through.iter().map(|node| self.find(node)).collect::<Result<_, _>>()?;
        probe::write_and_read(&found).await.map_err(|failure| ActionError { reason: failure.to_string() })
    }

    fn find(&self, node: &str) -> Result<(&NodeName, &Client), ActionError> {
        let found = self.nodes.iter().find(|(name, _)| name.as_str() == node);
        let found = found.map(|(name, (_, client))| (name, client));
        found.ok_or_else(|| ActionError { reason: format!("there is no node {node}") })
    }
}

async fn observe(client: &Client) -> Result<RollNodeReport, kvclient::Error> {
    let sent = clock::wall_micros();
    let cluster = client.cluster().await?;
    let asked = RoundTrip { sent, answered: clock::wall_micros() };
    let (readyz, metrics) = tokio::try_join!(client.readyz(), client.metrics())?;
    Ok(report::build_node_report(&NodeResponses { cluster: &cluster, readyz: &readyz.text, metrics: &metrics, asked }))
}
