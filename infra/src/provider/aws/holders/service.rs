//! Finds the resources that block the deletion of a certificate, target group or role.
//!
//! The blocked resource's tag identifies the cluster. A load balancer or instance profile belongs to that cluster if
//! its name starts with the cluster's name.

use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::elb::{certificate, target_group};
use crate::provider::aws::iam::role;
use crate::provider::{CloudFailure, ResourceHolder};
use crate::resource::Kind;

/// Returns the resources that block a deletion. Empty for all other kinds.
pub(super) async fn find_holders(
    clients: &AwsClients,
    kind: Kind,
    id: &str,
) -> Result<Vec<ResourceHolder>, CloudFailure> {
    let (cluster, holders) = match kind {
        Kind::Certificate => certificate::read_owner_and_dependents(clients, id).await?,
        Kind::TargetGroup => target_group::read_owner_and_dependents(clients, id).await?,
        Kind::Role => role::read_owner_and_dependents(clients, id).await?,
        _ => return Ok(Vec::new()),
    };
    // A role's holders are bare names, so their label must say what they are. All other holders are ARNs, which do.
    let label_prefix = if kind == Kind::Role { "instance profile " } else { "" };
    Ok(holders.into_iter().map(|holder| to_holder(cluster.as_deref(), label_prefix, holder)).collect())
}

fn to_holder(cluster: Option<&str>, label_prefix: &str, id: String) -> ResourceHolder {
    let rest = cluster.and_then(|cluster| name_from_arn(&id).strip_prefix(cluster));
    let ours = rest.is_some_and(|rest| rest.starts_with('-'));
    ResourceHolder { what: format!("{label_prefix}{}", holder_label(&id)), state: "uses it".to_owned(), ours, id }
}

/// Extracts the name from `arn:…:loadbalancer/app/kvstore-dev-alb/50dc6c495c0c9188`. Other ids are returned unchanged.
fn name_from_arn(id: &str) -> &str {
    match id.split_once(":loadbalancer/") {
        Some((_, rest)) => rest.split('/').nth(1).unwrap_or(rest),
        None => id,
    }
}

/// Returns the display name of a resource that blocks a deletion.
fn holder_label(id: &str) -> String {
    match id.contains(":loadbalancer/") {
        true => format!("load balancer {}", name_from_arn(id)),
        false => id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ownership_follows_name_prefix() {
        let arn = "arn:aws:elasticloadbalancing:us-east-1:123456789012:loadbalancer/app";
        for (cluster, label_prefix, id, what, ours) in [
            (Some("kvstore-dev"), "", format!("{arn}/kvstore-dev-alb/50d"), "load balancer kvstore-dev-alb", true),
            (Some("kvstore-dev"), "", format!("{arn}/shop/50d"), "load balancer shop", false),
            (Some("kvstore-dev"), "", format!("{arn}/kvstore-dev2-alb/50d"), "load balancer kvstore-dev2-alb", false),
            (None, "", format!("{arn}/kvstore-dev-alb/50d"), "load balancer kvstore-dev-alb", false),
            (Some("kvstore-dev"), "instance profile ", "shop".to_owned(), "instance profile shop", false),
            (Some("kvstore-dev"), "", "arn:aws:apigateway:x".to_owned(), "arn:aws:apigateway:x", false),
        ] {
            let holder = to_holder(cluster, label_prefix, id);
            assert_eq!((holder.what.as_str(), holder.ours), (what, ours));
        }
    }
}
