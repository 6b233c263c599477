//! Reports the cluster's ports that an extra security group opens to the internet.
//!
//! `members` reports that such a group is attached, and operators often have to accept that. These findings are
//! separate, so that accepting the group does not accept them. `--fix` does not detach a group because of them.

use std::collections::BTreeMap;

use ipnet::IpNet;
use packets::{PacketSet, TCP, UDP, all_addresses};

use super::analysis::GroupAnalysis;
use super::members::group_name_or_id;
use super::world::{ProtocolPort, covers};
use crate::network::{NODE_EXPORTER_PORT, Network, PROMETHEUS_PORT, non_public_cidrs};
use crate::plan::MatchedResource;
use crate::resource::{Direction, Kind};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::{GroupDefect, UndeterminedReason};
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Witness};
use crate::verify::layers::groups::{GroupRule, ResolvedGroups, RuleTraffic};
use crate::verify::layers::hosts::{Host, HostRole};
use crate::verify::layers::internet::is_internet;
use crate::verify::layers::routes::packets_from;
use crate::verify::layers::subnet_acls::familiar_witness;

/// A rule of an extra group, with its public sources that the specification does not name.
struct PublicRule<'a> {
    id: &'a str,
    group: &'a str,
    sources: Vec<IpNet>,
}

/// The rules of a host's extra groups that together open one port to the internet.
struct Opening {
    /// The port, with the sources of the rules.
    traffic: RuleTraffic,
    /// The packets from public addresses that the specification does not allow.
    unintended: PacketSet,
    /// The rules to revoke; empty if only detaching a group helps.
    rule_ids: Vec<String>,
    group_names: Vec<String>,
}

pub(super) fn check_internet_access(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let analysis = GroupAnalysis::of(context);
    // The interfaces of one instance share a finding if they have the same opening.
    let mut findings = BTreeMap::new();
    for host in &analysis.groups.hosts {
        let ports = cluster_ports(context.network, host.role);
        let unread = unread_finding(check, &analysis, host, |rule| ports.iter().any(|port| covers(rule, *port)));
        findings.extend(unread.map(|finding| (finding.fingerprint.clone(), finding)));

        for port in ports {
            let Some(opening) = find_opening(&analysis, host, port) else { continue };
            let finding = opening_finding(check, context, host, opening);
            findings.insert(finding.fingerprint.clone(), finding);
        }
    }
    findings.into_values().collect()
}

/// Returns the ids of a host's groups that it ought not to have.
pub(super) fn extra_group_ids<'h>(groups: &ResolvedGroups<'_>, host: &'h Host) -> Vec<&'h str> {
    let is_extra = |id: &&str| host.role.intended_groups().iter().all(|group| groups.id(*group) != Some(*id));
    host.groups.iter().map(String::as_str).filter(is_extra).collect()
}

/// Reports an extra group of the host that was not read, or that has an unread prefix list on ports that `matter`.
pub(super) fn unread_finding(
    check: &Check,
    analysis: &GroupAnalysis<'_>,
    host: &Host,
    matter: impl Fn(&RuleTraffic) -> bool,
) -> Option<Finding> {
    let GroupAnalysis { context, groups, .. } = analysis;
    let is_relevant =
        |rule: &&GroupRule<'_>| RuleTraffic::of(rule.rule, all_addresses()).is_none_or(|all| matter(&all));
    let unread_part = |id: &str| {
        if groups.unread_groups(host).iter().any(|unread| unread == id) {
            return Some("its rules were not read".to_owned());
        }
        groups.rules_of(&[id], Direction::In).into_iter().filter(is_relevant).find_map(|rule| rule.form.clone().err())
    };
    let (id, why) = extra_group_ids(groups, host).into_iter().find_map(|id| Some((id, unread_part(id)?)))?;

    let group = group_name_or_id(context, id);
    let subject = host_subject(context, host);
    let reason = &format!("what {group} admits to {}, because {why}", subject.name);
    let item = format!("{}/{group}/unreadable", host_label(context, host));
    Some(check.finding(subject, &[item], &UndeterminedReason::Unread { reason }))
}

/// Returns the ports that the cluster uses on a host.
fn cluster_ports(network: &Network, role: HostRole) -> Vec<ProtocolPort> {
    let ports = network.ports();
    match role {
        HostRole::Node => vec![
            (TCP, ports.api),
            (TCP, ports.peer),
            (UDP, ports.gossip),
            (TCP, PROMETHEUS_PORT),
            (TCP, NODE_EXPORTER_PORT),
        ],
        HostRole::Balancer => vec![(TCP, network.draft().listener_port())],
        HostRole::Endpoint(_) => Vec::new(),
    }
}

