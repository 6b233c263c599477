//! Turns plan differences (missing, changed or extra resources) into findings.
//!
//! `owners` assigns each difference to a check. One defect gives one finding, so differences that only follow from a
//! missing dependency or a missing cluster are omitted. This module does not evaluate packets.
//! A `kept` resource is a desired one that exists in the cloud. An `extra` one exists but is not desired.

use std::collections::{BTreeMap, BTreeSet};

use super::owners::{self, DriftOwner};
use super::settings;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::{Blocker, ExtraResource, FieldDifference, MatchedResource};
use crate::resource::{CLUSTER_TAG, DesiredResource, FieldValue, Kind, ROLE_TAG, Reference, ResourceKey, Spec};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::ResourceDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity};

/// The resource kinds that are deliberately retained when a cluster is taken down.
const RETAINED_KINDS: [Kind; 6] =
    [Kind::Topic, Kind::Volume, Kind::Parameter, Kind::VolumeAttachment, Kind::Bucket, Kind::Object];

/// Whether nothing but retained data is left of the cluster. If so, that is the only finding.
pub(super) fn is_cluster_absent(context: &CheckContext<'_>) -> bool {
    let observed = &context.snapshot.observed;
    let is_vpc_unreadable = observed.unseen.iter().any(|unseen| unseen.kinds.contains(&Kind::Vpc));
    if is_vpc_unreadable {
        return false;
    }

    let is_live_resource = |found: &ObservedResource| {
        let is_deleted = matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone);
        let belongs_to_cluster = found.tags.get(CLUSTER_TAG) == Some(&observed.cluster);
        belongs_to_cluster && !is_deleted && !RETAINED_KINDS.contains(&found.kind())
    };
    !observed.found.iter().any(is_live_resource)
}

/// Reports all differences that are assigned to this check.
pub(super) fn check_drift(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let is_this_check = |owner: DriftOwner| owner == DriftOwner::Check(check.id);
    let mut findings = Vec::new();
    for resource in missing_resources(context) {
        if is_this_check(owners::missing_resource_owner(&resource.key)) {
            findings.push(missing_finding(check, context, resource));
        }
    }
    for (key, name, _, why) in name_conflicts(context) {
        if is_this_check(owners::missing_resource_owner(key)) {
            findings.push(name_taken_finding(check, key, name, why));
        }
    }
    findings.extend(changed_resource_findings(check, context).map(|(_, finding)| finding));
    for extra in extra_resources(context) {
        if is_this_check(owners::extra_resource_owner(extra.found.kind())) {
            findings.push(extra_finding(check, context, extra));
        }
    }
    findings
}

/// Returns each resource that has changed fields assigned to this check, with the finding about those fields.
fn changed_resource_findings<'c>(
    check: &'c Check,
    context: &'c CheckContext<'_>,
) -> impl Iterator<Item = (&'c MatchedResource<'c>, Finding)> {
    context.compared.kept.values().filter_map(|kept| {
        let changes = owned_changes(context, kept, &|owner| owner == DriftOwner::Check(check.id));
        (!changes.is_empty()).then(|| (kept, changed_finding(check, context, kept, &changes)))
    })
}

/// Returns this check's differences for the resources that no finding in `reported` mentions.
pub(super) fn unreported_differences(check: &Check, context: &CheckContext<'_>, reported: &[Finding]) -> Vec<Finding> {
    let mentions = |changed: &MatchedResource<'_>, finding: &Finding| {
        let blamed_ids = &finding.because;
        blamed_ids.contains(&changed.found.id) || finding.desired.contains(&changed.resource.key)
    };
    let unreported = changed_resource_findings(check, context)
        .filter(|(changed, _)| !reported.iter().any(|finding| mentions(changed, finding)));
    unreported.map(|(_, difference)| difference).collect()
}

