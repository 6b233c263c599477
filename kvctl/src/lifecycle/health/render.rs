//! Draws the ring as text: a row for each node, a column for each range of partitions, and any change in progress.
//!
//! It is pure.

use std::collections::BTreeMap;

use kvnode_api::types::{PartitionsDocument, RingChangeDocument, RingDocument, Transfer};

use crate::nodes::report::state_name;
use crate::ui::table::{draw_table, format_age};

/// Maximum width of the partition map, so that the whole table fits a narrow terminal.
const MAX_COLUMNS: usize = 32;
/// The symbols for a node that holds none, some, half, most or all of a column's partitions.
const SHADES: [char; 5] = ['·', '░', '▒', '▓', '█'];
/// The symbol for a column with a partition that is moving to the node.
const INCOMING_SYMBOL: char = '+';

/// Renders a table of the nodes and their partitions.
fn node_table(ring: &RingDocument, partitions: &PartitionsDocument) -> String {
    let last_partition = partitions.partitions.len().saturating_sub(1);
    let map_heading = format!("0 to {last_partition}");
    let rows: Vec<[String; 5]> = ring
        .nodes
        .iter()
        .map(|node| {
            let state = state_name(node.state).to_owned();
            let zone = node.zone.clone();
            let name = node.name.clone();
            let held = node.partitions.to_string();
            let map = partition_map(&node.name, ring.change.as_ref(), partitions);
            [zone, name, state, held, map]
        })
        .collect();
    draw_table(["zone", "node", "state", "partitions", &map_heading], &rows)
}

/// Draws a node's row of the map. Each symbol covers a range of partitions, and is darker the more the node holds.
fn partition_map(node: &str, change: Option<&RingChangeDocument>, partitions: &PartitionsDocument) -> String {
    let is_incoming = |number: usize| {
        change.is_some_and(|change| change.moving.iter().any(|moved| moved.partition == number && moved.to == node))
    };
    let partitions_per_column = partitions.partitions.len().div_ceil(MAX_COLUMNS).max(1);
    let symbol = |column: &[kvnode_api::types::PartitionDocument]| {
        if column.iter().any(|entry| is_incoming(entry.partition)) {
            return INCOMING_SYMBOL;
        }
        let held = column.iter().filter(|entry| entry.replicas.iter().any(|name| name == node)).count();
        shade(held, column.len())
    };
    partitions.partitions.chunks(partitions_per_column).map(symbol).collect()
}

/// Returns the symbol for a range of `total` partitions, of which a node has `held`.
fn shade(held: usize, total: usize) -> char {
    let full = SHADES.len() - 1;
    if held == total {
        return SHADES[full];
    }

    // A partly held range must look neither empty nor full, so its level is rounded up and capped.
    let level = (held * full).div_ceil(total);
    SHADES[level.min(full - 1)]
}

/// Describes the change in progress, one line per activity. Empty for a stable ring.
pub(crate) fn change_lines(change: &RingChangeDocument) -> Vec<String> {
    let mut lines = Vec::new();
    if !change.rebuilding.is_empty() {
        lines.push(format!("rebuilding the lost data of {} from the other replicas", change.rebuilding.join(", ")));
    }
    let mut routes: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for moved in &change.moving {
        *routes.entry((&moved.from, &moved.to)).or_default() += 1;
    }
    if !routes.is_empty() {
        let routes: Vec<String> = routes.iter().map(|((from, to), count)| format!("{from} → {to} {count}")).collect();
        lines.push(format!("{} replicas are moving: {}", change.moving.len(), routes.join(", ")));
    }
    if change.held {
        lines.push("the rebalance was aborted; finish it: kvctl ring resume".to_owned());
    }
    if !change.leaving.is_empty() {
        lines.push(format!("to leave the ring: {}", change.leaving.join(", ")));
    }
    lines
}

