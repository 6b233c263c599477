//! Reads the listeners of network load balancers, their target groups, and the targets that are registered in those.
//!
//! Application and classic load balancers are left out: they always have security groups, which are checked instead.
//! The exposure checks join the parts, after the units of Terragrunt were merged.

use std::collections::BTreeSet;

use serde_json::Value;

use super::accelerators::{self, CUSTOM_ENDPOINT_GROUP, ENDPOINT_GROUP};
use super::namesakes::region_of;
use super::subnets::SUBNETS;
use crate::verify::exposure::inventory::{Forwarding, GroupMember, Listener, TargetGroup, TargetRegistration};
use crate::verify::terraform::document::{TerraformResource, has_mark};
use crate::verify::terraform::reader::{ResourceReader, value_at_path};

const BALANCERS: &[&str] = &["aws_lb", "aws_alb"];
const TARGET_GROUPS: &[&str] = &["aws_lb_target_group", "aws_alb_target_group"];
const SCALING_GROUP: &str = "aws_autoscaling_group";
pub(super) const TARGETS: &[&str] = &["aws_instance", "aws_network_interface", "aws_lb", "aws_alb"];

/// Reads what the document forwards, and adds a member for each listener that stands for its unknown targets.
pub(super) fn read(reader: &ResourceReader<'_>, members: &mut Vec<GroupMember>) -> Forwarding {
    let mut forwarding = Forwarding::default();
    let member_addresses: BTreeSet<&String> = members.iter().map(|member| &member.place).collect();
    let has_custom_routing = reader.document().items.iter().any(|item| item.kind == CUSTOM_ENDPOINT_GROUP);
    for item in &reader.document().items {
        match item.kind.as_str() {
            ENDPOINT_GROUP | CUSTOM_ENDPOINT_GROUP => accelerators::read(reader, item, &mut forwarding),
            "aws_lb_listener" | "aws_alb_listener" => forwarding.listeners.extend(listeners(reader, item)),
            kind if TARGET_GROUPS.contains(&kind) => {
                forwarding.target_groups.insert(reader.id(item), target_group(item));
            }
            _ => forwarding.registrations.extend(registrations(reader, item)),
        }

        // Listeners and registrations may name a member by its name, private IP, id or Terraform address.
        if member_addresses.contains(&item.address) {
            let alias = item.text(if item.kind == SCALING_GROUP { "name" } else { "private_ip" });
            let mut identifiers = vec![reader.id(item), item.address.clone()];
            identifiers.extend(alias.map(str::to_owned));
            // A custom routing accelerator names the instances of a subnet by that subnet.
            if has_custom_routing && item.kind == "aws_instance" {
                identifiers.extend(reader.single_id(item, "subnet_id", SUBNETS));
            }
            for identifier in identifiers {
                forwarding.places.insert((identifier, item.address.clone(), region_of(item).map(str::to_owned)));
            }
        }
    }

    for item in reader.document().data.iter().filter(|item| !has_mark(&item.unknown)) {
        let id = item.text("arn").map_or_else(|| reader.id(item), str::to_owned);
        if BALANCERS.contains(&item.kind.as_str()) {
            forwarding.looked_up_balancers.insert(id, super::members::looked_up_balancer(reader, item));
        } else if TARGET_GROUPS.contains(&item.kind.as_str()) {
            forwarding.looked_up_target_groups.insert(id, target_group(item));
        }
    }

    // The unknown targets get no public address, so that they are reachable only through their listener.
    let listeners: BTreeSet<&String> = forwarding.listeners.iter().map(|listener| &listener.place).collect();
    members.extend(listeners.into_iter().map(|place| GroupMember {
        place: place.clone(),
        has_public_ipv4: Some(false),
        has_public_ipv6: Some(false),
        ..GroupMember::default()
    }));
    forwarding
}

/// A sensitive port counts as unknown, because a finding would reveal it.
pub(super) fn port_at(item: &TerraformResource, path: &[&str]) -> Option<u16> {
    if item.is_sensitive(path) {
        return None;
    }
    value_at_path(item, path)?.as_u64()?.try_into().ok().filter(|port| *port > 0)
}

