//! The members of the ring, each with a client that reaches only that node.
//!
//! Repair and compaction need this, because every node must do them itself. A cluster that is known only by its API is
//! reached through its endpoints, which relay the requests.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kvclient::Client;
use kvnode_api::types::{NodeDocument, NodeReport, NodeState};

use crate::context::{ClusterContext, REMOTE};
use crate::error::CommandError;
use crate::lifecycle::health::relay;
use crate::roll::releases;
use crate::session::Session;

/// Timeout for a node's report. It is short because nodes behind a load balancer may be unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes of the ring.
pub(super) struct RingMembers {
    /// The running nodes, each with a client that reaches only that node.
    pub(super) clients: Vec<(String, Client)>,
    /// The names of the nodes that are down.
    pub(super) down: Vec<String>,
}

/// Returns a client that prefers a node with a ring. A node that is new or has lost its disk responds, but has none.
/// `what` names the operation in errors.
pub(crate) async fn ring_client(session: &Session, timeout: Duration, what: &str) -> Result<Client, CommandError> {
    let client = session.client_of_nodes(timeout, what)?;
    if client.endpoints().len() == 1 {
        // There is no other endpoint to choose, but this one can relay requests to a member of the ring.
        return Ok(relay::prefer_ring_member(client).await?);
    }
    let has_ring = client.ring().await?.epoch > 0;
    if has_ring {
        return Ok(client);
    }

    let endpoint_clients = session.client_of_nodes(REPORT_TIMEOUT, what)?.each_endpoint();
    Ok(client.preferring(index_with_newest_ring(&endpoint_clients).await))
}

/// Like [`ring_client`], for a command that changes the ring. It refuses nodes that are too old for that.
pub(crate) async fn changing_client(session: &Session, timeout: Duration, what: &str) -> Result<Client, CommandError> {
    let client = ring_client(session, timeout, what).await?;
    releases::refuse_old_members(&client.nodes().await?)?;
    Ok(client)
}

/// Returns the index of the client that reports the highest epoch, or 0 if none responds.
async fn index_with_newest_ring(endpoint_clients: &[Client]) -> usize {
    let rings = join_all(endpoint_clients.iter().map(Client::ring)).await;
    let reported_rings = rings.into_iter().enumerate().filter_map(|(index, ring)| Some((index, ring.ok()?)));
    let newest = reported_rings.max_by_key(|(_, ring)| ring.epoch);
    newest.map_or(0, |(index, _)| index)
}

/// Returns the ring's nodes, for an operation that each must run itself. `what` names it in errors.
pub(super) async fn ring_members(
    session: &Session,
    what: &str,
    timeout: Duration,
) -> Result<RingMembers, CommandError> {
    let members = ring_client(session, timeout, what).await?.nodes().await?;
    releases::refuse_old_members(&members)?;

    let relay_client = relaying_client(session, timeout)?;
    let (running, down): (Vec<_>, Vec<_>) = members
        .into_iter()
        .filter(|node| node.in_ring)
        .partition(|node| matches!(node.state, NodeState::Alive | NodeState::Draining | NodeState::Suspect));
    let named_clients = running.iter().map(|node| match &relay_client {
        Some(relay_client) => Ok((node.name.clone(), relay_client.relayed_to(&node.name))),
        None => Ok((node.name.clone(), member_client(session, node, timeout)?)),
    });
    let clients = named_clients.collect::<Result<_, CommandError>>()?;
    Ok(RingMembers { clients, down: down.into_iter().map(|node| node.name).collect() })
}

/// Returns a client that relays requests to the members of a remote cluster. `None` means that each member must be
/// contacted directly, because this machine manages the cluster.
fn relaying_client(session: &Session, timeout: Duration) -> Result<Option<Client>, CommandError> {
    let (_, context) = session.context()?;
    if context.provider != REMOTE {
        return Ok(None);
    }
    session.client_of(&context, timeout).map(Some)
}

/// A client that reaches only this member.
fn member_client(session: &Session, member: &NodeDocument, timeout: Duration) -> Result<Client, CommandError> {
    let client = client_for_address(session, &member.api, timeout)?;
    let (_, context) = session.context()?;
    if context.aws.is_none() {
        return Ok(client);
    }
    // In AWS a client has all tunnels as its endpoints, and each host name starts with the name of its node.
    let url_prefix = format!("https://{}.", member.name);
    let is_its_tunnel = |client: &Client| client.endpoints().iter().all(|endpoint| endpoint.starts_with(&url_prefix));
    client.each_endpoint().into_iter().find(is_its_tunnel).ok_or_else(|| {
        CommandError::failed(format!("{} is running, but no tunnel to it could be opened", member.name))
            .hint(format!("nothing was changed; to check its SSM agent: kvctl node shell {}", member.name))
    })
}

/// Returns the reports of the reachable members, by id; none if the cluster's health cannot be fetched.
pub(crate) async fn fetch_member_reports(client: &Client) -> BTreeMap<String, NodeReport> {
    let assessed = client.health().await.map(|health| health.nodes).unwrap_or_default();
    assessed.into_iter().filter_map(|node| Some((node.id, node.report?))).collect()
}

fn client_for_address(session: &Session, api: &str, timeout: Duration) -> Result<Client, CommandError> {
    session.client_of(&ClusterContext { endpoints: vec![format!("https://{api}")], ..session.context()?.1 }, timeout)
}

/// Makes a draining node accept clients again. Does nothing if it is not draining.
///
/// # Errors
/// The node cannot be reached from here.
pub(crate) async fn stop_draining(session: &Session, client: &Client, name: &str) -> Result<(), CommandError> {
    let members = client.nodes().await?;
    let Some(member) = members.iter().find(|node| node.name == name && node.state == NodeState::Draining) else {
        return Ok(());
    };

    let candidates = match relaying_client(session, REPORT_TIMEOUT)? {
        Some(relay_client) => vec![relay_client.relayed_to(name)],
        None => client_for_address(session, &member.api, REPORT_TIMEOUT)?.each_endpoint(),
    };
    // In AWS the candidates are the tunnels to all nodes, so each is asked which node it reaches.
    for candidate in candidates {
        if candidate.cluster().await.is_ok_and(|view| view.this_node.id == member.id) {
            candidate.set_draining(false).await?;
            session.ui.note(format!("{name} serves clients again"));
            return Ok(());
        }
    }
    Err(CommandError::failed(format!("{name} is refusing clients (draining) and cannot be reached at {}", member.api))
        .hint("restart it, or send it POST /v1/admin/undrain from a machine that reaches it"))
}
