//! Notices about the instances: failed status checks and volumes, scheduled events, and old images.
//!
//! `status`, `plan` and `up` show them, each with the command that resolves it. None of them replaces anything unasked.

use std::collections::BTreeMap;
use std::fmt;

use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::provider::aws::{AwsClients, InstanceHealth, describe_image, read_instance_health};
use infra::resource::{Kind, Spec};
use infra::topology::NodeName;
use serde::Serialize;

/// The age beyond which an image gets a notice. AWS deprecates Amazon Linux images at this age.
const MAX_IMAGE_AGE_DAYS: i64 = 90;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NoticeKind {
    VolumeFailed,
    StatusCheckFailed,
    EventScheduled,
    ImageOld,
    AlarmFiring,
    AlertsUndeliverable,
    AddressUnconfirmed,
}

/// A problem of some nodes' instances or volumes, or of the cluster's alerts.
#[derive(Debug, Serialize)]
pub(crate) struct MaintenanceNotice {
    kind: NoticeKind,
    nodes: Vec<NodeName>,
    pub(crate) message: String,
    advice: String,
}

impl MaintenanceNotice {
    /// Whether something is broken already.
    pub(crate) const fn is_failure(&self) -> bool {
        matches!(self.kind, NoticeKind::VolumeFailed | NoticeKind::StatusCheckFailed | NoticeKind::AlertsUndeliverable)
    }

    /// Whether one of `nodes` is affected.
    pub(crate) fn concerns(&self, nodes: &[NodeName]) -> bool {
        self.nodes.iter().any(|node| nodes.contains(node))
    }
}

impl fmt::Display for MaintenanceNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "notice   {}\n         {}", self.message, self.advice)
    }
}

/// The notices of one cluster.
#[derive(Debug, Default, Serialize)]
pub(crate) struct MaintenanceReport {
    pub(crate) notices: Vec<MaintenanceNotice>,
    /// The reads that failed, so that notices may be missing.
    #[serde(rename = "notices_not_read", skip_serializing_if = "Vec::is_empty")]
    pub(crate) unread: Vec<String>,
}

impl MaintenanceReport {
    /// Reads the notices. It never fails, because an older policy may deny the reads.
    pub(crate) async fn read(clients: &AwsClients, network: &Network, observed: &ObservedCluster) -> Self {
        let mut report = Self::default();
        report.add_failed_volumes(network, observed);

        let mut node_by_instance = BTreeMap::new();
        let mut nodes_by_image: BTreeMap<&str, Vec<NodeName>> = BTreeMap::new();
        for found in observed.of(Kind::Instance) {
            if let Spec::Instance(instance) = &found.spec
                && instance.running
                && let Some(node) = found.role().and_then(|role| role.parse::<NodeName>().ok())
            {
                node_by_instance.insert(found.id.clone(), node.clone());
                nodes_by_image.entry(&instance.image).or_default().push(node);
            }
        }

        // `add_health` relies on the volume notices above: it omits the status checks of a node whose volume failed.
        let instance_ids: Vec<_> = node_by_instance.keys().cloned().collect();
        match read_instance_health(clients, &instance_ids).await {
            Ok(health_by_id) => {
                for (id, node) in &node_by_instance {
                    if let Some(health) = health_by_id.get(id) {
                        report.add_health(node, health);
                    }
                }
            }
            Err(failure) => report.unread.push(format!("status checks and scheduled events were not read: {failure}")),
        }

        for (image, nodes) in nodes_by_image {
            let age_days = describe_image(clients, image).await.map(|found| found.and_then(|image| image.age_days));
            match age_days {
                Ok(Some(days)) if days > MAX_IMAGE_AGE_DAYS => report.add_old_image(network, image, days, nodes),
                Ok(_) => {}
                Err(failure) => report.unread.push(format!("the age of {image} was not read: {failure}")),
            }
        }

        report
    }

    /// Adds a notice for each node whose volume exists but is not usable.
    fn add_failed_volumes(&mut self, network: &Network, observed: &ObservedCluster) {
        for node in network.nodes().iter().map(|node| &node.name).filter(|node| !observed.has_usable_volume(node)) {
            if let Some(volume) = observed.of_node(Kind::Volume, node).next() {
                let message = format!("the volume of {node} ({}) has failed", volume.id);
                let advice = format!("to rebuild it from the other replicas: kvctl cluster up --replace-volume {node}");
                self.add(NoticeKind::VolumeFailed, vec![node.clone()], message, advice);
            }
        }
    }

    /// Whether EC2 reports that the node's instance or volume is broken.
    pub(crate) fn is_broken(&self, node: &NodeName) -> bool {
        self.notices.iter().any(|notice| notice.is_failure() && notice.nodes.contains(node))
    }

    pub(crate) fn add(&mut self, kind: NoticeKind, nodes: Vec<NodeName>, message: String, advice: String) {
        self.notices.push(MaintenanceNotice { kind, nodes, message, advice });
    }

    fn add_health(&mut self, node: &NodeName, health: &InstanceHealth) {
        let command = format!("kvctl cluster up --replace-instance {node}");
        // A failed volume also fails a status check, but a new instance alone would not help.
        let has_failed_volume = self.is_broken(node);
        if !health.failed_checks.is_empty() && !has_failed_volume {
            let message = format!("{node} fails EC2's status checks ({})", health.failed_checks.join(", "));
            self.add(NoticeKind::StatusCheckFailed, vec![node.clone()], message, format!("if that lasts: {command}"));
        }
        for event in &health.events {
            let message = format!("{node} is scheduled for {event}");
            let advice = format!("to move it before that: {command}");
            self.add(NoticeKind::EventScheduled, vec![node.clone()], message, advice);
        }
    }

    fn add_old_image(&mut self, network: &Network, image: &str, days: i64, mut nodes: Vec<NodeName>) {
        nodes.sort();
        let message = format!("the image of {} ({image}) is {days} days old", join_names(&nodes));
        let follows_ssm_parameter = network.draft().image.starts_with('/');
        let advice = if follows_ssm_parameter {
            "to install security updates: kvctl cluster up --refresh-image"
        } else {
            "to install security updates, set a newer `image` in cluster.yaml and apply it"
        };
        self.add(NoticeKind::ImageOld, nodes, message, advice.to_owned());
    }
}

pub(crate) fn join_names(nodes: &[NodeName]) -> String {
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}
