//! Guards of `strict/network.py`.

use serde_json::json;
use testkit::wait::eventually;

use super::{
    allocate_address, assert_rejected, create_attached_gateway, create_nat, create_subnet, create_vpc, nat_state,
};
use crate::client::EmulatorClient;
use crate::emulator;

struct NatZone {
    vpc: String,
    subnet: String,
    gateway: String,
    address: String,
    nat: String,
}

/// Creates a VPC and a subnet with an available NAT gateway.
fn create_nat_zone(client: EmulatorClient) -> NatZone {
    let vpc = create_vpc(client);
    let subnet = create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24");
    let gateway = create_attached_gateway(client, &vpc);
    let address = allocate_address(client);
    let nat = create_nat(client, &subnet, &address);
    eventually("it is available", || nat_state(client, &nat) == "available");
    NatZone { vpc, subnet, gateway, address, nat }
}

#[test]
fn nat_gateway_passes_through_pending_and_deleting() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "nat_pending": 0.5, "nat_deleting": 0.5 }));
    let vpc = create_vpc(client);
    let subnet = create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24");
    create_attached_gateway(client, &vpc);
    let nat = create_nat(client, &subnet, &allocate_address(client));
    assert_eq!(nat_state(client, &nat), "pending");
    eventually("it is available", || nat_state(client, &nat) == "available");
    client.ec2("DeleteNatGateway", &[("NatGatewayId", &nat)]).xml();
    assert_eq!(nat_state(client, &nat), "deleting");
    eventually("it is listed as deleted", || nat_state(client, &nat) == "deleted");
}

#[test]
fn a_nat_gateway_without_an_internet_gateway_fails() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let nat = create_nat(client, &create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24"), &allocate_address(client));
    eventually("it failed", || nat_state(client, &nat) == "failed");
    let failed = client.ec2("DescribeNatGateways", &[("NatGatewayId.1", &nat)]);
    assert_eq!(failed.value("failureCode"), "Gateway.NotAttached");
}

#[test]
fn injected_nat_gateway_failure_frees_its_address() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let subnet = create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24");
    create_attached_gateway(client, &vpc);
    client.configure(&json!({ "failing_nat_gateways": 1 }));
    let address = allocate_address(client);
    let first = create_nat(client, &subnet, &address);
    eventually("it failed", || nat_state(client, &first) == "failed");
    let second = create_nat(client, &subnet, &address);
    eventually("the next is available", || nat_state(client, &second) == "available");
}

#[test]
fn nat_gateways_are_filtered_by_tag_and_unknown_filters_are_refused() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let zone = create_nat_zone(client);
    let by_tag = |value: &str| {
        let parameters = [("Filter.1.Name", "tag:kvstore:cluster"), ("Filter.1.Value.1", value)];
        client.ec2("DescribeNatGateways", &parameters).xml().list("natGatewaySet").len()
    };
    let tag = [("ResourceId.1", zone.nat.as_str()), ("Tag.1.Key", "kvstore:cluster"), ("Tag.1.Value", "a")];
    client.ec2("CreateTags", &tag).xml();
    assert_eq!((by_tag("a"), by_tag("b")), (1, 0));
    let unknown = [("Filter.1.Name", "nonsense"), ("Filter.1.Value.1", "x")];
    assert_rejected(&client.ec2("DescribeNatGateways", &unknown), "InvalidParameterValue");
    assert_rejected(&client.ec2("DescribeNatGateways", &[("NatGatewayId.1", "nat-0")]), "NatGatewayNotFound");
    assert_rejected(&client.ec2("DeleteNatGateway", &[("NatGatewayId", "nat-0")]), "NatGatewayNotFound");
}

#[test]
fn elastic_ip_release_is_delayed_after_nat_gateway_deletion() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "nat_deleting": 0.2, "address_held": 0.3 }));
    let zone = create_nat_zone(client);
    let release = || client.ec2("ReleaseAddress", &[("AllocationId", &zone.address)]);
    assert_rejected(&release(), "AuthFailure");
    client.ec2("DeleteNatGateway", &[("NatGatewayId", &zone.nat)]).xml();
    assert_rejected(&release(), "AuthFailure");
    eventually("it is deleted", || nat_state(client, &zone.nat) == "deleted");
    assert_rejected(&release(), "AuthFailure");
    eventually("it is released", || release().status == 200);
}

