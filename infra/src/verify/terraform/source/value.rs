//! A Terraform value of which only parts may be known, and its conversion to the type of a variable.
//!
//! An id or address that AWS assigns during the apply is a placeholder inside a string. It therefore survives
//! templates, `join` and `split`, through which modules pass their rules.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use hcl_edit::expr::{Expression, ObjectKey};
use serde_json::Value;

use crate::verify::terraform::document::ModuleSegment;

/// Encloses a placeholder. This noncharacter is not meant to occur in text, and text that has it counts as unknown.
const MARK: char = '\u{fdd0}';

/// The size limit of a computed value, in bytes. Each local can double the size of the one before it.
pub(super) const MAX_SIZE: usize = 8 * 1024 * 1024;
/// The bytes that an element counts as, in addition to its text.
pub(super) const ELEMENT_SIZE: usize = 16;
/// The deepest nesting of a computed value, which bounds the stack.
const MAX_NESTING: usize = 64;

/// The result of evaluating an expression before the apply.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::verify::terraform) enum PartialValue {
    /// Not known, not supported, or sensitive.
    Unknown,
    /// Terraform certainly fails here, so `try` takes its next argument.
    Error,
    Null,
    Bool(bool),
    Number(i64),
    Text(String),
    List(Rc<Vec<Self>>, Order),
    Map(Rc<BTreeMap<String, Self>>),
    /// A resource instance, by its number in the evaluator.
    Resource(usize),
    /// A module instance, whose outputs are evaluated on demand.
    Module(Vec<ModuleSegment>),
}

/// Says what is known about the positions of a collection's elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::verify::terraform) enum Order {
    Indexed,
    /// A set in Terraform's order.
    Set,
    /// The elements may be in another order, and some may coincide.
    Unknown,
}

impl PartialValue {
    pub(super) fn text(text: &str) -> Self {
        if text.contains(MARK) { Self::Unknown } else { Self::Text(text.to_owned()) }
    }

    pub(super) fn placeholder(resource: usize, attribute: &str) -> Self {
        Self::Text(format!("{MARK}{resource}.{attribute}{MARK}"))
    }

    /// Splits a string that starts with a placeholder into the resource, the attribute and the remaining text.
    pub(in crate::verify::terraform) fn as_placeholder(&self) -> Option<(usize, &str, &str)> {
        let Self::Text(text) = self else { return None };
        let (inside, rest) = text.strip_prefix(MARK)?.split_once(MARK)?;
        let (resource, attribute) = inside.split_once('.')?;
        Some((resource.parse().ok()?, attribute, rest))
    }

    pub(super) fn list(items: Vec<Self>, order: Order) -> Self {
        if items.contains(&Self::Error) { Self::Error } else { Self::List(Rc::new(items), order) }
    }

    pub(super) fn map(entries: BTreeMap<String, Self>) -> Self {
        if entries.values().any(|value| *value == Self::Error) { Self::Error } else { Self::Map(Rc::new(entries)) }
    }

    /// Builds a set. Its order is known only if all elements are known strings, or if there is just one.
    pub(super) fn set(items: Vec<Self>) -> Self {
        let texts = items.iter().map(|item| if matches!(item, Self::Text(_)) { item.known_text() } else { None });
        match texts.collect::<Option<BTreeSet<String>>>() {
            Some(texts) => Self::list(texts.into_iter().map(Self::Text).collect(), Order::Set),
            None if items.len() == 1 => Self::list(items, Order::Set),
            None => Self::list(items, Order::Unknown),
        }
    }

