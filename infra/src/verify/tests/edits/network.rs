//! Edits of the network: gateways, routes, tables, subnets.
//!
//! Subnets, tables and gateways are named by role; targets of routes are `igw`, `nat:ZONE`, `blackhole` or any id.

use crate::network::{DeniedSpec, RuleSpec};
use crate::observed::ObservedResource;
use crate::resource::{Kind, Reference, Route, RouteTarget, Spec, Subnet};
use crate::verify::tests::Edit;
use crate::verify::tests::fixture::VerifyFixture;

pub(in crate::verify::tests) const EDITS: &[(&str, Edit)] = &[
    ("ask", rebuild_with_rule),
    ("deny", rebuild_with_denied_row),
    ("specify", rebuild_with_setting),
    ("vpc-dns-off", vpc_dns_off),
    ("subnet-public", |bed, words| edit_subnet(bed, words, |subnet, _| subnet.public_addresses = true)),
    ("subnet-zone", |bed, words| edit_subnet(bed, words, |subnet, to| to[0].clone_into(&mut subnet.zone))),
    ("block-public-access", block_public_access),
    ("neighbour", add_foreign_subnet),
    ("igw-detach", igw_detach),
    ("igw-delete", igw_delete),
    ("nat-delete", nat_delete),
    ("nat-subnet", nat_set_subnet),
    ("nat-address", nat_set_address),
    ("eip-delete", |bed, words| delete(bed, Kind::ElasticIp, words[0])),
    ("endpoint-delete", |bed, _| delete(bed, Kind::GatewayEndpoint, "s3")),
    ("endpoint-without", remove_endpoint_table),
    ("endpoint-service", endpoint_set_service),
    ("route-add", route_add),
    ("route-remove", route_remove),
    ("route-target", route_set_target),
    ("table-use", table_associate),
    ("table-none", table_disassociate),
    ("table-delete", table_delete),
];

fn delete(fixture: &mut VerifyFixture, kind: Kind, role: &str) {
    let id = fixture.id(kind, role);
    assert_eq!(fixture.remove(|found| found.kind() == kind && found.id == id), 1);
}

fn by_role(fixture: &VerifyFixture, kind: Kind, role: &str) -> impl Fn(&ObservedResource) -> bool + use<> {
    let id = fixture.id(kind, role);
    move |found| found.kind() == kind && found.id == id
}

fn edit_subnet(fixture: &mut VerifyFixture, args: &[&str], change: impl FnOnce(&mut Subnet, &[&str])) {
    let which = by_role(fixture, Kind::Subnet, args[0]);
    fixture.change(which, |found| {
        let Spec::Subnet(subnet) = &mut found.spec else { panic!("{args:?}") };
        change(subnet, &args[1..]);
    });
}

/// `nodes in tcp 9200 10.0.0.0/16`: rebuilds the network with this extra rule in its specification.
fn rebuild_with_rule(fixture: &mut VerifyFixture, args: &[&str]) {
    let [group, direction, protocol, ports, peer] = args else { panic!("{args:?}") };
    let mut draft = fixture.network.draft().clone();
    let text = |word: &str| word.to_owned();
    draft.rules.push(RuleSpec {
        group: text(group),
        direction: text(direction),
        protocol: text(protocol),
        ports: text(ports),
        peer: text(peer),
        description: "asked for".to_owned(),
    });
    *fixture = VerifyFixture::of(draft);
}

/// `0.0.0.0/0 nodes tcp 22`: rebuilds the network with this row of `denied` in its specification.
fn rebuild_with_denied_row(fixture: &mut VerifyFixture, args: &[&str]) {
    let [from, to, protocol, ports] = [0, 1, 2, 3].map(|at| args[at].to_owned());
    let mut draft = fixture.network.draft().clone();
    draft.denied.push(DeniedSpec { from, to, protocol, ports, reason: "forbidden".to_owned(), except: Vec::new() });
    *fixture = VerifyFixture::of(draft);
}

/// `nat none`: rebuilds the network with this setting in its specification.
fn rebuild_with_setting(fixture: &mut VerifyFixture, args: &[&str]) {
    let mut draft = serde_json::to_value(fixture.network.draft()).expect("JSON");
    draft[args[0]] = args[1].into();
    *fixture = VerifyFixture::of(serde_json::from_value(draft).expect("a specification"));
}

