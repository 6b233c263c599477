//! Loads an AWS cluster and its desired network. A file overrides the recorded `cluster.yaml`, which overrides the
//! default network.
//!
//! AWS is not called, so a build without the feature `aws` can still check a specification.

pub(crate) mod state_dirs;

use infra::desired::{self, DesiredInputs, operator_policy};
use infra::network::{ExistingResources, Network, NetworkSpec};
use infra::observed::ObservedCluster;
use infra::resource::{Bucket, Kind, Spec};
use infra::spec::Specification;
use infra::topology::{ClusterName, NodeName};
use serde_json::{Map, json};

use self::state_dirs::{AwsClusterDir, AwsClusterDirs};
pub(crate) use self::state_dirs::{read_network, saved_spec_file};
use crate::context::{AwsLocation, Contexts};
use crate::error::CommandError;
use crate::lifecycle::layout::invalid_spec_error;
use crate::lifecycle::request::ClusterRequest;
use crate::nodes::inventory::{AnsibleInventory, InventoryCluster};
use crate::nodes::node_settings;
use crate::nodes::shared_settings::NodeSettings;
use crate::session::Session;
use crate::state::{ClusterDir, read_bounded};

/// The file in a cluster's directory with the settings that new instances get.
pub(crate) const NODE_SETTINGS_FILE: &str = "node-settings.toml";
/// Size limit of a settings file in bytes, because it is sent inside an SSM command.
pub(crate) const MAX_SETTINGS_BYTES: u64 = 16 * 1024;

/// An IAM role that a cluster uses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IamRole {
    /// The nodes' IAM role, in `instance_profile`.
    Nodes,
    /// The IAM role for flow logs, in `flow_log_role`.
    FlowLogs,
}

/// The AWS cluster that a command operates on.
#[derive(Clone)]
pub(crate) struct AwsTarget {
    /// The cluster's name, in the form `project-environment`.
    pub(crate) name: ClusterName,
    /// The desired network.
    pub(crate) network: Network,
    /// The directory with the specification and the secrets.
    pub(crate) dir: ClusterDir,
    /// The account and region in which the cluster was created, if recorded.
    pub(crate) pinned: Option<AwsLocation>,
    /// The cluster's entry among this machine's AWS state directories.
    pub(crate) state_entry: AwsClusterDir,
    /// The `node_settings` of the given file. `network` has the recorded ones, until a roll has tried these.
    pub(crate) declared_settings: Option<NodeSettings>,
    /// Whether the given file has `version`.
    pub(crate) is_release_pinned: bool,
}

/// Combines a request with the cluster's saved state.
///
/// # Errors
/// The cluster is unknown, or the request is invalid.
pub(crate) fn resolve(session: &Session, request: &ClusterRequest) -> Result<AwsTarget, CommandError> {
    let contexts = Contexts::load(&session.settings.state_dir)?;
    let aws_dirs = AwsClusterDirs::load(session, &contexts)?;
    let (network, state_entry) = match request.specification() {
        Some(Specification::Aws(network)) => {
            ((**network).clone(), aws_dirs.for_network(network, Some(&request.label))?)
        }
        _ => load_saved(request, &aws_dirs)?,
    };

    let mut draft = request.layout.apply_to_network(network.draft().clone())?;
    // The Prometheus path is relative to the given file. It is resolved now, because later commands read a copy of
    // that file in another directory.
    if let Some((file, path)) = request.file.as_ref().zip(draft.prometheus_path()) {
        draft.prometheus = Some(file.resolve_path(path).display().to_string());
    }

    // A failed read is ignored, because a new cluster has no saved specification.
    let mut existing = network.existing().clone();
    if let Ok(saved) = read_network(&saved_spec_file(&state_entry.dir)) {
        inherit_saved_settings(&mut draft, &mut existing, &saved, &state_entry.dir)?;
    } else if let Some(declared) = request.node_settings() {
        draft.node_settings = node_settings::lines(declared).join("\n");
    }

    let network = Network::parse_with(draft, existing).map_err(|problems| invalid_spec_error(&problems))?;
    let name: ClusterName = network.cluster().parse().expect("invariant: a network's cluster is a cluster name");
    session.ui.caller.set_cluster(&state_entry.label);
    Ok(AwsTarget {
        dir: state_entry.dir.clone(),
        pinned: state_entry.pinned.clone(),
        declared_settings: request.node_settings().cloned(),
        is_release_pinned: request.file.as_ref().is_some_and(|file| file.version.is_some()),
        name,
        network,
        state_entry,
    })
}

/// Carries over the addresses, the backups and the deletion protection from `saved`, and the node settings from `dir`.
fn inherit_saved_settings(
    draft: &mut NetworkSpec,
    existing: &mut ExistingResources,
    saved: &Network,
    dir: &ClusterDir,
) -> Result<(), CommandError> {
    existing.keep_addresses(draft, saved);
    // A file that does not mention a safeguard must not turn it off.
    draft.backups = draft.backups.take().or_else(|| saved.draft().backups.clone());
    draft.deletion_protection = draft.deletion_protection.or(saved.draft().deletion_protection);

    let settings = read_bounded(&dir.root().join(NODE_SETTINGS_FILE), MAX_SETTINGS_BYTES)?;
    draft.node_settings = String::from_utf8_lossy(&settings.unwrap_or_default()).into_owned();
    Ok(())
}

