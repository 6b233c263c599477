//! Foreign resources are never touched. One that has a name the cluster needs blocks all changes and is reported.

use serde_json::json;

use crate::client::{EmulatorClient, EmulatorResponse};
use crate::foreign;
use crate::harness::{AwsTestBed, CLUSTER, DOWN, PLAN, UP};
use crate::inventory::AccountInventory;

/// A foreign resource with a name that the cluster needs.
struct NameConflictCase {
    name: &'static str,
    make: fn(EmulatorClient),
}

fn assert_success(reply: &EmulatorResponse) {
    assert!((200..300).contains(&reply.status), "{}", reply.body);
}

const TRUST: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"sts:AssumeRole","Principal":{"Service":"ec2.amazonaws.com"}}]}"#;

const NAME_CONFLICTS: [NameConflictCase; 8] = [
    NameConflictCase {
        name: "kvstore-dev-role-nodes-us-east-1",
        make: |client| {
            let role = [("RoleName", "kvstore-dev-role-nodes-us-east-1"), ("AssumeRolePolicyDocument", TRUST)];
            assert_success(&client.iam("CreateRole", &role));
        },
    },
    NameConflictCase {
        name: "kvstore-dev-profile-nodes-us-east-1",
        make: |client| {
            assert_success(
                &client.iam("CreateInstanceProfile", &[("InstanceProfileName", "kvstore-dev-profile-nodes-us-east-1")]),
            );
        },
    },
    NameConflictCase {
        name: "kvstore-dev-lg-flow-logs",
        make: |client| {
            let group = json!({ "logGroupName": "kvstore-dev-lg-flow-logs", "tags": { "kvstore:cluster": "other" } });
            assert_success(&client.json("logs", "Logs_20140328.CreateLogGroup", &group));
        },
    },
    NameConflictCase {
        name: "/kvstore-dev/nodes/a1/key.pem",
        make: |client| {
            let parameter = json!({ "Name": "/kvstore-dev/nodes/a1/key.pem", "Value": "theirs", "Type": "String" });
            assert_success(&client.json("ssm", "AmazonSSM.PutParameter", &parameter));
        },
    },
    NameConflictCase {
        // The bucket needs content: an empty, untagged one is adopted as the leftover of a killed run.
        name: "kvstore-dev-artifacts-123456789012-us-east-1",
        make: |client| {
            assert_success(&client.s3("PUT", "/kvstore-dev-artifacts-123456789012-us-east-1", ""));
            assert_success(&client.s3("PUT", "/kvstore-dev-artifacts-123456789012-us-east-1/theirs", "theirs"));
        },
    },
    NameConflictCase {
        name: "kvstore-dev-tg-nodes",
        make: |client| create_target_group(client, &create_foreign_vpc(client), "kvstore-dev-tg-nodes"),
    },
    NameConflictCase {
        name: "kvstore-dev-alb",
        make: |client| create_load_balancer(client, &create_foreign_vpc(client), "kvstore-dev-alb"),
    },
    NameConflictCase {
        // No AWS call would fail here. Only the `ManagedBy` tag forbids changes.
        name: "terraform",
        make: |client| {
            let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/16")]).value("vpcId");
            for (key, value) in [("kvstore:cluster", CLUSTER), ("kvstore:role", "main"), ("ManagedBy", "terraform")] {
                let tag = [("ResourceId.1", vpc.as_str()), ("Tag.1.Key", key), ("Tag.1.Value", value)];
                assert_success(&client.ec2("CreateTags", &tag));
            }
        },
    },
];

/// A VPC with two subnets for a load balancer.
struct ForeignVpc {
    id: String,
    subnets: [String; 2],
}

fn create_foreign_vpc(client: EmulatorClient) -> ForeignVpc {
    let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.88.0.0/16")]).value("vpcId");
    let gateway = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    assert_success(&client.ec2("AttachInternetGateway", &[("InternetGatewayId", &gateway), ("VpcId", &vpc)]));
    let subnet = |zone: &str, cidr: &str| {
        let subnet = [("VpcId", vpc.as_str()), ("CidrBlock", cidr), ("AvailabilityZone", zone)];
        client.ec2("CreateSubnet", &subnet).value("subnetId")
    };
    let subnets = [subnet("us-east-1a", "10.88.0.0/24"), subnet("us-east-1b", "10.88.1.0/24")];
    ForeignVpc { id: vpc, subnets }
}

fn create_load_balancer(client: EmulatorClient, vpc: &ForeignVpc, name: &str) {
    let balancer = [("Name", name), ("Subnets.member.1", &vpc.subnets[0]), ("Subnets.member.2", &vpc.subnets[1])];
    assert_success(&client.elb("CreateLoadBalancer", &balancer));
}

fn create_target_group(client: EmulatorClient, vpc: &ForeignVpc, name: &str) {
    assert_success(
        &client.elb("CreateTargetGroup", &[("Name", name), ("Protocol", "HTTP"), ("Port", "80"), ("VpcId", &vpc.id)]),
    );
}

