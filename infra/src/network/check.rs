//! Validates a network specification, and reports every error with a suggested fix.
//!
//! Replicas, partitions and quorums follow the rules for local clusters (`topology::layout`). The limits on names,
//! zones and addresses come from AWS.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::existing::{self, ExistingResources};
use super::platform::{choose_image, is_arm};
use super::spec::{AwsZoneSpec, NetworkSpec};
use super::{
    AwsNode, AwsZone, FIRST_NODE_ADDRESS, MAX_CLIENT_CIDRS, MAX_NODES_PER_ZONE, MAX_ZONES, NODE_EXPORTER_PORT, Network,
    PROMETHEUS_PORT, acl_entries, addresses, denied, existing_vpc, options, routes, rules, safeguards, tags, waivers,
};
use crate::topology::layout::{self, validation_error};
use crate::topology::{self, ClusterName, ValidationError};

/// Maximum length of `{project}-{environment}`. With `-tg-nodes`, it must fit a target group name of 32 characters.
const MAX_CLUSTER_NAME_LENGTH: usize = 32 - "-tg-nodes".len();
/// Maximum length of a region. The bucket name `{cluster}-artifacts-{account}-{region}` must fit 63 characters.
const MAX_REGION_LENGTH: usize = 63 - MAX_CLUSTER_NAME_LENGTH - "-artifacts-".len() - 12 - "-".len();
/// Project name prefixes that would produce resource names reserved by AWS.
const RESERVED_PREFIXES: [&str; 6] = ["aws", "ssm", "sg-", "internal-", "xn--", "sthree-"];
/// Linux's ephemeral port range. Network ACLs open it for replies, so nodes must not listen in it.
pub(crate) const EPHEMERAL: std::ops::RangeInclusive<u16> = 32768..=60999;
/// The only retention periods that CloudWatch Logs supports.
const RETENTION_DAYS: [u32; 22] =
    [1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653];
/// Largest volume of type gp3 in GiB.
const MAX_VOLUME_GIB: u32 = 65536;

/// Validates all settings and builds the network. Checks that need a valid VPC block are skipped without one.
pub(super) fn parse(mut draft: NetworkSpec, existing: ExistingResources) -> Result<Network, Vec<ValidationError>> {
    let mut errors = Vec::new();
    choose_image(&mut draft);
    check_names(&draft, &mut errors);
    check_region_and_account(&draft, &mut errors);
    let vpc = addresses::parse_vpc_cidr(&draft, &mut errors);
    check_zones(&draft, &mut errors);

    let subnets = resolve_subnets(&draft, &existing, vpc, &mut errors);
    check_replicas_and_ports(&draft, &mut errors);
    check_instances(&draft, &mut errors);

    let clients = parse_client_cidrs(&draft, &mut errors);
    let rules = parse_rules(&draft, &existing, vpc, &clients, &mut errors);
    tags::check(&draft, &mut errors);
    let joined_routes = routes::parse(&draft, vpc, &mut errors);
    let denied = denied::parse(&draft, &mut errors);
    let waivers = waivers::parse(&draft, &mut errors);
    safeguards::check(&draft, &mut errors);
    check_services(&draft, &mut errors);
    options::check(&draft, &mut errors);
    existing::check(&draft, &existing, &mut errors);

    let (Some(vpc), Some(subnets)) = (vpc, subnets) else { return Err(errors) };
    if !errors.is_empty() {
        return Err(errors);
    }
    let network =
        build(draft, existing, vpc, &subnets, TrafficSettings { rules, joined_routes, denied, waivers, clients })?;

    // Checked last, because the addresses of a group's members are known only once the network is built.
    let contradictions = denied::find_contradictions(&network);
    if contradictions.is_empty() { Ok(network) } else { Err(contradictions) }
}

/// Allocates the subnets of a VPC that kvctl creates, or parses those of an existing one, and checks the related
/// settings. Returns `None` if the subnets, the zone count or the VPC's block (`vpc` is `None`) are invalid.
fn resolve_subnets(
    draft: &NetworkSpec,
    existing: &ExistingResources,
    vpc: Option<Ipv4Net>,
    errors: &mut Vec<ValidationError>,
) -> Option<addresses::SubnetPairs> {
    let is_zone_count_valid = (1..=MAX_ZONES).contains(&draft.zones.len());
    let owns_vpc = existing.vpc_id.is_none();
    let subnets = match vpc {
        Some(vpc) if is_zone_count_valid && owns_vpc => addresses::allocate_subnets(draft, vpc, errors),
        Some(_) if is_zone_count_valid => existing_vpc::parse_subnets(draft, existing, errors),
        _ => None,
    };

    existing_vpc::check(draft, existing, errors);
    if owns_vpc && let Some(subnets) = &subnets {
        check_subnet_capacity(draft, subnets, errors);
    }
    subnets
}

