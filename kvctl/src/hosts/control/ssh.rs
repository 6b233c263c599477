//! Runs a command on a host through the system's `ssh`.
//!
//! It never prompts, every command has a timeout, and secrets go through standard input instead of arguments.
//! Connections are shared with Ansible and persist for a minute, which saves the next command a handshake.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use infra::hosts::{Host, HostKeyPolicy, Hosts, JumpHost};
use infra::topology::NodeName;
use kvnode_runtime::clock;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::shell::shell_quote;
use crate::state::{self, ClusterDir};

const NAME: &str = "ssh";
/// The directory of control sockets and host keys, inside the cluster's directory.
const SSH_DIR: &str = "ssh";
/// Maximum length of a control socket path. The system allows 108 bytes, and ssh appends 17 while creating the socket.
const MAX_SOCKET_PATH: usize = 90;
/// Maximum size of standard output. Facts take hundreds of bytes, and a log tail hundreds of kilobytes.
const MAX_STDOUT_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum bytes of standard error that are kept.
const MAX_STDERR_BYTES: u64 = 16 * 1024;
/// Number of trailing lines of standard error that an error shows.
const SHOWN_STDERR_LINES: usize = 5;
/// How long to keep reading standard error after ssh exits. A shared connection may hold the stream open.
const STDERR_GRACE: Duration = Duration::from_millis(200);
/// The exit code for a failure of ssh itself, as opposed to the remote command.
const SSH_FAILED: i32 = 255;
/// Maximum concurrent commands through jump hosts. By default sshd starts to drop connections at 10 unfinished logins.
const MAX_THROUGH_JUMP: usize = 8;
/// Options of every connection, also those of Ansible and to a jump host. A silent host is given up within 20 s, and
/// nothing prompts, which would block forever.
const UNATTENDED_OPTIONS: [&str; 4] =
    ["ConnectTimeout=10", "ServerAliveInterval=5", "ServerAliveCountMax=3", "BatchMode=yes"];
const SHARING_OPTIONS: [&str; 2] = ["ControlMaster=auto", "ControlPersist=60s"];

/// A failure to run a command on a host.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// There is no ssh on this machine. Nothing was changed.
    #[error("ssh was not found in the search path")]
    NoProgram,
    /// The host is unreachable or rejected the login. Nothing was changed.
    #[error("{node} ({at}) cannot be reached by ssh: {words}")]
    Unreachable {
        node: NodeName,
        /// The destination, as `user@host:port`.
        at: String,
        /// The error output of ssh.
        words: String,
    },
    /// The command ran and failed.
    #[error("{node} could not {what}: {words}")]
    Failed {
        node: NodeName,
        /// The attempted action, for example `restart kvnode`.
        what: &'static str,
        /// The command's error output.
        words: String,
    },
    /// The command timed out, and may still be running on the host.
    #[error("{node} took longer than {} s to {what}", limit.as_secs())]
    Late { node: NodeName, what: &'static str, limit: Duration },
    /// A local file or directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
}

/// A script to run on a host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteCommand<'a> {
    /// The action, for messages: `{node} could not {what}`.
    pub what: &'static str,
    /// A POSIX shell script; run as root.
    pub script: &'a str,
    /// The script's positional arguments. They must not be secret.
    pub arguments: &'a [&'a str],
    /// A local file to pass as standard input.
    pub input: Option<&'a Path>,
    /// Timeout of the command.
    pub limit: Duration,
}

/// The ssh client for a cluster's hosts.
#[derive(Debug, Clone)]
pub(crate) struct Ssh {
    binary: PathBuf,
    dir: PathBuf,
    host_keys: HostKeyPolicy,
    key_file: Option<String>,
    jumps: BTreeMap<NodeName, JumpHost>,
    through_jump: Arc<Semaphore>,
}

