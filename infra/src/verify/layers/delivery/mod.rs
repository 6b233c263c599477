//! Decides what reaches what in the observed network. Verdicts, witnesses, the matrix and the picture all read this.
//!
//! The result is a list of obstacles, so each layer keeps its own answer. An obstacle is a set of *requests*, the
//! packets that open a connection, even if it drops their replies. `ends` finds the obstacles at hosts, `subnets` reads
//! ACLs and routes, and `transit` follows packets through them. `paths` compares the result with the specification.

mod ends;
mod subnets;
mod transit;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{Packet, PacketSet};

use self::subnets::ObservedSubnet;
pub(crate) use self::subnets::SAMPLE_S3_HOST;
use super::groups::ResolvedGroups;
use super::hosts::{Host, HostRole, addresses_of};
use super::lookup::ResourceIndex;
use super::subnet_acls::SAMPLE_INTERNET_HOST;
use crate::network::Network;
use crate::resource::Direction;
use crate::verify::snapshot::Snapshot;

/// The reason why a packet is stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cause {
    Groups(HostRole),
    /// The ACL of the subnet with this index.
    Acl(usize, Direction),
    NoRoute,
    /// The route with this id does not deliver.
    Route(String),
    /// The route with this id leads to an internet gateway, but the peer's address is private.
    PrivatePeer(String),
    /// The route with this id leads to a gateway that is detached, deleted or failed.
    DeadGateway(String),
    BlockPublicAccess,
    NoListener,
    /// The host with this name is missing or stopped.
    Down(HostRole, String),
    /// The source does not show this part of the path.
    Unread,
    /// A route's prefix list was not read.
    UnreadList,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Drops,
    /// The packets cannot be followed further.
    Hides,
    /// This kind of source never contains the layer.
    Skipped,
}

/// Where on its path a connection meets an obstacle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Sender,
    BeforeNat,
    AfterNat,
    Receiver,
}

/// The packet of a connection that meets an obstacle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leg {
    Request,
    Reply,
    /// A request enters the VPC by the route of its reply, so a fault of that route stops both.
    Entry,
}

#[derive(Debug, Clone)]
pub(crate) struct Obstacle {
    pub(crate) cause: Cause,
    pub(crate) effect: Effect,
    pub(crate) place: Place,
    pub(crate) leg: Leg,
    /// The group, ACL, route table, subnet or host.
    pub(crate) id: String,
    /// A clause such as `route rtb-1/0.0.0.0/0 is a blackhole`.
    pub(crate) reason: String,
    pub(crate) requests: PacketSet,
    /// The same requests as a NAT gateway sends them, if the obstacle is behind one.
    translated: Option<PacketSet>,
}

impl Obstacle {
    fn new(cause: Cause, place: Place, id: &str, reason: String, requests: PacketSet) -> Self {
        let id = id.to_owned();
        Self { cause, effect: Effect::Drops, place, leg: Leg::Request, id, reason, requests, translated: None }
    }

    /// Returns the part of the obstacle that affects these requests, if any.
    pub(crate) fn within(&self, requests: &PacketSet) -> Option<Self> {
        let requests = self.requests.intersection(requests);
        (!requests.is_empty()).then(|| Self { requests, ..self.clone() })
    }

    /// Returns the affected packets as they look at the obstacle.
    pub(crate) fn packets(&self) -> PacketSet {
        let requests = match &self.translated {
            Some(translated) => self.requests.with_any_sender().intersection(translated),
            None => self.requests.clone(),
        };
        if self.leg == Leg::Request { requests } else { requests.replies() }
    }

    /// Whether the obstacle is at a node or the load balancer, which are the cluster's even in an existing VPC.
    pub(crate) const fn is_at_cluster_host(&self) -> bool {
        matches!(self.cause, Cause::Groups(HostRole::Node | HostRole::Balancer) | Cause::NoListener | Cause::Down(..))
    }
}

/// The entry, route or other resource that decides about one packet.
pub(crate) struct Culprit {
    pub(crate) id: String,
    pub(crate) reason: String,
}

