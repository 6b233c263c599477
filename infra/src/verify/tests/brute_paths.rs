//! A brute-force oracle for ACLs and routes, which confirms witnesses without using packet sets.
//!
//! It shares no code with the layers. Its only notion of intent is the desired ACL entries.

use std::net::IpAddr;

use ipnet::IpNet;

use super::fixture::VerifyFixture;
use crate::observed::ResourceStatus;
use crate::resource::{Direction, Kind, NetworkAclEntry, PortRange, Reference, Route, RouteTarget, Spec};
use crate::verify::finding::{Finding, FindingStatus, Witness};
use packets::Packet;

/// An ACL entry with its raw fields.
pub(super) struct RawAclEntry {
    direction: Direction,
    number: u16,
    allow: bool,
    protocol: String,
    ports: Option<PortRange>,
    cidr: IpNet,
}

/// Confirms the witness of an ACL, route or reachability finding.
pub(crate) fn confirm_witness(fixture: &VerifyFixture, finding: &Finding) -> Result<(), String> {
    let Some(witness) = &finding.witness else {
        let needs = ["KV-NACL-001", "KV-NACL-002", "KV-NACL-003", "KV-NACL-007"];
        let routes = ["KV-NET-005", "KV-NET-006", "KV-NET-007", "KV-NET-008", "KV-NET-009"];
        let proves = finding.status == FindingStatus::Fail && needs.iter().chain(&routes).any(|id| *id == finding.id);
        return if proves { Err("has no witness".to_owned()) } else { Ok(()) };
    };
    let packet = witness.packet.ok_or("a witness without its packet")?;
    if finding.id.starts_with("KV-NACL") {
        return confirm_acl(fixture, finding, witness, &packet);
    }
    if finding.id.starts_with("KV-NET") {
        return confirm_route(fixture, finding, witness, &packet);
    }
    confirm_path(fixture, finding, &packet)
}

/// Confirms that the ACL named for a blocked path drops the packet in at least one direction.
fn confirm_path(fixture: &VerifyFixture, finding: &Finding, packet: &Packet) -> Result<(), String> {
    let list = observed_entries(fixture, finding.because.first().ok_or("blames nothing")?);
    let blocks = |direction| !list.is_empty() && !acl_allows(&list, direction, packet);
    if finding.id == "KV-REACH-001" && !blocks(Direction::In) && !blocks(Direction::Out) {
        return Err(format!("{packet} is not blocked by {:?}", finding.because));
    }
    Ok(())
}

fn confirm_acl(fixture: &VerifyFixture, finding: &Finding, witness: &Witness, packet: &Packet) -> Result<(), String> {
    let side = if finding.fingerprint.contains("private") { "private" } else { "public" };
    let seen = |direction| acl_allows(&observed_entries(fixture, &finding_acl_id(fixture, finding)), direction, packet);
    let desired = |direction| acl_allows(&desired_entries(fixture, side), direction, packet);
    let wrong = |direction| seen(direction) == witness.passes && desired(direction) != witness.passes;
    let ways: &[Direction] = match finding.fingerprint.split('/').nth(2) {
        Some("in") => &[Direction::In],
        Some("out") => &[Direction::Out],
        _ => &[Direction::In, Direction::Out],
    };
    if ways.iter().any(|way| wrong(*way)) {
        Ok(())
    } else {
        Err(format!(
            "{packet}: passes {:?}, desired {:?}",
            ways.iter().map(|way| seen(*way)).collect::<Vec<_>>(),
            ways.iter().map(|way| desired(*way)).collect::<Vec<_>>()
        ))
    }
}

/// Returns the id of a finding's ACL. After a wrong association, that is the ACL that the subnet uses.
fn finding_acl_id(fixture: &VerifyFixture, finding: &Finding) -> String {
    let association =
        fixture.snapshot.observed.of(Kind::NetworkAclAssociation).find(|one| finding.because.contains(&one.id));
    match association.map(|found| &found.spec) {
        Some(Spec::NetworkAclAssociation(association)) => association.acl.to_string(),
        _ => finding.resource.id.clone(),
    }
}