impl Ssh {
    /// Finds ssh, and creates the directory of its control sockets.
    ///
    /// # Errors
    /// ssh is not installed, or the directory cannot be created.
    pub(crate) fn find(search_path: &[PathBuf], hosts: &Hosts, dir: &ClusterDir) -> Result<Self, Error> {
        let ssh = Self {
            binary: find_binary(search_path).ok_or(Error::NoProgram)?,
            dir: dir.root().join(SSH_DIR),
            host_keys: hosts.host_keys(),
            key_file: hosts.key_file().map(str::to_owned),
            jumps: hosts.hosts().iter().filter_map(|host| Some((host.node.name.clone(), hosts.jump(host)?))).collect(),
            through_jump: Arc::new(Semaphore::new(MAX_THROUGH_JUMP)),
        };
        ClusterDir::ensure_dir(dir.root())?;
        ClusterDir::ensure_dir(&ssh.dir)?;
        Ok(ssh)
    }

    /// Runs a command on a host and returns its standard output.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn run(&self, host: &Host, remote_command: &RemoteCommand<'_>) -> Result<String, Error> {
        let input = match remote_command.input {
            None => Stdio::null(),
            Some(path) => open_input(path)?,
        };

        let mut command =
            self.command(host, &remote_command_line(&host.ssh_user, remote_command.script, remote_command.arguments));
        // A separate process group keeps Ctrl-C from reaching ssh, so that the remote command completes.
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);

        // The permit comes before the deadline, so that queueing for a jump host does not use up the timeout.
        let _permit =
            if self.jumps.contains_key(&host.node.name) { self.through_jump.acquire().await.ok() } else { None };
        let deadline = clock::monotonic_now() + remote_command.limit;
        let Some(output) = clock::until(deadline, capture_output(command)).await else {
            return Err(Error::Late {
                node: host.node.name.clone(),
                what: remote_command.what,
                limit: remote_command.limit,
            });
        };

        let failed = |source| state::Error::Io { action: "run", path: self.binary.clone(), source };
        into_result(host, remote_command.what, &output.map_err(failed)?)
    }

    /// Starts a script without waiting for it, for use when kvctl is about to exit. Use [`Ssh::run`] to get a result.
    pub(crate) fn spawn_detached(&self, host: &Host, script: &str) {
        let mut command = self.command(host, &remote_command_line(&host.ssh_user, script, &[]));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        // kvctl is exiting, so the error cannot be reported.
        command.as_std_mut().spawn().ok();
    }

    /// An ssh whose standard input and output are a TCP connection from the host to `target`.
    pub(crate) fn forward(&self, host: &Host, target: SocketAddrV4) -> Command {
        let mut command = self.login(host);
        command.args(["-W", &target.to_string(), &host.ssh_host]);
        // A command that ends in an orderly way after Ctrl-C still needs its connections.
        command.stderr(Stdio::null()).process_group(0).kill_on_drop(true);
        command
    }

    fn command(&self, host: &Host, remote: &str) -> Command {
        let mut command = self.login(host);
        command.args([&host.ssh_host, remote]);
        command
    }

    /// Returns an ssh command with all options for a host, but no destination.
    fn login(&self, host: &Host) -> Command {
        let mut command = Command::new(&self.binary);
        let jump = self.jumps.get(&host.node.name);
        let socket = Some(socket_name(host, jump));
        command.arg("-T").args(connection_options(&self.dir, socket, self.host_keys, self.key_file.is_some()));
        if let Some(jump) = jump {
            command.args(proxy_options(&self.dir, self.host_keys, self.key_file.as_deref(), jump));
        }
        if let Some(key_file) = &self.key_file {
            command.args(["-i", key_file]);
        }
        command.args(["-p", &host.ssh_port.to_string(), "-l", &host.ssh_user]);
        command
    }
}

pub(crate) fn find_binary(search_path: &[PathBuf]) -> Option<PathBuf> {
    search_path.iter().map(|dir| dir.join(NAME)).find(|path| path.is_file())
}

