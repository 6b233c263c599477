//! Evaluates the intended flows end to end, through every security group, network ACL and route, in both directions.
//!
//! A flow must pass a series of gates. Each gate is tested once for all of its flows, and flow by flow only if it
//! blocks something. The checks decide how to report the result.

use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv4Net};

use super::acls::{AccessList, acl_of_subnet};
use super::flows::{self, FlowLocation, IntendedFlow, SubnetTier, reply_block};
use super::groups::{AttachedGroups, ResolvedGroups};
use super::lookup::ResourceIndex;
use super::routes::{NextHop, ResolvedRoute, ResolvedRouteTable, packets_to, resolve_subnet_routes};
use super::subnet_acls::familiar_witness;
use super::subnet_routes::can_target_forward;
use crate::network::{AwsZone, ClusterGroup, Network, TrafficRule};
use crate::plan::Plan;
use crate::resource::{DesiredResource, Direction, Kind, ResourceKey, Spec};
use crate::verify::check::CheckContext;
use crate::verify::snapshot::Snapshot;
use packets::{Packet, PacketBlock, PacketSet};

/// A network layer that can drop packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkLayer {
    SecurityGroup,
    NetworkAcl,
    Route,
}

impl NetworkLayer {
    /// Returns the display name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SecurityGroup => "security group",
            Self::NetworkAcl => "network acl",
            Self::Route => "route",
        }
    }
}

/// The point at which a flow is blocked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowBlockage {
    pub layer: NetworkLayer,
    /// The id of the security group, ACL or route table.
    pub id: String,
    /// A sample of the blocked packets.
    pub packet: Packet,
    /// Whether the desired configuration would block the packet too.
    pub by_design: bool,
}

/// A row of the reachability matrix: a required or forbidden flow, and its actual state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReachabilityRow {
    /// The flow's purpose.
    pub reason: String,
    /// The side that opens the connection.
    pub from: String,
    pub to: String,
    /// True if the flow is required, false if it is forbidden.
    pub must_pass: bool,
    /// Whether the flow comes from an extra rule in cluster.yaml.
    pub extra: bool,
    /// The first point that blocks any part of the flow.
    pub stop: Option<FlowBlockage>,
    /// A forbidden packet that gets through.
    pub passes: Option<Packet>,
}

/// A filter that a flow must pass in one direction: a security group, a network ACL or a route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PathGate {
    SecurityGroup(ClusterGroup, Direction),
    NetworkAcl(SubnetTier, usize, Direction),
    /// The route from a subnet to the rest of the VPC.
    LocalRoute(SubnetTier, usize),
    /// The routes from a subnet to the internet and to the connected networks.
    InternetRoute(SubnetTier, usize),
}

/// The packets that a gate allows, as observed and as desired.
struct GateTraffic {
    layer: NetworkLayer,
    id: String,
    passes: PacketSet,
    desired: PacketSet,
}

/// The packets of one flow that a gate drops.
struct GateBlockage {
    /// The index of the flow.
    flow: usize,
    /// The requests that fail because of it.
    requests: PacketSet,
    stop: FlowBlockage,
}

/// Evaluates the paths of one observation.
pub(crate) struct PathEvaluator<'a> {
    network: &'a Network,
    desired: &'a [DesiredResource],
    snapshot: &'a Snapshot,
    lookup: ResourceIndex<'a>,
    groups: ResolvedGroups<'a>,
}

/// Returns the reachability matrix: required flows first, then forbidden ones.
#[must_use]
pub fn reachability_matrix(
    network: &Network,
    snapshot: &Snapshot,
    desired: &[DesiredResource],
) -> Vec<ReachabilityRow> {
    // The routes and ACLs of an existing VPC belong to its owner, and `verify::owner` follows those instead.
    if network.vpc_id().is_some() {
        return Vec::new();
    }
    let plan = Plan::between(desired, &snapshot.observed);
    let paths = PathEvaluator::of(network, snapshot, desired, &plan);
    let mut rows = paths.required_rows();
    rows.extend(paths.forbidden_rows());
    rows
}

/// Returns the rows of the required flows, reusing the context's plan.
pub(crate) fn required_rows(context: &CheckContext<'_>) -> Vec<ReachabilityRow> {
    PathEvaluator::of(context.network, context.snapshot, context.desired, context.drift).required_rows()
}

