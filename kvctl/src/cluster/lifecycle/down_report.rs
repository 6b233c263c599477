//! The result of `cluster down` for local clusters and clusters on hosts, as text or JSON.
//!
//! AWS reports other fields, in `aws::engine`.

use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

#[derive(Serialize)]
pub(crate) struct DownReport {
    pub(crate) cluster: String,
    pub(crate) stopped: Vec<String>,
    pub(crate) killed: Vec<String>,
    pub(crate) data_deleted: bool,
}

pub(crate) fn print_report(session: &Session, document: &DownReport) -> Result<Exit, CommandError> {
    if session.is_machine_readable() {
        session.ui.json(document)?;
        return Ok(Exit::Ok);
    }
    let cluster = &document.cluster;
    let count = document.stopped.len() + document.killed.len();
    let what =
        if count == 0 { "was not running".to_owned() } else { format!("is stopped ({})", pluralize(count, "node")) };
    let data = if document.data_deleted {
        "its data was deleted"
    } else {
        "its data is kept; to start it again: kvctl cluster up"
    };
    session.ui.outcome(format!("Cluster {cluster} {what}; {data}."))?;
    Ok(Exit::Ok)
}
