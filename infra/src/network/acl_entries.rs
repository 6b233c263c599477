//! Derives the network ACL entries that the extra security group rules need.
//!
//! ACLs are stateless and apply at both ends, so a rule needs entries for the request where it leaves and where it
//! arrives, and for the reply. Traffic that the built-in entries allow gets no entry. Like the Terraform module, this
//! code decides that by protocol and port alone. `desired` defines the built-in entries.

use std::collections::BTreeMap;

use ipnet::Ipv4Net;

use super::rules::{ClusterGroup, ICMP_ANY, ProtocolPorts, RulePeer, TrafficRule};
use crate::resource::{Direction, PortRange};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// The ephemeral ports of load balancers, NAT gateways and systems other than Linux.
pub(crate) const HIGH_PORTS: PortRange = PortRange { from: 1024, to: 65535 };
/// Maximum entries per ACL and direction. The default quota is 20, including the implicit final deny.
pub(crate) const MAX_ACL_ENTRIES: usize = 19;
/// The ICMP type of an echo request.
const ICMP_ECHO_REQUEST: i32 = 8;
/// The first entry number for extra rules. Each rule has a range of ten numbers.
const FIRST_ENTRY_NUMBER: u16 = 500;

/// One of the cluster's two network ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AclSide {
    /// The ACL of the nodes' subnets.
    Private,
    /// The ACL of the subnets of the load balancer and NAT gateways.
    Public,
}

impl AclSide {
    const BOTH: [Self; 2] = [Self::Private, Self::Public];

    /// Returns the number of built-in entries (see `desired::firewall`), excluding the optional one that [`has_room_for_path_mtu_entry`]
    /// decides on.
    const fn built_in_entries(self, direction: Direction, client_count: usize) -> usize {
        match (self, direction) {
            (Self::Private, Direction::In) => 7,
            (Self::Public, Direction::In) => 6 + client_count,
            (_, Direction::Out) => 6,
        }
    }

    const fn of(group: ClusterGroup) -> Self {
        match group {
            ClusterGroup::LoadBalancer => Self::Public,
            ClusterGroup::Nodes | ClusterGroup::Monitoring => Self::Private,
        }
    }
}

/// The purpose of an entry. The discriminant is added to the rule's base number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntryPurpose {
    /// The request, at the subnets of the rule's own group.
    Own,
    /// Allows the reply to the rule's traffic.
    Reply,
    /// Allows the request at the subnets of the rule's peer.
    Peer,
    /// Allows the request as a NAT gateway forwards it.
    Forwarded,
}

/// The IP protocol of an ACL entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AclProtocol {
    Tcp,
    Udp,
    Icmp,
}

/// An allow entry of a network ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExtraAclEntry {
    pub side: AclSide,
    pub direction: Direction,
    /// 500, plus ten for each preceding rule, plus an offset for the entry's purpose.
    pub number: u16,
    pub protocol: AclProtocol,
    /// Destination ports, or the ICMP type and code.
    pub ports: PortRange,
    /// The source of inbound traffic, or the destination of outbound traffic.
    pub cidr: Ipv4Net,
}

/// The network ACL entries for one extra security group rule.
struct RuleEntries {
    number: u16,
    tcp: bool,
    ports: PortRange,
    entries: Vec<ExtraAclEntry>,
}

impl RuleEntries {
    fn add(&mut self, side: AclSide, direction: Direction, purpose: EntryPurpose, ports: PortRange, cidr: Ipv4Net) {
        let number = self.number + purpose as u16;
        let protocol = if self.tcp { AclProtocol::Tcp } else { AclProtocol::Udp };
        self.entries.push(ExtraAclEntry { side, direction, number, protocol, ports, cidr });
    }

    /// Returns whether all the rule's ports are in [`HIGH_PORTS`], which the built-in entries partly allow.
    const fn has_only_high_ports(&self) -> bool {
        self.ports.from >= HIGH_PORTS.from
    }

    /// Allows the request to leave a subnet for the rest of the VPC.
    fn allow_outbound(&mut self, side: AclSide, vpc: Ipv4Net) {
        let is_built_in = self.has_only_high_ports() && (self.tcp || side == AclSide::Public);
        if !is_built_in {
            self.add(side, Direction::Out, EntryPurpose::Peer, self.ports, vpc);
        }
    }

    /// Allows the request to enter a subnet from the rest of the VPC, and the reply to leave.
    fn allow_inbound(&mut self, side: AclSide, vpc: Ipv4Net) {
        // The public ACL already admits all high ports.
        let is_request_built_in = side == AclSide::Public && self.has_only_high_ports();
        if !is_request_built_in {
            self.add(side, Direction::In, EntryPurpose::Peer, self.ports, vpc);
        }

        // Both ACLs already let TCP replies out to the VPC, and the public one lets UDP replies out too.
        let is_reply_built_in = self.tcp || side == AclSide::Public;
        if !is_reply_built_in {
            self.add(side, Direction::Out, EntryPurpose::Reply, HIGH_PORTS, vpc);
        }
    }
}