/// Returns the ssh options for a host that kvctl and Ansible share.
#[must_use]
pub(crate) fn common_options(dir: &ClusterDir, hosts: &Hosts, node: &NodeName) -> Vec<String> {
    let dir = dir.root().join(SSH_DIR);
    let jump = hosts.host(node).and_then(|host| hosts.jump(host));
    let socket = hosts.host(node).map(|host| socket_name(host, jump.as_ref()));
    let mut options = connection_options(&dir, socket, hosts.host_keys(), hosts.key_file().is_some());
    if let Some(jump) = jump {
        options.extend(proxy_options(&dir, hosts.host_keys(), hosts.key_file(), &jump));
    }
    options
}

/// Returns the ssh option that connects through a jump host. It is a `ProxyCommand`, because `ProxyJump` would apply
/// neither the key file nor the host key policy to the jump host.
fn proxy_options(dir: &Path, host_keys: HostKeyPolicy, key_file: Option<&str>, jump: &JumpHost) -> [String; 2] {
    let login = jump_login(dir, host_keys, key_file, jump);
    // The outer ssh expands percent signs, then a shell reads the line.
    let words: Vec<String> = login.iter().map(|word| shell_quote(word).replace('%', "%%")).collect();
    ["-o".to_owned(), format!("ProxyCommand={} -W '[%h]:%p' {}", words.join(" "), jump.host)]
}

/// Returns the words of an ssh command with all options for the jump host, but no destination.
fn jump_login(dir: &Path, host_keys: HostKeyPolicy, key_file: Option<&str>, jump: &JumpHost) -> Vec<String> {
    let mut words = vec![NAME.to_owned()];
    words.extend(batch_options(dir, host_keys).into_iter().flat_map(|option| ["-o".to_owned(), option]));
    let port = jump.port.map(|port| port.to_string());
    for (flag, value) in [("-i", key_file), ("-p", port.as_deref()), ("-l", jump.user.as_deref())] {
        if let Some(value) = value {
            words.extend([flag.to_owned(), value.to_owned()]);
        }
    }
    words
}

fn batch_options(dir: &Path, host_keys: HostKeyPolicy) -> Vec<String> {
    let mut options = UNATTENDED_OPTIONS.map(str::to_owned).to_vec();
    match host_keys {
        HostKeyPolicy::Known => options.push("StrictHostKeyChecking=yes".to_owned()),
        HostKeyPolicy::AcceptNew => {
            options.push("StrictHostKeyChecking=accept-new".to_owned());
            options.push(format!("UserKnownHostsFile={}", escape_option_path(&dir.join("known_hosts"))));
        }
    }
    options
}

fn open_input(path: &Path) -> Result<Stdio, state::Error> {
    let read_error = |source| state::Error::Io { action: "read", path: path.to_owned(), source };
    std::fs::File::open(path).map(Stdio::from).map_err(read_error)
}

/// Names a shared connection by its destination. ssh reuses an open one without checking where it leads, so with the
/// node's name it would still reach the old machine after `cluster.yaml` has changed.
fn socket_name(host: &Host, jump: Option<&JumpHost>) -> String {
    let through = jump.map(ToString::to_string).unwrap_or_default();
    hex::encode(&Sha256::digest(format!("{} {} {} {through}", host.ssh_user, host.ssh_host, host.ssh_port))[..4])
}

/// Returns the `-o` arguments of a connection. `socket` is the file name in `dir` of the control socket that shares it.
fn connection_options(dir: &Path, socket: Option<String>, host_keys: HostKeyPolicy, has_key_file: bool) -> Vec<String> {
    let mut options = batch_options(dir, host_keys);
    options.extend(SHARING_OPTIONS.map(str::to_owned));
    // The control socket only saves handshakes, so it is left out if its path is too long for a Unix socket.
    if let Some(socket) = socket.map(|name| dir.join(name))
        && socket.as_os_str().len() <= MAX_SOCKET_PATH
    {
        options.push(format!("ControlPath={}", escape_option_path(&socket)));
    }
    if has_key_file {
        // Otherwise ssh tries all of the agent's keys first, and the server may disconnect before the right one.
        options.push("IdentitiesOnly=yes".to_owned());
    }
    options.into_iter().flat_map(|option| ["-o".to_owned(), option]).collect()
}

