//! Checks of whole paths: intended flows pass end to end, and nothing else does.
//!
//! A problem that a single layer's check explains is not reported again, if that check's topic is being verified too.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use super::service_label;
use crate::resource::Kind;
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::PathDefect;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::layers::delivery::Cause;
use crate::verify::layers::hosts::HostRole;
use crate::verify::layers::paths::{FlowBlockage, NetworkLayer, ReachabilityRow};
use crate::verify::layers::subnet_acls::familiar_witness;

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

const BASE_CHECK: Check = Check::base(Topic::Reachability, REQUIRED_KINDS, check_blocked_flows);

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

/// Whether the report has a finding above info level in any of these topics.
fn has_findings_in(context: &CheckContext<'_>, topics: &[Topic]) -> bool {
    let checks = super::all().filter(|check| topics.contains(&check.topic) && context.topics.contains(&check.topic));
    let checks = checks.filter(|check| super::vpc_owner::is_check_applicable(check, context.network));
    let mut findings = checks.flat_map(|check| super::run(check, context));
    findings.any(|finding| finding.severity > Severity::Info)
}

fn check_blocked_flows(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let rows = context.reachability().required_rows(context.network, context.desired);
    let mut blocked: Vec<(&ReachabilityRow, &FlowBlockage)> =
        rows.iter().filter_map(|row| Some((row, row.stop.as_ref()?))).collect();
    // Each flow is reported once, and a detour must not hide a row that is blocked.
    blocked.sort_by_key(|(_, blockage)| blockage.is_diverted);

    // If drift blocks a flow, one of these topics reports the cause. They do not report a flow that is blocked by
    // design, which means that the desired configuration blocks it too.
    let topics = [Topic::SgRules, Topic::Nacls, Topic::Network, Topic::Cluster, Topic::Instances, Topic::LoadBalancer];
    let is_drift_reported = LazyCell::new(|| has_findings_in(context, &topics));

    let mut findings = outage_findings(check, context, || *is_drift_reported);
    let mut reported_flows: BTreeSet<&str> = BTreeSet::new();
    for (row, blockage) in blocked {
        if !blockage.by_design && *is_drift_reported {
            continue;
        }
        // A flow has one row per pair of endpoints, all with the same reason. Only the first is reported.
        if reported_flows.insert(&row.reason) {
            findings.push(finding(check, row, blockage));
        }
    }
    findings
}

/// Reports each host that is down, a missing listener and Block Public Access once, however many flows they stop.
fn outage_findings(check: &Check, context: &CheckContext<'_>, is_drift_reported: impl Fn() -> bool) -> Vec<Finding> {
    const RESTORE: &str = "to restore it: kvctl cluster up";
    const EXCLUDE: &str = "ask the account's administrator to exclude the public subnets from VPC Block Public Access";

    let reachability = context.reachability();
    let mut reported = BTreeSet::new();
    let mut findings = Vec::new();
    for (flow, obstacles) in reachability.flows.iter().zip(&reachability.blockages) {
        for obstacle in obstacles {
            let (kind, item, fix) = match &obstacle.cause {
                // No other check knows this setting.
                Cause::BlockPublicAccess => {
                    (Kind::Subnet, format!("{}/block-public-access", flow.from.name()), EXCLUDE)
                }
                _ if is_drift_reported() => continue,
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
            findings.push(Finding { witness: Some(Witness::dropped(packet, &obstacle.id)), ..finding });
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
    let forbidden_flows = context.reachability().forbidden_rows(context.network);
    let mut passing = Vec::new();
    for row in &forbidden_flows {
        if let Some(packet) = row.passes {
            passing.push((row, packet));
        }
    }

    // A finding about security group rules already explains why forbidden packets pass.
    if passing.is_empty() || has_findings_in(context, &[Topic::SgRules]) {
        return Vec::new();
    }

    let findings = passing.iter().map(|(row, packet)| {
        let subject = FindingSubject { kind: None, id: row.to.clone(), name: row.to.clone() };
        let fingerprint_item = format!("{}/{}/{}", row.from, row.to, service_label(packet));
        let witness = Some(Witness::passing(*packet));
        Finding { witness, ..check.finding(subject, &[fingerprint_item], &PathDefect::Open { row, packet: *packet }) }
    });
    findings.collect()
}
