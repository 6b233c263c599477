//! The nodes' own health assessment of an AWS cluster, for `cluster status` and `doctor`.
//!
//! It is fetched through tunnels, because a command on an instance would have to change that node's token file. A
//! machine that cannot open a tunnel learns nothing about the nodes, which is not the same as nodes that do not
//! respond.

use std::time::Duration;

use kvnode_api::types::{ConditionKind, HealthDocument};

use super::sessions;
use super::target::{AwsTarget, resolve};
use crate::cluster::health::check::{CheckGrade, DataCheck, DoctorCheck};
use crate::cluster::health::status::ClusterAssessment;
use crate::cluster::health::{self, health_checks, token_expiry};
use crate::cluster::layout::LayoutOptions;
use crate::error::CommandError;
use crate::provider::local::observe::NodeClients;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;

/// How long a node may take to respond through a tunnel.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches the nodes' health assessment. Returns `None` if the cluster has no instance.
///
/// # Errors
/// The nodes cannot be queried from this machine.
pub(super) async fn assess(session: &Session, target: &AwsTarget) -> Result<Option<ClusterAssessment>, CommandError> {
    let Some(tunnels) = sessions::tunnel_to_responsive_nodes(session, target).await? else { return Ok(None) };
    assess_with_clients(&tunnels.clients(&target.dir, REQUEST_TIMEOUT)?, target).await.map(Some)
}

async fn assess_with_clients(clients: &NodeClients, target: &AwsTarget) -> Result<ClusterAssessment, CommandError> {
    let mut survey = match health::survey_nodes(clients.all().map(|(_, client)| client.clone()).collect()).await {
        // A node that refuses this machine's token says nothing about its health.
        Err(error) if error.problem().is_some_and(|it| matches!(it.status, 401 | 403)) => return Err(error.into()),
        survey => survey,
    };
    if let Ok(survey) = &mut survey {
        advise_restarts(&mut survey.health);
    }
    let zones = target.network.nodes().iter().map(|node| node.zone.as_str()).collect();
    let assessment = ClusterAssessment::from_layout(target.name.as_str(), survey, &zones).await;
    Ok(assessment.with_certificates(&target.dir, &CertificatePlan::of_network(&target.network)))
}

/// Advises a rolling restart of failed nodes. In AWS, `cluster up` does not start the daemon on a running instance.
fn advise_restarts(health: &mut HealthDocument) {
    for condition in &mut health.conditions {
        let kinds = [ConditionKind::NodeDown, ConditionKind::NodeUnreachable, ConditionKind::StoreFailing];
        if let Some(node) = condition.node.as_ref().filter(|_| kinds.contains(&condition.kind))
            && !condition.advice.commands.is_empty()
        {
            condition.advice.action.push_str("; if its instance is stopped or gone: kvctl cluster up; otherwise");
            condition.advice.commands = vec![format!("kvctl rolling-restart --node {node}")];
        }
    }
}

/// The checks of `kvctl doctor` for one cluster. A cluster without instances has none.
pub(crate) async fn checks(session: &Session, name: &str, check_data: DataCheck) -> Vec<DoctorCheck> {
    let checked = async {
        let target = resolve(session, Some(name), &LayoutOptions::default())?;
        // The checks read keys, so the tunnels must stay open.
        let Some(tunnels) = sessions::tunnel_to_responsive_nodes(session, &target).await? else {
            return Ok(Vec::new());
        };
        let assessment = assess_with_clients(&tunnels.clients(&target.dir, REQUEST_TIMEOUT)?, &target).await?;
        Ok::<_, CommandError>(
            [health_checks::doctor_checks(&assessment, check_data).await, token_expiry::doctor_checks(&target.dir)]
                .concat(),
        )
    };
    match checked.await {
        Ok(checks) => checks,
        Err(error) => {
            let found = format!("the nodes were not asked: {}", error.message());
            vec![
                DoctorCheck::new("health", CheckGrade::Unknown, found)
                    .with_fix("check the resources alone: kvctl cluster status"),
            ]
        }
    }
}
