//! Runs Terraform for one cluster: its workspace, its state bucket, and observations of its resources.
//!
//! Its callers evaluate the plans.

use std::path::Path;
use std::time::{Duration, Instant};

use infra::observed::ObservedCluster;
use infra::plan::{ResourceComparison, RoleUpgrade, is_machine_of};
use infra::provider::CloudFailure;
use infra::provider::aws::AwsClients;
use infra::provider::aws::{StateBucket, StateBucketStatus};
use infra::resource::Role;
use infra::terraform::{LockInfo, MAX_LOCK_BYTES, RepairScope, StateBackend, certificate};
use infra::topology::NodeName;
use kvnode_runtime::clock;
use parking_lot::Mutex;

use super::progress::TerraformDisplay;
use super::variables::{self, MissingSecrets};
use super::{exchanged_volumes, failure, state_file, validation_record};
use crate::aws::account::binaries::BinarySelector;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure as aws_failure;
use crate::aws::account::failure::CommandStage;
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::state::{AwsCommand, Transaction};
use crate::aws::terraform::{PlanMode, RunControl, TerraformPlanFile, TerraformWorkspace};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::session::Session;
use crate::state::{ClusterDir, ClusterLock};

/// The Terraform workspace's directory, relative to the cluster's directory.
const WORKSPACE_DIR: &str = "terraform";
/// The file in which Terraform leaves a state that it cannot upload.
const UNSAVED_STATE_FILE: &str = "errored.tfstate";

/// The default timeout. Load balancers, gateways and their network interfaces take minutes.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The `total` of an operation whose progress line counts no resources.
pub(super) const NO_RESOURCE_COUNT: usize = 0;

/// The options that every run of Terraform takes.
#[derive(Clone, Copy, Default)]
pub(crate) struct TerraformSetup<'a> {
    /// The path of the Terraform binary, if one was given.
    pub(crate) terraform: Option<&'a Path>,
    pub(crate) kvnode: BinaryUse<'a>,
    pub(crate) timeout: Option<Duration>,
}

/// Whether a run deploys kvnode.
#[derive(Clone, Copy, Default)]
pub(crate) enum BinaryUse<'a> {
    #[default]
    None,
    /// Holds its path, if one was given.
    Required(Option<&'a Path>),
    /// The programs that the cluster's state names, whatever this machine has.
    Recorded,
}

impl<'a> TerraformSetup<'a> {
    pub(super) fn of_up(options: &'a UpOptions) -> Self {
        let kvnode = BinaryUse::Required(options.kvnode.as_deref());
        Self { terraform: options.tools.terraform.as_deref(), kvnode, timeout: options.timeout }
    }
}

/// The state against which Terraform plans.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StateSource {
    Bucket,
    /// The state bucket does not exist yet.
    Empty,
}

impl StateSource {
    pub(super) fn of(bucket: &StateBucketStatus) -> Self {
        if *bucket == StateBucketStatus::Absent { Self::Empty } else { Self::Bucket }
    }
}

/// Runs Terraform for one cluster. The cluster's lock excludes other kvctl processes on this machine.
pub(crate) struct TerraformDriver<'a> {
    pub(super) session: &'a Session,
    pub(super) target: &'a AwsTarget,
    pub(super) connected: AwsConnection,
    pub(super) workspace: TerraformWorkspace,
    pub(super) backend: StateBackend,
    pub(super) bucket: StateBucket,
    /// Limits every plan of the desired resources.
    pub(super) repair_scope: Option<RepairScope>,
    /// The ARN of the certificate that this run has imported.
    pub(super) imported_certificate: Mutex<Option<String>>,
    pub(super) began: Instant,
    deadline: Instant,
    /// `None` in a stage of a command that already holds the lock.
    _lock: Option<ClusterLock>,
}