/// Returns the missing resources, except those whose absence has a cause that is reported instead: their kind could not
/// be read, a foreign resource has their name, or a dependency is missing too.
pub(super) fn missing_resources<'a>(context: &CheckContext<'a>) -> Vec<&'a DesiredResource> {
    let unreadable_kinds: BTreeSet<Kind> =
        context.snapshot.observed.unseen.iter().flat_map(|unseen| unseen.kinds.iter().copied()).collect();
    let with_name_conflict: BTreeSet<&ResourceKey> = name_conflicts(context).map(|(key, ..)| key).collect();
    let missing = context.compared.missing.iter().copied();
    missing
        .filter(|resource| {
            !unreadable_kinds.contains(&resource.key.kind) && !with_name_conflict.contains(&resource.key)
        })
        .filter(|resource| resource.spec.references().iter().all(|reference| exists(context, reference)))
        .collect()
}

/// Returns (key, name, id, reason) for each desired name that a resource outside the cluster already has.
pub(super) fn name_conflicts<'c>(
    context: &'c CheckContext<'_>,
) -> impl Iterator<Item = (&'c ResourceKey, &'c str, &'c str, &'c str)> {
    context.drift.blockers.iter().filter_map(|blocker| match blocker {
        Blocker::Foreign { key, name, id, why } => Some((key, name.as_str(), id.as_str(), why.as_str())),
        Blocker::Unseen(_) | Blocker::OtherManager { .. } | Blocker::Fixed { .. } | Blocker::AmbiguousVolume { .. } => {
            None
        }
    })
}

fn exists(context: &CheckContext<'_>, reference: &Reference) -> bool {
    reference.key().is_none_or(|key| context.compared.kept.contains_key(key))
}

/// Returns a resource's differences whose owner, the check that reports them, satisfies `is_wanted_owner`. Differences
/// that are only the effect of another defect are omitted.
pub(super) fn owned_changes<'k>(
    context: &CheckContext<'_>,
    kept: &'k MatchedResource<'_>,
    is_wanted_owner: &dyn Fn(DriftOwner) -> bool,
) -> Vec<&'k FieldDifference> {
    // A failure is reported separately. It either causes the differences or forces a replacement anyway.
    if matches!(kept.found.condition, ResourceStatus::Failed { .. }) {
        return Vec::new();
    }
    let key = &kept.resource.key;
    let differences = kept
        .differences
        .iter()
        .filter(|difference| is_wanted_owner(owners::changed_field_owner(key, &difference.field)));
    differences.filter(|difference| !is_secondary_difference(context, kept, difference)).collect()
}

/// Whether a difference is only the effect of a missing resource, a wrong protocol, or an instance still starting.
fn is_secondary_difference(
    context: &CheckContext<'_>,
    kept: &MatchedResource<'_>,
    difference: &FieldDifference,
) -> bool {
    let field = difference.field.as_str();
    let differs = |other: &str| kept.differences.iter().any(|change| change.field == other);

    // Only an HTTPS listener has a TLS policy and a certificate, so a wrong protocol changes both.
    let follows_from_protocol = kept.resource.key.kind == Kind::Listener
        && matches!(field, "tls policy" | "certificate")
        && differs("protocol");
    let is_still_starting = field == "running" && matches!(kept.found.condition, ResourceStatus::Pending { .. });

    refers_to_missing(context, &kept.resource.spec, field) || follows_from_protocol || is_still_starting
}

/// Whether the named field of a desired specification refers to a resource that does not exist.
fn refers_to_missing(context: &CheckContext<'_>, desired: &Spec, field_name: &str) -> bool {
    let field = desired.fields().into_iter().find(|field| field.name == field_name);
    match field.map(|field| field.value) {
        Some(FieldValue::Reference(reference)) => !exists(context, &reference),
        Some(FieldValue::References(references)) => references.iter().any(|reference| !exists(context, reference)),
        _ => false,
    }
}

