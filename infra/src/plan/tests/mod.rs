//! Tests the planner against a strict model of the cloud, with examples and properties.

mod cases;
pub(crate) mod cloud_model;
mod mutate;
mod properties;
mod render;
mod staleness;
mod used_account;

use crate::desired::{DesiredInputs, resources};
use crate::network::{Network, NetworkSpec};
use crate::plan::{Plan, Risk, StepAction};
use crate::resource::DesiredResource;
use cloud_model::CloudModel;

/// The desired resources of a network.
pub(crate) fn build_desired_resources(draft: NetworkSpec) -> Vec<DesiredResource> {
    let inputs = DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "ab".repeat(32) };
    resources(&Network::parse(draft).expect("can be built"), &inputs)
}

/// The reference network in two zones: small enough to read.
fn two_zone_spec() -> NetworkSpec {
    let mut draft = NetworkSpec { accept_zone_outage: true, replicas: 1, ..NetworkSpec::default() };
    draft.zones.truncate(2);
    draft
}

/// Formats each step as one line.
fn step_lines(plan: &Plan) -> Vec<String> {
    plan.steps
        .iter()
        .map(|step| {
            let (verb, id) = match &step.action {
                StepAction::Create { .. } => ("create", ""),
                StepAction::Update { id, .. } => ("update", id.as_str()),
                StepAction::Await { id, .. } => ("await", id.as_str()),
                StepAction::Delete { found } => ("delete", found.id.as_str()),
            };
            let risk = match step.risk {
                Risk::Safe => "",
                Risk::Disruptive => " !",
                Risk::Destructive => " !!",
            };
            let text = format!("{verb} {}{risk}: {}", step.key, step.because);
            let text = mask_ids(&if id.is_empty() { text } else { text.replace(id, "ID") });
            // Hide the number of dependents, which changes with the reference network.
            match text.split_once(" in use by ") {
                Some((start, count)) if count.ends_with(" resources") => format!("{start} in use by others"),
                _ => text,
            }
        })
        .collect()
}

/// Replaces the numbers in generated ids (five digits after a hyphen) with `N`.
fn mask_ids(text: &str) -> String {
    let mut words = text.split('-');
    let mut clean = words.next().unwrap_or_default().to_owned();
    for word in words {
        let number = word.get(..5).is_some_and(|start| start.bytes().all(|byte| byte.is_ascii_digit()));
        clean.push('-');
        clean.push_str(if number { "N" } else { "" });
        clean.push_str(if number { &word[5..] } else { word });
    }
    clean
}

/// Plans, applies the plan in two different valid orders, and asserts that both converge.
fn plan_and_converge(desired: &[DesiredResource], world: &mut CloudModel) -> Plan {
    let plan = Plan::between(desired, &world.observed);
    let mut other = world.clone();
    other.apply_last_first(&plan);
    world.apply(&plan);
    for world in [other, world.clone()] {
        let second = Plan::between(desired, &world.observed);
        assert_eq!(step_lines(&second), Vec::<String>::new(), "after {:#?}", step_lines(&plan));
    }
    plan
}
