//! Finds security group rules that allow unintended traffic, and puts each in exactly one class.
//!
//! A rule is extra if it allows a packet that is not intended for its group's interfaces, however it is written. The
//! first matching class applies, so one defect gives one finding. Rules that together open a port to the internet share
//! a finding.

use std::collections::BTreeMap;

use super::analysis::{DIRECTIONS, GroupAnalysis, peer_label};
use super::world;
use crate::network::ClusterGroup;
use crate::resource::{Direction, Peer, ResourceKey};
use crate::verify::check::{Check, CheckContext, FindingCache};
use crate::verify::defects::{GroupDefect, IntendedTraffic, RulesToRevoke};
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, Severity, Witness};
use crate::verify::layers::groups::{AttachedGroups, GroupRule, RulePeerKind, RuleTraffic};
use packets::{ICMP, ICMP_V6, PacketBlock, PacketSet, TCP, UDP, all_addresses};

/// Remote administration ports: SSH, Telnet, RDP, VNC and WinRM.
const ADMINISTRATION_PORTS: [u16; 6] = [22, 23, 3389, 5900, 5985, 5986];
/// The number of unprivileged ports. A range of this size counts as all ports.
const ALL_PORTS_THRESHOLD: usize = 64_512;

/// The class of an extra rule, which selects the check that reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExtraRuleClass {
    Ipv6,
    /// The peer is a prefix list.
    List,
    /// The peer is a security group outside the cluster.
    Foreign,
    /// The rule covers all ports or all protocols.
    Everything,
    /// The rule covers a remote administration port.
    Administration,
    /// The rule admits the internet, alone or together with other rules.
    World,
    Icmp,
    /// The rule allows unintended traffic that fits no other class.
    Wider,
}

/// Extra rules that are reported in one finding.
struct ExtraRules<'a> {
    group: ClusterGroup,
    direction: Direction,
    attached: &'a AttachedGroups<'a>,
    admits_internet: bool,
    traffic: RuleTraffic,
    peer: String,
    rules: Vec<(&'a GroupRule<'a>, &'a RuleTraffic)>,
}

/// Groups rules into findings: class, group, direction, ports and peer. All internet ranges count as one peer.
type FindingKey = (ExtraRuleClass, ClusterGroup, Direction, String, String);

impl ExtraRuleClass {
    /// Returns the check that reports this class.
    const fn check(self) -> &'static Check {
        match self {
            Self::Ipv6 => &super::IPV6,
            Self::List => &super::PREFIX_LIST,
            Self::Foreign => &super::FOREIGN_REFERENCE,
            Self::Everything => &super::ALL_PORTS_OPEN,
            Self::Administration => &super::ADMINISTRATION,
            Self::World => &super::WORLD_OPEN,
            Self::Icmp => &super::ICMP,
            Self::Wider => &super::WIDER_THAN_INTENDED,
        }
    }
}

/// Returns one check's findings about extra rules.
pub(super) fn findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    FindingCache::findings_for(check, &context.memo.extra_rules, || all_findings(context))
}

/// Whether a rule allows more than is intended for the current members of its group.
pub(super) fn is_reported(context: &CheckContext<'_>, rule: &str) -> bool {
    let reported = context.memo.extra_rules.get_or_init(|| all_findings(context));
    reported.iter().any(|finding| finding.because.iter().any(|id| id == rule))
}

/// Computes the findings for every class of extra rule.
fn all_findings(context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut by_finding: BTreeMap<FindingKey, ExtraRules<'_>> = BTreeMap::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            collect_extra_rules(&analysis, attached, direction, &mut by_finding);
        }
    }
    by_finding.into_iter().map(|((class, ..), extra)| finding(class.check(), &analysis, class, &extra)).collect()
}

