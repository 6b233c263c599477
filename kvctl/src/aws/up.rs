//! `cluster up` in AWS, for both engines.
//!
//! [`bring_up`] holds the order of operations: check, ask, lock, record, change. A second call resumes after any failure.
//! `repair_only` is the part that may run on a schedule, with its `repair_refresh` and `repair_report`.

pub(super) mod repair_only;
mod repair_refresh;
mod repair_report;

use std::time::Instant;

use infra::plan::Plan;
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
use super::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::save_context;
use crate::lifecycle::unfinished::Unfinished;
use crate::state::aws::RepairRecord;

pub(super) async fn run(command: AwsCommand<'_>, engine: AwsEngine, options: &UpOptions) -> Result<Exit, CommandError> {
    save_context::check_writable(command.session, &command.target.state_entry.label)?;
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

/// Checks and confirms the change, records it under the lock, and applies it. A failure warns of what keeps running.
async fn bring_up(command: AwsCommand<'_>, engine: &impl Engine, options: &UpOptions) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, .. } = command;
    let began = clock::monotonic_now();
    let connected = engine.connection();

    let rollout = &settings_rollout(command, options);
    Box::pin(rollout.resume()).await?;

    // Renewing certificates would make the saved plan of `--plan` stale.
    if options.plan.is_none() {
        Box::pin(credentials::renew_due(command, connected)).await?;
    }

    let checked = Box::pin(observe_and_check(command, engine, options)).await;
    let mut pending = warn_of_cost_if_half_built(command, connected, checked).await?;
    let before = &pending.resources.observed;
    let job_change = jobs::record_change(target, before)?;
    let boots = BootMonitor::new(session, target, connected, before);
    pending.failed_boots = boots.find_failed(before, &pending.resources.plan).await;

    // `propose` asks for confirmation, so it runs before the lock is taken, which others may be waiting for.
    let proposed = Box::pin(engine.propose(&pending)).await;
    let Some(plan) = warn_of_cost_if_half_built(command, connected, proposed).await? else {
        let finish_unchanged = async {
            pending.nodes.end()?;
            volumes::record(target, &pending.resources.plan)?;
            cure_unready(rollout, &boots).await?;
            let summary = Box::pin(finish(command, engine, rollout, &boots, began, CommandStage::Untouched)).await?;
            engine.report(&summary, None, &pending.resources.plan)
        };
        return warn_of_cost_on_failure(command, connected, finish_unchanged.await).await;
    };

    lock_and_record_intent(command, connected, &pending).await?;

    let apply_and_finish = async {
        job_change.stop_disabled(command, connected).await;
        cure_unready(rollout, &boots).await?;
        let (remaining, stages) = apply_change(command, engine, &pending, &plan, &boots).await?;
        volumes::record(target, &remaining)?;

        let summary = Box::pin(finish(command, engine, rollout, &boots, began, DURING_UP)).await?;
        Box::pin(engine.apply_postponed(&remaining)).await?;
        let exit = engine.report(&summary, Some(&plan), &remaining)?;
        Ok(if stages == StagesOutcome::DeletionsPending { Exit::Partial } else { exit })
    };
    warn_of_cost_on_failure(command, connected, apply_and_finish.await).await
}

/// Gives unready nodes the settings before `up` waits for them. Nodes that the load balancer finds healthy need no look.
async fn cure_unready(rollout: &AwsSettingsRollout<'_>, boots: &BootMonitor<'_>) -> Result<(), CommandError> {
    if boots.may_have_unready_nodes() {
        Box::pin(rollout.cure_unready()).await?;
    }
    Ok(())
}

/// Retries failed boots, applies the stages of the node change, and then `plan`. Returns what remains to be changed,
/// and how the stages ended.
async fn apply_change<E: Engine>(
    command: AwsCommand<'_>,
    engine: &E,
    pending: &PendingChange<'_>,
    plan: &E::Confirmed,
    boots: &BootMonitor<'_>,
) -> Result<(Plan, StagesOutcome), CommandError> {
    boots.retry_failed(&pending.resources.observed, &pending.failed_boots).await?;
    let stages = Box::pin(pending.nodes.apply_stages(command, engine, boots)).await?;
    let remaining = Box::pin(engine.apply(plan, stages, boots)).await?;

    // `end` deletes the saved progress of the node change, which the next `up` needs for pending deletions.
    if stages != StagesOutcome::DeletionsPending {
        pending.nodes.end()?;
    }
    Ok((remaining, stages))
}

/// Takes the lock and records the pending change before it begins, so that another machine can resume it.
async fn lock_and_record_intent(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    pending: &PendingChange<'_>,
) -> Result<(), CommandError> {
    let AwsCommand { session, target, transaction } = command;
    transaction.lock().await?;
    lost_data::mark_if_new(target, &pending.resources.observed)?;
    volumes::record_observed(target, &pending.resources.observed)?;
    volumes::record(target, &pending.resources.plan)?;
    pending.nodes.begin()?;
    target.save_state_before_change(session, &connected.caller, connected.engine)?;
    transaction.record_up(connected, pending.state.shares_secrets).await?;
    if session.restore_command.is_some() {
        Box::pin(credentials::deliver_closed_start_mark(command, connected, pending.has_parameters())).await?;
    }
    Ok(())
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

/// Like [`warn_of_cost_on_failure`], for a step before the first change. The cost then matters only if an earlier `up`
/// has left a cluster that never served.
async fn warn_of_cost_if_half_built<T>(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    result: Result<T, CommandError>,
) -> Result<T, CommandError> {
    if result.is_err() && Unfinished::load(&command.target.dir).is_first_start() {
        return warn_of_cost_on_failure(command, connected, result).await;
    }
    result
}

/// Finds what must change, and refuses a change that is unsafe or that AWS would reject.
async fn observe_and_check<'a>(
    command: AwsCommand<'a>,
    engine: &impl Engine,
    options: &UpOptions,
) -> Result<PendingChange<'a>, CommandError> {
    let AwsCommand { session, target, .. } = command;
    let connected = engine.connection();
    let mut pending = PendingChange::observe(session, target, connected, options).await?;
    lost_data::require_consent(session, target, connected, &pending.resources.observed).await?;
    if let Some(saved) = engine.saved_steps(&pending.resources)? {
        pending.resources.plan = saved;
    }

    // The preflight sends the most requests, so the other refusals come first.
    pending.refuse_blocked(connected.engine)?;
    let has_saved_plan = options.plan.is_some();
    pending.nodes.choose_strategy(&pending.resources.plan, has_saved_plan, options.accept_outage).await?;

    // The preflight may find further blockers, so the check is repeated.
    pending.run_preflight(target, connected, options).await;
    pending.refuse_blocked(connected.engine).inspect_err(|_| pending.print_warnings(session))?;
    Ok(pending)
}

