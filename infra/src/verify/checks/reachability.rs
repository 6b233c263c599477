//! Checks of whole paths: intended flows pass end to end, and nothing else does.
//!
//! A finding of a single layer's check suppresses these findings, unless it was accepted.

use std::collections::BTreeSet;

use packets::PacketSet;

use super::service_label;
use crate::network::Network;
use crate::resource::{Direction, Kind};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::{PathDefect, UndeterminedReason};
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::layers::delivery::{Cause, Effect, Leg, Obstacle, Place};
use crate::verify::layers::groups::{MemberScope, ResolvedGroups};
use crate::verify::layers::hosts::HostRole;
use crate::verify::layers::paths::{FlowBlockage, NetworkLayer, ReachabilityRow};
use crate::verify::layers::routes::packets_to;
use crate::verify::layers::subnet_acls::{DIRECTIONS, familiar_witness};
use crate::verify::owner::hindered_flows;
use crate::verify::snapshot::SnapshotQuery;

/// The resource kinds that these checks need.
pub(in crate::verify) const REQUIRED_KINDS: &[Kind] = &[
    Kind::Vpc,
    Kind::Subnet,
    Kind::InternetGateway,
    Kind::NatGateway,
    Kind::RouteTable,
    Kind::Route,
    Kind::RouteTableAssociation,
    Kind::SecurityGroup,
    Kind::SecurityGroupRule,
    Kind::NetworkAcl,
    Kind::NetworkAclEntry,
    Kind::NetworkAclAssociation,
    Kind::LoadBalancer,
    Kind::Instance,
];

const BASE_CHECK: Check = Check {
    optional_queries: &[SnapshotQuery::Interfaces, SnapshotQuery::Groups, SnapshotQuery::Neighbours],
    ..Check::base(Topic::Reachability, REQUIRED_KINDS, check_blocked_flows)
};

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-REACH-001",
        severity: Severity::High,
        title: "every intended flow passes end to end, in both directions",
        rationale: "A packet and its response must pass the security groups, network ACLs and routes of both sides. A \
            flow can fail even if each layer matches the specification, for example when an extra rule uses a port \
            below 1024 that the other subnet's ACL blocks.",
        fix: "use a rule that every layer allows, such as a port from 1024 up",
        example: "\"metrics\" from nodes to the internet is blocked at acl-07: tcp 10.0.0.11:40000 -> 203.0.113.9:25",
        ..BASE_CHECK
    },
    Check {
        id: "KV-REACH-002",
        severity: Severity::High,
        title: "no unintended traffic passes end to end",
        rationale: "Traffic is denied unless it was specified. A packet that passes every layer without an intended \
            rule reaches an instance that trusts its network.",
        fix: "block the traffic in one of the layers that allow it",
        example: "tcp 203.0.113.9:40000 -> 10.0.0.11:7946 passes from the internet to nodes",
        run: check_unintended_flows,
        ..BASE_CHECK
    },
];

fn check_blocked_flows(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let rows = context.reachability().required_rows(context.network, context.desired);
    let mut blocked: Vec<(&ReachabilityRow, &FlowBlockage)> =
        rows.iter().filter_map(|row| Some((row, row.stop.as_ref()?))).collect();
    // Each flow is reported once, and a detour must not hide a row that is blocked.
    blocked.sort_by_key(|(_, blockage)| blockage.is_diverted);

    // If drift blocks a flow, one of these topics reports the cause. They do not report a flow that is blocked by
    // design, which means that the desired configuration blocks it too.
    let topics = [Topic::SgRules, Topic::Nacls, Topic::Network, Topic::Cluster, Topic::Instances, Topic::LoadBalancer];
    let causes = context.check_prefixes(&topics);

    let mut findings = outage_findings(check, context, &causes);
    let mut reported_flows: BTreeSet<(&str, bool)> = BTreeSet::new();
    for (row, blockage) in blocked {
        // A flow has one row per pair of endpoints, all with the same reason. Only the first is reported.
        if reported_flows.insert((&row.reason, blockage.by_design)) {
            let suppressed_by = if blockage.by_design { Vec::new() } else { causes.clone() };
            findings.push(Finding {
                suppressed_by,
                extent: flow_extent(context, row),
                ..finding(check, row, blockage)
            });
        }
    }

    findings.extend(unread_findings(check, &unread_on_intended_paths(context)));
    findings
}

