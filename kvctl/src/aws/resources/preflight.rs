//! Finds the requests of a plan that AWS would refuse, before either engine sends one.
//!
//! The checks are in `infra::provider::aws`.

use infra::network::Network;
use infra::observed::ObservedResource;
use infra::plan::{Plan, PlanStep, StepAction};
use infra::provider::aws::{
    AwsClients, ExistingReferences, InternetUse, PreflightReport, PreflightTopic, needs_preflight,
    preflight_after_launches, preflight_boot_access, preflight_existing, preflight_launches, preflight_public_access,
    preflight_resources, preflight_services, run_preflight,
};
use infra::resource::Kind;
use infra::verify::owner;

use super::alternative::suggest_settings;
use super::observe::ObservedPlan;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::CommandStage;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Runs the preflight, if the plan needs it.
pub(crate) async fn check(
    target: &AwsTarget,
    connected: &AwsConnection,
    current: &ObservedPlan,
) -> Option<PreflightReport> {
    let ObservedPlan { plan, observed, .. } = current;
    if !plan_requires_preflight(plan) {
        return None;
    }

    let clients = connected.cloud.clients();
    let mut report = match connected.engine {
        AwsEngine::Sdk => Box::pin(run_preflight(clients, plan, target.network.draft().account.as_deref())).await,
        // Dry runs prove nothing for Terraform, whose provider sends other requests.
        AwsEngine::Terraform => Box::pin(preflight_resources(clients, plan)).await,
    };
    let includes_flow_log = true;
    report.add(Box::pin(check_referenced_resources(clients, &target.network, plan, includes_flow_log)).await);
    report.add(Box::pin(preflight_public_access(clients, &internet_use(&target.network), plan)).await);

    // Volumes tie a cluster to its zones, and so do the subnets of an existing VPC.
    let may_change_layout =
        observed.of(Kind::Volume).next().is_none() && observed.unseen.is_empty() && target.network.vpc_id().is_none();
    if may_change_layout && does_not_fit(&report) {
        report.settings = Box::pin(suggest_settings(clients, &target.network)).await;
    }
    Some(report)
}

/// Returns why the instances that `plan` replaces would foreseeably not come back. An inconclusive check is no reason.
///
/// A refresh also needs the permission to terminate the old ones, which `is_refresh` checks.
pub(crate) async fn find_launch_problems(
    target: &AwsTarget,
    connected: &AwsConnection,
    plan: &Plan,
    is_refresh: bool,
) -> Vec<String> {
    let network = &target.network;
    let clients = connected.cloud.clients();
    let is_terraform = connected.engine == AwsEngine::Terraform;
    let mut report = Box::pin(preflight_launches(clients, plan, is_terraform)).await;
    if is_refresh && !is_terraform && report.problems.is_empty() {
        report.add(Box::pin(preflight_after_launches(clients, plan, network.draft().account.as_deref())).await);
    } else {
        report.add(Box::pin(preflight_resources(clients, plan)).await);
    }

    let includes_flow_log = false;
    report.add(Box::pin(check_referenced_resources(clients, network, plan, includes_flow_log)).await);
    report.add(Box::pin(preflight_boot_access(clients, &internet_use(network), plan)).await);
    report.problems.iter().map(|problem| format!("{}; {}", problem.what, problem.fix)).collect()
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
async fn check_referenced_resources(
    clients: &AwsClients,
    network: &Network,
    plan: &Plan,
    includes_flow_log: bool,
) -> PreflightReport {
    // The preflight reads what the owner of an existing VPC has set up, and this finds what hinders traffic there.
    let obstacles = |owner_resources: &[ObservedResource]| {
        owner::find_traffic_obstacles(network, owner_resources)
            .iter()
            .map(|obstacle| (obstacle.is_blocked, obstacle.to_string()))
            .collect()
    };
    let references = ExistingReferences {
        instance_profile: network.existing().instance_profile.as_deref(),
        flow_log_role: network.existing().flow_log_role.as_deref().filter(|_| includes_flow_log),
        vpc: network.vpc_id(),
        has_flow_log: includes_flow_log && network.has_flow_log(),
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

fn internet_use(network: &Network) -> InternetUse<'_> {
    let existing_zones = network.existing().zones.values();
    InternetUse {
        has_public_balancer: network.has_load_balancer() && !network.is_internal(),
        uses_nat: !network.is_offline(),
        existing_vpc: network.vpc_id(),
        existing_public_subnets: existing_zones.filter_map(|zone| zone.public_subnet.clone()).collect(),
    }
}

fn does_not_fit(report: &PreflightReport) -> bool {
    report.problems.iter().any(|problem| matches!(problem.topic, PreflightTopic::Quota | PreflightTopic::Missing))
}

/// Returns the advice that follows the fixes of the single problems: settings that fit, and how to skip the checks.
pub(crate) fn general_advice(report: &PreflightReport) -> Vec<String> {
    let mut lines = Vec::new();
    if !report.settings.is_empty() {
        lines.push("these settings in cluster.yaml fit the account:".to_owned());
        lines.extend(report.settings.iter().map(|setting| format!("  {setting}")));
    }
    if does_not_fit(report) {
        lines.push("if a check is wrong about your account, add --skip-preflight".to_owned());
    }
    lines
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
    let error = general_advice(report).into_iter().fold(error, CommandError::hint);
    Err(error.hint(CommandStage::Untouched.hint()))
}
