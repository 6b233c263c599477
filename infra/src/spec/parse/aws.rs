//! Reads the cluster.yaml keys of the AWS provider.
//!
//! This module reports unknown keys, missing keys and wrong types. `network` validates the values.

use std::collections::BTreeMap;

use super::{
    HOSTS_PROVIDER_HINT, OtherProviderKeys, YamlItem, YamlReader, YamlSection, hosts, local, other_provider_keys,
    read_engine, read_ports,
};
use crate::network::{
    AwsZoneSpec, DeniedSpec, ExceptionSpec, ExistingResources, ExistingZone, NetworkSpec, RouteSpec, RuleSpec,
    WaiverSpec,
};

pub(super) const KEYS: [&str; 48] = [
    "provider",
    "project",
    "environment",
    "region",
    "profile",
    "account",
    "deletion_protection",
    "share_secrets",
    "tags",
    "vpc_id",
    "vpc_cidr",
    "zones",
    "nodes_per_zone",
    "replicas",
    "partitions",
    "engine",
    "ports",
    "accept_zone_outage",
    "certificate_days",
    "instance_type",
    "image",
    "volume_gib",
    "client_cidrs",
    "rules",
    "routes",
    "denied",
    "waivers",
    "backups",
    "backup_days",
    "alerts",
    "prometheus",
    "flow_log_days",
    "tls_policy",
    "certificate",
    "domain",
    "hosted_zone",
    "nat",
    "load_balancer",
    "client_port",
    "kms_key",
    "session_kms_key",
    "node_policies",
    "permissions_boundary",
    "instance_profile",
    "flow_log_role",
    "node_settings",
    "tokens",
    "version",
];
const ZONE_KEYS: [&str; 7] =
    ["name", "nodes", "private_cidr", "public_cidr", "private_subnet", "public_subnet", "addresses"];
const RULE_KEYS: [&str; 6] = ["group", "direction", "protocol", "ports", "peer", "description"];
/// Keys of a rule that have no default.
const REQUIRED_RULE_KEYS: [&str; 4] = ["group", "ports", "peer", "description"];

const ROUTE_KEYS: [&str; 2] = ["destination", "target"];
const DENIED_KEYS: [&str; 6] = ["from", "to", "protocol", "ports", "except", "reason"];
const EXCEPTION_KEYS: [&str; 4] = ["from", "to", "protocol", "ports"];
/// Keys of a denied row that have no default; ports are needed unless the protocol is all.
const REQUIRED_DENIED_KEYS: [&str; 3] = ["from", "to", "reason"];
const WAIVER_KEYS: [&str; 4] = ["check", "resource", "reason", "until"];

/// Reads the top-level mapping. A key that only another provider accepts is reported with the first matching hint.
fn read_root(reader: &mut YamlReader) -> Option<YamlSection> {
    let local_keys = other_provider_keys(&KEYS, &local::KEYS);
    let hosts_keys = other_provider_keys(&[&KEYS[..], &local_keys].concat(), &hosts::KEYS);
    let naming_hint = "a cluster in AWS takes its name from project and environment";
    let certificate_hint = "in AWS the load balancer faces clients; set certificate";
    let other_providers = [
        OtherProviderKeys { keys: &["api_certificate"], fix: certificate_hint },
        OtherProviderKeys { keys: &local_keys, fix: naming_hint },
        OtherProviderKeys { keys: &hosts_keys, fix: HOSTS_PROVIDER_HINT },
    ];
    reader.root(&KEYS, &other_providers)
}

