//! Shared support for the resource translators: reads attributes, resolves references and collects the results.
//!
//! An unknown value marks its resource kind as unseen, and is replaced by a placeholder that equals no id. Cluster
//! membership is decided at the end, when all resources have been read.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde_json::Value;

use super::details::{ResourceLocation, TerraformDetails, UnknownAttribute};
use super::document::{TerraformJson, TerraformResource};
use super::references::ReferenceResolver;
use super::source::{Evaluator, PartialValue};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus, UnreadableKinds};
use crate::resource::{CLUSTER_TAG, IdentifiedBy, Kind, Reference, Spec, Tags};

pub(super) const VPC: &[&str] = &["aws_vpc"];
pub(super) const SUBNET: &[&str] = &["aws_subnet"];
pub(super) const TABLE: &[&str] = &["aws_route_table"];
pub(super) const INTERNET_GATEWAY: &[&str] = &["aws_internet_gateway"];
pub(super) const NAT_GATEWAY: &[&str] = &["aws_nat_gateway"];
pub(super) const GROUP: &[&str] = &["aws_security_group", "aws_default_security_group"];

pub(super) const TAG_ATTRIBUTES: [&str; 2] = ["tags_all", "tags"];

/// The most unknown values that a message lists by name. The rest are only counted.
const MAX_NAMED_UNKNOWNS: usize = 5;
/// The deepest nesting of child resources: a rule in a listener in a load balancer.
const MAX_CHILD_DEPTH: usize = 3;

/// The attribute that references and the planner use as the id, for types where that is not `id`.
const ID_ATTRIBUTES: &[(&str, &str)] = &[
    ("aws_cloudwatch_log_group", "name"),
    ("aws_cloudwatch_metric_alarm", "alarm_name"),
    ("aws_iam_role", "name"),
    ("aws_iam_instance_profile", "name"),
    ("aws_ssm_parameter", "name"),
    ("aws_s3_bucket", "bucket"),
    ("aws_acm_certificate", "arn"),
    ("aws_vpc_security_group_ingress_rule", "security_group_rule_id"),
    ("aws_vpc_security_group_egress_rule", "security_group_rule_id"),
];

/// How a rule, a route or another child resource is written.
#[derive(Clone, Copy)]
pub(super) enum ChildOrigin {
    /// As a block inside its parent.
    Inline,
    /// As a resource of its own.
    Separate,
}

/// Reads the resources of one Terraform plan or state.
pub(super) struct ResourceReader<'a> {
    document: &'a TerraformJson,
    resolver: ReferenceResolver<'a>,
    /// Maps Terraform's ids and ARNs to snapshot ids.
    aliases: BTreeMap<&'a str, String>,
    found: Vec<ObservedResource>,
    /// Child resources from inline blocks. Terraform may also list them as separate resources.
    inline: Vec<ObservedResource>,
    unknown: BTreeMap<Kind, BTreeSet<String>>,
    /// The Terraform address of each resource.
    places: Vec<ResourceLocation>,
    /// The Terraform address of the resource being read.
    address: &'a str,
    notes: Vec<String>,
    /// The desired host name of the certificate.
    pub(super) domain: String,
    pub(super) ipv6: Vec<IpNet>,
}

impl<'a> ResourceReader<'a> {
    pub(super) fn new(document: &'a TerraformJson, domain: String) -> Self {
        let mut aliases = BTreeMap::new();
        for item in &document.items {
            for name in ["id", "arn", "arn_suffix"] {
                if let Some(value) = item.values.get(name).and_then(Value::as_str) {
                    aliases.insert(value, resource_id(item));
                }
            }
        }
        Self {
            document,
            resolver: ReferenceResolver::new(document),
            aliases,
            found: Vec::new(),
            inline: Vec::new(),
            unknown: BTreeMap::new(),
            places: Vec::new(),
            address: "",
            notes: Vec::new(),
            domain,
            ipv6: Vec::new(),
        }
    }

    /// Resolves references through the source first.
    pub(super) const fn with_evaluator(mut self, evaluator: Option<&'a Evaluator<'a>>) -> Self {
        self.resolver.evaluator = evaluator;
        self
    }

    pub(super) const fn evaluator(&self) -> Option<&'a Evaluator<'a>> {
        self.resolver.evaluator
    }

