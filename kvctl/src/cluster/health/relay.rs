//! Reaches every node through one endpoint, such as a load balancer or a forwarded port, by having it relay requests.
//!
//! The addresses that nodes advertise may be unreachable from here, and missing from their certificates. Releases before
//! 0.4.0 do not relay.

use kvclient::{Client, Error};
use kvnode_api::types::{NodeDocument, NodeState};

/// Whether all running members relay requests. A load balancer may choose any of them.
pub(crate) fn is_supported(members: &[NodeDocument]) -> bool {
    let mut running = members.iter().filter(|node| !matches!(node.state, NodeState::Dead | NodeState::Left));
    running.all(|node| !["0.1.", "0.2.", "0.3."].iter().any(|release| node.version.starts_with(release)))
}

/// Returns `client`, relayed to a node of the ring if the node that responds is not one.
pub(crate) async fn prefer_ring_member(client: Client) -> Result<Client, Error> {
    let view = client.cluster().await?;
    let is_in_ring = view.nodes.iter().any(|node| node.id == view.this_node.id && node.in_ring);
    if is_in_ring || !is_supported(&view.nodes) {
        return Ok(client);
    }

    // A node at epoch 0 knows no ring. The newest ring wins, and then a node that is a member of it.
    let candidates = view.nodes.iter().filter(|node| node.connected && node.epoch > 0);
    Ok(match candidates.max_by_key(|node| (node.epoch, node.in_ring)) {
        Some(node) => client.relayed_to(&node.name),
        None => client,
    })
}
