//! Parses `terraform show -json` into the managed resources of all modules, and the configuration.
//!
//! Only the structure is parsed. Attribute values stay JSON until their resource is translated. A plan omits values
//! that are known only after the apply, which is different from null.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{ReadError, formats};
use crate::resource::Certificate;
use crate::verify::snapshot::SnapshotSource;

/// The limit on module nesting. Terraform has none, but real configurations stay far below this.
pub(super) const MAX_DEPTH: usize = 32;

/// A segment of a module path: the module's name, and its key if it has several instances.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModuleSegment {
    pub(super) name: String,
    pub(super) key: Option<String>,
}

/// One instance of a resource or data source.
#[derive(Debug, Clone)]
pub(super) struct TerraformResource {
    /// The resource's Terraform address, for example `module.machine["a1"].aws_instance.this`.
    pub(super) address: String,
    /// The modules that contain the resource, outermost first.
    pub(super) modules: Vec<ModuleSegment>,
    /// The Terraform resource type, for example `aws_instance`.
    pub(super) kind: String,
    /// The name of the resource block, for example `this`.
    pub(super) name: String,
    is_data: bool,
    /// The `for_each` key, or the `count` index as a string.
    pub(super) key: Option<String>,
    /// The known attribute values.
    pub(super) values: Map<String, Value>,
    /// Trees of the same shape as the values, with `true` for the sensitive ones. A plan has them in two places.
    pub(super) sensitive: Vec<Value>,
    /// A tree with `true` for the values that are known only after the apply; null if the document has none.
    pub(super) unknown: Value,
    /// Whether a plan creates the resource.
    pub(super) is_created: bool,
}

impl TerraformResource {
    /// Stands for any instance of a block in a plan's configuration. Only its constant arguments are known.
    pub(super) fn of_block(address: String, modules: &[ModuleSegment], block: &Value) -> Option<Self> {
        let arguments = block["expressions"].as_object().into_iter().flatten();
        let values = arguments.filter_map(|(name, one)| Some((name.clone(), one.get("constant_value")?.clone())));
        let item = parse_resource(block, &Value::Null, &Value::Object(values.collect()), &Value::Null)?;
        Some(Self { address, modules: modules.to_vec(), ..item })
    }

    /// A string attribute that is known and not empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// A boolean attribute that is known.
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.values.get(name)?.as_bool()
    }

    /// Whether this is a data source rather than a managed resource.
    pub(super) const fn is_data(&self) -> bool {
        self.is_data
    }

    /// Whether the value at a path of names and indexes is sensitive, as a whole or in part.
    pub(super) fn is_sensitive(&self, path: &[&str]) -> bool {
        self.sensitive.iter().any(|marks| has_mark(path.iter().fold(marks, |marks, step| marks_below(marks, step))))
    }
}

/// The marks of an attribute or element. A mark on the whole applies to every part.
pub(super) fn marks_below<'v>(marks: &'v Value, step: &str) -> &'v Value {
    match marks {
        Value::Array(_) => &marks[step.parse().unwrap_or(usize::MAX)],
        Value::Object(_) => &marks[step],
        whole => whole,
    }
}

/// Whether a tree of marks has `true` anywhere.
pub(super) fn has_mark(marks: &Value) -> bool {
    match marks {
        Value::Array(all) => all.iter().any(has_mark),
        Value::Object(all) => all.values().any(has_mark),
        one => *one == true,
    }
}

/// A parsed Terraform plan or state.
#[derive(Debug, Default)]
pub(super) struct TerraformJson {
    /// Whether this is a plan, in which omitted attributes are unknown.
    pub(super) is_plan: bool,
    /// Whether Terraform rather than OpenTofu evidently made the document, so that `.tofu` files played no part.
    pub(super) is_from_terraform: bool,
    /// Whether planning failed.
    pub(super) is_errored: bool,
    /// Whether the plan says that it is incomplete.
    pub(super) is_partial: bool,
    /// The plan's creation time; empty for a state.
    pub(super) timestamp: String,
    /// The planned resources of a plan, or the current resources of a state.
    pub(super) items: Vec<TerraformResource>,
    /// The prior values of the resources that a plan deletes or updates, sorted by address.
    pub(super) superseded: Vec<TerraformResource>,
    /// The root module's configuration; a state has none.
    pub(super) configuration: Option<Value>,
    /// The values of the SSM parameter data sources, by name.
    pub(super) image_parameters: BTreeMap<String, String>,
    /// The data sources. One that is read during the apply has only its planned values.
    pub(super) data: Vec<TerraformResource>,
    /// The root module's variables of a plan.
    pub(super) variables: Value,
    /// The ARN of the certificate that kvctl keeps outside the state.
    pub(super) imported_certificate: Option<String>,
    /// The variable `account` of a plan.
    pub(super) account: Option<String>,
    /// The checksum in the variable `artifact` of a plan.
    pub(super) artifact_sha256: Option<String>,
}

