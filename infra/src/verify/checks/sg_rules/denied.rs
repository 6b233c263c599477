//! Applies the `denied` rows of cluster.yaml to the rules that can change without notice: those of extra groups, and
//! those with a prefix list.
//!
//! A waiver of such a group or list accepts whatever it admits. These findings are separate, so that it does not accept
//! what the operator has forbidden. `extra` names the row that any other rule violates.

use std::collections::BTreeMap;

use packets::{PacketSet, all_addresses};

use super::analysis::GroupAnalysis;
use super::extra_groups::{extra_group_ids, host_label, host_subject, unread_finding};
use super::members::group_name_or_id;
use crate::network::DeniedTraffic;
use crate::resource::Direction;
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::GroupDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, Witness};
use crate::verify::layers::groups::{GroupRule, RulePeerKind, RuleTraffic};
use crate::verify::layers::hosts::Host;
use crate::verify::layers::subnet_acls::familiar_witness;

pub(super) fn check_denied_rows(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    // The interfaces of one instance share a finding if they have the same groups.
    let mut findings = BTreeMap::new();
    for host in &analysis.groups.hosts {
        let rows = host.role.intended_groups().iter().flat_map(|group| analysis.groups.denied(*group));
        for (row, forbidden) in rows {
            for finding in check_row(check, &analysis, host, row, &forbidden) {
                findings.insert(finding.fingerprint.clone(), finding);
            }
        }
    }
    findings.into_values().collect()
}

/// Returns a finding for each group of the host that violates the row, and one if its extra groups are not all known.
fn check_row(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    host: &Host,
    row: &DeniedTraffic,
    forbidden: &PacketSet,
) -> Vec<Finding> {
    let extra_ids = extra_group_ids(&analysis.groups, host);
    let may_violate = |ports: &RuleTraffic| ports.packets(Direction::In, &all_addresses()).overlaps(forbidden);
    let mut findings = Vec::from_iter(unread_finding(check, analysis, host, may_violate));

    for id in &host.groups {
        let is_extra = extra_ids.contains(&id.as_str());
        let mut rules = analysis.groups.rules_of(&[id], Direction::In);
        rules.retain(|rule| (is_extra || rule.peer == RulePeerKind::List) && rule.form.as_ref().is_ok_and(may_violate));
        if rules.is_empty() {
            continue;
        }

        let mut finding = violation(check, analysis, host, row, forbidden, &rules);
        if !is_extra {
            finding.suppressed_by = vec![format!("{}/", super::PREFIX_LIST.id)];
        }
        findings.push(finding);
    }
    findings
}

/// Reports the `rules` of one group that admit `forbidden` packets to a host.
fn violation(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    host: &Host,
    row: &DeniedTraffic,
    forbidden: &PacketSet,
    rules: &[&GroupRule<'_>],
) -> Finding {
    let context = analysis.context;
    let group = &group_name_or_id(context, rules[0].group);
    let admitted = rules.iter().flat_map(|rule| &rule.form).map(|form| form.block(Direction::In, &host.addresses));
    let packets = PacketSet::of(&admitted.collect::<Vec<_>>()).intersection(forbidden);

    // The extra group may be another of the cluster's own, whose rules are needed where it belongs.
    let ids: Vec<String> =
        rules.iter().filter(|rule| !analysis.is_desired(rule.id)).map(|rule| rule.id.to_owned()).collect();
    let subject = host_subject(context, host);
    let defect = GroupDefect::Denied { host: &subject.name, group, reason: &row.reason, rules: &ids };
    let item = format!("{}/{group}/{}", host_label(context, host), row_label(row));

    let finding = check.finding(subject.clone(), &[item], &defect);
    Finding {
        witness: familiar_witness(context.network, &packets).map(Witness::passing),
        extent: rules.iter().map(|rule| Extent::of_admitted(rule, &packets)).collect(),
        because: ids,
        ..finding
    }
}

fn row_label(row: &DeniedTraffic) -> String {
    format!("{}/from/{}", RuleTraffic::of_packets(row.packets, Vec::new()).ports_label(), row.row.from)
}
