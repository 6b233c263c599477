//! Observes a local cluster's processes and each node's health. Changes nothing.
//!
//! A node that cannot be inspected is reported as such, and is never assumed to be absent.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use infra::processes::{LocalObservation, ObservedProcess, ProcessHealth};
use infra::topology::{NodeName, Topology, TopologyNode};
use kvclient::Client;
use kvnode_api::types::NodeDocument;

use super::launch::{self, MachineResources};
use crate::nodes::node_settings;
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::nodes::{ClusterNodes, report};
use crate::roll::settings::{LoadedSettings, NodeSettings, ObservedSettings};
use crate::routes;
use crate::state::{ClusterDir, Error, LocalClusterState, read_bounded, secrets};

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
    let listens = running.and_then(|record| launch::flag_value(&record.arguments, "--listen-api").map(str::to_owned));
    listens.map_or_else(|| configured_endpoint(node), |address| format!("https://{address}"))
}

/// Returns the settings that each node runs with, or that a stopped one would start with.
pub(crate) fn observe_settings(dir: &ClusterDir, saved: &LocalClusterState, topology: &Topology) -> ObservedSettings {
    let arguments_of = |node: &TopologyNode| match process::find_for_node(dir, &node.name) {
        Some(running) => running.arguments,
        None => {
            let config = saved.start_of(&node.name).config;
            launch::node_arguments(topology, node, dir, MachineResources::observe(), config.as_deref())
        }
    };
    topology.nodes().iter().map(|node| (node.name.clone(), effective_settings(&arguments_of(node)))).collect()
}

/// Returns the settings in a command line's configuration file that none of its flags overrides.
fn effective_settings(arguments: &[String]) -> Result<LoadedSettings, String> {
    let mut values = match launch::flag_value(arguments, "--config") {
        Some(path) => node_settings::read(path.as_ref())?,
        None => NodeSettings::new(),
    };
    values.retain(|name, _| launch::flag_value(arguments, &format!("--{name}")).is_none());
    Ok(values.into())
}

/// Observes all nodes concurrently.
pub(crate) async fn observe_nodes(
    dir: &ClusterDir,
    saved: &LocalClusterState,
    topology: &Topology,
    machine: MachineResources,
) -> LocalObservation {
    // Without usable credentials the processes are still observed, and running nodes count as silent.
    let clients = NodeClients::new(dir, topology).ok();
    let observations = topology.nodes().iter().map(|node| async {
        let client = clients.as_ref().and_then(|clients| clients.of(&node.name));
        let config = saved.start_of(&node.name).config;
        let desired = launch::node_arguments(topology, node, dir, machine, config.as_deref());
        (node.name.clone(), observe_node(dir, node, &desired, client).await)
    });
    let mut nodes: BTreeMap<NodeName, ObservedProcess> = join_all(observations).await.into_iter().collect();
    nodes.extend(orphaned_nodes(dir, topology));
    LocalObservation { nodes, formed: saved.formed }
}

/// Returns the state of a node's process. For a running one, that includes its health and how its command line has
/// drifted from `desired_arguments`. Without a `client`, a running node counts as silent.
async fn observe_node(
    dir: &ClusterDir,
    node: &TopologyNode,
    desired_arguments: &[String],
    client: Option<&Client>,
) -> ObservedProcess {
    let record = match ProcessRecord::load(&dir.process_file(&node.name)) {
        Ok(record) => record,
        Err(error) => return ObservedProcess::NotSeen { why: describe_with_source(&error) },
    };

    let state_by_record = match record {
        None if dir.data_dir(&node.name).exists() => ObservedProcess::Stopped,
        None => ObservedProcess::Absent,
        Some(record) => match record.presence() {
            ProcessStatus::Runs { age } => {
                let health = match client {
                    Some(client) => probe_health(client).await,
                    None => ProcessHealth::Silent,
                };
                let drift = launch::describe_argument_drift(&record.arguments, desired_arguments);
                return ObservedProcess::Running { pid: record.pid, age, health, drift };
            }
            ProcessStatus::Gone => ObservedProcess::Died { pid: record.pid },
            ProcessStatus::Other { program } => ObservedProcess::ForeignPid { pid: record.pid, program },
        },
    };

    // A daemon may run without a valid record, if kvctl was killed just after starting it.
    match process::find_by_data_dir(&dir.data_dir(&node.name)) {
        Some(pid) => ObservedProcess::Unrecorded { pid },
        None => state_by_record,
    }
}

fn describe_with_source(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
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

/// Returns the nodes that have a data directory but are not in the topology.
fn orphaned_nodes(dir: &ClusterDir, topology: &Topology) -> BTreeMap<NodeName, ObservedProcess> {
    let Ok(entries) = std::fs::read_dir(dir.root()) else { return BTreeMap::new() };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<NodeName>().ok());
    let orphans = names.filter(|name| topology.node(name).is_none() && dir.data_dir(name).exists());
    orphans.map(|name| (name, ObservedProcess::Stopped)).collect()
}
