//! Sends one packet of each kind that the edits can distinguish, and says which state it ought to have.
//!
//! The intent is restated here from the manual. The oracles say what happens.

use std::net::IpAddr;

use ipnet::IpNet;
use packets::Packet;

use super::cases::Case;
use crate::resource::Direction;
use crate::verify::matrix::{Role, TrafficState};
use crate::verify::tests::brute::groups_allow;
use crate::verify::tests::brute_delivery::{Fate, PathOracle, S3};

/// A host in each subnet, two elsewhere in the VPC, and some outside it.
const STRANGERS: [&str; 11] = [
    "10.0.0.200",
    "10.0.32.200",
    "10.0.96.200",
    "10.0.128.200",
    "10.0.200.4",
    "10.0.250.4",
    "192.168.0.4",
    "172.16.0.4",
    "198.51.0.4",
    "198.51.100.4",
    "203.0.113.9",
];
const INBOUND: [(u8, u16); 7] = [(6, 22), (6, 7946), (6, 8080), (6, 8443), (6, 9090), (6, 9100), (17, 7947)];
const OUTBOUND: [(u8, u16); 4] = [(6, 443), (6, 53), (17, 53), (17, 123)];
/// The source ports of clients, load balancers and NAT gateways. The owner of a VPC may deny the last two.
const HIGH_PORTS: [u16; 4] = [40000, 1024, 7947, 8080];

pub(super) struct Probe {
    pub(super) packet: Packet,
    pub(super) to: Role,
    /// `None` if the packet is neither intended nor admitted.
    pub(super) state: Option<TrafficState>,
    /// Whether the groups of an existing host treat the packet differently from the specification.
    pub(super) has_wrong_groups: bool,
    /// Whether an intended packet takes a route of the cluster's own VPC that the specification lacks.
    pub(super) is_diverted: bool,
    /// Whether a prefix list that was not read may reroute a packet that must arrive.
    pub(super) is_unchecked: bool,
}

impl Probe {
    pub(super) fn ports(&self) -> String {
        format!("{}/{}", if self.packet.protocol == 6 { "tcp" } else { "udp" }, self.packet.destination_port)
    }
}

pub(super) struct Prober<'a> {
    case: &'a Case,
    pub(super) oracle: PathOracle<'a>,
    pub(super) nodes: Vec<IpAddr>,
    pub(super) is_own_vpc: bool,
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

