//! Merges the plans or states of several configurations, such as the units of Terragrunt, into one inventory.
//!
//! Their addresses already start with the unit's name. AWS ids are global, so a rule, a member or a prefix list of one
//! unit meets the group of another.

use std::collections::BTreeMap;

use super::AllGroups;
use crate::resource::SecurityGroupRule;
use crate::verify::exposure::inventory::{Addressing, InputGap, Inventory, InventoryGroup};

impl AllGroups {
    /// Adds another unit.
    #[must_use]
    pub fn merge(mut self, mut other: Self) -> Self {
        let other_prior = other.inventory.prior.take();
        if let Some(prior) = self.inventory.prior.as_mut()
            && let Some(mut other_prior) = other_prior
        {
            // The unit that owns a group lists the rules of other units inline, even if their plans delete them. Such
            // copies are therefore matched against the other unit's prior rules.
            drop_copies(&mut self.inventory.groups, &other_prior.groups);
            drop_copies(&mut other.inventory.groups, &prior.groups);
            merge_inventory(prior, std::mem::take(&mut *other_prior));
        }
        merge_inventory(&mut self.inventory, other.inventory);
        super::launches::join(&mut self.inventory);
        self.taken = self.taken.max(other.taken);
        self.has_source_files &= other.has_source_files;
        self.notes.extend(other.notes);
        self.unparsed.extend(other.unparsed);
        self
    }
}

/// Drops the inline rules of `groups` that repeat a rule which another unit adds to the group.
fn drop_copies(groups: &mut [InventoryGroup], others: &[InventoryGroup]) {
    let is_same = |rule: &SecurityGroupRule, other: &SecurityGroupRule| {
        (rule.direction, &rule.protocol, rule.ports, &rule.peer)
            == (other.direction, &other.protocol, other.ports, &other.peer)
    };
    // A unit lists a group as foreign if it adds rules to the group without owning it.
    for foreign in others.iter().filter(|group| group.is_foreign) {
        for owned in groups.iter_mut().filter(|group| group.id == foreign.id && !group.is_foreign) {
            let inline_prefix = format!("{}.", owned.label);
            let is_copy = |rule: &SecurityGroupRule| foreign.rules.iter().any(|(_, other)| is_same(rule, other));
            owned.rules.retain(|(place, rule)| {
                let is_inline_copy = place.starts_with(&inline_prefix) && is_copy(rule);
                !is_inline_copy
            });
        }
    }
}

fn merge_inventory(merged: &mut Inventory, other: Inventory) {
    merged.groups = merge_groups(std::mem::take(&mut merged.groups), other.groups);

    for (id, subnet) in other.subnets {
        let known = merged.subnets.entry(id).or_default();
        known.block = known.block.or(subnet.block);
        known.routes = known.routes.take().or(subnet.routes);
        known.acl = known.acl.take().or(subnet.acl);
    }

    merged.members.extend(other.members);
    merged.prefix_lists.extend(other.prefix_lists);
    merged.own_addresses.extend(other.own_addresses);
    merged.locations.extend(other.locations);
    merged.looked_up_names.extend(other.looked_up_names);
    merged.forwarding.listeners.extend(other.forwarding.listeners);
    merged.forwarding.target_groups.extend(other.forwarding.target_groups);
    merged.forwarding.registrations.extend(other.forwarding.registrations);
    merged.forwarding.places.extend(other.forwarding.places);
    merged.forwarding.looked_up_balancers.extend(other.forwarding.looked_up_balancers);
    merged.forwarding.looked_up_target_groups.extend(other.forwarding.looked_up_target_groups);
    merged.launches.templates.extend(other.launches.templates);
    merged.launches.users.extend(other.launches.users);
    merged.launches.unjoined.extend(other.launches.unjoined);
    merged.database_ports.extend(other.database_ports);
    for (id, subnet) in other.launches.subnets {
        // A data source shows a subnet as it was before the plan, so a public address wins.
        let known = merged.launches.subnets.entry(id).or_insert(subnet);
        for (known, other) in [(&mut known.ipv4, subnet.ipv4), (&mut known.ipv6, subnet.ipv6)] {
            *known = if other == Addressing::Public { other } else { known.or(other) };
        }
    }

    // Only one reason for incomplete input is kept. A failed plan takes precedence, because no waiver accepts it.
    if merged.gap.is_none() || other.gap == Some(InputGap::Errored) {
        merged.gap = other.gap;
    }
}

/// Joins the groups of two units. Groups with the same id become one, with the rules of both.
fn merge_groups(first: Vec<InventoryGroup>, second: Vec<InventoryGroup>) -> Vec<InventoryGroup> {
    let mut groups: BTreeMap<String, InventoryGroup> = BTreeMap::new();
    for mut group in first.into_iter().chain(second) {
        if let Some(mut duplicate) = groups.remove(&group.id) {
            // The version from the unit that owns the group is kept, with its label and name.
            if group.is_foreign {
                std::mem::swap(&mut group, &mut duplicate);
            }
            group.rules.append(&mut duplicate.rules);
            group.possible_rules.append(&mut duplicate.possible_rules);
            group.unknown.append(&mut duplicate.unknown);
            group.sensitive_peers.append(&mut duplicate.sensitive_peers);
            group.has_sensitive_ports |= duplicate.has_sensitive_ports;
            group.has_sensitive_id |= duplicate.has_sensitive_id;
        }
        groups.insert(group.id.clone(), group);
    }
    groups.into_values().collect()
}
