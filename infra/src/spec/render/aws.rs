//! Renders the cluster.yaml of a cluster on AWS.
//!
//! Optional keys that are not set are shown as comments with an example. Nothing is checked: a draft is written as is.

use super::text::{YamlWriter, quote_yaml};
use crate::network::{
    AwsZoneSpec, DeniedSpec, ExceptionSpec, ExistingResources, ExistingZone, NetworkSpec, RuleSpec, WaiverSpec,
};

pub(super) fn render(draft: &NetworkSpec, existing: &ExistingResources) -> String {
    let mut text = YamlWriter::new("# A kvstore cluster on AWS. Check it: kvctl cluster plan -f cluster.yaml");
    write_identity(&mut text, draft);
    if let Some(id) = &existing.vpc_id {
        text.line(&format!("vpc_id: {}", quote_yaml(id)), "an existing VPC, which kvctl does not change");
    }

    text.line("zones:", "failure domains; the replicas of a key go to different zones");
    text.line(super::NODES_COMMENT, "");
    for zone in &draft.zones {
        write_zone(&mut text, zone);
        if let Some(subnets) = existing.zones.get(&zone.name) {
            write_subnets(&mut text, subnets);
        }
    }

    write_replication_and_ports(&mut text, draft);
    write_instances(&mut text, draft);
    write_backups_and_alerts(&mut text, draft);
    write_access(&mut text, draft);
    write_options(&mut text, draft);

    text.optional(
        "instance_profile",
        existing.instance_profile.as_deref(),
        "NAME",
        "existing instance profile for the nodes",
    );
    text.optional("flow_log_role", existing.flow_log_role.as_deref(), "NAME", "existing IAM role for flow logs");
    text.finish()
}

fn write_identity(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.line("provider: aws", "");
    text.line(&format!("project: {}", quote_yaml(&draft.project)), "resource names start with PROJECT-ENVIRONMENT");
    text.line(&format!("environment: {}", quote_yaml(&draft.environment)), "");
    text.line(&format!("region: {}", quote_yaml(&draft.region)), "");
    text.optional("profile", draft.profile.as_deref(), "work", "AWS profile; default: from the environment");
    text.optional("account", draft.account.as_deref(), "123456789012", "refuse to work in any other AWS account");

    text.optional_unquoted(
        "deletion_protection",
        draft.deletion_protection,
        "true",
        "true refuses to take the cluster down, on any machine",
    );
    text.optional_unquoted(
        "share_secrets",
        draft.share_secrets,
        "false",
        "false keeps the CA key and the admin token out of AWS",
    );

    if !draft.tags.is_empty() {
        text.line("tags:", "extra tags for every resource");
    }
    for (key, value) in &draft.tags {
        text.line(&format!("  {}: {}", quote_yaml(key), quote_yaml(value)), "");
    }

    text.line(&format!("vpc_cidr: {}", quote_yaml(&draft.vpc_cidr)), "address range of the VPC");
}

fn write_zone(text: &mut YamlWriter, zone: &AwsZoneSpec) {
    text.line(&format!("  - name: {}", quote_yaml(&zone.name)), "");
    text.line(&format!("    nodes: {}", zone.nodes), "");
    if let Some(cidr) = &zone.private_cidr {
        text.line(&format!("    private_cidr: {}", quote_yaml(cidr)), "nodes");
    }
    if let Some(cidr) = &zone.public_cidr {
        text.line(&format!("    public_cidr: {}", quote_yaml(cidr)), "NAT gateway, load balancer");
    }
}

fn write_subnets(text: &mut YamlWriter, zone: &ExistingZone) {
    for (key, id) in [("private_subnet", &zone.private_subnet), ("public_subnet", &zone.public_subnet)] {
        if let Some(id) = id {
            text.line(&format!("    {key}: {}", quote_yaml(id)), "");
        }
    }
    if !zone.addresses.is_empty() {
        let addresses: Vec<String> = zone.addresses.iter().map(|address| quote_yaml(address)).collect();
        text.line(&format!("    addresses: [{}]", addresses.join(", ")), "one for each node");
    }
}