/// Records the cluster, waits for its nodes, and gives them their credentials, jobs and settings.
async fn finish<'a>(
    command: AwsCommand<'a>,
    engine: &'a impl Engine,
    rollout: &AwsSettingsRollout<'_>,
    boots: &BootMonitor<'_>,
    began: Instant,
    stage: CommandStage,
) -> Result<UpSummary<'a>, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let connected = engine.connection();

    // The nodes may begin to store data even if the wait for them fails, so the cluster is recorded as started first.
    let awaits_first_start = false;
    daemon_record::record_first_start(target, awaits_first_start)?;
    daemon_record::record_repairs(target, RepairRecord::default())?;
    let endpoint = connected.endpoint(target, stage).await?;
    target.save_state(session, &connected.caller, connected.engine, endpoint.clone())?;
    let starts_sharing_secrets = false;
    transaction.record_up(connected, starts_sharing_secrets).await?;

    let stopped = Box::pin(boots.find_stopped()).await?;
    if let Some(timeout) = engine.node_timeout() {
        if stopped.is_empty() { boots.await_nodes(timeout).await? } else { boots.await_new_nodes(timeout).await? }
    }
    credentials::resume_pending(command, connected).await?;
    Box::pin(jobs::install(command, connected)).await?;
    Box::pin(role::upgrade(session, &target.network, connected)).await;

    // With a load balancer, success means that every node serves.
    if !stopped.is_empty() && target.network.has_load_balancer() {
        return Err(stopped_error(&stopped));
    }
    let settings_changed = Box::pin(finish_settings(rollout)).await?;
    if !stopped.is_empty() {
        Box::pin(boots.warn_of_stopped()).await?;
    }

    Ok(UpSummary {
        cluster: target.name.as_str(),
        account: &connected.caller.account,
        region: target.network.region(),
        changed: stage != CommandStage::Untouched || settings_changed,
        seconds: clock::monotonic_now().duration_since(began).as_secs_f64(),
        endpoint,
        safeguards: Box::pin(SafeguardReport::collect(&target.network, connected)).await,
    })
}
