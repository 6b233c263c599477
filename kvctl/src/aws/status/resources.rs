//! The resources that `cluster status` names: those that differ, and those that an operator looks up in AWS.
//!
//! It is pure.

use infra::network::Network;
use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use infra::plan::{DifferenceState, ResourceDifference};
use infra::resource::{Kind, Spec};
use serde::Serialize;

use crate::aws::resources::progress::pluralize_kind;
use crate::aws::resources::short_plan::{self, MAX_LISTED_CREATIONS};

/// Where clients reach a cluster, and the ids of its main resources.
#[derive(Serialize)]
pub(super) struct ClusterIds {
    /// The load balancer's URL, if there is one.
    endpoint: Option<String>,
    vpc_id: Option<String>,
    security_groups: Vec<SecurityGroupId>,
    instances: Vec<InstanceId>,
}

#[derive(Serialize)]
struct SecurityGroupId {
    role: String,
    name: String,
    id: String,
}

#[derive(Serialize)]
struct InstanceId {
    node: String,
    id: String,
    address: String,
}

impl ClusterIds {
    pub(super) fn of(network: &Network, observed: &ObservedCluster, endpoint: Option<String>) -> Self {
        let role = |found: &ObservedResource| found.role().unwrap_or_default().to_owned();
        let mut ids = Self {
            endpoint,
            vpc_id: network.vpc_id().map(str::to_owned),
            security_groups: Vec::new(),
            instances: Vec::new(),
        };

        for found in observed.found.iter().filter(|found| found.cluster() == Some(observed.cluster.as_str())) {
            if matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone) {
                continue;
            }
            let id = found.id.clone();
            match &found.spec {
                Spec::Vpc(_) => ids.vpc_id = Some(id),
                Spec::SecurityGroup(group) if !group.default => {
                    ids.security_groups.push(SecurityGroupId { role: role(found), name: found.name.clone(), id });
                }
                Spec::Instance(instance) => {
                    ids.instances.push(InstanceId { node: role(found), id, address: instance.address.to_string() });
                }
                _ => {}
            }
        }

        ids.security_groups.sort_by(|a, b| a.role.cmp(&b.role));
        ids.instances.sort_by(|a, b| a.node.cmp(&b.node));
        ids
    }

    /// Returns a line of ids for each kind that exists. `render_row` indents the lines, so that scripts do not mistake
    /// them for rows of the resource table, which also begin with a kind.
    pub(super) fn lines(&self) -> Vec<String> {
        let groups: Vec<_> = self.security_groups.iter().map(|group| format!("{} {}", group.role, group.id)).collect();
        let instances: Vec<_> =
            self.instances.iter().map(|instance| format!("{} {}", instance.node, instance.id)).collect();
        let rows = [
            ("endpoint", self.endpoint.clone().unwrap_or_default()),
            ("vpc", self.vpc_id.clone().unwrap_or_default()),
            ("groups", groups.join(", ")),
            ("instances", instances.join(", ")),
        ];
        rows.iter().filter(|(_, text)| !text.is_empty()).map(|(label, text)| render_row(label, text)).collect()
    }
}

/// Returns a line for each difference. With `is_short`, many missing resources are only counted.
pub(super) fn difference_lines(differences: &[ResourceDifference], is_short: bool) -> Vec<String> {
    let is_missing = |difference: &&ResourceDifference| difference.state == DifferenceState::Missing;
    let missing: Vec<Kind> = differences.iter().filter(is_missing).map(|difference| difference.kind).collect();
    if !is_short || missing.len() <= MAX_LISTED_CREATIONS {
        return differences.iter().map(render_difference).collect();
    }

    let counts = short_plan::render_counts("  missing   ", missing, pluralize_kind).trim_end().to_owned();
    differences.iter().filter(|difference| !is_missing(difference)).map(render_difference).chain([counts]).collect()
}

fn render_difference(difference: &ResourceDifference) -> String {
    let ResourceDifference { state, kind, name, id, detail } = difference;
    let label = match state {
        DifferenceState::Extra => "extra",
        DifferenceState::Changed => "changed",
        DifferenceState::Missing => "missing",
    };

    let mut text = format!("{} {name}", kind.noun());
    if let Some(id) = id
        && id != name
    {
        text.push_str(&format!(" ({id})"));
    }
    if !detail.is_empty() {
        text.push_str(&format!(": {detail}"));
    }
    render_row(label, &text)
}

/// Anyone who may tag a resource chooses some of the text, so control characters are replaced.
pub(super) fn render_row(label: &str, text: &str) -> String {
    format!("  {label:<9}  {}", text.replace(text_file::terminal::is_unsafe_char, " "))
}
