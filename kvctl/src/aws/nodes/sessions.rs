//! Session Manager connections to instances: a shell, and tunnels from local ports to the nodes' APIs.
//!
//! `access` decides which tunnels a command needs.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use infra::network::{AwsNode, Network, PROMETHEUS_PORT};
use infra::provider::aws::SessionOptions;
use infra::topology::NodeName;
use kvclient::{Client, Config};
use kvnode_runtime::clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::aws::account::connection::{AwsConnection, AwsTarget, resolve};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::control::instances::{InstanceError, InstanceList};
use crate::aws::control::plugin::{SessionManagerPlugin, SsmTunnel};
use crate::aws::control::relay::{TunnelOpener, TunnelRelay};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::nodes::clients::{NodeClients, read_credentials};
use crate::session::{Session, loopback_mapping};
use crate::state::ClusterDir;
use crate::state::secrets::ca_file;

/// The DNS suffix of node names in certificates.
const NODE_DOMAIN: &str = "kvnode.internal";
/// Maximum number of tunnels for a command that does not need every node. Each tunnel is a process.
pub(crate) const MAX_TUNNELS: usize = 12;
const PROMETHEUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Local ports that are forwarded to the nodes' APIs until this is dropped.
pub(crate) struct SsmTunnels {
    open: Vec<(NodeName, TunnelRelay)>,
}

impl SsmTunnels {
    /// Returns the client endpoints, with the host names that the nodes' certificates are valid for.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.open.iter().map(|(node, tunnel)| format!("https://{node}.{NODE_DOMAIN}:{}", tunnel.port)).collect()
    }

    /// Returns one client per node, with the credentials from the cluster's directory.
    pub(crate) fn clients(&self, dir: &ClusterDir, timeout: Duration) -> Result<NodeClients, CommandError> {
        let (ca_pem, token) = read_credentials(dir)?;
        let clients = self.open.iter().zip(self.endpoints()).map(|((node, _), endpoint)| {
            let mut config = Config::new(vec![endpoint.clone()], ca_pem.clone(), Some(token.clone()));
            // The endpoint's host name must resolve to the tunnel's local end.
            config.names = loopback_mapping(&endpoint).into_iter().collect();
            config.timeout = timeout;
            let client = Client::new(&config).map_err(|error| CommandError::unusable(&ca_file(dir), &error))?;
            Ok((node.clone(), client))
        });
        clients.collect()
    }
}

/// Starts sessions with a cluster's instances. Its tunnels share it, in order to reopen their sessions.
struct SessionStarter {
    plugin: SessionManagerPlugin,
    connected: AwsConnection,
    network: Network,
    time_scale: f64,
}

impl SessionStarter {
    /// Locates the Session Manager plugin, which every session needs, then connects to AWS.
    async fn connect(session: &Session, target: &AwsTarget) -> Result<Arc<Self>, CommandError> {
        let settings = &session.settings;
        let network = target.network.clone();
        let profile = network.draft().profile.as_deref();
        let endpoint = settings.aws.endpoint.as_deref();
        let plugin = SessionManagerPlugin::locate(&settings.search_path, network.region(), profile, endpoint).await?;
        let connected = target.connect_without_binary(session).await?;
        Ok(Arc::new(Self { plugin, connected, network, time_scale: settings.aws.haste }))
    }

    async fn find_instances(&self) -> Result<InstanceList<'_>, CommandError> {
        let found =
            InstanceList::find(&self.connected.cloud, &self.network, &self.connected.desired, self.time_scale).await;
        found.map_err(|failure| failure::from_call(&failure, &self.network, CommandStage::Untouched))
    }

    async fn open(&self, instances: &InstanceList<'_>, node: &AwsNode, port: u16) -> Result<SsmTunnel, InstanceError> {
        let ssm_session =
            instances.begin_session(&node.name, SessionOptions::Port { host: node.address, port }).await?;
        self.plugin.open(&ssm_session).await.map_err(|why| InstanceError { why, agentless: false })
    }

    /// Opens a tunnel to the first of `nodes` that responds. It looks up the instances, which may have been replaced.
    async fn open_any(&self, nodes: &[AwsNode], port: u16) -> Result<SsmTunnel, CommandError> {
        let instances = self.find_instances().await?.without_agent_wait();
        let mut failures = Vec::new();
        for node in nodes {
            match self.open(&instances, node, port).await {
                Ok(tunnel) if port == PROMETHEUS_PORT && !is_prometheus_ready(&tunnel).await => {
                    let why = "its Prometheus is not ready; see there: journalctl -u kvstore-prometheus".to_owned();
                    failures.push((node.name.clone(), InstanceError { why, agentless: false }));
                }
                Ok(tunnel) => return Ok(tunnel),
                Err(why) => failures.push((node.name.clone(), why)),
            }
        }
        Err(failure::from_unresponsive(Exit::Error, &failures))
    }

    fn into_opener(self: Arc<Self>, nodes: Vec<AwsNode>, port: u16) -> TunnelOpener {
        Box::new(move || {
            let starter = Arc::clone(&self);
            let nodes = nodes.clone();
            Box::pin(async move { starter.open_any(&nodes, port).await.ok() })
        })
    }
}

