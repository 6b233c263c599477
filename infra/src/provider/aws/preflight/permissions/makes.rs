//! Dry runs of the calls that make things, one for each action that a resource's creation needs.
//!
//! Each is the `request` of its kind's file, so a policy's conditions see what they will see later.

use std::collections::BTreeSet;

use super::{Probe, probe, stand_in};
use crate::provider::aws::clients::Clients;
use crate::provider::aws::identity::ec2_tags;
use crate::provider::aws::verbs::Context;
use crate::provider::aws::{
    elastic_ip, flow_log, gateway_endpoint, instance_launch, internet_gateway, nat_gateway, network_acl,
    network_acl_entry, route, route_table, route_table_association, security_group, security_group_rule, subnet,
    volume, vpc,
};
use crate::provider::{Failure, Ids};
use crate::resource::{Direction, Kind, Reference, Resource, Spec, Tags};

/// Stands in for the role that delivers flow logs.
const SOME_ROLE: &str = "arn:aws:iam::000000000000:role/not-made-yet";

/// What making a resource needs of EC2; nothing if another service makes it.
pub(super) fn probes<'a>(clients: &'a Clients, resource: &Resource, ids: &Ids) -> Vec<Probe<'a>> {
    // A request that cannot be built is never sent, and so needs no permission.
    requests(clients, resource, &with_stand_ins(&resource.spec.references(), ids)).unwrap_or_default()
}

/// The id of each reference, or one that looks like it if it does not exist yet.
pub(super) fn with_stand_ins(references: &BTreeSet<Reference>, ids: &Ids) -> Ids {
    let prefix = |kind| match kind {
        Kind::Vpc => "vpc",
        Kind::InternetGateway => "igw",
        Kind::Subnet => "subnet",
        Kind::ElasticIp => "eipalloc",
        Kind::NatGateway => "nat",
        Kind::RouteTable => "rtb",
        Kind::SecurityGroup => "sg",
        Kind::NetworkAcl => "acl",
        Kind::Volume => "vol",
        Kind::Instance => "i",
        _ => "name",
    };
    let keys = references.iter().filter_map(Reference::key);
    keys.map(|key| (key.clone(), ids.get(key).cloned().unwrap_or_else(|| stand_in(prefix(key.kind))))).collect()
}

/// Setting tags, in a call of its own.
pub(super) fn tags<'a>(clients: &'a Clients, id: &str, tags: &Tags) -> Option<Probe<'a>> {
    let call = clients.ec2.create_tags().resources(id).set_tags(Some(ec2_tags(tags)));
    // Ids of EC2 look like `vpc-…`; ARNs and names are another service's, whose tags are set by other calls.
    let of_ec2 = id.contains('-') && !id.contains([':', '/', '.']);
    of_ec2.then(|| probe!(clients, "ec2:CreateTags", call))
}

fn requests<'a>(clients: &'a Clients, resource: &Resource, ids: &Ids) -> Result<Vec<Probe<'a>>, Failure> {
    let (cx, ec2) = (Context { clients, resource, ids }, &clients.ec2);
    let id = |reference: &Reference| cx.resolve("a dry run", reference).map(str::to_owned);
    Ok(vec![match &resource.spec {
        Spec::Vpc(spec) => probe!(clients, "ec2:CreateVpc", vpc::request(cx, spec)),
        Spec::Subnet(spec) => probe!(clients, "ec2:CreateSubnet", subnet::request(cx, spec)?),
        Spec::NatGateway(spec) => probe!(clients, "ec2:CreateNatGateway", nat_gateway::request(cx, spec)?),
        Spec::GatewayEndpoint(spec) => probe!(clients, "ec2:CreateVpcEndpoint", gateway_endpoint::request(cx, spec)?),
        Spec::RouteTable(spec) => probe!(clients, "ec2:CreateRouteTable", route_table::request(cx, spec)?),
        Spec::Route(spec) => probe!(clients, "ec2:CreateRoute", route::request(cx, spec)?),
        Spec::RouteTableAssociation(spec) => {
            probe!(clients, "ec2:AssociateRouteTable", route_table_association::request(cx, spec)?)
        }
        Spec::NetworkAcl(spec) => probe!(clients, "ec2:CreateNetworkAcl", network_acl::request(cx, spec)?),
        Spec::NetworkAclEntry(spec) => {
            probe!(clients, "ec2:CreateNetworkAclEntry", network_acl_entry::request(cx, spec)?)
        }
        Spec::Volume(spec) => probe!(clients, "ec2:CreateVolume", volume::request(cx, spec)),
        Spec::ElasticIp(_) => probe!(clients, "ec2:AllocateAddress", elastic_ip::request(cx)),
        Spec::FlowLog(spec) => probe!(clients, "ec2:CreateFlowLogs", flow_log::request(cx, spec, SOME_ROLE.into())?),
        Spec::InternetGateway(spec) => {
            let vpc = spec.vpc.as_ref().map_or_else(|| Ok(stand_in("vpc")), id)?;
            let attach = ec2.attach_internet_gateway().internet_gateway_id(stand_in("igw")).vpc_id(vpc);
            let create = probe!(clients, "ec2:CreateInternetGateway", internet_gateway::request(cx));
            return Ok(vec![create, probe!(clients, "ec2:AttachInternetGateway", attach)]);
        }
        Spec::SecurityGroup(spec) if !spec.default => {
            probe!(clients, "ec2:CreateSecurityGroup", security_group::request(cx, spec)?)
        }
        Spec::SecurityGroupRule(spec) if spec.direction == Direction::In => {
            probe!(clients, "ec2:AuthorizeSecurityGroupIngress", security_group_rule::ingress(cx, spec)?)
        }
        Spec::SecurityGroupRule(spec) => {
            probe!(clients, "ec2:AuthorizeSecurityGroupEgress", security_group_rule::egress(cx, spec)?)
        }
        Spec::NetworkAclAssociation(spec) => {
            let call = ec2.replace_network_acl_association().association_id(stand_in("aclassoc"));
            probe!(clients, "ec2:ReplaceNetworkAclAssociation", call.network_acl_id(id(&spec.acl)?))
        }
        Spec::VolumeAttachment(spec) => {
            let call = ec2.attach_volume().volume_id(id(&spec.volume)?).instance_id(id(&spec.instance)?);
            probe!(clients, "ec2:AttachVolume", call.device(&spec.device))
        }
        Spec::Instance(spec) => {
            // A public parameter is an image to this call, too.
            let image = format!("{}{}", if spec.image.starts_with('/') { "resolve:ssm:" } else { "" }, spec.image);
            probe!(clients, "ec2:RunInstances", instance_launch::request(cx, spec, image)?)
        }
        _ => return Ok(Vec::new()),
    }])
}
