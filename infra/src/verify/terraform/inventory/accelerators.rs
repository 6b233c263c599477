//! Reads what Global Accelerator delivers to instances and load balancers, which need no public address for that.
//!
//! Each port range of an endpoint group becomes one listener with a target group of its own. An endpoint sees its
//! clients' addresses, so its security groups filter them.

use packets::{TCP, UDP};
use serde_json::Value;

use super::listeners::{TARGETS, block_indexes, port_at};
use super::subnets::SUBNETS;
use crate::verify::exposure::inventory::{
    Forwarding, GroupMember, Listener, PortSpan, TargetGroup, TargetRegistration,
};
use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::reader::ResourceReader;

pub(super) const ENDPOINT_GROUP: &str = "aws_globalaccelerator_endpoint_group";
pub(super) const CUSTOM_ENDPOINT_GROUP: &str = "aws_globalaccelerator_custom_routing_endpoint_group";
const LISTENERS: &[&str] = &["aws_globalaccelerator_listener", "aws_globalaccelerator_custom_routing_listener"];
const ACCELERATORS: &[&str] =
    &["aws_globalaccelerator_accelerator", "aws_globalaccelerator_custom_routing_accelerator"];

/// Ports that an accelerator accepts, and those to which it sends them. `None` is not known.
struct PortMapping {
    protocol: u8,
    accepted: Option<PortSpan>,
    delivered: Option<PortSpan>,
}

/// Adds the listeners and targets of one endpoint group.
pub(super) fn read<'a>(reader: &ResourceReader<'a>, group: &'a TerraformResource, forwarding: &mut Forwarding) {
    let listener = referenced(reader, group, "listener_arn", LISTENERS);
    let accelerator = listener.and_then(|listener| referenced(reader, listener, "accelerator_arn", ACCELERATORS));
    if accelerator.is_some_and(|accelerator| accelerator.flag("enabled") == Some(false)) {
        return;
    }

    let place = &group.address;
    let is_dual_stack = accelerator.is_some_and(|one| one.text("ip_address_type") == Some("DUAL_STACK"));
    let front = GroupMember {
        place: place.clone(),
        groups: Some(Vec::new()),
        has_public_ipv4: Some(true),
        has_public_ipv6: Some(is_dual_stack),
        ..GroupMember::default()
    };
    forwarding.looked_up_balancers.insert(place.clone(), vec![front]);

    let endpoints = endpoints(reader, group);
    let mappings =
        if group.kind == ENDPOINT_GROUP { standard_mappings(group, listener) } else { custom_mappings(group) };
    for (number, PortMapping { protocol, accepted, delivered }) in mappings.into_iter().enumerate() {
        let id = format!("{place}/{number}");
        forwarding.target_groups.insert(id.clone(), TargetGroup { ports: delivered, preserves_client_address: true });
        forwarding.registrations.extend(endpoints.iter().map(|endpoint| TargetRegistration {
            target_group: id.clone(),
            target: endpoint.clone(),
            region: None,
            own_port: None,
        }));
        forwarding.listeners.push(Listener {
            place: place.clone(),
            balancer: place.clone(),
            is_accelerator: true,
            protocol,
            ports: accepted,
            target_groups: Some(if endpoints.is_empty() { Vec::new() } else { vec![id] }),
        });
    }
}

/// Returns the resource that an attribute names, if the document has it.
fn referenced<'a>(
    reader: &ResourceReader<'a>,
    item: &'a TerraformResource,
    attribute: &str,
    types: &[&str],
) -> Option<&'a TerraformResource> {
    let id = reader.single_id(item, attribute, types)?;
    reader.document().items.iter().find(|other| types.contains(&other.kind.as_str()) && reader.id(other) == id)
}

