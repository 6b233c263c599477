//! Reads the `User` and `Port` that the operator's ssh configuration gives a host.
//!
//! `ssh -G` evaluates the configuration without connecting. If that fails, the defaults apply, and the first connection
//! shows ssh's own error.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use infra::hosts::SshLogin;
use nix::unistd::{Uid, User};

use super::ssh::find_binary;

/// The usual configuration files, followed by kvctl's default user. ssh takes the first value that it finds.
const WITH_DEFAULT_USER: &str = "Include ~/.ssh/config\nInclude /etc/ssh/ssh_config\nHost *\nUser root\n";

/// Returns the login that ssh is configured to use for `destination`.
pub(crate) fn read_login(search_path: &[PathBuf], destination: &str) -> SshLogin {
    let Some(binary) = find_binary(search_path) else { return SshLogin::default() };
    let mut login = evaluate(&binary, destination, None).unwrap_or_default();

    // If no `User` is configured, ssh prints the local account, whereas kvctl's default is root. A second evaluation
    // with root as the fallback shows whether that account was really configured.
    let local_user = User::from_uid(Uid::current()).ok().flatten().map(|user| user.name);
    let may_be_ssh_default = local_user.is_none() || login.user == local_user;
    let differs_from_our_default = login.user.as_ref().is_some_and(|user| user != "root");
    if may_be_ssh_default && differs_from_our_default {
        login.user = evaluate(&binary, destination, Some(WITH_DEFAULT_USER)).and_then(|login| login.user);
    }
    login
}

/// Runs `ssh -G`, with `configuration` in place of the usual files.
fn evaluate(binary: &Path, destination: &str, configuration: Option<&str>) -> Option<SshLogin> {
    let mut command = Command::new(binary);
    if configuration.is_some() {
        command.args(["-F", "/dev/stdin"]);
    }
    command.args(["-G", destination]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    // The write fails if ssh has already exited. Its output alone decides the result, so that error is ignored.
    let _unread = child.stdin.take()?.write_all(configuration.unwrap_or_default().as_bytes());
    let output = child.wait_with_output().ok()?;

    let text = String::from_utf8_lossy(&output.stdout);
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
    Some(SshLogin { user: value("user ").map(str::to_owned), port: value("port ").and_then(|port| port.parse().ok()) })
}
