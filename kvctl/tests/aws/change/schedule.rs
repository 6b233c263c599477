//! `cluster up --repair-only`, with the commands and the policy of the manual's examples.
//!
//! Every run starts without a state directory. `terraform::change` runs the same scenarios with Terraform.

use serde_json::json;
use testkit::run::{KILLED, KvctlRun};
use testkit::wait::eventually;

use super::cluster::{PLAN, RunningAwsCluster, UP};
use crate::commands::references::write_spec;
use crate::commands::used_account::restore_copy;
use crate::commands::{assert_refusal, reject_rule};
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed};
use crate::instances::{EmulatedInstance, bed_with_node_addresses, count_healthy_targets};
use crate::proxy::FaultEffect::{self, KillAfter, KillBefore};
use crate::proxy::{FaultRule, Trigger};
use crate::schedule_examples::{commands, policy_parts};
use crate::state::{edit_record, read_record};

const JOBS: &str = "alerts: ops@example.com\nbackups: daily\n";

/// Runs kvctl with a command line and faults.
pub(super) type Kvctl<'a> = &'a dyn Fn(&str, Vec<FaultRule>) -> KvctlRun;

/// The machine that runs the schedule.
pub(super) struct Schedule<'a> {
    pub(super) bed: &'a AwsTestBed,
    kvctl: Kvctl<'a>,
}

impl<'a> Schedule<'a> {
    pub(super) fn new(bed: &'a AwsTestBed, kvctl: Kvctl<'a>) -> Self {
        bed.enforce_policy_parts(policy_parts(), "-f cluster.yaml");
        Self { bed, kvctl }
    }

    pub(super) fn run(&self, line: &str, rules: Vec<FaultRule>) -> KvctlRun {
        (self.kvctl)(&format!("{line} --state-dir schedule-{:x}", rand::random::<u64>()), rules)
    }

    pub(super) fn repair(&self) -> KvctlRun {
        self.run(commands()[0], Vec::new())
    }

    #[track_caller]
    fn assert_changes_nothing(&self, exit: i32, fragment: &str) {
        assert_refusal(self.bed, &self.repair(), exit, &[fragment]);
    }

    /// Kills a run at its first call of `actions`, and lets its lock expire.
    #[track_caller]
    fn kill(&self, line: &str, effect: FaultEffect, actions: &'static str) {
        let run = self.run(line, vec![FaultRule { actions, when: Trigger::First(1), effect }]);
        assert_eq!(run.exit, KILLED, "{run}");
        self.assert_changes_nothing(13, "is locked by");
        edit_record(self.bed.client(), |record| record["lock"]["expires_at"] = 0.into());
    }
}

pub(super) fn id_of(bed: &AwsTestBed, name: &str) -> String {
    bed.inventory().id(&format!("kvstore-dev-{name}")).to_owned()
}

pub(crate) fn terminate(bed: &AwsTestBed, node: &str) {
    let id = id_of(bed, &format!("node-{node}"));
    bed.client().ec2("TerminateInstances", &[("InstanceId.1", &id)]).xml();
    eventually("it is terminated", || {
        bed.client().ec2("DescribeInstances", &[("InstanceId.1", &id)]).body.contains(">terminated<")
    });
}

fn stop(bed: &AwsTestBed, id: &str) {
    bed.client().ec2("StopInstances", &[("InstanceId.1", id)]).xml();
    eventually("it is stopped", || {
        bed.client().ec2("DescribeInstances", &[("InstanceId.1", id)]).body.contains(">stopped<")
    });
}

fn target_group(bed: &AwsTestBed) -> String {
    bed.client().elb("DescribeTargetGroups", &[("Names.member.1", "kvstore-dev-tg-nodes")]).value("TargetGroupArn")
}

fn is_registered(bed: &AwsTestBed, instance: &str) -> bool {
    bed.client().elb("DescribeTargetHealth", &[("TargetGroupArn", &target_group(bed))]).body.contains(instance)
}