/// Describes all packets that are dropped or diverted among the flows with the row's purpose.
fn flow_extent(context: &CheckContext<'_>, row: &ReachabilityRow) -> Extent {
    let reachability = context.reachability();
    let flows = reachability.flows.iter().zip(&reachability.blockages).filter(|(flow, _)| flow.reason == row.reason);
    obstacles_extent(context.network, flows.flat_map(|(_, obstacles)| obstacles))
}

/// Describes the packets that meet these obstacles, by both of their ends.
pub(super) fn obstacles_extent<'a>(network: &Network, obstacles: impl Iterator<Item = &'a Obstacle>) -> Extent {
    let mut extent = Extent::default();
    for obstacle in obstacles {
        extent =
            extent.and(Extent::of_values((obstacle.effect == Effect::Drops).then_some("that packets are dropped")));
        for direction in DIRECTIONS {
            extent = extent.and(Extent::of_host_packets(network, direction, &obstacle.packets()));
        }
    }
    extent
}

/// Whether the obstacle stands for groups or listeners of the cluster's hosts that could not be read completely.
fn is_unread_at_host(obstacle: &Obstacle) -> bool {
    let is_at_host = matches!(obstacle.cause, Cause::Groups(HostRole::Node | HostRole::Balancer) | Cause::NoListener);
    is_at_host && obstacle.effect == Effect::Hides
}

/// Returns the groups, listeners and prefix lists that were not read and may stop an intended flow.
fn unread_on_intended_paths(context: &CheckContext<'_>) -> Vec<Obstacle> {
    let reachability = context.reachability();
    let delivery = &reachability.delivery;
    let requests: Vec<_> = reachability.flows.iter().map(|flow| flow.request.clone()).collect();
    let intended = PacketSet::of(&requests).difference(&reachability.ignored);

    // The owner of an existing VPC has to carry fewer flows.
    let is_own_vpc = context.network.vpc_id().is_none();
    let of_cluster =
        |obstacle: &&Obstacle| is_unread_at_host(obstacle) || (is_own_vpc && obstacle.cause == Cause::UnreadList);
    let of_owner = hindered_flows(context.network, delivery).into_iter().flat_map(|flow| flow.obstacles);
    let unread = delivery.obstacles.iter().filter(of_cluster).filter_map(|obstacle| obstacle.within(&intended));
    unread.chain(of_owner.filter(|obstacle| obstacle.cause == Cause::UnreadList)).collect()
}

/// Returns the groups and listeners that were not read and may admit unintended packets that nothing else stops.
fn unread_on_other_paths(context: &CheckContext<'_>) -> Vec<Obstacle> {
    let reachability = context.reachability();
    let delivery = &reachability.delivery;
    let dropped = delivery.requests(|obstacle| obstacle.effect == Effect::Drops && obstacle.leg != Leg::Reply);
    let possible =
        PacketSet::all().difference(&PacketSet::union_of([&dropped, &reachability.specified, &reachability.ignored]));

    let unread = delivery.obstacles.iter().filter(|one| is_unread_at_host(one) && one.place == Place::Receiver);
    unread.filter_map(|obstacle| obstacle.within(&possible)).collect()
}

/// Returns one unknown finding for each distinct reason.
fn unread_findings(check: &Check, obstacles: &[Obstacle]) -> Vec<Finding> {
    let mut reported = BTreeSet::new();
    let finding = |Obstacle { id, reason, .. }: &Obstacle| {
        let subject = FindingSubject { kind: None, id: id.clone(), name: String::new() };
        check.finding(subject, &["unreadable"], &UndeterminedReason::Unread { reason })
    };
    obstacles.iter().filter(|obstacle| reported.insert(&obstacle.reason)).map(finding).collect()
}

