//! Checks the VPC's CIDR blocks, subnets, gateways, Elastic IPs and endpoints.
//!
//! A resource that is missing only because its dependency is missing is not reported. `routes` implements the routing
//! checks.

use super::routes::{self, ROUTING_KINDS};
use super::settings;
use crate::network::AwsZone;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::StepAction;
use crate::resource::{DesiredResource, ENDPOINTS_ROLE, Kind, Reference, ResourceKey, Spec};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::NetworkDefect;
use crate::verify::extent::{Extent, without_ids};
use crate::verify::finding::{Finding, FindingSubject, Severity};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::subnet_routes::{existing_subnets, referenced_id};
use crate::verify::snapshot::SnapshotQuery;

/// Distinguishes a missing resource in a baseline from a misplaced one, which has the same fingerprint.
const MISSING: &str = "that it is missing";

const BASE_CHECK: Check = Check::base(Topic::Network, &[Kind::Vpc, Kind::Subnet], check_vpc);
const BASE_ROUTE_CHECK: Check = Check::base(Topic::Network, ROUTING_KINDS, check_vpc);

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-NET-001",
        severity: Severity::High,
        title: "the VPC exists with the specified CIDR block and DNS enabled",
        rationale: "All rules, ACLs and routes assume this CIDR block. Without DNS support, nodes cannot find AWS \
            services or the load balancer.",
        fix: "kvctl cluster up sets the DNS attributes; a different CIDR block needs a new VPC",
        example: "kvstore-dev-vpc (vpc-0a1): dns support is false, desired true",
        kinds: &[Kind::Vpc],
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-002",
        severity: Severity::High,
        title: "every zone has its private and its public subnet",
        rationale: "Replicas are placed in different zones. A subnet in the wrong zone lets one failure take out two \
            replicas, and a subnet with the wrong addresses is not covered by the rules and ACLs.",
        fix: "kvctl cluster up creates it; a misplaced subnet is replaced, with everything in it",
        example: "private-us-east-1a (subnet-0a1) is in us-east-1b, desired us-east-1a",
        run: check_subnets,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-003",
        severity: Severity::High,
        title: "the internet gateway is attached to the VPC",
        rationale: "Without it, clients cannot reach the load balancer and NAT gateways cannot reach the internet.",
        fix: "kvctl cluster up creates and attaches it",
        example: "kvstore-dev-igw (igw-0a1) is not attached to the network",
        kinds: &[Kind::Vpc, Kind::InternetGateway],
        run: check_internet_gateway,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-004",
        severity: Severity::High,
        title: "every zone has its own NAT gateway",
        rationale: "A zone that uses another zone's gateway loses internet access when that zone fails, and pays for \
            the cross-zone traffic.",
        fix: "kvctl cluster up creates it and points the private subnet's route to it",
        example: "us-east-1a has no NAT gateway: nodes there do not reach the internet",
        kinds: &[Kind::Vpc, Kind::Subnet, Kind::NatGateway],
        run: check_nat_gateways,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-005",
        severity: Severity::Medium,
        title: "each private subnet routes through its own zone's NAT gateway",
        rationale: "The problem stays hidden until the other zone fails; then this zone also loses access to \
            certificates, artifacts and time servers. Cross-zone traffic also costs money.",
        fix: "point the route to the zone's own NAT gateway",
        example: "private-us-east-1a sends 0.0.0.0/0 through the NAT gateway of us-east-1b",
        run: routes::check_cross_zone_nat,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-006",
        severity: Severity::High,
        title: "no route is a blackhole",
        rationale: "A route whose target was deleted still matches its packets and drops them (`blackhole`). Less \
            specific routes are not tried.",
        fix: "point the route to its intended target, or delete it",
        example: "private-us-east-1a sends 0.0.0.0/0 to nothing: its target is gone",
        run: routes::check_blackholes,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-007",
        severity: Severity::High,
        title: "every subnet has its default route",
        rationale: "Without a default route, nodes cannot reach certificates, artifacts or time servers, and a public \
            subnet cannot respond to clients.",
        fix: "create the route",
        example: "private-us-east-1a has no route for tcp 10.0.0.11:40000 -> 203.0.113.9:443",
        run: routes::check_default_routes,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-008",
        severity: Severity::Critical,
        title: "no private subnet routes to the internet gateway",
        rationale: "With such a route the subnet is no longer private: any node with a public address is reachable \
            from the internet.",
        fix: "point the route to the zone's NAT gateway, or delete it",
        example: "private-us-east-1a sends 0.0.0.0/0 straight to the internet (igw-0a1)",
        run: routes::check_direct_internet_routes,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-009",
        severity: Severity::Medium,
        title: "every route in use was intended",
        rationale: "An unexpected route through a peering connection or an instance bypasses the cluster's \
            protections and connects it to networks that were not planned for.",
        fix: "delete the route",
        example: "private-us-east-1a sends 172.16.0.0/12 to pcx-0a1, which is not intended",
        optional_queries: &[SnapshotQuery::Neighbours],
        run: routes::check_unintended_routes,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-010",
        severity: Severity::High,
        title: "each subnet uses its own route table",
        rationale: "A subnet that uses another table, or falls back to the VPC's main table, sends traffic over \
            unplanned routes or has no route at all.",
        fix: "associate the subnet with its own route table",
        example: "private-us-east-1a uses rtb-0a9, not kvstore-dev-rtb-private-us-east-1a",
        run: routes::check_table_associations,
        ..BASE_ROUTE_CHECK
    },
    Check {
        id: "KV-NET-011",
        severity: Severity::Medium,
        title: "no subnet assigns public addresses automatically",
        rationale: "Every new instance in such a subnet gets a public address without asking for one.",
        fix: "kvctl cluster up disables the setting; existing instances keep their addresses",
        example: "private-us-east-1a (subnet-0a1) gives instances public addresses",
        kinds: &[Kind::Subnet],
        run: check_public_addresses,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-012",
        severity: Severity::Low,
        title: "the cluster's VPC contains only the cluster's subnets",
        rationale: "The rules let the whole VPC reach the nodes' API and exporters, so everything in it gets that \
            access. A foreign subnet also prevents deleting the VPC.",
        fix: "move it to its own VPC; kvctl does not change resources that do not belong to the cluster",
        example: "subnet-0b7 (10.0.200.0/24) is in the cluster's network and is not the cluster's",
        queries: &[SnapshotQuery::Neighbours],
        run: check_foreign_subnets,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-013",
        severity: Severity::Medium,
        title: "the private subnets reach S3 through a gateway endpoint",
        rationale: "Without it, artifacts are downloaded through the NAT gateways, which charge per byte and fail \
            with their zone.",
        fix: "kvctl cluster up creates it and associates the private route tables",
        example: "kvstore-dev-vpce-s3 (vpce-0a1) does not serve private-us-east-1c",
        kinds: &[Kind::Vpc, Kind::RouteTable, Kind::GatewayEndpoint],
        run: check_s3_endpoint,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-014",
        severity: Severity::Medium,
        title: "every NAT gateway has its own Elastic IP",
        rationale: "Other systems identify the cluster by this address, for example in their allow lists.",
        fix: "kvctl cluster up allocates the address; a gateway with a different address is replaced",
        example: "the NAT gateway of us-east-1a (nat-0a1) uses eipalloc-0f3, not kvstore-dev-eip-us-east-1a",
        kinds: &[Kind::NatGateway, Kind::ElasticIp],
        run: check_elastic_ips,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NET-015",
        severity: Severity::High,
        title: "with nat: none, the interface endpoints and their rules are as specified",
        rationale: "Without them, nodes cannot read their secrets or take commands, and new instances cannot start.",
        fix: "kvctl cluster up creates them and resets their rules",
        example: "kvstore-dev-vpce-ssm does not exist",
        kinds: &[Kind::InterfaceEndpoint],
        run: check_interface_endpoints,
        ..BASE_CHECK
    },
];

