//! A brute-force oracle for whole paths: walks one packet and its reply from hop to hop.
//!
//! It combines the oracles for security groups, ACLs and routes, and shares no code with the layers.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use packets::Packet;

use super::brute::{groups_allow, interfaces};
use super::brute_paths::{
    RawAclEntry, RouteOutcome, acl_allows, may_be_rerouted, observed_entries, route_packet, subnet_route_table,
};
use super::fixture::VerifyFixture;
use crate::resource::{Direction, Instance, PublicAccessBlock, Reference, Spec};
use crate::verify::snapshot::Interface;

/// An address of S3.
pub(super) const S3: IpAddr = IpAddr::V4(Ipv4Addr::new(52, 216, 0, 9));

/// The outcome for a packet. The fate of a path is the greatest of its hops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Arrives,
    /// A prefix list leaves open which route the packet takes.
    Uncertain,
    /// The packet takes a route that cannot be followed.
    Unknown,
    Dropped,
}

fn arrives_if(passes: bool) -> Fate {
    if passes { Fate::Arrives } else { Fate::Dropped }
}

struct RawSubnet {
    id: String,
    block: IpNet,
    acl: Vec<RawAclEntry>,
    public_access_block: Option<PublicAccessBlock>,
}

pub(super) struct PathOracle<'a> {
    fixture: &'a VerifyFixture,
    subnets: Vec<RawSubnet>,
    /// The addresses that the nodes and the load balancer had before the edits.
    hosts: Vec<IpAddr>,
    /// The source ports that a NAT gateway tries.
    nat_ports: &'a [u16],
    has_met_unread_list: Cell<bool>,
}

fn specs(fixture: &VerifyFixture) -> impl Iterator<Item = &Spec> {
    fixture.snapshot.observed.found.iter().map(|found| &found.spec)
}

fn is_private(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if address.is_private())
}

fn reply_to(packet: Packet) -> Packet {
    Packet {
        source: packet.destination,
        destination: packet.source,
        source_port: packet.destination_port,
        destination_port: packet.source_port,
        ..packet
    }
}

impl<'a> PathOracle<'a> {
    pub(super) fn new(fixture: &'a VerifyFixture, hosts: Vec<IpAddr>, nat_ports: &'a [u16]) -> Self {
        let mut subnets = Vec::new();
        for spec in specs(fixture) {
            let Spec::NetworkAclAssociation(association) = spec else { continue };
            let id = association.subnet.to_string();
            let Spec::Subnet(subnet) = &fixture.find(|found| found.id == id).spec else { panic!("{id} is no subnet") };
            let acl = observed_entries(fixture, &association.acl.to_string());
            subnets.push(RawSubnet {
                id,
                block: subnet.cidr.into(),
                acl,
                public_access_block: subnet.public_access_block,
            });
        }
        Self { fixture, subnets, hosts, nat_ports, has_met_unread_list: Cell::default() }
    }

    /// Follows the packet that opens a connection.
    pub(super) fn request(&self, packet: Packet) -> Fate {
        arrives_if(self.hosts_pass(packet)).max(self.between_subnets(packet, false))
    }

    /// Follows a packet and its reply, which security groups always let through.
    pub(super) fn connection(&self, packet: Packet) -> Fate {
        arrives_if(self.hosts_pass(packet)).max(self.between_subnets(packet, true))
    }

    pub(super) fn interface(&self, address: IpAddr) -> Option<&Interface> {
        interfaces(self.fixture).iter().find(|one| one.addresses.contains(&address))
    }

    fn instance(&self, address: IpAddr) -> Option<&Instance> {
        specs(self.fixture).find_map(|spec| match spec {
            Spec::Instance(instance) if instance.address == address => Some(instance),
            _ => None,
        })
    }

    /// Whether the cluster's hosts at both ends exist, run, listen and have a group that allows the packet.
    pub(super) fn hosts_pass(&self, packet: Packet) -> bool {
        let ends = [(packet.source, Direction::Out), (packet.destination, Direction::In)];
        ends.into_iter().filter(|(address, _)| self.hosts.contains(address)).all(|(address, direction)| {
            let Some(interface) = self.interface(address) else { return false };
            let listens = |spec: &Spec| matches!(spec, Spec::Listener(one) if one.port == packet.destination_port);
            let is_ready = match self.instance(address) {
                Some(instance) => instance.running,
                None => direction == Direction::Out || (packet.protocol == 6 && specs(self.fixture).any(listens)),
            };
            is_ready && groups_allow(self.fixture, interface, direction, packet)
        })
    }

    fn subnet(&self, address: IpAddr) -> Option<&RawSubnet> {
        self.subnets.iter().find(|subnet| subnet.block.contains(&address))
    }

