//! Checks that the nodes to which a ring change moves data are up and have room for it, by the cluster's health.
//!
//! While a replica moves, its old and its new node count as one and both must respond. A move to a node that is down
//! therefore takes that replica out of service.

use std::collections::BTreeMap;
use std::fmt;

use kvnode_api::types::{HealthDocument, RingChangeResponse};
use serde::Serialize;

use crate::ui::table::format_bytes;

/// The reason that a node cannot receive its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum ReceiverObstacle {
    Down {
        node: String,
        replicas: usize,
    },
    /// `needs` is an estimate; `room` is the free space above the node's floor. Both are bytes.
    TooSmall {
        node: String,
        needs: u64,
        room: u64,
    },
}

impl ReceiverObstacle {
    /// Returns the hint for resolving this obstacle.
    pub(crate) fn remedy(&self) -> String {
        match self {
            Self::Down { node, .. } => format!("start {node}, or remove it first: kvctl node decommission {node}"),
            Self::TooSmall { node, .. } => format!("free or add disk space on {node}"),
        }
    }
}

impl fmt::Display for ReceiverObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down { node, replicas } => {
                write!(f, "{node} is down; {replicas} replicas would move to it and be out of service until it returns")
            }
            Self::TooSmall { node, needs, room } => {
                write!(
                    f,
                    "{node} would receive about {} and has room for {}",
                    format_bytes(*needs),
                    format_bytes(*room)
                )
            }
        }
    }
}

/// A node's store size and, if reported, its free space above the disk floor, in bytes.
#[derive(Debug, Clone, Copy)]
struct NodeSpace {
    store: u64,
    room: Option<u64>,
}

/// Returns each node that gains replicas, with the number that it gains.
fn replica_gains(change: &RingChangeResponse) -> impl Iterator<Item = (&String, usize)> {
    change
        .nodes
        .iter()
        .map(|(name, share)| (name, share.then.saturating_sub(share.now)))
        .filter(|(_, gained)| *gained > 0)
}

/// Finds the receiving nodes that are down or lack room for the data.
pub(crate) fn find_obstacles(change: &RingChangeResponse, health: &HealthDocument) -> Vec<ReceiverObstacle> {
    [down_receivers(change, health), undersized_receivers(change, health)].concat()
}

/// The receivers that are down. A node that is not in the ring yet may still be connecting, and the nodes check it
/// themselves before they add it.
fn down_receivers(change: &RingChangeResponse, health: &HealthDocument) -> Vec<ReceiverObstacle> {
    let is_down = |name: &String| health.nodes.iter().any(|node| node.name == *name && node.in_ring && !node.reachable);
    let down = replica_gains(change).filter(|(name, _)| is_down(name));
    down.map(|(name, replicas)| ReceiverObstacle::Down { node: name.clone(), replicas }).collect()
}

/// The receivers that lack disk space. Keys are hashed, so all replicas are taken to be of the average size. A node
/// whose free space is unknown is not checked.
fn undersized_receivers(change: &RingChangeResponse, health: &HealthDocument) -> Vec<ReceiverObstacle> {
    let spaces = health.nodes.iter().filter_map(|node| {
        let report = node.report.as_ref()?;
        // A node refuses writes once less than `floor_bytes` is free, so that reserve does not count as room.
        let room = report.disk.map(|disk| disk.free_bytes.saturating_sub(disk.floor_bytes));
        Some((node.name.clone(), NodeSpace { store: report.store_bytes, room }))
    });
    disk_space_obstacles(change, &spaces.collect())
}

/// Returns the nodes whose new replicas, at the average size, exceed their room. Unknown sizes are no obstacle.
fn disk_space_obstacles(change: &RingChangeResponse, spaces: &BTreeMap<String, NodeSpace>) -> Vec<ReceiverObstacle> {
    let store_sizes = spaces.iter().map(|(name, space)| (name.as_str(), space.store));
    let replica_bytes = average_replica_bytes(change, store_sizes).unwrap_or(0);

    let mut obstacles = Vec::new();
    for (name, gained) in replica_gains(change) {
        let Some(room) = spaces.get(name).and_then(|space| space.room) else { continue };
        let needs = replica_bytes.saturating_mul(gained as u64);
        if needs > room {
            obstacles.push(ReceiverObstacle::TooSmall { node: name.clone(), needs, room });
        }
    }
    obstacles
}

/// Returns the average size of a replica on the nodes of `store_sizes`, or `None` if none of them holds one.
pub(super) fn average_replica_bytes<'a>(
    change: &RingChangeResponse,
    store_sizes: impl Iterator<Item = (&'a str, u64)>,
) -> Option<u64> {
    let mut total_replicas = 0_u64;
    let mut total_bytes = 0_u64;
    for (node, bytes) in store_sizes {
        let replicas = change.nodes.get(node).map_or(0, |share| share.now);
        if replicas > 0 {
            total_replicas += replicas as u64;
            total_bytes = total_bytes.saturating_add(bytes);
        }
    }
    total_bytes.checked_div(total_replicas)
}

/// Formats the obstacles to a ring change, one per line.
pub(crate) fn describe(obstacles: &[ReceiverObstacle]) -> String {
    obstacles.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use kvnode_api::types::ShareDocument;

    use super::*;

    #[test]
    fn a_receiver_needs_room_for_its_share() {
        let shares = [("a1", 256, 128), ("a2", 0, 128), ("b1", 256, 256)];
        let nodes = shares.map(|(name, now, then)| (name.to_owned(), ShareDocument { now, then })).into();
        let change = RingChangeResponse { epoch: 1, moves: 128, nodes, loses: None };
        let with_room = |room| {
            // The nodes that give or keep data need no room, and the receiver's own files are not replicas.
            let spaces = [("a1", 2560, Some(0)), ("a2", 9000, room), ("b1", 2560, Some(0))];
            disk_space_obstacles(
                &change,
                &spaces.map(|(name, store, room)| (name.to_owned(), NodeSpace { store, room })).into(),
            )
        };
        assert_eq!(
            with_room(Some(1279)),
            [ReceiverObstacle::TooSmall { node: "a2".to_owned(), needs: 1280, room: 1279 }]
        );
        assert_eq!(with_room(Some(1280)), []);
        assert_eq!(with_room(None), [], "release 0.2.0 reports no free space");
    }
}