/// `ingress|bidirectional [SUBNET]`: turns on VPC Block Public Access, with an exclusion for one subnet.
fn block_public_access(fixture: &mut VerifyFixture, args: &[&str]) {
    for found in &mut fixture.snapshot.observed.found {
        let is_excluded = found.role().is_some_and(|role| args.contains(&role));
        if !is_excluded && let Spec::Subnet(subnet) = &mut found.spec {
            subnet.public_access_block = serde_json::from_value(args[0].into()).expect("a mode");
        }
    }
}

fn vpc_dns_off(fixture: &mut VerifyFixture, _words: &[&str]) {
    fixture.change(
        |found| found.kind() == Kind::Vpc,
        |found| {
            if let Spec::Vpc(vpc) = &mut found.spec {
                vpc.dns_support = false;
            }
        },
    );
}

/// `10.0.200.0/24`: adds a foreign subnet.
fn add_foreign_subnet(fixture: &mut VerifyFixture, args: &[&str]) {
    let neighbours = fixture.snapshot.surroundings.neighbours.as_mut().expect("was looked at");
    let _old = neighbours.subnets.insert("subnet-foreign".to_owned(), args[0].parse().expect("a block"));
}

fn igw_detach(fixture: &mut VerifyFixture, _words: &[&str]) {
    fixture.change(
        |found| found.kind() == Kind::InternetGateway,
        |found| {
            if let Spec::InternetGateway(gateway) = &mut found.spec {
                gateway.vpc = None;
            }
        },
    );
}

/// Deletes the internet gateway. Its route becomes a blackhole, as in EC2.
fn igw_delete(fixture: &mut VerifyFixture, _words: &[&str]) {
    let id = fixture.id(Kind::InternetGateway, "main");
    fixture.change(
        |found| matches!(&found.spec, Spec::Route(route) if matches!(&route.target, RouteTarget::InternetGateway(to) if to.to_string() == id)),
        |found| {
            if let Spec::Route(route) = &mut found.spec {
                route.target = RouteTarget::Other("blackhole".to_owned());
            }
        },
    );
    delete(fixture, Kind::InternetGateway, "main");
}

/// `us-east-1a`: deletes the zone's NAT gateway and its interface.
fn nat_delete(fixture: &mut VerifyFixture, args: &[&str]) {
    let id = fixture.id(Kind::NatGateway, args[0]);
    delete(fixture, Kind::NatGateway, args[0]);
    if let Some(interfaces) = &mut fixture.snapshot.surroundings.interfaces {
        interfaces.retain(|one| !one.description.contains(&id));
    }
}

/// `us-east-1a public-us-east-1b`: moves the zone's NAT gateway to a subnet.
fn nat_set_subnet(fixture: &mut VerifyFixture, args: &[&str]) {
    let (which, subnet) = (by_role(fixture, Kind::NatGateway, args[0]), fixture.id(Kind::Subnet, args[1]));
    fixture.change(which, |found| {
        if let Spec::NatGateway(gateway) = &mut found.spec {
            gateway.subnet = Reference::Id(subnet);
        }
    });
}

/// `us-east-1a eipalloc-foreign`: changes the Elastic IP of the zone's NAT gateway.
fn nat_set_address(fixture: &mut VerifyFixture, args: &[&str]) {
    let which = by_role(fixture, Kind::NatGateway, args[0]);
    fixture.change(which, |found| {
        if let Spec::NatGateway(gateway) = &mut found.spec {
            gateway.address = Reference::Id(args[1].to_owned());
        }
    });
}

/// `private-us-east-1a`: removes a route table from the gateway endpoint.
fn remove_endpoint_table(fixture: &mut VerifyFixture, args: &[&str]) {
    let table = Reference::Id(fixture.id(Kind::RouteTable, args[0]));
    fixture.change(
        |found| found.kind() == Kind::GatewayEndpoint,
        |found| {
            if let Spec::GatewayEndpoint(endpoint) = &mut found.spec {
                assert!(endpoint.tables.remove(&table));
            }
        },
    );
}

