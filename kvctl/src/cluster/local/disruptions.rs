//! Rolling restarts and drills of a local cluster.
//!
//! This file only builds the driver for the local processes. The procedures are in `runner::rolling` and
//! `runner::drill`.

use super::target::load_existing;
use crate::cluster::request::ClusterRequest;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::roll::LocalRollDriver;
use crate::provider::local::{artifacts, launch};
use crate::rolling::change::RollChange;
use crate::runner::drill::{self, DrillOptions, DrillOutcome, DrillPlan};
use crate::runner::rolling::{Roll, RollOptions, effective_change, journal_file};
use crate::session::Session;

/// Restarts the nodes in turn, with the requested binary and settings or those of the unfinished restart it resumes.
pub(crate) async fn rolling_restart(
    session: &Session,
    request: &ClusterRequest,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    let unfinished = journal_file::load(&dir)?;
    let change = effective_change(&dir, options, unfinished.as_ref(), artifacts::store_change)?;
    let binary = launch::find_binary(saved.program.as_deref(), &session.settings.search_path)?;
    let driver = LocalRollDriver::new(dir.clone(), saved, topology, change.clone(), binary)?;
    Roll { session, options, dir: &dir, driver: &driver }.run(unfinished, change).await
}

pub(crate) async fn drill(
    session: &Session,
    request: &ClusterRequest,
    options: &DrillOptions,
) -> Result<DrillOutcome, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    let plan = DrillPlan::new(options, &topology)?;
    let binary = launch::find_binary(saved.program.as_deref(), &session.settings.search_path)?;
    let clients = plan.clients(&dir, &topology)?;
    let driver = LocalRollDriver::new(dir, saved, topology, RollChange::default(), binary)?;
    drill::run(session, &driver, &plan, clients).await
}
