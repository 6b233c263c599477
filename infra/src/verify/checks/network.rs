//! Checks of the network's places: blocks of addresses, subnets, gateways, fixed addresses, the endpoint.
//!
//! What cannot be there because something else is missing is reported with that, not here. Where packets go is judged in
//! `routes`.

use super::routes::{self, ROUTING};
use crate::network::Zone;
use crate::observed::{Condition, Found};
use crate::plan::Action;
use crate::resource::{Key, Kind, Reference, Resource, Spec};
use crate::verify::check::{Check, Context, Topic};
use crate::verify::defects::NetworkDefect;
use crate::verify::finding::{Finding, Severity, Subject};
use crate::verify::layers::flows::Side;
use crate::verify::layers::lookup::Lookup;
use crate::verify::layers::subnet_routes::{id_of, subnets};
use crate::verify::snapshot::Query;

const PLACE: Check = Check::base(Topic::Network, &[Kind::Vpc, Kind::Subnet], vpc);
const ROUTE: Check = Check::base(Topic::Network, ROUTING, vpc);

/// All of them, by id.
pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-NET-001",
        severity: Severity::High,
        title: "the network exists with its block of addresses, and names are resolved in it",
        rationale: "Every rule, list and route is written for one block of addresses. Without DNS support nodes find \
            neither the cloud's services nor the load balancer.",
        fix: "kvctl cluster up sets DNS attributes; another block of addresses needs a new network",
        example: "kvstore-dev-vpc (vpc-0a1): dns support is false, desired true",
        kinds: &[Kind::Vpc],
        ..PLACE
    },
    Check {
        id: "KV-NET-002",
        severity: Severity::High,
        title: "every zone has its private and its public subnet",
        rationale: "Copies of data are kept in different zones. A subnet in another zone than it says puts two copies \
            behind one failure; one with other addresses is not covered by rules and lists.",
        fix: "kvctl cluster up makes it; a subnet that is elsewhere is made anew with everything in it",
        example: "private-us-east-1a (subnet-0a1) is in us-east-1b, desired us-east-1a",
        run: subnet,
        ..PLACE
    },
    Check {
        id: "KV-NET-003",
        severity: Severity::High,
        title: "the internet gateway is attached to the network",
        rationale: "Without it clients do not reach the load balancer, and NAT gateways reach nothing.",
        fix: "kvctl cluster up makes and attaches it",
        example: "kvstore-dev-igw (igw-0a1) is not attached to the network",
        kinds: &[Kind::Vpc, Kind::InternetGateway],
        run: internet_gateway,
        ..PLACE
    },
    Check {
        id: "KV-NET-004",
        severity: Severity::High,
        title: "every zone has a NAT gateway of its own",
        rationale: "A zone that leaves through another zone's gateway loses the internet with that zone, and pays for \
            every byte between the two.",
        fix: "kvctl cluster up makes it and leads the private subnet's route to it",
        example: "us-east-1a has no NAT gateway: nodes there do not reach the internet",
        kinds: &[Kind::Vpc, Kind::Subnet, Kind::NatGateway],
        run: nat_gateway,
        ..PLACE
    },
    Check {
        id: "KV-NET-005",
        severity: Severity::Medium,
        title: "each private subnet leaves through its own zone's NAT gateway",
        rationale: "While all zones are well nobody notices. When the other zone is lost, this one loses the internet \
            with it: certificates, artifacts, time. And traffic between zones is paid by the byte.",
        fix: "lead the route to the zone's own NAT gateway",
        example: "private-us-east-1a sends 0.0.0.0/0 through the NAT gateway of us-east-1b",
        run: routes::other_zone,
        ..ROUTE
    },
    Check {
        id: "KV-NET-006",
        severity: Severity::High,
        title: "no route leads nowhere",
        rationale: "A route whose target is gone still takes its packets, and drops them (`blackhole`). Shorter \
            prefixes are not tried.",
        fix: "lead the route to where it shall, or delete it",
        example: "private-us-east-1a sends 0.0.0.0/0 to nothing: its target is gone",
        run: routes::nowhere,
        ..ROUTE
    },
    Check {
        id: "KV-NET-007",
        severity: Severity::High,
        title: "every subnet has its default route",
        rationale: "Nodes without a way out get no certificates, artifacts or time; a public subnet without one \
            answers no client.",
        fix: "make the route",
        example: "private-us-east-1a has no route for tcp 10.0.0.11:40000 -> 203.0.113.9:443",
        run: routes::no_default,
        ..ROUTE
    },
    Check {
        id: "KV-NET-008",
        severity: Severity::Critical,
        title: "no private subnet routes to the internet gateway",
        rationale: "With such a route a node needs only a public address to be reached from the internet; what makes \
            the subnet private is gone.",
        fix: "lead the route to the zone's NAT gateway, or delete it",
        example: "private-us-east-1a sends 0.0.0.0/0 straight to the internet (igw-0a1)",
        run: routes::internet,
        ..ROUTE
    },
    Check {
        id: "KV-NET-009",
        severity: Severity::Medium,
        title: "every route in use was intended",
        rationale: "A route through a peering or an instance sends the cluster's packets past everything that guards \
            them, and lets answers come back from networks nobody thought of.",
        fix: "delete the route",
        example: "private-us-east-1a sends 172.16.0.0/12 to pcx-0a1, which nobody intended",
        run: routes::unintended,
        ..ROUTE
    },
    Check {
        id: "KV-NET-010",
        severity: Severity::High,
        title: "each subnet uses its own route table",
        rationale: "A subnet that is given to another table, or to none and so to the network's main one, leaves by \
            ways that nobody planned for it, or not at all.",
        fix: "associate the subnet with its own table",
        example: "private-us-east-1a uses rtb-0a9, not kvstore-dev-rtb-private-us-east-1a",
        run: routes::another_table,
        ..ROUTE
    },
    Check {
        id: "KV-NET-011",
        severity: Severity::Medium,
        title: "no subnet gives instances public addresses by itself",
        rationale: "The next instance that is started there has a public address, and nobody asked for it.",
        fix: "kvctl cluster up switches it off; instances keep the addresses that they have",
        example: "private-us-east-1a (subnet-0a1) gives instances public addresses",
        kinds: &[Kind::Subnet],
        run: public_addresses,
        ..PLACE
    },
    Check {
        id: "KV-NET-012",
        severity: Severity::Low,
        title: "the cluster's network holds the cluster's subnets only",
        rationale: "Rules let the whole network reach the nodes' API and exporters: whoever is in it is trusted that \
            far. And the network cannot be deleted while somebody else is in it.",
        fix: "move it to a network of its own; kvctl never touches what is not the cluster's",
        example: "subnet-0b7 (10.0.200.0/24) is in the cluster's network and is not the cluster's",
        queries: &[Query::Neighbours],
        run: neighbour,
        ..PLACE
    },
    Check {
        id: "KV-NET-013",
        severity: Severity::Medium,
        title: "the private subnets reach the object store through its endpoint",
        rationale: "Without it artifacts come through the NAT gateways, which cost by the byte and are gone with their \
            zone.",
        fix: "kvctl cluster up makes it and gives it the private tables",
        example: "kvstore-dev-vpce-s3 (vpce-0a1) does not serve private-us-east-1c",
        kinds: &[Kind::Vpc, Kind::RouteTable, Kind::GatewayEndpoint],
        run: endpoint,
        ..PLACE
    },
    Check {
        id: "KV-NET-014",
        severity: Severity::Medium,
        title: "every NAT gateway has its own fixed address",
        rationale: "The address is what others know the cluster by: it stands in their lists of who is let in.",
        fix: "kvctl cluster up makes the address; a gateway with another one is made anew",
        example: "the NAT gateway of us-east-1a (nat-0a1) uses eipalloc-0f3, not kvstore-dev-eip-us-east-1a",
        kinds: &[Kind::NatGateway, Kind::ElasticIp],
        run: elastic_ip,
        ..PLACE
    },
];

