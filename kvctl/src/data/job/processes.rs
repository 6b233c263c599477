//! Finds and signals the descendants of this process, whatever their process group or session.
//!
//! A subreaper inherits the orphans among its descendants, so none of them can leave its tree. The tree is read from
//! `/proc`, and is empty on systems without it.

use std::collections::HashMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid};

use crate::proc_files;

/// How long processes may take to exit after SIGKILL before they are reported as still running.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often deadlines and exiting processes are checked.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of processes that a message names.
const MAX_NAMED: usize = 5;

/// The fields of `/proc/PID/stat` that place a process in a job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ProcessInfo {
    pub(super) pid: i32,
    pub(super) name: String,
    pub(super) is_zombie: bool,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    /// In clock ticks since boot.
    pub(super) started_at: u64,
}

/// The identity of a pipe, with or without a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PipeId {
    pub(super) device: u64,
    pub(super) inode: u64,
}

impl PipeId {
    fn of(descriptor: &Path) -> Option<Self> {
        let file = fs::metadata(descriptor).ok()?;
        file.file_type().is_fifo().then(|| Self { device: file.dev(), inode: file.ino() })
    }
}

/// The kind of file that a process has as its standard input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StandardInput {
    /// A pipe other than this process's own input.
    Pipe(PipeId),
    /// Hidden, as for `sudo tee`, or already closed.
    Unknown,
    Other,
}

impl ProcessInfo {
    pub(super) fn read(pid: i32) -> Option<Self> {
        let stat = proc_files::stat(pid)?;
        Some(Self {
            pid,
            is_zombie: proc_files::is_zombie(&stat),
            parent: stat.ppid,
            group: stat.pgrp,
            session: stat.session,
            started_at: stat.starttime,
            name: stat.comm,
        })
    }

    /// Whether it was started with this `NAME=value`. False if its environment is hidden.
    pub(super) fn has_in_environment(&self, entry: &str) -> bool {
        let environment = fs::read(format!("/proc/{}/environ", self.pid)).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == entry.as_bytes())
    }

    /// Returns the pipe that the process reads, if any. The input is `Unknown` if `/proc` does not show it.
    pub(super) fn standard_input(&self) -> StandardInput {
        let input = format!("/proc/{}/fd/0", self.pid);
        let Some(pipe) = PipeId::of(Path::new(&input)) else {
            let is_visible = fs::metadata(&input).is_ok();
            return if is_visible { StandardInput::Other } else { StandardInput::Unknown };
        };

        // A pipe that the process has inherited from us carries the job's input, not output that it must finish.
        let is_inherited = PipeId::of(Path::new("/proc/self/fd/0")) == Some(pipe);
        if is_inherited { StandardInput::Other } else { StandardInput::Pipe(pipe) }
    }

    /// Returns the pipes that it has open for writing, or none if its descriptors are hidden.
    pub(super) fn written_pipes(&self) -> Vec<PipeId> {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten().flatten();
        // The mode of the link shows how the descriptor was opened.
        let written = descriptors.filter(|link| link.metadata().is_ok_and(|link| link.mode() & 0o200 != 0));
        written.filter_map(|link| PipeId::of(&link.path())).collect()
    }
}

#[cfg(target_os = "linux")]
pub(super) fn set_subreaper(is_on: bool) -> io::Result<()> {
    Ok(nix::sys::prctl::set_child_subreaper(is_on)?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn set_subreaper(_is_on: bool) -> io::Result<()> {
    Ok(())
}

/// Returns the selected children of this process and all their descendants.
pub(super) fn descendants(select_child: impl Fn(&ProcessInfo) -> bool) -> Vec<ProcessInfo> {
    let own_pid = getpid().as_raw();
    subtrees(|process| process.parent == own_pid && select_child(process))
}

/// Returns the selected processes and all their descendants. Parents come first, so that a shell is signalled before
/// it can react to the death of its child.
pub(super) fn subtrees(select_root: impl Fn(&ProcessInfo) -> bool) -> Vec<ProcessInfo> {
    // The `/proc` of another PID namespace has other processes under the same numbers.
    let is_own_namespace = fs::read_link("/proc/self").is_ok_and(|link| link.to_string_lossy() == getpid().to_string());
    if !is_own_namespace {
        return Vec::new();
    }

    let mut children: HashMap<i32, Vec<ProcessInfo>> = HashMap::new();
    let mut found = Vec::new();
    for process in proc_files::pids().filter_map(|pid| ProcessInfo::read(pid.cast_signed())) {
        if select_root(&process) {
            found.push(process);
        } else {
            children.entry(process.parent).or_default().push(process);
        }
    }
    found.sort_by_key(|process| process.started_at);

    // Breadth-first search, with `found` as the queue.
    let mut visited = 0;
    while let Some(parent) = found.get(visited).map(|process| process.pid) {
        found.extend(children.remove(&parent).unwrap_or_default());
        visited += 1;
    }
    found
}

/// Whether the signal asks a process to exit.
pub(super) fn is_termination(signal: Signal) -> bool {
    matches!(signal, Signal::SIGHUP | Signal::SIGINT | Signal::SIGQUIT | Signal::SIGTERM)
}

/// Signals each process. Failures are ignored, because callers look at what is left.
pub(super) fn signal_all(processes: &[ProcessInfo], signal: Signal) {
    let send = |signal: Signal| {
        for process in processes {
            let _gone_or_foreign = kill(Pid::from_raw(process.pid), signal);
        }
    };
    send(signal);
    // A suspended process handles no signal until it continues.
    if is_termination(signal) {
        send(Signal::SIGCONT);
    }
}

/// Lists processes for a message, such as `gzip (pid 7), tee (pid 9)`.
pub(super) fn describe(processes: &[ProcessInfo]) -> String {
    let name = |process: &ProcessInfo| format!("{} (pid {})", process.name.escape_debug(), process.pid);
    let named = processes.iter().take(MAX_NAMED).map(name).collect::<Vec<_>>().join(", ");
    match processes.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
