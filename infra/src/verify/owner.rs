//! Follows the cluster's traffic through the routes and network ACLs of an existing VPC that kvctl does not manage.
//!
//! The preflight and `verify` both use it. A path is open, blocked by a named rule, or leaves what this account can
//! see. The owner's resources come as [`ObservedResource`] values without tags, with an explicit route table for every
//! subnet, and with the route of the S3 gateway endpoint expanded to its CIDR blocks. Everything here is pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{Packet, PacketBlock, PacketSet, TCP, UDP};

use super::layers::acls::AccessList;
use super::layers::flows::reply_block;
use super::layers::groups::first_host;
use super::layers::routes::{self, NextHop, ResolvedRoute};
use super::layers::subnet_acls::SAMPLE_INTERNET_HOST;
use super::snapshot::SnapshotAclEntry;
use crate::network::{EPHEMERAL, Network};
use crate::observed::ObservedResource;
use crate::resource::{Direction, InterfaceEndpoint, Peer, Reference, SHARED_TAG, Spec};

/// The services that nodes call: for the binary, for secrets and commands, and for their volume's history.
const SERVICES: [&str; 4] = ["s3", "ssm", "ssmmessages", "ec2"];
/// The service name of CloudWatch, which nodes call only if the cluster has alerts.
const CLOUDWATCH: &str = "monitoring";
/// AWS's notation for all protocols in a rule.
const ANY_PROTOCOL: &str = "-1";
const HTTPS_PORT: u16 = 443;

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
    /// Whether the traffic is certainly blocked, rather than untraceable.
    pub is_blocked: bool,
}

impl std::fmt::Display for TrafficObstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.flow, self.what)?;
        self.packet.map_or(Ok(()), |packet| write!(f, " ({packet})"))
    }
}

type PathResult = Result<(), Box<TrafficObstacle>>;

/// Fails a path that the resource `by` certainly blocks. [`find_traffic_obstacles`] fills in the name of the flow.
fn blocked(by: &str, what: String, packets: &PacketSet) -> PathResult {
    Err(Box::new(TrafficObstacle {
        flow: String::new(),
        by: by.to_owned(),
        what,
        packet: packets.witness(),
        is_blocked: true,
    }))
}

/// Fails a path that cannot be followed beyond `by`. [`find_traffic_obstacles`] fills in the name of the flow.
fn untraceable(by: &str, what: String, packets: &PacketSet) -> PathResult {
    Err(Box::new(TrafficObstacle {
        flow: String::new(),
        by: by.to_owned(),
        what,
        packet: packets.witness(),
        is_blocked: false,
    }))
}

/// Fails a path because the target of `route` is not known to deliver the packets.
fn fail_at_route(route: &ResolvedRoute, packets: &PacketSet) -> PathResult {
    match &route.target {
        NextHop::Other(id) => {
            untraceable(&route.id, format!("route {} leads to {id}, and kvctl cannot see further", route.id), packets)
        }
        NextHop::Blackhole => blocked(&route.id, format!("route {} is a blackhole", route.id), packets),
        NextHop::InternetGateway(id) => {
            blocked(&route.id, format!("route {} leads to {id}, but nodes have no public address", route.id), packets)
        }
        NextHop::NatGateway(_) | NextHop::Local => {
            blocked(&route.id, format!("route {} leads the wrong way", route.id), packets)
        }
    }
}

fn to_packet_set(block: &PacketBlock) -> PacketSet {
    PacketSet::of(std::slice::from_ref(block))
}

fn tcp_block(from: &[IpNet], to: &[IpNet], port: u16) -> PacketBlock {
    PacketBlock {
        protocols: TCP..=TCP,
        source_ports: EPHEMERAL,
        destination_ports: port..=port,
        ..PacketBlock::between(from.to_vec(), to.to_vec())
    }
}

/// Load balancers, NAT gateways and clients use every port from 1024. Single denied ports such as 3389 are common and
/// harmless, so the ends of that range stand for the rest of it.
fn from_high_ports(block: &PacketBlock) -> [PacketBlock; 3] {
    [EPHEMERAL, 1024..=1024, 65535..=65535].map(|source_ports| PacketBlock { source_ports, ..block.clone() })
}

