//! An existing cluster of any provider as one value, with its nodes and its state directory.
//!
//! Tokens and certificates are changed in that directory. [`CredentialChange`] then has the running nodes reload them
//! without a restart.

use std::net::SocketAddr;
use std::time::Duration;

use infra::topology::{NodeName, Topology, ZoneName};
use kvnode_runtime::clock;

use super::arguments::ClusterArguments;
use super::target::Target;
use crate::aws::definition as aws_definition;
use crate::aws::{self, AwsCommand, CredentialDelivery, SecretUse};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::hosts::control::inventory;
use crate::lifecycle::health::certificates;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::options::AffectedCredentials;
use crate::lifecycle::request::ClusterRequest;
use crate::local::control::launch;
use crate::nodes::clients::NodeClients;
use crate::nodes::credentials::{NodeMetrics, fetch_metrics};
use crate::nodes::inventory::AnsibleInventory;
use crate::nodes::metrics;
use crate::roll::releases;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::backup_note::BackupNote;
use crate::state::certificate_plan::CertificatePlan;
use crate::{hosts, local};

/// The longest that a silent node or agent may delay a change, which may be the revocation of a leaked token.
const RELEASE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

type ResolveNetwork = fn(&Session, &ClusterRequest) -> Result<aws_definition::AwsTarget, CommandError>;

/// A node of any provider.
pub(crate) struct ClusterNode {
    pub(crate) name: NodeName,
    pub(crate) zone: ZoneName,
    /// The API address, which the node's certificate is issued for.
    pub(crate) api: SocketAddr,
}

impl ClusterNode {
    fn new(name: &NodeName, zone: &ZoneName, api: impl Into<SocketAddr>) -> Self {
        Self { name: name.clone(), zone: zone.clone(), api: api.into() }
    }
}

/// An existing cluster of any provider.
pub(crate) enum ClusterHandle {
    Local(ClusterDir, Box<Topology>),
    Hosts(Box<hosts::HostsTarget>),
    Aws(Box<aws_definition::AwsTarget>),
}

/// A cluster whose directory a command may change; see [`ClusterHandle::with_sync`].
pub(crate) struct SyncedCluster<'a> {
    handle: &'a ClusterHandle,
    /// Set for a cluster in AWS.
    aws: Option<AwsCommand<'a>>,
}

impl std::ops::Deref for SyncedCluster<'_> {
    type Target = ClusterHandle;

    fn deref(&self) -> &ClusterHandle {
        self.handle
    }
}