fn check_vpc(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let Some(resource) = context.resource(Kind::Vpc, "main") else { return Vec::new() };
    let key = &resource.key;
    let Some(found) = lookup.by_key(key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        let finding = check.finding(FindingSubject::missing(resource), &["missing"], &defect);
        return vec![Finding { desired: vec![key.clone()], ..finding }];
    };
    let mut findings = check_extra_cidr_blocks(check, found);
    findings.extend(check_vpc_attributes(check, context, resource, found));
    findings
}

/// Reports additional CIDR blocks. No rule, ACL or route was written for them, and their contents are unknown.
fn check_extra_cidr_blocks(check: &Check, found: &ObservedResource) -> Vec<Finding> {
    let Spec::Vpc(vpc) = &found.spec else { return Vec::new() };
    if vpc.other_blocks.is_empty() {
        return Vec::new();
    }
    let defect = NetworkDefect::OtherBlocks { vpc: found, blocks: vpc.other_blocks.iter().collect() };
    vec![Finding {
        severity: Severity::Medium,
        because: vec![found.id.clone()],
        extent: Extent::of_values(&vpc.other_blocks),
        ..check.finding(FindingSubject::of(found), &["blocks"], &defect)
    }]
}

/// Reports that the VPC's DNS settings or CIDR block differ from the desired ones, if the plan has a repair for it.
fn check_vpc_attributes(
    check: &Check,
    context: &CheckContext<'_>,
    resource: &DesiredResource,
    found: &ObservedResource,
) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let key = &resource.key;
    let Some(step) = lookup.repair_step(key) else { return Vec::new() };
    let because = vec![found.id.clone()];
    // Only the DNS settings can be updated in place. Any other repair replaces the VPC because its CIDR block differs.
    let (attribute, defect) = match (&step.action, &found.spec) {
        (StepAction::Update { .. }, _) => ("dns", NetworkDefect::Dns { vpc: found, differences: &step.because }),
        (_, Spec::Vpc(vpc)) => {
            ("cidr", NetworkDefect::Block { vpc: found, block: vpc.cidr, desired: context.network.vpc() })
        }
        _ => return Vec::new(),
    };
    vec![Finding {
        because,
        desired: vec![key.clone()],
        extent: Extent::of_values(step.because.split("; ")),
        ..check.finding(FindingSubject::of(found), &[attribute], &defect)
    }]
}

