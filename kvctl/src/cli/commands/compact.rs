//! `kvctl compact`: its flags, and one line of output for each node.
//!
//! The work is done by `lifecycle::ring::compact`.

use std::time::Duration;

use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::compact::{self, NodeCompaction};
use crate::session::Session;
use crate::ui::table;
use crate::units;

/// The flags of `kvctl compact`.
#[derive(Debug, clap::Args)]
pub struct CompactArgs {
    /// How long to wait; after that the nodes continue in the background
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
    /// Then rewrite each node's store, one node at a time, to return its unused space to the file system
    #[arg(long)]
    pub reclaim: bool,
}

#[derive(Serialize)]
struct CompactJson {
    nodes: Vec<NodeCompaction>,
}

pub(super) async fn run(session: &Session, args: &CompactArgs) -> Result<Exit, CommandError> {
    let nodes = compact::run(session, args.timeout, args.reclaim).await?;
    if session.is_machine_readable() {
        session.ui.json(&CompactJson { nodes })?;
    } else {
        for node in &nodes {
            session.ui.line(format_result(node))?;
        }
        if nodes.iter().any(|node| node.tombstones > 0) {
            session.ui.note(
                "some tombstones remain because their keys were deleted or conditionally written too \
                recently; retry in two minutes: kvctl compact",
            );
        }
    }
    Ok(Exit::Ok)
}

fn format_result(node: &NodeCompaction) -> String {
    let NodeCompaction { name, tombstones_before, tombstones, store } = node;
    let removed = match tombstones_before.saturating_sub(*tombstones) {
        0 => format!("{name} had no tombstones to remove"),
        1 => format!("{name} removed 1 tombstone"),
        keys => format!("{name} removed {keys} tombstones"),
    };
    let Some(store) = store else { return removed };
    format!(
        "{removed}; its store took {} and now takes {}",
        table::format_bytes(store.bytes_before),
        table::format_bytes(store.bytes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_removed_tombstone_counts() {
        for (tombstones_before, tombstones, expected) in [
            (0, 0, "a1 had no tombstones to remove"),
            (3, 5, "a1 had no tombstones to remove"),
            (1, 0, "a1 removed 1 tombstone"),
            (9, 2, "a1 removed 7 tombstones"),
        ] {
            assert_eq!(
                format_result(&NodeCompaction { name: "a1".to_owned(), tombstones_before, tombstones, store: None }),
                expected
            );
        }
    }
}
