//! Views of the cluster as this node sees it, and the admin requests bootstrap, drain and lease.
//!
//! Each view is built from one [`ClusterView`] and changes nothing. Views report facts; the verdict is in `health`.
//! The status of a partition is that of the health model, from gossip and the ring alone.

use std::collections::BTreeMap;

use http::StatusCode;
use http::request::Parts;
use protocol::id::NodeId;
use protocol::lease::LeaseClaim;
use protocol::quorum::Consistency;

use super::state::Api;
use super::timestamps::{rfc3339, rfc3339_with_micros};
use super::{audit, query};
use crate::api::body::{self, RequestBody};
use crate::api::limits::{BOOTSTRAP_TIMEOUT, MAX_ADMIN_BYTES};
use crate::api::problem::{ApiError, DEADLINE, INVALID_BODY, NOT_AGREED, NOT_KEPT, RING_CONFLICT, RING_UNCONFIRMED};
use crate::api::response::{HttpResponse, json};
use crate::api::types::{
    BootstrapRequest, BootstrapResponse, ClusterDocument, DeletesDocument, DiskDocument, DrainDocument, LeaseDocument,
    LeaseRequest, MovingDocument, NodeDocument, NodesDocument, Outcome, PartitionCounts, PartitionDocument,
    PartitionStatus, PartitionsDocument, RingChangeDocument, RingDocument, RingNode, ThisNode,
};
use crate::node::operation::MemberState;
use crate::node::service::{
    BootstrapError, BootstrapParams, ClusterView, LeaseError, NodeService, NodeView, RingChangeView,
};
use crate::runtime::clock;

/// Returns this node's view of the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster", operation_id = "cluster", tag = "cluster", responses(
    (status = 200, description = "This node's view of the cluster", body = ClusterDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn cluster<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    Ok(json(StatusCode::OK, &cluster_document(&api.node.view(), api.shared.requests.count())))
}

/// Returns a summary of the ring.
#[cfg_attr(test, utoipa::path(get, path = "/v1/ring", operation_id = "ring", tag = "cluster", responses(
    (status = 200, description = "The ring as this node knows it", body = RingDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn ring<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    Ok(json(StatusCode::OK, &ring_document(&api.node.view())))
}

/// Lists all members.
#[cfg_attr(test, utoipa::path(get, path = "/v1/nodes", operation_id = "nodes", tag = "cluster", responses(
    (status = 200, description = "Members as this node sees them", body = NodesDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn nodes<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let nodes = api.node.view().nodes.iter().map(node_document).collect();
    Ok(json(StatusCode::OK, &NodesDocument { nodes }))
}

/// Lists every partition and its replicas.
#[cfg_attr(test, utoipa::path(get, path = "/v1/partitions", operation_id = "partitions", tag = "cluster", responses(
    (status = 200, description = "Replicas and status of each partition", body = PartitionsDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn partitions<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let view = api.node.view();
    let partitions = partition_documents(&view);
    let document = PartitionsDocument {
        epoch: view.epoch.0,
        replicas: view.replicas,
        quorum: Consistency::Quorum.required(view.replicas),
        counts: count_by_status(&partitions),
        partitions,
    };
    Ok(json(StatusCode::OK, &document))
}

