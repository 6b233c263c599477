//! Measures clusters of several sizes, and formats the results as a Markdown table.
//!
//! Each size is a column. All rows but the planning time are the same in every run of one seed and commit.

use std::time::Duration;

use super::cluster::{ClusterSize, LargeCluster};
use super::{planning, scenario};

pub(crate) fn measure(sizes: &[ClusterSize], seed: u64, stopwatch: &dyn Fn() -> Duration) -> Result<String, String> {
    let mut rows: Vec<String> = Vec::new();
    for size in sizes {
        let column =
            measure_column(*size, seed, stopwatch).map_err(|error| format!("{} nodes: {error}", size.nodes))?;
        if rows.is_empty() {
            rows.extend(column.iter().map(|(label, _)| format!("| {label} |")));
        }
        rows.iter_mut().zip(column).for_each(|(row, (_, cell))| row.push_str(&format!(" {cell} |")));
    }
    Ok(rows.join("\n"))
}

fn measure_column(
    size: ClusterSize,
    seed: u64,
    stopwatch: &dyn Fn() -> Duration,
) -> Result<Vec<(&'static str, String)>, String> {
    let (planning_time, epoch_bytes) = planning::measure(size, stopwatch).map_err(|error| error.to_string())?;
    let results = LargeCluster::run(size, seed, scenario::measure)?;
    let seconds = |time: Duration| format!("{:.1}", time.as_secs_f64());
    let kilobytes = |bytes: u64| format!("{:.1}", bytes as f64 / 1000.0);
    let (fewest, most) = results.partitions;
    let mean = f64::from(3 * size.partitions) / size.nodes as f64;
    Ok(vec![
        ("nodes", size.nodes.to_string()),
        ("---", "---".to_owned()),
        ("partitions on a node", format!("{fewest}–{most}")),
        ("fullest node above the mean, %", format!("{:.0}", 100.0 * (most as f64 / mean - 1.0))),
        ("idle: kB that a node sends per second", kilobytes(results.idle.bytes_per_second)),
        ("idle: packets that a node sends per second", results.idle.packets_per_second.to_string()),
        ("idle: peer connections of a node", results.idle.connections.to_string()),
        ("forming the first ring, s", seconds(results.first_ring)),
        ("detecting a power cut, s", seconds(results.power_cut)),
        ("detecting a full disk, s", seconds(results.full_disk)),
        ("detecting a wrong clock, s", seconds(results.wrong_clock)),
        ("tombstone GC, s", seconds(results.tombstone_gc.time)),
        ("tombstone GC: kB that a node sends", kilobytes(results.tombstone_gc.bytes)),
        ("tombstone GC: peer connections of a node", results.tombstone_gc.connections.to_string()),
        ("adding three nodes, s", seconds(results.ring_change.time)),
        ("adding three nodes: kB that a node sends", kilobytes(results.ring_change.bytes)),
        ("adding three nodes: size of the epoch, kB", kilobytes(epoch_bytes as u64)),
        ("adding three nodes: planning, ms of real time", format!("{:.1}", 1000.0 * planning_time.as_secs_f64())),
    ])
}
