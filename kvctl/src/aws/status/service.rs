//! What AWS shows about a cluster's service, for `status` and `doctor` when the nodes cannot be asked.
//!
//! The load balancer asks every node whether it is ready, so its targets are evidence. Running instances are not: they
//! can only prove an outage. It is pure.

use std::collections::BTreeSet;

use infra::network::{AwsNode, Network};
use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use infra::resource::Kind;

use crate::aws::nodes::boot::balancer_targets;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceLevel {
    /// Every node is ready.
    Full,
    /// Some nodes are not, but every partition has a quorum.
    Reduced,
    /// Only the nodes could say whether requests work.
    Unknown,
    /// No partition has a quorum.
    Down,
}

pub(crate) struct ServiceEstimate {
    pub(crate) level: ServiceLevel,
    pub(crate) evidence: String,
}

impl ServiceEstimate {
    pub(crate) fn of(network: &Network, observed: &ObservedCluster) -> Self {
        let total = network.nodes().len();
        let stopped: Vec<&AwsNode> = network.nodes().iter().filter(|node| !observed.can_serve(&node.name)).collect();
        let running = format!("{} of {total} nodes have a running instance with its volume", total - stopped.len());
        if level_without(network, &stopped) == ServiceLevel::Down {
            return Self { level: ServiceLevel::Down, evidence: running };
        }
        if !network.has_load_balancer() {
            let evidence = format!("{running}, but there is no load balancer to say whether they serve");
            return Self { level: ServiceLevel::Unknown, evidence };
        }

        let healthy = balancer_targets(observed).filter(|(_, target)| target.condition == ResourceStatus::Ready);
        let healthy: BTreeSet<&str> = healthy.map(|(instance, _)| instance).collect();
        // The load balancer notices a stopped instance only after its next checks.
        let is_ready = |node: &AwsNode| {
            observed.can_serve(&node.name)
                && observed.of_node(Kind::Instance, &node.name).any(|instance| healthy.contains(instance.id.as_str()))
        };
        let unready: Vec<&AwsNode> = network.nodes().iter().filter(|node| !is_ready(node)).collect();
        let evidence = format!("the load balancer finds {} of {total} nodes ready", total - unready.len());
        Self { level: level_without(network, &unready), evidence }
    }
}

/// Yields the kind of each existing resource that belongs to the cluster.
pub(crate) fn existing_kinds(observed: &ObservedCluster) -> impl Iterator<Item = Kind> + '_ {
    let ours = |found: &&ObservedResource| found.cluster() == Some(observed.cluster.as_str());
    observed.found.iter().filter(ours).map(ObservedResource::kind)
}

/// Whether at most those resources exist that `down` may keep.
pub(crate) fn is_absent(observed: &ObservedCluster) -> bool {
    observed.unseen.is_empty()
        && existing_kinds(observed)
            .all(|kind| matches!(kind, Kind::Volume | Kind::Parameter | Kind::Bucket | Kind::Topic))
}

/// Returns the level that the layout guarantees while the nodes `down` are out of service.
fn level_without(network: &Network, down: &[&AwsNode]) -> ServiceLevel {
    let replicas = usize::from(network.draft().replicas);
    let quorum = replicas / 2 + 1;
    let tolerated_failures = replicas - quorum;
    let nodes_up = network.nodes().len() - down.len();
    let affected_zones: BTreeSet<&str> = down.iter().map(|node| node.zone.as_str()).collect();
    // A layout must survive the loss of one zone, unless `accept_zone_outage` waives that rule.
    let survives_zone_loss = !network.draft().accept_zone_outage;
    let is_tolerated_zone_loss = affected_zones.len() == 1 && survives_zone_loss;

    if down.is_empty() {
        ServiceLevel::Full
    } else if nodes_up < quorum {
        ServiceLevel::Down
    } else if down.len() <= tolerated_failures || is_tolerated_zone_loss {
        ServiceLevel::Reduced
    } else {
        ServiceLevel::Unknown
    }
}

#[cfg(test)]
mod tests {
    use infra::network::{AwsZoneSpec, NetworkSpec};

    use super::*;

    #[test]
    fn quorum_is_claimed_only_where_the_layout_guarantees_it() {
        use ServiceLevel::{Down, Full, Reduced, Unknown};
        for (nodes, out, level) in [
            (1, "", Full),
            (1, "a1", Reduced),
            (1, "a1 b1", Down),
            (2, "a1 a2", Reduced),
            (2, "a1 b1", Unknown),
            (2, "a1 a2 b1 b2 c1", Down),
        ] {
            let zones =
                ["us-east-1a", "us-east-1b", "us-east-1c"].map(|name| AwsZoneSpec { nodes, ..AwsZoneSpec::new(name) });
            let network =
                Network::parse(NetworkSpec { zones: zones.to_vec(), ..NetworkSpec::default() }).expect("valid");
            let failed: Vec<&AwsNode> =
                network.nodes().iter().filter(|node| out.contains(node.name.as_str())).collect();
            assert_eq!(level_without(&network, &failed), level, "{nodes} per zone, without {out}");
        }
    }
}
