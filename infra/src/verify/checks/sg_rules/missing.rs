//! Finds intended traffic that security groups block, and puts each affected rule in exactly one class.
//!
//! An intended rule is missing if no group on the same interfaces allows one of its packets. An unreadable rule might
//! allow anything, so it is reported as unknown elsewhere and suppresses these findings. The rules of a missing group
//! are covered by that group's finding.

use super::analysis::{DIRECTIONS, GroupAnalysis};
use crate::network::{ClusterGroup, ProtocolPorts};
use crate::resource::{Direction, PortRange, ResourceKey};
use crate::verify::check::{Check, CheckContext, FindingCache};
use crate::verify::defects::GroupDefect;
use crate::verify::finding::{Finding, Severity, Witness};
use crate::verify::layers::groups::{AttachedGroups, IntendedRule};
use packets::{PacketSet, all_addresses};

/// The class of a missing rule, which selects the check that reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MissingRuleClass {
    /// Gossip is blocked while replication is allowed.
    Gossip,
    /// The sender's group blocks traffic that the receiver's group is meant to allow.
    OneWay,
    /// Intended traffic is blocked in a way that fits no other class.
    Required,
}

/// An intended rule whose traffic is at least partly blocked.
struct MissingRule<'a> {
    class: MissingRuleClass,
    row: IntendedRule<'a>,
    /// Equivalent intended rules of other groups on the same interfaces.
    same: Vec<IntendedRule<'a>>,
    unit: &'a AttachedGroups<'a>,
    direction: Direction,
    /// The blocked packets.
    packets: PacketSet,
}

impl MissingRuleClass {
    /// Returns the check that reports this class.
    const fn check(self) -> &'static Check {
        match self {
            Self::Gossip => &super::GOSSIP,
            Self::OneWay => &super::BLOCKED_EGRESS,
            Self::Required => &super::REQUIRED_FLOW,
        }
    }
}

/// Returns one check's findings about missing rules.
pub(super) fn findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    FindingCache::findings_for(check, &context.memo.missing_rules, || all_findings(context))
}

/// Computes the findings for every class of missing rule.
fn all_findings(context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut missing_rules = Vec::new();
    for unit in &analysis.units {
        for direction in DIRECTIONS {
            collect_missing_rules(&analysis, unit, direction, &mut missing_rules);
        }
    }
    missing_rules.iter().map(|missing| finding(missing.class.check(), &analysis, missing)).collect()
}

fn collect_missing_rules<'a>(
    analysis: &GroupAnalysis<'a>,
    unit: &'a AttachedGroups<'a>,
    direction: Direction,
    missing_rules: &mut Vec<MissingRule<'a>>,
) {
    let blocked = blocked_rules(analysis, unit, direction);
    let first_of_unit = missing_rules.len();

    for (row, packets) in &blocked {
        // Two groups on one interface may have the same intended rule. Either would allow the traffic.
        if let Some(equivalent) = missing_rules[first_of_unit..].iter_mut().find(|other| other.row.form == row.form) {
            equivalent.same.push(row.clone());
            continue;
        }

        // Two cases have checks of their own: the sender blocks what the receiver is meant to accept, or gossip is
        // blocked while replication works.
        let expected_by_peers = packets.intersection(&admitted_by_peers(analysis, unit));
        let (class, packets) = if direction == Direction::Out && !expected_by_peers.is_empty() {
            (MissingRuleClass::OneWay, expected_by_peers)
        } else if is_gossip(analysis, row) && !blocked.iter().any(|(other, _)| is_replication(analysis, other)) {
            (MissingRuleClass::Gossip, packets.clone())
        } else {
            (MissingRuleClass::Required, packets.clone())
        };
        missing_rules.push(MissingRule { class, row: row.clone(), same: Vec::new(), unit, direction, packets });
    }
}

