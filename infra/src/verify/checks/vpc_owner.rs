//! Checks of the part of an existing VPC that belongs to its owner.
//!
//! They replace the checks of the cluster's own routes and network ACLs, and `--fix` never repairs their findings.

use crate::network::Network;
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::Defect;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::owner::{TrafficObstacle, find_traffic_obstacles};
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
        example: "nodes of us-east-1a to ssm: it leaves through nat-0a1, which this account cannot see",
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
    match check.topic {
        Topic::FlowLogs => network.has_flow_log(),
        _ if network.vpc_id().is_none() || is_vpc_owner_check(check) => true,
        // The default security group, and other instances in the subnets, are the owner's business too.
        topic => !is_network_topic(topic) && !["KV-SG-011", "KV-EC2-011"].contains(&check.id),
    }
}

fn run(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let obstacles = find_traffic_obstacles(context.network, &context.snapshot.observed.found).into_iter();
    let finding = |obstacle: TrafficObstacle| {
        let subject = FindingSubject { kind: None, id: obstacle.by.clone(), name: String::new() };
        let witness = if obstacle.is_blocked { obstacle.packet.map(Witness::blocked) } else { None };
        Finding { witness, ..check.finding(subject, &[obstacle.flow.replace(' ', "-")], &obstacle) }
    };

    // The informational check reports the untraceable paths, and the other one the blocked paths.
    let reports_blocked = check.severity > Severity::Info;
    obstacles.filter(|obstacle| obstacle.is_blocked == reports_blocked).map(finding).collect()
}
