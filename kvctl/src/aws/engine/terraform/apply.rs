//! Applies a confirmed Terraform plan, and does through the SDK what the provider cannot, or may not.
//!
//! Terraform cannot continue a plan, so a workaround plans again. The new plan may change only confirmed resources.

use infra::observed::ObservedCluster;
use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;
use infra::terraform::{ChangeAction, TerraformResourceChange, certificate};
use infra::topology::NodeName;
use kvnode_runtime::clock;

use super::alarms;
use super::driver::{StateSource, TerraformDriver};
use super::passing_failure::{DEFAULT_GROUP_TYPE, PassingFailure};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::resources::apply::apply_plan;
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::state::AwsCommand;
use crate::aws::terraform::TerraformPlanFile;
use crate::error::CommandError;
use crate::exit_code::Exit;

const COMMAND: &str = "kvctl cluster up --engine terraform";
/// The stage for errors that occur after the first change.
pub(super) const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);

/// Terraform's plan, and the steps that kvctl takes before it.
pub(crate) struct TerraformPlan {
    pub(super) file: TerraformPlanFile,
    /// See [`instance_repairs`] and [`certificate::is_prepared_by`].
    pub(super) repairs: Option<Plan>,
    /// The certificates that kvctl deletes after Terraform's run.
    pub(super) deletions: Option<Plan>,
    /// See [`alarms::with_warm_up`].
    pub(super) alarms: Option<Plan>,
    /// See [`infra::terraform::find_replaced_by_hand`] and [`super::exchanged_volumes`].
    pub(super) stale_addresses: Vec<String>,
    /// The nodes whose instances the plan replaces.
    pub(super) outdated: Vec<NodeName>,
}

impl TerraformPlan {
    /// Makes Terraform's plan, and selects from the SDK's `current` plan the steps that kvctl must take itself: repairs
    /// of instances, the imported certificate, and alarms that Terraform cannot configure.
    pub(super) async fn create(
        driver: &TerraformDriver<'_>,
        current: &ObservedPlan,
        outdated: &[NodeName],
        source: StateSource,
    ) -> Result<Self, CommandError> {
        Self::of_steps(driver, &current.observed, &current.plan, outdated, source).await
    }

    /// Like [`TerraformPlan::create`], but selects from `steps`.
    pub(super) async fn of_steps(
        driver: &TerraformDriver<'_>,
        observed: &ObservedCluster,
        steps: &Plan,
        outdated: &[NodeName],
        source: StateSource,
    ) -> Result<Self, CommandError> {
        let (file, stale_addresses) = driver.plan_desired(observed, outdated, source).await?;
        let mut repairs = instance_repairs(steps, outdated);
        repairs.extend(select_steps(steps, certificate::is_prepared_by));
        let repairs = independent_steps(steps, repairs);
        let deletions = independent_steps(steps, select_steps(steps, certificate::is_deleted_by));
        let alarms = independent_steps(steps, alarms::with_warm_up(steps, &file.changes));
        Ok(Self { file, repairs, deletions, alarms, stale_addresses, outdated: outdated.to_vec() })
    }

    /// Returns the steps of kvctl that Terraform's plan does not show.
    pub(super) fn own_steps(&self) -> impl Iterator<Item = &Plan> {
        self.repairs.iter().chain(&self.deletions)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.file.changes.is_empty() && self.own_steps().next().is_none()
    }
}

/// Writes tokens and takes kvctl's own steps through the SDK, corrects the state, and then runs Terraform.
pub(super) async fn run(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
) -> Result<(), CommandError> {
    write_remaining_token_parts(driver).await?;

    // The repairs come first, because a load balancer registers only running instances.
    for steps in plan.repairs.iter().chain(&plan.alarms) {
        super::certificate::apply_steps(command, driver, steps, COMMAND).await?;
    }
    if !plan.stale_addresses.is_empty() {
        // These resources were recreated by hand. Once the old ones leave the state, a new plan imports the new ones.
        driver.state_rm(command.transaction, &plan.stale_addresses).await?;
    }
    let mut needs_new_plan = plan.repairs.is_some() || plan.alarms.is_some() || !plan.stale_addresses.is_empty();
    needs_new_plan |= certificate::has_placeholder(&plan.file.variables());

    // Terraform would create a tainted resource's successor first, which AWS refuses as a duplicate. Untainting avoids
    // that, but needs a new plan.
    for change in plan.file.changes.changes.iter().filter(|change| change.duplicates_tainted) {
        driver.untaint(command.transaction, &change.address).await?;
        needs_new_plan = true;
    }

    let planned = if needs_new_plan {
        &Box::pin(plan_again(driver, &plan.file, &plan.outdated, &plan.stale_addresses)).await?
    } else {
        &plan.file
    };

    Box::pin(apply_with_retries(command, driver, planned)).await?;
    if certificate::is_forgotten_by(&planned.changes) {
        super::certificate::warn_of_old_versions(command.session);
    }

    // ACM deletes a certificate only once the listener has let go of it.
    if let Some(deletions) = &plan.deletions {
        apply_plan(command, &driver.connected, deletions, driver.time_left(), COMMAND).await?;
    }
    Ok(())
}

