//! The guard: the parent process of a user's command, which stops it in time even if kvctl is paused or killed.
//!
//! The command stays in kvctl's session, and on a terminal in its process group, so job control treats it like any other
//! child. The guard then moves to a session of its own, where signals for a group do not reach it. It is a subreaper,
//! so the job has no process left exactly when the guard has no child.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::RawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvnode_runtime::clock;
use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid, getpgrp, getsid, setsid};
use tokio::signal::unix::{self, SignalKind};

use super::leftovers::{self, Leftover, LeftoverAction, LeftoverTime};
use super::messages::{self, GuardReport, GuardRequest, JobOutcome, JobSpec, LeaseDeadlines, MessageReader};
use super::processes::{self, KILL_TIMEOUT, POLL_INTERVAL, ProcessInfo};
use super::signals::{FORWARDED_SIGNALS, SignalListeners};
use super::watchdog::WatchdogPipe;

/// How often the processes that outlive the command are listed.
const LEFTOVER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long such processes are awaited without a message.
const LEFTOVER_NOTE_DELAY: Duration = Duration::from_secs(3);
/// How long such a process has between SIGTERM and SIGKILL.
const LEFTOVER_GRACE: Duration = Duration::from_secs(1);
/// A shell reports the death by a signal as this number plus the signal's.
const SIGNAL_EXIT_BASE: i32 = 128;
/// The exit code of a command whose status cannot be read.
const UNKNOWN_EXIT_CODE: i32 = 1;
/// A grace period between SIGTERM and SIGKILL that only the lease's deadline ends.
const UNTIL_LEASE_DEADLINE: Duration = Duration::MAX;

/// The main function of the guard process.
pub(crate) async fn serve() -> io::Result<()> {
    // The variable lists the inherited descriptors: for requests, for reports and, optionally, to the watchdog.
    let pipes = std::env::var(messages::PIPES_VARIABLE).unwrap_or_default();
    let mut pipes = pipes.split(' ');
    let (Some(input), Some(output)) = (pipes.next(), pipes.next()) else {
        return Err(io::Error::other("it is only for use by kvctl"));
    };

    // The guard survives these signals through handlers that do nothing. If it blocked or ignored the signals instead,
    // the command would inherit that setting.
    let _signal_handlers = SignalListeners::install_for(&FORWARDED_SIGNALS)?;
    let mut requests = MessageReader::new(reopen(input, OpenOptions::new().read(true))?.into())?;
    let reports = reopen(output, OpenOptions::new().write(true))?;
    let watchdog = match pipes.next() {
        Some(pipe) => Some(WatchdogPipe::new(reopen(pipe, OpenOptions::new().write(true))?)),
        None => None,
    };

    // kvctl may exit without sending a job, for example if it did not get the lock.
    let Some(spec) = requests.receive::<JobSpec>().await else { return Ok(()) };
    let outcome = run_job(&spec, &mut requests, &reports, watchdog.as_ref()).await?;
    if let Some(watchdog) = watchdog {
        watchdog.disarm();
    }
    report(&reports, &GuardReport::Ended(outcome));

    // The guard stays until kvctl has stopped being a subreaper and closes the pipe. If it exited sooner, kvctl would
    // inherit the job's daemons.
    while requests.receive::<GuardRequest>().await.is_some() {}
    Ok(())
}

/// Replaces an inherited file descriptor by one that the command does not inherit.
fn reopen(descriptor: &str, options: &OpenOptions) -> io::Result<File> {
    let descriptor: RawFd = descriptor.parse().map_err(io::Error::other)?;
    let directory = if crate::platform::IS_LINUX { "/proc/self/fd" } else { "/dev/fd" };
    let file = options.open(format!("{directory}/{descriptor}"))?;
    nix::unistd::close(descriptor)?;
    Ok(file)
}

fn report(mut reports: &File, message: &GuardReport) {
    // kvctl may be gone.
    drop(messages::send(&mut reports, message));
}

