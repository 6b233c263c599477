//! The roll driver for hosts: observes, drains and probes through the API, and restarts or rolls back services over
//! ssh.
//!
//! `crate::roll` makes all decisions. A node's previous state is saved before it is changed. The cluster's binary and
//! settings are saved too, so that `cluster up` installs the same ones.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use infra::hosts::{Host, Hosts};
use infra::topology::NodeName;
use kvnode_runtime::clock;
use parking_lot::Mutex;

use super::cluster_state::{HostsState, store_binary, stored_binary_path};
use super::rollback::{HostRollbackRecord, HostStartConfig};
use super::ssh::{self, Ssh};
use super::{credentials, patch, service};
use crate::nodes::ClusterNodes;
use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::clients::{ClientsError, NodeClients};
use crate::nodes::lease_guard::LeaseGuard;
use crate::nodes::node_settings::MAX_CONFIG_BYTES;
use crate::nodes::observation::ClusterObservation;
use crate::nodes::shared_settings::{self, NodeSettings};
use crate::roll::artifacts;
use crate::roll::change::{ChangeSide, HostPatch, PatchState, RollChange};
use crate::roll::driver::{ChangeCheck, RollAction, RollDriver};
use crate::roll::limits::RollLimits;
use crate::roll::saved_identity::CertificateAndKey;
use crate::roll::settings::ObservedSettings;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{self, ClusterDir, secrets};
use crate::user_file;

/// Timeout of a request to a loaded node over a network.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a restarted node's first response. After that, the roll's gates take over.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// The driver cannot be created. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The cluster's certificate or token cannot be used.
    #[error(transparent)]
    Clients(#[from] ClientsError),
    /// A file or the state directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
    /// The configuration file is wrong.
    #[error("{0}")]
    Configuration(String),
}

/// The roll driver for a cluster on hosts.
pub(crate) struct HostsRollDriver {
    dir: ClusterDir,
    hosts: Hosts,
    pub(crate) ssh: Ssh,
    nodes: ClusterNodes,
    /// SHA-256 of the new binary, which is stored in the cluster's directory.
    binary_digest: Option<String>,
    /// The new shared settings.
    settings: Option<NodeSettings>,
    certificates: bool,
    /// The patch that replaces a plain restart.
    patch: Option<HostPatch>,
    /// The roll's time limit for each step, which also caps the driver's own waits.
    step_timeout: Duration,
    state: Mutex<HostsState>,
    lease_guard: LeaseGuard,
    /// Nodes with a fault injected by a drill.
    pub(crate) broken: Mutex<BTreeSet<NodeName>>,
}

