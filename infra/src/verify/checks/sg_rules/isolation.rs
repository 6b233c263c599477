//! Evaluates each security group in isolation from the other groups that its members currently have.
//!
//! The cluster's instances have two groups, so one can mask a rule that is missing from the other. The defect appears
//! only when an instance has just one of them. Other checks report defects that already affect traffic.

use super::analysis::{DIRECTIONS, GroupAnalysis, peer_label};
use super::extra;
use super::missing::blocked_rules;
use crate::resource::Direction;
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::{GroupDefect, RulesToRevoke};
use crate::verify::finding::Finding;
use crate::verify::layers::groups::{AttachedGroups, MemberScope, ResolvedGroups};
use packets::PacketSet;

pub(super) fn check_groups_in_isolation(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    context.memo.alone.get_or_init(|| all_findings(check, context)).clone()
}

/// Whether this check has a finding that satisfies the predicate.
pub(super) fn has_finding(context: &CheckContext<'_>, which: impl Fn(&Finding) -> bool) -> bool {
    context.memo.alone.get_or_init(|| all_findings(&super::GROUP_IN_ISOLATION, context)).iter().any(which)
}

fn all_findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let with_future_members =
        ResolvedGroups::with_scope(MemberScope::WithFuture, context.network, context.snapshot, context.drift);
    let mut findings = Vec::new();
    for unit in &analysis.units {
        for direction in DIRECTIONS {
            findings.extend(find_masked_missing_rules(check, &analysis, unit, direction));
            findings.extend(find_dormant_extra_rules(check, &analysis, &with_future_members, unit, direction));
        }
    }
    findings
}

/// Reports intended traffic that only another group's rules allow.
fn find_masked_missing_rules(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    unit: &AttachedGroups<'_>,
    direction: Direction,
) -> Vec<Finding> {
    let blocked_by_all_groups = blocked_rules(analysis, unit, direction);
    let locals = unit.local_addresses();
    let mut findings = Vec::new();
    for (group, id) in &unit.ids {
        let rules = analysis.groups.rules_of(&[*id], direction);
        // An unreadable rule might allow anything, so no rule is known to be missing.
        if rules.iter().any(|rule| rule.form.is_err()) {
            continue;
        }

        let admitted = analysis.groups.admitted(&[*id], direction, &locals);
        for row in analysis.groups.intended_rules(&[*group], direction) {
            let passes = row.form.packets(direction, &locals).difference(&admitted).is_empty();
            // Traffic that the groups block even together is reported by `missing`.
            if passes || blocked_by_all_groups.iter().any(|(other, _)| std::ptr::eq(other.rule, row.rule)) {
                continue;
            }

            let Some(key) = analysis.key(row.rule) else { continue };
            let missing = std::slice::from_ref(&key);
            let defect = GroupDefect::ByOtherGroup { network: analysis.context.network, row: row.rule, missing };
            let finding = check.finding(analysis.subject(*group), &[&key.role], &defect);
            findings.push(Finding { because: vec![(*id).to_owned()], desired: vec![key], ..finding });
        }
    }

    findings
}

/// Reports rules that allow traffic intended only for another group, or from a group that was not specified.
fn find_dormant_extra_rules(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    with_future_members: &ResolvedGroups<'_>,
    unit: &AttachedGroups<'_>,
    direction: Direction,
) -> Vec<Finding> {
    let locals = unit.local_addresses();
    let mut findings = Vec::new();
    for (group, id) in &unit.ids {
        // Two groups with the same members would look alike as peers. `with_future_members` tells them apart by giving
        // each an imaginary member that has only that group.
        let rows = with_future_members.intended_rules(&[*group], direction);
        let intended = PacketSet::of(&rows.iter().map(|row| row.form.block(direction, &locals)).collect::<Vec<_>>());

        for rule in with_future_members.rules_of(&[*id], direction) {
            let Ok(form) = &rule.form else { continue };
            let extra = form.packets(direction, &locals).difference(&intended);
            if extra.is_empty() || extra::is_reported(analysis.context, rule.id) {
                continue;
            }

            let group = *group;
            let peer = &peer_label(rule);
            let because = vec![rule.id.to_owned()];
            // Missing rules whose traffic depends on this one must be authorised before it is revoked.
            let desired =
                extra::masked_missing_rules(analysis, unit, &[group], direction, &form.packets(direction, &locals));
            let rules = RulesToRevoke { ids: &because, first: &desired };
            let defect = GroupDefect::Dormant { group, direction, ports: form, peer, rules };
            let finding = check.finding(
                analysis.subject(group),
                &[format!("{group}/{direction}/{}/{peer}", form.ports_label())],
                &defect,
            );
            findings.push(Finding { because, desired, ..finding });
        }
    }

    findings
}