fn to_raw_entry(entry: &NetworkAclEntry) -> RawAclEntry {
    RawAclEntry {
        direction: entry.direction,
        number: entry.number,
        allow: entry.allow,
        protocol: entry.protocol.clone(),
        ports: entry.ports,
        cidr: entry.cidr.parse().expect("a block"),
    }
}

pub(super) fn observed_entries(fixture: &VerifyFixture, list: &str) -> Vec<RawAclEntry> {
    let mut all = Vec::new();
    for found in fixture.snapshot.observed.of(Kind::NetworkAclEntry) {
        if let Spec::NetworkAclEntry(entry) = &found.spec
            && entry.acl.to_string() == list
        {
            all.push(to_raw_entry(entry));
        }
    }
    let others = fixture.snapshot.surroundings.neighbours.as_ref().and_then(|neighbours| neighbours.lists.get(list));
    all.extend(others.into_iter().flatten().map(|entry| RawAclEntry {
        direction: entry.direction,
        number: entry.number,
        allow: entry.allow,
        protocol: entry.protocol.clone(),
        ports: entry.ports,
        cidr: entry.cidr,
    }));
    all
}

fn desired_entries(fixture: &VerifyFixture, role: &str) -> Vec<RawAclEntry> {
    let of_role = |entry: &&NetworkAclEntry| entry.acl.key().is_some_and(|key| key.role == role);
    let entries = fixture.desired.iter().filter_map(|resource| match &resource.spec {
        Spec::NetworkAclEntry(entry) => Some(entry),
        _ => None,
    });
    entries.filter(of_role).map(to_raw_entry).collect()
}

pub(super) fn acl_allows(list: &[RawAclEntry], direction: Direction, packet: &Packet) -> bool {
    let mut best: Option<&RawAclEntry> = None;
    for entry in list.iter().filter(|entry| entry.direction == direction && matches(entry, packet)) {
        if best.is_none_or(|one| entry.number < one.number) {
            best = Some(entry);
        }
    }
    best.is_some_and(|entry| entry.allow)
}

fn matches(entry: &RawAclEntry, packet: &Packet) -> bool {
    let other = if entry.direction == Direction::In { packet.source } else { packet.destination };
    let protocol = match entry.protocol.as_str() {
        "tcp" => 6,
        "udp" => 17,
        number => number.parse::<i32>().expect("a number"),
    };
    let right = protocol == -1 || protocol == i32::from(packet.protocol);
    let port = i32::from(packet.destination_port);
    let fits = match (protocol, entry.ports) {
        (6 | 17, Some(range)) => range.from <= port && port <= range.to,
        (1 | 58, Some(range)) => {
            (range.from == -1 || range.from == port / 256) && (range.to == -1 || range.to == port % 256)
        }
        _ => true,
    };
    right && fits && entry.cidr.contains(&other)
}

/// The next hop of a packet.
#[derive(Debug, PartialEq)]
pub(super) enum RouteOutcome {
    Nowhere,
    Home,
    Internet,
    Gateway(String),
    /// Prefix lists with different targets hold the destination.
    Contested,
    Other,
}

fn confirm_route(fixture: &VerifyFixture, finding: &Finding, witness: &Witness, packet: &Packet) -> Result<(), String> {
    let outcome = route_packet(fixture, packet);
    let right = match finding.id.as_str() {
        "KV-NET-006" | "KV-NET-007" => outcome == RouteOutcome::Nowhere,
        "KV-NET-008" => outcome == RouteOutcome::Internet && is_private(fixture, packet.source),
        "KV-NET-005" => match &outcome {
            RouteOutcome::Gateway(id) => {
                gateway_zone(fixture, id).is_some_and(|zone| Some(zone) != zone_of(fixture, packet.source))
            }
            _ => false,
        },
        "KV-NET-009" => !matches!(outcome, RouteOutcome::Nowhere | RouteOutcome::Home),
        _ => true,
    };
    let alive = outcome != RouteOutcome::Nowhere;
    if right && alive == witness.passes {
        Ok(())
    } else {
        Err(format!("{packet} goes {outcome:?}, passes {}", witness.passes))
    }
}

