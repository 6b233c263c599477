//! Checks which security groups are attached to the cluster's instances and to foreign interfaces.
//!
//! It uses the interfaces if they were observed, because a secondary one may have other groups, and the instance's
//! attributes otherwise. A group that does not exist is not reported as detached. The load balancer's groups are
//! an ordinary difference, and are reported here too if they change what it admits or may send.

use std::collections::BTreeSet;

use packets::PacketSet;

use super::analysis::GroupAnalysis;
use crate::network::ClusterGroup;
use crate::resource::{Direction, Kind, Reference, ResourceKey, Spec};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::GroupDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Witness};
use crate::verify::layers::delivery::{Cause, Effect};
use crate::verify::layers::groups::ResolvedGroups;
use crate::verify::layers::hosts::HostRole;
use crate::verify::layers::subnet_acls::familiar_witness;
use crate::verify::snapshot::Interface;

/// The group differences of one instance interface, or of the instance itself.
struct AttachmentDiff {
    key: ResourceKey,
    resource: FindingSubject,
    /// The id of the interface or instance.
    attached_to: String,
    /// The ids of desired groups that are not attached.
    lacking: Vec<String>,
    /// The ids of attached groups that are not desired.
    unwanted: Vec<String>,
}

impl AttachmentDiff {
    /// Reports the defect of the missing or the unwanted groups, which have these names.
    fn finding(&self, check: &Check, names: &[String], defect: &GroupDefect<'_>) -> Finding {
        let fingerprint_item = format!("{}/{}", self.key.role, names.join(","));
        let finding = check.finding(self.resource.clone(), &[fingerprint_item], defect);
        Finding { because: vec![self.attached_to.clone()], desired: vec![self.key.clone()], ..finding }
    }
}

/// Compares attached and desired groups for every instance.
fn attachment_diffs(context: &CheckContext<'_>) -> Vec<AttachmentDiff> {
    // An instance that `up` would replace still has its groups until then.
    let id_of = |key: &ResourceKey| context.compared.kept.get(key).map(|kept| kept.found.id.as_str());
    let mut diffs = Vec::new();
    for resource in context.desired {
        let Spec::Instance(instance) = &resource.spec else { continue };
        let Some(instance_id) = id_of(&resource.key) else { continue };
        let desired: BTreeSet<&str> = instance.groups.iter().filter_map(|group| id_of(group.key()?)).collect();
        for (attached_to, actual) in attached_groups(context, instance_id) {
            let kind = Some(Kind::Instance);
            diffs.push(AttachmentDiff {
                key: resource.key.clone(),
                resource: FindingSubject { kind, id: instance_id.to_owned(), name: resource.name.clone() },
                attached_to: attached_to.to_owned(),
                lacking: desired.difference(&actual).map(|id| (*id).to_owned()).collect(),
                unwanted: actual.difference(&desired).map(|id| (*id).to_owned()).collect(),
            });
        }
    }
    diffs
}

/// Returns the id and the groups of each interface of an instance, or the instance's own if none was observed.
fn attached_groups<'a>(context: &'a CheckContext<'_>, instance_id: &'a str) -> Vec<(&'a str, BTreeSet<&'a str>)> {
    let interfaces = context.snapshot.surroundings.interfaces.iter().flatten();
    let interfaces = interfaces.filter(|interface| interface.instance.as_deref() == Some(instance_id));
    let by_interface: Vec<_> = interfaces
        .map(|interface| (interface.id.as_str(), interface.groups.iter().map(String::as_str).collect()))
        .collect();
    if !by_interface.is_empty() {
        return by_interface;
    }

    vec![(instance_id, instance_groups(context, instance_id))]
}

/// Returns the ids of the groups in an instance's attributes, or none if the instance was not observed.
fn instance_groups<'a>(context: &'a CheckContext<'_>, instance_id: &str) -> BTreeSet<&'a str> {
    let found = context.snapshot.observed.of(Kind::Instance).find(|instance| instance.id == instance_id);
    let Some(Spec::Instance(instance)) = found.map(|found| &found.spec) else { return BTreeSet::new() };
    let ids = instance.groups.iter().filter_map(|group| match group {
        Reference::Id(id) => Some(id.as_str()),
        Reference::Key(_) => None,
    });
    ids.collect()
}

/// Returns a group's name, or its id if it has none.
pub(super) fn group_name_or_id(context: &CheckContext<'_>, id: &str) -> String {
    let found = context.snapshot.observed.of(Kind::SecurityGroup).find(|group| group.id == id);
    let foreign = context.snapshot.surroundings.groups.as_ref().and_then(|groups| groups.get(id));
    let name = found.map(|group| group.name.as_str()).or_else(|| foreign.map(|group| group.name.as_str()));
    name.filter(|name| !name.is_empty()).unwrap_or(id).to_owned()
}

