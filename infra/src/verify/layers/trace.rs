//! Traces one packet through every security group, network ACL and route on its path.
//!
//! A finding's witness is a packet that one layer handles wrongly. The trace shows whether another layer still blocks
//! it. Replies are not traced, nor is IPv6, which the network does not use. This module knows nothing about intended
//! traffic.

use std::net::IpAddr;

use ipnet::IpNet;

use super::acls::{AccessList, acl_of_subnet};
use super::flows::{FlowLocation, SubnetTier};
use super::groups::ResolvedGroups;
use super::lookup::ResourceIndex;
use super::paths::internal_load_balancer;
use super::routes::{NextHop, ResolvedRoute, resolve_subnet_routes};
use super::subnet_acls::sample_subnet_address;
use super::subnet_routes::can_target_forward;
use crate::network::{AwsZone, ClusterGroup};
use crate::resource::{Direction, Kind};
use crate::verify::check::CheckContext;
use packets::Packet;

/// `Err` holds the id of the group, ACL, entry, route, table or internal load balancer that drops the packet.
type TraceResult = Result<(), String>;

/// Traces packets through the observed network.
pub(crate) struct PacketTracer<'a> {
    context: &'a CheckContext<'a>,
    lookup: ResourceIndex<'a>,
    groups: ResolvedGroups<'a>,
}

impl<'a> PacketTracer<'a> {
    pub(crate) fn of(context: &'a CheckContext<'a>) -> Self {
        let groups = ResolvedGroups::of(context.network, context.snapshot, context.drift);
        Self { context, lookup: ResourceIndex::of(context), groups }
    }

    /// Returns whether the packet arrives or what drops it first, or `None` if that cannot be determined.
    pub(crate) fn trace(&self, packet: &Packet) -> Option<TraceResult> {
        let from = self.locate(packet.source)?;
        let to = self.locate(packet.destination)?;
        Some(self.trace_egress(from, to, packet).and_then(|()| self.trace_ingress(from, to, packet)))
    }

    fn locate(&self, address: IpAddr) -> Option<FlowLocation> {
        let IpAddr::V4(address) = address else { return None };
        let network = self.context.network;
        for (index, zone) in network.zones().iter().enumerate() {
            for side in SubnetTier::BOTH {
                if side.block(zone).contains(&address) {
                    return Some(FlowLocation::Subnet(side, index));
                }
            }
        }
        Some(if network.vpc().contains(&address) { FlowLocation::Elsewhere } else { FlowLocation::Outside })
    }

    /// Applies the sender's filters and routes. Fails with the id of what drops the packet.
    fn trace_egress(&self, from: FlowLocation, to: FlowLocation, packet: &Packet) -> TraceResult {
        // A sender outside the cluster's subnets passes none of its outbound filters.
        let Some((side, zone)) = self.subnet(from) else { return Ok(()) };
        self.apply_security_groups(packet.source, Direction::Out, packet)?;
        // Traffic within one subnet passes no ACL and no route.
        if from == to {
            return Ok(());
        }
        self.apply_acl(side, zone, Direction::Out, packet)?;
        let route = self.route(side, zone, packet)?;
        if let Some(NextHop::NatGateway(_)) = route.map(|route| route.target) {
            self.trace_nat_gateway(zone, packet)?;
        }
        Ok(())
    }

    /// Follows a packet through the public subnet of the NAT gateway that serves `zone`.
    fn trace_nat_gateway(&self, zone: &AwsZone, packet: &Packet) -> TraceResult {
        // The NAT gateway forwards the packet with its own source address.
        let nat_zone = self.context.network.gateway_zone(zone);
        let source = IpAddr::V4(sample_subnet_address(self.context.network, SubnetTier::Public, nat_zone));
        let forwarded = Packet { source, ..*packet };
        self.apply_acl(SubnetTier::Public, nat_zone, Direction::In, packet)?;
        self.apply_acl(SubnetTier::Public, nat_zone, Direction::Out, &forwarded)?;
        // Only the existence of a working route matters here, not its target.
        self.route(SubnetTier::Public, nat_zone, &forwarded)?;
        Ok(())
    }

