//! The steps of `cluster up` in which the engines differ.
//!
//! `up::bring_up` holds their order, and every check that applies to both.

use std::time::Duration;

use infra::plan::Plan;
use serde::Serialize;

use crate::aws::account::connection::AwsConnection;
use crate::aws::change::{StageEngine, StagesOutcome};
use crate::aws::nodes::boot::BootMonitor;
use crate::aws::observation::PendingChange;
use crate::aws::safeguards::report::SafeguardReport;
use crate::error::CommandError;
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::up_report::UpOutcome;

pub(crate) trait Engine: StageEngine {
    /// The engine's own form of the changes of resources.
    type Steps;

    fn connection(&self) -> &AwsConnection;

    /// Plans the resources, and returns the whole plan of `pending` with them.
    async fn plan(&self, pending: &PendingChange<'_>) -> Result<(ClusterPlan, Self::Steps), CommandError>;

    /// Whether `steps` are only a preview until [`Engine::prepare`] has run.
    fn needs_preparation(&self, _steps: &Self::Steps) -> bool {
        false
    }

    async fn prepare(&self, _steps: &Self::Steps) -> Result<(), CommandError> {
        Ok(())
    }

    /// Gets ready to apply the plan of `pending`, which the operator has just confirmed.
    async fn accept(&self, _pending: &PendingChange<'_>) -> Result<(), CommandError> {
        Ok(())
    }

    /// Applies what the stages have left of `steps`, and returns the differences that remain.
    async fn apply(
        &self,
        steps: &Self::Steps,
        stages: StagesOutcome,
        boots: &BootMonitor<'_>,
    ) -> Result<Plan, CommandError>;

    /// Names the `remaining` differences that this engine leaves, and that may make the wait for the nodes fail.
    fn warn_before_waiting(&self, _remaining: &Plan) {}

    /// Takes the steps that no node needs and that [`Engine::apply`] has left in `remaining`, after all other work.
    async fn apply_postponed(&self, _remaining: &Plan) -> Result<(), CommandError> {
        Ok(())
    }

    /// Returns how long `up` waits for the nodes to serve, or `None` if the engine's plan includes that wait.
    fn node_timeout(&self) -> Option<Duration>;

    fn report(&self, summary: &UpSummary<'_>, applied: Option<&Self::Steps>, remaining: &Plan) -> UpOutcome;
}

/// The part of the result of `up` that both engines print.
#[derive(Serialize)]
pub(crate) struct UpSummary<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) account: &'a str,
    pub(crate) region: &'a str,
    pub(crate) changed: bool,
    pub(crate) seconds: f64,
    pub(crate) endpoint: Option<String>,
    #[serde(flatten)]
    pub(crate) safeguards: SafeguardReport,
}

impl UpSummary<'_> {
    /// Returns the lines below an engine's own, each preceded by a line break.
    pub(super) fn render_footer(&self) -> String {
        let mut text = String::new();
        if let Some(endpoint) = &self.endpoint {
            text.push_str(&format!("\n  use it    kvctl kv put hello world      (through {endpoint})"));
        }
        text.push_str("\n  see it    kvctl cluster status");
        text.push_str("\n  stop it   kvctl cluster down            (data stays; --delete-data removes it)");
        text + &self.safeguards.render()
    }
}
