//! The boot logs and journals of nodes in AWS, read by their SSM agents. Without an agent, the console has the boot
//! log.
//!
//! `lifecycle::logs` merges the lines.

use infra::topology::NodeName;
use kvnode_api::audit;

use crate::aws::account::connection::{AwsTarget, resolve};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::control::instances::InstanceList;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::logs::{LogOptions, LogSink, parse_journal, selected_nodes, send_tail};
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Sends the tail of the journals to `sink`. Unreachable nodes are reported after the lines of the others.
pub(crate) async fn logs(
    session: &Session,
    request: &ClusterRequest,
    logs: &LogOptions,
    sink: LogSink<'_>,
) -> Result<(), CommandError> {
    if logs.follow {
        return Err(CommandError::usage("--follow works only for local clusters")
            .hint("on the machine itself: kvctl node shell NODE, then journalctl --follow --unit kvnode"));
    }
    let target = resolve(session, request)?;
    let nodes = selected_nodes(logs, target.network.nodes().iter().map(|node| &node.name), &target.name)?;
    let (journals, error) = fetch_journals(session, &target, &nodes, logs).await?;
    let lines = journals.iter().flat_map(|(node, text)| parse_journal(node.as_str(), text)).collect();
    send_tail(lines, logs, sink)?;
    error.map_or(Ok(()), Err)
}

/// Returns the log tail of each node, and an error that lists the unreachable nodes.
///
/// # Errors
/// AWS cannot be queried. Nothing was changed.
async fn fetch_journals(
    session: &Session,
    target: &AwsTarget,
    nodes: &[NodeName],
    logs: &LogOptions,
) -> Result<(Vec<(NodeName, String)>, Option<CommandError>), CommandError> {
    let connected = target.connect_without_binary(session).await?;
    let time_scale = session.settings.aws.haste;
    let instances = InstanceList::find(&connected.cloud, &target.network, &connected.desired, time_scale).await;
    let instances =
        instances.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))?;

    let mut journals = Vec::new();
    let mut failures = Vec::new();
    let containing = if logs.audit { audit::TARGET } else { "" };
    for (node, text) in instances.search_journals(nodes, logs.tail, containing).await {
        match text {
            Ok(text) => journals.push((node, text)),
            Err(why) => {
                // Without a response from the agent, the console still has the boot log.
                journals.push((node.clone(), instances.console_log(&node).await));
                failures.push((node, why));
            }
        }
    }

    let error =
        if failures.is_empty() { None } else { Some(failure::from_unresponsive(Exit::Undetermined, &failures)) };
    Ok((journals, error))
}
