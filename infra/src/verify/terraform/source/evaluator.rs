//! Evaluates the expressions of a Terraform configuration as far as its plan allows.
//!
//! Resources and root variables come from the plan; locals, module variables and outputs from the source. Sensitive
//! values are unknown, so nothing derived from them can be printed. A result that does not depend on a resource's
//! instance is computed once for each module instance.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use hcl_edit::expr::{Expression, ForExpr, FuncCall, Object, Traversal, TraversalOperator, UnaryOperator};
use hcl_edit::structure::{Attribute, Block, Body};
use hcl_edit::template::{Element, StringTemplate};
use hcl_edit::{Decorated, Span};
use serde_json::Value;

use super::functions;
use super::modules::TerraformSource;
use super::value::PartialValue::{self, Bool, Error, List, Map, Module, Null, Number, Resource, Text, Unknown};
use super::value::{MAX_SIZE, Order, literal_key};
use crate::verify::terraform::document::{ModuleSegment, TerraformJson, TerraformResource, has_mark};

/// The deepest nesting of expressions and references, which bounds the stack.
const MAX_DEPTH: usize = 96;
/// The evaluation steps allowed for a plan, and for each of its resources. After that, everything is unknown.
const BASE_STEPS: usize = 1_000_000;
const STEPS_PER_RESOURCE: usize = 10_000;
/// The bytes of new values that count as one step, so that the steps also bound the memory.
const BYTES_PER_STEP: usize = 128;
/// A position above that of every binding.
const NO_BINDING_READ: usize = usize::MAX;
/// String attributes that AWS assigns during the apply, and that are worth following.
const ASSIGNED_ATTRIBUTES: [&str; 8] = [
    "id",
    "arn",
    "public_ip",
    "private_ip",
    "cidr_block",
    "ipv6_cidr_block",
    "prefix_list_id",
    "default_security_group_id",
];

type Operators = [Decorated<TraversalOperator>];

/// Splits the operators after a splat into those that apply to each element and those that apply to the resulting list.
fn split_after_splat<'o>(splat: &TraversalOperator, rest: &'o Operators) -> (&'o Operators, &'o Operators) {
    let has_brackets = |operator: &Decorated<TraversalOperator>| {
        matches!(operator.value(), TraversalOperator::Index(_) | TraversalOperator::FullSplat(_))
    };
    // The legacy splat `.*` ends at the first brackets, while `[*]` takes all remaining operators.
    let is_legacy = matches!(splat, TraversalOperator::AttrSplat(_));
    let end = if is_legacy { rest.iter().position(has_brackets) } else { None };
    rest.split_at(end.unwrap_or(rest.len()))
}

/// A module instance, and the names that `for`, `dynamic`, `count` and `for_each` bind.
#[derive(Clone)]
struct EvaluationScope<'s> {
    path: &'s [ModuleSegment],
    bindings: Vec<(&'s str, PartialValue)>,
}

impl<'s> EvaluationScope<'s> {
    const fn of(path: &'s [ModuleSegment]) -> Self {
        Self { path, bindings: Vec::new() }
    }

    fn with(mut self, name: &'s str, value: PartialValue) -> Self {
        self.bindings.push((name, value));
        self
    }
}

/// One instance of a block inside a resource, such as `ingress`.
pub(in crate::verify::terraform) struct NestedBlock {
    /// The position of the block in its file.
    pub(in crate::verify::terraform) offset: Option<usize>,
    pub(in crate::verify::terraform) attributes: BTreeMap<String, PartialValue>,
    /// The positions of the attributes of a static block.
    pub(in crate::verify::terraform) attribute_offsets: BTreeMap<String, usize>,
    /// False for a dynamic block whose collection is unknown, and which may therefore have no instance.
    pub(in crate::verify::terraform) exists: bool,
}

/// Evaluates the attributes of a plan's resources.
pub(in crate::verify::terraform) struct Evaluator<'a> {
    document: &'a TerraformJson,
    source: &'a TerraformSource,
    /// The numbers of the instances of each resource and data block.
    instances: BTreeMap<(Vec<ModuleSegment>, String), Vec<usize>>,
    cache: RefCell<BTreeMap<(Vec<ModuleSegment>, String), PartialValue>>,
    /// The lowest position of a binding that the current expression has read.
    lowest_binding: Cell<usize>,
    depth: Cell<usize>,
    steps_left: Cell<usize>,
}