impl TerraformJson {
    pub(super) fn parse(text: &str) -> Result<Self, ReadError> {
        Self::from_json(&mut formats::parse_json(text)?)
    }

    /// Takes the configuration out of `json`, and copies the rest.
    pub(super) fn from_json(json: &mut Value) -> Result<Self, ReadError> {
        let is_plan = json.get("planned_values").is_some();
        let values = &json[if is_plan { "planned_values" } else { "values" }];
        let mut items = resources_in(values, "managed")?;

        let mut data = data_sources(json, values)?;
        add_marks(json, items.iter_mut().chain(&mut data));

        let superseded = superseded_resources(json);

        let timestamp = json.get("timestamp").and_then(Value::as_str).unwrap_or_default().to_owned();
        let text = |path: &str| json.pointer(path).and_then(Value::as_str).map(str::to_owned);
        let account = text("/variables/account/value");
        let artifact_sha256 = text("/variables/artifact/value/sha256");
        let imported_certificate = values["outputs"][Certificate::IMPORTED_OUTPUT]["value"].as_str().map(str::to_owned);
        let image_parameters = ssm_parameters(&data).collect();
        let is_from_terraform = is_written_by_terraform(json, values);

        let configuration = json.pointer_mut("/configuration/root_module").map(Value::take);
        Ok(Self {
            is_plan,
            is_from_terraform,
            is_errored: json["errored"] == true,
            is_partial: json["complete"] == false,
            timestamp,
            items,
            superseded,
            configuration,
            image_parameters,
            data,
            variables: json["variables"].clone(),
            imported_certificate,
            account,
            artifact_sha256,
        })
    }

    pub(super) const fn source(&self) -> SnapshotSource {
        if self.is_plan { SnapshotSource::TerraformPlan } else { SnapshotSource::TerraformState }
    }

    /// The version of a resource before the plan, if the plan updates or replaces it.
    pub(super) fn previous(&self, item: &TerraformResource) -> Option<&TerraformResource> {
        let at = self.superseded.partition_point(|old| old.address < item.address);
        self.superseded.get(at).filter(|old| old.address == item.address)
    }

    /// Returns the prior values of the resources that a plan deletes or updates, as a state document.
    pub(super) fn superseded_state(&self) -> Self {
        Self { items: self.superseded.clone(), ..Self::default() }
    }
}

/// Whether the AWS provider comes from this registry. Each tool has its own.
fn uses_registry(module: &Value, registry: &str) -> bool {
    let provider = format!("{registry}/hashicorp/aws");
    array_items(module, "resources").any(|one| one["provider_name"] == provider)
        || array_items(module, "child_modules").any(|child| uses_registry(child, registry))
}

/// Returns each data source once, sorted by address.
fn data_sources(json: &Value, values: &Value) -> Result<Vec<TerraformResource>, ReadError> {
    // Data sources are listed in the prior state and in the values. The latter come last, so they take precedence.
    let prior_data = resources_in(&json["prior_state"]["values"], "data")?;
    let mut data_by_address = BTreeMap::new();
    for resource in prior_data.into_iter().chain(resources_in(values, "data")?) {
        data_by_address.insert(resource.address.clone(), resource);
    }
    Ok(data_by_address.into_values().collect())
}

/// Returns the old versions of the resources that a plan deletes or updates.
fn superseded_resources(json: &Value) -> Vec<TerraformResource> {
    let is_superseded = |resource: &&Value| {
        array_items(&resource["change"], "actions").any(|action| action == "delete" || action == "update")
    };
    let mut superseded: Vec<TerraformResource> =
        array_items(json, "resource_changes").filter(is_superseded).filter_map(resource_before).collect();
    // `previous` finds these by binary search.
    superseded.sort_by(|resource, other| resource.address.cmp(&other.address));

    superseded
}

/// Returns the name and the value of each SSM parameter that a data source reads in plain text.
fn ssm_parameters(data: &[TerraformResource]) -> impl Iterator<Item = (String, String)> {
    let parameter = |resource: &TerraformResource| {
        Some((resource.text("name")?.to_owned(), resource.text("insecure_value")?.to_owned()))
    };
    data.iter().filter(|resource| resource.kind == "aws_ssm_parameter").filter_map(parameter)
}

