//! Reads typed values from a YAML tree and collects all errors.
//!
//! The library stops at its first error and records no positions, so it is only used to build the tree. This module
//! does not know what the keys mean.

use std::collections::{BTreeMap, BTreeSet};

use serde_yaml::{Mapping, Value};

use super::lines::{LineIndex, join_path};
use super::suggest::closest_match;
use super::{SpecError, SpecProblem, scalar_texts, syntax_errors};
use crate::topology::ValidationError;

/// The line number of a problem whose value is not in the file, or whose position is unknown.
pub(super) const NO_LINE: usize = 0;

/// A YAML mapping and its path. A null value counts as an empty mapping.
pub(super) struct YamlSection {
    path: String,
    map: Mapping,
}

impl YamlSection {
    pub(super) fn has(&self, key: &str) -> bool {
        self.map.contains_key(key)
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the keys that are strings.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.map.keys().filter_map(Value::as_str)
    }
}

/// An item of a YAML list.
pub(super) struct YamlItem {
    pub(super) path: String,
    value: Value,
    text: Option<String>,
}

impl YamlItem {
    /// Returns the item as it is written, if it is a string, a number or a boolean.
    pub(super) fn text(&self) -> Option<&str> {
        self.text.as_deref()
    }
}

/// Keys that belong to another provider, and the hint to show for them.
pub(super) struct OtherProviderKeys<'a> {
    pub(super) keys: &'a [&'a str],
    pub(super) fix: &'a str,
}

#[derive(Clone)]
pub(super) struct YamlReader {
    lines: LineIndex,
    /// The text of each number and boolean, by path.
    scalar_texts: BTreeMap<String, String>,
    root: Value,
    problems: Vec<SpecProblem>,
    problem_paths: BTreeSet<String>,
}

/// Reads any YAML document as JSON. Returns `None` if it is invalid, or beyond the limits of a specification.
#[must_use]
pub fn read_yaml(text: &str) -> Option<serde_json::Value> {
    if super::nesting::check_limits(text).is_some() {
        return None;
    }
    serde_yaml::from_str(text).ok()
}

impl YamlReader {
    pub(super) fn of(text: &str) -> Result<Self, SpecError> {
        if let Some(problem) = super::nesting::check_limits(text) {
            return Err(SpecError { problems: vec![problem] });
        }
        let syntax_error = |error: serde_yaml::Error| {
            let line = error.location().map_or(NO_LINE, |place| place.line());
            SpecError { problems: vec![syntax_errors::explain(text, line, &error.to_string())] }
        };
        let root: Value = serde_yaml::from_str(text).map_err(syntax_error)?;
        let scalar_texts = scalar_texts::collect(text, &root).map_err(syntax_error)?;
        Ok(Self {
            lines: LineIndex::of(text),
            scalar_texts,
            root,
            problems: Vec::new(),
            problem_paths: BTreeSet::new(),
        })
    }