/// Forms the first ring.
///
/// With the header `Kv-Restore: true`, a new ring serves no client until `POST /v1/kv-open`.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/bootstrap", operation_id = "bootstrap", tag = "admin", request_body = BootstrapRequest,
    responses(
    (status = 200, description = "The ring is formed; `already` is true if it existed before", body = BootstrapResponse),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn bootstrap<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let bytes = body::read(body, MAX_ADMIN_BYTES).await?;
    let request: BootstrapRequest = body::parse_json(&bytes)?;
    let names = request.nodes.iter().map(|name| name.parse()).collect::<Result<_, _>>();
    let nodes = names.map_err(|error| ApiError::new(INVALID_BODY, format!("nodes: {error}")))?;
    audit::describe(parts, || format!("nodes {}", request.nodes.join(",")));

    let is_closed = super::restore::is_restore_request(parts);
    let parameters = BootstrapParams { nodes, replicas: request.replicas, partitions: request.partitions, is_closed };
    let reply = clock::until(clock::monotonic_now() + BOOTSTRAP_TIMEOUT, api.node.bootstrap(parameters)).await;
    let result = reply.ok_or_else(bootstrap_timeout_error)?;
    let formed = result.map_err(|error| bootstrap_error(&error))?;
    let is_new_ring = !formed.already;
    if is_new_ring {
        // The ring's history shows who requested each epoch.
        api.node.note_actor(formed.epoch, audit::describe_caller(parts)).await;
    }
    let document =
        BootstrapResponse { cluster: formed.cluster.to_string(), epoch: formed.epoch.0, already: formed.already };
    Ok(json(StatusCode::OK, &document))
}

fn bootstrap_timeout_error() -> ApiError {
    ApiError::new(DEADLINE, format!("no ring was formed in {} s", BOOTSTRAP_TIMEOUT.as_secs()))
        .with_outcome(Outcome::Unknown)
        .with_hint("repeat the same request; it is idempotent")
}

fn bootstrap_error(error: &BootstrapError) -> ApiError {
    let detail = error.to_string();
    match error {
        BootstrapError::Missing { .. } => {
            ApiError::new(RING_CONFLICT, detail).with_hint("start these nodes, or omit them, and try again")
        }
        BootstrapError::OtherRing { .. } => ApiError::new(RING_CONFLICT, detail)
            .with_hint("a node from another cluster can join only with an empty data directory"),
        BootstrapError::Impossible { .. } => ApiError::new(INVALID_BODY, detail),
        BootstrapError::Unconfirmed { .. } => ApiError::new(RING_UNCONFIRMED, detail)
            .with_outcome(Outcome::Unknown)
            .with_hint("repeat the same request; it always results in the same ring"),
        BootstrapError::NotAgreed { .. } => {
            ApiError::new(NOT_AGREED, detail).with_hint("repeat the same request; it is idempotent")
        }
    }
}

/// Drains clients from this node; no data moves.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/drain", operation_id = "drain", tag = "admin", responses(
    (status = 200, description = "`/readyz` fails from now on; requests are still served", body = DrainDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn drain<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    set_draining(api, parts, true)
}

/// Lets this node accept clients again.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/undrain", operation_id = "undrain", tag = "admin", responses(
    (status = 200, description = "The node accepts requests again", body = DrainDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn undrain<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    set_draining(api, parts, false)
}

fn set_draining<S: NodeService>(api: &Api<S>, parts: &Parts, draining: bool) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    api.node.set_draining(draining);
    Ok(json(StatusCode::OK, &DrainDocument { draining }))
}

