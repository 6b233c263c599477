//! Terraform's part of `up --repair-only`: a plan that is limited to the repaired nodes.
//!
//! Only this part needs the cluster's programs and Terraform's provider, so a run without work downloads neither.

use infra::observed::ObservedCluster;
use infra::plan::{NodeRepairs, RepairAction};
use infra::terraform::RepairScope;
use infra::topology::NodeName;

use super::apply::{self, TerraformPlan};
use super::driver::{BinaryUse, StateSource, TerraformDriver, TerraformSetup};
use crate::cluster::aws::state::AwsCommand;
use crate::cluster::options::UpOptions;
use crate::error::CommandError;

/// Applies `repairs`, without waiting for the nodes.
///
/// # Errors
/// Terraform has failed, or would change more than a repair may.
pub(crate) async fn run(
    command: AwsCommand<'_>,
    options: &UpOptions,
    observed: &ObservedCluster,
    repairs: &NodeRepairs,
) -> Result<(), CommandError> {
    let setup = TerraformSetup { kvnode: BinaryUse::Recorded, ..TerraformSetup::of_up(options) };
    let mut driver = TerraformDriver::for_stage(command, setup).await?;
    driver.repair_scope = Some(RepairScope::of(&driver.connected.desired, repairs));
    let aws_has_secrets = true;
    driver.write_variables(aws_has_secrets)?;
    driver.init(StateSource::Bucket).await?;

    let replaced = repairs.actions.iter().filter(|(_, action)| **action == RepairAction::Replace);
    let replaced: Vec<NodeName> = replaced.map(|(node, _)| node.clone()).collect();
    let plan = TerraformPlan::of_steps(&driver, observed, &repairs.plan, &replaced, StateSource::Bucket).await?;
    if plan.is_empty() { Ok(()) } else { Box::pin(apply::run(command, &driver, &plan)).await }
}