/// Whether Terraform, rather than OpenTofu, wrote the document. `values` are its planned or current values.
fn is_written_by_terraform(json: &Value, values: &Value) -> bool {
    // Only Terraform writes `complete`, and only since 1.8. Before that, the provider's registry shows the tool.
    let uses = |registry| uses_registry(&values["root_module"], registry);
    !uses("registry.opentofu.org") && (json.get("complete").is_some() || uses("registry.terraform.io"))
}

/// Adds what a plan's changes mark as sensitive, unknown or created.
fn add_marks<'a>(plan: &Value, items: impl Iterator<Item = &'a mut TerraformResource>) {
    // A deposed object is the old half of a replacement, and shares its address with the current one.
    let current = array_items(plan, "resource_changes").filter(|resource| resource.get("deposed").is_none());
    let changes: BTreeMap<&str, &Value> =
        current.filter_map(|resource| Some((resource["address"].as_str()?, &resource["change"]))).collect();
    for item in items {
        let Some(change) = changes.get(item.address.as_str()) else { continue };
        item.sensitive.extend(change.get("after_sensitive").filter(|marks| has_mark(marks)).cloned());
        item.unknown = change["after_unknown"].clone();
        item.is_created = array_items(change, "actions").any(|action| action == "create");
        normalize_unknown_values(&mut item.values, &item.unknown);
    }
}

/// Rewrites unknown values as version 1 of the plan format shows them: an attribute is omitted, and a list element is
/// null. `marks` has the shape of `values`, with `true` for each unknown value.
fn normalize_unknown_values(values: &mut Map<String, Value>, marks: &Value) {
    values.retain(|name, value| {
        let is_unknown = value.is_null() && marks[name] == true;
        !is_unknown
    });
    for (name, value) in values {
        let Value::Array(elements) = value else { continue };
        let Value::Array(element_marks) = &marks[name] else { continue };
        for (element, block_marks) in elements.iter_mut().zip(element_marks) {
            if let Some(block) = element.as_object_mut() {
                normalize_unknown_values(block, block_marks);
            }
        }

        let lacks_unknown_elements = elements.len() < element_marks.len() && element_marks.contains(&Value::Bool(true));
        if lacks_unknown_elements {
            elements.resize(element_marks.len(), Value::Null);
        }
    }
}

/// Returns the resources of one mode, `managed` or `data`, in all modules of planned or stated values.
pub(super) fn resources_in(values: &Value, mode: &str) -> Result<Vec<TerraformResource>, ReadError> {
    let mut items = Vec::new();
    collect_resources(&values["root_module"], mode, 0, &mut items)?;
    Ok(items)
}

/// Appends the resources of a module and its descendants whose `mode` is the given one, `managed` or `data`. A
/// resource without an address, type or name makes the whole document unreadable.
fn collect_resources(
    module: &Value,
    mode: &str,
    depth: usize,
    items: &mut Vec<TerraformResource>,
) -> Result<(), ReadError> {
    if depth > MAX_DEPTH {
        return Err(ReadError::TooDeep);
    }

    let has_mode = |resource: &&Value| resource.get("mode").is_none_or(|found| found == mode);
    for resource in array_items(module, "resources").filter(has_mode) {
        let item = parse_resource(resource, &module["address"], &resource["values"], &resource["sensitive_values"]);
        items.push(item.ok_or(ReadError::NoResources)?);
    }
    array_items(module, "child_modules").try_for_each(|child| collect_resources(child, mode, depth + 1, items))
}

pub(super) fn array_items<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value.get(name).and_then(Value::as_array).into_iter().flatten()
}

/// Returns `None` if the address, type or name is missing. `sensitive` mirrors `values`, with `true` for each secret.
fn parse_resource(resource: &Value, module: &Value, values: &Value, sensitive: &Value) -> Option<TerraformResource> {
    let text = |name: &str| resource.get(name).and_then(Value::as_str).map(str::to_owned);
    let key = match resource.get("index") {
        Some(Value::String(key)) => Some(key.clone()),
        Some(Value::Number(number)) => Some(number.to_string()),
        _ => None,
    };

    // In a state of format 0.1, an address may lack its module and its index.
    let mut address = text("address")?;
    let module = module.as_str().unwrap_or_default();
    if !module.is_empty() && !address.starts_with("module.") {
        address = format!("{module}.{address}");
    }
    if key.is_some() && !address.ends_with(']') {
        address = format!("{address}[{}]", resource["index"]);
    }

    Some(TerraformResource {
        address,
        modules: parse_module_path(module),
        kind: text("type")?,
        name: text("name")?,
        is_data: resource["mode"] == "data",
        key,
        values: values.as_object().cloned().unwrap_or_default(),
        sensitive: if has_mark(sensitive) { vec![sensitive.clone()] } else { Vec::new() },
        unknown: Value::Null,
        is_created: false,
    })
}

