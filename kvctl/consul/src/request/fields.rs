//! Reads a JSON object as Go does: names have any case, and `null` stands for a missing field.
//!
//! Clients rely on that, and serde's derived parsers cannot ignore case.

use serde_json::{Map, Value};

use crate::failure::Failure;

pub(super) struct Fields<'a>(pub(super) &'a Map<String, Value>);

impl<'a> Fields<'a> {
    pub(super) fn get(&self, name: &str) -> Option<&'a Value> {
        self.0.iter().find(|(own, value)| own.eq_ignore_ascii_case(name) && !value.is_null()).map(|(_, value)| value)
    }

    pub(super) fn text(&self, name: &str) -> Result<&'a str, Failure> {
        let text = self.get(name).map_or(Some(""), Value::as_str);
        text.ok_or_else(|| Failure::Invalid(format!("{name} must be a string")))
    }

    pub(super) fn number(&self, name: &str) -> Result<u64, Failure> {
        let number = self.get(name).map_or(Some(0), Value::as_u64);
        number.ok_or_else(|| Failure::Invalid(format!("{name} must be a whole number from 0 to {}", u64::MAX)))
    }
}
