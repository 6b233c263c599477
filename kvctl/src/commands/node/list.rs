//! `kvctl node list`: the members of the cluster as one node sees them.
//!
//! Belief, not truth: another node may see them otherwise.

use std::time::Duration;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::nodes::report::state_name;
use crate::session::Session;
use crate::ui::Output;
use crate::ui::table::table;

/// Longest time for the answer.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(session: &Session) -> Result<Exit, CommandError> {
    let nodes = session.client_of_nodes(TIMEOUT, "the list of nodes")?.nodes().await?;
    match session.settings.output {
        Output::Json => session.ui.json(&nodes)?,
        Output::Jsonl => nodes.iter().try_for_each(|node| session.ui.json_line(node))?,
        Output::Table => {
            let yes = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
            let rows: Vec<[String; 9]> = nodes
                .into_iter()
                .map(|node| {
                    let state = state_name(node.state).to_owned();
                    let hints = node.hints.to_string();
                    let epoch = node.epoch.to_string();
                    [node.zone, node.name, state, yes(node.in_ring), epoch, hints, node.api, node.version, node.id]
                })
                .collect();
            session
                .ui
                .line(table(["zone", "node", "state", "in ring", "epoch", "hints", "api", "version", "id"], &rows))?;
        }
    }
    Ok(Exit::Ok)
}
