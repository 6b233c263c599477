//! The interface endpoints that replace NAT gateways with `nat: none`, and their security group.
//!
//! They are in the subnets that would hold the NAT gateways: in the nodes' subnets, EC2 could give them a node's
//! address. S3 has a gateway endpoint in every cluster. An existing VPC gets no endpoints, because private DNS would
//! redirect its other users too.

use super::list::{ResourceList, public_subnet_key, vpc_key};
use crate::network::ClusterGroup;
use crate::resource::{
    Direction, ENDPOINTS_ROLE, InterfaceEndpoint, Kind, Peer, PortRange, ResourceKey, SecurityGroup, SecurityGroupRule,
    Spec,
};

/// Services needed for parameters, commands, sessions and the data volume's history. SSM agents since 3.3.40 need no
/// `ec2messages`.
const SERVICES: [&str; 3] = ["ssm", "ssmmessages", "ec2"];

pub(super) fn add(list: &mut ResourceList<'_>) {
    let network = list.network;
    let owns_vpc = network.vpc_id().is_none();
    let needs_endpoints = owns_vpc && network.is_offline();
    if !needs_endpoints {
        return;
    }

    let spec = SecurityGroup {
        vpc: vpc_key().into(),
        description: format!("{}: the VPC endpoints", network.cluster()),
        default: false,
    };
    let group = list.add(ENDPOINTS_ROLE, network.name("sg-endpoints"), Spec::SecurityGroup(spec), Vec::new());

    let rule = SecurityGroupRule {
        group: group.clone().into(),
        direction: Direction::In,
        protocol: "tcp".to_owned(),
        ports: Some(PortRange { from: 443, to: 443 }),
        peer: Peer::Group(ResourceKey::new(Kind::SecurityGroup, ClusterGroup::Nodes.role()).into()),
        description: "HTTPS from nodes".to_owned(),
    };
    let rule = list.add_by_content(Spec::SecurityGroupRule(rule), Vec::new());

    let mut services = SERVICES.to_vec();
    if network.has_alerts() {
        // This is CloudWatch, to which the nodes publish their metrics.
        services.push("monitoring");
    }
    if network.draft().session_kms_key.is_some() {
        services.push("kms");
    }
    for service in services {
        add_endpoint(list, service, &group, &rule);
    }
}

/// Adds the endpoint of `service` in the security group `group`. It is created after `rule`, which admits the nodes.
fn add_endpoint(list: &mut ResourceList<'_>, service: &str, group: &ResourceKey, rule: &ResourceKey) {
    let network = list.network;
    // In China, EC2 is the only one of these services whose endpoint name has a prefix.
    let prefix = if service == "ec2" && network.partition() == "aws-cn" { "cn." } else { "" };
    let spec = InterfaceEndpoint {
        vpc: vpc_key().into(),
        service: format!("{prefix}com.amazonaws.{}.{service}", network.region()),
        subnets: network.zones().iter().map(|zone| public_subnet_key(zone).into()).collect(),
        groups: [group.clone().into()].into(),
        private_dns: true,
    };
    list.add(service, network.name(&format!("vpce-{service}")), Spec::InterfaceEndpoint(spec), vec![rule.clone()]);
}