/// `com.amazonaws.us-east-1.dynamodb`: changes the gateway endpoint's service.
fn endpoint_set_service(fixture: &mut VerifyFixture, args: &[&str]) {
    fixture.change(
        |found| found.kind() == Kind::GatewayEndpoint,
        |found| {
            if let Spec::GatewayEndpoint(endpoint) = &mut found.spec {
                args[0].clone_into(&mut endpoint.service);
            }
        },
    );
}

fn parse_route_target(fixture: &VerifyFixture, word: &str) -> RouteTarget {
    if word == "igw" {
        return RouteTarget::InternetGateway(Reference::Id(fixture.id(Kind::InternetGateway, "main")));
    }
    if let Some(zone) = word.strip_prefix("nat:") {
        return RouteTarget::NatGateway(Reference::Id(fixture.id(Kind::NatGateway, zone)));
    }
    if word.starts_with("nat-") {
        return RouteTarget::NatGateway(Reference::Id(word.to_owned()));
    }
    RouteTarget::Other(word.to_owned())
}

/// `private-us-east-1a 172.16.0.0/12 pcx-1`: adds a route to a table.
fn route_add(fixture: &mut VerifyFixture, args: &[&str]) {
    let [table, destination, to] = args else { panic!("{args:?}") };
    let table = fixture.id(Kind::RouteTable, table);
    let id = format!("{table}/{destination}");
    let (target, destination) = (parse_route_target(fixture, to), (*destination).to_owned());
    fixture.add(&id, Spec::Route(Route { table: Reference::Id(table), destination, target }));
}

fn is_route(fixture: &VerifyFixture, table: &str, destination: &str) -> impl Fn(&ObservedResource) -> bool + use<> {
    let (table, destination) = (Reference::Id(fixture.id(Kind::RouteTable, table)), destination.to_owned());
    move |found| matches!(&found.spec, Spec::Route(route) if route.table == table && route.destination == destination)
}

/// `private-us-east-1a 0.0.0.0/0`: removes a route from a table.
fn route_remove(fixture: &mut VerifyFixture, args: &[&str]) {
    let which = is_route(fixture, args[0], args[1]);
    assert_eq!(fixture.remove(which), 1, "{args:?}");
}

/// `private-us-east-1a 0.0.0.0/0 nat:us-east-1b`: changes a route's target.
fn route_set_target(fixture: &mut VerifyFixture, args: &[&str]) {
    let (which, to) = (is_route(fixture, args[0], args[1]), parse_route_target(fixture, args[2]));
    fixture.change(which, |found| {
        if let Spec::Route(route) = &mut found.spec {
            route.target = to;
        }
    });
}

/// `private-us-east-1a public`: associates a subnet with a route table.
fn table_associate(fixture: &mut VerifyFixture, args: &[&str]) {
    let subnet = Reference::Id(fixture.id(Kind::Subnet, args[0]));
    let table = fixture.id(Kind::RouteTable, args[1]);
    for found in &mut fixture.snapshot.observed.found {
        if let Spec::RouteTableAssociation(association) = &mut found.spec
            && association.subnet == subnet
        {
            association.table = Reference::Id(table.clone());
        }
    }
}

/// `private-us-east-1a`: the subnet falls back to the network's main table.
fn table_disassociate(fixture: &mut VerifyFixture, args: &[&str]) {
    let subnet = Reference::Id(fixture.id(Kind::Subnet, args[0]));
    let is_it =
        |found: &ObservedResource| matches!(&found.spec, Spec::RouteTableAssociation(one) if one.subnet == subnet);
    assert_eq!(fixture.remove(is_it), 1, "{args:?}");
}

/// `private-us-east-1a`: deletes a table with its routes and its subnet and endpoint associations.
fn table_delete(fixture: &mut VerifyFixture, args: &[&str]) {
    remove_endpoint_table_if_private(fixture, args[0]);
    let id = fixture.id(Kind::RouteTable, args[0]);
    let own = Reference::Id(id.clone());
    let _count = fixture.remove(|found| match &found.spec {
        Spec::Route(route) => route.table == own,
        Spec::RouteTableAssociation(association) => association.table == own,
        Spec::RouteTable(_) => found.id == id,
        _ => false,
    });
}

fn remove_endpoint_table_if_private(fixture: &mut VerifyFixture, table: &str) {
    if table != "public" {
        remove_endpoint_table(fixture, &[table]);
    }
}
