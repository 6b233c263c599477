//! Resolves references that are unknown before the apply, by following expressions through the configuration.
//!
//! A plan's JSON lists what each expression refers to, but not how. `each.key`, `each.value`, constants, module
//! variables and outputs are followed; locals are not in the JSON. An uncertain reference is reported as unknown,
//! because a guess could make a broken network look right. [`KEY_RESOLVED_EXPRESSIONS`] lists the expressions that
//! index by a local but can be resolved from the resource's own key. If the source is available, it is asked first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use super::document::{
    ModuleSegment, TerraformJson, TerraformResource, TraversalSegment, array_items, split_traversal,
};
use super::source::{Evaluator, PartialValue};

/// Longest chain of variables and outputs that is followed.
const MAX_DEPTH: usize = 32;

/// Selects the slash-separated segment of a resource's key that names the referenced instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeySegment {
    First,
    Last,
    /// The first, unless there is only one instance, which all share.
    FirstOrOnly,
}

/// Expressions in this project's modules that select an instance through a local, as (type, attribute, references, key
/// segment).
///
/// The JSON omits locals, but the resource's key is built from the same element: `nodes/in/tcp/7946/nodes` is a rule of
/// the group `nodes` with the peer `nodes`. The references must match exactly. The state after an apply, in which ids
/// are known, confirms that keys and elements agree.
const KEY_RESOLVED_EXPRESSIONS: [(&str, &str, &[&str], KeySegment); 9] = [
    ("aws_route", "nat_gateway_id", &["aws_nat_gateway.main", "var.single_zone", "each.key"], KeySegment::FirstOrOnly),
    ("aws_route", "route_table_id", &["aws_route_table.private", "each.value.zone", "each.value"], KeySegment::First),
    (
        "aws_vpc_security_group_ingress_rule",
        "security_group_id",
        &["aws_security_group.main", "each.value.group", "each.value"],
        KeySegment::First,
    ),
    (
        "aws_vpc_security_group_egress_rule",
        "security_group_id",
        &["aws_security_group.main", "each.value.group", "each.value"],
        KeySegment::First,
    ),
    ("aws_vpc_security_group_ingress_rule", "referenced_security_group_id", PEER_REFERENCES, KeySegment::Last),
    ("aws_vpc_security_group_egress_rule", "referenced_security_group_id", PEER_REFERENCES, KeySegment::Last),
    ("aws_vpc_security_group_ingress_rule", "referenced_security_group_id", PEER_REFERENCES_0_1_0, KeySegment::Last),
    ("aws_vpc_security_group_egress_rule", "referenced_security_group_id", PEER_REFERENCES_0_1_0, KeySegment::Last),
    (
        "aws_network_acl_rule",
        "network_acl_id",
        &["aws_network_acl.main", "each.value.list", "each.value"],
        KeySegment::First,
    ),
];

/// The references of a rule's peer: a cluster group, or a foreign group whose id is known before the apply.
const PEER_REFERENCES: &[&str] = &[
    "each.value.by_group",
    "each.value",
    "aws_security_group.main",
    "each.value.peer",
    "each.value",
    "each.value.foreign",
    "each.value",
];
/// The peer's references in the modules of release 0.1.0, which did not support foreign groups.
const PEER_REFERENCES_0_1_0: &[&str] = PEER_REFERENCES.split_at(5).0;

/// The resources to which an expression refers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReferenceTargets {
    /// Indexes into the document's resources.
    pub(super) items: Rc<BTreeSet<usize>>,
    /// Whether the set is uncertain, so that it may be too large or too small.
    pub(super) is_uncertain: bool,
}

impl ReferenceTargets {
    fn uncertain() -> Self {
        Self { items: Rc::default(), is_uncertain: true }
    }

    /// Adds the targets of `other`. The sets are shared, so one is copied only if both have elements.
    fn add(&mut self, other: &Self) {
        if self.items.is_empty() {
            self.items = Rc::clone(&other.items);
        } else if !other.items.is_empty() {
            Rc::make_mut(&mut self.items).extend(other.items.iter());
        }
        self.is_uncertain |= other.is_uncertain;
    }
}

/// The index with which a reference selects among the instances of a block.
enum InstanceIndex {
    /// The reference has no index.
    Absent,
    Unknown,
    Key(String),
}

/// Identifies a resource block: module path, type and name.
type ResourceBlockKey<'a> = (String, &'a str, &'a str);

