//! Guards of `strict/neighbours.py`, `strict/organisation.py` and `strict/volumes.py`, and the account's limits.

use serde_json::json;
use testkit::wait::eventually;

use super::{allocate_address, assert_rejected, create_subnet, create_vpc, image_id, run_instance};
use crate::client::EmulatorClient;
use crate::emulator;

fn instance_and_volume(client: EmulatorClient) -> [String; 2] {
    let subnet = create_subnet(client, &create_vpc(client), "us-east-1a", "10.0.0.0/24");
    let volume = client.ec2("CreateVolume", &[("AvailabilityZone", "us-east-1a"), ("Size", "1")]).value("volumeId");
    [run_instance(client, &subnet, &image_id(client)), volume]
}

#[test]
fn neighbours_list_free_addresses_and_report_changes() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.add_neighbours();
    client.configure(&json!({ "quota_addresses": 1 }));
    allocate_address(client);
    assert_eq!(client.ec2("DescribeAddresses", &[]).body.matches("<serviceManaged>alb<").count(), 3);
    assert_eq!(client.changed_neighbours(), [""; 0]);

    let vpc = client.elb("DescribeLoadBalancers", &[]).value("VpcId");
    client.ec2("CreateTags", &[("ResourceId.1", &vpc), ("Tag.1.Key", "Owner"), ("Tag.1.Value", "x")]).xml();
    assert_eq!(client.changed_neighbours().len(), 1);
}

#[test]
fn organisation_copies_tags_and_limits_launches() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let [instance, _] = instance_and_volume(client);
    client.ec2("CreateTags", &[("ResourceId.1", &instance), ("Tag.1.Key", "Team"), ("Tag.1.Value", "x")]).xml();
    client.add_neighbours();
    let tagged = client.ec2("DescribeVolumes", &[("Filter.1.Name", "tag:Team"), ("Filter.1.Value.1", "x")]);
    assert_eq!(tagged.value("deleteOnTermination"), "true");

    let image = image_id(client);
    let launch = [("ImageId", image.as_str()), ("InstanceType", "m5.large"), ("MinCount", "1"), ("MaxCount", "1")];
    assert_eq!(client.signing_as("operator").ec2("RunInstances", &launch).code(), "UnauthorizedOperation");
    client.configure(&json!({ "quota_processors": 3 }));
    assert_rejected(&client.ec2("RunInstances", &launch), "VcpuLimitExceeded");
    client.configure(&json!({ "free_plan": true }));
    assert_rejected(&client.ec2("RunInstances", &launch), "InvalidParameterCombination");
}

#[test]
fn growing_volume_keeps_its_size_and_refuses_changes() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.1 }));
    let [instance, volume] = instance_and_volume(client);
    let grow = || client.ec2("ModifyVolume", &[("VolumeId", &volume), ("Size", "2")]);
    let attach =
        || client.ec2("AttachVolume", &[("VolumeId", &volume), ("InstanceId", &instance), ("Device", "/dev/sdf")]);
    let size = || client.ec2("DescribeVolumes", &[("VolumeId.1", &volume)]).value("size");

    assert_eq!([grow().value("modificationState"), size()], ["modifying", "1"]);
    assert_rejected(&grow(), "IncorrectModificationState");
    assert_rejected(&attach(), "OperationNotPermitted");

    eventually("it has grown", || size() == "2");
    attach().xml();
}

#[test]
fn default_group_admits_its_members() {
    let Some(lease) = emulator::lease() else { return };
    let vpc = create_vpc(lease.client());
    let groups =
        lease.client().ec2("DescribeSecurityGroups", &[("Filter.1.Name", "vpc-id"), ("Filter.1.Value.1", &vpc)]).xml();
    let group = &groups.list("securityGroupInfo")[0];
    assert_eq!(group.list("ipPermissions")[0].list("groups")[0].text_at("groupId"), group.text_at("groupId"));
}
