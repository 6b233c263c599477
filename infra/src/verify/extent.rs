//! Records how far a finding goes, so that a baseline accepts only what was seen.
//!
//! A finding keeps its fingerprint when it gets worse. Its extent is therefore stored too, as lines of two kinds. Packet
//! lines, such as `tcp/22 from 192.0.2.0/24`, are compared as sets of packets. Value lines, such as `type is t3.micro`,
//! are compared as texts. A finding that loses a line stays accepted. No line holds an id, an age or a health state,
//! because those change by themselves; a peer group is named for the same reason.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::exposure::masks::{mask_block, mask_name, select_masked};
use super::exposure::sets::{to_rows, to_set, with_sources};
use super::finding::VerifyReport;
use super::layers::groups::{GroupRule, ResolvedGroups, RulePeerKind, RuleTraffic};
use super::render::redact_text;
use crate::network::{Network, RulePeer, TrafficRule};
use crate::resource::{Direction, Peer};

/// Starts the peer of a line if that is a security group.
const GROUP: &str = "group ";
/// The most lines in a message. A prefix list can have a thousand entries.
const MAX_LISTED: usize = 10;
/// The fewest hexadecimal digits of an id that AWS generates.
const MIN_ID_DIGITS: usize = 8;

/// Lines of an [`Extent`], or of its entry in a baseline.
pub(super) type Lines = BTreeSet<String>;

/// The packets and values that were observed behind a finding. It is empty if the fingerprint says everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    packets: Lines,
    values: Lines,
    /// Whether the packets are the result of set operations, rather than rules as they were written.
    is_derived: bool,
    /// Whether the rules could not be read.
    is_unread: bool,
    /// The rules that a waiver accepts without naming them, such as `any rule of sg-ops`.
    scope: Option<String>,
}

