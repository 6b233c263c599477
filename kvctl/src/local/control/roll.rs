//! The roll driver for local processes: drains, restarts and rolls back nodes.
//!
//! `crate::roll` makes all decisions. A node's previous state is saved before it is changed. `cluster.json` always holds
//! each node's current binary and configuration, so `cluster up` correctly restarts a node that died during a roll.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use infra::topology::{NodeName, Topology, TopologyNode};
use kvnode_runtime::clock;
use nix::sys::signal::Signal;
use parking_lot::Mutex;

use super::launch;
use super::observe::observe_settings;
use super::rollback::LocalRollbackRecord;
use crate::nodes::ClusterNodes;
use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::clients::{ClientsError, NodeClients};
use crate::nodes::daemon::{self, StartedNode};
use crate::nodes::lease_guard::LeaseGuard;
use crate::nodes::observation::{ClusterObservation, NodeObservation};
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::roll::artifacts;
use crate::roll::change::{ChangeSide, RollChange};
use crate::roll::driver::{ChangeCheck, RollAction, RollDriver};
use crate::roll::saved_identity::CertificateAndKey;
use crate::roll::settings::ObservedSettings;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{self, ClusterDir, LocalClusterState, NodeStartConfig, secrets};
use crate::tools::embedded;

/// Timeout of a request, which takes much longer under load on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Grace period after SIGTERM: several times the daemon's own shutdown timeouts. It is then killed, as systemd would
/// do. Acknowledged writes are already durable, and a hung node serves no clients.
const STOP_GRACE: Duration = Duration::from_secs(60);
/// How long to wait for a started daemon's first response, which takes seconds unless it has much to recover. After
/// that, the roll's gates take over.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(25);

/// The roll driver for a local cluster.
pub(crate) struct LocalRollDriver {
    dir: ClusterDir,
    topology: Topology,
    change: RollChange,
    default_binary: PathBuf,
    nodes: ClusterNodes,
    saved: Mutex<LocalClusterState>,
    lease_guard: LeaseGuard,
    /// Stored copies of running binaries, by device and inode.
    copies: Mutex<BTreeMap<(u64, u64), PathBuf>>,
    /// Nodes with a fault injected by a drill.
    pub(crate) broken: Mutex<BTreeSet<NodeName>>,
    pub(crate) resume_guards: Mutex<Vec<super::resume_guard::ResumeGuard>>,
}

/// The command line of a daemon.
pub(crate) struct LaunchCommand {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    start_config: NodeStartConfig,
}

impl LocalRollDriver {
    /// Creates a driver. `default_binary` is for nodes that have none configured. The files of `change` should be
    /// copies made by [`artifacts::store_change`].
    ///
    /// # Errors
    /// The cluster's certificate or token cannot be used.
    pub(crate) fn new(
        dir: ClusterDir,
        saved: LocalClusterState,
        topology: Topology,
        change: RollChange,
        default_binary: PathBuf,
    ) -> Result<Self, ClientsError> {
        let nodes = NodeClients::with_timeout(&dir, &topology, REQUEST_TIMEOUT)?.nodes(&topology);
        Ok(Self {
            dir,
            topology,
            change,
            default_binary,
            nodes,
            saved: Mutex::new(saved),
            lease_guard: LeaseGuard::default(),
            copies: Mutex::default(),
            broken: Mutex::default(),
            resume_guards: Mutex::default(),
        })
    }

    pub(crate) fn with_lease_guard(mut self, lease_guard: LeaseGuard) -> Self {
        self.lease_guard = lease_guard;
        self
    }

    pub(crate) fn dir(&self) -> &ClusterDir {
        &self.dir
    }

    fn find(&self, name: &str) -> Result<&TopologyNode, ActionError> {
        let node = self.topology.nodes().iter().find(|node| node.name.as_str() == name);
        node.ok_or_else(|| ActionError { reason: format!("there is no node {name}") })
    }

    /// Restarts a node with the roll's change, or without it for a rollback. The node is stopped last, so that a failed
    /// preparation leaves it running.
    async fn restart(&self, node: &TopologyNode, side: ChangeSide) -> Result<(), ActionError> {
        let name = &node.name;
        let rollback = self
            .rollback_record(node)
            .map_err(|error| ActionError::because("cannot save the node's current settings", &error))?;
        let launch = self.launch_command(node, &rollback, side);
        check_configuration(&launch)?;

        self.switch_certificate(name, side, &rollback)
            .map_err(|error| ActionError::because(&format!("cannot write the certificate of {name}"), &error))?;
        self.save_start_config(name, &launch.start_config)
            .map_err(|error| ActionError::because("cannot save cluster.json", &error))?;

        let stopped = launch::stop_for_restart(node, &self.dir, STOP_GRACE, |_| {}).await;
        stopped.map_err(|error| ActionError::because(&format!("{name} cannot be restarted"), &error))?;
        self.start(node, launch).await
    }

