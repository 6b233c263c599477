//! Finds the resources that a plan newly exposes to the internet through rules that their groups already had.
//!
//! A member is exposed by a new group, public address, route, ACL entry or listener, or by being new itself. Its
//! packets after the plan are those that reach it and that a group admits, and the same set before the plan is
//! subtracted. Packets that a group newly admits are left out, because they are reported for the group.

use std::cell::OnceCell;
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
use crate::verify::layers::internet::is_internet;

/// Followed by a member's place, this says what is not known about a rule that may or may not expose it.
pub(super) const UNKNOWN_PATH: &str = "whether the internet can reach ";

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
            || index.inventory.launches.unjoined.contains(&member.place)
            || index.forwarded.contains_key(member.place.as_str());
        let may_use_unseen_group = member.groups.as_ref().is_none_or(|ids| ids.iter().any(|id| index.is_unseen(id)));
        if is_public && may_use_unseen_group {
            let label = member.place.clone();
            let unknown = vec![format!("the rules of the groups of {label} that are not in the plan")];
            let group = InventoryGroup { id: label.clone(), label, unknown, ..InventoryGroup::default() };
            groups.insert(member.place.as_str(), group);
        }
    }
    groups
}

/// Whether the unseen groups of the member at `place` make the result unknown, rather than get a note. A public
/// database is too dangerous to pass unchecked.
fn must_see_groups(index: &InventoryIndex<'_>, place: &str) -> bool {
    let is_public = |member: &&GroupMember| member.has_public_ipv4 == Some(true);
    let is_public_database =
        index.inventory.database_ports.contains_key(place) && index.interfaces(place).iter().any(is_public);
    is_public_database || !index.inventory.tolerates_unseen_groups
}

/// The part of [`unseen_groups`] that the inventory does not tolerate.
pub(super) fn blocking_unseen_groups<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, InventoryGroup> {
    unseen_groups(index).into_iter().filter(|(place, _)| must_see_groups(index, place)).collect()
}

/// The members that the plan newly exposes through tolerated groups outside the input.
pub(super) fn exposed_through_unseen_groups(index: &InventoryIndex<'_>, prior: &InventoryIndex<'_>) -> Vec<String> {
    let mut unseen = unseen_groups(index);
    unseen.retain(|place, _| !must_see_groups(index, place));
    if unseen.is_empty() {
        return Vec::new();
    }
    // The placeholder for a member's unseen groups is labelled after that member.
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
    /// The groups that were open before the plan. Only they can expose a member whose groups are unknown, and comparing
    /// each such member with all groups would take quadratic time.
    open_groups: OnceCell<Vec<&'a InventoryGroup>>,
}

/// Compares each member with its version before the plan. `unseen` holds, by member, the placeholders for groups
/// outside the input.
pub(super) fn find_exposures<'a>(
    index: &'a InventoryIndex<'a>,
    prior: &'a InventoryIndex<'a>,
    unseen: &'a BTreeMap<&'a str, InventoryGroup>,
) -> Vec<GroupExposure<'a>> {
    let tracer = ArrivalTracer::of(index);
    let prior_tracer = ArrivalTracer::of(prior);
    let mut comparison = MemberComparison {
        index,
        prior,
        unseen,
        tracer,
        prior_tracer,
        exposures: BTreeMap::new(),
        open_groups: OnceCell::new(),
    };
    for place in index.places.keys() {
        if comparison.is_changed(place) {
            comparison.compare(place);
        }
    }
    comparison.exposures.into_values().collect()
}

impl<'a> MemberComparison<'a> {
    /// Whether the plan changes the member's interfaces, their subnets, or what any listener forwards to them.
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
        let new_reach = self.tracer.reach(after, PublicMembers::Possible);
        if new_reach.possible.is_empty() {
            return;
        }

        let old_reach = self.prior_tracer.reach(before, PublicMembers::Possible);
        let arrived_before = reached_before(before, &old_reach, after, &new_reach);
        let old_groups: Vec<&InventoryGroup> = group_ids(before).iter().filter_map(|id| prior.group(id)).collect();
        let old_rules: Vec<ParsedRule<'a>> =
            old_groups.iter().flat_map(|old| parse_rules(prior, old, Direction::In)).collect();
        let admitted_before = to_set(old_rules.iter().filter(|rule| rule.has_known_addresses()).map(|rule| &rule.form));