impl Extent {
    pub(super) fn of_values(values: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { values: values.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// Has a line for each count from `first` to `count`, so that a lower count stays accepted.
    pub(super) fn of_count(first: usize, count: usize, noun: &str) -> Self {
        Self::of_values((first..=count).map(|number| format!("{number} or more {noun}")))
    }

    pub(super) fn of_rules<'r, 'a: 'r>(rules: impl IntoIterator<Item = &'r GroupRule<'a>>) -> Self {
        Self { packets: rules.into_iter().flat_map(rule_lines).collect(), ..Self::default() }
    }

    /// Describes all rules of the groups with these ids and names.
    pub(super) fn of_groups(groups: &ResolvedGroups<'_>, ids: &[String], names: &[String]) -> Self {
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let rules = [Direction::In, Direction::Out].into_iter().flat_map(|way| groups.rules_of(&ids, way));
        let is_unread = !ids.iter().all(|id| groups.is_read(id));
        Self { is_unread, ..Self::of_rules(rules) }.with_scope(format!("any rule of {}", names.join(", ")))
    }

    /// Describes packets by their ports and their remote end.
    pub(super) fn of_packets(direction: Direction, packets: &PacketSet) -> Self {
        Self::of_rows(direction, &remote_rows(direction, packets))
    }

    /// Like [`Self::of_packets`], for packets whose remote end may be the load balancer. AWS moves its addresses, so
    /// each stands for its whole subnet.
    pub(super) fn of_host_packets(network: &Network, direction: Direction, packets: &PacketSet) -> Self {
        let subnets: Vec<IpNet> = network.zones().iter().map(|zone| zone.public.into()).collect();
        let mut rows = remote_rows(direction, packets);
        for block in rows.iter_mut().flat_map(|row| &mut row.remotes) {
            *block = subnets.iter().copied().find(|subnet| subnet.contains(&*block)).unwrap_or(*block);
        }
        Self::of_rows(direction, &rows)
    }

    /// Describes the packets of an intended rule that are not allowed.
    pub(super) fn of_missing(network: &Network, rule: &TrafficRule, direction: Direction, packets: &PacketSet) -> Self {
        match rule.other {
            RulePeer::Cidr(_) => Self::of_packets(direction, packets),
            RulePeer::Group(_) => Self::of_host_packets(network, direction, packets),
            RulePeer::Foreign(id) => Self::of_group_packets(direction, &id.to_string(), packets),
        }
    }

    pub(super) fn of_rows(direction: Direction, rows: &[RuleTraffic]) -> Self {
        let lines = |row: &RuleTraffic| row.remotes.iter().map(|block| line(row, direction, block)).collect::<Vec<_>>();
        Self { packets: rows.iter().flat_map(lines).collect(), is_derived: true, ..Self::default() }
    }

    /// Describes the ports of packets whose remote end is any member of a group.
    fn of_group_packets(direction: Direction, group: &str, packets: &PacketSet) -> Self {
        let rows = remote_rows(direction, packets);
        let ports: Vec<_> = rows.iter().map(|row| with_sources(row, vec![IpNet::default()])).collect();
        let peer = format!("{GROUP}{group}");
        let packets = to_rows(&to_set(&ports)).iter().map(|row| line(row, direction, &peer)).collect();
        Self { packets, ..Self::default() }
    }

    /// Describes those of the packets that a rule admits.
    pub(super) fn of_admitted(rule: &GroupRule<'_>, packets: &PacketSet) -> Self {
        let Ok(traffic) = &rule.form else { return Self::default() };
        let direction = rule.rule.direction;
        let admitted = traffic.packets(direction, &all_addresses()).intersection(packets);
        match peer_group(rule) {
            Some(group) => Self::of_group_packets(direction, &group, &admitted),
            None => Self::of_packets(direction, &admitted),
        }
    }

    pub(super) fn unread() -> Self {
        Self { is_unread: true, ..Self::default() }
    }

    pub(super) fn with_scope(self, scope: String) -> Self {
        Self { scope: Some(scope), ..self }
    }

    pub(super) fn and(mut self, other: Self) -> Self {
        self.packets.extend(other.packets);
        self.values.extend(other.values);
        self.is_derived |= other.is_derived;
        self.is_unread |= other.is_unread;
        self
    }

    /// Returns the packet lines for a baseline, with masks for the `sensitive` blocks.
    pub(super) fn packet_lines(&self, sensitive: &[String]) -> Lines {
        // The blocks that are left after a subtraction reveal the subtracted one, even if each has a mask.
        let hides_blocks = sensitive.iter().any(|text| text.parse::<IpNet>().is_ok());
        if self.is_derived && hides_blocks && !self.packets.is_empty() {
            return [self.mask_of_all_packets()].into();
        }
        self.packets.iter().map(|line| mask_peer(line, sensitive)).collect()
    }

    /// Returns the value lines for a baseline, with a mask for each that shows a `sensitive` text.
    pub(super) fn value_lines(&self, sensitive: &[String]) -> Lines {
        let sensitive: Vec<String> = sensitive.iter().flat_map(|text| [text.clone(), without_ids(text)]).collect();
        let mask = |line: &String| if redact_text(line, &sensitive) == *line { line.clone() } else { mask_name(line) };
        self.values.iter().map(mask).collect()
    }

    fn mask_of_all_packets(&self) -> String {
        mask_name(&Vec::from_iter(self.packets.iter().map(String::as_str)).join("\n"))
    }

    /// Describes what goes beyond the recorded lines of a baseline, if anything does.
    pub(super) fn excess_over(&self, packets: &Lines, values: &Lines) -> Option<String> {
        if self.is_unread {
            return Some("the rules could not be read to compare them with the baseline".to_owned());
        }

        let is_new_value = |line: &&String| !values.contains(&mask_name(line));
        let mut excess: Vec<&String> = self.values.difference(values).filter(is_new_value).collect();
        if !self.packets.is_subset(packets) && !packets.contains(&self.mask_of_all_packets()) {
            let accepted = [Direction::In, Direction::Out].map(|way| AcceptedPackets::of(way, packets, &self.packets));
            excess.extend(self.packets.difference(packets).filter(|line| !accepted.iter().any(|one| one.covers(line))));
        }
        (!excess.is_empty()).then(|| format!("the baseline does not accept {}", list(&excess)))
    }

    fn describe_inbound(&self) -> String {
        let is_inbound = |line: &&String| parse(line).is_some_and(|(_, direction, _)| direction == Direction::In);
        match Vec::from_iter(self.packets.iter().filter(is_inbound)) {
            _ if self.is_unread => "whose rules could not be read".to_owned(),
            lines if lines.is_empty() => "which now admits nothing".to_owned(),
            lines => format!("which now admits {}", list(&lines)),
        }
    }
}

impl FromIterator<Self> for Extent {
    fn from_iter<I: IntoIterator<Item = Self>>(parts: I) -> Self {
        parts.into_iter().fold(Self::default(), Self::and)
    }
}

/// Reduces packets to their protocols, destination ports and remote addresses.
fn remote_rows(direction: Direction, packets: &PacketSet) -> Vec<RuleTraffic> {
    let rows = packets.boxes().map(|packet_box| {
        let block = packet_box.block();
        let remotes = if direction == Direction::In { block.sources } else { block.destinations };
        RuleTraffic { protocols: block.protocols, ports: block.destination_ports, remotes }
    });
    to_rows(&to_set(&rows.collect::<Vec<_>>()))
}

/// Replaces the generated part of ids, UUIDs and account numbers with `*`, so that `tgw-0a1b2c3d` becomes `tgw-*`.
pub(super) fn without_ids(text: &str) -> String {
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '-';
    let is_hex = |part: &str| !part.is_empty() && part.chars().all(|letter| letter.is_ascii_hexdigit());
    let is_generated = |part: &str| part.len() >= MIN_ID_DIGITS && is_hex(part);

    let mut result = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let parts: Vec<&str> = word.split('-').collect();
        if parts.iter().all(|part| is_hex(part)) && parts.iter().any(|part| is_generated(part)) {
            result.push('*');
        } else {
            let masked: Vec<&str> = parts.into_iter().map(|part| if is_generated(part) { "*" } else { part }).collect();
            result.push_str(&masked.join("-"));
        }
        result.push_str(&piece[word.len()..]);
    }
    result
}

