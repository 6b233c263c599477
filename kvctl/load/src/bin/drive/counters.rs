//! Reads the counters of messages, bytes and syncs from kvstore's nodes, at both ends of a measurement.
//!
//! The connections are opened beforehand, and all nodes are read at once, so that the counts cover the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use http::Method;
use kvnode_runtime::clock;
use load::connection::{Connection, LoadFailure};

/// The name of each result, and its metric.
const COUNTERS: [(&str, &str); 3] = [
    ("messages", "kvnode_peer_received_messages_total"),
    ("bytes", "kvnode_peer_received_bytes_total"),
    ("syncs", "kvnode_log_syncs_total"),
];

type Counts = BTreeMap<&'static str, f64>;

/// Returns the increase per second of each counter, summed over the nodes, in the `seconds` after `warmup`.
pub(crate) async fn rates(nodes: &mut [Connection], warmup: f64, seconds: f64) -> Result<Counts, LoadFailure> {
    if nodes.is_empty() {
        return Ok(Counts::new());
    }
    let end = clock::monotonic_now() + Duration::from_secs_f64(warmup + seconds);
    clock::sleep(Duration::from_secs_f64(warmup)).await;
    let before = read_sums(nodes).await?;
    clock::sleep_until(end).await;
    let after = read_sums(nodes).await?;

    // Both readings have the same counters in the same order.
    let readings = after.into_iter().zip(before.values());
    Ok(readings.map(|((name, at_end), at_start)| (name, (at_end - at_start) / seconds)).collect())
}

async fn read_sums(nodes: &mut [Connection]) -> Result<Counts, LoadFailure> {
    let pages = try_join_all(nodes.iter_mut().map(|node| node.exchange(Method::GET, "/metrics", Bytes::new()))).await?;
    let mut sums = Counts::new();
    for (status, page) in pages {
        if !status.is_success() {
            return Err(LoadFailure::Status(status.as_u16()));
        }
        for (series, value) in String::from_utf8_lossy(&page).lines().filter_map(|line| line.rsplit_once(' ')) {
            if let Some((name, _)) = COUNTERS.iter().find(|(_, metric)| series.starts_with(metric)) {
                *sums.entry(*name).or_default() += value.parse::<f64>().map_err(|_| LoadFailure::WrongValue)?;
            }
        }
    }
    Ok(sums)
}
