//! The messages, bytes and syncs of one operation in clusters of different sizes, and the bytes that cross zones.
//!
//! Background work and hedges can only add to a count, so the cheapest of many repetitions is an operation's own cost.

use kvsim_world::net::{self, Quality};

use crate::history::decode_base64;
use crate::http::{SimRequest, SimResponse};
use crate::plan::node_name;
use crate::run::sleep_millis;
use crate::scale::cluster::{ClusterSize, LargeCluster};

/// Syncs are read from every node's metrics, which is too slow to do for each request.
const ROUNDS: u64 = 10;
const REQUESTS_PER_ROUND: u64 = 10;

#[derive(Debug, Clone, Copy)]
struct OperationCost {
    messages: u64,
    bytes: u64,
    syncs: u64,
}

fn run<T: 'static>(nodes: usize, scenario: impl AsyncFnOnce(&LargeCluster) -> T + 'static) -> T {
    let settled = async move |cluster: &LargeCluster| {
        cluster.await_healthy().await?;
        sleep_millis(10_000).await;
        Ok(scenario(cluster).await)
    };
    LargeCluster::run(ClusterSize { nodes, partitions: 256 }, 1, settled).expect("a healthy cluster")
}

async fn send(cluster: &LargeCluster, node: usize, request: &SimRequest) -> SimResponse {
    let response = request.send(&cluster.sim, node).await.expect("a response");
    assert!(response.status < 300, "{request}: {response}");
    response
}

/// Sums the series that contain all these texts, over all nodes.
async fn total(cluster: &LargeCluster, texts: &[&str]) -> u64 {
    let mut sum = 0;
    for node in cluster.members() {
        let page = send(cluster, node, &SimRequest::new("GET /metrics")).await.body;
        let series = page.lines().filter(|line| texts.iter().all(|text| line.contains(text)));
        let counts = series.filter_map(|line| line.rsplit(' ').next()?.trim_end_matches(".0").parse::<u64>().ok());
        sum += counts.sum::<u64>();
    }
    sum
}

async fn cost(cluster: &LargeCluster, node: usize, request: &SimRequest) -> OperationCost {
    // A proposal grows until it lists the key's last eight conditional writes.
    for _ in 0..10 {
        send(cluster, node, request).await;
    }

    let (mut messages, mut bytes) = (u64::MAX, u64::MAX);
    let mut syncs_in_round = u64::MAX;
    for _ in 0..ROUNDS {
        let syncs_before = total(cluster, &["kvnode_log_syncs_total"]).await;
        for _ in 0..REQUESTS_PER_ROUND {
            net::take_traffic();
            send(cluster, node, request).await;
            // The last replica of a write replies after the client has its response.
            sleep_millis(if request.line.starts_with("GET") { 0 } else { 10 }).await;
            let traffic = net::take_traffic();
            (messages, bytes) = (messages, bytes).min((traffic.packets, traffic.bytes));
        }
        let syncs_after = total(cluster, &["kvnode_log_syncs_total"]).await;
        syncs_in_round = syncs_in_round.min(syncs_after - syncs_before);
    }
    OperationCost { messages, bytes, syncs: syncs_in_round.div_ceil(REQUESTS_PER_ROUND) }
}

fn put(bytes: usize) -> SimRequest {
    SimRequest::new("PUT /v1/kv/key").body("v".repeat(bytes))
}

/// Returns the key's replica in the first zone and another node of that zone, as `Kv-Replica` shows them.
async fn entry_nodes(cluster: &LargeCluster) -> [usize; 2] {
    let (mut replicas, mut others) = (Vec::new(), Vec::new());
    for node in cluster.members().filter(|node| node_name(*node).starts_with('a')) {
        assert_eq!(send(cluster, node, &put(1)).await.header("kv-replica"), None, "it was not requested");
        match send(cluster, node, &put(1).header("kv-locate", "true")).await.header("kv-replica") {
            Some(address) => others.push((node, address.to_owned())),
            None => replicas.push(node),
        }
    }
    let address = format!("{}:8080", cluster.sim.nodes.get(replicas[0]).host.ip());
    assert!(replicas.len() == 1 && others.iter().all(|(_, named)| *named == address), "{replicas:?} {others:?}");
    [replicas[0], others[0].0]
}

/// Returns the costs of a put, a get and a conditional write through both kinds of entry node, and then of a listing.
async fn all_costs(cluster: &LargeCluster) -> Vec<OperationCost> {
    let mut costs = Vec::new();
    for node in entry_nodes(cluster).await {
        for request in [put(256), SimRequest::new("GET /v1/kv/key"), put(256).header("if-match", "*")] {
            costs.push(cost(cluster, node, &request).await);
        }
    }
    costs.push(cost(cluster, 0, &SimRequest::new("GET /v1/kv?prefix=key")).await);
    costs
}

