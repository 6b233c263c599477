//! Reads load balancers, listeners, rules, target groups and certificates from Terraform's JSON.
//!
//! A default action other than one fixed response, or a rule that does more than forward to one group, is reported as a
//! difference and never simplified.

use std::collections::BTreeSet;

use serde_json::Value;

use super::document::TerraformResource;
use super::reader::{ChildOrigin, GROUP, ResourceReader, SUBNET, VPC, tags};
use crate::network::Network;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::resource::{
    Alias, Certificate, Kind, Listener, ListenerRule, LoadBalancer, ROLE_TAG, Reference, Spec, TargetGroup,
    TargetRegistration,
};

const BALANCER: &[&str] = &["aws_lb", "aws_alb"];
const LISTENER: &[&str] = &["aws_lb_listener", "aws_alb_listener"];
pub(super) const TARGET_GROUP: &[&str] = &["aws_lb_target_group", "aws_alb_target_group"];
const CERTIFICATE: &[&str] = &["aws_acm_certificate", "aws_acm_certificate_validation"];
/// AWS's defaults for a load balancer's idle timeout and deregistration delay.
const DEFAULT_IDLE_SECONDS: u32 = 60;
const DEFAULT_DEREGISTRATION_SECONDS: u32 = 300;

pub(super) const TYPES: super::TranslatorTable = &[
    ("aws_acm_certificate", read_certificate),
    ("aws_lb", read_load_balancer),
    ("aws_alb", read_load_balancer),
    ("aws_lb_listener", read_listener),
    ("aws_alb_listener", read_listener),
    ("aws_lb_listener_rule", read_listener_rule),
    ("aws_alb_listener_rule", read_listener_rule),
    ("aws_lb_target_group", read_target_group),
    ("aws_alb_target_group", read_target_group),
    ("aws_lb_target_group_attachment", read_target_registration),
    ("aws_alb_target_group_attachment", read_target_registration),
];

/// Reads a number, which some attributes store as a string.
fn read_number<N: TryFrom<u64>>(value: Option<&Value>) -> Option<N> {
    match value? {
        Value::Number(number) => N::try_from(number.as_u64()?).ok(),
        Value::String(text) => N::try_from(text.parse::<u64>().ok()?).ok(),
        _ => None,
    }
}

fn read_certificate<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    // Expiry is not checked here, because this module has no clock.
    let mut domain = reader.text(item, Kind::Certificate, "domain_name");
    if domain.is_empty() {
        // A plan does not know the domain of a certificate that it will import, and that is reported as unseen. Assume
        // the desired domain, so that resources that use the certificate do not look wrong.
        domain.clone_from(&reader.domain);
    }
    let validation_zone = find_validation_zone(reader, item, &domain);
    reader.add(item, Spec::Certificate(Certificate { domain, ends_soon: false, validation_zone }));
}

/// Adds the certificate that kvctl keeps outside the state, as the specification has it, with its listener's tags.
/// Returns a note that says so.
pub(super) fn add_imported_certificate(reader: &mut ResourceReader<'_>, network: &Network) -> Option<String> {
    let document = reader.document();
    let arn = document.imported_certificate.as_ref()?;
    let listener = document.items.iter().find(|item| item.text("certificate_arn") == Some(arn))?;

    let name = network.name(&format!("cert-{}", Certificate::IMPORTED_ROLE));
    let mut tags = tags(listener);
    tags.insert("Name".to_owned(), name.clone());
    tags.insert(ROLE_TAG.to_owned(), Certificate::IMPORTED_ROLE.to_owned());
    let spec = Spec::Certificate(Certificate { domain: network.domain(), ends_soon: false, validation_zone: None });

    reader.begin(listener);
    let found = ObservedResource { id: arn.clone(), name, tags, spec, condition: ResourceStatus::Ready };
    reader.push(found, None, ChildOrigin::Separate);
    Some("the certificate is not checked, because kvctl keeps it outside Terraform's state".to_owned())
}

