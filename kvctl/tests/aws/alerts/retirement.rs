//! The metrics job starts a peer that EC2 has retired, under the policy of the nodes' role.
//!
//! In the emulator, stopping one of the `retiring_instances` gives it EC2's reason instead of a user's.

use serde_json::json;

use super::replay::{METRICS_JOB, await_metrics};
use super::upgrade::earlier_policy;
use crate::change::cluster::{RunningAwsCluster, UP};
use crate::instances::{EmulatedInstance, bed_with_node_addresses};

const BOUNDARY: &str = "arn:aws:iam::123456789012:policy/boundary";

#[test]
#[ignore = "deep: aws-commands"]
fn only_a_retired_peer_is_started_and_an_earlier_boundary_keeps_the_metrics() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let client = bed.client();
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(&format!("alerts: ops@example.com\npermissions_boundary: {BOUNDARY}"));
    cluster.kvctl(UP, 0);
    let mut instances = EmulatedInstance::all(&bed);
    instances.sort_by_key(|instance| instance.read("etc/kvstore/kvnode.toml"));
    let [survivor, retired, stopped] = &instances[..] else { panic!("three instances") };
    let is_stopped = |instance: &EmulatedInstance| {
        client.ec2("DescribeInstances", &[("InstanceId.1", instance.id())]).body.contains(">stopped<")
    };

    client.enforce(BOUNDARY, &earlier_policy("nodes"));
    survivor.run(METRICS_JOB);
    client.configure(&json!({ "retiring_instances": [retired.id()] }));
    client.ec2("StopInstances", &[("InstanceId.1", retired.id()), ("InstanceId.2", stopped.id())]).xml();
    await_metrics(survivor, |metrics| metrics.contains("kvnode_health{verdict=\"healthy\"} 0"));

    survivor.run("touch -d '100 days ago 1 hour ago' \"$ROOT/etc/kvstore/booted\"");
    let output = survivor.run(&format!("{METRICS_JOB} 2>&1"));
    for expected in ["=Ready,", "=RootDiskFreePercent,", "=ImageAgeDays,Value=100", "cannot find or start retired"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(is_stopped(retired));

    client.enforce(BOUNDARY, &bed.printed_policy("--role nodes"));
    survivor.run(METRICS_JOB);
    assert_eq!([retired, stopped].map(is_stopped), [false, true]);

    // The role cannot start an instance of another cluster.
    let tag = [("ResourceId.1", stopped.id()), ("Tag.1.Key", "kvstore:cluster"), ("Tag.1.Value", "kvstore-prod")];
    client.ec2("CreateTags", &tag).xml();
    survivor.run(&format!("AWS_DEFAULT_REGION=us-east-1 aws ec2 start-instances --instance-ids {}", stopped.id()));
    assert!(client.denied().iter().any(|one| one.starts_with("ec2:StartInstances") && one.ends_with(stopped.id())));
}
