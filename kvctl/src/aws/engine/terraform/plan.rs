//! `terraform plan` and `cluster plan --engine terraform`.
//!
//! Nothing is changed in AWS, and no secret is created. Until the state bucket exists, the plan is made from an empty
//! state.

use super::apply::TerraformPlan;
use super::driver::{StateSource, TerraformDriver, TerraformSetup};
use super::output;
use crate::aws::account::connection::AwsTarget;
use crate::aws::observation::PendingChange;
use crate::aws::safeguards::lost_data;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::ClusterPlan;
use crate::session::Session;
use crate::ui::Stream;

pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let driver = TerraformDriver::begin(session, target, TerraformSetup::of_up(options)).await?;
    let mut pending = PendingChange::observe(session, target, &driver.connected, options).await?;
    pending.run_preflight(options).await;
    pending.refuse_blocked(AwsEngine::Terraform).inspect_err(|_| pending.print_warnings(session))?;

    let bucket_status = driver.bucket_status().await?;
    let source = StateSource::of(&bucket_status);
    driver.write_variables_with_placeholders()?;
    driver.init(source).await?;
    let steps = TerraformPlan::create(&driver, &pending.resources, pending.nodes.outdated(), source).await?;

    let mut plan = output::complete(&driver, &steps, &bucket_status, &pending, Stream::Stdout)?;
    plan.listing.set_fields(&output::build_report(&driver, &steps, &bucket_status, &pending));
    output::print_cautions(session, &pending);
    lost_data::add_to(&mut plan, session, target, &pending.resources.observed)?;
    Ok(plan)
}
