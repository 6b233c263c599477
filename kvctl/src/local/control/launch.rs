//! Builds the command line of a local node, prepares its files, and stops it.
//!
//! Secrets are passed as file paths, never as arguments. A node is stopped with SIGTERM. SIGKILL follows only after the
//! caller's grace period, and only for a process that is verified to be ours.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use infra::topology::{Topology, TopologyNode};
use kvnode_runtime::{clock, memory};
use nix::sys::signal::Signal;

use super::ports;
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::nodes::shared_settings::NodeSettings;
use crate::nodes::{daemon, node_settings};
use crate::state::{self, ClusterDir, secrets};

/// Poll interval while waiting for a process to exit.
const POLL: Duration = Duration::from_millis(20);
/// How long a killed process may take to exit. One that takes longer is blocked on a faulty device.
pub(crate) const KILL_GRACE: Duration = Duration::from_secs(5);
/// How long an exited process may still hold its ports. On a busy machine its threads exit one by one.
const PORTS_GRACE: Duration = Duration::from_secs(10);
/// Maximum number of `--join` seeds that the daemon accepts. It learns the other nodes through gossip.
const MAX_SEEDS: usize = 32;

/// A failure to start or stop a daemon.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Start(#[from] daemon::Error),
    /// The cluster's directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
    /// The process did not exit within the grace period.
    #[error("{node} (pid {pid}) is still running {} s after SIGTERM", grace.as_secs())]
    Hangs { node: String, pid: u32, grace: Duration },
    /// The system refused a signal.
    #[error("cannot signal {node} (pid {pid})")]
    Signal { node: String, pid: u32, source: nix::Error },
    /// The node has stopped for a restart, but its ports are still in use.
    #[error("{}", conflicts.join("\n"))]
    PortsTaken { conflicts: Vec<String> },
}

/// The resources that local nodes share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MachineResources {
    /// Cores that this process may use.
    pub cores: usize,
    /// Bytes of memory that this process may use.
    pub memory: u64,
}

impl MachineResources {
    #[must_use]
    pub(crate) fn observe() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self { cores, memory: memory::usable() }
    }
}

/// Divides the cores among the nodes, with at least one worker thread each.
#[must_use]
pub(crate) fn worker_threads(cores: usize, nodes: usize) -> usize {
    (cores / nodes.max(1)).max(1)
}

/// Returns a node's command line. Its flags take precedence over the configuration file, so the node's shares of the
/// machine are left out if that file sets them.
#[must_use]
pub(crate) fn node_arguments(
    topology: &Topology,
    node: &TopologyNode,
    dir: &ClusterDir,
    machine: MachineResources,
    config: Option<&Path>,
) -> Vec<String> {
    let files = secrets::node_files(dir, &node.name);
    let spec = topology.draft();
    let text = |path: PathBuf| path.to_string_lossy().into_owned();
    let mut pairs: Vec<(&str, String)> = vec![
        ("--name", node.name.to_string()),
        ("--zone", node.zone.to_string()),
        ("--data-dir", text(dir.data_dir(&node.name))),
        ("--listen-api", node.api.to_string()),
        ("--listen-peer", node.peer.to_string()),
        ("--listen-gossip", node.gossip.to_string()),
        ("--ca-file", text(secrets::ca_file(dir))),
        ("--cert-file", text(files.certificate)),
        ("--key-file", text(files.key)),
        ("--gossip-key-file", text(dir.keyring_file())),
        ("--tokens-file", text(dir.tokens_file())),
        ("--replicas", spec.replicas.to_string()),
        ("--worker-threads", worker_threads(machine.cores, topology.nodes().len()).to_string()),
        ("--log-format", "json".to_owned()),
    ];

    if let Some(api) = &spec.api_certificate {
        pairs.extend([("--api-cert-file", api.cert_file.clone()), ("--api-key-file", api.key_file.clone())]);
    }
    if let Some(engine) = spec.engine.setting() {
        pairs.push(("--storage-engine", engine.to_owned()));
    }
    pairs.extend(select_seeds(topology, node).into_iter().map(|other| ("--join", other.peer.to_string())));
    pairs.extend(config.map(|config| ("--config", text(config.to_owned()))));

    // A file that this release cannot parse may suit a newer kvnode, and may set its own cache size.
    if let Ok(configured) = config.map_or(Ok(NodeSettings::new()), node_settings::read) {
        let cache_mib = memory::cache_share(machine.memory, topology.nodes().len()) / (1024 * 1024);
        pairs.push(("--cache-size", format!("{cache_mib}MiB")));
        pairs.retain(|(flag, _)| !configured.contains_key(flag.trim_start_matches('-')));
    }

    pairs.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect()
}

/// Flags whose changes need no restart. The first three follow from the machine and the node count, and a running node
/// already knows its peers. The engine applies only to a new store.
const FLAGS_IGNORED_FOR_DRIFT: [&str; 4] = ["--join", "--worker-threads", "--cache-size", "--storage-engine"];

