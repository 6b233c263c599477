//! Maps each resource of the model to its addresses in terraform/ and to the ids that `import` needs.
//!
//! One resource may map to several: Terraform models a role's policies and a bucket's settings separately. The ids are
//! those of the provider hashicorp/aws 5.100. Kinds that it cannot import are listed with the reason.
//! A `role` parameter is the name that distinguishes a resource from others of its kind, such as `public` or `a1`.

use std::collections::BTreeMap;

use super::backend::quote_hcl;
use super::certificate::is_imported;
use crate::observed::ObservedResource;
use crate::plan::ResourceComparison;
use crate::resource::{Alarm, Bucket, DesiredResource, Direction, ENDPOINTS_ROLE, Kind, ResourceKey, Role, Spec};

/// Bucket settings that Terraform models as separate resources.
const BUCKET_SETTINGS: [&str; 3] = [
    "aws_s3_bucket_versioning",
    "aws_s3_bucket_server_side_encryption_configuration",
    "aws_s3_bucket_public_access_block",
];

/// The key of the IAM role that writes flow logs. It is declared in the flow log module.
const FLOW_LOGS_ROLE: &str = "flow-logs";

/// Resource types that the provider cannot import, each with the reason why that is harmless.
pub const NOT_IMPORTED: [(&str, &str); 2] = [
    (
        "aws_lb_target_group_attachment",
        "the provider cannot import it; registering an already registered instance changes nothing",
    ),
    ("aws_sns_topic_subscription", "it has no ARN until it is confirmed; subscribing an address again adds nothing"),
];

const ALERTS_MODULE: &str = "module.alerts[\"main\"]";

/// Whether an address belongs to the DNS validation of a requested certificate. Creating it again writes the same
/// record and waits for a certificate that is already issued.
pub(super) fn is_certificate_validation(address: &str) -> bool {
    [".aws_route53_record.validation[", ".aws_acm_certificate_validation."].iter().any(|part| address.contains(part))
}

/// Network ACL association ids, by subnet id.
pub type AclAssociationIds = BTreeMap<String, String>;

/// A Terraform resource that represents a model resource or a part of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TerraformAddress {
    /// The resource's key in kvctl's model.
    pub key: ResourceKey,
    /// The resource's Terraform address, for example `module.vpc.aws_subnet.private["us-east-1a"]`.
    pub address: String,
    import: ImportIdFormat,
}

/// The format of the id by which Terraform imports a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ImportIdFormat {
    /// The resource's own id, ARN or name in the cloud.
    Id,
    /// A route's import id: `table_destination`.
    Route,
    /// A route table association's import id: `subnet/table`.
    TableAssociation,
    /// A network ACL entry's import id: `acl:number:protocol:egress`.
    Entry,
    /// The id of a network ACL association. It changes whenever the ACL does, so it is looked up by subnet.
    AclAssociation,
    /// A role policy's import id: `role:policy`.
    Policy(String),
    /// A managed policy attachment's import id: `role/arn`.
    ManagedPolicy(String),
    /// A volume attachment's import id: `device:volume:instance`.
    Attachment,
    /// `zone_name_A`, of a load balancer's record in Route 53.
    Alias,
    /// The resource cannot be imported and is created again.
    Never,
}

/// An existing resource to import into Terraform's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceImport {
    /// The resource's key in kvctl's model.
    pub key: ResourceKey,
    /// The Terraform address to import the resource to.
    pub address: String,
    /// The id by which Terraform imports the resource.
    pub id: String,
}

impl TerraformAddress {
    /// Whether Terraform's AWS provider can import the resource.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_importable(&self) -> bool {
        self.import != ImportIdFormat::Never
    }

    /// Returns the import id of an observed resource, or `None` if it is of another kind or cannot be imported.
    #[must_use]
    pub(crate) fn import_id(&self, found: &ObservedResource, acl_associations: &AclAssociationIds) -> Option<String> {
        match (&self.import, &found.spec) {
            (ImportIdFormat::Never, _) => None,
            (ImportIdFormat::Id, _) => Some(found.id.clone()),
            (ImportIdFormat::Policy(name), Spec::Role(role)) => {
                role.policies.contains_key(name).then(|| format!("{}:{name}", found.id))
            }
            (ImportIdFormat::ManagedPolicy(arn), Spec::Role(role)) => {
                role.managed_policies.contains(arn).then(|| format!("{}/{arn}", found.id))
            }
            (ImportIdFormat::Alias, Spec::LoadBalancer(balancer)) => {
                balancer.alias.as_ref().map(|alias| format!("{}_{}_A", alias.zone, alias.name))
            }
            (ImportIdFormat::Route, Spec::Route(route)) => Some(format!("{}_{}", route.table, route.destination)),
            (ImportIdFormat::TableAssociation, Spec::RouteTableAssociation(association)) => {
                Some(format!("{}/{}", association.subnet, association.table))
            }
            (ImportIdFormat::Entry, Spec::NetworkAclEntry(entry)) => {
                let outgoing = entry.direction == Direction::Out;
                Some(format!("{}:{}:{}:{outgoing}", entry.acl, entry.number, entry.protocol))
            }
            (ImportIdFormat::AclAssociation, Spec::NetworkAclAssociation(association)) => {
                acl_associations.get(&association.subnet.to_string()).cloned()
            }
            (ImportIdFormat::Attachment, Spec::VolumeAttachment(attachment)) => {
                Some(format!("{}:{}:{}", attachment.device, attachment.volume, attachment.instance))
            }
            _ => None,
        }
    }
}