/// Returns the built-in rules, then the extra ones from cluster.yaml. `vpc` is `None` if its block is invalid.
fn parse_rules(
    draft: &NetworkSpec,
    existing: &ExistingResources,
    vpc: Option<Ipv4Net>,
    clients: &[Ipv4Net],
    errors: &mut Vec<ValidationError>,
) -> Vec<rules::TrafficRule> {
    let own_vpc = if existing.vpc_id.is_none() { vpc } else { None };
    let built_in = if vpc.is_some() { rules::built_in_rules(draft, own_vpc, clients) } else { Vec::new() };
    let extra = rules::parse_extra(draft, &built_in, errors);
    // kvctl writes ACLs only in its own VPC. If there are too many rules, `parse_extra` has reported that, and a quota
    // error would repeat it.
    if let Some(vpc) = own_vpc
        && extra.len() <= rules::MAX_EXTRA_RULES
    {
        acl_entries::check_entry_quota(vpc, &extra, clients.len(), errors);
    }
    [built_in, extra].concat()
}

/// The parsed traffic settings of a network.
struct TrafficSettings {
    rules: Vec<rules::TrafficRule>,
    joined_routes: Vec<routes::ExternalRoute>,
    denied: Vec<denied::DeniedTraffic>,
    waivers: Vec<waivers::Waiver>,
    clients: Vec<Ipv4Net>,
}

/// Builds the network from validated settings. `subnets` has the private and the public block of each zone.
fn build(
    draft: NetworkSpec,
    existing: ExistingResources,
    vpc: Ipv4Net,
    subnets: &[(Ipv4Net, Ipv4Net)],
    traffic: TrafficSettings,
) -> Result<Network, Vec<ValidationError>> {
    let invalid_name = |path: &str, error: &topology::NameError| vec![layout::invalid_name_error(path, error)];
    let cluster: ClusterName =
        format!("{}-{}", draft.project, draft.environment).parse().map_err(|error| invalid_name("project", &error))?;

    let mut zones = Vec::new();
    let mut nodes = Vec::new();
    for (zone_spec, (private, public)) in draft.zones.iter().zip(subnets) {
        let zone: topology::ZoneName = zone_spec.name.parse().map_err(|error| invalid_name("zones", &error))?;
        for (node, ordinal) in zone_spec.node_names(&draft.region).zip(1_u8..) {
            let node = node.parse().map_err(|error| invalid_name("zones", &error))?;
            let address = explicit_address(&existing, &zone_spec.name, ordinal)
                .unwrap_or_else(|| node_address(*private, ordinal));
            nodes.push(AwsNode { name: node, zone: zone.clone(), address });
        }
        zones.push(AwsZone { name: zone, private: *private, public: *public });
    }

    let TrafficSettings { rules, joined_routes, denied, waivers, clients } = traffic;
    Ok(Network { draft, existing, cluster, vpc, zones, nodes, rules, joined_routes, denied, waivers, clients })
}

/// Returns the address that `existing` lists for a node of `zone`. The zone's first node has `ordinal` 1.
fn explicit_address(existing: &ExistingResources, zone: &str, ordinal: u8) -> Option<Ipv4Addr> {
    let addresses = &existing.zones.get(zone)?.addresses;
    addresses.get(usize::from(ordinal) - 1)?.parse().ok()
}

fn node_address(subnet: Ipv4Net, ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits().saturating_add(FIRST_NODE_ADDRESS + u32::from(ordinal)))
}