impl<'a> Prober<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        let nodes: Vec<IpAddr> = case.fixture.network.nodes().iter().map(|node| node.address.into()).collect();
        let is_own_vpc = case.fixture.network.vpc_id().is_none();
        let nat_ports = if is_own_vpc { &HIGH_PORTS[..] } else { &HIGH_PORTS[..2] };
        let oracle = PathOracle::new(&case.fixture, [&nodes[..], &case.balancer].concat(), nat_ports);
        Self { case, oracle, nodes, is_own_vpc }
    }

    pub(super) fn probes(&self) -> Vec<Probe> {
        let balancer = &self.case.balancer;
        let hosts = [&self.nodes[..], balancer].concat();
        let mut probes = Vec::new();
        for source in STRANGERS.map(address).into_iter().chain(hosts.clone()) {
            let is_itself = |host: &IpAddr| *host == source || (balancer.contains(host) && balancer.contains(&source));
            for &destination in hosts.iter().filter(|host| !is_itself(host)) {
                for (protocol, destination_port) in INBOUND {
                    let packet = Packet { protocol, source, destination, source_port: 40000, destination_port };
                    probes.extend(self.inbound(packet));
                }
            }
        }

        for &source in &self.nodes {
            let to = |destination, (protocol, destination_port)| {
                self.intended(
                    Packet { protocol, source, destination, source_port: 40000, destination_port },
                    Role::Outbound,
                )
            };
            probes.extend([S3, address("203.0.113.9")].map(|service| to(service, OUTBOUND[0])));
            if self.is_own_vpc {
                for server in ["203.0.113.9", "198.51.0.4", "198.51.100.4"] {
                    probes.extend(OUTBOUND.map(|port| to(address(server), port)));
                }
            }
        }
        probes
    }

    fn inbound(&self, packet: Packet) -> Vec<Probe> {
        let to = if self.nodes.contains(&packet.destination) { Role::Nodes } else { Role::LoadBalancer };
        if !self.is_intended(packet, to) {
            let is_admitted = self.groups_allow(packet, Direction::In) == Some(true);
            let state = is_admitted.then(|| match self.oracle.request(packet) {
                Fate::Arrives => TrafficState::Open,
                Fate::Uncertain | Fate::Unknown => TrafficState::Unknown,
                Fate::Dropped => TrafficState::Filtered,
            });
            return vec![Probe {
                packet,
                to,
                state,
                has_wrong_groups: is_admitted,
                is_diverted: false,
                is_unchecked: false,
            }];
        }

        let zones = self.case.fixture.network.zones();
        let source_ports: &[u16] = match packet.protocol {
            17 => &[7947],
            _ if zones.iter().any(|zone| IpNet::V4(zone.private).contains(&packet.source)) => &[40000],
            _ => &HIGH_PORTS,
        };
        source_ports.iter().map(|&source_port| self.intended(Packet { source_port, ..packet }, to)).collect()
    }

    fn is_intended(&self, packet: Packet, to: Role) -> bool {
        let network = &self.case.fixture.network;
        let is_client = IpNet::V4(network.clients()[0]).contains(&packet.source);
        match (to, packet.destination_port) {
            (Role::LoadBalancer, port) => is_client && port == 8080,
            (_, 8080 | 9090 | 9100) if self.is_own_vpc => IpNet::V4(network.vpc()).contains(&packet.source),
            (_, 8080) => is_client || self.case.balancer.contains(&packet.source),
            (_, 7946 | 7947 | 9090 | 9100) => self.nodes.contains(&packet.source),
            _ => false,
        }
    }

    /// Whether the owner of an existing VPC must carry an intended packet.
    fn is_required_of_owner(&self, packet: Packet, to: Role) -> bool {
        match packet.destination_port {
            8080 if to == Role::LoadBalancer && self.case.fixture.network.is_internal() => packet.source_port == 40000,
            8080 if HIGH_PORTS[2..].contains(&packet.source_port) => false,
            8080 => to == Role::LoadBalancer || self.case.balancer.contains(&packet.source),
            port => [443, 7946, 7947].contains(&port),
        }
    }

    fn intended(&self, packet: Packet, to: Role) -> Probe {
        let is_required = self.is_own_vpc || self.is_required_of_owner(packet, to) || !self.oracle.hosts_pass(packet);
        let fate = self.oracle.connection(packet);
        let state = match fate {
            Fate::Arrives => TrafficState::Allowed,
            Fate::Uncertain | Fate::Unknown => TrafficState::Unknown,
            Fate::Dropped if is_required => TrafficState::Blocked,
            Fate::Dropped => TrafficState::Unrouted,
        };

        // A deleted sender has left its groups, which is no fault of theirs.
        let is_host = self.nodes.contains(&packet.source) || self.case.balancer.contains(&packet.source);
        let has_sender = !is_host || self.oracle.interface(packet.source).is_some();
        let is_refused =
            [Direction::In, Direction::Out].iter().any(|way| self.groups_allow(packet, *way) == Some(false));
        Probe {
            packet,
            to,
            state: Some(state),
            has_wrong_groups: has_sender && is_refused,
            is_diverted: self.is_own_vpc && fate == Fate::Unknown,
            is_unchecked: is_required && self.oracle.meets_unread_list(packet),
        }
    }

    /// Applies the groups of the receiver or of the sender. Returns `None` if there is no such interface.
    fn groups_allow(&self, packet: Packet, direction: Direction) -> Option<bool> {
        let local = if direction == Direction::In { packet.destination } else { packet.source };
        Some(groups_allow(&self.case.fixture, self.oracle.interface(local)?, direction, packet))
    }
}
