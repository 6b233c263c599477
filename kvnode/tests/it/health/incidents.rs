//! Compares health and readiness with a client's results, under faults that have hit other stores.
//!
//! The daemon has no condition for any of these faults. Each gets a new cluster, in network and mount namespaces in
//! which the test reruns itself. `KVSTORE_INCIDENT=inodes` runs the incidents with that word in their name.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use kvclient::{Options, PutOptions};
use kvnode::api::tokens::Role;
use kvnode::api::types::Verdict;
use kvnode::runtime::clock;
use protocol::quorum::Consistency;

use super::await_health;
use crate::cluster::{ProcessCluster, acquire_test_lock, eventually};
use crate::network;
use crate::process::NodeProcess;

const NAME: &str = "health::incidents::health_follows_the_results_of_clients";
/// Set in the inner test process.
const INSIDE_VAR: &str = "KVSTORE_INCIDENTS_INSIDE";
/// The time within which health must follow a fault, and its end.
const BOUND: Duration = Duration::from_secs(30);
/// The limit for a fault to show. Some begin only when a node needs a new file.
const FAULT_TIMEOUT: Duration = Duration::from_secs(120);
/// Not loopback addresses, because nodes connect only from others, and a firewall must distinguish them.
const HOSTS: [Ipv4Addr; 3] = [Ipv4Addr::new(198, 18, 0, 1), Ipv4Addr::new(198, 18, 0, 2), Ipv4Addr::new(198, 18, 0, 3)];
const PREPARE_NETWORK: &str = "ip link set lo up
    ip address add 198.18.0.1/24 dev lo
    nft add table ip faults
    nft 'add chain ip faults out { type filter hook output priority 0; }'";
/// A value that needs several packets, and soon fills a file of the log.
const LARGE_BYTES: usize = 100_000;

/// A fault. Its shell commands run in the cluster's directory, with a1's address in `$A1` and its pid in `$PID`.
struct Incident {
    name: &'static str,
    begin: &'static str,
    end: &'static str,
    value_bytes: usize,
    /// Whether quorum writes keep failing through a1, b1 and c1. Otherwise only writes to all replicas do.
    fails_through: [bool; 3],
    /// Which nodes must pass `/readyz` meanwhile; `None` if either is right.
    ready: [Option<bool>; 3],
}

const ALL_READY: [Option<bool>; 3] = [Some(true); 3];
const A1_LEAVES: [Option<bool>; 3] = [Some(false), Some(true), Some(true)];
const THROUGH_A1: [bool; 3] = [true, false, false];
const FLUSH_RULES: &str = "nft flush chain ip faults out";