/// Reads the cluster's settings, and the existing AWS resources that it uses instead of creating its own.
pub(super) fn read_spec(reader: &mut YamlReader) -> (NetworkSpec, ExistingResources) {
    let Some(root) = read_root(reader) else { return Default::default() };

    let default =
        reader.text(&root, "region").map_or_else(NetworkSpec::default, |region| NetworkSpec::for_region(&region));
    let nodes_per_zone = reader.number(&root, "nodes_per_zone").unwrap_or(1);
    let mut existing_subnets = BTreeMap::new();
    let draft = NetworkSpec {
        project: reader.text(&root, "project").unwrap_or(default.project),
        environment: reader.text(&root, "environment").unwrap_or(default.environment),
        region: default.region,
        profile: reader.optional_text(&root, "profile"),
        account: reader.optional_text(&root, "account"),
        deletion_protection: reader.flag(&root, "deletion_protection"),
        share_secrets: reader.flag(&root, "share_secrets"),
        // Only `rolling-restart --config` sets these; cluster.yaml has no key for them.
        node_settings: String::new(),
        tags: reader.string_map(&root, "tags").unwrap_or_default(),
        vpc_cidr: reader.text(&root, "vpc_cidr").unwrap_or(default.vpc_cidr),
        zones: read_zones(reader, &root, nodes_per_zone, &mut existing_subnets)
            .unwrap_or_else(|| with_node_count(default.zones, nodes_per_zone)),
        replicas: reader.number(&root, "replicas").unwrap_or(default.replicas),
        partitions: reader.number(&root, "partitions").unwrap_or(default.partitions),
        engine: read_engine(reader, &root),
        ports: read_ports(reader, &root, default.ports),
        accept_zone_outage: reader.flag(&root, "accept_zone_outage").unwrap_or(default.accept_zone_outage),
        certificate_days: super::read_certificate_days(reader, &root),
        instance_type: reader.text(&root, "instance_type").unwrap_or(default.instance_type),
        image: reader.text(&root, "image").unwrap_or(default.image),
        volume_gib: reader.number(&root, "volume_gib").unwrap_or(default.volume_gib),
        client_cidrs: reader
            .string_list(&root, "client_cidrs", "write one block per line: - 203.0.113.0/24")
            .unwrap_or(default.client_cidrs),
        rules: read_rules(reader, &root),
        routes: read_routes(reader, &root),
        denied: read_denied(reader, &root),
        waivers: read_waivers(reader, &root),
        backups: reader.optional_text(&root, "backups"),
        backup_days: reader.number(&root, "backup_days"),
        alerts: reader.optional_text(&root, "alerts"),
        prometheus: reader.optional_text(&root, "prometheus"),
        flow_log_days: reader.number(&root, "flow_log_days").unwrap_or(default.flow_log_days),
        tls_policy: reader.text(&root, "tls_policy").unwrap_or(default.tls_policy),
        certificate: reader.optional_text(&root, "certificate"),
        domain: reader.optional_text(&root, "domain"),
        hosted_zone: reader.optional_text(&root, "hosted_zone"),
        nat: reader.optional_text(&root, "nat"),
        load_balancer: reader.optional_text(&root, "load_balancer"),
        client_port: reader.number(&root, "client_port"),
        kms_key: reader.optional_text(&root, "kms_key"),
        session_kms_key: reader.optional_text(&root, "session_kms_key"),
        node_policies: reader.string_list(&root, "node_policies", "write one policy ARN per line").unwrap_or_default(),
        permissions_boundary: reader.optional_text(&root, "permissions_boundary"),
    };

    (draft, read_existing(reader, &root, existing_subnets))
}

fn read_existing(
    reader: &mut YamlReader,
    root: &YamlSection,
    subnets: BTreeMap<String, ExistingZone>,
) -> ExistingResources {
    ExistingResources {
        vpc_id: reader.optional_text(root, "vpc_id"),
        zones: subnets,
        instance_profile: reader.optional_text(root, "instance_profile"),
        flow_log_role: reader.optional_text(root, "flow_log_role"),
    }
}

/// Reads a policy file into a `NetworkSpec` with only `denied` and `waivers` set.
pub(super) fn read_policy(reader: &mut YamlReader) -> NetworkSpec {
    let Some(root) = reader.root(&["denied", "waivers"], &[]) else { return NetworkSpec::default() };
    NetworkSpec { denied: read_denied(reader, &root), waivers: read_waivers(reader, &root), ..NetworkSpec::default() }
}

fn with_node_count(mut zones: Vec<AwsZoneSpec>, nodes: u8) -> Vec<AwsZoneSpec> {
    for zone in &mut zones {
        zone.nodes = nodes;
    }
    zones
}