impl HostsRollDriver {
    /// Creates a driver that rolls out `change`.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) fn new(
        dir: ClusterDir,
        hosts: Hosts,
        state: HostsState,
        ssh: Ssh,
        change: &RollChange,
    ) -> Result<Self, Error> {
        let nodes = NodeClients::with_timeout(&dir, hosts.topology(), REQUEST_TIMEOUT)?.nodes(hosts.topology());
        let binary_digest = change.program.as_deref().map(|binary| store_binary(&dir, binary)).transpose()?;
        let settings = change.config.as_deref().map(read_settings).transpose()?;
        Ok(Self {
            dir,
            hosts,
            ssh,
            nodes,
            binary_digest,
            settings,
            certificates: change.certificates,
            patch: None,
            step_timeout: RollLimits::default().back,
            state: Mutex::new(state),
            lease_guard: LeaseGuard::default(),
            broken: Mutex::default(),
        })
    }

    /// Makes each restart patch the node's host.
    pub(crate) fn with_patch(mut self, patch: Option<HostPatch>) -> Self {
        self.patch = patch;
        self
    }

    pub(crate) fn with_step_timeout(mut self, step_timeout: Duration) -> Self {
        self.step_timeout = step_timeout;
        self
    }

    pub(crate) fn with_lease_guard(mut self, lease_guard: LeaseGuard) -> Self {
        self.lease_guard = lease_guard;
        self
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Host, ActionError> {
        let host = self.hosts.hosts().iter().find(|host| host.node.name.as_str() == name);
        host.ok_or_else(|| ActionError { reason: format!("there is no node {name}") })
    }

    /// Restarts a node with the roll's change, or without it for a rollback, and waits for its first response.
    async fn restart(&self, host: &Host, side: ChangeSide) -> Result<(), ActionError> {
        let name = &host.node.name;
        if let Some(patch) = &self.patch {
            return self.begin_patch(host, patch).await;
        }

        let rollback = self.rollback_record(host).await?;
        let start_config = match side {
            ChangeSide::Old => rollback.start.clone(),
            ChangeSide::New => self.with_change(&rollback.start),
        };

        if let (ChangeSide::New, Some(digest)) = (side, &self.binary_digest) {
            let installed = service::install(&self.ssh, host, digest, &stored_binary_path(&self.dir, digest)).await;
            installed.map_err(|error| ActionError::because("cannot install the new binary", &error))?;
        }
        self.save_state(side).map_err(|error| ActionError::because("cannot save the cluster's binary", &error))?;
        self.switch_certificate(host, side, &rollback).await?;

        let restarted = service::switch_and_restart(&self.ssh, host, &self.dir, &start_config).await;
        restarted.map_err(|error| ActionError::because(&format!("{name} was not restarted"), &error))?;

        self.wait_for_response(name).await;
        Ok(())
    }

    async fn begin_patch(&self, host: &Host, patch: &HostPatch) -> Result<(), ActionError> {
        let name = &host.node.name;
        let Err(error) = patch::begin(&self.ssh, host, &self.lease_guard.operation(), patch).await else {
            return Ok(());
        };

        // A resumed roll may find the host in the reboot that it has caused. The attempt fails even if the host
        // returns, so that the roll repeats its safety checks before the next one.
        if matches!(error, ssh::Error::Unreachable { .. }) && !self.nodes.answers(name).await {
            patch::wait_for_ssh(&self.ssh, host, self.step_timeout).await;
        }
        Err(ActionError::because(&format!("{name} was not patched"), &error))
    }

    async fn start(&self, host: &Host) -> Result<(), ActionError> {
        service::start(&self.ssh, host).await.map_err(|error| ActionError { reason: error.to_string() })?;
        self.wait_for_response(&host.node.name).await;
        Ok(())
    }

    /// Rejects the reboot of the machine that runs kvctl.
    async fn check_reboot(&self, nodes: &[NodeName]) -> ChangeCheck {
        let hosts: Vec<&Host> = nodes.iter().filter_map(|node| self.hosts.host(node)).collect();
        let results = join_all(hosts.iter().map(|host| patch::is_this_machine(&self.ssh, host))).await;

        let mut check = ChangeCheck::Accepted;
        for (host, result) in hosts.iter().zip(results) {
            let name = &host.node.name;
            match result {
                Ok(false) => {}
                Ok(true) => {
                    let fix = "run kvctl on another machine, or select the other nodes with --node";
                    return ChangeCheck::Rejected(format!(
                        "kvctl runs on the host of {name} and cannot reboot it; {fix}"
                    ));
                }
                Err(error) => {
                    check = ChangeCheck::Unchecked(format!("whether kvctl runs on the host of {name}: {error}"));
                }
            }
        }
        check
    }

    /// Has the canary's own binary check the new settings.
    async fn check_settings(&self, canary: &Host, file: &std::path::Path) -> ChangeCheck {
        let checked = async {
            let current = service::observe(&self.ssh, canary).await?;
            service::check(&self.ssh, canary, &self.with_change(&current)).await
        };
        match checked.await {
            Ok(None) => ChangeCheck::Accepted,
            Ok(Some(why)) => ChangeCheck::Rejected(format!("{} rejects {}: {why}", canary.node.name, file.display())),
            Err(error) => ChangeCheck::Unchecked(format!("the configuration: {error}")),
        }
    }

    /// A timeout is no error here: the roll checks the node next, and applies the operator's own timeout.
    async fn wait_for_response(&self, name: &NodeName) {
        let deadline = clock::monotonic_now() + START_TIMEOUT.min(self.step_timeout);
        while clock::monotonic_now() < deadline && !self.nodes.answers(name).await {
            clock::sleep(POLL).await;
        }
    }

    /// Returns a node's rollback record for this operation, and saves it on the first call.
    async fn rollback_record(&self, host: &Host) -> Result<HostRollbackRecord, ActionError> {
        let name = &host.node.name;
        let read_error =
            |error: state::Error| ActionError::because(&format!("cannot read the settings of {name}"), &error);
        let operation = self.lease_guard.operation();
        let existing = HostRollbackRecord::load(&self.dir, name).map_err(read_error)?;
        if let Some(rollback) = existing.filter(|rollback| rollback.operation == operation) {
            return Ok(rollback);
        }

        let start_config = service::observe(&self.ssh, host)
            .await
            .map_err(|error| ActionError::because("cannot inspect the node", &error))?;
        let old_certificate =
            if self.certificates { CertificateAndKey::read(&self.dir, name).map_err(read_error)? } else { None };
        let rollback = HostRollbackRecord { operation, start: start_config, identity: old_certificate };
        rollback
            .save(&self.dir, name)
            .map_err(|error| ActionError::because(&format!("cannot write the settings of {name}"), &error))?;
        Ok(rollback)
    }

    /// Returns `previous` with the roll's binary and settings in place of its own, where the roll has any.
    fn with_change(&self, previous: &HostStartConfig) -> HostStartConfig {
        HostStartConfig {
            program: match &self.binary_digest {
                Some(digest) => service::binary_path(digest),
                None => previous.program.clone(),
            },
            configuration: match &self.settings {
                Some(new_settings) => {
                    let storage_engine = self.hosts.draft().engine;
                    shared_settings::merge(
                        &previous.configuration,
                        &shared_settings::with_engine(new_settings, storage_engine),
                    )
                }
                None => previous.configuration.clone(),
            },
        }
    }

    /// Issues a new certificate or restores the old one, if the roll changes certificates.
    /// Only such a roll saves `rollback.identity`. The certificate is written locally, then delivered to the host.
    async fn switch_certificate(
        &self,
        host: &Host,
        side: ChangeSide,
        rollback: &HostRollbackRecord,
    ) -> Result<(), ActionError> {
        let Some(old_certificate) = &rollback.identity else { return Ok(()) };
        let name = &host.node.name;
        let written = match side {
            ChangeSide::Old => old_certificate.write(&self.dir, name).map_err(secrets::Error::from),
            ChangeSide::New => {
                let plan = CertificatePlan::of_topology(self.hosts.topology()).only(|other| other == name);
                secrets::renew_planned(&self.dir, &plan)
            }
        };
        written.map_err(|error| ActionError::because(&format!("cannot write the certificate of {name}"), &error))?;

        let delivered = credentials::deliver(&self.ssh, host, &self.dir).await;
        delivered.map(drop).map_err(|error| ActionError::because("cannot deliver the certificate", &error))
    }

    /// Saves the new binary and settings as the cluster's once the first node gets them, or reverts that on rollback.
    fn save_state(&self, side: ChangeSide) -> Result<(), state::Error> {
        let mut state = self.state.lock();
        let changed = state.change(side, self.binary_digest.as_deref(), self.settings.as_ref());
        if changed { state.save(&self.dir, &self.hosts) } else { Ok(()) }
    }
}