/// Returns the reachability report's rows for forbidden flows.
pub(crate) fn forbidden_rows(context: &CheckContext<'_>) -> Vec<ReachabilityRow> {
    PathEvaluator::of(context.network, context.snapshot, context.desired, context.drift).forbidden_rows()
}

impl<'a> PathEvaluator<'a> {
    pub(crate) fn of(
        network: &'a Network,
        snapshot: &'a Snapshot,
        desired: &'a [DesiredResource],
        plan: &'a Plan,
    ) -> Self {
        let lookup = ResourceIndex::between(desired, &snapshot.observed, plan);
        let groups = ResolvedGroups::of(network, snapshot, plan);
        Self { network, desired, snapshot, lookup, groups }
    }
}

impl PathEvaluator<'_> {
    fn required_rows(&self) -> Vec<ReachabilityRow> {
        let flows = flows::intended_flows(self.network);
        let mut stops: BTreeMap<usize, FlowBlockage> = BTreeMap::new();
        for blockage in self.gate_blockages(&flows) {
            // A flow that several gates block reports the first of them.
            stops.entry(blockage.flow).or_insert(blockage.stop);
        }

        // If the security group that should hold the flow's rule blocks it, that group is reported rather than a gate.
        let group_stops = self.security_group_blockages();
        for (number, flow) in flows.iter().enumerate() {
            if let Some(stop) = flow.rule.and_then(|rule| group_stops.get(&rule)) {
                stops.insert(number, stop.clone());
            }
        }
        merge_into_rows(&flows, &mut stops)
    }

    /// Returns the intended requests that fail on their way, or whose replies do. The receiver's own security group is
    /// not applied.
    pub(crate) fn blocked_requests(&self) -> PacketSet {
        let blockages = self.gate_blockages(&flows::intended_flows(self.network));
        PacketSet::union_of(blockages.iter().map(|blockage| &blockage.requests))
    }

    /// Returns a blockage for each pair of a gate and a flow of which it drops some packets.
    fn gate_blockages(&self, flows: &[IntendedFlow]) -> Vec<GateBlockage> {
        let mut blockages = Vec::new();
        for (gate, crossing_flows) in &self.flows_by_gate(flows) {
            // A gate whose subnet or group is missing is reported by another check.
            let Some(allowed) = self.evaluate_gate(gate) else { continue };
            let required: Vec<PacketBlock> = crossing_flows.iter().map(|(_, packets)| packets.clone()).collect();
            let passes_every_flow = PacketSet::of(&required).difference(&allowed.passes).is_empty();
            if passes_every_flow {
                continue;
            }

            for (flow_index, packets) in crossing_flows {
                let dropped = PacketSet::of(std::slice::from_ref(packets)).difference(&allowed.passes);
                // There is a sample packet only if the gate drops some of this flow.
                let Some(packet) = familiar_witness(self.network, &dropped) else { continue };
                // The blockage is by design if the specified configuration would drop the packet too.
                let by_design = !allowed.desired.contains(&packet);
                let stop = FlowBlockage { layer: allowed.layer, id: allowed.id.clone(), packet, by_design };
                let requests = failing_requests(&flows[*flow_index], packets, dropped);
                blockages.push(GateBlockage { flow: *flow_index, requests, stop });
            }
        }
        blockages
    }

    /// Returns, for each gate, the index and the packets of every flow that must pass it.
    fn flows_by_gate(&self, flows: &[IntendedFlow]) -> BTreeMap<PathGate, Vec<(usize, PacketBlock)>> {
        let mut required: BTreeMap<PathGate, Vec<(usize, PacketBlock)>> = BTreeMap::new();
        for (flow_index, flow) in flows.iter().enumerate() {
            for (gate, packets) in self.gates(flow) {
                required.entry(gate).or_default().push((flow_index, packets));
            }
        }
        required
    }

    /// Returns a blockage for each rule, by index, whose own security group blocks some of its traffic.
    fn security_group_blockages(&self) -> BTreeMap<usize, FlowBlockage> {
        let mut blockages = BTreeMap::new();
        for attached in self.groups.units(self.desired) {
            let ids: Vec<&str> = attached.ids.iter().map(|(_, id)| *id).collect();
            // Groups on the same interfaces block a packet together, so the first is named for all of them.
            let Some(&first_id) = ids.first() else { continue };
            let locals = attached.local_addresses();
            for direction in [Direction::In, Direction::Out] {
                let admitted = self.groups.admitted(&ids, direction, &locals);
                for intended in self.groups.intended_rules(&attached.groups, direction) {
                    let blocked = intended.form.packets(direction, &locals).difference(&admitted);
                    let Some(packet) = familiar_witness(self.network, &blocked) else { continue };
                    let Some(rule_index) = self.rule_index(intended.rule) else { continue };
                    let layer = NetworkLayer::SecurityGroup;
                    let blockage = FlowBlockage { layer, id: first_id.to_owned(), packet, by_design: false };
                    blockages.insert(rule_index, blockage);
                }
            }
        }
        blockages
    }

    /// Returns the position of a rule that is borrowed from `Network::rules()`.
    fn rule_index(&self, rule: &TrafficRule) -> Option<usize> {
        self.network.rules().iter().position(|listed| std::ptr::eq(listed, rule))
    }

    /// Returns every gate that a flow and its replies must pass, with their packets.
    fn gates(&self, flow: &IntendedFlow) -> Vec<(PathGate, PacketBlock)> {
        let mut gates = Vec::new();
        // Traffic within one subnet passes no ACL and no route.
        if flow.from.place == flow.to.place {
            return gates;
        }

        // A user's inbound rule for a block such as 0.0.0.0/0 happens to include the cluster's own subnets. It does not
        // require that they can send.
        let is_incidental_sender = flow.incidental && flow.only_direction == Some(Direction::In);
        if let FlowLocation::Subnet(side, zone) = flow.from.place
            && !is_incidental_sender
        {
            gates.extend(self.sender_gates(flow, side, zone));
        }

        // An extra outbound rule does not promise that the receiver accepts the traffic. That needs its own rule.
        if let FlowLocation::Subnet(side, zone) = flow.to.place
            && flow.only_direction != Some(Direction::Out)
        {
            gates.extend(self.receiver_gates(flow, side, zone));
        }

        if let Some(zone) = flow.nat_zone(self.network) {
            gates.extend(self.through_gateway(flow, zone));
        }
        gates
    }

    /// Returns the gates in the sender's subnet. Network ACLs are stateless, so the reply must pass one too.
    fn sender_gates(&self, flow: &IntendedFlow, side: SubnetTier, zone: usize) -> Vec<(PathGate, PacketBlock)> {
        let request = &flow.request;
        let group = group_or_default(flow.from.group, side);
        let mut gates = vec![
            (PathGate::SecurityGroup(group, Direction::Out), request.clone()),
            (PathGate::NetworkAcl(side, zone, Direction::Out), request.clone()),
            (PathGate::NetworkAcl(side, zone, Direction::In), reply_block(request)),
        ];

        match flow.to.place {
            FlowLocation::Subnet(..) | FlowLocation::Elsewhere => {
                gates.push((PathGate::LocalRoute(side, zone), request.clone()));
            }
            // Without NAT gateways, an outbound flow that no rule lists goes to S3, whose route has its own check.
            FlowLocation::Outside if flow.rule.is_none() && self.network.is_offline() => {}
            FlowLocation::Outside => gates.push((PathGate::InternetRoute(side, zone), request.clone())),
        }
        gates
    }

    /// Returns the gates in the receiver's subnet: its network ACL in both directions, and the route of the reply.
    fn receiver_gates(&self, flow: &IntendedFlow, side: SubnetTier, zone: usize) -> Vec<(PathGate, PacketBlock)> {
        let reply = reply_block(&flow.request);
        let mut gates = vec![
            (PathGate::NetworkAcl(side, zone, Direction::In), flow.request.clone()),
            (PathGate::NetworkAcl(side, zone, Direction::Out), reply.clone()),
        ];

        match flow.from.place {
            FlowLocation::Subnet(..) | FlowLocation::Elsewhere => gates.push((PathGate::LocalRoute(side, zone), reply)),
            // External routes to private subnets (peering, tunnels) are not the cluster's responsibility.
            FlowLocation::Outside if side == SubnetTier::Private || !self.network.needs_internet_gateway() => {}
            FlowLocation::Outside => gates.push((PathGate::InternetRoute(side, zone), reply)),
        }
        gates
    }

    /// Returns the gates of the round trip through the public subnet and its NAT gateway.
    fn through_gateway(&self, flow: &IntendedFlow, zone: usize) -> Vec<(PathGate, PacketBlock)> {
        let Some(nat_zone) = self.network.zones().get(zone) else { return Vec::new() };
        let translated = flow.after_nat(nat_zone);
        let acl = |direction| PathGate::NetworkAcl(SubnetTier::Public, zone, direction);
        vec![
            // The request reaches the gateway, and leaves with the gateway as its source.
            (acl(Direction::In), flow.request.clone()),
            (acl(Direction::Out), translated.clone()),
            (PathGate::InternetRoute(SubnetTier::Public, zone), translated.clone()),
            // The reply reaches the gateway, and returns to the original sender.
            (acl(Direction::In), reply_block(&translated)),
            (acl(Direction::Out), reply_block(&flow.request)),
            (PathGate::LocalRoute(SubnetTier::Public, zone), reply_block(&flow.request)),
        ]
    }

    /// Evaluates a gate. Returns `None` if its subnet or group is missing, which is reported separately.
    fn evaluate_gate(&self, gate: &PathGate) -> Option<GateTraffic> {
        match gate {
            PathGate::SecurityGroup(group, direction) => self.evaluate_security_group(*group, *direction),
            PathGate::NetworkAcl(side, zone, direction) => {
                let subnet = self.subnet(*side, *zone)?;
                let (_, id) = acl_of_subnet(self.snapshot, &subnet)?;
                let passes = AccessList::observed(self.snapshot, id)?.admitted(*direction);
                let key = ResourceKey::new(Kind::NetworkAcl, side.role());
                let desired = AccessList::desired(self.desired, &key).admitted(*direction);
                Some(GateTraffic { layer: NetworkLayer::NetworkAcl, id: id.to_owned(), passes, desired })
            }
            PathGate::LocalRoute(side, zone) => {
                let routing = self.routing(*side, *zone)?;
                let passes = routed_packets(&routing, |route| route.target == NextHop::Local);
                let desired = PacketSet::all();
                Some(GateTraffic { layer: NetworkLayer::Route, id: routing.table, passes, desired })
            }
            PathGate::InternetRoute(side, zone) => {
                let routing = self.routing(*side, *zone)?;
                let passes = routed_packets(&routing, |route| {
                    self.leaves_vpc(*side, route) && can_target_forward(&self.lookup, route)
                });
                Some(GateTraffic { layer: NetworkLayer::Route, id: routing.table, passes, desired: PacketSet::all() })
            }
        }
    }

    /// Whether a route of a subnet of `side` is meant to carry traffic out of the VPC.
    fn leaves_vpc(&self, side: SubnetTier, route: &ResolvedRoute) -> bool {
        match route.target {
            NextHop::InternetGateway(_) => true,
            NextHop::NatGateway(_) => side == SubnetTier::Private,
            // Any other target counts only if the specification declares this route to a connected network.
            NextHop::Other(ref target) => self
                .network
                .joined_routes()
                .iter()
                .any(|joined| IpNet::V4(joined.destination) == route.destination && joined.target == *target),
            NextHop::Local | NextHop::Blackhole => false,
        }
    }

    fn evaluate_security_group(&self, group: ClusterGroup, direction: Direction) -> Option<GateTraffic> {
        let id = self.groups.id(group)?;
        let passes = self.groups.admitted(&self.attached_group_ids(group), direction, &self.member_cidrs(group));
        Some(GateTraffic { layer: NetworkLayer::SecurityGroup, id: id.to_owned(), passes, desired: PacketSet::all() })
    }

    /// Returns the ids of all groups on the same interfaces as this one.
    fn attached_group_ids(&self, group: ClusterGroup) -> Vec<&str> {
        let units = self.groups.units(self.desired);
        let unit = units.into_iter().find(|unit| unit.groups.contains(&group));
        unit.map(|unit| unit.ids.iter().map(|(_, id)| *id).collect()).unwrap_or_default()
    }

    fn member_cidrs(&self, group: ClusterGroup) -> Vec<IpNet> {
        let side = if group == ClusterGroup::LoadBalancer { SubnetTier::Public } else { SubnetTier::Private };
        self.network.zones().iter().map(|zone| IpNet::V4(side.block(zone))).collect()
    }

    fn subnet(&self, side: SubnetTier, zone: usize) -> Option<String> {
        let zone: &AwsZone = self.network.zones().get(zone)?;
        Some(self.lookup.by_role(Kind::Subnet, &side.subnet_role(zone))?.id.clone())
    }

    fn routing(&self, side: SubnetTier, zone: usize) -> Option<ResolvedRouteTable> {
        Some(resolve_subnet_routes(self.snapshot, IpNet::V4(self.network.vpc()), &self.subnet(side, zone)?))
    }

    /// Returns two rows for each set of groups that share interfaces: from outside and from inside the VPC. A row has
    /// a sample packet in `passes` if unintended traffic arrives.
    fn forbidden_rows(&self) -> Vec<ReachabilityRow> {
        let mut rows = Vec::new();
        let inside = vec![IpNet::V4(self.network.vpc())];
        let outside = flows::subtract_cidrs(Ipv4Net::default(), &[self.network.vpc()]);

        for attached in self.groups.units(self.desired) {
            let names: Vec<&str> = attached.groups.iter().map(|group| group.role()).collect();
            let Some(group) = attached.groups.first() else { continue };

            let locals = attached.addresses_in_each_subnet(self.network);
            let side = if *group == ClusterGroup::LoadBalancer { SubnetTier::Public } else { SubnetTier::Private };
            let delivered = self.unintended_arrivals(&attached, side, &locals);

            for (from, sources) in [("the internet", &outside), ("the network", &inside)] {
                let from_there = PacketSet::of(&[PacketBlock::between(sources.clone(), locals.clone())]);
                let passing = delivered.intersection(&from_there);
                rows.push(ReachabilityRow {
                    reason: "everything else is denied".to_owned(),
                    from: from.to_owned(),
                    to: names.join("+"),
                    must_pass: false,
                    extra: false,
                    stop: None,
                    passes: familiar_witness(self.network, &passing),
                });
            }
        }

        rows
    }

    /// Returns the unintended packets that the groups, ACLs and routes all let through to the addresses `locals`.
    fn unintended_arrivals(&self, attached: &AttachedGroups<'_>, side: SubnetTier, locals: &[IpNet]) -> PacketSet {
        let ids: Vec<&str> = attached.ids.iter().map(|(_, id)| *id).collect();
        let rules = self.groups.intended_rules(&attached.groups, Direction::In);
        let intended: Vec<PacketSet> = rules.iter().map(|rule| rule.form.packets(Direction::In, locals)).collect();
        let admitted = self.groups.admitted(&ids, Direction::In, locals);
        let unintended = admitted.difference(&PacketSet::union_of(&intended));
        if unintended.is_empty() {
            return unintended;
        }
        unintended.intersection(&self.deliverable_packets(side, locals))
    }

    /// Returns the packets from other hosts that ACLs and routes deliver to the `receivers` in the subnets of `side`.
    pub(crate) fn deliverable_packets(&self, side: SubnetTier, receivers: &[IpNet]) -> PacketSet {
        // A packet from a host to itself crosses no network, so it proves nothing.
        let to_itself: Vec<PacketBlock> =
            receivers.iter().map(|host| PacketBlock::between(vec![*host], vec![*host])).collect();

        // The routes and ACLs of an existing VPC are not evaluated here, so they are assumed to deliver everything.
        let entering = if self.network.vpc_id().is_some() { PacketSet::all() } else { self.entering_packets(side) };
        entering.difference(&PacketSet::of(&to_itself))
    }

    /// Returns the packets that the ACLs let into the subnets of `side`, and whose replies have a route.
    fn entering_packets(&self, side: SubnetTier) -> PacketSet {
        // A connection comes in through the target that its replies go to. A NAT gateway lets none in, and an internet
        // gateway cannot reach an internal load balancer.
        let is_internal = side == SubnetTier::Public && internal_load_balancer(self.snapshot).is_some();
        let leads_in = |target: &NextHop| match target {
            NextHop::InternetGateway(_) => !is_internal,
            NextHop::Local | NextHop::Other(_) => true,
            NextHop::NatGateway(_) | NextHop::Blackhole => false,
        };

        let mut entering = PacketSet::none();
        for (number, zone) in self.network.zones().iter().enumerate() {
            let subnet = vec![IpNet::V4(side.block(zone))];
            let Some(acl) = self.evaluate_gate(&PathGate::NetworkAcl(side, number, Direction::In)) else { continue };
            let Some(routing) = self.routing(side, number) else { continue };

            let routed_out =
                routed_packets(&routing, |route| leads_in(&route.target) && can_target_forward(&self.lookup, route));
            // Traffic within a subnet bypasses the ACL.
            let within_subnet = PacketSet::of(&[PacketBlock::between(subnet.clone(), subnet.clone())]);
            let admitted = acl.passes.union(&within_subnet).intersection(&packets_to(subnet));
            entering = entering.union(&admitted.intersection(&routed_out.replies()));
        }
        entering
    }
}

