//! The load generator behind `kvctl bench`: closed loops over keep-alive TLS connections, on one thread.
//!
//! It uses one thread and hyper's bare HTTP/1.1 connection because it shares the machine with the nodes. A closed loop
//! has one request in flight, so its latencies omit the queueing that open load would cause (coordinated omission:
//! Tene, "How NOT to Measure Latency", 2015). Gaps between successes are also measured, because percentiles hide them.
//! The loops are in the crate `load`. `failover` is a single client that fails over to another node.
//!
//! `usage` measures the nodes' processes, and `report` presents the results. `bench::runner` executes a benchmark.

pub mod failover;
pub(crate) mod report;
pub(crate) mod runner;
pub(crate) mod usage;

pub use load::connection;
pub(crate) use load::keys;