const INCIDENTS: [Incident; 8] = [
    // ClickHouse, "Small insert - No space left on device with 75% free".
    Incident {
        name: "no inodes on any disk",
        begin: "for n in a1 b1 c1; do for i in $(seq 200); do touch $n/data/other$i 2>/dev/null || break; done; done",
        end: "rm ./*/data/other*",
        value_bytes: LARGE_BYTES,
        fails_through: [true; 3],
        ready: ALL_READY,
    },
    Incident {
        name: "no inodes on one disk",
        begin: "for i in $(seq 200); do touch a1/data/other$i 2>/dev/null || break; done",
        end: "rm a1/data/other*",
        value_bytes: LARGE_BYTES,
        fails_through: [false; 3],
        ready: A1_LEAVES,
    },
    Incident {
        name: "a volume mounted over the data directory",
        begin: "mount -t tmpfs -o size=300m late a1/data",
        end: "umount a1/data",
        value_bytes: LARGE_BYTES,
        fails_through: [false; 3],
        ready: A1_LEAVES,
    },
    // etcd, "etcdhttp: unexpected error: etcdserver: request timed out": one member fails in a "healthy" cluster.
    Incident {
        name: "a firewall that rejects outgoing peer connections",
        begin: "nft add rule ip faults out ip saddr $A1 tcp dport 7946 reject with tcp reset",
        end: FLUSH_RULES,
        value_bytes: LARGE_BYTES,
        fails_through: THROUGH_A1,
        ready: A1_LEAVES,
    },
    Incident {
        name: "an MTU black hole on one link",
        begin: "nft add rule ip faults out ip saddr $A1 tcp dport 7946 meta length gt 4000 drop",
        end: FLUSH_RULES,
        value_bytes: LARGE_BYTES,
        fails_through: THROUGH_A1,
        ready: [None, Some(true), Some(true)],
    },
    Incident {
        name: "an MTU black hole on all links",
        begin: "nft add rule ip faults out tcp dport 7946 meta length gt 4000 drop",
        end: FLUSH_RULES,
        value_bytes: LARGE_BYTES,
        fails_through: [true; 3],
        ready: [None; 3],
    },
    // etcd, "Too many open files error for large clusters".
    Incident {
        name: "no file descriptors",
        begin: "prlimit --pid $PID --nofile=3:",
        end: "prlimit --pid $PID --nofile=1024:",
        value_bytes: 100,
        fails_through: THROUGH_A1,
        ready: A1_LEAVES,
    },
    Incident {
        name: "a limit on file sizes",
        begin: "prlimit --pid $PID --fsize=1000: --core=0:",
        end: "true",
        value_bytes: LARGE_BYTES,
        fails_through: THROUGH_A1,
        ready: A1_LEAVES,
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: health"]
async fn health_follows_the_results_of_clients() {
    if std::env::var_os(INSIDE_VAR).is_none() {
        return rerun_in_namespaces().await;
    }
    let filter = std::env::var("KVSTORE_INCIDENT").unwrap_or_default();
    run_shell(Command::new("sh").args(["-ec", PREPARE_NETWORK]));
    for incident in INCIDENTS.iter().filter(|incident| incident.name.contains(&filter)) {
        check_incident(incident).await;
    }
    if "careless clients".contains(&filter) {
        check_careless_clients().await;
    }
}

async fn rerun_in_namespaces() {
    let missing = network::missing_prerequisites();
    if !missing.is_empty() {
        return testkit::skip(&format!("faults of disks and networks need {missing}"));
    }
    let _turn = acquire_test_lock().await;
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]).arg(std::env::current_exe().expect("this program"));
    let output = run_shell(command.args([NAME, "--exact", "--ignored", "--nocapture"]).env(INSIDE_VAR, "1"));
    // A name that matches no test also exits with 0.
    assert!(output.contains(" 1 passed"), "{output}");
}

#[expect(clippy::print_stdout, reason = "shows the output of the inner run")]
fn run_shell(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    print!("{stdout}");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    stdout
}

/// A cluster whose nodes each have a small file system.
struct IncidentCluster {
    cluster: ProcessCluster,
    pid_of_a1: u32,
    value_bytes: usize,
}

impl IncidentCluster {
    async fn start(value_bytes: usize) -> Self {
        let mut this = Self { cluster: ProcessCluster::prepare_at(HOSTS).await, pid_of_a1: 0, value_bytes };
        this.shell("for n in a1 b1 c1; do mkdir $n/data; mount -t tmpfs -o size=600m,nr_inodes=100 disk $n/data; done");
        this.cluster.start_all();
        this.cluster.bootstrap().await;
        await_health(&this.cluster, "a healthy cluster", |health| health.verdict == Verdict::Healthy).await;
        this.pid_of_a1 = this.cluster.client(0).cluster().await.expect("it responds").this_node.pid;
        this
    }

    fn shell(&self, script: &str) {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.cluster.directory());
        run_shell(command.env("A1", self.cluster.nodes[0].host.to_string()).env("PID", self.pid_of_a1.to_string()));
    }

    /// Writes through a node on a new connection.
    async fn writes(&self, index: usize, consistency: Consistency) -> bool {
        let options = Options { consistency: Some(consistency), timeout: None };
        let put = PutOptions { options, ..PutOptions::default() };
        let key = format!("key{index}");
        self.cluster.client(index).put(key.as_bytes(), vec![7; self.value_bytes].into(), &put).await.is_ok()
    }

    /// Returns whether a quorum write succeeds through each node, and then one to all replicas through b1.
    async fn write_round(&self) -> Vec<bool> {
        let quorum = (0..3).map(|index| self.writes(index, Consistency::Quorum));
        let results = join_all(quorum.chain([self.writes(1, Consistency::All)]));
        join(results, clock::sleep(Duration::from_millis(500))).await.0
    }

    async fn is_ready(&self, index: usize) -> bool {
        self.cluster.client(index).readyz().await.is_ok_and(|probe| probe.ok)
    }

    /// Returns the verdicts of the nodes that respond, with their summaries.
    async fn verdicts(&self) -> Vec<(Verdict, String)> {
        let reports = join_all((0..3).map(async |index| self.cluster.client(index).health().await)).await;
        reports.into_iter().flatten().map(|health| (health.verdict, health.summary)).collect()
    }
}