/// A change of tokens or certificates that the running nodes must reload.
pub(crate) enum CredentialChange<'a> {
    Local(&'a ClusterDir, &'a Topology),
    Hosts(&'a hosts::HostsTarget),
    Aws(Box<CredentialDelivery<'a>>),
}

impl ClusterHandle {
    /// Returns the target, for commands that use or change its secrets.
    ///
    /// # Errors
    /// There is none, it is known only by its API, or it is in AWS and this build has no AWS support.
    pub(crate) fn find(session: &Session, target: &Target) -> Result<Self, CommandError> {
        Self::resolve(session, target, aws::resolve)
    }

    /// A cluster as this machine has recorded it. This works for AWS in every build.
    ///
    /// # Errors
    /// There is none, or it is known only by its API.
    pub(crate) fn recorded(session: &Session, target: &Target) -> Result<Self, CommandError> {
        Self::resolve(session, target, aws_definition::resolve)
    }

    /// Like [`Self::recorded`], for the cluster that the session's clients call.
    pub(crate) fn of_session(session: &Session) -> Result<Self, CommandError> {
        Self::recorded(session, &Target::resolve(session, &ClusterArguments::default())?)
    }

    /// Loads the cluster as it is saved, ignoring any changes that the command line requests.
    fn resolve(session: &Session, target: &Target, load_aws_target: ResolveNetwork) -> Result<Self, CommandError> {
        let request = &target.request.without_changes();
        Ok(match target.provider()? {
            Provider::Local => {
                let (dir, _, topology) = local::load_existing(session, request)?;
                Self::Local(dir, Box::new(topology))
            }
            Provider::Hosts => Self::Hosts(Box::new(hosts::resolve(session, request)?)),
            Provider::Aws => Self::Aws(Box::new(load_aws_target(session, request)?)),
        })
    }

    /// Returns the name that selects this cluster on a command line. In AWS, several may share their own name.
    pub(crate) fn label(&self) -> &str {
        match self {
            Self::Local(..) | Self::Hosts(_) => self.dir().cluster().as_str(),
            Self::Aws(target) => &target.state_entry.label,
        }
    }

    /// Whether each node has a machine of its own, with a node exporter on it.
    pub(crate) const fn has_machines(&self) -> bool {
        !matches!(self, Self::Local(..))
    }

    /// Returns the expiry of the CA and of the certificates that it issued.
    pub(crate) fn certificates(&self) -> Vec<certificates::CertificateExpiry> {
        certificates::read_planned_expiries(self.dir(), &self.certificate_plan())
    }

    pub(crate) fn certificate_plan(&self) -> CertificatePlan<'_> {
        match self {
            Self::Local(_, topology) => CertificatePlan::of_topology(topology),
            Self::Hosts(target) => CertificatePlan::of_topology(target.hosts.topology()),
            Self::Aws(target) => CertificatePlan::of_network(&target.network),
        }
    }

    /// Prints the conditions of the cluster's certificates that a command has left.
    pub(crate) fn warn_of_conditions(&self, session: &Session) {
        certificates::warn_of_conditions(session, self.dir(), &self.certificate_plan());
    }

    /// Adds expired certificates to the error of a command, as its likely cause.
    pub(crate) fn explain_expiry(session: &Session, target: Option<&Target>, error: CommandError) -> CommandError {
        if matches!(error.exit(), Exit::Ok | Exit::Usage | Exit::Interrupted) {
            return error;
        }

        let expiry_hint = target.and_then(|target| {
            let cluster = Self::recorded(session, target).ok()?;
            let (cause, advice) = certificates::describe_expired(cluster.dir(), &cluster.certificate_plan())?;
            let hint = format!("in cluster {}, {cause}; {advice}", cluster.dir().cluster());
            // The advised command needs this invocation's options to reach the same cluster.
            Some(session.ui.caller.complete(&hint))
        });
        match expiry_hint {
            Some(hint) => error.hint(hint),
            None if certificates::reports_expiry(&error.render()) => error.hint(certificates::REMOTE_EXPIRY_ADVICE),
            None => error,
        }
    }

    /// Returns the nodes as an Ansible inventory.
    pub(crate) fn inventory(&self) -> AnsibleInventory {
        match self {
            Self::Local(dir, topology) => local::ansible_inventory(dir, topology),
            Self::Hosts(target) => inventory::from_hosts(&target.dir, &target.hosts, &target.state),
            Self::Aws(target) => target.inventory(),
        }
    }

    /// Notes a complete backup, so that `up` can name it after a loss. `taken` is in seconds since 1970.
    pub(crate) fn note_backup(&self, file_or_url: &str, taken: u64) {
        let location = match std::fs::canonicalize(file_or_url) {
            Ok(path) => path.display().to_string(),
            Err(_) => file_or_url.to_owned(),
        };
        BackupNote { location, taken }.save(self.dir());
    }

    /// Returns the directory that holds the cluster's secrets.
    pub(crate) fn dir(&self) -> &ClusterDir {
        match self {
            Self::Local(dir, _) => dir,
            Self::Hosts(target) => &target.dir,
            Self::Aws(target) => &target.dir,
        }
    }

    pub(crate) fn nodes(&self) -> Vec<ClusterNode> {
        let topology = match self {
            Self::Local(_, topology) => topology,
            Self::Hosts(target) => target.hosts.topology(),
            Self::Aws(target) => {
                let nodes = target.network.nodes().iter();
                let port = target.network.ports().api;
                return nodes.map(|node| ClusterNode::new(&node.name, &node.zone, (node.address, port))).collect();
            }
        };
        topology.nodes().iter().map(|node| ClusterNode::new(&node.name, &node.zone, node.api)).collect()
    }

    /// Returns the topology if the nodes' APIs are reachable from this machine, which in AWS they are not.
    pub(crate) fn reachable_topology(&self) -> Option<&Topology> {
        match self {
            Self::Local(_, topology) => Some(topology),
            Self::Hosts(target) => Some(target.hosts.topology()),
            Self::Aws(_) => None,
        }
    }

    /// Gets `path` from a node's API, or posts `body` to it, through Run Command. Only AWS has that.
    pub(crate) async fn call_without_tunnel<T: serde::de::DeserializeOwned>(
        &self,
        session: &Session,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<T, CommandError> {
        let Self::Aws(target) = self else { return Err(CommandError::failed("only nodes in AWS take commands")) };
        Box::pin(aws::call_any_node(session, target, path, body)).await
    }

    /// Runs a command that changes the cluster's directory. In AWS, it runs on the current state and under the lock.
    ///
    /// # Errors
    /// The command fails, or another operator has changed the cluster.
    pub(crate) async fn with_sync<T>(
        &self,
        session: &Session,
        command: impl AsyncFnOnce(&SyncedCluster<'_>) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let Self::Aws(target) = self else {
            return Box::pin(command(&SyncedCluster { handle: self, aws: None })).await;
        };
        let synced = async |aws: AwsCommand<'_>| command(&SyncedCluster { handle: self, aws: Some(aws) }).await;
        Box::pin(aws::in_transaction(session, target, SecretUse::Required, synced)).await
    }
}

impl SyncedCluster<'_> {
    /// Prepares the delivery of a change to the nodes. Call this before modifying the cluster's directory.
    ///
    /// # Errors
    /// The change could not be delivered, or a node is too old for it. Nothing was changed.
    pub(crate) async fn begin_change<'a>(
        &'a self,
        session: &'a Session,
        what: &AffectedCredentials,
    ) -> Result<CredentialChange<'a>, CommandError> {
        let change = match self.handle {
            ClusterHandle::Local(dir, topology) => CredentialChange::Local(dir, topology),
            ClusterHandle::Hosts(target) => {
                hosts::check_directory_is_current(session, target).await?;
                CredentialChange::Hosts(target)
            }
            ClusterHandle::Aws(_) => {
                let command = self.aws.expect("invariant: `with_sync` opens a transaction in AWS");
                CredentialChange::Aws(Box::new(CredentialDelivery::begin(command, what).await?))
            }
        };

        // A change must also work while no node can be asked, for example because the certificates have expired.
        let fetched =
            clock::until(clock::monotonic_now() + RELEASE_CHECK_TIMEOUT, Box::pin(change.fetch_metrics())).await;
        let responses = fetched.and_then(Result::ok).unwrap_or_default();
        releases::refuse_old_nodes(
            responses
                .iter()
                .filter_map(|(node, response)| Some((node.as_str(), metrics::parse_release(response.as_ref().ok()?)?))),
        )?;
        Ok(change)
    }
}

