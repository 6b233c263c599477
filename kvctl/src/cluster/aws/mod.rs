//! Clusters in AWS. `target` connects to the account, `observation` observes and plans, and `apply` applies. Most
//! other files are one operation each.
//!
//! This file chooses between the SDK engine and `terraform`. Planning is in `infra`. An item that is exported here
//! needs a counterpart in `without_aws.rs`.

mod account;
mod change;
mod command;
mod engine;
mod list;
mod nodes;
mod observation;
mod resources;
mod rolling_restart;
mod safeguards;
mod state;
mod status;
mod verify;

use self::account::connection::AwsTarget;
use self::account::placement::{PlacementPurpose, place_in_vpc};
use self::command::{end_event_stream, end_stream_on_error, resolve_for_command};
use self::engine::sdk::{down, plan, up};
use self::engine::terraform;
use self::state::SecretUse;
use super::layout::LayoutOptions;
use super::options::{AdoptOptions, DownOptions, PlanOptions, ToolOptions, UpOptions};
use crate::cluster::lifecycle::{certificates, partitions};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;

pub(super) use account::connection::resolve;
pub(super) use account::placement::suggest_network;
pub(crate) use engine::terraform::{preview as terraform_preview, run_subcommand as terraform};
pub(super) use list::{clusters, discover};
pub(crate) use nodes::access::open as open_access;
pub(super) use nodes::credentials::CredentialDelivery;
pub(super) use nodes::logs::logs;
pub(super) use nodes::prometheus::open as open_prometheus;
pub(super) use nodes::sessions::shell;
pub(super) use rolling_restart::run as rolling_restart;
pub(crate) use safeguards::backup_bucket::{BackupBucket, BucketUpload, restore_session};
pub(super) use state::ring_lock::with_ring_lock;
pub(super) use state::{
    check_unlocked, refresh_credentials, refresh_specification, run as share, unprotect, with_lock,
    with_sync as sharing,
};
pub(super) use status::health::checks;
pub(super) use verify::repairer::DriftRepairer;
pub(super) use verify::snapshot::{all_groups, snapshot};

/// Returns the engine from the command line, else the cluster's recorded engine, else the default.
fn select_engine(tools: &ToolOptions, target: &AwsTarget) -> AwsEngine {
    tools.engine.or(target.pinned.as_ref().map(|place| place.engine)).unwrap_or_default()
}

/// Checks the Terraform binary if the command line selects that engine.
async fn check_tools(session: &Session, tools: &ToolOptions) -> Result<(), CommandError> {
    if tools.engine != Some(AwsEngine::Terraform) {
        return Ok(());
    }
    end_stream_on_error(session, terraform::check_binary(session, tools.terraform.as_deref()).await)
}

/// Selects the cluster for a plan. Only Terraform needs the secrets for that.
async fn resolve_for_plan(
    session: &Session,
    name: Option<&str>,
    layout: &LayoutOptions,
    tools: &ToolOptions,
) -> Result<AwsTarget, CommandError> {
    let target = resolve_for_command(session, name, layout, SecretUse::IfCached).await?;
    match select_engine(tools, &target) {
        AwsEngine::Sdk => Ok(target),
        AwsEngine::Terraform => resolve_for_command(session, name, layout, SecretUse::Required).await,
    }
}

fn warn_of_few_partitions(session: &Session, target: &AwsTarget) {
    let spec = target.network.draft();
    partitions::warn_if_too_few(session, spec.partitions, spec.replicas, spec.zones.iter().map(|zone| zone.nodes));
}

/// Runs `cluster plan` for an AWS cluster.
pub(super) async fn plan(session: &Session, plan: &PlanOptions) -> Result<Exit, CommandError> {
    check_tools(session, &plan.tools).await?;
    let target = resolve_for_plan(session, plan.name.as_deref(), &plan.layout, &plan.tools).await?;
    let target = Box::pin(place_in_vpc(session, target, PlacementPurpose::Plan)).await?;
    warn_of_few_partitions(session, &target);
    certificates::note_due(session, &target.dir, CertificatePlan::of_network(&target.network));
    if select_engine(&plan.tools, &target) == AwsEngine::Terraform {
        let skip_preflight = plan.skip_preflight;
        let (terraform, plan) = (plan.tools.terraform.as_deref(), plan.out.as_deref());
        let options = terraform::TerraformRunOptions { terraform, plan, skip_preflight, ..Default::default() };
        return terraform::plan(session, &target, &options).await;
    }
    end_event_stream(session, plan::run(session, &target, None, plan.out.as_deref(), plan.skip_preflight).await)
}

