//! The messages between kvctl and its guard process: lines of JSON on two pipes.
//!
//! kvctl sends a [`JobSpec`] and then requests. Both ends are the same program, so the format has no version.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;

/// The environment variable with the guard's file descriptors for requests, for reports and for any watchdog.
pub(super) const PIPES_VARIABLE: &str = "KVCTL_GUARD_PIPES";

/// A command for the guard to run.
#[derive(Serialize, Deserialize)]
pub(crate) struct JobSpec {
    pub(crate) program: OsString,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: Vec<(String, OsString)>,
    /// Standard input in base64; `None` passes on kvctl's. The guard writes it, so kvctl's exit cannot truncate it.
    pub(crate) input: Option<String>,
    /// Set for a job under a lock, which also includes the processes that outlive the command.
    pub(crate) lease: Option<LeaseDeadlines>,
    /// How long the lock is held at most for those processes.
    pub(crate) linger: Duration,
    /// The process group that the command joins, or 0 for a new one. `None` leaves it in kvctl's.
    pub(crate) group: Option<i32>,
}

/// The times since boot at which a job gets SIGTERM and SIGKILL. A pause of kvctl cannot postpone them.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LeaseDeadlines {
    terminate_at: Duration,
    kill_at: Duration,
}

impl LeaseDeadlines {
    /// Returns the start of the last quarter and of the last tenth of the lease.
    pub(crate) fn new(ttl: Duration, remaining: impl FnOnce() -> Duration) -> io::Result<Self> {
        // In this order, a pause between the two readings makes the deadlines earlier.
        let end = uptime()? + remaining();
        Ok(Self { terminate_at: end.saturating_sub(ttl / 4), kill_at: end.saturating_sub(ttl / 10) })
    }

    pub(super) fn must_terminate(self) -> bool {
        uptime().unwrap_or(Duration::MAX) >= self.terminate_at
    }

    pub(super) fn must_kill(self) -> bool {
        uptime().unwrap_or(Duration::MAX) >= self.kill_at
    }
}

fn uptime() -> io::Result<Duration> {
    crate::proc_files::uptime().map_err(io::Error::other)
}

#[derive(Serialize, Deserialize)]
pub(super) enum GuardRequest {
    Extend(LeaseDeadlines),
    /// Forward a signal to the processes that have not received it as members of kvctl's process group.
    Forward {
        signal: i32,
        reached_group: bool,
    },
    /// Send SIGTERM to all processes, and SIGKILL after `grace`.
    Stop {
        grace: Duration,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum GuardReport {
    Note(String),
    Warning(String),
    Ended(JobOutcome),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum JobOutcome {
    /// The command's exit code, as a shell reports it.
    Exited(u8),
    /// The command succeeded, but processes that it left running had to be stopped.
    CutShort,
    NotStarted {
        exit_code: u8,
        reason: String,
    },
    /// The job was stopped, and none of its processes is left.
    Stopped,
    /// The job had to stop, but these processes survived SIGKILL.
    Survived(String),
}

pub(super) fn send(pipe: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    pipe.write_all(&line)
}

pub(super) struct MessageReader(Lines<BufReader<pipe::Receiver>>);

impl MessageReader {
    pub(super) fn new(pipe: OwnedFd) -> io::Result<Self> {
        Ok(Self(BufReader::new(pipe::Receiver::from_owned_fd(pipe)?).lines()))
    }

    /// Returns `None` once the other process is gone. The future may be dropped at any time.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}
