//! `cluster down` in AWS, for both engines.
//!
//! [`take_down`] holds the order of operations: list, ask, delete, check that nothing is left. Only resources with the
//! cluster's tag, or inside such a resource, are deleted. Volumes are kept without `--delete-data`. A bucket with
//! backups, snapshots, and a volume that may be a copy, are always kept. A second call resumes.

use infra::resource::Kind;
use kvnode_runtime::clock;

use super::account::failure::{self, CommandStage};
use super::account::{daemon_record, volumes};
use super::engine::removal::{ClusterRemoval, DownSummary, RemovalEngine, RemovalProposal};
use super::engine::sdk::down::SdkRemoval;
use super::engine::terraform::down::TerraformRemoval;
use super::resources::apply::apply_plan;
use super::resources::kept_bucket;
use super::resources::remains::{self, Remains};
use super::resources::snapshots::LeftSnapshots;
use super::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::DownOptions;
use crate::lifecycle::unfinished::Unfinished;
use crate::state::aws::RepairRecord;
use crate::ui::{Stream, pluralize};

/// Maximum number of removal plans per run. Later rounds delete resources that became visible in the meantime.
const MAX_ROUNDS: u32 = 3;

pub(super) async fn run(
    command: AwsCommand<'_>,
    engine: AwsEngine,
    options: &DownOptions,
) -> Result<Exit, CommandError> {
    match engine {
        AwsEngine::Sdk => {
            let sdk = Box::pin(SdkRemoval::open(command, options)).await?;
            Box::pin(take_down(command, sdk, options)).await
        }
        AwsEngine::Terraform => {
            let terraform = Box::pin(TerraformRemoval::open(command, options)).await?;
            Box::pin(take_down(command, terraform, options)).await
        }
    }
}

/// Confirms the removal and carries it out. A failure warns of what keeps running.
async fn take_down(
    command: AwsCommand<'_>,
    engine: impl RemovalEngine,
    options: &DownOptions,
) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let DownOptions { delete_data, dry_run, .. } = *options;
    let began = clock::monotonic_now();
    let connected = engine.connection();

    let removal = Box::pin(ClusterRemoval::plan(target, connected, delete_data, CommandStage::Untouched)).await?;
    let proposal = Box::pin(engine.propose(&removal)).await?;
    let volumes: Vec<String> = removal.observed.of(Kind::Volume).map(|volume| volume.id.clone()).collect();
    let find_snapshots = || LeftSnapshots::find(target, connected, &volumes);
    // A dry run shows even a blocked plan.
    if dry_run {
        let snapshots = find_snapshots().await;
        proposal.print_plan(session, &find_remains(command, &removal, &proposal, snapshots, delete_data).await)?;
    }
    failure::refuse_blocked(&removal.plan, connected.engine, CommandStage::Untouched)?;
    if dry_run {
        return Ok(if proposal.count() == 0 { Exit::Ok } else { Exit::Findings });
    }

    if proposal.count() > 0 {
        session.ui.note(proposal.render(session.ui.is_short(Stream::Stderr)));
        let question = format!("This deletes {} of cluster {}", pluralize(proposal.count(), "resource"), target.name);
        session.ui.confirm(&question, target.name.as_str())?;
        Box::pin(engine.recheck(&proposal)).await?;

        // Once the instances are gone, no attachment shows which volumes are the nodes' own.
        transaction.lock().await?;
        // A record that cannot be read may still be the only place that has the ids of detached volumes.
        if Unfinished::load(&target.dir).is_record_readable() {
            volumes::record_observed(target, &removal.observed)?;
            // The first deletion publishes this. A scheduled repair would otherwise undo a `down` that stops halfway.
            daemon_record::record_repairs(target, RepairRecord { is_down: true, ..RepairRecord::default() })?;
        }
    }

    let result = Box::pin(delete_resources(command, &engine, &proposal, removal, delete_data)).await;
    if result.is_err() {
        session.ui.warn(Box::pin(remains::describe_left_running(target, connected)).await);
    }
    let Deletion { deleted, kept } = result?;

    Box::pin(delete_stored_files(command, &engine, &proposal, &kept, delete_data)).await?;
    let snapshots = find_snapshots().await;
    let calls = connected.cloud.clients().log().count();
    // The engine holds the lock of the cluster's directory, which `delete_state` takes itself.
    drop(engine);
    if delete_data {
        Box::pin(transaction.delete_state()).await?;
    }

    let remains = find_remains(command, &kept, &proposal, snapshots, delete_data).await;
    let seconds = clock::monotonic_now().duration_since(began).as_secs_f64();
    // A volume that is left holds the cluster's data, whether it is a copy or the original.
    let data_deleted = delete_data && kept.unproven_volumes.is_empty() && remains.snapshots.is_certainly_empty();
    let summary = DownSummary { target, kept, deleted, remains, data_deleted, calls, seconds };
    proposal.print_report(session, summary)?;
    Ok(Exit::Ok)
}