fn check_names(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let NetworkSpec { project, environment, .. } = draft;
    let starts_with_letter = project.starts_with(|first: char| first.is_ascii_lowercase());
    if !starts_with_letter || project.ends_with('-') || !is_plain(&project.replace('-', "")) {
        let reason =
            format!("{project:?}: a project name must start with a letter and contain only a-z, 0-9 and inner '-'");
        errors.push(validation_error("project", reason, "for example kvstore"));
    }

    // Every name has a hyphen after the project, which can complete a prefix such as `sg-`.
    let name_start = format!("{project}-");
    if let Some(prefix) = RESERVED_PREFIXES.into_iter().find(|prefix| name_start.starts_with(prefix)) {
        let reason = format!("AWS reserves names that start with {prefix}");
        errors.push(validation_error("project", reason, "choose another name, for example kvstore"));
    }

    // Forbidding hyphens here keeps `{project}-{environment}` unambiguous.
    if environment.is_empty() || !is_plain(environment) {
        let reason = format!("{environment:?}: an environment name may contain only a-z and 0-9");
        errors.push(validation_error("environment", reason, "for example dev"));
    }

    let length = project.len() + 1 + environment.len();
    if length > MAX_CLUSTER_NAME_LENGTH {
        let reason = format!(
            "{project}-{environment} has {length} characters; load balancer names limit it to {MAX_CLUSTER_NAME_LENGTH}"
        );
        errors.push(validation_error("project", reason, format!("shorten it by {}", length - MAX_CLUSTER_NAME_LENGTH)));
    }
}

/// Returns the AWS partition of `region`, as written in ARNs.
pub(super) fn aws_partition(region: &str) -> &'static str {
    match region {
        region if region.starts_with("cn-") => "aws-cn",
        region if region.starts_with("us-gov-") => "aws-us-gov",
        region if region.starts_with("eusc-") => "aws-eusc",
        _ => "aws",
    }
}

/// Returns whether `text` has the form of a region name, such as `us-east-1`.
fn is_region(text: &str) -> bool {
    let Some((words, number)) = text.rsplit_once('-') else { return false };
    let is_lowercase_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let ends_in_digit = number.len() == 1 && number.bytes().all(|byte| byte.is_ascii_digit());
    ends_in_digit
        && words.split('-').count() >= 2
        && words.split('-').all(is_lowercase_word)
        && text.len() <= MAX_REGION_LENGTH
}

fn check_region_and_account(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if !is_region(&draft.region) {
        errors.push(validation_error("region", format!("{:?} is not a region", draft.region), "for example us-east-1"));
    }
    if let Some(account) = draft.account.as_deref().filter(|account| !is_account(account)) {
        errors.push(validation_error(
            "account",
            format!("{account:?} is not an AWS account ID"),
            "write its 12 digits in quotes",
        ));
    }
    if draft.profile.as_deref().is_some_and(|profile| profile.trim().is_empty()) {
        errors.push(validation_error(
            "profile",
            "the profile name is empty",
            "omit it to use the profile from the environment",
        ));
    }
}

pub(super) fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn check_zones(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if draft.zones.is_empty() || draft.zones.len() > MAX_ZONES {
        let reason = format!("found {} zones; a cluster needs 1 to {MAX_ZONES}", draft.zones.len());
        errors.push(validation_error("zones", reason, "use 3 zones to survive the loss of any one"));
    }
    for (index, zone) in draft.zones.iter().enumerate() {
        let path = format!("zones[{index}]");
        if is_region(&draft.region) && !is_zone_of(&draft.region, &zone.name) {
            let reason = format!("{:?} is not a zone of {}", zone.name, draft.region);
            errors.push(validation_error(format!("{path}.name"), reason, suggest_zone(&draft.region, &zone.name)));
        }
        if draft.zones[..index].iter().any(|earlier| earlier.name == zone.name) {
            let reason = format!("zone {} is named twice", zone.name);
            errors.push(validation_error(format!("{path}.name"), reason, "list each zone once, with all its nodes"));
        }
        if zone.nodes == 0 || zone.nodes > MAX_NODES_PER_ZONE {
            let reason = format!("{} nodes; a zone has 1 to {MAX_NODES_PER_ZONE}", zone.nodes);
            errors.push(validation_error(format!("{path}.nodes"), reason, "leave the zone out, or give it a node"));
        }
    }
}

/// Accepts only the region's name plus one letter. This excludes Local Zones, which lack NAT gateways and some instance
/// types.
fn is_zone_of(region: &str, zone: &str) -> bool {
    zone.strip_prefix(region)
        .is_some_and(|letter| letter.len() == 1 && letter.bytes().all(|byte| byte.is_ascii_lowercase()))
}

fn suggest_zone(region: &str, zone: &str) -> String {
    let letter = zone.chars().last().filter(char::is_ascii_lowercase).unwrap_or('a');
    format!("for example {region}{letter}")
}

