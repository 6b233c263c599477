//! Runs AWS's session-manager-plugin, the local end of a Session Manager session.
//!
//! The plugin is located before any AWS call. The session's credentials are passed in its environment, never in
//! arguments, which other local users could read. A tunnel closes when it is dropped.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use infra::provider::aws::SsmSession;
use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

const NAME: &str = "session-manager-plugin";
/// The URL of AWS's installation guide for session-manager-plugin.
pub(crate) const INSTALL_GUIDE_URL: &str = concat!(
    "https://docs.aws.amazon.com/systems-manager/latest/userguide/",
    "session-manager-working-with-install-plugin.html"
);
/// The environment variable from which the plugin reads the session's credentials. The plugin then unsets it.
const SESSION_RESPONSE_ENV: &str = "AWS_SSM_START_SESSION_RESPONSE";
/// The oldest plugin version that AWS supports.
const MIN_VERSION: [u32; 4] = [1, 2, 764, 0];
/// Timeout for opening the port, which takes a few network round trips.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of `session-manager-plugin --version`.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The plugin's path, and the arguments that all sessions share.
#[derive(Debug, Clone)]
pub(crate) struct SessionManagerPlugin {
    path: PathBuf,
    region: String,
    profile: String,
    /// The SSM endpoint; empty for the default.
    endpoint: String,
}

/// A local port that is forwarded to a node. Dropping it closes the tunnel.
#[derive(Debug)]
pub(crate) struct SsmTunnel {
    child: Child,
    /// The plugin keeps printing, so it would exit on a closed pipe, and block on a full one.
    stdout: Lines<BufReader<ChildStdout>>,
    /// The tunnel's local port.
    pub port: u16,
}

/// The plugin cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{NAME} is not installed; kvctl needs it to connect to these instances")]
    Missing,
    #[error("{} cannot be run", path.display())]
    Unusable { path: PathBuf, source: std::io::Error },
    #[error("{} is too old ({reported}); AWS supports {} and newer", path.display(), MIN_VERSION.map(|part| part.to_string()).join("."))]
    TooOld {
        path: PathBuf,
        /// The version that the plugin printed.
        reported: String,
    },
}

impl SessionManagerPlugin {
    /// Finds the plugin and checks its version.
    ///
    /// # Errors
    /// The plugin is missing, cannot be run, or is too old.
    pub(crate) async fn locate(
        search_path: &[PathBuf],
        region: &str,
        profile: Option<&str>,
        endpoint: Option<&str>,
    ) -> Result<Self, Error> {
        let path = search_path.iter().map(|dir| dir.join(NAME)).find(|path| path.is_file());
        let path = path.ok_or(Error::Missing)?;

        let reported =
            Self::query_version(&path).await.map_err(|source| Error::Unusable { path: path.clone(), source })?;
        if !is_new_enough(&reported) {
            return Err(Error::TooOld { path, reported });
        }

        let region = region.to_owned();
        let profile = profile.unwrap_or_default().to_owned();
        Ok(Self { path, region, profile, endpoint: endpoint.unwrap_or_default().to_owned() })
    }

    async fn query_version(path: &Path) -> std::io::Result<String> {
        let mut command = Command::new(path);
        command.arg("--version").stdin(Stdio::null()).kill_on_drop(true);
        let output = clock::until(clock::monotonic_now() + VERSION_TIMEOUT, command.output())
            .await
            .unwrap_or_else(|| Err(std::io::ErrorKind::TimedOut.into()))?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn command(&self, session: &SsmSession) -> std::process::Command {
        let mut command = std::process::Command::new(&self.path);
        // The plugin's arguments are positional. The first names the environment variable that holds the credentials.
        command.args([
            SESSION_RESPONSE_ENV,
            &self.region,
            "StartSession",
            &self.profile,
            &session.request,
            &self.endpoint,
        ]);
        command.env(SESSION_RESPONSE_ENV, session.answer.expose());
        command
    }

    /// Replaces this process with the plugin, for an interactive session. Returns only on failure.
    #[must_use]
    pub(crate) fn exec(&self, session: &SsmSession) -> std::io::Error {
        self.command(session).exec()
    }

    /// Opens a tunnel on a local port.
    ///
    /// # Errors
    /// The plugin failed to start, exited, or opened no port in time.
    pub(crate) async fn open(&self, session: &SsmSession) -> Result<SsmTunnel, String> {
        let mut command = Command::from(self.command(session));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        command.env("SSM_PLUGIN_LOCAL_HOST", "127.0.0.1");
        let mut child = command.spawn().map_err(|error| format!("{} cannot be run: {error}", self.path.display()))?;
        let stdout = BufReader::new(child.stdout.take().expect("invariant: it is piped")).lines();

        // The tunnel exists before the wait, so that cancelling the wait stops the plugin.
        let mut tunnel = SsmTunnel { child, stdout, port: 0 };
        let opened = clock::until(clock::monotonic_now() + OPEN_TIMEOUT, await_opened_port(&mut tunnel.stdout)).await;
        let reason = match opened {
            Some(Ok(port)) => {
                tunnel.port = port;
                return Ok(tunnel);
            }
            Some(Err(reason)) => reason,
            None => format!("{NAME} opened no port within {} s", OPEN_TIMEOUT.as_secs()),
        };
        tunnel.kill();
        Err(reason)
    }
}

impl SsmTunnel {
    /// Waits until the plugin exits, and discards its output.
    pub(super) async fn closed(&mut self) {
        while let Ok(Some(_)) = self.stdout.next_line().await {}
    }

    /// Stops a plugin that may not react to a signal.
    pub(super) fn kill(&mut self) {
        // The plugin may already have exited.
        self.child.start_kill().ok();
    }
}

/// Reads the plugin's output until it reports the port that it opened.
async fn await_opened_port(lines: &mut Lines<BufReader<ChildStdout>>) -> Result<u16, String> {
    let mut last_line = String::new();
    while let Ok(Some(line)) = lines.next_line().await {
        if let Some(port) = parse_port(&line) {
            return Ok(port);
        }
        if !line.trim().is_empty() {
            last_line = line;
        }
    }
    Err(format!("{NAME} ended: {last_line}"))
}

impl Drop for SsmTunnel {
    /// Sends SIGINT, on which the plugin also terminates the session.
    fn drop(&mut self) {
        let id = self.child.id().and_then(|id| i32::try_from(id).ok());
        if let Some(id) = id {
            // The plugin may already have exited.
            kill(Pid::from_raw(id), Signal::SIGINT).ok();
        }
    }
}

/// Parses the port from `Port 54321 opened for sessionId ann-0123.`
fn parse_port(line: &str) -> Option<u16> {
    let (port, _) = line.trim().strip_prefix("Port ")?.split_once(" opened")?;
    port.parse().ok()
}

fn is_new_enough(version: &str) -> bool {
    let parts: Option<Vec<u32>> = version.split('.').map(|part| part.parse().ok()).collect();
    parts.is_some_and(|parts| parts.as_slice() >= &MIN_VERSION[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_port_and_version_output() {
        assert_eq!(parse_port("Port 54321 opened for sessionId ann-0123."), Some(54321));
        assert_eq!(parse_port("Starting session with SessionId: ann-0123"), None);
        for (version, fine) in
            [("1.2.707.0", false), ("1.2.764.0", true), ("1.10.0.0", true), ("1.1.61.0", false), ("", false)]
        {
            assert_eq!(is_new_enough(version), fine, "{version}");
        }
    }
}
