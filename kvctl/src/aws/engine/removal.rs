//! The plan that deletes a whole cluster, and the steps of `cluster down` in which the engines differ.
//!
//! `down::take_down` holds their order. With either engine, the SDK's observation decides whether a cluster is gone.

use std::time::Duration;

use infra::observed::ObservedCluster;
use infra::plan::{Plan, PlanNote, UnprovenVolume};
use infra::terraform::TERRAFORM;
use kvnode_runtime::clock;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::CommandStage;
use crate::aws::account::volumes;
use crate::aws::resources::remains::Remains;
use crate::aws::resources::{kept_bucket, observe};
use crate::aws::safeguards::alerts;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::session::Session;

/// Delay between the two observations that confirm that no resource is left.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(500);

/// The SDK's plan to delete the whole cluster. `observed` and the steps omit the kept buckets and topic, and the
/// unproven volumes.
pub(crate) struct ClusterRemoval {
    pub(crate) observed: ObservedCluster,
    pub(crate) plan: Plan,
    pub(crate) kept_buckets: Vec<PlanNote>,
    pub(crate) kept_topic: Option<PlanNote>,
    pub(crate) unproven_volumes: Vec<UnprovenVolume>,
}

impl ClusterRemoval {
    /// Observes the cluster's resources and plans their removal. An empty plan is returned only if a second observation
    /// agrees, because one listing may miss resources.
    pub(crate) async fn plan(
        target: &AwsTarget,
        connected: &AwsConnection,
        delete_data: bool,
        stage: CommandStage,
    ) -> Result<Self, CommandError> {
        let first = Box::pin(Self::plan_once(target, connected, delete_data, stage)).await?;
        if !first.plan.is_empty() {
            return Ok(first);
        }

        clock::sleep(OBSERVATION_INTERVAL).await;
        Box::pin(Self::plan_once(target, connected, delete_data, stage)).await
    }

    async fn plan_once(
        target: &AwsTarget,
        connected: &AwsConnection,
        delete_data: bool,
        stage: CommandStage,
    ) -> Result<Self, CommandError> {
        let tagged = observe::read_resources(target, connected, stage).await?;
        let volumes = volumes::identify(target, &tagged)?;
        let mut observed = volumes.without_unproven(&tagged);
        // Both calls remove kept resources from `observed`, and return notes that say why they are kept.
        let kept_buckets = Box::pin(kept_bucket::exclude(target, connected, &mut observed, delete_data, stage)).await?;
        let kept_topic = Box::pin(alerts::keep_topic(target, connected, &mut observed, delete_data, stage)).await?;

        let keep_data = !delete_data;
        let mut plan = match connected.engine {
            AwsEngine::Sdk => Plan::removal(&observed, keep_data),
            AwsEngine::Terraform => Plan::removal_as(TERRAFORM, &observed, keep_data),
        };
        plan.notes.extend(kept_buckets.iter().chain(&kept_topic).cloned());
        Ok(Self { observed, plan, kept_buckets, kept_topic, unproven_volumes: volumes.unproven })
    }
}

/// An engine during `down`. It holds the lock of the cluster's directory.
pub(crate) trait RemovalEngine {
    type Proposal: RemovalProposal;

    /// The command line that resumes.
    const COMMAND: &'static str;

    fn connection(&self) -> &AwsConnection;

    fn time_left(&self) -> Duration;

    /// Returns `removal` as the engine would carry it out. Nothing is changed.
    async fn propose(&self, removal: &ClusterRemoval) -> Result<Self::Proposal, CommandError>;

    /// Fails if the proposal has become stale while the operator was asked.
    async fn recheck(&self, _proposal: &Self::Proposal) -> Result<(), CommandError> {
        Ok(())
    }

    /// Deletes what the engine has in a state of its own, and returns what is left of `removal`.
    async fn destroy(
        &self,
        _proposal: &Self::Proposal,
        removal: ClusterRemoval,
    ) -> Result<ClusterRemoval, CommandError> {
        Ok(removal)
    }

    /// Deletes that state, for `--delete-data`.
    async fn delete_own_state(&self, _proposal: &Self::Proposal) -> Result<(), CommandError> {
        Ok(())
    }
}

/// An engine's own form of a removal, with its own text and JSON.
pub(crate) trait RemovalProposal {
    /// Returns the number of resources to delete.
    fn count(&self) -> usize;

    /// Returns the bucket of the engine's own state, which outlives the cluster.
    fn state_bucket(&self) -> Option<String> {
        None
    }

    /// Renders the deletions for the operator to confirm.
    fn render(&self, is_short: bool) -> String;

    /// Prints a dry run.
    fn print_plan(&self, session: &Session, remains: &Remains) -> Result<(), CommandError>;

    fn print_report(&self, session: &Session, summary: DownSummary<'_>) -> Result<(), CommandError>;
}

/// The result of `down`, from which each engine builds its report.
pub(crate) struct DownSummary<'a> {
    pub(crate) target: &'a AwsTarget,
    /// The last observation, which found nothing to delete.
    pub(crate) kept: ClusterRemoval,
    /// The number of resources that were deleted through the SDK.
    pub(crate) deleted: usize,
    pub(crate) remains: Remains,
    pub(crate) data_deleted: bool,
    pub(crate) calls: usize,
    pub(crate) seconds: f64,
}

/// Describes a cluster whose resources `down` has deleted.
pub(crate) const fn describe_end(data_deleted: bool) -> &'static str {
    if data_deleted { "is gone" } else { "is down, and its data is kept" }
}