/// Follows references through a Terraform configuration to the resources they name.
pub(super) struct ReferenceResolver<'a> {
    document: &'a TerraformJson,
    pub(super) evaluator: Option<&'a Evaluator<'a>>,
    instances: BTreeMap<ResourceBlockKey<'a>, Rc<BTreeSet<usize>>>,
    /// The resources that have each `for_each` key or `count` index.
    by_key: BTreeMap<&'a str, BTreeSet<usize>>,
    /// The configuration of each managed resource. The path has no keys.
    configurations: BTreeMap<ResourceBlockKey<'a>, &'a Value>,
    /// The instances of each module call, by the caller's path and the call's name, and then by key.
    module_instances: BTreeMap<(String, &'a str), ModuleInstances<'a>>,
    /// Outputs that were already resolved.
    outputs: RefCell<BTreeMap<String, ReferenceTargets>>,
}

type ModuleInstances<'a> = BTreeMap<Option<&'a str>, &'a [ModuleSegment]>;

/// The evaluation context of an expression: its module instance and its `for_each` binding.
#[derive(Clone, Copy)]
struct ExpressionScope<'a> {
    modules: &'a [ModuleSegment],
    /// Configuration of the module.
    module: &'a Value,
    /// The current value of `each.key` or `count.index`.
    key: Option<&'a str>,
    for_each: Option<&'a Value>,
    depth: usize,
}

impl<'a> ReferenceResolver<'a> {
    pub(super) fn new(document: &'a TerraformJson) -> Self {
        let mut resolver = Self {
            document,
            evaluator: None,
            instances: BTreeMap::new(),
            by_key: BTreeMap::new(),
            configurations: BTreeMap::new(),
            module_instances: BTreeMap::new(),
            outputs: RefCell::default(),
        };

        resolver.index_instances();
        resolver.index_configurations();
        resolver
    }

    /// Indexes the resource instances by block and by key, and the module instances by their call.
    fn index_instances(&mut self) {
        let document = self.document;
        for (index, item) in document.items.iter().enumerate() {
            let instances = self.instances.entry((module_path(&item.modules), &item.kind, &item.name)).or_default();
            Rc::make_mut(instances).insert(index);
            if let Some(key) = &item.key {
                self.by_key.entry(key).or_default().insert(index);
            }
            // The resource shows that each module instance on its path exists.
            for (depth, step) in item.modules.iter().enumerate() {
                let caller_path = module_path(&item.modules[..depth]);
                let instances_of_call = self.module_instances.entry((caller_path, &step.name)).or_default();
                instances_of_call.insert(step.key.as_deref(), &item.modules[..=depth]);
            }
        }
    }

    /// Indexes the configuration of each managed resource, in all modules, by module path, type and name.
    fn index_configurations(&mut self) {
        let document = self.document;
        let mut modules = Vec::from_iter(document.configuration.as_ref().map(|root| (String::new(), root)));
        while let Some((path, module)) = modules.pop() {
            for block in array_items(module, "resources").filter(|block| block["mode"] == "managed") {
                if let (Some(kind), Some(name)) = (block["type"].as_str(), block["name"].as_str()) {
                    self.configurations.insert((path.clone(), kind, name), block);
                }
            }
            let calls = module["module_calls"].as_object().into_iter().flatten();
            modules.extend(calls.map(|(name, call)| (format!("{path}{name}/"), &call["module"])));
        }
    }

    /// Evaluates an attribute of a resource, or of its only block of a name, in the source.
    pub(super) fn evaluate(&self, item: &TerraformResource, path: &[&str]) -> Option<PartialValue> {
        match path {
            [name] => self.evaluator?.attribute(item, name),
            [block, "0", name] => match self.evaluator?.nested_blocks(item, block)?.as_slice() {
                [only] if only.exists => only.attributes.get(*name).cloned(),
                _ => None,
            },
            _ => None,
        }
    }

    /// The resources whose ids a value consists of, if the plan creates all of them.
    fn targets_in(&self, value: &PartialValue, types: &[&str]) -> Option<ReferenceTargets> {
        let ids = if let PartialValue::List(all, _) = value { all.as_slice() } else { std::slice::from_ref(value) };
        let mut indexes = BTreeSet::new();
        for id in ids {
            let (index, attribute, suffix) = id.as_placeholder()?;
            let is_bare_id = attribute == "id" && suffix.is_empty();
            let has_wanted_type = types.contains(&self.document.items.get(index)?.kind.as_str());
            if !is_bare_id || !has_wanted_type {
                return None;
            }
            indexes.insert(index);
        }
        Some(ReferenceTargets { items: Rc::new(indexes), is_uncertain: false })
    }