impl Drop for IncidentCluster {
    fn drop(&mut self) {
        self.cluster.kill_all();
        for node in &self.cluster.nodes {
            drop(Command::new("umount").arg("--lazy").arg(node.directory.join("data")).status());
        }
    }
}

#[expect(clippy::print_stdout, reason = "shows the verdicts and recovery times")]
async fn check_incident(incident: &Incident) {
    let name = incident.name;
    let mut bed = IncidentCluster::start(incident.value_bytes).await;
    bed.shell(incident.begin);
    let began = clock::monotonic_now();
    let mut failing_since: [Option<Instant>; 4] = [None; 4];
    let has_lasted = |since: &[Option<Instant>; 4]| {
        let watched =
            |probe: &usize| incident.fails_through.get(*probe).copied().unwrap_or(incident.fails_through == [false; 3]);
        (0..4).filter(watched).all(|probe| since[probe].is_some_and(|since| since.elapsed() >= BOUND))
    };
    while !has_lasted(&failing_since) {
        assert!(began.elapsed() < FAULT_TIMEOUT, "{name}: the clients do not keep failing: {failing_since:?}");
        for (since, has_succeeded) in failing_since.iter_mut().zip(bed.write_round().await) {
            *since = (!has_succeeded).then(|| since.unwrap_or_else(clock::monotonic_now));
        }
    }
    // Several times, because a verdict that flaps is no better.
    for _ in 0..3 {
        let readiness = join_all((0..3).map(|index| bed.is_ready(index)));
        let (results, (verdicts, ready)) = join(bed.write_round(), join(bed.verdicts(), readiness)).await;
        println!("{name}: writes {results:?}, ready {ready:?}, {:?}", verdicts.last());
        assert!((0..3).all(|node| results[node] != incident.fails_through[node]), "{name}: {results:?}");
        assert!(verdicts.len() >= 2 && verdicts.iter().all(|it| it.0 != Verdict::Healthy), "{name}: {verdicts:?}");
        assert!(ready.contains(&true), "{name}: no node is left for reads");
        assert!((0..3).all(|node| incident.ready[node].is_none_or(|it| it == ready[node])), "{name}: {ready:?}");
    }

    bed.shell(incident.end);
    if bed.cluster.nodes[0].process.take_if(NodeProcess::has_exited).is_some() {
        bed.cluster.start_node(0);
    }
    // Without writes, as if a load balancer had sent the clients elsewhere.
    let ((), took) = eventually(&format!("the recovery from {name}"), BOUND, async || {
        clock::sleep(Duration::from_millis(500)).await;
        let verdicts = bed.verdicts().await;
        let is_healthy = verdicts.len() == 3 && verdicts.iter().all(|it| it.0 == Verdict::Healthy);
        if is_healthy && bed.is_ready(0).await { Ok(()) } else { Err(format!("{verdicts:?}")) }
    })
    .await;
    println!("{name}: healthy after {took:.0?}");
    assert_eq!(bed.write_round().await, [true; 4], "{name}: HEALTHY, but writes fail");
}

/// Clients whose requests all fail by their own doing, and others that fight for one key, harm no node's readiness.
async fn check_careless_clients() {
    let bed = IncidentCluster::start(LARGE_BYTES).await;
    let until = clock::monotonic_now() + BOUND;
    let hurried = Options { consistency: None, timeout: Some(Duration::from_millis(1)) };
    let client = async |number: usize| {
        let node = bed.cluster.client_as(0, if number == 0 { Role::Read } else { Role::Admin });
        let put = PutOptions { options: hurried, ..PutOptions::default() };
        while clock::monotonic_now() < until {
            drop(node.put(b"key", vec![7; LARGE_BYTES].into(), &put).await);
            drop(node.increment(b"counter", 1, None, hurried).await);
            clock::sleep(Duration::from_millis(200)).await;
        }
    };
    let watcher = async {
        while clock::monotonic_now() < until {
            for index in 0..3 {
                assert!(bed.is_ready(index).await, "careless clients took node {index} out of service");
            }
            assert!(bed.cluster.metric(0, "kvnode_work_failing{work=\"requests\"}").await < 1.0);
            clock::sleep(Duration::from_secs(1)).await;
        }
    };
    join(join_all((0..4).map(client)), watcher).await;
}