impl<'a> TerraformDriver<'a> {
    /// Finds Terraform, connects to AWS and prepares the workspace.
    ///
    /// # Errors
    /// No usable Terraform or credentials were found, or another kvctl holds the lock. Nothing was changed.
    pub(crate) async fn begin(
        session: &'a Session,
        target: &'a AwsTarget,
        setup: TerraformSetup<'_>,
    ) -> Result<Self, CommandError> {
        Self::open(session, target, setup, |dir| Ok(Some(dir.lock()?))).await
    }

    /// Like [`TerraformDriver::begin`], but for one stage of a running command, with its own network and deadline.
    pub(super) async fn for_stage(command: AwsCommand<'a>, setup: TerraformSetup<'_>) -> Result<Self, CommandError> {
        Self::open(command.session, command.target, setup, |_| Ok(None)).await
    }

    /// Finds Terraform, connects to AWS and prepares the workspace. The driver holds any lock that `take_lock` returns.
    async fn open(
        session: &'a Session,
        target: &'a AwsTarget,
        setup: TerraformSetup<'_>,
        take_lock: fn(&ClusterDir) -> Result<Option<ClusterLock>, CommandError>,
    ) -> Result<Self, CommandError> {
        let began = clock::monotonic_now();
        enforce_loopback_only(session)?;
        let settings = &session.settings;
        let binary = super::find_binary(session, setup.terraform).await;
        let binary = binary.map_err(|error| failure::from_terraform(&error, "version"))?;
        let binary = binary.with_profile(target.network.draft().profile.as_deref());

        let mut connected = match setup.kvnode {
            BinaryUse::Required(path) => target.connect(session, path).await?,
            BinaryUse::Recorded => {
                let connected = target.connect_with_recorded_programs(session).await?;
                let AwsConnection { cloud, caller, .. } = &connected;
                Box::pin(BinarySelector { session, target, cloud, account: &caller.account }.download_recorded())
                    .await?;
                connected
            }
            BinaryUse::None => target.connect_without_binary(session).await?,
        };
        connected.engine = AwsEngine::Terraform;
        ClusterDir::ensure_dir(target.dir.root())?;
        let lock = take_lock(&target.dir)?;

        let backend = StateBackend::of(&target.network, &connected.caller.account);
        let endpoint = settings.aws.endpoint.as_deref();
        let is_plain_http = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        let bucket = StateBucket {
            name: backend.bucket.clone(),
            tags: backend.tags(),
            // The policy requires TLS, so it would lock out a plain HTTP endpoint.
            policy: if is_plain_http { None } else { Some(backend.policy()) },
        };

        let dir = target.dir.root().join(WORKSPACE_DIR);
        let s3_path_style = endpoint.is_some();
        let workspace = TerraformWorkspace::prepare(&dir, binary, &backend, s3_path_style);
        let workspace = workspace.map_err(|error| failure::from_terraform(&error, "prepare"))?;
        if !target.network.balancer_shares_node_subnet() {
            workspace.start_balancer_early().map_err(|error| failure::from_terraform(&error, "prepare"))?;
        }

        let deadline = began + setup.timeout.unwrap_or(DEFAULT_TIMEOUT);
        Ok(Self {
            session,
            target,
            connected,
            workspace,
            backend,
            bucket,
            repair_scope: None,
            imported_certificate: Mutex::default(),
            began,
            deadline,
            _lock: lock,
        })
    }

    pub(crate) fn account(&self) -> &str {
        &self.connected.caller.account
    }

