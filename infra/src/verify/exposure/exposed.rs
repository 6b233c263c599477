//! Finds the resources that a plan newly exposes to the internet through rules that their groups already had.
//!
//! A member is exposed by a new group, public address, route or ACL entry, or by being new itself. Its packets after
//! the plan are those that reach it and that a group admits, and the same set before the plan is subtracted. Packets
//! that a group newly admits are left out, because they are reported for the group.

use std::collections::BTreeMap;

use ipnet::IpNet;
use packets::PacketSet;

use super::arrival::{ArrivalTracer, Reach};
use super::index::InventoryIndex;
use super::inventory::{GroupMember, InventoryGroup};
use super::rules::{ParsedRule, Redaction, RulePeer, parse_rules, subtract};
use super::sets::{NON_PUBLIC, family, to_rows, to_set, with_sources};
use crate::resource::Direction;
use crate::verify::layers::groups::RuleTraffic;

/// The members that a plan newly exposes to the rules of one group.
pub(super) struct GroupExposure<'a> {
    pub(super) group: &'a InventoryGroup,
    /// All inbound rules of the group.
    pub(super) rules: Vec<ParsedRule<'a>>,
    pub(super) members: Vec<ExposedMember<'a>>,
    pub(super) redaction: Redaction,
}

/// One newly exposed resource.
pub(super) struct ExposedMember<'a> {
    pub(super) place: &'a str,
    /// The resource in each of its subnets.
    pub(super) interfaces: Vec<&'a GroupMember>,
    /// The parts of rules that newly reach it. A part is unknown if the rule or the path is.
    pub(super) rules: Vec<ParsedRule<'a>>,
}

/// For each public member that uses groups outside the input, one group with unknown rules that stands for them.
pub(super) fn unread_groups<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, InventoryGroup> {
    let mut groups = BTreeMap::new();
    for member in &index.inventory.members {
        let is_public = member.has_public_ipv4 == Some(true) || member.has_public_ipv6 == Some(true);
        if is_public && member.groups.as_ref().is_none_or(|ids| ids.iter().any(|id| is_unread(index, id))) {
            let label = member.place.clone();
            let unknown = vec![format!("the rules of the groups of {label} that are not in the plan")];
            let group = InventoryGroup { id: label.clone(), label, unknown, ..InventoryGroup::default() };
            groups.insert(member.place.as_str(), group);
        }
    }
    groups
}

fn is_unread(index: &InventoryIndex<'_>, id: &str) -> bool {
    index.group(id).is_none_or(|group| group.is_foreign)
}

/// Compares each member with its version before the plan. `unread` is the result of [`unread_groups`].
pub(super) fn find_exposures<'a>(
    index: &'a InventoryIndex<'a>,
    prior: &'a InventoryIndex<'a>,
    unread: &'a BTreeMap<&'a str, InventoryGroup>,
) -> Vec<GroupExposure<'a>> {
    let tracer = ArrivalTracer::of(index);
    let prior_tracer = ArrivalTracer::of(prior);
    let previous = by_place(prior);
    let mut exposures: BTreeMap<&str, GroupExposure<'a>> = BTreeMap::new();
    for (place, interfaces) in by_place(index) {
        let before = previous.get(place).map_or(&[][..], Vec::as_slice);
        let is_rerouted = |id: &String| index.inventory.subnets.get(id) != prior.inventory.subnets.get(id);
        if interfaces == before && !interfaces.iter().filter_map(|one| one.subnet.as_ref()).any(is_rerouted) {
            continue;
        }
        let reach = tracer.reach(&interfaces, false);
        if reach.possible.is_empty() {
            continue;
        }
        let reached = reached_before(before, &prior_tracer.reach(before, false), &interfaces, &reach);
        let old_ids = group_ids(before);
        let old_rules: Vec<ParsedRule<'a>> = old_ids
            .iter()
            .filter_map(|id| prior.group(id))
            .flat_map(|old| parse_rules(prior, old, Direction::In))
            .collect();
        let admitted = to_set(old_rules.iter().filter(|rule| rule.has_known_addresses()).map(|rule| &rule.form));
        let ids = group_ids(&interfaces);
        // Each group, with whether the member had it before.
        let known = ids.iter().filter_map(|id| index.group(id));
        let known = known.map(|group| (group, prior.counterpart(group).is_some_and(|old| old_ids.contains(&&old.id))));
        let had_unread = interfaces.iter().any(|one| one.groups.is_some())
            && ids.iter().all(|id| !is_unread(index, id) || old_ids.contains(id));
        for (group, was_attached) in known.chain(unread.get(place).map(|group| (group, had_unread))) {
            let rules = parse_rules(index, group, Direction::In);
            let mut settled = if was_attached { reached.clone() } else { reached.intersection(&admitted) };
            if group.label != place {
                settled = settled.union(&newly_admitted(prior, group, &rules));
            }
            let parts = exposed_parts(place, &rules, &reach, &settled);
            if !parts.is_empty() {
                let new = || GroupExposure { group, rules, members: Vec::new(), redaction: Redaction::default() };
                let exposure = exposures.entry(&group.label).or_insert_with(new);
                exposure.redaction.add(group, &exposure.rules);
                // A difference of sets reveals the rules that were subtracted.
                old_ids.iter().filter_map(|id| prior.group(id)).for_each(|old| exposure.redaction.add(old, &old_rules));
                exposure.members.push(ExposedMember { place, interfaces: interfaces.clone(), rules: parts });
            }
        }
    }
    exposures.into_values().collect()
}