/// Grants, renews or releases the operator lease.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/lease", operation_id = "lease", tag = "admin", request_body = LeaseRequest,
    responses(
    (status = 200, description = "The current holder of the lease; `granted` is true if that is the caller", body = LeaseDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn lease<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let bytes = body::read(body, MAX_ADMIN_BYTES).await?;
    let LeaseRequest { id, holder, seconds } = body::parse_json(&bytes)?;
    audit::describe(parts, || format!("{seconds} s for {holder}"));
    let request =
        LeaseClaim::new(id, holder, seconds).map_err(|error| ApiError::new(INVALID_BODY, error.to_string()))?;
    let decision = api.node.lease(request).await.map_err(|error| match error {
        LeaseError::Overloaded => ApiError::overloaded("the store's write queue is full"),
        LeaseError::NotKept { .. } => ApiError::new(NOT_KEPT, error.to_string())
            .with_outcome(Outcome::Unknown)
            .with_hint("it is safe to repeat the request with the same id"),
    })?;
    let until = rfc3339(decision.lease.until_micros);
    let document =
        LeaseDocument { granted: decision.granted, id: decision.lease.id, holder: decision.lease.holder, until };
    Ok(json(StatusCode::OK, &document))
}

fn cluster_document(view: &ClusterView, requests_in_flight: usize) -> ClusterDocument {
    ClusterDocument {
        cluster: view.cluster.map(|cluster| cluster.to_string()),
        name: crate::runtime::cluster_name::get().map(str::to_owned),
        epoch: view.epoch.0,
        epoch_hash: view.epoch_hash.clone(),
        replicas: view.replicas,
        partitions: view.assignment.len(),
        partition_status: count_by_status(&partition_documents(view)),
        this_node: this_node(view, requests_in_flight),
        nodes: view.nodes.iter().map(node_document).collect(),
    }
}

fn this_node(view: &ClusterView, requests_in_flight: usize) -> ThisNode {
    let local = &view.local;
    let nodes = nodes_by_id(view);
    let this = view.nodes.iter().find(|node| node.id == view.this);
    let dirty_partitions_by_node = local.dirty.iter().map(|(id, partitions)| {
        let numbers = partitions.iter().map(|partition| partition.0).collect();
        (node_name(&nodes, *id), numbers)
    });

    ThisNode {
        id: view.this.to_string(),
        name: this.map(|node| node.name.to_string()),
        zone: this.map(|node| node.zone.to_string()),
        pid: local.pid,
        uptime_seconds: local.uptime_seconds,
        draining: local.draining,
        store_bytes: local.store_bytes,
        records: local.records,
        disk: local.disk.map(|disk| DiskDocument { free_bytes: disk.free_bytes, floor_bytes: disk.floor_bytes }),
        engine: local.engine.map(str::to_owned),
        wrong_zones: local.wrong_zones.iter().map(|(id, zone)| (node_name(&nodes, *id), zone.clone())).collect(),
        hints: local.hints.iter().map(|(id, count)| (node_name(&nodes, *id), *count)).collect(),
        hint_bytes: local.hint_bytes,
        dirty: dirty_partitions_by_node.collect(),
        health_score: local.health_score,
        started: rfc3339_with_micros(local.started_micros),
        now_micros: local.now_micros,
        requests_in_flight: requests_in_flight as u64,
        clocks: local.clocks.iter().map(|(id, clock)| (node_name(&nodes, *id), (*clock).into())).collect(),
        put_aside: local.put_aside.clone(),
        repair: Some(super::repair::repair_document(&local.repair)),
        deletes: Some(DeletesDocument {
            tombstones: local.tombstones,
            forgotten_up_to_micros: local.forgotten_up_to_micros,
        }),
    }
}

fn ring_document(view: &ClusterView) -> RingDocument {
    let mut partition_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for replica in view.assignment.iter().flatten() {
        *partition_counts.entry(*replica).or_default() += 1;
    }
    let nodes = view.nodes.iter().filter(|node| node.in_ring).map(|node| RingNode {
        id: node.id.to_string(),
        name: node.name.to_string(),
        zone: node.zone.to_string(),
        state: node.state.into(),
        partitions: partition_counts.get(&node.id).copied().unwrap_or(0),
    });
    RingDocument {
        cluster: view.cluster.map(|cluster| cluster.to_string()),
        epoch: view.epoch.0,
        epoch_hash: view.epoch_hash.clone(),
        replicas: view.replicas,
        partitions: view.assignment.len(),
        nodes: nodes.collect(),
        change: view.change.as_ref().map(|change| change_document(view, change)),
    }
}

fn change_document(view: &ClusterView, change: &RingChangeView) -> RingChangeDocument {
    let known = nodes_by_id(view);
    let names = |ids: &[NodeId]| ids.iter().map(|id| node_name(&known, *id)).collect();
    let moving = change.moving.iter().map(|(partition, from, to)| MovingDocument {
        partition: usize::from(partition.0),
        from: node_name(&known, *from),
        to: node_name(&known, *to),
    });
    RingChangeDocument {
        author: change.author.to_string(),
        at: rfc3339(change.at_micros),
        rebuilding: names(&change.rebuilding),
        moving: moving.collect(),
        held: change.held,
        leaving: names(&change.leaving),
    }
}

fn node_document(node: &NodeView) -> NodeDocument {
    NodeDocument {
        id: node.id.to_string(),
        name: node.name.to_string(),
        zone: node.zone.to_string(),
        state: node.state.into(),
        since: rfc3339(node.since_micros),
        incarnation: node.incarnation,
        version: node.version.clone(),
        api: node.api.clone(),
        peer: node.peer.clone(),
        gossip: node.gossip.clone(),
        epoch: node.epoch.0,
        in_ring: node.in_ring,
        hints: node.hints,
        connected: node.connected,
    }
}

fn nodes_by_id(view: &ClusterView) -> BTreeMap<NodeId, &NodeView> {
    view.nodes.iter().map(|node| (node.id, node)).collect()
}

fn node_name(nodes: &BTreeMap<NodeId, &NodeView>, id: NodeId) -> String {
    nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.to_string())
}

