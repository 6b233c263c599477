//! Compares what the observed network delivers with what the specification requires and allows.
//!
//! The checks and the matrix decide how to report the result.

use std::cell::LazyCell;

use super::delivery::{Cause, Delivery, Effect, Leg, Obstacle, SAMPLE_S3_HOST};
use super::flows::IntendedFlow;
use super::groups::{MemberScope, ResolvedGroups};
use super::hosts::{HostRole, addresses_of};
use super::lookup::ResourceIndex;
use super::required;
use super::routes::{packets_from, packets_to};
use super::subnet_acls::familiar_witness;
use crate::network::Network;
use crate::plan::Plan;
use crate::resource::{DesiredResource, Direction};
use crate::verify::snapshot::Snapshot;
use packets::{Packet, PacketBlock, PacketSet, all_addresses};

/// A network layer that can drop packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkLayer {
    SecurityGroup,
    NetworkAcl,
    Route,
}

impl NetworkLayer {
    const fn of(cause: &Cause) -> Option<Self> {
        match cause {
            Cause::Groups(_) => Some(Self::SecurityGroup),
            Cause::Acl(..) => Some(Self::NetworkAcl),
            Cause::NoRoute | Cause::Route(_) | Cause::PrivatePeer(_) | Cause::DeadGateway(_) => Some(Self::Route),
            Cause::BlockPublicAccess | Cause::NoListener | Cause::Down(..) | Cause::Unread | Cause::UnreadList => None,
        }
    }

    /// Returns the display name.
    #[must_use]
    #[cfg(test)]
    pub(crate) const fn name(self) -> &'static str {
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
    /// Whether the packet is not dropped there, but takes an unintended route that cannot be followed.
    pub is_diverted: bool,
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
    /// All forbidden packets that get through.
    pub(crate) passing: PacketSet,
}

/// The observed delivery beside what the specification asks of it.
pub(crate) struct Reachability {
    pub(crate) delivery: Delivery,
    /// The intended flows, narrowed to the addresses of their hosts.
    pub(crate) flows: Vec<IntendedFlow>,
    /// For each flow, the parts of obstacles that drop or divert it although it must arrive.
    pub(crate) blockages: Vec<Vec<Obstacle>>,
    /// The inbound packets that the rules of the specification allow.
    pub(crate) specified: PacketSet,
    /// The packets that prove nothing: from a host to itself, or from an address that no host has.
    pub(crate) ignored: PacketSet,
}

/// Returns the reachability matrix: required flows first, then forbidden ones. A required row is stopped only by a
/// [`NetworkLayer`], so that a stopped node does not hide what a change of the network does.
#[must_use]
pub fn reachability_matrix(
    network: &Network,
    snapshot: &Snapshot,
    desired: &[DesiredResource],
) -> Vec<ReachabilityRow> {
    // An existing VPC has other required flows, which `verify::owner` lists.
    if network.vpc_id().is_some() {
        return Vec::new();
    }
    let reachability = Reachability::of(network, snapshot, desired, &Plan::between(desired, &snapshot.observed));
    [reachability.required_rows(network, desired), reachability.forbidden_rows(network)].concat()
}

impl Reachability {
    pub(crate) fn of(network: &Network, snapshot: &Snapshot, desired: &[DesiredResource], plan: &Plan) -> Self {
        let lookup = ResourceIndex::between(desired, &snapshot.observed, plan);
        let groups = ResolvedGroups::with_scope(MemberScope::WithMissing, network, snapshot, plan);
        let delivery = Delivery::of(network, snapshot, &lookup, &groups);
        let flows = required::narrowed_flows(network, &groups, &delivery);

        let mut specified = Vec::new();
        for role in [HostRole::Node, HostRole::Balancer] {
            let locals = addresses_of(delivery.hosts.iter().filter(|host| host.role == role));
            let rules = groups.intended_rules(role.intended_groups(), Direction::In);
            specified.extend(rules.iter().map(|rule| rule.form.block(Direction::In, &locals)));
        }

        let mut ignored = vec![PacketBlock::between(vec![SAMPLE_S3_HOST.into()], all_addresses())];
        ignored.push(PacketBlock::between(groups.empty_group_placeholders(), all_addresses()));
        for host in &delivery.hosts {
            let opens_nothing = matches!(host.role, HostRole::Endpoint(_));
            let receivers = if opens_nothing { all_addresses() } else { host.addresses.clone() };
            ignored.push(PacketBlock::between(host.addresses.clone(), receivers));
        }
        let ignored = PacketSet::of(&ignored);

        let blockages = required::blockages(network, &groups, &delivery, &flows, &ignored);
        Self { delivery, flows, blockages, specified: PacketSet::of(&specified), ignored }
    }

