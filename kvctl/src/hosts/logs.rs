//! `kvctl logs` on hosts: reads the end of each host's systemd journal over ssh.
//!
//! It does not follow; `journalctl --follow` on the host does that.

use std::time::Duration;

use futures_util::future::join_all;

use super::control::ssh::{RemoteCommand, Ssh};
use super::failure::from_ssh;
use super::target::resolve;
use crate::error::CommandError;
use crate::lifecycle::logs::{LogOptions, LogSink, parse_journal, selected_nodes, send_tail};
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Prints the last `$1` lines of kvnode's journal.
const JOURNAL_SCRIPT: &str = "exec journalctl --unit=kvnode.service --output=cat --no-pager --lines=\"$1\"";
/// The last `$1` audit lines of the whole journal. A failure of journalctl fails the script; a journal without any does
/// not.
const AUDIT_JOURNAL_SCRIPT: &str = "journalctl --unit=kvnode.service --no-pager --lines=0 >/dev/null && \
    journalctl --unit=kvnode.service --output=cat --no-pager | grep -F kvnode::audit | tail -n \"$1\"";

const JOURNAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the tail of each host's journal to `sink`. Following is left to `journalctl` on the host.
pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    logs: &LogOptions,
    sink: LogSink<'_>,
) -> Result<(), CommandError> {
    if logs.follow {
        return Err(CommandError::usage("--follow works only for local clusters")
            .hint("on the host itself: journalctl --follow --unit kvnode"));
    }

    let target = resolve(session, request)?;
    let topology = target.hosts.topology();
    let nodes = selected_nodes(logs, topology.nodes().iter().map(|node| &node.name), topology.cluster())?;
    let ssh = Ssh::find(&session.settings.search_path, &target.hosts, &target.dir);
    let ssh = &ssh.map_err(|error| from_ssh(error, "nothing was changed"))?;

    let line_count = logs.tail.to_string();
    let arguments = [line_count.as_str()];
    let remote_command = &journal_command(logs, &arguments);

    let hosts = target.hosts.hosts().iter().filter(|host| nodes.contains(&host.node.name));
    let requests = hosts.map(|host| async move { (host.node.name.as_str(), ssh.run(host, remote_command).await) });
    let mut lines = Vec::new();
    for (node, text) in join_all(requests).await {
        let text = text.map_err(|error| from_ssh(error, "for a single node: --node NODE"))?;
        lines.extend(parse_journal(node, &text));
    }

    send_tail(lines, logs, sink)
}

/// Returns the command that prints the end of a journal. Its only argument is the number of lines.
fn journal_command<'a>(logs: &LogOptions, arguments: &'a [&'a str]) -> RemoteCommand<'a> {
    RemoteCommand {
        what: "show its journal",
        script: if logs.audit { AUDIT_JOURNAL_SCRIPT } else { JOURNAL_SCRIPT },
        arguments,
        input: None,
        limit: JOURNAL_TIMEOUT,
    }
}
