//! What a cluster gets without being asked: daily backups, and a role that reads keys only in the cluster's VPC.
//!
//! `terraform::state` runs the same checks with the other engine.

use serde_json::{Value, json};
use testkit::run::KvctlRun;

use super::references::{UP_FILE, write_spec};
use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY};
use crate::state::edit_record;

pub(crate) const ONE_NODE: &str = "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n";
const ROLE: (&str, &str) = ("RoleName", "kvstore-dev-role-nodes-us-east-1");
const VPC_POLICY: (&str, &str) = ("PolicyName", "keys-only-in-vpc");

fn deny(bed: &AwsTestBed, action: &str, resource: &str) {
    let statements = json!([
        { "Effect": "Allow", "Action": "*", "Resource": "*" },
        { "Effect": "Deny", "Action": action, "Resource": resource },
    ]);
    bed.client().enforce(OPERATOR_ACCESS_KEY, &json!({ "Statement": statements }));
}

#[test]
#[ignore = "deep: aws-commands"]
fn omitted_backups_mean_the_recorded_choice() {
    let Some(bed) = AwsTestBed::start() else { return };
    let has_backups = |keys: &str| {
        write_spec(&bed, &format!("{ONE_NODE}{keys}"));
        let run = bed.kvctl(&format!("{UP_FILE} -o json"));
        let report: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
        let policies = bed.client().iam("ListRolePolicies", &[ROLE]).body;
        assert_eq!(report["backups"].is_string(), policies.contains("write-backups"), "{run}");

        // A machine that has only the file and a snapshot cannot know the record.
        bed.kvctl("verify all --save-snapshot saved.json").exits(0);
        bed.delete_state();
        bed.kvctl("verify all -f cluster.yaml --from snapshot saved.json").exits(0);
        report["backups"].is_string()
    };

    write_spec(&bed, ONE_NODE);
    assert!(bed.kvctl("cluster plan -f cluster.yaml").exits(10).stdout.contains("backups: add "));
    assert!(has_backups("") && has_backups(""));

    // Release 0.8.0 recorded no choice.
    edit_record(bed.client(), |record| record["config"]["network"]["backups"] = Value::Null);
    assert!(!has_backups(""));
}

