//! Relates the groups of a plan to those before it, where their ids do not.
//!
//! A group that the plan renames or replaces keeps answering to its former names, so that no `denied` row lapses.

use std::collections::BTreeMap;

use crate::verify::exposure::inventory::{Inventory, InventoryGroup};

/// Gives each group the id and name of its previous version as aliases.
pub(super) fn keep_former_names(planned: &mut Inventory, prior: &Inventory) {
    let by_label: BTreeMap<&str, &InventoryGroup> = prior.groups.iter().map(|old| (old.label.as_str(), old)).collect();
    for group in &mut planned.groups {
        let Some(old) = by_label.get(group.label.as_str()) else { continue };
        let former = [&old.id, &old.name].into_iter().filter(|word| !word.is_empty());
        group.aliases.extend(former.filter(|word| **word != group.id && **word != group.name).cloned());
    }
}
