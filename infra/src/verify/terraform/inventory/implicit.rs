//! Reads the security groups that AWS creates for a resource, and that no Terraform rule describes.
//!
//! Such a group gets the address of its resource. Resources that open ports in a form that is not parsed, such as a
//! CloudFormation template or Lightsail's firewall, become groups with unknown rules.

use serde_json::Value;

use crate::resource::{Direction, Peer, PortRange, Reference, SecurityGroupRule};
use crate::verify::exposure::inventory::{InventoryGroup, PossibleRule};
use crate::verify::terraform::document::{TerraformResource, array_items, has_mark};
use crate::verify::terraform::reader::{GROUP, ResourceReader};

const SSH: i32 = 22;
const RDP: i32 = 3389;
const LIGHTSAIL_PORTS: &str = "aws_lightsail_instance_public_ports";
const EVERYONE: &str = "0.0.0.0/0";

/// A TCP rule that AWS adds because of one attribute.
struct ImplicitRule {
    attribute: &'static str,
    ports: PortRange,
    /// `None` if it is not known whether, or for whom, the rule is added.
    source: Option<String>,
}

/// Returns the group that a resource creates, if it admits addresses.
pub(super) fn read<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Option<InventoryGroup> {
    let address = &item.address;
    let mut group = InventoryGroup { id: address.clone(), label: address.clone(), ..InventoryGroup::default() };
    let ImplicitRule { attribute, ports, source } = match item.kind.as_str() {
        "aws_eks_node_group" => node_group_rule(reader, item)?,
        "aws_elastic_beanstalk_environment" => beanstalk_rule(item)?,
        _ if has_unread_rules(reader, item) => {
            let unknown = vec![format!("the rules in {address}")];
            return Some(InventoryGroup { unknown, has_hidden_members: true, ..group });
        }
        _ => return None,
    };

    let place = format!("{address}.{attribute}");
    let rule = SecurityGroupRule {
        group: Reference::Id(address.clone()),
        direction: Direction::In,
        protocol: "tcp".to_owned(),
        ports: Some(ports),
        peer: Peer::Cidr(source.clone().unwrap_or_else(|| EVERYONE.to_owned())),
        description: String::new(),
    };

    if item.is_sensitive(&[attribute]) {
        group.sensitive_peers.insert(place.clone());
    }
    match source {
        Some(_) => group.rules.push((place, rule)),
        // The source addresses are unknown, so the rule for everyone is only the worst case.
        None => group.possible_rules.push(PossibleRule { unknown: place.clone(), place, worst_case: rule }),
    }
    Some(group)
}

/// EKS opens SSH, or RDP on Windows, to everyone if a node group has a key and no source groups. The EKS API reference
/// documents this under `RemoteAccessConfig`.
fn node_group_rule<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Option<ImplicitRule> {
    const SOURCES: &str = "source_security_group_ids";
    let port = if item.text("ami_type").is_some_and(|image| image.starts_with("WINDOWS")) { RDP } else { SSH };
    let rule = |source| ImplicitRule { attribute: "remote_access", ports: PortRange { from: port, to: port }, source };
    let uncertain_rule = || rule(None);
    let Some(blocks) = item.values.get("remote_access") else {
        let is_unknown = has_mark(&item.unknown["remote_access"]);
        return is_unknown.then(uncertain_rule);
    };

    let access = blocks.get(0)?;
    // Only null or an empty name means no key. The attribute is omitted if the plan has yet to create the key.
    let has_no_key = access.get("ec2_ssh_key").is_some_and(|key| key.as_str().is_none_or(str::is_empty));
    if has_no_key {
        return None;
    }

    let sources = access.get(SOURCES);
    if sources.is_none() && reader.document().is_plan {
        let refers_to_groups = !reader.candidates(item, &["remote_access", "0", SOURCES], GROUP).is_empty();
        return if refers_to_groups { None } else { Some(uncertain_rule()) };
    }
    let is_unrestricted = sources.and_then(Value::as_array).is_none_or(Vec::is_empty);
    is_unrestricted.then(|| rule(Some(EVERYONE.to_owned())))
}

