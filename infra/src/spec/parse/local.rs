//! Reads the cluster.yaml keys of the local provider.
//!
//! This module reports unknown keys, missing keys and wrong types. `topology` validates the values.

use super::{
    HOSTS_PROVIDER_HINT, OtherProviderKeys, YamlItem, YamlReader, YamlSection, aws, hosts, other_provider_keys,
    read_engine, read_ports,
};
use crate::topology::{LocalSpec, LocalZoneSpec};

pub(super) const KEYS: [&str; 14] = [
    "cluster",
    "provider",
    "zones",
    "nodes_per_zone",
    "replicas",
    "partitions",
    "engine",
    "ports",
    "accept_zone_outage",
    "certificate_days",
    "api_certificate",
    "node_settings",
    "tokens",
    "version",
];
const ZONE_KEYS: [&str; 2] = ["name", "nodes"];

/// Reads the top-level mapping. A key that only another provider accepts is reported with a hint at that provider.
fn read_root(reader: &mut YamlReader) -> Option<YamlSection> {
    let aws_keys = other_provider_keys(&KEYS, &aws::KEYS);
    let hosts_keys = other_provider_keys(&[&KEYS[..], &aws_keys].concat(), &hosts::KEYS);
    let other_providers = [
        OtherProviderKeys { keys: &aws_keys, fix: "for a cluster on AWS add provider: aws" },
        OtherProviderKeys { keys: &hosts_keys, fix: HOSTS_PROVIDER_HINT },
    ];

    // A file with an unknown provider ends up here too. Its keys may be right, so those of every provider are accepted.
    let is_provider_unknown = reader.peek("provider").is_some_and(|provider| provider != "local");
    if is_provider_unknown {
        let all_keys = [&KEYS[..], &aws_keys, &hosts_keys].concat();
        reader.root(&all_keys, &[])
    } else {
        reader.root(&KEYS, &other_providers)
    }
}

pub(super) fn read_spec(reader: &mut YamlReader) -> LocalSpec {
    let default = LocalSpec::default();
    let Some(root) = read_root(reader) else { return default };
    if let Some(provider) = reader.text(&root, "provider").filter(|provider| provider != "local") {
        reader.add_problem("provider", format!("unknown provider {provider}"), "valid providers: local, hosts and aws");
    }

    let nodes_per_zone = reader.number(&root, "nodes_per_zone").unwrap_or(1);
    LocalSpec {
        cluster: reader.text(&root, "cluster").unwrap_or(default.cluster),
        zones: read_zones(reader, &root, nodes_per_zone)
            .unwrap_or_else(|| with_node_count(default.zones, nodes_per_zone)),
        places: default.places,
        replicas: reader.number(&root, "replicas").unwrap_or(default.replicas),
        partitions: reader.number(&root, "partitions").unwrap_or(default.partitions),
        engine: read_engine(reader, &root),
        ports: read_ports(reader, &root, default.ports),
        accept_zone_outage: reader.flag(&root, "accept_zone_outage").unwrap_or(default.accept_zone_outage),
        certificate_days: super::read_certificate_days(reader, &root),
        api_certificate: super::read_api_certificate(reader, &root),
    }
}

fn with_node_count(mut zones: Vec<LocalZoneSpec>, nodes: u8) -> Vec<LocalZoneSpec> {
    for zone in &mut zones {
        zone.nodes = nodes;
    }
    zones
}

fn read_zones(reader: &mut YamlReader, root: &YamlSection, default_nodes: u8) -> Option<Vec<LocalZoneSpec>> {
    let items = reader.list(root, "zones", "write one zone per line: - name: a")?;
    Some(items.iter().map(|item| read_zone(reader, item, default_nodes)).collect())
}

/// Reads a bare name or a mapping. Anything else is reported and yields a nameless zone, which keeps the indexes in
/// later error messages correct.
fn read_zone(reader: &mut YamlReader, item: &YamlItem, default_nodes: u8) -> LocalZoneSpec {
    let default_zone = |name: &str| LocalZoneSpec { name: name.to_owned(), nodes: default_nodes };
    if let Some(name) = item.text() {
        return default_zone(name);
    }
    let Some(section) = reader.item(item, &ZONE_KEYS) else { return default_zone("") };

    let name = reader.text(&section, "name").unwrap_or_default();
    let nodes = reader.number(&section, "nodes").unwrap_or(default_nodes);
    if !section.has("name") {
        reader.add_problem(&item.path, "the zone has no name", "add name:");
    }
    LocalZoneSpec { name, nodes }
}
