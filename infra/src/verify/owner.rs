//! Lists the traffic that the owner of an existing VPC must carry, and what `layers::delivery` finds in its way.
//!
//! The preflight and `verify` both use it. A path is open, blocked by a named rule, or leaves what this account can
//! see. The owner's resources come as [`ObservedResource`] values without tags, with an explicit route table for every
//! subnet, and with the route of the S3 gateway endpoint expanded to its CIDR blocks. Everything here is pure.

use ipnet::IpNet;
use packets::{Packet, PacketBlock, PacketSet, UDP};

use super::layers::delivery::{Cause, Culprit, Delivery, Effect, Leg, Obstacle as PathObstacle, Place};
use super::layers::flows::{HTTPS_PORT, SubnetTier, aws_services, from_high_ports, subtract_cidrs, tcp_block};
use super::layers::groups::first_host;
use super::layers::hosts::HostRole;
use super::layers::paths::Reachability;
use super::layers::required::in_zone;
use super::layers::subnet_acls::SAMPLE_INTERNET_HOST;
use super::snapshot::Snapshot;
use crate::network::Network;
use crate::observed::ObservedResource;
use crate::plan::Plan;

/// Traffic that is blocked, or that cannot be traced to its destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficObstacle {
    /// The traffic, for example `us-east-1a to s3`.
    pub flow: String,
    /// Id of the ACL entry, ACL, route or route table that decides.
    pub by: String,
    /// A description of the problem.
    pub what: String,
    /// A sample of the affected packets.
    pub packet: Option<Packet>,
    /// Whether the traffic is certainly blocked, rather than untraceable or only worth a warning.
    pub is_blocked: bool,
}

impl std::fmt::Display for TrafficObstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.flow, self.what)?;
        self.packet.map_or(Ok(()), |packet| write!(f, " ({packet})"))
    }
}

