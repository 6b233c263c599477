//! Lookup tables over an inventory.
//!
//! They are built once, so that the cost of checking a group does not depend on the size of the inventory.

use std::collections::BTreeMap;

use super::forwarding::{self, ForwardedPath};
use super::inventory::{GroupMember, Inventory, InventoryGroup};
use super::rules::ParsedRule;

/// An inventory with its groups by name and its members by group.
pub(super) struct InventoryIndex<'a> {
    pub(super) inventory: &'a Inventory,
    /// Groups by every word that a policy may use for them.
    named: BTreeMap<&'a str, Vec<&'a InventoryGroup>>,
    members: BTreeMap<&'a str, Vec<&'a GroupMember>>,
    /// The interfaces of each resource, without those about which nothing is known.
    pub(super) places: BTreeMap<&'a str, Vec<&'a GroupMember>>,
    /// The paths through public network load balancers, by the place of their target.
    pub(super) forwarded: BTreeMap<&'a str, Vec<ForwardedPath<'a>>>,
    /// The traffic that each group admits because it admits such a load balancer, by the id of the group.
    pub(super) relayed: BTreeMap<&'a str, Vec<ParsedRule<'a>>>,
}

impl<'a> InventoryIndex<'a> {
    pub(super) fn of(inventory: &'a Inventory) -> Self {
        let mut index = Self {
            inventory,
            named: BTreeMap::new(),
            members: BTreeMap::new(),
            places: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            relayed: BTreeMap::new(),
        };
        for group in &inventory.groups {
            // A policy may name a group by any of these words, and `*` names every group.
            let names = ["*", &group.id, &group.name, &group.label];
            let aliases = group.aliases.iter().map(String::as_str);
            for word in names.into_iter().chain(aliases) {
                index.named.entry(word).or_default().push(group);
            }
        }
        for member in &inventory.members {
            index.add_member(member);
        }

        // Each of these reads the tables that were filled before it.
        index.forwarded = forwarding::find_paths(&index);
        index.relayed = forwarding::relayed_rules(&index);
        index
    }

    /// Files a member under each of its groups, and under its place (AWS id or Terraform address).
    fn add_member(&mut self, member: &'a GroupMember) {
        for id in member.groups.iter().flatten() {
            self.members.entry(id).or_default().push(member);
        }
        if !member.is_placeholder() {
            self.places.entry(&member.place).or_default().push(member);
        }
    }

    /// The groups with this id, name or label; all groups for `*`.
    pub(super) fn named(&self, word: &str) -> &[&'a InventoryGroup] {
        self.named.get(word).map_or(&[], Vec::as_slice)
    }

    pub(super) fn group(&self, id: &str) -> Option<&'a InventoryGroup> {
        self.named(id).iter().copied().find(|group| group.id == id && !group.is_unidentified)
    }

    /// This inventory's version of a group of another one. A group that a plan replaces keeps only its label.
    pub(super) fn counterpart(&self, other: &InventoryGroup) -> Option<&'a InventoryGroup> {
        let is_same =
            |group: &&InventoryGroup| group.label == other.label && !group.has_sensitive_id && !other.has_sensitive_id;
        self.group(&other.id).or_else(|| self.named(&other.label).iter().copied().find(is_same))
    }

    /// The interfaces of a resource.
    pub(super) fn interfaces(&self, place: &str) -> &[&'a GroupMember] {
        self.places.get(place).map_or(&[], Vec::as_slice)
    }

    /// Whether a policy's word names the group with this id, which may be one that is only looked up.
    pub(super) fn is_named(&self, id: &str, word: &str) -> bool {
        word == "*"
            || word == id
            || self.group(id).is_some_and(|group| group.matches_name(word))
            || self.inventory.looked_up_names.get(id).is_some_and(|name| name == word)
    }

    /// Whether the input lacks the group with this id, or has only some of its rules.
    pub(super) fn is_unseen(&self, id: &str) -> bool {
        self.group(id).is_none_or(|group| group.is_foreign)
    }

    /// The configured ports of the databases that use a group.
    pub(super) fn database_ports(&self, group: &str) -> Vec<u16> {
        self.members(group).iter().filter_map(|member| *self.inventory.database_ports.get(&member.place)?).collect()
    }

    /// The members that are known to use a group.
    pub(super) fn members(&self, group: &str) -> &[&'a GroupMember] {
        self.members.get(group).map_or(&[], Vec::as_slice)
    }
}
