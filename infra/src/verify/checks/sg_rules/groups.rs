//! Checks the security groups themselves and the form of their rules, rather than the traffic that they allow.
//!
//! Many findings are informational: the traffic is the same, but the rules mislead a reader.

use std::collections::BTreeMap;

use super::analysis::{DIRECTIONS, GroupAnalysis, peer_label};
use super::isolation;
use super::missing::absence_blocks_traffic;
use crate::network::{ClusterGroup, RulePeer};
use crate::observed::ObservedResource;
use crate::plan::StepAction;
use crate::resource::{DesiredResource, Direction, Kind, Reference, ResourceKey, Spec};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::{GroupDefect, NetworkDefect};
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject};
use crate::verify::layers::groups::{AttachedGroups, GroupRule, IntendedRule, RulePeerKind, RuleTraffic};
use packets::{PacketBlock, PacketSet};

/// AWS's default quota of rules per group and direction.
const RULE_QUOTA: usize = 60;
/// The rule count at which a group is reported, because another cluster-wide change would no longer fit.
const NEARLY_FULL_RULES: usize = 54;

/// Reports the VPC's default security group if it is not managed, or if it has any rules.
pub(super) fn check_default_group(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let is_default = |spec: &Spec| matches!(spec, Spec::SecurityGroup(group) if group.default);
    let Some(desired) = context.desired.iter().find(|resource| is_default(&resource.spec)) else { return Vec::new() };
    let managed_id = context.drift.ids.iter().find(|(key, _)| *key == desired.key).map(|(_, id)| id.clone());
    let Some(id) = managed_id else {
        return check_unmanaged_default_group(check, context, desired);
    };

    let is_rule_of_group = |spec: &Spec| match spec {
        Spec::SecurityGroupRule(rule) => rule.group == Reference::Id(id.clone()),
        _ => false,
    };
    let rules = context.snapshot.observed.of(Kind::SecurityGroupRule).filter(|found| is_rule_of_group(&found.spec));
    let rule_ids: Vec<String> = rules.map(|found| found.id.clone()).collect();
    if rule_ids.is_empty() {
        return Vec::new();
    }

    let names = ["the default group".to_owned()];
    let extent = Extent::of_groups(&GroupAnalysis::of(context).groups, std::slice::from_ref(&id), &names);

    // The group exists, so `missing` supplies only its kind and name.
    let subject = FindingSubject { id, ..FindingSubject::missing(desired) };
    let finding = check.finding(subject, &["default"], &GroupDefect::DefaultHasRules { rules: &rule_ids });
    vec![Finding { because: rule_ids, extent, ..finding }]
}

/// Reports that the default group is not managed. A Terraform file may omit it, but AWS creates it anyway, with rules.
fn check_unmanaged_default_group(check: &Check, context: &CheckContext<'_>, desired: &DesiredResource) -> Vec<Finding> {
    let steps = &context.drift.steps;
    let creates_vpc =
        steps.iter().any(|step| step.kind() == Kind::Vpc && matches!(step.action, StepAction::Create { .. }));
    let has_step_for_group = steps.iter().any(|step| step.key == desired.key);
    // A missing VPC is reported instead of its group. Without a planned step, the group needs no repair.
    if creates_vpc || !has_step_for_group {
        return Vec::new();
    }
    let finding = check.finding(FindingSubject::missing(desired), &["default"], &GroupDefect::DefaultUnmanaged);
    vec![Finding { desired: vec![desired.key.clone()], ..finding }]
}

/// Reports the desired groups that do not exist, which are those that the plan would create.
pub(super) fn check_missing_groups(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    // No group can exist without the VPC, whose absence is reported instead.
    if analysis.create_steps().any(|step| step.kind() == Kind::Vpc) {
        return Vec::new();
    }

    let groups = analysis
        .create_steps()
        .filter(|step| step.kind() == Kind::SecurityGroup)
        .filter_map(|step| context.resource(Kind::SecurityGroup, &step.key.role));
    // `check_default_group` reports the VPC's default group.
    let groups = groups.filter(|group| !matches!(&group.spec, Spec::SecurityGroup(group) if group.default));
    let finding = |group: &DesiredResource| {
        let defect = NetworkDefect::Missing { name: &group.name };
        let finding = check.finding(FindingSubject::missing(group), &[&group.key.role], &defect);
        Finding { desired: vec![group.key.clone()], ..finding }
    };
    groups.map(finding).collect()
}

/// Reports groups with the cluster's tag that neither match nor duplicate a desired group.
pub(super) fn check_orphaned_groups(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let observed = &context.snapshot.observed;
    let cluster_groups =
        observed.of(Kind::SecurityGroup).filter(|found| found.cluster() == Some(observed.cluster.as_str()));
    let desired_roles: Vec<&str> = context
        .desired
        .iter()
        .filter(|resource| resource.key.kind == Kind::SecurityGroup)
        .map(|resource| resource.key.role.as_str())
        .collect();

    let orphans = cluster_groups.filter(|found| {
        let is_default = matches!(&found.spec, Spec::SecurityGroup(group) if group.default);
        let matches_desired = context.drift.ids.iter().any(|(_, id)| *id == found.id);
        let is_duplicate = found.role().is_some_and(|role| desired_roles.contains(&role));
        !is_default && !matches_desired && !is_duplicate
    });

    let finding = |found: &ObservedResource| {
        let role = found.role().unwrap_or("without a role");
        let defect = GroupDefect::Orphan { group: found, role };
        let finding = check.finding(FindingSubject::of(found), &[format!("{role}/{}", found.name)], &defect);
        Finding { because: vec![found.id.clone()], ..finding }
    };
    orphans.map(finding).collect()
}

