//! Checks the requirements of all hosts before `plan` shows anything and before `up` changes any of them.
//!
//! The playbook repeats the check, but host by host: it would set up the hosts that pass.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use infra::hosts::{Host, Hosts};
use infra::topology::NodeName;

use super::control::inspection::{HostInspection, inspect};
use super::control::ssh::Ssh;
use super::failure;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

pub(super) type Inspections = BTreeMap<NodeName, HostInspection>;

/// Inspects the `reached` hosts and prints their warnings.
///
/// # Errors
/// A host cannot be reached or lacks a requirement. Nothing was changed.
pub(super) async fn check(
    session: &Session,
    ssh: &Ssh,
    hosts: &Hosts,
    reached: &[Host],
) -> Result<Inspections, CommandError> {
    let inspected = join_all(reached.iter().map(|host| inspect(ssh, hosts, host))).await;
    let mut inspections = Inspections::new();
    for (host, inspection) in reached.iter().zip(inspected) {
        let inspection = inspection.map_err(|error| failure::from_ssh(error, "nothing was changed"))?;
        inspections.insert(host.node.name.clone(), inspection);
    }

    for warning in group_by_message(&inspections, |found| &found.warnings) {
        session.ui.warn(format!("warning: {warning}"));
    }
    let problems = group_by_message(&inspections, |found| &found.problems);
    if problems.is_empty() {
        return Ok(inspections);
    }
    let error = CommandError::new(Exit::Refused, "not all hosts can be set up");
    Err(problems.into_iter().fold(error, CommandError::hint).hint("nothing was changed"))
}

/// Returns each distinct message once, prefixed with the nodes that it applies to.
fn group_by_message(inspections: &Inspections, texts: fn(&HostInspection) -> &Vec<String>) -> Vec<String> {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, inspection) in inspections {
        for text in texts(inspection) {
            nodes.entry(text).or_default().push(node.as_str());
        }
    }
    nodes.into_iter().map(|(text, nodes)| format!("{}: {text}", nodes.join(", "))).collect()
}
