//! Derives the intended flows: the source, destination and ports of every connection that must work.
//!
//! They come from `Network::rules()` and from the outbound access that every node needs. Each endpoint lies behind one
//! network ACL and route table, or outside the cluster's subnets. This module does not use the observed state.

use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net};

use crate::network::{AwsZone, ClusterGroup, EPHEMERAL, Network, ProtocolPorts, RulePeer, TrafficRule};
use crate::resource::Direction;
use packets::{PacketBlock, TCP, UDP};

/// The ephemeral ports of load balancers, NAT gateways and clients.
const HIGH_PORTS: RangeInclusive<u16> = 1024..=65535;
pub(crate) const HTTPS_PORT: u16 = 443;
/// The outbound access that every node needs: AWS services and packages, NTP and DNS.
const OUTBOUND_SERVICES: [(u8, u16, &str); 4] =
    [(TCP, HTTPS_PORT, "services and packages"), (UDP, 123, "NTP"), (UDP, 53, "DNS"), (TCP, 53, "DNS")];

/// Selects one of a zone's two subnets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubnetTier {
    /// The private subnet, which contains the nodes.
    Private,
    /// The public subnet, which contains the load balancer and the NAT gateways.
    Public,
}

impl SubnetTier {
    pub(crate) const BOTH: [Self; 2] = [Self::Private, Self::Public];

    /// Returns the role of the subnet's network ACL.
    pub(crate) const fn role(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Public => "public",
        }
    }

    pub(crate) const fn block(self, zone: &AwsZone) -> Ipv4Net {
        match self {
            Self::Private => zone.private,
            Self::Public => zone.public,
        }
    }

    /// Returns the resource role of this tier's subnet in a zone.
    pub(crate) fn subnet_role(self, zone: &AwsZone) -> String {
        match self {
            Self::Private => zone.private_role(),
            Self::Public => zone.public_role(),
        }
    }

    /// Returns the resource role of this tier's route table in a zone.
    pub(crate) fn table_role(self, zone: &AwsZone) -> String {
        match self {
            Self::Private => zone.private_role(),
            Self::Public => "public".to_owned(),
        }
    }

    /// Returns the ephemeral ports of hosts in the subnet.
    fn ephemeral_ports(self) -> RangeInclusive<u16> {
        match self {
            Self::Private => EPHEMERAL,
            Self::Public => HIGH_PORTS,
        }
    }
}

impl std::fmt::Display for SubnetTier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.role())
    }
}

/// The location of a flow's endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FlowLocation {
    /// In a subnet of the zone with this index.
    Subnet(SubnetTier, usize),
    /// In the VPC, but in none of the cluster's subnets.
    Elsewhere,
    /// The flow's endpoint is outside the VPC.
    Outside,
}

/// One endpoint of a flow.
#[derive(Debug, Clone)]
pub(crate) struct FlowEndpoint {
    pub(crate) place: FlowLocation,
    /// The cluster's security group that protects the endpoint, if any.
    pub(crate) group: Option<ClusterGroup>,
    pub(crate) addresses: Vec<IpNet>,
}

impl FlowEndpoint {
    /// Names the endpoint in findings and fingerprints.
    pub(crate) const fn name(&self) -> &'static str {
        match (self.group, self.place) {
            (Some(group), _) => group.role(),
            (None, FlowLocation::Subnet(side, _)) => side.role(),
            (None, FlowLocation::Elsewhere) => "the network",
            (None, FlowLocation::Outside) => "the internet",
        }
    }
}

/// A connection that the network must allow.
#[derive(Debug, Clone)]
pub(crate) struct IntendedFlow {
    /// The flow's purpose.
    pub(crate) reason: String,
    /// The index in `Network::rules()`, or `None` if the flow needs no rule of its own.
    pub(crate) rule: Option<usize>,
    pub(crate) from: FlowEndpoint,
    pub(crate) to: FlowEndpoint,
    /// The packets that open the connection.
    pub(crate) request: PacketBlock,
    /// Set for an extra rule, which opens only this direction and promises nothing about the peer's side.
    pub(crate) only_direction: Option<Direction>,
    /// Whether the extra rule's CIDR block extends beyond the VPC, so that peers inside the VPC match only
    /// incidentally.
    pub(crate) incidental: bool,
}