#[test]
#[ignore = "deep: kvsim"]
fn only_listings_cost_more_on_thirty_nodes_than_on_six() {
    let [six, thirty] = [6, 30].map(|nodes| run(nodes, all_costs));
    for (costs, listed_nodes) in [(&six, 4), (&thirty, 20)] {
        let counts: Vec<_> = costs.iter().map(|cost| (cost.messages, cost.syncs)).collect();
        let expected = [(4, 3), (2, 0), (6, 4), (10, 3), (4, 0), (8, 4), (2 * (listed_nodes - 1), 0)];
        assert_eq!(counts, expected, "{six:?}\n{thirty:?}");
    }
    // A forwarded write's reply has the names of nodes, which get longer.
    assert!(six.iter().zip(&thirty).take(6).all(|(few, many)| many.bytes <= few.bytes + 8), "{six:?}\n{thirty:?}");
}

#[test]
fn value_crosses_zones_twice_for_a_put_and_never_for_a_get_or_listing() {
    const VALUE_BYTES: usize = 256 << 10;
    run(6, async |cluster: &LargeCluster| {
        let crossed = async || total(cluster, &["kvnode_peer_received_bytes_total", "\"other\""]).await;
        // Replies are now often late enough for an early hedge, but never stall.
        net::set_quality(Quality { most_delay_micros: 8000, loss_percent: 0 });
        for node in entry_nodes(cluster).await {
            let [get, list] = ["GET /v1/kv/key", "GET /v1/kv?values=true"].map(SimRequest::new);
            for (request, times, copies) in [(put(VALUE_BYTES), 1, 2), (get, 200, 0), (list, 10, 0)] {
                let before = crossed().await;
                for _ in 0..times {
                    send(cluster, node, &request).await;
                }
                sleep_millis(200).await;
                assert_eq!((crossed().await - before) / VALUE_BYTES as u64, copies, "{request}");
            }
        }
    });
}

#[test]
fn listing_fetches_a_value_that_the_own_zone_has_missed() {
    run(3, async |cluster: &LargeCluster| {
        let put = |key, value: &str| SimRequest::new(format!("PUT /v1/kv/{key}")).body(value.to_owned());
        for key in ["a", "b", "c"] {
            send(cluster, 1, &put(key, "old")).await;
        }
        sleep_millis(200).await;
        net::cut(cluster.sim.nodes.get(1).host, cluster.sim.nodes.get(0).host);
        send(cluster, 1, &put("b", "new")).await;
        for (consistency, expected) in [("one", ["old", "old", "old"]), ("quorum", ["old", "new", "old"])] {
            let request = SimRequest::new(format!("GET /v1/kv?values=true&consistency={consistency}"));
            let page: serde_json::Value = send(cluster, 0, &request).await.json().expect("a page");
            let value = |index: usize| decode_base64(page["items"][index]["value"].as_str().expect("a value"));
            assert_eq!([0, 1, 2].map(value), expected, "{consistency}");
        }
    });
}

#[test]
fn page_of_a_long_listing_is_not_fetched_from_every_node_in_full() {
    run(12, async |cluster: &LargeCluster| {
        for number in 0..500 {
            send(cluster, 0, &SimRequest::new(format!("PUT /v1/kv/{number:03}")).body("v".repeat(4000))).await;
        }
        sleep_millis(200).await;
        net::take_traffic();
        let page = send(cluster, 0, &SimRequest::new("GET /v1/kv?limit=100&values=true")).await;
        // Full pages from the three peers in its zone would hold 300 values.
        assert!((60..200).contains(&(net::take_traffic().bytes / 4000)));
        let page: serde_json::Value = page.json().expect("a page");
        assert!((0..100).all(|number: usize| page["items"][number]["key"] == format!("{number:03}")));
    });
}

#[test]
fn put_takes_one_round_unless_another_node_has_just_written_the_key() {
    run(3, async |cluster: &LargeCluster| {
        assert_eq!(cost(cluster, 0, &put(1)).await.messages, 4);

        let mut fewest = u64::MAX;
        for node in [1, 2].repeat(10) {
            net::take_traffic();
            send(cluster, node, &put(1)).await;
            sleep_millis(10).await;
            fewest = fewest.min(net::take_traffic().packets);
        }
        assert_eq!(fewest, 6);
    });
}

#[test]
fn settled_puts_cause_no_later_traffic() {
    run(3, async |cluster: &LargeCluster| {
        let packets_in_five_seconds = async || {
            sleep_millis(200).await;
            net::take_traffic();
            sleep_millis(5000).await;
            net::take_traffic().packets
        };
        let idle = packets_in_five_seconds().await;
        for number in 0..300 {
            send(cluster, number % 3, &SimRequest::new(format!("PUT /v1/kv/{}", number % 100))).await;
        }
        // Each unreported put would cost both of its peers a read.
        let after_puts = packets_in_five_seconds().await;
        assert!(after_puts < idle + 100, "{after_puts} packets, and {idle} while idle");
    });
}