/// The interfaces of each resource, without those about which nothing is known.
fn by_place<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, Vec<&'a GroupMember>> {
    let mut all: BTreeMap<&str, Vec<&GroupMember>> = BTreeMap::new();
    for member in index.inventory.members.iter().filter(|one| one.groups.is_some() || one.has_public_ipv4.is_some()) {
        all.entry(&member.place).or_default().push(member);
    }
    all
}

fn group_ids<'a>(interfaces: &[&'a GroupMember]) -> Vec<&'a String> {
    let mut ids: Vec<&String> = interfaces.iter().flat_map(|one| one.groups.iter().flatten()).collect();
    ids.sort();
    ids.dedup();
    ids
}

/// The packets that count as having reached a member. An unknown path that the plan leaves alone exposes nothing.
fn reached_before(before: &[&GroupMember], old: &Reach, after: &[&GroupMember], new: &Reach) -> PacketSet {
    let keeps_path = |old: &GroupMember, new: &GroupMember| {
        let becomes_public = old.has_public_ipv4.is_none() && new.has_public_ipv4 == Some(true);
        (old.subnet == new.subnet || new.subnet.is_none()) && !becomes_public
    };
    if before.iter().any(|old| after.iter().any(|new| keeps_path(old, new))) {
        old.certain.union(&old.possible.difference(&new.certain))
    } else {
        old.certain.clone()
    }
}

fn has_addresses(rule: &ParsedRule<'_>) -> bool {
    matches!(rule.peer, RulePeer::Addresses | RulePeer::UnreadList(_))
}

fn newly_admitted(prior: &InventoryIndex<'_>, group: &InventoryGroup, rules: &[ParsedRule<'_>]) -> PacketSet {
    let before = prior.counterpart(group).map(|old| parse_rules(prior, old, Direction::In)).unwrap_or_default();
    to_set(subtract(rules, &before).iter().filter(|rule| has_addresses(rule)).map(|rule| &rule.form))
}

/// The parts of the rules whose public packets reach the member and are not `settled`.
fn exposed_parts<'a>(place: &str, rules: &[ParsedRule<'a>], reach: &Reach, settled: &PacketSet) -> Vec<ParsedRule<'a>> {
    let mut parts = Vec::new();
    for rule in rules.iter().filter(|rule| has_addresses(rule)) {
        let whole = to_set([&rule.form]);
        let private = whole.intersection(&NON_PUBLIC);
        let new = whole.difference(&private).difference(settled).intersection(&reach.possible);
        let doubt = rule.unknown.clone().unwrap_or_else(|| format!("whether the internet can reach {place}"));
        let certain = new.intersection(&reach.certain);
        for (packets, unknown) in [(new.difference(&certain), Some(doubt)), (certain, rule.unknown.clone())] {
            // The private blocks are put back on the exposed ports, where they would only be holes in the sources.
            let ports: Vec<_> = to_rows(&packets).iter().map(|row| with_sources(row, families_of(row))).collect();
            let shown = packets.union(&private.intersection(&to_set(&ports)));
            let rows = if shown == whole { vec![rule.form.clone()] } else { to_rows(&shown) };
            parts.extend(rows.into_iter().map(|form| ParsedRule { form, unknown: unknown.clone(), ..rule.clone() }));
        }
    }
    parts
}

fn families_of(row: &RuleTraffic) -> Vec<IpNet> {
    let has = |is_v4: &bool| row.remotes.iter().any(|block| block.addr().is_ipv4() == *is_v4);
    [true, false].into_iter().filter(has).flat_map(family).collect()
}
