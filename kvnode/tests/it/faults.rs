//! Checks linearizability on six nodes, under every tolerated fault and with every kind of operation.
//!
//! Unlike in `linearizability`, each node has its own network namespace, so packets can be dropped in one direction.
//! Clocks and disks fail too, and most requests are forwarded. The test reruns itself in the clients' namespace.
//!
//! `KVSTORE_FAULTS_SECONDS` sets the duration, and `KVSTORE_FAULTS_SEED` replays a choice of faults. A long run also
//! increments a counter by compare-and-set, changes the ring, and finally compares all stores. `KVSTORE_FAULTS_KEYS`
//! preloads keys, and disables bit flips and ring changes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use audit::checker::{CheckFailure, HistoryStatistics, check};
use audit::history::Operation;
use audit::{journal, picture};
use kvnode::api::tokens::Role;
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::bulk::{self, env_number};
use super::clocks;
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, acquire_test_lock, eventually};
use super::conditional::count_under_faults;
use super::mixed_workload::{MixedClient, WorkloadState};
use super::nemesis::{Nemesis, NemesisFault, all_in_sync, offset_file};
use super::network::{self, NamespaceNetwork, Switch};

const NAME: &str = "faults::histories_under_every_fault_are_linearizable";
/// Passes the nodes' namespaces to the inner test process.
const NAMESPACES_VAR: &str = "KVSTORE_FAULTS_PLACES";
const SECONDS: &str = "KVSTORE_FAULTS_SECONDS";
const SEED: &str = "KVSTORE_FAULTS_SEED";
const KEYS: &str = "KVSTORE_FAULTS_KEYS";

/// The time after the last fault by which all replicas must have converged.
const CONVERGENCE_TIME: Duration = Duration::from_secs(60);
const CLIENTS: u32 = 8;
/// After this many strikes, faults stop for `PAUSE`, because tombstone GC needs a healthy cluster.
const STRIKES_TO_PAUSE: usize = 4;
const PAUSE: Duration = Duration::from_secs(8);
/// The default duration of fault injection.
const DEFAULT_SECONDS: u64 = 15;
/// A run of at least this length must include every fault.
const LONG_SECONDS: u64 = 300;
/// The minimum rate of successful operations per second, even on a busy machine.
const MIN_OPS_PER_SECOND: u64 = 10;
/// Short, so that a paused node does not stall a client.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_under_every_fault_are_linearizable() {
    run_in_namespaces(NAME, async |library, places| println!("{}", run(library, places).await)).await;
}

/// The kernel retransmits a killed process's pings once the partition heals, after its successor has connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_killed_in_a_partition_is_not_its_own_duplicate() {
    run_in_namespaces("faults::a_node_killed_in_a_partition_is_not_its_own_duplicate", async |library, places| {
        let (mut cluster, switch) = (start(library, places).await, Switch::new());
        let (victim, others) = (cluster.nodes[0].host, &cluster.nodes[1..]);
        let pairs: Vec<_> = others.iter().flat_map(|other| [(victim, other.host), (other.host, victim)]).collect();
        switch.cut(&pairs);
        // Long enough for a ping to each peer, and then for the retransmissions to be seconds apart.
        clock::sleep(Duration::from_millis(2100)).await;
        cluster.kill(0);
        clock::sleep(Duration::from_millis(3400)).await;
        switch.restore();
        cluster.start_node(0);
        cluster.await_ready().await;
    })
    .await;
}

/// Runs the test of this name again in the clients' network namespace, and `test` only there.
#[expect(clippy::print_stdout, reason = "shows the output of the inner run")]
async fn run_in_namespaces(name: &str, test: impl AsyncFnOnce(&Path, &str)) {
    let Some(library) = clocks::find_libfaketime() else { return };
    if let Ok(places) = std::env::var(NAMESPACES_VAR) {
        return test(&library, &places).await;
    }
    let lacking = network::missing_prerequisites();
    if !lacking.is_empty() {
        testkit::skip(&format!("cutting nodes off needs {lacking}"));
        return;
    }
    let _turn = acquire_test_lock().await;
    let network = NamespaceNetwork::make(6);
    let entrance = network.client_launcher();
    let output = Command::new(&entrance[0])
        .args(&entrance[1..])
        .arg(std::env::current_exe().expect("this program"))
        .args([name, "--exact", "--nocapture"])
        .env(NAMESPACES_VAR, network.node_namespaces())
        .output()
        .expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // A name that matches no test also exits with 0.
    assert!(stdout.contains(" 1 passed"), "no test is called {name}");
}

/// Starts and bootstraps six nodes whose clocks can be skewed.
async fn start(library: &Path, places: &str) -> ProcessCluster {
    let places = network::parse_node_namespaces(places).try_into().expect("six places");
    let mut cluster = ProcessCluster::prepare_in_namespaces(places).await;
    for index in 0..cluster.nodes.len() {
        let offset = offset_file(&cluster, index);
        std::fs::write(&offset, "+0").expect("written");
        cluster.nodes[index].environment = clocks::skewed_clock_env(library, &offset);
    }
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    cluster
}

