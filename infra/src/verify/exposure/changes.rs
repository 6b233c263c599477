//! Lists the packets that a plan opens and closes in each security group, inbound and outbound.
//!
//! The lists are differences of packet sets, so they do not depend on how the rules are written. They include private
//! addresses and other groups, which cause no findings, and the members that the plan exposes to existing rules.

use std::collections::BTreeMap;

use ipnet::IpNet;
use packets::PacketSet;

use super::exposed::{GroupExposure, blocking_unseen_groups, find_exposures};
use super::index::InventoryIndex;
use super::inventory::{Inventory, InventoryGroup, SENSITIVE};
use super::opening;
use super::rules::{CIDR_PEER_NAME, ParsedRule, Redaction, RulePeer, parse_rules, subtract};
use super::sets::{IpFamily, NON_PUBLIC, describe_sources, from_sources, to_rows, to_set, with_sources};
use crate::resource::Direction;
use crate::verify::finding::{ChangedTraffic, GroupChange};
use crate::verify::layers::groups::RuleTraffic;

/// A new address is taken to lie outside any smaller block, such as that of an office or of an earlier Elastic IP.
const LARGE_BLOCK_PREFIX: u8 = 16;

/// A group before or after the plan, if it exists then.
type GroupVersion<'a> = (&'a InventoryIndex<'a>, Option<&'a InventoryGroup>);

/// Compares the inventory of a plan with its prior state. Groups whose traffic stays the same are left out.
#[must_use]
pub fn list_changes(inventory: &Inventory) -> Vec<GroupChange> {
    let empty = Inventory::default();
    let prior = inventory.prior.as_deref().unwrap_or(&empty);
    let before = InventoryIndex::of(prior);
    let after = InventoryIndex::of(inventory);

    // Each group is paired with its old and its new version, either of which may not exist.
    let planned = inventory.groups.iter().map(|group| (group, before.counterpart(group), Some(group)));
    let only_in_prior = prior.groups.iter().filter(|group| after.counterpart(group).is_none());
    let deleted = only_in_prior.map(|group| (group, Some(group), None));

    let mut changes = Vec::new();
    for (group, old, new) in planned.chain(deleted) {
        let location = inventory.locations.get(&group.label).cloned();
        let mut change = GroupChange { group: group.label.clone(), location, opens: Vec::new(), closes: Vec::new() };
        for direction in [Direction::In, Direction::Out] {
            compare([(&before, old), (&after, new)], direction, &mut change);
        }
        if !change.opens.is_empty() || !change.closes.is_empty() {
            changes.push(change);
        }
    }

    add_exposed_members(&mut changes, &before, &after);
    changes.sort_by(|left, right| left.group.cmp(&right.group));
    changes
}

/// Adds the traffic that unchanged rules open because the plan newly exposes a member to them.
fn add_exposed_members<'a>(
    changes: &mut Vec<GroupChange>,
    before: &'a InventoryIndex<'a>,
    after: &'a InventoryIndex<'a>,
) {
    let groups_outside_input = blocking_unseen_groups(after);
    for exposure in find_exposures(after, before, &groups_outside_input) {
        let group = &exposure.group.label;
        let rows = exposure_rows(&exposure);
        match changes.iter_mut().find(|change| change.group == *group) {
            Some(change) => change.opens.extend(rows),
            None => {
                let location = after.inventory.locations.get(group).cloned();
                changes.push(GroupChange { group: group.clone(), location, opens: rows, closes: Vec::new() });
            }
        }
    }
}

/// Describes the traffic that a group's rules admit to each member that the plan newly exposes. Traffic is only
/// possible, not certain, if every rule that admits it has an unknown value.
fn exposure_rows(exposure: &GroupExposure<'_>) -> Vec<ChangedTraffic> {
    let mut rows = Vec::new();
    for member in &exposure.members {
        let certain = to_set(member.rules.iter().filter(|rule| rule.unknown.is_none()).map(|rule| &rule.form));
        let possible = to_set(member.rules.iter().map(|rule| &rule.form)).difference(&certain);
        for (set, is_certain) in [(certain, true), (possible, false)] {
            for row in to_rows(&set) {
                let traffic = describe(&row, CIDR_PEER_NAME, Direction::In, is_certain, &exposure.redaction);
                let summary = format!("{} to {}", traffic.summary, member.place);
                rows.push(ChangedTraffic { summary, member: Some(member.place.to_owned()), ..traffic });
            }
        }
    }
    rows.dedup();
    rows
}

