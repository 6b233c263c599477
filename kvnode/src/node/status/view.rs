//! This node's view of the cluster as plain data for the API: members, ring, local statistics and the probe checks.
//!
//! Another node may have a different view. Building it sends no request and changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::quorum::Consistency;
use protocol::ring::epoch::{NodeState, RingEpoch};

use super::state::StatusState;
use crate::node::admin::{ClusterView, LocalView, NodeView, ProbeCheck, RingChangeView};
use crate::node::membership::clocks;
use crate::node::membership::gossip::MemberRecord;
use crate::node::operation::MemberState;
use crate::node::outcomes::readiness::{is_fault_shared, out_of_service};
use crate::node::ring::adoption;
use crate::node::ring::rebuild::{self, CopyProgress};
use crate::runtime::clock;

/// A sync that takes longer indicates a hung disk. The liveness probe then fails, so that the node is restarted.
const COMMITTER_STUCK: Duration = Duration::from_secs(10);

/// Builds this node's view of the cluster.
pub(in crate::node) fn build_cluster_view(status: &Arc<StatusState>) -> ClusterView {
    let ring = status.replica.ring();
    let hints = status.storage.hint_counts();

    // Every ring node starts out as dead. The gossip records then replace the entries of the nodes that gossip knows.
    let mut nodes: BTreeMap<NodeId, NodeView> = BTreeMap::new();
    for node in ring.iter().flat_map(|ring| ring.nodes()) {
        let view = NodeView {
            id: node.id,
            name: node.name.clone(),
            zone: node.zone.clone(),
            in_ring: true,
            state: MemberState::Dead,
            since_micros: 0,
            incarnation: 0,
            version: String::new(),
            api: node.api.to_string(),
            peer: node.peer.to_string(),
            gossip: node.gossip.to_string(),
            epoch: EpochNumber(0),
            hints: 0,
            connected: false,
        };
        nodes.insert(node.id, view);
    }
    for record in status.members.gossip.members().iter() {
        // Gossip may still list the old id of a node that came back without its data.
        if adoption::is_replaced(ring.as_deref(), record) {
            continue;
        }
        let in_ring = nodes.contains_key(&record.member.id);
        nodes.insert(record.member.id, build_node_view(status, record, in_ring));
    }

    for (id, node) in &mut nodes {
        node.hints = hints.get(id).map_or(0, |count| count.count);
    }
    let mut nodes: Vec<_> = nodes.into_values().collect();
    nodes.sort_by(|left, right| left.name.cmp(&right.name));

    ClusterView {
        this: status.id,
        cluster: ring.as_ref().map(|ring| ring.cluster()),
        epoch: ring.as_ref().map_or(EpochNumber(0), |ring| ring.number()),
        epoch_hash: ring.as_ref().map(|ring| ring.hash().to_string()).unwrap_or_default(),
        replicas: ring.as_ref().map_or(0, |ring| ring.replica_count()),
        nodes,
        assignment: Arc::new(ring.as_deref().map(replicas_by_partition).unwrap_or_default()),
        change: ring.as_deref().and_then(change_under_way),
        local: build_local_view(status),
    }
}

fn build_node_view(status: &StatusState, record: &MemberRecord, in_ring: bool) -> NodeView {
    let member = &record.member;
    let is_self = member.id == status.id;
    NodeView {
        id: member.id,
        name: member.name.clone(),
        zone: member.zone.clone(),
        in_ring,
        state: record.member_state(),
        since_micros: record.since_micros,
        incarnation: member.incarnation.get(),
        version: member.release.as_str().to_owned(),
        api: member.addresses.api.to_string(),
        peer: member.addresses.peer.to_string(),
        gossip: member.addresses.gossip.to_string(),
        epoch: member.facts.epoch,
        // The caller fills in the hint count.
        hints: 0,
        connected: is_self || status.peers.is_connected(member.id),
    }
}

fn replicas_by_partition(ring: &RingEpoch) -> Vec<Vec<NodeId>> {
    let partitions = 0..ring.partitioner().count();
    partitions.map(|number| ring.replicas(PartitionId(number)).map(|node| node.id).collect()).collect()
}

/// Describes the ring change in progress, if any. `held` means that an operator has aborted its rebalance.
fn change_under_way(ring: &RingEpoch) -> Option<RingChangeView> {
    let change = ring.change()?;
    let partition_move = |number| {
        let partition = PartitionId(number);
        let replica_index = usize::from(ring.move_of(partition)?.position);
        let from = ring.replicas(partition).nth(replica_index)?;
        let to = ring.arriving(partition)?;
        Some((partition, from.id, to.id))
    };
    let leaving = ring.nodes().iter().filter(|node| node.state == NodeState::Leaving);
    Some(RingChangeView {
        author: change.author.clone(),
        at_micros: change.at_micros,
        rebuilding: change.rebuilding.iter().map(|rebuild| rebuild.node).collect(),
        moving: (0..ring.partitioner().count()).filter_map(partition_move).collect(),
        held: change.rebalance.as_ref().is_some_and(|rebalance| rebalance.is_held),
        leaving: leaving.map(|node| node.id).collect(),
    })
}