    /// Returns the resources of `types` to which an attribute refers, or `None` if it is unset. `path` consists of
    /// block names, indexes and the attribute's name.
    pub(super) fn targets(
        &self,
        item: &'a TerraformResource,
        path: &[&str],
        types: &[&str],
    ) -> Option<ReferenceTargets> {
        if let Some(value) = self.evaluate(item, path) {
            if value == PartialValue::Null {
                return None;
            }
            if let Some(targets) = self.targets_in(&value, types) {
                return Some(targets);
            }
        }

        self.targets_in_configuration(item, path, types)
    }

    /// Resolves the attribute at `path` from its expression in the plan's configuration. Returns `None` if it is unset.
    fn targets_in_configuration(
        &self,
        item: &'a TerraformResource,
        path: &[&str],
        types: &[&str],
    ) -> Option<ReferenceTargets> {
        let Some((scope, resource)) = self.configuration_of(item) else { return Some(ReferenceTargets::uncertain()) };
        let mut expression = resource.get("expressions")?;
        for (depth, step) in path.iter().enumerate() {
            // Some blocks are written as one expression.
            if expression.get("references").is_some() {
                break;
            }
            let next = match step.parse::<usize>() {
                Ok(number) => expression.get(number),
                Err(_) => expression.get(step),
            };
            // Dynamic blocks do not appear in the JSON.
            let may_be_dynamic_block = depth + 1 < path.len();
            match next {
                Some(next) => expression = next,
                None if may_be_dynamic_block => return Some(ReferenceTargets::uncertain()),
                None => return None,
            }
        }

        if let Some(targets) = self.by_own_key(scope, item, path, expression) {
            return Some(targets);
        }
        let resolved = self.resolve_expression(scope, expression, types);
        // An empty result means that the reference was not fully resolved.
        Some(ReferenceTargets { is_uncertain: resolved.is_uncertain || resolved.items.is_empty(), ..resolved })
    }

    /// Returns the resources of `types` to which any expression of an attribute or block refers, however deep it is.
    pub(super) fn mentioned(&self, item: &'a TerraformResource, name: &str, types: &[&str]) -> ReferenceTargets {
        let mut targets = ReferenceTargets::default();
        let Some((scope, resource)) = self.configuration_of(item) else { return targets };

        let mut pending = vec![&resource["expressions"][name]];
        while let Some(node) = pending.pop() {
            match node {
                _ if node.get("references").is_some() => targets.add(&self.resolve_expression(scope, node, types)),
                Value::Array(blocks) => pending.extend(blocks),
                Value::Object(attributes) => pending.extend(attributes.values()),
                _ => {}
            }
        }
        targets
    }

    /// Whether the plan's configuration sets an attribute or has a static block of this name.
    pub(super) fn is_configured(&self, item: &'a TerraformResource, name: &str) -> bool {
        self.configuration_of(item).is_some_and(|(_, resource)| resource["expressions"].get(name).is_some())
    }

    /// Returns the name of a resource's provider configuration, such as `aws.west`.
    pub(super) fn provider_of(&self, item: &'a TerraformResource) -> Option<&'a str> {
        // Before Terraform 1.2, the key starts with the module's address even if the provider is inherited.
        self.configuration_of(item)?.1["provider_config_key"].as_str()?.rsplit(':').next()
    }

    /// Resolves an expression of [`KEY_RESOLVED_EXPRESSIONS`]: one segment of `item`'s own key, such as `a` in `a/b`,
    /// is the key of the target. Returns `None` for any other expression.
    fn by_own_key(
        &self,
        scope: ExpressionScope<'a>,
        item: &TerraformResource,
        path: &[&str],
        expression: &Value,
    ) -> Option<ReferenceTargets> {
        let references = expression_references(expression);
        let (.., segment) = KEY_RESOLVED_EXPRESSIONS.into_iter().find(|&(kind, attribute, expected, _)| {
            kind == item.kind && path == [attribute] && references == expected
        })?;

        let mut segments = item.key.as_deref()?.split('/');
        let key = match segment {
            KeySegment::First | KeySegment::FirstOrOnly => segments.next(),
            KeySegment::Last => segments.next_back(),
        }?;

        let target_resource = references.iter().find(|reference| !reference.starts_with("each."))?;
        let (kind, name) = target_resource.split_once('.')?;
        let instances = self.instances(scope, kind, name, InstanceIndex::Absent);
        if segment == KeySegment::FirstOrOnly && instances.items.len() == 1 {
            return Some(instances);
        }
        Some(self.filter_by_key(instances, InstanceIndex::Key(key.to_owned())))
    }

    /// Returns the scope and the configuration of a resource.
    fn configuration_of(&self, item: &'a TerraformResource) -> Option<(ExpressionScope<'a>, &'a Value)> {
        let module = self.module(&item.modules)?;
        let path = item.modules.iter().fold(String::new(), |path, step| path + &step.name + "/");
        let resource = *self.configurations.get(&(path, item.kind.as_str(), item.name.as_str()))?;
        let for_each = resource.get("for_each_expression");
        Some((
            ExpressionScope { modules: &item.modules, module, key: item.key.as_deref(), for_each, depth: 0 },
            resource,
        ))
    }

    fn module(&self, modules: &[ModuleSegment]) -> Option<&'a Value> {
        let root = self.document.configuration.as_ref()?;
        modules.iter().try_fold(root, |module, step| module.get("module_calls")?.get(&step.name)?.get("module"))
    }