pub(super) fn check_rule_quota(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings = Vec::new();
    for (group, id) in analysis.group_sets.iter().flat_map(|attached| attached.ids.iter().copied()) {
        for direction in DIRECTIONS {
            let count = analysis.groups.rules_of(&[id], direction).len();
            if count < NEARLY_FULL_RULES {
                continue;
            }
            let defect = GroupDefect::NearlyFull { group, direction, count, quota: RULE_QUOTA };
            let finding = check.finding(analysis.subject(group), &[format!("{group}/{direction}")], &defect);
            let extent = Extent::of_count(NEARLY_FULL_RULES + 1, count, "rules");
            findings.push(Finding { because: vec![id.to_owned()], extent, ..finding });
        }
    }
    findings
}

/// Reports rules whose peer is a security group that no longer exists.
pub(super) fn check_stale_references(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings = Vec::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            let rules = analysis.rules(attached, direction).into_iter();
            for (group, rule) in rules.filter(|(_, rule)| rule.peer == RulePeerKind::Gone) {
                let fingerprint_item = format!("{group}/{direction}/{}", rule.ports_label());
                let defect = GroupDefect::PeerIsGone { group, ports: &rule.describe_ports(), rule: rule.id };
                let finding = check.finding(analysis.subject(group), &[fingerprint_item], &defect);
                findings.push(Finding { because: vec![rule.id.to_owned()], ..finding });
            }
        }
    }
    findings
}

/// Reports rules that can be revoked because other rules allow the same traffic.
pub(super) fn check_redundant_rules(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings = Vec::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            for (group, rule) in find_redundant_rules(&analysis, attached, direction) {
                // The check that evaluates each group in isolation may already blame this rule.
                let is_reported_elsewhere =
                    isolation::has_finding(context, |finding| finding.because.iter().any(|id| id == rule.id));
                if is_reported_elsewhere {
                    continue;
                }

                let peer = &peer_label(rule);
                let fingerprint_item = format!("{group}/{direction}/{}/{peer}", rule.ports_label());
                let defect =
                    GroupDefect::Redundant { group, direction, ports: &rule.describe_ports(), peer, rule: rule.id };
                let finding = check.finding(analysis.subject(group), &[fingerprint_item], &defect);
                findings.push(Finding { because: vec![rule.id.to_owned()], ..finding });
            }
        }
    }
    findings
}

/// Returns rules that can all be revoked together without blocking any packet. Excludes desired rules, and rules that
/// allow unintended traffic, which other checks report.
fn find_redundant_rules<'j, 'a>(
    analysis: &'j GroupAnalysis<'a>,
    attached: &AttachedGroups<'a>,
    direction: Direction,
) -> Vec<(ClusterGroup, &'j GroupRule<'a>)> {
    let member_addresses = attached.local_addresses();
    let intended = analysis.intended(attached, direction);
    let readable_rules = analysis.rules(attached, direction).into_iter().filter_map(|(group, rule)| {
        let traffic = rule.form.as_ref().ok()?;
        Some((group, rule, traffic))
    });

    let (candidates, always_kept): (Vec<_>, Vec<_>) = readable_rules.partition(|(_, rule, traffic)| {
        !analysis.is_desired(rule.id) && traffic.packets(direction, &member_addresses).difference(&intended).is_empty()
    });
    let kept_blocks: Vec<PacketBlock> =
        always_kept.iter().map(|(_, _, traffic)| traffic.block(direction, &member_addresses)).collect();

    let candidate_packets: Vec<PacketSet> =
        candidates.iter().map(|(_, _, traffic)| traffic.packets(direction, &member_addresses)).collect();
    let redundant = redundant_indices(&candidate_packets, PacketSet::of(&kept_blocks));
    redundant.into_iter().map(|index| candidates[index]).map(|(group, rule, _)| (group, rule)).collect()
}

/// Returns the indices of the candidate rules whose packets other rules allow too. Each is compared with the rules kept
/// so far and with all later candidates, so one of two equal rules is kept.
fn redundant_indices(candidate_packets: &[PacketSet], mut allowed_by_kept: PacketSet) -> Vec<usize> {
    let allowed_after_candidate = suffix_unions(candidate_packets);
    let mut redundant = Vec::new();
    for (index, rule_packets) in candidate_packets.iter().enumerate() {
        let allowed_later = &allowed_after_candidate[index];
        // A rule that allows no packets would pass the test below, although it repeats no other rule.
        if rule_packets.is_empty() {
            continue;
        }
        let allowed_only_by_rule = rule_packets.difference(&allowed_by_kept).difference(allowed_later);
        if allowed_only_by_rule.is_empty() {
            redundant.push(index);
        } else {
            allowed_by_kept = allowed_by_kept.union(rule_packets);
        }
    }

    redundant
}