/// Returns each intended rule that is at least partly blocked, with the blocked packets.
pub(super) fn blocked_rules<'a>(
    analysis: &GroupAnalysis<'a>,
    unit: &AttachedGroups<'a>,
    direction: Direction,
) -> Vec<(IntendedRule<'a>, PacketSet)> {
    let locals = unit.local_addresses();
    let ids: Vec<&str> = unit.ids.iter().map(|(_, id)| *id).collect();
    let has_unreadable_rule = analysis.groups.rules_of(&ids, direction).iter().any(|rule| rule.form.is_err());
    if has_unreadable_rule {
        return Vec::new();
    }
    let admitted = analysis.groups.admitted(&ids, direction, &locals);
    let rows = analysis.groups.intended_rules(&unit.groups, direction).into_iter();
    // A group that does not exist has one finding, rather than one for each of its rules.
    let rows = rows.filter(|row| analysis.groups.id(row.rule.group).is_some());
    let blocked = rows.map(|row| {
        let packets = row.form.packets(direction, &locals).difference(&admitted);
        (row, packets)
    });
    blocked.filter(|(_, packets)| !packets.is_empty()).collect()
}

/// Whether the absence of this desired rule blocks any traffic.
pub(super) fn absence_blocks_traffic(analysis: &GroupAnalysis<'_>, key: &ResourceKey) -> bool {
    analysis.units.iter().any(|unit| {
        DIRECTIONS.into_iter().any(|direction| {
            let blocked = blocked_rules(analysis, unit, direction);
            blocked.iter().any(|(row, _)| analysis.key(row.rule).as_ref() == Some(key))
        })
    })
}

/// Returns the packets from this unit that some unit is intended to accept.
fn admitted_by_peers(analysis: &GroupAnalysis<'_>, unit: &AttachedGroups<'_>) -> PacketSet {
    let locals = unit.local_addresses();
    let from_unit = PacketSet::of(&[packets::PacketBlock::between(locals, all_addresses())]);
    let accepted_per_unit = analysis.units.iter().map(|receiver| {
        let destinations: Vec<_> = receiver.samples.iter().copied().map(ipnet::IpNet::from).collect();
        let rows = analysis.groups.intended_rules(&receiver.groups, Direction::In);
        rows.iter().fold(PacketSet::none(), |total, row| total.union(&row.form.packets(Direction::In, &destinations)))
    });
    accepted_per_unit.fold(PacketSet::none(), |total, accepted| total.union(&accepted)).intersection(&from_unit)
}

const fn covers(range: PortRange, port: u16) -> bool {
    range.from <= port as i32 && port as i32 <= range.to
}

fn is_gossip(analysis: &GroupAnalysis<'_>, row: &IntendedRule<'_>) -> bool {
    let port = analysis.context.network.ports().gossip;
    row.rule.group == ClusterGroup::Nodes
        && row.rule.direction == Direction::In
        && matches!(row.rule.packets, ProtocolPorts::Udp(range) if covers(range, port))
}

fn is_replication(analysis: &GroupAnalysis<'_>, row: &IntendedRule<'_>) -> bool {
    let port = analysis.context.network.ports().peer;
    row.rule.group == ClusterGroup::Nodes
        && matches!(row.rule.packets, ProtocolPorts::Tcp(range) if covers(range, port))
}

fn finding(check: &Check, analysis: &GroupAnalysis<'_>, missing: &MissingRule<'_>) -> Finding {
    let row = missing.row.rule;
    let equivalent_rows = std::iter::once(&missing.row).chain(&missing.same);
    let desired: Vec<ResourceKey> = equivalent_rows.filter_map(|row| analysis.key(row.rule)).collect();
    let fallback_item = || format!("{}/{}/{}", row.group, missing.direction, missing.row.form.ports_label());
    let item = desired.first().map_or_else(fallback_item, |key| key.role.clone());
    let defect = GroupDefect::Blocked { network: analysis.context.network, row, missing: &desired };
    let finding = check.finding(analysis.subject(row.group), &[item], &defect);
    Finding {
        // Clusters from earlier releases lack the path MTU rule and still work.
        severity: if row.packets == ProtocolPorts::TOO_LARGE { Severity::Low } else { check.severity },
        witness: analysis.sample_packet(missing.unit, missing.direction, &missing.packets).map(Witness::blocked),
        because: missing.unit.ids.iter().map(|(_, id)| (*id).to_owned()).collect(),
        desired,
        ..finding
    }
}
