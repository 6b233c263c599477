//! Finds the requests of a plan that AWS would refuse, before either engine sends one.
//!
//! The checks are in `infra::provider::aws`.

use infra::network::Network;
use infra::observed::ObservedResource;
use infra::plan::{Plan, PlanStep, StepAction};
use infra::provider::aws::{
    AwsClients, ExistingReferences, PreflightReport, PreflightTopic, needs_preflight, preflight_existing,
    preflight_resources, preflight_services, run_preflight,
};
use infra::verify::owner;

use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure::CommandStage;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Runs the preflight, if the plan needs it.
pub(crate) async fn check(target: &AwsTarget, connected: &AwsConnection, plan: &Plan) -> Option<PreflightReport> {
    if !plan_requires_preflight(plan) {
        return None;
    }

    let clients = connected.cloud.clients();
    let mut report = match connected.engine {
        AwsEngine::Sdk => Box::pin(run_preflight(clients, plan, target.network.draft().account.as_deref())).await,
        // Dry runs prove nothing for Terraform, whose provider sends other requests.
        AwsEngine::Terraform => Box::pin(preflight_resources(clients, plan)).await,
    };
    report.add(Box::pin(check_referenced_resources(clients, &target.network, plan)).await);
    Some(report)
}

/// A change of the instance profile creates nothing, but can cut the nodes off from their secrets.
fn plan_requires_preflight(plan: &Plan) -> bool {
    let changes_profile = |step: &PlanStep| match &step.action {
        StepAction::Update { changes, .. } => changes.iter().any(|change| change.field == "profile"),
        _ => false,
    };
    needs_preflight(plan) || plan.steps.iter().any(changes_profile)
}

/// Checks what the cluster uses but does not create, such as an existing VPC, roles, the image and AWS's services.
async fn check_referenced_resources(clients: &AwsClients, network: &Network, plan: &Plan) -> PreflightReport {
    // The preflight reads what the owner of an existing VPC has set up, and this finds what hinders traffic there.
    let obstacles = |owner_resources: &[ObservedResource]| {
        owner::find_traffic_obstacles(network, owner_resources)
            .iter()
            .map(|obstacle| (obstacle.is_blocked, obstacle.to_string()))
            .collect()
    };
    let references = ExistingReferences {
        instance_profile: network.existing().instance_profile.as_deref(),
        flow_log_role: network.existing().flow_log_role.as_deref(),
        vpc: network.vpc_id(),
        has_flow_log: network.has_flow_log(),
        image: &network.draft().image,
        instance_type: &network.draft().instance_type,
        is_arm: network.has_arm_processors(),
        obstacles: &obstacles,
    };
    let mut report = preflight_existing(clients, &references).await;
    let zones: Vec<&str> = network.zones().iter().map(|zone| zone.name.as_str()).collect();
    report.add(preflight_services(clients, plan, &zones).await);
    report
}

/// Fails with all problems of the report. Problems of access decide the exit code, because other credentials may
/// change the other findings.
pub(crate) fn refuse_problems(report: &PreflightReport) -> Result<(), CommandError> {
    if report.problems.is_empty() {
        return Ok(());
    }

    let has = |topic| report.problems.iter().any(|problem| problem.topic == topic);
    let lines: Vec<&str> = report.problems.iter().map(|problem| problem.what.as_str()).collect();
    let mut fixes: Vec<&str> = report.problems.iter().map(|problem| problem.fix.as_str()).collect();
    fixes.dedup();
    if has(PreflightTopic::Permission) {
        fixes.push("if AWS refuses only the dry run, add --skip-preflight to up");
    }

    let lacks_access = has(PreflightTopic::Credentials) || has(PreflightTopic::Permission);
    let exit = if lacks_access { Exit::Credentials } else { Exit::Refused };
    let mut error = CommandError::new(exit, lines.join("\n"));
    for fix in fixes {
        error = error.hint(fix);
    }
    Err(error.hint(CommandStage::Untouched.hint()))
}
