//! Converts each engine's steps into the changes of a plan.
//!
//! A change keeps its name from one plan to the next, so that `up --plan` can compare them. It is pure.

use infra::plan::{Plan, PlanStep, Risk, StepAction};
use infra::resource::Kind;
use infra::terraform::{ChangeAction, TerraformChanges, TerraformResourceChange};

use crate::aws::change::planned::volume_change;
use crate::lifecycle::plan::{Action, Change, Subject};

const TERRAFORM_BINARY_ADDRESS: &str = "module.nodes.aws_s3_object.artifact[";

/// Returns a change for each of kvctl's own steps. The two steps of a replacement make one change.
pub(super) fn of_steps(plan: &Plan) -> Vec<Change> {
    let replaced = plan.replaced();
    let is_deletion = |step: &&PlanStep| matches!(step.action, StepAction::Delete { .. });

    let mut changes = Vec::new();
    for step in &plan.steps {
        let change = |action| {
            let name = format!("{} {}", step.kind().noun(), step.name);
            Change::new(Subject::Resource, action, name).with_risk(step.risk)
        };
        let with_settings = |change: Change| match step.describe_settings() {
            settings if settings.is_empty() => change,
            settings => change.with_value("settings", None, Some(&settings)),
        };

        changes.push(match &step.action {
            StepAction::Create { .. } => match plan.steps.iter().filter(is_deletion).find(|it| it.key == step.key) {
                Some(deletion) => {
                    with_settings(change(Action::Replace)).with_risk(deletion.risk).with_detail(&deletion.because)
                }
                None if step.kind() == Kind::Volume => {
                    volume_change(Action::Create, &step.key.role).with_detail(step.describe_settings())
                }
                None => with_settings(change(Action::Create)),
            },
            StepAction::Update { changes, .. } => changes
                .iter()
                .fold(change(Action::Update), |change, it| change.with_value(&it.field, Some(&it.from), Some(&it.to))),
            StepAction::Await { .. } => change(Action::Wait).with_detail(&step.because),
            StepAction::Delete { .. } if replaced.contains(&step.key) => continue,
            StepAction::Delete { found } => {
                change(Action::Delete).with_value("id", Some(&found.id), None).with_detail(&step.because)
            }
        });
    }
    changes
}

pub(super) fn of_terraform(plan: &TerraformChanges) -> Vec<Change> {
    plan.changes.iter().map(of_terraform_resource).collect()
}

fn of_terraform_resource(planned: &TerraformResourceChange) -> Change {
    let action = match planned.deed {
        // A roll has uploaded another kvnode, and Terraform has yet to import it and to delete the old one.
        ChangeAction::Import | ChangeAction::Delete if planned.address.starts_with(TERRAFORM_BINARY_ADDRESS) => {
            Action::Finish
        }
        ChangeAction::Import => Action::Import,
        ChangeAction::Create => Action::Create,
        ChangeAction::Update => Action::Update,
        ChangeAction::Replace => Action::Replace,
        ChangeAction::Delete => Action::Delete,
        ChangeAction::Forget => Action::Forget,
    };
    if let Some(node) =
        planned.address.split('"').nth(1).filter(|_| planned.kind == "aws_ebs_volume" && action == Action::Create)
    {
        return volume_change(action, node).with_detail(&planned.address);
    }

    let risk = match (planned.destructive, planned.disruptive) {
        (true, _) => Risk::Destructive,
        (false, true) => Risk::Disruptive,
        (false, false) => Risk::Safe,
    };
    let change = Change::new(Subject::Resource, action, &planned.address).with_risk(risk).with_detail(&planned.name);
    planned
        .attributes
        .iter()
        .fold(change, |change, it| change.with_value(&it.path, it.before.as_deref(), it.after.as_deref()))
}