#[test]
fn internet_gateway_with_mapped_addresses_cannot_be_detached() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let zone = create_nat_zone(client);
    let detach = || client.ec2("DetachInternetGateway", &[("InternetGatewayId", &zone.gateway), ("VpcId", &zone.vpc)]);
    let reply = detach();
    assert_rejected(&reply, "DependencyViolation");
    assert!(reply.body.contains("mapped public address"), "{}", reply.body);
    client.ec2("DeleteNatGateway", &[("NatGatewayId", &zone.nat)]).xml();
    eventually("it is detached", || detach().status == 200);
}

#[test]
fn vpc_rejects_second_internet_gateway() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    create_attached_gateway(client, &vpc);
    let second = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    let attach = [("InternetGatewayId", second.as_str()), ("VpcId", vpc.as_str())];
    assert_rejected(&client.ec2("AttachInternetGateway", &attach), "InvalidParameterValue");
}

#[test]
fn subnet_deletion_needs_empty_subnet_and_removes_associations() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let zone = create_nat_zone(client);
    let delete = || client.ec2("DeleteSubnet", &[("SubnetId", &zone.subnet)]);
    assert_rejected(&delete(), "DependencyViolation");
    let acl = client.ec2("CreateNetworkAcl", &[("VpcId", &zone.vpc)]).value("networkAclId");
    let filter = [("Filter.1.Name", "association.subnet-id"), ("Filter.1.Value.1", zone.subnet.as_str())];
    let association = client.ec2("DescribeNetworkAcls", &filter).value("networkAclAssociationId");
    let replace = [("AssociationId", association.as_str()), ("NetworkAclId", acl.as_str())];
    client.ec2("ReplaceNetworkAclAssociation", &replace).xml();
    client.ec2("DeleteNatGateway", &[("NatGatewayId", &zone.nat)]).xml();
    eventually("it is deleted", || delete().status == 200);
    client.ec2("DeleteNetworkAcl", &[("NetworkAclId", &acl)]).xml();
}

#[test]
fn vpc_with_dependencies_cannot_be_deleted() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let delete = || client.ec2("DeleteVpc", &[("VpcId", &vpc)]);
    let of_vpc = [("VpcId", vpc.as_str())];
    let table = client.ec2("CreateRouteTable", &of_vpc).value("routeTableId");
    let gateway = create_attached_gateway(client, &vpc);
    let group = super::create_group(client, &vpc, "one");
    let acl = client.ec2("CreateNetworkAcl", &of_vpc).value("networkAclId");
    let endpoint =
        [("VpcId", vpc.as_str()), ("ServiceName", "com.amazonaws.us-east-1.s3"), ("RouteTableId.1", table.as_str())];
    let endpoint = client.ec2("CreateVpcEndpoint", &endpoint).value("vpcEndpointId");
    let steps: [(&str, Vec<(&str, &str)>); 6] = [
        ("DeleteVpcEndpoints", vec![("VpcEndpointId.1", &endpoint)]),
        ("DetachInternetGateway", vec![("InternetGatewayId", &gateway), ("VpcId", &vpc)]),
        ("DeleteInternetGateway", vec![("InternetGatewayId", &gateway)]),
        ("DeleteSecurityGroup", vec![("GroupId", &group)]),
        ("DeleteNetworkAcl", vec![("NetworkAclId", &acl)]),
        ("DeleteRouteTable", vec![("RouteTableId", &table)]),
    ];
    for (action, parameters) in steps {
        assert_rejected(&delete(), "DependencyViolation");
        client.ec2(action, &parameters).xml();
    }
    delete().xml();
}

