//! Reads the CPU time and memory of local nodes from `/proc`.
//!
//! CPU time has a resolution of 10 ms, so short runs are coarse. Nodes on other machines are omitted.

use std::time::Duration;

use procfs_core::process::Stat;

use crate::nodes::process::{ProcessRecord, ProcessStatus};
use crate::proc_files;

/// The resource usage of the node processes at one moment.
#[derive(Debug, Clone)]
pub(crate) struct UsageSnapshot {
    nodes: Vec<(String, ProcessRecord, Stat)>,
}

/// The resource usage of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    pub node: String,
    /// The CPU time that the node's process used.
    pub processor: Duration,
    /// Resident memory at the end of the run.
    pub resident_bytes: u64,
}

impl UsageSnapshot {
    /// Samples the processes that are running.
    #[must_use]
    pub(crate) fn take(records: &[(String, ProcessRecord)]) -> Self {
        let observe = |(name, record): &(String, ProcessRecord)| {
            if !matches!(record.presence(), ProcessStatus::Runs { .. }) {
                return None;
            }
            let stat = proc_files::stat(record.pid)?;
            Some((name.clone(), record.clone(), stat))
        };
        Self { nodes: records.iter().filter_map(observe).collect() }
    }

    /// Returns the usage since the snapshot. Omits nodes that have exited or restarted since then.
    #[must_use]
    pub(crate) fn spent(&self) -> Vec<ProcessUsage> {
        let spent = |(name, record, before): &(String, ProcessRecord, Stat)| {
            let after = proc_files::stat(record.pid).filter(|after| after.starttime == before.starttime)?;
            let processor = cpu_time(&after).saturating_sub(cpu_time(before));
            let resident_bytes = proc_files::status(record.pid)?.vmrss? * 1024;
            Some(ProcessUsage { node: name.clone(), processor, resident_bytes })
        };
        self.nodes.iter().filter_map(spent).collect()
    }
}

/// Returns the CPU time of this process so far.
#[must_use]
pub(crate) fn own_cpu_time() -> Duration {
    proc_files::stat("self").map_or(Duration::ZERO, |stat| cpu_time(&stat))
}

fn cpu_time(stat: &Stat) -> Duration {
    proc_files::duration_of_ticks(stat.utime + stat.stime)
}