/// Reads the zones, each a bare name or a mapping. Subnets and addresses that they name go into `existing_subnets`.
fn read_zones(
    reader: &mut YamlReader,
    root: &YamlSection,
    default_nodes: u8,
    existing_subnets: &mut BTreeMap<String, ExistingZone>,
) -> Option<Vec<AwsZoneSpec>> {
    let items = reader.list(root, "zones", "write one zone per line: - name: us-east-1a")?;
    Some(items.iter().map(|item| read_zone(reader, item, default_nodes, existing_subnets)).collect())
}

/// Reads one zone, and adds the subnets and addresses that it names to `existing_subnets`. An unreadable item is
/// reported and yields a nameless zone, which keeps the indexes in later error messages correct.
fn read_zone(
    reader: &mut YamlReader,
    item: &YamlItem,
    default_nodes: u8,
    existing_subnets: &mut BTreeMap<String, ExistingZone>,
) -> AwsZoneSpec {
    let default_zone = |name: &str| AwsZoneSpec { nodes: default_nodes, ..AwsZoneSpec::new(name) };
    if let Some(name) = item.text() {
        return default_zone(name);
    }

    let mut zone = default_zone("");
    let Some(section) = reader.item(item, &ZONE_KEYS) else { return zone };
    zone.name = reader.text(&section, "name").unwrap_or_default();
    zone.nodes = reader.number(&section, "nodes").unwrap_or(default_nodes);
    zone.private_cidr = reader.optional_text(&section, "private_cidr");
    zone.public_cidr = reader.optional_text(&section, "public_cidr");

    let existing = ExistingZone {
        private_subnet: reader.optional_text(&section, "private_subnet"),
        public_subnet: reader.optional_text(&section, "public_subnet"),
        addresses: reader
            .string_list(&section, "addresses", "write one address per node: [10.0.0.21]")
            .unwrap_or_default(),
    };
    if existing != ExistingZone::default() {
        existing_subnets.insert(zone.name.clone(), existing);
    }

    if !section.has("name") {
        reader.add_problem(&item.path, "the zone has no name", "add name:");
    }
    zone
}

fn read_rules(reader: &mut YamlReader, root: &YamlSection) -> Vec<RuleSpec> {
    let fix = "write one rule per item: - group: nodes";
    let items = reader.list(root, "rules", fix).unwrap_or_default();
    items.iter().map(|item| read_rule(reader, item)).collect()
}

/// Reads a security group rule, which is for inbound TCP by default.
fn read_rule(reader: &mut YamlReader, item: &YamlItem) -> RuleSpec {
    let Some(section) = reader.item(item, &RULE_KEYS) else { return placeholder_rule() };

    let protocol = reader.text(&section, "protocol").unwrap_or_else(|| "tcp".to_owned());
    // An ICMP rule without `ports` covers all message types.
    let is_optional = |key: &str| key == "ports" && protocol == "icmp";
    let needed = REQUIRED_RULE_KEYS.into_iter().filter(|key| !is_optional(key));
    let missing: Vec<&str> = needed.filter(|key| !section.has(key)).collect();
    if !missing.is_empty() {
        reader.add_problem(
            section.path(),
            format!("the rule has no {}", missing.join(", no ")),
            "all four keys are required",
        );
    }

    RuleSpec {
        group: reader.text(&section, "group").unwrap_or_default(),
        direction: reader.text(&section, "direction").unwrap_or_else(|| "in".to_owned()),
        protocol,
        ports: reader.text(&section, "ports").unwrap_or_default(),
        peer: reader.text(&section, "peer").unwrap_or_default(),
        description: reader.text(&section, "description").unwrap_or_default(),
    }
}

fn read_routes(reader: &mut YamlReader, root: &YamlSection) -> Vec<RouteSpec> {
    let items =
        reader.list(root, "routes", "write one route per item: - destination: 172.16.0.0/12").unwrap_or_default();
    let mut routes = Vec::new();
    for item in items {
        let Some(section) = reader.item(&item, &ROUTE_KEYS) else {
            // A placeholder for the unreadable route keeps the indexes in later error messages correct.
            routes.push(RouteSpec { destination: String::new(), target: String::new() });
            continue;
        };
        require_keys(reader, &section, "route", &ROUTE_KEYS);
        routes.push(RouteSpec {
            destination: reader.text(&section, "destination").unwrap_or_default(),
            target: reader.text(&section, "target").unwrap_or_default(),
        });
    }
    routes
}