/// Updates this machine's copy of the target's tokens and certificates, if AWS holds them.
pub(crate) async fn refresh_credentials(session: &Session, target: &Target) {
    if let Ok(ClusterHandle::Aws(target)) = ClusterHandle::find(session, target) {
        aws::refresh_credentials(session, &target).await;
    }
}

impl CredentialChange<'_> {
    /// Has the running nodes reload the change, and returns their names.
    ///
    /// # Errors
    /// A machine could not be reached. The others have the change, and `cluster up` resumes.
    pub(crate) async fn reload_nodes(&self, session: &Session) -> Result<Vec<String>, CommandError> {
        match self {
            Self::Local(dir, topology) => Ok(launch::reload(dir, topology)),
            Self::Hosts(target) => hosts::deliver(session, target).await,
            Self::Aws(delivery) => delivery.deliver().await,
        }
    }

    /// Fetches the metrics in which the nodes report the credentials that they have loaded.
    pub(crate) async fn fetch_metrics(&self) -> Result<NodeMetrics, CommandError> {
        let clients = match self {
            Self::Local(dir, topology) => NodeClients::new(dir, topology)?,
            Self::Hosts(target) => NodeClients::new(&target.dir, target.hosts.topology())?,
            Self::Aws(delivery) => return delivery.fetch_metrics().await,
        };
        Ok(fetch_metrics(clients.all()).await)
    }

    /// Gives the load balancer time to show its new certificate.
    pub(crate) async fn await_balancer(&self) {
        if let Self::Aws(delivery) = self {
            delivery.await_balancer().await;
        }
    }
}
