//! Finds settings with which a new cluster fits its account, after the preflight has refused the given ones.
//!
//! Zones, instance type and quotas are solved together, so that following the advice does not lead to the next refusal.
//! The result is only printed. It is never offered for a cluster with data, whose layout cannot simply be exchanged.

use std::cmp::Reverse;

use infra::network::{AwsZoneSpec, Network, NetworkSpec};
use infra::provider::aws::{AwsClients, TypeOffer, free_addresses, read_offers};

/// Substitutes for a type that a region lacks, in order of preference. AWS's free plan allows the last of each list.
const X86_TYPES: [&str; 4] = ["m6i.large", "m7i.large", "m5.large", "t3.small"];
const ARM_TYPES: [&str; 4] = ["m7g.large", "m8g.large", "m6g.large", "t4g.small"];
/// The zones of a trial cluster. A load balancer needs two.
const TRIAL_ZONES: usize = 2;

/// Returns lines for `cluster.yaml`. There are none if the layout is not the problem, or if nothing fits.
pub(super) async fn suggest_settings(clients: &AwsClients, network: &Network) -> Vec<String> {
    let mut types = vec![network.draft().instance_type.as_str()];
    types.extend(if network.has_arm_processors() { ARM_TYPES } else { X86_TYPES });

    let Some(offers) = read_offers(clients, &types).await else { return Vec::new() };
    let free_addresses = free_addresses(clients).await.unwrap_or(usize::MAX);
    fit(network.draft(), &offers, free_addresses)
        .map(|fitted| changed_lines(network.draft(), &fitted))
        .unwrap_or_default()
}

/// Returns the valid specification that is closest to `wanted`. Keeping the number of zones matters more than the type.
fn fit(wanted: &NetworkSpec, offers: &[TypeOffer], free_addresses: usize) -> Option<NetworkSpec> {
    let full_size = offers.iter().filter_map(|offer| place(wanted, offer));
    let mut fitted = match full_size.min_by_key(|spec| Reverse(spec.zones.len())) {
        Some(fitted) => fitted,
        None => shrink_to_trial(wanted, offers.last()?)?,
    };

    let needed_addresses = match fitted.nat.as_deref() {
        Some("none") => 0,
        Some("single") => 1,
        _ => fitted.zones.len(),
    };
    if needed_addresses > free_addresses {
        fitted.nat = Some(if free_addresses == 0 { "none" } else { "single" }.to_owned());
    }
    Network::parse(fitted.clone()).is_ok().then_some(fitted)
}

/// Moves the nodes to zones that offer the type. Returns `None` if they exceed the quota.
fn place(wanted: &NetworkSpec, offer: &TypeOffer) -> Option<NetworkSpec> {
    let mut spare = offer.zones.iter().filter(|name| wanted.zones.iter().all(|zone| zone.name != **name));
    let mut zones = Vec::new();
    for zone in &wanted.zones {
        let name = offer.zones.get(&zone.name).or_else(|| spare.next());
        zones.extend(name.map(|name| AwsZoneSpec { name: name.clone(), ..zone.clone() }));
    }

    // The remaining zones must still have a node for each replica.
    let lacks_zones = zones.len() < wanted.zones.len();
    if lacks_zones {
        let min_nodes = wanted.replicas.div_ceil(u8::try_from(zones.len().max(1)).ok()?);
        zones.iter_mut().for_each(|zone| zone.nodes = zone.nodes.max(min_nodes));
    }

    let nodes: usize = zones.iter().map(|zone| usize::from(zone.nodes)).sum();
    let accept_zone_outage = wanted.accept_zone_outage || lacks_zones;
    let instance_type = offer.instance_type.clone();
    (nodes <= offer.room).then(|| NetworkSpec { zones, accept_zone_outage, instance_type, ..wanted.clone() })
}

