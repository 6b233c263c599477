//! Builds one side of a comparison: resources by key, with references resolved to the keys of their targets.
//!
//! An observed resource is matched by its role tag, then by name. A child resource is matched by content, then by tags.
//! It takes the key that the other side uses, so that one wrong tag causes one difference and does not cascade. An
//! unmatched resource is keyed by its id.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::ObservedResource;
use crate::resource::{
    DesiredResource, FieldValue, IdentifiedBy, Kind, ROLE_TAG, Reference, ResourceKey, Spec, SpecField, Tags,
};
use crate::verify::terraform::{ResourceLocation, TerraformDetails, TerraformReading};

/// The first character of the name of an SSM image parameter.
const PARAMETER_PREFIX: char = '/';

/// A resource, normalized for comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceNode {
    pub key: ResourceKey,
    /// The `Name` tag or the AWS name; empty for kinds without a name.
    pub name: String,
    /// The AWS name, if the resource has one in addition to the tag.
    pub own_name: Option<String>,
    pub tags: Tags,
    pub fields: Vec<SpecField>,
    /// The image of a planned instance: an AMI id, or the parameter that holds one.
    pub image: Option<String>,
    /// The resource's Terraform address.
    pub address: Option<String>,
}

/// The resources on one side of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResourceGraph {
    /// Two nodes share a key if a resource was created twice.
    pub nodes: Vec<ResourceNode>,
}

impl ResourceGraph {
    /// Builds the graph of the desired resources.
    #[must_use]
    pub fn desired(resources: &[DesiredResource]) -> Self {
        let node = |resource: &DesiredResource| ResourceNode {
            key: resource.key.clone(),
            // Kinds without tags, such as routes, have no name in AWS to compare with.
            name: if resource.key.kind.takes_tags() { resource.name.clone() } else { String::new() },
            own_name: None,
            tags: resource.tags.clone(),
            fields: resource.spec.fields(),
            image: instance_image(&resource.spec),
            address: None,
        };
        Self { nodes: resources.iter().map(node).collect() }
    }

    /// Builds the graph of all resources in a file, including those outside the cluster. Reuses the keys of `like`
    /// where possible.
    #[must_use]
    pub fn of_reading(reading: &TerraformReading, like: Option<&Self>) -> Self {
        let TerraformReading { snapshot, details, .. } = reading;
        let found: Vec<&ObservedResource> = snapshot.observed.found.iter().chain(&details.others).collect();
        Self::from_observed(&found, details, like)
    }

    fn from_observed(found: &[&ObservedResource], details: &TerraformDetails, other_side: Option<&Self>) -> Self {
        let mut matcher = KeyMatcher::new(found, other_side);
        for kind in Kind::ALL {
            matcher.assign_keys(kind);
        }
        // A resource that is declared at two addresses appears twice. Give each occurrence its own address.
        let mut occurrences: BTreeMap<(Kind, &str), usize> = BTreeMap::new();
        let mut nodes = Vec::with_capacity(found.len());
        for (index, resource) in found.iter().enumerate() {
            let earlier_occurrences = occurrences.entry((resource.kind(), resource.id.as_str())).or_default();
            let mut locations =
                details.places.iter().filter(|location| location.kind == resource.kind() && location.id == resource.id);
            nodes.push(matcher.node(index, locations.nth(*earlier_occurrences), details));
            *earlier_occurrences += 1;
        }
        Self { nodes }
    }
}

