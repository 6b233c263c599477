//! A brute-force oracle for security groups: tests one packet at one interface against the raw rules.
//!
//! It confirms the witnesses of findings. It shares no code with the layers and uses no packet sets, but compares each
//! rule field by field. Other layers are not considered.

use std::net::IpAddr;

use ipnet::IpNet;

use super::fixture::VerifyFixture;
use crate::network::{ProtocolPorts, RulePeer};
use crate::resource::{Direction, Kind, Peer, Reference, SecurityGroupRule, Spec};
use crate::verify::finding::{Finding, FindingStatus};
use crate::verify::snapshot::Interface;
use packets::Packet;

/// Checks whose findings need a witness, unless the peer group has no members.
const WITH_WITNESS: [&str; 12] = [
    "KV-SG-001",
    "KV-SG-002",
    "KV-SG-003",
    "KV-SG-004",
    "KV-SG-005",
    "KV-SG-006",
    "KV-SG-007",
    "KV-SG-009",
    "KV-SG-016",
    "KV-SG-017",
    "KV-SG-018",
    "KV-SG-025",
];

/// Confirms that the witness passes or is blocked as the finding claims, and that the opposite is intended.
pub(super) fn confirm_witness(fixture: &VerifyFixture, finding: &Finding) -> Result<(), String> {
    let Some(packet) = finding.witness.as_ref().and_then(|witness| witness.packet) else {
        let needs = WITH_WITNESS.contains(&finding.id.as_str()) && finding.status == FindingStatus::Fail;
        let has_no_members = finding.id == "KV-SG-009" && peer_groups_are_empty(fixture, finding);
        return if needs && !has_no_members { Err("it has no witness".to_owned()) } else { Ok(()) };
    };
    let direction = if finding.fingerprint.contains("/out/") { Direction::Out } else { Direction::In };
    let claimed = finding.witness.as_ref().is_some_and(|witness| witness.passes);
    let (passes, intended) = if finding.resource.kind != Some(Kind::SecurityGroup) {
        let mut all = interfaces(fixture).iter();
        let interface = all.find(|one| one.addresses.contains(&packet.destination)).ok_or("it has no receiver")?;
        let roles: &[&str] = if interface.instance.is_some() { &["nodes", "monitoring"] } else { &["lb"] };
        let groups = roles.iter().map(|role| fixture.id(Kind::SecurityGroup, role)).collect();
        let as_intended = Interface { groups, ..interface.clone() };
        (groups_allow(fixture, interface, direction, packet), spec_allows(fixture, &as_intended, direction, packet))
    } else {
        let interface = find_local_interface(fixture, &finding.resource.id, direction, packet);
        (groups_allow(fixture, interface, direction, packet), spec_allows(fixture, interface, direction, packet))
    };
    if passes != claimed {
        return Err(format!("{packet} {}", if passes { "passes" } else { "does not pass" }));
    }
    if intended == claimed {
        return Err(format!("{packet} is {}", if intended { "intended" } else { "not intended" }));
    }
    Ok(())
}

fn peer_groups_are_empty(fixture: &VerifyFixture, finding: &Finding) -> bool {
    let named = fixture.snapshot.observed.found.iter().filter(|one| finding.because.contains(&one.id));
    let mut groups = named.filter_map(|one| match &one.spec {
        Spec::SecurityGroupRule(rule) => match &rule.peer {
            Peer::Group(Reference::Id(id)) => Some(id.clone()),
            _ => None,
        },
        _ => None,
    });
    groups.all(|group| interfaces(fixture).iter().all(|one| !one.groups.contains(&group)))
}

pub(super) fn interfaces(fixture: &VerifyFixture) -> &[Interface] {
    fixture.snapshot.surroundings.interfaces.as_deref().unwrap_or_default()
}

/// Returns the group's interface that has the packet's local address. Any member will do for IPv6, because no test
/// interface has such an address.
fn find_local_interface<'b>(
    fixture: &'b VerifyFixture,
    group: &str,
    direction: Direction,
    packet: Packet,
) -> &'b Interface {
    let local = if direction == Direction::In { packet.destination } else { packet.source };
    let carries = |one: &&Interface| one.groups.iter().any(|carried| carried == group);
    let here = |one: &&Interface| carries(one) && one.addresses.contains(&local);
    let any = || interfaces(fixture).iter().find(carries).filter(|_| local.is_ipv6());
    interfaces(fixture)
        .iter()
        .find(here)
        .or_else(any)
        .unwrap_or_else(|| panic!("{packet}: nobody in {group} has {local}"))
}