/// Returns a cluster of one or two nodes, as a new account allows.
fn shrink_to_trial(wanted: &NetworkSpec, offer: &TypeOffer) -> Option<NetworkSpec> {
    let zones: Vec<AwsZoneSpec> =
        offer.zones.iter().take(TRIAL_ZONES.min(offer.room)).cloned().map(AwsZoneSpec::new).collect();
    let replicas = wanted.replicas.min(u8::try_from(zones.len()).ok()?);
    let instance_type = offer.instance_type.clone();
    Some(NetworkSpec { zones, replicas, accept_zone_outage: true, instance_type, ..wanted.clone() })
}

fn changed_lines(wanted: &NetworkSpec, fitted: &NetworkSpec) -> Vec<String> {
    let mut lines = Vec::new();
    if fitted.zones != wanted.zones {
        // A bare name would take its number of nodes from `nodes_per_zone`.
        let names_suffice =
            wanted.zones.iter().chain(&fitted.zones).all(|zone| *zone == AwsZoneSpec::new(zone.name.clone()));
        let item = |zone: &AwsZoneSpec| if names_suffice { zone.name.clone() } else { format_zone(zone) };
        lines.push(format!("zones: [{}]", fitted.zones.iter().map(item).collect::<Vec<_>>().join(", ")));
    }
    if fitted.instance_type != wanted.instance_type {
        lines.push(format!("instance_type: {}", fitted.instance_type));
    }
    if fitted.replicas != wanted.replicas {
        lines.push(format!("replicas: {}  # only for a trial; it cannot be raised later", fitted.replicas));
    }
    if fitted.accept_zone_outage != wanted.accept_zone_outage {
        lines.push("accept_zone_outage: true  # the cluster stops if a zone fails".to_owned());
    }
    if fitted.nat != wanted.nat {
        lines.extend(fitted.nat.iter().map(|nat| format!("nat: {nat}")));
    }
    lines
}

fn format_zone(zone: &AwsZoneSpec) -> String {
    let mut fields = vec![format!("name: {}", zone.name), format!("nodes: {}", zone.nodes)];
    fields.extend(zone.private_cidr.iter().map(|cidr| format!("private_cidr: {cidr}")));
    fields.extend(zone.public_cidr.iter().map(|cidr| format!("public_cidr: {cidr}")));
    format!("{{{}}}", fields.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(instance_type: &str, letters: &str, room: usize) -> TypeOffer {
        let zones = letters.chars().map(|letter| format!("us-east-1{letter}")).collect();
        TypeOffer { instance_type: instance_type.to_owned(), zones, room }
    }

    #[test]
    fn suggestion_fits_every_limit_and_changes_nothing_that_fits() {
        let wanted = NetworkSpec::default();
        let layouts = ["a", "bc", "abc", "acd", "def"];
        for (own, other) in layouts.iter().flat_map(|own| layouts.map(|other| (*own, other))) {
            for (room, addresses) in (1..5).flat_map(|room| (0..4).map(move |addresses| (room, addresses))) {
                let offers = [offer("m6i.large", own, room), offer("t3.small", other, room)];
                let case = format!("{own} {other} {room} {addresses}");

                let fitted = fit(&wanted, &offers, addresses).expect(&case);

                let network = Network::parse(fitted.clone()).unwrap();
                let chosen = offers.iter().find(|offer| offer.instance_type == fitted.instance_type).unwrap();
                let gateways = network.zones().iter().filter(|zone| network.gateway_zone(zone) == *zone).count();
                assert!(fitted.zones.iter().all(|zone| chosen.zones.contains(&zone.name)), "{case}");
                assert!(network.nodes().len() <= room && (network.is_offline() || gateways <= addresses), "{case}");
                let fits_already = own == "abc" && room >= 3 && addresses >= 3;
                assert_eq!(changed_lines(&wanted, &fitted).is_empty(), fits_already, "{case}");
            }
        }
        assert_eq!(fit(&wanted, &[offer("t3.small", "abc", 0)], 5), None);
    }
}
