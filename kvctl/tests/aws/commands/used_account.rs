//! What others do to a running cluster: they restore snapshots, attach policies, add endpoints and deregister images.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::run::KvctlRun;

use super::references::write_spec;
use super::{assert_refusal, reject_rule};
use crate::client::EmulatorClient;
use crate::harness::{AwsTestBed, DOWN};

const UP: &str = "cluster up -f cluster.yaml --yes";
const ONE_NODE: &str = "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n";

/// Restores a snapshot of a volume in us-east-1a with all its tags, and returns the id of the copy.
pub(crate) fn restore_copy(client: EmulatorClient, volume: &str) -> String {
    let snapshot = client.ec2("CreateSnapshot", &[("VolumeId", volume)]).value("snapshotId");
    let request = [("SnapshotId", snapshot.as_str()), ("AvailabilityZone", "us-east-1a"), ("VolumeType", "gp3")];
    let copy = client.ec2("CreateVolume", &request).value("volumeId");

    let described = client.ec2("DescribeVolumes", &[("VolumeId.1", volume)]).xml();
    for tag in described.list("volumeSet")[0].list("tagSet") {
        let request =
            [("ResourceId.1", copy.as_str()), ("Tag.1.Key", tag.text_at("key")), ("Tag.1.Value", tag.text_at("value"))];
        client.ec2("CreateTags", &request).xml();
    }
    copy
}

fn remove_tag(client: EmulatorClient, id: &str, key: &str) {
    client.ec2("DeleteTags", &[("ResourceId.1", id), ("Tag.1.Key", key)]).xml();
}

fn attached_volume(client: EmulatorClient) -> String {
    let filter = [("Filter.1.Name", "attachment.device"), ("Filter.1.Value.1", "/dev/sdf")];
    client.ec2("DescribeVolumes", &filter).value("volumeId")
}

fn terminate_a1(bed: &AwsTestBed) {
    bed.client().ec2("TerminateInstances", &[("InstanceId.1", bed.inventory().id("kvstore-dev-node-a1"))]).xml();
    testkit::wait::eventually("its volume is free", || {
        bed.inventory().of_kind("volume").iter().all(|line| !line.contains("vol-a1") || line.ends_with("in []"))
    });
}

/// Checks that a node gets a copy of its volume only if the operator chooses it.
pub(crate) fn check_restored_copies(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let client = bed.client();
    let up = format!("{UP} --engine {engine}");
    write_spec(bed, ONE_NODE);
    kvctl(&up).exits(0);
    let original = attached_volume(client);
    let copies = [(); 2].map(|()| restore_copy(client, &original));

    // The copies fit the specification better, and this machine knows only the state in AWS.
    remove_tag(client, &original, "Project");
    kvctl("cluster down --yes").exits(0);
    bed.delete_state();
    kvctl(&up).exits(0);
    assert_eq!(attached_volume(client), original);

    terminate_a1(bed);
    remove_tag(client, &original, "kvstore:role");
    bed.proxy.reset(Vec::new(), 0);
    assert_refusal(bed, &kvctl(&up), 13, &[&copies[0], &copies[1], "remove the tag kvstore:role"]);
    let verified = kvctl("verify tags");
    assert!(verified.exits(10).stdout.contains("either may hold the data"), "{verified}");

    remove_tag(client, &copies[0], "kvstore:role");
    let run = kvctl(&up);
    assert!(run.exits(0).stderr.contains(&format!("instead of {original}")), "{run}");
    assert_eq!(attached_volume(client), copies[1]);
}

#[test]
fn copy_of_a_volume_is_used_only_on_request() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_restored_copies(&bed, "sdk", |line| bed.kvctl(line));
}

pub(crate) fn volume_exists(client: EmulatorClient, id: &str) -> bool {
    client.ec2("DescribeVolumes", &[]).body.contains(id)
}

