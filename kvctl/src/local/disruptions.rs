//! Rolling restarts and drills of a local cluster.
//!
//! This file only builds the driver for the local processes. The procedures are in `roll::runner` and
//! `drill::runner`.

use super::control::launch;
use super::control::observe::observe_settings;
use super::control::roll::LocalRollDriver;
use super::target::load_existing;
use crate::drill::runner::{self, DrillOptions, DrillOutcome, DrillPlan};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::node_settings::{SettingsProvider, warn_of_ignored_settings};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::roll_setup::RollSetup;
use crate::nodes::daemon;
use crate::nodes::process;
use crate::roll::artifacts;
use crate::roll::change::RollChange;
use crate::roll::runner::RollOptions;
use crate::roll::settings::ObservedSettings;
use crate::session::Session;

/// Restarts the nodes in turn, with the requested binary and settings or those of the unfinished restart it resumes.
pub(crate) async fn rolling_restart(
    session: &Session,
    request: &ClusterRequest,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    let setup = RollSetup::admit(&dir, options, artifacts::store_change)?;
    if let Some((config, node)) = setup.change.config.as_deref().zip(topology.nodes().first()) {
        let flags = launch::node_arguments(&topology, node, &dir, launch::MachineResources::observe(), Some(config));
        warn_of_ignored_settings(session, config, |name| process::flag_value(&flags, &format!("--{name}")).is_some());
    }

    let binary = daemon::find_binary(saved.program.as_deref(), &session.settings.search_path)?;
    let driver = LocalRollDriver::new(dir, saved, topology, setup.change.clone(), binary)?;
    let driver = driver.with_lease_guard(setup.lease_guard());
    setup.run(session, &driver).await
}

/// Rolls out `node_settings` to the processes that the cluster's directory records.
pub(super) struct LocalSettings<'a> {
    pub(super) session: &'a Session,
    pub(super) request: &'a ClusterRequest,
}

impl SettingsProvider for LocalSettings<'_> {
    async fn observe(&self) -> Result<ObservedSettings, CommandError> {
        let (dir, saved, topology) = load_existing(self.session, self.request)?;
        Ok(observe_settings(&dir, &saved, &topology))
    }

    async fn roll(&self, options: &RollOptions) -> Result<Exit, CommandError> {
        rolling_restart(self.session, self.request, options).await
    }
}

pub(crate) async fn drill(
    session: &Session,
    request: &ClusterRequest,
    options: &DrillOptions,
) -> Result<DrillOutcome, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    let plan = DrillPlan::new(options, &topology)?;
    let binary = daemon::find_binary(saved.program.as_deref(), &session.settings.search_path)?;
    let clients = plan.clients(&dir, &topology)?;
    let driver = LocalRollDriver::new(dir, saved, topology, RollChange::default(), binary)?;
    runner::run(session, &driver, &plan, clients).await
}
