//! One test per guard of the strict emulator, to catch behaviour changes when moto is upgraded.
//!
//! These tests call the emulator directly, without kvctl.

mod addresses;
mod alerts;
mod authorization;
mod balancers;
mod endpoints;
mod failures;
mod groups;
mod instances;
mod models;
mod network;
mod parameters;
mod requests;
mod sharing;
mod used_account;

use testkit::wait::eventually;

use crate::client::{EmulatorClient, EmulatorResponse};

/// Asserts that a request failed with status 400 and the given error code.
fn assert_rejected(reply: &EmulatorResponse, code: &str) {
    assert_eq!((reply.code().as_str(), reply.status), (code, 400), "{}", reply.body);
}

fn create_vpc(client: EmulatorClient) -> String {
    client.ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/16")]).value("vpcId")
}

fn create_subnet(client: EmulatorClient, vpc: &str, zone: &str, cidr: &str) -> String {
    let parameters = [("VpcId", vpc), ("AvailabilityZone", zone), ("CidrBlock", cidr)];
    client.ec2("CreateSubnet", &parameters).value("subnetId")
}

fn create_attached_gateway(client: EmulatorClient, vpc: &str) -> String {
    let gateway = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    client.ec2("AttachInternetGateway", &[("InternetGatewayId", &gateway), ("VpcId", vpc)]).xml();
    gateway
}

fn allocate_address(client: EmulatorClient) -> String {
    client.ec2("AllocateAddress", &[("Domain", "vpc")]).value("allocationId")
}

fn create_nat(client: EmulatorClient, subnet: &str, address: &str) -> String {
    client.ec2("CreateNatGateway", &[("SubnetId", subnet), ("AllocationId", address)]).value("natGatewayId")
}

fn nat_state(client: EmulatorClient, nat: &str) -> String {
    client.ec2("DescribeNatGateways", &[("NatGatewayId.1", nat)]).value("state")
}

fn create_group(client: EmulatorClient, vpc: &str, name: &str) -> String {
    let parameters = [("VpcId", vpc), ("GroupName", name), ("GroupDescription", "for a test")];
    client.ec2("CreateSecurityGroup", &parameters).value("groupId")
}

fn create_role(client: EmulatorClient, name: &str) {
    let trust = r#"{"Version":"2012-10-17","Statement":[]}"#;
    client.iam("CreateRole", &[("RoleName", name), ("AssumeRolePolicyDocument", trust)]).xml();
}

/// Returns the id of an image that the emulator knows.
pub(crate) fn image_id(client: EmulatorClient) -> String {
    let name = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64";
    let document = serde_json::json!({ "Name": name });
    let response = client.json("ssm", "AmazonSSM.GetParameter", &document).json();
    response["Parameter"]["Value"].as_str().expect("an image").to_owned()
}

/// Launches an instance, waits until it is running and returns its id.
fn run_instance(client: EmulatorClient, subnet: &str, image: &str) -> String {
    let parameters =
        [("ImageId", image), ("InstanceType", "t3.micro"), ("SubnetId", subnet), ("MinCount", "1"), ("MaxCount", "1")];
    let instance = client.ec2("RunInstances", &parameters).value("instanceId");
    eventually("it runs", || instance_state(client, &instance) == "running");
    instance
}

fn instance_state(client: EmulatorClient, instance: &str) -> String {
    let root = client.ec2("DescribeInstances", &[("InstanceId.1", instance)]).xml();
    root.find("instanceState").map(|state| state.text_at("name").to_owned()).unwrap_or_default()
}