/// Returns the network ACL entries for `rules`, in order.
pub(super) fn entries(vpc: Ipv4Net, rules: &[TrafficRule]) -> Vec<ExtraAclEntry> {
    (FIRST_ENTRY_NUMBER..)
        .step_by(10)
        .zip(rules)
        .flat_map(|(number, rule)| entries_for_rule(vpc, number, rule))
        .collect()
}

/// Returns the entries for one rule, in the ACL of its own group and in those of its peer. They are numbered from
/// `number` on.
fn entries_for_rule(vpc: Ipv4Net, number: u16, rule: &TrafficRule) -> Vec<ExtraAclEntry> {
    let (tcp, ports) = match rule.packets {
        ProtocolPorts::Tcp(ports) => (true, ports),
        ProtocolPorts::Udp(ports) => (false, ports),
        ProtocolPorts::Icmp(message) => return icmp_entries(vpc, number, rule, message),
        // Extra rules always name a protocol; only built-in rules use `All`.
        ProtocolPorts::All => return Vec::new(),
    };

    let mut required = RuleEntries { number, tcp, ports, entries: Vec::new() };
    let own_acl = AclSide::of(rule.group);
    let peer = locate_peer(vpc, rule);
    required.add(own_acl, rule.direction, EntryPurpose::Own, ports, peer.cidr);

    match rule.direction {
        Direction::In => {
            allow_reply_to_peer(&mut required, own_acl, &peer);
            for &side in &peer.acls {
                required.allow_outbound(side, vpc);
            }
        }
        Direction::Out => {
            for &side in &peer.acls {
                required.allow_inbound(side, vpc);
            }
            if peer.is_external && own_acl == AclSide::Private {
                allow_through_nat(&mut required, vpc, &peer);
            }
        }
    }
    required.entries
}

/// Lets the replies to an inbound rule's traffic leave `own_acl`, the ACL of the rule's group.
fn allow_reply_to_peer(required: &mut RuleEntries, own_acl: AclSide, peer: &PeerLocation) {
    let is_peer_in_vpc = !peer.is_external;
    let is_reply_built_in = match own_acl {
        // The public ACL already lets TCP replies out to anywhere, and UDP replies to the VPC.
        AclSide::Public => required.tcp || is_peer_in_vpc,
        // The private ACL lets out only TCP replies to the VPC.
        AclSide::Private => required.tcp && is_peer_in_vpc,
    };
    if !is_reply_built_in {
        required.add(own_acl, Direction::Out, EntryPurpose::Reply, HIGH_PORTS, peer.cidr);
    }
}

/// Where the peer of a rule may be.
struct PeerLocation {
    cidr: Ipv4Net,
    /// The ACLs that it may be behind; empty if it is entirely outside the VPC.
    acls: Vec<AclSide>,
    /// Whether some of its addresses are outside the VPC.
    is_external: bool,
}

/// Each cluster group is behind one ACL; foreign groups and CIDR blocks may be behind either.
fn locate_peer(vpc: Ipv4Net, rule: &TrafficRule) -> PeerLocation {
    match rule.other {
        RulePeer::Group(group) => PeerLocation { cidr: vpc, acls: vec![AclSide::of(group)], is_external: false },
        RulePeer::Foreign(_) => PeerLocation { cidr: vpc, acls: AclSide::BOTH.to_vec(), is_external: false },
        RulePeer::Cidr(cidr) => {
            let overlaps_vpc = cidr.contains(&vpc) || vpc.contains(&cidr);
            let acls = if overlaps_vpc { AclSide::BOTH.to_vec() } else { Vec::new() };
            PeerLocation { cidr, acls, is_external: !vpc.contains(&cidr) }
        }
    }
}

/// Returns the reply to an ICMP message, or `None` for errors, which have no reply.
const fn icmp_reply(message: PortRange) -> Option<PortRange> {
    match message.from {
        ICMP_ANY => Some(PortRange { from: ICMP_ANY, to: ICMP_ANY }),
        ICMP_ECHO_REQUEST => Some(PortRange { from: 0, to: 0 }),
        _ => None,
    }
}

