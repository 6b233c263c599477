//! One side: its resources by key, with references as the keys of what they lead to.
//!
//! What was found is recognised by the role that its tags say, then by its name; what is inside another resource by
//! what it says there, then by its tags. It is so called as the other side calls it, so that one wrong tag is one
//! difference and not that of everything around it. What nothing recognises keeps its id. Nothing is compared here.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::Found;
use crate::resource::{Field, Identity, Key, Kind, ROLE_TAG, Reference, Resource, Spec, Tags, Value};
use crate::verify::terraform::{Details, Place, Reading};

/// A name of a parameter that stands for an image begins so.
const PARAMETER: char = '/';

/// One resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Which it is.
    pub key: Key,
    /// Its name: the tag `Name`, or the cloud's own; empty for kinds without.
    pub name: String,
    /// The cloud's own name where that stands beside the tag.
    pub own_name: Option<String>,
    /// All tags.
    pub tags: Tags,
    /// What it says of itself.
    pub fields: Vec<Field>,
    /// The image of an instance that is yet to be made: an id, or the parameter that names one.
    pub image: Option<String>,
    /// Terraform's address.
    pub address: Option<String>,
}

/// One side.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Graph {
    /// Its resources. Two may have one key: one was made twice.
    pub nodes: Vec<Node>,
}

impl Graph {
    /// What the model wants.
    #[must_use]
    pub fn desired(resources: &[Resource]) -> Self {
        let node = |resource: &Resource| Node {
            key: resource.key.clone(),
            name: if resource.key.kind.takes_tags() { resource.name.clone() } else { String::new() },
            own_name: None,
            tags: resource.tags.clone(),
            fields: resource.spec.fields(),
            image: image(&resource.spec),
            address: None,
        };
        Self { nodes: resources.iter().map(node).collect() }
    }

    /// What a file tells, the cluster's or not, called as `like` calls it where that is possible.
    #[must_use]
    pub fn of_reading(reading: &Reading, like: Option<&Self>) -> Self {
        let Reading { snapshot, details, .. } = reading;
        let found: Vec<&Found> = snapshot.observed.found.iter().chain(&details.others).collect();
        Self::found(&found, details, like)
    }

    fn found(found: &[&Found], details: &Details, like: Option<&Self>) -> Self {
        let mut reader = Naming::new(found, like);
        for kind in Kind::ALL {
            reader.name(kind);
        }
        // What is written at two addresses was found twice: each takes a place of its own.
        let mut reported: BTreeMap<(Kind, &str), usize> = BTreeMap::new();
        let mut nodes = Vec::with_capacity(found.len());
        for (at, one) in found.iter().enumerate() {
            let times = reported.entry((one.kind(), one.id.as_str())).or_default();
            let mut places = details.places.iter().filter(|place| place.kind == one.kind() && place.id == one.id);
            nodes.push(reader.node(at, places.nth(*times), details));
            *times += 1;
        }
        Self { nodes }
    }
}

