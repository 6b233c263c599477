//! Validates a draft, reporting every violation, and assigns names and addresses to its nodes.
//!
//! The ring places replicas. This module relies only on its guarantee that they are spread over zones as evenly as the
//! node counts allow, which bounds the replicas in the fullest zone.

use super::{
    LocalSpec, LocalZoneSpec, MAX_NODES_PER_ZONE, MAX_PARTITIONS, MAX_REPLICAS, MAX_ZONES, NameError, NodeName, Ports,
    TopologyNode, ValidationError, ZoneName, loopback_address,
};
use std::net::SocketAddrV4;

/// Lower ports need privileges that the daemon should not have.
const LOWEST_PORT: u16 = 1024;

pub(crate) fn check(draft: &LocalSpec) -> Result<(), Vec<ValidationError>> {
    let mut problems = Vec::new();
    if let Err(error) = draft.cluster.parse::<super::ClusterName>() {
        problems.push(invalid_name_error("cluster", &error));
    }
    check_zones(&draft.zones, &mut problems);
    check_address_slots(draft, &mut problems);
    check_replication(draft, &mut problems);
    check_ports(draft.ports, &mut problems);

    // The effect of a zone loss is meaningful only for a layout that is otherwise valid.
    if problems.is_empty() && !draft.accept_zone_outage && !survives_zone_loss(draft) {
        problems.push(zone_outage_error(draft));
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

pub(crate) fn validation_error(
    path: impl Into<String>,
    reason: impl Into<String>,
    fix: impl Into<String>,
) -> ValidationError {
    ValidationError { path: path.into(), reason: reason.into(), fix: fix.into() }
}

pub(crate) fn invalid_name_error(path: &str, error: &NameError) -> ValidationError {
    validation_error(path, error.to_string(), "choose another name")
}

fn check_zones(zones: &[LocalZoneSpec], problems: &mut Vec<ValidationError>) {
    if zones.is_empty() || zones.len() > MAX_ZONES {
        let reason = format!("found {} zones; a cluster needs 1 to {MAX_ZONES}", zones.len());
        problems.push(validation_error("zones", reason, "use 3 zones to survive the loss of any one"));
    }
    for (index, zone) in zones.iter().enumerate() {
        let path = format!("zones[{index}]");
        if let Err(error) = zone.name.parse::<ZoneName>() {
            problems.push(invalid_name_error(&format!("{path}.name"), &error));
        }
        if zones[..index].iter().any(|earlier| earlier.name == zone.name) {
            problems.push(validation_error(
                format!("{path}.name"),
                format!("zone {} is named twice", zone.name),
                "give each zone its own name",
            ));
        }
        if zone.nodes == 0 || zone.nodes > MAX_NODES_PER_ZONE {
            let reason = format!("{} nodes; a zone has 1 to {MAX_NODES_PER_ZONE}", zone.nodes);
            problems.push(validation_error(format!("{path}.nodes"), reason, "leave the zone out, or give it a node"));
        }
    }
}

fn check_address_slots(draft: &LocalSpec, problems: &mut Vec<ValidationError>) {
    let slots: Vec<usize> = (0..draft.zones.len()).map(|index| draft.address_slot(index)).collect();
    for (index, slot) in slots.iter().enumerate().filter(|(index, slot)| slots[..*index].contains(slot)) {
        let reason = format!("its addresses, 127.0.{}.x, are already used by another zone", slot + 1);
        problems.push(validation_error(format!("zones[{index}]"), reason, "remove `places`"));
    }
}

pub(crate) fn check_replication(draft: &LocalSpec, problems: &mut Vec<ValidationError>) {
    let nodes: usize = draft.zones.iter().map(|zone| usize::from(zone.nodes)).sum();
    if draft.replicas == 0 || draft.replicas > MAX_REPLICAS {
        let reason = format!("found {} replicas; the number must be 1 to {MAX_REPLICAS}", draft.replicas);
        problems.push(validation_error("replicas", reason, "3 is recommended"));
    } else if usize::from(draft.replicas) > nodes {
        let reason = format!("{} replicas need as many nodes, there are {nodes}", draft.replicas);
        problems.push(validation_error("replicas", reason, "add nodes, or ask for fewer replicas"));
    }
    if !draft.partitions.is_power_of_two() || draft.partitions > MAX_PARTITIONS {
        let reason = format!("{} is not a power of two up to {MAX_PARTITIONS}", draft.partitions);
        problems.push(validation_error("partitions", reason, "256 is right up to some 50 nodes"));
    }
}

pub(crate) fn check_ports(ports: Ports, problems: &mut Vec<ValidationError>) {
    for (path, port) in [("ports.api", ports.api), ("ports.peer", ports.peer), ("ports.gossip", ports.gossip)] {
        if port < LOWEST_PORT {
            let reason = format!("port {port} is below {LOWEST_PORT} and needs root privileges");
            problems.push(validation_error(path, reason, "choose one between 1024 and 65535"));
        }
    }
    // Gossip is UDP and may share its number with either of the others.
    if ports.api == ports.peer {
        let reason = format!("port {} is also the API port", ports.peer);
        problems.push(validation_error(
            "ports.peer",
            reason,
            "both use TCP on the same address; choose different ports",
        ));
    }
}

/// Returns the number of replicas in the fullest zone when they are distributed round-robin.
fn max_replicas_per_zone(draft: &LocalSpec) -> u8 {
    let mut placed = vec![0_u8; draft.zones.len()];
    let mut unplaced = draft.replicas;
    while unplaced > 0 {
        let zones_with_room = (0..placed.len()).filter(|&zone| placed[zone] < draft.zones[zone].nodes);
        let Some(zone) = zones_with_room.min_by_key(|&zone| placed[zone]) else { break };
        placed[zone] += 1;
        unplaced -= 1;
    }
    placed.into_iter().max().unwrap_or(0)
}

pub(crate) fn survives_zone_loss(draft: &LocalSpec) -> bool {
    draft.replicas.saturating_sub(max_replicas_per_zone(draft)) > draft.replicas / 2
}

pub(crate) fn zone_outage_error(draft: &LocalSpec) -> ValidationError {
    let surviving = draft.replicas.saturating_sub(max_replicas_per_zone(draft));
    let needed = draft.replicas / 2 + 1;
    let reason =
        format!("losing one zone would leave {surviving} of {} replicas, but a quorum needs {needed}", draft.replicas);
    validation_error(
        "zones",
        reason,
        "use 3 zones and 3 replicas, or accept the risk with accept_zone_outage: true (--accept-zone-outage)",
    )
}

/// Returns the default name of a zone's node. `ordinal` starts at 1.
pub(crate) fn node_name(zone: &str, ordinal: usize) -> String {
    // `a` gives a1, but a zone that ends in a digit needs a hyphen, or a1's first node would be a's eleventh.
    let ends_in_digit = zone.ends_with(|last: char| last.is_ascii_digit());
    format!("{zone}{}{ordinal}", if ends_in_digit { "-" } else { "" })
}

/// Builds the node with the 1-based number `ordinal` in `zone`. Its address is `127.0.<slot + 1>.<ordinal>`.
pub(super) fn build_node(
    zone: &ZoneName,
    slot: usize,
    ordinal: u8,
    ports: Ports,
) -> Result<TopologyNode, Vec<ValidationError>> {
    let name: NodeName = node_name(zone.as_str(), usize::from(ordinal))
        .parse()
        .map_err(|error| vec![invalid_name_error("zones", &error)])?;
    let address = loopback_address(slot, ordinal)
        .ok_or_else(|| vec![validation_error("zones", "too many zones", format!("at most {MAX_ZONES}"))])?;
    Ok(TopologyNode {
        name,
        zone: zone.clone(),
        api: SocketAddrV4::new(address, ports.api),
        peer: SocketAddrV4::new(address, ports.peer),
        gossip: SocketAddrV4::new(address, ports.gossip),
    })
}
