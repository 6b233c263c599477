//! Security groups and network ACLs, both from the network's rules.
//!
//! Security groups are stateful and precise. Network ACLs are a coarse second layer around each subnet. They are
//! stateless, so replies to ephemeral ports need their own entries. Entry numbers are fixed by purpose, so adding an
//! entry never renumbers another.

use super::list::{ResourceList, private_subnet_key, public_subnet_key, vpc_key};
use crate::network::{
    AclProtocol, AclSide, ClusterGroup, EPHEMERAL, ExtraAclEntry, HIGH_PORTS, NODE_EXPORTER_PORT, PROMETHEUS_PORT,
    ProtocolPorts, RulePeer, TrafficRule,
};
use crate::resource::{
    Direction, Kind, NetworkAcl, NetworkAclAssociation, NetworkAclEntry, Peer, PortRange, Reference, ResourceKey,
    SecurityGroup, SecurityGroupRule, Spec,
};

/// The description that AWS gives to a VPC's default security group.
const DEFAULT_GROUP_DESCRIPTION: &str = "default VPC security group";
/// The protocol of a security group rule that matches every protocol.
const ALL_PROTOCOLS: &str = "-1";
const ANYWHERE: &str = "0.0.0.0/0";
/// Number of the first ACL entry for client CIDR blocks.
const FIRST_CLIENT_ENTRY: u16 = 100;
/// Numbers of the ACL entries that open the ports to which replies are sent.
const TCP_REPLY_ENTRY: u16 = 400;
const UDP_REPLY_ENTRY: u16 = 410;
/// The instances' ephemeral port range.
const EPHEMERAL_PORTS: PortRange = PortRange { from: *EPHEMERAL.start() as i32, to: *EPHEMERAL.end() as i32 };

pub(super) fn add(list: &mut ResourceList<'_>) {
    add_security_groups(list);

    // The network ACLs of an existing VPC belong to its owner.
    if list.network.vpc_id().is_some() {
        return;
    }
    for (role, entries) in [("private", private_entries(list)), ("public", public_entries(list))] {
        add_acl(list, role, entries);
    }
}

fn add_security_groups(list: &mut ResourceList<'_>) {
    let network = list.network;
    let purpose = |group| match group {
        ClusterGroup::Nodes => "the machines that hold the data",
        ClusterGroup::LoadBalancer => "the load balancer",
        ClusterGroup::Monitoring => "Prometheus and node exporters",
    };
    for group in ClusterGroup::ALL {
        let description = format!("{}: {}", network.cluster(), purpose(group));
        let spec = SecurityGroup { vpc: list.vpc(), description, default: false };
        let name = network.name(&format!("sg-{}", group.role()));
        list.add(group.role(), name, Spec::SecurityGroup(spec), Vec::new());
    }
    // The VPC's default group gets no rules, so a resource launched without a group cannot communicate.
    if network.vpc_id().is_none() {
        let spec =
            SecurityGroup { vpc: vpc_key().into(), description: DEFAULT_GROUP_DESCRIPTION.to_owned(), default: true };
        list.add("default", network.name("sg-default"), Spec::SecurityGroup(spec), Vec::new());
    }
    for rule in network.rules() {
        list.add_by_content(group_rule(rule), Vec::new());
    }
}

fn group_rule(rule: &TrafficRule) -> Spec {
    let group = |group: ClusterGroup| ResourceKey::new(Kind::SecurityGroup, group.role());
    Spec::SecurityGroupRule(SecurityGroupRule {
        group: group(rule.group).into(),
        direction: rule.direction,
        protocol: match rule.packets {
            ProtocolPorts::All => ALL_PROTOCOLS,
            ProtocolPorts::Tcp(_) => "tcp",
            ProtocolPorts::Udp(_) => "udp",
            ProtocolPorts::Icmp(_) => "icmp",
        }
        .to_owned(),
        ports: rule.packets.ports(),
        peer: match rule.other {
            RulePeer::Cidr(cidr) => Peer::Cidr(cidr.to_string()),
            RulePeer::Group(other) => Peer::Group(group(other).into()),
            RulePeer::Foreign(id) => Peer::Group(Reference::Id(id.to_string())),
        },
        description: rule.description.clone(),
    })
}

fn add_acl(list: &mut ResourceList<'_>, role: &str, entries: Vec<AllowEntry>) {
    let network = list.network;
    let spec = Spec::NetworkAcl(NetworkAcl { vpc: vpc_key().into() });
    let acl = list.add(role, network.name(&format!("acl-{role}")), spec, Vec::new());
    for entry in entries {
        list.add_by_content(entry.spec(&acl), Vec::new());
    }
    // Associate the ACL only once it has all its entries, so that a partial ACL never filters traffic.
    let needs = list.children(Kind::NetworkAclEntry, &acl);
    for zone in network.zones() {
        let subnet = if role == "public" { public_subnet_key(zone) } else { private_subnet_key(zone) };
        let association = NetworkAclAssociation { acl: acl.clone().into(), subnet: subnet.into() };
        list.add_by_content(Spec::NetworkAclAssociation(association), needs.clone());
    }
}

/// An allow entry of a network ACL. All other traffic is denied.
struct AllowEntry {
    number: u16,
    direction: Direction,
    /// The IANA protocol number.
    protocol: &'static str,
    ports: PortRange,
    cidr: String,
}

const TCP: &str = "6";
const UDP: &str = "17";
const ICMP: &str = "1";
/// Number of the ACL entries for ICMP "fragmentation needed".
const PATH_MTU_ENTRY: u16 = 420;

impl AllowEntry {
    fn new(direction: Direction, number: u16, protocol: &'static str, ports: PortRange, cidr: &str) -> Self {
        Self { number, direction, protocol, ports, cidr: cidr.to_owned() }
    }

