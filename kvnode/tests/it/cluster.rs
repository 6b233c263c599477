//! A fixture for clusters of real processes on loopback: start, kill, pause, restart and wait.
//!
//! Each node gets its own address in 127.0.0.0/8, derived from the test's pid and a counter, so that the default ports
//! are free and concurrent runs do not collide. All files are in one temporary directory. Credentials come from the
//! kvnode library, and requests go through `kvclient`.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::{Client, Config};
use kvnode::api::tokens::{Entry, Role, Token};
use kvnode::api::types::{BootstrapRequest, NodeState};
use kvnode::certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest, write_private};
use kvnode::runtime::clock;
use nix::sys::signal::Signal;
use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};

use super::process::NodeProcess;

/// Serialises the tests that start processes.
static TEST_LOCK: Mutex<()> = Mutex::const_new(());
/// The last octet of the next node address.
static NEXT_HOST_NUMBER: AtomicU8 = AtomicU8::new(1);

/// The timeout for cluster operations that take about two seconds on an idle machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// The CA, tokens and directory that all nodes of a cluster share.
struct SharedCredentials {
    directory: TempDir,
    ca: CertificateAuthority,
    tokens: Vec<(Role, Token)>,
}

/// A node's configuration, and its process while it runs.
pub(crate) struct NodeFixture {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) host: Ipv4Addr,
    pub(crate) directory: PathBuf,
    pub(crate) process: Option<NodeProcess>,
    /// A command prefix that enters the node's network namespace. Empty for the test's own namespace.
    launcher: Vec<String>,
    /// Variables added to the node's environment at every start.
    pub(crate) environment: Vec<(&'static str, OsString)>,
    paused: bool,
}

