//! The table of resource types in `resource_types.yaml`, and what its rows say about one resource.
//!
//! A row only locates attributes and evaluates conditions. `members` turns that into the members of groups.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;

use crate::verify::exposure::inventory::Addressing;
use crate::verify::terraform::document::{TerraformResource, has_mark, marks_below};
use crate::verify::terraform::reader::{ResourceReader, value_at_path};

pub(super) static TABLE: LazyLock<TypeTable> = LazyLock::new(|| {
    serde_yaml::from_str(include_str!("resource_types.yaml")).expect("invariant: the table of types is valid")
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TypeTable {
    pub(super) types: BTreeMap<String, ResourceType>,
    without_interfaces: Vec<String>,
}

/// One row. The table's header describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ResourceType {
    #[serde(rename = "in")]
    pub(super) block: Option<String>,
    #[serde(default)]
    pub(super) groups: Vec<String>,
    #[serde(default)]
    pub(super) subnets: Vec<String>,
    pub(super) subnet_group: Option<(String, String)>,
    pub(super) cluster: Option<(String, String)>,
    #[serde(default)]
    pub(super) is_task: bool,
    pub(super) public: PublicRule,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum PublicRule {
    Fixed(FixedAddressing),
    Conditional(Conditions),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FixedAddressing {
    #[default]
    Never,
    Always,
    Unknown,
    Subnet,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Conditions {
    #[serde(rename = "if")]
    pub(super) public_if: Vec<String>,
    pub(super) maybe: Vec<String>,
    pub(super) unless: Vec<String>,
    #[serde(rename = "else")]
    pub(super) otherwise: FixedAddressing,
}

/// The names and block indexes that lead to one attribute of one resource.
pub(super) struct AttributePath(Vec<String>);

impl AttributePath {
    pub(super) fn steps(&self) -> Vec<&str> {
        self.0.iter().map(String::as_str).collect()
    }

    fn join(&self, step: &str) -> Self {
        Self([&self.0[..], &[step.to_owned()]].concat())
    }
}

pub(super) fn row_of(item: &TerraformResource) -> Option<&'static ResourceType> {
    TABLE.types.get(&item.kind)
}

/// Whether nothing is known about how a resource uses the groups that it refers to.
pub(super) fn is_unclassified(item: &TerraformResource) -> bool {
    row_of(item).is_none() && !TABLE.without_interfaces.iter().any(|prefix| item.kind.starts_with(prefix))
}

/// Whether any change of a resource may make it public, because no attribute is known to decide that.
pub(super) fn has_unknown_addressing(item: &TerraformResource) -> bool {
    match row_of(item) {
        Some(row) => matches!(row.public, PublicRule::Fixed(FixedAddressing::Unknown)),
        None => is_unclassified(item),
    }
}

/// Splits a condition into its attribute, and the value that it must have if it names one.
pub(super) fn split_condition(condition: &str) -> (&str, Option<&str>) {
    condition.split_once('=').map_or((condition, None), |(attribute, value)| (attribute, Some(value)))
}

/// Whether a value is the `wanted` one. Without that, it must be true or not empty. Some types hold flags as strings.
fn matches_value(value: &Value, wanted: Option<&str>) -> bool {
    match (value, wanted) {
        (Value::Bool(flag), _) => wanted.map_or(*flag, |wanted| wanted.parse() == Ok(*flag)),
        (Value::String(text), Some(wanted)) => text == wanted,
        (Value::String(text), None) => !text.is_empty() && text != "false",
        (Value::Array(elements), None) => !elements.is_empty(),
        _ => false,
    }
}

impl ResourceType {
    /// Returns where a resource has an attribute of this row, in each of its blocks. The value there may be unknown.
    pub(super) fn paths<'a>(
        &self,
        reader: &ResourceReader<'a>,
        item: &'a TerraformResource,
        attribute: &str,
    ) -> Vec<AttributePath> {
        let mut blocks: Vec<&str> = self.block.iter().flat_map(|block| block.split('.')).collect();
        blocks.extend(attribute.split('.'));
        let Some(name) = blocks.pop() else { return Vec::new() };

        let mut parents = vec![AttributePath(Vec::new())];
        for block in blocks {
            parents = parents.iter().flat_map(|parent| blocks_at(reader, item, &parent.join(block))).collect();
        }

        let is_present = |path: &AttributePath| {
            let steps = path.steps();
            // The configuration may set an attribute that the planned values do not mention.
            let is_configured = steps.len() == 1 && reader.is_configured(item, name);
            value_at_path(item, &steps).is_some() || is_unknown(item, &steps) || is_configured
        };
        parents.iter().map(|parent| parent.join(name)).filter(is_present).collect()
    }

    /// Returns whether a resource asks for a public address, or `None` if it leaves that to a template or its subnet.
    pub(super) fn requested_addressing<'a>(
        &self,
        reader: &ResourceReader<'a>,
        item: &'a TerraformResource,
    ) -> Option<Addressing> {
        let fixed = match &self.public {
            PublicRule::Fixed(fixed) => *fixed,
            PublicRule::Conditional(Conditions { public_if, maybe, unless, otherwise }) => {
                match [public_if, maybe, unless].map(|conditions| self.any_holds(reader, item, conditions)) {
                    [Some(true), _, _] => FixedAddressing::Always,
                    [Some(false), Some(false), Some(true)] => FixedAddressing::Never,
                    [Some(false), Some(false), Some(false)] => *otherwise,
                    _ => FixedAddressing::Unknown,
                }
            }
        };

        match fixed {
            FixedAddressing::Never => Some(Addressing::Private),
            FixedAddressing::Always => Some(Addressing::Public),
            FixedAddressing::Unknown => Some(Addressing::Unknown),
            FixedAddressing::Subnet => None,
        }
    }

    /// Returns `None` if the result depends on a value that is known only after the apply.
    fn any_holds<'a>(
        &self,
        reader: &ResourceReader<'a>,
        item: &'a TerraformResource,
        conditions: &[String],
    ) -> Option<bool> {
        let mut holds = Some(false);
        for (attribute, wanted) in conditions.iter().map(|condition| split_condition(condition)) {
            for path in self.paths(reader, item, attribute) {
                let steps = path.steps();
                // A plan omits a whole set of Elastic IPs if it has yet to create one of them.
                let names_new_address =
                    || attribute.ends_with("_ids") && !reader.candidates(item, &steps, &["aws_eip"]).is_empty();
                match value_at_path(item, &steps) {
                    Some(value) if matches_value(value, wanted) => return Some(true),
                    None if names_new_address() => return Some(true),
                    None if reader.is_unknown_and_set_at(item, &steps) => holds = None,
                    _ => {}
                }
            }
        }
        holds
    }

    /// Whether the resource launches instances, whose launch template or subnet may make them public.
    pub(super) fn launches_instances(&self) -> bool {
        let (PublicRule::Fixed(fixed) | PublicRule::Conditional(Conditions { otherwise: fixed, .. })) = &self.public;
        *fixed == FixedAddressing::Subnet
    }

    /// The top-level attributes and blocks that decide what can reach the resource.
    pub(super) fn deciding_attributes(&self) -> impl Iterator<Item = &str> {
        let conditions = match &self.public {
            PublicRule::Fixed(_) => None,
            PublicRule::Conditional(all) => Some(all.public_if.iter().chain(&all.maybe).chain(&all.unless)),
        };
        let paths = self.block.iter().chain(&self.groups).chain(conditions.into_iter().flatten()).chain(&self.subnets);
        paths.filter_map(|path| path.split(['.', '=']).next())
    }
}

fn is_unknown(item: &TerraformResource, steps: &[&str]) -> bool {
    has_mark(steps.iter().fold(&item.unknown, |marks, step| marks_below(marks, step)))
}

/// Returns the path of each block in the list at `list`. One path stands for configured blocks that the plan omits.
fn blocks_at<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource, list: &AttributePath) -> Vec<AttributePath> {
    let steps = list.steps();
    let count = match (value_at_path(item, &steps), &steps[..]) {
        (Some(blocks), _) => blocks.as_array().map_or(0, Vec::len),
        (None, _) if !is_unknown(item, &steps) => 0,
        // A block that the provider fills in by itself is unknown too, but has its default values.
        (None, [name]) => usize::from(reader.has_unknown_blocks(item, name)),
        (None, _) => usize::from(reader.is_unknown_and_set_at(item, &steps)),
    };
    (0..count).map(|index| list.join(&index.to_string())).collect()
}
