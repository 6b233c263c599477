//! Runs every kind of ring change under 64 clients, once without faults and once with kills.
//!
//! Each client owns some keys and checks every read against its last write. A few more share keys, and their history is
//! checked for linearizability. `KVSTORE_RING_KEYS` sets the number of 1 KiB values. Times and latencies are printed,
//! not asserted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use audit::checker::check;
use hdrhistogram::Histogram;
use kvclient::{Client, PutOptions};
use kvnode::api::tokens::Role;
use kvnode::api::types::RingChangeRequest;
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::bulk::{self, env_number, long_timeout_options};
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::rebalance::{names, request_ring_change};
use super::replacement::{lose_disk, start_recorded_clients};
use super::workload::{StopFlag, find_mismatches};

const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 1024;
const PARTITIONS: usize = 256;
/// One in this many operations is a put.
const PUT_EVERY: u32 = 5;
/// How long latency is measured before each change.
const BASELINE_DURATION: Duration = Duration::from_secs(10);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(1800);
const TRANSFERRED_METRIC: &str = "kvnode_transferred_bytes_total";

#[derive(Debug, Clone, Copy)]
enum RingStep {
    /// Adds a node with this number to each of these zones.
    Add(&'static [&'static str], u8),
    Remove(&'static [&'static str]),
    /// Node c1 is killed, and node c4 takes its place.
    Replace,
    /// The last node comes back with an empty disk.
    Wipe,
}

const STEPS: [RingStep; 8] = [
    RingStep::Add(&["a", "b", "c"], 2),
    RingStep::Add(&["a", "b", "c"], 3),
    RingStep::Remove(&["a3", "b3", "c3"]),
    RingStep::Remove(&["a2", "b2", "c2"]),
    RingStep::Add(&["d"], 1),
    RingStep::Remove(&["d1"]),
    RingStep::Replace,
    RingStep::Wipe,
];

/// The results of all clients.
struct ClientResults {
    /// The last acknowledged generation of each key, or `None` after a write with an unknown outcome.
    generations: Vec<Option<u32>>,
    micros: Histogram<u64>,
    failed: Vec<String>,
    wrong: Vec<String>,
}

