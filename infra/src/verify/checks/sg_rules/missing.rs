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
use crate::verify::extent::Extent;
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
    intended: IntendedRule<'a>,
    /// Equivalent intended rules of other groups on the same interfaces.
    equivalents: Vec<IntendedRule<'a>>,
    attached: &'a AttachedGroups<'a>,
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
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            collect_missing_rules(&analysis, attached, direction, &mut missing_rules);
        }
    }
    missing_rules.iter().map(|missing| finding(missing.class.check(), &analysis, missing)).collect()
}

/// Classifies the intended rules whose traffic the attached groups block, and appends them to `missing_rules`.
fn collect_missing_rules<'a>(
    analysis: &GroupAnalysis<'a>,
    attached: &'a AttachedGroups<'a>,
    direction: Direction,
    missing_rules: &mut Vec<MissingRule<'a>>,
) {
    let blocked = blocked_rules(analysis, attached, direction);
    let first_appended = missing_rules.len();

    for (intended, packets) in &blocked {
        // Two groups on one interface may have the same intended rule. Either would allow the traffic.
        let appended = &mut missing_rules[first_appended..];
        if let Some(with_same_traffic) = appended.iter_mut().find(|other| other.intended.form == intended.form) {
            with_same_traffic.equivalents.push(intended.clone());
            continue;
        }

        let (class, packets) = classify(analysis, attached, direction, intended, packets, &blocked);
        missing_rules.push(MissingRule {
            class,
            intended: intended.clone(),
            equivalents: Vec::new(),
            attached,
            direction,
            packets,
        });
    }
}

/// Returns the class of an intended rule whose `packets` are blocked, and the packets to report. Two cases have classes
/// of their own: the sender blocks what the receiver is meant to accept, or gossip is blocked while replication works.
fn classify(
    analysis: &GroupAnalysis<'_>,
    attached: &AttachedGroups<'_>,
    direction: Direction,
    intended: &IntendedRule<'_>,
    packets: &PacketSet,
    all_blocked: &[(IntendedRule<'_>, PacketSet)],
) -> (MissingRuleClass, PacketSet) {
    let expected_by_peers = packets.intersection(&admitted_by_peers(analysis, attached));
    let is_replication_blocked = all_blocked.iter().any(|(other, _)| is_replication(analysis, other));
    if direction == Direction::Out && !expected_by_peers.is_empty() {
        (MissingRuleClass::OneWay, expected_by_peers)
    } else if is_gossip(analysis, intended) && !is_replication_blocked {
        (MissingRuleClass::Gossip, packets.clone())
    } else {
        (MissingRuleClass::Required, packets.clone())
    }
}

/// Returns each intended rule that is at least partly blocked, with the blocked packets.
pub(super) fn blocked_rules<'a>(
    analysis: &GroupAnalysis<'a>,
    attached: &AttachedGroups<'a>,
    direction: Direction,
) -> Vec<(IntendedRule<'a>, PacketSet)> {
    let member_addresses = attached.local_addresses();
    let ids: Vec<&str> =
        attached.ids.iter().map(|(_, id)| *id).chain(attached.others.iter().map(String::as_str)).collect();
    let has_unreadable_rule = analysis.groups.rules_of(&ids, direction).iter().any(|rule| rule.form.is_err());
    if has_unreadable_rule {
        return Vec::new();
    }

    let admitted = analysis.groups.admitted(&ids, direction, &member_addresses);
    let mut blocked = Vec::new();
    for intended in analysis.groups.intended_rules(&attached.groups, direction) {
        // A group that does not exist has one finding, rather than one for each of its rules.
        if analysis.groups.id(intended.rule.group).is_none() {
            continue;
        }
        let blocked_packets = intended.form.packets(direction, &member_addresses).difference(&admitted);
        if !blocked_packets.is_empty() {
            blocked.push((intended, blocked_packets));
        }
    }
    blocked
}

/// Whether the absence of this desired rule blocks any traffic.
pub(super) fn absence_blocks_traffic(analysis: &GroupAnalysis<'_>, key: &ResourceKey) -> bool {
    analysis.group_sets.iter().any(|attached| {
        DIRECTIONS.into_iter().any(|direction| {
            let blocked = blocked_rules(analysis, attached, direction);
            blocked.iter().any(|(intended, _)| analysis.desired_key(intended.rule).as_ref() == Some(key))
        })
    })
}

/// Returns the packets from the members of `sender` that any receiver's intended inbound rules accept.
fn admitted_by_peers(analysis: &GroupAnalysis<'_>, sender: &AttachedGroups<'_>) -> PacketSet {
    let mut accepted = PacketSet::none();
    for receiver in &analysis.group_sets {
        let receiver_addresses: Vec<_> = receiver.samples.iter().copied().map(ipnet::IpNet::from).collect();
        for intended in analysis.groups.intended_rules(&receiver.groups, Direction::In) {
            accepted = accepted.union(&intended.form.packets(Direction::In, &receiver_addresses));
        }
    }

    let from_sender = PacketSet::of(&[packets::PacketBlock::between(sender.local_addresses(), all_addresses())]);
    accepted.intersection(&from_sender)
}

const fn covers(range: PortRange, port: u16) -> bool {
    range.from <= port as i32 && port as i32 <= range.to
}

fn is_gossip(analysis: &GroupAnalysis<'_>, intended: &IntendedRule<'_>) -> bool {
    let port = analysis.context.network.ports().gossip;
    intended.rule.group == ClusterGroup::Nodes
        && intended.rule.direction == Direction::In
        && matches!(intended.rule.packets, ProtocolPorts::Udp(range) if covers(range, port))
}

fn is_replication(analysis: &GroupAnalysis<'_>, intended: &IntendedRule<'_>) -> bool {
    let port = analysis.context.network.ports().peer;
    intended.rule.group == ClusterGroup::Nodes
        && matches!(intended.rule.packets, ProtocolPorts::Tcp(range) if covers(range, port))
}

/// Reports a missing rule. Its repair creates the rule and its equivalents in the other attached groups.
fn finding(check: &Check, analysis: &GroupAnalysis<'_>, missing: &MissingRule<'_>) -> Finding {
    let rule = missing.intended.rule;
    let rules_to_create = std::iter::once(&missing.intended).chain(&missing.equivalents);
    let repair_keys: Vec<ResourceKey> =
        rules_to_create.filter_map(|intended| analysis.desired_key(intended.rule)).collect();
    let fallback_item = || format!("{}/{}/{}", rule.group, missing.direction, missing.intended.form.ports_label());
    let fingerprint_item = repair_keys.first().map_or_else(fallback_item, |key| key.role.clone());

    let defect = GroupDefect::Blocked { network: analysis.context.network, row: rule, missing: &repair_keys };
    let finding = check.finding(analysis.subject(rule.group), &[fingerprint_item], &defect);
    Finding {
        extent: Extent::of_missing(analysis.context.network, rule, missing.direction, &missing.packets),
        // Clusters from earlier releases lack the path MTU rule and still work.
        severity: if rule.packets == ProtocolPorts::TOO_LARGE { Severity::Low } else { check.severity },
        witness: analysis.sample_packet(missing.attached, missing.direction, &missing.packets).map(Witness::blocked),
        because: missing.attached.ids.iter().map(|(_, id)| (*id).to_owned()).collect(),
        desired: repair_keys,
        ..finding
    }
}
