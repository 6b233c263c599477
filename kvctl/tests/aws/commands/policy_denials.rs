//! What the printed policies forbid: changes to another team's resources, to a second cluster, and to roles.
//!
//! The first tests evaluate every action against AWS's service authorization reference. The others send requests.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use super::existing_roles::EXISTING_ROLES_YAML;
use super::options::OPTIONS;
use super::references::domain_yaml;
use crate::client::EmulatorClient;
use crate::emulator;
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed, DOWN, OPERATOR_ACCESS_KEY, UP, released_policy};

const EXISTING_VPC: &str = "provider: aws\nvpc_id: vpc-0123456789abcdef0\nload_balancer: internal\nzones:
  - {name: us-east-1a, private_subnet: subnet-0aaaaaaaaaaaaaaaa}
  - {name: us-east-1b, private_subnet: subnet-0bbbbbbbbbbbbbbbb}
  - {name: us-east-1c, private_subnet: subnet-0cccccccccccccccc}\n";
/// Grants on foreign resources that are useless alone: the request also needs the cluster's group, subnet or session.
const GUARDED: [(&str, &str); 3] = [
    ("network", "ec2:ModifySecurityGroupRules on security-group-rule/other"),
    ("network", "ec2:ReplaceNetworkAclAssociation on network-acl/other"),
    ("operate", "ssmmessages:OpenDataChannel on other"),
];
/// The exceptions that docs/aws/permissions.md lists.
const DOCUMENTED: [(&str, &str); 3] = [
    ("setup", "ec2:CreateTags on security-group/other"),
    ("network", "ec2:CreateTags on security-group-rule/other"),
    ("setup", "route53:AssociateVPCWithHostedZone on hostedzone/other"),
];

/// Returns the findings of `emulator/check_policies.py` for pairs of name and policy.
fn check_policies(bed: &AwsTestBed, policies: &[(&str, Value)]) -> BTreeSet<String> {
    std::fs::write(bed.file("policies.json"), json!(policies).to_string()).expect("written");
    let mut command = Command::new(emulator::find_python().expect("the emulator runs"));
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aws/emulator/check_policies.py")]);
    command.arg(bed.file("policies.json"));
    bed.run_to_completion(command).exits(0).stdout.lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "deep: aws-commands"]
fn every_statement_is_supported_by_aws_and_limited_to_the_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    let mut policies = Vec::new();
    for file in [
        format!("{OPTIONS}{}", domain_yaml("kv.example.com", "Z0123456789")),
        "provider: aws\nnat: none\nload_balancer: internal\nimage: /golden/image\n".to_owned(),
        format!("{EXISTING_VPC}{EXISTING_ROLES_YAML}"),
    ] {
        std::fs::write(bed.file("cluster.yaml"), format!("{file}\naccount: '123456789012'\n")).expect("written");
        policies.push(("single", bed.printed_policy("-f cluster.yaml --shared")));
        for part in ALL_POLICY_PARTS.split(' ').chain(["terraform-plan"]) {
            policies.push((part, bed.printed_policy(&format!("-f cluster.yaml --shared --part {part}"))));
        }
    }
    // A parameter of the account can name any image.
    let expected = GUARDED.into_iter().chain(DOCUMENTED).chain([("operate", "ec2:RunInstances on image/other")]);
    let expected = expected.flat_map(|(part, grant)| [part, "single"].map(|name| format!("{name}: allows {grant}")));
    assert_eq!(check_policies(&bed, &policies), expected.collect());
}

#[test]
fn the_check_finds_unsupported_and_unlimited_statements() {
    let Some(bed) = AwsTestBed::start() else { return };
    let wrong = json!({ "Statement": {
        "Effect": "Allow",
        "Action": ["ec2:DeleteVolume", "ec2:DeleteVolumes", "ec2:DescribeVolumes"],
        "Resource": "arn:aws:ec2:*:*:volume/*",
        "Condition": { "StringEquals": { "aws:RequestTag/team": "ours" } },
    } });
    let found = check_policies(&bed, &[("read-only", wrong), ("0.3.0", released_policy())]);
    for expected in [
        "read-only: ec2:DeleteVolume does not support the condition",
        "read-only: ec2:DeleteVolume is not a read",
        "read-only: ec2:DeleteVolumes is not an action",
        "read-only: ec2:DescribeVolumes supports none of the resources",
        "0.3.0: allows ec2:TerminateInstances on instance/other",
        "0.3.0: reaches others by ec2:DescribeVpnConnections",
    ] {
        assert!(found.contains(expected), "{expected}: {found:#?}");
    }
}

