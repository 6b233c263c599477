//! `terraform plan` and `cluster plan --engine terraform`.
//!
//! Nothing is changed in AWS. Until the state bucket exists, the plan is made from an empty state.

use std::path::Path;

use super::apply::TerraformPlan;
use super::driver::{StateSource, TerraformDriver, TerraformSetup, save_plan};
use super::output;
use crate::aws::account::connection::AwsTarget;
use crate::aws::observation::PendingChange;
use crate::aws::safeguards::lost_data;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::session::Session;

/// Prints Terraform's plan, and saves it if requested.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &UpOptions,
    out: Option<&Path>,
) -> Result<Exit, CommandError> {
    let driver = TerraformDriver::begin(session, target, TerraformSetup::of_up(options)).await?;
    let mut pending = PendingChange::observe(session, target, &driver.connected, options).await?;
    pending.run_preflight(target, &driver.connected, options).await;
    if let Err(refusal) = pending.refuse_blocked(AwsEngine::Terraform) {
        // The warnings normally follow the plan, which is not printed now.
        pending.print_warnings(session);
        return Err(refusal);
    }

    let bucket_status = driver.bucket_status().await?;
    let source = StateSource::of(&bucket_status);
    driver.write_variables(pending.has_parameters())?;
    driver.init(source).await?;
    let plan = TerraformPlan::create(&driver, &pending.resources, pending.nodes.outdated(), source).await?;

    output::print_plan(&driver, &plan, &bucket_status, &pending, out)?;
    if let Some(outage) = pending.nodes.outage(&pending.resources.plan) {
        session.ui.note(format!("outage   {outage}; requires --accept-outage"));
    }
    output::print_cautions(session, &pending);
    lost_data::warn(session, target, &pending.resources.observed)?;

    if let Some(path) = out {
        if source == StateSource::Empty {
            return Err(CommandError::usage("a plan cannot be saved until the state bucket exists")
                .hint("to create it: kvctl terraform bootstrap"));
        }
        save_plan(&plan.file, path)?;
        session.ui.note(format!("saved the plan to {}; to apply it: kvctl terraform apply --plan {0}", path.display()));
    }
    Ok(if output::is_unchanged(&plan, &bucket_status, &pending) { Exit::Ok } else { Exit::Findings })
}