impl IntendedFlow {
    /// Returns the packets after NAT in this zone: from the gateway's subnet and an ephemeral port.
    pub(crate) fn after_nat(&self, zone: &AwsZone) -> PacketBlock {
        PacketBlock { sources: vec![IpNet::V4(zone.public)], source_ports: HIGH_PORTS, ..self.request.clone() }
    }

    /// Returns the index of the zone whose NAT gateway the flow uses, if any. That is the sender's zone, unless all
    /// zones share a single gateway. An offline network has no NAT gateway.
    pub(crate) fn nat_zone(&self, network: &Network) -> Option<usize> {
        match (self.from.place, self.to.place) {
            (FlowLocation::Subnet(SubnetTier::Private, zone), FlowLocation::Outside) if !network.is_offline() => {
                network.single_gateway().or(Some(zone))
            }
            _ => None,
        }
    }
}

/// Derives every intended flow from the network specification.
pub(crate) fn intended_flows(network: &Network) -> Vec<IntendedFlow> {
    let rules = network.rules().iter().enumerate();
    let mut flows: Vec<IntendedFlow> = rules.flat_map(|(number, rule)| rule_flows(network, rule, number)).collect();
    flows.extend(outbound_flows(network));
    flows
}

/// Returns a flow for each pair of a member's subnet and a peer. `number` is the rule's index in `Network::rules()`.
fn rule_flows(network: &Network, rule: &TrafficRule, number: usize) -> Vec<IntendedFlow> {
    let Some((protocol, ports)) = connection_ports(rule) else { return Vec::new() };
    let gossip = network.ports().gossip;
    let peers = peer_endpoints(network, rule);

    // The user's extra rules come after the built-in ones. They promise only their own direction, not the peer's side.
    let is_extra = number >= network.rules().len() - network.extra_rules().len();
    // A block that extends beyond the VPC is meant for outside peers, and includes those inside only incidentally.
    let incidental = is_extra && matches!(rule.other, RulePeer::Cidr(cidr) if !network.vpc().contains(&cidr));

    let mut flows = Vec::new();
    for member in member_endpoints(network, rule.group) {
        for peer in &peers {
            let (from, to) = match rule.direction {
                Direction::In => (peer.clone(), member.clone()),
                Direction::Out => (member.clone(), peer.clone()),
            };

            // Gossip datagrams have the same source and destination port.
            let is_gossip = protocol == UDP && ports == (gossip..=gossip);
            let source_ports = if is_gossip { ports.clone() } else { ephemeral_ports_of(&from) };
            let request = packet_block(protocol, &from, source_ports, &to, &ports);

            flows.push(IntendedFlow {
                reason: rule.description.clone(),
                rule: Some(number),
                from,
                to,
                request,
                only_direction: if is_extra { Some(rule.direction) } else { None },
                incidental,
            });
        }
    }

    flows
}

/// Returns a rule's protocol and destination ports, or `None` if the rule has no flows of its own.
fn connection_ports(rule: &TrafficRule) -> Option<(u8, RangeInclusive<u16>)> {
    let (protocol, ports) = match rule.packets {
        // `outbound_flows` lists the flows behind the allow-all egress rule. ICMP opens no connections.
        ProtocolPorts::All | ProtocolPorts::Icmp(_) => return None,
        ProtocolPorts::Tcp(ports) => (TCP, ports),
        ProtocolPorts::Udp(ports) => (UDP, ports),
    };
    let port = |number: i32| u16::try_from(number).unwrap_or(u16::MAX);
    Some((protocol, port(ports.from)..=port(ports.to)))
}

fn peer_endpoints(network: &Network, rule: &TrafficRule) -> Vec<FlowEndpoint> {
    match rule.other {
        RulePeer::Cidr(cidr) => split_into_endpoints(network, cidr),
        RulePeer::Group(group) => member_endpoints(network, group),
        // The members of a foreign group are not known here, so the whole VPC stands for them.
        RulePeer::Foreign(_) => split_into_endpoints(network, network.vpc()),
    }
}