    pub(super) const fn document(&self) -> &'a TerraformJson {
        self.document
    }

    /// Attributes all following results to this resource's address.
    pub(super) fn begin(&mut self, item: &'a TerraformResource) {
        self.address = &item.address;
    }

    /// Records a resource and its Terraform address. `own_name` is its AWS name, if it has one besides the `Name` tag.
    pub(super) fn push(&mut self, found: ObservedResource, own_name: Option<&str>, origin: ChildOrigin) {
        let kind = found.kind();
        let id = found.id.clone();
        let address = self.address.to_owned();
        self.places.push(ResourceLocation { kind, id, address, own_name: own_name.map(str::to_owned) });
        match origin {
            ChildOrigin::Inline => self.inline.push(found),
            ChildOrigin::Separate => self.found.push(found),
        }
    }

    pub(super) fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    /// Records that a required attribute is unknown.
    pub(super) fn record_unknown(&mut self, kind: Kind, item: &TerraformResource, what: &str) {
        self.unknown.entry(kind).or_default().insert(format!("{}.{what}", item.address));
    }

    /// Whether the configuration sets an attribute to a value that is known only after the apply.
    pub(super) fn is_unknown_and_set(&self, item: &'a TerraformResource, name: &str) -> bool {
        self.is_unknown_and_set_at(item, &[name])
    }

    /// Like [`Self::is_unknown_and_set`], for a path of block names, indexes and the attribute's name.
    pub(super) fn is_unknown_and_set_at(&self, item: &'a TerraformResource, path: &[&str]) -> bool {
        self.document.is_plan && value_at_path(item, path).is_none() && self.resolver.targets(item, path, &[]).is_some()
    }

    /// Whether the plan's configuration sets an attribute.
    pub(super) fn is_configured(&self, item: &'a TerraformResource, name: &str) -> bool {
        self.resolver.is_configured(item, name)
    }

    /// Whether a plan creates a resource, or changes anything but its tags and what the provider computes.
    pub(super) fn changes_more_than_tags(&self, item: &'a TerraformResource) -> bool {
        let differs = |(name, old): (&String, &Value)| match item.values.get(name) {
            _ if TAG_ATTRIBUTES.contains(&name.as_str()) => false,
            Some(new) => new != old,
            None => self.is_configured(item, name),
        };
        item.is_created || self.document.previous(item).is_some_and(|old| old.values.iter().any(differs))
    }

    /// The ids of all resources of `types` that the configuration of an attribute or block refers to.
    pub(super) fn mentioned_ids(&self, item: &'a TerraformResource, name: &str, types: &[&str]) -> Vec<String> {
        let targets = self.resolver.mentioned(item, name, types);
        let mentioned = targets.items.iter().filter_map(|at| self.document.items.get(*at)).map(resource_id);
        // Only the source shows what a local or a data source holds.
        mentioned.chain(self.evaluated_ids(item, &[name]).into_iter().flatten()).collect()
    }

    /// Whether a plan omits blocks that the configuration may have. Only the source shows dynamic ones.
    pub(super) fn has_unknown_blocks(&self, item: &'a TerraformResource, name: &str) -> bool {
        if !self.document.is_plan || item.values.contains_key(name) {
            return false;
        }
        let written = self.evaluator().and_then(|evaluator| evaluator.nested_blocks(item, name));
        written.map_or_else(|| self.is_unknown_and_set(item, name), |all| !all.is_empty())
    }

    /// Whether a resource's planned inline blocks come from its configuration, rather than from its state.
    pub(super) fn declares_blocks(&self, item: &'a TerraformResource, name: &str) -> bool {
        let written = self.evaluator().and_then(|evaluator| evaluator.nested_blocks(item, name));
        let is_ignored = self.evaluator().is_some_and(|evaluator| evaluator.ignores_changes(item, name));
        !is_ignored
            && written.map_or_else(|| self.resolver.is_configured(item, name), |all| all.iter().any(|one| one.exists))
    }

    /// The ids to which an omitted attribute refers: empty if it is unset, and `None` if they are not certain.
    pub(super) fn referenced_ids(
        &self,
        item: &'a TerraformResource,
        path: &[&str],
        types: &[&str],
    ) -> Option<Vec<String>> {
        let targets = self.resolver.targets(item, path, types).unwrap_or_default();
        if targets.is_uncertain {
            return None;
        }
        Some(targets.items.iter().filter_map(|at| self.document.items.get(*at)).map(resource_id).collect())
    }

    /// The ids in an attribute that refers to one resource or several; none if they are not known.
    pub(super) fn ids(&self, item: &'a TerraformResource, name: &str, types: &[&str]) -> Option<Vec<String>> {
        self.ids_at(item, &[name], types)
    }

    /// Returns the ids in the attribute at `path`: an empty list if it is unset, and `None` if they are unknown.
    /// `path` consists of block names, indexes and the attribute's name.
    pub(super) fn ids_at(&self, item: &'a TerraformResource, path: &[&str], types: &[&str]) -> Option<Vec<String>> {
        let id = |value: &Value| value.as_str().map(|text| self.reference_to(text).to_string());
        match value_at_path(item, path) {
            Some(Value::Array(elements)) => {
                let planned_ids: Option<Vec<String>> = elements.iter().map(id).collect();
                planned_ids.or_else(|| self.evaluated_ids(item, path))
            }
            Some(scalar) => Some(id(scalar).into_iter().filter(|id| !id.is_empty()).collect()),
            // An omitted attribute is unset in a state, but in a plan it may be unknown.
            None if !self.document.is_plan => Some(Vec::new()),
            None => self.evaluated_ids(item, path).or_else(|| self.referenced_ids(item, path, types)),
        }
    }

    /// The id in an attribute, if it certainly refers to one resource.
    pub(super) fn single_id(&self, item: &'a TerraformResource, name: &str, types: &[&str]) -> Option<String> {
        self.ids(item, name, types).filter(|ids| ids.len() == 1)?.pop()
    }

    /// Evaluates an attribute in the source, and returns its ids, or `None` if one is unknown. This recovers the known
    /// ids of a set, which a plan omits entirely if one of its ids is new.
    fn evaluated_ids(&self, item: &TerraformResource, path: &[&str]) -> Option<Vec<String>> {
        let value = self.resolver.evaluate(item, path)?;
        let elements = if let PartialValue::List(elements, _) = &value {
            elements.as_slice()
        } else {
            std::slice::from_ref(&value)
        };
        let id = |element: &PartialValue| match element.as_placeholder() {
            // The element is the future id or ARN of a resource, with no text after it.
            Some((index, "id" | "arn", "")) => self.evaluator()?.resource(index).map(resource_id),
            _ => Some(self.reference_to(&element.known_text()?).to_string()),
        };
        elements.iter().filter(|element| **element != PartialValue::Null).map(id).collect()
    }

    /// Returns a resource's id, or its address if it has no id yet.
    pub(super) fn id(&self, item: &TerraformResource) -> String {
        resource_id(item)
    }

    /// Reads a string attribute. Returns an empty string if it is unset or unknown, and records the latter.
    pub(super) fn text(&mut self, item: &TerraformResource, kind: Kind, name: &str) -> String {
        match item.values.get(name) {
            Some(Value::String(text)) => text.clone(),
            None if self.document.is_plan => {
                self.record_unknown(kind, item, name);
                String::new()
            }
            _ => String::new(),
        }
    }

    /// Reads a boolean attribute.
    pub(super) fn flag_or(&self, item: &TerraformResource, name: &str, default: bool) -> bool {
        item.values.get(name).and_then(Value::as_bool).unwrap_or(default)
    }

    /// Resolves a reference to one resource of `types`, or returns `None` if it is unset. If its target is not certain,
    /// records it as unknown and returns a placeholder.
    pub(super) fn optional_reference(
        &mut self,
        item: &'a TerraformResource,
        kind: Kind,
        path: &[&str],
        types: &[&str],
    ) -> Option<Reference> {
        match value_at_path(item, path) {
            Some(Value::String(text)) if !text.is_empty() => Some(self.reference_to(text)),
            Some(_) => None,
            None if self.document.is_plan => {
                // A plan omits an id that is not known yet, so the configuration must show which resource is meant.
                let targets = self.resolver.targets(item, path, types)?;
                let mut ids = targets.items.iter().filter_map(|at| self.document.items.get(*at)).map(resource_id);
                match (ids.next(), ids.next()) {
                    (Some(id), None) if !targets.is_uncertain => Some(Reference::Id(id)),
                    _ => Some(self.unknown_reference(item, kind, path)),
                }
            }
            None => None,
        }
    }

    /// Resolves a required reference, or records it as unknown and returns a placeholder.
    pub(super) fn required_reference(
        &mut self,
        item: &'a TerraformResource,
        kind: Kind,
        path: &[&str],
        types: &[&str],
    ) -> Reference {
        self.optional_reference(item, kind, path, types).unwrap_or_else(|| self.unknown_reference(item, kind, path))
    }

    /// Resolves a list of references to resources of `types`. If some are unknown, records that and returns the rest.
    pub(super) fn references(
        &mut self,
        item: &'a TerraformResource,
        kind: Kind,
        path: &[&str],
        types: &[&str],
    ) -> BTreeSet<Reference> {
        match value_at_path(item, path) {
            Some(Value::Array(elements)) => {
                let has_unknown_element = self.document.is_plan && elements.contains(&Value::Null);
                if has_unknown_element {
                    self.record_unknown(kind, item, &path.join("."));
                }
                elements.iter().filter_map(Value::as_str).map(|text| self.reference_to(text)).collect()
            }
            Some(_) => BTreeSet::new(),
            None if self.document.is_plan => {
                // A plan omits a list that is not known yet, so the configuration must show what it refers to.
                let Some(targets) = self.resolver.targets(item, path, types) else { return BTreeSet::new() };
                if targets.is_uncertain {
                    self.record_unknown(kind, item, &path.join("."));
                }
                let resources = targets.items.iter().filter_map(|index| self.document.items.get(*index));
                resources.map(|resource| Reference::Id(resource_id(resource))).collect()
            }
            None => BTreeSet::new(),
        }
    }

    /// Returns the name of a resource's provider configuration, if the document says.
    pub(super) fn provider_of(&self, item: &'a TerraformResource) -> Option<&'a str> {
        self.resolver.provider_of(item)
    }

    /// Returns all resources to which an unknown attribute may refer.
    pub(super) fn candidates(
        &self,
        item: &'a TerraformResource,
        path: &[&str],
        types: &[&str],
    ) -> Vec<&'a TerraformResource> {
        let targets = self.resolver.targets(item, path, types).unwrap_or_default();
        targets.items.iter().filter_map(|at| self.document.items.get(*at)).collect()
    }

    fn unknown_reference(&mut self, item: &TerraformResource, kind: Kind, path: &[&str]) -> Reference {
        let path = path.join(".");
        self.record_unknown(kind, item, &path);
        Reference::Id(format!("(unknown: {}.{path})", item.address))
    }

    /// Converts a Terraform id or ARN to a snapshot reference.
    pub(super) fn reference_to(&self, text: &str) -> Reference {
        // The ARN of a log group may end in `:*`.
        let bare = text.strip_suffix(":*").unwrap_or(text);
        let is_terraform_address = bare.contains('.');
        // A security group may be written with its account, as in `123456789012/sg-1`. The account is dropped.
        let bare = match bare.split_once("/sg-") {
            Some((account, _)) if !account.is_empty() && !is_terraform_address => &bare[account.len() + 1..],
            _ => bare,
        };
        Reference::Id(self.aliases.get(bare).cloned().unwrap_or_else(|| bare.to_owned()))
    }

    /// Returns the resources of type `kind` whose `attribute` refers to `item`.
    pub(super) fn companions(
        &mut self,
        item: &'a TerraformResource,
        kind: &str,
        attribute: &str,
    ) -> Vec<&'a TerraformResource> {
        let id = resource_id(item);
        let reference = Reference::Id(id.clone());
        let refers_to_item =
            |companion: &'a TerraformResource| match companion.values.get(attribute).and_then(Value::as_str) {
                Some(text) => self.reference_to(text) == reference || text == item.address,
                // Include every possible match: one too many is safer than one overlooked.
                None => {
                    let targets = self.candidates(companion, &[attribute], &[item.kind.as_str()]);
                    targets.into_iter().any(|target| resource_id(target) == id)
                }
            };
        self.document.items.iter().filter(|&companion| companion.kind == kind && refers_to_item(companion)).collect()
    }

    /// Returns a resource's inline blocks of this name. Records them as unknown if the plan does not list them.
    pub(super) fn blocks(&mut self, item: &'a TerraformResource, name: &str, kind: Kind) -> Vec<(usize, &'a Value)> {
        match item.values.get(name) {
            Some(Value::Array(all)) => all.iter().enumerate().collect(),
            // Blocks that the configuration sets and the plan omits are known only after the apply.
            None if self.is_unknown_and_set(item, name) => {
                self.record_unknown(kind, item, name);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Whether a route's `gateway_id` names something other than an internet gateway.
    pub(super) fn is_other_gateway(&self, gateway: &Reference) -> bool {
        let Reference::Id(id) = gateway else { return false };
        ["vgw-", "cagw-", "eigw-", "lgw-", "tgw-"].iter().any(|start| id.starts_with(start))
    }

    /// Adds a named, tagged resource and returns its id.
    pub(super) fn add(&mut self, item: &TerraformResource, spec: Spec) -> String {
        let id = resource_id(item);
        let tags = tags(item);
        let name_attribute =
            ["name", "bucket", "alarm_name"].iter().find_map(|name| item.values.get(*name)).and_then(Value::as_str);
        let name = match spec.kind().identity() {
            IdentifiedBy::Name => name_attribute.unwrap_or_default().to_owned(),
            IdentifiedBy::Tag | IdentifiedBy::Content => {
                tags.get("Name").map(String::as_str).or(name_attribute).unwrap_or_default().to_owned()
            }
        };
        self.push(
            ObservedResource { id: id.clone(), name, tags, spec, condition: ResourceStatus::Ready },
            name_attribute,
            ChildOrigin::Separate,
        );
        id
    }

    /// Adds a child resource that cannot have tags.
    pub(super) fn add_child(&mut self, id: String, spec: Spec, origin: ChildOrigin) {
        self.push(
            ObservedResource { id, name: String::new(), tags: Tags::new(), spec, condition: ResourceStatus::Ready },
            None,
            origin,
        );
    }

    /// Adds a child resource that has tags and its own id.
    pub(super) fn add_tagged(&mut self, item: &TerraformResource, id: String, spec: Spec) {
        let tags = tags(item);
        let name = tags.get("Name").cloned().unwrap_or_default();
        self.push(
            ObservedResource { id, name, tags, spec, condition: ResourceStatus::Ready },
            None,
            ChildOrigin::Separate,
        );
    }

    /// Merges the inline resources into the results, except copies of separate resources or of those in `leaving`.
    pub(super) fn merge_inline(&mut self, leaving: &[ObservedResource], identity: fn(&Spec) -> Option<(Kind, String)>) {
        let Self { found, inline, .. } = self;
        let separate: BTreeSet<_> = found.iter().chain(leaving).filter_map(|child| identity(&child.spec)).collect();
        let is_copy = |child: &ObservedResource| identity(&child.spec).is_some_and(|key| separate.contains(&key));
        let kept: Vec<ObservedResource> = inline.drain(..).filter(|child| !is_copy(child)).collect();
        self.found.extend(kept);
    }

    /// Returns all resources read so far, without filtering by cluster.
    pub(super) fn into_found(mut self) -> Vec<ObservedResource> {
        self.found.append(&mut self.inline);
        self.found
    }

    /// Returns the cluster's resources, the VPCs' IPv6 blocks, the notes and the details.
    pub(super) fn finish(self, cluster: &str) -> (ObservedCluster, Vec<IpNet>, Vec<String>, TerraformDetails) {
        let cluster_ids = cluster_resource_ids(&self.found, cluster);

        let mut notes = self.notes;
        notes.sort();
        // So far, the notes name only what a snapshot cannot represent. The details list those separately.
        let unrepresentable = notes.clone();
        notes.extend(foreign_resource_notes(&self.found, &cluster_ids));
        notes.sort();
        notes.dedup();

        let unseen = self.unknown.iter().map(|(kind, what)| unreadable_kind(*kind, what)).collect();
        let owned_ids: BTreeSet<String> = cluster_ids.into_iter().map(str::to_owned).collect();
        let (found, others) = self.found.into_iter().partition(|resource| owned_ids.contains(&resource.id));

        let TerraformJson { image_parameters, account, artifact_sha256, .. } = self.document;
        let details = TerraformDetails {
            places: self.places,
            others,
            unknown: self
                .unknown
                .into_iter()
                .flat_map(|(kind, attributes)| attributes.into_iter().map(move |what| UnknownAttribute { kind, what }))
                .collect(),
            beyond: unrepresentable,
            image_parameters: image_parameters.clone(),
            account: account.clone(),
            artifact_sha256: artifact_sha256.clone(),
        };
        (ObservedCluster { cluster: cluster.to_owned(), found, unseen }, self.ipv6, notes, details)
    }
}

/// Returns the ids of the resources that belong to the cluster by tag, name or parent.
fn cluster_resource_ids<'f>(found: &'f [ObservedResource], cluster: &str) -> BTreeSet<&'f str> {
    let mut ids: BTreeSet<&str> = found
        .iter()
        .filter(|resource| is_direct_member(resource, cluster))
        .map(|resource| resource.id.as_str())
        .collect();

    // The default security group belongs to its VPC even if it is untagged.
    let default_groups = found.iter().filter(|resource| match &resource.spec {
        Spec::SecurityGroup(group) => group.default && ids.contains(group.vpc.to_string().as_str()),
        _ => false,
    });
    let default_groups: Vec<&str> = default_groups.map(|resource| resource.id.as_str()).collect();
    ids.extend(default_groups);

    // Each round adds one level of children.
    for _ in 0..MAX_CHILD_DEPTH {
        let children = found
            .iter()
            .filter(|resource| resource.spec.parent().is_some_and(|parent| ids.contains(parent.to_string().as_str())));
        let children: Vec<&str> = children.map(|resource| resource.id.as_str()).collect();
        ids.extend(children);
    }
    ids
}

