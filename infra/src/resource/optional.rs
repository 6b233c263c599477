//! What of a cluster is found by its name alone.
//!
//! Names of security groups are unique in their network: one in the cluster's own network that has a name of the cluster's
//! is the cluster's, even when somebody took its tags away. No other could be made beside it.
//!
//! A cluster in one zone has no load balancer. One that had more zones before still has its old one, which holds
//! addresses in the subnets that are to go: it is looked for by name whether or not it is desired.

use super::Kind;

/// Names of a cluster's security groups.
#[must_use]
pub fn group_names(cluster: &str) -> [String; 3] {
    ["nodes", "lb", "monitoring"].map(|role| format!("{cluster}-sg-{role}"))
}

/// Kinds and names of a cluster's resources that only some networks have and that are recognised by name.
#[must_use]
pub fn optional(cluster: &str) -> [(Kind, String); 2] {
    [(Kind::TargetGroup, "tg-nodes"), (Kind::LoadBalancer, "alb")]
        .map(|(kind, rest)| (kind, format!("{cluster}-{rest}")))
}