async fn run_client(client: Client, id: usize, seen: Arc<Mutex<ClientResults>>, stop: StopFlag) {
    let (mut random, own) = (StdRng::seed_from_u64(id as u64), seen.lock().generations.len() / CLIENTS);
    let put = PutOptions { options: long_timeout_options(), ..PutOptions::default() };
    while !stop.is_set() {
        let number = id * own + random.random_range(0..own);
        let Some(generation) = seen.lock().generations[number] else {
            clock::sleep(Duration::from_millis(1)).await;
            continue;
        };
        let (key, began) = (bulk::key(number), clock::monotonic_now());
        let outcome = if random.random_ratio(1, PUT_EVERY) {
            let wrote = client.put(key.as_bytes(), bulk::value(number, generation + 1, VALUE_BYTES).into(), &put).await;
            seen.lock().generations[number] = match &wrote {
                Ok(_) => Some(generation + 1),
                Err(error) => (error.outcome() == kvnode::api::types::Outcome::NotApplied).then_some(generation),
            };
            wrote.map(drop)
        } else {
            client.get(key.as_bytes(), long_timeout_options()).await.map(|found| {
                if found.is_none_or(|found| found.value != bulk::value(number, generation, VALUE_BYTES)) {
                    seen.lock().wrong.push(key);
                }
            })
        };
        match outcome {
            Ok(()) => seen.lock().micros.saturating_record(u64::try_from(began.elapsed().as_micros()).expect("short")),
            Err(error) => {
                seen.lock().failed.push(error.to_string());
                clock::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Starts and stops the processes for a step, and returns the ring change to request.
fn prepare(cluster: &mut ProcessCluster, step: RingStep) -> RingChangeRequest {
    let (mut request, before) = (RingChangeRequest::default(), cluster.nodes.len());
    match step {
        RingStep::Add(zones, number) => cluster.add_nodes(zones, number),
        RingStep::Remove(nodes) => request.remove = names(nodes),
        RingStep::Replace => {
            cluster.kill(2);
            cluster.add_nodes(&["c"], 4);
            request.remove = names(&["c1"]);
        }
        RingStep::Wipe => {
            lose_disk(cluster, before - 1);
            cluster.start_node(before - 1);
        }
    }
    for new in before..cluster.nodes.len() {
        cluster.start_node(new);
        request.add.push(cluster.nodes[new].name.clone());
    }
    request
}

/// Kills and restarts each node in turn, starting immediately with the one that receives the ring change.
async fn kill_and_restart_each_node(cluster: &mut ProcessCluster) {
    for node in cluster.running() {
        clock::sleep(Duration::from_millis(rand::random_range(0..if node == 0 { 30 } else { 500 }))).await;
        cluster.kill(node);
        cluster.start_node(node);
        let client = cluster.client(node);
        eventually("it to be back", WAIT_TIMEOUT, async || client.livez().await.map_err(|error| error.to_string()))
            .await;
    }
}

/// Runs a step to completion and returns the number of partition replicas that had to move.
async fn run_step(cluster: &mut ProcessCluster, step: RingStep, with_kills: bool) -> usize {
    let operator = cluster.client(0);
    let before = operator.ring().await.expect("it answers").epoch;
    let request = prepare(cluster, step);
    let planned = request_ring_change(&operator, &RingChangeRequest { dry_run: true, ..request.clone() }).await;
    let kills = async {
        if with_kills {
            kill_and_restart_each_node(cluster).await;
        }
    };
    tokio::join!(request_ring_change(&operator, &request), kills);
    for node in cluster.running() {
        let client = cluster.client(node);
        eventually("the ring to be at rest", CHANGE_TIMEOUT, async || {
            clock::sleep(Duration::from_millis(200)).await;
            let ring = client.ring().await.map_err(|error| error.to_string())?;
            if ring.epoch > before && ring.change.is_none() { Ok(()) } else { Err(format!("epoch {}", ring.epoch)) }
        })
        .await;
    }
    for name in &request.remove {
        lose_disk(cluster, cluster.nodes.iter().position(|node| node.name == *name).expect("known"));
    }
    if matches!(step, RingStep::Wipe) { PARTITIONS } else { planned }
}

/// Returns the bytes that nodes have transferred since the last call.
async fn transferred_bytes(cluster: &ProcessCluster, step: RingStep, known: &mut BTreeMap<usize, f64>) -> f64 {
    if matches!(step, RingStep::Wipe) {
        known.pop_last();
    }
    let mut more = 0.0;
    for node in cluster.running() {
        let now = cluster.metric(node, TRANSFERRED_METRIC).await;
        more += now - known.insert(node, now).unwrap_or_default();
    }
    more
}

/// Runs all steps under load and returns the errors of failed requests.
#[expect(clippy::print_stdout, reason = "figures for whoever runs the test")]
async fn run_ring_changes(keys: usize, with_kills: bool) -> Vec<String> {
    let mut cluster = ProcessCluster::prepare(3).await;
    // Nine nodes share the machine.
    cluster.extra_flags = names(&["--cache-size", "512MiB"]);
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    bulk::fill(&cluster, keys, VALUE_BYTES).await;
    let micros = Histogram::new_with_max(60_000_000, 2).expect("bounds");
    let seen =
        Arc::new(Mutex::new(ClientResults { generations: vec![Some(0); keys], micros, failed: vec![], wrong: vec![] }));
    let (stop, tasks, mut known) = (StopFlag::default(), Tasks::new(), BTreeMap::new());
    let recorder = start_recorded_clients(&cluster, &stop, &tasks);
    for id in 0..CLIENTS {
        let client = cluster.client_with_timeout(id % 2, Role::Admin, WAIT_TIMEOUT);
        tasks.spawn_to_end("client", run_client(client, id, Arc::clone(&seen), stop.clone()));
    }
    let p99 = || {
        let micros = &mut seen.lock().micros;
        let found = (Duration::from_micros(micros.value_at_quantile(0.99)), micros.len());
        micros.reset();
        found
    };
    let mut most = 0.0;
    for step in STEPS {
        if with_kills {
            run_step(&mut cluster, step, true).await;
            continue;
        }
        clock::sleep(BASELINE_DURATION).await;
        let ((before, _), began) = (p99(), clock::monotonic_now());
        let moves = run_step(&mut cluster, step, false).await;
        let ((during, requests), took, failed) = (p99(), began.elapsed(), seen.lock().failed.len());
        let least = (moves * keys / PARTITIONS * (bulk::key(0).len() + VALUE_BYTES)) as f64;
        let ratio = transferred_bytes(&cluster, step, &mut known).await / least;
        println!(
            "{step:?}: {moves} copies in {took:.0?}, {ratio:.3} of the least bytes; p99 {before:.0?} before, {during:.0?} \
             during; {requests} requests; {failed} failed so far"
        );
        most = ratio.max(most);
    }
    stop.set();
    assert_eq!(tasks.shutdown(clock::monotonic_now() + WAIT_TIMEOUT).await, 0, "clients stop");
    check(&recorder.operations()).expect("linearizable");
    let ClientResults { generations, failed, mut wrong, .. } =
        Arc::into_inner(seen).expect("clients ended").into_inner();
    let known: Vec<_> = generations.into_iter().enumerate().filter_map(|(number, it)| Some((number, it?))).collect();
    let client = cluster.client_with_timeout(cluster.nodes.len() - 1, Role::Read, WAIT_TIMEOUT);
    for some in known.chunks(10_000) {
        let expected = some.iter().map(|&(number, it)| (bulk::key(number), Some(bulk::value(number, it, VALUE_BYTES))));
        wrong.extend(find_mismatches(&client, &expected.collect::<Vec<_>>(), long_timeout_options()).await);
    }
    assert_eq!(wrong.first(), None, "{} reads were wrong", wrong.len());
    println!("{} keys read back, {} operations judged, {} failed", known.len(), recorder.succeeded(), failed.len());
    // With fewer keys partitions differ too much in size.
    assert!(keys < 100_000 || most <= 1.02, "{most:.3} of the least bytes");
    failed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: ring"]
async fn ring_changes_fail_no_request() {
    let failed = run_ring_changes(env_number("KVSTORE_RING_KEYS").unwrap_or(20_000), false).await;
    assert!(failed.is_empty(), "{} failed: {:#?}", failed.len(), &failed[..failed.len().min(10)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: ring"]
async fn ring_changes_complete_without_data_loss_under_kills() {
    assert!(!run_ring_changes(20_000, true).await.is_empty(), "the kills met no client");
}