/// Returns the hosted zone of the record that validates a requested certificate.
fn find_validation_zone<'a>(
    reader: &ResourceReader<'a>,
    certificate: &'a TerraformResource,
    domain: &str,
) -> Option<String> {
    let text = |item: &'a TerraformResource, name: &str| item.values.get(name).and_then(Value::as_str);
    if text(certificate, "validation_method") != Some("DNS") {
        return None;
    }
    let is_validation_name = |name: &str| {
        name.starts_with('_') && name.split_once('.').is_some_and(|(_, rest)| Alias::same_host(rest, domain))
    };
    let mut records = reader.document().items.iter().filter(|record| record.kind == "aws_route53_record");
    // A plan does not know the record's name before the certificate exists.
    let record = records
        .find(|record| text(record, "type") == Some("CNAME") && text(record, "name").is_none_or(is_validation_name))?;
    text(record, "zone_id").map(str::to_owned)
}

fn read_target_group<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let health_check = item.values.get("health_check").and_then(|blocks| blocks.get(0));
    let health_number = |name: &str| read_number(health_check.and_then(|check| check.get(name))).unwrap_or_default();
    let health_text = |name: &str| health_check.and_then(|check| check.get(name)).and_then(Value::as_str);
    let probe = health_text("protocol").zip(health_text("port")).zip(health_text("matcher"));

    let spec = TargetGroup {
        vpc: reader.required_reference(item, Kind::TargetGroup, &["vpc_id"], VPC),
        protocol: reader.text(item, Kind::TargetGroup, "protocol"),
        port: read_number(item.values.get("port")).unwrap_or_default(),
        health_probe: probe.map(|((protocol, port), matcher)| format!("{protocol} {port} {matcher}")),
        health_path: health_text("path").unwrap_or_default().to_owned(),
        health_interval_seconds: health_number("interval"),
        health_timeout_seconds: health_number("timeout"),
        healthy_after: health_number("healthy_threshold"),
        unhealthy_after: health_number("unhealthy_threshold"),
        deregistration_delay_seconds: read_number(item.values.get("deregistration_delay"))
            .unwrap_or(DEFAULT_DEREGISTRATION_SECONDS),
    };
    reader.add(item, Spec::TargetGroup(spec));
}

fn read_load_balancer<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::LoadBalancer;
    let mut subnets = reader.references(item, kind, &["subnets"], SUBNET);
    let mapping_count = item.values.get("subnet_mapping").and_then(Value::as_array).map_or(0, Vec::len);
    for index in 0..mapping_count {
        let index = index.to_string();
        subnets.extend(reader.optional_reference(item, kind, &["subnet_mapping", &index, "subnet_id"], SUBNET));
    }

    let spec = LoadBalancer {
        internet_facing: !reader.flag_or(item, "internal", false),
        subnets,
        groups: reader.references(item, kind, &["security_groups"], GROUP),
        drop_invalid_headers: reader.flag_or(item, "drop_invalid_header_fields", false),
        idle_timeout_seconds: read_number(item.values.get("idle_timeout")).unwrap_or(DEFAULT_IDLE_SECONDS),
        alias: Alias::of_tags(&tags(item)).filter(|alias| has_record(reader, item, alias)),
    };
    reader.add(item, Spec::LoadBalancer(spec));
}

/// Whether an `A` record with the zone and the name of `alias` points to the load balancer.
fn has_record<'a>(reader: &ResourceReader<'a>, balancer: &'a TerraformResource, alias: &Alias) -> bool {
    let mut records = reader.document().items.iter().filter(|resource| resource.kind == "aws_route53_record");
    records.any(|record| {
        let text = |name: &str| record.text(name).unwrap_or_default();
        text("zone_id") == alias.zone
            && text("type") == "A"
            && Alias::same_host(text("name"), &alias.name)
            && points_to_balancer(reader, record, balancer)
    })
}

/// Whether a DNS record is an alias of the load balancer. Before the apply, only its reference shows that.
fn points_to_balancer<'a>(
    reader: &ResourceReader<'a>,
    record: &'a TerraformResource,
    balancer: &TerraformResource,
) -> bool {
    if let Some(target) = record.values.get("alias").and_then(|blocks| blocks.pointer("/0/name")) {
        let balancer_host = balancer.text("dns_name").unwrap_or_default();
        return target.as_str().is_some_and(|host| Alias::same_host(host, balancer_host));
    }
    let candidates = reader.candidates(record, &["alias", "0", "name"], BALANCER);
    candidates.iter().any(|resource| resource.address == balancer.address)
}