/// Whether a resource belongs to the cluster by its own tag or name.
fn is_direct_member(resource: &ObservedResource, cluster: &str) -> bool {
    let has_cluster_tag = resource.tags.get(CLUSTER_TAG).is_some_and(|tag| tag == cluster);
    let name = resource.name.strip_prefix('/').unwrap_or(&resource.name);
    let has_cluster_name = name.strip_prefix(cluster).is_some_and(|rest| rest.starts_with(['-', '/']));
    match resource.kind().identity() {
        IdentifiedBy::Tag => has_cluster_tag,
        IdentifiedBy::Name => has_cluster_tag || has_cluster_name,
        // A route or a rule belongs to the cluster only through its parent.
        IdentifiedBy::Content => false,
    }
}

/// Returns a note for each resource that refers to one of the cluster's without belonging to the cluster.
fn foreign_resource_notes(found: &[ObservedResource], cluster_ids: &BTreeSet<&str>) -> Vec<String> {
    let mut notes = Vec::new();
    for resource in found.iter().filter(|resource| !cluster_ids.contains(resource.id.as_str())) {
        let refers_to_cluster = resource.spec.references().iter().any(|reference| match reference {
            Reference::Id(id) => cluster_ids.contains(id.as_str()),
            Reference::Key(_) => false,
        });
        if refers_to_cluster {
            notes.push(format!(
                "{}: this {} is in the cluster's VPC but does not belong to the cluster",
                resource.id,
                resource.kind().noun()
            ));
        }
    }
    notes
}

