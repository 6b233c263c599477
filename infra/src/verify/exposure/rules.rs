//! Parses the rules of one security group into traffic, and subtracts one list of rules from another.
//!
//! A rule with unknown values stands for its worst case. A peer without known addresses, such as another group, is
//! compared by its name.

use std::collections::BTreeMap;

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::index::InventoryIndex;
use super::inventory::{InventoryGroup, SENSITIVE, UNKNOWN_GROUP};
use super::sets::{IpFamily, all_traffic, to_rows, to_set, with_sources};
use crate::resource::{Direction, Peer, SecurityGroupRule};
use crate::verify::layers::groups::RuleTraffic;

/// The name of [`RulePeer::Addresses`], which all rules with plain CIDR blocks share.
pub(super) const CIDR_PEER_NAME: &str = "";

/// The peer that a rule admits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RulePeer {
    Addresses,
    /// The members of a security group.
    Group {
        id: String,
        label: String,
    },
    /// An address that the plan itself creates.
    Own {
        name: String,
        is_public: bool,
    },
    /// A prefix list whose entries are not known.
    UnreadList(String),
}

impl RulePeer {
    /// The name by which the peer is compared; empty for known addresses.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Addresses => CIDR_PEER_NAME,
            Self::Group { label: name, .. } | Self::Own { name, .. } | Self::UnreadList(name) => name,
        }
    }
}

/// A rule as traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParsedRule<'a> {
    pub(super) place: &'a str,
    /// For a named peer, the addresses are the whole families in which the peer may lie.
    pub(super) form: RuleTraffic,
    pub(super) peer: RulePeer,
    /// Describes the values that are not known. `form` is then the worst case.
    pub(super) unknown: Option<String>,
    pub(super) has_sensitive_peer: bool,
    /// Whether the rule itself is known, and `unknown` is only about the path to an exposed member.
    pub(super) has_unknown_path: bool,
}

impl ParsedRule<'_> {
    fn differs_only_in_addresses(&self, other: &Self) -> bool {
        self.place == other.place
            && self.peer == other.peer
            && self.unknown == other.unknown
            && self.form.protocols == other.form.protocols
            && self.form.ports == other.form.ports
    }

    /// Whether ports and addresses are known.
    pub(super) fn has_known_addresses(&self) -> bool {
        self.unknown.is_none() && self.peer == RulePeer::Addresses
    }

    /// Whether the peer is addresses, known or not, rather than a group or an address that the plan creates.
    pub(super) const fn has_addresses(&self) -> bool {
        matches!(self.peer, RulePeer::Addresses | RulePeer::UnreadList(_))
    }

    /// Whether the rule certainly admits its peer on its ports, even if the peer's addresses are not known.
    pub(super) fn is_certain(&self) -> bool {
        match &self.peer {
            RulePeer::UnreadList(_) => true,
            RulePeer::Group { id, .. } if id.starts_with(UNKNOWN_GROUP) => false,
            _ => self.unknown.is_none(),
        }
    }
}

/// Parses the rules of one direction. The addresses of one Terraform block or resource become one rule.
pub(super) fn parse_rules<'a>(
    index: &InventoryIndex<'a>,
    group: &'a InventoryGroup,
    direction: Direction,
) -> Vec<ParsedRule<'a>> {
    let known = group.rules.iter().map(|(place, rule)| (place, rule, None));
    let possible = group.possible_rules.iter().map(|rule| (&rule.place, &rule.worst_case, Some(rule.unknown.clone())));

    let mut rules: Vec<ParsedRule<'a>> = Vec::new();
    for (place, rule, unknown) in known.chain(possible).filter(|(_, rule, _)| rule.direction == direction) {
        let next = parse_rule(index, place, rule, unknown, group.sensitive_peers.contains(place));
        match rules.last_mut() {
            Some(last) if last.differs_only_in_addresses(&next) => {
                last.form.remotes.extend(next.form.remotes);
            }
            _ => rules.push(next),
        }
    }

    if direction == Direction::Out {
        return rules;
    }

    // An inbound rule about which nothing is known may admit every packet.
    rules.extend(group.unknown.iter().map(|what| ParsedRule {
        place: what,
        form: all_traffic(all_addresses()),
        peer: RulePeer::Addresses,
        unknown: Some(what.clone()),
        has_sensitive_peer: false,
        has_unknown_path: false,
    }));

    // A group that admits a public network load balancer also admits the traffic that it forwards.
    rules.extend(index.relayed.get(group.id.as_str()).into_iter().flatten().cloned());
    rules
}