fn read_settings(path: &std::path::Path) -> Result<NodeSettings, Error> {
    let text = user_file::read(path, MAX_CONFIG_BYTES).map_err(|error| Error::Configuration(error.to_string()))?;
    shared_settings::parse(&path.to_string_lossy(), &text)
        .map_err(|errors| Error::Configuration(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")))
}

impl RollDriver for HostsRollDriver {
    async fn observe(&self) -> ClusterObservation {
        self.nodes.observe().await
    }

    async fn perform(&self, action: &RollAction) -> Result<(), ActionError> {
        match action {
            // An unresponsive node needs no draining.
            RollAction::Drain { node } if !self.nodes.answers(&self.find(node)?.node.name).await => Ok(()),
            RollAction::Drain { node } => self.nodes.drain(node).await,
            RollAction::Undrain { node } => self.nodes.undrain(node).await,
            RollAction::Restart { node, side } => self.restart(self.find(node)?, *side).await,
            RollAction::Probe { through } => self.nodes.probe(through).await,
            RollAction::Stop { node } => {
                let stopped = service::stop(&self.ssh, self.find(node)?).await;
                stopped.map_err(|error| ActionError { reason: error.to_string() })
            }
            RollAction::Start { node } => self.start(self.find(node)?).await,
            RollAction::ConfirmPatch { node } => match self.patch_state(&self.find(node)?.node.name).await {
                PatchState::Done => Ok(()),
                PatchState::AwaitsReboot => Err(ActionError { reason: format!("{node} has not rebooted") }),
                PatchState::Unfinished(reason) | PatchState::Failed(reason) => Err(ActionError { reason }),
            },
        }
    }

    async fn patch_state(&self, node: &NodeName) -> PatchState {
        match self.find(node.as_str()) {
            Ok(host) => patch::await_result(&self.ssh, host, &self.lease_guard.operation(), self.step_timeout).await,
            Err(error) => PatchState::Failed(error.reason),
        }
    }

    async fn lease(&self, lease: &OperatorLease, duration: Duration) -> Result<(), LeaseRefused> {
        self.lease_guard.take(&self.dir, &self.nodes, lease, duration).await
    }

    async fn check_lease(&self) -> Result<(), LeaseRefused> {
        self.nodes.check_lease().await
    }

    async fn release(&self, lease: &OperatorLease) {
        self.lease_guard.release(&self.nodes, lease).await;
    }

    async fn release_on(&self, node: &str, lease: &OperatorLease) {
        self.nodes.release_on(node, lease).await;
    }

    fn nodes(&self) -> Vec<NodeName> {
        self.nodes.names()
    }

    async fn check(&self, change: &RollChange, nodes: &[NodeName]) -> ChangeCheck {
        if self.patch.as_ref().is_some_and(|patch| patch.reboot) {
            return self.check_reboot(nodes).await;
        }
        if let Some(binary) = &change.program {
            return match artifacts::check_is_kvnode(binary) {
                Ok(()) => ChangeCheck::before_upload(),
                Err(error) => ChangeCheck::Rejected(ActionError::because("the upgrade would fail", &error).reason),
            };
        }
        match nodes.first().and_then(|canary| self.hosts.host(canary)).zip(change.config.as_deref()) {
            Some((canary, file)) => self.check_settings(canary, file).await,
            None => ChangeCheck::Accepted,
        }
    }

    async fn settings(&self) -> ObservedSettings {
        service::observe_settings(&self.ssh, self.hosts.hosts()).await
    }
}