    fn spec(self, acl: &ResourceKey) -> Spec {
        Spec::NetworkAclEntry(NetworkAclEntry {
            acl: acl.clone().into(),
            direction: self.direction,
            number: self.number,
            allow: true,
            protocol: self.protocol.to_owned(),
            ports: Some(self.ports),
            cidr: self.cidr,
        })
    }
}

fn single_port_range(number: u16) -> PortRange {
    PortRange { from: number.into(), to: number.into() }
}

/// Returns the ACL entries of the nodes' subnets. Only ephemeral ports are open to the internet, for replies. kvnode
/// never listens on those, so it is unreachable from outside the VPC regardless of the security groups.
fn private_entries(list: &ResourceList<'_>) -> Vec<AllowEntry> {
    use Direction::{In, Out};
    let ports = list.network.ports();
    let vpc = list.network.vpc().to_string();
    // The second argument is the entry number, which sets the order in which AWS evaluates the entries.
    let mut entries = vec![
        AllowEntry::new(In, 200, TCP, single_port_range(ports.api), &vpc),
        AllowEntry::new(In, 210, TCP, single_port_range(ports.peer), &vpc),
        AllowEntry::new(In, 220, UDP, single_port_range(ports.gossip), &vpc),
        AllowEntry::new(In, 230, TCP, single_port_range(PROMETHEUS_PORT), &vpc),
        AllowEntry::new(In, 240, TCP, single_port_range(NODE_EXPORTER_PORT), &vpc),
        AllowEntry::new(In, TCP_REPLY_ENTRY, TCP, EPHEMERAL_PORTS, ANYWHERE),
        // NTP and DNS replies.
        AllowEntry::new(In, UDP_REPLY_ENTRY, UDP, EPHEMERAL_PORTS, ANYWHERE),
        AllowEntry::new(Out, 220, UDP, single_port_range(ports.gossip), &vpc),
        // Requests to other nodes and exporters, and replies to clients in the VPC.
        AllowEntry::new(Out, TCP_REPLY_ENTRY, TCP, HIGH_PORTS, &vpc),
    ];
    entries.extend(internet_entries(Out, ANYWHERE));
    entries.extend(path_mtu_entries(list, AclSide::Private));
    entries.extend(extra_rule_entries(list, AclSide::Private));
    entries
}

/// Returns the ACL entries of the subnets of the load balancer and NAT gateways.
fn public_entries(list: &ResourceList<'_>) -> Vec<AllowEntry> {
    use Direction::{In, Out};
    let listener_port = single_port_range(list.network.draft().listener_port());
    let vpc = list.network.vpc().to_string();
    let clients = (FIRST_CLIENT_ENTRY..).zip(list.network.clients());
    let mut entries: Vec<AllowEntry> =
        clients.map(|(number, client)| AllowEntry::new(In, number, TCP, listener_port, &client.to_string())).collect();

    // Replies to a NAT gateway may arrive on any high port, so all of those are open. If the listener's port is one of
    // them, only its security group restricts the clients.
    entries.extend([
        AllowEntry::new(In, TCP_REPLY_ENTRY, TCP, HIGH_PORTS, ANYWHERE),
        AllowEntry::new(In, UDP_REPLY_ENTRY, UDP, HIGH_PORTS, ANYWHERE),
        AllowEntry::new(Out, TCP_REPLY_ENTRY, TCP, HIGH_PORTS, ANYWHERE),
        AllowEntry::new(Out, UDP_REPLY_ENTRY, UDP, HIGH_PORTS, &vpc),
    ]);
    // The nodes' internet traffic crosses this ACL twice: inbound from the nodes, and outbound from the NAT gateway.
    entries.extend(internet_entries(In, &vpc));
    entries.extend(internet_entries(Out, ANYWHERE));
    entries.extend(path_mtu_entries(list, AclSide::Public));
    entries.extend(extra_rule_entries(list, AclSide::Public));
    entries
}

/// Returns the entries for the nodes' internet traffic: HTTPS (AWS APIs and packages), NTP and DNS.
fn internet_entries(direction: Direction, cidr: &str) -> [AllowEntry; 4] {
    [(300, TCP, 443), (310, UDP, 123), (320, UDP, 53), (330, TCP, 53)]
        .map(|(number, protocol, port)| AllowEntry::new(direction, number, protocol, single_port_range(port), cidr))
}

/// Allows ICMP "fragmentation needed" in both directions, since either side may exceed the path MTU. Without it, large
/// responses never arrive through a tunnel.
fn path_mtu_entries(list: &ResourceList<'_>, side: AclSide) -> Vec<AllowEntry> {
    let directions = [Direction::In, Direction::Out].into_iter();
    let directions = directions.filter(|direction| list.network.allows_path_mtu_discovery(side, *direction));
    directions
        .map(|direction| AllowEntry::new(direction, PATH_MTU_ENTRY, ICMP, PortRange::TOO_LARGE, ANYWHERE))
        .collect()
}

/// Returns the entries that the extra rules need in one ACL.
fn extra_rule_entries(list: &ResourceList<'_>, side: AclSide) -> Vec<AllowEntry> {
    let entries = list.network.extra_entries().into_iter().filter(|entry| entry.side == side);
    let to_allow_entry = |entry: ExtraAclEntry| {
        let protocol = match entry.protocol {
            AclProtocol::Tcp => TCP,
            AclProtocol::Udp => UDP,
            AclProtocol::Icmp => ICMP,
        };
        AllowEntry::new(entry.direction, entry.number, protocol, entry.ports, &entry.cidr.to_string())
    };
    entries.map(to_allow_entry).collect()
}
