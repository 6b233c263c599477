//! Starts daemons that outlive the terminal, identifies them reliably, and signals them.
//!
//! Pids are reused, so a process is ours only if its pid, start time and boot id all match the record. The callers
//! decide what to start or stop.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use infra::topology::NodeName;
use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::proc_files::{self, is_zombie};
use crate::state::{ClusterDir, Error, read_bounded};

/// Longest wait for a process to complete an `exec`; it takes milliseconds even on a busy machine.
const EXEC_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RECORD_BYTES: u64 = 256 * 1024;
/// Makes the daemon's allocator keep freed memory, as the systemd unit does. Otherwise each of the store's write
/// buffers is faulted in again, page by page.
const KEEP_FREED_MEMORY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "30000");
/// The hidden command that detaches a daemon.
pub(crate) const DETACH: &str = "__detach";

/// Identifies a node's process unambiguously.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRecord {
    pub pid: u32,
    /// Start time, in ticks since boot.
    pub start_ticks: u64,
    /// The kernel's boot id.
    pub boot: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
}

/// The current state of a recorded process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProcessStatus {
    Runs {
        /// Time since the process started.
        age: Duration,
    },
    /// No process has this pid, or it is a zombie.
    Gone,
    /// Another process has reused the pid.
    Other {
        /// The name of the process that now has the pid.
        program: String,
    },
}

impl ProcessRecord {
    /// Loads a record. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn load(path: &Path) -> Result<Option<Self>, Error> {
        let Some(bytes) = read_bounded(path, MAX_RECORD_BYTES)? else { return Ok(None) };
        let read = serde_json::from_slice(&bytes);
        let invalid = |error| Error::HalfWritten { path: path.to_owned(), reason: format!("cannot be read: {error}") };
        Ok(Some(read.map_err(invalid)?))
    }

    /// Writes the record.
    ///
    /// # Errors
    /// The file cannot be replaced. The old one is intact.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(certificates::write_private(path, &bytes)?)
    }

    /// Builds the record of a process, or returns `None` if it is not running.
    #[must_use]
    pub fn of_running(pid: u32) -> Option<Self> {
        let stat = proc_files::stat(pid).filter(|stat| !is_zombie(stat))?;
        let program = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
        let arguments = command_line(pid)?.into_iter().skip(1).collect();
        let (program, arguments) = command_after_detach(program, arguments);
        Some(Self { pid, start_ticks: stat.starttime, boot: boot_id()?, program, arguments })
    }

    /// Returns the current state of the recorded process.
    #[must_use]
    pub(crate) fn presence(&self) -> ProcessStatus {
        let Some(stat) = proc_files::stat(self.pid) else { return ProcessStatus::Gone };
        if is_zombie(&stat) {
            return ProcessStatus::Gone;
        }
        let is_pid_reused = stat.starttime != self.start_ticks || boot_id().as_deref() != Some(&*self.boot);
        if is_pid_reused {
            return ProcessStatus::Other { program: short_name(self.pid) };
        }
        let uptime = proc_files::uptime().unwrap_or_default();
        ProcessStatus::Runs { age: uptime.saturating_sub(proc_files::duration_of_ticks(stat.starttime)) }
    }

    /// Sends a signal if the recorded process is still running, and returns whether it was.
    ///
    /// # Errors
    /// The system refused the signal.
    pub(crate) fn signal(&self, signal: Signal) -> Result<bool, nix::Error> {
        if !matches!(self.presence(), ProcessStatus::Runs { .. }) {
            return Ok(false);
        }
        let Ok(pid) = i32::try_from(self.pid) else { return Ok(false) };
        match kill(Pid::from_raw(pid), signal) {
            Ok(()) => Ok(true),
            Err(nix::Error::ESRCH) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Whether a process has a handler for a signal. Without one, most signals would terminate it.
#[must_use]
pub(crate) fn has_signal_handler(pid: u32, signal: Signal) -> bool {
    // Bit n - 1 stands for signal n (proc(5)).
    proc_files::stat(pid).is_some_and(|stat| stat.sigcatch >> (signal as i32 - 1) & 1 == 1)
}

/// The short name of a process.
#[must_use]
pub(crate) fn short_name(pid: u32) -> String {
    proc_files::stat(pid).map_or_else(|| "an unknown program".to_owned(), |stat| stat.comm)
}

/// The process of a node, recorded or not, if it runs.
#[must_use]
pub(crate) fn find_for_node(dir: &ClusterDir, node: &NodeName) -> Option<ProcessRecord> {
    let recorded = ProcessRecord::load(&dir.process_file(node)).ok().flatten();
    let recorded = recorded.filter(|record| matches!(record.presence(), ProcessStatus::Runs { .. }));
    recorded.or_else(|| ProcessRecord::of_running(find_by_data_dir(&dir.data_dir(node))?))
}

/// Returns a process's binary and arguments. During [`detach`], returns those of the daemon that it will execute.
fn command_after_detach(program: PathBuf, mut arguments: Vec<String>) -> (PathBuf, Vec<String>) {
    if !is_detaching(&arguments) {
        return (program, arguments);
    }
    // The arguments are `__detach -- PROGRAM ARGUMENTS...`.
    let daemon = arguments.split_off(2);
    let (program, arguments) = daemon.split_first().expect("invariant: __detach is followed by a binary");
    (program.into(), arguments.to_vec())
}

fn is_detaching(arguments: &[String]) -> bool {
    arguments.len() > 2 && arguments[0] == DETACH
}

/// Finds an unrecorded daemon by its `--data-dir`. This includes a process that is still detaching, which a killed
/// kvctl may have just left behind.
#[must_use]
pub(crate) fn find_by_data_dir(data_dir: &Path) -> Option<u32> {
    proc_files::pids().find(|pid| is_live_daemon_of(*pid, data_dir))
}

/// Whether a live process has this `--data-dir`, and is either kvnode or the kvctl child that is about to execute it.
fn is_live_daemon_of(pid: u32, data_dir: &Path) -> bool {
    let arguments = command_line(pid).unwrap_or_default();
    let names_data_dir = arguments.windows(2).any(|pair| pair[0] == "--data-dir" && Path::new(&pair[1]) == data_dir);

    // Other tools (an editor, a backup) may name the directory too, so also check the binary.
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    let is_kvnode = program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("kvnode"));
    let after_program_name = arguments.get(1..).unwrap_or_default();
    let is_daemon = is_kvnode || is_detaching(after_program_name);

    names_data_dir && is_daemon && proc_files::stat(pid).is_some_and(|stat| !is_zombie(&stat))
}

/// Reads a process's command line. It is briefly empty during `exec`, so for kvnode and kvctl this waits until it
/// appears. Otherwise a daemon that is just starting would be overlooked and started a second time.
fn command_line(pid: u32) -> Option<Vec<String>> {
    let read = || fs::read(format!("/proc/{pid}/cmdline")).ok();
    let is_ours = || {
        let binary = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        let name = binary.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("kvnode") || name.starts_with("kvctl")
    };
    let mut bytes = read()?;
    let deadline = clock::monotonic_now() + EXEC_TIMEOUT;
    while bytes.is_empty() && is_ours() && clock::monotonic_now() < deadline {
        clock::pause_thread(Duration::from_millis(1));
        bytes = read()?;
    }
    let text = bytes.strip_suffix(&[0]).unwrap_or(&bytes);
    Some(text.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect())
}

fn boot_id() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
}

