//! Watches of single keys through ring changes and restarts, and the cost of watches in clusters of 6 and 30 nodes.
//!
//! A cost is the peer traffic of all nodes, less that of the same puts without a watcher. The watcher's node is not a
//! replica of the key, which is the most expensive case.

use kvnode_api::types::ExplainDocument;
use kvsim_daemon::Safeguard;
use kvsim_world::net::{self, TcpStream};
use kvsim_world::time;
use tokio::io::AsyncReadExt as _;

use super::safeguards::{SECOND, check_refuted};
use super::*;
use crate::http::SimRequest;
use crate::plan::node_name;
use crate::run::{Sim, sleep_millis};
use crate::scale::cluster::{ClusterSize, LargeCluster};

const KEY_WATCHERS: Workload = Workload { key_watchers: 6, conditional_percent: 0, ..IDLE };
const PUTS: usize = 100;
const PUT_INTERVAL: Duration = Duration::from_millis(15);

#[test]
fn watchers_of_keys_need_no_reset_when_all_replicas_move_or_crash() {
    let mut steps = vec![PutCold(A1), WaitMillis(3000)];
    for change in [Add(4), Add(5), Remove(A1), Remove(B1), Remove(C1)] {
        steps.extend([change, PutCold(C2), AwaitStableRing, SECOND]);
    }
    steps.extend([DeleteCold(C2), KillAll]);
    let plan = Plan { members: 4, hosts: 6, ..scripted_plan(Workload { clients: 2, ..KEY_WATCHERS }, &steps) };
    let counts = assert_passes(plan);
    assert!(counts["accepted ring changes"] == 5 && counts["events of single keys"] > 30, "{counts:?}");
    assert_eq!(counts.get("resets of single keys"), None);
}

/// The replicas store a write and crash while the watchers' node is cut off, so no feed has that write.
#[test]
fn refuted_a_key_watch_that_trusts_new_feeds() {
    let mut steps = vec![PutCold(A1), WatchAt(C2), WaitMillis(2000), Isolate(C2)];
    steps.extend([WaitMillis(4000), PutCold(A1), WaitMillis(500)]);
    steps.extend([A1, B1, C1].into_iter().flat_map(|node| [Kill(node), Start(node)]));
    check_refuted(
        Safeguard::ReadAfterFeedGap,
        Rule::Watchers,
        &Plan { members: 4, hosts: 4, ..scripted_plan(KEY_WATCHERS, &steps) },
    );
}

/// The peer traffic for one put, and the size of the stream for all of them.
#[derive(Debug, Clone, Copy)]
struct WatchCost {
    packets: i64,
    peer_bytes: i64,
    client_bytes: i64,
}

#[derive(Debug)]
struct ClusterCosts {
    packets_to_start: u64,
    key: WatchCost,
    prefix: WatchCost,
    unwatched: WatchCost,
}

/// Returns the packets and bytes of a put. The lowest decile leaves out the puts that coincide with gossip or pings.
async fn traffic_of_puts(sim: &Sim) -> [i64; 2] {
    let mut samples = Vec::new();
    net::take_traffic();
    for _ in 0..PUTS {
        let began = time::now();
        assert!(SimRequest::new("PUT /v1/kv/key").body("v".repeat(256)).send(sim, 0).await.unwrap().status < 300);
        time::sleep(PUT_INTERVAL.saturating_sub(began.elapsed())).await;
        let traffic = net::take_traffic();
        samples.push([traffic.packets, traffic.bytes]);
    }
    samples.sort_unstable();
    samples[PUTS / 10].map(u64::cast_signed)
}

async fn open_watch(sim: &Sim, node: usize, range: &str) -> TcpStream {
    let mut stream = SimRequest::new(format!("GET /v1/kv?watch&{range}")).open(sim, node).await.unwrap();
    let mut received = Vec::new();
    while !received.ends_with(b"event: complete") {
        received.push(stream.read_u8().await.unwrap());
    }
    stream
}

async fn measure_costs(cluster: &LargeCluster) -> Result<ClusterCosts, String> {
    let sim = &*cluster.sim;
    cluster.await_healthy().await?;
    sleep_millis(5000).await;
    let explained: ExplainDocument = cluster.call("GET /v1/kv/key?explain=true", None).await?;
    let node = cluster.members().rfind(|node| explained.replicas.iter().all(|it| it.node != node_name(*node))).unwrap();
    let [packets, bytes] = traffic_of_puts(sim).await;
    let cost_of = async |mut stream: TcpStream, events: usize| {
        let (traffic, mut received) = (traffic_of_puts(sim).await, Vec::new());
        time::until(time::now() + Duration::from_millis(400), stream.read_to_end(&mut received)).await;
        assert_eq!(String::from_utf8_lossy(&received).matches("event: put").count(), events);
        let client_bytes = received.len().try_into().unwrap();
        WatchCost { packets: traffic[0] - packets, peer_bytes: traffic[1] - bytes, client_bytes }
    };
    net::take_traffic();
    let stream = open_watch(sim, node, "key=key").await;
    Ok(ClusterCosts {
        packets_to_start: net::take_traffic().packets,
        key: cost_of(stream, PUTS).await,
        unwatched: cost_of(open_watch(sim, node, "prefix=other").await, 0).await,
        prefix: cost_of(open_watch(sim, node, "prefix=k").await, PUTS).await,
    })
}

#[test]
fn cost_of_a_watched_put_does_not_grow_with_the_cluster() {
    let [small, large] =
        [6, 30].map(|nodes| LargeCluster::run(ClusterSize { nodes, partitions: 32 }, 1, measure_costs).unwrap());
    println!("{small:?}\n{large:?}");
    // Polling every node once would take 58.
    assert!(large.packets_to_start < 40);
    for (small, large) in [(small.key, large.key), (small.prefix, large.prefix)] {
        // One poll of each replica and its reply. The margin is for messages that share a packet.
        assert!([small, large].iter().all(|cost| (5..=7).contains(&cost.packets)));
        assert!(large.peer_bytes <= small.peer_bytes * 115 / 100);
        assert!(large.client_bytes <= small.client_bytes * 101 / 100);
    }
    // Without filters, an unwatched put would take six packets too.
    assert!(small.unwatched.packets <= 1 && large.unwatched.packets <= 1);
}
