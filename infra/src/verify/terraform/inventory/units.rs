//! Merges the plans or states of several configurations, such as the units of Terragrunt, into one inventory.
//!
//! Their addresses already start with the unit's name. AWS ids are global, so a rule, a member or a prefix list of one
//! unit meets the group of another.

use std::collections::BTreeMap;

use super::AllGroups;
use crate::resource::SecurityGroupRule;
use crate::verify::exposure::inventory::{InputGap, Inventory, InventoryGroup};

impl AllGroups {
    /// Adds another unit.
    #[doc(hidden)]
    #[must_use]
    pub fn merge(mut self, mut other: Self) -> Self {
        if let Some((prior, mut other_prior)) = self.inventory.prior.as_mut().zip(other.inventory.prior.take()) {
            // A group's own unit repeats the rules of other units, even while those delete them.
            drop_copies(&mut self.inventory.groups, &other_prior.groups);
            drop_copies(&mut other.inventory.groups, &prior.groups);
            merge_inventory(prior, std::mem::take(&mut *other_prior));
        }
        merge_inventory(&mut self.inventory, other.inventory);
        self.taken = self.taken.max(other.taken);
        self.has_source_files &= other.has_source_files;
        self.notes.extend(other.notes);
        self.unparsed.extend(other.unparsed);
        self
    }
}

fn drop_copies(groups: &mut [InventoryGroup], others: &[InventoryGroup]) {
    let is_same = |one: &SecurityGroupRule, other: &SecurityGroupRule| {
        (one.direction, &one.protocol, one.ports, &one.peer)
            == (other.direction, &other.protocol, other.ports, &other.peer)
    };
    for foreign in others.iter().filter(|group| group.is_foreign) {
        for group in groups.iter_mut().filter(|group| group.id == foreign.id && !group.is_foreign) {
            let inline = format!("{}.", group.label);
            let is_copy = |rule: &SecurityGroupRule| foreign.rules.iter().any(|(_, other)| is_same(rule, other));
            group.rules.retain(|(place, rule)| !(place.starts_with(&inline) && is_copy(rule)));
        }
    }
}

fn merge_inventory(all: &mut Inventory, other: Inventory) {
    let mut groups: BTreeMap<String, InventoryGroup> = BTreeMap::new();
    for mut group in std::mem::take(&mut all.groups).into_iter().chain(other.groups) {
        if let Some(mut more) = groups.remove(&group.id) {
            // The version from the unit that owns the group is kept, with its label and name.
            if group.is_foreign {
                std::mem::swap(&mut group, &mut more);
            }
            group.rules.append(&mut more.rules);
            group.possible_rules.append(&mut more.possible_rules);
            group.unknown.append(&mut more.unknown);
            group.sensitive_peers.append(&mut more.sensitive_peers);
            group.has_sensitive_ports |= more.has_sensitive_ports;
            group.has_sensitive_id |= more.has_sensitive_id;
        }
        groups.insert(group.id.clone(), group);
    }
    all.groups = groups.into_values().collect();

    for (id, subnet) in other.subnets {
        let known = all.subnets.entry(id).or_default();
        known.block = known.block.or(subnet.block);
        known.routes = known.routes.take().or(subnet.routes);
        known.acl = known.acl.take().or(subnet.acl);
    }

    all.members.extend(other.members);
    all.prefix_lists.extend(other.prefix_lists);
    all.own_addresses.extend(other.own_addresses);
    all.locations.extend(other.locations);
    all.looked_up_names.extend(other.looked_up_names);
    all.forwarding.listeners.extend(other.forwarding.listeners);
    all.forwarding.target_groups.extend(other.forwarding.target_groups);
    all.forwarding.registrations.extend(other.forwarding.registrations);
    all.forwarding.places.extend(other.forwarding.places);

    // No waiver accepts a failed plan, so that gap must not be hidden by another.
    if all.gap.is_none() || other.gap == Some(InputGap::Errored) {
        all.gap = other.gap;
    }
}
