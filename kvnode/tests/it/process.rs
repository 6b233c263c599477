//! One kvnode process: started with flags, signalled, waited for, and killed when dropped.
//!
//! Each has its own process group, so that signals to the test runner's group do not reach it and a kill includes its
//! children. Output goes to a log file, whose tail is printed if the test fails.

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use kvnode::runtime::clock;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// How much of a log a failing test shows.
const TAIL_BYTES: usize = 4 * 1024;

/// Returns the path of the daemon under test.
pub(crate) fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_kvnode"))
}

/// A running kvnode.
pub(crate) struct NodeProcess {
    child: Child,
    log: PathBuf,
    /// The length of the log when this process started.
    earlier_bytes: u64,
}

impl NodeProcess {
    /// Starts kvnode with these arguments; its output is appended to `log`.
    pub(crate) fn start(arguments: &[String], log: &Path) -> Self {
        Self::start_with(&[], arguments, log, &[])
    }

    /// Like `start`, with extra environment variables and a `launcher` command that execs kvnode.
    pub(crate) fn start_with(
        launcher: &[String],
        arguments: &[String],
        log: &Path,
        environment: &[(&str, OsString)],
    ) -> Self {
        let output = || -> File { OpenOptions::new().create(true).append(true).open(log).expect("the log file opens") };
        let earlier_bytes = log.metadata().map_or(0, |file| file.len());
        let mut command = launcher.iter().map(OsStr::new).chain([binary().as_os_str()]);
        let child = Command::new(command.next().expect("kvnode at least"))
            .args(command)
            .args(arguments)
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(output())
            .stderr(output())
            .process_group(0)
            .spawn()
            .expect("kvnode starts");
        Self { child, log: log.to_owned(), earlier_bytes }
    }

    /// Returns this process's output so far, without that of earlier processes in the same log.
    pub(crate) fn output(&self) -> String {
        let bytes = std::fs::read(&self.log).expect("the log file");
        let start = usize::try_from(self.earlier_bytes).expect("it was read whole");
        String::from_utf8_lossy(&bytes[start..]).into_owned()
    }

    /// Sends a signal to the process and whatever it started.
    pub(crate) fn signal(&self, signal: Signal) {
        let group = i32::try_from(self.child.id()).expect("a process id");
        // The child has not been reaped, so its pid is not reused. An error means that it has exited.
        let _ = killpg(Pid::from_raw(group), signal);
    }

    /// Sends SIGSTOP, and waits until the process serves nothing any more.
    pub(crate) fn suspend(&self) {
        self.signal(Signal::SIGSTOP);
        testkit::process::wait_until_suspended(self.child.id());
    }

    /// Sends SIGKILL and reaps the process, which frees its ports and locks.
    pub(crate) fn kill(mut self) {
        self.kill_and_reap();
    }

    /// Waits for the process to exit. Returns `None` if it still runs after `limit`.
    pub(crate) async fn wait_for_exit(&mut self, limit: Duration) -> Option<ExitStatus> {
        let deadline = clock::monotonic_now() + limit;
        loop {
            if let Some(status) = self.child.try_wait().expect("own child") {
                return Some(status);
            }
            if clock::monotonic_now() >= deadline {
                return None;
            }
            clock::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.try_wait().expect("own child").is_some()
    }

    /// Resident memory in bytes.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a VmRSS line");
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number of kB");
        kib * 1024
    }

    fn kill_and_reap(&mut self) {
        // Do not signal a reaped child, whose pid may have been reused.
        if matches!(self.child.try_wait(), Ok(None)) {
            self.signal(Signal::SIGKILL);
            drop(self.child.wait());
            // A killed libfaketime leaves these files, which would break the next process with this pid.
            for name in ["faketime_shm", "sem.faketime_sem"] {
                drop(std::fs::remove_file(format!("/dev/shm/{name}_{}", self.child.id())));
            }
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill_and_reap();
        if std::thread::panicking() {
            // `eprintln!` is captured by the harness and shown with the failure.
            #[expect(clippy::print_stderr, reason = "a failing test shows what the node said")]
            {
                eprintln!("--- end of {}\n{}", self.log.display(), tail(&self.log));
            }
        }
    }
}

/// Returns the last `TAIL_BYTES` of a log file.
fn tail(log: &Path) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]).into_owned()
}
