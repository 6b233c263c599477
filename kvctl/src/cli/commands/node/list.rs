//! `kvctl node list`: the members of the cluster as one node sees them.
//!
//! Membership comes from gossip, so another node's view may differ.

use kvnode_api::types::NodeDocument;
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::store_summary::StoreSummary;
use crate::lifecycle::ring::nodes;
use crate::nodes::report::state_name;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::draw_ranked_table;

#[derive(Serialize)]
struct NodeListRow {
    #[serde(flatten)]
    node: NodeDocument,
    #[serde(flatten)]
    store: StoreSummary,
}

pub(super) async fn run(session: &Session) -> Result<Exit, CommandError> {
    let rows: Vec<NodeListRow> =
        nodes::list(session).await?.into_iter().map(|(node, store)| NodeListRow { node, store }).collect();
    match session.settings.output {
        OutputMode::Json => session.ui.json(&rows)?,
        OutputMode::Jsonl => rows.iter().try_for_each(|row| session.ui.json_line(row))?,
        OutputMode::Table => session.ui.line(node_table(rows))?,
    }
    Ok(Exit::Ok)
}

fn node_table(rows: Vec<NodeListRow>) -> String {
    let headings =
        ["zone", "node", "state", "in ring", "epoch", "hints", "api", "version", "id", "keys", "free", "engine"];
    let rows: Vec<_> = rows.into_iter().map(row_cells).collect();
    // A narrow terminal drops the columns at the end of this list first.
    let headings_by_priority =
        ["node", "state", "zone", "in ring", "free", "keys", "api", "version", "engine", "epoch", "hints", "id"];
    let columns_by_priority = headings_by_priority.map(|wanted| {
        headings.iter().position(|heading| *heading == wanted).expect("invariant: both lists have all headings")
    });
    draw_ranked_table(headings, columns_by_priority, &rows)
}

fn row_cells(NodeListRow { node, store }: NodeListRow) -> [String; 12] {
    let state = state_name(node.state).to_owned();
    let in_ring = if node.in_ring { "yes" } else { "no" }.to_owned();
    let epoch = node.epoch.to_string();
    let hints = node.hints.to_string();
    let [keys, free, engine] = store.cells();
    [node.zone, node.name, state, in_ring, epoch, hints, node.api, node.version, node.id, keys, free, engine]
}
