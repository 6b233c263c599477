//! Applies a confirmed Terraform plan, and does through the SDK what the provider cannot, or may not.
//!
//! Terraform cannot continue a plan, so a workaround plans again. The new plan may change only confirmed resources.

use std::time::Duration;

use infra::observed::ObservedCluster;
use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;
use infra::terraform::{ChangeAction, Diagnostic, DiagnosticSeverity, TerraformResourceChange};
use infra::topology::NodeName;
use kvnode_runtime::clock;

use super::alarms;
use super::driver::{StateSource, TerraformDriver};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::cluster::aws::resources::apply::apply_plan;
use crate::cluster::aws::resources::observe::{self, ObservedPlan};
use crate::cluster::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::terraform::{Error, TerraformPlanFile};

const COMMAND: &str = "kvctl cluster up --engine terraform";
/// The stage for errors that occur after the first change.
pub(super) const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// The provider tags this resource and at once revokes its rules, which the policy allows only with that tag.
const DEFAULT_GROUP_TYPE: &str = "aws_default_security_group";
/// IAM may see a tag on an existing resource late. EC2 promises immediate effect only for tags set at creation.
const TAG_PROPAGATION: Duration = Duration::from_secs(30);

/// Terraform's plan, and the steps that kvctl takes before it.
pub(crate) struct TerraformPlan {
    pub(super) file: TerraformPlanFile,
    /// See [`instance_repairs`]. A saved plan has none.
    pub(super) repairs: Option<Plan>,
    /// See [`alarms::with_warm_up`]. A saved plan has none.
    pub(super) alarms: Option<Plan>,
    /// See [`infra::terraform::find_replaced_by_hand`] and [`super::exchanged_volumes`].
    pub(super) stale_addresses: Vec<String>,
    /// The nodes whose instances the plan replaces.
    pub(super) outdated: Vec<NodeName>,
    /// A saved plan is applied exactly or not at all.
    pub(super) is_saved: bool,
}

impl TerraformPlan {
    /// Makes Terraform's plan, and selects from the SDK's `current` plan the steps that kvctl must take itself: repairs
    /// of instances, and alarms that Terraform cannot configure.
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
        let repairs = independent_steps(steps, instance_repairs(steps, outdated));
        let alarms = independent_steps(steps, alarms::with_warm_up(steps, &file.changes));
        Ok(Self { file, repairs, alarms, stale_addresses, outdated: outdated.to_vec(), is_saved: false })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.file.changes.is_empty() && self.repairs.is_none()
    }
}

/// Writes tokens, repairs instances and creates alarms through the SDK, corrects the state, and then runs Terraform.
pub(super) async fn run(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
) -> Result<(), CommandError> {
    write_remaining_token_parts(driver).await?;

    // The repairs come first, because a load balancer registers only running instances.
    for steps in plan.repairs.iter().chain(&plan.alarms) {
        apply_plan(command, &driver.connected, steps, driver.time_left(), COMMAND).await?;
    }
    if !plan.stale_addresses.is_empty() {
        // These resources were recreated by hand. Once the old ones leave the state, a new plan imports the new ones.
        driver.state_rm(command.transaction, &plan.stale_addresses).await?;
    }
    let mut needs_new_plan = plan.repairs.is_some() || plan.alarms.is_some() || !plan.stale_addresses.is_empty();

    // Terraform would create a tainted resource's successor first, which AWS refuses as a duplicate. Untainting avoids
    // that, but needs a new plan, and a saved plan must be applied as it is.
    if !plan.is_saved {
        for change in plan.file.changes.changes.iter().filter(|change| change.duplicates_tainted) {
            driver.untaint(command.transaction, &change.address).await?;
            needs_new_plan = true;
        }
    }

    let planned = if needs_new_plan {
        &Box::pin(plan_again(driver, &plan.file, &plan.outdated, &plan.stale_addresses)).await?
    } else {
        &plan.file
    };

    apply_retrying_late_tag(command, driver, planned, plan.is_saved).await
}

/// A long token list spans several parameters. Terraform writes only the first, so kvctl writes the others.
async fn write_remaining_token_parts(driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    let written = driver.connected.cloud.continue_tokens(&driver.connected.managed_resources()).await;
    written.map_err(|failure| failure::from_call(&failure, &driver.target.network, AFTER_CHANGES))
}

/// Applies `planned`, with one retry for a race in EC2: Terraform tags the default security group and at once revokes
/// its rules, which IAM denies until the tag is visible. A saved plan is not retried.
async fn apply_retrying_late_tag(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    planned: &TerraformPlanFile,
    is_saved: bool,
) -> Result<(), CommandError> {
    let mut is_tag_late = false;
    let applied = driver.apply(command.transaction, "apply", planned, |error| is_tag_late = is_late_tag(error)).await;
    if !is_tag_late || driver.session.interruption.is_requested() {
        return applied;
    }

    let explanation = "EC2 may not have applied the new tag of the VPC's default group yet";
    if is_saved {
        return applied.map_err(|error| error.hint(format!("{explanation}; a new plan continues")));
    }
    driver.session.ui.note(format!("{explanation}; trying again"));
    clock::sleep(TAG_PROPAGATION.div_f64(driver.session.settings.aws.haste)).await;
    let no_replacements = &[];
    let rest = Box::pin(plan_again(driver, planned, no_replacements, &[])).await?;
    driver.apply(command.transaction, "apply", &rest, |_error| ()).await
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

/// Whether the apply failed only because revoking the default security group's rules was denied. The IAM policy allows
/// that only with the group's new tag, which EC2 may apply late.
fn is_late_tag(error: &Error) -> bool {
    let Error::Failed { diagnostics, .. } = error else { return false };
    let is_denied_revocation = |diagnostic: &Diagnostic| {
        diagnostic.address.as_ref().is_some_and(|address| address.contains(DEFAULT_GROUP_TYPE))
            && ["RevokeSecurityGroup", "UnauthorizedOperation"].iter().all(|word| diagnostic.summary.contains(word))
    };
    let mut errors =
        diagnostics.iter().filter(|diagnostic| diagnostic.severity == DiagnosticSeverity::Error).peekable();
    errors.peek().is_some() && errors.all(is_denied_revocation)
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