/// Returns the unwanted resources, except dependents of other unwanted ones, substitutes for missing ones, and the
/// target registrations of terminated instances, which AWS removes by itself.
pub(super) fn extra_resources<'c, 'a>(context: &'c CheckContext<'a>) -> Vec<&'c ExtraResource<'a>> {
    let missing = missing_resources(context);
    let substitutes: BTreeSet<&str> = missing
        .iter()
        .filter_map(|resource| find_substitute(context, resource))
        .map(|extra| extra.found.id.as_str())
        .collect();

    let needs_own_finding = |extra: &&ExtraResource<'_>| {
        let is_part_of_other_extra = extra.follows;
        let is_substitute = substitutes.contains(extra.found.id.as_str());
        !is_part_of_other_extra && !is_substitute && !is_stale_registration(context, &extra.found.spec)
    };
    context.compared.extras.iter().filter(needs_own_finding).collect()
}

/// Whether this is the target registration of a terminated instance, which AWS removes by itself. Targets are in the
/// VPC, so an instance without an interface there no longer exists.
fn is_stale_registration(context: &CheckContext<'_>, spec: &Spec) -> bool {
    let Spec::TargetRegistration(registration) = spec else { return false };
    let Some(interfaces) = &context.snapshot.surroundings.interfaces else { return false };
    let Reference::Id(instance) = &registration.instance else { return false };
    !interfaces.iter().any(|interface| interface.instance.as_ref() == Some(instance))
}

/// Returns the unwanted resource that substitutes for a missing one, on another port or with another priority.
fn find_substitute<'c, 'a>(context: &'c CheckContext<'a>, missing: &DesiredResource) -> Option<&'c ExtraResource<'a>> {
    let is_substitute = |extra: &&ExtraResource<'_>| match (&missing.spec, &extra.spec) {
        (Spec::Listener(desired), Spec::Listener(found)) => desired.load_balancer == found.load_balancer,
        (Spec::ListenerRule(desired), Spec::ListenerRule(found)) => {
            desired.listener == found.listener
                && desired.paths == found.paths
                && desired.target_group == found.target_group
        }
        (Spec::TargetRegistration(desired), Spec::TargetRegistration(found)) => {
            desired.target_group == found.target_group && desired.instance == found.instance
        }
        _ => false,
    };
    context.compared.extras.iter().find(is_substitute)
}

/// Reports a missing resource together with its substitute, if one exists that differs in port or priority.
fn missing_finding(check: &Check, context: &CheckContext<'_>, resource: &DesiredResource) -> Finding {
    let key = &resource.key;
    let substitute = find_substitute(context, resource);
    let defect = ResourceDefect::Missing { desired: resource, instead: substitute.map(|substitute| &substitute.spec) };
    let finding = check.finding(FindingSubject::missing(resource), &[format!("{key}/missing")], &defect);
    let finding = Finding { desired: vec![key.clone()], ..finding };
    let Some(substitute) = substitute else { return finding };
    Finding {
        because: vec![substitute.found.id.clone()],
        extent: settings::unwanted(context, substitute.found),
        // The substitute of a listener rule differs only in priority, and still forwards the same requests.
        severity: if key.kind == Kind::ListenerRule { Severity::Info } else { finding.severity },
        ..finding
    }
}

/// Reports a resource that was not checked, because a foreign one has its name. The check of tags says that too, but it
/// is in another topic.
fn name_taken_finding(check: &Check, key: &ResourceKey, name: &str, why: &str) -> Finding {
    let subject = FindingSubject { kind: Some(key.kind), id: "(missing)".to_owned(), name: name.to_owned() };
    let item = format!("{key}/foreign");
    let finding = check.finding(subject, &[&item], &ResourceDefect::NameTaken { kind: key.kind, name, why });
    let fix = "tag the resource as the cluster's, or rename it".to_owned();
    Finding { fix, suppressed_by: vec![format!("KV-TAG-001/{item}")], ..finding }
}