fn write_replication_and_ports(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.line(&format!("replicas: {}", draft.replicas), "replicas of each key; a quorum is a majority of them");
    text.line(&format!("partitions: {}", draft.partitions), "a power of two; cannot be changed later");
    text.optional("engine", draft.engine.setting(), "fjall", "storage engine for new nodes; default: sled");
    text.line("ports:", "");
    text.line(&format!("  api: {}", draft.ports.api), "REST API over TLS (TCP), also on the load balancer");
    text.line(&format!("  peer: {}", draft.ports.peer), "node to node, mutual TLS (TCP)");
    text.line(&format!("  gossip: {}", draft.ports.gossip), "gossip (UDP)");
    text.certificates(draft.certificate_days, None);
    let accept = format!("accept_zone_outage: {}", draft.accept_zone_outage);
    text.line(&accept, "true allows a layout that cannot survive a zone loss");
}

fn write_instances(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.line(&format!("instance_type: {}", quote_yaml(&draft.instance_type)), "");
    text.line("# an AMI ID or a public SSM parameter; changing it replaces the instances one at a time", "");
    text.line(&format!("image: {}", quote_yaml(&draft.image)), "");
    text.line(&format!("volume_gib: {}", draft.volume_gib), "data volume of each node; can grow but not shrink");
}

fn write_backups_and_alerts(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.optional(
        "backups",
        draft.backups.as_deref(),
        "daily",
        "or hourly, or off; they go to a bucket that `down` keeps",
    );
    text.optional_unquoted(
        "backup_days",
        draft.backup_days,
        "14",
        "retention of the backups; the latest never expires",
    );
    text.optional("alerts", draft.alerts.as_deref(), "ops@example.com", "email address or SNS topic ARN for alarms");
    text.optional("prometheus", draft.prometheus.as_deref(), "./prometheus", "a Linux binary, which two nodes run");
}

fn write_access(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.line("client_cidrs:", "addresses that may connect to the load balancer");
    for cidr in &draft.client_cidrs {
        text.line(&format!("  - {}", quote_yaml(cidr)), "");
    }

    write_rules(text, draft);
    write_routes(text, draft);
    write_denied_rows(text, draft);
    write_waivers(text, draft);
    text.line(&format!("flow_log_days: {}", draft.flow_log_days), "retention of VPC flow logs");
    write_tls_and_domain(text, draft);
}

fn write_rules(text: &mut YamlWriter, draft: &NetworkSpec) {
    if draft.rules.is_empty() {
        text.line("rules: []", "extra rules for the security groups nodes, lb and monitoring, for example:");
        text.line("#   - group: nodes", "");
        text.line("#     ports: 9200-9300", "defaults: protocol tcp, direction in");
        text.line("#     peer: monitoring", "a security group or a CIDR block");
        text.line("#     description: a second exporter", "");
    } else {
        text.line("rules:", "security group rules in addition to the built-in ones");
    }
    draft.rules.iter().for_each(|rule| write_rule(text, rule));
}

fn write_routes(text: &mut YamlWriter, draft: &NetworkSpec) {
    if !draft.routes.is_empty() {
        text.line("routes:", "routes to peered or attached networks");
    }
    for route in &draft.routes {
        text.line(&format!("  - destination: {}", quote_yaml(&route.destination)), "");
        text.line(&format!("    target: {}", quote_yaml(&route.target)), "");
    }
}

fn write_tls_and_domain(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.line(&format!("tls_policy: {}", quote_yaml(&draft.tls_policy)), "");

    text.optional(
        "certificate",
        draft.certificate.as_deref(),
        "acm",
        "request one from ACM, or give an ARN; default: kvctl issues one",
    );
    text.optional("domain", draft.domain.as_deref(), "kv.example.com", "DNS name that clients use");
    text.optional(
        "hosted_zone",
        draft.hosted_zone.as_deref(),
        "Z0123456789",
        "Route 53 zone in which to create that name",
    );
}