/// Assigns keys to observed resources.
struct KeyMatcher<'a> {
    found: &'a [&'a ObservedResource],
    keys: Vec<Option<ResourceKey>>,
    /// The keys assigned so far, by resource id.
    by_id: BTreeMap<(Kind, &'a str), ResourceKey>,
    /// The resource keys of the graph that the observed resources are compared with.
    other_keys: BTreeSet<&'a ResourceKey>,
    other_keys_by_name: BTreeMap<(Kind, &'a str), &'a ResourceKey>,
    taken: BTreeSet<ResourceKey>,
}

impl<'a> KeyMatcher<'a> {
    /// Indexes the keys of `other_side`, the graph to match against. Without one, each resource gets a key of its own.
    fn new(found: &'a [&'a ObservedResource], other_side: Option<&'a ResourceGraph>) -> Self {
        let other_nodes = || other_side.into_iter().flat_map(|graph| &graph.nodes);
        Self {
            found,
            keys: vec![None; found.len()],
            by_id: BTreeMap::new(),
            other_keys: other_nodes().map(|node| &node.key).collect(),
            other_keys_by_name: other_nodes()
                .filter(|node| !node.name.is_empty())
                .map(|node| ((node.key.kind, node.name.as_str()), &node.key))
                .collect(),
            taken: BTreeSet::new(),
        }
    }

    /// Assigns keys to all resources of one kind, trying the most reliable match first.
    fn assign_keys(&mut self, kind: Kind) {
        let indexes: Vec<usize> = (0..self.found.len()).filter(|index| self.found[*index].kind() == kind).collect();
        let strategies: [fn(&Self, usize) -> Option<ResourceKey>; 3] = match kind.identity() {
            IdentifiedBy::Content => [Self::by_content, Self::by_role, Self::by_name],
            IdentifiedBy::Tag | IdentifiedBy::Name => [Self::by_role, Self::by_name, Self::by_default],
        };
        for strategy in strategies {
            for index in &indexes {
                self.try_match(*index, strategy);
            }
        }

        // A resource that the other side lacks gets a key of its own.
        for index in indexes {
            if self.keys[index].is_none() {
                let own_key =
                    if kind.identity() == IdentifiedBy::Content { self.by_content(index) } else { self.by_role(index) };
                self.assign_key(index, own_key.unwrap_or_else(|| ResourceKey::new(kind, self.found[index].id.clone())));
            }
        }
    }

    /// Gives a resource without a key the one that `strategy` proposes, if the other side has it and it is not taken.
    fn try_match(&mut self, index: usize, strategy: fn(&Self, usize) -> Option<ResourceKey>) {
        if self.keys[index].is_none()
            && let Some(key) = strategy(self, index)
            && self.other_keys.contains(&key)
            && !self.taken.contains(&key)
        {
            self.taken.insert(key.clone());
            self.assign_key(index, key);
        }
    }

    fn assign_key(&mut self, index: usize, key: ResourceKey) {
        self.by_id.entry((key.kind, self.found[index].id.as_str())).or_insert_with(|| key.clone());
        self.keys[index] = Some(key);
    }

    fn by_role(&self, index: usize) -> Option<ResourceKey> {
        let found = self.found[index];
        Some(ResourceKey::new(found.kind(), found.tags.get(ROLE_TAG)?.clone()))
    }

    fn by_name(&self, index: usize) -> Option<ResourceKey> {
        let found = self.found[index];
        self.other_keys_by_name.get(&(found.kind(), found.name.as_str())).map(|key| (*key).clone())
    }

    /// Matches a VPC's default security group, which has no distinctive name.
    fn by_default(&self, index: usize) -> Option<ResourceKey> {
        match &self.found[index].spec {
            Spec::SecurityGroup(group) if group.default => Some(ResourceKey::new(Kind::SecurityGroup, "default")),
            _ => None,
        }
    }

    fn by_content(&self, index: usize) -> Option<ResourceKey> {
        let found = self.found[index];
        Some(ResourceKey::new(found.kind(), self.resolved_spec(index).derived_role()?))
    }

    /// Returns the resource's specification with ids replaced by keys.
    fn resolved_spec(&self, index: usize) -> Spec {
        let mut spec = self.found[index].spec.map_references(&mut |kind, reference| match reference {
            Reference::Id(id) => match self.by_id.get(&(kind, id.as_str())) {
                Some(key) => Reference::Key(key.clone()),
                None => reference.clone(),
            },
            Reference::Key(_) => reference.clone(),
        });

        // The model leaves the policy for the cluster's VPC to `up`.
        if let Spec::Role(role) = &mut spec {
            for found in self.found {
                if let Spec::SecurityGroup(group) = &found.spec {
                    role.ignore_vpc_policy(&group.vpc.to_string());
                }
            }
        }
        spec
    }

    /// Builds the node of the resource at `index`. `location` is where Terraform declares it, if the file records that.
    fn node(&self, index: usize, location: Option<&ResourceLocation>, details: &TerraformDetails) -> ResourceNode {
        let found = self.found[index];
        let key = self.keys[index].clone().unwrap_or_else(|| ResourceKey::new(found.kind(), found.id.clone()));

        // A security group has an AWS name (`own_name`) besides its `Name` tag. That of a default group is fixed, so it
        // is not compared.
        let own_name = match &found.spec {
            Spec::SecurityGroup(group) if !group.default => location.and_then(|location| location.own_name.clone()),
            _ => None,
        };
        // A running instance keeps its launch image, so only planned images are compared. A planned resource has no id
        // yet, so its Terraform address stands in for one.
        let is_planned = location.is_some_and(|location| location.address == found.id);
        let image = if is_planned { instance_image(&found.spec) } else { None };

        ResourceNode {
            name: if found.kind().takes_tags() { found.name.clone() } else { String::new() },
            own_name,
            tags: found.tags.clone(),
            fields: self.resolved_spec(index).fields(),
            image: image.map(|id| image_parameter_or_id(id, details)),
            address: location.map(|location| location.address.clone()),
            key,
        }
    }
}

fn instance_image(spec: &Spec) -> Option<String> {
    match spec {
        Spec::Instance(instance) => Some(instance.image.clone()).filter(|image| !image.is_empty()),
        _ => None,
    }
}

/// Returns the name of the parameter from which the image id was read, as the model does, or else the id.
fn image_parameter_or_id(image: String, details: &TerraformDetails) -> String {
    let mut named = details.image_parameters.iter().filter(|(_, value)| **value == image);
    match named.find(|(name, _)| name.starts_with(PARAMETER_PREFIX)) {
        Some((name, _)) => name.clone(),
        None => image,
    }
}

/// Returns the items of a multi-valued field, or `None` for a scalar.
pub(super) fn list_items(value: &FieldValue) -> Option<BTreeSet<String>> {
    match value {
        FieldValue::References(all) => Some(all.iter().map(ToString::to_string).collect()),
        FieldValue::Texts(all) => Some(all.clone()),
        FieldValue::Unknown
        | FieldValue::Absent
        | FieldValue::Text(_)
        | FieldValue::Flag(_)
        | FieldValue::Number(_)
        | FieldValue::Reference(_) => None,
    }
}
