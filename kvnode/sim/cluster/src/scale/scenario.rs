//! The measurements of one cluster: idle, under single faults, in a tombstone GC and while it grows.
//!
//! The stores are almost empty, so times and bytes are those of coordination, and not of copying data. Each time ends
//! when the last node reports the result.

use std::time::Duration;

use kvnode_api::types::{ClusterDocument, CompactAsked, NodeState, RingDocument};
use kvsim_world::disk::Fault;
use kvsim_world::{net, time};
use serde_json::{Value, json};

use super::cluster::{LargeCluster, SPARE_NODES};
use crate::plan::{ScenarioStep, node_name};
use crate::run::sleep_millis;
use crate::{faults, nodes};

/// Long enough for the gossip of the start to end, and for unused connections to close.
const SETTLING_SECONDS: u64 = 80;
const IDLE_SECONDS: u64 = 60;

/// The mean costs of one node in an idle cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdleCost {
    pub(crate) bytes_per_second: u64,
    pub(crate) packets_per_second: u64,
    /// Peer connections, incoming and outgoing.
    pub(crate) connections: usize,
}

/// The costs of a task of the whole cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskCost {
    pub(crate) time: Duration,
    /// The mean that a node sent meanwhile, including its idle traffic.
    pub(crate) bytes: u64,
    /// The mean number of a node's peer connections afterwards.
    pub(crate) connections: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct ScaleResults {
    /// The fewest and the most partitions on a node.
    pub(crate) partitions: (usize, usize),
    pub(crate) first_ring: Duration,
    pub(crate) idle: IdleCost,
    pub(crate) full_disk: Duration,
    pub(crate) wrong_clock: Duration,
    pub(crate) power_cut: Duration,
    pub(crate) tombstone_gc: TaskCost,
    pub(crate) ring_change: TaskCost,
}

pub(crate) async fn measure(cluster: &LargeCluster) -> Result<ScaleResults, String> {
    use ScenarioStep::{Disk, SetClock};
    let first_ring = time::age();
    let ring: RingDocument = cluster.call("GET /v1/ring", None).await?;
    let held = || ring.nodes.iter().map(|node| node.partitions);
    let node = cluster.members().end - 1;
    let clock_steps = [90, 0].map(|ahead_seconds| SetClock { node, ahead_seconds });
    Ok(ScaleResults {
        partitions: held().min().zip(held().max()).unwrap_or_default(),
        first_ring,
        idle: measure_idle(cluster).await?,
        full_disk: measure_condition(cluster, "disk_full", [Disk(node, Fault::Low), Disk(node, Fault::None)]).await?,
        wrong_clock: measure_condition(cluster, "wrong_clock", clock_steps).await?,
        power_cut: measure_power_cut(cluster, node).await?,
        tombstone_gc: measure_tombstone_gc(cluster).await?,
        ring_change: measure_ring_change(cluster).await?,
    })
}

pub(crate) async fn measure_idle(cluster: &LargeCluster) -> Result<IdleCost, String> {
    cluster.await_healthy().await?;
    sleep_millis(1000 * SETTLING_SECONDS).await;
    net::take_traffic();
    sleep_millis(1000 * IDLE_SECONDS).await;
    let traffic = net::take_traffic();
    let nodes = cluster.members().len();
    let node_seconds = nodes as u64 * IDLE_SECONDS;
    Ok(IdleCost {
        bytes_per_second: traffic.bytes / node_seconds,
        packets_per_second: traffic.packets / node_seconds,
        connections: net::open_peer_sockets() / nodes,
    })
}

async fn measure_condition(
    cluster: &LargeCluster,
    kind: &str,
    [fault, ending]: [ScenarioStep; 2],
) -> Result<Duration, String> {
    faults::execute(&cluster.sim, fault).await;
    let time = cluster.await_condition(kind).await?;
    faults::execute(&cluster.sim, ending).await;
    cluster.await_healthy().await?;
    Ok(time)
}

/// A power cut is the slowest failure to detect, because no connection closes.
async fn measure_power_cut(cluster: &LargeCluster, last: usize) -> Result<Duration, String> {
    let name = node_name(last);
    faults::execute(&cluster.sim, ScenarioStep::PowerCut(last)).await;
    let is_dead = |view: &ClusterDocument| view.nodes.iter().any(|it| it.name == name && it.state == NodeState::Dead);
    let time = cluster.await_view(0..last, "the dead node", is_dead).await?;
    faults::execute(&cluster.sim, ScenarioStep::Start(last)).await;
    cluster.await_healthy().await?;
    Ok(time)
}

async fn measure_tombstone_gc(cluster: &LargeCluster) -> Result<TaskCost, String> {
    for batch in 0..10 {
        let deletes: Vec<_> = (0..100).map(|key| json!({ "op": "delete", "key": format!("{batch}/{key}") })).collect();
        cluster.call::<Value>("POST /v1/batch", Some(json!({ "operations": deletes }))).await?;
    }
    measure_task(cluster.members().len(), async {
        let requested: CompactAsked = cluster.call("POST /v1/admin/compact", None).await?;
        let is_done = |view: &ClusterDocument| {
            let deletes = view.this_node.deletes.as_ref();
            deletes.is_some_and(|it| it.tombstones == 0 && it.forgotten_up_to_micros >= requested.up_to_micros)
        };
        cluster.await_view(cluster.members(), "the end of tombstone GC", is_done).await
    })
    .await
}

async fn measure_ring_change(cluster: &LargeCluster) -> Result<TaskCost, String> {
    let all = cluster.members().end + SPARE_NODES;
    let spares = cluster.members().end..all;
    spares.clone().for_each(|node| nodes::start(&cluster.sim, node));
    let is_connected = |view: &ClusterDocument| view.nodes.iter().filter(|node| node.connected).count() == all;
    cluster.await_view(0..all, "the new nodes", is_connected).await?;
    measure_task(all, async {
        let names: Vec<String> = spares.map(node_name).collect();
        cluster.call::<Value>("POST /v1/admin/ring", Some(json!({ "add": names }))).await?;
        let is_done = |body: &str| {
            serde_json::from_str::<RingDocument>(body).is_ok_and(|it| it.nodes.len() == all && it.change.is_none())
        };
        cluster.await_all(0..all, "GET /v1/ring", "the end of the ring change", is_done).await
    })
    .await
}

async fn measure_task(nodes: usize, task: impl Future<Output = Result<Duration, String>>) -> Result<TaskCost, String> {
    let began = time::now();
    net::take_traffic();
    task.await?;
    let time = began.elapsed();
    // Gossip about the new epochs outlasts the task.
    sleep_millis(10_000).await;
    Ok(TaskCost {
        time,
        bytes: net::take_traffic().bytes / nodes as u64,
        connections: net::open_peer_sockets() / nodes,
    })
}