/// Adds to `change` what a group opens and closes between its two versions. A value that is sensitive in either version
/// is hidden in both lists.
fn compare(versions: [GroupVersion<'_>; 2], direction: Direction, change: &mut GroupChange) {
    let mut redaction = Redaction::default();
    let [before, after] = versions.map(|(index, group)| {
        let Some(group) = group else { return Vec::new() };
        let rules = parse_rules(index, group, direction);
        redaction.add(group, &rules);
        rules
    });

    describe_surplus(&after, &before, direction, &redaction, &mut change.opens);
    describe_surplus(&before, &after, direction, &redaction, &mut change.closes);
}

/// Appends rows for the traffic that `rules` admit and `others` do not.
fn describe_surplus<'a>(
    rules: &[ParsedRule<'a>],
    others: &[ParsedRule<'a>],
    direction: Direction,
    redaction: &Redaction,
    rows: &mut Vec<ChangedTraffic>,
) {
    let admitted_by_unknown_rules = to_set(others.iter().filter(|rule| !rule.is_certain()).map(|rule| &rule.form));
    let surplus = subtract(rules, others);
    let mut by_peer: BTreeMap<&str, Vec<&ParsedRule<'_>>> = BTreeMap::new();
    for rule in &surplus {
        by_peer.entry(rule.peer.name()).or_default().push(rule);
    }

    for (peer, peer_rules) in by_peer {
        // A difference is certain only if its rule is certain and `others` cannot turn out to admit the same packets.
        let maybe_admitted_by_address = ports_that_may_admit(&peer_rules[0].peer, others);
        let maybe_admitted_by_others = admitted_by_unknown_rules.union(&maybe_admitted_by_address);
        let certainly_admitted = packets_of(peer_rules.iter().copied().filter(|rule| rule.is_certain()));
        let certain = certainly_admitted.difference(&maybe_admitted_by_others);
        let possible = packets_of(peer_rules.into_iter()).difference(&certain);
        for (set, is_certain) in [(certain, true), (possible, false)] {
            rows.extend(to_rows(&set).iter().map(|row| describe(row, peer, direction, is_certain, redaction)));
        }
    }
    rows.dedup();
}

/// Returns the ports on which the rules in `others` may already admit an `Own` peer, an address that the plan has yet
/// to create: AWS may assign it within one of their large blocks. The set is empty for any other peer.
fn ports_that_may_admit(peer: &RulePeer, others: &[ParsedRule<'_>]) -> PacketSet {
    let RulePeer::Own { is_public, .. } = peer else { return PacketSet::none() };
    let is_in_same_address_space = |block: &IpNet| {
        if *is_public { opening::is_public(block) } else { from_sources(vec![*block]).overlaps(&NON_PUBLIC) }
    };
    let may_hold = |block: &IpNet| {
        block.addr().is_ipv4() && block.prefix_len() <= LARGE_BLOCK_PREFIX && is_in_same_address_space(block)
    };
    let wide_rules = others.iter().filter(|rule| rule.has_known_addresses() && rule.form.remotes.iter().any(may_hold));
    let their_ports: Vec<_> = wide_rules.map(|rule| with_sources(&rule.form, IpFamily::V4.addresses())).collect();
    to_set(&their_ports)
}

/// The address family of a named peer is not shown, so it must not split rows.
fn packets_of<'a>(rules: impl Iterator<Item = &'a ParsedRule<'a>>) -> PacketSet {
    let form = |rule: &ParsedRule<'_>| match rule.peer {
        RulePeer::Addresses => rule.form.clone(),
        _ => with_sources(&rule.form, IpFamily::V4.addresses()),
    };
    to_set(&rules.map(form).collect::<Vec<_>>())
}

/// Describes one row of opened or closed traffic, with its sensitive peers and ports hidden.
/// `certain` is false if the change depends on an unknown value.
fn describe(
    row: &RuleTraffic,
    peer: &str,
    direction: Direction,
    certain: bool,
    redaction: &Redaction,
) -> ChangedTraffic {
    let (peers, peers_text) = match peer {
        _ if redaction.hides_peers(row) => (vec![SENSITIVE.to_owned()], format!("some addresses {SENSITIVE}")),
        CIDR_PEER_NAME => {
            (row.remotes.iter().map(ToString::to_string).collect(), describe_sources(&row.remotes).join(", "))
        }
        name => (vec![name.to_owned()], name.to_owned()),
    };
    let preposition = if direction == Direction::In { "from" } else { "to" };
    let ports = if row.ports_label() == "all" { "all traffic".to_owned() } else { row.to_string() };
    ChangedTraffic {
        summary: format!("{} {preposition} {peers_text}", redaction.ports(ports)),
        direction,
        protocols: if redaction.hides_ports { None } else { Some(row.protocols.clone().into_inner()) },
        ports: if redaction.hides_ports { None } else { Some(row.ports.clone().into_inner()) },
        peers,
        certain,
        member: None,
    }
}
