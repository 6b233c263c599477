//! Applies one stage of a node change through the AWS SDK.
//!
//! It first creates and replaces, then deletes the resources of retired nodes.

use std::path::Path;
use std::time::Duration;

use infra::plan::Plan;

use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure;
use crate::cluster::aws::change::engine::{AFTER_CHANGES, COMMAND, StageEngine, StageScope};
use crate::cluster::aws::observation;
use crate::cluster::aws::resources::apply::apply_plan;
use crate::error::CommandError;
use crate::session::Session;

pub(crate) struct SdkEngine<'a> {
    /// The path of the kvnode binary, if one was given.
    pub(crate) binary: Option<&'a Path>,
    pub(crate) timeout: Duration,
}

impl StageEngine for SdkEngine<'_> {
    fn timeout(&self) -> Duration {
        self.timeout
    }

    async fn apply(&self, session: &Session, target: &AwsTarget, scope: StageScope<'_>) -> Result<(), CommandError> {
        let connected = target.connect(session, self.binary).await?;
        if !scope.retired.is_empty() {
            // A failed step stops a plan, so a deletion in a dead zone must not come before other changes.
            self.apply_part(session, target, &connected, scope, false).await?;
        }
        self.apply_part(session, target, &connected, scope, true).await
    }
}

impl SdkEngine<'_> {
    async fn apply_part(
        &self,
        session: &Session,
        target: &AwsTarget,
        connected: &AwsConnection,
        scope: StageScope<'_>,
        with_deletions: bool,
    ) -> Result<(), CommandError> {
        let observation = observation::observe(target, connected, AFTER_CHANGES).await?;
        observation.refuse_blocked(None, AFTER_CHANGES)?;
        let stage = Plan::stage(&connected.desired, &observation.observed, scope.replaced)
            .avoiding(scope.abandoned, &target.network)
            .with_alarms_muted();
        scope.check_stopped_nodes(&stage.stopped_nodes())?;
        target.ensure_secrets(true)?;
        let plans = match with_deletions {
            true => vec![stage, Plan::remains(&observation.observed, scope.retired)],
            false => vec![stage.without_deletions()],
        };
        for plan in plans.iter().filter(|plan| !plan.is_empty()) {
            let outcome =
                apply_plan(session, &connected.cloud, plan, self.timeout, target.lineage()?, AFTER_CHANGES).await?;
            failure::from_outcome(&outcome, COMMAND, &target.network).map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}