/// Opens a private log file for appending.
pub(crate) fn open_log(log: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(log)
}

/// Starts a daemon that outlives this process and its terminal, with its output appended to `log`. There is no
/// supervisor, so the daemon also gets the log's path, to rotate it.
///
/// # Errors
/// The log cannot be opened, or the process cannot be spawned. Nothing was started.
pub(crate) fn spawn(program: &Path, arguments: &[String], dir: &Path, log: &Path) -> io::Result<Child> {
    let log_path = std::path::absolute(log)?;
    let log_file = open_log(log)?;

    // The daemon's allocator delays returning freed memory, which saves page faults. The user's own setting wins.
    let (purge_variable, default_delay) = KEEP_FREED_MEMORY;
    let purge_delay = std::env::var_os(purge_variable).unwrap_or_else(|| default_delay.into());

    // `setsid` must be called before `exec`, and std has no safe hook for that. So kvctl spawns itself, and that
    // process calls `setsid` and executes the daemon under the same pid.
    command_without_node_settings(&std::env::current_exe()?)
        .arg(DETACH)
        .arg("--")
        .arg(program)
        .args(arguments)
        .env(kvnode_runtime::log_file::LOG_FILE_ENV_VAR, log_path)
        .env(purge_variable, purge_delay)
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(log_file.try_clone()?)
        .stderr(log_file)
        .spawn()
}

/// Returns a command that does not inherit `KVNODE_*` variables. They would configure every node of the cluster, and only
/// until it is restarted from another shell.
pub(crate) fn command_without_node_settings(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KVNODE_")) {
        command.env_remove(name);
    }
    command
}

/// The child's half of [`spawn`]: starts a new session, closes inherited descriptors and executes the daemon. Returns
/// only on failure.
#[must_use]
pub(crate) fn detach(program: &Path, arguments: &[std::ffi::OsString]) -> io::Error {
    // Fails only for a process group leader, which a freshly spawned child is not.
    if let Err(error) = nix::unistd::setsid() {
        return error.into();
    }
    // The daemon's files must be accessible only to their owner.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    // An inherited lock, or a pipe from make or a script, would stay open for the daemon's lifetime. Closing everything
    // is safe, because `exec` follows.
    for descriptor in inherited_descriptors() {
        // A failed close only leaves the descriptor open.
        nix::unistd::close(descriptor).ok();
    }
    Command::new(program).args(arguments).exec()
}

