//! Finds the resources that a plan newly exposes to the internet through rules that their groups already had.
//!
//! A member is exposed by a new group, public address, route, ACL entry or listener, or by being new itself. Its
//! packets after the plan are those that reach it and that a group admits, and the same set before the plan is
//! subtracted. Packets that a group newly admits are left out, because they are reported for the group.

use std::collections::BTreeMap;

use ipnet::IpNet;
use packets::PacketSet;

use super::arrival::{ArrivalTracer, PublicMembers, Reach};
use super::index::InventoryIndex;
use super::inventory::{GroupMember, InventoryGroup};
use super::opening::SERVICE_PORTS;
use super::rules::{ParsedRule, Redaction, parse_rules, subtract};
use super::sets::{IpFamily, NON_PUBLIC, to_rows, to_set, with_sources};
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
pub(super) fn unseen_groups<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, InventoryGroup> {
    let mut groups = BTreeMap::new();
    for member in index.places.values().flatten() {
        let is_public = member.has_public_ipv4 == Some(true)
            || member.has_public_ipv6 == Some(true)
            || index.forwarded.contains_key(member.place.as_str());
        if is_public && member.groups.as_ref().is_none_or(|ids| ids.iter().any(|id| index.is_unseen(id))) {
            let label = member.place.clone();
            let unknown = vec![format!("the rules of the groups of {label} that are not in the plan")];
            let group = InventoryGroup { id: label.clone(), label, unknown, ..InventoryGroup::default() };
            groups.insert(member.place.as_str(), group);
        }
    }
    groups
}

/// The result of [`unseen_groups`], unless the inventory tolerates such groups.
pub(super) fn blocking_unseen_groups<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, InventoryGroup> {
    if index.inventory.tolerates_unseen_groups { BTreeMap::new() } else { unseen_groups(index) }
}

/// The members that the plan newly exposes through groups outside the input.
pub(super) fn exposed_through_unseen_groups(index: &InventoryIndex<'_>, prior: &InventoryIndex<'_>) -> Vec<String> {
    let unseen = unseen_groups(index);
    if unseen.is_empty() {
        return Vec::new();
    }
    let labels = find_exposures(index, prior, &unseen).into_iter().map(|exposure| &exposure.group.label);
    labels.filter(|label| unseen.contains_key(label.as_str())).cloned().collect()
}

/// A group whose rules may apply to a member.
struct MemberGroup<'a> {
    group: &'a InventoryGroup,
    /// Whether the member had the group before the plan.
    was_attached: bool,
    /// The packets that get as far as the group.
    reach: Reach,
}

/// Compares the members of a plan with their versions before it.
struct MemberComparison<'a> {
    index: &'a InventoryIndex<'a>,
    prior: &'a InventoryIndex<'a>,
    unseen: &'a BTreeMap<&'a str, InventoryGroup>,
    tracer: ArrivalTracer<'a>,
    prior_tracer: ArrivalTracer<'a>,
    exposures: BTreeMap<&'a str, GroupExposure<'a>>,
}

/// Compares each member with its version before the plan. `unseen` are the results of [`unseen_groups`] that count.
pub(super) fn find_exposures<'a>(
    index: &'a InventoryIndex<'a>,
    prior: &'a InventoryIndex<'a>,
    unseen: &'a BTreeMap<&'a str, InventoryGroup>,
) -> Vec<GroupExposure<'a>> {
    let tracer = ArrivalTracer::of(index);
    let prior_tracer = ArrivalTracer::of(prior);
    let mut comparison = MemberComparison { index, prior, unseen, tracer, prior_tracer, exposures: BTreeMap::new() };
    for place in index.places.keys() {
        if comparison.is_changed(place) {
            comparison.compare(place);
        }
    }
    comparison.exposures.into_values().collect()
}

impl<'a> MemberComparison<'a> {
    fn is_changed(&self, place: &str) -> bool {
        let before = self.prior.interfaces(place);
        let after = self.index.interfaces(place);
        let is_rerouted = |id: &String| self.index.inventory.subnets.get(id) != self.prior.inventory.subnets.get(id);

        after != before
            || after.iter().filter_map(|interface| interface.subnet.as_ref()).any(is_rerouted)
            || self.tracer.forwarded_reach(after, None) != self.prior_tracer.forwarded_reach(before, None)
    }

    /// Records the rules to which the plan newly exposes the member at `place`.
    fn compare(&mut self, place: &'a str) {
        let Self { index, prior, .. } = *self;
        let before = prior.interfaces(place);
        let after = index.interfaces(place);
        let reach = self.tracer.reach(after, PublicMembers::Possible);
        if reach.possible.is_empty() {
            return;
        }

        let reached = reached_before(before, &self.prior_tracer.reach(before, PublicMembers::Possible), after, &reach);
        let old_groups: Vec<&InventoryGroup> = group_ids(before).iter().filter_map(|id| prior.group(id)).collect();
        let old_rules: Vec<ParsedRule<'a>> =
            old_groups.iter().flat_map(|old| parse_rules(prior, old, Direction::In)).collect();
        let admitted_before = to_set(old_rules.iter().filter(|rule| rule.has_known_addresses()).map(|rule| &rule.form));

        for MemberGroup { group, was_attached, reach } in self.groups_of(place, &reach) {
            let rules = parse_rules(index, group, Direction::In);
            // Packets are settled if they got through before, or if they are reported for the group itself.
            let mut settled = if was_attached { reached.clone() } else { reached.intersection(&admitted_before) };
            let stands_for_unseen_groups = group.label == place;
            if !stands_for_unseen_groups {
                settled = settled.union(&newly_admitted(prior, group, &rules));
            }

            let mut parts = Vec::new();
            for rule in rules.iter().filter(|rule| rule.has_addresses()) {
                // A relayed rule admits only the packets of its own listener.
                let is_relayed = index.relayed.get(group.id.as_str()).is_some_and(|relayed| relayed.contains(rule));
                let reach = if is_relayed { &self.tracer.forwarded_reach(after, Some(rule.place)) } else { &reach };
                parts.extend(exposed_parts(place, rule, reach, &settled));
            }
            if parts.is_empty() {
                continue;
            }

            let new_exposure = || GroupExposure { group, rules, members: Vec::new(), redaction: Redaction::default() };
            let exposure = self.exposures.entry(&group.label).or_insert_with(new_exposure);
            exposure.redaction.add(group, &exposure.rules);
            // A difference of sets reveals the rules that were subtracted.
            old_groups.iter().for_each(|old| exposure.redaction.add(old, &old_rules));
            exposure.members.push(ExposedMember { place, interfaces: after.to_vec(), rules: parts });
        }
    }

