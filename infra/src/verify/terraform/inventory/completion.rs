//! Fills the values that a plan omits from a rule with what the source says about them.
//!
//! An id becomes the address of its resource, and an IP address that the plan creates becomes its Terraform reference.
//! Whatever cannot be evaluated stays omitted.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::verify::exposure::inventory::OwnAddress;
use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::filters::{LEGACY_RULE_ATTRIBUTES, normalize_protocol};
use crate::verify::terraform::source::{Evaluator, NestedBlock, PartialValue};

/// Resource types whose CIDR blocks belong to a VPC.
const NETWORK_TYPES: [&str; 6] = [
    "aws_vpc",
    "aws_subnet",
    "aws_default_vpc",
    "aws_default_subnet",
    "aws_vpc_ipv4_cidr_block_association",
    "aws_vpc_ipv6_cidr_block_association",
];

/// Completes rules, and collects the plan's own addresses that they name.
pub(super) struct RuleCompletion<'a> {
    pub(super) evaluator: Option<&'a Evaluator<'a>>,
    pub(super) own_addresses: BTreeMap<String, OwnAddress>,
}

/// Whether a plan omits an attribute or one of its elements.
pub(super) fn is_omitted(values: &Value, name: &str) -> bool {
    values.get(name).is_none_or(|value| value.as_array().is_some_and(|all| all.contains(&Value::Null)))
}

impl RuleCompletion<'_> {
    /// The values of a resource, with these attributes filled in where possible.
    pub(super) fn resource(&mut self, item: &TerraformResource, names: &[&str]) -> Value {
        let mut values = Value::Object(item.values.clone());
        for name in names {
            if is_omitted(&values, name)
                && let Some(value) = self.evaluator.and_then(|evaluator| evaluator.attribute(item, name))
            {
                self.fill(&mut values, name, &value);
            }
        }
        values
    }

    /// These attributes of the blocks that a resource without planned values has in the source, or else as constants.
    pub(super) fn written_blocks(&mut self, item: &TerraformResource, block: &str, names: &[&str]) -> Vec<Value> {
        let Some(written) = self.evaluator.and_then(|evaluator| evaluator.nested_blocks(item, block)) else {
            return item.values.get(block).and_then(Value::as_array).cloned().unwrap_or_default();
        };
        let mut all = vec![serde_json::json!({}); written.len()];
        for (values, block) in all.iter_mut().zip(&written) {
            for name in names {
                self.fill(values, name, block.attributes.get(*name).unwrap_or(&PartialValue::Null));
            }
        }
        all
    }

    /// Completes an inline rule from the blocks in the source that fit it, and returns the offset of the best one, or
    /// of its `changed` attribute.
    ///
    /// A plan lists blocks in another order than the source, and one unknown block may stand for several. If it is not
    /// certain which blocks are meant, the rule stays as it is.
    pub(super) fn inline_rule(
        &mut self,
        planned: &Value,
        written: &[NestedBlock],
        changed: Option<&str>,
    ) -> (Vec<Value>, Option<usize>) {
        let candidates: Vec<(&NestedBlock, bool)> =
            written.iter().filter_map(|one| Some((one, fits(planned, one)?))).collect();
        let position =
            |block: &NestedBlock| changed.and_then(|name| block.attribute_offsets.get(name).copied()).or(block.offset);
        let offset = candidates.iter().min_by_key(|(_, is_sure)| !is_sure).and_then(|(block, _)| position(block));

        if candidates.is_empty() || (candidates.len() > 1 && candidates.iter().any(|(_, is_sure)| !is_sure)) {
            return (vec![planned.clone()], offset);
        }

        let mut all = Vec::new();
        for (block, _) in candidates {
            let mut values = planned.clone();
            // A block that may not exist limits the ports of the worst case, but opens nothing for certain.
            let names = LEGACY_RULE_ATTRIBUTES.iter().chain(&["security_groups", "self"]);
            // The first three names are the protocol and the two ports.
            for name in names.take(if block.exists { usize::MAX } else { 3 }).filter(|name| is_omitted(planned, name)) {
                self.fill(&mut values, name, block.attributes.get(*name).unwrap_or(&PartialValue::Null));
            }
            all.push(values);
        }

        all.dedup();
        (all, offset)
    }

    fn fill(&mut self, values: &mut Value, name: &str, value: &PartialValue) {
        let (Some(values), Some(mut value)) = (values.as_object_mut(), self.convert(value)) else { return };
        // The elements that the plan knows are kept, whatever the source says.
        if let Some(Value::Array(known)) = values.get(name) {
            let Some(all) = value.as_array_mut().filter(|all| all.len() == known.len()) else { return };
            all.extend(known.iter().filter(|one| !one.is_null()).cloned());
        }
        values.insert(name.to_owned(), value);
    }

    /// Converts a value to JSON, with null for the unknown elements of a list.
    pub(super) fn convert(&mut self, value: &PartialValue) -> Option<Value> {
        match value {
            PartialValue::Null => Some(Value::Null),
            PartialValue::List(items, _) => {
                Some(items.iter().map(|one| self.convert(one).unwrap_or_default()).collect())
            }
            _ => value.known_text().or_else(|| self.name_placeholder(value)).map(Value::String),
        }
    }

    fn name_placeholder(&mut self, value: &PartialValue) -> Option<String> {
        let (number, attribute, suffix) = value.as_placeholder()?;
        let item = self.evaluator?.resource(number)?;
        let name = format!("{}.{attribute}", item.address);
        let is_network = NETWORK_TYPES.contains(&item.kind.as_str());
        let (is_public, is_v4) = match (attribute, suffix) {
            ("id", "") => return Some(item.address.clone()),
            ("default_security_group_id", "") => return Some(name),
            ("public_ip", "/32") => (true, true),
            ("prefix_list_id", "") if item.kind == "aws_vpc_endpoint" => (true, true),
            ("private_ip", "/32") => (false, true),
            ("cidr_block", "") if is_network => (false, true),
            ("ipv6_cidr_block", "") if is_network => (true, false),
            _ => return None,
        };
        self.own_addresses.insert(name.clone(), OwnAddress { is_public, is_v4 });
        Some(name)
    }
}

/// Compares a block with the values that the plan knows. Returns `None` if they differ, or else whether all of them
/// could be compared.
fn fits(planned: &Value, block: &NestedBlock) -> Option<bool> {
    let mut is_sure = true;
    for name in LEGACY_RULE_ATTRIBUTES.iter().filter(|name| !is_omitted(planned, name)) {
        let normalize = |text: String| if *name == "protocol" { normalize_protocol(&text) } else { text };
        let known = planned[name].as_array().map_or(std::slice::from_ref(&planned[name]), Vec::as_slice);
        let known = known.iter().filter(|one| !one.is_null());
        let known: BTreeSet<String> =
            known.map(|one| normalize(one.as_str().map_or_else(|| one.to_string(), str::to_owned))).collect();
        let written = match block.attributes.get(*name) {
            None | Some(PartialValue::Null) => &[][..],
            Some(PartialValue::List(items, _)) => items.as_slice(),
            Some(one) => std::slice::from_ref(one),
        };
        if known.is_empty() && written.iter().any(|one| one.as_placeholder().is_some()) {
            return None;
        }
        match written.iter().map(|one| one.known_text().map(normalize)).collect::<Option<BTreeSet<String>>>() {
            Some(written) if written != known => return None,
            Some(_) => {}
            None => is_sure = false,
        }
    }
    Some(is_sure)
}