pub(super) fn check_missing_attachments(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for diff in attachment_diffs(context).iter().filter(|diff| !diff.lacking.is_empty()) {
        let groups = &group_names(context, &diff.lacking);
        findings.push(diff.finding(check, groups, &GroupDefect::Lacks { instance: &diff.resource.name, groups }));
    }
    findings.extend(balancer_lacks_group(check, context));
    findings
}

/// Reports instances that have a security group which is not desired for them.
pub(super) fn check_extra_attachments(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let resolved = GroupAnalysis::of(context).groups;
    let mut findings = Vec::new();
    for diff in attachment_diffs(context).iter().filter(|diff| !diff.unwanted.is_empty()) {
        let groups = &group_names(context, &diff.unwanted);
        let finding = diff.finding(check, groups, &GroupDefect::Carries { instance: &diff.resource.name, groups });
        findings.push(Finding { extent: Extent::of_groups(&resolved, &diff.unwanted, groups), ..finding });
    }
    findings.extend(balancer_carries_group(check, context, &resolved));
    findings
}

fn group_names(context: &CheckContext<'_>, ids: &[String]) -> Vec<String> {
    ids.iter().map(|id| group_name_or_id(context, id)).collect()
}

/// Reports a load balancer that refuses intended traffic because its own group is detached.
fn balancer_lacks_group(check: &Check, context: &CheckContext<'_>) -> Option<Finding> {
    let groups = GroupAnalysis::of(context).groups;
    let own = groups.id(ClusterGroup::LoadBalancer)?.to_owned();
    let balancer = groups.hosts.iter().find(|host| host.role == HostRole::Balancer && !host.groups.contains(&own))?;

    let reachability = context.reachability();
    let refused =
        reachability.delivery.requests(|one| one.cause == Cause::Groups(balancer.role) && one.effect == Effect::Drops);
    let packet = familiar_witness(
        context.network,
        &refused.intersection(&reachability.specified).difference(&reachability.ignored),
    )?;
    balancer_finding(check, context, &[own], Witness::blocked(packet))
}

/// Reports the further groups through which the load balancer admits unintended traffic.
fn balancer_carries_group(check: &Check, context: &CheckContext<'_>, groups: &ResolvedGroups<'_>) -> Option<Finding> {
    let mut ids = Vec::new();
    let mut excess = PacketSet::none();
    for id in groups.attached(HostRole::Balancer).others {
        let unintended = context.reachability().unintended(HostRole::Balancer);
        let admitted = groups.admitted(&[&id], Direction::In, &packets::all_addresses()).intersection(&unintended);
        if !admitted.is_empty() {
            excess = excess.union(&admitted);
            ids.push(id);
        }
    }

    let finding =
        balancer_finding(check, context, &ids, Witness::passing(familiar_witness(context.network, &excess)?))?;
    Some(Finding { extent: Extent::of_groups(groups, &ids, &group_names(context, &ids)), ..finding })
}

fn balancer_finding(check: &Check, context: &CheckContext<'_>, ids: &[String], witness: Witness) -> Option<Finding> {
    let key = ResourceKey::new(Kind::LoadBalancer, "main");
    let kept = context.compared.kept.get(&key)?;
    let instance = &kept.resource.name;
    let groups = &group_names(context, ids);
    let defect = if witness.passes {
        GroupDefect::Carries { instance, groups }
    } else {
        GroupDefect::Lacks { instance, groups }
    };

    let finding = check.finding(FindingSubject::kept(kept), &[format!("lb/{}", groups.join(","))], &defect);
    Some(Finding { witness: Some(witness), because: ids.to_vec(), desired: vec![key], ..finding })
}

/// Reports interfaces outside the cluster that use one of the cluster's security groups.
pub(super) fn check_foreign_interfaces(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let interfaces = context.snapshot.surroundings.interfaces.iter().flatten();
    let mut findings = Vec::new();
    for interface in interfaces.filter(|interface| !is_cluster_interface(context, interface)) {
        let used_groups = ClusterGroup::ALL.into_iter().filter(|group| {
            analysis.groups.id(*group).is_some_and(|id| interface.groups.iter().any(|attached_id| attached_id == id))
        });
        for group in used_groups {
            let address = interface.addresses.first().map(ToString::to_string).unwrap_or_default();
            let defect = GroupDefect::GuardsUnmanaged { group, interface, address: &address };
            let finding = check.finding(analysis.subject(group), &[format!("{group}/{address}")], &defect);
            findings.push(Finding { because: vec![interface.id.clone()], ..finding });
        }
    }
    findings
}

/// Whether the interface belongs to one of the cluster's instances or to its load balancer.
fn is_cluster_interface(context: &CheckContext<'_>, interface: &Interface) -> bool {
    let observed = &context.snapshot.observed;
    let is_of_instance =
        interface.instance.as_ref().is_some_and(|id| observed.of(Kind::Instance).any(|instance| instance.id == *id));
    let describes = |balancer: &str| interface.description.starts_with(&format!("ELB app/{balancer}/"));
    is_of_instance || observed.of(Kind::LoadBalancer).any(|balancer| describes(&balancer.name))
}