/// Replaces this process with a shell session on a node's instance.
///
/// # Errors
/// There is no such node, the plugin is missing, or the SSM agent does not respond.
pub(crate) async fn shell(session: &Session, request: &ClusterRequest, node: &str) -> Result<Exit, CommandError> {
    let target = resolve(session, request)?;
    let named = target.network.nodes().iter().find(|member| member.name.as_str() == node);
    let node =
        named.ok_or_else(|| CommandError::usage(format!("there is no node {node} in cluster {}", target.name)))?;
    let starter = SessionStarter::connect(session, &target).await?;
    let instances = starter.find_instances().await?;
    let ssm_session = instances.begin_session(&node.name, SessionOptions::Shell).await;
    let ssm_session =
        ssm_session.map_err(|error| failure::from_unresponsive(Exit::Error, &[(node.name.clone(), error)]))?;

    // `exec` returns only if it fails.
    let error = starter.plugin.exec(&ssm_session);
    // Best effort: the session also expires by itself.
    drop(starter.connected.cloud.clients().end_session(&ssm_session.id).await);
    Err(CommandError::failed("session-manager-plugin cannot be started").because(&error))
}

/// Forwards `local_port` to the first Prometheus server that is ready.
pub(crate) async fn tunnel_to_prometheus(
    session: &Session,
    target: &AwsTarget,
    local_port: u16,
) -> Result<TunnelRelay, CommandError> {
    let starter = SessionStarter::connect(session, target).await?;
    let servers: Vec<AwsNode> = target.network.prometheus_servers().cloned().collect();
    let tunnel = starter.open_any(&servers, PROMETHEUS_PORT).await?;
    TunnelRelay::start(local_port, tunnel, starter.into_opener(servers, PROMETHEUS_PORT)).await.map_err(|error| {
        CommandError::failed(format!("cannot listen on port {local_port}"))
            .because(&error)
            .hint("choose another --port")
    })
}

/// Asks Prometheus whether it is ready. An open tunnel does not prove that, because it opens even if nothing listens.
async fn is_prometheus_ready(tunnel: &SsmTunnel) -> bool {
    let mut status_line = [0; "HTTP/1.0 200".len()];
    let request = async {
        let mut stream = TcpStream::connect((std::net::Ipv4Addr::LOCALHOST, tunnel.port)).await?;
        stream.write_all(b"GET /-/ready HTTP/1.0\r\n\r\n").await?;
        stream.read_exact(&mut status_line).await
    };
    let response = clock::until(clock::monotonic_now() + PROMETHEUS_TIMEOUT, request).await;
    matches!(response, Some(Ok(_))) && status_line.ends_with(b" 200")
}

/// Opens tunnels to up to `count` nodes, spread over the zones.
///
/// # Errors
/// The plugin is missing, or no tunnel opens.
pub(crate) async fn tunnel_to_some_nodes(
    session: &Session,
    cluster: &str,
    count: usize,
) -> Result<SsmTunnels, CommandError> {
    let target = resolve(session, &ClusterRequest::recorded(cluster))?;
    let starter = SessionStarter::connect(session, &target).await?;
    open_first_responding_group(&starter, &starter.find_instances().await?, &target, count).await
}

/// Opens a tunnel to every node that responds, [`MAX_TUNNELS`] at a time.
///
/// # Errors
/// The plugin is missing, AWS cannot be asked, or no tunnel opens.
pub(crate) async fn tunnel_to_each_node(session: &Session, cluster: &str) -> Result<SsmTunnels, CommandError> {
    let target = resolve(session, &ClusterRequest::recorded(cluster))?;
    let starter = SessionStarter::connect(session, &target).await?;
    let instances = starter.find_instances().await?;
    let mut all = Vec::new();
    let mut failures = Vec::new();
    for nodes in target.network.nodes().iter().collect::<Vec<_>>().chunks(MAX_TUNNELS) {
        let (tunnels, failed) = open(&starter, &instances, nodes, target.network.ports().api).await;
        all.extend(tunnels.open);
        failures.extend(failed);
    }
    if all.is_empty() { Err(failure::from_unresponsive(Exit::Error, &failures)) } else { Ok(SsmTunnels { open: all }) }
}

