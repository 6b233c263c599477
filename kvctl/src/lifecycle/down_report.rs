//! The result of `cluster down` for local clusters and clusters on hosts, as text or JSON.
//!
//! AWS reports other fields, in `aws::engine`.

use std::fmt;

use infra::hosts::Host;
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
    /// Whether all data was deleted.
    pub(crate) data_deleted: bool,
    /// The paths that `--delete-data` had to leave.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) data_kept: Vec<KeptData>,
}

/// A path on a host that a deletion has left.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeptData {
    node: String,
    host: String,
    path: String,
    pub(crate) reason: String,
}

impl KeptData {
    pub(crate) fn new(host: &Host, path: &str, reason: &str) -> Self {
        Self {
            node: host.node.name.to_string(),
            host: host.ssh_host.clone(),
            path: path.to_owned(),
            reason: reason.to_owned(),
        }
    }
}

impl fmt::Display for KeptData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} on {} ({})", self.path, self.node, self.host)
    }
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
        "its data was deleted.".to_owned()
    } else if document.data_kept.is_empty() {
        "its data is kept\n  to start it again: kvctl cluster up".to_owned()
    } else {
        let places: Vec<String> = document.data_kept.iter().map(KeptData::to_string).collect();
        format!("it was removed, but data stays in {}.", places.join(", "))
    };
    session.ui.outcome(format!("Cluster {cluster} {what}; {data}"))?;
    Ok(Exit::Ok)
}
