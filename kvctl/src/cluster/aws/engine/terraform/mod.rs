//! The Terraform engine for clusters in AWS.
//!
//! `driver` runs Terraform for one cluster. The operations serve both `cluster … --engine terraform` and `kvctl
//! terraform`. They observe through the SDK first, because only one engine may manage a cluster.

mod adopt;
mod alarms;
mod apply;
mod balancer_key;
mod bootstrap;
mod down;
mod driver;
mod failure;
mod options;
mod output;
mod plan;
mod preview;
mod progress;
mod unlock;
mod up;
mod validation_record;
mod variables;

use std::path::Path;

use crate::cluster::aws::account::connection::AwsTarget;
use crate::cluster::aws::account::placement::{PlacementPurpose, place_in_vpc};
use crate::cluster::aws::command::{end_event_stream, end_stream_on_error, resolve_for_command};
use crate::cluster::aws::state::{self, SecretUse};
use crate::cluster::options::{TerraformOptions, TerraformStep};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::terraform::TerraformBinary;
use crate::session::Session;

pub(crate) use adopt::run as adopt;

pub(crate) use preview::plan as preview;

pub(crate) use options::{DEFAULT_TIMEOUT, TerraformRunOptions};

/// Reports a missing or unusable Terraform, before the state is fetched from AWS.
pub(crate) async fn check_binary(session: &Session, named: Option<&Path>) -> Result<(), CommandError> {
    let found =
        TerraformBinary::find(named.or(session.settings.terraform.as_deref()), &session.settings.search_path, None);
    found.await.map(drop).map_err(|error| failure::from_terraform(&error, "version"))
}

/// Runs `cluster plan` with the Terraform engine, or `kvctl terraform plan`.
pub(crate) async fn plan(
    session: &Session,
    target: &AwsTarget,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    end_event_stream(session, plan::run(session, target, options).await)
}

/// Runs `cluster up` with the Terraform engine, or `kvctl terraform apply`.
pub(crate) async fn up(
    session: &Session,
    target: &AwsTarget,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    end_event_stream(session, state::with_sync(session, target, Box::pin(up::run(session, target, options))).await)
}

/// Runs `cluster down` with the Terraform engine, or `kvctl terraform destroy`.
pub(crate) async fn down(
    session: &Session,
    target: &AwsTarget,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    end_event_stream(
        session,
        state::with_removal(session, target, options.dry_run, Box::pin(down::run(session, target, options))).await,
    )
}

/// Runs one subcommand of `kvctl terraform`.
pub(crate) async fn run_subcommand(session: &Session, options: &TerraformOptions) -> Result<Exit, CommandError> {
    if !matches!(options.step, TerraformStep::Variables { .. }) {
        end_stream_on_error(session, check_binary(session, options.terraform.as_deref()).await)?;
    }
    let secrets = match options.step {
        TerraformStep::Apply { .. } | TerraformStep::Plan { .. } | TerraformStep::Variables { .. } => {
            SecretUse::Required
        }
        _ => SecretUse::None,
    };
    let target = resolve_for_command(session, options.name.as_deref(), &options.layout, secrets).await?;
    let purpose = match &options.step {
        TerraformStep::Apply { plan, .. } => PlacementPurpose::for_up(false, plan.is_some()),
        TerraformStep::Plan { .. } | TerraformStep::Variables { .. } => PlacementPurpose::Plan,
        _ => PlacementPurpose::Inspect,
    };
    let target = &Box::pin(place_in_vpc(session, target, purpose)).await?;
    let base = TerraformRunOptions { terraform: options.terraform.as_deref(), ..Default::default() };
    match options.step {
        TerraformStep::Variables { ref kvnode, ref out } => {
            variables::run(session, target, kvnode.as_deref(), out.as_deref()).await
        }
        TerraformStep::Bootstrap { dry_run } => {
            bootstrap::run(session, target, &TerraformRunOptions { dry_run, ..base }).await
        }
        TerraformStep::Plan { ref kvnode, ref out } => {
            plan(session, target, &TerraformRunOptions { kvnode: kvnode.as_deref(), plan: out.as_deref(), ..base })
                .await
        }
        TerraformStep::Apply { ref kvnode, ref plan, timeout, accept_outage } => {
            let (kvnode, plan) = (kvnode.as_deref(), plan.as_deref());
            up(session, target, &TerraformRunOptions { kvnode, plan, timeout, accept_outage, ..base }).await
        }
        TerraformStep::Destroy { delete_data, dry_run, timeout } => {
            down(session, target, &TerraformRunOptions { delete_data, dry_run, timeout, ..base }).await
        }
        TerraformStep::Unlock { ref id } => {
            state::with_lock(session, target, Box::pin(unlock::run(session, target, &base, id))).await
        }
    }
}