/// Returns the load balancer's id if it is internal. It then has no public address for an internet gateway to deliver
/// to.
pub(super) fn internal_load_balancer(snapshot: &Snapshot) -> Option<&str> {
    snapshot.observed.of(Kind::LoadBalancer).find_map(|found| match &found.spec {
        Spec::LoadBalancer(balancer) if !balancer.internet_facing => Some(found.id.as_str()),
        _ => None,
    })
}

/// Returns the requests of a flow that fail if a gate drops the `blocked` part of `block`. That block is the flow as
/// the gate sees it: its requests, its replies, or either of them after NAT.
fn failing_requests(flow: &IntendedFlow, block: &PacketBlock, blocked: PacketSet) -> PacketSet {
    if *block == flow.request {
        blocked
    } else if *block == reply_block(&flow.request) {
        blocked.replies()
    } else {
        // A NAT gateway has replaced the sender's address and port, so all requests count as failing.
        PacketSet::of(std::slice::from_ref(&flow.request))
    }
}

/// Returns an endpoint's security group, defaulting to the one used in its subnet.
fn group_or_default(group: Option<ClusterGroup>, side: SubnetTier) -> ClusterGroup {
    group.unwrap_or(if side == SubnetTier::Public { ClusterGroup::LoadBalancer } else { ClusterGroup::Nodes })
}

