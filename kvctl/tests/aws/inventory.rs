//! An inventory of the emulated account, taken without kvctl: one line per resource, with names in place of ids.
//!
//! The default VPC and deleted resources that are still listed are omitted. Lines are sorted, so equal inventories mean
//! equal resources, rules, routes and attributes. Tags are kept separately. The neighbours are omitted too, and must be
//! unchanged whenever an inventory is taken.

mod network;
mod services;

use std::collections::BTreeMap;

use crate::client::EmulatorClient;
use crate::xml::XmlElement;

/// The name of the neighbours' VPC and load balancer.
const NEIGHBOUR: &str = "shop";

pub(crate) type Tags = BTreeMap<String, String>;

/// A snapshot of the resources in the emulator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AccountInventory {
    /// One line for each resource, rule, route, entry, association and attachment.
    pub(crate) lines: Vec<String>,
    /// The tags of each taggable resource, keyed by its kind and name.
    pub(crate) tags: Vec<(String, Tags)>,
    /// Maps resource ids to the names used in `lines`.
    names: BTreeMap<String, String>,
}

impl AccountInventory {
    /// Takes an inventory of all resources in the emulator.
    pub(crate) fn take(client: EmulatorClient) -> Self {
        assert_eq!(client.changed_neighbours(), [""; 0]);

        let mut census = Self::default();
        network::observe(client, &mut census);
        services::observe(client, &mut census);
        census.lines.sort();
        census.tags.sort();
        census
    }

    pub(crate) fn text(&self) -> String {
        self.lines.join("\n")
    }

    /// Asserts that the lines equal `desired`, and lists missing and extra ones otherwise.
    #[track_caller]
    pub(crate) fn assert_lines(&self, desired: &[String], context: &dyn std::fmt::Display) {
        let missing: Vec<&String> = desired.iter().filter(|line| !self.lines.contains(line)).collect();
        let mut left = desired.to_vec();
        let mut extra = Vec::new();
        for line in &self.lines {
            match left.iter().position(|desired| desired == line) {
                Some(index) => drop(left.swap_remove(index)),
                None => extra.push(line),
            }
        }
        let fine = missing.is_empty() && extra.is_empty();
        assert!(fine, "missing: {missing:#?}\ntoo much: {extra:#?}\n{context}");
    }

    /// Returns the lines for one kind of resource.
    pub(crate) fn of_kind(&self, kind: &str) -> Vec<&str> {
        let start = format!("{kind} ");
        self.lines.iter().filter(|line| line.starts_with(&start)).map(String::as_str).collect()
    }

    /// Returns the id of the named resource. Panics if there is none.
    pub(crate) fn id(&self, name: &str) -> &str {
        let found = self.names.iter().find(|(_, known)| *known == name);
        found.map_or_else(|| panic!("no {name} in {:?}", self.names), |(id, _)| id)
    }

    /// Returns the sorted names of the resources whose ids are not in `other`.
    pub(crate) fn missing_in(&self, other: &Self) -> Vec<String> {
        let missing = self.names.iter().filter(|(id, _)| !other.names.contains_key(*id));
        let mut names: Vec<String> = missing.map(|(_, name)| name.clone()).collect();
        names.sort();
        names
    }

    /// Replaces every known id in `text` with its name.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let mut known: Vec<(&String, &String)> = self.names.iter().filter(|(id, _)| id.contains('-')).collect();
        // Longest first, because one id can be a prefix of another.
        known.sort_by_key(|(id, _)| std::cmp::Reverse(id.len()));
        known.into_iter().fold(text.to_owned(), |text, (id, name)| text.replace(id.as_str(), name))
    }

    /// Records a resource under its `Name` tag. The line starts with the kind and the name.
    fn add(&mut self, kind: &str, id: &str, tags: Tags, rest: &str) {
        let name = tags.get("Name").cloned().unwrap_or_else(|| "(unnamed)".to_owned());
        self.add_named(kind, id, &name, tags, rest);
    }

    fn add_named(&mut self, kind: &str, id: &str, name: &str, tags: Tags, rest: &str) {
        self.names.insert(id.to_owned(), name.to_owned());
        self.add_line(kind, &format!("{name} {rest}"));
        self.tags.push((format!("{kind} {name}"), tags));
    }

    /// Registers a name for an id without adding a line.
    fn register_name(&mut self, id: &str, name: &str) {
        self.names.insert(id.to_owned(), name.to_owned());
    }

    fn add_line(&mut self, kind: &str, rest: &str) {
        self.lines.push(format!("{kind} {rest}").trim_end().to_owned());
    }

    /// Returns the name for an id, or a placeholder such as `subnet-?` if it has none.
    fn name(&self, id: &str) -> String {
        let unknown = || format!("{}-?", id.split('-').next().unwrap_or_default());
        self.names.get(id).cloned().unwrap_or_else(unknown)
    }
}

/// Parses EC2's `tagSet`.
fn ec2_tags(element: &XmlElement) -> Tags {
    element.list("tagSet").iter().map(|tag| (tag.text_at("key").to_owned(), tag.text_at("value").to_owned())).collect()
}

/// Parses the `Key` and `Value` list of the query-protocol services.
fn query_tags(list: &[XmlElement]) -> Tags {
    list.iter().map(|tag| (tag.text_at("Key").to_owned(), tag.text_at("Value").to_owned())).collect()
}