fn partition_documents(view: &ClusterView) -> Vec<PartitionDocument> {
    let nodes = nodes_by_id(view);
    let serves = |id: &&NodeId| {
        nodes.get(id).is_some_and(|node| matches!(node.state, MemberState::Alive | MemberState::Draining))
    };
    // A replica that is alive counts for the status only if it is also usable: reachable, and with a complete copy.
    let usable = kvnode_api::health::usable_replicas(&view.facts());
    let document = |(partition, replicas): (usize, &Vec<NodeId>)| {
        let alive = replicas.iter().filter(serves).count();
        PartitionDocument {
            partition,
            replicas: replicas.iter().map(|id| node_name(&nodes, *id)).collect(),
            alive,
            status: classify_partition(usable[partition].min(alive), replicas.len()),
        }
    };
    view.assignment.iter().enumerate().map(document).collect()
}

fn classify_partition(alive: usize, replicas: usize) -> PartitionStatus {
    if alive == replicas {
        return PartitionStatus::Ok;
    }
    let quorum = Consistency::Quorum.required(replicas);
    match alive.cmp(&quorum) {
        std::cmp::Ordering::Less => PartitionStatus::Unavailable,
        std::cmp::Ordering::Equal => PartitionStatus::Quorum,
        std::cmp::Ordering::Greater => PartitionStatus::Degraded,
    }
}

fn count_by_status(partitions: &[PartitionDocument]) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    for partition in partitions {
        match partition.status {
            PartitionStatus::Ok => counts.ok += 1,
            PartitionStatus::Degraded => counts.degraded += 1,
            PartitionStatus::Quorum => counts.quorum += 1,
            PartitionStatus::Unavailable => counts.unavailable += 1,
        }
    }
    counts
}

/// Counts partitions by live replicas alone, for `/readyz`, so that a survivor stays ready while its peers are rebuilt.
pub(super) fn partition_counts(view: &ClusterView) -> PartitionCounts {
    let by_liveness = |partition: PartitionDocument| PartitionDocument {
        status: classify_partition(partition.alive, partition.replicas.len()),
        ..partition
    };
    count_by_status(&partition_documents(view).into_iter().map(by_liveness).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_status_follows_live_replica_count() {
        use PartitionStatus::{Degraded, Ok, Quorum, Unavailable};
        for (replicas, by_alive) in [
            (1, vec![Unavailable, Ok]),
            (2, vec![Unavailable, Unavailable, Ok]),
            (3, vec![Unavailable, Unavailable, Quorum, Ok]),
            (5, vec![Unavailable, Unavailable, Unavailable, Quorum, Degraded, Ok]),
        ] {
            for (alive, status) in by_alive.into_iter().enumerate() {
                assert_eq!(classify_partition(alive, replicas), status, "{alive} of {replicas}");
            }
        }
    }

    #[test]
    fn timestamps_format_as_rfc3339() {
        assert_eq!(rfc3339(1_700_000_000_999_999), "2023-11-14T22:13:20Z");
        assert_eq!(rfc3339(u64::MAX), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339_with_micros(1_700_000_000_000_042), "2023-11-14T22:13:20.000042Z");
    }
}
