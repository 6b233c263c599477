//! Guards of `strict/endpoints.py`.
//!
//! Gateway endpoints are tested with the guards of `strict/network.py`.

use serde_json::json;
use testkit::wait::eventually;

use super::{assert_rejected, create_group, create_subnet, create_vpc, image_id, run_instance};
use crate::client::{EmulatorClient, EmulatorResponse};
use crate::emulator;

fn create_endpoint(client: EmulatorClient, vpc: &str, more: &[(&str, &str)]) -> EmulatorResponse {
    let parameters = [("VpcId", vpc), ("VpcEndpointType", "Interface"), ("ServiceName", "com.amazonaws.us-east-1.ssm")];
    client.ec2("CreateVpcEndpoint", &[&parameters, more].concat())
}

fn enable_host_names(client: EmulatorClient, vpc: &str) {
    client.ec2("ModifyVpcAttribute", &[("VpcId", vpc), ("EnableDnsHostnames.Value", "true")]).xml();
}

#[test]
fn the_prefix_list_of_s3_has_addresses() {
    let Some(lease) = emulator::lease() else { return };
    let filter = [("Filter.1.Name", "prefix-list-name"), ("Filter.1.Value.1", "com.amazonaws.us-east-1.s3")];
    assert!(lease.client().ec2("DescribePrefixLists", &filter).body.contains("<item>52.216.0.0/15</item>"));
}

#[test]
fn interface_endpoint_needs_dns_hostnames_and_one_subnet_per_zone() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let [one, other] = ["10.0.0.0/24", "10.0.1.0/24"].map(|cidr| create_subnet(client, &vpc, "us-east-1a", cidr));
    assert_rejected(&create_endpoint(client, &vpc, &[]), "InvalidParameter");
    enable_host_names(client, &vpc);
    assert_rejected(
        &create_endpoint(client, &vpc, &[("SubnetId.1", &one), ("SubnetId.2", &other)]),
        "DuplicateSubnetsInSameZone",
    );
    create_endpoint(client, &vpc, &[]).xml();
    assert_rejected(&create_endpoint(client, &vpc, &[]), "InvalidParameter");
}

#[test]
fn endpoint_blocks_subnet_and_group_deletion_until_deleted() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    enable_host_names(client, &vpc);
    let (first, second) = (
        create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24"),
        create_subnet(client, &vpc, "us-east-1b", "10.0.1.0/24"),
    );
    let group = create_group(client, &vpc, "endpoints");
    let created = create_endpoint(client, &vpc, &[("SubnetId.1", &first), ("SecurityGroupId.1", &group)]);
    let (id, state) = (created.value("vpcEndpointId"), || client.ec2("DescribeVpcEndpoints", &[]).value("state"));
    assert_eq!(created.value("state"), "pending");
    eventually("it is available", || state() == "available");

    let delete = |subnet: &str| client.ec2("DeleteSubnet", &[("SubnetId", subnet)]);
    assert_rejected(&delete(&first), "DependencyViolation");
    let moved = [("VpcEndpointId", id.as_str()), ("AddSubnetId.1", &second), ("RemoveSubnetId.1", &first)];
    client.ec2("ModifyVpcEndpoint", &moved).xml();
    delete(&first).xml();

    client.configure(&json!({ "endpoint_moving": 2 }));
    client.ec2("DeleteVpcEndpoints", &[("VpcEndpointId.1", &id)]).xml();
    assert_eq!(state(), "deleting");
    assert_rejected(&client.ec2("DeleteSecurityGroup", &[("GroupId", &group)]), "DependencyViolation");
    eventually("its subnet is free", || delete(&second).status == 200);
}

#[test]
fn an_instance_without_a_route_reaches_only_services_with_an_endpoint() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "routes_apply": true }));
    let vpc = create_vpc(client);
    enable_host_names(client, &vpc);
    let instance = run_instance(client, &create_subnet(client, &vpc, "us-east-1a", "10.0.0.0/24"), &image_id(client));
    let is_cut_off = || client.parameter_for(&instance, "/any").body.contains("no route");
    assert!(is_cut_off());
    create_endpoint(client, &vpc, &[]).xml();
    eventually("the request arrives", || !is_cut_off());
}
