//! Runs the command and the reboot of `rolling-restart --exec` and `--reboot` on one host, through `patch.sh`.
//!
//! The host does the work by itself and records the result. The roll only starts it, waits for the node, and then asks.

use std::time::Duration;

use infra::hosts::Host;
use kvnode_runtime::clock;

use super::service::{QUERY_TIMEOUT, RESTART_TIMEOUT};
use super::ssh::{Error, RemoteCommand, Ssh};
use crate::roll::change::{HostPatch, PatchState};

const SCRIPT: &str = include_str!("patch.sh");
/// Differs between machines, and between the boots of one machine.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";
/// The interval between queries of a host that is unreachable or still at work.
const POLL: Duration = Duration::from_secs(2);
/// The longest wait for a rebooting host after each attempt to start its patch.
const REBOOT_WAIT: Duration = Duration::from_secs(120);

/// Starts the patch of the roll `operation`, or the reboot that remains of it, unless the host has done so already.
pub(crate) async fn begin(ssh: &Ssh, host: &Host, operation: &str, patch: &HostPatch) -> Result<(), Error> {
    let reboot = if patch.reboot { "yes" } else { "" };
    let arguments = ["begin", operation, reboot, patch.exec.as_deref().unwrap_or_default()];
    let command = RemoteCommand {
        what: "start the patch",
        script: SCRIPT,
        arguments: &arguments,
        input: None,
        limit: RESTART_TIMEOUT,
    };
    ssh.run(host, &command).await.map(drop)
}

/// Waits until ssh reaches the host again, or a reboot should be over.
pub(crate) async fn wait_for_ssh(ssh: &Ssh, host: &Host, timeout: Duration) {
    let command = RemoteCommand { what: "respond", script: "true", arguments: &[], input: None, limit: QUERY_TIMEOUT };
    let deadline = clock::monotonic_now() + timeout.min(REBOOT_WAIT);
    while ssh.run(host, &command).await.is_err() && clock::monotonic_now() < deadline {
        clock::sleep(POLL).await;
    }
}

/// Waits until the host reports the result of its patch. The reason for a failure has the command's last output.
pub(crate) async fn await_result(ssh: &Ssh, host: &Host, operation: &str, timeout: Duration) -> PatchState {
    let name = &host.node.name;
    let arguments = ["result", operation];
    let command = RemoteCommand {
        what: "report its patch",
        script: SCRIPT,
        arguments: &arguments,
        input: None,
        limit: QUERY_TIMEOUT,
    };

    let deadline = clock::monotonic_now() + timeout;
    loop {
        let awaited = match ssh.run(host, &command).await {
            Ok(output) if output.trim() == "done" => return PatchState::Done,
            Ok(output) if output.trim() == "deferred" => return PatchState::AwaitsReboot,
            Ok(output) => match output.strip_prefix("failed\n") {
                Some(why) => return PatchState::Failed(format!("the patch of {name} failed: {}", printable(why))),
                None => format!("the patch of {name} is still running"),
            },
            Err(error) => format!("the result of the patch of {name} is not known: {error}"),
        };
        if clock::monotonic_now() >= deadline {
            return PatchState::Unfinished(awaited);
        }
        clock::sleep(POLL).await;
    }
}

/// Keeps a command's output from controlling the operator's terminal.
fn printable(output: &str) -> String {
    output.trim_end().replace(|letter: char| letter.is_control() && letter != '\n', " ")
}

/// Whether kvctl itself runs on the host.
pub(crate) async fn is_this_machine(ssh: &Ssh, host: &Host) -> Result<bool, Error> {
    // Only Linux has the file, and every host runs Linux.
    let Ok(own) = std::fs::read_to_string(BOOT_ID_FILE) else { return Ok(false) };
    let command = RemoteCommand {
        what: "report its boot id",
        script: "cat \"$1\"",
        arguments: &[BOOT_ID_FILE],
        input: None,
        limit: QUERY_TIMEOUT,
    };
    Ok(ssh.run(host, &command).await?.trim() == own.trim())
}
