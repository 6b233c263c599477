//! Reads the files of `/proc` that describe processes.
//!
//! A process that has exited has no files, and neither has any process on a system without `/proc`.

use std::fmt::Display;
use std::fs;
use std::time::Duration;

use procfs_core::process::{Stat, Status};
use procfs_core::{FromRead, ProcResult, Uptime};

/// Linux's `USER_HZ`, the unit of times in `/proc`. It does not depend on the kernel's own tick rate.
const TICKS_PER_SECOND: u64 = 100;

pub(crate) fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// Reads the statistics of a process, given as a pid or as `self`.
pub(crate) fn stat(process: impl Display) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

/// Reads the status of a process, given as a pid or as `self`.
pub(crate) fn status(process: impl Display) -> Option<Status> {
    Status::from_file(format!("/proc/{process}/status")).ok()
}

pub(crate) fn is_zombie(stat: &Stat) -> bool {
    stat.state == 'Z'
}

/// Returns the time since boot. Unlike an `Instant`, it means the same in every process, and includes suspensions.
pub(crate) fn uptime() -> ProcResult<Duration> {
    Ok(Uptime::from_file("/proc/uptime")?.uptime_duration())
}

pub(crate) fn duration_of_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND)
}
