//! The commands that run an engine. Each loads the cluster, selects the engine, and opens a transaction if it may change
//! the cluster.
//!
//! Each also ends the event stream of `-o jsonl`, unless `cluster::change` has more to do after it.

use infra::network::Network;
use infra::provider::aws::configured_region;

use super::account::connection::{AwsTarget, resolve};
use super::account::daemon_record;
use super::account::placement::{PlacementPurpose, place_in_vpc};
use super::definition::{read_network, saved_spec_file};
use super::engine::terraform::driver::TerraformSetup;
use super::engine::{sdk, terraform};
use super::state::{AwsCommand, SecretUse, has_record, in_transaction, resolve_current};
use super::up::repair_only;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::options::{AdoptOptions, DownOptions, TerraformOptions, TerraformStep, ToolOptions, UpOptions};
use crate::lifecycle::partitions;
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::unfinished::repair_refusal;
use crate::lifecycle::up_report::{UpOutcome, with_end_event};
use crate::session::Session;

/// Loads the cluster. Warns if no file or record names its region and the default differs from the AWS configuration.
async fn load_cluster(
    session: &Session,
    request: &ClusterRequest,
    secrets: SecretUse,
) -> Result<AwsTarget, CommandError> {
    let target = Box::pin(resolve_current(session, request, secrets)).await?;
    let region = target.network.region();
    let uses_default_region = request.file.is_none() && target.pinned.is_none();
    if uses_default_region && let Some(configured) = configured_region().await.filter(|configured| configured != region)
    {
        session.ui.warn(format!(
            "warning: without a file the region is {region}, although your AWS configuration names {configured}\n         \
             to write a file for {configured}: kvctl cluster init --provider aws"
        ));
    }
    Ok(target)
}

/// Returns the engine from the command line, else the cluster's recorded engine, else the default.
fn select_engine(tools: &ToolOptions, target: &AwsTarget) -> AwsEngine {
    tools.engine.or(target.pinned.as_ref().map(|place| place.engine)).unwrap_or_default()
}

/// Plans `up` without changing anything.
pub(crate) async fn plan(
    session: &Session,
    request: &ClusterRequest,
    options: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let (target, engine) = Box::pin(load_for_up(session, request, options)).await?;
    match engine {
        AwsEngine::Sdk => Box::pin(sdk::plan::run(session, &target, options)).await,
        AwsEngine::Terraform => Box::pin(terraform::plan::run(session, &target, options)).await,
    }
}

pub(crate) async fn up(
    session: &Session,
    request: &ClusterRequest,
    options: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    let (target, engine) = Box::pin(load_for_up(session, request, options)).await?;
    let up = async |command: AwsCommand<'_>| super::up::run(command, engine, options).await;
    Box::pin(in_transaction(session, &target, SecretUse::Required, up)).await
}

/// Runs `up --repair-only`. The request only selects the cluster, whose recorded specification is used.
pub(crate) async fn repair(
    session: &Session,
    request: &ClusterRequest,
    options: &UpOptions,
) -> Result<Exit, CommandError> {
    let selected = load_cluster(session, request, SecretUse::Required).await?;
    if !has_record(&selected.dir)? {
        return Err(repair_refusal(&format!("{} has no state in {}", selected.name, selected.network.region())));
    }
    let recorded = resolve(session, &ClusterRequest::recorded(&selected.state_entry.label))?;
    let target = &Box::pin(place_in_vpc(session, recorded, PlacementPurpose::Inspect)).await?;

    // A schedule that lacks Terraform must fail now, and not only when an instance has.
    let engine = select_engine(&options.tools, target);
    terraform::check_binary(session, &ToolOptions { engine: Some(engine), ..options.tools.clone() }).await?;

    let repair = async |command: AwsCommand<'_>| repair_only::run(command, engine, options).await;
    Box::pin(in_transaction(session, target, SecretUse::Required, repair)).await
}

/// Loads the cluster with the specification that `up` would apply, and selects its engine.
async fn load_for_up(
    session: &Session,
    request: &ClusterRequest,
    options: &UpOptions,
) -> Result<(AwsTarget, AwsEngine), CommandError> {
    let tools = &options.tools;
    terraform::check_binary(session, tools).await?;

    // A dry run needs the nodes' secrets only under Terraform. The engine is known only once the cluster is loaded, so that
    // case loads it a second time.
    let secrets = if options.dry_run { SecretUse::IfCached } else { SecretUse::Required };
    let mut target = load_cluster(session, request, secrets).await?;
    let engine = select_engine(tools, &target);
    if options.dry_run && engine == AwsEngine::Terraform {
        target = Box::pin(resolve_current(session, request, SecretUse::OfNodes)).await?;
    }

    // `up` records this choice. A cluster from before the records is known by its binary, and keeps its settings.
    if !target.is_recorded() && daemon_record::recorded_digest(&target)?.is_none() {
        target.network = target.network.with_backups_by_default();
    }

    let purpose = PlacementPurpose::for_up(options.dry_run, options.review.saved.is_some());
    let target = Box::pin(place_in_vpc(session, target, purpose)).await?;
    daemon_record::check_declared_settings(&target)?;
    let spec = target.network.draft();
    partitions::warn_if_too_few(session, spec.partitions, spec.replicas, spec.zones.iter().map(|zone| zone.nodes));
    Ok((target, engine))
}