fn vpc(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let Some(resource) = context.resource(Kind::Vpc, "main") else { return Vec::new() };
    let key = &resource.key;
    let Some(found) = lookup.found(key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        let finding = check.finding(Subject::missing(resource), &["missing"], &defect);
        return vec![Finding { desired: vec![key.clone()], ..finding }];
    };
    let mut all = added(check, found);
    all.extend(changed(check, context, resource, found));
    all
}

/// Blocks that no rule, list or route was written for. Nobody but their maker knows what stands in them.
fn added(check: &Check, found: &Found) -> Vec<Finding> {
    let Spec::Vpc(vpc) = &found.spec else { return Vec::new() };
    if vpc.other_blocks.is_empty() {
        return Vec::new();
    }
    let defect = NetworkDefect::OtherBlocks { vpc: found, blocks: vpc.other_blocks.iter().collect() };
    vec![Finding {
        severity: Severity::Medium,
        because: vec![found.id.clone()],
        ..check.finding(Subject::of(found), &["blocks"], &defect)
    }]
}

fn changed(check: &Check, context: &Context<'_>, resource: &Resource, found: &Found) -> Vec<Finding> {
    let (lookup, key) = (Lookup::of(context), &resource.key);
    let Some(step) = lookup.repairs(key) else { return Vec::new() };
    let because = vec![found.id.clone()];
    let (about, defect) = match (&step.action, &found.spec) {
        (Action::Update { .. }, _) => ("dns", NetworkDefect::Dns { vpc: found, differences: &step.because }),
        (_, Spec::Vpc(vpc)) => {
            ("cidr", NetworkDefect::Block { vpc: found, block: vpc.cidr, desired: context.network.vpc() })
        }
        _ => return Vec::new(),
    };
    vec![Finding { because, desired: vec![key.clone()], ..check.finding(Subject::of(found), &[about], &defect) }]
}