/// Whether the state contains an address. Resources that became optional had no index before, and Terraform moves them
/// automatically.
pub(super) fn is_in_state(address: &str, state_contains: impl Fn(&str) -> bool) -> bool {
    state_contains(address) || address.strip_suffix("[0]").is_some_and(state_contains)
}

/// Returns the Terraform resources for a desired resource: the main one first, then its parts.
#[must_use]
pub(crate) fn terraform_addresses(resource: &DesiredResource) -> Vec<TerraformAddress> {
    if is_imported(&resource.key) {
        return Vec::new();
    }
    let address = main_address(&resource.key.role, &resource.spec);
    let import = main_import_format(&resource.spec);
    let parts = part_addresses(resource);
    let all = std::iter::once((address, import)).chain(parts);
    all.map(|(address, import)| TerraformAddress { key: resource.key.clone(), address, import }).collect()
}

/// Returns the address of the resource itself, without the parts that Terraform models separately.
fn main_address(role: &str, spec: &Spec) -> String {
    let vpc = |rest: &str| format!("module.vpc.{rest}");
    let alb = |rest: &str| format!("module.alb[\"main\"].{rest}");
    let nodes = |rest: &str| format!("module.nodes.{rest}");
    let groups = |rest: &str| format!("module.security_groups.{rest}");

    match spec {
        Spec::Vpc(_) => vpc("aws_vpc.main[0]"),
        Spec::InternetGateway(_) => vpc("aws_internet_gateway.main[0]"),
        Spec::Subnet(_) => vpc(&zonal_address("aws_subnet", role)),
        // The public subnets share one table.
        Spec::RouteTable(_) if role == "public" => vpc("aws_route_table.public[0]"),
        Spec::RouteTable(_) => vpc(&zonal_address("aws_route_table", role)),
        Spec::GatewayEndpoint(_) => vpc(&format!("aws_vpc_endpoint.{role}[0]")),
        Spec::InterfaceEndpoint(_) => keyed_address("module.endpoints.aws_vpc_endpoint.main", role),
        Spec::ElasticIp(_) => keyed_address("module.nat.aws_eip.main", role),
        Spec::NatGateway(_) => keyed_address("module.nat.aws_nat_gateway.main", role),
        Spec::SecurityGroup(_) if role == ENDPOINTS_ROLE => "module.endpoints.aws_security_group.main[0]".to_owned(),
        Spec::SecurityGroupRule(_) if role_segment(role, 0) == ENDPOINTS_ROLE => {
            "module.endpoints.aws_vpc_security_group_ingress_rule.https[0]".to_owned()
        }
        Spec::SecurityGroup(group) if group.default => groups("aws_default_security_group.main[0]"),
        Spec::SecurityGroup(_) => groups(&keyed_address("aws_security_group.main", role)),
        Spec::SecurityGroupRule(rule) => match rule.direction {
            Direction::In => groups(&keyed_address("aws_vpc_security_group_ingress_rule.main", role)),
            Direction::Out => groups(&keyed_address("aws_vpc_security_group_egress_rule.main", role)),
        },
        Spec::NetworkAcl(_) => keyed_address("module.nacls.aws_network_acl.main", role),
        Spec::LogGroup(_) => "module.vpc_flow.aws_cloudwatch_log_group.flow_logs[0]".to_owned(),
        Spec::FlowLog(_) => "module.vpc_flow.aws_flow_log.main[0]".to_owned(),
        Spec::Role(_) => format!("{}.aws_iam_role.{}[0]", role_module(role), role_to_resource_name(role)),
        Spec::InstanceProfile(_) => nodes(&format!("aws_iam_instance_profile.{role}[0]")),
        Spec::Certificate(_) => alb(&keyed_address("aws_acm_certificate.lb", role)),
        Spec::TargetGroup(_) => alb("aws_lb_target_group.nodes"),
        Spec::LoadBalancer(_) => alb("aws_lb.main"),
        // Both roles start with `BALANCER/PORT`. The port is a unique key, because each listener has one rule.
        Spec::Listener(_) => alb(&keyed_address("aws_lb_listener.main", role_segment(role, 1))),
        Spec::ListenerRule(_) => alb(&keyed_address("aws_lb_listener_rule.main", role_segment(role, 1))),
        Spec::Topic(_) => format!("{ALERTS_MODULE}.aws_sns_topic.alerts[0]"),
        Spec::Alarm(alarm) => alarm_address(role, alarm),
        Spec::Bucket(_) => bucket_address("aws_s3_bucket", role),
        Spec::Object(object) if object.is_support_file() => {
            nodes(&keyed_address("aws_s3_object.support", &object.path))
        }
        Spec::Object(object) => nodes(&keyed_address("aws_s3_object.artifact", &object.path)),
        Spec::Parameter(_) => nodes(&keyed_address("aws_ssm_parameter.secret", role)),
        Spec::Volume(_) => nodes(&keyed_address("aws_ebs_volume.data", role)),
        Spec::Instance(_) => nodes(&keyed_address("aws_instance.node", role)),
        Spec::Route(_) => route_address(role),
        Spec::RouteTableAssociation(_) => vpc(&zonal_address("aws_route_table_association", role)),
        Spec::NetworkAclAssociation(_) => zonal_address("module.nacls.aws_network_acl_association", role),
        Spec::NetworkAclEntry(_) => keyed_address("module.nacls.aws_network_acl_rule.main", role),
        Spec::VolumeAttachment(_) => nodes(&keyed_address("aws_volume_attachment.data", role)),
        Spec::TargetRegistration(_) => {
            let node = role_segment(role, 1);
            nodes(&keyed_address("aws_lb_target_group_attachment.node", node))
        }
    }
}