fn find_opening(analysis: &GroupAnalysis<'_>, host: &Host, point: ProtocolPort) -> Option<Opening> {
    let GroupAnalysis { context, groups, .. } = analysis;
    let intended_groups = host.role.intended_groups();
    let extra_ids = extra_group_ids(groups, host);

    let mut excepted = non_public_cidrs();
    for intended in groups.intended_rules(intended_groups, Direction::In) {
        if covers(&intended.form, point) {
            excepted.extend(intended.form.remotes);
        }
    }

    // An IPv6 rule exposes nothing until the VPC or the host gets an IPv6 address.
    let has_ipv6 = !context.snapshot.surroundings.vpc_ipv6.is_empty()
        || host.addresses.iter().any(|address| address.addr().is_ipv6());
    let is_relevant = |block: &&IpNet| {
        (has_ipv6 || block.addr().is_ipv4()) && !excepted.iter().any(|excepted| excepted.contains(*block))
    };
    let mut rules = Vec::new();
    for rule in groups.rules_of(&extra_ids, Direction::In) {
        let Ok(traffic) = &rule.form else { continue };
        let sources: Vec<IpNet> = traffic.remotes.iter().filter(is_relevant).copied().collect();
        if covers(traffic, point) && !sources.is_empty() {
            rules.push(PublicRule { id: rule.id, group: rule.group, sources });
        }
    }
    let rules = rules_at_fault(rules, &excepted);
    if rules.is_empty() {
        return None;
    }

    let remotes = sources_of(&rules);
    let mut rule_ids: Vec<String> = rules.iter().map(|rule| rule.id.to_owned()).collect();
    let mut group_names: Vec<String> = rules.iter().map(|rule| group_name_or_id(context, rule.group)).collect();
    // The extra group may be another of the cluster's own, whose rules are needed where it belongs.
    if rule_ids.iter().any(|id| analysis.is_desired(id)) {
        rule_ids.clear();
    }
    group_names.sort();
    group_names.dedup();

    let (protocol, port) = point;
    let traffic = RuleTraffic { protocols: protocol..=protocol, ports: port..=port, remotes };
    let unintended = traffic.packets(Direction::In, &host.addresses).difference(&packets_from(excepted));
    Some(Opening { traffic, unintended, rule_ids, group_names })
}

/// Returns the rules that admit the internet. Narrow ones, such as a partner's, count only if they add up to it.
fn rules_at_fault<'a>(rules: Vec<PublicRule<'a>>, excepted: &[IpNet]) -> Vec<PublicRule<'a>> {
    let (mut wide, narrow): (Vec<_>, Vec<_>) = rules.into_iter().partition(|rule| is_internet(&rule.sources, excepted));
    if is_internet(&sources_of(&narrow), excepted) {
        wide.extend(narrow);
    }
    wide
}

fn sources_of(rules: &[PublicRule<'_>]) -> Vec<IpNet> {
    rules.iter().flat_map(|rule| rule.sources.iter().copied()).collect()
}

fn matched_resource<'a>(context: &CheckContext<'a>, host: &Host) -> Option<&'a MatchedResource<'a>> {
    context.compared.kept.values().find(|kept| kept.found.id == host.id)
}

pub(super) fn host_subject(context: &CheckContext<'_>, host: &Host) -> FindingSubject {
    let kind = if host.role == HostRole::Balancer { Kind::LoadBalancer } else { Kind::Instance };
    let surplus = || FindingSubject { kind: Some(kind), id: host.id.clone(), name: host.name.clone() };
    matched_resource(context, host).map_or_else(surplus, FindingSubject::kept)
}

/// Names a host in fingerprints.
pub(super) fn host_label<'a>(context: &CheckContext<'a>, host: &'a Host) -> &'a str {
    match matched_resource(context, host) {
        _ if host.role == HostRole::Balancer => "lb",
        Some(kept) => &kept.resource.key.role,
        None => &host.name,
    }
}

fn opening_finding(check: &Check, context: &CheckContext<'_>, host: &Host, opening: Opening) -> Finding {
    let Opening { traffic, unintended, rule_ids, group_names } = opening;
    let subject = host_subject(context, host);
    let item = format!("{}/{}/{}", host_label(context, host), group_names.join(","), traffic.ports_label());
    let defect =
        GroupDefect::OpenByExtraGroup { host: &subject.name, ports: &traffic, groups: &group_names, rules: &rule_ids };
    let finding = check.finding(subject.clone(), &[item], &defect);

    let witness = familiar_witness(context.network, &unintended).map(Witness::passing);
    Finding { witness, because: rule_ids, extent: Extent::of_rows(Direction::In, &[traffic]), ..finding }
}