    /// Issues a new certificate or restores the old one, if the roll changes certificates.
    /// Only such a roll saves the old certificate and key in `rollback.identity`.
    fn switch_certificate(
        &self,
        name: &NodeName,
        side: ChangeSide,
        rollback: &LocalRollbackRecord,
    ) -> Result<(), secrets::Error> {
        let Some(old_certificate) = &rollback.identity else { return Ok(()) };
        match side {
            ChangeSide::Old => old_certificate.write(&self.dir, name).map_err(secrets::Error::from),
            ChangeSide::New => {
                let plan = CertificatePlan::of_topology(&self.topology).only(|other| other == name);
                secrets::renew_planned(&self.dir, &plan)
            }
        }
    }

    /// Returns a node's rollback record for this operation, and saves it on the first call.
    fn rollback_record(&self, node: &TopologyNode) -> Result<LocalRollbackRecord, artifacts::Error> {
        let operation = self.lease_guard.operation();
        let existing =
            LocalRollbackRecord::load(&self.dir, &node.name)?.filter(|rollback| rollback.operation == operation);
        if let Some(rollback) = existing {
            return Ok(rollback);
        }

        let start_config = self.saved.lock().start_of(&node.name);
        let running = process::find_for_node(&self.dir, &node.name);
        let (binary, arguments) = self.last_command_line(node, running.as_ref(), &start_config)?;
        let binary_copy = match &running {
            Some(record) => self.copy_of_running(record, &binary)?,
            None => None,
        };
        let old_certificate =
            if self.change.certificates { CertificateAndKey::read(&self.dir, &node.name)? } else { None };

        let rollback = LocalRollbackRecord {
            operation,
            program: binary,
            copy: binary_copy,
            arguments,
            start: start_config,
            identity: old_certificate,
        };
        rollback.save(&self.dir, &node.name)?;
        Ok(rollback)
    }

    /// Returns the binary and arguments of the node's `running` process, or else of its last recorded one. Without
    /// either, `start_config` supplies them.
    fn last_command_line(
        &self,
        node: &TopologyNode,
        running: Option<&ProcessRecord>,
        start_config: &NodeStartConfig,
    ) -> Result<(PathBuf, Vec<String>), state::Error> {
        let record = match running {
            Some(record) => Some(record.clone()),
            None => ProcessRecord::load(&self.dir.process_file(&node.name))?,
        };
        Ok(match record {
            Some(record) => (record.program, record.arguments),
            None => (self.binary_for(start_config), self.arguments(node, start_config)),
        })
    }

    /// Copies a process's binary for rollback. Returns `None` if the file at `binary` can serve for that.
    fn copy_of_running(&self, record: &ProcessRecord, binary: &Path) -> Result<Option<PathBuf>, artifacts::Error> {
        let running = PathBuf::from(format!("/proc/{}/exe", record.pid));
        // The file can serve only if it is still the one that runs. In an upgrade it must also be kvctl's own stored
        // copy, because the operator may overwrite any other.
        let is_unchanged_on_disk = artifacts::same_file(&running, binary);
        let keeps_binary = self.change.program.is_none();
        let is_stored_copy = binary.starts_with(self.dir.kept_dir());
        if is_unchanged_on_disk && (keeps_binary || is_stored_copy) {
            return Ok(None);
        }

        // Nodes usually share one binary, so copy it only once.
        let file_id = artifacts::file_id(&running);
        if let Some(copy) = file_id.and_then(|id| self.copies.lock().get(&id).cloned()) {
            return Ok(Some(copy));
        }
        let copy = artifacts::store_binary(&self.dir, &running)?;
        if let Some(id) = file_id {
            self.copies.lock().insert(id, copy.clone());
        }
        Ok(Some(copy))
    }

    /// Returns the command line with the roll's change applied, or the previous one for a rollback.
    fn launch_command(&self, node: &TopologyNode, rollback: &LocalRollbackRecord, side: ChangeSide) -> LaunchCommand {
        match side {
            ChangeSide::Old => LaunchCommand {
                program: match &rollback.copy {
                    Some(copy) => artifacts::original_or_copy(&rollback.program, copy),
                    None => rollback.program.clone(),
                },
                arguments: rollback.arguments.clone(),
                start_config: rollback.start.clone(),
            },
            ChangeSide::New => self.command_for(node, with_change(&rollback.start, &self.change)),
        }
    }