/// Returns the nodes' outbound flows to the internet and to AWS services.
fn outbound_flows(network: &Network) -> Vec<IntendedFlow> {
    let world = FlowEndpoint {
        place: FlowLocation::Outside,
        group: None,
        addresses: subtract_cidrs(Ipv4Net::default(), &[network.vpc()]),
    };

    let mut flows = Vec::new();
    for node in member_endpoints(network, ClusterGroup::Nodes) {
        let flow_to = |to: FlowEndpoint, protocol: u8, port: u16, reason: String| {
            let request = packet_block(protocol, &node, ephemeral_ports_of(&node), &to, &(port..=port));
            IntendedFlow {
                reason,
                rule: None,
                from: node.clone(),
                to,
                request,
                only_direction: None,
                incidental: false,
            }
        };

        // The interface endpoints share the load balancer's subnets.
        if network.is_offline() {
            for subnet in member_endpoints(network, ClusterGroup::LoadBalancer) {
                let endpoints = FlowEndpoint { group: None, ..subnet };
                flows.push(flow_to(endpoints, TCP, HTTPS_PORT, "nodes call the VPC endpoints".to_owned()));
            }
        }

        // Without NAT gateways only HTTPS leaves the VPC, to S3 through its gateway endpoint.
        for (protocol, port, purpose) in OUTBOUND_SERVICES {
            if port == HTTPS_PORT || !network.is_offline() {
                flows.push(flow_to(world.clone(), protocol, port, format!("nodes reach the internet for {purpose}")));
            }
        }
    }

    flows
}

/// Returns the services that nodes call: for the binary, for secrets and commands, and for their volume's history.
pub(crate) fn aws_services(network: &Network) -> Vec<&'static str> {
    let mut services = vec!["s3", "ssm", "ssmmessages", "ec2"];
    if network.has_alerts() {
        // This is CloudWatch.
        services.push("monitoring");
    }
    if network.draft().session_kms_key.is_some() {
        services.push("kms");
    }
    services
}

pub(crate) fn tcp_block(from: &[IpNet], to: &[IpNet], port: u16) -> PacketBlock {
    PacketBlock {
        protocols: TCP..=TCP,
        source_ports: EPHEMERAL,
        destination_ports: port..=port,
        ..PacketBlock::between(from.to_vec(), to.to_vec())
    }
}

/// Load balancers, NAT gateways and clients use every port from 1024. The owners of VPCs often deny single ones such as
/// 3389, which is harmless, so there the ends of that range stand for the rest of it.
pub(crate) fn from_high_ports(network: &Network, block: &PacketBlock) -> Vec<PacketBlock> {
    let ranges =
        if network.vpc_id().is_some() { vec![EPHEMERAL, 1024..=1024, 65535..=65535] } else { vec![HIGH_PORTS] };
    ranges.into_iter().map(|source_ports| PacketBlock { source_ports, ..block.clone() }).collect()
}

fn packet_block(
    protocol: u8,
    from: &FlowEndpoint,
    source_ports: RangeInclusive<u16>,
    to: &FlowEndpoint,
    ports: &RangeInclusive<u16>,
) -> PacketBlock {
    PacketBlock {
        protocols: protocol..=protocol,
        sources: from.addresses.clone(),
        destinations: to.addresses.clone(),
        source_ports,
        destination_ports: ports.clone(),
    }
}

/// Returns the replies to TCP or UDP packets.
pub(crate) fn reply_block(block: &PacketBlock) -> PacketBlock {
    PacketBlock {
        protocols: block.protocols.clone(),
        sources: block.destinations.clone(),
        destinations: block.sources.clone(),
        source_ports: block.destination_ports.clone(),
        destination_ports: block.source_ports.clone(),
    }
}

fn ephemeral_ports_of(end: &FlowEndpoint) -> RangeInclusive<u16> {
    match end.place {
        FlowLocation::Subnet(side, _) => side.ephemeral_ports(),
        FlowLocation::Elsewhere | FlowLocation::Outside => HIGH_PORTS,
    }
}

