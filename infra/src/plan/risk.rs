//! Rates the risk of updates and deletions.
//!
//! Creating and waiting are always safe. The ratings describe the impact on a healthy cluster, so deleting a failed or
//! unused resource is safe too.

use super::{FieldDifference, Risk};
use crate::resource::Kind;

/// Returns the risk of an in-place update.
pub(super) fn update_risk(kind: Kind, changes: &[FieldDifference]) -> Risk {
    changes.iter().map(|change| field_change_risk(kind, change)).max().unwrap_or(Risk::Safe)
}

fn field_change_risk(kind: Kind, change: &FieldDifference) -> Risk {
    if change.field.starts_with("tag ") {
        return Risk::Safe;
    }

    let was_unset = change.from == "none";
    match kind {
        // AWS deletes the log events and backups that are older than the new retention period.
        Kind::LogGroup | Kind::Bucket if shortens_retention(change) => Risk::Destructive,
        Kind::Topic | Kind::Alarm => Risk::Safe,
        // A gateway that was attached to no VPC carried no traffic.
        Kind::InternetGateway if was_unset => Risk::Safe,
        Kind::SecurityGroupRule
        | Kind::Vpc
        | Kind::Subnet
        | Kind::LogGroup
        | Kind::Role
        | Kind::InstanceProfile
        | Kind::Certificate
        | Kind::Bucket
        | Kind::Object
        | Kind::Parameter
        | Kind::Volume => Risk::Safe,
        Kind::LoadBalancer => match change.field.as_str() {
            "alias" if was_unset => Risk::Safe,
            // Clients lose the old DNS name, or may lose their path to the load balancer.
            "alias" | "subnets" | "groups" => Risk::Disruptive,
            _ => Risk::Safe,
        },
        _ => Risk::Disruptive,
    }
}

fn shortens_retention(change: &FieldDifference) -> bool {
    let days = |text: &str| text.parse::<u32>().unwrap_or(u32::MAX);
    days(&change.to) < days(&change.from)
}

/// Returns the risk of a deletion. `idle` means that the resource has failed or is an unused duplicate.
pub(super) const fn deletion_risk(kind: Kind, idle: bool) -> Risk {
    match kind {
        _ if idle => Risk::Safe,
        Kind::Alarm => Risk::Safe,
        Kind::Route
        | Kind::RouteTableAssociation
        | Kind::SecurityGroupRule
        | Kind::NetworkAclEntry
        | Kind::NetworkAclAssociation
        | Kind::GatewayEndpoint
        | Kind::InterfaceEndpoint
        | Kind::FlowLog
        | Kind::ListenerRule
        | Kind::TargetRegistration => Risk::Disruptive,
        _ => Risk::Destructive,
    }
}
