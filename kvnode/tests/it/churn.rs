//! The recipes for sessions, locks and rate limits on real nodes: GC removes all of their keys, cycle after cycle.
//!
//! It prints the numbers of `docs/operations/sizing.md`. Nothing is accelerated, so each cycle takes a few minutes.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kvclient::{Changed, Client, Precondition, PutOptions, Renewed};
use kvnode::api::tokens::Role;
use kvnode::runtime::clock;

use super::bulk::{env_number, long_timeout_options};
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::tombstone_gc::{fetch_gc_status, run_tombstone_gc};

const KEYS_PER_VISIT: usize = 5;
const SMALL_CYCLE_KEYS: usize = 40_000;
/// Over a million of them are stored, because the refused renewal leaves no row.
const LARGE_CYCLE_KEYS: usize = 1_300_000;
const CONCURRENT_VISITS: usize = 128;
const TTL: Duration = Duration::from_secs(60);
/// GC keeps votes for two minutes.
const VOTE_RETENTION: Duration = Duration::from_secs(122);
const GC_TIMEOUT: Duration = Duration::from_secs(1800);
const MIB: f64 = 1_048_576.0;
/// The peak of `docs/operations/sizing.md` for a cache of 128 MiB: the cache, the key index, two budgets and the process.
const DOCUMENTED_PEAK_MIB: f64 = 3.0 * 128.0 + 16.0 + 2.0 * 128.0 + 200.0;

fn new_key(prefix: &str) -> Vec<u8> {
    format!("{prefix}/{:032x}", rand::random::<u128>()).into_bytes()
}

fn expiring_put() -> PutOptions {
    PutOptions { ttl: Some(TTL), options: long_timeout_options(), ..PutOptions::default() }
}

/// Leaves a closed session and a released lock. No request may fail.
async fn leave_deleted_keys(client: &Client) {
    let options = long_timeout_options();
    let session = new_key("sessions");
    client.put(&session, vec![b's'; 200].into(), &expiring_put()).await.expect("a session");
    assert!(matches!(client.renew(&session, TTL, None, options).await, Ok(Renewed::Done { .. })));
    client.delete(&session, options).await.expect("a logout");
    let lock = new_key("locks");
    let taken = client.put_if(&lock, "holder".into(), &expiring_put(), &Precondition::Absent, Some("take")).await;
    let Ok(Changed::Done(receipt)) = taken else { panic!("{taken:?}") };
    let released = client.delete_if(&lock, options, &Precondition::Is(receipt.etag), Some("release")).await;
    assert!(matches!(released, Ok(Changed::Done(_))), "{released:?}");
}

/// Also leaves an abandoned session, a refused renewal and a counter.
async fn visit(client: &Client) {
    let options = long_timeout_options();
    leave_deleted_keys(client).await;
    client.put(&new_key("sessions"), vec![b's'; 200].into(), &expiring_put()).await.expect("a session");
    assert_eq!(client.renew(&new_key("sessions"), TTL, None, options).await.expect("a renewal"), Renewed::Absent);
    assert_eq!(client.increment(&new_key("rate"), 1, Some(TTL), options).await.expect("a counter"), 1);
}

/// The state of the first node after the load of one cycle.
#[derive(Debug, Clone, Copy)]
struct CycleMetrics {
    store_mib: f64,
    resident_mib: f64,
    /// The median time of reading an absent key, over that of a request that reads no store.
    relative_latency: f64,
}

impl CycleMetrics {
    fn peak(cycles: &[Self]) -> Self {
        let highest = |metric: fn(&Self) -> f64| cycles.iter().map(metric).fold(0.0, f64::max);
        Self {
            store_mib: highest(|cycle| cycle.store_mib),
            resident_mib: highest(|cycle| cycle.resident_mib),
            relative_latency: highest(|cycle| cycle.relative_latency),
        }
    }
}

async fn measure(cluster: &ProcessCluster) -> CycleMetrics {
    let client = cluster.client(0);
    let mut ratios = Vec::new();
    for _ in 0..1001 {
        let began = clock::monotonic_now();
        client.version().await.expect("a version");
        let baseline = began.elapsed();
        assert!(client.get(&new_key("sessions"), long_timeout_options()).await.expect("a read").is_none());
        ratios.push(began.elapsed().div_duration_f64(baseline) - 1.0);
    }
    ratios.sort_by(f64::total_cmp);
    let resident_bytes = cluster.nodes[0].process.as_ref().expect("it runs").resident_bytes();
    CycleMetrics {
        store_mib: cluster.metric(0, "kvnode_store_bytes").await / MIB,
        resident_mib: u32::try_from(resident_bytes >> 20).expect("it fits").into(),
        relative_latency: ratios[ratios.len() / 2],
    }
}

#[expect(clippy::print_stdout, reason = "the numbers of the manual")]
async fn create_dead_keys(cluster: &ProcessCluster, keys: usize) -> CycleMetrics {
    let clients = [0, 1, 2].map(|node| cluster.client_with_timeout(node, Role::Write, WAIT_TIMEOUT));
    let began = clock::monotonic_now();
    let visits = stream::iter(clients.iter().cycle().take(keys / KEYS_PER_VISIT));
    visits.for_each_concurrent(CONCURRENT_VISITS, visit).await;
    let took = began.elapsed();
    let metrics = measure(cluster).await;
    println!("{keys} keys in {took:.0?}: {metrics:.1?}");
    metrics
}

async fn stored_keys(cluster: &ProcessCluster, node: usize) -> f64 {
    cluster.metric(node, "kvnode_store_records").await + cluster.metric(node, "kvnode_orphaned_votes").await
}