/// Returns a node's seeds: all other nodes, or in a large cluster an evenly spaced sample from every zone.
fn select_seeds<'a>(topology: &'a Topology, node: &TopologyNode) -> Vec<&'a TopologyNode> {
    let others: Vec<&TopologyNode> = topology.nodes().iter().filter(|other| other.name != node.name).collect();
    if others.len() <= MAX_SEEDS {
        return others;
    }
    // Nodes are ordered by zone, so a fixed stride covers every zone.
    (0..MAX_SEEDS).map(|seed| others[seed * others.len() / MAX_SEEDS]).collect()
}

/// Describes the differences between a node's actual and desired command line.
#[must_use]
pub(crate) fn describe_argument_drift(started: &[String], desired: &[String]) -> Vec<String> {
    let started = compared_flag_pairs(started);
    let desired = compared_flag_pairs(desired);
    let new = desired.iter().filter(|pair| !started.contains(pair)).map(|pair| format!("desired {}", pair.join(" ")));
    let old = started.iter().filter(|pair| !desired.contains(pair)).map(|pair| format!("has {}", pair.join(" ")));
    new.chain(old).collect()
}

/// Splits a command line into `[flag, value]` pairs, without the flags whose change needs no restart.
fn compared_flag_pairs(arguments: &[String]) -> Vec<&[String]> {
    arguments.chunks(2).filter(|pair| !FLAGS_IGNORED_FOR_DRIFT.contains(&pair[0].as_str())).collect()
}

/// Creates a node's directories and log. Call it for all nodes before starting any.
///
/// # Errors
/// A directory or the log cannot be created, or is accessible to other users. Nothing was started.
pub(crate) fn prepare_node_files(node: &TopologyNode, dir: &ClusterDir) -> Result<(), Error> {
    ClusterDir::ensure_dir(&dir.node_dir(&node.name))?;
    ClusterDir::ensure_dir(&dir.data_dir(&node.name))?;
    let path = dir.log_file(&node.name);
    match process::open_log(&path) {
        Ok(_) => Ok(()),
        Err(source) => Err(state::Error::Io { action: "open", path, source }.into()),
    }
}

/// Sends SIGTERM and waits for the process to exit. Calls `waiting` on each poll.
///
/// # Errors
/// The process outlived the grace period, or could not be signalled.
pub(crate) async fn stop(
    node: &str,
    record: &ProcessRecord,
    grace: Duration,
    waiting: impl Fn(&str),
) -> Result<(), Error> {
    let failed = |source| Error::Signal { node: node.to_owned(), pid: record.pid, source };
    record.signal(Signal::SIGTERM).map_err(failed)?;
    // A process paused by SIGSTOP handles SIGTERM only after it resumes.
    record.signal(Signal::SIGCONT).map_err(failed)?;
    if wait_for_exit(record, clock::monotonic_now() + grace, waiting).await {
        return Ok(());
    }
    Err(Error::Hangs { node: node.to_owned(), pid: record.pid, grace })
}

/// Like [`stop`], but kills a process that outlives the grace period. That is safe: acknowledged writes are on disk.
pub(crate) async fn stop_or_kill(
    node: &str,
    record: &ProcessRecord,
    grace: Duration,
    waiting: impl Fn(&str),
) -> Result<(), Error> {
    match stop(node, record, grace, waiting).await {
        Err(Error::Hangs { .. }) => kill(node, record, KILL_GRACE).await,
        stopped => stopped,
    }
}

/// Stops a node if it runs, and waits until a new process can bind its ports.
pub(crate) async fn stop_for_restart(
    node: &TopologyNode,
    dir: &ClusterDir,
    grace: Duration,
    waiting: impl Fn(&str),
) -> Result<(), Error> {
    if let Some(record) = process::find_for_node(dir, &node.name) {
        stop_or_kill(node.name.as_str(), &record, grace, waiting).await?;
    }

    let deadline = clock::monotonic_now() + PORTS_GRACE;
    loop {
        let taken = ports::find_conflicts(ports::node_addresses(node));
        if taken.is_empty() {
            return Ok(());
        }
        if clock::monotonic_now() >= deadline {
            return Err(Error::PortsTaken { conflicts: taken.iter().map(ToString::to_string).collect() });
        }
        clock::sleep(POLL).await;
    }
}

/// Sends SIGKILL and waits for the process to exit.
///
/// # Errors
/// The process could not be signalled, or is still running because it is blocked on a device.
pub(crate) async fn kill(node: &str, record: &ProcessRecord, grace: Duration) -> Result<(), Error> {
    let failed = |source| Error::Signal { node: node.to_owned(), pid: record.pid, source };
    record.signal(Signal::SIGKILL).map_err(failed)?;
    if wait_for_exit(record, clock::monotonic_now() + grace, |_| {}).await {
        return Ok(());
    }
    Err(Error::Hangs { node: node.to_owned(), pid: record.pid, grace })
}

