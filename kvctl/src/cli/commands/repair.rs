//! `kvctl repair`: its flags, and one line of output for each node.
//!
//! The work is done by `lifecycle::ring::repair`.

use std::time::Duration;

use kvnode_api::types::RepairDocument;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::repair::{self, NodeRepair};
use crate::session::Session;
use crate::units;

/// The flags of `kvctl repair`.
#[derive(Debug, clap::Args)]
pub struct RepairArgs {
    /// How long to wait; after that the nodes continue in the background
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
}

pub(super) async fn run(session: &Session, args: &RepairArgs) -> Result<Exit, CommandError> {
    let report = repair::run(session, args.timeout).await?;
    if session.is_machine_readable() {
        session.ui.json(&report)?;
    } else {
        for NodeRepair { name, repair } in &report.nodes {
            session.ui.line(format_result(name, repair))?;
        }
        if !report.complete {
            let down_nodes = &report.away;
            session.ui.note(incomplete_note(down_nodes));
        }
    }
    Ok(if report.complete { Exit::Ok } else { Exit::Findings })
}

fn format_result(name: &str, repair: &RepairDocument) -> String {
    match repair.taken {
        0 => format!("{name} needed no repair"),
        1 => format!("{name} repaired 1 record"),
        records => format!("{name} repaired {records} records"),
    }
}

fn incomplete_note(down: &[String]) -> String {
    if down.is_empty() {
        return "some replicas could not be read; when all nodes are up, run: kvctl repair".to_owned();
    }
    let subject = match down {
        [node] => format!("{node} is"),
        nodes => format!("{} are", nodes.join(", ")),
    };
    format!("{subject} down and could not be compared; when all nodes are up, run: kvctl repair")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_repair_counts_and_down_nodes() {
        let message = |taken| format_result("a1", &RepairDocument { taken, ..RepairDocument::default() });
        assert_eq!(message(0), "a1 needed no repair");
        assert_eq!(message(1), "a1 repaired 1 record");
        assert_eq!(message(7), "a1 repaired 7 records");
        let down = |names: &[&str]| incomplete_note(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(down(&["b1"]), "b1 is down and could not be compared; when all nodes are up, run: kvctl repair");
        assert_eq!(
            down(&["b1", "c1"]),
            "b1, c1 are down and could not be compared; when all nodes are up, run: kvctl repair"
        );
    }
}
