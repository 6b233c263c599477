//! Reads `node_settings`, the kvnode settings that all nodes share.
//!
//! They are not part of a specification, because earlier releases must still read the recorded one. This crate does
//! not know kvnode's settings, so the caller checks their names and values.

use std::collections::BTreeMap;

use super::YamlReader;

pub(super) const KEY: &str = "node_settings";

/// Returns each setting as text, with the entries of a list joined by commas. Returns `None` without the key.
pub(super) fn read(reader: &mut YamlReader) -> Option<BTreeMap<String, String>> {
    let section = reader.open_section(KEY)?;
    let mut settings = BTreeMap::new();
    for name in section.keys() {
        let path = format!("{KEY}.{name}");
        match reader.joined_text(&section, name, "list one or more strings, or remove the setting") {
            Some(value) if !reader.has_problem_at(&path) => drop(settings.insert(name.to_owned(), value)),
            None if !reader.has_problem_at(&path) => reader.add_problem(&path, "it has no value", "remove the line"),
            _ => {}
        }
    }
    Some(settings)
}
