//! Reads the state before a plan, and decides whether the plan is complete.
//!
//! A targeted, failed or refresh-only plan omits resources that still exist. They are carried over from the prior
//! state, so that they are checked and do not look deleted.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::verify::exposure::inventory::InputGap;
use crate::verify::terraform::ReadError;
use crate::verify::terraform::document::{
    TerraformJson, TerraformResource, array_items, resource_before, resources_in,
};

/// Returns the managed resources before the plan, under their addresses after any `moved` block.
pub(super) fn read_prior_resources(plan: &Value) -> Result<Vec<TerraformResource>, ReadError> {
    let in_state = resources_in(&plan["prior_state"]["values"], "managed")?;
    let mut by_address: BTreeMap<String, TerraformResource> =
        in_state.into_iter().map(|resource| (resource.address.clone(), resource)).collect();

    // A deposed object is left over from an unfinished replacement, and has the same address as the current one.
    let changes = || array_items(plan, "resource_changes").filter(|change| change.get("deposed").is_none());

    // Drop the old addresses of moved resources, and the addresses at which the plan creates a resource.
    for change in changes() {
        by_address.remove(change["previous_address"].as_str().unwrap_or_default());
        if change["change"]["actions"] == Value::from(vec!["create"]) {
            by_address.remove(change["address"].as_str().unwrap_or_default());
        }
    }

    // A change's own prior values take precedence, but what the state marks as sensitive stays so.
    for mut before in changes().filter_map(resource_before) {
        before.sensitive.extend(by_address.remove(&before.address).into_iter().flat_map(|in_state| in_state.sensitive));
        by_address.insert(before.address.clone(), before);
    }
    Ok(by_address.into_values().collect())
}

/// Adds the prior resources that the plan leaves alone to the document, and returns what the document lacks.
pub(super) fn complete_document(
    json: &Value,
    prior: &[TerraformResource],
    document: &mut TerraformJson,
) -> Option<InputGap> {
    if !document.is_plan {
        return (document.items.is_empty() && document.data.is_empty()).then_some(InputGap::Empty);
    }

    let actions_by_address = planned_actions(json);

    // A `removed` block leaves the resource as it is, but Terraform lists it among the planned ones without values.
    let is_forgotten =
        |address: &str| actions_by_address.get(address).is_some_and(|actions| is_only(actions, "forget"));
    document.items.retain(|item| !is_forgotten(&item.address));

    let planned_addresses: BTreeSet<&str> = document.items.iter().map(|item| item.address.as_str()).collect();
    let mut is_partial = is_visibly_partial(json, &actions_by_address, &planned_addresses);

    // If a complete plan has planned values but no list of changes, those values alone say which resources remain.
    let may_omit_existing = is_partial || planned_addresses.is_empty() || !actions_by_address.is_empty();
    let mut carried_over = Vec::new();
    if may_omit_existing {
        for resource in prior.iter().filter(|resource| !planned_addresses.contains(resource.address.as_str())) {
            let action = actions_by_address.get(resource.address.as_str());
            // A resource that still exists and has no action was left out of the plan.
            is_partial |= action.is_none();
            if action.is_none_or(|actions| actions[0] == "forget") {
                carried_over.push(resource.clone());
            }
        }
    }
    document.items.extend(carried_over);

    if document.is_errored { Some(InputGap::Errored) } else { is_partial.then_some(InputGap::Partial) }
}

/// Returns each managed resource's list of actions, by address.
fn planned_actions(json: &Value) -> BTreeMap<&str, &Value> {
    array_items(json, "resource_changes")
        .filter(|change| change["mode"] == "managed")
        .filter_map(|change| Some((change["address"].as_str()?, &change["change"]["actions"])))
        .collect()
}

/// Whether the plan alone, without the prior state, shows that it is incomplete.
fn is_visibly_partial(json: &Value, actions_by_address: &BTreeMap<&str, &Value>, planned: &BTreeSet<&str>) -> bool {
    let is_removed = |actions: &Value| is_only(actions, "delete") || is_only(actions, "forget");
    let has_deferred_changes = array_items(json, "deferred_changes").next().is_some();
    let lacks_planned_values =
        actions_by_address.iter().any(|(address, actions)| !planned.contains(address) && !is_removed(actions));
    json["complete"] == false || has_deferred_changes || lacks_planned_values
}

/// Whether `action` is the only one in a change's list of `actions`.
fn is_only(actions: &Value, action: &str) -> bool {
    actions[0] == action && actions.get(1).is_none()
}