/// Adds each rule of these groups that allows unintended traffic to the entry of the finding that will report it.
fn collect_extra_rules<'a>(
    analysis: &'a GroupAnalysis<'a>,
    attached: &'a AttachedGroups<'a>,
    direction: Direction,
    by_finding: &mut BTreeMap<FindingKey, ExtraRules<'a>>,
) {
    let rules = find_extra_rules(analysis, attached, direction);

    // Narrow rules may together open a port to the internet, so such ports are found before any rule is classified.
    let extra_traffic: Vec<&RuleTraffic> = rules.iter().map(|(_, _, traffic, _)| *traffic).collect();
    let internet_ports = ports_open_to_internet(analysis, attached, direction, &extra_traffic);

    for (group, rule, traffic, unintended) in rules {
        let has_ipv4_cidrs =
            traffic.remotes.iter().any(|remote| remote.addr().is_ipv4()) && rule.peer == RulePeerKind::Addresses;
        let admits_internet = has_ipv4_cidrs && internet_ports.iter().any(|port| world::covers(traffic, *port));
        let class = classify(rule, traffic, &unintended, admits_internet);

        let peer = if admits_internet { "the internet".to_owned() } else { peer_label(rule) };
        let key = (class, group, direction, traffic.ports_label(), peer.clone());
        let extra = by_finding.entry(key).or_insert_with(|| ExtraRules {
            group,
            direction,
            attached,
            admits_internet,
            traffic: traffic.clone(),
            peer,
            rules: Vec::new(),
        });
        extra.rules.push((rule, traffic));
    }
}

/// Returns each rule that allows unintended packets, with its group, all of its traffic, and those packets.
fn find_extra_rules<'a>(
    analysis: &'a GroupAnalysis<'a>,
    attached: &'a AttachedGroups<'a>,
    direction: Direction,
) -> Vec<(ClusterGroup, &'a GroupRule<'a>, &'a RuleTraffic, PacketSet)> {
    let intended = analysis.intended(attached, direction);
    let member_addresses = attached.local_addresses();
    let mut rules = Vec::new();
    for (group, rule) in analysis.rules(attached, direction) {
        // `unreadable_rule_findings` reports a rule whose traffic is unknown.
        let Ok(traffic) = &rule.form else { continue };
        let unintended = traffic.packets(direction, &member_addresses).difference(&intended);
        if !unintended.is_empty() {
            rules.push((group, rule, traffic, unintended));
        }
    }
    rules
}

/// Returns the protocols and ports on which the extra rules together admit the internet. Only inbound rules can.
fn ports_open_to_internet(
    analysis: &GroupAnalysis<'_>,
    attached: &AttachedGroups<'_>,
    direction: Direction,
    extra_traffic: &[&RuleTraffic],
) -> Vec<world::ProtocolPort> {
    if direction == Direction::Out {
        return Vec::new();
    }
    let intended_rules = analysis.groups.intended_rules(&attached.groups, direction);
    let intended_traffic: Vec<RuleTraffic> = intended_rules.into_iter().map(|rule| rule.form).collect();
    world::open_ports(extra_traffic, &intended_traffic)
}

/// Returns the first class that fits the rule, judging by its peer, then by its protocols, and then by its ports.
fn classify(
    rule: &GroupRule<'_>,
    traffic: &RuleTraffic,
    unintended: &PacketSet,
    admits_internet: bool,
) -> ExtraRuleClass {
    let peer_as_written = &rule.rule.peer;
    match (&rule.peer, peer_as_written) {
        (RulePeerKind::List, _) => return ExtraRuleClass::List,
        (RulePeerKind::Foreign(_), _) => return ExtraRuleClass::Foreign,
        (_, Peer::Cidr(_)) if traffic.remotes.iter().all(|remote| remote.addr().is_ipv6()) => {
            return ExtraRuleClass::Ipv6;
        }
        _ => {}
    }

    let first_protocol = *traffic.protocols.start();
    let is_single_protocol = first_protocol == *traffic.protocols.end();
    if is_single_protocol && matches!(first_protocol, ICMP | ICMP_V6) {
        return ExtraRuleClass::Icmp;
    }
    let covers_all_ports = matches!(first_protocol, TCP | UDP) && traffic.ports.len() >= ALL_PORTS_THRESHOLD;
    if traffic.protocols.len() > 1 || covers_all_ports {
        return ExtraRuleClass::Everything;
    }

    let covers_administration_port = ADMINISTRATION_PORTS.iter().any(|port| world::covers(traffic, (TCP, *port)));
    if covers_administration_port && !unintended.intersection(&administration_packets()).is_empty() {
        return ExtraRuleClass::Administration;
    }
    if admits_internet { ExtraRuleClass::World } else { ExtraRuleClass::Wider }
}