/// Parses one rule. A value that cannot be resolved is replaced by its worst case and described in `unknown`, which the
/// caller sets if it already knows of such a value. `has_sensitive_peer` means that reports must hide the peer.
fn parse_rule<'a>(
    index: &InventoryIndex<'_>,
    place: &'a str,
    rule: &SecurityGroupRule,
    mut unknown: Option<String>,
    mut has_sensitive_peer: bool,
) -> ParsedRule<'a> {
    let ports = RuleTraffic::of(rule, Vec::new()).unwrap_or_else(|| {
        unknown = Some(format!("the protocol or port range in {place}"));
        all_traffic(Vec::new())
    });

    let (peer, remotes) = match &rule.peer {
        Peer::Cidr(text) => parse_cidr_peer(index, text).unwrap_or_else(|| {
            unknown.get_or_insert_with(|| format!("the source in {place}"));
            (RulePeer::Addresses, all_addresses())
        }),
        Peer::PrefixList(id) => match index.inventory.prefix_lists.get(id) {
            Some(blocks) => (RulePeer::Addresses, blocks.clone()),
            // An `UnreadList` counts as certainly admitted, which would be wrong for a rule with other unknown values.
            None if unknown.is_some() => (RulePeer::Addresses, all_addresses()),
            None => {
                let shown = if has_sensitive_peer { SENSITIVE } else { id };
                unknown = Some(format!("the content of prefix list {shown} in {place}"));
                (RulePeer::UnreadList(id.clone()), all_addresses())
            }
        },
        Peer::Group(other) => {
            let id = other.to_string();
            has_sensitive_peer |= index.group(&id).is_some_and(|group| group.has_sensitive_id);
            let nameable_group = index.group(&id).filter(|group| !group.has_sensitive_id);
            let label = nameable_group.map_or(&id, |group| &group.label).clone();
            // A group is compared by its label, so all of IPv4 stands in for the addresses of its members.
            (RulePeer::Group { label, id }, IpFamily::V4.addresses())
        }
    };

    ParsedRule {
        place,
        form: RuleTraffic { remotes, ..ports },
        peer,
        unknown,
        has_sensitive_peer,
        has_unknown_path: false,
    }
}

/// Parses a CIDR block, or a Terraform reference to an address that the plan creates, into a peer and its addresses.
fn parse_cidr_peer(index: &InventoryIndex<'_>, text: &str) -> Option<(RulePeer, Vec<IpNet>)> {
    if let Ok(block) = text.parse::<IpNet>() {
        return Some((RulePeer::Addresses, vec![block.trunc()]));
    }
    let own = index.inventory.own_addresses.get(text)?;
    let family = if own.is_v4 { IpFamily::V4 } else { IpFamily::V6 };
    Some((RulePeer::Own { name: text.to_owned(), is_public: own.is_public }, family.addresses()))
}

/// The traffic that some rules certainly admit.
pub(super) struct AdmittedTraffic {
    by_peer: BTreeMap<String, PacketSet>,
    /// The ports that are open to a whole address family, and therefore to every named peer in it.
    to_everyone: PacketSet,
}