/// Starts the command, and supervises it until the job has ended.
async fn run_job(
    spec: &JobSpec,
    requests: &mut MessageReader,
    reports: &File,
    watchdog: Option<&WatchdogPipe>,
) -> io::Result<JobOutcome> {
    processes::set_subreaper(true)?;
    let child_exits = unix::signal(SignalKind::child())?;
    let group = getpgrp().as_raw();
    let session = getsid(None)?.as_raw();
    let lease = spec.lease;

    let mut command = build_command(spec)?;

    // The command must not start if its lock is already about to expire.
    if lease.is_some_and(LeaseDeadlines::must_terminate) {
        return Ok(JobOutcome::Stopped);
    }
    let spawned = match watchdog {
        Some(watchdog) => watchdog.spawn(&mut command),
        None => command.spawn(),
    };
    let child = match spawned {
        Ok(child) => child,
        Err(error) => {
            // These are a shell's exit codes for a command that is missing, and one that cannot be executed.
            let exit_code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
            return Ok(JobOutcome::NotStarted { exit_code, reason: error.to_string() });
        }
    };

    // The guard leaves kvctl's session only now, so that the command has inherited it.
    setsid()?;
    let linger = spec.linger;
    let mut job = GuardedJob {
        command: child,
        child_exits,
        group,
        session,
        lease,
        linger,
        exit_code: None,
        is_interrupted: false,
    };
    Ok(job.supervise(requests, reports).await)
}

/// Prepares the job's command, without the variable that names the guard's pipes. `spec.input` is in base64.
fn build_command(spec: &JobSpec) -> io::Result<Command> {
    let mut command = Command::new(&spec.program);
    command.args(&spec.arguments).envs(spec.environment.iter().cloned()).env_remove(messages::PIPES_VARIABLE);
    if let Some(input) = &spec.input {
        command.stdin(pipe_from(STANDARD.decode(input).map_err(io::Error::other)?)?);
    }
    if let Some(group) = spec.group {
        command.process_group(group);
    }
    Ok(command)
}

/// Returns the exit code as a shell reports it.
fn shell_exit_code(status: ExitStatus) -> Option<i32> {
    status.code().or(status.signal().map(|signal| SIGNAL_EXIT_BASE + signal))
}

fn pipe_from(bytes: Vec<u8>) -> io::Result<Stdio> {
    let (reader, mut writer) = io::pipe()?;
    // The command need not read its input, so nothing waits for this thread.
    std::thread::Builder::new().spawn(move || writer.write_all(&bytes))?;
    Ok(reader.into())
}

struct GuardedJob {
    command: Child,
    child_exits: unix::Signal,
    /// kvctl's process group and session.
    group: i32,
    session: i32,
    lease: Option<LeaseDeadlines>,
    linger: Duration,
    exit_code: Option<u8>,
    /// Whether kvctl was asked to exit, and the command has not succeeded since.
    is_interrupted: bool,
}

/// The progress of waiting for the processes that outlive the command.
struct LeftoverWait {
    began: Instant,
    next_check: Instant,
    is_announced: bool,
    terminated_at: Option<Instant>,
    has_sent_sigkill: bool,
    has_stopped_any: bool,
}

impl LeftoverWait {
    fn new(began: Instant) -> Self {
        Self {
            began,
            next_check: began,
            is_announced: false,
            terminated_at: None,
            has_sent_sigkill: false,
            has_stopped_any: false,
        }
    }

    /// Reports which processes the lock is held for, once the wait has lasted [`LEFTOVER_NOTE_DELAY`].
    fn announce_once(&mut self, waited: Duration, awaited: &[ProcessInfo], reports: &File) {
        if waited >= LEFTOVER_NOTE_DELAY && !self.is_announced {
            self.is_announced = true;
            let text = format!("the command has exited; holding the lock for {}", processes::describe(awaited));
            report(reports, &GuardReport::Note(text));
        }
    }

    /// Sends SIGTERM, and SIGKILL in a later call once [`LEFTOVER_GRACE`] has passed.
    fn stop_overdue(&mut self, overdue: &[ProcessInfo], now: Instant, reports: &File) {
        // A process that becomes overdue later starts again with SIGTERM.
        if overdue.is_empty() {
            self.terminated_at = None;
            self.has_sent_sigkill = false;
            return;
        }

        match self.terminated_at {
            Some(at) if now < at + LEFTOVER_GRACE => {}
            Some(_) => {
                self.has_sent_sigkill = true;
                processes::signal_all(overdue, Signal::SIGKILL);
            }
            None => {
                self.terminated_at = Some(now);
                self.has_stopped_any = true;
                processes::signal_all(overdue, Signal::SIGTERM);
                let text = format!("stopping what the command left running: {}", processes::describe(overdue));
                report(reports, &GuardReport::Warning(text));
            }
        }
    }
}

