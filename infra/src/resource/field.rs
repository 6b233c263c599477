//! A specification as named values: what the planner compares, and what a plan shows.
//!
//! Each field states which action a difference requires. The planner does the comparison.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Reference;

/// The value of one field of a resource's specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FieldValue {
    /// The value is unknown, and never counts as a difference.
    Unknown,
    /// The field is not set.
    Absent,
    Text(String),
    Flag(bool),
    Number(u64),
    /// A reference to another resource.
    Reference(Reference),
    /// An unordered set of references to other resources.
    References(BTreeSet<Reference>),
    /// An unordered set of strings.
    Texts(BTreeSet<String>),
}

impl FieldValue {
    /// Whether both values are known and unequal.
    #[must_use]
    pub(crate) fn differs(&self, other: &Self) -> bool {
        self != other && *self != Self::Unknown && *other != Self::Unknown
    }

    /// Converts `None` to `Unknown` rather than `Absent`.
    pub(super) fn if_known<V: Into<Self>>(value: Option<V>) -> Self {
        value.map_or(Self::Unknown, Into::into)
    }
}

/// The action that a difference in a field requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnChange {
    /// Only report the difference: the value matters only at creation, or another command changes it.
    Leave,
    /// Update the resource in place.
    Configure,
    /// Replace the resource.
    Replace,
}

/// One named value of a specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecField {
    /// The name that is shown in plans and matched by providers.
    pub name: &'static str,
    pub value: FieldValue,
    pub on_change: OnChange,
}

/// A field that can be changed in place.
pub(super) fn updatable_field(name: &'static str, value: impl Into<FieldValue>) -> SpecField {
    SpecField { name, value: value.into(), on_change: OnChange::Configure }
}

/// A field whose change replaces the resource.
pub(super) fn force_new_field(name: &'static str, value: impl Into<FieldValue>) -> SpecField {
    SpecField { name, value: value.into(), on_change: OnChange::Replace }
}

/// A field whose change is only reported.
pub(super) fn report_only_field(name: &'static str, value: impl Into<FieldValue>) -> SpecField {
    SpecField { name, value: value.into(), on_change: OnChange::Leave }
}

impl From<&str> for FieldValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for FieldValue {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&String> for FieldValue {
    fn from(text: &String) -> Self {
        Self::Text(text.clone())
    }
}

impl From<bool> for FieldValue {
    fn from(flag: bool) -> Self {
        Self::Flag(flag)
    }
}

impl From<u64> for FieldValue {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<u32> for FieldValue {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u16> for FieldValue {
    fn from(number: u16) -> Self {
        Self::Number(number.into())
    }
}

impl From<&Reference> for FieldValue {
    fn from(reference: &Reference) -> Self {
        Self::Reference(reference.clone())
    }
}

impl From<&BTreeSet<Reference>> for FieldValue {
    fn from(references: &BTreeSet<Reference>) -> Self {
        Self::References(references.clone())
    }
}

impl From<&BTreeSet<String>> for FieldValue {
    fn from(texts: &BTreeSet<String>) -> Self {
        Self::Texts(texts.clone())
    }
}

impl<V: Into<Self>> From<Option<V>> for FieldValue {
    fn from(value: Option<V>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}

impl fmt::Display for FieldValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, texts: Vec<String>| match texts.is_empty() {
            true => f.write_str("none"),
            false => f.write_str(&texts.join(", ")),
        };
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::Absent => f.write_str("none"),
            Self::Text(text) => f.write_str(text),
            Self::Flag(flag) => f.write_str(if *flag { "yes" } else { "no" }),
            Self::Number(number) => number.fmt(f),
            Self::Reference(reference) => reference.fmt(f),
            Self::References(references) => list(f, references.iter().map(ToString::to_string).collect()),
            Self::Texts(texts) => list(f, texts.iter().cloned().collect()),
        }
    }
}