/// Returns the format of the id that imports a resource to its [`main_address`].
const fn main_import_format(spec: &Spec) -> ImportIdFormat {
    match spec {
        Spec::Route(_) => ImportIdFormat::Route,
        Spec::RouteTableAssociation(_) => ImportIdFormat::TableAssociation,
        Spec::NetworkAclAssociation(_) => ImportIdFormat::AclAssociation,
        Spec::NetworkAclEntry(_) => ImportIdFormat::Entry,
        Spec::VolumeAttachment(_) => ImportIdFormat::Attachment,
        Spec::TargetRegistration(_) => ImportIdFormat::Never,
        _ => ImportIdFormat::Id,
    }
}

/// Returns the parts of a resource that Terraform models as separate resources.
fn part_addresses(resource: &DesiredResource) -> Vec<(String, ImportIdFormat)> {
    let role = resource.key.role.as_str();
    match &resource.spec {
        Spec::Role(spec) => {
            let vpc_policy = spec.policies.contains_key(Role::SECRETS_POLICY).then_some(Role::VPC_POLICY);
            let names = spec.policies.keys().map(String::as_str).chain(vpc_policy);
            let inline_policies = names.map(|name| inline_policy_part(role, name));
            let managed_policies = spec.managed_policies.iter().map(|arn| managed_policy_part(arn));
            inline_policies.chain(managed_policies).collect()
        }
        Spec::LoadBalancer(balancer) => {
            let address = |name: &str| keyed_address("module.alb[\"main\"].aws_route53_record.alias", name);
            balancer.alias.iter().map(|alias| (address(&alias.name), ImportIdFormat::Alias)).collect()
        }
        Spec::Bucket(bucket) => {
            let mut setting_types = BUCKET_SETTINGS.to_vec();
            if bucket.backup_days.is_some() {
                setting_types.push("aws_s3_bucket_lifecycle_configuration");
            }
            setting_types
                .into_iter()
                .map(|setting_type| (bucket_address(setting_type, role), ImportIdFormat::Id))
                .collect()
        }
        Spec::Topic(_) => vec![(format!("{ALERTS_MODULE}.aws_sns_topic_subscription.email[0]"), ImportIdFormat::Never)],
        _ => Vec::new(),
    }
}

fn bucket_address(resource_type: &str, role: &str) -> String {
    let index = if role == Bucket::BACKUPS_ROLE { "[0]" } else { "" };
    format!("module.nodes.{resource_type}.{role}{index}")
}