impl GuardedJob {
    /// Serves kvctl's requests and enforces the lease's deadline, until the job has ended.
    async fn supervise(&mut self, requests: &mut MessageReader, reports: &File) -> JobOutcome {
        let mut next_tick = clock::monotonic_now();
        let mut leftover_wait = None;
        loop {
            tokio::select! {
                // Requests come first, so that a pending renewal is applied before the deadline is checked.
                biased;
                request = requests.receive() => match request {
                    Some(GuardRequest::Extend(lease)) => self.lease = Some(lease),
                    Some(GuardRequest::Forward { signal, reached_group }) => self.forward(signal, reached_group),
                    Some(GuardRequest::Stop { grace }) => return self.stop(grace).await,
                    // The pipe has closed, so kvctl was killed. A job under a lock may use the rest of its lease to
                    // stop. Any other job is killed now, because a new kvctl could start it again at once.
                    None if self.lease.is_some() => return self.stop(UNTIL_LEASE_DEADLINE).await,
                    None => return self.stop(Duration::ZERO).await,
                },
                () = clock::sleep_until(next_tick) => {
                    if self.lease.is_some_and(LeaseDeadlines::must_terminate) {
                        return self.stop(UNTIL_LEASE_DEADLINE).await;
                    }
                    next_tick = clock::monotonic_now() + POLL_INTERVAL;
                }
                _ = self.child_exits.recv() => {}
            }

            let has_children = self.has_children_after_reaping();
            let Some(exit_code) = self.exit_code else { continue };
            // Processes that outlive the command are awaited only if the job holds a lock.
            let wait = leftover_wait.get_or_insert_with(|| LeftoverWait::new(clock::monotonic_now()));
            let keeps_waiting = has_children && self.lease.is_some() && self.stop_or_await_leftovers(wait, reports);
            if !keeps_waiting {
                // The command's own failure says more than that its work is incomplete.
                let is_cut_short = exit_code == 0 && wait.has_stopped_any;
                return if is_cut_short { JobOutcome::CutShort } else { JobOutcome::Exited(exit_code) };
            }
        }
    }