/// Returns the status of a request of the form `SERVICE ACTION NAME=VALUE...` or `s3 METHOD PATH`.
fn send(client: EmulatorClient, request: &str) -> u16 {
    let words: Vec<&str> = request.split(' ').collect();
    let fields: Vec<_> = words.iter().filter_map(|word| word.split_once('=')).collect();
    let document: Value = fields.iter().copied().collect();
    let response = match words[0] {
        "acm" => client.json("acm", &format!("CertificateManager.{}", words[1]), &document),
        "ec2" => client.ec2(words[1], &fields),
        "elb" => client.elb(words[1], &fields),
        "iam" => client.iam(words[1], &fields),
        "s3" => client.s3(words[1], words[2], ""),
        "ssm" => client.json("ssm", &format!("AmazonSSM.{}", words[1]), &document),
        service => client.json(service, &format!("{service}.{}", words[1]), &document),
    };
    assert!(!response.body.contains("cannot authorize"), "{}", response.body);
    if response.code() == "AccessDeniedException" { 403 } else { response.status }
}

/// Creates the cluster `kvstore-prod` and some untagged resources, and returns requests that use or change them.
fn create_neighbours(bed: &AwsTestBed) -> Vec<String> {
    std::fs::write(bed.file("prod.yaml"), "provider: aws\nenvironment: prod\nnat: single\n").expect("written");
    bed.kvctl("cluster up -f prod.yaml --yes --state-dir prod").exits(0);
    let admin = bed.client();
    let described = admin.ec2("DescribeInstances", &[]);
    let [instance, image, subnet, group, vpc, volume] =
        ["instanceId", "imageId", "subnetId", "groupId", "vpcId", "volumeId"].map(|name| described.value(name));
    let balancer =
        admin.elb("DescribeLoadBalancers", &[("Names.member.1", "kvstore-prod-alb")]).value("LoadBalancerArn");
    let certificate = admin.elb("DescribeListeners", &[("LoadBalancerArn", &balancer)]).value("CertificateArn");
    let acls = admin.ec2("DescribeNetworkAcls", &[]);
    let [acl, association] = ["networkAclId", "networkAclAssociationId"].map(|name| acls.value(name));
    let untagged = [
        admin.ec2("RunInstances", &[("ImageId", &image), ("MinCount", "1"), ("MaxCount", "1")]).value("instanceId"),
        admin.ec2("CreateVpc", &[("CidrBlock", "10.9.0.0/16")]).value("vpcId"),
        admin.ec2("CreateVolume", &[("AvailabilityZone", "us-east-1a"), ("Size", "1")]).value("volumeId"),
    ];
    let tag = |prefix: &str| format!("{prefix}Tag.1.Key=kvstore:cluster {prefix}Tag.1.Value=kvstore-dev");
    let tagged = |kind: &str| format!("TagSpecification.1.ResourceType={kind} {}", tag("TagSpecification.1."));
    let mut requests = vec![
        format!("ec2 RunInstances ImageId={image} MinCount=1 MaxCount=1 SubnetId={subnet} {}", tagged("instance")),
        format!("ec2 AuthorizeSecurityGroupIngress GroupId={group} IpProtocol=-1 CidrIp=10.0.0.0/8"),
        format!("ec2 CreateTags ResourceId.1={group} {}", tag("")),
        format!("ec2 ReplaceNetworkAclAssociation NetworkAclId={acl} AssociationId={association}"),
        format!("elb DeleteLoadBalancer LoadBalancerArn={balancer}"),
        format!("acm DeleteCertificate CertificateArn={certificate}"),
    ];
    for [instance, vpc, volume] in [[instance, vpc, volume], untagged] {
        requests.extend([
            format!("ec2 TerminateInstances InstanceId.1={instance}"),
            format!("ec2 CreateTags ResourceId.1={instance} {}", tag("")),
            format!("ec2 CreateSubnet VpcId={vpc} CidrBlock=10.9.1.0/24 {}", tagged("subnet")),
            format!("ec2 CreateSnapshot VolumeId={volume} {}", tagged("snapshot")),
            format!("ec2 DeleteVolume VolumeId={volume}"),
            format!("ssm StartSession Target={instance}"),
        ]);
    }
    let by_name = [
        "ec2 CreateVpc CidrBlock=10.8.0.0/16",
        "iam CreateRole RoleName=kvstore-dev-admin",
        "iam DeleteRolePolicy RoleName=kvstore-prod-role-nodes-us-east-1 PolicyName=read-secrets",
        "s3 DELETE /kvstore-dev-backups/nightly",
        "s3 DELETE /kvstore-dev-backups-123456789012-us-east-1/daily/one",
        "s3 PUT /kvstore-prod-artifacts-123456789012-us-east-1/kvnode/one",
        "s3 PUT /kvstore-prod-state-123456789012-us-east-1/state.json",
        "secretsmanager GetSecretValue SecretId=kvstore-prod.shared/key",
        "ssm GetParameter Name=/kvstore-prod/tokens",
        "ssm TerminateSession SessionId=colleague-1",
    ];
    requests.extend(by_name.map(str::to_owned));
    requests
}

