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

    /// Returns the attributes `names` of each nested `block` of a resource that the plan lacks. They are evaluated in
    /// the source if possible; otherwise only the constants in the plan's configuration are known.
    pub(super) fn written_blocks(&mut self, item: &TerraformResource, block: &str, names: &[&str]) -> Vec<Value> {
        let Some(written) = self.evaluator.and_then(|evaluator| evaluator.nested_blocks(item, block)) else {
            return item.values.get(block).and_then(Value::as_array).cloned().unwrap_or_default();
        };
        let mut completed = vec![serde_json::json!({}); written.len()];
        for (values, instance) in completed.iter_mut().zip(&written) {
            for name in names {
                self.fill(values, name, instance.attributes.get(*name).unwrap_or(&PartialValue::Null));
            }
        }
        completed
    }

    /// Returns one completed copy of the `planned` inline rule for each `written` block of the source that fits it.
    /// Also returns the source offset of the best fit, or of its `changed` attribute.
    ///
    /// A plan lists blocks in another order than the source, and one unknown block may stand for several. If it is not
    /// certain which blocks are meant, the rule stays as it is.
    pub(super) fn inline_rule(
        &mut self,
        planned: &Value,
        written: &[NestedBlock],
        changed: Option<&str>,
    ) -> (Vec<Value>, Option<usize>) {
        let candidates: Vec<(&NestedBlock, BlockMatch)> = written
            .iter()
            .map(|block| (block, match_block(planned, block)))
            .filter(|(_, fit)| *fit != BlockMatch::Different)
            .collect();
        let position =
            |block: &NestedBlock| changed.and_then(|name| block.attribute_offsets.get(name).copied()).or(block.offset);
        let best_match = candidates.iter().min_by_key(|(_, fit)| *fit);
        let offset = best_match.and_then(|(block, _)| position(block));

        let is_ambiguous = candidates.len() > 1 && candidates.iter().any(|(_, fit)| *fit == BlockMatch::Possible);
        if candidates.is_empty() || is_ambiguous {
            return (vec![planned.clone()], offset);
        }

        let mut completed: Vec<Value> =
            candidates.iter().map(|(block, _)| self.fill_from_block(planned, block)).collect();
        completed.dedup();
        (completed, offset)
    }

    /// Returns a copy of the `planned` inline rule, with its omitted attributes taken from a `block` of the source.
    fn fill_from_block(&mut self, planned: &Value, block: &NestedBlock) -> Value {
        let mut values = planned.clone();
        // A block that may not exist limits the ports of the worst case, but opens nothing for certain.
        let names = if block.exists {
            [LEGACY_RULE_ATTRIBUTES, &["security_groups", "self"]].concat()
        } else {
            vec!["protocol", "from_port", "to_port"]
        };
        for name in names.iter().filter(|name| is_omitted(planned, name)) {
            self.fill(&mut values, name, block.attributes.get(*name).unwrap_or(&PartialValue::Null));
        }
        values
    }

    /// Sets the attribute `name` to the `value` that the source gives it, unless that is unknown too.
    fn fill(&mut self, values: &mut Value, name: &str, value: &PartialValue) {
        let Some(mut value) = self.convert(value) else { return };
        let Some(values) = values.as_object_mut() else { return };

        // If the plan has a partly known list, a source list of another length contradicts it and is ignored. Otherwise
        // the plan's known elements are appended, so that the source cannot hide any of them.
        if let Some(Value::Array(known)) = values.get(name) {
            let Some(elements) = value.as_array_mut().filter(|elements| elements.len() == known.len()) else { return };
            elements.extend(known.iter().filter(|element| !element.is_null()).cloned());
        }
        values.insert(name.to_owned(), value);
    }

    /// Converts a value to JSON, with null for the unknown elements of a list.
    pub(super) fn convert(&mut self, value: &PartialValue) -> Option<Value> {
        match value {
            PartialValue::Null => Some(Value::Null),
            PartialValue::List(items, _) => {
                Some(items.iter().map(|item| self.convert(item).unwrap_or_default()).collect())
            }
            _ => value.known_text().or_else(|| self.name_placeholder(value)).map(Value::String),
        }
    }

    /// Names the id or address that a placeholder stands for, and records an address as one of the plan's own.
    fn name_placeholder(&mut self, value: &PartialValue) -> Option<String> {
        let (number, attribute, suffix) = value.as_placeholder()?;
        let item = self.evaluator?.resource(number)?;
        let name = format!("{}.{attribute}", item.address);
        let is_network = NETWORK_TYPES.contains(&item.kind.as_str());
        // The suffix is the text after the placeholder, such as `/32` in `"${aws_eip.nat.public_ip}/32"`.
        let address = match (attribute, suffix) {
            ("id", "") => return Some(item.address.clone()),
            ("default_security_group_id", "") => return Some(name),
            ("public_ip", "/32") => OwnAddress { is_public: true, is_v4: true },
            ("prefix_list_id", "") if item.kind == "aws_vpc_endpoint" => OwnAddress { is_public: true, is_v4: true },
            ("private_ip", "/32") => OwnAddress { is_public: false, is_v4: true },
            ("cidr_block", "") if is_network => OwnAddress { is_public: false, is_v4: true },
            ("ipv6_cidr_block", "") if is_network => OwnAddress { is_public: true, is_v4: false },
            _ => return None,
        };
        self.own_addresses.insert(name.clone(), address);
        Some(name)
    }
}

/// How well a block of the source matches a planned rule, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BlockMatch {
    Certain,
    /// No value differs, but some could not be evaluated.
    Possible,
    Different,
}

/// Compares a block of the source with the known values of a planned rule. The match is only `Possible` if nothing
/// differs but some of the block's values are unknown.
fn match_block(planned: &Value, block: &NestedBlock) -> BlockMatch {
    let mut fit = BlockMatch::Certain;
    for name in LEGACY_RULE_ATTRIBUTES.iter().filter(|name| !is_omitted(planned, name)) {
        let normalize = |text: String| if *name == "protocol" { normalize_protocol(&text) } else { text };
        let in_plan: BTreeSet<String> = known_texts(&planned[name]).map(normalize).collect();
        let in_source = match block.attributes.get(*name) {
            None | Some(PartialValue::Null) => &[][..],
            Some(PartialValue::List(items, _)) => items.as_slice(),
            Some(value) => std::slice::from_ref(value),
        };

        // A placeholder stands for an id or an address, so it cannot match an attribute that the plan leaves empty.
        if in_plan.is_empty() && in_source.iter().any(|value| value.as_placeholder().is_some()) {
            return BlockMatch::Different;
        }
        let source_texts: Option<BTreeSet<String>> =
            in_source.iter().map(|value| value.known_text().map(normalize)).collect();
        match source_texts {
            Some(texts) if texts != in_plan => return BlockMatch::Different,
            Some(_) => {}
            None => fit = BlockMatch::Possible,
        }
    }
    fit
}

/// Returns a planned scalar, or the elements of a planned list, as text. Nulls are left out.
fn known_texts(value: &Value) -> impl Iterator<Item = String> {
    let to_text = |element: &Value| element.as_str().map_or_else(|| element.to_string(), str::to_owned);
    let elements = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    elements.iter().filter(|element| !element.is_null()).map(to_text)
}