/// Checks that neither `--replace-volume` nor `down --delete-data` deletes a copy of a volume.
pub(crate) fn check_copies_survive(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let client = bed.client();
    write_spec(bed, ONE_NODE);
    kvctl(&format!("{UP} --engine {engine}")).exits(0);
    let original = attached_volume(client);
    let untagged = restore_copy(client, &original);

    let replace = format!("{UP} --replace-volume a1 --accept-risk --accept-outage");
    bed.proxy.reset(Vec::new(), 0);
    assert_refusal(bed, &kvctl(&replace), 13, &[&untagged, "remove the tag kvstore:role"]);
    remove_tag(client, &untagged, "kvstore:role");
    kvctl(&replace).exits(0);
    let replacement = attached_volume(client);
    assert!(replacement != untagged && !volume_exists(client, &original));

    // Each `down` starts without local state, and the last finds no record in AWS either.
    let copy = restore_copy(client, &replacement);
    let down = "cluster down -f cluster.yaml --yes --delete-data";
    assert!(kvctl(&format!("{down} --dry-run")).exits(10).stdout.contains(&format!("left      {copy} has the tags")));
    for _ in 0..2 {
        bed.delete_state();
        let run = kvctl(&format!("{down} --engine {engine} -o json"));
        let report: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
        assert_eq!(report["remains"]["left_volumes"], json!([{ "node": "a1", "id": copy }]), "{run}");
        assert_eq!(report["data_deleted"], false, "{run}");
        assert_eq!([&replacement, &untagged, &copy].map(|id| volume_exists(client, id)), [false, true, true]);
    }
    assert!(bed.kvctl("cluster plan -f cluster.yaml").stderr.contains(&format!("{copy} instead of an empty one")));
}

#[test]
fn copy_of_a_volume_is_never_deleted() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_copies_survive(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn repair_outlasts_a_growing_volume_and_a_policy_that_cannot_be_detached() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, ONE_NODE);
    bed.kvctl(UP).exits(0);
    let policy = [
        ("RoleName", "kvstore-dev-role-nodes-us-east-1"),
        ("PolicyArn", "arn:aws:iam::aws:policy/AmazonSSMManagedInstanceCore"),
    ];
    bed.client().iam("AttachRolePolicy", &policy).xml();
    terminate_a1(&bed);
    write_spec(&bed, &format!("{ONE_NODE}volume_gib: 700\n"));
    bed.enforce_policy_parts("read-only operate secrets", "-f cluster.yaml");

    let run = bed.kvctl_with(UP, Vec::new(), 0);

    assert!(run.exits(15).stderr.contains("all other changes are complete"), "{run}");
    let volume = "volume kvstore-dev-vol-a1 us-east-1a 700 gp3 encrypted=true in [kvstore-dev-node-a1 as /dev/sdf]";
    assert_eq!(bed.inventory().of_kind("volume"), [volume]);
    assert_eq!(bed.proxy.changes().iter().filter(|call| call.action == "ModifyVolume").count(), 1);

    bed.client().configure(&json!({ "policies": {} }));
    bed.kvctl(UP).exits(0);
    bed.kvctl("cluster plan").exits(0);
}

/// Checks a cluster with a tag that the organisation demands and an image that it deregisters, and a `down` that fails.
pub(crate) fn check_deregistered_image(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let image = crate::conformance::image_id(bed.client());
    let keys = format!("{ONE_NODE}image: {image}\ntags: {{CostCenter: shop}}\n");
    bed.client().configure(&json!({ "required_tags": ["CostCenter", "Project"] }));
    write_spec(bed, &keys);
    kvctl(&format!("{UP} --engine {engine}")).exits(0);

    bed.client().ec2("DeregisterImage", &[("ImageId", &image)]).xml();
    kvctl("cluster plan").exits(0);
    write_spec(bed, &format!("{keys}volume_gib: 700\n"));
    kvctl(UP).exits(0);

    bed.proxy.reset(vec![reject_rule("DeleteNatGateway", 403, "UnauthorizedOperation", "denied")], 0);
    let failed = kvctl(DOWN);
    for text in ["running  1 elastic ip, 1 nat gateway", "USD an hour"] {
        assert!(failed.exits(15).stderr.contains(text), "{failed}");
    }

    bed.proxy.reset(Vec::new(), 0);
    kvctl(DOWN).exits(0);
    assert_eq!(bed.inventory().of_kind("vpc"), [""; 0]);
}