    /// Collects the resources of `types` to which an expression refers. References to anything else are skipped.
    fn resolve_expression(
        &self,
        scope: ExpressionScope<'a>,
        expression: &'a Value,
        types: &[&str],
    ) -> ReferenceTargets {
        if scope.depth > MAX_DEPTH {
            return ReferenceTargets::uncertain();
        }
        let scope = ExpressionScope { depth: scope.depth + 1, ..scope };

        // The JSON lists `a[b]` as the reference `a`, followed by the reference `b`.
        let mut targets = ReferenceTargets::default();
        let mut references = longest_references(expression).into_iter().peekable();
        while let Some(reference) = references.next() {
            let index = references.peek().copied().filter(|next| is_index(next));
            let Some((resolved, consumed_index)) = self.resolve_reference(scope, reference, index, types) else {
                continue;
            };
            if consumed_index {
                references.next();
            }
            targets.add(&resolved);
        }
        targets
    }

    /// Resolves the reference `text`, or returns `None` if it is not to a resource of one of `types`.
    ///
    /// A plan lists `a[b]` as two references, so `index` is the next one, which may be this one's index. The returned
    /// flag says whether it was used as such.
    fn resolve_reference(
        &self,
        scope: ExpressionScope<'a>,
        text: &str,
        index: Option<&str>,
        types: &[&str],
    ) -> Option<(ReferenceTargets, bool)> {
        let parts = split_traversal(text);
        // In `var.NAME[KEY]` and `TYPE.NAME[KEY]`, the key is the third segment.
        let key_position = 2;
        let key_at = |position: usize| self.instance_index(scope, parts.get(position), index);
        let consumes_index = |position: usize| parts.get(position).is_none() && index.is_some();
        let index_unused = |targets: ReferenceTargets| (targets, false);

        match parts.as_slice() {
            [TraversalSegment::Name("each"), TraversalSegment::Name("value"), ..] => {
                Some(index_unused(self.resolve_each_value(scope, types).unwrap_or_else(ReferenceTargets::uncertain)))
            }
            [TraversalSegment::Name("var"), TraversalSegment::Name(name), ..] => {
                Some((self.resolve_variable(scope, name, key_at(key_position), types), consumes_index(key_position)))
            }
            [TraversalSegment::Name("module"), TraversalSegment::Name(name), rest @ ..] => {
                let (instance, output, after_output) = match rest {
                    [TraversalSegment::Key(instance), TraversalSegment::Name(output), after @ ..] => {
                        (Some(instance.as_str()), *output, after)
                    }
                    [TraversalSegment::Name(output), after @ ..] => (None, *output, after),
                    _ => return Some(index_unused(ReferenceTargets::uncertain())),
                };
                let position = parts.len() - after_output.len();
                let targets = self.resolve_output(scope, name, instance, output, types);
                Some((self.filter_by_key(targets, key_at(position)), consumes_index(position)))
            }
            [TraversalSegment::Name("local"), ..] => Some(index_unused(ReferenceTargets::uncertain())),
            [TraversalSegment::Name(kind), TraversalSegment::Name(name), ..] if types.contains(kind) => {
                Some((self.instances(scope, kind, name, key_at(key_position)), consumes_index(key_position)))
            }
            _ => None,
        }
    }