pub(crate) async fn down(
    session: &Session,
    request: &ClusterRequest,
    options: &DownOptions,
) -> Result<Exit, CommandError> {
    let remove = async |command: AwsCommand<'_>| {
        command.transaction.refuse_protected(options.dry_run).await?;
        super::down::run(command, select_engine(&options.tools, command.target), options).await
    };
    let command = async {
        terraform::check_binary(session, &options.tools).await?;
        let target = load_cluster(session, request, SecretUse::None).await?;
        in_transaction(session, &target, SecretUse::None, remove).await
    };
    with_end_event(session, Box::pin(command)).await
}

/// Runs `cluster adopt`, which moves a cluster to the other engine.
pub(crate) async fn adopt(
    session: &Session,
    request: &ClusterRequest,
    options: &AdoptOptions,
) -> Result<Exit, CommandError> {
    let command = async {
        let target = load_cluster(session, request, SecretUse::Required).await?;
        let target = Box::pin(place_in_vpc(session, target, PlacementPurpose::Inspect)).await?;
        let adopt = async |command: AwsCommand<'_>| terraform::adopt::run(command, options).await;
        in_transaction(session, &target, SecretUse::Required, adopt).await
    };
    with_end_event(session, Box::pin(command)).await
}

pub(crate) async fn status(session: &Session, request: &ClusterRequest) -> Result<Exit, CommandError> {
    let command = async {
        let target = load_cluster(session, request, SecretUse::IfCached).await?;
        let target = Box::pin(place_in_vpc(session, target, PlacementPurpose::Inspect)).await?;
        super::status::report::run(session, &target).await
    };
    with_end_event(session, Box::pin(command)).await
}

/// Assesses the nodes as [`status`] does, without printing a report. Returns `None` if the cluster has no instance.
pub(crate) async fn assess(
    session: &Session,
    request: &ClusterRequest,
) -> Result<Option<ClusterAssessment>, CommandError> {
    // Loading the shared state would change the state directory, which a command that is running may hold.
    let target = Box::pin(place_in_vpc(session, resolve(session, request)?, PlacementPurpose::Inspect)).await?;
    Box::pin(super::status::report::assess_nodes(session, &target)).await
}

/// Returns the network in the cluster's state, which any operator may have changed last.
pub(crate) async fn recorded_network(session: &Session, request: &ClusterRequest) -> Result<Network, CommandError> {
    let target = load_cluster(session, request, SecretUse::None).await?;
    let path = saved_spec_file(&target.dir);
    if !path.exists() {
        let message = format!("no specification of {} is recorded in {}", target.name, target.network.region());
        return Err(
            CommandError::usage(message).hint("to find the cluster: kvctl cluster list --provider aws --region REGION")
        );
    }
    read_network(&path)
}

/// Runs a subcommand of `kvctl terraform`. `destroy` is `cluster down` with that engine.
pub(crate) async fn terraform_step(
    session: &Session,
    request: &ClusterRequest,
    options: &TerraformOptions,
) -> Result<Exit, CommandError> {
    let tools = options.tools();
    let setup = TerraformSetup { terraform: options.terraform.as_deref(), ..TerraformSetup::default() };
    let find_cluster = async |secrets, purpose| {
        let target = load_cluster(session, request, secrets).await?;
        Box::pin(place_in_vpc(session, target, purpose)).await
    };

    match options.step.clone() {
        TerraformStep::Destroy { delete_data, dry_run, timeout } => {
            let options = DownOptions { delete_data, dry_run, timeout: Some(timeout), ..options.as_down() };
            let result = down(session, request, &options).await;
            result.map_err(|error| if delete_data { session.ui.caller.keep_deleting_data(error) } else { error })
        }
        TerraformStep::Variables { kvnode, out } => {
            let target = find_cluster(SecretUse::Required, PlacementPurpose::Plan).await?;
            Box::pin(terraform::variables::run(session, &target, kvnode.as_deref(), out.as_deref())).await
        }
        TerraformStep::Bootstrap { dry_run } => {
            let command = async {
                terraform::check_binary(session, &tools).await?;
                let target = find_cluster(SecretUse::None, PlacementPurpose::Inspect).await?;
                terraform::bootstrap::run(session, &target, setup, dry_run).await
            };
            with_end_event(session, Box::pin(command)).await
        }
        TerraformStep::Unlock { id } => {
            let command = async {
                terraform::check_binary(session, &tools).await?;
                let target = find_cluster(SecretUse::None, PlacementPurpose::Inspect).await?;
                let unlock = async |command: AwsCommand<'_>| terraform::unlock::run(command, setup, &id).await;
                in_transaction(session, &target, SecretUse::None, unlock).await
            };
            with_end_event(session, Box::pin(command)).await
        }
    }
}
