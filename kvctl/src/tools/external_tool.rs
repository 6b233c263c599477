//! Runs an external tool, Terraform or Ansible: finds it, checks its version, and passes on its output line by line.
//!
//! Every run has its own process group, so a Ctrl-C at the terminal reaches only kvctl. The tools differ in what an
//! abrupt end costs: see [`run_to_file`] and [`run_piped`]. The meaning of the output is left to the caller.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use futures_util::future::join;
use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Child;

/// How often a log file is checked for new lines.
const POLL: Duration = Duration::from_millis(50);
/// Read buffer size, and the maximum standard error that [`capture`] keeps.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Maximum size of a tool's version output.
pub(crate) const MAX_VERSION_BYTES: u64 = 64 * 1024;

/// A system call that failed.
#[derive(Debug)]
pub(crate) struct IoError {
    /// The failed operation, for example `read`.
    pub(crate) action: &'static str,
    pub(crate) path: PathBuf,
    pub(crate) source: io::Error,
}

fn map_io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IoError {
    move |source| IoError { action, path: path.to_owned(), source }
}

/// The binary that was named, else the first `name` in the search path. The error is the named path, made absolute.
pub(crate) fn locate(name: &str, named: Option<&Path>, search_path: &[PathBuf]) -> Result<PathBuf, Option<PathBuf>> {
    let Some(named) = named else {
        return search_path.iter().map(|directory| directory.join(name)).find(|path| path.is_file()).ok_or(None);
    };
    let path = std::path::absolute(named).unwrap_or_else(|_| named.to_owned());
    if path.is_file() { Ok(path) } else { Err(Some(path)) }
}

/// Where [`locate`] looked, for an error message.
pub(crate) fn search_location(named: Option<&Path>) -> String {
    named.map_or_else(|| "in the search path".to_owned(), |path| format!("at {}", path.display()))
}

/// Whether a version such as `1.11.4` or `1.12.0-beta1` has at least this major and minor number.
pub(crate) fn is_at_least(version: &str, minimum: (u64, u64)) -> bool {
    let mut parts = version.split(['.', '-']).map(str::parse);
    matches!((parts.next(), parts.next()), (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= minimum)
}

/// A command with the user's environment, except the variables in `removed`.
pub(crate) fn build_command(program: &Path, removed: &[&str]) -> Command {
    let mut command = Command::new(program);
    for name in removed {
        command.env_remove(name);
    }
    command
}

/// Runs a command that changes nothing and collects its output; none if it writes more than `limit` bytes.
pub(crate) async fn capture(command: Command, limit: u64) -> Result<Option<Output>, IoError> {
    let stop_on_drop = |group| killpg(group, Signal::SIGKILL);
    let mut run = ToolProcess::spawn(command, Stdio::piped(), Stdio::piped(), stop_on_drop)?;
    // One byte more than the limit shows whether the output exceeds it.
    let read_stdout = read_up_to(run.child.stdout.take(), limit + 1);
    let read_stderr = read_up_to(run.child.stderr.take(), READ_BUFFER_BYTES as u64);
    let (stdout, stderr) = join(read_stdout, read_stderr).await;

    let stdout = stdout.map_err(map_io_error("read the output of", &run.program))?;
    let stderr = stderr.map_err(map_io_error("read the output of", &run.program))?;
    if stdout.len() as u64 > limit {
        return Ok(None);
    }
    Ok(Some(Output { status: run.wait().await?, stdout, stderr }))
}

async fn read_up_to(pipe: Option<impl AsyncRead + Unpin>, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(limit).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

/// Runs a tool that must end cleanly. It writes to `log` itself, so it outlives a killed kvctl instead of dying of a
/// closed pipe. It gets one SIGINT when `should_stop` first returns true, and one if the future is dropped.
pub(crate) async fn run_to_file(
    command: Command,
    log: &Path,
    mut lines: LineSplitter<'_>,
    mut should_stop: impl FnMut() -> bool,
) -> Result<ExitStatus, IoError> {
    let (stdout, stderr) = create_log(log)?;
    let mut run = ToolProcess::spawn(command, stdout.into(), stderr.into(), |process| kill(process, Signal::SIGINT))?;
    let mut file = File::open(log).map_err(map_io_error("read", log))?;
    let mut stopping = false;
    loop {
        // Checked before the file is read, so that the last lines are not missed.
        let status = run.child.try_wait().map_err(map_io_error("wait for", &run.program))?;
        io::copy(&mut file, &mut lines).map_err(map_io_error("read", log))?;
        if let Some(status) = status {
            return Ok(status);
        }
        if !stopping && should_stop() {
            stopping = true;
            run.send_stop_signal();
        }
        clock::sleep(POLL).await;
    }
}

/// Runs a tool that is safe to kill and run again. Only its standard output is passed on; `log` gets both streams. If
/// the future is dropped, its whole process group gets SIGTERM.
pub(crate) async fn run_piped(
    command: Command,
    log: &Path,
    mut lines: LineSplitter<'_>,
) -> Result<ExitStatus, IoError> {
    let (mut log_file, stderr) = create_log(log)?;
    let stop_on_drop = |group| killpg(group, Signal::SIGTERM);
    let mut run = ToolProcess::spawn(command, Stdio::piped(), stderr.into(), stop_on_drop)?;
    if let Some(mut stdout) = run.child.stdout.take() {
        let mut block = vec![0; READ_BUFFER_BYTES];
        loop {
            let count = stdout.read(&mut block).await.map_err(map_io_error("read the output of", &run.program))?;
            if count == 0 {
                break;
            }
            log_file.write_all(&block[..count]).map_err(map_io_error("write", log))?;
            lines.push(&block[..count]);
        }
    }

    // The last line may lack its line break.
    if !lines.partial.is_empty() {
        lines.push(b"\n");
    }
    run.wait().await
}

/// Two handles of an emptied, private log file. They share one position.
fn create_log(log: &Path) -> Result<(File, File), IoError> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(log);
    file.and_then(|file| Ok((file.try_clone()?, file))).map_err(map_io_error("write", log))
}

/// A child process that is signalled if it is dropped while it runs.
struct ToolProcess {
    child: Child,
    program: PathBuf,
    /// Takes the id of the process, which is also that of its group.
    stop: fn(Pid) -> nix::Result<()>,
}

impl ToolProcess {
    /// Starts the tool in its own process group. `stop` sends the signal that ends it, on request or on drop.
    fn spawn(
        command: Command,
        stdout: Stdio,
        stderr: Stdio,
        stop: fn(Pid) -> nix::Result<()>,
    ) -> Result<Self, IoError> {
        let program = PathBuf::from(command.get_program());
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).process_group(0);
        Ok(Self { child: command.spawn().map_err(map_io_error("run", &program))?, program, stop })
    }

    async fn wait(&mut self) -> Result<ExitStatus, IoError> {
        self.child.wait().await.map_err(map_io_error("wait for", &self.program))
    }

    fn send_stop_signal(&self) {
        // There is no id once the child has been reaped, so a reused id is never signalled.
        if let Some(id) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            let _ended_already = (self.stop)(Pid::from_raw(id));
        }
    }
}

