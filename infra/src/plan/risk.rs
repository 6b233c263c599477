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

    match kind {
        // CloudWatch deletes log events older than the new retention period.
        Kind::LogGroup if shortens_retention(change) => Risk::Destructive,
        Kind::Bucket if shortens_retention(change) => Risk::Destructive,
        Kind::Topic | Kind::Alarm => Risk::Safe,
        Kind::InternetGateway if change.from == "none" => Risk::Safe,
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
        // The old name stops resolving for clients.
        Kind::LoadBalancer if change.field == "alias" && change.from != "none" => Risk::Disruptive,
        Kind::LoadBalancer if !matches!(change.field.as_str(), "subnets" | "groups") => Risk::Safe,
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