impl NodeFixture {
    /// Runs another kvnode from the next start on; `None` returns to the one under test.
    pub(crate) fn set_binary(&mut self, path: Option<&str>) {
        let launcher = path.into_iter().flat_map(|path| ["sh", "-c", r#"shift; exec "$0" "$@""#, path]);
        self.launcher = launcher.map(str::to_owned).collect();
    }

    /// Returns `host:port` for this node.
    pub(crate) fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    /// Returns the output of the node's current process.
    pub(crate) fn output(&self) -> String {
        self.process.as_ref().expect("it was started").output()
    }
}

/// Nodes that share a CA, a keyring and tokens.
pub(crate) struct ProcessCluster {
    pub(crate) nodes: Vec<NodeFixture>,
    credentials: std::sync::Arc<SharedCredentials>,
    /// Extra flags for every node.
    pub(crate) extra_flags: Vec<String>,
    _turn: Option<MutexGuard<'static, ()>>,
}

impl ProcessCluster {
    /// Takes the test lock and prepares nodes `a1 b1 …`, one per zone, without starting them.
    pub(crate) async fn prepare(nodes: usize) -> Self {
        let mut cluster = Self::empty().await;
        cluster.add_nodes(&["a", "b", "c", "d", "e"][..nodes], 1);
        cluster
    }

    /// Prepares `a1 b1 c1` on these addresses.
    pub(crate) async fn prepare_at(hosts: [Ipv4Addr; 3]) -> Self {
        let mut cluster = Self::empty().await;
        for (host, name) in hosts.into_iter().zip(["a1", "b1", "c1"]) {
            cluster.add_node(&name[..1], name, host, Vec::new());
        }
        cluster
    }

    /// Prepares six nodes in three zones, each with the given address and launcher command.
    pub(crate) async fn prepare_in_namespaces(places: [(Ipv4Addr, Vec<String>); 6]) -> Self {
        let mut cluster = Self::empty().await;
        for ((host, launcher), name) in places.into_iter().zip(["a1", "b1", "c1", "a2", "b2", "c2"]) {
            cluster.add_node(&name[..1], name, host, launcher);
        }
        cluster
    }

    async fn empty() -> Self {
        let turn = acquire_test_lock().await;
        let directory = tempfile::tempdir().expect("a temporary folder");
        let ca = CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("a CA");
        let tokens = Role::ALL.map(|role| (role, Token::from_random(role, rand::random())));
        let credentials = SharedCredentials { directory, ca, tokens: tokens.into() };
        write_shared_credentials(&credentials);
        Self { nodes: Vec::new(), credentials: credentials.into(), extra_flags: Vec::new(), _turn: Some(turn) }
    }

    /// Prepares a second cluster with nodes `a2 b2 …`, which shares this one's CA, keyring and test lock.
    pub(crate) fn sibling(&self, nodes: usize) -> Self {
        let credentials = std::sync::Arc::clone(&self.credentials);
        let mut cluster = Self { nodes: Vec::new(), credentials, extra_flags: Vec::new(), _turn: None };
        cluster.add_nodes(&["a", "b", "c", "d", "e"][..nodes], 2);
        cluster
    }

    /// Starts and bootstraps three nodes in three zones, and waits until they are ready.
    pub(crate) async fn start() -> Self {
        let mut cluster = Self::prepare(3).await;
        cluster.start_all();
        cluster.bootstrap().await;
        cluster.await_ready().await;
        cluster
    }

    /// Like `start`, with the six nodes `a1 b1 c1 a2 b2 c2`.
    pub(crate) async fn start_six() -> Self {
        let mut cluster = Self::prepare(3).await;
        cluster.add_nodes(&["a", "b", "c"], 2);
        cluster.start_all();
        cluster.bootstrap().await;
        cluster.await_ready().await;
        cluster
    }

    /// Prepares one more node in each of `zones`, without starting it.
    pub(crate) fn add_nodes(&mut self, zones: &[&str], number: u8) {
        for zone in zones {
            self.add_node(zone, &format!("{zone}{number}"), next_address(), Vec::new());
        }
    }

    fn add_node(&mut self, zone: &str, name: &str, host: Ipv4Addr, launcher: Vec<String>) {
        let directory = self.issue_certificate(name, host);
        let (name, zone, environment) = (name.to_owned(), zone.to_owned(), Vec::new());
        self.nodes.push(NodeFixture {
            name,
            zone,
            host,
            directory,
            process: None,
            launcher,
            environment,
            paused: false,
        });
    }

    /// Creates a directory with `cert.pem` and `key.pem` for this name and address, and returns it.
    pub(crate) fn issue_certificate(&self, name: &str, host: Ipv4Addr) -> PathBuf {
        let directory = self.path(name);
        std::fs::create_dir(&directory).expect("a folder");
        let request = NodeCertificateRequest::new(name.parse().expect("a name"), vec![host.to_string()]);
        let issued = self.credentials.ca.issue(&request).expect("a certificate");
        issued.write(&directory.join("cert.pem"), &directory.join("key.pem")).expect("written");
        directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.credentials.directory.path().join(name)
    }

    pub(crate) fn ca_pem(&self) -> Vec<u8> {
        self.credentials.ca.issued().certificate_pem.clone().into_bytes()
    }

    /// Returns the secret token for a role.
    pub(crate) fn token(&self, role: Role) -> &str {
        let found = self.credentials.tokens.iter().find(|(each, _)| *each == role);
        found.expect("every role has one").1.secret_text()
    }

    /// Returns a node's command-line flags.
    pub(crate) fn flags(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let file = |name: &str| node.directory.join(name).display().to_string();
        let shared = |name: &str| self.path(name).display().to_string();
        let mut flags: Vec<String> = [
            ("--name", node.name.clone()),
            ("--zone", node.zone.clone()),
            ("--data-dir", file("data")),
            ("--listen-api", node.address(8080)),
            ("--listen-peer", node.address(7946)),
            ("--listen-gossip", node.address(7947)),
            ("--ca-file", shared("ca.pem")),
            ("--cert-file", file("cert.pem")),
            ("--key-file", file("key.pem")),
            ("--gossip-key-file", shared("keyring")),
            ("--tokens-file", shared("tokens")),
            ("--replicas", self.nodes.len().min(3).to_string()),
            ("--worker-threads", "2".to_owned()),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect();
        for (_, other) in self.nodes.iter().enumerate().filter(|(other, _)| *other != index) {
            flags.extend(["--join".to_owned(), other.address(7946)]);
        }
        flags.extend(self.extra_flags.iter().cloned());
        flags
    }

    /// Starts a node that is not running; does not wait.
    pub(crate) fn start_node(&mut self, index: usize) {
        let flags = self.flags(index);
        let node = &mut self.nodes[index];
        assert!(node.process.is_none(), "{} runs already", node.name);
        let log = node.directory.join("log");
        node.process = Some(NodeProcess::start_with(&node.launcher, &flags, &log, &node.environment));
    }

    /// Starts every node that is not running; does not wait.
    pub(crate) fn start_all(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_none() {
                self.start_node(index);
            }
        }
    }

    /// Kills a node with SIGKILL, if it is running.
    pub(crate) fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.paused = false;
        if let Some(process) = node.process.take() {
            process.kill();
        }
    }

    /// Kills all nodes at once: every SIGKILL is sent before any process is reaped.
    pub(crate) fn kill_all(&mut self) {
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            process.signal(Signal::SIGKILL);
        }
        for index in 0..self.nodes.len() {
            self.kill(index);
        }
    }