/// Runs `cluster up` for an AWS cluster.
pub(super) async fn up(session: &Session, up: &UpOptions) -> Result<Exit, CommandError> {
    check_tools(session, &up.tools).await?;
    let target = match up.dry_run {
        true => resolve_for_plan(session, up.name.as_deref(), &up.layout, &up.tools).await?,
        false => resolve_for_command(session, up.name.as_deref(), &up.layout, SecretUse::Required).await?,
    };
    let target =
        Box::pin(place_in_vpc(session, target, PlacementPurpose::for_up(up.dry_run, up.plan.is_some()))).await?;
    warn_of_few_partitions(session, &target);
    let binary = up.kvnode.as_deref();
    if select_engine(&up.tools, &target) == AwsEngine::Terraform {
        let timeout = up.timeout.unwrap_or(terraform::DEFAULT_TIMEOUT);
        let (terraform, plan) = (up.tools.terraform.as_deref(), up.plan.as_deref());
        let (accept_outage, skip_preflight) = (up.accept_outage, up.skip_preflight);
        let options = terraform::TerraformRunOptions {
            terraform,
            kvnode: binary,
            plan,
            timeout,
            accept_outage,
            skip_preflight,
            ..Default::default()
        };
        return match up.dry_run {
            true => terraform::plan(session, &target, &options).await,
            false => terraform::up(session, &target, &options).await,
        };
    }
    if up.dry_run {
        return end_event_stream(session, plan::run(session, &target, binary, None, up.skip_preflight).await);
    }
    let (saved_plan, timeout) = (up.plan.as_deref(), up.timeout.unwrap_or(up::DEFAULT_TIMEOUT));
    let options = up::SdkUpOptions {
        binary,
        saved_plan,
        timeout,
        accept_outage: up.accept_outage,
        skip_preflight: up.skip_preflight,
    };
    end_event_stream(session, state::with_sync(session, &target, Box::pin(up::run(session, &target, &options))).await)
}

/// Runs `cluster down` for an AWS cluster.
pub(super) async fn down(session: &Session, down: &DownOptions) -> Result<Exit, CommandError> {
    check_tools(session, &down.tools).await?;
    let target = resolve_for_command(session, down.name.as_deref(), &down.layout, SecretUse::None).await?;
    if select_engine(&down.tools, &target) == AwsEngine::Terraform {
        let timeout = down.timeout.unwrap_or(terraform::DEFAULT_TIMEOUT);
        let (delete_data, dry_run) = (down.delete_data, down.dry_run);
        let terraform = down.tools.terraform.as_deref();
        let options = terraform::TerraformRunOptions { terraform, delete_data, dry_run, timeout, ..Default::default() };
        return terraform::down(session, &target, &options).await;
    }
    let options = down::SdkDownOptions {
        delete_data: down.delete_data,
        dry_run: down.dry_run,
        timeout: down.timeout.unwrap_or(down::DEFAULT_TIMEOUT),
    };
    end_event_stream(
        session,
        state::with_removal(session, &target, down.dry_run, Box::pin(down::run(session, &target, &options))).await,
    )
}

/// Runs `cluster adopt`, which moves an AWS cluster between the SDK and Terraform engines.
pub(super) async fn adopt(session: &Session, adopt: &AdoptOptions) -> Result<Exit, CommandError> {
    let target = resolve_for_command(session, adopt.name.as_deref(), &adopt.layout, SecretUse::Required).await?;
    let target = Box::pin(place_in_vpc(session, target, PlacementPurpose::Inspect)).await?;
    let (terraform, kvnode) = (adopt.terraform.as_deref(), adopt.kvnode.as_deref());
    let timeout = adopt.timeout.unwrap_or(terraform::DEFAULT_TIMEOUT);
    let options =
        terraform::TerraformRunOptions { terraform, kvnode, dry_run: adopt.dry_run, timeout, ..Default::default() };
    end_event_stream(
        session,
        state::with_sync(session, &target, Box::pin(terraform::adopt(session, &target, adopt.engine, &options))).await,
    )
}

/// Runs `cluster status` for an AWS cluster.
pub(super) async fn status(
    session: &Session,
    name: Option<&str>,
    layout: &LayoutOptions,
) -> Result<Exit, CommandError> {
    let target = resolve_for_command(session, name, layout, SecretUse::IfCached).await?;
    let target = Box::pin(place_in_vpc(session, target, PlacementPurpose::Inspect)).await?;
    end_event_stream(session, status::report::run(session, &target).await)
}