/// Tries the nodes in groups of `group_size`, and returns the tunnels of the first group in which any node responds.
async fn open_first_responding_group(
    starter: &Arc<SessionStarter>,
    instances: &InstanceList<'_>,
    target: &AwsTarget,
    group_size: usize,
) -> Result<SsmTunnels, CommandError> {
    let mut failures = Vec::new();
    for nodes in spread_over_zones(target.network.nodes()).chunks(group_size) {
        let (tunnels, failed) = open(starter, instances, nodes, target.network.ports().api).await;
        if !tunnels.open.is_empty() {
            return Ok(tunnels);
        }
        failures.extend(failed);
    }
    Err(failure::from_unresponsive(Exit::Error, &failures))
}

/// Opens tunnels to `nodes`. Also returns the nodes that could not be reached.
///
/// # Errors
/// The plugin is missing, or AWS cannot be queried.
pub(crate) async fn tunnel_to_nodes(
    session: &Session,
    target: &AwsTarget,
    nodes: &[&AwsNode],
) -> Result<(SsmTunnels, Vec<(NodeName, InstanceError)>), CommandError> {
    let starter = SessionStarter::connect(session, target).await?;
    Ok(open(&starter, &starter.find_instances().await?, nodes, target.network.ports().api).await)
}

pub(crate) struct ResponsiveNodes {
    pub(crate) tunnels: SsmTunnels,
    /// All nodes whose instances run, with or without a tunnel.
    pub(crate) running: BTreeSet<NodeName>,
}

/// Opens tunnels to the instances whose agents respond at once. None if the cluster has no instance.
///
/// # Errors
/// The plugin is missing, AWS cannot be asked, or no tunnel opens.
pub(crate) async fn tunnel_to_responsive_nodes(
    session: &Session,
    target: &AwsTarget,
) -> Result<Option<ResponsiveNodes>, CommandError> {
    let starter = SessionStarter::connect(session, target).await?;
    let instances = starter.find_instances().await?.without_agent_wait();
    if instances.is_empty() {
        return Ok(None);
    }
    // Any node can report on the whole cluster, but its zone may be cut off. So one node of each zone is tried.
    let zone_count = target.network.draft().zones.len().max(1);
    let tunnels = open_first_responding_group(&starter, &instances, target, zone_count).await?;
    Ok(Some(ResponsiveNodes { tunnels, running: instances.running }))
}

/// Opens tunnels to `port` of all `nodes` at once. Also returns the nodes that could not be reached.
async fn open(
    starter: &Arc<SessionStarter>,
    instances: &InstanceList<'_>,
    nodes: &[&AwsNode],
    port: u16,
) -> (SsmTunnels, Vec<(NodeName, InstanceError)>) {
    const ANY_FREE_PORT: u16 = 0;
    let attempts = nodes.iter().map(|node| async move {
        let tunnel = starter.open(instances, node, port).await?;
        let reopen_tunnel = Arc::clone(starter).into_opener(vec![AwsNode::clone(node)], port);
        let relay = TunnelRelay::start(ANY_FREE_PORT, tunnel, reopen_tunnel).await;
        relay.map_err(|error| InstanceError { why: format!("cannot open a local port: {error}"), agentless: false })
    });

    let mut relays = Vec::new();
    let mut failures = Vec::new();
    for (node, opened) in nodes.iter().zip(join_all(attempts).await) {
        match opened {
            Ok(relay) => relays.push((node.name.clone(), relay)),
            Err(why) => failures.push((node.name.clone(), why)),
        }
    }
    (SsmTunnels { open: relays }, failures)
}

/// Selects up to [`MAX_TUNNELS`] nodes, round-robin over the zones.
pub(crate) fn spread_over_zones(nodes: &[AwsNode]) -> Vec<&AwsNode> {
    let mut count_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for node in nodes {
        let rank_in_zone = count_by_zone.entry(node.zone.as_str()).or_default();
        *rank_in_zone += 1;
        ranked.push((*rank_in_zone, node));
    }
    ranked.sort_by_key(|(rank_in_zone, _)| *rank_in_zone);
    ranked.into_iter().map(|(_, node)| node).take(MAX_TUNNELS).collect()
}

#[cfg(test)]
mod tests {
    use infra::network::{AwsZoneSpec, Network, NetworkSpec};

    use super::*;

    #[test]
    fn tunnels_are_spread_over_zones() {
        let zones =
            ["us-east-1a", "us-east-1b", "us-east-1c"].map(|name| AwsZoneSpec { nodes: 5, ..AwsZoneSpec::new(name) });
        let network =
            Network::parse(NetworkSpec { zones: zones.to_vec(), ..NetworkSpec::default() }).expect("it can be built");
        let names: Vec<&str> = spread_over_zones(network.nodes()).iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names[..4], ["a1", "b1", "c1", "a2"]);
        assert_eq!(names.len(), MAX_TUNNELS);
    }
}
