//! Answers the data sources that are read only during the apply, if they look up something that the plan knows.
//!
//! `depends_on` defers a data source whenever its dependency changes, and every rule that uses it then looks unknown.
//! These lookups fail unless exactly one resource matches. So if a known resource matches, it is the result.

use std::collections::BTreeMap;

use serde_json::Value;

use super::namesakes::are_apart;
use crate::verify::terraform::document::{TerraformJson, TerraformResource, has_mark};

const TYPES: [&str; 5] = ["aws_security_group", "aws_vpc", "aws_subnet", "aws_eip", "aws_ec2_managed_prefix_list"];
/// The attributes that are both compared as arguments and copied as results.
const ATTRIBUTES: [&str; 9] = [
    "id",
    "name",
    "vpc_id",
    "cidr_block",
    "ipv6_cidr_block",
    "availability_zone",
    "public_ip",
    "private_ip",
    "map_public_ip_on_launch",
];

/// Fills in the omitted attributes of deferred data sources.
pub(super) fn resolve_deferred(document: &mut TerraformJson) {
    for index in 0..document.data.len() {
        let lookup = &document.data[index];
        let is_deferred = has_mark(&lookup.unknown);
        let is_supported = TYPES.contains(&lookup.kind.as_str());
        if !is_deferred || !is_supported {
            continue;
        }

        let Some(target) = unique_match(document, lookup) else { continue };
        let non_sensitive = ATTRIBUTES.into_iter().filter(|name| !target.is_sensitive(&[name]));
        let mut values: BTreeMap<&str, Value> =
            non_sensitive.filter_map(|name| Some((name, target.values.get(name)?.clone()))).collect();
        // A resource's address stands in for its id until it exists.
        if target.text("id").is_none() {
            values.insert("id", target.address.clone().into());
        }

        let lookup = &mut document.data[index];
        for (name, value) in values {
            lookup.values.insert(name.to_owned(), value);
            if let Some(marks) = lookup.unknown.as_object_mut() {
                marks.remove(name);
            }
        }
    }
}

/// Returns the resource or completed data source that `lookup` finds, unless there are none or several.
fn unique_match<'a>(document: &'a TerraformJson, lookup: &TerraformResource) -> Option<&'a TerraformResource> {
    let resolved_lookups = document.data.iter().filter(|resource| !has_mark(&resource.unknown));
    let mut candidates =
        document.items.iter().chain(resolved_lookups).filter(|resource| {
            resource.kind == lookup.kind && matches(lookup, resource) && !are_apart(lookup, resource)
        });
    let target = candidates.next()?;
    // Several matches are still one result if they have the same id, like a resource and its data source.
    let is_unique = candidates.all(|other| other.text("id").is_some() && other.text("id") == target.text("id"));
    is_unique.then_some(target)
}

/// Whether a resource meets all known arguments of a lookup, and these include an id, a name or a tag.
fn matches(lookup: &TerraformResource, resource: &TerraformResource) -> bool {
    let tags = lookup.values.get("tags").and_then(Value::as_object).cloned().unwrap_or_default();
    let filters = lookup.values.get("filter").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);

    // A VPC holds many resources, so a filter on the VPC alone does not identify one.
    let is_specific = lookup.text("id").or_else(|| lookup.text("name")).is_some()
        || !tags.is_empty()
        || filters.iter().any(|filter| filter["name"] != "vpc-id");
    let has_wanted_attributes =
        ATTRIBUTES.iter().all(|name| lookup.text(name).is_none_or(|wanted| resource.text(name) == Some(wanted)));
    let has_wanted_tags = tags.iter().all(|(key, wanted)| tag_value(resource, key) == Some(wanted));
    is_specific
        && has_wanted_attributes
        && has_wanted_tags
        && filters.iter().all(|filter| meets_filter(resource, filter))
}

/// Whether a resource has one of the values that a lookup's `filter` block asks for.
fn meets_filter(resource: &TerraformResource, filter: &Value) -> bool {
    let actual = match filter["name"].as_str().unwrap_or_default() {
        "group-name" | "prefix-list-name" => resource.values.get("name"),
        "vpc-id" if resource.kind != "aws_vpc" => resource.values.get("vpc_id"),
        // Any other filter is supported only for tags. An unsupported one matches nothing.
        name => name.strip_prefix("tag:").and_then(|key| tag_value(resource, key)),
    };
    actual.zip(filter["values"].as_array()).is_some_and(|(actual, wanted)| wanted.contains(actual))
}

fn tag_value<'a>(resource: &'a TerraformResource, key: &str) -> Option<&'a Value> {
    ["tags_all", "tags"].iter().find_map(|name| resource.values.get(*name)?.get(key))
}