struct Deletion {
    deleted: usize,
    kept: ClusterRemoval,
}

/// Lets the engine delete its part, and then deletes through the SDK until nothing is left. Later rounds need no prompt,
/// because the operator has confirmed the removal of the whole cluster.
async fn delete_resources<E: RemovalEngine>(
    command: AwsCommand<'_>,
    engine: &E,
    proposal: &E::Proposal,
    removal: ClusterRemoval,
    delete_data: bool,
) -> Result<Deletion, CommandError> {
    let connected = engine.connection();
    let stage = CommandStage::Changed(E::COMMAND);
    let mut left = Box::pin(engine.destroy(proposal, removal)).await?;

    let mut deleted = 0;
    let mut rounds = 0;
    while !left.plan.is_empty() {
        failure::refuse_blocked(&left.plan, connected.engine, stage)?;
        rounds += 1;
        if rounds > MAX_ROUNDS {
            let resources = pluralize(left.plan.steps.len(), "resource");
            let message = format!("{resources} of cluster {} still exist", command.target.name);
            return Err(CommandError::new(Exit::Partial, message).hint(format!("to continue: {}", E::COMMAND)));
        }

        deleted +=
            Box::pin(apply_plan(command, connected, &left.plan, engine.time_left(), E::COMMAND)).await?.done.len();
        left = Box::pin(ClusterRemoval::plan(command.target, connected, delete_data, stage)).await?;
    }
    Ok(Deletion { deleted, kept: left })
}

/// Deletes kvctl's objects from the buckets that stay, and with `delete_data` the engine's state.
async fn delete_stored_files<E: RemovalEngine>(
    command: AwsCommand<'_>,
    engine: &E,
    proposal: &E::Proposal,
    kept: &ClusterRemoval,
    delete_data: bool,
) -> Result<(), CommandError> {
    let AwsCommand { target, transaction, .. } = command;
    if kept.kept_buckets.is_empty() && !delete_data {
        return Ok(());
    }

    // If there was nothing to delete, the cluster's lock in AWS has not been taken yet.
    transaction.lock_for_cleanup(delete_data).await?;
    let stage = CommandStage::Changed(E::COMMAND);
    for bucket in &kept.kept_buckets {
        Box::pin(kept_bucket::delete_managed_contents(target, engine.connection(), &bucket.name, stage)).await?;
    }
    if delete_data { Box::pin(engine.delete_own_state(proposal)).await } else { Ok(()) }
}

async fn find_remains(
    command: AwsCommand<'_>,
    removal: &ClusterRemoval,
    proposal: &impl RemovalProposal,
    snapshots: LeftSnapshots,
    delete_data: bool,
) -> Remains {
    let keeps_bucket = !removal.kept_buckets.is_empty();
    let mut remains = Remains::find(command.transaction, &removal.observed, delete_data, keeps_bucket).await;
    remains.state_buckets.extend(proposal.state_bucket());
    remains.left_volumes.clone_from(&removal.unproven_volumes);
    remains.snapshots = snapshots;
    remains
}
