//! Predicts the result of a ring change before the new nodes are running. Pure.
//!
//! The ring is reconstructed from a node's API responses and passed to kvnode's own planner. The API does not report
//! weights, so all nodes get the same one, as in every cluster that kvctl creates.

use std::collections::BTreeMap;

use kvnode_api::types::{self, PartitionsDocument, RingChangeResponse, RingDocument, ShareDocument};
use protocol::id::{ClusterId, EpochNumber, NodeId};
use protocol::key::Partitioner;
use protocol::register::gc_horizon::GcHorizon;
use protocol::ring::assignment::AssignmentTable;
use protocol::ring::epoch::{
    EpochHash, EpochKind, MAX_VOTERS, NodeAddress, NodeState, RingEpoch, RingNode, UncheckedEpoch,
};
use protocol::ring::rebalance::{self, RebalancePlan};

/// A placeholder for addresses, which the planner does not use.
const PLACEHOLDER_ADDRESS: &str = "nowhere:1";
/// The ring weight of every node.
const WEIGHT: u32 = 100;

/// The membership change to predict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ForecastOptions {
    /// Names and zones of nodes to add, or of drained members to reactivate.
    pub add: Vec<(String, String)>,
    pub remove: Vec<String>,
}

/// Predicts the result of a change, assuming that the current moves have completed.
///
/// # Errors
/// The reason why the resulting ring is impossible.
pub(crate) fn predict_ring_change(
    ring: &RingDocument,
    partitions: &PartitionsDocument,
    options: &ForecastOptions,
) -> Result<RingChangeResponse, String> {
    let epoch = reconstruct_stable_epoch(ring, partitions)?;
    let mut request = rebalance::RebalanceNodeChanges::default();
    let mut names: BTreeMap<NodeId, String> =
        epoch.nodes().iter().map(|node| (node.id, node.name.to_string())).collect();

    request.states.extend(state_changes(&epoch, ring, options));

    // New nodes have no id yet, so they get placeholders that count down from the highest id.
    for ((name, zone), number) in options.add.iter().zip(0_u128..) {
        if !names.values().any(|known| known == name) {
            let id = NodeId::from_bits(u128::MAX - number);
            request.join.push(build_ring_node(id, name, zone, NodeState::Active)?);
            names.insert(id, name.clone());
        }
    }

    let RebalancePlan { moves, partitions: partition_counts, loses } =
        rebalance::plan(&epoch, &request).map_err(|error| error.to_string())?;
    let nodes = partition_counts
        .into_iter()
        .filter_map(|(id, (before, after))| {
            let name = names.get(&id)?.clone();
            Some((name, ShareDocument { now: before, then: after }))
        })
        .collect();
    Ok(RingChangeResponse { epoch: ring.epoch, moves, nodes, loses: loses.map(|zone| zone.to_string()) })
}

/// Returns the new state of each existing node that the change removes or adds back.
fn state_changes(epoch: &RingEpoch, ring: &RingDocument, options: &ForecastOptions) -> Vec<(NodeId, NodeState)> {
    let is_added = |name: &String| options.add.iter().any(|(added, _)| added == name);
    let was_leaving = |name: &String| ring.change.as_ref().is_some_and(|change| change.leaving.contains(name));

    let mut states = Vec::new();
    for node in epoch.nodes() {
        let name = node.name.to_string();
        // Nodes that are already leaving must be removed again, because the reconstructed ring does not mark them so.
        // Adding such a node cancels its removal.
        let is_still_leaving = was_leaving(&name) && !is_added(&name);
        if options.remove.contains(&name) || is_still_leaving {
            states.push((node.id, NodeState::Leaving));
        } else if is_added(&name) && node.state != NodeState::Active {
            states.push((node.id, NodeState::Active));
        }
    }
    states
}

fn build_ring_node(id: NodeId, name: &str, zone: &str, state: NodeState) -> Result<RingNode, String> {
    let nowhere: NodeAddress = PLACEHOLDER_ADDRESS.parse().map_err(|error| format!("{error}"))?;
    let name = name.parse().map_err(|error| format!("{error}"))?;
    let zone = zone.parse().map_err(|error| format!("{error}"))?;
    let api = nowhere.clone();
    let peer = nowhere.clone();
    let gossip = nowhere;
    Ok(RingNode { id, name, zone, weight: WEIGHT, api, peer, gossip, state })
}

