//! Deletes broken instances and volumes, and the resources of nodes that have left the ring.
//!
//! Broken ones are deleted through the SDK under either engine. Terraform would first stop the instance and snapshot the
//! volume, which a hung instance or a failed volume does not allow; its next refresh finds them gone.

use std::time::Duration;

use infra::plan::{Plan, StepAction};
use infra::resource::Kind;
use infra::topology::NodeName;

use super::{NodeChange, StageEngine, StageScope, StagesOutcome};
use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure::{self, DURING_UP, UP_COMMAND};
use crate::aws::account::volumes::identify;
use crate::aws::nodes::maintenance::join_names;
use crate::aws::resources::apply::apply_plan;
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// How long to wait for the deletion of an abandoned node. In a dead zone it may not finish for hours.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl NodeChange<'_> {
    /// Observes AWS again, and plans as the engine that manages the cluster.
    pub(super) async fn observe_resources(&self) -> Result<(AwsConnection, ObservedPlan), CommandError> {
        let connected = self.target.connect_without_binary(self.session).await?;
        let mut observation = observe::plan(self.target, &connected, DURING_UP).await?;
        observation.plan = observe::plan_as_current_manager(&connected.desired, &observation.observed);
        failure::refuse_blocked(&observation.plan, connected.engine, DURING_UP)?;
        Ok((connected, observation))
    }

    /// Deletes the instances and volumes that are being repaired.
    pub(super) async fn discard_broken(&self, command: AwsCommand<'_>, timeout: Duration) -> Result<(), CommandError> {
        let discarded = &self.preview.discard;
        Box::pin(discarded.recheck_data_loss(self.session, self.target)).await?;

        // The request is not saved, so the command that resumes it must repeat the flags.
        let flags = discarded.instances.iter().map(|node| match discarded.volumes.contains(node) {
            true => format!("--replace-volume {node}"),
            false => format!("--replace-instance {node}"),
        });
        let resume = format!("{UP_COMMAND} {}", flags.collect::<Vec<_>>().join(" "));
        self.discard(command, &discarded.instances, &discarded.volumes, timeout, &resume).await
    }

    /// Applies the stage that deletes the retired nodes, which have left the ring. Failed deletions stop nothing.
    pub(super) async fn apply_removal_stage(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        scope: StageScope<'_>,
    ) -> Result<StagesOutcome, CommandError> {
        // A failure can be left to the next `up` only if it may come from the deletion of a retired node.
        let is_fatal = |error: &CommandError| {
            scope.retired.is_empty() || matches!(error.exit(), Exit::Interrupted | Exit::Credentials)
        };

        // Abandoned nodes are retired nodes that are down. They lose both their instances and their volumes.
        let abandoned = &self.preview.abandon;
        let timeout = engine.timeout().min(ABANDONED_TIMEOUT);
        let discard_error = match self.discard(command, abandoned, abandoned, timeout, UP_COMMAND).await {
            Err(error) if is_fatal(&error) => return Err(error),
            // After any other error the stage still runs, because a deletion in a dead zone may take hours.
            discarded => discarded.err(),
        };

        let stage_error = Box::pin(engine.apply_stage(command, scope)).await.err();
        let Some(error) = stage_error.or(discard_error) else { return Ok(StagesOutcome::Complete) };
        if is_fatal(&error) {
            return Err(error);
        }

        let only_deletions_remain = self.detach_retired_zones(command, engine.timeout()).await?;
        if !only_deletions_remain {
            return Err(error);
        }

        self.session.ui.warn(format!(
            "warning: the ring no longer has {}, but not all resources could be deleted: {}\n\
             they cost money until they are; to try again: {UP_COMMAND}",
            join_names(scope.retired),
            error.message()
        ));
        Ok(StagesOutcome::DeletionsPending)
    }

    /// Takes the retired zones out of the load balancer and the endpoints, which Terraform postpones after a failed
    /// deletion. Returns whether only deletions remain afterwards. If other work remains too, nothing is changed.
    async fn detach_retired_zones(&self, command: AwsCommand<'_>, timeout: Duration) -> Result<bool, CommandError> {
        let (connected, observation) = self.observe_resources().await?;
        // Targets and alarms are ignored because `up` writes them after the stages. S3 objects are ignored because this
        // connection may have found another kvnode than the one that `up` uploads.
        let rest = observation
            .plan
            .without_deletions()
            .filtered(|step| !step.only_removes_policies())
            .filtered(|step| !matches!(step.kind(), Kind::TargetRegistration | Kind::Alarm | Kind::Object));
        let only_detaches = rest.steps.iter().all(|step| {
            matches!(step.action, StepAction::Update { .. })
                && matches!(step.kind(), Kind::LoadBalancer | Kind::InterfaceEndpoint | Kind::GatewayEndpoint)
        });
        if only_detaches && !rest.is_empty() {
            apply_plan(command, &connected, &rest, timeout, UP_COMMAND).await?;
        }
        Ok(only_detaches)
    }

    /// Terminates the instances of the nodes in `instances`, then deletes the volumes of those among them that are in
    /// `volumes`. `resume` is the command line that an error suggests for continuing.
    async fn discard(
        &self,
        command: AwsCommand<'_>,
        instances: &[NodeName],
        volumes: &[NodeName],
        timeout: Duration,
        resume: &str,
    ) -> Result<(), CommandError> {
        if instances.is_empty() {
            return Ok(());
        }
        let (connected, observation) = self.observe_resources().await?;
        let observed = identify(self.target, &observation.observed)?.without_unproven(&observation.observed);
        for plan in Plan::discarding(&connected.desired, &observed, instances, volumes) {
            if !plan.is_empty() {
                apply_plan(command, &connected, &plan, timeout, resume).await?;
            }
        }
        Ok(())
    }
}
