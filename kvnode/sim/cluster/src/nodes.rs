//! The node processes: their configuration and credentials, and starting and stopping them.
//!
//! A process that exits by itself is restarted after a second, as systemd would do. Each node has a real temporary
//! directory for its credentials and for the small files beside its simulated store.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use certificates::{CertificateAuthority, CertificateWithKey, DEFAULT_CA_VALIDITY, NodeCertificateRequest};
use clap::Parser as _;
use config::Config;
use config::flags::CommandLine;
use config::raw::RawSettings;
use kvsim_daemon::Error;
use kvsim_world::disk::{self, Fault};
use kvsim_world::host::Host;
use kvsim_world::time::{self, Instant};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tempfile::TempDir;

use crate::plan::{Plan, node_name};
use crate::run::{Rule, Sim, sleep_millis};
use crate::tokens;

pub(crate) const API_PORT: u16 = 8080;
/// 32 zero bytes.
const GOSSIP_KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n";

/// The bytes of all certificates are random, but no run depends on them.
static CA: LazyLock<CertificateAuthority> =
    LazyLock::new(|| CertificateAuthority::create("simulated", DEFAULT_CA_VALIDITY).expect("a CA"));
/// The certificates that runs have needed so far, by node index.
static CERTIFICATES: Mutex<BTreeMap<usize, CertificateWithKey>> = Mutex::new(BTreeMap::new());

fn node_certificate(index: usize) -> CertificateWithKey {
    let issue = || {
        // It must also be valid at the simulated date.
        let name = node_name(index).parse().expect("a name");
        let validity = DEFAULT_CA_VALIDITY;
        CA.issue(&NodeCertificateRequest { name, hosts: Vec::new(), validity }).expect("issued")
    };
    CERTIFICATES.lock().expect("issuing does not panic").entry(index).or_insert_with(issue).clone()
}

pub(crate) struct SimNode {
    pub(crate) host: Host,
    config: Config,
    is_running: Cell<bool>,
    /// Whether the process is restarted when it exits.
    is_enabled: Cell<bool>,
    /// Counts kills, so that a kill cancels any restart that was scheduled before it.
    kills: Cell<u64>,
    /// Whether the disk has failed writes or syncs since the process started.
    had_disk_errors: Cell<bool>,
    /// Whether a step has corrupted or truncated the store.
    pub(crate) is_damaged: Cell<bool>,
    /// Whether the data directory was deleted under the running process.
    pub(crate) has_deleted_files: Cell<bool>,
    last_crash: Cell<LastCrash>,
}

/// The last time that a process was killed or stopped with an error.
#[derive(Clone, Copy)]
enum LastCrash {
    Never,
    StillDown,
    RestartedAt(Instant),
}

#[derive(Default)]
pub(crate) struct SimNodes {
    nodes: OnceCell<Vec<SimNode>>,
    directory: RefCell<Option<TempDir>>,
}

impl SimNodes {
    pub(crate) fn create(&self, plan: &Plan) {
        // Prefer tmpfs, because the daemon fsyncs its real files.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
        let hosts: Vec<Host> = (0..plan.hosts)
            .map(node_certificate)
            .map(|issued| CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("a certificate"))
            .map(|certificate| Host::add(certificate.to_vec()))
            .collect();
        let node = |index: usize| {
            let config = configure(plan, index, &hosts, directory.path());
            let (is_running, is_enabled, kills, had_disk_errors, is_damaged) = Default::default();
            disk::set_reserve_file(hosts[index], config.data_dir.join("reserve"));
            let host = hosts[index];
            let has_deleted_files = Cell::new(false);
            let last_crash = Cell::new(LastCrash::Never);
            SimNode {
                host,
                config,
                is_running,
                is_enabled,
                kills,
                had_disk_errors,
                is_damaged,
                has_deleted_files,
                last_crash,
            }
        };
        self.nodes.get_or_init(|| (0..plan.hosts).map(node).collect());
        self.directory.replace(Some(directory));
    }

    pub(crate) fn get(&self, index: usize) -> &SimNode {
        &self.nodes.get().expect("created")[index]
    }

    pub(crate) fn remove_files(&self) {
        self.directory.take();
    }
}

