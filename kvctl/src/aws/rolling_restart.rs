//! `kvctl rolling-restart` in AWS: locks the cluster and runs the common roll with the driver for instances.
//!
//! `cluster up` rolls out `node_settings` with it. It refuses to start while `cluster up` has an unfinished replacement of instances.

use std::collections::BTreeSet;

use infra::topology::NodeName;

use super::account::connection::{AwsTarget, resolve};
use super::account::daemon_record;
use super::definition::saved_spec_file;
use super::nodes::roll_driver::find_instances;
use super::state::{self, AwsCommand, SecretUse, Transaction, in_transaction};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::node_settings::{SettingsProvider, SettingsRollout};
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::roll_setup::RollSetup;
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::node_settings;
use crate::roll::artifacts;
use crate::roll::change::RollChange;
use crate::roll::driver::RollDriver;
use crate::roll::journal::RollJournal;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::roll::settings::ObservedSettings;
use crate::session::Session;

pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    // In Parameter Store, the older way to share a cluster, the specification can be read only with the secrets.
    let is_spec_stored_with_secrets = state::is_in_parameter_store(&resolve(session, request)?.dir);
    // Issuing certificates needs the CA's key, and a resumed roll may be issuing them.
    let may_issue_certificates = options.change.certificates || options.resume;
    let uses_secrets = !options.dry_run && (may_issue_certificates || is_spec_stored_with_secrets);
    let secrets = if uses_secrets { SecretUse::Required } else { SecretUse::None };
    let mut target = Box::pin(state::resolve_current(session, request, secrets)).await?;
    // A file has served to find the state, which now describes the nodes that exist.
    if request.file.is_some() && saved_spec_file(&target.dir).exists() {
        target = resolve(session, &ClusterRequest::recorded(&target.state_entry.label))?;
    }

    if options.dry_run {
        return Box::pin(roll(session, &target, None, options)).await;
    }
    let locked_roll = async |command: AwsCommand<'_>| {
        // Exclude other commands that change this cluster's instances.
        let _lock = target.dir.lock()?;
        roll(session, &target, Some(command.transaction), options).await
    };
    Box::pin(in_transaction(session, &target, secrets, locked_roll)).await
}

impl SettingsProvider for AwsCommand<'_> {
    async fn observe(&self) -> Result<ObservedSettings, CommandError> {
        Ok(find_instances(self.session, self.target, &RollChange::default()).await?.settings().await)
    }

    async fn roll(&self, options: &RollOptions) -> Result<Exit, CommandError> {
        roll(self.session, self.target, Some(self.transaction), options).await
    }
}

pub(super) type AwsSettingsRollout<'a> = SettingsRollout<'a, AwsCommand<'a>>;

/// Prepares the rollout of the file's `node_settings` for `up`.
pub(super) fn settings_rollout<'a>(command: AwsCommand<'a>, up: &'a UpOptions) -> AwsSettingsRollout<'a> {
    let AwsCommand { session, target, .. } = command;
    let declared = target.declared_settings.as_ref();
    // As in `plan`, a silent agent is no reason to restart a node that was launched or last rolled with these settings.
    let assumed = Some(node_settings::parse(&target.network.draft().node_settings).unwrap_or_default());
    SettingsRollout { assumed, ..SettingsRollout::new(session, &target.dir, command, declared, up) }
}

/// Finishes the rollout, and records the settings for new instances. Returns whether any node has changed.
pub(super) async fn finish_settings(rollout: &AwsSettingsRollout<'_>) -> Result<bool, CommandError> {
    let AwsCommand { target, transaction, .. } = rollout.provider;
    let Some(declared) = rollout.declared else { return Ok(false) };

    let has_rolled = rollout.finish().await?;
    let recorded = daemon_record::recorded_settings(target)?;
    if !recorded.is_declared || recorded.values != *declared {
        transaction.lock().await?;
        daemon_record::record_declared_settings(target, declared)?;
    }
    Ok(has_rolled)
}

/// Returns the nodes that have the change once the roll has finished.
fn rolled_nodes(target: &AwsTarget, options: &RollOptions, unfinished: Option<&RollJournal>) -> Vec<NodeName> {
    if let Some(journal) = unfinished {
        return [&journal.done[..], &journal.left].concat();
    }
    let selects_all = options.nodes.is_empty() && options.zones.is_empty();
    let nodes = target.network.nodes().iter();
    let selected =
        nodes.filter(|node| selects_all || options.nodes.contains(&node.name) || options.zones.contains(&node.zone));
    selected.map(|node| node.name.clone()).collect()
}

/// Rolls the nodes. A dry run has no transaction, and `--abandon` only gives up an unfinished roll.
async fn roll(
    session: &Session,
    target: &AwsTarget,
    transaction: Option<&Transaction>,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    let dir = &target.dir;
    let setup = RollSetup::admit(dir, options, artifacts::store_remote_change)?;
    let restarts_nodes = !options.abandon && !options.dry_run;

    let change = setup.change.clone();
    let driver = find_instances(session, target, &change).await?;
    let rolled = rolled_nodes(target, options, setup.journal.as_ref());

    let changes_secrets = change.certificates && !options.abandon;
    match transaction {
        Some(transaction) if changes_secrets => transaction.lock_secrets().await?,
        Some(transaction) => transaction.lock().await?,
        None => {}
    }
    let mut result = setup.run(session, &driver).await;
    // `up` rolls only the nodes that differ, and records the settings itself.
    let is_whole_roll = matches!(options.purpose, RollPurpose::RollingRestart | RollPurpose::Upgrade);
    if restarts_nodes && is_whole_roll && matches!(result, Ok(Exit::Ok)) {
        result = daemon_record::record_roll(session, target, &change, &rolled).map(|()| Exit::Ok);
    }

    // The instances are cleaned up after a failure too. The change's files stay while the roll can be resumed.
    driver.leave().await;
    if !options.dry_run && matches!(Unfinished::load(dir).roll(), Ok(None)) {
        let files_in_use = BTreeSet::new();
        artifacts::remove_unused(dir, &files_in_use);
    }
    result
}