/// Reports subnets that are missing or have the wrong CIDR block or zone, unless the whole VPC is missing.
fn check_subnets(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    if lookup.by_role(Kind::Vpc, "main").is_none() {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for zone in context.network.zones() {
        for tier in SubnetTier::BOTH {
            findings.extend(check_subnet(check, context, &lookup, &tier.subnet_role(zone), zone));
        }
    }
    findings
}

/// Reports the desired subnet with this role if it is missing or has the wrong CIDR block or zone.
fn check_subnet(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    role: &str,
    zone: &AwsZone,
) -> Option<Finding> {
    let resource = context.resource(Kind::Subnet, role)?;
    let repair_keys = vec![resource.key.clone()];
    let Some(found) = lookup.by_key(&resource.key) else {
        let defect = NetworkDefect::NoSubnet { name: &resource.name, zone: zone.name.as_str() };
        let finding = check.finding(FindingSubject::missing(resource), &[role], &defect);
        return Some(Finding { desired: repair_keys, extent: Extent::of_values([MISSING]), ..finding });
    };

    let (Spec::Subnet(actual), Spec::Subnet(expected)) = (&found.spec, &resource.spec) else { return None };
    if actual.cidr == expected.cidr && actual.zone == expected.zone {
        return None;
    }
    let defect = NetworkDefect::SubnetElsewhere { role, id: &found.id, found: actual, desired: expected };
    let finding = check.finding(FindingSubject::of(found), &[role], &defect);
    let extent = Extent::of_values([format!("{} in {}", actual.cidr, actual.zone)]);
    Some(Finding { because: vec![found.id.clone()], desired: repair_keys, extent, ..finding })
}

/// Reports the internet gateway if it is missing or not attached to the cluster's VPC.
fn check_internet_gateway(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let Some(vpc) = lookup.by_role(Kind::Vpc, "main") else { return Vec::new() };
    let Some(resource) = context.resource(Kind::InternetGateway, "main") else { return Vec::new() };

    // The public routes lead through the gateway, so its repair includes them.
    let public_routes = lookup.repair_steps(Kind::Route).filter(|step| step.key.role.starts_with("public/"));
    let repair_keys: Vec<_> =
        std::iter::once(resource.key.clone()).chain(public_routes.map(|step| step.key.clone())).collect();

    let Some(found) = lookup.by_key(&resource.key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        return vec![Finding {
            desired: repair_keys,
            ..check.finding(FindingSubject::missing(resource), &["missing"], &defect)
        }];
    };
    match &found.spec {
        Spec::InternetGateway(gateway) if gateway.vpc != Some(Reference::Id(vpc.id.clone())) => {
            let defect = NetworkDefect::Detached { name: &resource.name, id: &found.id };
            let because = vec![found.id.clone()];
            vec![Finding {
                because,
                desired: repair_keys,
                ..check.finding(FindingSubject::of(found), &["detached"], &defect)
            }]
        }
        _ => Vec::new(),
    }
}

fn check_nat_gateways(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let zones = context.network.zones().iter();
    zones.filter_map(|zone| check_zone_nat_gateway(check, context, &lookup, zone)).collect()
}

/// Reports the zone's NAT gateway if it is missing, has failed, or is outside the zone's public subnet.
fn check_zone_nat_gateway(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    zone: &AwsZone,
) -> Option<Finding> {
    // The gateway cannot exist without its subnet, whose absence is reported separately.
    let subnet = lookup.by_role(Kind::Subnet, &zone.public_role())?;
    let resource = context.resource(Kind::NatGateway, zone.name.as_str())?;
    let repair_keys = nat_repair_keys(lookup, zone);

    let Some(found) = lookup.by_key(&resource.key) else {
        let defect = NetworkDefect::NoNat { zone: zone.name.as_str() };
        return Some(Finding {
            desired: repair_keys,
            extent: Extent::of_values([MISSING]),
            ..check.finding(FindingSubject::missing(resource), &[zone.name.as_str()], &defect)
        });
    };

    let Spec::NatGateway(gateway) = &found.spec else { return None };
    let wrong_subnet =
        lookup.by_id(Kind::Subnet, referenced_id(&gateway.subnet)).filter(|actual| actual.id != subnet.id);
    let defect = match (&found.condition, wrong_subnet) {
        (ResourceStatus::Failed { reason }, _) => NetworkDefect::NatFailed { gateway: found, reason },
        (_, Some(other)) => NetworkDefect::NatElsewhere { gateway: found, subnet: &other.name, desired: &subnet.name },
        (_, None) => return None,
    };

    // A failed gateway is as bad as none.
    let state = match &defect {
        NetworkDefect::NatElsewhere { subnet, .. } => format!("a gateway in {subnet}"),
        _ => MISSING.to_owned(),
    };
    Some(Finding {
        because: vec![found.id.clone()],
        extent: Extent::of_values([state]),
        desired: repair_keys,
        ..check.finding(FindingSubject::of(found), &[zone.name.as_str()], &defect)
    })
}

/// Returns the keys to repair when a zone's NAT gateway is recreated: its Elastic IP, itself and its route.
fn nat_repair_keys(lookup: &ResourceIndex<'_>, zone: &AwsZone) -> Vec<ResourceKey> {
    let name = zone.name.as_str();
    let route = ResourceKey::new(Kind::Route, format!("{}/0.0.0.0/0", zone.private_role()));
    let keys = [ResourceKey::new(Kind::ElasticIp, name), ResourceKey::new(Kind::NatGateway, name), route];
    keys.into_iter().filter(|key| lookup.repair_step(key).is_some()).collect()
}

/// Reports each NAT gateway that does not use the Elastic IP of its zone.
fn check_elastic_ips(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for zone in context.network.zones() {
        let name = zone.name.as_str();
        let Some(gateway) = lookup.by_role(Kind::NatGateway, name) else { continue };
        let Spec::NatGateway(spec) = &gateway.spec else { continue };
        let Some(resource) = context.resource(Kind::ElasticIp, name) else { continue };
        let elastic_ip = lookup.by_key(&resource.key);
        if elastic_ip.is_some_and(|elastic_ip| elastic_ip.id == referenced_id(&spec.address)) {
            continue;
        }

        let subject = elastic_ip.map_or_else(|| FindingSubject::missing(resource), FindingSubject::of);
        let defect =
            NetworkDefect::NatAddress { zone: name, id: &gateway.id, address: &spec.address, desired: &resource.name };
        findings.push(Finding {
            because: vec![gateway.id.clone()],
            desired: nat_repair_keys(&lookup, zone),
            ..check.finding(subject, &[name], &defect)
        });
    }
    findings
}

/// Reports subnets that give every new instance a public address. That matters less in a public subnet.
fn check_public_addresses(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for (tier, zone, found) in existing_subnets(context.network, &lookup) {
        if matches!(&found.spec, Spec::Subnet(subnet) if subnet.public_addresses) {
            let role = tier.subnet_role(zone);
            let defect = NetworkDefect::PublicAddresses { role: &role, id: &found.id };
            findings.push(Finding {
                severity: if tier == SubnetTier::Private { check.severity } else { Severity::Low },
                because: vec![found.id.clone()],
                desired: vec![ResourceKey::new(Kind::Subnet, role.clone())],
                ..check.finding(FindingSubject::of(found), &[&role], &defect)
            });
        }
    }
    findings
}

/// Reports subnets in the cluster's VPC that do not belong to the cluster.
fn check_foreign_subnets(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let cluster_resources = context.snapshot.observed.by_id();
    let neighbours = context.snapshot.surroundings.neighbours.iter().flat_map(|neighbours| &neighbours.subnets);
    let foreign_subnets = neighbours.filter(|(id, _)| !cluster_resources.contains_key(id.as_str()));
    foreign_subnets
        .map(|(id, block)| {
            let defect = NetworkDefect::UnmanagedSubnet { id, block: *block };
            let subject = FindingSubject { kind: Some(Kind::Subnet), id: id.clone(), name: String::new() };
            Finding { because: vec![id.clone()], ..check.finding(subject, &[block.to_string()], &defect) }
        })
        .collect()
}

/// Reports the S3 gateway endpoint if it is missing, serves another service, or is detached from a route table.
fn check_s3_endpoint(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let Some(resource) = context.resource(Kind::GatewayEndpoint, "s3") else { return Vec::new() };
    // The endpoint cannot exist without the VPC, whose absence is reported instead.
    if lookup.by_role(Kind::Vpc, "main").is_none() {
        return Vec::new();
    }

    let repair_keys = vec![resource.key.clone()];
    let Some(found) = lookup.by_key(&resource.key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        return vec![Finding {
            desired: repair_keys,
            ..check.finding(FindingSubject::missing(resource), &["missing"], &defect)
        }];
    };

    check_s3_endpoint_attributes(check, &lookup, resource, found)
}

/// Reports that the S3 endpoint serves another service, or else that it is detached from some route tables.
fn check_s3_endpoint_attributes(
    check: &Check,
    lookup: &ResourceIndex<'_>,
    resource: &DesiredResource,
    found: &ObservedResource,
) -> Vec<Finding> {
    let Spec::GatewayEndpoint(actual) = &found.spec else { return Vec::new() };
    let Spec::GatewayEndpoint(expected) = &resource.spec else { return Vec::new() };

    let repair_keys = vec![resource.key.clone()];
    let because = vec![found.id.clone()];
    let name = &resource.name;
    let id = &found.id;
    if actual.service != expected.service {
        let defect = NetworkDefect::EndpointService { name, id, service: &actual.service, desired: &expected.service };
        return vec![Finding {
            because,
            desired: repair_keys,
            extent: Extent::of_values([without_ids(&actual.service)]),
            ..check.finding(FindingSubject::of(found), &["service"], &defect)
        }];
    }

    let attached_ids: Vec<_> = actual.tables.iter().map(referenced_id).collect();
    let detached_tables = detached_table_roles(lookup, expected.tables.iter(), &attached_ids);
    if detached_tables.is_empty() {
        return Vec::new();
    }

    let defect = NetworkDefect::EndpointTables { name, id, tables: &detached_tables };
    vec![Finding {
        because,
        desired: repair_keys,
        ..check.finding(FindingSubject::of(found), &detached_tables, &defect)
    }]
}

/// Returns the roles of the desired route tables that exist but are not among an endpoint's `attached_ids`.
fn detached_table_roles<'a>(
    lookup: &ResourceIndex<'_>,
    desired_tables: impl Iterator<Item = &'a Reference>,
    attached_ids: &[&str],
) -> Vec<&'a str> {
    let keys = desired_tables.filter_map(Reference::key);
    let detached =
        keys.filter(|key| lookup.by_key(key).is_some_and(|table| !attached_ids.contains(&table.id.as_str())));
    detached.map(|key| key.role.as_str()).collect()
}