    /// Suspends a node with SIGSTOP. It keeps its ports and connections.
    pub(crate) fn pause(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(process) = &node.process {
            process.suspend();
            node.paused = true;
        }
    }

    /// Resumes a paused node with SIGCONT.
    pub(crate) fn resume(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(process) = node.process.as_ref().filter(|_| node.paused) {
            process.signal(Signal::SIGCONT);
        }
        node.paused = false;
    }

    /// Resumes paused nodes and starts dead ones; does not wait.
    pub(crate) fn heal(&mut self) {
        for index in 0..self.nodes.len() {
            self.resume(index);
        }
        self.start_all();
    }

    /// Starts the nodes that stopped because of their store, as a service manager would.
    pub(crate) fn restart_distrusted(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            let is_distrusted = node.directory.join("data/sled/distrusted").exists();
            if node.process.take_if(|process| is_distrusted && process.has_exited()).is_some() {
                self.start_node(index);
            }
        }
    }

    /// Returns the value of a node's unlabelled metric.
    pub(crate) async fn metric(&self, index: usize, name: &str) -> f64 {
        let text = self.client_with_timeout(index, Role::Read, WAIT_TIMEOUT).metrics().await.expect("it answers");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_else(|| panic!("no metric {name}"))
    }

    /// Returns an admin client for one node. It does not fail over, so its errors come from that node.
    pub(crate) fn client(&self, index: usize) -> Client {
        self.client_as(index, Role::Admin)
    }

    /// Like `client`, with the token of `role`.
    pub(crate) fn client_as(&self, index: usize, role: Role) -> Client {
        self.client_with_timeout(index, role, Duration::from_secs(4))
    }

    /// Like `client_as`, with a request timeout.
    pub(crate) fn client_with_timeout(&self, index: usize, role: Role, timeout: Duration) -> Client {
        let endpoint = format!("https://{}", self.nodes[index].address(8080));
        let mut config = Config::new(vec![endpoint], self.ca_pem(), Some(self.token(role).to_owned()));
        config.timeout = timeout;
        Client::new(&config).expect("a valid config").each_endpoint().remove(0)
    }

    /// Forms the ring of all nodes, as soon as they see each other.
    pub(crate) async fn bootstrap(&self) {
        let names: Vec<String> = self.nodes.iter().map(|node| node.name.clone()).collect();
        let replicas = u8::try_from(names.len().min(3)).expect("few");
        let request = BootstrapRequest { nodes: names, replicas, partitions: 256 };
        let client = self.client(0);
        eventually("the bootstrap", WAIT_TIMEOUT, async || client.bootstrap(&request).await.map_err(|e| e.to_string()))
            .await;
    }

    /// Waits until every running node is ready and sees all nodes alive.
    pub(crate) async fn await_ready(&self) {
        for index in self.running() {
            let client = self.client(index);
            let expected = self.nodes.len();
            eventually(&format!("{} to be ready and see all", self.nodes[index].name), WAIT_TIMEOUT, async || {
                let probe = client.readyz().await.map_err(|error| error.to_string())?;
                let nodes = client.nodes().await.map_err(|error| error.to_string())?;
                let alive = nodes.iter().filter(|node| node.state == NodeState::Alive).count();
                if probe.ok && alive == expected { Ok(()) } else { Err(format!("{alive} alive; {}", probe.text)) }
            })
            .await;
        }
    }

    /// Returns the indexes of the nodes that are running and not paused.
    pub(crate) fn running(&self) -> Vec<usize> {
        let runs = |index: &usize| self.nodes[*index].process.is_some() && !self.nodes[*index].paused;
        (0..self.nodes.len()).filter(runs).collect()
    }

    /// Returns the cluster's temporary directory.
    pub(crate) fn directory(&self) -> &Path {
        self.credentials.directory.path()
    }

    /// Returns the state of `name` as node `by` sees it, or `None` if `by` does not respond or does not list it.
    pub(crate) async fn state_seen(&self, by: usize, name: &str) -> Option<NodeState> {
        let nodes = self.client(by).nodes().await.ok()?;
        nodes.iter().find(|node| node.name == name).map(|node| node.state)
    }
}

