//! Adds and removes nodes under load. Partitions move without client errors.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use audit::checker::check;
use kvclient::Client;
use kvnode::api::types::{RingChangeRequest, RingDocument};
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::failover::{await_hints_delivered, await_more_acks, consistency_one, start_writers};
use super::replacement::start_recorded_clients;
use super::workload::{StopFlag, find_mismatches, options};

pub(super) fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Requests a ring change and returns its number of moves. Retries, because new nodes are not known at once.
pub(super) async fn request_ring_change(client: &Client, request: &RingChangeRequest) -> usize {
    let attempt = async || client.change_ring(request).await.map_err(|error| error.to_string());
    eventually("the change to begin", WAIT_TIMEOUT, attempt).await.0.moves
}

/// Waits until the ring is stable.
pub(super) async fn await_stable_ring(client: &Client) -> RingDocument {
    let ring = async || {
        let ring = client.ring().await.map_err(|error| error.to_string())?;
        match &ring.change {
            None => Ok(ring),
            Some(change) => Err(format!("epoch {}: {} partitions on their way", ring.epoch, change.moving.len())),
        }
    };
    eventually("the ring to be at rest", WAIT_TIMEOUT, ring).await.0
}

fn partitions_per_node(ring: &RingDocument) -> Vec<(&str, usize)> {
    ring.nodes.iter().map(|node| (node.name.as_str(), node.partitions)).collect()
}

/// Waits until each listed node has records or has none. Moved partitions are deleted with a delay.
async fn await_has_records(cluster: &ProcessCluster, expected: &[(usize, bool)]) {
    for (index, has_records) in expected {
        let client = cluster.client(*index);
        let fits = async || {
            let records = client.cluster().await.map_err(|error| error.to_string())?.this_node.records;
            if (records > 0) == *has_records { Ok(()) } else { Err(format!("{records} records")) }
        };
        eventually("space to be given back", WAIT_TIMEOUT, fits).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_and_its_first_nodes_leave_under_load() {
    let mut cluster = ProcessCluster::start().await;
    let (stop, tasks, count) = (StopFlag::default(), Tasks::new(), Arc::new(AtomicUsize::new(0)));
    let mut reports = start_writers(&cluster, &stop, &tasks, &count);
    let recorder = start_recorded_clients(&cluster, &stop, &tasks);
    await_more_acks(&count, 1_000).await;

    cluster.add_nodes(&["a", "b", "c"], 2);
    cluster.start_all();
    let grow = RingChangeRequest { add: names(&["a2", "b2", "c2"]), ..RingChangeRequest::default() };
    let moves = request_ring_change(&cluster.client(0), &grow).await;
    assert_eq!(moves, 3 * 128, "half of each zone's copies, and no more");
    let ring = await_stable_ring(&cluster.client(1)).await;
    assert_eq!(
        partitions_per_node(&ring),
        [("a1", 128), ("a2", 128), ("b1", 128), ("b2", 128), ("c1", 128), ("c2", 128)]
    );
    await_more_acks(&count, 500).await;

    let leave = RingChangeRequest { remove: names(&["a1", "b1", "c1"]), ..RingChangeRequest::default() };
    request_ring_change(&cluster.client(0), &leave).await;
    let ring = await_stable_ring(&cluster.client(4)).await;
    assert_eq!(partitions_per_node(&ring), [("a2", 256), ("b2", 256), ("c2", 256)]);
    await_more_acks(&count, 500).await;
    stop.set();

    let (mut expected, mut longest_gap) = (Vec::new(), Duration::ZERO);
    while let Some(written) = reports.recv().await {
        assert!(written.errors.is_empty(), "clients noticed: {:?}", written.errors);
        longest_gap = longest_gap.max(written.longest_gap);
        expected.extend(written.acknowledged);
    }
    println!("{} keys; longest silence {longest_gap:?}", expected.len());
    assert_eq!(tasks.shutdown(clock::monotonic_now() + WAIT_TIMEOUT).await, 0, "clients stop");
    check(&recorder.operations()).expect("linearizable");
    await_hints_delivered(&cluster).await;
    (0..3).for_each(|index| cluster.kill(index));
    for index in 3..6 {
        let wrong = find_mismatches(&cluster.client(index), &expected, consistency_one()).await;
        assert!(wrong.is_empty(), "{} of {} are missing: {:?}", wrong.len(), expected.len(), wrong.first());
    }

    // A command line that names an earlier ring is no error.
    cluster.kill(3);
    cluster.extra_flags = vec!["--bootstrap=a2,b1,c1".to_owned()];
    cluster.start_node(3);
    eventually("a2 skips the bootstrap", WAIT_TIMEOUT, async || {
        let log = cluster.nodes[3].output();
        if log.contains("the ring exists already") && !log.contains("no ring was formed") { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_node_frees_space_and_replaces_dead_node() {
    let mut cluster = ProcessCluster::start_six().await;
    let client = cluster.client(0);
    for number in 0..200 {
        client
            .put(format!("key-{number}").as_bytes(), "value".into(), &super::workload::put_options())
            .await
            .expect("six");
    }
    let drain = RingChangeRequest { drain: names(&["b2"]), ..RingChangeRequest::default() };
    request_ring_change(&client, &drain).await;
    await_stable_ring(&client).await;
    await_has_records(&cluster, &[(4, false), (1, true)]).await;
    // b1 dies permanently, and the drained node replaces it.
    cluster.kill(1);
    let swap = RingChangeRequest { remove: names(&["b1"]), add: names(&["b2"]), ..RingChangeRequest::default() };
    request_ring_change(&client, &swap).await;
    let ring = await_stable_ring(&client).await;
    assert_eq!(partitions_per_node(&ring), [("a1", 128), ("a2", 128), ("b2", 256), ("c1", 128), ("c2", 128)]);
    cluster.kill(0);
    let expected: Vec<_> = (0..200).map(|number| (format!("key-{number}"), Some("value".to_owned()))).collect();
    let wrong = find_mismatches(&cluster.client(4), &expected, options()).await;
    assert!(wrong.is_empty(), "{} are lost: {:?}", wrong.len(), wrong.first());
}