/// Returns the entries for an ICMP rule. The built-in entries allow only "fragmentation needed", so each ACL on the
/// path needs entries for the message and its reply.
fn icmp_entries(vpc: Ipv4Net, number: u16, rule: &TrafficRule, message: PortRange) -> Vec<ExtraAclEntry> {
    let own_acl = AclSide::of(rule.group);
    let mut peer = locate_peer(vpc, rule);
    let through_nat = rule.direction == Direction::Out && own_acl == AclSide::Private && peer.is_external;
    // A peer outside the VPC is behind neither ACL, but the message still enters the NAT gateway's public subnet.
    if through_nat && peer.acls.is_empty() {
        peer.acls.push(AclSide::Public);
    }

    let mut entries = Vec::new();
    let mut allow_with_reply = |side: AclSide, direction: Direction, purpose: EntryPurpose, cidr: Ipv4Net| {
        // Each purpose has a fixed offset from the rule's first entry number.
        let request = ExtraAclEntry {
            side,
            direction,
            number: number + purpose as u16,
            protocol: AclProtocol::Icmp,
            ports: message,
            cidr,
        };
        entries.push(request);
        if let Some(reply) = icmp_reply(message) {
            let number = number + EntryPurpose::Reply as u16;
            entries.push(ExtraAclEntry { direction: opposite(direction), number, ports: reply, ..request });
        }
    };

    allow_with_reply(own_acl, rule.direction, EntryPurpose::Own, peer.cidr);
    for &side in &peer.acls {
        allow_with_reply(side, opposite(rule.direction), EntryPurpose::Peer, vpc);
    }
    if through_nat {
        allow_with_reply(AclSide::Public, Direction::Out, EntryPurpose::Forwarded, peer.cidr);
    }
    entries
}

const fn opposite(direction: Direction) -> Direction {
    match direction {
        Direction::In => Direction::Out,
        Direction::Out => Direction::In,
    }
}

/// Allows the path through the NAT gateway, inbound from the instance and outbound to the internet, where necessary.
fn allow_through_nat(required: &mut RuleEntries, vpc: Ipv4Net, peer: &PeerLocation) {
    let ports = required.ports;

    // The public ACL already admits high ports. If the peer overlaps the VPC, `allow_inbound` has admitted the others.
    let peer_overlaps_vpc = !peer.acls.is_empty();
    let can_enter = required.has_only_high_ports() || peer_overlaps_vpc;
    if !can_enter {
        required.add(AclSide::Public, Direction::In, EntryPurpose::Peer, ports, vpc);
    }

    // The public ACL already lets TCP out to high ports anywhere.
    let can_leave = required.tcp && required.has_only_high_ports();
    if !can_leave {
        required.add(AclSide::Public, Direction::Out, EntryPurpose::Forwarded, ports, peer.cidr);
    }
}

/// Returns whether an ACL has room for the ICMP "fragmentation needed" entry. The user's rules take priority over it.
pub(super) fn has_room_for_path_mtu_entry(
    vpc: Ipv4Net,
    rules: &[TrafficRule],
    client_count: usize,
    side: AclSide,
    direction: Direction,
) -> bool {
    let extra = entries(vpc, rules).iter().filter(|entry| (entry.side, entry.direction) == (side, direction)).count();
    side.built_in_entries(direction, client_count) + extra < MAX_ACL_ENTRIES
}

