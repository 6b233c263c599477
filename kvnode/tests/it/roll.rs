//! Drains and restarts every node in turn, under load.
//!
//! No request may fail, although the `keep_alive` clients never retry. The history must be linearizable, every
//! acknowledged write must survive, and so must operator leases.

use std::sync::Arc;
use std::time::{Duration, Instant};

use audit::checker::check;
use audit::history::RecordedKind;
use audit::session::{Session, encode_value};
use bytes::Bytes;
use http::Method;
use kvnode::api::types::{ClusterDocument, LeaseRequest, NodeState};
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{ProcessCluster, eventually};
use super::keep_alive::KeepAliveClient;
use super::workload::{StopFlag, history_clock};

const CONNECTIONS: u32 = 64;
const KEYS: u32 = 200;
/// The longest pause between a client's requests, which leaves CPU time for the nodes.
const LONGEST_PAUSE: Duration = Duration::from_millis(80);
/// The server-side timeout, long enough that slowness alone fails no request.
const TIMEOUT: &str = "timeout=30s";
/// The timeout for each step of a restart, allowing for a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

struct RollClient {
    session: Session,
    connection: KeepAliveClient,
    start: Instant,
    stop: StopFlag,
    seen: Arc<Mutex<RollStats>>,
}

/// Totals over all clients.
#[derive(Default)]
struct RollStats {
    failures: Vec<String>,
    requests: usize,
    opened: usize,
    slowest: Duration,
}

impl RollStats {
    fn note(&mut self, result: Result<(), String>, took: Duration) {
        self.requests += 1;
        self.slowest = self.slowest.max(took);
        self.failures.extend(result.err());
    }
}

impl RollClient {
    async fn run(mut self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        while !self.stop.is_set() {
            let key = format!("key-{}", random.random_range(0..KEYS));
            let began = clock::monotonic_now();
            let kind = match random.random_range(0..100) {
                0..48 => Some(RecordedKind::Get { observed: None }),
                48..88 => Some(RecordedKind::Put { value: self.session.new_value() }),
                88..97 => Some(RecordedKind::Delete),
                _ => None,
            };
            let result = self.perform(&key, kind).await;
            self.seen.lock().note(result, began.elapsed());
            clock::sleep(random.random_range(Duration::ZERO..LONGEST_PAUSE)).await;
        }
        self.seen.lock().opened += self.connection.opened;
    }

    /// Sends and records an operation on `key`. Without a kind it lists keys, which is not recorded.
    async fn perform(&mut self, key: &str, kind: Option<RecordedKind>) -> Result<(), String> {
        let (method, body, good): (_, _, &[u16]) = match kind {
            None => (Method::GET, Bytes::new(), &[200]),
            Some(RecordedKind::Get { .. }) => (Method::GET, Bytes::new(), &[200, 404]),
            Some(RecordedKind::Put { value }) => (Method::PUT, encode_value(value).into(), &[201, 204]),
            Some(_) => (Method::DELETE, Bytes::new(), &[204]),
        };
        let path = match kind {
            Some(_) => format!("/v1/kv/{key}?{TIMEOUT}"),
            None => format!("/v1/kv?prefix=key-&limit=5&{TIMEOUT}"),
        };
        let what = format!("{:>6.2} s {method} {path}", self.start.elapsed().as_secs_f64());
        let request = async {
            let response =
                self.connection.send(method, &path, body).await.map_err(|error| format!("{what}: {error}"))?;
            if !good.contains(&response.status.as_u16()) {
                return Err(format!("{what}: {} {}", response.status, String::from_utf8_lossy(&response.body)));
            }
            Ok((response.status == 200).then_some(response.body))
        };
        match kind {
            Some(kind) => self.session.record(key, kind, request, |_| false).await,
            None => request.await.map(drop),
        }
    }
}

/// Returns the reason, from this node's view, why no other node may be restarted yet.
fn out_of_sync_reason(document: &ClusterDocument, nodes: usize) -> Option<String> {
    let this = &document.this_node;
    let gone = document.nodes.iter().find(|node| node.state != NodeState::Alive || !node.connected);
    if document.nodes.len() != nodes {
        return Some(format!("{} members", document.nodes.len()));
    }
    if let Some(node) = gone {
        return Some(format!("{} is {:?}, connected: {}", node.name, node.state, node.connected));
    }
    let hints: u64 = this.hints.values().sum();
    (hints > 0 || !this.dirty.is_empty()).then(|| format!("{hints} hints, {} dirty", this.dirty.len()))
}