/// Returns all packets to remote administration ports.
fn administration_packets() -> PacketSet {
    let block = |port: u16| PacketBlock {
        protocols: TCP..=TCP,
        destination_ports: port..=port,
        ..PacketBlock::between(all_addresses(), all_addresses())
    };
    PacketSet::of(&ADMINISTRATION_PORTS.map(block))
}

/// Builds the one finding for extra rules that have the same class, group, direction, ports and peer.
fn finding(check: &Check, analysis: &GroupAnalysis<'_>, class: ExtraRuleClass, extra: &ExtraRules<'_>) -> Finding {
    let ExtraRules { group, direction, attached, .. } = *extra;
    let allowed = allowed_packets(extra);
    let unintended = allowed.difference(&analysis.intended(attached, direction));
    let reported_packets = if class == ExtraRuleClass::Administration {
        unintended.intersection(&administration_packets())
    } else {
        unintended
    };

    // Traffic that a `denied` row of cluster.yaml forbids is at least of high severity.
    let denied = denial_reason(analysis, extra, &reported_packets);
    let severity = severity(check, analysis, class, extra);
    let severity = if denied.is_some() { severity.max(Severity::High) } else { severity };

    // Revoking these rules may cut intended traffic, so the missing rules for that traffic must be added first.
    let rule_ids: Vec<String> = extra.rules.iter().map(|(rule, _)| rule.id.to_owned()).collect();
    let replacements = masked_missing_rules(analysis, attached, &attached.groups, direction, &allowed);

    let rules = RulesToRevoke { ids: &rule_ids, replacements: &replacements };
    let defect = defect(analysis, extra, denied, rules);
    let finding = check.finding(analysis.subject(group), &[fingerprint_item(extra)], &defect);
    let witness = analysis.sample_packet(attached, direction, &reported_packets).map(Witness::passing);
    let extent = extent(analysis, class, extra);
    Finding { severity, witness, because: rule_ids, desired: replacements, extent, ..finding }
}

/// Returns what the fingerprint does not say: the entries of prefix lists, the parts of the internet, and whether an
/// IPv6 rule has an effect.
fn extent(analysis: &GroupAnalysis<'_>, class: ExtraRuleClass, extra: &ExtraRules<'_>) -> Extent {
    let rules = || Extent::of_rules(extra.rules.iter().map(|(rule, _)| *rule));
    match class {
        ExtraRuleClass::List if extra.direction == Direction::In => {
            rules().with_scope(format!("any prefix list for {} of {}", extra.traffic.ports_label(), extra.group))
        }
        ExtraRuleClass::List => rules(),
        ExtraRuleClass::Ipv6 => Extent::of_values(has_ipv6(analysis, extra).then_some("IPv6 addresses in the VPC")),
        _ if extra.admits_internet => rules(),
        _ => Extent::default(),
    }
}

fn has_ipv6(analysis: &GroupAnalysis<'_>, extra: &ExtraRules<'_>) -> bool {
    !analysis.context.snapshot.surroundings.vpc_ipv6.is_empty()
        || extra.attached.samples.iter().any(std::net::IpAddr::is_ipv6)
}

/// Omits the peer of rules that open a port to the internet, so that it does not matter how their sources are split.
fn fingerprint_item(extra: &ExtraRules<'_>) -> String {
    let item = format!("{}/{}/{}", extra.group, extra.direction, extra.traffic.ports_label());
    if extra.admits_internet { item } else { format!("{item}/{}", extra.peer) }
}