/// Describes a transfer, for example `move to a2: 40 of 128 partitions (31 %), about 2m left`.
pub(crate) fn transfer_progress(transfer: &Transfer) -> String {
    let Transfer { node, total, .. } = transfer;
    let work = if transfer.rebuild { "rebuild of" } else { "move to" };
    let done = match transfer.done {
        Some(done) => {
            let percent = (done * 100).checked_div(*total).unwrap_or(100);
            format!("{done} of {total} partitions ({percent} %)")
        }
        None => format!("{total} partitions"),
    };
    let remaining = match transfer.remaining_seconds {
        _ if transfer.stalled => ", stalled".to_owned(),
        Some(seconds) => format!(", about {} left", format_age(seconds)),
        None => String::new(),
    };
    format!("{work} {node}: {done}{remaining}")
}

/// Renders the ring's summary lines and its partition map.
pub(crate) fn ring_summary(ring: &RingDocument, partitions: &PartitionsDocument) -> String {
    let Some(cluster) = &ring.cluster else {
        return "the ring is not formed yet; to form it: kvctl cluster up".to_owned();
    };
    let counts = partitions.counts;
    let head = format!(
        "epoch {}, {} partitions × {} replicas, cluster {cluster}\n{} ok, {} degraded, {} with a bare quorum, {} unavailable",
        ring.epoch, ring.partitions, ring.replicas, counts.ok, counts.degraded, counts.quorum, counts.unavailable,
    );
    let mut lines = vec![head];
    lines.extend(ring.change.iter().flat_map(change_lines));
    lines.push(node_table(ring, partitions));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::forecast::tests;

    #[test]
    fn renders_ring_summary() {
        let (mut ring, mut partitions) = tests::ring(&[&["a1", "b1", "c1"], &["a2", "b1", "c1"]]);
        insta::assert_snapshot!(node_table(&ring, &partitions), @r"
        zone  node  state  partitions  0 to 15
        a     a1    alive  8           █·█·█·█·█·█·█·█·
        a     a2    alive  8           ·█·█·█·█·█·█·█·█
        b     b1    alive  16          ████████████████
        c     c1    alive  16          ████████████████
        ");
        // Four partitions in a column.
        let more: Vec<_> = (0..128).map(|number| partitions.partitions[number % 16].clone()).collect();
        partitions.partitions =
            (0..).zip(more).map(|(partition, one)| kvnode_api::types::PartitionDocument { partition, ..one }).collect();
        ring.change = Some(tests::change(&[(7, "a1", "a2"), (8, "a1", "a2"), (9, "b1", "a2")], &["b1"]));
        insta::assert_snapshot!(node_table(&ring, &partitions), @r"
        zone  node  state  partitions  0 to 127
        a     a1    alive  8           ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒
        a     a2    alive  8           ▒++▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒
        b     b1    alive  16          ████████████████████████████████
        c     c1    alive  16          ████████████████████████████████
        ");
    }

    #[test]
    fn transfer_progress_shows_percentage_and_time_left() {
        let moving = Transfer {
            node: "a2".to_owned(),
            rebuild: false,
            done: Some(40),
            total: 128,
            remaining_seconds: Some(150),
            stalled: false,
        };
        assert_eq!(transfer_progress(&moving), "move to a2: 40 of 128 partitions (31 %), about 2m left");
        let stuck = Transfer { rebuild: true, done: None, stalled: true, ..moving };
        assert_eq!(transfer_progress(&stuck), "rebuild of a2: 128 partitions, stalled");
    }

    #[test]
    fn change_lists_moves_and_leaving_nodes() {
        let reported =
            change_lines(&tests::change(&[(7, "a1", "a2"), (8, "a1", "a2"), (9, "b1", "b2")], &["a1", "b1"]));
        insta::assert_snapshot!(reported.join("\n"), @r"
        3 replicas are moving: a1 → a2 2, b1 → b2 1
        to leave the ring: a1, b1
        ");
    }
}
