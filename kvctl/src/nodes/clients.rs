//! Builds a client for each node of a cluster, with the credentials in the cluster's directory.
//!
//! Each client is pinned to its node, so that a failure shows which node does not respond.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use infra::processes::ProcessHealth;
use infra::topology::{NodeName, Topology, TopologyNode};
use kvclient::Client;
use kvnode_api::types::NodeDocument;

use super::process::{self, ProcessRecord, ProcessStatus};
use super::{ClusterNodes, report};
use crate::routes;
use crate::state::{ClusterDir, Error, read_bounded, secrets};

/// Timeout of a status request, which takes milliseconds on loopback.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a token or certificate file.
const MAX_SECRET_BYTES: u64 = 64 * 1024;

/// One client per node, each pinned to that node.
#[derive(Clone)]
pub(crate) struct NodeClients {
    nodes: BTreeMap<NodeName, Client>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientsError {
    /// A file is missing or cannot be read.
    #[error(transparent)]
    State(#[from] Error),
    /// The credentials are invalid.
    #[error("cannot create a client with the cluster's credentials")]
    Build { ca_file: PathBuf, source: kvclient::BuildError },
}

impl NodeClients {
    /// Clients with the cluster's own certificate and token.
    ///
    /// # Errors
    /// See [`ClientsError`].
    pub(crate) fn new(dir: &ClusterDir, topology: &Topology) -> Result<Self, ClientsError> {
        Self::with_timeout(dir, topology, REQUEST_TIMEOUT)
    }

    /// Like [`NodeClients::new`], with a custom request timeout.
    ///
    /// # Errors
    /// See [`ClientsError`].
    pub(crate) fn with_timeout(dir: &ClusterDir, topology: &Topology, timeout: Duration) -> Result<Self, ClientsError> {
        let (ca_pem, token) = read_credentials(dir)?;
        let mut nodes = BTreeMap::new();
        for node in topology.nodes() {
            nodes.insert(node.name.clone(), build_node_client(dir, node, &ca_pem, &token, timeout)?);
        }
        Ok(Self { nodes })
    }

    /// Recreates a node's client, because its API port may have changed with a restart.
    ///
    /// # Errors
    /// See [`ClientsError`].
    pub(crate) fn renew(&mut self, dir: &ClusterDir, node: &TopologyNode) -> Result<(), ClientsError> {
        let (ca_pem, token) = read_credentials(dir)?;
        self.nodes.insert(node.name.clone(), build_node_client(dir, node, &ca_pem, &token, REQUEST_TIMEOUT)?);
        Ok(())
    }

    /// The client of one node.
    #[must_use]
    pub(crate) fn of(&self, node: &NodeName) -> Option<&Client> {
        self.nodes.get(node)
    }

    /// Returns the provider-independent [`ClusterNodes`] of a topology.
    #[must_use]
    pub(crate) fn nodes(&self, topology: &Topology) -> ClusterNodes {
        let with_client =
            |node: &TopologyNode| Some((node.name.clone(), node.zone.clone(), self.of(&node.name)?.clone()));
        ClusterNodes::new(topology.nodes().iter().filter_map(with_client))
    }

    /// All nodes with their clients, by name.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&NodeName, &Client)> {
        self.nodes.iter()
    }

    /// Returns the members as the first node to respond lists them; none if no node does.
    pub(crate) async fn members(&self) -> Vec<NodeDocument> {
        let mut requests: FuturesUnordered<_> = self.nodes.values().map(Client::nodes).collect();
        while let Some(response) = requests.next().await {
            if let Ok(members) = response {
                return members;
            }
        }
        Vec::new()
    }
}

impl FromIterator<(NodeName, Client)> for NodeClients {
    fn from_iter<I: IntoIterator<Item = (NodeName, Client)>>(nodes: I) -> Self {
        Self { nodes: nodes.into_iter().collect() }
    }
}

fn build_node_client(
    dir: &ClusterDir,
    node: &TopologyNode,
    ca_pem: &[u8],
    token: &str,
    timeout: Duration,
) -> Result<Client, ClientsError> {
    let mut config = kvclient::Config::new(
        vec![routes::resolve(&current_endpoint(dir, node))],
        ca_pem.to_vec(),
        Some(token.to_owned()),
    );
    config.timeout = timeout;
    Client::new(&config).map_err(|source| ClientsError::Build { ca_file: secrets::ca_file(dir), source })
}

/// Returns a cluster's CA certificate (PEM) and admin token. A missing file yields an empty value.
///
/// # Errors
/// A file cannot be read.
pub(crate) fn read_credentials(dir: &ClusterDir) -> Result<(Vec<u8>, String), Error> {
    let ca_pem = read_bounded(&secrets::ca_file(dir), MAX_SECRET_BYTES)?.unwrap_or_default();
    let token = read_bounded(&dir.admin_token_file(), MAX_SECRET_BYTES)?.unwrap_or_default();
    Ok((ca_pem, String::from_utf8_lossy(&token).trim().to_owned()))
}

/// Returns a node's configured API endpoint.
#[must_use]
pub(crate) fn configured_endpoint(node: &TopologyNode) -> String {
    format!("https://{}", node.api)
}

/// Returns a node's current endpoint. A process that was started with another port keeps it until it restarts.
#[must_use]
pub(crate) fn current_endpoint(dir: &ClusterDir, node: &TopologyNode) -> String {
    let record = ProcessRecord::load(&dir.process_file(&node.name)).ok().flatten();
    let running = record.filter(|record| matches!(record.presence(), ProcessStatus::Runs { .. }));
    let listens = running.and_then(|record| process::flag_value(&record.arguments, "--listen-api").map(str::to_owned));
    listens.map_or_else(|| configured_endpoint(node), |address| format!("https://{address}"))
}

/// Returns a node's health from its liveness and readiness probes.
pub(crate) async fn probe_health(client: &Client) -> ProcessHealth {
    match client.livez().await {
        Err(_) => ProcessHealth::Silent,
        Ok(probe) if !probe.ok => ProcessHealth::Failing { why: failure_reason(&probe.text) },
        Ok(_) => match client.readyz().await {
            Err(_) => ProcessHealth::Silent,
            Ok(probe) if probe.ok => ProcessHealth::Ready,
            Ok(probe) => ProcessHealth::NotReady { why: failure_reason(&probe.text) },
        },
    }
}

fn failure_reason(probe: &str) -> String {
    report::failed_readiness_checks(probe).unwrap_or_else(|| "no reason is given".to_owned())
}