/// Checks that nothing costs money if the account refuses the nodes' role or the backup bucket.
pub(crate) fn check_prerequisites_come_first(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    for (action, resource, keys) in
        [("iam:CreateRole", "*role-nodes*", ""), ("s3:CreateBucket", "*-backups-*", "nat: none")]
    {
        bed.clear();
        write_spec(bed, keys);
        deny(bed, action, resource);

        let run = kvctl(&format!("{UP_FILE} --engine {engine}"));

        assert!(run.exit != 0 && run.stderr.contains(action) && !run.stderr.contains("\nrunning  "), "{run}");
        assert_eq!(bed.inventory().of_kind("vpc").len(), 1, "{run}");
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn refused_state_bucket_stops_a_change_unless_the_operator_works_alone() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, ONE_NODE);
    deny(&bed, "s3:CreateBucket", "*-state-*");
    let before = bed.inventory();

    let run = bed.kvctl(UP_FILE);
    assert!(run.exits(15).stderr.contains("CreateBucket") && run.stderr.contains("--without-lock"), "{run}");
    assert_eq!(bed.inventory().missing_in(&before), [""; 0]);

    let run = bed.kvctl(&format!("{UP_FILE} --without-lock"));
    assert!(run.exits(0).stderr.contains("the cluster is not locked"), "{run}");
    bed.kvctl("cluster down --yes").exits(15);
    bed.kvctl("cluster down --yes --without-lock").exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn refused_role_or_backup_bucket_leaves_nothing_that_is_billed() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_prerequisites_come_first(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
fn existing_role_is_told_what_backups_and_keys_need() {
    let Some(bed) = AwsTestBed::start() else { return };
    let vpc = super::networks::create_existing_vpc(&bed).0;
    let file = bed.kvctl(&format!("cluster init --to - --vpc {vpc}")).stdout.replace("\nbackups:", "\n# backups:");
    let keys = "account: '123456789012'\ninstance_profile: team-nodes\n";
    let print_policy = || bed.kvctl("aws policy -f cluster.yaml --role nodes").exits(0).stdout.clone();

    write_spec(&bed, keys);
    assert!(print_policy().contains("-backups-") && !print_policy().contains("aws:Ec2InstanceSourceVpc"));
    let plan = bed.kvctl("cluster plan -f cluster.yaml --skip-preflight");
    assert!(plan.exits(10).stderr.contains("the role of team-nodes needs s3:PutObject"), "{plan}");

    std::fs::write(bed.file("cluster.yaml"), format!("{}{keys}", file.replace("\naccount:", "\n# account:"))).unwrap();
    assert!(print_policy().contains(&format!("\"aws:Ec2InstanceSourceVpc\": \"{vpc}\"")));
}

/// Launches an instance with the nodes' role and a1's address in another VPC.
fn launch_impostor(bed: &AwsTestBed) -> String {
    let client = bed.client();
    let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/16")]).value("vpcId");
    let subnet = [("VpcId", vpc.as_str()), ("CidrBlock", "10.0.0.0/24"), ("AvailabilityZone", "us-east-1a")];
    let subnet = client.ec2("CreateSubnet", &subnet).value("subnetId");
    let image = client.ec2("DescribeInstances", &[]).value("imageId");
    let request = [
        ("ImageId", image.as_str()),
        ("InstanceType", "t3.micro"),
        ("SubnetId", &subnet),
        ("PrivateIpAddress", "10.0.0.11"),
        ("IamInstanceProfile.Name", "kvstore-dev-profile-nodes-us-east-1"),
        ("MinCount", "1"),
        ("MaxCount", "1"),
    ];
    client.ec2("RunInstances", &request).value("instanceId")
}

pub(crate) fn check_keys_stay_in_the_vpc(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let client = bed.client();
    let up = format!("{UP_FILE} --engine {engine}");
    let reads_key = |instance: &str| client.parameter_for(instance, "/kvstore-dev/nodes/a1/key.pem").status == 200;
    let node_reads_key = || reads_key(bed.inventory().id("kvstore-dev-node-a1"));
    write_spec(bed, ONE_NODE);
    kvctl(&up).exits(0);

    // The role outlives this `down`, and still names the earlier VPC.
    deny(bed, "iam:DeleteRolePolicy", "*role-nodes*");
    assert_ne!(kvctl("cluster down --yes").exit, 0);
    deny(bed, "iam:DeleteRolePolicy", "nothing");
    kvctl(&up).exits(0);
    assert!(node_reads_key());
    let impostor = launch_impostor(bed);
    assert!(!reads_key(&impostor));

    // An operator who may not change the role of release 0.8.0 can still work.
    client.iam("DeleteRolePolicy", &[ROLE, VPC_POLICY]).xml();
    assert!(reads_key(&impostor));
    bed.enforce_policy_parts("read-only operate secrets", "");
    kvctl("verify all").exits(0);
    let run = kvctl(&up);
    assert!(run.exits(0).stderr.contains("not updated, so it can read a node's private key"), "{run}");

    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");
    kvctl(&up).exits(0);
    assert!(node_reads_key() && !reads_key(&impostor));
    kvctl(&up).exits(0);
    kvctl("cluster plan").exits(0);
    kvctl("verify all").exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn node_keys_cannot_be_read_from_another_vpc() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_keys_stay_in_the_vpc(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn hidden_interface_keeps_its_address_and_is_named_when_it_blocks_down() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    let vpc = super::networks::create_existing_vpc(&bed).0;
    let filter = [("Filter.1.Name", "cidr-block"), ("Filter.1.Value.1", "10.0.0.0/24")];
    let subnet = client.ec2("DescribeSubnets", &filter).value("subnetId");
    let hidden = [("SubnetId", subnet.as_str()), ("Description", "managed")];
    client.ec2("CreateNetworkInterface", &[hidden[0], hidden[1], ("PrivateIpAddress", "10.0.0.14")]).xml();
    let zone = format!("zones: [{{name: us-east-1a, private_subnet: {subnet}}}]");
    write_spec(&bed, &format!("vpc_id: {vpc}\n{zone}\nreplicas: 1\naccept_zone_outage: true\n"));

    bed.kvctl(UP_FILE).exits(0);
    let census = bed.inventory();
    assert!(census.of_kind("instance")[0].contains("10.0.0.15"), "{}", census.text());

    let group = ("SecurityGroupId.1", census.id("kvstore-dev-sg-nodes"));
    let blocker = client.ec2("CreateNetworkInterface", &[hidden[0], hidden[1], group]).value("networkInterfaceId");
    let run = bed.kvctl("cluster down --yes");
    assert!(run.exit != 0 && run.stderr.contains(&blocker), "{run}");
}