fn deregister(bed: &AwsTestBed, instance: &str) {
    let group = target_group(bed);
    let target = [("TargetGroupArn", &*group), ("Targets.member.1.Id", instance), ("Targets.member.1.Port", "8080")];
    bed.client().elb("DeregisterTargets", &target).xml();
    eventually("it has drained", || !is_registered(bed, instance));
}

/// Makes another image the latest one.
pub(super) fn publish_image(bed: &AwsTestBed) {
    let name = json!({ "Name": "/aws/service/ami-amazon-linux-latest/al2023-ami-minimal-kernel-default-x86_64" });
    let latest = bed.client().json("ssm", "AmazonSSM.GetParameter", &name).json()["Parameter"]["Value"].clone();
    bed.client().configure(&json!({ "latest_image": latest }));
}

/// Checks what a repair does and leaves, on instances that run no node.
pub(crate) fn check_limits(bed: &AwsTestBed, engine: &str, kvctl: Kvctl<'_>) {
    write_spec(bed, JOBS);
    Schedule { bed, kvctl }.assert_changes_nothing(13, "has no state");
    kvctl(&format!("{UP} --engine {engine}"), Vec::new()).exits(0);

    // The schedule has another file and other programs than the cluster.
    write_spec(bed, &format!("{JOBS}instance_type: m6i.xlarge\nnodes_per_zone: 2\n"));
    for program in ["kvnode", "kvctl-x86_64"] {
        std::fs::write(bed.file(&format!("bin/{program}")), "#!/bin/sh\n# another\n").expect("written");
    }
    let schedule = Schedule::new(bed, kvctl);
    schedule.assert_changes_nothing(0, "nothing to repair");

    repairs_only_what_has_failed(&schedule);
    leaves_what_needs_more(&schedule);
    bed.assert_nothing_denied();

    bed.enforce_policy_parts(ALL_POLICY_PARTS, "-f cluster.yaml");
    write_spec(bed, JOBS);
    let down = "cluster down -f cluster.yaml --yes";
    let denial = reject_rule("Delete*|Revoke*|Detach*|Disassociate*|Deregister*", 403, "UnauthorizedOperation", "no");
    assert_ne!(kvctl(down, vec![denial]).exit, 0);
    schedule.assert_changes_nothing(13, "`cluster down` has been run");
    kvctl(down, Vec::new()).exits(0);
    schedule.assert_changes_nothing(13, "`cluster down` has been run");
}

fn repairs_only_what_has_failed(schedule: &Schedule<'_>) {
    let bed = schedule.bed;
    let [b1, c1] = ["node-b1", "node-c1"].map(|name| id_of(bed, name));
    deregister(bed, &b1);
    schedule.assert_changes_nothing(10, "target");
    stop(bed, &c1);
    schedule.assert_changes_nothing(10, "EC2 has not retired it");

    let before = bed.inventory();
    terminate(bed, "a1");
    assert_refusal(bed, &schedule.run(&format!("{} --dry-run", commands()[0]), Vec::new()), 10, &["would be repaired"]);
    let run = schedule.repair();
    assert!(run.exits(10).stdout.contains("a1: a new instance"), "{run}");
    assert_eq!(before.missing_in(&bed.inventory()), ["kvstore-dev-node-a1"]);
    bed.inventory().assert_lines(&before.lines, &run);

    let a1 = id_of(bed, "node-a1");
    assert_eq!([&a1, &b1].map(|id| is_registered(bed, id)), [true, false]);
    bed.client().configure(&json!({ "retiring_instances": [a1] }));
    stop(bed, &a1);
    let run = schedule.repair();
    assert!(run.exits(10).stdout.contains("a1: a start of its retired instance"), "{run}");
    bed.inventory().assert_lines(&before.lines, &run);
}