/// Traffic that the owner's network must carry.
struct OwnerFlow {
    name: String,
    kind: FlowKind,
    requests: Vec<PacketBlock>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FlowKind {
    WithinCluster,
    Service(&'static str),
    /// One address stands for a block of clients.
    PublicClient,
    /// A block such as 0.0.0.0/0 does not say where the clients are, so it is enough that some of it can connect.
    InternalClients,
}

/// A flow that does not certainly arrive.
pub(super) struct HinderedFlow {
    flow: OwnerFlow,
    /// In the order in which they are reported; never empty.
    pub(super) obstacles: Vec<PathObstacle>,
}

/// Every obstacle to the traffic that a planned cluster in an existing VPC needs. `up` refuses those with
/// [`TrafficObstacle::is_blocked`], and warns of the others.
#[must_use]
pub fn find_traffic_obstacles(network: &Network, owners: &[ObservedResource]) -> Vec<TrafficObstacle> {
    // Hosts that do not exist are evaluated at their planned addresses.
    let mut snapshot = Snapshot::as_specified(network.cluster(), &[]);
    let plan = Plan::between(&[], &snapshot.observed);
    snapshot.observed.found = owners.to_vec();
    let delivery = Reachability::of(network, &snapshot, &[], &plan).delivery;

    let mut found = Vec::new();
    for mut hindered in hindered_flows(network, &delivery) {
        // The preflight has its own warning about Block Public Access.
        hindered.obstacles.retain(|obstacle| obstacle.cause != Cause::BlockPublicAccess);
        let first = hindered.obstacles.iter().find(|obstacle| !only_warns(obstacle));
        found.extend(match first.filter(|one| one.effect == Effect::Drops && !hindered.flow.is_advisory()) {
            Some(obstacle) => hindered.describe(&delivery, obstacle),
            None => hindered.worst(&delivery).map(|obstacle| TrafficObstacle { is_blocked: false, ..obstacle }),
        });
    }
    found
}

/// Whether `up` accepts this obstacle with a warning.
fn only_warns(obstacle: &PathObstacle) -> bool {
    let is_route_back_from_nat = obstacle.place == Place::BeforeNat
        && !matches!(obstacle.cause, Cause::Acl(..) | Cause::Unread | Cause::UnreadList);
    is_route_back_from_nat || matches!(obstacle.cause, Cause::DeadGateway(_))
}

/// Returns the required flows that the owner's resources drop or hide; none if the cluster has its own VPC.
pub(super) fn hindered_flows(network: &Network, delivery: &Delivery) -> Vec<HinderedFlow> {
    let flows = if network.vpc_id().is_some() { required_flows(network, delivery) } else { Vec::new() };
    let required = PacketSet::of(&flows.iter().flat_map(|flow| flow.requests.clone()).collect::<Vec<_>>());
    let of_owner = delivery.obstacles.iter().filter(|obstacle| !obstacle.is_at_cluster_host());
    let mut suspects: Vec<PathObstacle> = of_owner.filter_map(|obstacle| obstacle.within(&required)).collect();
    suspects.sort_by_key(|obstacle| {
        let nat = Some(obstacle.place).filter(|place| matches!(place, Place::BeforeNat | Place::AfterNat));
        (
            nat,
            !matches!(obstacle.cause, Cause::Acl(..) | Cause::Unread | Cause::UnreadList),
            obstacle.place,
            obstacle.leg != Leg::Request,
        )
    });

    let hindered = flows.into_iter().map(|flow| HinderedFlow { obstacles: flow.meets(&suspects), flow });
    hindered.filter(|hindered| !hindered.obstacles.is_empty()).collect()
}

impl HinderedFlow {
    /// Describes the first obstacle that drops the flow, or else the first that hides it.
    pub(super) fn worst(&self, delivery: &Delivery) -> Option<TrafficObstacle> {
        self.describe(delivery, self.obstacles.iter().min_by_key(|obstacle| obstacle.effect != Effect::Drops)?)
    }

    fn describe(&self, delivery: &Delivery, obstacle: &PathObstacle) -> Option<TrafficObstacle> {
        let packet = obstacle.packets().witness()?;
        let Culprit { id: by, reason } = delivery.culprit(obstacle, &packet);
        let what = match self.flow.kind {
            FlowKind::Service(service) if obstacle.cause == Cause::NoRoute && obstacle.place == Place::Sender => {
                format!("{by} has no default route, and the VPC has no endpoint for {service}")
            }
            _ => reason,
        };
        let is_blocked = obstacle.effect == Effect::Drops;
        Some(TrafficObstacle { flow: self.flow.name.clone(), by, what, packet: Some(packet), is_blocked })
    }
}

impl OwnerFlow {
    /// Whether the cluster can start without the flow. It is then reported only if it is certainly blocked.
    fn is_advisory(&self) -> bool {
        matches!(self.kind, FlowKind::InternalClients | FlowKind::Service("kms"))
    }

    fn must_pass(&self, obstacle: &PathObstacle) -> bool {
        let is_on_path = match self.kind {
            // A public load balancer promises no way for private clients.
            FlowKind::PublicClient => {
                obstacle.place == Place::Receiver && !matches!(obstacle.cause, Cause::PrivatePeer(_))
            }
            FlowKind::InternalClients | FlowKind::WithinCluster | FlowKind::Service(_) => true,
        };
        is_on_path && (obstacle.effect == Effect::Drops || !self.is_advisory())
    }

    fn meets(&self, suspects: &[PathObstacle]) -> Vec<PathObstacle> {
        let mut obstacles = Vec::new();
        for block in &self.requests {
            let requests = PacketSet::of(std::slice::from_ref(block));
            let met: Vec<PathObstacle> =
                suspects.iter().filter(|one| self.must_pass(one)).filter_map(|one| one.within(&requests)).collect();
            if self.kind != FlowKind::InternalClients
                || requests == PacketSet::union_of(met.iter().map(|one| &one.requests))
            {
                obstacles.extend(met);
            }
        }
        // An endpoint's groups come after the paths to all of its interfaces.
        obstacles.sort_by_key(|obstacle| matches!(obstacle.cause, Cause::Groups(_)));
        obstacles
    }
}

fn required_flows(network: &Network, delivery: &Delivery) -> Vec<OwnerFlow> {
    let ports = network.ports();
    let nodes_of = |zone| in_zone(network, SubnetTier::Private, zone, delivery.addresses(HostRole::Node));
    let mut flows = Vec::new();
    let mut require = |name, kind, requests| flows.push(OwnerFlow { name, kind, requests });

    for (index, zone) in network.zones().iter().enumerate() {
        let name = &zone.name;
        let nodes = nodes_of(index);
        let balancer = in_zone(network, SubnetTier::Public, index, delivery.addresses(HostRole::Balancer));
        for (other, destination) in network.zones().iter().map(|zone| &zone.name).enumerate() {
            let to_peers = |port| tcp_block(&nodes, &nodes_of(other), port);
            let gossip = PacketBlock {
                protocols: UDP..=UDP,
                source_ports: ports.gossip..=ports.gossip,
                ..to_peers(ports.gossip)
            };
            require(
                format!("nodes of {name} to those of {destination}"),
                FlowKind::WithinCluster,
                vec![to_peers(ports.peer), gossip],
            );

            let forwarded = from_high_ports(network, &tcp_block(&balancer, &nodes_of(other), ports.api));
            require(
                format!("the load balancer in {name} to nodes of {destination}"),
                FlowKind::WithinCluster,
                forwarded,
            );
        }

        for service in aws_services(network) {
            let addresses = delivery.service_addresses(zone.private.into(), service);
            let calls = addresses.iter().map(|address| tcp_block(&nodes, &[*address], HTTPS_PORT));
            require(format!("nodes of {name} to {service}"), FlowKind::Service(service), calls.collect());
        }

        for block in network.clients() {
            let (kind, clients) = match network.is_internal() {
                // A neighbour of the load balancer meets no ACL and no route, so it proves nothing.
                true => (FlowKind::InternalClients, subtract_cidrs(*block, &[zone.public])),
                false if block.contains(&SAMPLE_INTERNET_HOST) => {
                    (FlowKind::PublicClient, vec![IpNet::V4(SAMPLE_INTERNET_HOST.into())])
                }
                false => (FlowKind::PublicClient, vec![first_host(&IpNet::V4(*block)).into()]),
            };
            let request = tcp_block(&clients, &balancer, network.draft().listener_port());
            // An owner may know that the clients in its own network use only Linux's ports.
            let requests = if network.is_internal() { vec![request] } else { from_high_ports(network, &request) };
            require(format!("{block} to the load balancer in {name}"), kind, requests);
        }
    }
    flows
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::network::placement::tests::{layout, placed};
    use crate::observed::ResourceStatus;
    use crate::resource::{
        Direction, NetworkAclAssociation, NetworkAclEntry, PortRange, Reference, Route, RouteTableAssociation,
        RouteTarget, Spec,
    };

    /// The obstacles in three subnets with this default route, and an ACL that allows all but one inbound TCP port.
    fn check(default: Option<&str>, denied: i32) -> Vec<TrafficObstacle> {
        let id = |id: &str| Reference::Id(id.to_owned());
        let route = |destination: &str, target: &str| {
            Spec::Route(Route {
                table: id("rtb-1"),
                destination: destination.to_owned(),
                target: RouteTarget::Other(target.to_owned()),
            })
        };
        let all = |direction| NetworkAclEntry {
            acl: id("acl-1"),
            direction,
            number: 100,
            allow: true,
            protocol: "-1".to_owned(),
            ports: None,
            cidr: "0.0.0.0/0".to_owned(),
        };
        let deny = NetworkAclEntry {
            number: 90,
            allow: false,
            protocol: "6".to_owned(),
            ports: Some(PortRange { from: denied, to: denied }),
            ..all(Direction::In)
        };
        let mut specs = Vec::from([all(Direction::In), all(Direction::Out), deny].map(Spec::NetworkAclEntry));
        specs.push(route("172.20.0.0/16", "local"));
        specs.extend(default.map(|target| route("0.0.0.0/0", target)));
        for subnet in layout().subnets {
            specs.push(Spec::NetworkAclAssociation(NetworkAclAssociation { acl: id("acl-1"), subnet: id(&subnet.id) }));
            specs.push(Spec::RouteTableAssociation(RouteTableAssociation {
                table: id("rtb-1"),
                subnet: id(&subnet.id),
            }));
        }
        let found = |spec| ObservedResource {
            id: String::new(),
            name: String::new(),
            tags: BTreeMap::new(),
            spec,
            condition: ResourceStatus::Ready,
        };
        find_traffic_obstacles(&placed(), &specs.into_iter().map(found).collect::<Vec<_>>())
    }

    #[test]
    fn the_rule_that_blocks_a_flow_is_named() {
        for (default, denied, count, by) in [
            (Some("tgw-1"), 3389, 0, ""),
            (Some("tgw-1"), 7946, 6, "acl-1/in/90"),
            (Some("tgw-1"), 8080, 6, "acl-1/in/90"),
            (Some("tgw-1"), 40000, 24, "acl-1/in/90"),
            (Some("blackhole"), 22, 12, "rtb-1/0.0.0.0/0"),
            (None, 22, 12, "rtb-1"),
        ] {
            let blocked: Vec<String> =
                check(default, denied).into_iter().filter(|one| one.is_blocked).map(|one| one.by).collect();
            assert_eq!(blocked, vec![by; count], "{default:?} {denied}");
        }
        assert_eq!(check(Some("tgw-1"), 3389).len(), 12, "a path through a transit gateway is not proven");
    }
}