/// Returns the ids of the endpoints, with `None` for those that are not known.
fn endpoints<'a>(reader: &ResourceReader<'a>, group: &'a TerraformResource) -> Vec<Option<String>> {
    const BLOCK: &str = "endpoint_configuration";
    if group.unknown[BLOCK] == true {
        return vec![None];
    }

    let types = [TARGETS, SUBNETS, &["aws_eip"]].concat();
    let mut endpoints = Vec::new();
    for index in block_indexes(group, &[BLOCK]) {
        match reader.ids_at(group, &[BLOCK, &index, "endpoint_id"], &types) {
            // The internet reaches the owner of an Elastic IP without the accelerator too.
            Some(ids) => endpoints.extend(ids.into_iter().filter(|id| !is_elastic_ip(id)).map(Some)),
            None => endpoints.push(None),
        }
    }
    endpoints
}

fn is_elastic_ip(id_or_address: &str) -> bool {
    id_or_address.starts_with("eipalloc-") || id_or_address.contains("aws_eip.")
}

/// Returns the port range of each block of a name, or one unknown range if the blocks are not known.
fn port_ranges(item: &TerraformResource, block: &str) -> Vec<Option<PortSpan>> {
    let range =
        |index: &String| port_at(item, &[block, index, "from_port"]).zip(port_at(item, &[block, index, "to_port"]));
    let indexes = block_indexes(item, &[block]);
    if indexes.is_empty() { vec![None] } else { indexes.iter().map(range).collect() }
}

/// A standard accelerator keeps each port of its listener, unless the endpoint group overrides it.
fn standard_mappings(group: &TerraformResource, listener: Option<&TerraformResource>) -> Vec<PortMapping> {
    const OVERRIDE: &str = "port_override";
    let mut kept = listener.map_or_else(|| vec![None], |listener| port_ranges(listener, "port_range"));
    let mut overridden = Vec::from_iter((group.unknown[OVERRIDE] == true).then_some((None, None)));
    for index in block_indexes(group, &[OVERRIDE]) {
        let [from, to] = ["listener_port", "endpoint_port"].map(|name| port_at(group, &[OVERRIDE, &index, name]));
        kept = kept.into_iter().flat_map(|range| without_port(range, from)).collect();
        overridden.push((from.map(|port| (port, port)), to.map(|port| (port, port))));
    }

    let protocols: &[u8] = match listener.and_then(|listener| listener.text("protocol")) {
        Some("TCP") => &[TCP],
        Some("UDP") => &[UDP],
        _ => &[TCP, UDP],
    };
    let pairs = kept.into_iter().map(|range| (range, range)).chain(overridden);
    pairs
        .flat_map(|(accepted, delivered)| {
            protocols.iter().map(move |&protocol| PortMapping { protocol, accepted, delivered })
        })
        .collect()
}

/// Returns the parts of a range on either side of a port. If one of the two is not known, the range stays whole.
fn without_port(range: Option<PortSpan>, port: Option<u16>) -> Vec<Option<PortSpan>> {
    let Some(((first, last), port)) = range.zip(port).filter(|((first, last), port)| (first..=last).contains(&port))
    else {
        return vec![range];
    };
    let below = (first < port).then(|| (first, port - 1));
    let above = (port < last).then(|| (port + 1, last));
    below.into_iter().chain(above).map(Some).collect()
}

/// A custom routing accelerator maps its ports to those of the instances in a subnet. Which of them it really delivers
/// is set outside Terraform, so the accepted ports are not known.
fn custom_mappings(group: &TerraformResource) -> Vec<PortMapping> {
    const BLOCK: &str = "destination_configuration";
    let mut mappings = Vec::new();
    for (index, delivered) in port_ranges(group, BLOCK).into_iter().enumerate() {
        let named = group.values.get(BLOCK).and_then(|blocks| blocks[index]["protocols"].as_array());
        for (name, protocol) in [("TCP", TCP), ("UDP", UDP)] {
            if named.is_none_or(|named| named.contains(&Value::from(name))) {
                mappings.push(PortMapping { protocol, accepted: None, delivered });
            }
        }
    }
    mappings
}