fn routed_packets(routing: &ResolvedRouteTable, which: impl Fn(&ResolvedRoute) -> bool) -> PacketSet {
    PacketSet::union_of(routing.routes.iter().filter(|route| which(route)).map(|route| &route.packets))
}

/// Merges flows that differ only in their zones into one row, which shows the first of their blockages. The blockages
/// are taken out of `stops`, whose keys are indexes into `flows`.
fn merge_into_rows(flows: &[IntendedFlow], stops: &mut BTreeMap<usize, FlowBlockage>) -> Vec<ReachabilityRow> {
    let mut rows: Vec<ReachabilityRow> = Vec::new();
    for (flow_index, flow) in flows.iter().enumerate() {
        let from = endpoint_name(&flow.from);
        let to = endpoint_name(&flow.to);
        let stop = stops.remove(&flow_index);
        let is_same_flow = |row: &&mut ReachabilityRow| row.reason == flow.reason && row.from == from && row.to == to;
        if let Some(row) = rows.iter_mut().find(is_same_flow) {
            if row.stop.is_none() {
                row.stop = stop;
            }
            continue;
        }
        let reason = flow.reason.clone();
        // Only the extra rules in cluster.yaml are limited to one direction.
        let extra = flow.only_direction.is_some();
        rows.push(ReachabilityRow { reason, from, to, must_pass: true, extra, stop, passes: None });
    }
    rows
}

fn endpoint_name(end: &flows::FlowEndpoint) -> String {
    match (end.group, end.place) {
        (Some(group), _) => group.role(),
        (None, FlowLocation::Subnet(side, _)) => side.role(),
        (None, FlowLocation::Elsewhere) => "the network",
        (None, FlowLocation::Outside) => "the internet",
    }
    .to_owned()
}