/// Waits until all nodes are connected to each other and have no hints or dirty partitions.
pub(crate) async fn await_in_sync(cluster: &ProcessCluster) {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let client = cluster.client(index);
        eventually(&format!("{} to be in sync with all others", node.name), STEP_TIMEOUT, async || {
            let document = client.cluster().await.map_err(|error| error.to_string())?;
            out_of_sync_reason(&document, cluster.nodes.len()).map_or(Ok(()), Err)
        })
        .await;
    }
}

/// Returns the start time that a node reports.
async fn start_time(cluster: &ProcessCluster, index: usize) -> String {
    let client = cluster.client(index);
    let attempt = async || client.cluster().await.map_err(|error| error.to_string());
    eventually("a node to tell its start", STEP_TIMEOUT, attempt).await.0.this_node.started
}

/// Requests the operator lease. Returns whether it was granted, and the holder's id.
async fn request_operator_lease(cluster: &ProcessCluster, index: usize, id: &str) -> (bool, String) {
    let client = cluster.client(index);
    let request = LeaseRequest { id: id.to_owned(), holder: format!("the test's {id}"), seconds: 3600 };
    let attempt = async || client.lease(&request).await.map_err(|error| error.to_string());
    let (response, _) = eventually("an answer about the lease", STEP_TIMEOUT, attempt).await;
    (response.granted, response.id)
}

/// Drains a node, stops it once all peers see it draining, and starts it again.
pub(crate) async fn restart(cluster: &mut ProcessCluster, index: usize) {
    let name = cluster.nodes[index].name.clone();
    let (client, before) = (cluster.client(index), start_time(cluster, index).await);
    eventually(&format!("{name} to drain"), STEP_TIMEOUT, async || {
        client.set_draining(true).await.map_err(|error| error.to_string())
    })
    .await;
    for other in (0..cluster.nodes.len()).filter(|other| *other != index) {
        eventually(&format!("{name} to be draining for all"), STEP_TIMEOUT, async || {
            match cluster.state_seen(other, &name).await {
                Some(NodeState::Draining) => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        })
        .await;
    }
    let mut process = cluster.nodes[index].process.take().expect("it runs");
    process.signal(Signal::SIGTERM);
    let status = process.wait_for_exit(STEP_TIMEOUT).await.expect("it ends");
    assert_eq!(status.code(), Some(0), "{}", process.output());
    cluster.start_node(index);
    await_in_sync(cluster).await;
    let after = start_time(cluster, index).await;
    assert!(before < after, "{name} started at {before} and then at {after}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: daemon"]
async fn a_roll_of_all_nodes_fails_no_request_and_loses_no_write() {
    let seed: u64 = rand::random();
    let mut cluster = ProcessCluster::start_six().await;
    await_in_sync(&cluster).await;
    for index in 0..cluster.nodes.len() {
        assert_eq!(request_operator_lease(&cluster, index, "roll").await, (true, "roll".to_owned()));
    }
    let (recorder, stop, tasks) = (Arc::default(), StopFlag::default(), Tasks::new());
    let (seen, start) = (Arc::new(Mutex::new(RollStats::default())), clock::monotonic_now());
    let history_clock = history_clock();
    let client = |id: u32| RollClient {
        session: Session::new(id, &recorder, &history_clock),
        connection: KeepAliveClient::new(&cluster, id as usize % cluster.nodes.len()),
        start,
        stop: stop.clone(),
        seen: Arc::clone(&seen),
    };
    for id in 0..CONNECTIONS {
        tasks.spawn_to_end("client", client(id).run(seed ^ u64::from(id)));
    }
    let mut reader = client(CONNECTIONS);
    for index in 0..cluster.nodes.len() {
        restart(&mut cluster, index).await;
        let failures = seen.lock().failures.clone();
        assert!(failures.is_empty(), "{} failed by {}: {failures:#?}", failures.len(), cluster.nodes[index].name);
    }
    stop.set();
    assert_eq!(tasks.shutdown(clock::monotonic_now() + STEP_TIMEOUT).await, 0, "clients stop");
    let took = start.elapsed();
    for number in 0..KEYS {
        reader
            .perform(&format!("key-{number}"), Some(RecordedKind::Get { observed: None }))
            .await
            .expect("every key can be read");
    }
    let statistics = check(&recorder.operations()).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    let seen = std::mem::take(&mut *seen.lock());
    println!(
        "6 nodes in {took:?}: {} requests over {} connections, slowest {:?}; {statistics:?}",
        seen.requests, seen.opened, seen.slowest
    );
    assert_eq!((seen.failures.len(), statistics.unknown), (0, 0), "seed {seed}: {:#?}", seen.failures);
    assert!(statistics.writes > 1000, "{statistics:?}");
    for index in 0..cluster.nodes.len() {
        assert_eq!(request_operator_lease(&cluster, index, "other").await, (false, "roll".to_owned()));
    }
}