    /// Stops a node. Its process record is deleted, because a record without a process means a crash.
    async fn stop_node(&self, name: &NodeName) -> Result<(), ActionError> {
        if let Some(record) = process::find_for_node(&self.dir, name) {
            let stopped = launch::stop_or_kill(name.as_str(), &record, STOP_GRACE, |_| {}).await;
            stopped.map_err(|error| ActionError::because(&format!("{name} does not stop"), &error))?;
        }
        let removed = embedded::remove(&self.dir.process_file(name));
        removed.map_err(|error| ActionError::because(&format!("cannot record the stop of {name}"), &error))
    }

    /// Starts a node that has no process, and resumes a paused one. SIGCONT is harmless to a running process.
    pub(crate) async fn start_or_resume(&self, name: &NodeName) -> Result<(), ActionError> {
        let Some(record) = process::find_for_node(&self.dir, name) else { return self.start_as_saved(name).await };
        let resumed = record.signal(Signal::SIGCONT);
        resumed.map(drop).map_err(|error| ActionError::because(&format!("cannot send a signal to {name}"), &error))
    }

    fn check_change(&self, change: &RollChange, canary: &NodeName) -> Result<(), ActionError> {
        if let Some(binary) = &change.program {
            artifacts::check_is_kvnode(binary)
                .map_err(|error| ActionError::because("the upgrade would fail", &error))?;
        }
        let (node, current) = self.saved_launch(canary)?;
        check_configuration(&self.command_for(node, with_change(&current.start_config, change)))
    }

    fn command_for(&self, node: &TopologyNode, start_config: NodeStartConfig) -> LaunchCommand {
        let program = self.binary_for(&start_config);
        let arguments = self.arguments(node, &start_config);
        LaunchCommand { program, arguments, start_config }
    }

    /// Returns a node's command line according to its saved configuration.
    pub(crate) fn saved_launch(&self, name: &NodeName) -> Result<(&TopologyNode, LaunchCommand), ActionError> {
        let node = self.find(name.as_str())?;
        let start_config = self.saved.lock().start_of(name);
        Ok((node, self.command_for(node, start_config)))
    }

    async fn start_as_saved(&self, name: &NodeName) -> Result<(), ActionError> {
        let (node, launch) = self.saved_launch(name)?;
        self.start(node, launch).await
    }

    fn binary_for(&self, start_config: &NodeStartConfig) -> PathBuf {
        start_config.program.clone().unwrap_or_else(|| self.default_binary.clone())
    }

    fn arguments(&self, node: &TopologyNode, start_config: &NodeStartConfig) -> Vec<String> {
        launch::node_arguments(
            &self.topology,
            node,
            &self.dir,
            launch::MachineResources::observe(),
            start_config.config.as_deref(),
        )
    }

    fn save_start_config(&self, node: &NodeName, start_config: &NodeStartConfig) -> Result<(), state::Error> {
        let mut saved = self.saved.lock();
        if saved.start_of(node) == *start_config {
            return Ok(());
        }
        saved.set_start(&self.topology, node, start_config.clone());
        self.dir.save(&saved)
    }

    /// Starts a node and waits for its first response.
    async fn start(&self, node: &TopologyNode, launch: LaunchCommand) -> Result<(), ActionError> {
        let name = node.name.to_string();
        let failure = format!("{name} does not start");
        launch::prepare_node_files(node, &self.dir).map_err(|error| ActionError::because(&failure, &error))?;

        let start_error = |error: daemon::Error| ActionError::because(&failure, &error);
        let mut started =
            StartedNode::start(&launch.program, node, &self.dir, launch.arguments).map_err(start_error)?;

        // Only an exit is an error. A node that is still silent at the deadline may be recovering its data, and the
        // roll or drill keeps waiting for it.
        let deadline = clock::monotonic_now() + START_TIMEOUT;
        while clock::monotonic_now() < deadline && !self.nodes.answers(&node.name).await {
            started.check().map_err(start_error)?;
            clock::sleep(POLL).await;
        }
        Ok(())
    }