/// Returns a managed resource as it is before a change, if it exists then.
pub(super) fn resource_before(resource: &Value) -> Option<TerraformResource> {
    let change = &resource["change"];
    let before = change.get("before").filter(|before| before.is_object() && resource["mode"] == "managed")?;
    let mut item = parse_resource(resource, &resource["module_address"], before, &change["before_sensitive"])?;
    // Terraform hides the old value too if only the new one is marked.
    item.sensitive.extend(change.get("after_sensitive").filter(|marks| has_mark(marks)).cloned());
    Some(item)
}

/// Parses a module path such as `module.a["x"].module.b[0]`.
pub(super) fn parse_module_path(address: &str) -> Vec<ModuleSegment> {
    let mut parts = split_traversal(address).into_iter();
    let mut steps = Vec::new();
    while let Some(word) = parts.next() {
        match word {
            TraversalSegment::Name("module") => {
                if let Some(TraversalSegment::Name(name)) = parts.next() {
                    steps.push(ModuleSegment { name: name.to_owned(), key: None });
                }
            }
            TraversalSegment::Key(key) => {
                if let Some(last) = steps.last_mut() {
                    last.key = Some(key);
                }
            }
            TraversalSegment::Name(_) => break,
        }
    }
    steps
}

/// A segment of an HCL traversal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TraversalSegment<'a> {
    /// An identifier between dots.
    Name(&'a str),
    /// An index in brackets, without its quotes.
    Key(String),
}

/// Splits a traversal: `aws_subnet.a["x.y"].id` gives name, name, key, name.
pub(super) fn split_traversal(traversal: &str) -> Vec<TraversalSegment<'_>> {
    let mut parts = Vec::new();
    let mut rest = traversal;
    while !rest.is_empty() {
        if let Some(inside) = rest.strip_prefix("[\"") {
            let end = closing_quote(inside);
            parts.push(TraversalSegment::Key(inside[..end].replace("\\\"", "\"")));
            rest = inside.get(end + "\"]".len()..).unwrap_or_default();
        } else if let Some(inside) = rest.strip_prefix('[') {
            let (key, after) = inside.split_once(']').unwrap_or((inside, ""));
            parts.push(TraversalSegment::Key(key.to_owned()));
            rest = after;
        } else {
            let end = rest.find(['.', '[']).unwrap_or(rest.len());
            if end > 0 {
                parts.push(TraversalSegment::Name(&rest[..end]));
            }
            rest = &rest[end..];
        }
        rest = rest.strip_prefix('.').unwrap_or(rest);
    }
    parts
}

/// Returns the offset of the first unescaped quote, or the length of `text` if there is none.
fn closing_quote(text: &str) -> usize {
    let mut escaped = false;
    for (at, letter) in text.char_indices() {
        match letter {
            '"' if !escaped => return at,
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_traversals() {
        let key = |key: &str| TraversalSegment::Key(key.to_owned());
        for (text, parts) in [
            (
                "aws_vpc.main.id",
                vec![TraversalSegment::Name("aws_vpc"), TraversalSegment::Name("main"), TraversalSegment::Name("id")],
            ),
            (
                r#"aws_subnet.a["x.y"].id"#,
                vec![
                    TraversalSegment::Name("aws_subnet"),
                    TraversalSegment::Name("a"),
                    key("x.y"),
                    TraversalSegment::Name("id"),
                ],
            ),
            ("each.value[0]", vec![TraversalSegment::Name("each"), TraversalSegment::Name("value"), key("0")]),
            (r#"a["q\"q"]"#, vec![TraversalSegment::Name("a"), key("q\"q")]),
            (r#"a["open"#, vec![TraversalSegment::Name("a"), key("open")]),
            ("a[open", vec![TraversalSegment::Name("a"), key("open")]),
            ("", vec![]),
            ("..", vec![]),
        ] {
            assert_eq!(split_traversal(text), parts, "{text}");
        }
    }

    #[test]
    fn parses_module_paths() {
        let step = |name: &str, key: Option<&str>| ModuleSegment { name: name.to_owned(), key: key.map(str::to_owned) };
        assert_eq!(parse_module_path(r#"module.a["x"].module.b[0]"#), [step("a", Some("x")), step("b", Some("0"))]);
        assert_eq!(parse_module_path("module.a"), [step("a", None)]);
        assert_eq!(parse_module_path(""), []);
    }
}
