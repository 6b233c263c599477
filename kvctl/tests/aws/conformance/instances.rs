//! Guards of `strict/machines.py`.

use serde_json::json;
use testkit::wait::eventually;

use super::{assert_rejected, create_role, create_subnet, create_vpc, image_id, instance_state, run_instance};
use crate::client::EmulatorClient;
use crate::emulator;

fn create_vpc_with_subnet(client: EmulatorClient) -> String {
    create_subnet(client, &create_vpc(client), "us-east-1a", "10.0.0.0/24")
}

fn launch(client: EmulatorClient, subnet: &str, image: &str, more: &[(&str, &str)]) -> crate::client::EmulatorResponse {
    let parameters =
        [("ImageId", image), ("InstanceType", "t3.micro"), ("SubnetId", subnet), ("MinCount", "1"), ("MaxCount", "1")];
    client.ec2("RunInstances", &[&parameters, more].concat())
}

#[test]
fn instance_blocks_subnet_deletion_until_terminated() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "instance_pending": 0.5, "instance_shutting_down": 0.5 }));
    let subnet = create_vpc_with_subnet(client);
    let instance = launch(client, &subnet, &image_id(client), &[]).value("instanceId");
    assert_eq!(instance_state(client, &instance), "pending");
    eventually("it runs", || instance_state(client, &instance) == "running");
    client.ec2("TerminateInstances", &[("InstanceId.1", &instance)]).xml();
    assert_eq!(instance_state(client, &instance), "shutting-down");
    let delete = || client.ec2("DeleteSubnet", &[("SubnetId", &subnet)]);
    assert_rejected(&delete(), "DependencyViolation");
    eventually("it is terminated", || instance_state(client, &instance) == "terminated");
    delete().xml();
}

#[test]
fn run_instances_is_idempotent_per_client_token() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let (subnet, image) = (create_vpc_with_subnet(client), image_id(client));
    let run = |token: &str| launch(client, &subnet, &image, &[("ClientToken", token)]).value("instanceId");
    let first = run("one");
    assert_eq!(run("one"), first);
    assert_ne!(run("two"), first);
}

#[test]
fn instance_profile_is_usable_only_after_propagation() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "profile_propagation": 0.5 }));
    let (subnet, image) = (create_vpc_with_subnet(client), image_id(client));
    let run = |profile: &str| launch(client, &subnet, &image, &[("IamInstanceProfile.Name", profile)]);
    client.iam("CreateInstanceProfile", &[("InstanceProfileName", "p")]).xml();
    create_role(client, "r");
    client.iam("AddRoleToInstanceProfile", &[("InstanceProfileName", "p"), ("RoleName", "r")]).xml();
    let reply = run("p");
    assert_rejected(&reply, "InvalidParameterValue");
    assert!(reply.body.contains("Invalid IAM Instance Profile name"), "{}", reply.body);
    eventually("its role is looked for", || run("p").body.contains("has no associated IAM Roles"));
    eventually("it is known", || run("p").status == 200);
    assert_rejected(&run("q"), "InvalidParameterValue");
}

#[test]
fn full_zone_returns_insufficient_capacity() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "full_zones": ["us-east-1a"] }));
    let reply = launch(client, &create_vpc_with_subnet(client), &image_id(client), &[]);
    assert_eq!((reply.status, reply.code().as_str()), (500, "InsufficientInstanceCapacity"), "{}", reply.body);
}

#[test]
fn instance_address_is_in_use_until_termination() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let (subnet, image) = (create_vpc_with_subnet(client), image_id(client));
    let fixed = [("PrivateIpAddress", "10.0.0.11")];
    let first = launch(client, &subnet, &image, &fixed).value("instanceId");
    assert_rejected(&launch(client, &subnet, &image, &fixed), "InvalidIPAddress.InUse");
    client.ec2("TerminateInstances", &[("InstanceId.1", &first)]).xml();
    eventually("it is free again", || launch(client, &subnet, &image, &fixed).status == 200);
}

