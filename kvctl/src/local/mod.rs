//! Clusters whose nodes are processes on this machine.
//!
//! `target` loads the cluster and `report` prints how to use it. Most other files are one operation each. They decide
//! and report, and `control` acts on the processes.

mod checks;
pub(crate) mod control;
mod data;
mod disruptions;
mod down;
mod logs;
mod lost_data;
mod plan;
mod report;
mod target;
mod up;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::status::{ClusterAssessment, verdict_exit_code};
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

pub(crate) use checks::doctor_checks;
pub(crate) use disruptions::{drill, rolling_restart};
pub(crate) use down::run as down;
pub(crate) use logs::run as logs;
pub(crate) use plan::run as plan;
pub(crate) use target::{
    ansible_inventory, count_nodes, desired_layout, load_existing, process_records, recorded_settings,
};
pub(crate) use up::run as up;

/// Assesses a local cluster, without printing anything.
pub(crate) async fn assess(session: &Session, request: &ClusterRequest) -> Result<ClusterAssessment, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    checks::assess(&dir, &saved, &topology).await
}

/// Runs `cluster status` for a local cluster.
pub(crate) async fn status(session: &Session, request: &ClusterRequest) -> Result<Exit, CommandError> {
    let (dir, saved, topology) = load_existing(session, request)?;
    let assessment = checks::assess(&dir, &saved, &topology).await?;
    if session.is_machine_readable() {
        let no_hosts: &[()] = &[];
        assessment.print_json(session, saved.formed, no_hosts)?;
    } else {
        assessment.draw(session)?;
    }
    assessment.print_warnings(session);

    // The warning only supplements the status, so a failure of this check must not change the exit code.
    if let Ok(Some(lost)) = lost_data::find(&dir, Some(&saved), &topology).await {
        lost.warn(session);
    }
    Ok(verdict_exit_code(&assessment))
}
