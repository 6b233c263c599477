//! Names what replaces a command for a cluster that Docker Compose, Helm or an operator's own tools run.
//!
//! kvctl knows such a cluster only by its API, which does not say who started the nodes. So the error lists each way.

use crate::cli::Command;
use crate::cluster::dispatch::Target;
use crate::commands::{cluster, token};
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
        Command::Token(token::Command::Create(_)) => &[
            "with Compose: docker compose run --rm a1-credentials make-token --tokens-file \
             /var/lib/kvnode-authority/tokens --name NAME --role ROLE && docker compose up --wait",
            "with Helm: add the token to the value tokens, and run helm upgrade",
            "for other nodes: kvnode make-token --tokens-file FILE --name NAME --role ROLE",
        ],
        Command::Token(_) => &[
            "with Compose: tokens are lines of the file tokens in the volume authority; docker compose up applies a change",
            "with Helm: tokens are entries of the value tokens; helm upgrade applies a change",
            "for other nodes: tokens are lines of their --tokens-file",
        ],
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