/// Collects this node's own statistics. `dirty` lists, by peer, the partitions that need a repair because hints were
/// dropped. `forgotten_up_to_micros` is the progress of tombstone collection.
fn build_local_view(status: &StatusState) -> LocalView {
    let statistics = status.storage.statistics();
    let hints = status.storage.hint_counts();
    LocalView {
        disk: status.storage.disk_space(),
        engine: Some(status.storage.engine_name()),
        wrong_zones: wrong_zones(status),
        store_bytes: statistics.store_bytes,
        records: statistics.records,
        hint_bytes: hints.values().map(|count| count.bytes).sum(),
        dirty: hints
            .iter()
            .filter(|(_, count)| !count.dirty.is_empty())
            .map(|(node, count)| (*node, count.dirty.clone()))
            .collect(),
        hints: hints.into_iter().map(|(node, count)| (node, count.count)).collect(),
        uptime_seconds: status.started_at.elapsed().as_secs(),
        started_micros: status.started_micros,
        now_micros: clock::wall_micros(),
        draining: status.members.is_draining(),
        pid: std::process::id(),
        health_score: status.members.gossip.health_score(),
        clocks: clocks::clock_views(&status.members),
        put_aside: quarantine_notice(status),
        repair: status.repair.full_repair_view(),
        tombstones: statistics.tombstones,
        forgotten_up_to_micros: status.repair.gc_progress.dropped_up_to(),
    }
}

/// Returns the ring's zone for each node that now runs in another one. Its replicas may share a zone with others.
fn wrong_zones(status: &StatusState) -> BTreeMap<NodeId, String> {
    let Some(ring) = status.replica.ring() else { return BTreeMap::new() };
    let wrong = |record: &MemberRecord| {
        let node = ring.node(record.member.id).filter(|node| node.zone != record.member.zone)?;
        Some((node.id, node.zone.to_string()))
    };
    status.members.gossip.members().iter().filter_map(wrong).collect()
}

/// Whether this node is connected to a quorum of every partition, and its id is verified or its store quarantined.
pub(in crate::node) fn reaches_quorums(status: &StatusState) -> bool {
    let settled = status.members.local.claim().is_serving() || status.storage.quarantined().is_some();
    settled && status.replica.has_connected_quorums()
}

/// Returns the progress of this node's rebuild after data loss, if one is running.
fn rebuild_progress(status: &StatusState) -> Option<CopyProgress> {
    rebuild::copy_progress(&status.ring_state).filter(|copied| copied.lost)
}

/// Describes a quarantined store that is not yet rebuilt, and what its loss means for quorums.
pub(super) fn quarantine_notice(status: &StatusState) -> Option<String> {
    let is_rebuilt = status.replica.is_in_ring() && rebuild_progress(status).is_none();
    if is_rebuilt {
        return None;
    }
    let quarantined = status.storage.quarantined()?;

    // The `former` ring lists this node under its old id, and so shows which replicas were lost with the store.
    let redundancy = status.ring_state.former.load().as_ref().and_then(|ring| describe_redundancy(status, ring));
    let redundancy = redundancy.map(|text| format!("; {text}")).unwrap_or_default();
    let at = &quarantined.at;
    let reason = &quarantined.reason;
    Some(format!(
        "the store was quarantined at {at} ({reason}); until it is rebuilt, this node holds no data and does not \
         count towards quorums{redundancy}"
    ))
}

/// Describes the redundancy that `ring` has left without this node's former id.
fn describe_redundancy(status: &StatusState, ring: &RingEpoch) -> Option<String> {
    let former_id = ring.nodes().iter().find(|node| node.name == status.members.name)?.id;
    let members = status.members.gossip.members();
    let is_present = |id: NodeId| members.iter().any(|record| record.member.id == id && record.state.is_present());
    let partitions = (0..ring.partitioner().count()).map(|number| {
        let replicas: Vec<NodeId> = ring.replicas(PartitionId(number)).map(|node| node.id).collect();
        let survivors = replicas.iter().filter(|id| **id != former_id && is_present(**id)).count();
        (replicas.contains(&former_id), survivors)
    });
    format_redundancy(ring.replica_count(), partitions)
}