fn configure(plan: &Plan, index: usize, hosts: &[Host], root: &Path) -> Config {
    let name = node_name(index);
    let ip = hosts[index].ip();
    let file = |suffix: &str| root.join(format!("{name}.{suffix}"));
    node_certificate(index).write(&file("pem"), &file("key")).expect("written");
    certificates::write_public(&file("ca"), CA.issued().certificate_pem.as_bytes()).expect("written");
    certificates::write_private(&file("gossip"), GOSSIP_KEY.as_bytes()).expect("written");
    let files = [
        ("data-dir", "data"),
        ("ca-file", "ca"),
        ("cert-file", "pem"),
        ("key-file", "key"),
        ("gossip-key-file", "gossip"),
    ];
    let mut flags: Vec<String> =
        files.iter().map(|(flag, suffix)| format!("--{flag}={}", file(suffix).display())).collect();
    let settings = format!(
        "--name={name} --zone={} --listen-api={ip}:{API_PORT} --listen-peer={ip}:7946 --listen-gossip={ip}:7947 \
         --cache-size=64MiB --engine=sled",
        &name[..1]
    );
    flags.extend(settings.split(' ').map(str::to_owned));
    flags.extend(hosts.iter().take(3).map(|seed| format!("--join={}:7946", seed.ip())));
    if index < plan.members {
        flags.extend([
            format!("--bootstrap={}", (0..plan.members).map(node_name).collect::<Vec<_>>().join(",")),
            format!("--partitions={}", plan.partitions),
            format!("--replicas={}", plan.replicas),
        ]);
    }
    if plan.has_tokens {
        certificates::write_private(&file("tokens"), tokens::token_file().as_bytes()).expect("written");
        flags.push(format!("--tokens-file={}", file("tokens").display()));
    } else {
        flags.push("--authentication=off".to_owned());
    }
    flags.extend(plan.has_short_hints.then(|| "--hint-age=2s".to_owned()));
    let mut raw = RawSettings::default();
    CommandLine::parse_from(["kvnode".to_owned()].into_iter().chain(flags)).run.collect(&mut raw);
    config::parse::parse(&raw, Vec::new()).expect("a valid configuration")
}

impl SimNode {
    pub(crate) fn is_running(&self) -> bool {
        self.is_running.get()
    }

    /// Whether a crash has kept the node down at any time in this period before now.
    pub(crate) fn has_crashed_within(&self, period: Duration) -> bool {
        match self.last_crash.get() {
            LastCrash::Never => false,
            LastCrash::StillDown => true,
            LastCrash::RestartedAt(at) => at.elapsed() <= period,
        }
    }

    pub(crate) fn data_directory(&self) -> &PathBuf {
        &self.config.data_dir
    }

    pub(crate) fn set_disk_fault(&self, fault: Fault) {
        disk::set_fault(self.host, fault);
        self.had_disk_errors.set(self.had_disk_errors.get() || causes_errors(fault));
        self.is_damaged.set(self.is_damaged.get() || fault == Fault::IgnoredSyncs);
    }

    /// Like `kill -9`. The node stays down until it is started.
    pub(crate) fn kill(&self) {
        self.is_enabled.set(false);
        self.is_running.set(false);
        self.last_crash.set(LastCrash::StillDown);
        self.kills.set(self.kills.get() + 1);
        self.host.kill();
    }

    /// Sends SIGTERM. The node stays down until it is started.
    pub(crate) fn stop(&self) {
        self.is_enabled.set(false);
        self.host.sigterm().notify_one();
    }
}

fn causes_errors(fault: Fault) -> bool {
    matches!(fault, Fault::Filled | Fault::Full | Fault::OutOfInodes | Fault::FailingSyncs)
}

/// Starts a node's process. If it is still stopping, it is restarted once it has exited.
pub(crate) fn start(sim: &Rc<Sim>, index: usize) {
    let node = sim.nodes.get(index);
    node.is_enabled.set(true);
    if node.is_running.replace(true) {
        return;
    }
    if matches!(node.last_crash.get(), LastCrash::StillDown) {
        node.last_crash.set(LastCrash::RestartedAt(time::now()));
    }
    node.had_disk_errors.set(causes_errors(disk::fault(node.host)));
    let sim = Rc::clone(sim);
    let config = node.config.clone();
    let kills = node.kills.get();
    kvsim_world::spawn_on(node.host, async move {
        let result = kvsim_daemon::run(config).await;
        kvsim_world::spawn_on(Host::OUTSIDE, handle_exit(sim, index, kills, result));
    });
}

async fn handle_exit(sim: Rc<Sim>, index: usize, kills: u64, result: Result<(), Error>) {
    let node = sim.nodes.get(index);
    let name = node_name(index);
    // The messages name the temporary directory, which differs between runs.
    let reason =
        result.as_ref().err().map(|error| error.to_string().replace(&*node.data_directory().to_string_lossy(), &name));
    sim.trace(format_args!("{name} exits: {}", reason.as_deref().unwrap_or("stopped")));
    let is_store_failure = matches!(result, Err(Error::Store(_) | Error::StoreFailed { .. } | Error::Identity(_)));
    let was_injected = is_store_failure && (node.had_disk_errors.get() || node.is_damaged.get());
    if result.is_err() && !was_injected {
        sim.fail(Rule::NoCrash, format!("{name} stopped: {}", reason.unwrap_or_default()));
    }
    if node.kills.get() == kills {
        if result.is_err() {
            node.last_crash.set(LastCrash::StillDown);
        }
        node.host.kill();
        node.is_running.set(false);
        sleep_millis(1000).await;
    }
    if node.kills.get() == kills && node.is_enabled.get() {
        start(&sim, index);
    }
}
