//! `cluster up` in AWS, for both engines.
//!
//! [`bring_up`] holds the order of operations: plan, ask, lock, record, change. A second call resumes after any failure.
//! `repair_only` is the part that may run on a schedule, with its `repair_refresh` and `repair_report`.

pub(super) mod repair_only;
mod repair_refresh;
mod repair_report;

use std::time::Instant;

use infra::plan::Plan;
use infra::topology::NodeName;
use kvnode_runtime::clock;

use super::account::connection::AwsConnection;
use super::account::failure::{CommandStage, DURING_UP};
use super::account::{daemon_record, volumes};
use super::change::StagesOutcome;
use super::engine::interface::{Engine, UpSummary};
use super::engine::sdk::up::SdkEngine;
use super::engine::terraform::up::TerraformEngine;
use super::nodes::boot::{BootMonitor, stopped_error};
use super::nodes::{credentials, jobs};
use super::observation::PendingChange;
use super::resources::remains;
use super::rolling_restart::{AwsSettingsRollout, finish_settings, settings_rollout};
use super::safeguards::report::SafeguardReport;
use super::safeguards::{lost_data, role};
use super::state::{self, AwsCommand};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{ClusterPlan, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::lifecycle::up_report::UpOutcome;
use crate::lifecycle::{closed_start, save_context};
use crate::state::aws::RepairRecord;
use crate::ui::Stream;

pub(super) async fn run(
    command: AwsCommand<'_>,
    engine: AwsEngine,
    options: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    save_context::check_writable(command.session, &command.target.state_entry.label)?;
    // This comes before any refusal, so that the next plan of a pull request compares with the right tokens.
    command.transaction.update_summary().await;
    match engine {
        AwsEngine::Sdk => {
            let sdk = Box::pin(SdkEngine::open(command, options)).await?;
            Box::pin(bring_up(command, &sdk, options)).await
        }
        AwsEngine::Terraform => {
            let terraform = Box::pin(TerraformEngine::open(command, options)).await?;
            Box::pin(bring_up(command, &terraform, options)).await
        }
    }
}

/// Plans, has the plan confirmed, records it under the lock, and applies it. A failure warns of what keeps running.
async fn bring_up(
    command: AwsCommand<'_>,
    engine: &impl Engine,
    options: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    let connected = engine.connection();
    let rollout = settings_rollout(command, options);
    let run = UpRun { command, engine, connected, options, rollout, began: clock::monotonic_now() };

    let proposal = match Box::pin(run.propose()).await {
        Err(error) if !Unfinished::load(&command.target.dir).is_first_start() => return Err(error),
        // The cost matters before the first change only if an earlier `up` has left a cluster that never served.
        proposal => warn_of_cost_on_failure(command, connected, proposal).await?,
    };
    if proposal.plan.is_empty() {
        return warn_of_cost_on_failure(command, connected, Box::pin(run.check_unchanged(&proposal)).await).await;
    }

    run.lock_and_record_intent(&proposal).await?;
    warn_of_cost_on_failure(command, connected, Box::pin(run.apply(&proposal)).await).await
}

/// One run of `up`.
struct UpRun<'a, E> {
    command: AwsCommand<'a>,
    engine: &'a E,
    connected: &'a AwsConnection,
    options: &'a UpOptions,
    rollout: AwsSettingsRollout<'a>,
    began: Instant,
}

/// A plan, with what its steps need.
struct Proposal<'a, E: Engine> {
    plan: ClusterPlan,
    pending: PendingChange<'a>,
    steps: E::Steps,
    /// Whether this run has made changes in order to arrive at this plan.
    is_prepared: bool,
}

impl<'a, E: Engine> UpRun<'a, E> {
    /// Returns the plan that the operator has confirmed. The lock is not taken for the question, because others may be
    /// waiting for it.
    async fn propose(&self) -> Result<Proposal<'a, E>, CommandError> {
        let mut proposal = Box::pin(self.make_plan()).await?;
        let mut confirmed = None;
        if proposal.pending.needs_preparation() || self.engine.needs_preparation(&proposal.steps) {
            self.confirm(&proposal.plan)?;
            Box::pin(self.prepare(&proposal)).await?;
            confirmed = Some(proposal.plan);
            proposal = Proposal { is_prepared: true, ..Box::pin(self.make_plan()).await? };
        }