    fn groups_of(&self, place: &str, reach: &Reach) -> Vec<MemberGroup<'a>> {
        let after = self.index.interfaces(place);
        let ids = group_ids(after);
        let old_ids = group_ids(self.prior.interfaces(place));
        let has_known_groups = after.iter().any(|interface| interface.groups.is_some());
        let member_group = |group: &'a InventoryGroup, reach: &Reach| {
            let was_attached = self.prior.counterpart(group).is_some_and(|old| old_ids.contains(&&old.id));
            MemberGroup { group, was_attached, reach: reach.clone() }
        };

        let known = ids.iter().filter_map(|id| self.index.group(id));
        let mut groups: Vec<MemberGroup<'a>> = known.map(|group| member_group(group, reach)).collect();
        if let Some(group) = self.unseen.get(place) {
            let was_attached =
                has_known_groups && ids.iter().all(|id| !self.index.is_unseen(id) || old_ids.contains(id));
            groups.push(MemberGroup { group, was_attached, reach: reach.clone() });
        } else if !has_known_groups {
            // Any group of the plan may be among the unknown ones. A load balancer's unknown targets are mostly in
            // another stack, so only their most dangerous ports count.
            let forwarded = self.tracer.forwarded_reach(after, None).possible.intersection(&SERVICE_PORTS);
            let possible = self.tracer.direct_reach(after, PublicMembers::Known).possible.union(&forwarded);
            if !possible.is_empty() {
                let reach = Reach { certain: PacketSet::none(), possible };
                groups.extend(self.index.inventory.groups.iter().map(|group| member_group(group, &reach)));
            }
        }
        groups
    }
}

fn group_ids<'a>(interfaces: &[&'a GroupMember]) -> Vec<&'a String> {
    let mut ids: Vec<&String> = interfaces.iter().flat_map(|interface| interface.groups.iter().flatten()).collect();
    ids.sort();
    ids.dedup();
    ids
}

/// The packets that count as having reached a member. An unknown path that the plan leaves alone exposes nothing.
fn reached_before(before: &[&GroupMember], old: &Reach, after: &[&GroupMember], new: &Reach) -> PacketSet {
    let keeps_path = |old: &GroupMember, new: &GroupMember| {
        let becomes_public = (old.has_public_ipv4.is_none() && new.has_public_ipv4 == Some(true))
            || (old.has_public_ipv6.is_none() && new.has_public_ipv6 == Some(true));
        (old.subnet == new.subnet || new.subnet.is_none()) && !becomes_public
    };
    if before.iter().any(|old| after.iter().any(|new| keeps_path(old, new))) {
        old.certain.union(&old.possible.difference(&new.certain))
    } else {
        old.certain.clone()
    }
}

fn newly_admitted(prior: &InventoryIndex<'_>, group: &InventoryGroup, rules: &[ParsedRule<'_>]) -> PacketSet {
    let before = prior.counterpart(group).map(|old| parse_rules(prior, old, Direction::In)).unwrap_or_default();
    to_set(subtract(rules, &before).iter().filter(|rule| rule.has_addresses()).map(|rule| &rule.form))
}

/// The parts of a rule whose public packets reach the member and are not `settled`.
fn exposed_parts<'a>(place: &str, rule: &ParsedRule<'a>, reach: &Reach, settled: &PacketSet) -> Vec<ParsedRule<'a>> {
    let admitted = to_set([&rule.form]);
    let private = admitted.intersection(&NON_PUBLIC);
    let exposed = admitted.difference(&private).difference(settled).intersection(&reach.possible);
    let certain = exposed.intersection(&reach.certain);

    let mut doubtful = rule.clone();
    if rule.unknown.is_none() {
        doubtful.unknown = Some(format!("whether the internet can reach {place}"));
        doubtful.has_unknown_path = true;
    }

    let mut parts = Vec::new();
    for (packets, rule) in [(exposed.difference(&certain), &doubtful), (certain, rule)] {
        // The private blocks are put back on the exposed ports, where they would only be holes in the sources.
        let ports: Vec<_> = to_rows(&packets).iter().map(|row| with_sources(row, families_of(row))).collect();
        let shown = packets.union(&private.intersection(&to_set(&ports)));
        let rows = if shown == admitted { vec![rule.form.clone()] } else { to_rows(&shown) };
        parts.extend(rows.into_iter().map(|form| ParsedRule { form, ..rule.clone() }));
    }
    parts
}

fn families_of(row: &RuleTraffic) -> Vec<IpNet> {
    let is_used = |family: &IpFamily| row.remotes.iter().any(|block| IpFamily::of(block.addr()) == *family);
    IpFamily::BOTH.into_iter().filter(is_used).flat_map(IpFamily::addresses).collect()
}