#[test]
fn invalid_cidrs_and_vpc_attributes_are_rejected() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    assert_rejected(&client.ec2("CreateVpc", &[("CidrBlock", "10.0.0.1/16")]), "InvalidParameterValue");
    let vpc = create_vpc(client);
    let tiny = [("VpcId", vpc.as_str()), ("CidrBlock", "10.0.0.0/29")];
    assert_rejected(&client.ec2("CreateSubnet", &tiny), "InvalidSubnet.Range");
    let both = [("VpcId", vpc.as_str()), ("EnableDnsSupport.Value", "true"), ("EnableDnsHostnames.Value", "true")];
    assert_rejected(&client.ec2("ModifyVpcAttribute", &both), "InvalidParameterCombination");
}

#[test]
fn main_table_deletion_and_second_association_are_rejected() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let filter = [("Filter.1.Name", "vpc-id"), ("Filter.1.Value.1", vpc.as_str())];
    let main = client.ec2("DescribeRouteTables", &filter).value("routeTableId");
    assert_rejected(&client.ec2("DeleteRouteTable", &[("RouteTableId", &main)]), "DependencyViolation");
    let subnet = create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24");
    let associate = || {
        let table = client.ec2("CreateRouteTable", &[("VpcId", &vpc)]).value("routeTableId");
        client.ec2("AssociateRouteTable", &[("RouteTableId", &table), ("SubnetId", &subnet)])
    };
    associate().xml();
    assert_rejected(&associate(), "Resource.AlreadyAssociated");
}

#[test]
fn route_needs_valid_target_and_becomes_blackhole_without_it() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let zone = create_nat_zone(client);
    let table = client.ec2("CreateRouteTable", &[("VpcId", &zone.vpc)]).value("routeTableId");
    let loose = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    let route = |target: &str, id: &str| {
        let parameters = [("RouteTableId", table.as_str()), ("DestinationCidrBlock", "0.0.0.0/0"), (target, id)];
        client.ec2("CreateRoute", &parameters)
    };
    assert_rejected(&route("NatGatewayId", "nat-0123"), "InvalidNatGatewayID.NotFound");
    assert_rejected(&route("GatewayId", &loose), "InvalidParameterValue");
    route("NatGatewayId", &zone.nat).xml();
    client.ec2("DeleteNatGateway", &[("NatGatewayId", &zone.nat)]).xml();
    let tables = client.ec2("DescribeRouteTables", &[("RouteTableId.1", &table)]);
    assert!(tables.body.contains("blackhole"), "{}", tables.body);
}

#[test]
fn route_table_rejects_duplicate_gateway_endpoint() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let table = client.ec2("CreateRouteTable", &[("VpcId", &vpc)]).value("routeTableId");
    let parameters =
        [("VpcId", vpc.as_str()), ("ServiceName", "com.amazonaws.us-east-1.s3"), ("RouteTableId.1", table.as_str())];
    let endpoint = client.ec2("CreateVpcEndpoint", &parameters);
    assert_eq!(endpoint.value("vpcEndpointType"), "Gateway");
    assert_rejected(&client.ec2("CreateVpcEndpoint", &parameters), "RouteAlreadyExists");
    client.ec2("DeleteVpcEndpoints", &[("VpcEndpointId.1", &endpoint.value("vpcEndpointId"))]).xml();
    assert_eq!(client.ec2("DescribeVpcEndpoints", &[]).xml().list("vpcEndpointSet").len(), 0);
}

#[test]
fn vpc_address_and_nat_quotas_are_enforced() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "quota_vpcs": 2, "quota_addresses": 2, "quota_nat_gateways_per_zone": 1 }));
    let zone = create_nat_zone(client);
    assert_rejected(&client.ec2("CreateVpc", &[("CidrBlock", "10.1.0.0/16")]), "VpcLimitExceeded");
    let second = allocate_address(client);
    assert_rejected(&client.ec2("AllocateAddress", &[("Domain", "vpc")]), "AddressLimitExceeded");
    let another = [("SubnetId", zone.subnet.as_str()), ("AllocationId", second.as_str())];
    assert_rejected(&client.ec2("CreateNatGateway", &another), "NatGatewayLimitExceeded");
}