    /// Returns the stored files that a restart or rollback may still need. Records that cannot be read are skipped.
    fn in_use(&self) -> BTreeSet<PathBuf> {
        let saved = self.saved.lock();
        // A resumed roll needs the files that it started with.
        let mut in_use: BTreeSet<PathBuf> = self.change.program.iter().chain(&self.change.config).cloned().collect();
        for node in self.topology.nodes() {
            let start_config = saved.start_of(&node.name);
            in_use.extend(start_config.program.into_iter().chain(start_config.config));
            if let Ok(Some(record)) = ProcessRecord::load(&self.dir.process_file(&node.name)) {
                in_use.insert(record.program);
            }
            if let Ok(Some(rollback)) = LocalRollbackRecord::load(&self.dir, &node.name) {
                in_use.insert(rollback.program);
                in_use.extend([rollback.copy, rollback.start.program, rollback.start.config].into_iter().flatten());
            }
        }
        in_use
    }
}

fn with_change(previous: &NodeStartConfig, change: &RollChange) -> NodeStartConfig {
    NodeStartConfig {
        program: change.program.clone().or_else(|| previous.program.clone()),
        config: change.config.clone().or_else(|| previous.config.clone()),
    }
}

/// Runs `check-config` with the new command line while the old process still serves.
fn check_configuration(launch: &LaunchCommand) -> Result<(), ActionError> {
    let output =
        process::command_without_node_settings(&launch.program).arg("check-config").args(&launch.arguments).output();
    let binary = launch.program.display();
    let output = output.map_err(|error| ActionError::because(&format!("{binary} cannot be run"), &error))?;
    if output.status.success() {
        return Ok(());
    }
    let message =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()).join("\n");
    Err(ActionError { reason: format!("{binary} rejects the configuration: {}", message.trim()) })
}

impl RollDriver for LocalRollDriver {
    /// Observes the nodes. If a silent node has no running process, that replaces the connection error as the reason.
    async fn observe(&self) -> ClusterObservation {
        let mut observation = self.nodes.observe().await;
        for (name, (_zone, observed)) in &mut observation.nodes {
            let NodeObservation::Silent { why } = observed else { continue };
            match ProcessRecord::load(&self.dir.process_file(name)) {
                Ok(None) => *why = "it is stopped".to_owned(),
                Ok(Some(record)) if !matches!(record.presence(), ProcessStatus::Runs { .. }) => {
                    *why = format!("its process {} is gone", record.pid);
                }
                // The process runs, or its state is unknown, so the connection error remains the best reason.
                Ok(Some(_)) | Err(_) => {}
            }
        }
        observation
    }

    async fn perform(&self, action: &RollAction) -> Result<(), ActionError> {
        match action {
            RollAction::Drain { node } => {
                let name = &self.find(node)?.name;
                let is_running = process::find_for_node(&self.dir, name).is_some();
                // A stopped node needs no draining.
                if is_running { self.nodes.drain(node).await } else { Ok(()) }
            }
            RollAction::Undrain { node } => self.nodes.undrain(node).await,
            RollAction::Restart { node, side } => self.restart(self.find(node)?, *side).await,
            RollAction::Probe { through } => self.nodes.probe(through).await,
            RollAction::Stop { node } => self.stop_node(&self.find(node)?.name).await,
            RollAction::Start { node } => self.start_or_resume(&self.find(node)?.name).await,
            RollAction::ConfirmPatch { node } => Err(ActionError::cannot_patch(node)),
        }
    }

    async fn lease(&self, lease: &OperatorLease, duration: Duration) -> Result<(), LeaseRefused> {
        self.lease_guard.take(&self.dir, &self.nodes, lease, duration).await
    }

    async fn check_lease(&self) -> Result<(), LeaseRefused> {
        self.nodes.check_lease().await
    }

    async fn release(&self, lease: &OperatorLease) {
        if self.lease_guard.is_held() {
            artifacts::remove_unused(&self.dir, &self.in_use());
        }
        self.lease_guard.release(&self.nodes, lease).await;
    }

    async fn release_on(&self, node: &str, lease: &OperatorLease) {
        self.nodes.release_on(node, lease).await;
    }

    fn nodes(&self) -> Vec<NodeName> {
        self.nodes.names()
    }

    async fn check(&self, change: &RollChange, nodes: &[NodeName]) -> ChangeCheck {
        match nodes.first().map(|canary| self.check_change(change, canary)) {
            Some(Err(error)) => ChangeCheck::Rejected(error.reason),
            _ => ChangeCheck::Accepted,
        }
    }

    async fn settings(&self) -> ObservedSettings {
        observe_settings(&self.dir, &self.saved.lock(), &self.topology)
    }

    fn next_binaries(&self) -> BTreeMap<NodeName, PathBuf> {
        let saved = self.saved.lock();
        let names = self.topology.nodes().iter().map(|node| &node.name);
        names.map(|name| (name.clone(), self.binary_for(&saved.start_of(name)))).collect()
    }
}