/// Returns, at each index, the union of all sets after that index. This avoids slow pairwise comparisons.
fn suffix_unions(packets: &[PacketSet]) -> Vec<PacketSet> {
    let mut unions = vec![PacketSet::none(); packets.len()];
    for index in (1..packets.len()).rev() {
        unions[index - 1] = unions[index].union(&packets[index]);
    }
    unions
}

/// Reports rules that allow members by their single addresses where the intended rule names their security group.
pub(super) fn check_per_address_rules(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings: BTreeMap<String, Finding> = BTreeMap::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            // The rules of one group for the same ports share a finding, which lists their ids.
            for (group, rule, traffic) in find_per_address_rules(&analysis, attached, direction) {
                let fingerprint_item = format!("{group}/{direction}/{}", traffic.ports_label());
                let defect = GroupDefect::SingleAddresses { group, ports: traffic };
                let finding = findings
                    .entry(fingerprint_item.clone())
                    .or_insert_with(|| check.finding(analysis.subject(group), &[fingerprint_item], &defect));
                finding.because.push(rule.id.to_owned());
            }
        }
    }

    findings.into_values().collect()
}

/// Returns the rules that are not desired and allow a single member of a group that an intended rule names.
fn find_per_address_rules<'j, 'a>(
    analysis: &'j GroupAnalysis<'a>,
    attached: &AttachedGroups<'a>,
    direction: Direction,
) -> Vec<(ClusterGroup, &'j GroupRule<'a>, &'j RuleTraffic)> {
    let intended_rules = analysis.groups.intended_rules(&attached.groups, direction);
    let is_per_address =
        |traffic: &RuleTraffic| intended_rules.iter().any(|intended| allows_single_member(intended, traffic));
    let mut per_address_rules = Vec::new();
    for (group, rule) in analysis.rules(attached, direction) {
        if let Ok(traffic) = &rule.form
            && !analysis.is_desired(rule.id)
            && is_per_address(traffic)
        {
            per_address_rules.push((group, rule, traffic));
        }
    }
    if per_address_rules.is_empty() {
        return Vec::new();
    }

    // A rule that is also redundant is left to `check_redundant_rules`.
    let redundant_ids: Vec<&str> =
        find_redundant_rules(analysis, attached, direction).iter().map(|(_, rule)| rule.id).collect();
    per_address_rules.retain(|(_, rule, _)| !redundant_ids.contains(&rule.id));
    per_address_rules
}

/// Whether the rule allows a single member address of the group that the intended rule names.
fn allows_single_member(row: &IntendedRule<'_>, traffic: &RuleTraffic) -> bool {
    let single = traffic.remotes.iter().all(|remote| remote.prefix_len() == remote.max_prefix_len());
    let member = traffic.remotes.iter().all(|remote| row.form.remotes.contains(remote));
    !matches!(row.rule.other, RulePeer::Cidr(_)) && single && member && row.form.overlaps_ports(traffic)
}

pub(super) fn check_descriptions(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in context.drift.steps.iter().filter(|step| step.kind() == Kind::SecurityGroupRule) {
        let StepAction::Update { id, changes, .. } = &step.action else { continue };
        let Some(change) = changes.iter().find(|change| change.field == "description") else { continue };
        let resource = FindingSubject { kind: Some(Kind::SecurityGroupRule), id: id.clone(), name: step.name.clone() };
        let finding = check.finding(resource, &[&step.key.role], &GroupDefect::Description { rule: &step.key, change });
        findings.push(Finding { because: vec![id.clone()], desired: vec![step.key.clone()], ..finding });
    }
    findings
}

/// Reports desired rules that are missing although their traffic passes, because other rules allow it.
pub(super) fn check_equivalent_rules(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings = Vec::new();
    for step in analysis.create_steps().filter(|step| step.kind() == Kind::SecurityGroupRule) {
        let Some(group) = find_cluster_group(context, &step.key) else { continue };
        let is_reported_elsewhere = absence_blocks_traffic(&analysis, &step.key)
            || isolation::has_finding(context, |finding| finding.desired.contains(&step.key));
        let is_group_missing = analysis.groups.id(group).is_none();
        if is_group_missing || is_reported_elsewhere {
            continue;
        }
        let finding =
            check.finding(analysis.subject(group), &[&step.key.role], &GroupDefect::Equivalent { rule: &step.key });
        findings.push(Finding { desired: vec![step.key.clone()], ..finding });
    }
    findings
}

fn find_cluster_group(context: &CheckContext<'_>, key: &ResourceKey) -> Option<ClusterGroup> {
    let resource = context.desired.iter().find(|resource| resource.key == *key)?;
    let Spec::SecurityGroupRule(rule) = &resource.spec else { return None };
    let Reference::Key(group) = &rule.group else { return None };
    ClusterGroup::ALL.into_iter().find(|candidate| candidate.role() == group.role)
}
