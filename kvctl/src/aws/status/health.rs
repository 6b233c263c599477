//! The nodes' own health assessment of an AWS cluster, for `cluster status` and `doctor`.
//!
//! It is fetched through tunnels, because a command on an instance would have to change that node's token file. A
//! machine that cannot open a tunnel learns nothing about the nodes, which is not the same as nodes that do not
//! respond.

use std::collections::BTreeSet;
use std::time::Duration;

use infra::topology::NodeName;
use kvnode_api::types::{ConditionKind, HealthDocument};
use kvnode_runtime::clock;

use super::service::{ServiceEstimate, ServiceLevel, is_absent};
use crate::aws::account::connection::{AwsTarget, resolve};
use crate::aws::account::failure::CommandStage;
use crate::aws::nodes::sessions::{self, ResponsiveNodes};
use crate::aws::resources::observe;
use crate::aws::safeguards::backups::{self, KeyPresence};
use crate::aws::safeguards::lost_data;
use crate::error::CommandError;
use crate::lifecycle::health::check::{CheckGrade, DataCheck, DoctorCheck};
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::health::{self, health_checks, token_expiry};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::unfinished::Unfinished;
use crate::lifecycle::unfinished::{Operation, admit};
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;

/// How long a node may take to respond through a tunnel.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches the nodes' health assessment. Returns `None` if the cluster has no instance. `is_intact` holds for a node unless
/// AWS shows a fault of its instance or volume.
///
/// # Errors
/// The nodes cannot be queried from this machine.
pub(super) async fn assess(
    session: &Session,
    target: &AwsTarget,
    is_intact: impl Fn(&NodeName) -> bool,
) -> Result<Option<ClusterAssessment>, CommandError> {
    let Some(mut nodes) = sessions::tunnel_to_responsive_nodes(session, target).await? else { return Ok(None) };
    nodes.running.retain(is_intact);
    assess_through(&nodes, target).await.map(Some)
}

/// Asks the nodes for their health. Only a refused token is an error; any other failure is part of the assessment.
async fn assess_through(nodes: &ResponsiveNodes, target: &AwsTarget) -> Result<ClusterAssessment, CommandError> {
    let clients = nodes.tunnels.clients(&target.dir, REQUEST_TIMEOUT)?;
    let mut survey = match health::survey_nodes(clients.all().map(|(_, client)| client.clone()).collect()).await {
        // A node that refuses this machine's token says nothing about its health.
        Err(error) if health::is_token_refusal(&error) => return Err(error.into()),
        survey => survey,
    };

    // `cluster up` is the remedy for an instance that does not run, and for any node during a replacement.
    let unfinished = Unfinished::load(&target.dir);
    let mut down = Vec::new();
    if let Ok(survey) = &mut survey
        && admit(Operation::StartNode, &unfinished).is_ok()
    {
        down = advise_restarts(&mut survey.health, &nodes.running);
    }

    let zones = target.network.nodes().iter().map(|node| node.zone.as_str()).collect();
    let assessment = ClusterAssessment::from_layout(target.name.as_str(), survey, &zones).await;
    let assessment = assessment.with_certificates(&target.dir, &CertificatePlan::of_network(&target.network));
    Ok(assessment.with_remedies(unfinished, |node| down.contains(node)))
}

/// Advises a restart of the failed nodes on `running` instances, where `cluster up` does not start the daemon. Returns
/// those that are down, which need only a start.
fn advise_restarts(health: &mut HealthDocument, running: &BTreeSet<NodeName>) -> Vec<NodeName> {
    let mut down = Vec::new();
    for condition in health.conditions.iter_mut().filter(|condition| !condition.advice.commands.is_empty()) {
        let Some(node) = running.iter().find(|node| condition.node.as_deref() == Some(node.as_str())) else { continue };
        match condition.kind {
            ConditionKind::NodeDown => down.push(node.clone()),
            ConditionKind::NodeUnreachable | ConditionKind::StoreFailing => {
                condition.advice.commands = vec![format!("kvctl rolling-restart --node {node}")];
            }
            _ => {}
        }
    }
    down
}