fn leaves_what_needs_more(schedule: &Schedule<'_>) {
    let (bed, client) = (schedule.bed, schedule.bed.client());
    let volume = id_of(bed, "vol-a1");
    terminate(bed, "a1");
    let copy = restore_copy(client, &volume);
    client.ec2("DeleteVolume", &[("VolumeId", &volume)]).xml();
    schedule.assert_changes_nothing(10, "a1 is not repaired: its volume is gone");
    client.ec2("DeleteVolume", &[("VolumeId", &copy)]).xml();
    schedule.assert_changes_nothing(10, "a1 is not repaired: its volume is gone");

    let [group, rule] = ["sg-nodes", "sg-nodes/in/7946-7946/kvstore-dev-sg-nodes"].map(|name| id_of(bed, name));
    client.ec2("RevokeSecurityGroupIngress", &[("GroupId", &group), ("SecurityGroupRuleId.1", &rule)]).xml();
    schedule.assert_changes_nothing(10, "left      security group rule");
    terminate(bed, "b1");
    schedule.assert_changes_nothing(10, "b1 is not repaired: its repair would also change security group rule");
}

#[test]
#[ignore = "deep: aws-commands"]
fn repair_only_replaces_a_terminated_instance_until_down() {
    let Some(bed) = AwsTestBed::start() else { return };
    let kvctl = |line: &str, rules| bed.kvctl_with(line, rules, 0);
    write_spec(&bed, "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n");
    kvctl(UP, Vec::new()).exits(0);
    let before = bed.inventory();
    let schedule = Schedule::new(&bed, &kvctl);

    terminate(&bed, "a1");
    let run = schedule.repair();
    bed.inventory().assert_lines(&before.lines, run.exits(0));
    schedule.assert_changes_nothing(0, "nothing to repair");
    bed.assert_nothing_denied();

    bed.client().configure(&json!({ "required_tags": ["Approver"] }));
    schedule.assert_changes_nothing(0, "would not be replaced: AWS would deny ec2:RunInstances");

    // This policy stops `down` halfway.
    kvctl("cluster down --yes", Vec::new()).exits(15);
    schedule.assert_changes_nothing(13, "`cluster down` has been run");
}

#[test]
#[ignore = "deep: aws"]
fn repair_only_replaces_and_starts_instances_and_leaves_the_rest() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_limits(&bed, "sdk", &|line, rules| bed.kvctl_with(line, rules, 0));
}

#[test]
#[ignore = "deep: aws"]
fn repair_only_waits_for_a_person_to_finish_up_and_resumes_its_own_work() {
    let Some(bed) = AwsTestBed::start() else { return };
    let kvctl = |line: &str, rules| bed.kvctl_with(line, rules, 0);
    let schedule = Schedule { bed: &bed, kvctl: &kvctl };
    write_spec(&bed, JOBS);
    kvctl(UP, vec![reject_rule("RunInstances", 400, "InvalidParameterValue", "no")]);
    schedule.assert_changes_nothing(13, "is unfinished");
    kvctl(UP, Vec::new()).exits(0);

    // This `down` has only terminated the instances. After the next `up`, repairs work again.
    let denial = reject_rule("Delete*|Revoke*|Detach*|Disassociate*", 403, "UnauthorizedOperation", "no");
    kvctl("cluster down --yes", vec![denial]).exits(15);
    schedule.assert_changes_nothing(13, "`cluster down` has been run");
    kvctl(UP, Vec::new()).exits(0);

    let before = bed.inventory();
    for (effect, actions) in
        [(KillBefore, "RunInstances"), (KillAfter, "RunInstances"), (KillBefore, "RegisterTargets")]
    {
        terminate(&bed, "b1");
        schedule.kill(commands()[0], effect, actions);
        let run = schedule.repair();
        bed.inventory().assert_lines(&before.lines, run.exits(0));
        schedule.assert_changes_nothing(0, "nothing to repair");
    }

    // The finished repair has left no mark that would bring the node back from maintenance.
    deregister(&bed, &id_of(&bed, "node-b1"));
    schedule.assert_changes_nothing(10, "target");
    kvctl("cluster down --yes --delete-data", Vec::new()).exits(0);
    schedule.assert_changes_nothing(13, "has no state");
}

