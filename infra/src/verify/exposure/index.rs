//! Lookup tables over an inventory.
//!
//! They are built once, so that the cost of checking a group does not depend on the size of the inventory.

use std::collections::BTreeMap;

use super::inventory::{GroupMember, Inventory, InventoryGroup};

/// An inventory with its groups by name and its members by group.
pub(super) struct InventoryIndex<'a> {
    pub(super) inventory: &'a Inventory,
    /// Groups by every word that a policy may use for them.
    named: BTreeMap<&'a str, Vec<&'a InventoryGroup>>,
    members: BTreeMap<&'a str, Vec<&'a GroupMember>>,
}

impl<'a> InventoryIndex<'a> {
    pub(super) fn of(inventory: &'a Inventory) -> Self {
        let mut index = Self { inventory, named: BTreeMap::new(), members: BTreeMap::new() };
        for group in &inventory.groups {
            for word in
                ["*", &group.id, &group.name, &group.label].into_iter().chain(group.aliases.iter().map(String::as_str))
            {
                index.named.entry(word).or_default().push(group);
            }
        }
        for member in &inventory.members {
            for id in member.groups.iter().flatten() {
                index.members.entry(id).or_default().push(member);
            }
        }
        index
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

    /// The members that are known to use a group.
    pub(super) fn members(&self, group: &str) -> &[&'a GroupMember] {
        self.members.get(group).map_or(&[], Vec::as_slice)
    }
}