/// Checks that each zone's nodes fit in its private subnet.
fn check_subnet_capacity(draft: &NetworkSpec, subnets: &[(Ipv4Net, Ipv4Net)], errors: &mut Vec<ValidationError>) {
    // No node can have the addresses at offsets `0..=FIRST_NODE_ADDRESS`, or the broadcast address at the end.
    let reserved_at_start = FIRST_NODE_ADDRESS + 1;
    let reserved_at_end = 1;

    for (index, (AwsZoneSpec { nodes, .. }, (private, _))) in draft.zones.iter().zip(subnets).enumerate() {
        let host_bits = u32::from(32 - private.prefix_len());
        let addresses = 2_u32.saturating_pow(host_bits);
        let capacity = addresses.saturating_sub(reserved_at_start + reserved_at_end);
        if u32::from(*nodes) > capacity {
            let reason = format!(
                "{nodes} nodes do not fit; {private} has room for {capacity} \
                 (the first {reserved_at_start} addresses are reserved)"
            );
            errors.push(validation_error(
                format!("zones[{index}].nodes"),
                reason,
                "use fewer nodes or a larger private_cidr",
            ));
        }
    }
}

/// Returns the equivalent local specification, to reuse its validation.
fn to_local_spec(draft: &NetworkSpec) -> topology::LocalSpec {
    let zone = |zone: &AwsZoneSpec| topology::LocalZoneSpec { name: zone.name.clone(), nodes: zone.nodes };
    topology::LocalSpec {
        cluster: draft.project.clone(),
        zones: draft.zones.iter().map(zone).collect(),
        places: BTreeMap::new(),
        replicas: draft.replicas,
        partitions: draft.partitions,
        engine: draft.engine,
        ports: draft.ports,
        accept_zone_outage: draft.accept_zone_outage,
        certificate_days: draft.certificate_days,
        api_certificate: None,
    }
}

#[cfg(test)]
pub(super) fn survives_zone_loss(draft: &NetworkSpec) -> bool {
    layout::survives_zone_loss(&to_local_spec(draft))
}

fn check_replicas_and_ports(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let mut local = to_local_spec(draft);
    let has_zone_errors = errors.iter().any(|error| error.path.starts_with("zones"));
    if has_zone_errors {
        // The node count is unknown, so assume enough nodes to avoid a redundant error.
        let full_zone = |name: &str| topology::LocalZoneSpec { name: name.to_owned(), nodes: MAX_NODES_PER_ZONE };
        local.zones = ["a", "b", "c"].map(full_zone).to_vec();
    }

    let errors_before = errors.len();
    layout::check_replication(&local, errors);
    let is_layout_valid = errors.len() == errors_before && !has_zone_errors;

    check_node_ports(draft, errors);

    if is_layout_valid && !draft.accept_zone_outage && !layout::survives_zone_loss(&local) {
        errors.push(layout::zone_outage_error(&local));
    }
}

fn check_node_ports(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    layout::check_ports(draft.ports, errors);
    let api = ("ports.api", draft.ports.api);
    let peer = ("ports.peer", draft.ports.peer);
    let gossip = ("ports.gossip", draft.ports.gossip);
    for (path, port) in [api, peer, gossip] {
        if EPHEMERAL.contains(&port) {
            let reason = format!("port {port} is in Linux's ephemeral port range");
            errors.push(validation_error(path, reason, "choose one between 1024 and 32767"));
        }
    }
    // Prometheus and the node exporter use TCP, so the gossip port (UDP) cannot clash with them.
    for (path, port) in [api, peer] {
        if [PROMETHEUS_PORT, NODE_EXPORTER_PORT].contains(&port) {
            let reason = format!("port {port} is used by Prometheus or the node exporter");
            errors.push(validation_error(path, reason, "choose another port"));
        }
    }
}

fn check_instances(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    check_instance_type(draft, errors);
    check_image(draft, errors);
    if draft.volume_gib == 0 || draft.volume_gib > MAX_VOLUME_GIB {
        let reason = format!("{} GiB is out of range; a gp3 volume has 1 to {MAX_VOLUME_GIB} GiB", draft.volume_gib);
        errors.push(validation_error("volume_gib", reason, "for example 100"));
    }
}

/// Checks that the type has the form `family.size`, and that its CPU matches any architecture in the image's name.
fn check_instance_type(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let instance_type = &draft.instance_type;
    let image = &draft.image;
    let is_word = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    let family = instance_type
        .split_once('.')
        .filter(|(family, size)| is_word(family) && is_word(size))
        .map(|(family, _)| family);
    match family {
        None => {
            let reason = format!("{instance_type:?} is not an instance type");
            errors.push(validation_error("instance_type", reason, "for example m6i.large"));
        }
        Some(family) if is_arm(family) && image.ends_with("x86_64") => {
            let reason = format!("{instance_type} has an Arm CPU, but the image {image} is for x86_64");
            errors.push(validation_error("image", reason, format!("take {}arm64", image.trim_end_matches("x86_64"))));
        }
        Some(family) if !is_arm(family) && image.ends_with("arm64") => {
            let reason = format!("{instance_type} has an x86_64 CPU, but the image {image} is for Arm");
            errors.push(validation_error("image", reason, format!("take {}x86_64", image.trim_end_matches("arm64"))));
        }
        Some(_) => {}
    }
}