/// Reports each host that is down, a missing listener and Block Public Access once, however many flows they stop.
fn outage_findings(check: &Check, context: &CheckContext<'_>, causes: &[String]) -> Vec<Finding> {
    const RESTORE: &str = "to restore it: kvctl cluster up";
    const EXCLUDE: &str = "ask the account's administrator to exclude the public subnets from VPC Block Public Access";

    let reachability = context.reachability();
    let mut reported = BTreeSet::new();
    let mut findings = Vec::new();
    for (flow, obstacles) in reachability.flows.iter().zip(&reachability.blockages) {
        for obstacle in obstacles {
            let (kind, item, fix) = match &obstacle.cause {
                Cause::BlockPublicAccess => {
                    (Kind::Subnet, format!("{}/block-public-access", flow.from.name()), EXCLUDE)
                }
                Cause::NoListener => (Kind::LoadBalancer, "lb/listener".to_owned(), RESTORE),
                Cause::Down(HostRole::Balancer, _) => (Kind::LoadBalancer, "lb/down".to_owned(), RESTORE),
                Cause::Down(_, name) => (Kind::Instance, format!("{}/down", name.replace(' ', "/")), RESTORE),
                _ => continue,
            };
            if !reported.insert(item.clone()) {
                continue;
            }

            let Some(packet) = familiar_witness(context.network, &obstacle.packets()) else { continue };
            let reason = reachability.delivery.culprit(obstacle, &packet).reason;
            let subject = FindingSubject { kind: Some(kind), id: obstacle.id.clone(), name: String::new() };
            let finding =
                check.finding(subject, &[item], &PathDefect::Outage { flow: &flow.reason, reason: &reason, fix });
            // No other check knows Block Public Access.
            let suppressed_by = if obstacle.cause == Cause::BlockPublicAccess { Vec::new() } else { causes.to_vec() };
            findings.push(Finding { witness: Some(Witness::dropped(packet, &obstacle.id)), suppressed_by, ..finding });
        }
    }
    findings
}

fn finding(check: &Check, row: &ReachabilityRow, stop: &FlowBlockage) -> Finding {
    let kind = match stop.layer {
        NetworkLayer::SecurityGroup => Kind::SecurityGroup,
        NetworkLayer::NetworkAcl => Kind::NetworkAcl,
        NetworkLayer::Route => Kind::RouteTable,
    };
    let ReachabilityRow { from, to, .. } = row;
    let subject = FindingSubject { kind: Some(kind), id: stop.id.clone(), name: String::new() };
    let fingerprint_item = format!("{from}/{to}/{}", service_label(&stop.packet));
    let severity = if stop.is_diverted {
        // The packets may arrive. The checks of the network evaluate the route itself.
        Severity::Info
    } else if row.extra {
        // A flow from a user's extra rule in cluster.yaml matters less, because no replica depends on it.
        Severity::Medium
    } else {
        check.severity
    };
    Finding {
        severity,
        witness: (!stop.is_diverted).then(|| Witness::blocked(stop.packet)),
        because: vec![stop.id.clone()],
        ..check.finding(subject, &[fingerprint_item], &PathDefect::Blocked { row, stop })
    }
}

/// Reports each forbidden flow of which some packet passes end to end.
fn check_unintended_flows(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = unread_findings(check, &unread_on_other_paths(context));
    for row in &context.reachability().forbidden_rows(context.network) {
        let Some(packet) = row.passes else { continue };
        let subject = FindingSubject { kind: None, id: row.to.clone(), name: row.to.clone() };
        let fingerprint_item = format!("{}/{}/{}", row.from, row.to, service_label(&packet));
        findings.push(Finding {
            witness: Some(Witness::passing(packet)),
            extent: passing_extent(context, &row.passing),
            // A finding about security group rules explains why forbidden packets pass.
            suppressed_by: context.check_prefixes(&[Topic::SgRules]),
            ..check.finding(subject, &[fingerprint_item], &PathDefect::Open { row, packet })
        });
    }
    findings
}

/// Describes the passing packets by the rules that admit them, so that a peer group is named instead of its members.
fn passing_extent(context: &CheckContext<'_>, passing: &PacketSet) -> Extent {
    let groups = ResolvedGroups::with_scope(MemberScope::WithMissing, context.network, context.snapshot, context.drift);
    let mut extent = Extent::default();
    for host in &groups.hosts {
        let to_host = passing.intersection(&packets_to(host.addresses.clone()));
        if to_host.is_empty() {
            continue;
        }

        let ids: Vec<&str> = host.groups.iter().map(String::as_str).collect();
        let rules = groups.rules_of(&ids, Direction::In).into_iter();
        extent = extent.and(rules.map(|rule| Extent::of_admitted(rule, &to_host)).collect());
    }
    extent
}
