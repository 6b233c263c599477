//! The EBS snapshots that still hold a cluster's data after `cluster down`.
//!
//! Terraform takes one when it removes a node. Users' own snapshots can have the same tags, so all are only named.

use std::collections::BTreeSet;

use infra::provider::aws::list_data_snapshots;
use serde::Serialize;

use crate::aws::account::connection::{AwsConnection, AwsTarget};

#[derive(Default, Serialize)]
pub(crate) struct LeftSnapshots {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    snapshots: BTreeSet<String>,
    /// The reason why the snapshots could not be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshots_unknown: Option<String>,
    /// The options with which the AWS CLI reaches the cluster's region and account.
    #[serde(skip)]
    pub(super) cli_options: String,
}

impl LeftSnapshots {
    /// Lists the cluster's snapshots. `volumes` are the ids of its data volumes, which need not exist any more.
    pub(crate) async fn find(target: &AwsTarget, connected: &AwsConnection, volumes: &[String]) -> Self {
        let listed = Box::pin(list_data_snapshots(connected.cloud.clients(), target.name.as_str(), volumes)).await;
        Self {
            snapshots_unknown: listed.as_ref().err().map(ToString::to_string),
            snapshots: listed.unwrap_or_default(),
            cli_options: cli_options(target),
        }
    }

    pub(crate) fn is_certainly_empty(&self) -> bool {
        self.snapshots.is_empty() && self.snapshots_unknown.is_none()
    }

    /// Returns the lines for people, each preceded by a line break.
    pub(crate) fn render(&self) -> String {
        let left = |id| {
            format!(
                "\n  left      snapshot {id} holds data of the cluster, and costs money\
                 \n            to delete it: aws ec2 delete-snapshot {} --snapshot-id {id}",
                self.cli_options
            )
        };
        let unknown = |reason| format!("\n  unknown   snapshots with data of the cluster may be left: {reason}");
        self.snapshots.iter().map(left).chain(self.snapshots_unknown.iter().map(unknown)).collect()
    }
}

/// Returns the options with which the AWS CLI reaches a cluster's region and account.
fn cli_options(target: &AwsTarget) -> String {
    let profile = target.network.draft().profile.as_ref().map(|name| format!(" --profile {name}"));
    format!("--region {}{}", target.network.region(), profile.unwrap_or_default())
}
