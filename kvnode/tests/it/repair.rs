//! Diverged replicas are repaired automatically, after lost hints and after corruption.

use std::time::Duration;

use super::bulk::{self, compare_stores};
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::failover::{await_hints_delivered, consistency_one};
use super::replacement::lose_disk;
use super::workload::{find_mismatches, options, put_options};

const REPAIRED_METRIC: &str = "kvnode_repaired_records_total";

/// Makes the third node miss the writes of `keys`, and destroys their hints.
async fn miss_writes(cluster: &mut ProcessCluster, keys: std::ops::Range<usize>) -> Vec<(String, Option<String>)> {
    cluster.kill(2);
    let mut expected = Vec::new();
    for number in keys {
        let (key, value) = (format!("key-{number}"), format!("value-{number}"));
        cluster.client(0).put(key.as_bytes(), value.clone().into(), &put_options()).await.expect("two of three");
        expected.push((key, Some(value)));
    }
    // The first node coordinated these writes, so wiping it destroys the hints.
    lose_disk(cluster, 0);
    // The second node would itself complete the last puts, which the first has not reported as settled.
    cluster.kill(1);
    cluster.start_node(1);
    cluster.start_node(2);
    let client = cluster.client(2);
    eventually("it to answer", WAIT_TIMEOUT, async || client.ring().await.map_err(|error| error.to_string())).await;
    expected
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: daemon"]
async fn anti_entropy_repairs_writes_whose_hints_were_lost() {
    let mut cluster = ProcessCluster::start().await;
    let expected = miss_writes(&mut cluster, 0..200).await;
    eventually("hashes to be compared", WAIT_TIMEOUT, async || {
        let repaired = cluster.metric(2, REPAIRED_METRIC).await;
        if repaired == 200.0 { Ok(()) } else { Err(format!("{repaired} records")) }
    })
    .await;
    assert_eq!(find_mismatches(&cluster.client(2), &expected, consistency_one()).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_repair_runs_at_once_and_reports_unreachable_replicas() {
    let mut cluster = ProcessCluster::start().await;
    let expected = miss_writes(&mut cluster, 0..50).await;
    let client = cluster.client(2);
    let requested = client.repair().await.expect("admin").number;
    let compared = async || {
        let repair = client.cluster().await.map_err(|error| error.to_string())?.this_node.repair;
        repair.filter(|repair| repair.number >= requested && !repair.running).ok_or_else(|| "it goes on".to_owned())
    };
    let (repair, _) = eventually("copies to be compared", WAIT_TIMEOUT, compared).await;
    assert_eq!((repair.compared, repair.unread), (0, repair.partitions));
    assert_eq!(find_mismatches(&client, &expected, consistency_one()).await, Vec::<String>::new());
}

/// Starts three nodes with twenty keys, and corrupts a different record on each of `nodes`.
async fn cluster_with_corrupt_records(nodes: &[usize]) -> ProcessCluster {
    let mut cluster = ProcessCluster::start().await;
    bulk::fill(&cluster, 20, 100).await;
    await_hints_delivered(&cluster).await;
    for &node in nodes {
        let (client, key) = (cluster.client(node), bulk::key(node));
        let has_it =
            async || client.get(key.as_bytes(), consistency_one()).await.ok().flatten().ok_or_else(String::new);
        eventually("the third copy", WAIT_TIMEOUT, has_it).await;
    }
    for &node in nodes {
        cluster.kill(node);
        let data = cluster.nodes[node].directory.join("data");
        // Moves the write-ahead log into the engine.
        kvnode::storage::Storage::open(kvnode::storage::StorageConfig::new(&data)).expect("it opens").close();
        kvnode::runtime::clock::sleep(Duration::from_millis(500)).await;
        let config = sled::Config::new().path(data.join("sled"));
        let engine = config.segment_size(16 << 20).flush_every_ms(None).open().expect("it opens");
        let mut rows = engine.scan_prefix("r").flatten();
        let (row, mut stored) = rows.find(|(row, _)| row.ends_with(bulk::key(node).as_bytes())).expect("stored");
        *stored.last_mut().expect("a value") ^= 1;
        engine.insert(row, stored).and_then(|_| engine.flush()).expect("written");
    }
    // The engine's threads release its files a moment later.
    kvnode::runtime::clock::sleep(Duration::from_millis(300)).await;
    cluster.start_all();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_finds_corrupt_record_and_triggers_rebuild() {
    let mut cluster = cluster_with_corrupt_records(&[1]).await;
    eventually("the node to be rebuilt", WAIT_TIMEOUT, async || {
        cluster.restart_distrusted();
        let ring = cluster.client(1).ring().await.map_err(|error| error.to_string())?;
        if ring.epoch > 1 && ring.change.is_none() { Ok(()) } else { Err(format!("epoch {}", ring.epoch)) }
    })
    .await;
    assert!(cluster.nodes[1].directory.join("data/put-aside").exists());
    assert_eq!(compare_stores(&mut cluster), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: ring"]
async fn corrupt_store_stays_in_service_while_another_is_corrupt() {
    let cluster = cluster_with_corrupt_records(&[1, 2]).await;
    for node in &cluster.nodes[1..] {
        let is_kept = || node.output().contains("stays in service for now");
        eventually("the scrub's verdict", WAIT_TIMEOUT, async || is_kept().then_some(()).ok_or_else(String::new)).await;
    }
    assert_eq!(cluster.client(0).ring().await.expect("it answers").epoch, 1);
    let expected: Vec<_> = (0..20).map(|number| (bulk::key(number), Some(bulk::value(number, 0, 100)))).collect();
    assert_eq!(find_mismatches(&cluster.client(0), &expected, options()).await, Vec::<String>::new());
}
