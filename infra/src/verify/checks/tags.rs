//! Checks the cluster's tags, names and managing engine, and finds duplicates and orphans.
//!
//! Tags that others added are ignored. `KV-TAG-001` reports a resource that has one of the cluster's names but not its
//! tag, because its owner is unknown.

use std::collections::BTreeSet;

use super::drift::{check_drift, keys_by_id, name_conflicts, owned_changes};
use super::owners::{self, DriftOwner};
use super::settings;
use crate::plan::{Blocker, DuplicateResource, MatchedResource};
use crate::resource::{Kind, MANAGED_BY};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity};

const BASE_CHECK: Check = Check::base(Topic::Tags, &Kind::ALL, check_drift);

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-TAG-001",
        severity: Severity::Low,
        title: "every resource has the cluster's tags",
        rationale: "Tags identify the cluster's resources. An untagged resource is not updated or deleted with the \
            cluster, and is missing from its cost reports.",
        fix: "kvctl verify tags --fix sets them. If a resource has one of the cluster's names but no tag \
            kvstore:cluster, its owner must tag or rename it.",
        example: "subnet kvstore-dev-subnet-private-us-east-1a: tag Environment is none, desired dev",
        run: check_cluster_tags,
        ..BASE_CHECK
    },
    Check {
        id: "KV-TAG-002",
        severity: Severity::Low,
        title: "every resource has the expected Name tag",
        rationale: "Operators pick resources by name in the console, so a wrong name can lead to deleting the wrong resource.",
        fix: "kvctl verify tags --fix sets it.",
        example: "vpc kvstore-dev-vpc: tag Name is old, desired kvstore-dev-vpc",
        ..BASE_CHECK
    },
    Check {
        id: "KV-TAG-003",
        severity: Severity::Medium,
        title: "all resources are tagged as managed by the same engine",
        rationale: "Two engines that manage the same cluster undo each other's changes or delete each other's resources.",
        fix: "Choose one engine: kvctl cluster adopt --engine sdk, or --engine terraform, moves all resources to it.",
        example: "2 of 80 resources are tagged as managed by terraform, unlike the others",
        run: check_manager_tags,
        ..BASE_CHECK
    },
    Check {
        id: "KV-TAG-004",
        severity: Severity::Medium,
        title: "no resource is duplicated",
        rationale: "A lost API response can make the next run create a duplicate, which costs money and causes \
            confusion. The planner keeps the one that is in use.",
        fix: "kvctl verify tags --fix deletes the duplicate, unless it is a volume. Find out which volume holds the \
            data, and remove the tag kvstore:role from the others.",
        example: "vpc vpc-0b2 is a second kvstore-dev-vpc; vpc-0a1 is kept",
        run: check_duplicates,
        ..BASE_CHECK
    },
    Check {
        id: "KV-TAG-005",
        severity: Severity::Medium,
        title: "no unexpected resource is tagged as part of the cluster",
        rationale: "Leftover resources cost money, and tools that rely on tags trust them.",
        fix: "kvctl verify tags --fix deletes it. Volumes and parameters are never deleted automatically: inspect \
            them, then delete them manually.",
        example: "elastic ip kvstore-dev-eip-us-east-1d exists and is not part of the cluster",
        ..BASE_CHECK
    },
];

fn check_cluster_tags(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let taken = name_conflicts(context).map(|(key, name, id, why)| {
        let defect = ResourceDefect::NameTaken { kind: key.kind, name, why };
        let subject = FindingSubject { kind: Some(key.kind), id: id.to_owned(), name: name.to_owned() };
        let finding = check.finding(subject, &[format!("{key}/foreign")], &defect);
        Finding { severity: Severity::High, because: vec![id.to_owned()], ..finding }
    });
    taken.chain(check_drift(check, context)).collect()
}

/// Returns one finding for all resources whose `ManagedBy` differs from the rest, and one for all that lack it. kvctl
/// never fixes the first, because only the user can choose between two engines.
fn check_manager_tags(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let is_for_this_check = |owner| owner == DriftOwner::Check(check.id);
    let mut untagged = Vec::new();
    let mut managed_by_others = Vec::new();
    let mut other_managers = BTreeSet::new();
    for kept in context.compared.kept.values() {
        // The only difference that this check reports is that of the `ManagedBy` tag.
        let Some(change) = owned_changes(context, kept, &is_for_this_check).first().copied() else { continue };
        if kept.found.tags.contains_key(MANAGED_BY) {
            managed_by_others.push(kept);
            other_managers.insert(change.from.as_str());
        } else {
            untagged.push(kept);
        }
    }

    let total = context.compared.kept.len();

    let managers = other_managers.into_iter().collect();
    let defect = ResourceDefect::OtherManagers { count: managed_by_others.len(), total, managers };
    let mut findings = Vec::from_iter(shared_finding(check, context, &managed_by_others, "writers", &defect));

    let defect = ResourceDefect::NoManager { count: untagged.len(), total };
    if let Some(finding) = shared_finding(check, context, &untagged, "no-writer", &defect) {
        let repair_keys = untagged.iter().map(|kept| kept.resource.key.clone()).collect();
        findings.push(Finding { desired: repair_keys, severity: Severity::Low, ..finding });
    }
    findings
}

/// Builds one finding for all `resources`, with the first as its subject. Returns `None` if there are none.
fn shared_finding(
    check: &Check,
    context: &CheckContext<'_>,
    resources: &[&MatchedResource<'_>],
    fingerprint_suffix: &str,
    defect: &ResourceDefect<'_>,
) -> Option<Finding> {
    let first = resources.first()?;
    let fingerprint_item = format!("{}/{fingerprint_suffix}", context.network.cluster());
    let because = resources.iter().map(|resource| resource.found.id.clone()).collect();
    let extent = Extent::of_values(resources.iter().map(|resource| resource.resource.key.to_string()));
    Some(Finding { because, extent, ..check.finding(FindingSubject::kept(first), &[fingerprint_item], defect) })
}

/// Reports duplicates of the resource that the planner keeps, which is the one in use. Rules that allow the same
/// traffic twice do not count.
fn check_duplicates(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let keys = keys_by_id(context);
    let duplicates = &context.compared.seconds;
    let mut findings = Vec::new();
    for &DuplicateResource { found, kept } in duplicates {
        let is_for_this_check = owners::duplicate_resource_owner(found.kind()) == DriftOwner::Check(check.id);
        if is_for_this_check && let Some(kept_key) = keys.get(&(found.kind(), kept.id.as_str())) {
            let defect = if is_ambiguous_volume(context, &found.id) {
                ResourceDefect::AmbiguousVolume { found, kept }
            } else {
                ResourceDefect::Duplicate { found, kept }
            };
            let subject = FindingSubject::named(found, &kept.name);
            let finding = check.finding(subject, &[format!("{kept_key}/second")], &defect);
            let copies = duplicates.iter().filter(|other| std::ptr::eq(other.kept, kept)).count();
            let extent = settings::unwanted(context, found).and(Extent::of_count(2, copies, "duplicates"));
            findings.push(Finding { because: vec![found.id.clone()], extent, ..finding });
        }
    }
    findings
}

fn is_ambiguous_volume(context: &CheckContext<'_>, id: &String) -> bool {
    let names_it = |blocker: &Blocker| matches!(blocker, Blocker::AmbiguousVolume { ids, .. } if ids.contains(id));
    context.drift.blockers.iter().any(names_it)
}
