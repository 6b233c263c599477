//! Lets `verify --fix` observe a cluster and apply single plans while it holds the cluster's lock.
//!
//! `verify::fix` chooses the steps and checks their effect.

use std::time::Duration;

use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;
use infra::verify::snapshot::Snapshot;

use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::resources::apply::apply_plan;
use crate::aws::resources::observe;
use crate::aws::safeguards::lost_data;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::state::{ClusterDir, ClusterLock};

/// The command that resumes an unfinished repair.
const COMMAND: &str = "kvctl verify --fix";
/// The timeout of one step. The slowest, a NAT gateway or a load balancer, takes a few minutes.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A cluster under repair. Its lock excludes other kvctl processes on this machine.
pub(crate) struct DriftRepairer<'a> {
    command: AwsCommand<'a>,
    connected: AwsConnection,
    _lock: ClusterLock,
    changed: bool,
}

impl<'a> DriftRepairer<'a> {
    /// Connects and takes the cluster's lock.
    ///
    /// # Errors
    /// The credentials are rejected (exit 15), or another command holds the lock. Nothing was changed.
    pub(crate) async fn begin(command: AwsCommand<'a>) -> Result<Self, CommandError> {
        let AwsCommand { session, target, .. } = command;
        let connected = target.connect_without_binary(session).await?;
        ClusterDir::ensure_dir(target.dir.root())?;
        let lock = target.dir.lock()?;
        Ok(Self { command, connected, _lock: lock, changed: false })
    }

    pub(crate) fn account(&self) -> &str {
        &self.connected.caller.account
    }

    fn stage(&self) -> CommandStage {
        if self.changed { CommandStage::Changed(COMMAND) } else { CommandStage::Untouched }
    }

    /// Takes a snapshot of the cluster, with `taken` as its timestamp.
    ///
    /// # Errors
    /// AWS does not respond.
    pub(crate) async fn observe(&self, taken: String) -> Result<Snapshot, CommandError> {
        super::snapshot::take(self.command.target, &self.connected, taken)
            .await
            .map_err(|failure| failure::from_call(&failure, &self.command.target.network, self.stage()))
    }

    /// Applies a plan.
    ///
    /// # Errors
    /// A step failed or was interrupted. A second call resumes.
    pub(crate) async fn apply(&mut self, plan: &Plan) -> Result<(), CommandError> {
        let creates_node = |step: &PlanStep| {
            matches!(step.kind(), Kind::Volume | Kind::Instance) && matches!(step.action, StepAction::Create { .. })
        };
        if plan.steps.iter().any(creates_node) {
            // If all volumes are lost, new nodes would form an empty cluster, which the operator must agree to.
            let now = Box::pin(observe::read_resources(self.command.target, &self.connected, self.stage())).await?;
            lost_data::require_consent(self.command.session, self.command.target, &self.connected, &now).await?;
        }

        // This is set first, because a plan that fails may still have changed something.
        self.changed = true;
        apply_plan(self.command, &self.connected, plan, STEP_TIMEOUT, COMMAND).await.map(drop)
    }
}