    /// Converts a JSON value. Only integers are modelled, so any other number becomes `Unknown`.
    pub(super) fn from_json(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Bool(*flag),
            Value::Number(number) => number.as_i64().map_or(Self::Unknown, Self::Number),
            Value::String(text) => Self::text(text),
            Value::Array(children) => Self::list(children.iter().map(Self::from_json).collect(), Order::Indexed),
            Value::Object(children) => {
                Self::map(children.iter().map(|(key, child)| (key.clone(), Self::from_json(child))).collect())
            }
        }
    }

    /// Converts a primitive value to a string, which may contain placeholders.
    pub(super) fn to_text(&self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text.clone()),
            Self::Number(number) => Some(number.to_string()),
            Self::Bool(flag) => Some(flag.to_string()),
            _ => None,
        }
    }

    /// Converts a fully known primitive value to a string.
    pub(in crate::verify::terraform) fn known_text(&self) -> Option<String> {
        self.to_text().filter(|text| !text.contains(MARK))
    }

    pub(super) fn parse<T: std::str::FromStr>(&self) -> Option<T> {
        self.known_text()?.parse().ok()
    }

    /// The elements of a list or set, if their positions are known.
    pub(super) fn ordered(&self) -> Option<&[Self]> {
        if let Self::List(items, Order::Indexed | Order::Set) = self { Some(items) } else { None }
    }

    /// Returns the size in bytes, or `None` if the value is too large or too deeply nested. Shared parts count each
    /// time, so the walk must end at the limit.
    pub(super) fn bounded_size(&self) -> Option<usize> {
        let mut size = 0;
        let mut pending = vec![(self, 0)];
        while let Some((value, depth)) = pending.pop() {
            let count_before = pending.len();
            match value {
                Self::Text(text) => size += text.len(),
                Self::List(items, _) => pending.extend(items.iter().map(|item| (item, depth + 1))),
                Self::Map(entries) => {
                    size += entries.keys().map(String::len).sum::<usize>();
                    pending.extend(entries.values().map(|entry| (entry, depth + 1)));
                }
                _ => {}
            }

            size += (pending.len() - count_before) * ELEMENT_SIZE;
            if size > MAX_SIZE || depth > MAX_NESTING {
                return None;
            }
        }
        Some(size)
    }

    pub(super) fn has_unknown(&self) -> bool {
        match self {
            Self::List(items, _) => items.iter().any(Self::has_unknown),
            Self::Map(entries) => entries.values().any(Self::has_unknown),
            other => *other == Self::Unknown,
        }
    }

    /// Whether two values are equal; `None` if that is not known.
    pub(super) fn equals(&self, other: &Self) -> Option<bool> {
        let is_id = |value: &Self| matches!(value.as_placeholder(), Some((_, "id", _)));
        let is_blank = |value: &Self| *value == Self::Null || value.known_text().is_some_and(|text| text.is_empty());
        match (self, other) {
            (Self::Unknown | Self::Error, _) | (_, Self::Unknown | Self::Error) => None,
            // An id that AWS will assign is never null or empty. Nothing else is known about a placeholder.
            _ if (is_id(self) && is_blank(other)) || (is_blank(self) && is_id(other)) => Some(false),
            _ if self.as_placeholder().is_some() || other.as_placeholder().is_some() => None,
            (Self::Null, _) | (_, Self::Null) => Some(self == other),
            _ if self.known_text()? != other.known_text()? => Some(false),
            _ if self == other => Some(true),
            // Only the types differ, as in 1 and "1", and Terraform may have converted one to the other.
            _ => None,
        }
    }

    /// The keys and values over which `for` and `dynamic` iterate, and the order of the result.
    pub(super) fn entries(&self) -> Option<(Vec<(Self, Self)>, Order)> {
        match self {
            Self::Map(map) => {
                let entries = map.iter().map(|(key, value)| (Self::Text(key.clone()), value.clone()));
                Some((entries.collect(), Order::Indexed))
            }
            Self::List(items, order) => {
                // The key of a list's element is its index, while a set's element is its own key.
                let entry = |(item, index): (&Self, i64)| match order {
                    Order::Indexed => (Self::Number(index), item.clone()),
                    Order::Set => (item.clone(), item.clone()),
                    Order::Unknown => (Self::Unknown, item.clone()),
                };
                Some((items.iter().zip(0..).map(entry).collect(), order.as_list()))
            }
            _ => None,
        }
    }

    /// Converts the value to a type constraint. `default` evaluates the defaults of optional attributes.
    /// Returns `None` if the value cannot be converted. An element that cannot be converted becomes `Unknown`.
    pub(super) fn convert<'e>(
        &self,
        constraint: &'e Expression,
        default: &dyn Fn(&'e Expression) -> Self,
    ) -> Option<Self> {
        let (name, inner_type) = match constraint {
            Expression::Variable(name) => (name.as_str(), None),
            Expression::FuncCall(call) => (call.name.name.as_str(), call.args.get(0)),
            _ => return None,
        };

        let to_inner_type =
            |item: &Self| inner_type.and_then(|inner_type| item.convert(inner_type, default)).unwrap_or(Self::Unknown);
        Some(match (name, self) {
            ("optional", Self::Null) => {
                // The constraint is `optional(TYPE)` or `optional(TYPE, DEFAULT)`.
                let default_value = constraint.as_func_call()?.args.get(1).map_or(Self::Null, default);
                to_inner_type(&default_value)
            }
            ("optional", _) => to_inner_type(self),
            ("any", _) | (_, Self::Null) => self.clone(),
            ("string", _) => Self::Text(self.to_text()?),
            ("number", _) => Self::Number(self.parse()?),
            ("bool", _) => Self::Bool(self.parse()?),
            ("list", Self::List(items, order)) => {
                Self::list(items.iter().map(to_inner_type).collect(), order.as_list())
            }
            ("set", Self::List(items, _)) => Self::set(items.iter().map(to_inner_type).collect()),
            ("map", Self::Map(entries)) => {
                Self::map(entries.iter().map(|(key, entry)| (key.clone(), to_inner_type(entry))).collect())
            }
            ("object", Self::Map(entries)) => Self::convert_object(entries, inner_type?, default)?,
            _ => return None,
        })
    }

    /// Converts `entries` to the type `object(attribute_types)`. A missing attribute counts as null.
    fn convert_object<'e>(
        entries: &BTreeMap<String, Self>,
        attribute_types: &'e Expression,
        default: &dyn Fn(&'e Expression) -> Self,
    ) -> Option<Self> {
        let mut converted = BTreeMap::new();
        for (key, constraint) in attribute_types.as_object()?.iter() {
            let key = literal_key(key)?;
            let value = entries.get(key).unwrap_or(&Self::Null).convert(constraint.expr(), default);
            converted.insert(key.to_owned(), value.unwrap_or(Self::Unknown));
        }
        Some(Self::map(converted))
    }
}

impl Order {
    /// The order of a list that is made from a collection.
    pub(super) fn as_list(self) -> Self {
        if self == Self::Unknown { self } else { Self::Indexed }
    }
}

/// The key of an object's entry, if it is a name or a string.
pub(super) fn literal_key(key: &ObjectKey) -> Option<&str> {
    match key {
        ObjectKey::Ident(name) => Some(name.as_str()),
        ObjectKey::Expression(expression) => expression.as_str(),
    }
}
