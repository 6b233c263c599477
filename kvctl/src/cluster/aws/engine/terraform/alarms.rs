//! Has Terraform create alarms muted, and updates its state after `alerts` has unmuted them.
//!
//! A saved plan mutes nothing, because it is reviewed and verified as the cluster's final state.

use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;

use super::driver::TerraformDriver;
use super::failure;
use super::options::TerraformRunOptions;
use crate::cluster::aws::safeguards::alerts;
use crate::error::CommandError;
use crate::provider::terraform::PlanMode;

/// Mutes the alarms that `plan` creates, and those of the steps `also`.
pub(super) fn mute_new(driver: &TerraformDriver<'_>, plan: &Plan, also: &[PlanStep]) -> Result<(), CommandError> {
    let is_new = |step: &&PlanStep| step.kind() == Kind::Alarm && matches!(step.action, StepAction::Create { .. });
    let roles: Vec<&str> = plan.steps.iter().filter(is_new).chain(also).map(|step| step.key.role.as_str()).collect();
    driver.workspace().mute_alarms(&roles).map_err(|error| failure::from_terraform(&error, "prepare"))
}

/// Unmutes through the SDK, which also works while Terraform has deletions left in a dead zone.
pub(super) async fn unmute(
    driver: &TerraformDriver<'_>,
    options: &TerraformRunOptions<'_>,
) -> Result<(), CommandError> {
    if !alerts::unmute(driver.session, driver.target, &driver.connected).await? {
        return Ok(());
    }
    // A stage has a deadline of its own, and mutes nothing. Applying its empty plan saves what Terraform has read.
    let stage = TerraformDriver::for_stage(driver.session, driver.target, options).await?;
    let planned = stage.plan(PlanMode::Everything).await?;
    if planned.changes.is_empty() { stage.apply("apply", &planned).await } else { Ok(()) }
}
