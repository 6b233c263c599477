//! Reads the resources that use security groups, with their subnets and whether they have public addresses.
//!
//! The table in `resource_types` says where each type has these. A resource of a type that it lacks may use any group,
//! so no packet is reported as stopped when it might arrive there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::Value;

use super::addressing::{INTERFACE_OWNERS, PublicAddressing};
use super::namesakes::{self, are_apart, region_of};
use super::resource_types::{ResourceType, is_unclassified, row_of};
use super::subnets::SUBNETS;
use super::unclassified;
use crate::verify::exposure::inventory::{
    Addressing, GroupMember, LaunchSettings, LaunchTemplate, Launches, TemplateUser,
};
use crate::verify::terraform::document::{TerraformResource, has_mark};
use crate::verify::terraform::reader::{GROUP, ResourceReader, value_at_path};

const IPV6_ATTRIBUTES: &[&str] = &["ipv6_address_count", "ipv6_addresses", "ipv6_prefix_count", "ipv6_prefixes"];
const LAUNCH_TEMPLATE: &str = "aws_launch_template";
const LAUNCH_CONFIGURATION: &str = "aws_launch_configuration";
/// The blocks in which resources name a launch template, by one of `TEMPLATE_ATTRIBUTES`.
const TEMPLATE_BLOCKS: [&[&str]; 4] = [
    &["launch_template", "0"],
    &["mixed_instances_policy", "0", "launch_template", "0", "launch_template_specification", "0"],
    &["launch_template_config", "0", "launch_template_specification", "0"],
    &["compute_resources", "0", "launch_template", "0"],
];
const TEMPLATE_ATTRIBUTES: [&str; 4] = ["id", "name", "launch_template_id", "launch_template_name"];
/// Prefixes of the resource types whose `port` is that of a database or a cache.
const DATABASES: &[&str] =
    &["aws_db_instance", "aws_rds_", "aws_docdb_", "aws_neptune_", "aws_redshift", "aws_elasticache_", "aws_memorydb_"];
const GROUP_ATTACHMENT: &str = "aws_network_interface_sg_attachment";

struct MemberReader<'r, 'a> {
    reader: &'r ResourceReader<'a>,
    addressing: PublicAddressing<'r, 'a>,
}

/// All members. A resource in several subnets is one member in each.
pub(super) fn read(reader: &ResourceReader<'_>) -> Vec<GroupMember> {
    let member_reader = MemberReader { reader, addressing: PublicAddressing::read(reader) };
    let items = &reader.document().items;
    // A launch template is read through the resources that use it. Only if one of those references cannot be followed
    // are the templates read in place of their instances.
    let all_templates_resolved = !items.iter().any(|item| member_reader.has_unknown_template(item));

    let mut members = Vec::new();
    for item in items {
        match item.kind.as_str() {
            "aws_instance" | "aws_spot_instance_request" | "aws_network_interface" => {
                members.extend(member_reader.instance(item));
            }
            "aws_lb" | "aws_alb" | "aws_elb" => members.extend(member_reader.load_balancer(item)),
            LAUNCH_TEMPLATE | LAUNCH_CONFIGURATION if all_templates_resolved => members.push(unknown_member(item)),
            _ => members.extend(member_reader.other_resource(item)),
        }
    }
    for attachment in items.iter().filter(|item| item.kind == GROUP_ATTACHMENT) {
        member_reader.attach_group(attachment, &mut members);
    }
    members
}