#[test]
fn invalid_volume_attach_shrink_and_delete_are_rejected() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let volume = |zone: &str| {
        let parameters = [("AvailabilityZone", zone), ("Size", "8"), ("VolumeType", "gp3")];
        client.ec2("CreateVolume", &parameters).value("volumeId")
    };
    let attach = |volume: &str, instance: &str| {
        let parameters = [("VolumeId", volume), ("InstanceId", instance), ("Device", "/dev/sdf")];
        client.ec2("AttachVolume", &parameters)
    };
    let (subnet, image) = (create_vpc_with_subnet(client), image_id(client));
    client.configure(&json!({ "clock_step": 0.02, "instance_pending": 0.3 }));
    let pending = launch(client, &subnet, &image, &[]).value("instanceId");
    let mine = volume("us-east-1a");
    assert_rejected(&attach(&mine, &pending), "IncorrectState");
    eventually("it runs", || instance_state(client, &pending) == "running");
    assert_rejected(&attach(&volume("us-east-1b"), &pending), "InvalidVolume.ZoneMismatch");
    attach(&mine, &pending).xml();
    assert_rejected(&attach(&mine, &pending), "VolumeInUse");
    assert_rejected(&attach(&volume("us-east-1a"), &pending), "InvalidParameterValue");
    let delete = || client.ec2("DeleteVolume", &[("VolumeId", &mine)]);
    assert_rejected(&delete(), "VolumeInUse");
    assert_rejected(&client.ec2("ModifyVolume", &[("VolumeId", &mine), ("Size", "4")]), "InvalidParameterValue");
    client.ec2("TerminateInstances", &[("InstanceId.1", &pending)]).xml();
    eventually("it can go", || delete().status == 200);
}

#[test]
fn send_command_fails_without_ssm_agent() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let instance = run_instance(client, &create_vpc_with_subnet(client), &image_id(client));
    let document = json!({
        "DocumentName": "AWS-RunShellScript", "InstanceIds": [instance], "Parameters": { "commands": ["true"] }
    });
    assert_rejected(&client.json("ssm", "AmazonSSM.SendCommand", &document), "InvalidInstanceId");
}

#[test]
fn terminated_instance_leaves_no_network_interface() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let instance = run_instance(client, &create_vpc_with_subnet(client), &image_id(client));
    client.ec2("TerminateInstances", &[("InstanceId.1", &instance)]).xml();
    eventually("it is terminated", || instance_state(client, &instance) == "terminated");
    assert_eq!(client.ec2("DescribeNetworkInterfaces", &[]).xml().list("networkInterfaceSet").len(), 0);
}

#[test]
fn flow_log_delivery_fails_until_role_propagates() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "role_propagation": 0.5 }));
    let vpc = create_vpc(client);
    let made = client.json("logs", "Logs_20140328.CreateLogGroup", &json!({ "logGroupName": "flow" }));
    assert_eq!(made.status, 200, "{}", made.body);
    create_role(client, "flow");
    let arn = format!("arn:aws:iam::{}:role/flow", crate::client::ACCOUNT);
    let status = || {
        let parameters = [
            ("ResourceType", "VPC"),
            ("ResourceId.1", vpc.as_str()),
            ("TrafficType", "ALL"),
            ("LogGroupName", "flow"),
            ("DeliverLogsPermissionArn", arn.as_str()),
        ];
        client.ec2("CreateFlowLogs", &parameters).xml();
        let logs = client.ec2("DescribeFlowLogs", &[]);
        client.ec2("DeleteFlowLogs", &[("FlowLogId.1", &logs.value("flowLogId"))]).xml();
        logs.value("deliverLogsStatus")
    };
    assert_eq!(status(), "FAILED");
    eventually("it delivers", || status() == "SUCCESS");
}