/// Escapes a path for an ssh option, in which whitespace separates values and `%` starts a token.
fn escape_option_path(path: &Path) -> String {
    let text = path.to_string_lossy().replace('%', "%%");
    if text.contains(char::is_whitespace) { format!("\"{text}\"") } else { text }
}

/// The command line for a host's login shell, whatever shell that is.
fn remote_command_line(user: &str, script: &str, arguments: &[&str]) -> String {
    let mut words = if user == "root" { Vec::new() } else { vec!["sudo".to_owned(), "-n".to_owned()] };
    words.extend(["sh", "-c", script, "kvctl"].into_iter().chain(arguments.iter().copied()).map(shell_quote));
    words.join(" ")
}

struct SshOutput {
    status: ExitStatus,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// Runs a command to its exit. Both streams are read concurrently, so that a full pipe cannot block it.
async fn capture_output(mut command: Command) -> std::io::Result<SshOutput> {
    let mut child = command.spawn()?;
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let mut stdout_bytes = Vec::new();
    let mut stderr_bytes = Vec::new();
    let status = {
        let read_stderr = pin!(drain_bounded(stderr, MAX_STDERR_BYTES, &mut stderr_bytes));
        let run_to_exit = pin!(async {
            drain_bounded(stdout, MAX_STDOUT_BYTES, &mut stdout_bytes).await?;
            child.wait().await
        });
        match select(read_stderr, run_to_exit).await {
            Either::Left((_stderr_ended, run_to_exit)) => run_to_exit.await?,
            Either::Right((status, read_stderr)) => {
                // A shared connection may keep standard error open after ssh has exited, so its end may never come.
                let _best_effort = clock::until(clock::monotonic_now() + STDERR_GRACE, read_stderr).await;
                status?
            }
        }
    };
    Ok(SshOutput { status, stdout: stdout_bytes, stderr: stderr_bytes })
}

/// Drains a stream, and keeps the first `max_bytes` bytes.
async fn drain_bounded(
    stream: Option<impl AsyncRead + Unpin>,
    max_bytes: u64,
    kept: &mut Vec<u8>,
) -> std::io::Result<()> {
    let Some(mut stream) = stream else { return Ok(()) };
    (&mut stream).take(max_bytes).read_to_end(kept).await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// Returns a command's standard output, or an error with the last lines of its standard error. `what` names the
/// command's purpose.
fn into_result(host: &Host, what: &'static str, output: &SshOutput) -> Result<String, Error> {
    let node = host.node.name.clone();
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = failure_message(output);
    if output.status.code() == Some(SSH_FAILED) {
        let at = format!("{}@{}:{}", host.ssh_user, host.ssh_host, host.ssh_port);
        return Err(Error::Unreachable { node, at, words: message });
    }
    Err(Error::Failed { node, what, words: message })
}

/// Returns the last lines of standard error, or the exit status if there are none.
fn failure_message(output: &SshOutput) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    // Debian's ssh adds advice on a changed key, which would displace the line that names the key's file.
    let is_advice = |line: &str| line == "remove with:" || line.starts_with("ssh-keygen -f ");
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty() && !is_advice(line)).collect();
    let stderr_tail = lines[lines.len().saturating_sub(SHOWN_STDERR_LINES)..].join("; ");
    if stderr_tail.is_empty() { output.status.to_string() } else { stderr_tail }
}

/// Returns the command that removes a changed host key, if ssh's error `output` reports one. The file is usually the
/// cluster's own, and the host may be a bastion or have a port, so both are taken from the message.
pub(crate) fn key_removal_command(output: &str) -> Option<String> {
    let line_after = |start: &str| output.split("; ").find_map(|line| line.strip_prefix(start));
    let (_, place) = line_after("Offending ")?.split_once(" key in ")?;
    let (file, _line) = place.rsplit_once(':')?;
    let (host, _) = line_after("Host key for ")?.split_once(" has changed")?;
    Some(format!("ssh-keygen -f {} -R {}", shell_quote(file), shell_quote(host)))
}

#[cfg(test)]
#[path = "ssh_tests.rs"]
mod tests;