/// Returns the name of a rule's peer if that is a security group.
fn peer_group(rule: &GroupRule<'_>) -> Option<String> {
    match (&rule.peer, &rule.rule.peer) {
        (RulePeerKind::Own(group), _) => Some(group.role().to_owned()),
        (RulePeerKind::Foreign(name), _) if !name.is_empty() => Some((*name).to_owned()),
        (_, Peer::Group(id)) => Some(id.to_string()),
        _ => None,
    }
}

fn rule_lines(rule: &GroupRule<'_>) -> Vec<String> {
    let peers = match (peer_group(rule), &rule.form, &rule.rule.peer) {
        _ if rule.peer == RulePeerKind::Gone => Vec::new(),
        (Some(group), ..) => vec![format!("{GROUP}{group}")],
        (None, Err(_), Peer::Cidr(text) | Peer::PrefixList(text)) => vec![text.clone()],
        (None, traffic, _) => traffic.iter().flat_map(|traffic| &traffic.remotes).map(IpNet::to_string).collect(),
    };

    // The ports are known even if the entries of a prefix list are not.
    let ports = RuleTraffic::of(rule.rule, Vec::new()).map_or_else(|| rule.ports_label(), |one| one.ports_label());
    peers.iter().map(|peer| format!("{ports} {} {peer}", preposition(rule.rule.direction))).collect()
}

const fn preposition(direction: Direction) -> &'static str {
    match direction {
        Direction::In => "from",
        Direction::Out => "to",
    }
}

fn line(row: &RuleTraffic, direction: Direction, peer: &impl std::fmt::Display) -> String {
    // No rule has a range of protocols, so `ports_label` has no form for one.
    let ports = match (*row.protocols.start(), *row.protocols.end()) {
        (0, u8::MAX) => "all".to_owned(),
        (first, last) if first < last => format!("{first}-{last}/all"),
        _ => row.ports_label(),
    };
    format!("{ports} {} {peer}", preposition(direction))
}