/// Every obstacle to the traffic that a cluster in an existing VPC needs.
#[must_use]
pub fn find_traffic_obstacles(network: &Network, owners: &[ObservedResource]) -> Vec<TrafficObstacle> {
    let vpc = OwnerVpc { resources: owners };
    let zones = zone_placements(network);
    let mut services = SERVICES.to_vec();
    if network.has_alerts() {
        services.push(CLOUDWATCH);
    }

    let mut obstacles = Vec::new();
    let mut record = |flow: String, path: PathResult| {
        if let Err(obstacle) = path {
            obstacles.push(TrafficObstacle { flow, ..*obstacle });
        }
    };

    for zone in &zones {
        for destination in &zones {
            let flow = format!("nodes of {} to those of {}", zone.name, destination.name);
            record(flow, vpc.check_peer_traffic(network, zone, destination));

            if network.has_load_balancer() {
                let flow = format!("the load balancer in {} to nodes of {}", zone.name, destination.name);
                record(flow, vpc.check_balancer_traffic(network, zone, destination));
            }
        }

        for service in &services {
            let flow = format!("nodes of {} to {service}", zone.name);
            record(flow, vpc.check_service_path(&zone.node_subnet, &zone.nodes, service));
        }

        // Clients are followed only to a public load balancer.
        if network.has_load_balancer() && !network.is_internal() {
            for client in network.clients() {
                let flow = format!("{client} to the load balancer in {}", zone.name);
                record(flow, vpc.check_client_traffic(network, (*client).into(), zone));
            }
        }
    }

    obstacles
}

/// The subnets and addresses that the cluster uses in one zone of the owner's VPC.
struct ZonePlacement {
    name: String,
    node_subnet: String,
    nodes: Vec<IpNet>,
    balancer_subnet: String,
    balancer_cidr: IpNet,
}

fn zone_placements(network: &Network) -> Vec<ZonePlacement> {
    let mut placements = Vec::new();
    for zone in network.zones() {
        let Some((node_subnet, balancer_subnet)) = network.subnet_ids(zone) else { continue };
        let nodes = network.nodes().iter().filter(|node| node.zone == zone.name);
        placements.push(ZonePlacement {
            name: zone.name.to_string(),
            node_subnet: node_subnet.to_owned(),
            nodes: nodes.map(|node| IpAddr::V4(node.address).into()).collect(),
            balancer_subnet: balancer_subnet.to_owned(),
            balancer_cidr: zone.public.into(),
        });
    }
    placements
}

struct OwnerVpc<'a> {
    resources: &'a [ObservedResource],
}