        let Proposal { plan, pending, .. } = &proposal;
        pending.nodes.refuse_unsafe(&pending.resources.plan, self.options.accept_outage)?;
        if !confirmed.is_some_and(|confirmed| plan.continues(&confirmed)) {
            self.confirm(plan)?;
        }
        if !plan.is_empty() {
            self.engine.accept(pending).await?;
        }
        Ok(proposal)
    }

    /// Finds what must change, and refuses a change that AWS would reject or that a saved plan lacks.
    async fn make_plan(&self) -> Result<Proposal<'a, E>, CommandError> {
        let Self { command: AwsCommand { session, target, .. }, connected, options, .. } = *self;
        let mut pending = PendingChange::observe(session, target, connected, options).await?;
        lost_data::require_consent(session, target, connected, &pending.resources.observed).await?;

        // The preflight sends the most requests, so the other refusals come first, if they are certain by now.
        pending.refuse_blocked(connected.engine)?;
        if !pending.needs_preparation() && options.review.saved.is_none() {
            pending.nodes.refuse_unsafe(&pending.resources.plan, options.accept_outage)?;
        }
        pending.run_preflight(options).await;
        pending.refuse_blocked(connected.engine).inspect_err(|_| pending.print_warnings(session))?;

        let (plan, steps) = Box::pin(self.engine.plan(&pending)).await?;
        Ok(Proposal { plan: options.review.admit(session, plan)?, pending, steps, is_prepared: false })
    }

    fn confirm(&self, plan: &ClusterPlan) -> Result<(), CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        if plan.is_empty() {
            return Ok(());
        }
        session.ui.note(plan.render(session, Stream::Stderr));
        target.confirm_change(session)
    }

    /// Makes the changes without which the others cannot be planned exactly.
    async fn prepare(&self, Proposal { plan, pending, steps, .. }: &Proposal<'a, E>) -> Result<(), CommandError> {
        let AwsCommand { target, transaction, .. } = self.command;
        self.engine.prepare(steps).await?;
        if !pending.needs_preparation() || plan.is_empty() {
            return Ok(());
        }

        transaction.lock().await?;
        daemon_record::record_revision(target, self.options.review.begin(plan))?;
        Box::pin(self.rollout.resume()).await?;
        if plan.has(Subject::Certificate) {
            Box::pin(credentials::renew_due(self.command, self.connected)).await?;
        }
        Ok(())
    }

    /// Takes the lock and records the change before it begins, so that another machine can resume it.
    async fn lock_and_record_intent(
        &self,
        Proposal { plan, pending, .. }: &Proposal<'a, E>,
    ) -> Result<(), CommandError> {
        let Self { command, connected, .. } = *self;
        let AwsCommand { session, target, transaction } = command;
        transaction.lock().await?;
        daemon_record::record_revision(target, self.options.review.begin(plan))?;
        if let Some(record) = closed_start::begun_record(&target.dir, self.options) {
            daemon_record::record_restore(target, record)?;
        }
        lost_data::mark_if_new(target, &pending.resources.observed)?;
        volumes::record_observed(target, &pending.resources.observed)?;
        volumes::record(target, &pending.resources.plan)?;
        pending.nodes.begin()?;
        pending.jobs.begin(target, &pending.resources.observed)?;
        target.save_state_before_change(session, &connected.caller, connected.engine)?;
        transaction.record_up(connected, pending.state.shares_secrets).await?;

        let has_parameters = pending.has_parameters();
        let Some(is_wanted) = closed_start::wanted_mark(&target.dir, self.options, !has_parameters) else {
            return Ok(());
        };
        Box::pin(credentials::deliver_closed_start_mark(command, connected, is_wanted, has_parameters)).await
    }

    /// Takes the steps of a plan that is not empty.
    async fn apply(&self, proposal: &Proposal<'a, E>) -> Result<UpOutcome, CommandError> {
        let Self { command, engine, connected, .. } = *self;
        let Proposal { plan, pending, steps, .. } = proposal;
        let boots = &pending.boots;
        pending.jobs.stop_disabled(command, connected).await;
        self.cure_unready(boots).await?;
        let (remaining, stages) = Box::pin(self.change_resources(pending, steps)).await?;
        let endpoint = self.record_result(&remaining).await?;

        let stopped = self.await_nodes(boots).await?;
        credentials::resume_pending(command, connected).await?;
        if plan.has(Subject::Job) {
            Box::pin(jobs::install(command, connected, &pending.jobs)).await?;
        }
        if plan.has(Subject::Resource) {
            Box::pin(role::upgrade(command.session, &command.target.network, connected)).await;
        }
        self.require_serving(&stopped)?;
        Box::pin(finish_settings(&self.rollout)).await?;
        Box::pin(engine.apply_postponed(&remaining)).await?;

        let changed = true;
        let outcome = engine.report(&self.summarize(boots, endpoint, changed).await?, Some(steps), &remaining);
        Ok(if stages == StagesOutcome::DeletionsPending { outcome.with_exit(Exit::Partial) } else { outcome })
    }

    /// Waits for the nodes of a cluster that needs no change. It takes no lock.
    async fn check_unchanged(&self, proposal: &Proposal<'a, E>) -> Result<UpOutcome, CommandError> {
        let Self { command: AwsCommand { session, target, .. }, connected, .. } = *self;
        let Proposal { pending, is_prepared, .. } = proposal;
        self.engine.warn_before_waiting(&pending.resources.plan);

        // This machine may lack the context, or have selected another one.
        let endpoint = connected.endpoint(target, CommandStage::Untouched).await?;
        let recorded = state::saved_target(session, target)?;
        recorded.as_ref().unwrap_or(target).save_state(
            session,
            &connected.caller,
            connected.engine,
            endpoint.clone(),
        )?;

        self.require_serving(&self.await_nodes(&pending.boots).await?)?;
        // The plan has called the settings of a silent node unknown, and it may answer by now.
        let has_rolled = !pending.settings.unread.is_empty() && Box::pin(finish_settings(&self.rollout)).await?;
        let summary = self.summarize(&pending.boots, endpoint, *is_prepared || has_rolled).await?;
        Ok(self.engine.report(&summary, None, &pending.resources.plan))
    }

    /// Gives unready nodes the settings before `up` waits for them. Nodes that the load balancer finds healthy need no look.
    async fn cure_unready(&self, boots: &BootMonitor<'_>) -> Result<(), CommandError> {
        if boots.may_have_unready_nodes() {
            Box::pin(self.rollout.cure_unready()).await?;
        }
        Ok(())
    }

    /// Retries failed boots, applies the stages of the node change, and then `steps`. Returns what remains to be changed,
    /// and how the stages ended.
    async fn change_resources(
        &self,
        pending: &PendingChange<'_>,
        steps: &E::Steps,
    ) -> Result<(Plan, StagesOutcome), CommandError> {
        let boots = &pending.boots;
        boots.retry_failed(&pending.resources.observed, &pending.failed_boots).await?;
        let stages = Box::pin(pending.nodes.apply_stages(self.command, self.engine, boots)).await?;
        let remaining = Box::pin(self.engine.apply(steps, stages, boots)).await?;

        // `end` deletes the saved progress of the node change, which the next `up` needs for pending deletions.
        if stages != StagesOutcome::DeletionsPending {
            pending.nodes.end()?;
        }
        Ok((remaining, stages))
    }

    /// Records the cluster as started, and returns its endpoint. The nodes may begin to store data even if the wait for
    /// them fails, so this comes before that wait.
    async fn record_result(&self, remaining: &Plan) -> Result<Option<String>, CommandError> {
        let Self { command: AwsCommand { session, target, transaction }, connected, .. } = *self;
        volumes::record(target, remaining)?;
        let awaits_first_start = false;
        daemon_record::record_first_start(target, awaits_first_start)?;
        daemon_record::record_repairs(target, RepairRecord::default())?;

        let endpoint = connected.endpoint(target, DURING_UP).await?;
        target.save_state(session, &connected.caller, connected.engine, endpoint.clone())?;
        let starts_sharing_secrets = false;
        transaction.record_up(connected, starts_sharing_secrets).await?;
        Ok(endpoint)
    }

    /// Waits until the nodes serve, and returns those that an operator has stopped.
    async fn await_nodes(&self, boots: &BootMonitor<'_>) -> Result<Vec<NodeName>, CommandError> {
        let stopped = Box::pin(boots.find_stopped()).await?;
        if let Some(timeout) = self.engine.node_timeout() {
            if stopped.is_empty() { boots.await_nodes(timeout).await? } else { boots.await_new_nodes(timeout).await? }
        }
        Ok(stopped)
    }

    /// With a load balancer, success means that every node serves.
    fn require_serving(&self, stopped: &[NodeName]) -> Result<(), CommandError> {
        if stopped.is_empty() || !self.command.target.network.has_load_balancer() {
            Ok(())
        } else {
            Err(stopped_error(stopped))
        }
    }

    async fn summarize(
        &self,
        boots: &BootMonitor<'_>,
        endpoint: Option<String>,
        changed: bool,
    ) -> Result<UpSummary<'a>, CommandError> {
        let Self { command: AwsCommand { target, .. }, connected, .. } = *self;
        Box::pin(boots.warn_of_stopped()).await?;
        Ok(UpSummary {
            cluster: target.name.as_str(),
            account: &connected.caller.account,
            region: target.network.region(),
            changed,
            seconds: clock::monotonic_now().duration_since(self.began).as_secs_f64(),
            endpoint,
            safeguards: Box::pin(SafeguardReport::collect(&target.network, connected)).await,
        })
    }
}

/// Returns `result` unchanged. If it is an error, this first warns of the resources that keep running and their cost.
async fn warn_of_cost_on_failure<T>(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    result: Result<T, CommandError>,
) -> Result<T, CommandError> {
    if result.is_err() {
        Box::pin(remains::warn_of_running_cost(command, connected)).await;
    }
    result
}