/// Returns the id and zone of the subnet that contains an IPv4 address.
fn subnet_of(fixture: &VerifyFixture, address: IpAddr) -> Option<(String, String)> {
    fixture.snapshot.observed.of(Kind::Subnet).find_map(|found| match &found.spec {
        Spec::Subnet(subnet) if IpNet::V4(subnet.cidr).contains(&address) => {
            Some((found.id.clone(), subnet.zone.clone()))
        }
        _ => None,
    })
}

fn zone_of(fixture: &VerifyFixture, address: IpAddr) -> Option<String> {
    subnet_of(fixture, address).map(|(_, zone)| zone)
}

fn is_private(fixture: &VerifyFixture, address: IpAddr) -> bool {
    let private = |zone: &crate::network::AwsZone| IpNet::V4(zone.private).contains(&address);
    // No subnet has IPv6 addresses, so any such address counts as private.
    address.is_ipv6() || fixture.network.zones().iter().any(private)
}

fn gateway_zone(fixture: &VerifyFixture, id: &str) -> Option<String> {
    let gateway = fixture.snapshot.observed.of(Kind::NatGateway).find(|one| one.id == id)?;
    let Spec::NatGateway(gateway) = &gateway.spec else { return None };
    fixture.snapshot.observed.of(Kind::Subnet).find_map(|found| match &found.spec {
        Spec::Subnet(subnet) if Reference::Id(found.id.clone()) == gateway.subnet => Some(subnet.zone.clone()),
        _ => None,
    })
}

/// A route, or an entry of its prefix list, that holds a packet's destination.
struct MatchingRoute<'a> {
    length: u8,
    is_cidr: bool,
    target: &'a RouteTarget,
}

fn sender_tables(fixture: &VerifyFixture, packet: &Packet) -> Vec<String> {
    match subnet_of(fixture, packet.source) {
        Some((subnet, _)) => vec![subnet_route_table(fixture, &subnet)],
        None => fixture.snapshot.observed.of(Kind::RouteTable).map(|found| found.id.clone()).collect(),
    }
}

/// Returns the routes in the sender's table, except those of gateway endpoints by prefix list.
fn sender_routes<'a>(fixture: &'a VerifyFixture, packet: &Packet) -> Vec<&'a Route> {
    let tables = sender_tables(fixture, packet);
    let mut routes = Vec::new();
    for found in fixture.snapshot.observed.of(Kind::Route) {
        let Spec::Route(route) = &found.spec else { continue };
        let is_to_endpoint = matches!(&route.target, RouteTarget::Other(id) if id.starts_with("vpce-"));
        if tables.contains(&route.table.to_string()) && !(is_to_endpoint && route.destination.starts_with("pl-")) {
            routes.push(route);
        }
    }
    routes
}

/// Returns `None` for a prefix list that was not read.
fn route_blocks(fixture: &VerifyFixture, route: &Route) -> Option<Vec<IpNet>> {
    match route.destination.parse() {
        Ok(block) => Some(vec![block]),
        Err(_) => fixture.snapshot.surroundings.prefix_lists.as_ref()?.get(&route.destination).cloned(),
    }
}

/// Returns the routes for a packet, with the one that takes precedence first. It is empty if the local route does.
fn matching_routes<'a>(fixture: &'a VerifyFixture, packet: &Packet) -> Vec<MatchingRoute<'a>> {
    let vpc = IpNet::V4(fixture.network.vpc());
    let mut matching = Vec::new();
    for route in sender_routes(fixture, packet) {
        for block in route_blocks(fixture, route).unwrap_or_default() {
            let loses_to_local = vpc.contains(&packet.destination) && block.prefix_len() <= vpc.prefix_len();
            if block.contains(&packet.destination) && !loses_to_local {
                let is_cidr = !route.destination.starts_with("pl-");
                matching.push(MatchingRoute { length: block.prefix_len(), is_cidr, target: &route.target });
            }
        }
    }

    let propagated = &fixture.snapshot.surroundings.neighbours.as_ref().expect("taken").propagated;
    for (destination, target) in
        sender_tables(fixture, packet).iter().filter_map(|table| propagated.get(table)).flatten()
    {
        let block: IpNet = destination.parse().expect("a block");
        if block.contains(&packet.destination) {
            matching.push(MatchingRoute { length: block.prefix_len(), is_cidr: true, target });
        }
    }

    matching.retain(|route| !(route.target.is_propagated() && vpc.contains(&packet.destination)));
    matching.sort_by_key(|route| std::cmp::Reverse((route.length, !route.target.is_propagated(), route.is_cidr)));
    matching
}