/// Reconstructs the stable ring that results once the current moves complete.
fn reconstruct_stable_epoch(ring: &RingDocument, partitions: &PartitionsDocument) -> Result<RingEpoch, String> {
    let mut nodes = ring.nodes.iter().map(ring_node_from_api).collect::<Result<Vec<_>, _>>()?;
    // An epoch requires its nodes in id order, and the table refers to them by index.
    nodes.sort_by_key(|node| node.id);
    let holder_indexes = final_holder_indexes(&nodes, ring, partitions)?;

    // A node without partitions must have been drained by an operator.
    for (index, node) in (0_u16..).zip(&mut nodes) {
        if !holder_indexes.contains(&index) {
            node.state = NodeState::Draining;
        }
    }

    let table = AssignmentTable::from_cells(partitions.replicas, holder_indexes)
        .ok_or("the partitions have different numbers of copies")?;
    let count = u32::try_from(partitions.partitions.len()).unwrap_or(u32::MAX);
    build_stable_epoch(nodes, table, count)
}

/// Returns the index in `nodes` of the holder of each replica, partition by partition.
fn final_holder_indexes(
    nodes: &[RingNode],
    ring: &RingDocument,
    partitions: &PartitionsDocument,
) -> Result<Vec<u16>, String> {
    let index_of = |name: &String| {
        let index = nodes.iter().position(|node| node.name.as_str() == name);
        index.and_then(|index| u16::try_from(index).ok()).ok_or_else(|| format!("{name} is not in the ring"))
    };

    // A replica that is moving counts as held by its destination.
    let moving = ring.change.iter().flat_map(|change| &change.moving);
    let destinations: BTreeMap<(usize, &String), &String> =
        moving.map(|transfer| ((transfer.partition, &transfer.from), &transfer.to)).collect();
    let mut holder_indexes = Vec::new();
    for partition in &partitions.partitions {
        for holder in &partition.replicas {
            let final_holder = destinations.get(&(partition.partition, holder)).copied().unwrap_or(holder);
            holder_indexes.push(index_of(final_holder)?);
        }
    }
    Ok(holder_indexes)
}

/// Builds an epoch for the planner. Fields that a forecast does not need are placeholders that pass validation.
fn build_stable_epoch(nodes: Vec<RingNode>, table: AssignmentTable, partition_count: u32) -> Result<RingEpoch, String> {
    let draft = UncheckedEpoch {
        is_closed: false,
        cluster: ClusterId::from_bits(0),
        // Any epoch except the first, which has no parent.
        number: EpochNumber(2),
        parent: EpochHash([1; 32]),
        kind: EpochKind::Stable,
        voters: nodes.iter().take(MAX_VOTERS).map(|node| node.id).collect(),
        nodes,
        partitioner: Partitioner::new([0; 16], partition_count).map_err(|error| error.to_string())?,
        table,
        change: None,
        floor: GcHorizon::NONE,
    };
    RingEpoch::new(draft).map_err(|error| error.to_string())
}

fn ring_node_from_api(reported: &types::RingNode) -> Result<RingNode, String> {
    let id = reported.id.parse().map_err(|error| format!("{error}"))?;
    build_ring_node(id, &reported.name, &reported.zone, NodeState::Active)
}

#[cfg(test)]
pub(crate) mod tests {
    use kvnode_api::types::{MovingDocument, PartitionCounts, PartitionDocument, PartitionStatus, RingChangeDocument};

    use super::*;