        for MemberGroup { group, was_attached, reach: group_reach } in self.groups_of(place, &new_reach) {
            let rules = parse_rules(index, group, Direction::In);
            // If the member already had the group, all packets that reached it before are old. If the group is newly
            // attached, they are old only if one of the old groups also admitted them.
            let old_packets =
                if was_attached { arrived_before.clone() } else { arrived_before.intersection(&admitted_before) };
            let exposed_rules = self.newly_exposed_parts(place, group, &rules, &group_reach, old_packets);
            if exposed_rules.is_empty() {
                continue;
            }

            let exposure = self.exposure_of(group, rules);
            // The old rules were subtracted, so their sensitive values could show, as in "0.0.0.0/0 except X".
            for old in &old_groups {
                exposure.redaction.add(old, &old_rules);
            }
            exposure.members.push(ExposedMember { place, interfaces: after.to_vec(), rules: exposed_rules });
        }
    }

    /// Returns the group's exposure, which is created on first use, with the group's sensitive values marked.
    fn exposure_of(&mut self, group: &'a InventoryGroup, rules: Vec<ParsedRule<'a>>) -> &mut GroupExposure<'a> {
        let new_exposure = || GroupExposure { group, rules, members: Vec::new(), redaction: Redaction::default() };
        let exposure = self.exposures.entry(&group.label).or_insert_with(new_exposure);
        exposure.redaction.add(group, &exposure.rules);
        exposure
    }

    /// Returns the parts of a group's `rules` that reach the member at `place`, without the `ignored` packets.
    fn newly_exposed_parts(
        &self,
        place: &'a str,
        group: &'a InventoryGroup,
        rules: &[ParsedRule<'a>],
        reach: &Reach,
        mut ignored: PacketSet,
    ) -> Vec<ParsedRule<'a>> {
        // What a real group newly admits has its own finding. That does not hold for the placeholder for groups outside
        // the input, which is labelled after its member.
        let is_placeholder = group.label == place;
        if !is_placeholder {
            ignored = ignored.union(&newly_admitted(self.prior, group, rules));
        }

        let interfaces = self.index.interfaces(place);
        let mut parts = Vec::new();
        for rule in rules.iter().filter(|rule| rule.has_addresses()) {
            // A relayed rule stands for the clients of one load balancer listener, so only that path counts.
            let is_relayed = self.index.relayed.get(group.id.as_str()).is_some_and(|relayed| relayed.contains(rule));
            let rule_reach =
                if is_relayed { &self.tracer.forwarded_reach(interfaces, Some(rule.place)) } else { reach };
            parts.extend(exposed_parts(place, rule, rule_reach, &ignored));
        }
        parts
    }

    /// Returns the groups whose rules may apply to the member at `place` after the plan. `reach` holds the packets
    /// that get as far as the member.
    fn groups_of(&self, place: &str, reach: &Reach) -> Vec<MemberGroup<'a>> {
        let interfaces = self.index.interfaces(place);
        let ids = group_ids(interfaces);
        let old_ids = group_ids(self.prior.interfaces(place));
        let has_known_groups = interfaces.iter().any(|interface| interface.groups.is_some());
        let member_group = |group: &'a InventoryGroup, reach: &Reach| {
            let was_attached = self.prior.counterpart(group).is_some_and(|old| old_ids.contains(&&old.id));
            MemberGroup { group, was_attached, reach: reach.clone() }
        };

        let known = ids.iter().filter_map(|id| self.index.group(id));
        let mut groups: Vec<MemberGroup<'a>> = known.map(|group| member_group(group, reach)).collect();
        if let Some(group) = self.unseen.get(place) {
            // This placeholder stands for all of the member's groups that are outside the input.
            let gains_unseen_group = ids.iter().any(|id| self.index.is_unseen(id) && !old_ids.contains(id));
            let was_attached = has_known_groups && !gains_unseen_group;
            groups.push(MemberGroup { group, was_attached, reach: reach.clone() });
        } else if !has_known_groups && !self.is_in_other_stack(place) {
            // Any group of the plan may be among the unknown ones.
            let possible = self.packets_to_unknown_groups(interfaces);
            if !possible.is_empty() {
                let reach = Reach { certain: PacketSet::none(), possible };
                groups.extend(self.open_groups().iter().map(|group| member_group(group, &reach)));
            }
        }
        groups
    }

    fn open_groups(&self) -> &[&'a InventoryGroup] {
        self.open_groups
            .get_or_init(|| self.index.inventory.groups.iter().filter(|group| self.stays_open(group)).collect())
    }

    /// Whether the group admits public packets that it also admitted before the plan.
    fn stays_open(&self, group: &'a InventoryGroup) -> bool {
        let rules = parse_rules(self.index, group, Direction::In);
        let admitted = to_set(rules.iter().filter(|rule| rule.has_addresses()).map(|rule| &rule.form));
        !admitted.difference(&NON_PUBLIC).difference(&newly_admitted(self.prior, group, &rules)).is_empty()
    }

    /// Whether `place` is a listener all of whose untraced paths lead through another stack.
    fn is_in_other_stack(&self, place: &str) -> bool {
        self.index.forwarded.get(place).is_some_and(|paths| paths.iter().all(|path| path.leaves_input))
    }

    /// Returns the packets that may reach interfaces whose groups are unknown. A load balancer's unknown targets are
    /// mostly in another stack, so forwarded packets count only on administration and database ports.
    fn packets_to_unknown_groups(&self, interfaces: &[&'a GroupMember]) -> PacketSet {
        let from_any_listener = self.tracer.forwarded_reach(interfaces, None).possible;
        let direct = self.tracer.direct_reach(interfaces, PublicMembers::Known).possible;
        direct.union(&from_any_listener.intersection(&SERVICE_PORTS))
    }
}

