//! Makes the nodes' APIs reachable before a command uses them, and names the cause when a port is blocked.
//!
//! Each port is probed from where its traffic comes: the API from this machine, the peer port from the other hosts.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::join_all;
use infra::hosts::{Host, Hosts};
use kvclient::Client;
use kvnode_runtime::clock;

use super::change::RESUME_HINT;
use super::control::cluster_state;
use super::control::inspection::{HostInspection, unreachable_peers};
use super::control::ssh::Ssh;
use super::control::tunnel::{self, BlockedNode};
use super::requirements::Inspections;
use super::target::{self, HostsTarget};
use super::{failure, logins, observation};
use crate::error::CommandError;
use crate::nodes::clients::NodeClients;
use crate::session::Session;

/// How long running nodes get to connect to each other before their hosts are probed. A probe leaves a warning in the
/// log.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes that a command must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NeededNodes {
    Any,
    All,
}

/// Opens tunnels for a command that uses a context. If any node will do, one that answers directly is enough.
/// Any failure here only means that no tunnel is opened. The command itself reports the nodes that it cannot reach.
pub(crate) async fn open_for_context(session: &Session, cluster: &str, needed: NeededNodes) {
    let Ok(cluster) = cluster.parse() else { return };
    let dir = cluster_state::cluster_dir(&session.settings.state_dir, &cluster);
    let Ok(saved) = target::read(&cluster_state::specification_file(&dir)) else { return };
    if needed == NeededNodes::Any && tunnel::any_is_direct(saved.hosts()).await {
        return;
    }

    let no_saved_logins = None;
    let Ok(hosts) = logins::complete(session, &saved, no_saved_logins) else { return };
    if let Ok(ssh) = Ssh::find(&session.settings.search_path, &hosts, &dir) {
        let use_long_timeout = false;
        let blocked_nodes = tunnel::open(&ssh, hosts.hosts(), use_long_timeout).await;
        announce_tunnels(session, &blocked_nodes);
    }
}

/// Opens tunnels to the nodes of a formed cluster that need one.
pub(super) async fn open_tunnels(session: &Session, target: &HostsTarget) -> Result<(), CommandError> {
    if target.state.formed {
        let ssh = observation::ssh_client(session, target)?;
        announce_tunnels(session, &tunnel::open(&ssh, target.hosts.hosts(), false).await);
    }
    Ok(())
}