/// Reads the launch templates, and the resources that launch from a template of another configuration.
pub(super) fn read_launches(reader: &ResourceReader<'_>) -> Launches {
    let member_reader = MemberReader { reader, addressing: PublicAddressing::read(reader) };
    let document = reader.document();
    let mut launches = Launches { subnets: member_reader.addressing.of_subnets(), ..Launches::default() };

    let mut used = BTreeSet::new();
    for item in &document.items {
        let templates = member_reader.launch_templates(item);
        if templates.iter().all(Option::is_none) {
            launches.users.extend(member_reader.template_user(item));
        }
        used.extend(templates.into_iter().flatten().map(|template| &template.address));
    }

    let is_template = |item: &&TerraformResource| [LAUNCH_TEMPLATE, LAUNCH_CONFIGURATION].contains(&item.kind.as_str());
    // A data source that is read during the apply has no settings yet.
    let lookups = document.data.iter().filter(|item| !has_mark(&item.unknown));
    launches.templates.extend(document.items.iter().chain(lookups).filter(is_template).map(|item| LaunchTemplate {
        place: item.address.clone(),
        id: item.text("id").map(str::to_owned),
        name: item.text("name").map(str::to_owned),
        region: region_of(item).map(str::to_owned),
        is_looked_up: item.is_data(),
        has_local_user: used.contains(&item.address),
        settings: member_reader.launch_settings(item),
    }));
    launches
}

/// Reads the load balancer of a data source.
pub(super) fn looked_up_balancer<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Vec<GroupMember> {
    let mut members = MemberReader { reader, addressing: PublicAddressing::read(reader) }.load_balancer(item);
    members.retain(|member| !member.is_placeholder());
    members
}

pub(super) fn database_ports(reader: &ResourceReader<'_>) -> BTreeMap<String, Option<u16>> {
    let databases =
        reader.document().items.iter().filter(|item| DATABASES.iter().any(|one| item.kind.starts_with(one)));
    databases.map(|item| (item.address.clone(), super::listeners::port_at(item, &["port"]))).collect()
}

/// The attribute through which a plan most likely exposes a member: one that it changes.
pub(super) fn changed_attribute(item: &TerraformResource, before: &TerraformResource) -> Option<&'static str> {
    row_of(item)?.deciding_attributes().find(|name| item.values.get(*name) != before.values.get(*name))
}

fn unknown_member(item: &TerraformResource) -> GroupMember {
    GroupMember { place: item.address.clone(), ..GroupMember::default() }
}

pub(super) fn in_subnets(member: GroupMember, subnets: Option<Vec<String>>) -> Vec<GroupMember> {
    match subnets.filter(|all| !all.is_empty()) {
        Some(all) => all.into_iter().map(|id| GroupMember { subnet: Some(id), ..member.clone() }).collect(),
        None => vec![member],
    }
}

/// Whether the instances of a launch template get an IPv6 address, given what they have without the template.
fn ipv6_with_template(template: Option<&TerraformResource>, otherwise: Addressing) -> Addressing {
    let Some(template) = template else { return otherwise };

    let mut result = otherwise;
    for name in IPV6_ATTRIBUTES {
        match value_at_path(template, &["network_interfaces", "0", name]) {
            Some(Value::Number(count)) if count.as_u64() != Some(0) => return Addressing::Public,
            Some(Value::Array(addresses)) if !addresses.is_empty() => return Addressing::Public,
            // The value is known only after the apply, and may then ask for an address.
            None if has_mark(&template.unknown["network_interfaces"][0][name]) && result == Addressing::Private => {
                result = Addressing::Unknown;
            }
            _ => {}
        }
    }
    result
}

/// The addresses of an instance or interface. If one is sensitive, none is returned, because a finding's example packet
/// would reveal it.
fn visible_addresses(item: &TerraformResource) -> Vec<IpAddr> {
    if item.is_sensitive(&["private_ip"]) || item.is_sensitive(&["ipv6_addresses"]) {
        return Vec::new();
    }

    let ipv6 = item.values.get("ipv6_addresses").and_then(Value::as_array).into_iter().flatten();
    let texts = item.text("private_ip").into_iter().chain(ipv6.filter_map(Value::as_str));
    texts.filter_map(|address| address.parse().ok()).collect()
}

