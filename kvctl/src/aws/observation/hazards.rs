//! Finds the hazards in the steps between the observed and the desired resources.
//!
//! They hold for both engines, because both end with the same resources. It is pure.

use infra::plan::{Plan, Risk, StepAction};
use infra::resource::Kind;

use crate::lifecycle::plan::{ClusterPlan, HazardKind};

pub(super) fn add(plan: &mut ClusterPlan, steps: &Plan) {
    for step in steps.steps.iter().filter(|step| step.risk == Risk::Destructive) {
        let subject = format!("the {} {}", step.kind().noun(), step.name);
        match (&step.action, step.kind()) {
            (StepAction::Delete { .. }, Kind::Volume | Kind::Bucket | Kind::LogGroup) => {
                plan.add_hazard(HazardKind::DataLoss, format!("{subject} is deleted: {}", step.because));
            }
            (StepAction::Update { .. }, _) => {
                plan.add_hazard(
                    HazardKind::DataLoss,
                    format!("{subject} deletes its older contents: {}", step.because),
                );
            }
            (StepAction::Delete { .. }, Kind::LoadBalancer | Kind::Listener) => {
                plan.add_hazard(HazardKind::Outage, format!("clients lose {subject}: {}", step.because));
            }
            _ => {}
        }
    }
    steps.describe_opened_ports().into_iter().for_each(|text| plan.add_hazard(HazardKind::OpenedPort, text));
}