/// Reports drift in the interface endpoints, and missing or unwanted rules in their security group.
fn check_interface_endpoints(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = super::drift::check_drift(check, context);
    let lookup = ResourceIndex::of(context);
    let Some(group) = lookup.by_role(Kind::SecurityGroup, ENDPOINTS_ROLE) else { return findings };

    // The security group checks cover only nodes, lb and monitoring, so the endpoints' group is checked here.
    for step in context.drift.steps.iter().filter(|step| step.kind() == Kind::SecurityGroupRule) {
        let (unwanted_ids, missing_keys, extent) = match &step.action {
            // A rule is missing. A desired rule refers to its group by role.
            StepAction::Create { resource }
                if resource.spec.parent().is_some_and(|parent| referenced_id(parent) == ENDPOINTS_ROLE) =>
            {
                (Vec::new(), vec![step.key.clone()], Extent::default())
            }
            // A rule is unwanted. An observed rule refers to its group by id.
            StepAction::Delete { found }
                if found.spec.parent().is_some_and(|parent| referenced_id(parent) == group.id) =>
            {
                (vec![found.id.clone()], Vec::new(), settings::unwanted(context, found))
            }
            _ => continue,
        };
        let defect = NetworkDefect::EndpointRule { rule: &step.name, why: &step.because };
        findings.push(Finding {
            because: unwanted_ids,
            desired: missing_keys,
            extent,
            ..check.finding(FindingSubject::of(group), &[&step.name], &defect)
        });
    }
    findings
}