fn group_ids<'a>(interfaces: &[&'a GroupMember]) -> Vec<&'a String> {
    let mut ids: Vec<&String> = interfaces.iter().flat_map(|interface| interface.groups.iter().flatten()).collect();
    ids.sort();
    ids.dedup();
    ids
}

/// The packets that count as having reached a member before the plan, and so are not newly exposed.
fn reached_before(before: &[&GroupMember], old_reach: &Reach, after: &[&GroupMember], new_reach: &Reach) -> PacketSet {
    let is_path_unchanged = before.iter().any(|old| after.iter().any(|new| keeps_path(old, new)));
    if !is_path_unchanged {
        return old_reach.certain.clone();
    }
    // On an unchanged path, packets that may have arrived before are new only if they now certainly arrive.
    let still_uncertain = old_reach.possible.difference(&new_reach.certain);
    old_reach.certain.union(&still_uncertain)
}

/// Whether an interface may keep its subnet, and no address of it goes from unknown (`None`) to public.
fn keeps_path(old: &GroupMember, new: &GroupMember) -> bool {
    let becomes_public = (old.has_public_ipv4.is_none() && new.has_public_ipv4 == Some(true))
        || (old.has_public_ipv6.is_none() && new.has_public_ipv6 == Some(true));
    let may_keep_subnet = old.subnet == new.subnet || new.subnet.is_none();
    may_keep_subnet && !becomes_public
}

fn newly_admitted(prior: &InventoryIndex<'_>, group: &InventoryGroup, rules: &[ParsedRule<'_>]) -> PacketSet {
    let before = prior.counterpart(group).map(|old| parse_rules(prior, old, Direction::In)).unwrap_or_default();
    to_set(subtract(rules, &before).iter().filter(|rule| rule.has_addresses()).map(|rule| &rule.form))
}

/// The parts of a rule whose public packets reach the member and are not `ignored`. Parts that only may reach it are
/// marked as unknown.
fn exposed_parts<'a>(place: &str, rule: &ParsedRule<'a>, reach: &Reach, ignored: &PacketSet) -> Vec<ParsedRule<'a>> {
    let public = to_set([&rule.form]).difference(&NON_PUBLIC);
    let exposed = public.difference(ignored).intersection(&reach.possible);
    let certain = exposed.intersection(&reach.certain);

    let mut doubtful = rule.clone();
    if rule.unknown.is_none() {
        doubtful.unknown = Some(format!("{UNKNOWN_PATH}{place}"));
        doubtful.has_unknown_path = true;
    }

    let mut parts = narrow_rule(&doubtful, &exposed.difference(&certain));
    parts.extend(narrow_rule(rule, &certain));
    parts
}

/// Narrows a rule to some of its public packets. It keeps its private sources on the ports that the internet reaches,
/// so that `0.0.0.0/0` is not shown as a long list of the blocks around the private ranges.
fn narrow_rule<'a>(rule: &ParsedRule<'a>, public: &PacketSet) -> Vec<ParsedRule<'a>> {
    let admitted = to_set([&rule.form]);
    let same_ports: Vec<_> = to_rows(public)
        .iter()
        .filter(|row| is_internet(&row.remotes, &[]))
        .map(|row| with_sources(row, families_of(row)))
        .collect();
    let private = admitted.intersection(&NON_PUBLIC).intersection(&to_set(&same_ports));

    let kept = public.union(&private);
    // A rule that loses nothing keeps its blocks as they were written.
    if kept == admitted {
        return vec![rule.clone()];
    }
    to_rows(&kept).into_iter().map(|form| ParsedRule { form, ..rule.clone() }).collect()
}

/// Narrows the rules of which only some senders reach a member, such as the office that a load balancer admits.
pub(super) fn limit_senders<'a>(rules: &[ParsedRule<'a>], reach: &PacketSet) -> Vec<ParsedRule<'a>> {
    let mut limited = Vec::new();
    for rule in rules {
        let reaching = to_set([&rule.form]).intersection(reach).difference(&NON_PUBLIC);
        if !rule.has_addresses() || to_rows(&reaching).iter().all(|row| is_internet(&row.remotes, &[])) {
            limited.push(rule.clone());
        } else {
            limited.extend(narrow_rule(rule, &reaching));
        }
    }
    limited
}

fn families_of(row: &RuleTraffic) -> Vec<IpNet> {
    let is_used = |family: &IpFamily| row.remotes.iter().any(|block| IpFamily::of(block.addr()) == *family);
    IpFamily::BOTH.into_iter().filter(is_used).flat_map(IpFamily::addresses).collect()
}
