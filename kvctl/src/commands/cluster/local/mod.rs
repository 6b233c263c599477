//! Commands on clusters of this machine's daemons.
//!
//! `target` finds out which one is meant, `report` says how to use it; each other file is one command.

mod down;
mod plan;
mod report;
mod target;
mod up;

use super::status::{Assessment, Status, exit};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::launch;
use crate::provider::local::observe::{self, Clients};
use crate::session::Session;

pub(super) use down::run as down;
pub(super) use plan::run as plan;
pub(in crate::commands) use target::existing;
pub(super) use up::run as up;

/// `cluster status`.
pub(super) async fn status(session: &Session, status: &Status) -> Result<Exit, CommandError> {
    let (folder, saved, topology) = existing(session, status.name.as_deref())?;
    let observation = observe::observe(&folder, &saved, &topology, launch::Machine::observe()).await;
    let clients = Clients::new(&folder, &topology)?;
    let assessment = Assessment::at(folder.cluster().as_str(), &topology, &observation.nodes, &clients).await;
    if session.machine() {
        assessment.document(session, saved.formed, &[] as &[()])?;
    } else {
        assessment.draw(session)?;
    }
    Ok(exit(&assessment))
}