/// Sends SIGHUP so that running nodes reload their certificates and tokens, and returns their names. Skips nodes that
/// are stopped or have no handler yet, since they read the files at startup.
#[must_use]
pub(crate) fn reload(dir: &ClusterDir, topology: &Topology) -> Vec<String> {
    let mut signalled = Vec::new();
    for node in topology.nodes() {
        let Ok(Some(record)) = ProcessRecord::load(&dir.process_file(&node.name)) else { continue };
        if !process::has_signal_handler(record.pid, Signal::SIGHUP) {
            continue;
        }
        let was_delivered = record.signal(Signal::SIGHUP) == Ok(true);
        if was_delivered {
            signalled.push(node.name.to_string());
        }
    }
    signalled
}

/// Returns whether the process exited by the deadline. Each poll reports its progress to `waiting`.
async fn wait_for_exit(record: &ProcessRecord, deadline: Instant, waiting: impl Fn(&str)) -> bool {
    while matches!(record.presence(), ProcessStatus::Runs { .. }) {
        if clock::monotonic_now() >= deadline {
            return false;
        }
        waiting(&format!("pid {} to exit", record.pid));
        clock::sleep(POLL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use config::flags::CommandLine;
    use config::raw::RawSettings;
    use infra::topology::{LocalSpec, LocalZoneSpec};

    use super::*;

    const MACHINE: MachineResources = MachineResources { cores: 2, memory: 24 << 30 };

    #[test]
    fn the_command_line_names_files_and_never_secrets() {
        let topology = Topology::parse(LocalSpec::default()).expect("the default");
        let dir = ClusterDir::new(Path::new("/s"), topology.cluster());
        let line = node_arguments(&topology, &topology.nodes()[0], &dir, MACHINE, None).join(" ");
        insta::assert_snapshot!(line, @"--name a1 --zone a --data-dir /s/local/a1/data --listen-api 127.0.1.1:8080 --listen-peer 127.0.1.1:7946 --listen-gossip 127.0.1.1:7947 --ca-file /s/local/certs/ca.pem --cert-file /s/local/certs/a1.pem --key-file /s/local/certs/a1-key.pem --gossip-key-file /s/local/keyring --tokens-file /s/local/tokens --replicas 3 --worker-threads 1 --log-format json --join 127.0.2.1:7946 --join 127.0.3.1:7946 --cache-size 1962MiB");
    }

    #[test]
    fn daemon_accepts_arguments_for_all_cluster_sizes() {
        for nodes in [1, 2, 11, 12, 32] {
            let zones = ["a", "b", "c"].map(|name| LocalZoneSpec { name: name.to_owned(), nodes });
            let topology =
                Topology::parse(LocalSpec { zones: zones.into(), ..LocalSpec::default() }).expect("possible");
            let dir = ClusterDir::new(Path::new("/s"), topology.cluster());
            for node in topology.nodes() {
                let line = node_arguments(&topology, node, &dir, MACHINE, None);
                let joined = line.iter().filter(|word| *word == "--join").count();
                assert_eq!(joined, MAX_SEEDS.min(topology.nodes().len() - 1), "{} of {nodes}", node.name);
                let zones = ["127.0.1.", "127.0.2.", "127.0.3."];
                let reached = zones
                    .iter()
                    .filter(|zone| line.chunks(2).any(|pair| pair[0] == "--join" && pair[1].starts_with(**zone)));
                assert!(reached.count() >= if nodes == 1 { 2 } else { 3 }, "{}", node.name);
                let flags = CommandLine::try_parse_from(std::iter::once("kvnode".to_owned()).chain(line));
                let mut settings = RawSettings::default();
                flags.expect("flags of the daemon").run.collect(&mut settings);
                let read = config::parse::parse(&settings, Vec::new());
                assert!(read.is_ok(), "{} of {nodes}: {read:?}", node.name);
            }
        }
    }

    #[test]
    fn worker_threads_divide_cores_among_nodes() {
        assert_eq!([(2, 3), (16, 3), (0, 0), (8, 1)].map(|(cores, nodes)| worker_threads(cores, nodes)), [1, 5, 1, 8]);
    }

    #[test]
    fn drift_reports_desired_and_actual_flags() {
        let args = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let (old, new) = (args("--name a1 --listen-api 127.0.1.1:8080"), args("--name a1 --listen-api 127.0.1.1:9080"));
        assert_eq!(describe_argument_drift(&old, &old), Vec::<String>::new());
        assert_eq!(
            describe_argument_drift(
                &old,
                &args("--name a1 --listen-api 127.0.1.1:8080 --join b1 --worker-threads 9 --cache-size 1GiB")
            ),
            [""; 0]
        );
        assert_eq!(
            describe_argument_drift(&old, &new),
            ["desired --listen-api 127.0.1.1:9080", "has --listen-api 127.0.1.1:8080"]
        );
    }
}
