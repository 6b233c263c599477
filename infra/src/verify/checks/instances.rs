//! Checks the VPC's network interfaces for extra public addresses on the cluster's instances, and for foreign
//! instances.
//!
//! `attributes` checks the instances' own attributes. Interfaces without an instance, such as a gateway's, are ignored.

use std::collections::BTreeSet;

use super::drift::{check_drift, state_finding};
use crate::resource::{Kind, ResourceKey, Spec};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity};
use crate::verify::snapshot::SnapshotQuery;

const INSTANCE: Check = Check::base(Topic::Instances, &[Kind::Instance], check_drift);

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-EC2-010",
        severity: Severity::Critical,
        title: "no secondary network interface of an instance has a public address",
        rationale: "A secondary interface with an Elastic IP exposes the instance, and the instance's own description \
            does not show it.",
        fix: "Detach the interface or disassociate its address manually; it does not belong to the cluster.",
        example: "instance kvstore-dev-node-a1 has the public address 198.51.100.9 on eni-0a1",
        queries: &[SnapshotQuery::Interfaces],
        run: check_secondary_public_addresses,
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-011",
        severity: Severity::Medium,
        title: "only the cluster's instances are in its private subnets",
        rationale: "A foreign instance there can reach the nodes' API port, and uses the cluster's NAT gateways and \
            addresses.",
        fix: "Move it to its own subnet; kvctl does not change resources that do not belong to the cluster.",
        example: "instance i-0b2 (10.0.3.4 on eni-0c3) is in private-us-east-1a and is not the cluster's",
        kinds: &[Kind::Subnet, Kind::Instance],
        queries: &[SnapshotQuery::Interfaces],
        run: check_foreign_instances,
        ..INSTANCE
    },
];

fn check_secondary_public_addresses(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for kept in context.compared.kept.values() {
        let Spec::Instance(instance) = &kept.found.spec else { continue };
        let interfaces = context.snapshot.surroundings.interfaces.iter().flatten();
        for interface in interfaces.filter(|interface| interface.instance.as_ref() == Some(&kept.found.id)) {
            let Some(address) = interface.public else { continue };
            // The check of instance attributes reports the primary interface.
            if instance.public_address && interface.addresses.contains(&instance.address.into()) {
                continue;
            }

            let defect = ResourceDefect::PublicAddress { kept, address, interface: &interface.id };
            let because = vec![interface.id.clone()];
            let extent =
                Extent::of_values(interface.addresses.first().map(|own| format!("a public address for {own}")));
            findings.push(Finding { because, extent, ..state_finding(check, kept, "interface-address", &defect) });
        }
    }
    findings
}

/// Reports each interface in an existing private subnet of the cluster whose instance is not the cluster's.
fn check_foreign_instances(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let cluster_instances: BTreeSet<&str> =
        context.snapshot.observed.of(Kind::Instance).map(|found| found.id.as_str()).collect();
    let mut findings = Vec::new();
    for zone in context.network.zones() {
        let key = ResourceKey::new(Kind::Subnet, zone.private_role());
        let Some(subnet) = context.compared.kept.get(&key).map(|kept| &kept.found.id) else { continue };
        let interfaces = context.snapshot.surroundings.interfaces.iter().flatten();
        for interface in interfaces.filter(|interface| interface.subnet == *subnet) {
            let Some(instance) = interface.instance.as_deref() else { continue };
            if cluster_instances.contains(instance) {
                continue;
            }

            let addresses: Vec<String> = interface.addresses.iter().map(ToString::to_string).collect();
            let defect = ResourceDefect::UnmanagedInstance { id: instance, interface, subnet: &key.role };
            let subject = FindingSubject { kind: None, id: instance.to_owned(), name: String::new() };
            let finding = check.finding(subject, &[format!("{key}/{}", addresses.join(", "))], &defect);
            findings.push(Finding { because: vec![interface.id.clone()], ..finding });
        }
    }
    findings
}
