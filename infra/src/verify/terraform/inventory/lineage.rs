//! Relates the groups of a plan to those before it, where their ids do not.
//!
//! A shifted `count` recreates groups under other addresses, so a recreated group is recognized by its name. A group
//! that the plan renames or replaces keeps answering to its former names, so that no `denied` row lapses.

use std::collections::{BTreeMap, BTreeSet};

use crate::verify::exposure::inventory::{Inventory, InventoryGroup};

/// Gives each prior group that the plan deletes the label of the new group with its name, as a `moved` block would.
pub(super) fn follow_names(planned: &Inventory, prior: &mut Inventory) {
    let planned_ids: BTreeSet<&String> = planned.groups.iter().map(|group| &group.id).collect();
    let new_label_by_name = labels_by_unique_name(planned.groups.iter().filter(|group| group.is_new));
    let deleted_groups = prior.groups.iter().filter(|group| !planned_ids.contains(&group.id));
    let old_label_by_name = labels_by_unique_name(deleted_groups);
    let moves: BTreeMap<&String, &String> = old_label_by_name
        .iter()
        .filter_map(|(name, old_label)| Some((old_label, new_label_by_name.get(name)?)))
        .collect();
    let reassigned_labels: BTreeSet<&String> = moves.values().copied().collect();

    for group in &mut prior.groups {
        match moves.get(&group.label) {
            Some(&label) if *label == group.label => {}
            Some(&label) => {
                let old_label = std::mem::replace(&mut group.label, label.clone());
                group.aliases.push(old_label);
            }
            // Another group has moved to this label, and labels must stay unique.
            None if reassigned_labels.contains(&group.label) => group.label.push_str(" (deleted)"),
            None => {}
        }
    }
}

/// A name is unique only within a VPC, so names that several groups have are left out.
fn labels_by_unique_name<'a>(groups: impl Iterator<Item = &'a InventoryGroup>) -> BTreeMap<String, String> {
    let mut labels: BTreeMap<&String, Option<&String>> = BTreeMap::new();
    for group in groups.filter(|group| !group.name.is_empty() && !group.is_foreign) {
        labels.entry(&group.name).and_modify(|label| *label = None).or_insert(Some(&group.label));
    }
    labels.into_iter().filter_map(|(name, label)| Some((name.clone(), label?.clone()))).collect()
}

/// Gives each group the id and name of its previous version as aliases.
pub(super) fn keep_former_names(planned: &mut Inventory, prior: &Inventory) {
    let by_label: BTreeMap<&str, &InventoryGroup> = prior.groups.iter().map(|old| (old.label.as_str(), old)).collect();
    for group in &mut planned.groups {
        let Some(old) = by_label.get(group.label.as_str()) else { continue };
        let former = [&old.id, &old.name].into_iter().chain(&old.aliases).filter(|alias| !alias.is_empty());
        group.aliases.extend(former.filter(|alias| **alias != group.id && **alias != group.name).cloned());
    }
}
