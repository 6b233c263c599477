//! Reads the CPU time and memory of local nodes from `/proc`.
//!
//! CPU time has a resolution of 10 ms, so short runs are coarse. Nodes on other machines are omitted.

use std::time::Duration;

use crate::provider::local::process::{ProcStat, ProcessRecord, ProcessStatus, TICKS_PER_SECOND, resident_bytes};

/// The resource usage of the node processes at one moment.
#[derive(Debug, Clone)]
pub struct UsageSnapshot {
    nodes: Vec<(String, ProcessRecord, ProcStat)>,
}

/// The resource usage of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessUsage {
    pub node: String,
    /// The CPU time that the node's process used.
    pub processor: Duration,
    /// Resident memory at the end of the run.
    pub resident_bytes: u64,
}

impl UsageSnapshot {
    /// Samples the processes that are running.
    #[must_use]
    pub fn take(records: &[(String, ProcessRecord)]) -> Self {
        let observe = |(name, record): &(String, ProcessRecord)| {
            if !matches!(record.presence(), ProcessStatus::Runs { .. }) {
                return None;
            }
            let stat = ProcStat::of(record.pid)?;
            Some((name.clone(), record.clone(), stat))
        };
        Self { nodes: records.iter().filter_map(observe).collect() }
    }

    /// Returns the usage since the snapshot. Omits nodes that have exited or restarted since then.
    #[must_use]
    pub fn spent(&self) -> Vec<ProcessUsage> {
        let spent = |(name, record, before): &(String, ProcessRecord, ProcStat)| {
            let after = ProcStat::of(record.pid).filter(|after| after.start_ticks == before.start_ticks)?;
            let ticks = after.busy_ticks.saturating_sub(before.busy_ticks);
            let processor = Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND);
            Some(ProcessUsage { node: name.clone(), processor, resident_bytes: resident_bytes(record.pid)? })
        };
        self.nodes.iter().filter_map(spent).collect()
    }
}

/// Returns the CPU time of this process so far.
#[must_use]
pub fn own_cpu_time() -> Duration {
    let ticks = ProcStat::of(std::process::id()).map_or(0, |stat| stat.busy_ticks);
    Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND)
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{ProcessUsage as Spent, UsageSnapshot as Snapshot, own_cpu_time as own_processor};