/// The outcome of following one packet.
pub(crate) enum Fate {
    Arrives,
    /// The resource with this id drops it.
    Dropped(String),
    Unknown,
}

pub(crate) struct Delivery {
    pub(crate) hosts: Vec<Host>,
    /// The packets that the observed groups let into the hosts of each role, whatever else stops them.
    pub(crate) admitted: BTreeMap<HostRole, PacketSet>,
    /// Ordered by layer: the senders' groups, ACLs, routes, the receivers' groups, and the hosts themselves.
    pub(crate) obstacles: Vec<Obstacle>,
    subnets: Vec<ObservedSubnet>,
}

impl Delivery {
    pub(crate) fn of(
        network: &Network,
        snapshot: &Snapshot,
        lookup: &ResourceIndex<'_>,
        groups: &ResolvedGroups<'_>,
    ) -> Self {
        let hosts = groups.hosts.clone();
        let subnets = subnets::read(network, snapshot, lookup, &hosts);
        let mut delivery = Self { hosts, admitted: BTreeMap::new(), obstacles: Vec::new(), subnets };

        delivery.add_groups(snapshot, groups, Direction::Out);
        delivery.obstacles.extend(transit::obstacles(network, snapshot, lookup, &delivery));
        delivery.add_groups(snapshot, groups, Direction::In);
        delivery.add_hosts(snapshot);
        delivery.obstacles.retain(|obstacle| !obstacle.requests.is_empty());
        delivery
    }

    /// Returns the requests that meet any of the selected obstacles.
    pub(crate) fn requests(&self, which: impl Fn(&Obstacle) -> bool) -> PacketSet {
        PacketSet::union_of(self.obstacles.iter().filter(|one| which(one)).map(|one| &one.requests))
    }

    /// Follows one packet, without its reply.
    pub(crate) fn trace(&self, packet: &Packet) -> Fate {
        let met = self.obstacles.iter().filter(|one| one.leg != Leg::Reply && one.requests.contains(packet));
        let Some(first) = met.min_by_key(|one| (one.effect != Effect::Drops, one.place)) else { return Fate::Arrives };
        if first.effect != Effect::Drops || packet.source.is_ipv6() {
            return Fate::Unknown;
        }
        Fate::Dropped(self.culprit(first, packet).id)
    }

    /// Says what stops one of [`Obstacle::packets`].
    pub(crate) fn culprit(&self, obstacle: &Obstacle, packet: &Packet) -> Culprit {
        let id = match &obstacle.cause {
            Cause::Acl(subnet, direction) => return self.subnets[*subnet].denial(*direction, packet),
            Cause::Route(id) | Cause::PrivatePeer(id) | Cause::DeadGateway(id) => id,
            _ => &obstacle.id,
        };
        Culprit { id: id.clone(), reason: obstacle.reason.clone() }
    }

    /// Returns the IPv4 addresses of the hosts of a role that the flows need.
    pub(crate) fn addresses(&self, role: HostRole) -> Vec<IpNet> {
        let mut addresses = addresses_of(self.hosts.iter().filter(|host| host.role == role && host.is_required));
        addresses.retain(|block| block.addr().is_ipv4());
        addresses
    }

    /// Returns the blocks of S3 that the subnet with this block reaches through a gateway endpoint.
    pub(crate) fn s3_endpoint_blocks(&self, subnet: IpNet) -> Vec<IpNet> {
        self.subnets.iter().find(|one| one.block == subnet).map(|one| one.s3_blocks.clone()).unwrap_or_default()
    }

    /// Returns the addresses at which the nodes of a subnet call an AWS service. An endpoint takes precedence over the
    /// public address, through its routes or through private DNS.
    pub(crate) fn service_addresses(&self, subnet: IpNet, service: &'static str) -> Vec<IpNet> {
        let gateway = if service == "s3" { self.s3_endpoint_blocks(subnet) } else { Vec::new() };
        let endpoint = [gateway, self.addresses(HostRole::Endpoint(service))].into_iter().find(|all| !all.is_empty());
        endpoint.unwrap_or_else(|| vec![IpAddr::V4(SAMPLE_INTERNET_HOST).into()])
    }
}
