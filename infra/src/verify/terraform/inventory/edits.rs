//! Finds the attribute that a plan changes in a rule, so that a finding can point at its line.
//!
//! Code review tools show a finding beside the diff only if its line is part of that diff. All lines of a new rule are.

use serde_json::Value;

use crate::verify::terraform::document::TerraformResource;

/// The attributes of a rule in any style: first those of its peers, then those of its ports.
const PEERS: [&str; 9] = [
    "cidr_blocks",
    "ipv6_cidr_blocks",
    "cidr_ipv4",
    "cidr_ipv6",
    "prefix_list_ids",
    "prefix_list_id",
    "security_groups",
    "referenced_security_group_id",
    "self",
];
const PORTS: [&str; 4] = ["protocol", "ip_protocol", "from_port", "to_port"];

/// A state has empty values where a plan has null.
fn differs(old: Option<&Value>, new: Option<&Value>) -> bool {
    let is_blank = |value: Option<&Value>| {
        value.is_some_and(|value| {
            value.is_null() || *value == "" || *value == false || value.as_array().is_some_and(Vec::is_empty)
        })
    };
    old != new && !(is_blank(old) && is_blank(new))
}

/// The first attribute in which a rule resource differs from its previous version.
pub(super) fn changed_in_resource(item: &TerraformResource, old: &TerraformResource) -> Option<&'static str> {
    PEERS.into_iter().chain(PORTS).find(|name| differs(old.values.get(*name), item.values.get(*name)))
}

/// Returns the attribute that the plan edits in an inline rule. Such rules have no id, so `block` counts as an edit of
/// a removed block that differs from it only in its peers or only in its ports.
pub(super) fn changed_in_block(block: &Value, planned_blocks: &[Value], old_blocks: &[Value]) -> Option<&'static str> {
    let first_change = |names: &[&'static str], old: &Value, new: &Value| {
        names.iter().copied().find(|name| differs(old.get(name), new.get(name)))
    };
    let is_same_rule =
        |old: &Value, new: &Value| first_change(&PEERS, old, new).is_none() && first_change(&PORTS, old, new).is_none();

    let mut removed = old_blocks.iter().filter(|old| !planned_blocks.iter().any(|new| is_same_rule(old, new)));
    removed.find_map(|old| match (first_change(&PEERS, old, block), first_change(&PORTS, old, block)) {
        (Some(attribute), None) | (None, Some(attribute)) => Some(attribute),
        _ => None,
    })
}