/// Whether any group on the interface allows the packet.
pub(super) fn groups_allow(
    fixture: &VerifyFixture,
    interface: &Interface,
    direction: Direction,
    packet: Packet,
) -> bool {
    let own = fixture.snapshot.observed.found.iter().filter_map(|found| match &found.spec {
        Spec::SecurityGroupRule(rule) => Some(rule),
        _ => None,
    });
    let foreign = fixture.snapshot.surroundings.groups.iter().flatten().flat_map(|(_, group)| group.rules.values());
    own.chain(foreign).any(|rule| {
        let of_interface = interface.groups.contains(&rule.group.to_string());
        of_interface && rule.direction == direction && rule_allows(fixture, rule, packet)
    })
}

fn rule_allows(fixture: &VerifyFixture, rule: &SecurityGroupRule, packet: Packet) -> bool {
    let remote = if rule.direction == Direction::In { packet.source } else { packet.destination };
    let number = match rule.protocol.as_str() {
        "tcp" => 6,
        "udp" => 17,
        "icmp" => 1,
        "icmpv6" => 58,
        other => other.parse::<i32>().expect("a number"),
    };
    if number != -1 && number != i32::from(packet.protocol) {
        return false;
    }
    let any_port = number == -1 || rule.ports.is_none_or(|range| range.from == -1);
    let in_range = rule.ports.is_some_and(|range| {
        let port = i32::from(packet.destination_port);
        match packet.protocol {
            1 | 58 => port / 256 == range.from && (range.to == -1 || port % 256 == range.to),
            6 | 17 => range.from <= port && port <= range.to,
            _ => true,
        }
    });
    (any_port || in_range) && is_peer(fixture, &rule.peer, remote)
}

fn is_peer(fixture: &VerifyFixture, peer: &Peer, remote: IpAddr) -> bool {
    match peer {
        Peer::Cidr(cidr) => cidr.parse::<IpNet>().is_ok_and(|block| block.contains(&remote)),
        Peer::Group(group) => is_member(fixture, &group.to_string(), remote),
        Peer::PrefixList(id) => {
            let lists = fixture.snapshot.surroundings.prefix_lists.as_ref();
            let entries = lists.and_then(|lists| lists.get(id));
            entries.is_some_and(|entries| entries.iter().any(|block| block.contains(&remote)))
        }
    }
}

fn is_member(fixture: &VerifyFixture, group: &str, address: IpAddr) -> bool {
    interfaces(fixture).iter().any(|one| one.addresses.contains(&address) && one.groups.iter().any(|id| id == group))
}

/// Whether the specification allows the packet at this interface.
pub(super) fn spec_allows(
    fixture: &VerifyFixture,
    interface: &Interface,
    direction: Direction,
    packet: Packet,
) -> bool {
    let remote = if direction == Direction::In { packet.source } else { packet.destination };
    let port = i32::from(packet.destination_port);
    fixture.network.rules().iter().any(|rule| {
        let here = interface.groups.contains(&fixture.id(Kind::SecurityGroup, rule.group.role()));
        let packets = match rule.packets {
            ProtocolPorts::All => true,
            ProtocolPorts::Tcp(range) => packet.protocol == 6 && range.from <= port && port <= range.to,
            ProtocolPorts::Udp(range) => packet.protocol == 17 && range.from <= port && port <= range.to,
            ProtocolPorts::Icmp(message) => {
                let fits = |desired: i32, is: i32| desired == -1 || desired == is;
                packet.protocol == 1 && fits(message.from, port / 256) && fits(message.to, port % 256)
            }
        };
        let other = match rule.other {
            RulePeer::Cidr(cidr) => matches!(remote, IpAddr::V4(address) if cidr.contains(&address)),
            RulePeer::Group(group) => is_member(fixture, &fixture.id(Kind::SecurityGroup, group.role()), remote),
            RulePeer::Foreign(id) => is_member(fixture, &id.to_string(), remote),
        };
        here && rule.direction == direction && packets && other
    })
}