fn unreadable_kind(kind: Kind, what: &BTreeSet<String>) -> UnreadableKinds {
    let named: Vec<&str> = what.iter().take(MAX_NAMED_UNKNOWNS).map(String::as_str).collect();
    let more = what.len().saturating_sub(MAX_NAMED_UNKNOWNS);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    let reason = format!("known only after the apply: {}{more}", named.join(", "));
    UnreadableKinds { kinds: vec![kind], action: "terraform show -json".to_owned(), reason, permission: false }
}

/// Terraform fills `tags_all` from the provider's default tags and the resource's own.
pub(super) fn tags(item: &TerraformResource) -> Tags {
    let tags = TAG_ATTRIBUTES.iter().find_map(|name| item.values.get(*name).and_then(Value::as_object));
    let pairs = tags.into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

fn resource_id(item: &TerraformResource) -> String {
    let attribute = ID_ATTRIBUTES.iter().find(|(kind, _)| *kind == item.kind).map_or("id", |(_, attribute)| attribute);
    let id = item.values.get(attribute).or_else(|| item.values.get("id")).and_then(Value::as_str);
    id.filter(|id| !id.is_empty()).unwrap_or(&item.address).to_owned()
}

/// Returns the value at a path of attribute names and indexes, or `None` if it is omitted.
pub(super) fn value_at_path<'v>(item: &'v TerraformResource, path: &[&str]) -> Option<&'v Value> {
    let (first, rest) = path.split_first()?;
    let mut value = item.values.get(*first)?;
    for step in rest {
        value = match step.parse::<usize>() {
            Ok(number) => value.get(number)?,
            Err(_) => value.get(step)?,
        };
    }
    Some(value)
}