fn write_options(text: &mut YamlWriter, draft: &NetworkSpec) {
    text.optional("nat", draft.nat.as_deref(), "single", "default: one NAT gateway per zone");
    text.optional("load_balancer", draft.load_balancer.as_deref(), "internal", "default: internet-facing");
    text.optional_unquoted("client_port", draft.client_port, "443", "port of the load balancer; default: ports.api");

    text.optional(
        "kms_key",
        draft.kms_key.as_deref(),
        "arn:aws:kms:us-east-1:123456789012:key/ID",
        "KMS key for new volumes",
    );
    if let Some(key) = &draft.session_kms_key {
        text.line(&format!("session_kms_key: {}", quote_yaml(key)), "KMS key of Session Manager sessions");
    }

    if !draft.node_policies.is_empty() {
        text.line("node_policies:", "extra managed policies for the nodes' role");
    }
    for arn in &draft.node_policies {
        text.line(&format!("  - {}", quote_yaml(arn)), "");
    }

    let policy = "arn:aws:iam::123456789012:policy/NAME";
    text.optional(
        "permissions_boundary",
        draft.permissions_boundary.as_deref(),
        policy,
        "permissions boundary for the IAM roles",
    );
}

fn write_rule(text: &mut YamlWriter, rule: &RuleSpec) {
    let RuleSpec { group, direction, protocol, ports, peer, description } = rule;
    text.line(&format!("  - group: {}", quote_yaml(group)), "");
    let fields = [
        ("direction", direction),
        ("protocol", protocol),
        ("ports", ports),
        ("peer", peer),
        ("description", description),
    ];
    for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
        text.line(&format!("    {key}: {}", quote_yaml(value)), "");
    }
}

fn write_denied_rows(text: &mut YamlWriter, draft: &NetworkSpec) {
    if draft.denied.is_empty() {
        text.line("denied: []", "traffic that no rule may allow, for example:");
        text.line("#   - from: 0.0.0.0/0", "a CIDR block or a security group");
        text.line("#     to: nodes", "nodes, lb or monitoring");
        text.line("#     ports: 22", "TCP by default; omit to deny all traffic");
        text.line("#     reason: no remote shell", "");
    } else {
        text.line("denied:", "traffic that no rule may allow");
    }
    draft.denied.iter().for_each(|row| write_denied(text, row));
}

fn write_waivers(text: &mut YamlWriter, draft: &NetworkSpec) {
    let heading = if draft.waivers.is_empty() { "waivers: []" } else { "waivers:" };
    text.line(heading, "findings of kvctl verify that are accepted until a given date");
    draft.waivers.iter().for_each(|waiver| write_waiver(text, waiver));
}

fn write_denied(text: &mut YamlWriter, denied: &DeniedSpec) {
    let DeniedSpec { from, to, protocol, ports, reason, except } = denied;
    text.line(&format!("  - from: {}", quote_yaml(from)), "");
    for (key, value) in [("to", to), ("protocol", protocol), ("ports", ports), ("reason", reason)] {
        if !value.is_empty() {
            text.line(&format!("    {key}: {}", quote_yaml(value)), "");
        }
    }
    if !except.is_empty() {
        text.line("    except:", "");
    }
    for exception in except {
        write_exception(text, exception);
    }
}

/// Writes an exception of a `denied` row on one line, as `- {key: value, ...}`.
fn write_exception(text: &mut YamlWriter, exception: &ExceptionSpec) {
    let ExceptionSpec { from, to, protocol, ports } = exception;
    let fields = [("from", from), ("to", to), ("protocol", protocol), ("ports", ports)];
    let set_fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<String> = set_fields.map(|(key, value)| format!("{key}: {}", quote_yaml(value))).collect();
    text.line(&format!("      - {{{}}}", pairs.join(", ")), "");
}

fn write_waiver(text: &mut YamlWriter, waiver: &WaiverSpec) {
    let WaiverSpec { check, resource, reason, until } = waiver;
    text.line(&format!("  - check: {}", quote_yaml(check)), "");
    for (key, value) in [("resource", resource), ("reason", reason), ("until", until)] {
        text.line(&format!("    {key}: {}", quote_yaml(value)), "");
    }
}