#[expect(clippy::print_stdout, reason = "the numbers of the manual")]
async fn collect_all(cluster: &ProcessCluster) {
    let before = stored_keys(cluster, 0).await;
    assert!(before > 0.0, "the load left no keys to collect");

    let began = clock::monotonic_now();
    run_tombstone_gc(cluster, GC_TIMEOUT).await;
    println!("GC of {before} keys took {:.0?}", began.elapsed());
    for node in 0..3 {
        let left = stored_keys(cluster, node).await;
        // A write that GC had to settle, or that only some replicas held, needs another run.
        assert!(left <= before / 1000.0, "node {node} keeps {left} of {before} keys");
    }
}

async fn start_cluster(cache_mib: u32) -> ProcessCluster {
    let mut cluster = ProcessCluster::prepare(3).await;
    cluster.extra_flags.push(format!("--cache-size={cache_mib}MiB"));
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    cluster
}

async fn run_small_cycle(cluster: &ProcessCluster) -> CycleMetrics {
    let metrics = create_dead_keys(cluster, SMALL_CYCLE_KEYS).await;
    clock::sleep(VOTE_RETENTION).await;
    collect_all(cluster).await;
    metrics
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: churn"]
async fn gc_removes_the_keys_of_sessions_locks_and_rate_limits() {
    run_small_cycle(&start_cluster(8).await).await;
}

/// The cache is small, because one that is still filling would look like a leak.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: churn, full size"]
async fn disk_memory_and_latency_level_off_over_gc_cycles() {
    let cluster = start_cluster(8).await;
    let mut cycles = Vec::new();
    for _ in 0..7 {
        cycles.push(run_small_cycle(&cluster).await);
    }
    // Each metric swings with the engine's segments, so the peaks of several cycles are compared.
    let early = CycleMetrics::peak(&cycles[1..4]);
    let late = CycleMetrics::peak(&cycles[4..]);
    assert!(late.store_mib <= 1.25 * early.store_mib + 32.0, "{cycles:.1?}");
    assert!(late.resident_mib <= 1.25 * early.resident_mib, "{cycles:.1?}");
    assert!(late.relative_latency <= 2.0 * early.relative_latency, "{cycles:.1?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: churn, full size"]
async fn million_dead_keys_are_collected_and_leave_no_cost() {
    let cluster = start_cluster(128).await;
    let first = run_small_cycle(&cluster).await;

    let collected = async || cluster.metric(0, "kvnode_forgotten_deletes_total").await;
    let by_request = collected().await;
    let keys = env_number("KVSTORE_CHURN_KEYS").unwrap_or(LARGE_CYCLE_KEYS);
    let halfway = create_dead_keys(&cluster, keys / 2).await;
    let large = create_dead_keys(&cluster, keys / 2).await;
    clock::sleep(VOTE_RETENTION).await;
    eventually("a run of GC that nobody requested", GC_TIMEOUT, async || {
        if collected().await > by_request { Ok(()) } else { Err("no tombstone was dropped".to_owned()) }
    })
    .await;
    collect_all(&cluster).await;

    let last = run_small_cycle(&cluster).await;
    let all = [first, halfway, large, last];
    assert!(last.store_mib <= 1.25 * large.store_mib, "{all:.1?}");
    assert!(CycleMetrics::peak(&all).resident_mib <= DOCUMENTED_PEAK_MIB, "{all:.1?}");
    assert!(last.resident_mib <= 1.25 * halfway.resident_mib.max(large.resident_mib), "{all:.1?}");
    assert!(last.relative_latency <= 2.0 * first.relative_latency, "{all:.1?}");
}

/// Waits for an automatic run, and returns whether it removed more keys than the clients created meanwhile.
#[expect(clippy::print_stdout, reason = "the numbers of the manual")]
async fn next_run_shrinks_store(cluster: &ProcessCluster) -> bool {
    let epoch = async || cluster.metric(0, "kvnode_ring_epoch").await;
    let horizon = async || fetch_gc_status(cluster, 0).await.expect("a status").forgotten_up_to_micros;
    let collected = async || cluster.metric(0, "kvnode_forgotten_deletes_total").await;
    let last_epoch = epoch().await;
    let last_horizon = horizon().await;
    let collected_earlier = collected().await;
    while epoch().await <= last_epoch {
        clock::sleep(Duration::from_secs(1)).await;
    }
    let began = clock::monotonic_now();
    let before = stored_keys(cluster, 0).await;
    while horizon().await == last_horizon {
        clock::sleep(Duration::from_secs(1)).await;
    }
    let after = stored_keys(cluster, 0).await;
    let removed = collected().await - collected_earlier;
    println!("GC under load removed {removed} keys in {:.0?}: from {before} to {after}", began.elapsed());
    after < before
}

/// Expired keys are left out, because they only become garbage after an hour.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: churn, full size"]
async fn automatic_gc_outpaces_clients_at_full_rate() {
    let cluster = start_cluster(128).await;
    let clients = [0, 1, 2].map(|node| cluster.client_with_timeout(node, Role::Write, WAIT_TIMEOUT));
    let load = stream::iter(clients.iter().cycle()).for_each_concurrent(CONCURRENT_VISITS, leave_deleted_keys);
    // The first run finds mostly keys that are too young, and runs yield to the clients until a million keys are dead.
    let runs = async { while !next_run_shrinks_store(&cluster).await {} };
    tokio::select! {
        () = runs => {}
        _ = clock::until(clock::monotonic_now() + 3 * GC_TIMEOUT, load) => panic!("every run of GC lost to the clients"),
    }
}
