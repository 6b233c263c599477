//! Connects to the account of a cluster, computes its desired resources, and records it in the state directory.
//!
//! `aws::definition` selects the cluster. Existing resources are never cached.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use certificates::write_private;
use infra::desired::{self, DesiredInputs};
use infra::network::{Network, NetworkSpec};
use infra::plan::with_manager_tag;
use infra::provider::aws::{Aws, AwsClients, AwsOptions, CallerIdentity};
use infra::resource::{DesiredResource, Kind};
use infra::spec::{self, Specification};
use infra::terraform::TERRAFORM;
use infra::topology::NodeName;
use infra::user_data::scripts::JobDigests;
use kvclient::Trust;
use kvnode_runtime::clock;

use super::binaries::{self, BinarySelector, HashedBinary, RecordedPrograms};
use super::failure::{self, CommandStage};
use super::state_dir;
use crate::aws::control::material::{self, ClusterDirMaterial};
use crate::aws::definition::{read_network, saved_spec_file};
use crate::context::{AwsEngine, AwsLocation, ClusterContext, Contexts};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::save_context;
use crate::session::Session;
use crate::state::{self, ClusterDir, secrets};
use crate::tools::digest;

pub(crate) use crate::aws::definition::{AwsTarget, resolve};

/// The file that holds the time when nodes were last retired.
pub(crate) const RETIRED_FILE: &str = "retired";

/// A connection to a cluster's AWS account, with the cluster's desired resources.
pub(crate) struct AwsConnection {
    pub(crate) cloud: Aws,
    /// The path and SHA-256 digest of the kvnode binary. Both are empty if none was found and none is needed.
    pub(crate) binary: HashedBinary,
    /// The path and digest of the kvctl for the nodes; `None` without backups, or if nothing is deployed.
    pub(crate) kvctl: Option<HashedBinary>,
    /// Like `kvctl`, for Prometheus.
    pub(crate) prometheus: Option<HashedBinary>,
    /// The identity of the AWS credentials.
    pub(crate) caller: CallerIdentity,
    pub(crate) desired: Vec<DesiredResource>,
    /// The engine that plans through this connection.
    pub(crate) engine: AwsEngine,
}

impl AwsConnection {
    fn with_binaries(self, target: &AwsTarget, binary: HashedBinary) -> Self {
        let job_programs = self.kvctl.iter().chain(&self.prometheus).cloned().collect();
        let material = ClusterDirMaterial::new(target.dir.clone(), binary.0.clone(), binary.1.clone());
        let cloud = self.cloud.with_material(Arc::new(material.with_job_programs(job_programs)));
        let connected = Self { cloud, binary, ..self };
        let desired = super::volumes::with_recorded_ids(target, connected.resources(&target.network));
        Self { desired, ..connected }
    }

    fn with_job_files(mut self, target: &AwsTarget) -> Self {
        let digests = self.job_digests();
        desired::add_job_files(&mut self.desired, &target.network, &self.caller.account, &digests);
        self
    }

    pub(crate) fn job_digests(&self) -> JobDigests {
        let digest = |program: &Option<HashedBinary>| program.clone().unwrap_or_default().1;
        JobDigests { kvctl: digest(&self.kvctl), prometheus: digest(&self.prometheus) }
    }

    /// Returns the desired resources with the engine's `ManagedBy` tag.
    pub(crate) fn managed_resources(&self) -> Vec<DesiredResource> {
        match self.engine {
            AwsEngine::Sdk => self.desired.clone(),
            AwsEngine::Terraform => with_manager_tag(TERRAFORM, &self.desired),
        }
    }

    /// Returns the URL at which clients reach the load balancer, if there is one.
    pub(crate) async fn endpoint(
        &self,
        target: &AwsTarget,
        stage: CommandStage,
    ) -> Result<Option<String>, CommandError> {
        let host = self.cloud.balancer_host(&target.network.name("alb")).await;
        let host = host.map_err(|failure| failure::from_call(&failure, &target.network, stage))?;
        Ok(host.map(|host| target.endpoint(&host)))
    }