#[test]
fn deregistered_image_blocks_nothing_and_a_failed_down_names_its_cost() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_deregistered_image(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn foreign_endpoint_keeps_only_free_resources() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, ONE_NODE);
    bed.kvctl(UP).exits(0);
    let before = bed.inventory();
    let vpc = ("VpcId", before.id("kvstore-dev-vpc"));
    let group = bed.client().ec2("CreateSecurityGroup", &[vpc, ("GroupName", "guard"), ("GroupDescription", "guard")]);
    let endpoint = [
        vpc,
        ("VpcEndpointType", "Interface"),
        ("ServiceName", "com.amazonaws.us-east-1.guardduty-data"),
        ("SubnetId.1", before.id("kvstore-dev-subnet-private-us-east-1a")),
        ("SecurityGroupId.1", &group.value("groupId")),
    ];
    bed.client().ec2("CreateVpcEndpoint", &endpoint).xml();

    // The subnet's deletion is retried for ten minutes, and the faster clock must not reach the command's timeout.
    let mut down = bed.command(&format!("{DOWN} --timeout 10h"));
    down.env("KVCTL_AWS_HASTE", "60");
    let run = bed.run_to_completion(down);

    assert!(run.exits(12).stderr.contains("running  nothing that is billed"), "{run}");
    let after = bed.inventory();
    assert_eq!(["nat", "eip", "instance", "subnet"].map(|kind| after.of_kind(kind).len()), [0, 0, 0, 1], "{run}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn down_names_the_snapshots_that_it_leaves() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    write_spec(&bed, ONE_NODE);
    bed.kvctl(UP).exits(0);
    let snapshot = |volume: &str| client.ec2("CreateSnapshot", &[("VolumeId", volume)]).value("snapshotId");
    let other_volume =
        client.ec2("CreateVolume", &[("AvailabilityZone", "us-east-1a"), ("Size", "1")]).value("volumeId");
    let [untagged, tagged, unrelated] = [&attached_volume(client), &other_volume, &other_volume].map(|id| snapshot(id));
    client
        .ec2(
            "CreateTags",
            &[("ResourceId.1", &tagged), ("Tag.1.Key", "kvstore:cluster"), ("Tag.1.Value", "kvstore-dev")],
        )
        .xml();

    let down = "cluster down -f cluster.yaml --yes --delete-data";
    let dry_run = bed.kvctl(&format!("{down} --dry-run"));
    let command = format!("aws ec2 delete-snapshot --region us-east-1 --snapshot-id {untagged}");
    assert!(dry_run.exits(10).stdout.contains(&command) && !dry_run.stdout.contains(&unrelated), "{dry_run}");

    let left_and_deleted = |rules| {
        let run = bed.kvctl_with(&format!("{down} -o json"), rules, 0);
        let report: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
        (report["remains"]["snapshots"].clone(), report["data_deleted"] == true)
    };
    assert_eq!(left_and_deleted(Vec::new()), (json!(BTreeSet::from([&untagged, &tagged])), false));

    [&untagged, &tagged].iter().for_each(|id| drop(client.ec2("DeleteSnapshot", &[("SnapshotId", id)]).xml()));
    assert_eq!(left_and_deleted(Vec::new()), (Value::Null, true));
    let denied = vec![reject_rule("DescribeSnapshots", 403, "UnauthorizedOperation", "You may not.")];
    assert_eq!(left_and_deleted(denied), (Value::Null, false));
}

/// Creates a cluster with the organisation's own values for two default tags, changes them, and deletes the cluster.
pub(crate) fn set_environment_and_project_tags(bed: &AwsTestBed, keys: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    for (environment, project) in [("Production", "Shop"), ("Staging", "Other")] {
        let tags = format!("tags: {{Environment: {environment}, Project: {project}}}\n");
        write_spec(bed, &format!("{keys}{tags}"));
        kvctl("cluster up -f cluster.yaml --yes").exits(0);
        kvctl("cluster plan -f cluster.yaml").exits(0);
        kvctl("verify tags").exits(0);

        let inventory = bed.inventory();
        let own: Vec<_> = inventory.tags.iter().filter(|(_, tags)| tags.contains_key("kvstore:role")).collect();
        let is_stale = |(_, tags): &&&(String, crate::inventory::Tags)| {
            tags["kvstore:role"] != "state" && (tags["Environment"] != environment || tags["Project"] != project)
        };
        assert!(own.len() > 10);
        assert_eq!(own.iter().find(is_stale), None);
    }
    kvctl("cluster down kvstore-dev --delete-data --yes").exits(0);
}

#[test]
fn organisations_environment_and_project_tags_are_set() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");
    set_environment_and_project_tags(&bed, super::defaults::ONE_NODE, |line| bed.kvctl(line));
}
