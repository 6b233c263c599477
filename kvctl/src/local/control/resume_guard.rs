//! A helper process that resumes paused nodes if kvctl cannot.
//!
//! It waits for the end of a pipe from kvctl, which the kernel closes even after SIGKILL. A timeout covers a kvctl that
//! is suspended itself. The helper has its own process group, so that signals from the terminal do not reach it.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Delay from the planned end of the pause to the timeout.
const GRACE: Duration = Duration::from_secs(5);
/// The arguments are the pids. SIGCONT does not affect a running process, so a reused pid is harmless.
const SCRIPT: &str = r#"trap 'kill -CONT "$@"; exit' HUP INT TERM; read -r _; kill -CONT "$@""#;

/// A guard that resumes the paused processes, at the latest when it is dropped.
pub(crate) struct ResumeGuard(Child);

impl ResumeGuard {
    /// Starts the helper. Call it before pausing the processes.
    pub(crate) fn start(pids: impl Iterator<Item = u32>, pause: Duration) -> io::Result<Self> {
        // The system directories come first, so that `timeout` and `sh` are found whatever the user's `PATH` is.
        let mut search_path = std::ffi::OsString::from("/usr/bin:/bin:");
        search_path.push(std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin".into()));
        let timeout_seconds = pause.saturating_add(GRACE).as_secs();
        let script_name = "kvctl-resume";

        let mut command = Command::new("timeout");
        command.env("PATH", search_path).arg(timeout_seconds.to_string());
        command.args(["sh", "-c", SCRIPT, script_name]).args(pids.map(|pid| pid.to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        command.spawn().map(Self)
    }
}

impl Drop for ResumeGuard {
    fn drop(&mut self) {
        // `wait` closes the pipe first. A helper that outlived this drill could end the pause of the next one.
        self.0.wait().ok();
    }
}
