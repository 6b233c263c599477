//! Rolling restarts and drills of a cluster on hosts.
//!
//! This file builds the driver that reaches the hosts over ssh. The procedures are in `roll::runner` and
//! `drill::runner`.

use super::access;
use super::control::roll::{Error, HostsRollDriver};
use super::control::service;
use super::control::ssh::Ssh;
use super::failure::from_ssh;
use super::observation::check_upgrade_compatible;
use super::target::{HostsTarget, resolve};
use crate::drill::runner::{self, DrillOptions, DrillOutcome, DrillPlan};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::node_settings::{SettingsProvider, warn_of_ignored_settings};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::roll_setup::RollSetup;
use crate::nodes::node_settings;
use crate::roll::artifacts;
use crate::roll::change::RollChange;
use crate::roll::runner::RollOptions;
use crate::roll::settings::ObservedSettings;
use crate::session::Session;
use crate::state::ClusterDir;

/// Restarts the nodes in turn, or continues the unfinished restart that the journal records.
pub(crate) async fn rolling_restart(
    session: &Session,
    request: &ClusterRequest,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    let target = resolve(session, request)?;
    let setup = RollSetup::admit(&target.dir, options, artifacts::store_change)?;
    let RollSetup { journal, change, .. } = &setup;

    // The binary of an unfinished roll was checked when that roll began.
    let is_new_roll = journal.is_none();
    if is_new_roll && let Some(binary) = change.program.as_deref() {
        check_upgrade_compatible(session, &target, binary).await?;
    }
    if let Some(config) = &change.config {
        warn_of_ignored_settings(session, config, |_| true);
    }
    // The driver would report this too, but with another exit code and the path of the file's copy.
    if let Some(config) = &options.change.config
        && let Err(why) = node_settings::read(config)
    {
        let exit = if options.dry_run { Exit::Refused } else { Exit::Usage };
        return Err(CommandError::new(exit, why).hint("nothing was changed"));
    }

    if is_new_roll && !options.dry_run {
        remove_files_of_earlier_rolls(&target.dir, change);
    }

    access::open_tunnels(session, &target).await?;
    // A dry run uploads nothing.
    let uploaded = RollChange { program: change.program.clone().filter(|_| !options.dry_run), ..change.clone() };
    let driver = build_driver(session, target, &uploaded)?
        .with_patch(options.effective_patch(journal.as_ref()))
        .with_step_timeout(options.effective_timeout(journal.as_ref()))
        .with_lease_guard(setup.lease_guard());
    setup.run(session, &driver).await
}

/// Rolls out `node_settings` to the hosts that the cluster's directory records.
pub(super) struct HostsSettings<'a> {
    pub(super) session: &'a Session,
    pub(super) ssh: &'a Ssh,
    /// The request without its changes.
    pub(super) recorded: ClusterRequest,
}

impl SettingsProvider for HostsSettings<'_> {
    async fn observe(&self) -> Result<ObservedSettings, CommandError> {
        Ok(service::observe_settings(self.ssh, resolve(self.session, &self.recorded)?.hosts.hosts()).await)
    }

    async fn roll(&self, options: &RollOptions) -> Result<Exit, CommandError> {
        rolling_restart(self.session, &self.recorded, options).await
    }
}

fn remove_files_of_earlier_rolls(dir: &ClusterDir, change: &RollChange) {
    let files_in_use = change.program.iter().chain(&change.config).cloned().collect();
    artifacts::remove_unused(dir, &files_in_use);
}

pub(crate) async fn drill(
    session: &Session,
    request: &ClusterRequest,
    options: &DrillOptions,
) -> Result<DrillOutcome, CommandError> {
    let target = resolve(session, request)?;
    let plan = DrillPlan::new(options, target.hosts.topology())?;
    access::open_tunnels(session, &target).await?;
    let clients = plan.clients(&target.dir, target.hosts.topology())?;
    let no_change = RollChange::default();
    let driver = build_driver(session, target, &no_change)?;
    runner::run(session, &driver, &plan, clients).await
}

/// Builds the driver that restarts the hosts' nodes or injects faults.
///
/// # Errors
/// There is no ssh, or a file of the cluster or of the change cannot be used. Nothing was changed.
fn build_driver(session: &Session, target: HostsTarget, change: &RollChange) -> Result<HostsRollDriver, CommandError> {
    let HostsTarget { dir, state, hosts, .. } = target;
    let ssh = Ssh::find(&session.settings.search_path, &hosts, &dir);
    let ssh = ssh.map_err(|error| from_ssh(error, "nothing was changed"))?;
    HostsRollDriver::new(dir, hosts, state, ssh, change).map_err(driver_error)
}

fn driver_error(error: Error) -> CommandError {
    match error {
        Error::Clients(error) => error.into(),
        Error::State(error) => error.into(),
        Error::Configuration(text) => CommandError::usage(text).hint("nothing was changed"),
    }
}