/// Returns the cluster's saved network and its directory. Only the default cluster needs no saved specification.
fn load_saved(request: &ClusterRequest, aws_dirs: &AwsClusterDirs) -> Result<(Network, AwsClusterDir), CommandError> {
    if let Some(state_entry) = aws_dirs.find_by_label(&request.label) {
        let path = saved_spec_file(&state_entry.dir);
        if path.exists() {
            return Ok((read_network(&path)?, state_entry.clone()));
        }
    }

    let name = request.cluster_name()?;
    let default = Network::parse(NetworkSpec::default()).expect("invariant: the default network can be built");
    if name.as_str() == default.cluster() {
        let state_entry = aws_dirs.for_network(&default, Some(&request.label))?;
        return Ok((default, state_entry));
    }
    Err(CommandError::usage(format!("this machine does not know the AWS cluster {name}"))
        .hint("give its specification with -f cluster.yaml, or list the known clusters: kvctl cluster list"))
}

impl AwsTarget {
    /// The target for a network that no file describes yet.
    #[cfg(feature = "aws")]
    pub(crate) fn unrecorded(session: &Session, network: &Network) -> Result<Self, CommandError> {
        let state_entry =
            AwsClusterDirs::load(session, &Contexts::load(&session.settings.state_dir)?)?.for_network(network, None)?;
        let name = network.cluster().parse().expect("invariant: a network's cluster is a cluster name");
        let dir = state_entry.dir.clone();
        Ok(Self {
            dir,
            pinned: None,
            declared_settings: None,
            is_release_pinned: false,
            name,
            network: network.clone(),
            state_entry,
        })
    }

    /// Whether this machine has the specification that `up` last applied.
    pub(crate) fn is_recorded(&self) -> bool {
        saved_spec_file(&self.dir).exists()
    }

    /// Returns the network to compare `observed` with, which may be a new cluster's or an older one's.
    pub(crate) fn network_for(&self, observed: &ObservedCluster) -> Network {
        let may_write_backups =
            |spec: &Spec| matches!(spec, Spec::Role(role) if role.policies.contains_key(desired::BACKUP_POLICY));
        // The bucket outlasts the backups, so it decides only if the role is not the cluster's own.
        let has_backups = if self.network.existing().instance_profile.is_some() {
            observed.of(Kind::Bucket).any(|bucket| bucket.role() == Some(Bucket::BACKUPS_ROLE))
        } else {
            observed.found.iter().any(|found| may_write_backups(&found.spec))
        };
        let network = self.network.clone();
        if has_backups && !self.is_recorded() { network.with_backups_by_default() } else { network }
    }

    /// The cluster as an Ansible inventory, with the private addresses of its nodes.
    pub(crate) fn inventory(&self) -> AnsibleInventory {
        let network = &self.network;
        let draft = self.network.draft();
        let cluster = InventoryCluster {
            cluster: self.name.to_string(),
            ports: draft.ports,
            replicas: draft.replicas,
            partitions: draft.partitions,
            nodes: network.nodes().iter().map(|node| (node.name.clone(), node.zone.clone(), node.address)).collect(),
        };
        let host_variables = |name: &NodeName| {
            let node = network.nodes().iter().find(|node| node.name == *name);
            Map::from_iter([("ansible_host".to_owned(), json!(node.map(|node| node.address)))])
        };
        cluster.inventory(&self.dir, host_variables)
    }

    /// Returns the permissions policy that an existing role needs, or with `trust` its trust policy.
    ///
    /// # Errors
    /// The account is not known, or the document is not JSON.
    pub(crate) fn role_policy(&self, role: IamRole, trust: bool) -> Result<serde_json::Value, CommandError> {
        let account = self.pinned.as_ref().map(|location| &location.account).or(self.network.draft().account.as_ref());
        let account = account.cloned().ok_or_else(|| {
            CommandError::usage("a role's policy names the AWS account, which is not known")
                .hint("set `account` in cluster.yaml")
        })?;

        // No policy depends on the checksum of the binary.
        let inputs = DesiredInputs { account, artifact_sha256: String::new() };
        let role = match role {
            IamRole::Nodes if self.is_recorded() => desired::existing_nodes_role(&self.network, &inputs),
            IamRole::Nodes => desired::existing_nodes_role(&self.network.clone().with_backups_by_default(), &inputs),
            IamRole::FlowLogs => desired::flow_logs_role(&self.network, &inputs),
        };
        let text = if trust { role.trust } else { desired::merged_policy(&role) };
        serde_json::from_str(&text).map_err(|error| CommandError::failed("cannot print the policy").because(&error))
    }

    /// The IAM policy that an operator of the cluster needs, or one part of it.
    /// With `shared`, it also covers the Parameter Store secrets of release 0.3.0 and the key of `share --kms-key`.
    pub(crate) fn operator_policy(&self, part: Option<desired::PolicyPart>, shared: bool) -> serde_json::Value {
        let pinned = self.pinned.as_ref().map(|location| location.account.as_str());
        let any_account = "*";
        let account = pinned.or(self.network.draft().account.as_deref()).unwrap_or(any_account);
        match part {
            Some(part) => part.policy(&self.network, account, shared),
            None => operator_policy(&self.network, account, shared),
        }
    }
}
