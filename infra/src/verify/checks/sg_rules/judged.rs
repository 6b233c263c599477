//! What the checks of security groups have in common: the groups of a context and their rows.
//!
//! Everything is made anew by each check from the same context, so that checks stay pure and can be asked alone.
//! Nothing here finds fault.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::network::{Group, Other, Packets, Rule};
use crate::plan::{Action, Step};
use crate::resource::{Direction, Key, Kind, Peer, Reference, Spec};
use crate::verify::check::Context;
use crate::verify::finding::{Subject, Witness};
use crate::verify::layers::groups::{GroupRule, Groups, PeerIs, Unit};
use packets::{Block, Packet, PacketSet, everywhere};

/// Both ways, in the order in which they are shown.
pub(super) const DIRECTIONS: [Direction; 2] = [Direction::In, Direction::Out];

/// The groups of a context.
pub(super) struct Judged<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) groups: Groups<'a>,
    pub(super) units: Vec<Unit<'a>>,
    desired_ids: BTreeSet<&'a str>,
}

impl<'a> Judged<'a> {
    pub(super) fn of(context: &'a Context<'a>) -> Self {
        let groups = Groups::of(context.network, context.snapshot, context.drift);
        let units = groups.units(context.desired);
        let desired_ids = context.drift.ids.iter().map(|(_, id)| id.as_str()).collect();
        Self { context, groups, units, desired_ids }
    }

    /// Whether a found thing is one of the desired, as a row.
    pub(super) fn is_desired(&self, id: &str) -> bool {
        self.desired_ids.contains(id)
    }

    /// All rules of a unit's groups, each with its group.
    pub(super) fn rules(&self, unit: &Unit<'a>, direction: Direction) -> Vec<(Group, &GroupRule<'a>)> {
        let of = |&(group, id): &(Group, &'a str)| {
            let rules = self.groups.rules_of(&[id], direction).into_iter();
            rules.map(move |rule| (group, rule))
        };
        unit.ids.iter().flat_map(of).collect()
    }

    /// What is intended for a unit. Rows that deny something by name would be taken out here; today whatever no row
    /// allows is denied.
    pub(super) fn intended(&self, unit: &Unit<'a>, direction: Direction) -> PacketSet {
        let locals = unit.locals();
        let rows = self.groups.rows(&unit.groups, direction);
        PacketSet::of(&rows.iter().map(|row| row.form.block(direction, &locals)).collect::<Vec<_>>())
    }

    /// A group as the subject of a finding.
    pub(super) fn subject(&self, group: Group) -> Subject {
        let id = self.groups.id(group).unwrap_or("(missing)").to_owned();
        let name = self.context.network.name(&format!("sg-{}", group.role()));
        Subject { kind: Some(Kind::SecurityGroup), id, name }
    }

    /// The desired resource that is this row.
    pub(super) fn key(&self, row: &Rule) -> Option<Key> {
        let protocol = match row.packets {
            Packets::All => "-1",
            Packets::Tcp(_) => "tcp",
            Packets::Udp(_) => "udp",
            Packets::Icmp(_) => "icmp",
        };
        let role = |reference: &Reference, group: Group| reference.key().is_some_and(|key| key.role == group.role());
        let is = |spec: &Spec| match spec {
            Spec::SecurityGroupRule(rule) => {
                let other = match (&rule.peer, row.other) {
                    (Peer::Cidr(text), Other::Cidr(cidr)) => *text == cidr.to_string(),
                    (Peer::Group(reference), Other::Group(group)) => role(reference, group),
                    (Peer::Group(reference), Other::Foreign(id)) => reference.to_string() == id.to_string(),
                    _ => false,
                };
                let packets = (rule.direction, rule.protocol.as_str(), rule.ports);
                other && role(&rule.group, row.group) && packets == (row.direction, protocol, row.packets.ports())
            }
            _ => false,
        };
        self.context.desired.iter().find(|resource| is(&resource.spec)).map(|resource| resource.key.clone())
    }

    /// Whether the row itself is still to be made.
    pub(super) fn is_to_be_made(&self, key: &Key) -> bool {
        self.creates().any(|step| step.key == *key)
    }

    /// Everything that is to be made.
    pub(super) fn creates(&self) -> impl Iterator<Item = &'a Step> {
        let steps: &'a [Step] = &self.context.drift.steps;
        steps.iter().filter(|step| matches!(step.action, Action::Create { .. }))
    }

    /// A witness of a set, unless only members to come would send or get its packets. The group's own side becomes another member
    /// where the first would speak to itself.
    pub(super) fn witness(
        &self,
        unit: &Unit<'a>,
        direction: Direction,
        packets: &PacketSet,
        passes: bool,
    ) -> Option<Witness> {
        let nobody = match direction {
            Direction::In => Block::between(self.groups.stand_ins(), everywhere()),
            Direction::Out => Block::between(everywhere(), self.groups.stand_ins()),
        };
        let packet = packets.difference(&PacketSet::of(&[nobody])).witness()?;
        let (local, remote) = match direction {
            Direction::In => (packet.destination, packet.source),
            Direction::Out => (packet.source, packet.destination),
        };
        let other = |address: &&IpAddr| **address != remote && address.is_ipv4() == remote.is_ipv4();
        let local = unit.samples.iter().find(other).copied().unwrap_or(local);
        let packet = match direction {
            Direction::In => Packet { destination: local, ..packet },
            Direction::Out => Packet { source: local, ..packet },
        };
        Some(Witness::of(packet, passes))
    }
}

/// The other side of a rule as fingerprints name it: without ids of the cloud's.
pub(super) fn peer_words(rule: &GroupRule<'_>) -> String {
    match (&rule.peer, &rule.rule.peer) {
        (PeerIs::Own(group), _) => group.role().to_owned(),
        (PeerIs::Foreign(name), _) => format!("group {name}"),
        (PeerIs::Gone, _) => "a group that does not exist".to_owned(),
        (PeerIs::Addresses, Peer::Cidr(cidr)) => cidr.clone(),
        _ => "a prefix list".to_owned(),
    }
}