/// Describes how many more failures make a partition unavailable; `None` if none is affected. Each of
/// `partitions` says whether it lost a replica with this node, and how many of its replicas survive.
fn format_redundancy(replicas: usize, partitions: impl Iterator<Item = (bool, usize)>) -> Option<String> {
    let survivors: Vec<usize> = partitions.filter(|(is_affected, _)| *is_affected).map(|(_, count)| count).collect();
    let count = survivors.len();
    let fewest = *survivors.iter().min()?;
    let above_quorum = fewest.checked_sub(Consistency::Quorum.required(replicas));
    let consequence = match above_quorum {
        None => "their reads and writes fail".to_owned(),
        Some(0) => "one more failure makes them unavailable".to_owned(),
        Some(spare) => format!("{} more failures make them unavailable", spare + 1),
    };
    Some(format!("{fewest} of {replicas} replicas are left for {count} partitions, and {consequence}"))
}

/// Returns the duration of the running sync, if it has reached [`COMMITTER_STUCK`].
pub(super) fn stuck_sync_duration(status: &StatusState) -> Option<Duration> {
    status.storage.committer_stuck_for().filter(|stuck| *stuck >= COMMITTER_STUCK)
}

/// Runs the `/livez` checks. Reaching this function proves that the event loop responds.
pub(in crate::node) fn liveness(status: &StatusState) -> Vec<ProbeCheck> {
    // A failed check gets the node restarted, which would not help if its peers are failing too.
    let committer = match stuck_sync_duration(status) {
        Some(stuck) if !is_fault_shared(&status.outcomes) => {
            Some(format!("no sync has finished for {} s", stuck.as_secs()))
        }
        _ => None,
    };
    vec![ProbeCheck { name: "event-loop", failure: None }, ProbeCheck { name: "committer", failure: committer }]
}

/// Runs the `/readyz` checks.
pub(in crate::node) fn readiness(status: &StatusState) -> Vec<ProbeCheck> {
    let lacks_tokens = !status.tokens.is_complete() && rebuild_progress(status).is_none();
    let ring_failure = describe_ring_failure(status)
        .or_else(|| lacks_tokens.then(|| "it has not learned the cluster's tokens from a quorum yet".to_owned()));

    let draining = status
        .members
        .is_draining()
        .then(|| "draining: the node finishes its current requests and asks for no new ones".to_owned());

    // An engine without space fails both the `disk` and the `store` check, because a caller may exclude `disk`.
    let engine_failure =
        status.storage.is_out_of_space().then(|| "the engine ran out of space and serves no reads".to_owned());
    let is_full = status.storage.disk_full() || engine_failure.is_some();
    let disk_failure = is_full.then(|| "the disk is below its free-space floor".to_owned());

    let rebuild = rebuild_progress(status).map(|CopyProgress { done, all, .. }| {
        format!("its data was lost; {done} of {all} partitions are rebuilt from the other nodes")
    });
    let work_failures = out_of_service(&status.outcomes);

    let mut checks = liveness(status);
    checks.extend([
        ProbeCheck { name: "store", failure: quarantine_notice(status).or(engine_failure).or(work_failures.store) },
        ProbeCheck { name: "ring", failure: ring_failure },
        ProbeCheck { name: "disk", failure: disk_failure },
        ProbeCheck { name: "draining", failure: draining },
        ProbeCheck { name: "rebuild", failure: rebuild },
    ]);
    // The `quorum` check is added only if it fails. Otherwise the API derives it from which members are alive.
    checks.extend(work_failures.quorum.map(|reason| ProbeCheck { name: "quorum", failure: Some(reason) }));
    checks
}

/// Returns why this node is not a member of a ring; `None` if it is one.
fn describe_ring_failure(status: &StatusState) -> Option<String> {
    let ring = status.replica.ring();
    let no_ring = "no ring yet; form it with kvctl cluster up, or with kvnode --bootstrap and the names of all nodes";
    let not_member = "this node is in no partition's replica set";
    let awaits_rebuild = "this node cannot serve until its store is rebuilt; if the rebuild does not start: kvctl ring \
        force-recover --dry-run";

    match ring.as_ref() {
        // The cluster's ring still lists this node under the id that it had before it lost its store.
        None if status.ring_state.former.load().is_some() => Some(awaits_rebuild.to_owned()),
        None if status.storage.quarantined().is_some() => {
            Some("this node cannot serve until its store is rebuilt".to_owned())
        }
        None => Some(no_ring.to_owned()),
        Some(ring) if ring.node(status.id).is_none() => Some(not_member.to_owned()),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_replica_reports_remaining_redundancy() {
        for (replicas, left, expected) in [
            (3, 2, "2 of 3 replicas are left for 8 partitions, and one more failure makes them unavailable"),
            (3, 1, "1 of 3 replicas are left for 8 partitions, and their reads and writes fail"),
            (5, 4, "4 of 5 replicas are left for 8 partitions, and 2 more failures make them unavailable"),
        ] {
            let partitions = (0..16).map(|number| (number % 2 == 0, if number == 4 { left } else { replicas - 1 }));
            assert_eq!(format_redundancy(replicas, partitions).as_deref(), Some(expected));
        }
        assert_eq!(format_redundancy(3, [(false, 3)].into_iter()), None);
    }
}
