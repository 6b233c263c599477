//! Runs `decommission.yml`, which removes kvnode and its data from hosts, and reports the data that stays.
//!
//! The callers have stopped the nodes, and have checked that the data may go.

use std::time::Duration;

use infra::hosts::Host;
use serde_json::json;

use super::control::ansible::{AnsibleEvent, AnsibleWorkspace, Error, Playbook};
use super::progress::AnsibleDisplay;
use crate::lifecycle::down_report::KeptData;
use crate::session::Session;

/// The hosts that `decommission.yml` cleans.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecommissionScope {
    LeavingHosts,
    WholeCluster,
}

/// Cleans `hosts`. It warns of each path where data stays, even if another host fails, and returns those paths.
pub(super) async fn run(
    session: &Session,
    workspace: &AnsibleWorkspace,
    hosts: &[Host],
    scope: DecommissionScope,
    limit: Duration,
) -> Result<Vec<KeptData>, Error> {
    debug_assert!(!hosts.is_empty(), "given an empty list, Ansible would run on all hosts");
    let only: Vec<String> = hosts.iter().map(|host| host.node.name.to_string()).collect();
    let variables = json!({
        "kvstore_whole_cluster": scope == DecommissionScope::WholeCluster,
        "kvstore_delete_data": true,
        // kvctl has already checked that the ring no longer needs the data.
        "kvstore_accept_data_loss": true,
        // This makes the playbook remove the firewall, even if cluster.yaml has since disabled it.
        "kvstore_firewall": true,
    });
    let playbook = Playbook { name: "decommission.yml", only: &only, variables, check: false, limit };

    let mut kept = Vec::new();
    let collect = |event: &AnsibleEvent| {
        if let AnsibleEvent::Kept { host: node, path, reason } = event
            && let Some(host) = hosts.iter().find(|host| host.node.name.as_str() == node)
        {
            kept.push(KeptData::new(host, path, reason));
        }
    };
    let display = AnsibleDisplay::new(session, hosts);
    let result = display.run(workspace, &playbook, collect).await;
    display.end(result.as_ref().ok());

    kept.sort();
    for data in &kept {
        session.ui.warn(format!("warning: {data} was not deleted, because {}; delete it by hand", data.reason));
    }
    result.map(|_| kept)
}
