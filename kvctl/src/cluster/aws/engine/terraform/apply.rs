//! Applies a confirmed Terraform plan, and works around the provider's calls that the operator's policy denies.
//!
//! Terraform cannot continue a plan, so a workaround plans again. The new plan may change only confirmed resources.

use std::time::Duration;

use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;
use infra::terraform::{ChangeAction, Diagnostic, DiagnosticSeverity, TERRAFORM, TerraformResourceChange};
use infra::topology::NodeName;
use kvnode_runtime::clock;

use super::driver::{TerraformDriver, TerraformObservation};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::cluster::aws::resources::apply::apply_plan;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::terraform::{Error, TerraformPlanFile};

const COMMAND: &str = "kvctl cluster up --engine terraform";
/// The stage for errors that occur after the first change.
pub(super) const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// The provider tags this resource and at once revokes its rules, which the policy allows only with that tag.
const DEFAULT_GROUP_TYPE: &str = "aws_default_security_group";
const TAG_PROPAGATION: Duration = Duration::from_secs(30);

/// Applies `planned`. `seen` is the observation that it was made from, or `None` for a saved plan, which is applied
/// exactly or not at all.
pub(super) async fn run(
    driver: &TerraformDriver<'_>,
    planned: &TerraformPlanFile,
    seen: Option<&TerraformObservation>,
) -> Result<(), CommandError> {
    let continued = driver.connected.cloud.continue_tokens(&driver.desired).await;
    continued.map_err(|failure| failure::from_call(&failure, &driver.target.network, AFTER_CHANGES))?;
    let planned = match seen {
        Some(seen) if Box::pin(restore_instance_groups(driver, seen)).await? => {
            &Box::pin(plan_again(driver, planned, &seen.outdated)).await?
        }
        _ => planned,
    };
    let mut is_tag_late = false;
    let applied = driver.apply_inspecting_failure("apply", planned, |error| is_tag_late = is_late_tag(error)).await;
    if !is_tag_late || driver.session.interruption.is_requested() {
        return applied;
    }
    let explanation = "EC2 may not have applied the new tag of the VPC's default group yet";
    if seen.is_none() {
        return applied.map_err(|error| error.hint(format!("{explanation}; a new plan continues")));
    }
    driver.session.ui.note(format!("{explanation}; trying again"));
    clock::sleep(TAG_PROPAGATION.div_f64(driver.session.settings.aws.haste)).await;
    driver.apply("apply", &Box::pin(plan_again(driver, planned, &[])).await?).await
}

/// Restores the instances' security groups through the SDK, and returns whether any differed. The provider would change
/// their network interfaces, which have no tags, so a policy could allow that only for the whole account.
async fn restore_instance_groups(
    driver: &TerraformDriver<'_>,
    seen: &TerraformObservation,
) -> Result<bool, CommandError> {
    let only_groups = |step: &PlanStep| {
        let mut step = step.clone();
        let StepAction::Update { changes, .. } = &mut step.action else { return None };
        changes.retain(|change| change.field == "groups");
        (!changes.is_empty()).then_some(step)
    };
    let mut plan = Plan::between_as(TERRAFORM, &driver.desired, &seen.observed);
    // A step with dependencies may need a group that Terraform has yet to create.
    plan.steps = plan
        .steps
        .iter()
        .filter(|step| step.kind() == Kind::Instance && step.after.is_empty())
        .filter_map(only_groups)
        .collect();
    if plan.steps.is_empty() {
        return Ok(false);
    }
    let outcome =
        apply_plan(driver.session, &driver.connected.cloud, &plan, driver.time_left(), String::new(), AFTER_CHANGES)
            .await?;
    failure::from_outcome(&outcome, COMMAND, &driver.target.network).map_or(Ok(true), Err)
}

/// Whether the apply failed only because a change of the default group's rules was denied.
fn is_late_tag(error: &Error) -> bool {
    let Error::Failed { diagnostics, .. } = error else { return false };
    let is_denied_revocation = |one: &Diagnostic| {
        one.address.as_ref().is_some_and(|address| address.contains(DEFAULT_GROUP_TYPE))
            && ["RevokeSecurityGroup", "UnauthorizedOperation"].iter().all(|word| one.summary.contains(word))
    };
    let mut errors = diagnostics.iter().filter(|one| one.severity == DiagnosticSeverity::Error).peekable();
    errors.peek().is_some() && errors.all(is_denied_revocation)
}

/// Plans what is left of `confirmed`, which replaces the instances of `outdated`.
async fn plan_again(
    driver: &TerraformDriver<'_>,
    confirmed: &TerraformPlanFile,
    outdated: &[NodeName],
) -> Result<TerraformPlanFile, CommandError> {
    let seen = TerraformObservation { outdated: outdated.to_vec(), ..driver.observe(AFTER_CHANGES).await? };
    let planned = driver.plan_desired(&seen, true).await?;
    // Terraform replaces a default group whose creation failed, which deletes nothing.
    let is_confirmed = |change: &TerraformResourceChange| {
        let is_harmless = change.kind == DEFAULT_GROUP_TYPE || change.deed == ChangeAction::Update;
        confirmed
            .changes
            .changes
            .iter()
            .any(|one| one.address == change.address && (one.deed == change.deed || is_harmless))
    };
    if let Some(change) = planned.changes.changes.iter().find(|change| !is_confirmed(change)) {
        let message = format!("{} has changed since the plan was shown", change.address);
        return Err(CommandError::new(Exit::Partial, message).hint(AFTER_CHANGES.hint()));
    }
    Ok(planned)
}