    /// Returns the desired resources of another network, for the same account and binary.
    pub(crate) fn resources(&self, network: &Network) -> Vec<DesiredResource> {
        let inputs = DesiredInputs { account: self.caller.account.clone(), artifact_sha256: self.binary.1.clone() };
        desired::resources(network, &inputs)
    }
}

impl AwsTarget {
    /// Connects to AWS and checks the credentials' account. The connection has no binaries or desired resources yet.
    pub(crate) async fn connect_to_account(&self, session: &Session) -> Result<AwsConnection, CommandError> {
        let clients = AwsClients::connect(&client_options(session, &self.network)).await.map_err(|error| {
            CommandError::failed(error.to_string()).because_of_source(&error).hint("nothing was changed")
        })?;
        let caller = clients
            .caller()
            .await
            .map_err(|failure| failure::from_call(&failure, &self.network, CommandStage::Untouched))?;
        self.refuse_other_account(&caller)?;
        session.ui.caller.set_aws_location(self.location(&caller, AwsEngine::Sdk));

        // This connection uploads no kvnode, so the binary's path and digest are empty.
        let material = ClusterDirMaterial::new(self.dir.clone(), PathBuf::new(), String::new());
        let cloud = Aws::new(clients, Arc::new(material));
        Ok(AwsConnection {
            cloud,
            binary: Default::default(),
            kvctl: None,
            prometheus: None,
            caller,
            desired: Vec::new(),
            engine: AwsEngine::Sdk,
        })
    }

    /// Connects to AWS, checks the caller's identity, selects the instances' programs and computes the desired
    /// resources. `binary` is the kvnode that the operator named, if any.
    ///
    /// # Errors
    /// Credentials are missing or for another account (exit 15), AWS is unreachable, or the instances could not run the
    /// binary.
    pub(crate) async fn connect(
        &self,
        session: &Session,
        binary: Option<&Path>,
    ) -> Result<AwsConnection, CommandError> {
        let connected = self.connect_to_account(session).await?;
        let selector =
            BinarySelector { session, target: self, cloud: &connected.cloud, account: &connected.caller.account };
        let (kvnode_path, kvnode_digest) = Box::pin(selector.select_kvnode(binary)).await?;
        let kvctl = Box::pin(selector.select_kvctl(&kvnode_path)).await?;
        let prometheus = Box::pin(selector.select_prometheus()).await?;
        let connected = AwsConnection { kvctl, prometheus, ..connected };
        Ok(connected.with_binaries(self, (kvnode_path, kvnode_digest)).with_job_files(self))
    }

    /// Like [`AwsTarget::connect`], with the programs that the cluster's state names. It does not download them.
    ///
    /// # Errors
    /// See [`AwsTarget::connect`].
    pub(crate) async fn connect_with_recorded_programs(
        &self,
        session: &Session,
    ) -> Result<AwsConnection, CommandError> {
        let RecordedPrograms { kvnode, kvctl, prometheus } = binaries::recorded_programs(self)?;
        let connected = AwsConnection { kvctl, prometheus, ..self.connect_to_account(session).await? };
        Ok(connected.with_binaries(self, kvnode.unwrap_or_default()).with_job_files(self))
    }

    /// Like [`AwsTarget::connect`], for commands that upload no binary. If none is found, its S3 object is omitted from
    /// the desired resources.
    ///
    /// # Errors
    /// See [`AwsTarget::connect`].
    pub(crate) async fn connect_without_binary(&self, session: &Session) -> Result<AwsConnection, CommandError> {
        // An empty path and digest stand for a kvnode that was not found.
        let binary = binaries::find_cluster_kvnode(session, self).unwrap_or_default();
        let mut connected = self.connect_to_account(session).await?.with_binaries(self, binary);
        let (_, digest) = &connected.binary;
        if digest.is_empty() {
            connected.desired.retain(|resource| resource.key.kind != Kind::Object);
        }
        Ok(connected)
    }

    fn location(&self, caller: &CallerIdentity, engine: AwsEngine) -> AwsLocation {
        AwsLocation { account: caller.account.clone(), region: self.network.region().to_owned(), engine }
    }