/// Returns all open descriptors except standard input, output and error.
fn inherited_descriptors() -> Vec<std::os::fd::RawFd> {
    let Ok(entries) = fs::read_dir("/proc/self/fd") else { return Vec::new() };
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    // Collect before closing any, because the directory listing holds a descriptor itself.
    numbers.filter(|number| *number > 2).collect()
}

/// The value of an option on a daemon's command line.
#[must_use]
pub(crate) fn flag_value<'a>(arguments: &'a [String], option: &str) -> Option<&'a str> {
    arguments.chunks(2).find(|pair| pair[0] == option).and_then(|pair| pair.get(1)).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_does_not_match_a_reused_pid() {
        let record = ProcessRecord::of_running(std::process::id()).expect("this process runs");
        assert!(matches!(record.presence(), ProcessStatus::Runs { .. }));
        let later = ProcessRecord { start_ticks: record.start_ticks + 1, ..record.clone() };
        assert!(matches!(later.presence(), ProcessStatus::Other { .. }));
        assert_eq!(later.signal(Signal::SIGKILL), Ok(false));
        let other_boot = ProcessRecord { boot: "another".to_owned(), ..record };
        assert!(matches!(other_boot.presence(), ProcessStatus::Other { .. }));
    }

    #[test]
    fn finds_a_daemon_that_is_still_detaching() {
        let args = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let check = |program: &str, arguments: &str, expected: (&str, &str)| {
            let found = command_after_detach(program.into(), args(arguments));
            assert_eq!(found, (expected.0.into(), args(expected.1)));
        };
        check("/bin/kvctl", "__detach -- /bin/kvnode --name a1", ("/bin/kvnode", "--name a1"));
        check("/bin/kvnode", "--name a1", ("/bin/kvnode", "--name a1"));

        // A shell script named `__detach` looks like a process that stays in the detach step.
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join(DETACH), "read x").expect("written");
        let mut step = Command::new("sh");
        step.args([DETACH, "--", "kvnode", "--data-dir"]).arg(dir.path());
        assert_eq!(find_by_data_dir(dir.path()), None);
        let mut step = step.current_dir(dir.path()).stdin(Stdio::piped()).spawn().expect("sh runs");
        // A new process briefly has no arguments.
        let found = (0..1000).find_map(|_| {
            clock::pause_thread(Duration::from_millis(1));
            find_by_data_dir(dir.path())
        });
        let record = found.and_then(ProcessRecord::of_running).map(|record| record.program);
        step.kill().expect("killed");
        step.wait().expect("reaped");
        assert_eq!((found, record), (Some(step.id()), Some("kvnode".into())));
    }

    #[test]
    fn detects_signal_handlers() {
        // Not SIGHUP: under nohup a shell cannot handle that.
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        assert!(!has_signal_handler(child.id(), Signal::SIGUSR1));
        child.kill().expect("killed");
        child.wait().expect("reaped");
        let mut child = Command::new("sh")
            .args(["-c", "trap : USR1; echo; read x"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("sh runs");
        let mut output = [0];
        io::Read::read_exact(child.stdout.as_mut().expect("piped"), &mut output).expect("the handler is set");
        assert!(has_signal_handler(child.id(), Signal::SIGUSR1));
        child.kill().expect("killed");
        child.wait().expect("reaped");
    }

    #[test]
    fn zombie_counts_as_gone() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        let record = ProcessRecord::of_running(child.id()).expect("it runs");
        assert_eq!(record.signal(Signal::SIGKILL), Ok(true));
        while !matches!(record.presence(), ProcessStatus::Gone) {
            std::thread::yield_now();
        }
        assert_eq!(record.signal(Signal::SIGTERM), Ok(false));
        child.wait().expect("reaped");
        assert_eq!(record.presence(), ProcessStatus::Gone);
    }

    #[test]
    fn command_line_waits_for_exec() {
        let directory = tempfile::tempdir().expect("a directory");
        let daemon = directory.path().join("kvnode");
        // Copied by another process, so that no thread of this one holds it open for writing.
        assert!(Command::new("cp").arg("/bin/sh").arg(&daemon).status().is_ok_and(|status| status.success()));
        let own = command_line(std::process::id());
        for _ in 0..100 {
            let mut child = Command::new(&daemon).arg("-s").stdin(Stdio::piped()).spawn().expect("it starts");
            // At the very start of `exec` the child still shows the arguments of its parent.
            let reads = std::iter::repeat_with(|| command_line(child.id()));
            let arguments = reads.take(1_000_000).find(|read| *read != own).flatten();
            child.wait().expect("it ends with its input");
            assert_eq!(arguments, Some(vec![daemon.display().to_string(), "-s".to_owned()]));
        }
    }
}