impl<'a> Evaluator<'a> {
    pub(in crate::verify::terraform) fn new(document: &'a TerraformJson, source: &'a TerraformSource) -> Self {
        let mut instances: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (at, item) in document.items.iter().chain(&document.data).enumerate() {
            let mode = if at < document.items.len() { "resource" } else { "data" };
            instances
                .entry((item.modules.clone(), format!("{mode}.{}.{}", item.kind, item.name)))
                .or_default()
                .push(at);
        }

        Self {
            document,
            source,
            instances,
            cache: RefCell::default(),
            lowest_binding: Cell::new(NO_BINDING_READ),
            depth: Cell::new(0),
            steps_left: Cell::new(BASE_STEPS + STEPS_PER_RESOURCE * document.items.len()),
        }
    }

    /// The instance with this number. Managed resources have their index in the document, and data sources follow.
    pub(in crate::verify::terraform) fn resource(&self, number: usize) -> Option<&'a TerraformResource> {
        self.document.items.get(number).or_else(|| self.document.data.get(number - self.document.items.len()))
    }

    fn definition(&self, item: &TerraformResource) -> Option<&'a Block> {
        self.source.module(&item.modules)?.block(&format!("resource.{}.{}", item.kind, item.name))
    }

    /// Evaluates an attribute of a resource; `None` if the source does not set it.
    pub(in crate::verify::terraform) fn attribute(&self, item: &TerraformResource, name: &str) -> Option<PartialValue> {
        let block = self.definition(item)?;
        let expression = expression_of(&block.body, name)?;
        Some(self.evaluate(&self.instance_scope(&item.modules, block, item.key.as_deref()), expression))
    }

    /// Whether the source has a block, such as `resource.aws_vpc.main` or `module.network`.
    pub(in crate::verify::terraform) fn defines(&self, path: &[ModuleSegment], key: &str) -> bool {
        self.source.module(path).is_some_and(|module| module.block(key).is_some())
    }

    /// The keys of the instances that a resource or module call has, by `count`, `for_each` or OpenTofu's `enabled`.
    pub(in crate::verify::terraform) fn instance_keys(
        &self,
        path: &[ModuleSegment],
        address: &str,
    ) -> Option<Vec<Option<String>>> {
        let body = &self.source.module(path)?.block(address)?.body;
        let argument =
            |body: &Body, name: &str| Some(self.evaluate(&EvaluationScope::of(path), expression_of(body, name)?));
        if let Some(count) = argument(body, "count") {
            return Some((0..count.parse::<u16>()?).map(|index| Some(index.to_string())).collect());
        }
        if let Some(for_each) = argument(body, "for_each") {
            let keys = match &for_each {
                List(items, _) => items.to_vec(),
                other => {
                    let (entries, _order) = other.entries()?;
                    entries.into_iter().map(|(key, _)| key).collect()
                }
            };
            return keys.iter().map(|key| key.known_text().map(Some)).collect();
        }
        let enabled = body.get_blocks("lifecycle").find_map(|block| argument(&block.body, "enabled"));
        let is_enabled = match enabled {
            Some(flag) => flag.parse::<bool>()?,
            None => true,
        };
        // A block without `count` or `for_each` has one instance, which has no key.
        Some(if is_enabled { vec![None] } else { Vec::new() })
    }

    /// Whether the resource's `ignore_changes` covers an attribute.
    pub(in crate::verify::terraform) fn ignores_changes(&self, item: &TerraformResource, name: &str) -> bool {
        let lifecycle = self.definition(item).and_then(|block| block.body.get_blocks("lifecycle").next());
        let is_keyword =
            |expression: &Expression, word: &str| expression.as_variable().is_some_and(|found| found.as_str() == word);
        let Some(ignored) = lifecycle.and_then(|block| expression_of(&block.body, "ignore_changes")) else {
            return false;
        };
        let is_listed = ignored.as_array().is_some_and(|list| list.iter().any(|entry| is_keyword(entry, name)));
        is_listed || is_keyword(ignored, "all")
    }

    /// Evaluates a resource's nested blocks of one name, whether they are static, dynamic or written as a list.
    pub(in crate::verify::terraform) fn nested_blocks(
        &self,
        item: &TerraformResource,
        name: &str,
    ) -> Option<Vec<NestedBlock>> {
        let resource = self.definition(item)?;
        let scope = self.instance_scope(&item.modules, resource, item.key.as_deref());

        if let Some(attribute) = resource.body.get_attribute(name) {
            return self.blocks_from_list(&scope, attribute);
        }

        let mut blocks = Vec::new();
        for block in resource.body.blocks() {
            if block.has_ident(name) {
                let position =
                    |attribute: &Attribute| Some((attribute.key.as_str().to_owned(), attribute.key.span()?.start));
                let attribute_offsets = block.body.attributes().filter_map(position).collect();
                blocks.push(NestedBlock { attribute_offsets, ..self.evaluate_block(&scope, block, &block.body) });
            } else if block.has_ident("dynamic") && block.labels.first()?.as_str() == name {
                blocks.extend(self.expand_dynamic_block(&scope, block, name)?);
            }
        }

        Some(blocks)
    }

    /// Evaluates blocks that are written as `name = [{ ... }]`. Returns `None` unless the value is a list of maps.
    fn blocks_from_list(&self, scope: &EvaluationScope<'_>, attribute: &Attribute) -> Option<Vec<NestedBlock>> {
        let List(items, _) = self.evaluate(scope, &attribute.value) else { return None };
        let offset = attribute.key.span().map(|span| span.start);
        let block = |element: &PartialValue| match element {
            Map(attributes) => Some(NestedBlock {
                offset,
                attributes: BTreeMap::clone(attributes),
                attribute_offsets: BTreeMap::new(),
                exists: true,
            }),
            _ => None,
        };
        items.iter().map(block).collect()
    }

    /// Evaluates a `dynamic` block with the label `name` once for each element of its `for_each`.
    fn expand_dynamic_block(&self, scope: &EvaluationScope<'_>, block: &Block, name: &str) -> Option<Vec<NestedBlock>> {
        let iterator = expression_of(&block.body, "iterator").and_then(Expression::as_variable);
        let iterator = iterator.map_or(name, hcl_edit::Ident::as_str);
        let content = block.body.get_blocks("content").next()?;
        let collection = self.evaluate(scope, expression_of(&block.body, "for_each")?);
        let (entries, exists) = match collection.entries() {
            Some((entries, _)) => (entries, true),
            // For an unknown collection, one instance that may not exist stands for all of them.
            None => (vec![(Unknown, Unknown)], false),
        };

        let mut instances = Vec::new();
        for (key, value) in entries {
            let element_scope = scope.clone().with(iterator, key_and_value(key, value));
            instances.push(NestedBlock { exists, ..self.evaluate_block(&element_scope, block, &content.body) });
        }
        Some(instances)
    }

    /// Evaluates one instance of a nested block. `content` is the block's body, or the `content` of a dynamic block.
    fn evaluate_block(&self, scope: &EvaluationScope<'_>, block: &Block, content: &Body) -> NestedBlock {
        let evaluate =
            |attribute: &Attribute| (attribute.key.as_str().to_owned(), self.evaluate(scope, &attribute.value));
        NestedBlock {
            offset: block.ident.span().map(|span| span.start),
            attributes: content.attributes().map(evaluate).collect(),
            attribute_offsets: BTreeMap::new(),
            exists: true,
        }
    }

    /// Binds `count` or `each` for one instance of a resource or module call.
    /// `key` is `None` if the block has neither `count` nor `for_each`, and nothing is bound then.
    fn instance_scope<'s>(&self, path: &'s [ModuleSegment], block: &Block, key: Option<&str>) -> EvaluationScope<'s> {
        let scope = EvaluationScope::of(path);
        let Some(key) = key else { return scope };
        let Some(for_each) = expression_of(&block.body, "for_each") else {
            let index = key.parse().map_or(Unknown, Number);
            return scope.with("count", PartialValue::map([("index".to_owned(), index)].into()));
        };

        // All instances share the collection, so it is cached under its expression's address in memory.
        let collection = self.compute_once(path, format!("{for_each:p}"), || Some(self.evaluate(&scope, for_each)));
        let value = match collection {
            Map(entries) => entries.get(key).cloned().unwrap_or(Unknown),
            // In a set of strings, `each.value` equals `each.key`.
            List(..) => PartialValue::text(key),
            _ => Unknown,
        };
        scope.with("each", key_and_value(PartialValue::text(key), value))
    }

    /// Computes a value of a module instance once. Terraform planned it without an error, so an error means unknown.
    fn compute_once(
        &self,
        path: &[ModuleSegment],
        name: String,
        compute: impl FnOnce() -> Option<PartialValue>,
    ) -> PartialValue {
        let key = (path.to_vec(), name);
        if let Some(known) = self.cache.borrow().get(&key) {
            return known.clone();
        }

        // `lowest_binding` tracks which bindings, such as `each`, the calling expression has read. It is restored,
        // because `compute` reads those of another scope.
        let outer_lowest_binding = self.lowest_binding.get();
        let value = compute().filter(|value| *value != Error).unwrap_or(Unknown);
        self.lowest_binding.set(outer_lowest_binding);
        self.cache.borrow_mut().insert(key, value.clone());
        value
    }

    fn evaluate(&self, scope: &EvaluationScope<'_>, expression: &Expression) -> PartialValue {
        if self.depth.get() >= MAX_DEPTH || self.steps_left.get() == 0 {
            return Unknown;
        }
        self.steps_left.set(self.steps_left.get() - 1);

        // Only an expression in the scope of a binding, such as `each`, is evaluated repeatedly and is worth caching.
        // Its address in memory identifies it.
        let key = if scope.bindings.is_empty() { None } else { Some((scope.path.to_vec(), format!("{expression:p}"))) };
        if let Some(known) = key.as_ref().and_then(|key| self.cache.borrow().get(key).cloned()) {
            return self.charge(known, false);
        }

        // `lowest_binding` records the index of the outermost binding that is read. It is reset for this expression,
        // and merged into the enclosing expression's record at the end.
        let outer_lowest_binding = self.lowest_binding.replace(NO_BINDING_READ);
        self.depth.set(self.depth.get() + 1);
        let builds_collection = matches!(
            expression,
            Expression::Array(_) | Expression::Object(_) | Expression::FuncCall(_) | Expression::ForExpr(_)
        );
        let value = self.charge(self.compute(scope, expression).unwrap_or(Unknown), builds_collection);
        self.depth.set(self.depth.get() - 1);

        // A value that read none of the scope's bindings is the same for every instance.
        let is_invariant = self.lowest_binding.get() >= scope.bindings.len();
        if is_invariant && let Some(key) = key {
            self.cache.borrow_mut().insert(key, value.clone());
        }
        self.lowest_binding.set(outer_lowest_binding.min(self.lowest_binding.get()));
        value
    }

    /// Takes steps for the memory of a new value, which is unknown if it is too large. Text is always a new copy.
    fn charge(&self, value: PartialValue, is_new_collection: bool) -> PartialValue {
        if !is_new_collection && !matches!(value, Text(_)) {
            return value;
        }
        let size = value.bounded_size();
        self.steps_left.set(self.steps_left.get().saturating_sub(size.unwrap_or(MAX_SIZE) / BYTES_PER_STEP));
        if size.is_some() { value } else { Unknown }
    }

    fn compute(&self, scope: &EvaluationScope<'_>, expression: &Expression) -> Option<PartialValue> {
        let value = |inner| self.evaluate(scope, inner);
        match expression {
            Expression::Null(_) => Some(Null),
            Expression::Bool(flag) => Some(Bool(*flag.value())),
            Expression::Number(number) => number.value().as_i64().map(Number),
            Expression::String(text) => Some(PartialValue::text(text)),
            Expression::Array(all) => Some(PartialValue::list(all.iter().map(value).collect(), Order::Indexed)),
            Expression::Object(all) => self.object(scope, all),
            Expression::StringTemplate(template) => self.template(scope, template),
            Expression::HeredocTemplate(_) => None,
            Expression::Parenthesis(inner) => Some(value(inner.inner())),
            Expression::Variable(name) => self.binding(scope, name.as_str()),
            Expression::Conditional(choice) => match value(&choice.cond_expr) {
                Error => Some(Error),
                condition => Some(value(if condition.parse()? { &choice.true_expr } else { &choice.false_expr })),
            },
            Expression::FuncCall(call) => self.call(scope, call),
            Expression::Traversal(traversal) => self.traversal(scope, traversal),
            Expression::UnaryOp(unary) => match unary.operator.value() {
                UnaryOperator::Not => value(&unary.expr).parse().map(|flag: bool| Bool(!flag)),
                UnaryOperator::Neg => value(&unary.expr).parse::<i64>()?.checked_neg().map(Number),
            },
            Expression::BinaryOp(binary) => {
                functions::operate(*binary.operator.value(), &value(&binary.lhs_expr), &value(&binary.rhs_expr))
            }
            Expression::ForExpr(each) => self.for_expression(scope, each),
        }
    }

    fn binding(&self, scope: &EvaluationScope<'_>, name: &str) -> Option<PartialValue> {
        let at = scope.bindings.iter().rposition(|(bound, _)| *bound == name)?;
        self.lowest_binding.set(self.lowest_binding.get().min(at));
        Some(scope.bindings[at].1.clone())
    }

    fn object(&self, scope: &EvaluationScope<'_>, object: &Object) -> Option<PartialValue> {
        let mut entries = BTreeMap::new();
        for (key, value) in object.iter() {
            let key =
                literal_key(key).map(str::to_owned).or_else(|| self.evaluate(scope, key.as_expr()?).known_text())?;
            entries.insert(key, self.evaluate(scope, value.expr()));
        }
        Some(PartialValue::map(entries))
    }

    fn template(&self, scope: &EvaluationScope<'_>, template: &StringTemplate) -> Option<PartialValue> {
        let part = |element: &Element| match element {
            Element::Literal(text) => PartialValue::text(text),
            Element::Interpolation(inner) => self.evaluate(scope, &inner.expr),
            Element::Directive(_) => Unknown,
        };
        match template.iter().map(part).collect::<Vec<_>>().as_slice() {
            // A lone interpolation, as in `"${var.ports}"`, keeps the type of its value.
            [only] => Some(only.clone()),
            parts if parts.contains(&Error) => Some(Error),
            parts => parts.iter().map(PartialValue::to_text).collect::<Option<String>>().map(Text),
        }
    }

    /// Evaluates a function call. A provider's function, which has a namespace, is unknown.
    fn call(&self, scope: &EvaluationScope<'_>, call: &FuncCall) -> Option<PartialValue> {
        let mut args: Vec<PartialValue> = call.args.iter().map(|argument| self.evaluate(scope, argument)).collect();
        // In `f(a, list...)`, the elements of the last argument are separate arguments.
        if call.args.expand_final() {
            let last = args.pop()?;
            args.extend_from_slice(last.ordered()?);
        }
        if call.name.is_namespaced() { None } else { functions::call(call.name.name.as_str(), &args) }
    }

    /// Evaluates `[for ...]` to a list, or `{for ...}`, which has a key expression, to a map.
    fn for_expression(&self, scope: &EvaluationScope<'_>, each: &ForExpr) -> Option<PartialValue> {
        let (entries, order) = self.evaluate(scope, &each.intro.collection_expr).entries()?;
        // Grouping values by key with `...` is not supported, so the result is unknown.
        if each.grouping {
            return None;
        }

        let mut items = Vec::new();
        let mut keyed = BTreeMap::new();
        for (key, value) in entries {
            // Without a key variable, the key is bound to the empty name, which no expression can refer to.
            let key_name = each.intro.key_var.as_ref().map_or("", |name| name.as_str());
            let scope = scope.clone().with(key_name, key).with(each.intro.value_var.as_str(), value);
            if let Some(condition) = &each.cond
                && !self.evaluate(&scope, &condition.expr).parse::<bool>()?
            {
                continue;
            }
            let value = self.evaluate(&scope, &each.value_expr);
            match &each.key_expr {
                Some(key) => {
                    keyed.insert(self.evaluate(&scope, key).known_text()?, value);
                }
                None => items.push(value),
            }
        }
        Some(if each.key_expr.is_some() { PartialValue::map(keyed) } else { PartialValue::list(items, order) })
    }

    fn traversal(&self, scope: &EvaluationScope<'_>, traversal: &Traversal) -> Option<PartialValue> {
        let path = scope.path;
        let operators = traversal.operators.as_slice();
        let root = traversal.expr.as_variable().map(hcl_edit::Ident::as_str);
        // Only an unbound name, such as `var` or a resource type, starts a reference. Any other root is evaluated.
        let Some(root) = root.filter(|root| self.binding(scope, root).is_none()) else {
            return self.apply(scope, self.evaluate(scope, &traversal.expr), operators);
        };

        let name_at = |at: usize| match operators.get(at)?.value() {
            TraversalOperator::GetAttr(name) => Some(name.as_str()),
            _ => None,
        };
        let name = name_at(0)?;
        let module = self.source.module(path)?;
        let (key, consumed_operators) = match root {
            "var" => (format!("variable.{name}"), 1),
            "local" | "module" => (format!("{root}.{name}"), 1),
            "data" => (format!("data.{name}.{}", name_at(1)?), 2),
            kind => (format!("resource.{kind}.{name}"), 1),
        };

        let value = self.compute_once(path, key.clone(), || match root {
            "local" => Some(self.evaluate(&EvaluationScope::of(path), module.locals.get(name)?)),
            "var" => self.variable(path, name, &module.block(&key)?.body),
            "module" => self.module_instances(path, name, &module.block(&key)?.body),
            _ => self.resource_instances(path, &key, &module.block(&key)?.body),
        });
        self.apply(scope, value, &operators[consumed_operators..])
    }

    /// Applies attribute accesses, indexes and splats to a value, from left to right.
    fn apply(
        &self,
        scope: &EvaluationScope<'_>,
        mut value: PartialValue,
        mut operators: &Operators,
    ) -> Option<PartialValue> {
        while let [operator, rest @ ..] = operators {
            operators = rest;
            value = match operator.value() {
                TraversalOperator::GetAttr(name) => self.member(&value, &PartialValue::text(name.as_str()))?,
                TraversalOperator::Index(index) => self.member(&value, &self.evaluate(scope, index))?,
                TraversalOperator::LegacyIndex(index) => self.member(&value, &Text(index.value().to_string()))?,
                splat => {
                    let (per_element, after) = split_after_splat(splat, rest);
                    operators = after;
                    let apply_to_element =
                        |item: &PartialValue| self.apply(scope, item.clone(), per_element).unwrap_or(Unknown);
                    match &value {
                        Unknown | Error => return Some(value),
                        Null => PartialValue::list(Vec::new(), Order::Indexed),
                        List(items, order) => {
                            PartialValue::list(items.iter().map(apply_to_element).collect(), order.as_list())
                        }
                        single => PartialValue::list(vec![apply_to_element(single)], Order::Indexed),
                    }
                }
            };
        }
        Some(value)
    }

    /// Evaluates `value[key]` or `value.key`. Returns `Error` where Terraform would fail, and `None` if it is unknown.
    fn member(&self, value: &PartialValue, key: &PartialValue) -> Option<PartialValue> {
        match value {
            _ if *key == Error => Some(Error),
            Error | Null => Some(Error),
            List(items, Order::Indexed) => Some(items.get(key.parse::<usize>()?).cloned().unwrap_or(Error)),
            Map(all) => Some(all.get(&key.known_text()?).cloned().unwrap_or(Error)),
            Resource(number) => self.resource_attribute(*number, &key.known_text()?),
            Module(path) => self.module_output(path, &key.known_text()?),
            _ => None,
        }
    }

    /// Evaluates an output of the module instance at `path`. A sensitive output is unknown.
    fn module_output(&self, path: &[ModuleSegment], name: &str) -> Option<PartialValue> {
        let key = format!("output.{name}");
        let body = &self.source.module(path)?.block(&key)?.body;
        if is_sensitive(body) {
            return None;
        }
        let expression = expression_of(body, "value")?;
        Some(self.compute_once(path, key, || Some(self.evaluate(&EvaluationScope::of(path), expression))))
    }

    /// Reads an attribute of resource `number` from the plan. One that AWS assigns during the apply becomes a
    /// placeholder, and one that is sensitive or otherwise unknown gives `None`.
    fn resource_attribute(&self, number: usize, name: &str) -> Option<PartialValue> {
        let item = self.resource(number).filter(|item| !item.is_sensitive(&[name]))?;
        match item.values.get(name) {
            // A plan drops the unknown parts of a collection, which would then look absent.
            Some(_) if has_mark(&item.unknown[name]) => None,
            // The JSON does not distinguish a list from a set, so the order of several elements is unknown.
            Some(Value::Array(all)) if all.len() > 1 => {
                Some(PartialValue::list(all.iter().map(PartialValue::from_json).collect(), Order::Unknown))
            }
            Some(known) => Some(PartialValue::from_json(known)),
            None if item.kind.starts_with("aws_") && ASSIGNED_ATTRIBUTES.contains(&name) => {
                Some(PartialValue::placeholder(number, name))
            }
            None => None,
        }
    }

    /// Evaluates `var.NAME`, which `body` declares, in the module at `path`. Returns `None` if it is unknown.
    fn variable(&self, path: &[ModuleSegment], name: &str, body: &Body) -> Option<PartialValue> {
        if is_sensitive(body) {
            return None;
        }
        // The root module's variables come from the plan, and those of any other module from the arguments of its call.
        let given = match path.split_last() {
            None => Some(PartialValue::from_json(self.document.variables.get(name)?.get("value")?)),
            Some((own_segment, caller_path)) => {
                let call = self.source.module(caller_path)?.block(&format!("module.{}", own_segment.name))?;
                expression_of(&call.body, name).map(|argument| {
                    self.evaluate(&self.instance_scope(caller_path, call, own_segment.key.as_deref()), argument)
                })
            }
        };
        self.apply_declaration(path, body, given)
    }

    /// Applies a variable's `nullable`, `default` and `type` to the `given` value, which is `None` if none was passed.
    fn apply_declaration(
        &self,
        path: &[ModuleSegment],
        body: &Body,
        given: Option<PartialValue>,
    ) -> Option<PartialValue> {
        let evaluate_default = |expression: &Expression| self.evaluate(&EvaluationScope::of(path), expression);
        let is_nullable = expression_of(body, "nullable").and_then(Expression::as_bool) != Some(false);
        let value = given
            .filter(|value| is_nullable || *value != Null)
            .or_else(|| expression_of(body, "default").map(evaluate_default))?;
        match expression_of(body, "type") {
            Some(constraint) => value.convert(constraint, &evaluate_default),
            None => Some(value),
        }
    }

    /// Evaluates `module.NAME`: a list with `count`, a map with `for_each`, or else its one instance. That is null if
    /// OpenTofu's `enabled` turns the module off.
    fn module_instances(&self, path: &[ModuleSegment], name: &str, body: &Body) -> Option<PartialValue> {
        let instance = |key| Module([path, &[ModuleSegment { name: name.to_owned(), key }]].concat());
        let mut keys = self.instance_keys(path, &format!("module.{name}"))?.into_iter();
        if body.has_attribute("count") {
            Some(PartialValue::list(keys.map(instance).collect(), Order::Indexed))
        } else if body.has_attribute("for_each") {
            keys.map(|key| Some((key.clone()?, instance(key)))).collect::<Option<_>>().map(PartialValue::map)
        } else {
            Some(keys.next().map_or(Null, instance))
        }
    }

    /// Evaluates a resource or data block: a list with `count`, a map with `for_each`, or else its one instance.
    fn resource_instances(&self, path: &[ModuleSegment], address: &str, body: &Body) -> Option<PartialValue> {
        let resource_indexes = self.instances.get(&(path.to_vec(), address.to_owned())).map_or(&[][..], Vec::as_slice);
        let Some(repetition) = expression_of(body, "count").or_else(|| expression_of(body, "for_each")) else {
            return resource_indexes.first().map(|index| Resource(*index));
        };

        // A plan may lack the prior state, which lists data sources. Only `count = 0` proves that there are none.
        let is_unlisted_data = resource_indexes.is_empty() && address.starts_with("data.");
        if is_unlisted_data && self.evaluate(&EvaluationScope::of(path), repetition) != Number(0) {
            return None;
        }

        let mut by_instance_key = BTreeMap::new();
        for &index in resource_indexes {
            by_instance_key.insert(self.resource(index)?.key.clone()?, Resource(index));
        }
        if body.has_attribute("for_each") {
            return Some(PartialValue::map(by_instance_key));
        }

        // With `count`, the instance keys are "0", "1" and so on.
        let items = (0..by_instance_key.len()).map(|position| by_instance_key.get(&position.to_string()).cloned());
        Some(PartialValue::list(items.collect::<Option<_>>()?, Order::Indexed))
    }
}

pub(super) fn expression_of<'b>(body: &'b Body, name: &str) -> Option<&'b Expression> {
    body.get_attribute(name).map(|attribute| &attribute.value)
}

fn is_sensitive(body: &Body) -> bool {
    expression_of(body, "sensitive").is_some_and(|flag| flag.as_bool() != Some(false))
}

fn key_and_value(key: PartialValue, value: PartialValue) -> PartialValue {
    PartialValue::map([("key".to_owned(), key), ("value".to_owned(), value)].into())
}