/// Does what `kvctl node stop` does, and returns the node's instance.
fn stop_node(bed: &AwsTestBed, node: &str) -> EmulatedInstance {
    let id = id_of(bed, &format!("node-{node}"));
    let instance = EmulatedInstance::all(bed).into_iter().find(|one| one.id() == id).expect("its stand-in");
    deregister(bed, &id);
    instance.run("systemctl stop kvnode");
    instance
}

/// Repairs and patches a cluster of real nodes.
pub(crate) fn repair_and_patch(cluster: &RunningAwsCluster<'_>) {
    let bed = cluster.bed;
    let [_, refresh] = commands();
    // These change resources without Terraform, whose state then lags.
    for line in ["token create app", "certs renew"] {
        cluster.kvctl(line, 0);
    }
    let kvctl = |line: &str, rules| cluster.run(line, rules);
    let schedule = Schedule::new(bed, &kvctl);

    terminate(bed, "b1");
    schedule.repair().exits(0);
    assert_eq!(count_healthy_targets(bed.client()), 3);
    assert_refusal(bed, &schedule.run(refresh, Vec::new()), 0, &["nothing to repair"]);

    publish_image(bed);
    let stopped = stop_node(bed, "c1");
    schedule.assert_changes_nothing(10, "target");
    assert_refusal(bed, &schedule.run(refresh, Vec::new()), 10, &["the image is not refreshed"]);
    assert_eq!(stopped.run("systemctl is-active kvnode || true").trim(), "inactive");

    cluster.kvctl("rolling-restart --node c1 --dwell 0s", 0);
    let before = bed.inventory();
    super::foresight::assert_rules_stop_a_refresh(&schedule);
    assert_eq!(count_healthy_targets(bed.client()), 3);
    schedule.run(refresh, Vec::new()).exits(0);
    cluster.assert_replaced_one_at_a_time(3);
    assert_eq!(before.missing_in(&bed.inventory()).len(), 3);
    assert_refusal(bed, &schedule.run(refresh, Vec::new()), 0, &["nothing to repair"]);

    // Terraform's state has the schedule's paths of the programs, so a person's `up` uploads them once more.
    let patched = bed.inventory();
    cluster.kvctl(UP, 0);
    assert_eq!(patched.missing_in(&bed.inventory()), [""; 0]);
    cluster.assert_converged("a1 b1 c1");
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn schedule_repairs_and_patches_real_nodes() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    repair_and_patch(&RunningAwsCluster::start(&bed));
}

#[test]
#[ignore = "deep: aws"]
fn killed_refresh_is_resumed_and_a_refused_one_blocks_no_repair() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    let kvctl = |line: &str, rules| cluster.run(line, rules);
    let schedule = Schedule::new(&bed, &kvctl);
    let transition = || read_record(bed.client())["config"]["files"]["transition.json"].clone();
    publish_image(&bed);

    // c1 gets the latest image and then hangs, so a person's refresh may not take down another node.
    terminate(&bed, "c1");
    schedule.repair().exits(0);
    bed.client().configure(&json!({ "hung_instances": [id_of(&bed, "node-c1")] }));
    cluster.kvctl(&format!("{UP} --refresh-image"), 13);
    assert!(transition().is_null(), "nothing is left to finish");
    terminate(&bed, "c1");
    schedule.repair().exits(0);

    // The node is drained, and its instance still runs.
    schedule.kill(commands()[1], KillBefore, "TerminateInstances");
    // The killed roll's lease lasts a minute.
    kvnode_runtime::clock::pause_thread(std::time::Duration::from_secs(60));
    let run = schedule.repair();
    assert_eq!(run.exits(0).stdout.matches("with the latest image").count(), 2, "{run}");
    schedule.assert_changes_nothing(0, "nothing to repair");
    cluster.kvctl(&format!("{PLAN} --skip-preflight"), 0);

    cluster.write_spec(super::LARGER_INSTANCE_TYPE);
    cluster.up_killed_at(KillAfter, "TerminateInstances");
    edit_record(bed.client(), |record| record["lock"]["expires_at"] = 0.into());
    schedule.assert_changes_nothing(13, "is unfinished");
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 c1");
}
