//! The shared input of the security group checks: the observed groups and the intended rules.
//!
//! Each check rebuilds it from the context, so that checks stay pure and can run independently. It reports no findings.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::network::{ClusterGroup, ProtocolPorts, RulePeer, TrafficRule};
use crate::plan::{PlanStep, StepAction};
use crate::resource::{Direction, Kind, Peer, Reference, ResourceKey, Spec};
use crate::verify::check::CheckContext;
use crate::verify::finding::FindingSubject;
use crate::verify::layers::groups::{AttachedGroups, GroupRule, ResolvedGroups, RulePeerKind};
use crate::verify::layers::hosts::HostRole;
use packets::{Packet, PacketBlock, PacketSet, all_addresses};

/// The inbound and outbound directions, in display order.
pub(super) const DIRECTIONS: [Direction; 2] = [Direction::In, Direction::Out];

/// The security groups of a context, resolved for evaluation.
pub(super) struct GroupAnalysis<'a> {
    pub(super) context: &'a CheckContext<'a>,
    pub(super) groups: ResolvedGroups<'a>,
    /// Each set of security groups that are attached to the same interfaces.
    pub(super) group_sets: Vec<AttachedGroups<'a>>,
    desired_ids: BTreeSet<&'a str>,
}

impl<'a> GroupAnalysis<'a> {
    pub(super) fn of(context: &'a CheckContext<'a>) -> Self {
        let groups = ResolvedGroups::of(context.network, context.snapshot, context.drift);
        let group_sets = vec![groups.attached(HostRole::Node), groups.attached(HostRole::Balancer)];
        let desired_ids = context.drift.ids.iter().map(|(_, id)| id.as_str()).collect();
        Self { context, groups, group_sets, desired_ids }
    }

    /// Whether the observed resource with this id matches a desired resource.
    pub(super) fn is_desired(&self, id: &str) -> bool {
        self.desired_ids.contains(id)
    }

    /// Returns all rules of the attached groups, each with its group.
    pub(super) fn rules(
        &self,
        attached: &AttachedGroups<'a>,
        direction: Direction,
    ) -> Vec<(ClusterGroup, &GroupRule<'a>)> {
        let rules_of_group = |&(group, id): &(ClusterGroup, &'a str)| {
            let rules = self.groups.rules_of(&[id], direction).into_iter();
            rules.map(move |rule| (group, rule))
        };
        attached.ids.iter().flat_map(rules_of_group).collect()
    }

    /// Returns the intended traffic of the groups. `denied` rows are not subtracted: anything that no rule allows is
    /// denied.
    pub(super) fn intended(&self, attached: &AttachedGroups<'a>, direction: Direction) -> PacketSet {
        let member_addresses = attached.local_addresses();
        let intended_rules = self.groups.intended_rules(&attached.groups, direction);
        PacketSet::of(
            &intended_rules.iter().map(|rule| rule.form.block(direction, &member_addresses)).collect::<Vec<_>>(),
        )
    }

    /// Describes a security group as the subject of a finding.
    pub(super) fn subject(&self, group: ClusterGroup) -> FindingSubject {
        let id = self.groups.id(group).unwrap_or("(missing)").to_owned();
        let name = self.context.network.name(&format!("sg-{}", group.role()));
        FindingSubject { kind: Some(Kind::SecurityGroup), id, name }
    }

    /// Returns the key of the desired resource that implements this intended rule.
    pub(super) fn desired_key(&self, intended: &TrafficRule) -> Option<ResourceKey> {
        let resource = self.context.desired.iter().find(|resource| implements(&resource.spec, intended))?;
        Some(resource.key.clone())
    }

    /// Whether the plan creates this resource.
    pub(super) fn will_be_created(&self, key: &ResourceKey) -> bool {
        self.create_steps().any(|step| step.key == *key)
    }

    /// Returns the plan's create steps.
    pub(super) fn create_steps(&self) -> impl Iterator<Item = &'a PlanStep> {
        let steps: &'a [PlanStep] = &self.context.drift.steps;
        steps.iter().filter(|step| matches!(step.action, StepAction::Create { .. }))
    }

    /// Picks one of `packets` to show in a finding. Returns `None` if all their remote addresses are placeholders,
    /// which stand for group members that do not exist yet.
    pub(super) fn sample_packet(
        &self,
        attached: &AttachedGroups<'a>,
        direction: Direction,
        packets: &PacketSet,
    ) -> Option<Packet> {
        let placeholders = match direction {
            Direction::In => PacketBlock::between(self.groups.placeholder_addresses(), all_addresses()),
            Direction::Out => PacketBlock::between(all_addresses(), self.groups.placeholder_addresses()),
        };
        let packet = packets.difference(&PacketSet::of(&[placeholders])).witness()?;

        // Rules treat all members alike, so choose a local one that keeps the packet from going from a host to itself.
        let (local, remote) = match direction {
            Direction::In => (packet.destination, packet.source),
            Direction::Out => (packet.source, packet.destination),
        };
        let is_other_host = |address: &&IpAddr| **address != remote && address.is_ipv4() == remote.is_ipv4();
        let local = attached.samples.iter().find(is_other_host).copied().unwrap_or(local);
        Some(match direction {
            Direction::In => Packet { destination: local, ..packet },
            Direction::Out => Packet { source: local, ..packet },
        })
    }
}

/// Whether `spec` is a security group rule with the group, peer, direction, protocol and ports of the intended rule.
fn implements(spec: &Spec, intended: &TrafficRule) -> bool {
    let Spec::SecurityGroupRule(rule) = spec else { return false };
    let protocol = match intended.packets {
        // AWS writes "all protocols" as -1.
        ProtocolPorts::All => "-1",
        ProtocolPorts::Tcp(_) => "tcp",
        ProtocolPorts::Udp(_) => "udp",
        ProtocolPorts::Icmp(_) => "icmp",
    };

    let refers_to =
        |reference: &Reference, group: ClusterGroup| reference.key().is_some_and(|key| key.role == group.role());
    let has_same_peer = match (&rule.peer, intended.other) {
        (Peer::Cidr(text), RulePeer::Cidr(cidr)) => *text == cidr.to_string(),
        (Peer::Group(reference), RulePeer::Group(group)) => refers_to(reference, group),
        (Peer::Group(reference), RulePeer::Foreign(id)) => reference.to_string() == id.to_string(),
        _ => false,
    };
    let packets = (rule.direction, rule.protocol.as_str(), rule.ports);
    has_same_peer
        && refers_to(&rule.group, intended.group)
        && packets == (intended.direction, protocol, intended.packets.ports())
}

/// Describes a rule's peer for fingerprints, without cloud ids.
pub(super) fn peer_label(rule: &GroupRule<'_>) -> String {
    let peer_as_written = &rule.rule.peer;
    match (&rule.peer, peer_as_written) {
        (RulePeerKind::Own(group), _) => group.role().to_owned(),
        (RulePeerKind::Foreign(name), _) => format!("group {name}"),
        (RulePeerKind::Gone, _) => "a group that does not exist".to_owned(),
        (RulePeerKind::Addresses, Peer::Cidr(cidr)) => cidr.clone(),
        _ => "a prefix list".to_owned(),
    }
}