/// Records a single error if the rules need more entries than an ACL can hold. Each of the `client_count` client CIDR
/// blocks takes a built-in entry.
pub(super) fn check_entry_quota(
    vpc: Ipv4Net,
    rules: &[TrafficRule],
    client_count: usize,
    errors: &mut Vec<ValidationError>,
) {
    let mut counts: BTreeMap<(AclSide, Direction), usize> = BTreeMap::new();
    for entry in entries(vpc, rules) {
        *counts.entry((entry.side, entry.direction)).or_default() += 1;
    }

    for ((side, direction), count) in counts {
        let room = MAX_ACL_ENTRIES.saturating_sub(side.built_in_entries(direction, client_count));
        if count > room {
            let reason =
                format!("the rules need {count} entries in one direction of a network ACL, which has room for {room}");
            errors.push(validation_error("rules", reason, "merge them into wider port or address ranges"));
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    fn check(group: &str, direction: Direction, packets: ProtocolPorts, other: &str, expected: &[&str]) {
        let rule = TrafficRule {
            group: ClusterGroup::from_name(group).expect("a group"),
            direction,
            packets,
            other: super::super::rules::parse_peer(other).expect("a peer"),
            description: "why".to_owned(),
        };
        let vpc: Ipv4Net = "10.0.0.0/16".parse().expect("a block");
        let reported: Vec<String> = entries(vpc, &[rule]).iter().map(format_entry).collect();
        assert_eq!(reported, expected, "{group} {direction:?} {packets:?} {other}");
    }

    fn format_entry(entry: &ExtraAclEntry) -> String {
        let mut text = format!("{:?} {:?} {} ", entry.side, entry.direction, entry.number).to_lowercase();
        let PortRange { from, to } = entry.ports;
        let protocol = format!("{:?}", entry.protocol).to_lowercase();
        write!(text, "{protocol} {from}-{to} {}", entry.cidr).expect("a string takes it");
        text
    }

    #[test]
    fn inbound_rule_adds_only_missing_entries() {
        use Direction::In;
        let (tcp, udp) = (ProtocolPorts::tcp, ProtocolPorts::udp);
        // From the VPC: inbound at the nodes' subnets, outbound at the peer's.
        check("nodes", In, tcp(9200), "10.0.0.0/16", &["private in 500 tcp 9200-9200 10.0.0.0/16"]);
        check(
            "nodes",
            In,
            tcp(80),
            "10.0.0.0/16",
            &[
                "private in 500 tcp 80-80 10.0.0.0/16",
                "private out 502 tcp 80-80 10.0.0.0/16",
                "public out 502 tcp 80-80 10.0.0.0/16",
            ],
        );
        check(
            "nodes",
            In,
            tcp(80),
            "lb",
            &["private in 500 tcp 80-80 10.0.0.0/16", "public out 502 tcp 80-80 10.0.0.0/16"],
        );
        check(
            "nodes",
            In,
            udp(161),
            "monitoring",
            &[
                "private in 500 udp 161-161 10.0.0.0/16",
                "private out 501 udp 1024-65535 10.0.0.0/16",
                "private out 502 udp 161-161 10.0.0.0/16",
            ],
        );
        // From outside the VPC: replies may need an outbound entry.
        check(
            "nodes",
            In,
            tcp(9200),
            "10.1.0.0/16",
            &["private in 500 tcp 9200-9200 10.1.0.0/16", "private out 501 tcp 1024-65535 10.1.0.0/16"],
        );
        check("lb", In, tcp(8443), "198.51.100.0/24", &["public in 500 tcp 8443-8443 198.51.100.0/24"]);
        check(
            "lb",
            In,
            udp(443),
            "198.51.100.0/24",
            &["public in 500 udp 443-443 198.51.100.0/24", "public out 501 udp 1024-65535 198.51.100.0/24"],
        );
    }

    #[test]
    fn outbound_rule_adds_only_missing_entries() {
        use Direction::Out;
        let (tcp, udp) = (ProtocolPorts::tcp, ProtocolPorts::udp);
        check(
            "nodes",
            Out,
            udp(514),
            "lb",
            &["private out 500 udp 514-514 10.0.0.0/16", "public in 502 udp 514-514 10.0.0.0/16"],
        );
        // To the internet, through the NAT gateway.
        check(
            "nodes",
            Out,
            tcp(25),
            "203.0.113.0/24",
            &[
                "private out 500 tcp 25-25 203.0.113.0/24",
                "public in 502 tcp 25-25 10.0.0.0/16",
                "public out 503 tcp 25-25 203.0.113.0/24",
            ],
        );
        check("nodes", Out, tcp(5432), "10.1.0.0/16", &["private out 500 tcp 5432-5432 10.1.0.0/16"]);
        // To all addresses, including the VPC.
        check(
            "nodes",
            Out,
            tcp(25),
            "0.0.0.0/0",
            &[
                "private out 500 tcp 25-25 0.0.0.0/0",
                "private in 502 tcp 25-25 10.0.0.0/16",
                "public in 502 tcp 25-25 10.0.0.0/16",
                "public out 503 tcp 25-25 0.0.0.0/0",
            ],
        );
    }
    #[test]
    fn icmp_rule_adds_entries_for_message_and_reply() {
        use Direction::{In, Out};
        let icmp = |from, to| ProtocolPorts::Icmp(PortRange { from, to });
        check("nodes", In, icmp(3, -1), "10.1.0.0/16", &["private in 500 icmp 3--1 10.1.0.0/16"]);
        check(
            "nodes",
            In,
            icmp(8, 0),
            "monitoring",
            &[
                "private in 500 icmp 8-0 10.0.0.0/16",
                "private out 501 icmp 0-0 10.0.0.0/16",
                "private out 502 icmp 8-0 10.0.0.0/16",
                "private in 501 icmp 0-0 10.0.0.0/16",
            ],
        );
        // To the internet through the NAT gateway, and back.
        check(
            "nodes",
            Out,
            icmp(-1, -1),
            "203.0.113.0/24",
            &[
                "private out 500 icmp -1--1 203.0.113.0/24",
                "private in 501 icmp -1--1 203.0.113.0/24",
                "public in 502 icmp -1--1 10.0.0.0/16",
                "public out 501 icmp -1--1 10.0.0.0/16",
                "public out 503 icmp -1--1 203.0.113.0/24",
                "public in 501 icmp -1--1 203.0.113.0/24",
            ],
        );
    }
}