    /// Reaps the children that have exited, and returns whether any are left.
    fn has_children_after_reaping(&mut self) -> bool {
        loop {
            if self.exit_code.is_none() {
                self.reap_command();
            }

            // `waitpid` reaps adopted orphans, and also the command if it has exited since the check above.
            let (pid, code) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, code),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, SIGNAL_EXIT_BASE + signal as i32),
                Err(Errno::ECHILD) => return false,
                _ => return true,
            };
            if self.exit_code.is_none() && pid.as_raw() == self.command_pid() {
                self.record_exit(code);
            }
        }
    }

    /// Records the command's exit code if it has exited. This uses std, because nix's `waitpid` cannot report a death
    /// by a real-time signal.
    fn reap_command(&mut self) {
        match self.command.try_wait() {
            Ok(None) => {}
            Ok(Some(status)) => self.record_exit(shell_exit_code(status).unwrap_or(UNKNOWN_EXIT_CODE)),
            Err(_) => self.record_exit(UNKNOWN_EXIT_CODE),
        }
    }

    fn record_exit(&mut self, code: i32) {
        self.exit_code = Some(u8::try_from(code).unwrap_or(1));
        // Ctrl-C can end the command before kvctl has reported it.
        let died_of_termination = Signal::try_from(code - SIGNAL_EXIT_BASE).is_ok_and(processes::is_termination);
        self.is_interrupted = died_of_termination || (self.is_interrupted && code != 0);
    }

    fn command_pid(&self) -> i32 {
        self.command.id().cast_signed()
    }

    /// Lists the job's processes. Without `/proc`, only the command is known.
    fn list_processes(&self) -> Vec<ProcessInfo> {
        let mut all = processes::descendants(|_any_child| true);
        let is_command_running = self.exit_code.is_none();
        if all.is_empty() && is_command_running {
            let pid = self.command_pid();
            let name = "the command".to_owned();
            let group = getpgid(Some(Pid::from_raw(pid))).map_or(self.group, Pid::as_raw);
            all.push(ProcessInfo { pid, name, group, session: self.session, ..ProcessInfo::default() });
        }
        all
    }

    /// Whether the process has detached itself from the command by starting a session.
    fn is_daemon(&self, process: &ProcessInfo) -> bool {
        ![self.session, self.command_pid()].contains(&process.session)
    }

    /// Passes a signal that kvctl received on to the job. `was_sent_to_group` means that the sender addressed kvctl's
    /// whole process group, as Ctrl-C does, so the members of that group have the signal already.
    fn forward(&mut self, signal: i32, was_sent_to_group: bool) {
        let Ok(signal) = Signal::try_from(signal) else { return };
        self.is_interrupted |= processes::is_termination(signal);

        let mut targets = self.list_processes();
        // A daemon has started its own session in order to run independently of the command and its signals.
        targets.retain(|process| !self.is_daemon(process));
        if was_sent_to_group {
            targets.retain(|process| process.group != self.group);
        }
        processes::signal_all(&targets, signal);
    }

    /// Stops the overdue processes of a command that has exited. Returns whether the job still has any to wait for.
    fn stop_or_await_leftovers(&self, wait: &mut LeftoverWait, reports: &File) -> bool {
        let now = clock::monotonic_now();
        if now < wait.next_check {
            return true;
        }
        wait.next_check = now + LEFTOVER_POLL_INTERVAL;

        let (awaited, daemons): (Vec<_>, Vec<_>) =
            self.list_processes().into_iter().partition(|process| self.is_awaited(process));
        if awaited.is_empty() {
            if self.has_missed_process(&daemons) {
                return true;
            }
            let text = format!("the command's daemons continue without the lock: {}", processes::describe(&daemons));
            report(reports, &GuardReport::Note(text));
            return false;
        }

        let waited = now.saturating_duration_since(wait.began);
        wait.announce_once(waited, &awaited, reports);
        let give_up_after = self.linger.saturating_add(LEFTOVER_GRACE + KILL_TIMEOUT);
        if waited >= give_up_after && wait.has_sent_sigkill {
            let text = format!("cannot stop {}, which continues without the lock", processes::describe(&awaited));
            report(reports, &GuardReport::Warning(text));
            return false;
        }

        match self.decide_on_leftovers(&awaited, &daemons, waited) {
            LeftoverAction::Stop(overdue) => {
                wait.stop_overdue(&overdue, now, reports);
                true
            }
            LeftoverAction::LeaveToDaemons => {
                let names = processes::describe(&[daemons, awaited].concat());
                let text =
                    format!("the command's daemons and the readers of their output continue without the lock: {names}");
                report(reports, &GuardReport::Note(text));
                false
            }
        }
    }

    /// Whether the lock is held for this process. Daemons may outlive the lock, unless the command was interrupted.
    fn is_awaited(&self, process: &ProcessInfo) -> bool {
        self.is_interrupted || !self.is_daemon(process)
    }

    /// Whether a listing that showed only `daemons` was incomplete, as happens if a parent exits during the listing.
    fn has_missed_process(&self, daemons: &[ProcessInfo]) -> bool {
        // The guard still has a child, so an empty listing cannot be complete.
        daemons.is_empty() || self.list_processes().iter().any(|process| self.is_awaited(process))
    }

    fn decide_on_leftovers(
        &self,
        awaited: &[ProcessInfo],
        daemons: &[ProcessInfo],
        waited: Duration,
    ) -> LeftoverAction {
        let inspected: Vec<_> = awaited.iter().map(Leftover::inspect).collect();
        let daemon_pipes: Vec<_> = daemons.iter().flat_map(ProcessInfo::written_pipes).collect();
        let time = LeftoverTime { waited, linger: self.linger, is_interrupted: self.is_interrupted };
        leftovers::decide(&inspected, &daemon_pipes, time)
    }

    /// Sends SIGTERM to every process, and SIGKILL after `grace` or at the lease's deadline, whichever comes first.
    async fn stop(&mut self, grace: Duration) -> JobOutcome {
        let began = clock::monotonic_now();
        let lease = self.lease;
        let has_time = || began.elapsed() < grace && !lease.is_some_and(LeaseDeadlines::must_kill);
        if has_time() {
            processes::signal_all(&self.list_processes(), Signal::SIGTERM);
        }
        while has_time() && self.has_children_after_reaping() {
            clock::sleep(POLL_INTERVAL).await;
        }

        let deadline = clock::monotonic_now() + KILL_TIMEOUT;
        while self.has_children_after_reaping() {
            let survivors = self.list_processes();
            processes::signal_all(&survivors, Signal::SIGKILL);
            if clock::monotonic_now() >= deadline {
                return JobOutcome::Survived(processes::describe(&survivors));
            }
            clock::until(clock::monotonic_now() + POLL_INTERVAL, self.child_exits.recv()).await;
        }
        JobOutcome::Stopped
    }
}
