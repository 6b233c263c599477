//! Reaches every node through one endpoint, such as a load balancer or a forwarded port, by having it relay requests.
//!
//! The addresses that nodes advertise may be unreachable from here, and missing from their certificates.

use kvclient::{Client, Error};

/// Returns `client`, relayed to a node of the ring if the node that responds is not one.
pub(crate) async fn prefer_ring_member(client: Client) -> Result<Client, Error> {
    let view = client.cluster().await?;
    let is_in_ring = view.nodes.iter().any(|node| node.id == view.this_node.id && node.in_ring);
    if is_in_ring {
        return Ok(client);
    }

    // A node at epoch 0 knows no ring. The newest ring wins, and then a node that is a member of it.
    let candidates = view.nodes.iter().filter(|node| node.connected && node.epoch > 0);
    Ok(match candidates.max_by_key(|node| (node.epoch, node.in_ring)) {
        Some(node) => client.relayed_to(&node.name),
        None => client,
    })
}