    fn refuse_other_account(&self, caller: &CallerIdentity) -> Result<(), CommandError> {
        let specified = self.network.draft().account.as_deref().map(|account| (account, "cluster.yaml"));
        let recorded = self.pinned.as_ref().map(|location| (location.account.as_str(), "its context"));
        for (account, source) in specified.into_iter().chain(recorded) {
            if account != caller.account {
                let message = format!(
                    "these credentials are for account {}, but cluster {} is in account {account} ({source})",
                    caller.account, self.name
                );
                return Err(CommandError::new(Exit::Credentials, message)
                    .hint(
                        "nothing was changed; choose other credentials with AWS_PROFILE, or `profile` in cluster.yaml",
                    )
                    .hint("for a cluster of the same name in another account, set `account` in its cluster.yaml"));
            }
        }
        Ok(())
    }

    /// Asks the operator to confirm the changes that were just shown.
    pub(crate) fn confirm_change(&self, session: &Session) -> Result<(), CommandError> {
        session.ui.confirm(&format!("This changes cluster {}", self.name), self.name.as_str())
    }

    /// Returns the client URL of the load balancer at `host`, with a name that its certificate covers.
    pub(crate) fn endpoint(&self, host: &str) -> String {
        let host = self.network.client_host().unwrap_or(host);
        format!("https://{host}:{}", self.network.draft().listener_port())
    }

    /// Saves the specification and the context, so that later commands need no file. `endpoint` is the load balancer's
    /// URL.
    ///
    /// # Errors
    /// The state directory cannot be written.
    pub(crate) fn save_state(
        &self,
        session: &Session,
        caller: &CallerIdentity,
        engine: AwsEngine,
        endpoint: Option<String>,
    ) -> Result<(), CommandError> {
        // A directory that is saved without its context would later be read with the other cluster's endpoint.
        let contexts = Contexts::load(&session.settings.state_dir)?;
        contexts.check_name_is_free(&self.state_entry.label, "aws")?;

        ClusterDir::ensure_dir(self.dir.root())?;
        let location = self.location(caller, engine);
        state_dir::save_location(&self.state_entry, &location)?;

        self.save_specification()?;

        let context = ClusterContext {
            provider: "aws".to_owned(),
            cluster: self.state_entry.label.clone(),
            endpoints: endpoint.into_iter().collect(),
            ca_file: self.trust_setting(),
            token_file: self.dir.admin_token_file(),
            aws: Some(location),
        };
        save_context::save(session, &self.state_entry.label, context)
    }

    /// Returns the network with its derived CIDR blocks written out, so that adding zones later moves no subnet. If
    /// that form is not valid, the network is returned as given.
    pub(crate) fn settled_network(&self) -> Network {
        Network::parse_with(self.network.settled_draft(), self.network.existing().clone())
            .unwrap_or_else(|_| self.network.clone())
    }

    /// Returns the network that the last `up` saved in the state directory.
    ///
    /// # Errors
    /// No specification is saved, or it is not valid.
    pub(crate) fn saved_network(&self) -> Result<Network, CommandError> {
        read_network(&saved_spec_file(&self.dir))
    }

    /// Like [`Self::saved_network`], but returns the desired network if none can be read, as for a new cluster.
    pub(crate) fn saved_or_desired_network(&self) -> Network {
        self.saved_network().unwrap_or_else(|_| self.network.clone())
    }

    fn save_specification(&self) -> Result<(), CommandError> {
        let text = spec::render(&Specification::Aws(Box::new(self.settled_network())));
        let path = saved_spec_file(&self.dir);
        write_private(&path, text.as_bytes())
            .map_err(|error| CommandError::failed(error.to_string()).because_of_source(&error))
    }

    /// Returns the context's `ca_file`. It always includes the cluster's CA, because tunnels lead to the nodes.
    fn trust_setting(&self) -> PathBuf {
        let ca_file = secrets::ca_file(&self.dir);
        if self.network.draft().certificate.is_some() { Trust::SystemAndFile(ca_file).to_setting() } else { ca_file }
    }

