//! The costs of a node grow slowly with the cluster, and nodes that are not neighbours still notice each other's faults.
//!
//! All times are simulated.

use super::*;
use crate::faults;
use crate::run::sleep_millis;
use crate::scale::cluster::{ClusterSize, LargeCluster};
use crate::scale::scenario;

const SMALL: ClusterSize = ClusterSize { nodes: 12, partitions: 16 };

/// Compares a cluster with one of 12 nodes. Both have about four partitions per node, so that a node shares data with
/// equally many peers.
fn check_growth(size: ClusterSize) {
    let small = LargeCluster::run(SMALL, 0, scenario::measure_idle).unwrap();
    let large = LargeCluster::run(size, 0, scenario::measure).unwrap();
    println!("{small:#?} {large:#?}");
    assert!(large.partitions.1 - large.partitions.0 <= 1);
    assert!(large.idle.bytes_per_second < small.bytes_per_second * 3 / 2);
    assert!(large.idle.packets_per_second < small.packets_per_second * 3 / 2);
    // In each direction: one to every peer, and one more to each of the other replicas of its partitions.
    let needed_connections = 2 * (size.nodes - 1 + 2 * large.partitions.1);
    assert!((2 * (size.nodes - 1)..=needed_connections).contains(&large.idle.connections));
    // Only the two leaders of the GC, and the nodes from which its epochs are fetched, talk to all others.
    assert!(large.tombstone_gc.connections <= needed_connections + 10);
    for detection in [large.power_cut, large.full_disk, large.wrong_clock] {
        assert!(detection < Duration::from_secs(8));
    }
    assert!(large.first_ring.max(large.tombstone_gc.time).max(large.ring_change.time) < Duration::from_secs(40));
}

#[test]
#[ignore = "deep: kvsim"]
fn costs_of_a_node_stay_level_at_24_nodes() {
    check_growth(ClusterSize { nodes: 24, partitions: 32 });
}

#[test]
#[ignore = "deep: kvsim"]
fn costs_of_a_node_stay_level_at_99_nodes() {
    check_growth(ClusterSize { nodes: 99, partitions: 128 });
}

/// Node a1 has eight peers that it observes or that observe it, so some of these links join no neighbours.
#[test]
#[ignore = "deep: kvsim"]
fn every_node_reports_any_broken_link() {
    let scenario = async |cluster: &LargeCluster| {
        for other in cluster.members().skip(1) {
            cluster.await_healthy().await?;
            faults::execute(&cluster.sim, Cut(A1, other)).await;
            let time = cluster.await_condition("node_unreachable").await?;
            assert!(time < Duration::from_secs(10), "the link to node {other}: {time:?}");
            faults::execute(&cluster.sim, Heal).await;
        }
        Ok(())
    };
    LargeCluster::run(SMALL, 0, scenario).unwrap();
}

#[test]
#[ignore = "deep: kvsim"]
fn every_node_reports_a_node_that_stalls_repeatedly() {
    let scenario = async |cluster: &LargeCluster| {
        cluster.await_healthy().await?;
        for step in [Pause(A1), WaitMillis(400), Resume(A1), WaitMillis(200)].repeat(100) {
            faults::execute(&cluster.sim, step).await;
        }
        // Suspicions end meanwhile, so only the lasting condition is left.
        sleep_millis(10_000).await;
        cluster.await_condition("node_unreachable").await?;
        cluster.await_healthy().await
    };
    LargeCluster::run(SMALL, 0, scenario).unwrap();
}

#[test]
fn scale_command_prints_a_column_for_each_size() {
    let (cli, mut out) = (Cli::parse_from(["kvsim-cluster", "scale", "--nodes=3,4", "--partitions=4"]), Vec::new());
    assert!(cli.execute(&mut out, &|| Duration::ZERO).unwrap());
    let table = String::from_utf8(out).unwrap();
    assert!(
        table.starts_with("| nodes | 3 | 4 |") && table.contains("| partitions on a node | 4–4 | 2–4 |"),
        "{table}"
    );
}
