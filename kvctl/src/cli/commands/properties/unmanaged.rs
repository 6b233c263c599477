//! Names what replaces a command for a cluster that Docker Compose, Helm or an operator's own tools run.
//!
//! kvctl knows such a cluster only by its API, which does not say who started the nodes. So the error lists each way.

use crate::cli::Command;
use crate::cli::commands::cluster;
use crate::cluster::dispatch::Target;
use crate::error::CommandError;

/// Refuses a command that needs a state directory which this machine lacks, if another tool does its job.
pub(crate) fn refuse_with_alternatives(target: Option<&Target>, command: &Command) -> Result<(), CommandError> {
    let (Some(target), Some(alternatives)) = (target, alternatives(command)) else { return Ok(()) };
    target.check_managed().map_err(|error| {
        alternatives.iter().fold(error, |error, line| error.hint(*line)).hint("see docs/operations/containers.md")
    })
}

fn alternatives(command: &Command) -> Option<&'static [&'static str]> {
    Some(match command {
        Command::RollingRestart(_) => &[
            "with Compose, for one node after another: docker compose restart a1 && docker compose up --wait a1",
            "with Helm: change the value podAnnotations, and run helm upgrade",
            "for other nodes: restart one at a time, and wait until kvnode health passes",
        ],
        Command::Certs(_) => &[
            "with Compose: docker compose up renews the nodes' certificates",
            "with Helm: helm upgrade renews a generated certificate in its last 90 days",
            "for other nodes: kvnode make-credentials issues a new certificate",
        ],
        Command::Logs(_) => &["with Compose: docker compose logs", "with Helm: kubectl logs POD"],
        Command::Cluster(cluster::Command::Up(_)) => {
            &["with Compose: docker compose up --wait", "with Helm: helm upgrade --install"]
        }
        Command::Cluster(cluster::Command::Down(_)) => {
            &["with Compose: docker compose down", "with Helm: helm uninstall"]
        }
        _ => return None,
    })
}