impl Drop for ToolProcess {
    fn drop(&mut self) {
        self.send_stop_signal();
    }
}

/// Splits a stream of bytes into lines and passes each one on.
pub(crate) struct LineSplitter<'a> {
    /// Bytes of a line beyond this length are dropped.
    max_line_bytes: usize,
    /// The start of a line whose end has not arrived.
    partial: Vec<u8>,
    sink: &'a mut dyn FnMut(&str),
}

impl<'a> LineSplitter<'a> {
    pub(crate) fn new(max_line_bytes: usize, sink: &'a mut dyn FnMut(&str)) -> Self {
        Self { max_line_bytes, partial: Vec::new(), sink }
    }

    /// Passes each completed line to the sink, truncated to `max_line_bytes`, and buffers the unfinished one.
    fn push(&mut self, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = self.max_line_bytes.saturating_sub(self.partial.len());
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            self.partial.extend_from_slice(&text[..text.len().min(room)]);
            if piece.ends_with(b"\n") {
                (self.sink)(&String::from_utf8_lossy(&self.partial));
                self.partial.clear();
            }
        }
    }
}

impl Write for LineSplitter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, fine) in [
            ("1.11.0", true),
            ("1.11.4", true),
            ("1.12.0-beta1", true),
            ("2.0.0", true),
            ("1.10.9", false),
            ("1.9.0", false),
            ("0.15.5", false),
            ("", false),
            ("new", false),
        ] {
            assert_eq!(is_at_least(version, (1, 11)), fine, "{version}");
        }
    }

    #[tokio::test]
    async fn a_piped_run_passes_on_standard_output_and_logs_both_streams() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = directory.path().join("log");
        let mut script = Command::new("/bin/sh");
        script.args(["-c", "echo warning >&2; echo 0123456789; printf last; exit 3"]);
        let mut lines = Vec::new();
        let status = run_piped(script, &log, LineSplitter::new(8, &mut |line| lines.push(line.to_owned()))).await;
        assert_eq!(status.expect("it ran").code(), Some(3));
        assert_eq!(lines, ["01234567", "last"]);
        assert_eq!(std::fs::read_to_string(log).expect("a log"), "warning\n0123456789\nlast");
    }
}