impl OwnerVpc<'_> {
    fn check_peer_traffic(&self, network: &Network, from: &ZonePlacement, to: &ZonePlacement) -> PathResult {
        let ports = network.ports();
        let replication = tcp_block(&from.nodes, &to.nodes, ports.peer);
        let gossip = PacketBlock {
            protocols: UDP..=UDP,
            source_ports: ports.gossip..=ports.gossip,
            ..tcp_block(&from.nodes, &to.nodes, ports.gossip)
        };

        self.check_internal_path(&from.node_subnet, &to.node_subnet, &replication)?;
        self.check_internal_path(&from.node_subnet, &to.node_subnet, &gossip)
    }

    fn check_balancer_traffic(&self, network: &Network, from: &ZonePlacement, to: &ZonePlacement) -> PathResult {
        let requests = from_high_ports(&tcp_block(&[from.balancer_cidr], &to.nodes, network.ports().api));
        requests.iter().try_for_each(|block| self.check_internal_path(&from.balancer_subnet, &to.node_subnet, block))
    }

    /// One address stands for the whole block of `clients`.
    fn check_client_traffic(&self, network: &Network, clients: IpNet, to: &ZonePlacement) -> PathResult {
        let internet_host = IpAddr::V4(SAMPLE_INTERNET_HOST);
        let client = if clients.contains(&internet_host) { internet_host } else { first_host(&clients) };
        let requests = tcp_block(&[client.into()], &[to.balancer_cidr], network.draft().listener_port());
        self.check_client_path(&to.balancer_subnet, &requests)
    }

    fn specs(&self) -> impl Iterator<Item = &Spec> {
        self.resources.iter().map(|found| &found.spec)
    }

    fn subnet_cidrs(&self, subnet: &str) -> Vec<IpNet> {
        self.resources
            .iter()
            .filter_map(|found| match &found.spec {
                Spec::Subnet(spec) if found.id == subnet => Some(spec.cidr.into()),
                _ => None,
            })
            .collect()
    }

    fn subnet_acl(&self, subnet: &str) -> Option<&Reference> {
        self.specs().find_map(|spec| match spec {
            Spec::NetworkAclAssociation(association) if association.subnet.to_string() == subnet => {
                Some(&association.acl)
            }
            _ => None,
        })
    }

    /// Returns an ACL's entries. One whose CIDR block cannot be parsed is left out, and so matches no packet.
    fn acl_entries(&self, acl: &Reference) -> Vec<SnapshotAclEntry> {
        let entries = self.specs().filter_map(|spec| match spec {
            Spec::NetworkAclEntry(entry) if entry.acl == *acl => Some(SnapshotAclEntry {
                direction: entry.direction,
                number: entry.number,
                allow: entry.allow,
                protocol: entry.protocol.clone(),
                ports: entry.ports,
                cidr: entry.cidr.parse().ok()?,
            }),
            _ => None,
        });
        entries.collect()
    }

    /// Fails unless the subnet's ACL admits all packets of `block`, and names the rule that denies a sample of them.
    fn check_acl(&self, subnet: &str, direction: Direction, block: &PacketBlock) -> PathResult {
        let Some(acl) = self.subnet_acl(subnet) else {
            return untraceable(subnet, format!("the network ACL of {subnet} is not visible"), &to_packet_set(block));
        };

        let id = acl.to_string();
        let entries = self.acl_entries(acl);
        let list = AccessList::of_entries(&id, &entries);

        let denied = to_packet_set(block).difference(&list.admitted(direction));
        let Some(packet) = denied.witness() else { return Ok(()) };

        let direction_name = if direction == Direction::In { "inbound" } else { "outbound" };
        match list.first_match(direction, &packet) {
            Some(rule) => blocked(
                &rule.id,
                format!("{direction_name} rule {} of {id} on {subnet} denies it", rule.number),
                &denied,
            ),
            None => blocked(&id, format!("no {direction_name} rule of {id} on {subnet} allows it"), &denied),
        }
    }

    /// Requests cross the subnet's ACL in `direction`, and their responses in the other.
    fn check_acl_round_trip(&self, subnet: &str, direction: Direction, block: &PacketBlock) -> PathResult {
        self.check_acl(subnet, direction, block)?;
        self.check_acl(
            subnet,
            if direction == Direction::In { Direction::Out } else { Direction::In },
            &reply_block(block),
        )
    }

    /// Returns the id of the subnet's route table and its routes. A table that is not visible has only a description.
    fn routes(&self, subnet: &str) -> (String, Vec<ResolvedRoute>) {
        let table = self.specs().find_map(|spec| match spec {
            Spec::RouteTableAssociation(association) if association.subnet.to_string() == subnet => {
                Some(&association.table)
            }
            _ => None,
        });
        let targets: BTreeMap<_, _> = self
            .specs()
            .filter_map(|spec| match spec {
                Spec::Route(route) if Some(&route.table) == table => {
                    Some((route.destination.clone(), route.target.clone()))
                }
                _ => None,
            })
            .collect();
        let id = table.map_or_else(|| format!("the route table of {subnet}"), ToString::to_string);
        let resolved = routes::resolve_routes(&id, &targets);
        (id, resolved)
    }

    /// Fails unless the subnet's routes take all packets to a target that is known to deliver them.
    fn check_routes(&self, subnet: &str, block: &PacketBlock, delivers: fn(&NextHop) -> bool) -> PathResult {
        let (table, resolved) = self.routes(subnet);
        let mut unrouted = to_packet_set(block);

        for route in &resolved {
            let carried = unrouted.intersection(&route.packets);
            unrouted = unrouted.difference(&route.packets);
            if carried.is_empty() || delivers(&route.target) {
                continue;
            }
            return fail_at_route(route, &carried);
        }

        if unrouted.is_empty() {
            return Ok(());
        }

        // If no route at all is visible, the packets are untraceable rather than blocked.
        let problem = format!("{table} has no route for it");
        if resolved.is_empty() { untraceable(&table, problem, &unrouted) } else { blocked(&table, problem, &unrouted) }
    }

    fn check_internal_path(&self, from: &str, to: &str, block: &PacketBlock) -> PathResult {
        // Traffic within one subnet passes no ACL and no route.
        if from == to {
            return Ok(());
        }
        self.check_acl_round_trip(from, Direction::Out, block)?;
        self.check_acl_round_trip(to, Direction::In, block)?;
        self.check_routes(from, block, |target| *target == NextHop::Local)?;
        self.check_routes(to, &reply_block(block), |target| *target == NextHop::Local)
    }

    fn check_client_path(&self, subnet: &str, block: &PacketBlock) -> PathResult {
        from_high_ports(block).iter().try_for_each(|block| self.check_acl_round_trip(subnet, Direction::In, block))?;
        self.check_routes(subnet, &reply_block(block), |target| {
            matches!(target, NextHop::InternetGateway(_) | NextHop::Local)
        })
    }

    /// Follows the nodes' HTTPS calls to an AWS service: through a VPC endpoint, or else to its public address.
    fn check_service_path(&self, subnet: &str, nodes: &[IpNet], service: &str) -> PathResult {
        let is_service = |name: &str| name.ends_with(&format!(".{service}"));
        let (_, resolved) = self.routes(subnet);

        // An endpoint takes precedence over the default route, through its own routes or through private DNS.
        for found in self.resources {
            match &found.spec {
                Spec::GatewayEndpoint(endpoint) if is_service(&endpoint.service) => {
                    let endpoint_routes =
                        resolved.iter().filter(|route| route.target == NextHop::Other(found.id.clone()));
                    let blocks: Vec<IpNet> = endpoint_routes.map(|route| route.destination).collect();
                    // A gateway endpoint serves only the subnets whose table has routes to it.
                    if !blocks.is_empty() {
                        let calls = tcp_block(nodes, &blocks, HTTPS_PORT);
                        return self.check_acl_round_trip(subnet, Direction::Out, &calls);
                    }
                }
                Spec::InterfaceEndpoint(endpoint) if endpoint.private_dns && is_service(&endpoint.service) => {
                    self.check_paths_to_endpoint(subnet, nodes, endpoint)?;
                    return self.check_endpoint_groups(&found.id, endpoint, nodes);
                }
                _ => {}
            }
        }

        self.check_public_service_path(subnet, nodes, service)
    }

    /// Follows the nodes' HTTPS calls to each subnet of an interface endpoint.
    fn check_paths_to_endpoint(&self, subnet: &str, nodes: &[IpNet], endpoint: &InterfaceEndpoint) -> PathResult {
        for endpoint_subnet in endpoint.subnets.iter().map(ToString::to_string) {
            let calls = tcp_block(nodes, &self.subnet_cidrs(&endpoint_subnet), HTTPS_PORT);
            self.check_internal_path(subnet, &endpoint_subnet, &calls)?;
        }
        Ok(())
    }

    /// Follows the nodes' calls to a public address of a service for which no endpoint is visible.
    fn check_public_service_path(&self, subnet: &str, nodes: &[IpNet], service: &str) -> PathResult {
        let (table, resolved) = self.routes(subnet);
        let block = tcp_block(nodes, &[IpAddr::V4(SAMPLE_INTERNET_HOST).into()], HTTPS_PORT);
        let packets = to_packet_set(&block);

        let Some(route) = resolved.iter().find(|route| route.packets.overlaps(&packets)) else {
            if self.may_hide_endpoint(&resolved) {
                let problem =
                    format!("{table} has no default route; an endpoint that this account cannot see must serve it");
                return untraceable(&table, problem, &packets);
            }
            let problem = format!("{table} has no default route, and the VPC has no endpoint for {service}");
            return blocked(&table, problem, &packets);
        };

        self.check_acl_round_trip(subnet, Direction::Out, &block)?;
        match &route.target {
            NextHop::NatGateway(id) => self.check_nat_path(id, &block),
            // No other target is known to deliver the packets, so this call only describes the obstacle.
            _ => self.check_routes(subnet, &block, |_| false),
        }
    }

    /// Whether an endpoint may exist that this account cannot see: in a VPC shared with it, or in a connected network.
    fn may_hide_endpoint(&self, resolved: &[ResolvedRoute]) -> bool {
        let is_vpc_endpoint = |id: &str| id.starts_with("vpce-");
        let leads_to_other_network =
            |route: &ResolvedRoute| matches!(&route.target, NextHop::Other(id) if !is_vpc_endpoint(id));
        let is_shared_vpc = self.resources.iter().any(|found| found.tags.contains_key(SHARED_TAG));
        is_shared_vpc || resolved.iter().any(leads_to_other_network)
    }

    /// Follows packets into the subnet of the NAT gateway `id`, and from there to an internet gateway.
    fn check_nat_path(&self, id: &str, block: &PacketBlock) -> PathResult {
        let subnet = self.resources.iter().find_map(|found| match &found.spec {
            Spec::NatGateway(gateway) if found.id == id => Some(gateway.subnet.to_string()),
            _ => None,
        });
        let Some(subnet) = subnet else {
            return untraceable(
                id,
                format!("it leaves through {id}, which this account cannot see"),
                &to_packet_set(block),
            );
        };
        if subnet.is_empty() {
            let why = format!("it leaves through the regional NAT gateway {id}, whose own routes are not checked");
            return untraceable(id, why, &to_packet_set(block));
        }
        self.check_acl_round_trip(&subnet, Direction::In, block)?;

        // The gateway sends the packets on from its own subnet, and from any source port above 1023.
        let translated = PacketBlock { sources: self.subnet_cidrs(&subnet), ..block.clone() };
        for outgoing in from_high_ports(&translated) {
            self.check_acl_round_trip(&subnet, Direction::Out, &outgoing)?;
        }
        self.check_routes(&subnet, &translated, |target| matches!(target, NextHop::InternetGateway(_)))
    }

    /// Whether an interface endpoint's security groups admit the nodes by address.
    fn check_endpoint_groups(&self, id: &str, endpoint: &InterfaceEndpoint, nodes: &[IpNet]) -> PathResult {
        let blocks = self.https_sources(endpoint);
        let is_admitted = |node: &IpNet| blocks.iter().flatten().any(|block| block.contains(node));
        if nodes.iter().all(is_admitted) {
            return Ok(());
        }

        // A rule for a group or a prefix list has no block (`None`), and may still admit the nodes.
        let has_only_cidr_rules = blocks.iter().all(Option::is_some);
        let problem = format!("no security group of {id} admits their addresses on tcp/443");
        if has_only_cidr_rules {
            blocked(id, problem, &PacketSet::none())
        } else {
            untraceable(id, problem, &PacketSet::none())
        }
    }

    /// Returns the source of each rule that admits HTTPS to the endpoint, or `None` where it is not a CIDR block.
    fn https_sources(&self, endpoint: &InterfaceEndpoint) -> Vec<Option<IpNet>> {
        let mut sources = Vec::new();
        for spec in self.specs() {
            let Spec::SecurityGroupRule(rule) = spec else { continue };
            let guards_endpoint = rule.direction == Direction::In && endpoint.groups.contains(&rule.group);
            let covers_tcp = ["tcp", ANY_PROTOCOL].contains(&rule.protocol.as_str());
            let covers_port = rule.ports.is_none_or(|ports| (ports.from..=ports.to).contains(&i32::from(HTTPS_PORT)));
            if guards_endpoint && covers_tcp && covers_port {
                sources.push(match &rule.peer {
                    Peer::Cidr(cidr) => cidr.parse().ok(),
                    _ => None,
                });
            }
        }
        sources
    }
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{TrafficObstacle as Obstacle, find_traffic_obstacles as obstacles};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::placement::tests::{layout, placed};
    use crate::observed::ResourceStatus;
    use crate::resource::{
        NetworkAclAssociation, NetworkAclEntry, PortRange, Reference, Route, RouteTableAssociation, RouteTarget,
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