/// Elastic Beanstalk opens SSH for an environment that has a key, to everyone unless the source is restricted.
fn beanstalk_rule(item: &TerraformResource) -> Option<ImplicitRule> {
    let rule = |from, to, source| ImplicitRule { attribute: "setting", ports: PortRange { from, to }, source };
    let unknown_source = None;
    let uncertain_rule = rule(SSH, SSH, unknown_source);
    let has_unknown_settings =
        item.unknown["setting"] == true || array_items(&item.unknown, "setting").any(|marks| marks["name"] == true);
    if has_unknown_settings {
        return Some(uncertain_rule);
    }

    let has_key = launch_option(item, "EC2KeyName").is_some();
    let is_group_disabled =
        launch_option(item, "DisableDefaultEC2SecurityGroup").and_then(Value::as_str) == Some("true");
    if !has_key || is_group_disabled {
        return None;
    }

    let Some(restriction) = launch_option(item, "SSHSourceRestriction") else {
        return Some(rule(SSH, SSH, Some(EVERYONE.to_owned())));
    };
    // A restriction looks like `tcp, 22, 22, 10.0.0.0/8`.
    let fields: Vec<&str> = restriction.as_str().unwrap_or_default().split(',').map(str::trim).collect();
    match fields[..] {
        // A source without a prefix length is a security group.
        [_, _, _, source] if !source.contains('/') => None,
        [_protocol, from, to, source] => {
            Some(rule(from.parse().unwrap_or(SSH), to.parse().unwrap_or(SSH), Some(source.to_owned())))
        }
        _ => Some(uncertain_rule),
    }
}

/// Returns a launch configuration option of a Beanstalk environment, unless it is absent or an empty string.
fn launch_option<'a>(item: &'a TerraformResource, name: &str) -> Option<&'a Value> {
    let settings = item.values.get("setting").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let is_match =
        |setting: &&Value| setting["namespace"] == "aws:autoscaling:launchconfiguration" && setting["name"] == name;
    settings.iter().find(is_match).map(|setting| &setting["value"]).filter(|value| value.as_str() != Some(""))
}

/// Whether a resource opens ports in a form that is not parsed, or that the document does not show.
fn has_unread_rules<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> bool {
    match item.kind.as_str() {
        "awscc_ec2_security_group"
        | "awscc_ec2_security_group_ingress"
        | "aws_serverlessapplicationrepository_cloudformation_stack"
        | "aws_servicecatalog_provisioned_product"
        | LIGHTSAIL_PORTS => true,
        "aws_cloudformation_stack" | "aws_cloudformation_stack_set" => {
            // The provider stores the template that it last fetched from the URL, and an update fetches it again.
            let is_outdated = item.text("template_url").is_some() && reader.changes_more_than_tags(item);
            is_outdated || item.text("template_body").is_none_or(may_open_ports)
        }
        "aws_cloudcontrolapi_resource" => item.text("type_name").is_some_and(may_open_ports),
        // A new instance has SSH and HTTP open, until a list of ports replaces them.
        "aws_lightsail_instance" => {
            !reader.document().items.iter().any(|ports| {
                ports.kind == LIGHTSAIL_PORTS && ports.values.get("instance_name") == item.values.get("name")
            })
        }
        "aws_lightsail_database" => {
            item.flag("publicly_accessible").unwrap_or_else(|| reader.is_unknown_and_set(item, "publicly_accessible"))
        }
        "aws_gamelift_fleet" => {
            const PORTS: &str = "ec2_inbound_permission";
            item.values.get(PORTS).is_some_and(|blocks| blocks.get(0).is_some())
                || reader.has_unknown_blocks(item, PORTS)
        }
        _ => false,
    }
}

/// Whether a CloudFormation template names a type that opens ports, or another template.
fn may_open_ports(template: &str) -> bool {
    const OUT_OF_SIGHT: [&str; 4] =
        ["AWS::CloudFormation::Stack", "AWS::Serverless::Application", "AWS::Include", "AWS::Lightsail::Instance"];

    // Two longer names add no inbound rules: the parameter type `SecurityGroup::Id`, and `SecurityGroupEgress`.
    let mut mentions = template.split("AWS::EC2::SecurityGroup").skip(1);
    mentions.any(|rest| !rest.starts_with("::") && !rest.starts_with("Egress"))
        || OUT_OF_SIGHT.iter().any(|name| template.contains(name))
}

/// Whether AWS creates groups for a resource, or adds rules to them, for the traffic of the service itself.
pub(super) fn is_unchecked(item: &TerraformResource) -> bool {
    matches!(item.kind.as_str(), "aws_emr_cluster" | "aws_directory_service_directory")
}
