//! Selects the alarms that kvctl creates through the SDK, because Terraform's provider cannot give them a warm-up.
//!
//! The next plan imports them, as it does any resource that the state lacks. If `up` is cancelled before that and
//! `alerts` is then removed, they stay until the next `up` or `down` with `alerts`: kvctl searches for unwanted alarms
//! only once Terraform has tagged the bucket.

use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Spec;
use infra::terraform::{ChangeAction, TerraformChanges};

/// Returns the steps of `plan` that create an alarm which Terraform would also create, and which needs a warm-up
/// because it would fire before the nodes report.
///
/// These steps can run before Terraform: an alarm refers to no resource, and CloudWatch accepts a topic that does not
/// exist yet.
pub(super) fn with_warm_up(plan: &Plan, terraform: &TerraformChanges) -> Vec<PlanStep> {
    let mut steps = Vec::new();
    for step in &plan.steps {
        if let StepAction::Create { resource } = &step.action
            && matches!(&resource.spec, Spec::Alarm(alarm) if alarm.needs_warm_up())
            && terraform.changes.iter().any(|change| change.deed == ChangeAction::Create && change.name == step.name)
        {
            steps.push(step.clone());
        }
    }
    steps
}
