//! Terraform's part of `up --repair-only`: a plan that is limited to the repaired nodes.
//!
//! Only this part needs the cluster's programs and Terraform's provider, so a run without work downloads neither.

use infra::observed::ObservedCluster;
use infra::plan::{NodeRepairs, RepairAction};
use infra::provider::aws::StateBucket;
use infra::terraform::{RepairScope, StateBackend, find_foreign_tag_keys};
use infra::topology::NodeName;

use super::apply::{self, TerraformPlan};
use super::driver::{BinaryUse, StateSource, TerraformDriver, TerraformSetup, read_lock};
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::lifecycle::options::UpOptions;

/// Applies `repairs`, without waiting for the nodes.
///
/// # Errors
/// Terraform has failed, or would change more than a repair may.
pub(crate) async fn run(
    command: AwsCommand<'_>,
    options: &UpOptions,
    observed: &ObservedCluster,
    repairs: &NodeRepairs,
) -> Result<(), CommandError> {
    let setup = TerraformSetup { kvnode: BinaryUse::Recorded, ..TerraformSetup::of_up(options) };
    let mut driver = TerraformDriver::for_stage(command, setup).await?;
    driver.repair_scope = Some(RepairScope::of(&driver.connected.desired, repairs));
    driver.workspace.ignore_tags(&find_foreign_tag_keys(&driver.connected.managed_resources(), observed));
    let aws_has_secrets = true;
    driver.write_variables(aws_has_secrets)?;
    driver.init(StateSource::Bucket).await?;
    super::certificate::forget(command, &driver).await?;

    let replaced = repairs.actions.iter().filter(|(_, action)| **action == RepairAction::Replace);
    let replaced: Vec<NodeName> = replaced.map(|(node, _)| node.clone()).collect();
    let plan = TerraformPlan::of_steps(&driver, observed, &repairs.plan, &replaced, StateSource::Bucket).await?;
    if plan.is_empty() { Ok(()) } else { Box::pin(apply::run(command, &driver, &plan)).await }
}

/// Returns why Terraform could not use its state, without running it. A failed read is no reason.
pub(crate) async fn find_state_problem(target: &AwsTarget, connected: &AwsConnection) -> Option<String> {
    let clients = connected.cloud.clients();
    let backend = StateBackend::of(&target.network, &connected.caller.account);
    let bucket = StateBucket { name: backend.bucket.clone(), tags: backend.tags(), policy: None };

    if let Some(lock) = read_lock(clients, &bucket, &backend).await.ok()? {
        let holder = lock.holder();
        return Some(format!(
            "Terraform's state is locked by {holder}; if that run has ended: kvctl terraform unlock {}",
            lock.id
        ));
    }

    let has_state = bucket.contains(clients, &backend.key).await.ok()?;
    (!has_state).then(|| "Terraform's state is missing; to import the resources again: kvctl cluster up".to_owned())
}