    /// Like [`AwsTarget::save_state`], but keeps the context's endpoint, because clients use it during the change.
    ///
    /// # Errors
    /// The state directory cannot be written.
    pub(crate) fn save_state_before_change(
        &self,
        session: &Session,
        caller: &CallerIdentity,
        engine: AwsEngine,
    ) -> Result<(), CommandError> {
        let contexts = Contexts::load(&session.settings.state_dir)?;
        let context = contexts.contexts.get(&self.state_entry.label);
        let endpoint = context.and_then(|context| context.endpoints.first().cloned());
        self.save_state(session, caller, engine, endpoint)
    }

    /// Creates the cluster's missing secrets. `exists` is true if AWS already holds copies.
    ///
    /// # Errors
    /// See [`material::ensure_secrets`].
    pub(crate) fn ensure_secrets(&self, exists: bool) -> Result<(), CommandError> {
        if exists {
            state_dir::copy_legacy_secrets(&self.state_entry)?;
        }
        Ok(material::ensure_secrets(&self.dir, &self.network, exists)?)
    }

    /// Returns an identifier that is stable until volumes are deleted: the hashes of the CA certificate and of the time
    /// when nodes were last retired.
    ///
    /// # Errors
    /// One of these files cannot be read.
    pub(crate) fn lineage(&self) -> Result<String, CommandError> {
        let retired_file = self.dir.root().join(RETIRED_FILE);
        let retired_hash = if retired_file.exists() { digest::sha256(&retired_file)? } else { String::new() };
        Ok(digest::sha256(&secrets::ca_file(&self.dir))? + &retired_hash)
    }

    /// Deletes the secrets of nodes whose volumes are gone, and changes the lineage. A node that is added again gets a
    /// new key, and EC2 does not treat the request for its volume as a retry for the deleted one.
    ///
    /// # Errors
    /// The cluster's directory cannot be written.
    pub(crate) fn retire_nodes(&self, nodes: &[NodeName]) -> Result<(), CommandError> {
        nodes.iter().try_for_each(|node| secrets::remove_node_certificate(&self.dir, node))?;
        let now = clock::wall_micros().to_string();
        Ok(write_private(&self.dir.root().join(RETIRED_FILE), now.as_bytes()).map_err(state::Error::from)?)
    }

    /// Deletes the context and the cluster's directory with its secrets.
    ///
    /// # Errors
    /// A file could not be removed. A second call resumes.
    pub(crate) fn delete_local_state(&self, session: &Session) -> Result<(), CommandError> {
        Contexts::delete_own(&session.settings.state_dir, &self.state_entry.label, "aws")?;
        if self.dir.root().exists() {
            let lock = self.dir.lock()?;
            self.dir.remove(&lock)?;
        }
        Ok(())
    }
}

/// Returns the AWS client options for a network.
pub(crate) fn client_options(session: &Session, network: &Network) -> AwsOptions {
    let mut options = AwsOptions::new(network.region());
    options.profile.clone_from(&network.draft().profile);
    apply_settings(session, &mut options);
    options
}

/// Returns a placeholder network in `region`, or else in the configured one. A command that reads a whole account has
/// no cluster, but connecting to AWS takes the region and the profile from a network.
pub(crate) async fn network_in_region(region: Option<&str>, profile: Option<&str>) -> Result<Network, CommandError> {
    let region = match region {
        Some(region) => region.to_owned(),
        None => infra::provider::aws::configured_region().await.ok_or_else(|| {
            CommandError::usage("no AWS region is set").hint("add --region REGION, or set AWS_REGION")
        })?,
    };
    let draft = NetworkSpec { profile: profile.map(str::to_owned), ..NetworkSpec::for_region(&region) };
    Network::parse(draft).map_err(|_| {
        CommandError::usage(format!("{region:?} is not an AWS region")).hint("for example: --region eu-west-1")
    })
}

/// Applies the AWS client settings from the environment.
pub(crate) fn apply_settings(session: &Session, options: &mut AwsOptions) {
    let settings = &session.settings.aws;
    options.ca_bundle.clone_from(&settings.ca_bundle);
    options.loopback_only = settings.loopback_only;
    options.haste = settings.haste;
    options.rate = settings.rate.unwrap_or(options.rate);
    options.call_timeout = settings.call_timeout.unwrap_or(options.call_timeout);
}
