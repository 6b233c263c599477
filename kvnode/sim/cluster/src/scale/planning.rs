//! Times the planning of a ring change, in real time.
//!
//! The proposer and each voter do this work on their event loop.

use std::error::Error;
use std::time::Duration;

use protocol::id::ClusterId;
use protocol::key::Partitioner;
use protocol::ring::epoch::RingEpoch;
use protocol::ring::rebalance::{RebalanceNodeChanges, begin};
use protocol::ring::replacement::EpochAuthor;
use protocol::ring::samples;

use super::cluster::ClusterSize;

/// Returns the time to plan three more nodes, and the size of the resulting epoch in bytes.
pub(super) fn measure(
    size: ClusterSize,
    stopwatch: &dyn Fn() -> Duration,
) -> Result<(Duration, usize), Box<dyn Error>> {
    let node = |number: u32| samples::node(number, ["a", "b", "c"][number as usize % 3]);
    let nodes = u32::try_from(size.nodes)?;
    let partitioner = Partitioner::new([0; 16], size.partitions)?;
    let ring = RingEpoch::first(ClusterId::from_bits(1), (0..nodes).map(node).collect(), 3, partitioner, 1)?;
    let changes = RebalanceNodeChanges { join: (nodes..nodes + 3).map(node).collect(), states: Vec::new() };
    let started = stopwatch();
    let next = begin(&ring, &changes, EpochAuthor { name: node(0).name, at_micros: 0 })?;
    Ok((stopwatch() - started, next.to_bytes().len()))
}