/// Splits a packet line into its ports, its direction and its peer.
fn parse(line: &str) -> Option<(RuleTraffic, Direction, &str)> {
    let (ports, rest) = line.split_once(' ')?;
    let (word, peer) = rest.split_once(' ')?;
    let direction = [Direction::In, Direction::Out].into_iter().find(|way| preposition(*way) == word)?;
    let protocol_range = || {
        let (first, last) = ports.strip_suffix("/all")?.split_once('-')?;
        let protocols = first.parse().ok()?..=last.parse().ok()?;
        (!protocols.is_empty()).then(|| RuleTraffic { protocols, ports: 0..=u16::MAX, remotes: Vec::new() })
    };
    Some((RuleTraffic::from_ports_label(ports).or_else(protocol_range)?, direction, peer))
}

/// The packets of a baseline's lines in one direction. A line that cannot be parsed accepts nothing.
struct AcceptedPackets<'a> {
    direction: Direction,
    of_blocks: PacketSet,
    /// For each group or unread prefix list, the packets on its accepted ports with any address.
    of_named: BTreeMap<&'a str, PacketSet>,
}

impl<'a> AcceptedPackets<'a> {
    /// A masked peer stands for those blocks of the `current` lines that it matches.
    fn of(direction: Direction, recorded: &'a Lines, current: &Lines) -> Self {
        let blocks: BTreeSet<IpNet> = current.iter().filter_map(|line| parse(line)?.2.parse().ok()).collect();
        let mut of_blocks = Vec::new();
        let mut of_named: BTreeMap<&str, PacketSet> = BTreeMap::new();
        for (ports, _, peer) in recorded.iter().filter_map(|line| parse(line)).filter(|line| line.1 == direction) {
            if let Ok(block) = peer.parse() {
                of_blocks.push(with_sources(&ports, vec![block]));
                continue;
            }
            of_blocks.push(with_sources(&ports, select_masked(&blocks, &[peer].into())));
            let known = of_named.entry(peer).or_insert_with(PacketSet::none);
            *known = known.union(&to_set([&with_sources(&ports, all_addresses())]));
        }
        Self { direction, of_blocks: to_set(&of_blocks), of_named }
    }

    fn covers(&self, line: &str) -> bool {
        let Some((ports, _, peer)) = parse(line).filter(|line| line.1 == self.direction) else { return false };
        let with_peers = |remotes| to_set([&with_sources(&ports, remotes)]);
        if let Ok(block) = peer.parse() {
            return with_peers(vec![block]).is_subset_of(&self.of_blocks);
        }

        // The members of a group may have any address, and a prefix list may be of either family.
        let possible = if peer.starts_with(GROUP) { vec![IpNet::default()] } else { all_addresses() };
        let rest = with_peers(possible).difference(&self.of_blocks);
        rest.is_empty() || self.of_named.get(peer).is_some_and(|named| rest.is_subset_of(named))
    }
}