/// Returns the subnets of a group's members. Monitoring instances share the nodes' subnets.
fn member_endpoints(network: &Network, group: ClusterGroup) -> Vec<FlowEndpoint> {
    let side = if group == ClusterGroup::LoadBalancer { SubnetTier::Public } else { SubnetTier::Private };
    let end = |(index, zone): (usize, &AwsZone)| FlowEndpoint {
        place: FlowLocation::Subnet(side, index),
        group: Some(group),
        addresses: vec![IpNet::V4(side.block(zone))],
    };
    network.zones().iter().enumerate().map(end).collect()
}

/// Splits a CIDR block into one endpoint per location that it overlaps.
fn split_into_endpoints(network: &Network, cidr: Ipv4Net) -> Vec<FlowEndpoint> {
    let mut endpoints = Vec::new();
    let mut subnets = Vec::new();
    for (index, zone) in network.zones().iter().enumerate() {
        for side in SubnetTier::BOTH {
            let block = side.block(zone);
            subnets.push(block);
            if let Some(common) = intersect_cidrs(cidr, block) {
                let addresses = vec![IpNet::V4(common)];
                endpoints.push(FlowEndpoint { place: FlowLocation::Subnet(side, index), group: None, addresses });
            }
        }
    }

    if let Some(inside) = intersect_cidrs(cidr, network.vpc()) {
        endpoints.push(FlowEndpoint {
            place: FlowLocation::Elsewhere,
            group: None,
            addresses: subtract_cidrs(inside, &subnets),
        });
    }

    endpoints.push(FlowEndpoint {
        place: FlowLocation::Outside,
        group: None,
        addresses: subtract_cidrs(cidr, &[network.vpc()]),
    });

    endpoints.retain(|endpoint| !endpoint.addresses.is_empty());
    endpoints
}

/// The smaller of two blocks if one holds the other.
fn intersect_cidrs(left: Ipv4Net, right: Ipv4Net) -> Option<Ipv4Net> {
    if left.contains(&right) {
        Some(right)
    } else if right.contains(&left) {
        Some(left)
    } else {
        None
    }
}

/// Subtracts `others` from `block`, and returns the fewest CIDR blocks that cover the rest.
pub(crate) fn subtract_cidrs(block: Ipv4Net, others: &[Ipv4Net]) -> Vec<IpNet> {
    if others.iter().any(|other| other.contains(&block)) {
        return Vec::new();
    }
    if !others.iter().any(|other| block.contains(other)) {
        return vec![IpNet::V4(block)];
    }
    let halves = block.subnets(block.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| subtract_cidrs(half, others)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;

    fn check(block: &str, others: &[&str], expected: &[&str]) {
        let others: Vec<Ipv4Net> = others.iter().map(|other| other.parse().unwrap()).collect();
        let left: Vec<String> =
            subtract_cidrs(block.parse().unwrap(), &others).iter().map(ToString::to_string).collect();
        assert_eq!(left, expected, "{block} without {others:?}");
    }

    #[test]
    fn cidr_subtraction_is_exact() {
        check("10.0.0.0/16", &[], &["10.0.0.0/16"]);
        check("10.0.0.0/16", &["10.0.0.0/8"], &[]);
        check("10.0.0.0/16", &["11.0.0.0/8"], &["10.0.0.0/16"]);
        check("10.0.0.0/30", &["10.0.0.1/32"], &["10.0.0.0/32", "10.0.0.2/31"]);
        check("0.0.0.0/0", &["0.0.0.0/1", "192.0.0.0/2"], &["128.0.0.0/2"]);
    }

    #[test]
    fn rule_has_a_flow_per_endpoint_pair() {
        let network = Network::parse(NetworkSpec::default()).unwrap();
        let flows = intended_flows(&network);
        let count = |reason: &str| flows.iter().filter(|flow| flow.reason == reason).count();
        // Three destination zones times seven sources: six subnets and the rest of the VPC.
        assert_eq!(count("REST from the network"), 21);
        assert_eq!(count("replication between nodes"), 9);
        // Eight sources: six subnets, the rest of the VPC and the internet.
        assert_eq!(count("REST from clients"), 24);
        assert_eq!(count("nodes reach the internet for DNS"), 6);
    }
}