fn select_steps(plan: &Plan, is_chosen: fn(&PlanStep) -> bool) -> Vec<PlanStep> {
    plan.steps.iter().filter(|step| is_chosen(step)).cloned().collect()
}

/// A long token list spans several parameters. Terraform writes only the first, so kvctl writes the others.
async fn write_remaining_token_parts(driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    let written = driver.connected.cloud.continue_tokens(&driver.connected.managed_resources()).await;
    written.map_err(|failure| failure::from_call(&failure, &driver.target.network, AFTER_CHANGES))
}

/// Applies `planned`, and plans and applies the rest after a [`PassingFailure`].
async fn apply_with_retries(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    planned: &TerraformPlanFile,
) -> Result<(), CommandError> {
    let mut rest = planned.clone();
    let mut earlier_failures = Vec::new();
    loop {
        let mut passing = None;
        let applied =
            driver.apply(command.transaction, "apply", &rest, |error| passing = PassingFailure::of(error)).await;
        let Some(failure) = passing.filter(|_| !driver.session.interruption.is_requested()) else { return applied };

        let Some(delay) = failure.delays().get(earlier_failures.iter().filter(|one| **one == failure).count()) else {
            return applied;
        };
        earlier_failures.push(failure);

        driver.session.ui.note(format!("{}; trying again", failure.explanation()));
        tokio::select! {
            () = clock::sleep(delay.div_f64(driver.session.settings.aws.haste)) => {}
            _ = driver.session.interruption.wait() => return applied,
        }
        let no_replacements = &[];
        rest = Box::pin(plan_again(driver, planned, no_replacements, &[])).await?;
    }
}

/// Returns a plan that runs these `steps` of `plan` in any order, or `None` if there are none.
fn independent_steps(plan: &Plan, mut steps: Vec<PlanStep>) -> Option<Plan> {
    steps.iter_mut().for_each(|step| step.after.clear());
    if steps.is_empty() { None } else { Some(Plan { steps, notes: Vec::new(), ..plan.clone() }) }
}

/// Returns the steps of `plan` that start stopped instances and restore their security groups.
///
/// Terraform ignores whether an instance runs. For the groups it would change network interfaces, which have no tags,
/// so a policy could allow that only for the whole account.
fn instance_repairs(plan: &Plan, outdated: &[NodeName]) -> Vec<PlanStep> {
    let mut steps = Vec::new();
    for mut step in plan.steps.iter().filter(|step| step.kind() == Kind::Instance).cloned() {
        let StepAction::Update { changes, .. } = &mut step.action else { continue };
        // A step with dependencies may need a group that Terraform has yet to create.
        changes.retain(|change| change.field == "running" || (change.field == "groups" && step.after.is_empty()));
        let will_be_replaced = outdated.iter().any(|node| node.as_str() == step.key.role);
        if !changes.is_empty() && !will_be_replaced {
            steps.push(step);
        }
    }
    steps
}

/// Makes a new plan that replaces the instances of `outdated`. Fails if it goes beyond the `confirmed` one, except
/// to import `stale_addresses`.
async fn plan_again(
    driver: &TerraformDriver<'_>,
    confirmed: &TerraformPlanFile,
    outdated: &[NodeName],
    stale_addresses: &[String],
) -> Result<TerraformPlanFile, CommandError> {
    let observed = observe::read_resources(driver.target, &driver.connected, AFTER_CHANGES).await?;
    let (planned, _) = driver.plan_desired(&observed, outdated, StateSource::Bucket).await?;

    if certificate::has_placeholder(&planned.variables()) {
        let message = "the load balancer's certificate has disappeared since the plan was shown";
        return Err(CommandError::new(Exit::Partial, message).hint(AFTER_CHANGES.hint()));
    }

    let is_confirmed = |change: &TerraformResourceChange| {
        // A confirmed resource may get another action if that deletes nothing. Even a replacement of the default
        // security group is harmless, because Terraform never deletes that group.
        let is_harmless =
            change.kind == DEFAULT_GROUP_TYPE || matches!(change.deed, ChangeAction::Update | ChangeAction::Import);
        let mut shown = confirmed.changes.changes.iter().filter(|earlier| earlier.address == change.address);
        shown.any(|earlier| earlier.deed == change.deed || is_harmless)
            || (is_harmless && stale_addresses.contains(&change.address))
    };
    if let Some(change) = planned.changes.changes.iter().find(|change| !is_confirmed(change)) {
        let message = format!("{} has changed since the plan was shown", change.address);
        return Err(CommandError::new(Exit::Partial, message).hint(AFTER_CHANGES.hint()));
    }
    Ok(planned)
}