    /// Returns the packets that the groups of a role admit beyond the specification, whether or not they arrive.
    pub(crate) fn unintended(&self, role: HostRole) -> PacketSet {
        let admitted = self.delivery.admitted.get(&role).cloned().unwrap_or_else(PacketSet::none);
        admitted.difference(&self.specified).difference(&self.ignored)
    }

    /// Whether the route with this id takes packets of an intended flow.
    pub(crate) fn diverts(&self, route: &str) -> bool {
        self.blockages.iter().flatten().any(|obstacle| matches!(&obstacle.cause, Cause::Route(id) if id == route))
    }

    /// Returns those of the packets that certainly arrive, even if their replies do not.
    pub(crate) fn arriving(&self, packets: &PacketSet) -> PacketSet {
        let obstacles = self.delivery.obstacles.iter().filter(|obstacle| obstacle.leg != Leg::Reply);
        obstacles.fold(packets.difference(&self.ignored), |left, obstacle| left.difference(&obstacle.requests))
    }

    /// Merges flows that differ only in their zones into one row. It shows the first of their blockages that drops
    /// packets, or else the first detour.
    pub(crate) fn required_rows(&self, network: &Network, desired: &[DesiredResource]) -> Vec<ReachabilityRow> {
        let planned = LazyCell::new(|| {
            let snapshot = Snapshot::as_specified(network.cluster(), desired);
            Self::of(network, &snapshot, desired, &Plan::between(desired, &snapshot.observed)).delivery
        });
        let stop_at = |flow: &IntendedFlow, obstacle: &Obstacle| {
            let layer = NetworkLayer::of(&obstacle.cause)?;
            // The refusal of a rule covers all zones.
            let in_zone = obstacle.within(&packets_to(flow.request.destinations.clone()));
            let obstacle = in_zone.as_ref().unwrap_or(obstacle);
            let packet = familiar_witness(network, &obstacle.packets())?;
            let is_same = |other: &Obstacle| other.cause == obstacle.cause && other.leg == obstacle.leg;
            let by_design =
                layer == NetworkLayer::NetworkAcl && obstacle.requests.is_subset_of(&planned.requests(is_same));
            Some(FlowBlockage {
                layer,
                id: obstacle.id.clone(),
                packet,
                by_design,
                is_diverted: obstacle.effect != Effect::Drops,
            })
        };

        let mut rows: Vec<ReachabilityRow> = Vec::new();
        for (flow, blockages) in self.flows.iter().zip(&self.blockages) {
            let from = flow.from.name().to_owned();
            let to = flow.to.name().to_owned();
            let stops = |effect| blockages.iter().filter(move |obstacle| obstacle.effect == effect);
            let first_stop = || stops(Effect::Drops).chain(stops(Effect::Hides)).find_map(|one| stop_at(flow, one));
            if let Some(row) = rows.iter_mut().find(|row| row.reason == flow.reason && row.from == from && row.to == to)
            {
                if row.stop.as_ref().is_none_or(|stop| stop.is_diverted) {
                    row.stop = row.stop.take().into_iter().chain(first_stop()).min_by_key(|stop| stop.is_diverted);
                }
                continue;
            }
            let reason = flow.reason.clone();
            // Only the extra rules in cluster.yaml are limited to one direction.
            let extra = flow.only_direction.is_some();
            rows.push(ReachabilityRow {
                reason,
                from,
                to,
                must_pass: true,
                extra,
                stop: first_stop(),
                passes: None,
                passing: PacketSet::none(),
            });
        }
        rows
    }

    /// Returns two rows for each role: from outside and from inside the VPC. A row has a sample packet in `passes` if
    /// unintended traffic arrives.
    pub(crate) fn forbidden_rows(&self, network: &Network) -> Vec<ReachabilityRow> {
        let inside = packets_from(vec![network.vpc().into()]);
        let mut rows = Vec::new();
        for role in [HostRole::Node, HostRole::Balancer] {
            let names: Vec<&str> = role.intended_groups().iter().map(|group| group.role()).collect();
            let open = self.arriving(&self.unintended(role));
            for (from, passing) in
                [("the internet", open.difference(&inside)), ("the network", open.intersection(&inside))]
            {
                rows.push(ReachabilityRow {
                    reason: "everything else is denied".to_owned(),
                    from: from.to_owned(),
                    to: names.join("+"),
                    must_pass: false,
                    extra: false,
                    stop: None,
                    passes: familiar_witness(network, &passing),
                    passing,
                });
            }
        }
        rows
    }
}