fn list(lines: &[&String]) -> String {
    let listed: Vec<&str> = lines.iter().take(MAX_LISTED).map(|line| line.as_str()).collect();
    match lines.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// Replaces the peer of a packet line with its mask if that is one of the `sensitive` blocks.
fn mask_peer(line: &str, sensitive: &[String]) -> String {
    if let Some((start, peer)) = line.rsplit_once(' ')
        && sensitive.iter().any(|text| text == peer)
        && let Ok(block) = peer.parse()
    {
        return format!("{start} {}", mask_block(&block));
    }
    line.to_owned()
}

/// Returns a note for each group or prefix list that a waiver accepts whatever it admits.
#[must_use]
pub fn unlimited_waiver_notes(report: &VerifyReport) -> BTreeSet<String> {
    let waived = report.findings.iter().filter(|one| one.accepted.as_ref().is_some_and(|how| how.by == "waiver"));
    let note =
        |extent: &Extent| Some(format!("the waiver accepts {}, {}", extent.scope.as_ref()?, extent.describe_inbound()));
    waived.filter_map(|finding| note(&finding.extent)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Lines {
        text.split("; ").filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    #[test]
    fn packet_lines_are_compared_as_packets() {
        let masked = mask_peer("tcp/22 from 192.0.2.0/24", &["192.0.2.0/24".to_owned()]);
        assert!(!masked.contains("192.0.2"), "{masked}");

        for (recorded, current, is_accepted) in [
            ("", "", true),
            ("", "icmp/all from 10.0.0.0/8", false),
            ("tcp/22 from 192.0.2.0/25; tcp/22 from 192.0.2.128/25", "tcp/22 from 192.0.2.0/24", true),
            ("all from 0.0.0.0/0", "tcp/22 from ::/0", false),
            ("all from 0.0.0.0/0", "tcp/22 to 10.0.0.0/8", false),
            ("all to 0.0.0.0/0", "tcp/22 to group copied from a", true),
            ("7-255/all to 10.0.0.0/8", "udp/53 to 10.0.0.2/32; 18-99/all to 10.0.0.0/9", true),
            ("7-255/all to 10.0.0.0/8", "tcp/53 to 10.0.0.2/32", false),
            ("tcp/20-30 from group a", "tcp/22 from group a", true),
            ("tcp/22 from group a", "tcp/22 from group b", false),
            ("tcp/22 from group a", "tcp/22 from 10.0.0.4/32", false),
            ("tcp/22 from pl-1", "tcp/22-23 from pl-1", false),
            ("tcp/22 from 0.0.0.0/0", "tcp/22 from pl-1", false),
            ("nonsense from 0.0.0.0/0; 9-1/all from 0.0.0.0/0", "tcp/22 from 10.0.0.0/8", false),
            (&masked, "tcp/22 from 192.0.2.0/25", true),
            (&masked, "tcp/22 from 192.0.2.0/23", false),
        ] {
            let extent = Extent { packets: lines(current), ..Extent::default() };
            let excess = extent.excess_over(&lines(recorded), &Lines::new());
            assert_eq!(excess.is_none(), is_accepted, "{current} after {recorded}");
        }
        assert!(Extent::unread().excess_over(&Lines::new(), &Lines::new()).is_some());
    }

    #[test]
    fn sensitive_values_and_derived_blocks_are_compared_by_their_masks() {
        let sensitive = ["m6i.secret", "192.0.2.0/24"].map(str::to_owned);
        let extent = |value: &str, block: &str| Extent {
            packets: lines(&format!("tcp/22 from {block}")),
            is_derived: true,
            ..Extent::of_values([format!("type is {value}"), "zone is b".to_owned()])
        };
        let seen = extent("m6i.secret", "192.0.3.0/24");
        let (packets, values) = (seen.packet_lines(&sensitive), seen.value_lines(&sensitive));

        let stored = format!("{packets:?} {values:?}");
        assert!(!stored.contains("secret") && !stored.contains("192.0") && stored.contains("zone is b"), "{stored}");
        assert_eq!(seen.excess_over(&packets, &values), None);
        assert!(extent("m6i.other", "192.0.3.0/24").excess_over(&packets, &values).is_some());
        assert!(extent("m6i.secret", "192.0.2.0/23").excess_over(&packets, &values).is_some());
    }

    #[test]
    fn generated_ids_are_masked() {
        for (text, expected) in [
            ("tgw-0123456789abcdef0, pcx-0a1b2c3d", "tgw-*, pcx-*"),
            (
                "arn:aws:acm:us-east-1:123456789012:certificate/0f8fad5b-d9cb-469f-a165-70867728950e",
                "arn:aws:acm:us-east-1:*:certificate/*",
            ),
            ("targetgroup/shop/73e2d6bc24d8a067", "targetgroup/shop/*"),
            ("ELBSecurityPolicy-TLS13-1-2-2021-06 10.0.0.0/8 é", "ELBSecurityPolicy-TLS13-1-2-2021-06 10.0.0.0/8 é"),
        ] {
            assert_eq!(without_ids(text), expected);
        }
    }
}