/// Returns the targets of the sender's unread prefix lists. Each comes with whether it leads to another network from an
/// existing VPC, in which case the list is taken to hold only private addresses without a route of their own.
fn unread_targets<'a>(fixture: &'a VerifyFixture, packet: &Packet) -> Vec<(&'a RouteTarget, bool)> {
    let unread = sender_routes(fixture, packet).into_iter().filter(|route| route_blocks(fixture, route).is_none());
    let leads_away = |target: &RouteTarget| target_outcome(fixture, target) == RouteOutcome::Other;
    unread.map(|route| (&route.target, fixture.network.vpc_id().is_some() && leads_away(&route.target))).collect()
}

/// Whether an unread prefix list could send the packet elsewhere than [`route_packet`] says.
pub(super) fn may_be_rerouted(fixture: &VerifyFixture, packet: &Packet) -> bool {
    let matching = matching_routes(fixture, packet);
    let Some(best) = matching.first() else { return false };
    unread_targets(fixture, packet).iter().any(|(target, is_private)| !is_private && *target != best.target)
}

pub(super) fn route_packet(fixture: &VerifyFixture, packet: &Packet) -> RouteOutcome {
    let matching = matching_routes(fixture, packet);
    if matching.is_empty() && IpNet::V4(fixture.network.vpc()).contains(&packet.destination) {
        return RouteOutcome::Home;
    }

    let is_private = matches!(packet.destination, IpAddr::V4(address) if address.is_private());
    let has_private_list = unread_targets(fixture, packet).iter().any(|(_, is_private)| *is_private);
    if is_private && has_private_list && matching.iter().all(|route| route.length == 0) {
        return RouteOutcome::Other;
    }

    let Some(best) = matching.first() else { return RouteOutcome::Nowhere };
    let has_rival = !best.is_cidr && matching.iter().any(|route| !route.is_cidr && route.target != best.target);
    if has_rival { RouteOutcome::Contested } else { target_outcome(fixture, best.target) }
}

pub(super) fn subnet_route_table(fixture: &VerifyFixture, subnet: &str) -> String {
    let tables = fixture.snapshot.observed.of(Kind::RouteTableAssociation).filter_map(|found| match &found.spec {
        Spec::RouteTableAssociation(one) if one.subnet.to_string() == subnet => Some(one.table.to_string()),
        _ => None,
    });
    tables.last().unwrap_or_default()
}

fn target_outcome(fixture: &VerifyFixture, target: &RouteTarget) -> RouteOutcome {
    match target {
        RouteTarget::InternetGateway(id) => {
            // A route to a deleted gateway is a blackhole. The gateway of an existing VPC is not observed.
            let is_detached = fixture.snapshot.observed.of(Kind::InternetGateway).any(|found| {
                found.id == id.to_string()
                    && matches!(&found.spec, Spec::InternetGateway(gateway) if gateway.vpc.is_none())
            });
            if is_detached { RouteOutcome::Nowhere } else { RouteOutcome::Internet }
        }
        RouteTarget::NatGateway(id) => {
            let works = fixture
                .snapshot
                .observed
                .of(Kind::NatGateway)
                .any(|found| found.id == id.to_string() && found.condition == ResourceStatus::Ready);
            if works { RouteOutcome::Gateway(id.to_string()) } else { RouteOutcome::Nowhere }
        }
        RouteTarget::Other(id) if id == "blackhole" => RouteOutcome::Nowhere,
        RouteTarget::Other(_) => RouteOutcome::Other,
    }
}
