//! `terraform plan` and `cluster plan --engine terraform`.
//!
//! Nothing is changed in AWS. Until the state bucket exists, the plan is made from an empty state.

use infra::provider::aws::StateBucketStatus;
use infra::resource::Kind;

use super::driver::{TerraformDriver, save_plan};
use super::options::TerraformRunOptions;
use super::output;
use crate::cluster::aws::account::connection::AwsTarget;
use crate::cluster::aws::observation;
use crate::cluster::aws::safeguards::lost_data;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Prints Terraform's plan, and saves it if requested.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    let driver = TerraformDriver::begin(session, target, options, true).await?;
    let (seen, change) = driver.observe_with_nodes().await?;
    if !options.skip_preflight {
        observation::preflight_existing_resources(session, target, &driver.connected, &seen.plan).await?;
    }
    let bucket_status = driver.bucket_status().await?;
    let remote = bucket_status != StateBucketStatus::Absent;
    driver.write_variables(seen.observed.of(Kind::Parameter).next().is_some())?;
    driver.init(remote).await?;
    let planned = driver.plan_desired(&seen, remote).await?;
    output::print_plan(&driver, &planned.changes, &bucket_status, change.preview(), seen.state)?;
    if let Some(outage) = change.outage(&seen.plan) {
        session.ui.note(format!("outage   {outage}; requires --accept-outage"));
    }
    driver.print_openings(&seen);
    lost_data::warn(session, target, &seen.observed)?;
    if let Some(path) = options.plan {
        if !remote {
            return Err(CommandError::usage("a plan cannot be saved until the state bucket exists")
                .hint("to create it: kvctl terraform bootstrap"));
        }
        save_plan(&planned, path)?;
        session.ui.note(format!("saved the plan to {}; to apply it: kvctl terraform apply --plan {0}", path.display()));
    }
    let unchanged = planned.changes.is_empty() && !change.is_pending() && bucket_status == StateBucketStatus::Complete;
    Ok(if unchanged && seen.state.is_empty() { Exit::Ok } else { Exit::Findings })
}