fn read_listener<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::Listener;
    let load_balancer = reader.required_reference(item, kind, &["load_balancer_arn"], BALANCER);
    let certificate = reader.optional_reference(item, kind, &["certificate_arn"], CERTIFICATE);
    let policy = item.values.get("ssl_policy").and_then(Value::as_str).filter(|policy| !policy.is_empty());

    let absent = "none";
    let spec = Listener {
        load_balancer,
        port: read_number(item.values.get("port")).unwrap_or_default(),
        protocol: item.values.get("protocol").and_then(Value::as_str).unwrap_or(absent).to_owned(),
        tls_policy: policy.unwrap_or(absent).to_owned(),
        certificate: certificate.unwrap_or_else(|| Reference::Id(absent.to_owned())),
        default_status: default_status(item),
        forwards_by_default: has_forward(item, "default_action"),
    };
    let id = reader.id(item);
    reader.add_tagged(item, id, Spec::Listener(spec));
}

/// Whether one of the actions in the blocks of this name forwards.
fn has_forward(item: &TerraformResource, block: &str) -> bool {
    item.values.get(block).and_then(Value::as_array).into_iter().flatten().any(|action| action["type"] == "forward")
}

/// Returns the status code if the default action is a single fixed response.
fn default_status(item: &TerraformResource) -> Option<u16> {
    match item.values.get("default_action")?.as_array()?.as_slice() {
        [only] if only.get("type")?.as_str() == Some("fixed-response") => {
            read_number(only.pointer("/fixed_response/0/status_code"))
        }
        _ => None,
    }
}

fn read_listener_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::ListenerRule;
    let listener = reader.required_reference(item, kind, &["listener_arn"], LISTENER);
    let Some(priority) = read_number(item.values.get("priority")) else {
        return reader.record_unknown(kind, item, "priority");
    };
    let target_group = forward_target(reader, item);
    let forwards_otherwise = target_group.is_none() && has_forward(item, "action");
    let spec = ListenerRule { listener, priority, paths: path_patterns(item), target_group, forwards_otherwise };
    let id = reader.id(item);
    reader.add_tagged(item, id, Spec::ListenerRule(spec));
}

/// Returns the path patterns. Any other condition becomes a placeholder pattern.
fn path_patterns(item: &TerraformResource) -> BTreeSet<String> {
    let conditions = item.values.get("condition").and_then(Value::as_array).into_iter().flatten();
    // A condition lists every possible kind of block, and the unused kinds are empty.
    let is_used = |blocks: &Value| blocks.as_array().is_some_and(|blocks| !blocks.is_empty());
    let fields = conditions.filter_map(Value::as_object).flatten().filter(|(_, blocks)| is_used(blocks));

    let mut paths = BTreeSet::new();
    for (name, value) in fields {
        let patterns = value.pointer("/0/values").and_then(Value::as_array);
        match patterns {
            Some(patterns) if name == "path_pattern" && !patterns.is_empty() => {
                paths.extend(patterns.iter().filter_map(Value::as_str).map(str::to_owned));
            }
            _ => {
                paths.insert(format!("(a condition on {})", name.replace('_', "-")));
            }
        }
    }
    paths
}

/// Returns the target group if the rule forwards everything to a single group.
fn forward_target<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) -> Option<Reference> {
    let [only] = item.values.get("action")?.as_array()?.as_slice() else { return None };
    if only.get("type")?.as_str() != Some("forward") {
        return None;
    }
    // The action names its target either in `target_group_arn` or in a nested `forward` block.
    let nested_group_count = only.pointer("/forward/0/target_group").and_then(Value::as_array).map_or(0, Vec::len);
    match nested_group_count {
        0 => reader.optional_reference(item, Kind::ListenerRule, &["action", "0", "target_group_arn"], TARGET_GROUP),
        1 => {
            let path = ["action", "0", "forward", "0", "target_group", "0", "arn"];
            reader.optional_reference(item, Kind::ListenerRule, &path, TARGET_GROUP)
        }
        _ => None,
    }
}

fn read_target_registration<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::TargetRegistration;
    let target_group = reader.required_reference(item, kind, &["target_group_arn"], TARGET_GROUP);
    let instance = reader.required_reference(item, kind, &["target_id"], &["aws_instance"]);
    let Some(port) = read_number::<u16>(item.values.get("port")) else {
        return reader.record_unknown(kind, item, "port");
    };
    let id = format!("{target_group}/{instance}/{port}");
    reader.add_child(
        id,
        Spec::TargetRegistration(TargetRegistration { target_group, instance, port }),
        ChildOrigin::Separate,
    );
}
