//! Defects of resources of any kind. Each fits on one line, so policy documents are not printed.
//!
//! `checks::drift` decides which are reported and which only follow from others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Defect, join_with_commas, list_truncated};
use crate::network::Waiver;
use crate::observed::ObservedResource;
use crate::plan::{FieldDifference, MatchedResource};
use crate::resource::{DesiredResource, Kind, Spec};
use crate::verify::snapshot::{ForeignTargetGroup, Interface};

/// The most characters shown of a value, so that two values fit on one line.
const MAX_VALUE_CHARS: usize = 80;

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum ResourceDefect<'a> {
    /// `instead` is a substitute on another port or with another priority.
    #[error("{}", describe_missing(.desired, *.instead))]
    Missing { desired: &'a DesiredResource, instead: Option<&'a Spec> },
    #[error("{}: {}", resource_label(.kept), describe_changes(.kept, .changes))]
    Differs { kept: &'a MatchedResource<'a>, changes: &'a [&'a FieldDifference] },
    #[error("{} {place} exists and is not part of the cluster", .kind.noun())]
    Extra { kind: Kind, place: &'a str },
    #[error("{} {place} exists and is not part of the cluster; it is kept, because it may hold data", .kind.noun())]
    ExtraWithData { kind: Kind, place: &'a str },
    #[error("{} {} is a second {}; {} is kept", .found.kind().noun(), .found.id, .kept.name, .kept.id)]
    Duplicate { found: &'a ObservedResource, kept: &'a ObservedResource },
    #[error("volumes {} and {} both have the tags of {}; either may hold the data", .kept.id, .found.id, .kept.name)]
    AmbiguousVolume { found: &'a ObservedResource, kept: &'a ObservedResource },
    #[error("{} {name} has a name of this cluster, but {why}", .kind.noun())]
    NameTaken { kind: Kind, name: &'a str, why: &'a str },
    #[error("{count} of {total} resources are tagged as managed by {}, unlike the others", .managers.join(" or "))]
    OtherManagers { count: usize, total: usize, managers: Vec<&'a str> },
    #[error("{count} of {total} resources have no ManagedBy tag")]
    NoManager { count: usize, total: usize },
    #[error("{} failed: {reason}", resource_label(.kept))]
    Failed { kept: &'a MatchedResource<'a>, reason: &'a str },
    #[error("{} is not ready yet: {state}", resource_label(.kept))]
    Pending { kept: &'a MatchedResource<'a>, state: &'a str },
    #[error("{} is {state}", resource_label(.kept))]
    Unhealthy { kept: &'a MatchedResource<'a>, state: &'a str },
    #[error("{} has the public address {address} on {interface}", resource_label(.kept))]
    PublicAddress { kept: &'a MatchedResource<'a>, address: IpAddr, interface: &'a str },
    #[error("instance {id} ({} on {}) is in {subnet} and is not the cluster's", join_with_commas(&.interface.addresses), .interface.id)]
    UnmanagedInstance { id: &'a str, interface: &'a Interface, subnet: &'a str },
    #[error("target group {} {}, and holds {}", .group.name, describe_balancers(&.group.balancers), list_truncated(.targets))]
    ForeignTargets { group: &'a ForeignTargetGroup, targets: &'a [String] },
    #[error("{} is public, but client_cidrs has only private addresses", resource_label(.kept))]
    NoClients { kept: &'a MatchedResource<'a> },
    #[error("the policy of bucket {bucket} grants access to {}", list_truncated(.principals))]
    SharedBucket { bucket: &'a str, principals: &'a [String] },
    #[error("bucket {bucket} does not block all public access")]
    PublicAccessNotBlocked { bucket: &'a str },
    #[error("the cluster {cluster} does not exist{}", retained_suffix(*.with_data))]
    NoCluster { cluster: &'a str, with_data: usize },
    #[error("the waiver of {} for {resource} expired on {}: {}", .waiver.check, .waiver.until, .waiver.reason)]
    WaiverEnded { waiver: &'a Waiver, resource: &'a str },
}

impl Defect for ResourceDefect<'_> {}

fn resource_label(kept: &MatchedResource<'_>) -> String {
    format!("{} {}", kept.found.kind().noun(), kept.resource.name)
}

fn describe_balancers(names: &[String]) -> String {
    match names {
        [] => "is not the cluster's".to_owned(),
        names => format!("serves the load balancer {}", join_with_commas(names)),
    }
}

fn retained_suffix(count: usize) -> String {
    match count {
        0 => String::new(),
        1 => "; 1 resource that holds data is left".to_owned(),
        _ => format!("; {count} resources that hold data are left"),
    }
}

/// Describes the changes, for example `traffic is REJECT, desired ALL`.
fn describe_changes(kept: &MatchedResource<'_>, changes: &[&FieldDifference]) -> String {
    changes.iter().map(|change| describe_change(kept, change)).collect::<Vec<_>>().join("; ")
}

fn describe_change(kept: &MatchedResource<'_>, change: &FieldDifference) -> String {
    match (&kept.found.spec, &kept.resource.spec, change.field.as_str()) {
        (Spec::Role(_), Spec::Role(_), "trust") => "its trust policy differs from the intended one".to_owned(),
        (Spec::Role(found), Spec::Role(desired), "policies") => {
            describe_policy_changes(&found.policies, &desired.policies)
        }
        (Spec::Instance(found), _, "running") if !found.running => "it is not running".to_owned(),
        (_, _, field) => format!("{field} is {}, desired {}", truncate(&change.from), truncate(&change.to)),
    }
}

fn describe_policy_changes(found: &BTreeMap<String, String>, desired: &BTreeMap<String, String>) -> String {
    let names: BTreeSet<&String> = found.keys().chain(desired.keys()).collect();
    let descriptions = names.into_iter().filter_map(|name| match (found.get(name), desired.get(name)) {
        (Some(_), None) => Some(format!("policy {} is not intended", truncate(name))),
        (None, Some(_)) => Some(format!("policy {name} is missing")),
        (Some(actual), Some(expected)) if actual != expected => Some(format!("policy {name} allows something else")),
        _ => None,
    });
    descriptions.collect::<Vec<_>>().join(", ")
}

fn truncate(text: &str) -> String {
    if text.chars().count() <= MAX_VALUE_CHARS {
        return text.to_owned();
    }
    let start: String = text.chars().take(MAX_VALUE_CHARS - 1).collect();
    format!("{start}…")
}

/// Describes a missing resource. If a `substitute` exists in its place, names the field in which the two differ.
fn describe_missing(desired: &DesiredResource, substitute: Option<&Spec>) -> String {
    let noun = desired.key.kind.noun();
    let name = &desired.name;
    let (field, actual, expected) = match (substitute, &desired.spec) {
        (Some(Spec::Listener(found)), Spec::Listener(desired)) => ("port", found.port.into(), desired.port.into()),
        (Some(Spec::TargetRegistration(found)), Spec::TargetRegistration(desired)) => {
            ("port", found.port.into(), desired.port.into())
        }
        (Some(Spec::ListenerRule(found)), Spec::ListenerRule(desired)) => {
            ("priority", found.priority, desired.priority)
        }
        _ => return format!("{noun} {name} does not exist"),
    };
    format!("{noun} {name}: {field} is {actual}, desired {expected}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_reported_by_name() {
        let of =
            |all: &[(&str, &str)]| all.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        let found = of(&[("read", "1"), ("write", "2")]);
        let desired = of(&[("read", "0"), ("tell", "3")]);
        let reported = "policy read allows something else, policy tell is missing, policy write is not intended";
        assert_eq!(describe_policy_changes(&found, &desired), reported);
    }

    #[test]
    fn truncates_long_values() {
        assert_eq!(truncate("abc"), "abc");
        assert_eq!(truncate(&"ü".repeat(200)).chars().count(), MAX_VALUE_CHARS);
    }
}
