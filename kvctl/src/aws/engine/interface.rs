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
use crate::aws::resources::observe::ObservedPlan;
use crate::aws::safeguards::report::SafeguardReport;
use crate::error::CommandError;
use crate::exit_code::Exit;

pub(crate) trait Engine: StageEngine {
    /// The engine's own form of a plan.
    type Confirmed;

    fn connection(&self) -> &AwsConnection;

    /// Returns the steps of a saved plan, if they take the place of the `current` ones in all checks.
    fn saved_steps(&self, _current: &ObservedPlan) -> Result<Option<Plan>, CommandError> {
        Ok(None)
    }

    /// Plans, shows the plan and asks the operator. Returns `None` if there is nothing to change.
    async fn propose(&self, pending: &PendingChange<'_>) -> Result<Option<Self::Confirmed>, CommandError>;

    /// Applies what the stages have left of `plan`, and returns the differences that remain.
    async fn apply(
        &self,
        plan: &Self::Confirmed,
        stages: StagesOutcome,
        boots: &BootMonitor<'_>,
    ) -> Result<Plan, CommandError>;

    /// Takes the steps that no node needs and that [`Engine::apply`] has left in `remaining`, after all other work.
    async fn apply_postponed(&self, _remaining: &Plan) -> Result<(), CommandError> {
        Ok(())
    }

    /// Returns how long `up` waits for the nodes to serve, or `None` if the engine's plan includes that wait.
    fn node_timeout(&self) -> Option<Duration>;

    /// Prints the result, and returns the exit code.
    fn report(
        &self,
        summary: &UpSummary<'_>,
        applied: Option<&Self::Confirmed>,
        remaining: &Plan,
    ) -> Result<Exit, CommandError>;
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