    /// Returns the index of a reference. It is the `segment` after the name or, if the reference ends at the name, the
    /// value of `next_reference`.
    fn instance_index(
        &self,
        scope: ExpressionScope<'a>,
        segment: Option<&TraversalSegment<'_>>,
        next_reference: Option<&str>,
    ) -> InstanceIndex {
        match (segment, next_reference) {
            (Some(TraversalSegment::Key(key)), _) => InstanceIndex::Key(key.clone()),
            (None, Some(index)) => self.constant(scope, index).map_or(InstanceIndex::Unknown, InstanceIndex::Key),
            // A reference that ends in an attribute is complete, so the next one is not its index.
            (Some(TraversalSegment::Name(_)), _) | (None, None) => InstanceIndex::Absent,
        }
    }

    /// Returns the instance with the key, or all instances if there is no key. An unknown key gives an uncertain
    /// result.
    fn instances(&self, scope: ExpressionScope<'a>, kind: &str, name: &str, key: InstanceIndex) -> ReferenceTargets {
        let block = (module_path(scope.modules), kind, name);
        let items = self.instances.get(&block).cloned().unwrap_or_default();
        self.filter_by_key(ReferenceTargets { is_uncertain: items.is_empty(), items }, key)
    }

    /// Filters targets by key. The result is uncertain if the key is unknown or unmatched. Unkeyed targets are kept.
    fn filter_by_key(&self, mut targets: ReferenceTargets, key: InstanceIndex) -> ReferenceTargets {
        let key_of = |index: &usize| self.document.items.get(*index).and_then(|item| item.key.clone());
        let are_all_unkeyed = targets.items.iter().all(|index| key_of(index).is_none());
        if are_all_unkeyed {
            // An index selects one of several targets, but without keys nothing shows which one.
            let is_indexed = !matches!(key, InstanceIndex::Absent);
            targets.is_uncertain |= is_indexed && targets.items.len() > 1;
            return targets;
        }
        match key {
            InstanceIndex::Absent => targets,
            InstanceIndex::Unknown => ReferenceTargets { is_uncertain: true, ..targets },
            InstanceIndex::Key(key) => {
                let items = self.with_key(&targets, &key);
                ReferenceTargets { is_uncertain: targets.is_uncertain || items.is_empty(), items }
            }
        }
    }

    fn with_key(&self, all: &ReferenceTargets, key: &str) -> Rc<BTreeSet<usize>> {
        Rc::new(self.by_key.get(key).map(|keyed| keyed.intersection(&all.items).copied().collect()).unwrap_or_default())
    }

    /// Resolves `each.value` in a `for_each` over a resource, to the instance with the same key.
    fn resolve_each_value(&self, scope: ExpressionScope<'a>, types: &[&str]) -> Option<ReferenceTargets> {
        let all = self.resolve_expression(ExpressionScope { for_each: None, ..scope }, scope.for_each?, types);
        let items = self.with_key(&all, scope.key?);
        Some(ReferenceTargets { is_uncertain: all.is_uncertain || items.len() != 1, items })
    }

    fn resolve_variable(
        &self,
        scope: ExpressionScope<'a>,
        name: &str,
        key: InstanceIndex,
        types: &[&str],
    ) -> ReferenceTargets {
        // Root variables are known before the apply, so they cannot refer to a planned resource.
        if scope.modules.is_empty() {
            return ReferenceTargets::default();
        }
        let Some((call, caller)) = self.module_call(scope) else { return ReferenceTargets::uncertain() };
        let expression = call.get("expressions").and_then(|expressions| expressions.get(name));
        let targets = expression
            .map_or_else(ReferenceTargets::uncertain, |expression| self.resolve_expression(caller, expression, types));
        self.filter_by_key(targets, key)
    }

    /// Returns the `module` block that instantiates this scope, and the caller's scope.
    fn module_call(&self, scope: ExpressionScope<'a>) -> Option<(&'a Value, ExpressionScope<'a>)> {
        let (last, modules) = scope.modules.split_last()?;
        let module = self.module(modules)?;
        let call = module.get("module_calls")?.get(&last.name)?;
        let for_each = call.get("for_each_expression");
        Some((call, ExpressionScope { modules, module, key: last.key.as_deref(), for_each, depth: scope.depth }))
    }