    /// Returns the time until the deadline.
    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(clock::monotonic_now())
    }

    /// Observes the cluster and compares it with the desired resources.
    pub(super) async fn observe(&self, stage: CommandStage) -> Result<ObservedPlan, CommandError> {
        observe::plan(self.target, &self.connected, stage).await
    }

    /// Returns whether the state bucket exists and which settings it lacks.
    ///
    /// # Errors
    /// The bucket has another owner (exit 13), or cannot be read.
    pub(super) async fn bucket_status(&self) -> Result<StateBucketStatus, CommandError> {
        let status = self.bucket.observe(self.connected.cloud.clients()).await;
        status.map_err(|error| failure::from_bucket(&error, &self.target.network, CommandStage::Untouched))
    }

    /// Creates the state bucket or adds its missing settings.
    ///
    /// # Errors
    /// The errors of [`TerraformDriver::bucket_status`], or the bucket cannot be created. A second call resumes.
    pub(super) async fn ensure_bucket(&self) -> Result<(), CommandError> {
        let stage = CommandStage::Changed("kvctl terraform bootstrap");
        let made = self.bucket.ensure(self.connected.cloud.clients()).await;
        made.map_err(|error| failure::from_bucket(&error, &self.target.network, stage))
    }

    /// Returns the state's lock, or `None` if it is unlocked.
    ///
    /// # Errors
    /// The lock cannot be read.
    pub(crate) async fn state_lock(&self) -> Result<Option<LockInfo>, CommandError> {
        let clients = self.connected.cloud.clients();
        let read = read_lock(clients, &self.bucket, &self.backend).await;
        read.map_err(|failure| aws_failure::from_call(&failure, &self.target.network, CommandStage::Untouched))
    }

    /// Creates the missing secrets and writes the variables.
    ///
    /// # Errors
    /// A secret is lost, or the directory cannot be written.
    pub(super) fn write_variables(&self, aws_has_secrets: bool) -> Result<(), CommandError> {
        let variables =
            variables::build(self.session, self.target, &self.connected, MissingSecrets::Create { aws_has_secrets })?;
        self.workspace.write_variables(&variables).map_err(|error| failure::from_terraform(&error, "prepare"))
    }

    /// Like [`TerraformDriver::write_variables`], for a plan that is only shown or that destroys. A placeholder
    /// stands for each secret that is missing.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(super) fn write_variables_with_placeholders(&self) -> Result<(), CommandError> {
        let stand_in = self.workspace.stand_in().map_err(|error| failure::from_terraform(&error, "prepare"))?;
        let variables =
            variables::build(self.session, self.target, &self.connected, MissingSecrets::Placeholder(&stand_in))?;
        self.workspace.write_variables(&variables).map_err(|error| failure::from_terraform(&error, "prepare"))
    }

    /// Runs `terraform init`.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::init`].
    pub(super) async fn init(&self, source: StateSource) -> Result<(), CommandError> {
        let remote = source == StateSource::Bucket;
        self.with_progress("init", NO_RESOURCE_COUNT, async |control| self.workspace.init(remote, control).await).await
    }

    /// Runs `terraform plan`.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::plan`].
    pub(super) async fn plan(&self, mode: PlanMode) -> Result<TerraformPlanFile, CommandError> {
        self.with_progress("plan", NO_RESOURCE_COUNT, async |control| self.workspace.plan(mode, control).await).await
    }

    /// Writes the variables and blocks that depend on what exists in AWS, and on the addresses in the `state`.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(super) fn adapt_to_cluster(&self, observed: &ObservedCluster, state: &[String]) -> Result<(), CommandError> {
        let network = &self.target.network;
        let desired = self.connected.managed_resources();

        // Terraform must not upgrade an older role of the nodes, because the operator may not be allowed to change it.
        let upgrades = RoleUpgrade::find(&desired, observed);
        let is_current = |policy: &str| upgrades.iter().all(|upgrade| upgrade.policy != policy);
        let mut variables = serde_json::json!({
            "start_retired": is_current(Role::METRICS_POLICY),
            "keys_only_in_vpc": is_current(Role::VPC_POLICY),
        });

        let listed = || certificate::find_arn(&ResourceComparison::of(&desired, observed)).map(str::to_owned);
        if let Some(arn) = self.imported_certificate.lock().clone().or_else(listed) {
            variables["certificate_arn"] = arn.into();
        }

        // Obsolete DNS validation records leave the state without being deleted, as other certificates may need them.
        let records = validation_record::forget_others(state, validation_record::desired_key(&desired).as_deref());
        let blocks = records + &certificate::render_blocks(network, state);

        let failed = |error: crate::aws::terraform::Error| failure::from_terraform(&error, "plan");
        // An existing backup bucket stays even if backups are now off.
        self.workspace.keep_backup_bucket(state).map_err(failed)?;
        self.workspace.write_observed_variables(&variables).map_err(failed)?;
        self.workspace.write_removals(&blocks).map_err(failed)
    }

    /// Plans the desired resources, importing those that exist but are not in the state. The instances of `outdated`
    /// are replaced. Also returns the addresses of resources that were recreated by hand, which must leave the state.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::plan`].
    pub(super) async fn plan_desired(
        &self,
        observed: &ObservedCluster,
        outdated: &[NodeName],
        source: StateSource,
    ) -> Result<(TerraformPlanFile, Vec<String>), CommandError> {
        let failed = |error: crate::aws::terraform::Error| failure::from_terraform(&error, "plan");
        let desired = self.connected.managed_resources();
        let compared = ResourceComparison::of(&desired, observed);
        let state = if source == StateSource::Bucket { self.state_list().await? } else { Vec::new() };

        self.adapt_to_cluster(observed, &state)?;
        let missing_from_state = infra::terraform::find_orphans(&compared, &state);
        self.workspace.write_imports(&missing_from_state).map_err(failed)?;

        let replaced = infra::terraform::instances_to_replace(&compared, &state, outdated);
        let targets = self.repair_scope.as_ref().map_or(&[][..], |scope| &scope.targets);
        let planning = self.with_progress("plan", NO_RESOURCE_COUNT, async |control| {
            self.workspace.plan_changes(&replaced, targets, control).await
        });
        let file = planning.await?;
        if let Some(excess) = self.repair_scope.as_ref().and_then(|scope| scope.find_excess(&file.changes)) {
            let message = format!("the repair needs a person, because Terraform would also change {}", excess.address);
            return Err(CommandError::new(Exit::Findings, message).hint("to see the changes: kvctl cluster plan"));
        }

        let mut stale_addresses = infra::terraform::find_replaced_by_hand(&compared, &file.changes);
        let all_existing = infra::terraform::find_orphans(&compared, &[]);
        stale_addresses.extend(exchanged_volumes::find(&all_existing, &file.json));
        Ok((file, stale_addresses))
    }

    /// Returns the resource addresses in the state.
    ///
    /// # Errors
    /// The state cannot be read.
    pub(super) async fn state_list(&self) -> Result<Vec<String>, CommandError> {
        let clients = self.connected.cloud.clients();
        let addresses = match self.bucket.read(clients, &self.backend.key, state_file::MAX_STATE_BYTES).await {
            Ok(Some(bytes)) => state_file::addresses(&bytes),
            Ok(None) => Some(Vec::new()),
            Err(_) => None,
        };
        if let Some(addresses) = addresses {
            return Ok(addresses);
        }

        // Terraform may have a key for the state that kvctl lacks. Otherwise it reports why the state is unreadable.
        self.workspace.state_list().await.map_err(|error| failure::from_terraform(&error, "state list"))
    }

    /// Applies a plan. After the first Ctrl-C, running operations still finish. `operation` is `apply` or `destroy`,
    /// and selects the command that a failure advises. `on_error` gets Terraform's error before it is converted.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::apply`].
    pub(super) async fn apply(
        &self,
        transaction: &Transaction,
        operation: &'static str,
        planned: &TerraformPlanFile,
        on_error: impl FnOnce(&crate::aws::terraform::Error),
    ) -> Result<(), CommandError> {
        transaction.checkpoint().await?;
        self.session.interruption.end_orderly();
        let total = planned.changes.steps();
        let applying = self.with_progress(operation, total, async |control| {
            self.workspace.apply(&planned.file, control).await.inspect_err(on_error)
        });
        let applied = applying.await.inspect_err(|_| self.warn_of_unsaved_state());
        applied.map_err(|error| aws_failure::with_one_zone_advice(error, &self.target.network))
    }

    /// This is a warning and no hint, because the error of an expired lock takes the place of Terraform's.
    fn warn_of_unsaved_state(&self) {
        let path = self.workspace.folder().join(UNSAVED_STATE_FILE);
        if path.exists() {
            self.session.ui.warn(format!(
                "warning: Terraform could not save a state in S3, and has left it in {}\n         the next run finds \
                 the resources without it, and you can then delete the file",
                path.display()
            ));
        }
    }

    /// Makes this stage neither create nor destroy the instances and volumes of `nodes`. A later run imports them again
    /// if they are desired.
    ///
    /// # Errors
    /// The state or the workspace cannot be changed.
    pub(super) async fn stop_managing_nodes(
        &mut self,
        transaction: &Transaction,
        nodes: &[NodeName],
    ) -> Result<(), CommandError> {
        if nodes.is_empty() {
            return Ok(());
        }

        // Terraform creates only what is configured, and destroys only what is in its state, so the nodes leave both.
        self.connected.desired.retain(|resource| !is_machine_of(&resource.key, nodes));
        let written = self.workspace.write_stage_variables(&serde_json::json!({ "unmanaged_nodes": nodes }));
        written.map_err(|error| failure::from_terraform(&error, "prepare"))?;
        let mut addresses = self.state_list().await?;
        addresses.retain(|address| nodes.iter().any(|node| infra::terraform::is_machine_address(address, node)));
        if addresses.is_empty() { Ok(()) } else { self.state_rm(transaction, &addresses).await }
    }

    /// Removes addresses from the state.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::state_rm`].
    pub(super) async fn state_rm(&self, transaction: &Transaction, addresses: &[String]) -> Result<(), CommandError> {
        transaction.checkpoint().await?;
        self.with_progress("state rm", NO_RESOURCE_COUNT, async |control| {
            self.workspace.state_rm(addresses, control).await
        })
        .await
    }

    pub(super) async fn untaint(&self, transaction: &Transaction, address: &str) -> Result<(), CommandError> {
        transaction.checkpoint().await?;
        self.with_progress("untaint", NO_RESOURCE_COUNT, async |control| self.workspace.untaint(address, control).await)
            .await
    }

    /// Runs `work` on `total` resources and shows its progress. `name` is the operation in the display and in errors.
    pub(super) async fn with_progress<T>(
        &self,
        name: &'static str,
        total: usize,
        work: impl AsyncFnOnce(&mut RunControl<'_>) -> Result<T, crate::aws::terraform::Error>,
    ) -> Result<T, CommandError> {
        let mut display = TerraformDisplay::new(self.session, name, total);
        let heartbeats = display.heartbeats();
        let is_stop_requested = || self.session.interruption.is_requested();
        let mut sink = |event: &infra::terraform::TerraformEvent| display.handle_event(event);
        let mut control = RunControl { sink: &mut sink, asked: &is_stop_requested, deadline: Some(self.deadline) };
        let result = tokio::select! {
            result = work(&mut control) => result,
            never = heartbeats => match never {},
        };
        display.end(result.is_ok())?;
        result.map_err(|error| failure::from_terraform(&error, name))
    }
}

/// Enforces the loopback-only mode of tests for Terraform, which takes its endpoint from the environment.
fn enforce_loopback_only(session: &Session) -> Result<(), CommandError> {
    let aws = &session.settings.aws;
    if aws.loopback_only && !aws.endpoint.as_deref().is_some_and(infra::provider::aws::is_loopback) {
        return Err(CommandError::usage("KVCTL_AWS_LOOPBACK_ONLY is set and AWS_ENDPOINT_URL is not on loopback")
            .hint("nothing was changed"));
    }
    Ok(())
}

/// Returns the state's lock, or `None` if it is unlocked.
pub(super) async fn read_lock(
    clients: &AwsClients,
    bucket: &StateBucket,
    backend: &StateBackend,
) -> Result<Option<LockInfo>, CloudFailure> {
    let bytes = bucket.read(clients, &backend.lock_key(), MAX_LOCK_BYTES).await?;
    Ok(bytes.and_then(|bytes| LockInfo::parse(&bytes)))
}