/// The indexes of the blocks at a path, as steps of a longer path.
pub(super) fn block_indexes(item: &TerraformResource, path: &[&str]) -> Vec<String> {
    let count = value_at_path(item, path).and_then(Value::as_array).map_or(0, Vec::len);
    (0..count).map(|index| index.to_string()).collect()
}

/// Returns one listener for each IP protocol that the resource accepts. There are none if its protocol, such as HTTP,
/// is not one of a network load balancer.
fn listeners<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Vec<Listener> {
    let protocols = Listener::ip_protocols(item.text("protocol").unwrap_or_default());
    if protocols.is_empty() {
        return Vec::new();
    }
    let balancer = reader.single_id(item, "load_balancer_arn", BALANCERS).unwrap_or_default();

    let listener = |&protocol| Listener {
        place: item.address.clone(),
        balancer: balancer.clone(),
        is_accelerator: false,
        protocol,
        ports: port_at(item, &["port"]).map(|port| (port, port)),
        target_groups: forwarded_groups(reader, item),
    };
    protocols.iter().map(listener).collect()
}

/// Returns the ids of a listener's single or weighted target groups, or `None` if one is unknown or none is found.
fn forwarded_groups<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Option<Vec<String>> {
    const WEIGHTED: &[&str] = &["default_action", "0", "forward", "0", "target_group"];

    let mut ids =
        BTreeSet::from_iter(reader.ids_at(item, &["default_action", "0", "target_group_arn"], TARGET_GROUPS)?);
    for index in block_indexes(item, WEIGHTED) {
        ids.extend(reader.ids_at(item, &[WEIGHTED, &[&index, "arn"]].concat(), TARGET_GROUPS)?);
    }
    if ids.is_empty() { None } else { Some(ids.into_iter().collect()) }
}

fn target_group(item: &TerraformResource) -> TargetGroup {
    // The provider holds the flag as a string.
    let preserves = item.text("preserve_client_ip").and_then(|flag| flag.parse().ok());
    TargetGroup::new(port_at(item, &["port"]), item.text("target_type"), item.text("protocol"), preserves)
}

/// The targets that a resource registers, which may be the resource itself.
fn registrations<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Vec<TargetRegistration> {
    let mut registered = Vec::new();
    let mut register = |group_path: &[&str], target: Option<String>, own_port: Option<u16>| {
        for target_group in reader.ids_at(item, group_path, TARGET_GROUPS).into_iter().flatten() {
            // AWS requires the zone `all` for an address outside the VPC, which may be in any region.
            let is_outside_vpc = item.text("availability_zone") == Some("all");
            let region = region_of(item).filter(|_| !is_outside_vpc).map(str::to_owned);
            registered.push(TargetRegistration { target_group, target: target.clone(), region, own_port });
        }
    };
    let itself = || Some(item.address.clone());
    let scaling_group = || reader.single_id(item, "autoscaling_group_name", &[SCALING_GROUP]);

    match item.kind.as_str() {
        "aws_lb_target_group_attachment" | "aws_alb_target_group_attachment" => {
            register(&["target_group_arn"], reader.single_id(item, "target_id", TARGETS), port_at(item, &["port"]));
        }
        "aws_autoscaling_attachment" => {
            register(&["lb_target_group_arn"], scaling_group(), None);
            register(&["alb_target_group_arn"], scaling_group(), None);
        }
        "aws_autoscaling_traffic_source_attachment" => {
            register(&["traffic_source", "0", "identifier"], scaling_group(), None);
        }
        SCALING_GROUP => {
            register(&["target_group_arns"], itself(), None);
            for index in block_indexes(item, &["traffic_source"]) {
                register(&["traffic_source", &index, "identifier"], itself(), None);
            }
        }
        "aws_ecs_service" => {
            for index in block_indexes(item, &["load_balancer"]) {
                let port = port_at(item, &["load_balancer", &index, "container_port"]);
                register(&["load_balancer", &index, "target_group_arn"], itself(), port);
            }
        }
        _ => {}
    }
    registered
}