    fn between_subnets(&self, packet: Packet, with_reply: bool) -> Fate {
        let mut fate = Fate::Arrives;
        if let Some(subnet) = self.subnet(packet.source) {
            if subnet.block.contains(&packet.destination) {
                return fate;
            }
            fate = self.leave(subnet, packet, with_reply);
        }
        if let Some(subnet) = self.subnet(packet.destination) {
            fate = fate.max(self.enter(subnet, packet, with_reply));
        }
        fate
    }

    fn leave(&self, subnet: &RawSubnet, packet: Packet, with_reply: bool) -> Fate {
        let acl = subnet.filter(Direction::Out, packet, with_reply);
        if packet.destination == S3 && self.has_s3_endpoint(packet.source) {
            return acl;
        }
        acl.max(self.unread_lists(packet)).max(match route_packet(self.fixture, &packet) {
            RouteOutcome::Home => Fate::Arrives,
            RouteOutcome::Nowhere => Fate::Dropped,
            RouteOutcome::Other => Fate::Unknown,
            RouteOutcome::Contested => Fate::Uncertain,
            RouteOutcome::Internet => self.internet_gateway(subnet, packet.source, packet.destination),
            RouteOutcome::Gateway(id) => self.nat_gateway(&id, packet, with_reply),
        })
    }

    fn enter(&self, subnet: &RawSubnet, packet: Packet, with_reply: bool) -> Fate {
        let acl = subnet.filter(Direction::In, packet, with_reply);
        let is_from_vpc = IpNet::V4(self.fixture.network.vpc()).contains(&packet.source);
        if is_from_vpc && !with_reply {
            return acl;
        }
        // The subnet's own address selects the route table, which matters for a NAT gateway.
        let reply = Packet { source: subnet.block.addr(), ..reply_to(packet) };
        let lists = if with_reply { self.unread_lists(reply) } else { Fate::Arrives };
        acl.max(lists).max(match route_packet(self.fixture, &reply) {
            RouteOutcome::Other if with_reply => Fate::Unknown,
            RouteOutcome::Contested if with_reply => Fate::Uncertain,
            RouteOutcome::Home | RouteOutcome::Other | RouteOutcome::Contested => Fate::Arrives,
            RouteOutcome::Nowhere | RouteOutcome::Gateway(_) => Fate::Dropped,
            RouteOutcome::Internet => self.internet_gateway(subnet, packet.destination, packet.source),
        })
    }

    /// Whether a prefix list that was not read may reroute the packet or its reply.
    pub(super) fn meets_unread_list(&self, packet: Packet) -> bool {
        self.has_met_unread_list.set(false);
        self.connection(packet);
        self.has_met_unread_list.get()
    }

    fn unread_lists(&self, packet: Packet) -> Fate {
        if !may_be_rerouted(self.fixture, &packet) {
            return Fate::Arrives;
        }
        self.has_met_unread_list.set(true);
        Fate::Uncertain
    }

    fn internet_gateway(&self, subnet: &RawSubnet, local: IpAddr, remote: IpAddr) -> Fate {
        let has_public_address = self.instance(local).is_some_and(|instance| instance.public_address)
            || self.interface(local).is_none_or(|interface| interface.public.is_some());
        arrives_if(has_public_address && !is_private(remote) && subnet.public_access_block.is_none())
    }

    fn nat_gateway(&self, id: &str, packet: Packet, with_reply: bool) -> Fate {
        let gateway = interfaces(self.fixture).iter().find(|one| one.description.ends_with(id)).expect("it works");
        let source = gateway.addresses[0];
        let subnet = self.subnet(source).expect("observed");

        let mut fate = self.enter(subnet, packet, with_reply);
        for &source_port in self.nat_ports {
            fate = fate.max(subnet.filter(Direction::Out, Packet { source, source_port, ..packet }, with_reply));
        }
        let sent = Packet { source, ..packet };
        fate.max(self.unread_lists(sent)).max(match route_packet(self.fixture, &sent) {
            RouteOutcome::Other => Fate::Unknown,
            RouteOutcome::Contested => Fate::Uncertain,
            RouteOutcome::Internet if subnet.public_access_block != Some(PublicAccessBlock::Bidirectional) => {
                arrives_if(!is_private(packet.destination))
            }
            _ => Fate::Dropped,
        })
    }

    pub(super) fn has_s3_endpoint(&self, sender: IpAddr) -> bool {
        let table = Reference::Id(subnet_route_table(self.fixture, &self.subnet(sender).expect("a node").id));
        specs(self.fixture).any(|spec| match spec {
            Spec::GatewayEndpoint(endpoint) => endpoint.tables.contains(&table),
            Spec::Route(route) => route.table == table && route.destination.starts_with("52.216."),
            _ => false,
        })
    }
}

impl RawSubnet {
    fn filter(&self, direction: Direction, packet: Packet, with_reply: bool) -> Fate {
        let back = if direction == Direction::In { Direction::Out } else { Direction::In };
        let passes_reply = !with_reply || acl_allows(&self.acl, back, &reply_to(packet));
        arrives_if(acl_allows(&self.acl, direction, &packet) && passes_reply)
    }
}