fn read_denied(reader: &mut YamlReader, root: &YamlSection) -> Vec<DeniedSpec> {
    let fix = "write one row per item: - from: 0.0.0.0/0";
    let items = reader.list(root, "denied", fix).unwrap_or_default();
    items.iter().map(|item| read_denied_row(reader, item)).collect()
}

/// Reads traffic that no rule may allow, with its exceptions. Errors name rows and exceptions by index, so an
/// unreadable one yields a placeholder.
fn read_denied_row(reader: &mut YamlReader, item: &YamlItem) -> DeniedSpec {
    let Some(row) = reader.item(item, &DENIED_KEYS) else { return DeniedSpec::default() };
    let ExceptionSpec { from, to, protocol, ports } = read_traffic(reader, &row);
    require_keys(reader, &row, "row", &REQUIRED_DENIED_KEYS);

    let mut except = Vec::new();
    for exception in reader.list(&row, "except", "write a list: [{ports: 80}, {ports: 443}]").unwrap_or_default() {
        let traffic = reader.item(&exception, &EXCEPTION_KEYS).map(|section| read_traffic(reader, &section));
        except.push(traffic.unwrap_or_default());
    }

    let reason = reader.text(&row, "reason").unwrap_or_default();
    DeniedSpec { from, to, protocol, ports, reason, except }
}

/// Reads the keys that a `denied` row shares with its exceptions.
fn read_traffic(reader: &mut YamlReader, section: &YamlSection) -> ExceptionSpec {
    let ports = reader.joined_text(section, "ports", "for example [80, 443, 8000-8100]").unwrap_or_default();
    // The protocol defaults to TCP if ports are given, as in a rule.
    let default = if ports.is_empty() { "all" } else { "tcp" };
    ExceptionSpec {
        protocol: reader.text(section, "protocol").unwrap_or_else(|| default.to_owned()),
        from: reader.text(section, "from").unwrap_or_default(),
        to: reader.text(section, "to").unwrap_or_default(),
        ports,
    }
}

fn read_waivers(reader: &mut YamlReader, root: &YamlSection) -> Vec<WaiverSpec> {
    let fix = "write one waiver per item: - check: KV-SG-004";
    let items = reader.list(root, "waivers", fix).unwrap_or_default();
    let mut waivers = Vec::new();
    for item in items {
        let Some(section) = reader.item(&item, &WAIVER_KEYS) else {
            // The reader has reported this item. An empty waiver takes its place, so that later indexes stay correct.
            let empty = String::new;
            waivers.push(WaiverSpec { check: empty(), resource: empty(), reason: empty(), until: empty() });
            continue;
        };
        require_keys(reader, &section, "waiver", &WAIVER_KEYS);
        waivers.push(WaiverSpec {
            check: reader.text(&section, "check").unwrap_or_default(),
            resource: reader.text(&section, "resource").unwrap_or_default(),
            reason: reader.text(&section, "reason").unwrap_or_default(),
            until: reader.text(&section, "until").unwrap_or_default(),
        });
    }
    waivers
}

/// Reports missing required keys.
fn require_keys(reader: &mut YamlReader, section: &YamlSection, what: &str, keys: &[&str]) {
    let missing: Vec<&str> = keys.iter().copied().filter(|key| !section.has(key)).collect();
    if !missing.is_empty() {
        let reason = format!("the {what} has no {}", missing.join(", no "));
        reader.add_problem(section.path(), reason, "these keys have no default");
    }
}

/// Returns a placeholder for an unreadable rule, so that later indexes stay correct.
fn placeholder_rule() -> RuleSpec {
    let empty = String::new;
    RuleSpec {
        group: empty(),
        direction: empty(),
        protocol: empty(),
        ports: empty(),
        peer: empty(),
        description: empty(),
    }
}