/// Reports which nodes are reached through ssh, and which cannot be reached at all.
fn announce_tunnels(session: &Session, blocked_nodes: &[BlockedNode<'_>]) {
    let tunnelled = blocked_nodes.iter().filter(|blocked| blocked.ssh_failure.is_none());
    let names: Vec<&str> = tunnelled.map(|blocked| blocked.host.node.name.as_str()).collect();
    if !names.is_empty() {
        session.ui.note(format!("reaching {} through ssh", names.join(", ")));
    }

    for BlockedNode { host, direct: direct_error, ssh_failure } in blocked_nodes {
        let Some(failure) = ssh_failure else { continue };
        // A refused connection means that the node is stopped, which is no network problem.
        if *direct_error != ErrorKind::ConnectionRefused {
            let node = &host.node;
            session.ui.note(format!("{} cannot be reached at {} ({direct_error}), and {failure}", node.name, node.api));
        }
    }
}

/// Opens tunnels to nodes that are known to listen, and explains each.
///
/// # Errors
/// An API can be reached neither directly nor through ssh.
pub(super) async fn require_apis(
    session: &Session,
    ssh: &Ssh,
    hosts: &Hosts,
    listening: &[Host],
    inspections: &Inspections,
) -> Result<(), CommandError> {
    let use_long_timeout = true;
    for blocked in tunnel::open(ssh, listening, use_long_timeout).await {
        let name = &blocked.host.node.name;
        let text = format!("{name}: {}", explain_blocked(hosts, &blocked, inspections.get(name)));
        match blocked.ssh_failure {
            None => session.ui.note(format!("{text}; reaching it through ssh")),
            Some(failure) => {
                return Err(CommandError::failed(text)
                    .hint(format!("ssh does not reach it either: {failure}"))
                    .hint(
                        "open the port, or allow AllowTcpForwarding in sshd; if the node has stopped, see: kvctl logs",
                    )
                    .hint(RESUME_HINT));
            }
        }
    }
    Ok(())
}

/// Describes a blocked API and every known cause.
pub(super) fn explain_blocked(hosts: &Hosts, blocked: &BlockedNode<'_>, inspection: Option<&HostInspection>) -> String {
    let own_address = inspection.and_then(|inspection| inspection.client);
    let mut causes = Vec::new();
    if let Some(jump) = hosts.jump(blocked.host) {
        causes.push(format!("the host is behind the jump host {jump}"));
    } else if let Some(address) = own_address
        && !is_admitted(hosts, address)
    {
        causes.push(format!("this machine ({address}) is not in client_cidrs"));
    }
    causes.extend(inspection.and_then(describe_other_firewalls));
    if causes.is_empty() {
        causes.push("check the routes, NAT and firewalls between this machine and the host".to_owned());
    }
    format!("the API at {} is blocked from here ({}): {}", blocked.host.node.api, blocked.direct, causes.join("; "))
}

/// Whether the playbooks' firewall lets this address use the API.
fn is_admitted(hosts: &Hosts, client: Ipv4Addr) -> bool {
    hosts.setup().firewall == Some(false)
        || hosts.clients().iter().chain(hosts.monitoring()).any(|block| block.contains(&client))
        || hosts.hosts().iter().any(|host| *host.node.api.ip() == client)
}

fn describe_other_firewalls(inspection: &HostInspection) -> Option<String> {
    (!inspection.firewalls.is_empty())
        .then(|| format!("its traffic is filtered by {}", inspection.firewalls.join(", ")))
}

/// Waits briefly until all nodes are connected. If they are not, it probes the peer ports from every host.
///
/// # Errors
/// A host cannot connect to a peer.
pub(super) async fn require_peers(
    session: &Session,
    ssh: &Ssh,
    hosts: &Hosts,
    clients: &NodeClients,
    inspections: &Inspections,
) -> Result<(), CommandError> {
    let deadline = clock::monotonic_now() + PEER_CONNECT_TIMEOUT;
    let connected_in_time = clock::until(deadline, await_all_connected(hosts, clients)).await.is_some();
    if connected_in_time {
        return Ok(());
    }

    let probes = hosts.hosts().iter().map(|host| {
        let bound_address = inspections.get(&host.node.name).and_then(|inspection| inspection.listen);
        unreachable_peers(ssh, hosts, host, bound_address.unwrap_or(*host.node.peer.ip()))
    });
    let mut failures = Vec::new();
    for (host, probed) in hosts.hosts().iter().zip(join_all(probes).await) {
        for (peer, reason) in probed.map_err(|error| failure::from_ssh(error, RESUME_HINT))? {
            failures.push(describe_failed_probe(host, peer, &reason, inspections));
        }
    }

    report_unconnected_peers(session, hosts, failures)
}

fn describe_failed_probe(host: &Host, peer: &Host, reason: &str, inspections: &Inspections) -> String {
    let firewalls = inspections.get(&peer.node.name).and_then(describe_other_firewalls);
    let cause = firewalls.map(|cause| format!(": {cause}")).unwrap_or_default();
    let from = &host.node.name;
    let to = &peer.node;
    format!("{from} cannot connect to {} at {} ({reason}){cause}", to.name, to.peer)
}

/// Fails with the `failures` of the peer port probes, or only prints advice if there are none.
fn report_unconnected_peers(session: &Session, hosts: &Hosts, failures: Vec<String>) -> Result<(), CommandError> {
    let ports = hosts.draft().ports;
    let remedy = format!("allow TCP port {} and UDP port {} between all hosts", ports.peer, ports.gossip);
    if failures.is_empty() {
        // Every TCP probe succeeded. The UDP gossip port may still be blocked, but it cannot be probed.
        session.ui.note(format!("the nodes are not all connected yet; if this lasts, {remedy}"));
        return Ok(());
    }
    let error = CommandError::failed("the nodes cannot reach each other");
    Err(failures.into_iter().fold(error, CommandError::hint).hint(remedy).hint(RESUME_HINT))
}

/// Waits until every node is connected to its peers. The caller must limit the time.
async fn await_all_connected(hosts: &Hosts, clients: &NodeClients) {
    for host in hosts.hosts() {
        let Some(client) = clients.of(&host.node.name) else { continue };
        while !is_connected(hosts, host, client).await {
            clock::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn is_connected(hosts: &Hosts, host: &Host, client: &Client) -> bool {
    let Ok(view) = client.cluster().await else { return false };
    let is_known = |peer: &Host| view.nodes.iter().any(|node| node.name == peer.node.name.as_str() && node.connected);
    hosts.hosts().iter().all(|peer| peer == host || is_known(peer))
}

#[cfg(test)]
mod tests {
    use infra::hosts::{HostsOptions, HostsSpec};

    use super::*;

    #[test]
    fn a_blocked_api_is_explained() {
        let causes = |change: fn(&mut HostsOptions), client: &str, firewalls: &[&str]| {
            let mut setup = HostsOptions::default();
            change(&mut setup);
            let hosts = Hosts::parse_with(HostsSpec::example(&infra::topology::LocalSpec::default().zones), setup);
            let hosts = hosts.expect("valid");
            let blocked = BlockedNode { host: &hosts.hosts()[0], direct: ErrorKind::TimedOut, ssh_failure: None };
            let firewalls = firewalls.iter().map(ToString::to_string).collect();
            let inspection = HostInspection { client: client.parse().ok(), firewalls, ..HostInspection::default() };
            let text = explain_blocked(&hosts, &blocked, Some(&inspection));
            text.strip_prefix("the API at 192.0.2.11:8080 is blocked from here (timed out): ").expect(&text).to_owned()
        };
        let unknown = "check the routes, NAT and firewalls between this machine and the host";
        assert_eq!(causes(|_| {}, "203.0.113.7", &[]), "this machine (203.0.113.7) is not in client_cidrs");
        assert_eq!(causes(|_| {}, "10.1.1.1", &["ufw"]), "its traffic is filtered by ufw");
        assert_eq!(causes(|_| {}, "192.0.2.12", &[]), unknown);
        assert_eq!(causes(|setup| setup.firewall = Some(false), "203.0.113.7", &[]), unknown);
        let behind = |setup: &mut HostsOptions| setup.jump = Some("gate".to_owned());
        assert_eq!(causes(behind, "203.0.113.7", &[]), "the host is behind the jump host gate");
    }
}