fn subnet(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    if lookup.role(Kind::Vpc, "main").is_none() {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for zone in context.network.zones() {
        for side in Side::BOTH {
            let role = side.subnet(zone);
            let Some(resource) = context.resource(Kind::Subnet, &role) else { continue };
            let key = vec![resource.key.clone()];
            let Some(found) = lookup.found(&resource.key) else {
                let defect = NetworkDefect::NoSubnet { name: &resource.name, zone: zone.name.as_str() };
                findings.push(Finding { desired: key, ..check.finding(Subject::missing(resource), &[&role], &defect) });
                continue;
            };
            if let (Spec::Subnet(is), Spec::Subnet(expected)) = (&found.spec, &resource.spec)
                && (is.cidr, &is.zone) != (expected.cidr, &expected.zone)
            {
                let defect =
                    NetworkDefect::SubnetElsewhere { role: &role, id: &found.id, found: is, desired: expected };
                let because = vec![found.id.clone()];
                findings.push(Finding {
                    because,
                    desired: key,
                    ..check.finding(Subject::of(found), &[&role], &defect)
                });
            }
        }
    }
    findings
}

fn internet_gateway(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let Some(vpc) = lookup.role(Kind::Vpc, "main") else { return Vec::new() };
    let Some(resource) = context.resource(Kind::InternetGateway, "main") else { return Vec::new() };
    let route = lookup.repairing(Kind::Route).filter(|step| step.key.role.starts_with("public/"));
    let desired: Vec<_> = std::iter::once(resource.key.clone()).chain(route.map(|step| step.key.clone())).collect();
    let Some(found) = lookup.found(&resource.key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        return vec![Finding { desired, ..check.finding(Subject::missing(resource), &["missing"], &defect) }];
    };
    match &found.spec {
        Spec::InternetGateway(gateway) if gateway.vpc != Some(Reference::Id(vpc.id.clone())) => {
            let defect = NetworkDefect::Detached { name: &resource.name, id: &found.id };
            let because = vec![found.id.clone()];
            vec![Finding { because, desired, ..check.finding(Subject::of(found), &["detached"], &defect) }]
        }
        _ => Vec::new(),
    }
}

fn nat_gateway(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let zones = context.network.zones().iter();
    zones.filter_map(|zone| in_zone(check, context, &lookup, zone)).collect()
}

fn in_zone(check: &Check, context: &Context<'_>, lookup: &Lookup<'_>, zone: &Zone) -> Option<Finding> {
    // Without its subnet it cannot be there, which is reported for itself.
    let subnet = lookup.role(Kind::Subnet, &zone.public_role())?;
    let resource = context.resource(Kind::NatGateway, zone.name.as_str())?;
    let desired = made_anew(lookup, zone);
    let Some(found) = lookup.found(&resource.key) else {
        let defect = NetworkDefect::NoNat { zone: zone.name.as_str() };
        return Some(Finding { desired, ..check.finding(Subject::missing(resource), &[zone.name.as_str()], &defect) });
    };
    let Spec::NatGateway(gateway) = &found.spec else { return None };
    let elsewhere = lookup.id(Kind::Subnet, id_of(&gateway.subnet)).filter(|one| one.id != subnet.id);
    let defect = match (&found.condition, elsewhere) {
        (Condition::Failed { reason }, _) => NetworkDefect::NatFailed { gateway: found, reason },
        (_, Some(other)) => NetworkDefect::NatElsewhere { gateway: found, subnet: &other.name, desired: &subnet.name },
        (_, None) => return None,
    };
    let because = vec![found.id.clone()];
    Some(Finding { because, desired, ..check.finding(Subject::of(found), &[zone.name.as_str()], &defect) })
}

/// A gateway that is made anew, with what it needs and the route that has to lead to it.
fn made_anew(lookup: &Lookup<'_>, zone: &Zone) -> Vec<Key> {
    let name = zone.name.as_str();
    let route = Key::new(Kind::Route, format!("{}/0.0.0.0/0", zone.private_role()));
    let keys = [Key::new(Kind::ElasticIp, name), Key::new(Kind::NatGateway, name), route];
    keys.into_iter().filter(|key| lookup.repairs(key).is_some()).collect()
}

fn elastic_ip(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let mut findings = Vec::new();
    for zone in context.network.zones() {
        let name = zone.name.as_str();
        let Some(gateway) = lookup.role(Kind::NatGateway, name) else { continue };
        let (Spec::NatGateway(spec), Some(resource)) = (&gateway.spec, context.resource(Kind::ElasticIp, name)) else {
            continue;
        };
        let own = lookup.found(&resource.key);
        if own.is_some_and(|own| own.id == id_of(&spec.address)) {
            continue;
        }
        let defect =
            NetworkDefect::NatAddress { zone: name, id: &gateway.id, address: &spec.address, desired: &resource.name };
        findings.push(Finding {
            because: vec![gateway.id.clone()],
            desired: made_anew(&lookup, zone),
            ..check.finding(own.map_or_else(|| Subject::missing(resource), Subject::of), &[name], &defect)
        });
    }
    findings
}

fn public_addresses(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let mut findings = Vec::new();
    for (side, zone, found) in subnets(context.network, &lookup) {
        if matches!(&found.spec, Spec::Subnet(subnet) if subnet.public_addresses) {
            let role = side.subnet(zone);
            let defect = NetworkDefect::PublicAddresses { role: &role, id: &found.id };
            findings.push(Finding {
                severity: if side == Side::Private { check.severity } else { Severity::Low },
                because: vec![found.id.clone()],
                desired: vec![Key::new(Kind::Subnet, role.clone())],
                ..check.finding(Subject::of(found), &[&role], &defect)
            });
        }
    }
    findings
}

fn neighbour(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let observed = context.snapshot.observed.by_id();
    let neighbours = context.snapshot.surroundings.neighbours.iter().flat_map(|neighbours| &neighbours.subnets);
    let others = neighbours.filter(|(id, _)| !observed.contains_key(id.as_str()));
    others
        .map(|(id, block)| {
            let defect = NetworkDefect::UnmanagedSubnet { id, block: *block };
            let subject = Subject { kind: Some(Kind::Subnet), id: id.clone(), name: String::new() };
            Finding { because: vec![id.clone()], ..check.finding(subject, &[block.to_string()], &defect) }
        })
        .collect()
}

fn endpoint(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let lookup = Lookup::of(context);
    let Some(resource) = context.resource(Kind::GatewayEndpoint, "s3") else { return Vec::new() };
    if lookup.role(Kind::Vpc, "main").is_none() {
        return Vec::new();
    }
    let keys = vec![resource.key.clone()];
    let Some(found) = lookup.found(&resource.key) else {
        let defect = NetworkDefect::Missing { name: &resource.name };
        return vec![Finding { desired: keys, ..check.finding(Subject::missing(resource), &["missing"], &defect) }];
    };
    let (Spec::GatewayEndpoint(is), Spec::GatewayEndpoint(expected)) = (&found.spec, &resource.spec) else {
        return Vec::new();
    };
    let because = vec![found.id.clone()];
    let (name, id) = (&resource.name, &found.id);
    if is.service != expected.service {
        let defect = NetworkDefect::EndpointService { name, id, service: &is.service, desired: &expected.service };
        return vec![Finding { because, desired: keys, ..check.finding(Subject::of(found), &["service"], &defect) }];
    }
    let tables = expected.tables.iter().filter_map(Reference::key);
    let served = |key: &&Key| lookup.found(key).is_none_or(|table| is.tables.iter().any(|one| id_of(one) == table.id));
    let left_out: Vec<&str> = tables.filter(|key| !served(key)).map(|key| key.role.as_str()).collect();
    if left_out.is_empty() {
        return Vec::new();
    }
    let defect = NetworkDefect::EndpointTables { name, id, tables: &left_out };
    vec![Finding { because, desired: keys, ..check.finding(Subject::of(found), &left_out, &defect) }]
}
