//! Checks of the part of an existing VPC that belongs to its owner.
//!
//! They replace the checks of the cluster's own routes and network ACLs, and `--fix` never repairs their findings.

use crate::network::Network;
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::Defect;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::owner::{HinderedFlow, TrafficObstacle, hindered_flows};
use crate::verify::snapshot::SnapshotQuery;

const BASE_CHECK: Check = Check { queries: &[SnapshotQuery::Neighbours], ..Check::base(Topic::Reachability, &[], run) };

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-OWNER-001",
        severity: Severity::High,
        title: "the VPC owner's routes and network ACLs let the cluster's traffic pass",
        rationale: "In an existing VPC, nodes depend on the owner's rules to reach each other, S3, SSM and EC2.",
        fix: "ask the VPC's owner to allow this traffic; kvctl does not change the owner's resources",
        example: "nodes of us-east-1a to those of us-east-1b: inbound rule 90 of acl-07 on subnet-0b denies it",
        ..BASE_CHECK
    },
    Check {
        id: "KV-OWNER-002",
        severity: Severity::Info,
        title: "every path through the owner's network can be followed to its end",
        rationale: "kvctl cannot see behind a transit gateway or a firewall, or another account's NAT gateways and endpoints.",
        fix: "confirm the path with the VPC's owner",
        example: "nodes of us-east-1a to ssm: route rtb-07/0.0.0.0/0 leads to nat-0a1, which this account cannot see",
        ..BASE_CHECK
    },
];

impl Defect for TrafficObstacle {}

pub(in crate::verify) fn is_vpc_owner_check(check: &Check) -> bool {
    CHECKS.iter().any(|one| one.id == check.id)
}

/// Whether a topic is about routes and ACLs, which in an existing VPC are the owner's.
pub(in crate::verify) const fn is_network_topic(topic: Topic) -> bool {
    matches!(topic, Topic::Nacls | Topic::Network | Topic::Reachability)
}

/// Whether the check is about something that this cluster has.
pub(in crate::verify) fn is_check_applicable(check: &Check, network: &Network) -> bool {
    const DEFAULT_GROUP_CHECK: &str = "KV-SG-011";
    const FOREIGN_INSTANCES_CHECK: &str = "KV-EC2-011";

    if matches!(check.topic, Topic::FlowLogs) {
        return network.has_flow_log();
    }
    let cluster_owns_vpc = network.vpc_id().is_none();
    if cluster_owns_vpc || check.topic == Topic::Reachability {
        return true;
    }

    // The owner of an existing VPC is responsible for its network, its default group and its other instances.
    let is_left_to_owner =
        is_network_topic(check.topic) || [DEFAULT_GROUP_CHECK, FOREIGN_INSTANCES_CHECK].contains(&check.id);
    !is_left_to_owner
}

/// Reports the owner's routes and ACLs that block the cluster's traffic or lead where it cannot be traced.
fn run(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let delivery = &context.reachability().delivery;
    let hindered = hindered_flows(context.network, delivery);
    let obstacles = hindered.iter().filter_map(|flow| Some((flow.worst(delivery)?, flow)));
    let finding = |(obstacle, flow): (TrafficObstacle, &HinderedFlow)| {
        let route_or_acl_id = obstacle.by.clone();
        let subject = FindingSubject { kind: None, id: route_or_acl_id, name: String::new() };
        let witness = if obstacle.is_blocked {
            obstacle.packet.map(|packet| Witness::dropped(packet, &obstacle.by))
        } else {
            None
        };
        let extent = super::reachability::obstacles_extent(context.network, flow.obstacles.iter());
        Finding { witness, extent, ..check.finding(subject, &[obstacle.flow.replace(' ', "-")], &obstacle) }
    };

    // The informational check reports the untraceable paths, and the other one the blocked paths.
    let reports_blocked = check.severity > Severity::Info;
    obstacles.filter(|(obstacle, _)| obstacle.is_blocked == reports_blocked).map(finding).collect()
}
