//! The resource names that are looked up regardless of tags or the desired state.
//!
//! Security group names are unique in a VPC. A group in the cluster's VPC with one of its names therefore belongs to
//! the cluster even if its tags were removed; no replacement could be created beside it.
//!
//! A cluster that shrinks to one zone no longer desires its load balancer, which still holds addresses in the subnets
//! to be deleted. So the load balancer is always looked up by name.

use super::Kind;

/// Names of a cluster's security groups.
#[must_use]
pub(crate) fn group_names(cluster: &str) -> [String; 3] {
    ["nodes", "lb", "monitoring"].map(|role| format!("{cluster}-sg-{role}"))
}

/// Returns the kinds and names of the resources that only multi-zone clusters have and that are identified by name.
#[must_use]
pub(crate) fn multi_zone_names(cluster: &str) -> [(Kind, String); 2] {
    [(Kind::TargetGroup, "tg-nodes"), (Kind::LoadBalancer, "alb")]
        .map(|(kind, rest)| (kind, format!("{cluster}-{rest}")))
}