    /// Applies the receiver's filters, if it is in a cluster's subnet. Fails with the id of what drops the packet.
    fn trace_ingress(&self, from: FlowLocation, to: FlowLocation, packet: &Packet) -> TraceResult {
        let Some((side, zone)) = self.subnet(to) else { return Ok(()) };
        let crosses_subnets = from != to;
        if crosses_subnets {
            self.apply_acl(side, zone, Direction::In, packet)?;
        }
        if from == FlowLocation::Outside {
            self.trace_vpc_entry(side, zone, packet)?;
        }
        self.apply_security_groups(packet.destination, Direction::In, packet)
    }

    /// Fails if a packet from outside the VPC has no way into the subnet.
    fn trace_vpc_entry(&self, side: SubnetTier, zone: &AwsZone, packet: &Packet) -> TraceResult {
        // An external packet enters by the route that its reply would take. Neither a NAT gateway nor the local
        // route lets a connection in from outside.
        let reply = Packet { source: packet.destination, destination: packet.source, ..*packet };
        match self.route(side, zone, &reply)? {
            Some(ResolvedRoute { id, target: NextHop::NatGateway(_) | NextHop::Local, .. }) => Err(id),
            Some(ResolvedRoute { target: NextHop::InternetGateway(_), .. }) => {
                self.apply_load_balancer_scheme(packet.destination)
            }
            _ => Ok(()),
        }
    }

    /// Drops a packet from the internet if its destination is an internal load balancer.
    fn apply_load_balancer_scheme(&self, destination: IpAddr) -> TraceResult {
        let attached = self.groups.attached_to(destination);
        let is_to_balancer = self.groups.id(ClusterGroup::LoadBalancer).is_some_and(|id| attached.contains(&id));
        match internal_load_balancer(self.context.snapshot) {
            Some(id) if is_to_balancer => Err(id.to_owned()),
            _ => Ok(()),
        }
    }

    fn subnet(&self, place: FlowLocation) -> Option<(SubnetTier, &'a AwsZone)> {
        match place {
            FlowLocation::Subnet(side, at) => Some((side, self.context.network.zones().get(at)?)),
            FlowLocation::Elsewhere | FlowLocation::Outside => None,
        }
    }

    /// Applies the security groups of an address. Skipped if one is foreign, because its rules may not all be known.
    fn apply_security_groups(&self, address: IpAddr, direction: Direction, packet: &Packet) -> TraceResult {
        let ids = self.groups.attached_to(address);
        let Some(&first_id) = ids.first() else { return Ok(()) };
        let has_foreign_group = ids.iter().any(|id| self.lookup.key_of(Kind::SecurityGroup, id).is_none());
        if has_foreign_group {
            return Ok(());
        }

        // The groups drop a packet together, so the first is named for all of them.
        let admitted = self.groups.admitted(&ids, direction, &[IpNet::from(address)]);
        if admitted.contains(packet) { Ok(()) } else { Err(first_id.to_owned()) }
    }

    /// Fails with the id of the entry that denies the packet, or of the ACL if no entry matches. An ACL that was not
    /// observed is not known to drop anything, so the packet passes.
    fn apply_acl(&self, side: SubnetTier, zone: &AwsZone, direction: Direction, packet: &Packet) -> TraceResult {
        let snapshot = self.context.snapshot;
        let subnet = self.lookup.by_role(Kind::Subnet, &side.subnet_role(zone));
        let Some((_, id)) = subnet.and_then(|subnet| acl_of_subnet(snapshot, &subnet.id)) else { return Ok(()) };
        let Some(list) = AccessList::observed(snapshot, id) else { return Ok(()) };
        match list.first_match(direction, packet) {
            Some(line) if line.allow => Ok(()),
            Some(line) => Err(line.id.clone()),
            None => Err(id.to_owned()),
        }
    }

    /// Returns the route that matches the packet, or `None` if the subnet is unknown. Fails with the id of what drops
    /// the packet: the table if no route matches, or the route if its target cannot forward.
    fn route(&self, side: SubnetTier, zone: &AwsZone, packet: &Packet) -> Result<Option<ResolvedRoute>, String> {
        let Some(subnet) = self.lookup.by_role(Kind::Subnet, &side.subnet_role(zone)) else { return Ok(None) };
        let routing = resolve_subnet_routes(self.context.snapshot, IpNet::V4(self.context.network.vpc()), &subnet.id);
        match routing.routes.into_iter().find(|route| route.packets.contains(packet)) {
            None => Err(routing.table),
            Some(route) if !can_target_forward(&self.lookup, &route) => Err(route.id),
            route => Ok(route),
        }
    }
}