/// Reports the fields in which an existing resource differs from the desired one.
fn changed_finding(
    check: &Check,
    context: &CheckContext<'_>,
    kept: &MatchedResource<'_>,
    changes: &[&FieldDifference],
) -> Finding {
    let key = &kept.resource.key;
    let fields: Vec<String> = changes.iter().map(|change| change.field.replace(' ', "-")).collect();
    let fingerprint_item = format!("{key}/{}", fields.join("+"));
    Finding {
        because: vec![kept.found.id.clone()],
        desired: vec![key.clone()],
        severity: severity(check, key, changes),
        extent: settings::changed(context, kept, changes),
        ..check.finding(FindingSubject::kept(kept), &[fingerprint_item], &ResourceDefect::Differs { kept, changes })
    }
}

/// A finding about the state of something that exists, for example `instance a1 is not ready yet`.
pub(super) fn state_finding(
    check: &Check,
    kept: &MatchedResource<'_>,
    fingerprint_suffix: &str,
    defect: &ResourceDefect<'_>,
) -> Finding {
    let key = &kept.resource.key;
    let because = vec![kept.found.id.clone()];
    Finding { because, ..check.finding(FindingSubject::kept(kept), &[format!("{key}/{fingerprint_suffix}")], defect) }
}

/// Returns the severity of a finding about changed fields: the check's own, except for the cases below.
fn severity(check: &Check, key: &ResourceKey, changes: &[&FieldDifference]) -> Severity {
    let only_tags = changes.iter().all(|change| change.field.starts_with("tag "));
    match key.kind {
        // A rule is identified by the traffic that it allows, so its tags do not matter.
        Kind::SecurityGroupRule if only_tags => Severity::Info,
        // Outdated user data is normal, because an upgrade changes it without replacing the instance. The ports and
        // ring settings in it are compared as separate fields.
        Kind::Instance if changes.iter().all(|change| change.field == "user data") => Severity::Info,
        // These tags identify the resource and its cluster.
        _ if changes.iter().any(|change| change.field.starts_with("tag kvstore:")) => Severity::Medium,
        _ => check.severity,
    }
}

/// Reports an unwanted resource. Volumes and parameters hold data, so they get their own text and a low severity.
fn extra_finding(check: &Check, context: &CheckContext<'_>, extra: &ExtraResource<'_>) -> Finding {
    let found = extra.found;
    let label = stable_label(extra);
    let key = ResourceKey::new(found.kind(), label.clone());
    let (severity, defect, extent) = match found.kind() {
        kind @ (Kind::Volume | Kind::Parameter) => {
            (Severity::Low, ResourceDefect::ExtraWithData { kind, place: &label }, Extent::default())
        }
        kind => (check.severity, ResourceDefect::Extra { kind, place: &label }, settings::unwanted(context, found)),
    };
    let because = vec![found.id.clone()];
    Finding {
        because,
        severity,
        extent,
        ..check.finding(FindingSubject::named(found, &label), &[format!("{key}/extra")], &defect)
    }
}

/// Returns a label for an unwanted resource. It avoids cloud ids where possible, to be stable across observations.
fn stable_label(extra: &ExtraResource<'_>) -> String {
    let found = extra.found;
    let address = match &found.spec {
        Spec::Instance(instance) => instance.address.to_string(),
        _ => String::new(),
    };
    let role = found.tags.get(ROLE_TAG).cloned().or_else(|| extra.spec.derived_role()).unwrap_or_default();
    let candidates = [found.name.clone(), role, address];
    candidates.into_iter().find(|label| !label.is_empty()).unwrap_or_else(|| found.id.clone())
}