fn inline_policy_part(role: &str, policy: &str) -> (String, ImportIdFormat) {
    let resource = format!("{}.aws_iam_role_policy.{}", role_module(role), role_to_resource_name(role));
    // The flow log role has only one policy, which Terraform addresses by index instead of by name.
    let address = if role == FLOW_LOGS_ROLE { format!("{resource}[0]") } else { keyed_address(&resource, policy) };
    (address, ImportIdFormat::Policy(policy.to_owned()))
}

fn managed_policy_part(arn: &str) -> (String, ImportIdFormat) {
    let address = keyed_address("module.nodes.aws_iam_role_policy_attachment.extra", arn);
    (address, ImportIdFormat::ManagedPolicy(arn.to_owned()))
}

/// Returns an alarm's address. The alerts module has one submodule for each thing that alarms watch.
fn alarm_address(role: &str, alarm: &Alarm) -> String {
    // The alarm of a node or its instance has a role such as `a1-reboot`. Other alarms use their whole role.
    let (node, name) = role.split_once('-').unwrap_or_default();
    let (submodule, alarm_name) = match alarm.watched {
        // An alarm that watches no AWS resource is about the whole cluster, unless its dimensions select a node.
        None if alarm.dimensions.is_empty() => ("cluster".to_owned(), role),
        None => (keyed_address("node", node), name),
        Some((Kind::LoadBalancer, _)) => ("load_balancer".to_owned(), role),
        Some((Kind::Certificate, _)) => ("certificate".to_owned(), role),
        Some(_) => (keyed_address("instance", node), name),
    };
    keyed_address(&format!("{ALERTS_MODULE}.module.{submodule}.aws_cloudwatch_metric_alarm.main"), alarm_name)
}

fn role_module(role: &str) -> &'static str {
    if role == FLOW_LOGS_ROLE { "module.vpc_flow" } else { "module.nodes" }
}

/// Converts a role to a resource name. Names in terraform/ contain no hyphens.
fn role_to_resource_name(role: &str) -> String {
    role.replace('-', "_")
}

fn role_segment(role: &str, at: usize) -> &str {
    role.split('/').nth(at).unwrap_or_default()
}

/// Maps a role such as `private-us-east-1a` to `.private["us-east-1a"]`.
fn zonal_address(resource: &str, role: &str) -> String {
    let (side, zone) = role.split_once('-').unwrap_or((role, ""));
    keyed_address(&format!("{resource}.{side}"), zone)
}

/// Returns a route's address. Private default routes are in the NAT module, and all others in the VPC module.
fn route_address(role: &str) -> String {
    const DEFAULT_ROUTE: &str = "0.0.0.0/0";

    // The role is `public/DESTINATION` or `private-ZONE/DESTINATION`.
    let (table, destination) = role.split_once('/').unwrap_or((role, ""));
    let private_zone = table.split_once('-').map(|(_, zone)| zone);
    match (private_zone, destination) {
        (None, DEFAULT_ROUTE) => "module.vpc.aws_route.public[0]".to_owned(),
        (None, other_network) => keyed_address("module.vpc.aws_route.joined_public", other_network),
        (Some(_), DEFAULT_ROUTE) => zonal_address("module.nat.aws_route", table),
        (Some(zone), other_network) => {
            keyed_address("module.vpc.aws_route.joined_private", &format!("{zone}/{other_network}"))
        }
    }
}

/// Returns the Terraform address of one instance of a `for_each` resource.
fn keyed_address(resource: &str, key: &str) -> String {
    format!("{resource}[{}]", quote_hcl(key))
}

/// Returns an import for every desired resource that exists, sorted by address.
#[must_use]
pub(crate) fn resource_imports(
    compared: &ResourceComparison<'_>,
    acl_associations: &AclAssociationIds,
) -> Vec<ResourceImport> {
    let mut imports: Vec<ResourceImport> = Vec::new();
    for kept in compared.kept.values() {
        for target in terraform_addresses(kept.resource) {
            if let Some(id) = target.import_id(kept.found, acl_associations) {
                imports.push(ResourceImport { key: target.key, address: target.address, id });
            }
        }
    }
    imports.sort_by(|a, b| a.address.cmp(&b.address));
    imports
}

/// Returns the resource type of an address: `aws_b` for `module.a["x"].aws_b.c["y"]`.
#[cfg(test)]
fn parse_resource_type(address: &str) -> Option<&str> {
    let mut quote = false;
    let outside = |letter: char| {
        if letter == '"' {
            quote = !quote;
        }
        letter == '.' && !quote
    };
    let mut segments = address.split(outside);
    loop {
        match segments.next()? {
            "module" => {
                let _name = segments.next()?;
            }
            kind => return Some(kind),
        }
    }
}

#[cfg(test)]
mod tests;
