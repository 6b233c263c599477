//! Reads a cluster's resources, and plans the steps to the desired ones.
//!
//! Nothing is changed.

use std::collections::BTreeSet;
use std::time::Duration;

use infra::observed::ObservedCluster;
use infra::plan::{Plan, with_manager_tag};
use infra::provider::Cloud;
use infra::resource::{DesiredResource, MANAGED_BY};
use infra::terraform::TERRAFORM;
use kvnode_runtime::clock;
use time::OffsetDateTime;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;

/// The delays before observing again, because AWS may not show a change at once.
const SETTLE_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

/// The observed resources and the plan derived from them.
pub(crate) struct ObservedPlan {
    pub(crate) observed: ObservedCluster,
    pub(crate) plan: Plan,
    /// The number of AWS calls made.
    pub(crate) calls: usize,
    /// The time of the observation, for example `14:01:07Z`.
    pub(crate) at: String,
}

pub(crate) async fn read_resources(
    target: &AwsTarget,
    connected: &AwsConnection,
    stage: CommandStage,
) -> Result<ObservedCluster, CommandError> {
    let observed = Box::pin(connected.cloud.observe(target.name.as_str(), &connected.desired)).await;
    observed.map_err(|failure| failure::from_call(&failure, &target.network, stage))
}

/// Observes the cluster, and plans as the connection's engine.
pub(crate) async fn plan(
    target: &AwsTarget,
    connected: &AwsConnection,
    stage: CommandStage,
) -> Result<ObservedPlan, CommandError> {
    let calls_before = connected.cloud.clients().log().count();
    let observed = read_resources(target, connected, stage).await?;
    let calls = connected.cloud.clients().log().count() - calls_before;

    let plan = match connected.engine {
        AwsEngine::Sdk => Plan::between(&connected.desired, &observed),
        AwsEngine::Terraform => Plan::between_as(TERRAFORM, &connected.managed_resources(), &observed),
    };
    Ok(ObservedPlan { observed, plan, calls, at: format_current_time() })
}

/// Returns what is left to do after a change. A difference counts only if it outlasts [`SETTLE_DELAYS`].
pub(crate) async fn until_settled(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    stage: CommandStage,
) -> Result<Plan, CommandError> {
    for delay in SETTLE_DELAYS {
        let remaining = plan(command.target, connected, stage).await?.plan;
        if remaining.is_empty() {
            return Ok(remaining);
        }
        clock::sleep(delay.div_f64(command.session.settings.aws.haste)).await;
    }
    Ok(plan(command.target, connected, stage).await?.plan)
}

/// Plans as the engine that manages the cluster, if the tags name exactly one.
pub(crate) fn plan_as_current_manager(desired: &[DesiredResource], observed: &ObservedCluster) -> Plan {
    let managers: BTreeSet<&String> = observed.found.iter().filter_map(|found| found.tags.get(MANAGED_BY)).collect();
    match managers.first() {
        Some(manager) if managers.len() == 1 => {
            Plan::between_as(manager, &with_manager_tag(manager, desired), observed)
        }
        _ => Plan::between(desired, observed),
    }
}

/// Returns the current UTC time, for example `14:01:07Z`.
fn format_current_time() -> String {
    let seconds = clock::wall_seconds().cast_signed();
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{:02}:{:02}:{:02}Z", now.hour(), now.minute(), now.second())
}