/// Maps the kind and id of each observed resource that matches a desired one to the desired resource's key.
pub(super) fn keys_by_id<'c>(context: &'c CheckContext<'_>) -> BTreeMap<(Kind, &'c str), &'c ResourceKey> {
    context
        .compared
        .kept
        .values()
        .map(|kept| ((kept.found.kind(), kept.found.id.as_str()), &kept.resource.key))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::observed::UnreadableKinds;
    use crate::verify::check::Topic;
    use crate::verify::finding::{FindingStatus, VerifyReport, VerifyVerdict};
    use crate::verify::tests::fixture::VerifyFixture;
    use crate::verify::verify;

    /// The topics whose checks are based on plan differences.
    const TOPICS: [Topic; 6] =
        [Topic::Tags, Topic::FlowLogs, Topic::LoadBalancer, Topic::Buckets, Topic::Instances, Topic::Cluster];

    fn report(fixture: &VerifyFixture, topics: &[Topic]) -> VerifyReport {
        verify(&fixture.network, &fixture.desired, &fixture.snapshot, &topics.iter().copied().collect())
    }

    fn ids(report: &VerifyReport) -> Vec<&str> {
        report.findings.iter().map(|finding| finding.id.as_str()).collect()
    }

    #[test]
    fn each_resource_that_is_missing_is_reported_once_by_its_owner() {
        let healthy = VerifyFixture::healthy();
        for resource in &healthy.desired {
            let mut fixture = healthy.clone();
            let (kind, name) = (resource.key.kind, resource.name.clone());
            let gone = fixture.find(|one| one.kind() == kind && one.name == name).id.clone();
            assert_eq!(fixture.remove(|one| one.kind() == kind && one.id == gone), 1);
            let interfaces = fixture.snapshot.surroundings.interfaces.as_mut().expect("taken");
            interfaces.retain(|one| one.instance.as_ref() != Some(&gone));
            let expected = match owners::missing_resource_owner(&resource.key) {
                DriftOwner::Check(id) => vec![id],
                DriftOwner::Topic(_) | DriftOwner::Nobody(_) => Vec::new(),
            };
            let report = report(&fixture, &TOPICS);
            assert_eq!(ids(&report), expected, "without {}", resource.key);
        }
    }

    #[test]
    fn unobserved_kind_is_unknown_without_failures() {
        let healthy = VerifyFixture::healthy();
        for kind in Kind::ALL {
            let mut fixture = healthy.clone();
            let _count = fixture.remove(|one| one.kind() == kind);
            let (action, reason) = ("service:Describe".to_owned(), "AccessDenied".to_owned());
            let unseen = UnreadableKinds { kinds: vec![kind], action, reason, permission: true };
            fixture.snapshot.observed.unseen.push(unseen);
            let report = report(&fixture, &TOPICS);
            let failed: Vec<_> = report.findings.iter().filter(|one| one.status == FindingStatus::Fail).collect();
            assert_eq!(failed, Vec::<&Finding>::new(), "{kind} was not seen");
            assert_eq!(report.verdict, VerifyVerdict::Unknown, "{kind} was not seen");
        }
    }

    #[test]
    fn missing_cluster_fails_every_topic() {
        let mut fixture = VerifyFixture::healthy();
        let _count = fixture.remove(|_| true);
        for topic in TOPICS {
            let report = report(&fixture, &[topic]);
            assert_eq!((report.verdict, ids(&report)), (VerifyVerdict::Fail, vec!["KV-CLUSTER-003"]), "{topic}");
        }
    }

    #[test]
    fn fingerprints_omit_cloud_ids() {
        let mut fixture = VerifyFixture::healthy();
        let mut prefix = BTreeSet::new();
        for found in &mut fixture.snapshot.observed.found {
            let _new = prefix.insert(format!("{}-0", found.kind()));
            let _old = found.tags.insert("Environment".to_owned(), "other".to_owned());
        }
        let report = report(&fixture, &TOPICS);
        assert!(report.findings.len() > 30, "{}", report.findings.len());
        for finding in &report.findings {
            assert!(!prefix.iter().any(|id| finding.fingerprint.contains(id)), "{}", finding.fingerprint);
        }
    }
}