/// The checks of `kvctl doctor` for one cluster. There are none for a cluster that was taken down with its data kept.
pub(crate) async fn checks(session: &Session, name: &str, check_data: DataCheck) -> Vec<DoctorCheck> {
    let target = match resolve(session, &ClusterRequest::recorded(name)) {
        Ok(target) => target,
        Err(error) => return vec![unknown_health(&error)],
    };

    let unfinished = Unfinished::load(&target.dir);
    let node_checks = Box::pin(check_nodes(session, &target, check_data)).await;
    let (mut checks, health) = match node_checks {
        Ok(Some(from_nodes)) => from_nodes,
        // The cluster has no instance or its nodes cannot be asked, so the resources in AWS are graded instead.
        not_asked => match Box::pin(check_resources(session, &target, not_asked.err())).await {
            Ok(Some(check)) => (vec![check], None),
            Ok(None) => return unfinished.apart_from_down().doctor_checks(),
            Err(error) => return [vec![unknown_health(&error)], unfinished.doctor_checks()].concat(),
        },
    };
    checks.extend(token_expiry::doctor_checks(&target.dir));

    replace_backup_check(session, &target, health.as_ref(), &mut checks).await;
    checks.extend(unfinished.doctor_checks());
    checks
}

/// Replaces the nodes' backup check with a check of the bucket if they know of no backup, because they then cannot
/// detect that one is overdue. The bucket can be found only if the cluster's account is recorded.
async fn replace_backup_check(
    session: &Session,
    target: &AwsTarget,
    health: Option<&HealthDocument>,
    checks: &mut Vec<DoctorCheck>,
) {
    let nodes_report_backup = health.and_then(HealthDocument::last_backup).is_some();
    if target.network.has_backups()
        && !nodes_report_backup
        && let Some(location) = &target.pinned
    {
        let newest = Box::pin(backups::find_newest(session, target, &location.account)).await;
        checks.retain(|check| check.check != "backup");
        let keys = health.map_or(KeyPresence::Unknown, key_presence);
        checks.push(backups::check(newest, keys, target.network.backup_overdue_hours(), clock::wall_seconds()));
    }
}

/// Returns the checks of the nodes and their health document, or `None` if the cluster has no instance.
async fn check_nodes(
    session: &Session,
    target: &AwsTarget,
    check_data: DataCheck,
) -> Result<Option<(Vec<DoctorCheck>, Option<HealthDocument>)>, CommandError> {
    // The checks read keys, so the tunnels must stay open.
    let Some(nodes) = sessions::tunnel_to_responsive_nodes(session, target).await? else { return Ok(None) };
    let assessment = assess_through(&nodes, target).await?;
    Ok(Some((health_checks::doctor_checks(&assessment, check_data).await, assessment.evaluation.health)))
}

/// Grades the health by what AWS shows. That can prove a fault, but only the nodes know of all warnings.
/// Returns `None` for a cluster that was taken down. `nodes_error` says why the nodes could not be asked; it is
/// `None` if no instance was found.
async fn check_resources(
    session: &Session,
    target: &AwsTarget,
    nodes_error: Option<CommandError>,
) -> Result<Option<DoctorCheck>, CommandError> {
    let connected = target.connect_without_binary(session).await?;
    let observed = observe::read_resources(target, &connected, CommandStage::Untouched).await?;
    let failed_check = |found: String| {
        DoctorCheck::new("health", CheckGrade::Fail, found).with_fix("see what is missing: kvctl cluster status")
    };
    if lost_data::is_lost(target, &observed)? {
        return Ok(Some(failed_check(format!("the data is lost: {}", lost_data::EVIDENCE))));
    }
    if is_absent(&observed) {
        return Ok(None);
    }

    let estimate = ServiceEstimate::of(&target.network, &observed);
    let has_read_all_resources = observed.unseen.is_empty();
    let check = match estimate.level {
        ServiceLevel::Down if has_read_all_resources => failed_check(format!("UNAVAILABLE: {}", estimate.evidence)),
        ServiceLevel::Reduced if has_read_all_resources => failed_check(format!("DEGRADED: {}", estimate.evidence)),
        _ => {
            let why_nodes_not_asked = nodes_error.unwrap_or_else(|| CommandError::failed("none was found"));
            unknown_health(&why_nodes_not_asked)
        }
    };
    Ok(Some(check))
}

fn unknown_health(error: &CommandError) -> DoctorCheck {
    DoctorCheck::new("health", CheckGrade::Unknown, format!("the nodes were not asked: {}", error.message()))
        .with_fix("see what AWS shows: kvctl cluster status")
}

fn key_presence(health: &HealthDocument) -> KeyPresence {
    match health.nodes.iter().filter_map(|node| node.report.as_ref()).map(|report| report.keys).max() {
        None => KeyPresence::Unknown,
        Some(0) => KeyPresence::Absent,
        Some(_) => KeyPresence::Present,
    }
}