/// Returns `deep` if `KVSTORE_DEEP=1`, and otherwise `sample`.
pub(crate) fn sample_or_deep<T>(sample: T, deep: T) -> T {
    if std::env::var("KVSTORE_DEEP").is_ok_and(|value| value == "1") { deep } else { sample }
}

/// Waits until no other test runs processes.
pub(crate) async fn acquire_test_lock() -> MutexGuard<'static, ()> {
    TEST_LOCK.lock().await
}

fn write_shared_credentials(credentials: &SharedCredentials) {
    let path = |name: &str| credentials.directory.path().join(name);
    let lines = credentials.tokens.iter().map(|(role, token)| {
        let entry = Entry { role: *role, name: format!("test-{role}"), hash: token.hash() };
        format!("{}\n", entry.line())
    });
    write_private(&path("tokens"), lines.collect::<String>().as_bytes()).expect("written");
    let key: [u8; 32] = rand::random();
    write_private(&path("keyring"), format!("{}\n", STANDARD.encode(key)).as_bytes()).expect("written");
    std::fs::write(path("ca.pem"), &credentials.ca.issued().certificate_pem).expect("written");
}

/// Returns an unused loopback address.
pub(crate) fn next_address() -> Ipv4Addr {
    let number = NEXT_HOST_NUMBER.fetch_add(1, Ordering::Relaxed);
    assert!(number < 250, "one test process addresses at most 250 nodes");
    let process = std::process::id();
    // There are 50 000 subnets, so two concurrent test processes rarely share one.
    let second = u8::try_from(process % 200 + 20).expect("below 220");
    let third = u8::try_from(process / 200 % 250 + 1).expect("below 251");
    Ipv4Addr::new(127, second, third, number)
}

/// Retries every 50 ms until `attempt` succeeds, and returns its result with the elapsed time. Panics with the last
/// error after `limit`.
pub(crate) async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> (T, Duration) {
    let start: Instant = clock::monotonic_now();
    loop {
        let reason = match attempt().await {
            Ok(done) => return (done, start.elapsed()),
            Err(reason) => reason,
        };
        assert!(start.elapsed() < limit, "waited {limit:?} for {what}: {reason}");
        clock::sleep(Duration::from_millis(50)).await;
    }
}