/// Gives what was found its keys.
struct Naming<'a> {
    found: &'a [&'a Found],
    keys: Vec<Option<Key>>,
    /// The keys of what is named by its id.
    by_id: BTreeMap<(Kind, &'a str), Key>,
    /// Keys and names of the other side.
    known: BTreeSet<&'a Key>,
    named: BTreeMap<(Kind, &'a str), &'a Key>,
    taken: BTreeSet<Key>,
}

impl<'a> Naming<'a> {
    fn new(found: &'a [&'a Found], like: Option<&'a Graph>) -> Self {
        let nodes = || like.into_iter().flat_map(|graph| &graph.nodes);
        Self {
            found,
            keys: vec![None; found.len()],
            by_id: BTreeMap::new(),
            known: nodes().map(|node| &node.key).collect(),
            named: nodes()
                .filter(|node| !node.name.is_empty())
                .map(|node| ((node.key.kind, node.name.as_str()), &node.key))
                .collect(),
            taken: BTreeSet::new(),
        }
    }

    /// Names everything of one kind, what is certain first.
    fn name(&mut self, kind: Kind) {
        let all: Vec<usize> = (0..self.found.len()).filter(|at| self.found[*at].kind() == kind).collect();
        let guesses: [fn(&Self, usize) -> Option<Key>; 3] = match kind.identity() {
            Identity::Content => [Self::by_content, Self::by_role, Self::by_name],
            Identity::Tag | Identity::Name => [Self::by_role, Self::by_name, Self::by_default],
        };
        for guess in guesses {
            for at in &all {
                if self.keys[*at].is_none()
                    && let Some(key) = guess(self, *at)
                    && self.known.contains(&key)
                    && self.taken.insert(key.clone())
                {
                    self.take(*at, key);
                }
            }
        }
        for at in all {
            if self.keys[at].is_none() {
                let own = if kind.identity() == Identity::Content { self.by_content(at) } else { self.by_role(at) };
                self.take(at, own.unwrap_or_else(|| Key::new(kind, self.found[at].id.clone())));
            }
        }
    }

    fn take(&mut self, at: usize, key: Key) {
        self.by_id.entry((key.kind, self.found[at].id.as_str())).or_insert_with(|| key.clone());
        self.keys[at] = Some(key);
    }

    fn by_role(&self, at: usize) -> Option<Key> {
        let found = self.found[at];
        Some(Key::new(found.kind(), found.tags.get(ROLE_TAG)?.clone()))
    }

    fn by_name(&self, at: usize) -> Option<Key> {
        let found = self.found[at];
        self.named.get(&(found.kind(), found.name.as_str())).map(|key| (*key).clone())
    }

    /// The group that a network comes with has no name of its own.
    fn by_default(&self, at: usize) -> Option<Key> {
        match &self.found[at].spec {
            Spec::SecurityGroup(group) if group.default => Some(Key::new(Kind::SecurityGroup, "default")),
            _ => None,
        }
    }

    fn by_content(&self, at: usize) -> Option<Key> {
        let found = self.found[at];
        Some(Key::new(found.kind(), self.translated(at).derived_role()?))
    }

    /// What it says, with keys for ids.
    fn translated(&self, at: usize) -> Spec {
        self.found[at].spec.translated(&mut |kind, reference| match reference {
            Reference::Id(id) => match self.by_id.get(&(kind, id.as_str())) {
                Some(key) => Reference::Key(key.clone()),
                None => reference.clone(),
            },
            Reference::Key(_) => reference.clone(),
        })
    }

    fn node(&self, at: usize, place: Option<&Place>, details: &Details) -> Node {
        let found = self.found[at];
        let own = place.and_then(|place| place.own_name.clone());
        let key = self.keys[at].clone().unwrap_or_else(|| Key::new(found.kind(), found.id.clone()));
        let is_planned = place.is_some_and(|place| place.address == found.id);
        Node {
            name: if found.kind().takes_tags() { found.name.clone() } else { String::new() },
            // The group that a network comes with is called `default` for ever.
            own_name: own.filter(|_| matches!(&found.spec, Spec::SecurityGroup(group) if !group.default)),
            tags: found.tags.clone(),
            fields: self.translated(at).fields(),
            // An instance that runs keeps the image that it was started with.
            image: image(&found.spec).filter(|_| is_planned).map(|id| parameter(id, details)),
            address: place.map(|place| place.address.clone()),
            key,
        }
    }
}

fn image(spec: &Spec) -> Option<String> {
    match spec {
        Spec::Instance(instance) => Some(instance.image.clone()).filter(|image| !image.is_empty()),
        _ => None,
    }
}

/// The parameter that was read for an image, if one was: the model names it by that.
fn parameter(image: String, details: &Details) -> String {
    let mut named = details.image_parameters.iter().filter(|(_, value)| **value == image);
    match named.find(|(name, _)| name.starts_with(PARAMETER)) {
        Some((name, _)) => name.clone(),
        None => image,
    }
}

/// Several values of a field, if it has several.
pub(super) fn several(value: &Value) -> Option<BTreeSet<String>> {
    match value {
        Value::References(all) => Some(all.iter().map(ToString::to_string).collect()),
        Value::Texts(all) => Some(all.clone()),
        Value::Unknown | Value::Absent | Value::Text(_) | Value::Flag(_) | Value::Number(_) | Value::Reference(_) => {
            None
        }
    }
}
