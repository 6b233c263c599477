//! The watchdog: an idle shell that has a job killed if kvctl and the guard both die.
//!
//! It shares neither a name, a program nor a process group with them, so a kill that selects both misses it. It reads a
//! pipe that only those two hold open. If that closes before the job has ended, the shell becomes `kvctl __sweep`. The
//! job's processes are orphans by then, and are recognised by a variable in their environment.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use kvnode_runtime::clock;
use nix::sys::signal::Signal;

use super::processes::{self, KILL_TIMEOUT, POLL_INTERVAL, ProcessInfo};

/// Each job has a variable of its own, because locks can be nested.
const VARIABLE_PREFIX: &str = "KVCTL_JOB_";
/// Standard output is kvctl's program, which therefore runs even if its file was replaced.
const SCRIPT: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2; last=; while read -r line; do last=$line; done
[ -z "$last" ] || exec /proc/self/fd/1 __sweep "$last""#;

/// kvctl's handle to the watchdog. Dropping it ends the watchdog.
pub(super) struct Watchdog {
    shell: Child,
    input: PipeWriter,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (reader, input) = io::pipe()?;
        let program = File::open("/proc/self/exe")?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT]).stdin(reader).stdout(program).stderr(Stdio::null()).process_group(0);
        Ok(Self { shell: command.spawn()?, input })
    }

    /// Returns the watchdog's process group, which exists until the watchdog is dropped.
    pub(super) fn group(&self) -> i32 {
        self.shell.id().cast_signed()
    }

    /// Returns a descriptor for the guard to inherit.
    pub(super) fn clone_input(&self) -> io::Result<PipeWriter> {
        self.input.try_clone()
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop((self.shell.kill(), self.shell.wait()));
    }
}

/// The guard's end of the pipe. The last line describes the job, and is empty if there is none.
pub(super) struct WatchdogPipe {
    pipe: File,
    job_id: String,
}

impl WatchdogPipe {
    pub(super) fn new(pipe: File) -> Self {
        Self { pipe, job_id: format!("{:016X}", rand::random::<u64>()) }
    }

    /// Starts the command so that the watchdog can find its processes.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        // The watchdog gets the job's id first, in case the guard is killed right after the spawn.
        self.send(&self.job_id);
        let child = command.env(format!("{VARIABLE_PREFIX}{}", self.job_id), "1").spawn()?;

        // The command may clear its environment, as `env -i` does, so the watchdog also gets its process identity.
        if let Some(process) = ProcessInfo::read(child.id().cast_signed()) {
            self.send(&format!("{} {}", self.job_id, identify(&process)));
        }
        Ok(child)
    }

    /// Spares the daemons of a job that has ended.
    pub(super) fn disarm(&self) {
        self.send("");
    }

    fn send(&self, line: &str) {
        // The job is still guarded if the watchdog is gone.
        drop((&self.pipe).write_all(format!("{line}\n").as_bytes()));
    }
}

/// Unlike the process id alone, this is never reused.
fn identify(process: &ProcessInfo) -> String {
    format!("{}@{}", process.pid, process.started_at)
}

/// The main function of `kvctl __sweep`: kills the command, the processes with the job's variable, and their descendants.
///
/// `job` is the job's id, followed by a space and the command's `PID@START_TIME` if that is known.
pub(crate) fn sweep(job: &OsStr) {
    let job = job.to_string_lossy();
    let (job_id, command_identity) = job.split_once(' ').unwrap_or((&job, ""));
    let job_variable = format!("{VARIABLE_PREFIX}{job_id}=1");
    let deadline = clock::monotonic_now() + KILL_TIMEOUT;

    // A listing can miss a process whose parent exits meanwhile, so two in a row must show no live process.
    let mut empty_listings = 0;
    while empty_listings < 2 && clock::monotonic_now() < deadline {
        let survivors = processes::subtrees(|process| {
            identify(process) == command_identity || process.has_in_environment(&job_variable)
        });
        processes::signal_all(&survivors, Signal::SIGKILL);
        empty_listings = if survivors.iter().all(|process| process.is_zombie) { empty_listings + 1 } else { 0 };
        std::thread::sleep(POLL_INTERVAL);
    }
}