    /// Returns a string, or a number or boolean as it is written.
    fn written_text(&self, value: &Value, path: &str) -> Option<String> {
        match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => self.scalar_texts.get(path).cloned(),
            _ => None,
        }
    }

    /// Returns a top-level string without reporting errors. The provider must be known before keys can be checked.
    pub(super) fn peek(&self, key: &str) -> Option<&str> {
        self.root.as_mapping()?.get(key)?.as_str()
    }

    /// Whether the top-level key `default` is set, and every item of `list` has another value for `key`.
    pub(super) fn is_overridden(&self, default: &str, list: &str, key: &str) -> bool {
        let Some(default) = self.root.get(default) else { return false };
        let overrides = |item: &Value| item.get(key).is_some_and(|value| !value.is_null() && value != default);
        self.root.get(list).and_then(Value::as_sequence).is_some_and(|items| items.iter().all(overrides))
    }

    /// The whole document, for searches that report no errors.
    pub(super) const fn document(&self) -> &Value {
        &self.root
    }

    pub(super) fn add_problem(&mut self, path: &str, reason: impl Into<String>, fix: impl Into<String>) {
        self.problem_paths.insert(path.to_owned());
        let line = self.lines.line(path);
        self.problems.push(SpecProblem { line, path: path.to_owned(), reason: reason.into(), fix: fix.into() });
    }

    /// Returns the validated model, or all parse and validation errors sorted by line.
    pub(super) fn finish<T>(mut self, validated: Result<T, Vec<ValidationError>>) -> Result<T, SpecError> {
        match validated {
            Ok(validated) if self.problems.is_empty() => return Ok(validated),
            Ok(_) => {}
            Err(errors) => self.add_validation_errors(errors),
        }
        self.problems.sort_by_key(|problem| problem.line);
        Err(SpecError { problems: self.problems })
    }

    /// Adds the validation errors, except those that may only follow from a problem that is already reported.
    fn add_validation_errors(&mut self, errors: Vec<ValidationError>) {
        let has_parse_errors = !self.problems.is_empty();
        for error in errors {
            // Unreadable values were replaced by defaults. That can cause false errors about the zones as a
            // whole, or about a key that the file does not set.
            let is_unset = self.lines.line(&error.path) == NO_LINE;
            let is_follow_up = has_parse_errors && (error.path == "zones" || is_unset);
            if !is_follow_up && !self.has_problem_at(&error.path) {
                self.add_problem(&error.path, error.reason, error.fix);
            }
        }
    }

    /// Whether an error was already reported for this path or an ancestor.
    pub(super) fn has_problem_at(&self, path: &str) -> bool {
        let ends = path.match_indices(['.', '[']).map(|(end, _)| end).chain([path.len()]);
        ends.into_iter().any(|end| self.problem_paths.contains(&path[..end]))
    }

    pub(super) fn root(&mut self, known: &[&str], foreign: &[OtherProviderKeys<'_>]) -> Option<YamlSection> {
        let root = self.root.clone();
        self.section_of(&root, "", known, foreign)
    }

    /// Returns the mapping under a key, or `None` if it is absent or not a mapping.
    pub(super) fn section(&mut self, section: &YamlSection, key: &str, known: &[&str]) -> Option<YamlSection> {
        let value = section.map.get(key)?.clone();
        self.section_of(&value, &join_path(&section.path, key), known, &[])
    }

    /// Reads a list item as a mapping.
    pub(super) fn item(&mut self, item: &YamlItem, known: &[&str]) -> Option<YamlSection> {
        self.section_of(&item.value, &item.path, known, &[])
    }

    /// Reads `value` as a mapping, and reports each key that is not `known` or belongs to another provider. Returns
    /// `None` only if the value is not a mapping.
    fn section_of(
        &mut self,
        value: &Value,
        path: &str,
        known: &[&str],
        other_providers: &[OtherProviderKeys<'_>],
    ) -> Option<YamlSection> {
        let map = match value {
            Value::Mapping(map) => map.clone(),
            // An empty file or section selects the defaults.
            Value::Null => Mapping::new(),
            other => {
                self.add_problem(
                    path,
                    format!("{} is not a mapping", describe_type(other)),
                    format!("keys: {}", known.join(", ")),
                );
                return None;
            }
        };

        for key in map.keys() {
            let name = key.as_str().map_or_else(|| describe_type(key).to_owned(), str::to_owned);
            self.check_key(path, &name, known, other_providers);
        }
        Some(YamlSection { path: path.to_owned(), map })
    }

    /// Reports the key `name` if it belongs to another provider, contains a non-ASCII space, or is not `known`.
    fn check_key(&mut self, section_path: &str, name: &str, known: &[&str], other_providers: &[OtherProviderKeys<'_>]) {
        let path = join_path(section_path, name);
        if let Some(provider) = other_providers.iter().find(|provider| provider.keys.contains(&name)) {
            self.add_problem(&path, "this key belongs to another provider", provider.fix);
        } else if name.contains(syntax_errors::is_non_ascii_space) {
            self.add_problem(&path, syntax_errors::NON_ASCII_SPACE_ERROR, syntax_errors::NON_ASCII_SPACE_FIX);
        } else if !known.contains(&name) {
            let fix = match closest_match(name, known) {
                Some(word) => format!("did you mean {word}?"),
                None => format!("keys: {}", known.join(", ")),
            };
            self.add_problem(&path, "unknown key", fix);
        }
    }

    /// Returns the items of a possibly empty list, or `None` if the key is absent or not a list.
    pub(super) fn list(&mut self, section: &YamlSection, key: &str, fix: &str) -> Option<Vec<YamlItem>> {
        let path = join_path(&section.path, key);
        match section.map.get(key)? {
            Value::Sequence(items) => {
                let item = |(index, value): (usize, &Value)| {
                    let path = format!("{path}[{index}]");
                    YamlItem { text: self.written_text(value, &path), path, value: value.clone() }
                };
                Some(items.iter().enumerate().map(item).collect())
            }
            other => {
                self.add_problem(&path, format!("{} is not a list", describe_type(other)), fix);
                None
            }
        }
    }

    /// Reads a list of strings. Any other item is reported and becomes an empty string, so that indexes stay correct.
    pub(super) fn string_list(&mut self, section: &YamlSection, key: &str, fix: &str) -> Option<Vec<String>> {
        let items = self.list(section, key, fix)?;
        let mut texts = Vec::new();
        for item in items {
            if item.text().is_none() {
                self.add_problem(&item.path, format!("{} is not a string", describe_type(&item.value)), fix);
            }
            texts.push(item.text().unwrap_or_default().to_owned());
        }
        Some(texts)
    }

    /// Reads a string, or a number or boolean as it is written. Returns `None` for an absent key, or after reporting
    /// another type.
    pub(super) fn text(&mut self, section: &YamlSection, key: &str) -> Option<String> {
        let (value, path) = (section.map.get(key)?, join_path(&section.path, key));
        let text = self.written_text(value, &path);
        if text.is_none() {
            self.add_problem(&path, format!("{} is not a name", describe_type(value)), "");
        }
        text
    }

    /// Reads a mapping from arbitrary keys to strings. Returns `None` if it is absent, null or not a mapping. An entry
    /// with an unreadable key or value is reported and left out.
    pub(super) fn string_map(&mut self, section: &YamlSection, key: &str) -> Option<BTreeMap<String, String>> {
        let value = section.map.get(key).filter(|value| !value.is_null())?;
        let section = self.section_with_any_keys(value, join_path(&section.path, key))?;
        Some(section.keys().filter_map(|key| Some((key.to_owned(), self.text(&section, key)?))).collect())
    }

    /// Returns a top-level mapping with arbitrary keys, or `None` if it is absent or not a mapping.
    pub(super) fn open_section(&mut self, key: &str) -> Option<YamlSection> {
        let value = self.root.get(key)?.clone();
        self.section_with_any_keys(&value, key.to_owned())
    }

    /// Returns the whole document without checking its keys.
    pub(super) fn open_root(&mut self) -> Option<YamlSection> {
        let root = self.root.clone();
        self.section_with_any_keys(&root, String::new())
    }

    fn section_with_any_keys(&mut self, value: &Value, path: String) -> Option<YamlSection> {
        let map = match value {
            Value::Mapping(map) => map.clone(),
            Value::Null => Mapping::new(),
            other => {
                let reason = format!("{} is not a mapping", describe_type(other));
                self.add_problem(&path, reason, "write one per line: key: value");
                return None;
            }
        };
        if !map.keys().all(Value::is_string) {
            self.add_problem(&path, "a key is not a string", "put it in quotes");
        }
        Some(YamlSection { path, map })
    }

    /// Reads a string that may be absent or null.
    pub(super) fn optional_text(&mut self, section: &YamlSection, key: &str) -> Option<String> {
        match section.map.get(key)? {
            Value::Null => None,
            // `jump: false` is meant to turn the setting off, and does not name a host.
            Value::Bool(_) => {
                let fix = "remove the key, or put its value in quotes";
                self.add_problem(&join_path(&section.path, key), "true or false is not a name", fix);
                None
            }
            _ => self.text(section, key),
        }
    }

    /// Like [`Self::text`], but null counts as absent, and the items of a list are joined with commas.
    pub(super) fn joined_text(&mut self, section: &YamlSection, key: &str, fix: &str) -> Option<String> {
        let items = match section.map.get(key)? {
            Value::Null => return None,
            Value::Sequence(_) => self.list(section, key, fix)?,
            _ => return self.text(section, key),
        };

        let words = items.iter().map(|item| item.text().filter(|text| !text.is_empty()));
        match words.collect::<Option<Vec<&str>>>() {
            Some(words) if !words.is_empty() => Some(words.join(",")),
            _ => {
                self.add_problem(&join_path(&section.path, key), "the list is empty or has an invalid item", fix);
                // This placeholder keeps the key from looking absent, which would cause further errors.
                Some("?".to_owned())
            }
        }
    }

    pub(super) fn number<N: TryFrom<u64>>(&mut self, section: &YamlSection, key: &str) -> Option<N> {
        let value = section.map.get(key)?;
        let number = value.as_u64().and_then(|number| N::try_from(number).ok());
        if number.is_none() {
            let (reason, fix) = match value {
                Value::String(text) => syntax_errors::explain_invalid_number(text),
                Value::Number(number) => (format!("{number} is not a whole number in range"), String::new()),
                other => (format!("{} is not a whole number", describe_type(other)), String::new()),
            };
            self.add_problem(&join_path(&section.path, key), reason, fix);
        }
        number
    }

    pub(super) fn flag(&mut self, section: &YamlSection, key: &str) -> Option<bool> {
        match section.map.get(key)? {
            Value::Null => None,
            Value::Bool(flag) => Some(*flag),
            other => {
                self.add_problem(
                    &join_path(&section.path, key),
                    format!("{} is not true or false", describe_type(other)),
                    "",
                );
                None
            }
        }
    }
}

fn describe_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Sequence(_) => "a list",
        Value::Mapping(_) => "a mapping",
        Value::Tagged(_) => "a tagged value",
    }
}