/// Runs the workload under faults and returns a summary.
#[expect(clippy::print_stdout, reason = "figures for whoever runs the test")]
async fn run(library: &Path, places: &str) -> String {
    let seed = env_number(SEED).unwrap_or_else(rand::random);
    let length = Duration::from_secs(env_number(SECONDS).unwrap_or(DEFAULT_SECONDS));
    let mut cluster = start(library, places).await;
    let (is_long, keys) = (length.as_secs() >= LONG_SECONDS, env_number(KEYS).unwrap_or(0));
    bulk::fill(&cluster, keys, 100).await;
    let (shared, tasks) = (Arc::new(WorkloadState::new()), Tasks::new());
    let client = |id: u32| {
        let nodes = 0..cluster.nodes.len();
        let nodes = nodes.map(|node| cluster.client_with_timeout(node, Role::Admin, CLIENT_TIMEOUT)).collect();
        MixedClient::new(id, CLIENTS, nodes, &shared, seed)
    };
    (0..CLIENTS).for_each(|id| tasks.spawn_to_end("client", client(id).run()));
    let last = client(CLIENTS);
    let extra: &[NemesisFault] = match (keys, is_long) {
        (0, false) => &[NemesisFault::DamagedLog],
        (0, true) => &[NemesisFault::DamagedLog, NemesisFault::RingChange],
        _ => &[],
    };
    let mut nemesis = Nemesis::new(StdRng::seed_from_u64(seed), Arc::clone(&shared), extra);
    // A ring's GC horizon starts at its creation.
    let formed_by_micros = clock::wall_micros();
    let begun = clock::monotonic_now();
    let mut lasted = Duration::ZERO;
    if is_long {
        count_under_faults(&mut cluster, async |cluster, _| {
            lasted = inject_faults_for(length, cluster, &mut nemesis).await;
        })
        .await;
    } else {
        lasted = inject_faults_for(length, &mut cluster, &mut nemesis).await;
    }
    shared.stop.set();
    eventually("all nodes to have their data", WAIT_TIMEOUT, async || {
        cluster.restart_distrusted();
        all_in_sync(&cluster).await.then_some(()).ok_or_else(|| nemesis.log.join("\n"))
    })
    .await;
    cluster.await_ready().await;
    assert_eq!(tasks.shutdown(clock::monotonic_now() + WAIT_TIMEOUT).await, 0, "clients stop");
    let this_node = cluster.client(0).cluster().await.expect("it answers").this_node;
    if is_long {
        // Compare the stores before any further read, because reads repair replicas too.
        clock::sleep((lasted + CONVERGENCE_TIME).checked_sub(begun.elapsed()).expect("nodes are rebuilt in time"))
            .await;
        println!("{} records are the same on all replicas", bulk::compare_stores(&mut cluster));
        cluster.start_all();
        cluster.await_ready().await;
    }
    last.read_all().await;
    shared.resolve_found_values();
    let statistics = assert_linearizable(&shared.recorder.operations(), seed, length, &nemesis);
    let succeeded = u64::try_from(shared.recorder.succeeded()).expect("few");
    assert!(succeeded >= lasted.as_secs() * MIN_OPS_PER_SECOND, "{succeeded} operations in {lasted:?}, seed {seed}");
    assert!(statistics.not_met > 0, "no condition failed: {statistics:?}");
    // Seven standard faults, the `healed` entry, and the extra faults.
    assert!(!is_long || nemesis.counts.len() == 8 + extra.len(), "{:?}", nemesis.counts);
    let collected = this_node.deletes.is_some_and(|deletes| deletes.forgotten_up_to_micros > formed_by_micros);
    assert!(!is_long || keys > 0 || collected, "no deletes were forgotten");
    format!("seed {seed}: {statistics:?} in {lasted:?} under {:?}, deletes forgotten: {collected}", nemesis.counts)
}

/// Injects faults for at least `length`, and returns the actual duration.
async fn inject_faults_for(length: Duration, cluster: &mut ProcessCluster, nemesis: &mut Nemesis) -> Duration {
    let begun = clock::monotonic_now();
    for strike in 1.. {
        nemesis.strike(cluster).await;
        if begun.elapsed() >= length {
            break;
        }
        if strike % STRIKES_TO_PAUSE == 0 {
            drop(cluster.client(strike % cluster.nodes.len()).compact().await);
            clock::sleep(PAUSE).await;
        }
    }
    begun.elapsed()
}

/// Checks every key's history. On failure, shows the shortest violation and the command that replays the run.
fn assert_linearizable(operations: &[Operation], seed: u64, length: Duration, nemesis: &Nemesis) -> HistoryStatistics {
    let mut keys: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation.clone());
    }
    let failures: Vec<CheckFailure> = keys.values().filter_map(|operations| check(operations).err()).collect();
    let size = |failure: &&CheckFailure| match failure {
        CheckFailure::Violation(violation) => violation.operations.len(),
        CheckFailure::Undecided { .. } => usize::MAX,
    };
    let Some(shortest) = failures.iter().min_by_key(size) else {
        return check(operations).expect("each key was fine");
    };
    let file = std::env::temp_dir().join(format!("kvstore-history-{seed}.jsonl"));
    journal::write(operations, std::io::BufWriter::new(std::fs::File::create(&file).expect("a file")))
        .expect("written");
    let shown = match shortest {
        CheckFailure::Violation(violation) => picture::render_text(violation),
        CheckFailure::Undecided { .. } => shortest.to_string(),
    };
    let (diary, seconds) = (nemesis.log.join("\n"), length.as_secs());
    panic!(
        "{} of {} keys fail; the history is in {}\n{diary}\n{shown}\nagain: {SEED}={seed} {SECONDS}={seconds} \
         cargo test --locked -p kvnode --test it {NAME}",
        failures.len(),
        keys.len(),
        file.display()
    );
}