#[test]
#[ignore = "deep: aws-commands"]
fn another_teams_resources_and_a_second_cluster_are_left_alone() {
    let Some(bed) = AwsTestBed::start() else { return };
    let requests = create_neighbours(&bed);
    bed.enforce_printed_policy("");
    bed.kvctl(UP).exits(0);
    bed.kvctl(DOWN).exits(0);
    bed.assert_nothing_denied();
    let operator = bed.client().signing_as(OPERATOR_ACCESS_KEY);
    for policy in [bed.printed_policy(""), bed.enforce_policy_parts(ALL_POLICY_PARTS, "")] {
        bed.client().enforce(OPERATOR_ACCESS_KEY, &policy);
        assert_eq!(requests.iter().find(|request| send(operator, request) != 403), None);
        assert_eq!(send(operator, "ssm TerminateSession SessionId=testing-1"), 200);
    }
    bed.enforce_policy_parts("read-only", "-f prod.yaml");
    bed.kvctl("cluster plan -f prod.yaml --state-dir prod").exits(0);
}

#[test]
fn roles_need_the_setup_policy_and_keep_their_boundary() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(bed.file("cluster.yaml"), OPTIONS).expect("written");
    let warns = |flags| bed.kvctl(&format!("aws policy {flags}")).exits(0).stderr.contains("any permission");
    assert_eq!(["", "--part setup", "--part operate", "-f cluster.yaml"].map(warns), [true, true, false, false]);

    let operator = bed.client().signing_as(OPERATOR_ACCESS_KEY);
    let role = "RoleName=kvstore-dev-role-nodes-us-east-1";
    let boundary = "PermissionsBoundary=arn:aws:iam::123456789012:policy/boundary";
    let statement = json!({ "Effect": "Allow", "Action": "*", "Resource": "*" });
    let document = json!({ "Version": "2012-10-17", "Statement": [statement] });
    let create = format!("iam CreateRole {role} AssumeRolePolicyDocument={document}");
    let write = format!("iam PutRolePolicy {role} PolicyName=all PolicyDocument={document}");
    let unbind = format!("iam DeleteRolePermissionsBoundary {role}");
    bed.enforce_policy_parts("read-only operate secrets network", "-f cluster.yaml");
    assert_eq!(send(operator, &format!("{create} {boundary}")), 403);
    assert_eq!(send(operator, "s3 PUT /kvstore-terraform-state-123456789012-us-east-1?policy"), 403);
    for flags in ["--part setup", ""] {
        bed.clear();
        bed.enforce_printed_policy(&format!("-f cluster.yaml {flags}"));
        for (client, request, status) in [
            (operator, &create, 403),
            (operator, &format!("{create} {boundary}"), 200),
            (operator, &write, 200),
            (operator, &format!("iam PutRolePermissionsBoundary {role} {boundary}-wider"), 403),
            (operator, &unbind, 403),
            (bed.client(), &unbind, 200),
            (operator, &write, 403),
        ] {
            assert_eq!(send(client, request), status, "{flags}: {request}");
        }
    }
}