    /// Builds a stable ring whose partitions cycle through these replica sets.
    pub(crate) fn ring(rows: &[&[&str]]) -> (RingDocument, PartitionsDocument) {
        let row = |partition: usize| rows[partition % rows.len()].iter().map(|name| (*name).to_owned()).collect();
        let document = |partition| PartitionDocument {
            partition,
            replicas: row(partition),
            alive: 3,
            status: PartitionStatus::Ok,
        };
        let partitions: Vec<PartitionDocument> = (0..16).map(document).collect();
        let mut held: BTreeMap<String, usize> = BTreeMap::new();
        for name in partitions.iter().flat_map(|partition| &partition.replicas) {
            *held.entry(name.clone()).or_default() += 1;
        }
        let node = |(number, (name, partitions)): (u128, (String, usize))| types::RingNode {
            id: NodeId::from_bits(number).to_string(),
            zone: name[..1].to_owned(),
            name,
            state: types::NodeState::Alive,
            partitions,
        };
        let ring = RingDocument {
            cluster: Some("beef".to_owned()),
            epoch: 7,
            epoch_hash: String::new(),
            replicas: 3,
            partitions: 16,
            nodes: (1..).zip(held).map(node).collect(),
            change: None,
        };
        let counts = PartitionCounts { ok: 16, ..PartitionCounts::default() };
        (ring, PartitionsDocument { epoch: 7, replicas: 3, quorum: 2, counts, partitions })
    }

    /// Builds a ring change from `(partition, from, to)` moves and leaving nodes.
    pub(crate) fn change(moving: &[(usize, &str, &str)], leaving: &[&str]) -> RingChangeDocument {
        let moving = moving.iter().map(|(partition, from, to)| MovingDocument {
            partition: *partition,
            from: (*from).to_owned(),
            to: (*to).to_owned(),
        });
        RingChangeDocument {
            author: "a1".to_owned(),
            at: "2026-01-01T00:00:00Z".to_owned(),
            rebuilding: Vec::new(),
            moving: moving.collect(),
            held: false,
            leaving: leaving.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[track_caller]
    fn check((ring, partitions): &(RingDocument, PartitionsDocument), add: &[&str], remove: &[&str], expected: &str) {
        let add = add.iter().map(|name| ((*name).to_owned(), name[..1].to_owned())).collect();
        let options = ForecastOptions { add, remove: remove.iter().map(|name| (*name).to_owned()).collect() };
        let reported = match predict_ring_change(ring, partitions, &options) {
            Ok(reported) => {
                let shares = reported.nodes.iter().map(|(name, share)| format!("{name} {} {}", share.now, share.then));
                let loses = reported.loses.map(|zone| format!("; loses {zone}")).unwrap_or_default();
                format!("{} moves: {}{loses}", reported.moves, shares.collect::<Vec<_>>().join(", "))
            }
            Err(reason) => reason,
        };
        assert_eq!(reported, expected);
    }

    #[test]
    fn predicts_moves_for_added_and_removed_nodes() {
        let three = ring(&[&["a1", "b1", "c1"]]);
        let six = ring(&[&["a1", "b1", "c1"], &["a2", "b2", "c2"]]);
        check(&three, &["a2", "b2", "c2"], &[], "24 moves: a1 16 8, a2 0 8, b1 16 8, b2 0 8, c1 16 8, c2 0 8");
        check(&six, &[], &["a2", "b2", "c2"], "24 moves: a1 8 16, a2 8 0, b1 8 16, b2 8 0, c1 8 16, c2 8 0");
        check(&three, &["a2"], &["a1"], "16 moves: a1 16 0, a2 0 16, b1 16 16, c1 16 16");
        check(&three, &[], &["c1"], "3 replicas need at least 3 active nodes, there are 2");
        let options = ForecastOptions { remove: vec!["c1".to_owned(), "c2".to_owned()], ..ForecastOptions::default() };
        assert!(predict_ring_change(&six.0, &six.1, &options).expect("possible").loses.is_some(), "two zones are left");
    }

    #[test]
    fn pending_moves_count_as_complete() {
        let (mut document, partitions) = ring(&[&["a1", "b1", "c1"]]);
        let spare = types::RingNode {
            id: NodeId::from_bits(9).to_string(),
            name: "a2".to_owned(),
            partitions: 0,
            ..document.nodes[0].clone()
        };
        document.nodes.push(spare);
        let all: Vec<(usize, &str, &str)> = (0..16).map(|partition| (partition, "a1", "a2")).collect();
        document.change = Some(change(&all, &["a1"]));
        check(&(document, partitions), &["a2"], &[], "0 moves: a1 0 0, a2 16 16, b1 16 16, c1 16 16");
    }
}
