//! Evaluates each security group in isolation from the other groups that its members currently have.
//!
//! The cluster's instances have two groups, so one can mask a rule that is missing from the other. The defect appears
//! only when an instance has just one of them. Other checks report defects that already affect traffic.

use super::analysis::{DIRECTIONS, GroupAnalysis, peer_label};
use super::extra;
use super::missing::blocked_rules;
use crate::network::ClusterGroup;
use crate::resource::Direction;
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::{GroupDefect, RulesToRevoke};
use crate::verify::extent::Extent;
use crate::verify::finding::Finding;
use crate::verify::layers::groups::{
    AttachedGroups, GroupRule, MemberScope, ResolvedGroups, RulePeerKind, RuleTraffic,
};
use packets::PacketSet;

pub(super) fn check_groups_in_isolation(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    context.memo.alone.get_or_init(|| all_findings(check, context)).clone()
}

/// Whether this check has a finding that satisfies the predicate.
pub(super) fn has_finding(context: &CheckContext<'_>, which: impl Fn(&Finding) -> bool) -> bool {
    context.memo.alone.get_or_init(|| all_findings(&super::GROUP_IN_ISOLATION, context)).iter().any(which)
}

/// Reports the missing and the extra rules that will affect traffic once an instance has only one of its groups.
fn all_findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    // This view gives each group an imaginary member that has no other group.
    let with_future_members =
        ResolvedGroups::with_scope(MemberScope::WithFuture, context.network, context.snapshot, context.drift);
    let mut findings = Vec::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            findings.extend(find_masked_missing_rules(check, &analysis, attached, direction));
            findings.extend(find_dormant_extra_rules(check, &analysis, &with_future_members, attached, direction));
        }
    }
    findings
}

/// Reports intended traffic that only another group's rules allow.
fn find_masked_missing_rules(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    attached: &AttachedGroups<'_>,
    direction: Direction,
) -> Vec<Finding> {
    let blocked_by_all_groups = blocked_rules(analysis, attached, direction);
    let member_addresses = attached.local_addresses();
    let mut findings = Vec::new();
    for (group, id) in &attached.ids {
        let rules = analysis.groups.rules_of(&[*id], direction);
        // An unreadable rule might allow anything, so no rule is known to be missing.
        if rules.iter().any(|rule| rule.form.is_err()) {
            continue;
        }

        let admitted = analysis.groups.admitted(&[*id], direction, &member_addresses);
        for intended in analysis.groups.intended_rules(&[*group], direction) {
            let refused = intended.form.packets(direction, &member_addresses).difference(&admitted);
            if refused.is_empty() {
                continue;
            }
            // The `missing` module reports traffic that no other group allows either.
            if blocked_by_all_groups.iter().any(|(blocked, _)| std::ptr::eq(blocked.rule, intended.rule)) {
                continue;
            }

            let Some(key) = analysis.desired_key(intended.rule) else { continue };
            let missing = std::slice::from_ref(&key);
            let defect = GroupDefect::ByOtherGroup { network: analysis.context.network, row: intended.rule, missing };
            let finding = check.finding(analysis.subject(*group), &[&key.role], &defect);
            let extent = Extent::of_missing(analysis.context.network, intended.rule, direction, &refused);
            findings.push(Finding { because: vec![(*id).to_owned()], desired: vec![key], extent, ..finding });
        }
    }

    findings
}

/// Reports rules that allow traffic intended only for another group, or from a group that was not specified.
/// They are dormant: they allow nothing unintended until the groups' members change.
fn find_dormant_extra_rules(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    with_future_members: &ResolvedGroups<'_>,
    attached: &AttachedGroups<'_>,
    direction: Direction,
) -> Vec<Finding> {
    let member_addresses = attached.local_addresses();
    let mut findings = Vec::new();
    for (group, id) in &attached.ids {
        // Two groups with the same members would look alike as peers. `with_future_members` separates them by giving
        // each an imaginary member that has only that group.
        let intended_rules = with_future_members.intended_rules(&[*group], direction);
        let intended_blocks: Vec<_> =
            intended_rules.iter().map(|rule| rule.form.block(direction, &member_addresses)).collect();
        let intended = PacketSet::of(&intended_blocks);

        for rule in with_future_members.rules_of(&[*id], direction) {
            let Ok(traffic) = &rule.form else { continue };
            let allowed = traffic.packets(direction, &member_addresses);
            let unintended = allowed.difference(&intended);
            if unintended.is_empty() || extra::is_reported(analysis.context, rule.id) {
                continue;
            }

            findings.push(dormant_rule_finding(check, analysis, attached, direction, *group, rule, traffic));
        }
    }

    findings
}

/// Reports a rule of `group` that will allow unintended traffic once the groups' members change.
fn dormant_rule_finding(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    attached: &AttachedGroups<'_>,
    direction: Direction,
    group: ClusterGroup,
    rule: &GroupRule<'_>,
    traffic: &RuleTraffic,
) -> Finding {
    let allowed = traffic.packets(direction, &attached.local_addresses());
    let peer = &peer_label(rule);
    let rule_ids = vec![rule.id.to_owned()];
    // Missing rules whose traffic depends on this one must be authorised before it is revoked.
    let replacements = extra::masked_missing_rules(analysis, attached, &[group], direction, &allowed);
    let rules = RulesToRevoke { ids: &rule_ids, replacements: &replacements };

    let defect = GroupDefect::Dormant { group, direction, ports: traffic, peer, rules };
    let finding = check.finding(
        analysis.subject(group),
        &[format!("{group}/{direction}/{}/{peer}", traffic.ports_label())],
        &defect,
    );
    let extent = Extent::of_rules((rule.peer == RulePeerKind::List).then_some(rule));
    Finding { because: rule_ids, desired: replacements, extent, ..finding }
}