    /// Resolves a module's output, for the instance with `instance_key`, or for all instances if that is `None`.
    fn resolve_output(
        &self,
        scope: ExpressionScope<'a>,
        module_name: &str,
        instance_key: Option<&str>,
        output: &str,
        types: &[&str],
    ) -> ReferenceTargets {
        let call = scope.module.get("module_calls").and_then(|calls| calls.get(module_name));
        let Some(module) = call.and_then(|call| call.get("module")) else { return ReferenceTargets::uncertain() };
        let Some(expression) = module.get("outputs").and_then(|outputs| outputs.get(output)?.get("expression")) else {
            return ReferenceTargets::uncertain();
        };

        let path = module_path(scope.modules);
        let cache_key = format!("{path}{module_name}[{instance_key:?}].{output} {types:?}");
        if let Some(known) = self.outputs.borrow().get(&cache_key) {
            return known.clone();
        }

        let instances: Vec<&[ModuleSegment]> = match self.module_instances.get(&(path, module_name)) {
            Some(by_key) if instance_key.is_none() => by_key.values().copied().collect(),
            Some(by_key) => by_key.get(&instance_key).copied().into_iter().collect(),
            None => Vec::new(),
        };
        let mut targets = ReferenceTargets { is_uncertain: instances.is_empty(), ..ReferenceTargets::default() };
        for modules in instances {
            let scope = ExpressionScope { modules, module, key: None, for_each: None, depth: scope.depth };
            targets.add(&self.resolve_expression(scope, expression, types));
        }

        self.outputs.borrow_mut().insert(cache_key, targets.clone());
        targets
    }

    /// Evaluates an index expression, if its value is certain.
    fn constant(&self, scope: ExpressionScope<'a>, text: &str) -> Option<String> {
        if scope.depth > MAX_DEPTH {
            return None;
        }

        let parts = split_traversal(text);
        match parts.as_slice() {
            [TraversalSegment::Name("each"), TraversalSegment::Name("key")]
            | [TraversalSegment::Name("count"), TraversalSegment::Name("index")] => scope.key.map(str::to_owned),
            [TraversalSegment::Name("each"), TraversalSegment::Name("value"), rest @ ..] => {
                Self::constant_each_value(scope, rest)
            }
            [TraversalSegment::Name("var"), TraversalSegment::Name(name)] => {
                let (call, caller) = self.module_call(scope)?;
                let expression = call.get("expressions")?.get(name)?;
                if let Some(value) = expression.get("constant_value") {
                    return scalar_to_string(value);
                }
                match longest_references(expression).as_slice() {
                    [only] => self.constant(ExpressionScope { depth: caller.depth + 1, ..caller }, only),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Evaluates `each.value` and the `segments` after it, if the `for_each` collection is a constant.
    fn constant_each_value(scope: ExpressionScope<'a>, segments: &[TraversalSegment<'_>]) -> Option<String> {
        let collection = scope.for_each?.get("constant_value")?;
        // In a set of strings, `each.value` equals `each.key`.
        if collection.is_array() {
            return scope.key.map(str::to_owned);
        }
        let mut value = collection.get(scope.key?)?;
        for segment in segments {
            value = match segment {
                TraversalSegment::Name(name) => value.get(name)?,
                TraversalSegment::Key(key) => {
                    let list_element = key.parse::<usize>().ok().and_then(|index| value.get(index));
                    list_element.or_else(|| value.get(key))?
                }
            };
        }
        scalar_to_string(value)
    }
}

fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Whether a reference may be the index of the preceding one.
fn is_index(reference: &str) -> bool {
    ["each.", "count.", "var.", "local."].iter().any(|start| reference.starts_with(start))
        && !reference.ends_with(".id")
        && !reference.ends_with(".arn")
}

fn expression_references(expression: &Value) -> Vec<&str> {
    let all = expression.get("references").and_then(Value::as_array).into_iter().flatten();
    all.filter_map(Value::as_str).collect()
}

/// Returns an expression's references without redundant prefixes. Terraform lists `a.b.id` and then `a.b`, so each
/// reference is compared only with the earlier ones.
fn longest_references(expression: &Value) -> Vec<&str> {
    let references = expression_references(expression);
    let mut kept: Vec<&str> = Vec::new();
    for reference in references {
        let extends_it =
            |longer: &&str| longer.strip_prefix(reference).is_some_and(|rest| rest.starts_with(['.', '[']));
        if !kept.iter().any(extends_it) {
            kept.push(reference);
        }
    }
    kept
}

fn module_path(modules: &[ModuleSegment]) -> String {
    let step = |step: &ModuleSegment| match &step.key {
        Some(key) => format!("{}[{key:?}]/", step.name),
        None => format!("{}/", step.name),
    };
    modules.iter().map(step).collect()
}