impl AdmittedTraffic {
    pub(super) fn of(rules: &[ParsedRule<'_>]) -> Self {
        let mut forms: BTreeMap<&str, Vec<&RuleTraffic>> = BTreeMap::new();
        for rule in rules.iter().filter(|rule| rule.is_certain()) {
            forms.entry(rule.peer.name()).or_default().push(&rule.form);
        }
        let by_peer: BTreeMap<String, PacketSet> =
            forms.into_iter().map(|(name, forms)| (name.to_owned(), to_set(forms))).collect();

        // A port that is open to a whole address family also admits every named peer, such as a group.
        let to_everyone = by_peer.get(CIDR_PEER_NAME).map_or_else(PacketSet::none, open_to_whole_family);
        Self { by_peer, to_everyone }
    }

    /// The parts of a rule that this traffic does not include.
    pub(super) fn remainder<'a>(&self, rule: &ParsedRule<'a>) -> Vec<ParsedRule<'a>> {
        let packets = to_set([&rule.form]);
        let mut remaining = packets.difference(&self.to_everyone);
        if let Some(admitted) = self.by_peer.get(rule.peer.name()) {
            remaining = remaining.difference(admitted);
        }
        // A rule that loses nothing keeps its blocks as they were written.
        if remaining == packets {
            return vec![rule.clone()];
        }
        to_rows(&remaining).into_iter().map(|form| ParsedRule { form, ..rule.clone() }).collect()
    }
}

/// Keeps the packets to those ports on which `admitted` includes every source of their address family.
fn open_to_whole_family(admitted: &PacketSet) -> PacketSet {
    let refused = PacketSet::all().difference(admitted);
    let mut restricted_ports = Vec::new();
    for range in refused.boxes() {
        let whole_family = IpFamily::of(*range.sources.start()).addresses();
        restricted_ports.push(RuleTraffic {
            protocols: range.protocols,
            ports: range.destination_ports,
            remotes: whole_family,
        });
    }
    admitted.difference(&to_set(&restricted_ports))
}

/// The parts of `rules` that `others` do not admit.
pub(super) fn subtract<'a>(rules: &[ParsedRule<'a>], others: &[ParsedRule<'a>]) -> Vec<ParsedRule<'a>> {
    let changed: Vec<&ParsedRule<'a>> = rules.iter().filter(|rule| !others.contains(rule)).collect();
    // With either side empty there is nothing to subtract, so no packet sets need to be built.
    if changed.is_empty() || others.is_empty() {
        return changed.into_iter().cloned().collect();
    }
    let admitted = AdmittedTraffic::of(others);
    changed.into_iter().flat_map(|rule| admitted.remainder(rule)).collect()
}

/// Decides which values of a group's findings and changes may be shown.
///
/// A difference of sets reveals its operands, as in "0.0.0.0/0 except X". So a sensitive peer hides all peers on its
/// ports, and a sensitive port hides all ports of its group.
#[derive(Default)]
pub(super) struct Redaction {
    pub(super) hides_ports: bool,
    ports_with_sensitive_peers: Vec<RuleTraffic>,
}

impl Redaction {
    /// Adds the sensitive values of one version of the group.
    pub(super) fn add(&mut self, group: &InventoryGroup, rules: &[ParsedRule<'_>]) {
        self.hides_ports |= group.has_sensitive_ports;
        let sensitive = rules.iter().filter(|rule| rule.has_sensitive_peer);
        self.ports_with_sensitive_peers.extend(sensitive.map(|rule| with_sources(&rule.form, Vec::new())));
    }

    pub(super) fn hides_peers(&self, ports: &RuleTraffic) -> bool {
        self.ports_with_sensitive_peers.iter().any(|sensitive| sensitive.overlaps_ports(ports))
    }

    /// Whether an example packet on these ports would reveal a sensitive value.
    pub(super) fn hides_witness(&self, ports: &RuleTraffic) -> bool {
        self.hides_ports || self.hides_peers(ports)
    }

    pub(super) fn ports(&self, text: String) -> String {
        if self.hides_ports { SENSITIVE.to_owned() } else { text }
    }
}