/// Creates the resources of `foreign`, plus foreign load balancing, IAM, log and parameter resources.
fn create_neighbours(client: EmulatorClient) {
    foreign::create_resources(client);
    // A VPC for each would leave none of the region's quota of five for the cluster.
    let vpc = create_foreign_vpc(client);
    create_load_balancer(client, &vpc, "kvstore-prod-alb");
    create_target_group(client, &vpc, "kvstore-prod-tg-nodes");
    assert_success(
        &client.iam("CreateRole", &[("RoleName", "kvstore-prod-role-nodes"), ("AssumeRolePolicyDocument", TRUST)]),
    );
    let profile = [("InstanceProfileName", "kvstore-prod-profile-nodes")];
    assert_success(&client.iam("CreateInstanceProfile", &profile));
    let member = [("InstanceProfileName", "kvstore-prod-profile-nodes"), ("RoleName", "kvstore-prod-role-nodes")];
    assert_success(&client.iam("AddRoleToInstanceProfile", &member));
    let group = json!({ "logGroupName": "kvstore-prod-lg-flow-logs" });
    assert_success(&client.json("logs", "Logs_20140328.CreateLogGroup", &group));
    // This name shares a prefix with the cluster's parameter paths.
    let parameter = json!({ "Name": "/kvstore-development/ca.pem", "Value": "theirs", "Type": "String" });
    assert_success(&client.json("ssm", "AmazonSSM.PutParameter", &parameter));
}

/// Returns the entries of an earlier inventory that have since been changed, replaced or deleted.
fn changed_since(bed: &AwsTestBed, of: &AccountInventory) -> Vec<String> {
    let now = bed.inventory();
    let mut lines: Vec<String> = of.lines.iter().filter(|line| !now.lines.contains(line)).cloned().collect();
    lines.extend(of.tags.iter().filter(|tags| !now.tags.contains(tags)).map(|tags| format!("{tags:?}")));
    lines.extend(of.missing_in(&now));
    lines
}

#[test]
#[ignore = "deep: aws"]
fn foreign_resources_survive_up_repair_and_down() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");
    create_neighbours(client);
    let before = bed.inventory();
    bed.kvctl(UP).exits(0);
    assert_eq!(changed_since(&bed, &before), [""; 0], "after the first up");
    // Force repairs of resource kinds that the neighbours also have.
    let ours = bed.inventory();
    assert_success(&client.elb("DeleteLoadBalancer", &[("LoadBalancerArn", ours.id("kvstore-dev-alb"))]));
    assert_success(&client.ec2("DeleteNatGateway", &[("NatGatewayId", ours.id("kvstore-dev-nat-us-east-1a"))]));
    assert_success(&client.ec2("TerminateInstances", &[("InstanceId.1", ours.id("kvstore-dev-node-a1"))]));
    let role = [("RoleName", "kvstore-dev-role-flow-logs-us-east-1"), ("PolicyName", "write-flow-logs")];
    assert_success(&client.iam("DeleteRolePolicy", &role));
    assert_success(&client.json("ssm", "AmazonSSM.DeleteParameter", &json!({ "Name": "/kvstore-dev/ca.pem" })));
    let run = bed.kvctl(UP);
    run.exits(0);
    assert_eq!(changed_since(&bed, &before), [""; 0], "after the repair: {run}");
    let run = bed.kvctl(DOWN);
    run.exits(0);
    let after = bed.inventory();
    after.assert_lines(&before.lines, &run);
    assert_eq!(changed_since(&bed, &before), [""; 0], "after down: {run}");
}

#[test]
#[ignore = "deep: aws"]
fn name_conflict_blocks_all_changes_and_is_reported() {
    let Some(bed) = AwsTestBed::start() else { return };
    for taken in &NAME_CONFLICTS {
        bed.clear();
        (taken.make)(bed.client());
        let before = bed.inventory();
        for line in [PLAN, UP] {
            let run = bed.kvctl_with(line, Vec::new(), 0);
            run.exits(13);
            let reported = format!("{}{}", run.stdout, run.stderr);
            assert!(reported.contains(taken.name), "{line} does not name {}: {run}", taken.name);
            let changes: Vec<String> = bed.proxy.changes().into_iter().map(|call| call.action).collect();
            assert_eq!(changes, [""; 0], "{line}, {}", taken.name);
        }
        assert_eq!(bed.inventory(), before, "{}", taken.name);
    }
}

#[test]
fn down_refuses_terraform_managed_vpc() {
    let Some(bed) = AwsTestBed::start() else { return };
    (NAME_CONFLICTS[7].make)(bed.client());
    let before = bed.inventory();
    let run = bed.kvctl_with(DOWN, Vec::new(), 0);
    run.exits(13);
    assert!(run.stderr.contains("terraform"), "{run}");
    assert_eq!(bed.inventory(), before);
}
