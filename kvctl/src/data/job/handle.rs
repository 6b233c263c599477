//! kvctl's handle to a job: starts the guard process, sends it requests and waits for its report.
//!
//! Each of the two processes stops the job if the other one is killed. For that, kvctl is a subreaper too while the job
//! runs.

use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

use kvnode_runtime::clock;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::messages::{self, GuardReport, GuardRequest, JobOutcome, JobSpec, LeaseDeadlines, MessageReader};
use super::processes::{self, KILL_TIMEOUT, POLL_INTERVAL, ProcessInfo};
use super::watchdog::Watchdog;
use crate::platform;
use crate::ui::Ui;

/// How long a job has between SIGTERM and SIGKILL when its handle is dropped.
const GRACE_ON_DROP: Duration = Duration::from_secs(5);

/// A running job. Dropping it stops the job, and blocks until that is done.
pub(crate) struct JobHandle {
    guard: Child,
    requests: Option<PipeWriter>,
    reports: MessageReader,
    watchdog: Option<Watchdog>,
}

impl JobHandle {
    /// Starts the guard, which waits for [`Self::run`].
    pub(crate) fn spawn_guard() -> io::Result<Self> {
        // A system without a shell or without `/proc` has no watchdog.
        let watchdog = Watchdog::start().ok();
        let (guard_input, requests) = io::pipe()?;
        let (reports, guard_output) = io::pipe()?;
        let reports = MessageReader::new(reports.into())?;
        let watchdog_input = watchdog.as_ref().map(Watchdog::clone_input).transpose()?;

        // The guard inherits its ends of the pipes, so they must stay open across `exec`.
        let mut inherited = vec![guard_input.as_fd(), guard_output.as_fd()];
        if let Some(input) = &watchdog_input {
            inherited.push(input.as_fd());
        }
        let mut pipes = Vec::new();
        for descriptor in inherited {
            fcntl(descriptor, FcntlArg::F_SETFD(FdFlag::empty()))?;
            pipes.push(descriptor.as_raw_fd().to_string());
        }

        processes::set_subreaper(true)?;
        let guard = spawn_guard_process(&pipes)?;
        Ok(Self { guard, requests: Some(requests), reports, watchdog })
    }

    /// Replaces a guard that was killed while it waited for its job.
    pub(crate) fn respawn_if_dead(mut self) -> io::Result<Self> {
        if self.guard.try_wait()?.is_none() {
            return Ok(self);
        }
        // `drop` signals the guard unless `requests` is `None`. It must not do so here, because another process may
        // have reused the id of the reaped guard.
        self.requests = None;
        drop(self);
        Self::spawn_guard()
    }

    /// Returns a process group for the command, so that its `kill 0` misses kvctl and kvctl's caller. There is none on
    /// a terminal, whose input and signals only kvctl's group gets.
    pub(crate) fn separate_group(&self) -> Option<i32> {
        if File::open("/dev/tty").is_ok() {
            return None;
        }
        // The command should not lead its group: setsid(2) would fail in it, and setsid(1) would fork and exit at once.
        Some(self.watchdog.as_ref().map_or(0, Watchdog::group))
    }

    pub(crate) fn run(&mut self, spec: &JobSpec) {
        self.resume_guard();
        self.send(spec);
    }

    pub(crate) fn extend(&mut self, lease: LeaseDeadlines) {
        self.send(&GuardRequest::Extend(lease));
    }

    pub(crate) fn forward(&mut self, signal: Signal, reached_group: bool) {
        self.send(&GuardRequest::Forward { signal: signal as i32, reached_group });
    }

    /// Begins to stop the job, with SIGKILL after `grace`.
    pub(crate) fn stop(&mut self, grace: Duration) {
        self.resume_guard();
        self.send(&GuardRequest::Stop { grace });
    }

    /// The guard may have been suspended with kvctl's process group, and kvctl resumed alone.
    fn resume_guard(&self) {
        let _already_gone = kill(Pid::from_raw(self.guard.id().cast_signed()), Signal::SIGCONT);
    }

    fn send(&mut self, message: &impl serde::Serialize) {
        if let Some(requests) = &mut self.requests {
            // `wait` notices a guard that is gone.
            drop(messages::send(requests, message));
        }
    }

    /// Waits until the job has ended. The future may be dropped at any time.
    pub(crate) async fn wait(&mut self, ui: &Ui) -> JobOutcome {
        loop {
            match self.reports.receive().await {
                Some(GuardReport::Note(text)) => ui.note(text),
                Some(GuardReport::Warning(text)) => ui.warn(text),
                Some(GuardReport::Ended(outcome)) => return outcome,
                None => {
                    let outcome = self.kill_orphans().await;
                    ui.warn("the command's guard process was killed");
                    return outcome;
                }
            }
        }
    }

    /// Kills the processes that kvctl has inherited from a dead guard. Older children, such as tunnels, are spared.
    async fn kill_orphans(&self) -> JobOutcome {
        let Some(guard) = ProcessInfo::read(self.guard.id().cast_signed()) else {
            return JobOutcome::Survived("its processes, which cannot be listed".to_owned());
        };
        // Start times are in coarse clock ticks, so the process id breaks ties.
        let started_since_guard = |child: &ProcessInfo| (child.started_at, child.pid) >= (guard.started_at, guard.pid);

        let deadline = clock::monotonic_now() + KILL_TIMEOUT;
        let mut previous = Vec::new();
        loop {
            let mut orphans = processes::descendants(started_since_guard);
            processes::signal_all(&orphans, Signal::SIGKILL);
            // A listing can miss a process whose parent exits meanwhile, so two listings in a row must agree.
            if orphans == previous && orphans.iter().all(|process| process.is_zombie) {
                return JobOutcome::Stopped;
            }
            if clock::monotonic_now() >= deadline {
                orphans.retain(|process| !process.is_zombie);
                return JobOutcome::Survived(processes::describe(&orphans));
            }
            previous = orphans;
            clock::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Runs this binary again as the guard. `pipes` are the numbers of the descriptors that it inherits.
fn spawn_guard_process(pipes: &[String]) -> io::Result<Child> {
    // This path works even if the binary was replaced while kvctl was running.
    let program = if platform::IS_LINUX { "/proc/self/exe".into() } else { std::env::current_exe()? };
    // With another name, the guard survives when every kvctl is killed by name.
    Command::new(program).arg0("kv-guard").arg("__guard").env(messages::PIPES_VARIABLE, pipes.join(" ")).spawn()
}

impl Drop for JobHandle {
    fn drop(&mut self) {
        // As a subreaper, kvctl would inherit the job's daemons when the guard exits, and it would never reap them.
        drop(processes::set_subreaper(false));
        // The request pipe is gone only if the guard is known to be dead.
        if self.requests.is_some() {
            self.stop(GRACE_ON_DROP);
        }

        // Closing the request pipe lets the guard exit.
        self.requests = None;
        drop(self.guard.wait());
    }
}