/// Describes what the extra rules open, and what is intended on the same ports. `denied` is the reason that
/// cluster.yaml gives if it forbids the traffic.
fn defect<'a>(
    analysis: &GroupAnalysis<'a>,
    extra: &'a ExtraRules<'_>,
    denied: Option<&'a str>,
    rules: RulesToRevoke<'a>,
) -> GroupDefect<'a> {
    let ExtraRules { group, direction, attached, admits_internet, traffic: ref ports, ref peer, .. } = *extra;
    let intended_rules = analysis.groups.intended_rules(&attached.groups, direction);
    let on_same_ports = intended_rules.into_iter().filter(|intended| intended.form.overlaps_ports(ports));
    let rules_on_same_ports = on_same_ports.map(|intended| intended.rule).collect();
    let intent = IntendedTraffic { network: analysis.context.network, rules: rules_on_same_ports, denied };

    match direction {
        Direction::In if admits_internet => {
            let blocks = extra.rules.iter().map(|(rule, _)| peer_label(rule)).collect();
            GroupDefect::OpenToInternet { group, ports, blocks, intent, rules }
        }
        Direction::In => GroupDefect::OpenFrom { group, ports, peer, intent, rules },
        Direction::Out => GroupDefect::OpenTo { group, ports, peer, intent, rules },
    }
}

fn severity(check: &Check, analysis: &GroupAnalysis<'_>, class: ExtraRuleClass, extra: &ExtraRules<'_>) -> Severity {
    match class {
        // An IPv6 rule exposes nothing until the VPC or a member gets an IPv6 address.
        ExtraRuleClass::Ipv6 if !has_ipv6(analysis, extra) => Severity::Medium,
        ExtraRuleClass::Everything | ExtraRuleClass::Administration if extra.admits_internet => Severity::Critical,
        _ => check.severity,
    }
}

/// Returns all packets that the extra rules allow, intended or not.
fn allowed_packets(extra: &ExtraRules<'_>) -> PacketSet {
    let member_addresses = extra.attached.local_addresses();
    let blocks: Vec<PacketBlock> =
        extra.rules.iter().map(|(_, traffic)| traffic.block(extra.direction, &member_addresses)).collect();
    PacketSet::of(&blocks)
}

/// Returns the reason of the `denied` row in cluster.yaml that forbids these packets, if there is one.
fn denial_reason<'a>(analysis: &GroupAnalysis<'a>, extra: &ExtraRules<'_>, reported: &PacketSet) -> Option<&'a str> {
    let rows = if extra.direction == Direction::In { analysis.groups.denied(extra.group) } else { Vec::new() };
    let hit = rows.into_iter().find(|(_, forbidden)| forbidden.overlaps(reported));
    hit.map(|(row, _)| row.reason.as_str())
}

/// Returns the desired rules of `groups` that are missing, but whose traffic passes at least in part because other
/// rules allow the packets in `allowed`.
pub(super) fn masked_missing_rules(
    analysis: &GroupAnalysis<'_>,
    attached: &AttachedGroups<'_>,
    groups: &[ClusterGroup],
    direction: Direction,
    allowed: &PacketSet,
) -> Vec<ResourceKey> {
    let member_addresses = attached.local_addresses();
    let intended_rules = analysis.groups.intended_rules(groups, direction);
    let masked = intended_rules.iter().filter(|intended| {
        let packets = intended.form.packets(direction, &member_addresses);
        !packets.intersection(allowed).is_empty()
    });
    masked
        .filter_map(|intended| analysis.desired_key(intended.rule))
        .filter(|key| analysis.will_be_created(key))
        .collect()
}

/// Returns the findings about prefix lists, and about unreadable rules, whose traffic is unknown.
pub(super) fn check_prefix_lists(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut all = findings(check, context);
    all.extend(unreadable_rule_findings(check, context));
    all
}

/// Reports each rule whose traffic could not be determined, such as one that names an unreadable prefix list.
fn unreadable_rule_findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    let mut findings = Vec::new();
    for attached in &analysis.group_sets {
        for direction in DIRECTIONS {
            for (group, rule) in analysis.rules(attached, direction) {
                let Err(reason) = &rule.form else { continue };
                let fingerprint_item = format!("{group}/{direction}/{}/unreadable", rule.rule.protocol);
                let finding = check.finding(
                    analysis.subject(group),
                    &[fingerprint_item],
                    &GroupDefect::Unreadable { group, direction, reason },
                );
                findings.push(Finding { because: vec![rule.id.to_owned()], ..finding });
            }
        }
    }
    findings
}