impl<'a> MemberReader<'_, 'a> {
    /// Reads an instance or a network interface, once for each launch template that it may have.
    fn instance(&self, item: &'a TerraformResource) -> Vec<GroupMember> {
        // Before the launch, a template or an interface may supply the groups and the public address.
        let templates = if item.text("id").is_none() { self.launch_templates(item) } else { vec![None] };
        templates.into_iter().map(|template| self.instance_from(item, template)).collect()
    }

    /// An instance's groups are its own, else those of its launch template, else the default groups. `None` stands for
    /// unknown groups, and an empty list for unset ones.
    fn instance_from(&self, item: &'a TerraformResource, template: Option<&'a TerraformResource>) -> GroupMember {
        let is_new = item.text("id").is_none();
        let mut groups = self.groups(item);
        if is_new && groups.as_ref().is_some_and(Vec::is_empty) {
            if Self::may_inherit_unknown_groups(item, template) {
                return unknown_member(item);
            }
            groups = template.map_or(groups, |template| self.groups(template));
        }
        if groups.as_ref().is_some_and(Vec::is_empty) {
            groups = Some(self.default_groups(item));
        }

        let mut subnet = self.reader.single_id(item, "subnet_id", SUBNETS);
        if subnet.is_none() && !self.reader.is_configured(item, "subnet_id") {
            subnet = template.and_then(|template| self.subnets(template)?.pop());
        }

        let ipv4 = self.ipv4_addressing(item, template, subnet.as_deref());
        let ipv6 = ipv6_with_template(template, self.addressing.ipv6(item, subnet.as_deref()));

        GroupMember {
            place: item.address.clone(),
            groups,
            subnet,
            addresses: visible_addresses(item),
            has_public_ipv4: ipv4.is_public(),
            has_public_ipv6: ipv6.is_public(),
        }
    }

    /// Whether an instance may take its groups from an interface, or from a launch `template` that was not found.
    fn may_inherit_unknown_groups(item: &TerraformResource, template: Option<&TerraformResource>) -> bool {
        let has_block = |name: &str| item.values.get(name).is_some_and(|blocks| blocks.get(0).is_some());
        has_block("network_interface")
            || has_block("primary_network_interface")
            || (has_block("launch_template") && template.is_none())
    }

    /// Whether an instance or interface has a public IPv4 address. `template` is a new instance's launch template.
    fn ipv4_addressing(
        &self,
        item: &'a TerraformResource,
        template: Option<&'a TerraformResource>,
        subnet: Option<&str>,
    ) -> Addressing {
        // A separate interface gets a public IPv4 address only from an Elastic IP.
        if item.kind == "aws_network_interface" {
            return self.addressing.with_elastic_ips(item, Addressing::Private);
        }
        match template.and_then(|template| self.requested_addressing(template)) {
            Some(Addressing::Unknown) => self.addressing.with_elastic_ips(item, Addressing::Unknown),
            requested => self.addressing.instance_ipv4(item, subnet, requested.unwrap_or(Addressing::Unknown)),
        }
    }

    fn load_balancer(&self, item: &'a TerraformResource) -> Vec<GroupMember> {
        let ipv4 = self.requested_addressing(item).unwrap_or(Addressing::Unknown);
        let is_dual_stack = item.text("ip_address_type").is_some_and(|kind| kind != "ipv4");
        // `internal` applies to both address families.
        let ipv6 = if is_dual_stack { ipv4 } else { Addressing::Private };

        let member = GroupMember {
            groups: self.groups(item),
            has_public_ipv4: ipv4.is_public(),
            has_public_ipv6: ipv6.is_public(),
            ..unknown_member(item)
        };
        let mut members = in_subnets(member, self.subnets(item));
        // A network load balancer may also forward packets to private targets that another stack registers.
        if item.text("load_balancer_type") == Some("network") && ipv4 != Addressing::Private {
            members.push(unknown_member(item));
        }
        members
    }

    /// Reads a resource of any other type, once for each launch template and database cluster that it may have.
    fn other_resource(&self, item: &'a TerraformResource) -> Vec<GroupMember> {
        let Some(row) = row_of(item) else {
            return if is_unclassified(item) { self.unclassified(item) } else { Vec::new() };
        };
        let clusters = match &row.cluster {
            Some((attribute, kind)) => self.named(item, &[attribute], kind),
            None => vec![None],
        };

        let mut members = Vec::new();
        for template in self.launch_templates(item) {
            members.extend(clusters.iter().flat_map(|cluster| self.with_settings_of(row, item, template, *cluster)));
        }
        // The instances may also get groups that the document does not show.
        members.extend(row.launches_instances().then(|| unknown_member(item)));
        members
    }

    fn unclassified(&self, item: &'a TerraformResource) -> Vec<GroupMember> {
        let mut groups = unclassified::referenced_groups(self.reader, item);
        let templates = self.launch_templates(item).into_iter().flatten();
        groups.extend(templates.filter_map(|template| self.groups(template)).flatten());

        let mut members = vec![unknown_member(item)];
        if !groups.is_empty() {
            members.push(GroupMember { groups: Some(Vec::from_iter(groups)), ..unknown_member(item) });
        }
        members
    }

    /// Reads a resource whose launch template or cluster may supply some of its settings.
    fn with_settings_of(
        &self,
        row: &ResourceType,
        item: &'a TerraformResource,
        template: Option<&'a TerraformResource>,
        cluster: Option<&'a TerraformResource>,
    ) -> Vec<GroupMember> {
        let setting_sources: Vec<_> = [Some(item), template, cluster].into_iter().flatten().collect();
        let requested = setting_sources.iter().find_map(|source| self.requested_addressing(source));
        let mut groups = if cluster.is_none() && row.cluster.is_some() {
            // This id is in no inventory, like that of any group of another stack.
            Some(vec![format!("the groups of the cluster of {}", item.address)])
        } else {
            setting_sources.iter().map(|source| self.groups(source)).collect::<Option<Vec<_>>>().map(|all| all.concat())
        };

        // A resource that asks for a public address has interfaces, which get the default group if they name none. EMR
        // creates groups of its own instead.
        let has_no_groups = |groups: &Option<Vec<String>>| groups.as_ref().is_some_and(Vec::is_empty);
        if has_no_groups(&groups) && requested == Some(Addressing::Public) && item.kind != "aws_emr_cluster" {
            groups = Some(self.default_groups(item));
        }
        if has_no_groups(&groups) {
            return Vec::new();
        }

        let member = GroupMember { groups, ..unknown_member(item) };
        let mut members = Vec::new();
        for subnet_group in self.subnet_groups(&setting_sources) {
            let mut subnets = self.subnets(subnet_group.unwrap_or(item));
            if subnets.as_ref().is_some_and(Vec::is_empty) {
                subnets = template.and_then(|template| self.subnets(template));
            }
            members.extend(in_subnets(member.clone(), subnets));
        }

        for member in &mut members {
            let subnet = member.subnet.as_deref();
            member.has_public_ipv4 = requested.unwrap_or_else(|| self.addressing.subnet_ipv4(subnet)).is_public();

            // Instances and tasks take an IPv6 address from their subnet, but databases and the like do not.
            let follows_subnet = row.launches_instances() || row.is_task;
            let is_assigned = follows_subnet && self.addressing.subnet_ipv6(subnet) == Addressing::Public;
            member.has_public_ipv6 = ipv6_with_template(template, Addressing::public_if(is_assigned)).is_public();
        }
        members
    }

    /// Returns the subnet groups that a database may have, by the first of its `setting_sources` that names one.
    fn subnet_groups(&self, setting_sources: &[&'a TerraformResource]) -> Vec<Option<&'a TerraformResource>> {
        let named_by = |source: &&'a TerraformResource| {
            let (attribute, kind) = row_of(source)?.subnet_group.as_ref()?;
            Some(self.named(source, &[attribute], kind))
        };
        first_found(setting_sources.iter().filter_map(named_by))
    }

    /// Returns `None` if a resource leaves the choice of a public address to its launch template or its subnet.
    fn requested_addressing(&self, item: &'a TerraformResource) -> Option<Addressing> {
        row_of(item)?.requested_addressing(self.reader, item)
    }

    /// Adds the group to the instance or interface. If that is not in the document, the attachment stands for it.
    fn attach_group(&self, attachment: &'a TerraformResource, members: &mut Vec<GroupMember>) {
        let groups = self.reader.ids(attachment, "security_group_id", GROUP);
        let interface = self.reader.single_id(attachment, "network_interface_id", INTERFACE_OWNERS);
        let is_owner = |item: &&TerraformResource| {
            let Some(id) = interface.as_deref() else { return false };
            self.reader.id(item) == id || item.text("primary_network_interface_id") == Some(id)
        };
        let owner = self.reader.document().items.iter().find(is_owner);
        let is_owners = |member: &GroupMember| owner.is_some_and(|owner| member.place == owner.address);
        if !members.iter().any(is_owners) {
            members.push(GroupMember { groups, ..unknown_member(attachment) });
            return;
        }
        for member in members.iter_mut().filter(|member| is_owners(member)) {
            // If either list of groups is unknown, so is the combined one.
            member.groups = member.groups.take().zip(groups.clone()).map(|(own, more)| [own, more].concat());
        }
    }

    fn subnets(&self, item: &'a TerraformResource) -> Option<Vec<String>> {
        self.ids(item, |row| &row.subnets, SUBNETS)
    }

    /// The ids in all `attributes` of the resource's row; `None` if one is not known.
    fn ids(
        &self,
        item: &'a TerraformResource,
        attributes: fn(&ResourceType) -> &Vec<String>,
        types: &[&str],
    ) -> Option<Vec<String>> {
        let Some(row) = row_of(item) else { return Some(Vec::new()) };
        let paths = attributes(row).iter().flat_map(|attribute| row.paths(self.reader, item, attribute));
        let ids_per_path: Vec<Vec<String>> =
            paths.map(|path| self.reader.ids_at(item, &path.steps(), types)).collect::<Option<_>>()?;
        let mut ids = ids_per_path.concat();
        ids.sort();
        ids.dedup();
        Some(ids)
    }

    /// Returns the ids of a resource's security groups. A group that is yet to be created has its address as its id.
    /// Returns `None` if a group is unknown.
    fn groups(&self, item: &'a TerraformResource) -> Option<Vec<String>> {
        let is_id_or_address =
            |identifier: &String| identifier.starts_with("sg-") || identifier.contains("security_group");
        let (mut ids, names): (Vec<String>, Vec<String>) =
            self.ids(item, |row| &row.groups, GROUP)?.into_iter().partition(is_id_or_address);

        // In a default VPC, groups may be given by name. An existing instance lists the same groups by id too.
        let ids_cover_names = item.text("id").is_some() && !ids.is_empty();
        if !ids_cover_names {
            ids.extend(names.iter().flat_map(|name| self.group_ids_by_name(item, name)));
        }
        Some(ids)
    }

    /// Returns the ids of the groups that `item` may mean by this name. The name stands for one outside the document.
    fn group_ids_by_name(&self, item: &'a TerraformResource, name: &str) -> Vec<String> {
        let groups = self.reader.document().items.iter().filter(|group| GROUP.contains(&group.kind.as_str()));
        let groups = groups.filter(|group| group.text("name") == Some(name)).collect();
        let chosen = namesakes::choose(self.reader, item, &["security_groups"], groups);
        chosen.into_iter().map(|group| group.map_or_else(|| name.to_owned(), |group| self.reader.id(group))).collect()
    }

    /// The groups that an instance may get if it names none.
    fn default_groups(&self, item: &TerraformResource) -> Vec<String> {
        let defaults = self.reader.document().items.iter().filter(|group| group.kind == "aws_default_security_group");
        defaults.filter(|group| !are_apart(item, group)).map(|group| self.reader.id(group)).collect()
    }

    /// Returns the launch templates that a resource may have. `None` stands for none, or one outside the document.
    fn launch_templates(&self, item: &'a TerraformResource) -> Vec<Option<&'a TerraformResource>> {
        let present_blocks = TEMPLATE_BLOCKS.into_iter().filter(|block| value_at_path(item, block).is_some());
        let paths = present_blocks.flat_map(|block| TEMPLATE_ATTRIBUTES.map(|name| [block, &[name]].concat()));
        let templates = paths.map(|path| self.named(item, &path, LAUNCH_TEMPLATE));
        first_found(templates.chain([self.named(item, &["launch_configuration"], LAUNCH_CONFIGURATION)]))
    }

    /// Reads a resource that names a template, unless it is an instance that already has its groups.
    fn template_user(&self, item: &'a TerraformResource) -> Option<TemplateUser> {
        let named_by = |names: [&str; 2]| {
            let blocks = TEMPLATE_BLOCKS.iter().filter_map(|block| value_at_path(item, block));
            blocks.flat_map(|block| names.map(|name| block[name].as_str())).flatten().find(|text| !text.is_empty())
        };
        let template_id = named_by(["id", "launch_template_id"]).map(str::to_owned);
        let template_name =
            named_by(["name", "launch_template_name"]).or(item.text("launch_configuration")).map(str::to_owned);
        if template_id.is_none() && template_name.is_none() {
            return None;
        }

        let mut settings = self.launch_settings(item);
        if matches!(item.kind.as_str(), "aws_instance" | "aws_spot_instance_request") {
            if item.text("id").is_some() || settings.groups != Some(Vec::new()) {
                return None;
            }
            if self.addressing.with_elastic_ips(item, Addressing::Unknown) == Addressing::Public {
                settings.ipv4 = Some(Addressing::Public);
            }
        }
        let region = region_of(item).map(str::to_owned);
        Some(TemplateUser { place: item.address.clone(), template_id, template_name, region, settings })
    }

    fn launch_settings(&self, item: &'a TerraformResource) -> LaunchSettings {
        LaunchSettings {
            groups: self.groups(item),
            subnets: self.subnets(item),
            ipv4: self.requested_addressing(item),
            ipv6: ipv6_with_template(Some(item), Addressing::Private),
        }
    }

    /// Whether a resource launches from a template that is known only after the apply, and may be any in the plan.
    fn has_unknown_template(&self, item: &'a TerraformResource) -> bool {
        let lacks_name =
            |block: &Value| TEMPLATE_ATTRIBUTES.iter().all(|name| block[name].as_str().is_none_or(str::is_empty));
        let is_unknown = TEMPLATE_BLOCKS.iter().filter_map(|block| value_at_path(item, block)).any(lacks_name)
            || has_mark(&item.unknown["launch_configuration"]);
        is_unknown && self.launch_templates(item).iter().all(Option::is_none)
    }

    /// Returns the resources of this type that an attribute may name, as [`namesakes::choose`] does.
    fn named(&self, item: &'a TerraformResource, path: &[&str], kind: &str) -> Vec<Option<&'a TerraformResource>> {
        let Some(value) = value_at_path(item, path) else {
            // An omitted attribute names a resource only if it is unknown and its expression refers to exactly one.
            let is_unknown = has_mark(&item.unknown[path[0]]);
            let candidates = if is_unknown { self.reader.candidates(item, path, &[kind]) } else { Vec::new() };
            return vec![if let [only] = candidates[..] { Some(only) } else { None }];
        };
        let Some(identifier) = value.as_str().filter(|identifier| !identifier.is_empty()) else { return vec![None] };

        let has_name = |resource: &&TerraformResource| {
            ["id", "name", "cluster_identifier"].iter().any(|name| resource.text(name) == Some(identifier))
        };
        let of_type = self.reader.document().items.iter().filter(|resource| resource.kind == kind);
        namesakes::choose(self.reader, item, path, of_type.filter(has_name).collect())
    }
}

/// Returns the first result of [`MemberReader::named`] that has a resource of the document.
fn first_found<'a>(
    mut results: impl Iterator<Item = Vec<Option<&'a TerraformResource>>>,
) -> Vec<Option<&'a TerraformResource>> {
    results.find(|found| found.iter().any(Option::is_some)).unwrap_or_else(|| vec![None])
}