/// Checks that `image` is an AMI id or the path of an SSM parameter.
fn check_image(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let image = &draft.image;
    // AWS ids have 17 hexadecimal digits, and older ones have 8.
    let is_hex_id = |id: &str| matches!(id.len(), 8 | 17) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_parameter =
        image.starts_with('/') && image.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
    if !is_parameter && !image.strip_prefix("ami-").is_some_and(is_hex_id) {
        let reason = format!("{image:?} is neither an AMI ID nor an SSM parameter");
        errors.push(validation_error("image", reason, "ami-0123456789abcdef0, or /aws/service/…"));
    }
}

fn parse_client_cidrs(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) -> Vec<Ipv4Net> {
    let count = draft.client_cidrs.len();
    if count == 0 || count > MAX_CLIENT_CIDRS {
        let reason = format!("found {count} client CIDR blocks; 1 to {MAX_CLIENT_CIDRS} are allowed");
        errors.push(validation_error(
            "client_cidrs",
            reason,
            "use 0.0.0.0/0 to allow all clients, or merge blocks into larger ones",
        ));
    }
    let mut clients: Vec<Ipv4Net> = Vec::new();
    for (index, text) in draft.client_cidrs.iter().enumerate() {
        let path = format!("client_cidrs[{index}]");
        let Some(net) = addresses::parse_cidr(text, &path, errors) else { continue };
        if let Some(other) = clients.iter().find(|other| other.contains(&net) || net.contains(*other)) {
            errors.push(validation_error(path, format!("{net} overlaps {other}"), "remove the smaller block"));
        }
        clients.push(net);
    }
    clients
}

/// Checks the settings of the flow log and of the load balancer's HTTPS endpoint.
fn check_services(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    check_flow_log_retention(draft, errors);
    check_tls_policy(draft, errors);
    check_certificate_arn(draft, errors);
    if let Some(domain) = draft.domain.as_deref().filter(|domain| !is_hostname(domain)) {
        errors.push(validation_error("domain", format!("{domain:?} is not a host name"), "for example kv.example.com"));
    }
}

fn check_flow_log_retention(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if !RETENTION_DAYS.contains(&draft.flow_log_days) {
        let nearest =
            RETENTION_DAYS.into_iter().min_by_key(|days| days.abs_diff(draft.flow_log_days)).unwrap_or_default();
        let reason = format!("CloudWatch does not support a retention of {} days", draft.flow_log_days);
        errors.push(validation_error("flow_log_days", reason, format!("the nearest supported value is {nearest}")));
    }
}

fn check_tls_policy(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let policy = &draft.tls_policy;
    let requires_tls_1_2 =
        ["TLS13-1-2", "TLS13-1-3", "TLS-1-2", "FS-1-2"].iter().any(|version| policy.contains(version));
    if !policy.starts_with("ELBSecurityPolicy-") || !requires_tls_1_2 {
        let reason = format!("{policy:?} is not a policy that requires TLS 1.2 or later");
        errors.push(validation_error("tls_policy", reason, format!("for example {}", super::DEFAULT_TLS_POLICY)));
    }
}

fn check_certificate_arn(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if let Some(arn) = draft.certificate_arn() {
        let prefix = format!("arn:{}:acm:{}:", aws_partition(&draft.region), draft.region);
        let parts = arn.strip_prefix(&prefix).and_then(|rest| rest.split_once(":certificate/"));
        if !parts.is_some_and(|(account, id)| is_account(account) && !id.is_empty()) {
            let reason = format!("{arn:?} is not the ARN of a certificate in {}", draft.region);
            errors.push(validation_error(
                "certificate",
                reason,
                format!("use {prefix}ACCOUNT:certificate/ID or acm, or omit it"),
            ));
        }
    }
}

/// A DNS name of two labels or more; the first may be `*`.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        (1..=63).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let rest = text.strip_prefix("*.").unwrap_or(text);
    // A certificate's common name has 64 characters at most.
    text.len() <= 64 && rest.contains('.') && rest.split('.').all(is_label)
}
