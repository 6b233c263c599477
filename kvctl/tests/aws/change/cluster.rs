//! A fixture for changing the cluster.yaml of a running cluster that holds keys.
//!
//! The first `up` selects the engine. Later commands are the same for both engines.

use std::process::Command;

use serde_json::Value;
use testkit::run::{KILLED, KvctlRun};

use crate::harness::AwsTestBed;
use crate::instances::{boot, install_plugin, instance_logs, write_daemon_wrapper};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

pub(crate) const UP: &str = "cluster up -f cluster.yaml --yes";
pub(crate) const PLAN: &str = "cluster plan -f cluster.yaml";
/// The calls that replace one instance, in order.
const REPLACEMENT_CALLS: [&str; 4] = ["DeregisterTargets", "TerminateInstances", "RunInstances", "RegisterTargets"];
const KEYS: usize = 8;

pub(crate) struct RunningAwsCluster<'a> {
    pub(crate) bed: &'a AwsTestBed,
    command: Box<dyn Fn(&str) -> Command + 'a>,
    /// The flag that selects the first node of zone a, which every test keeps.
    first_node: String,
}

impl<'a> RunningAwsCluster<'a> {
    /// Starts three nodes with the SDK engine.
    pub(crate) fn start(bed: &'a AwsTestBed) -> Self {
        Self::start_with_engine("sdk", bed, |line| bed.command(line))
    }

    pub(crate) fn start_with_engine(engine: &str, bed: &'a AwsTestBed, command: impl Fn(&str) -> Command + 'a) -> Self {
        Self::start_with_spec(engine, bed, command, ("", "10.0.0.11"))
    }

    /// Starts a cluster with extra cluster.yaml `keys`. `address` is the address that they give the first node.
    pub(crate) fn start_with_spec(
        engine: &str,
        bed: &'a AwsTestBed,
        command: impl Fn(&str) -> Command + 'a,
        (keys, address): (&str, &str),
    ) -> Self {
        install_plugin(bed);
        write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
        let cluster =
            Self { bed, command: Box::new(command), first_node: format!("--endpoint https://{address}:8080") };
        cluster.write_spec(keys);
        cluster.run(&format!("{UP} --engine {engine}"), Vec::new()).exits(0);
        boot(bed);
        for key in 0..KEYS {
            bed.kvctl(&format!("kv put key{key} value{key} {}", cluster.first_node)).exits(0);
        }
        cluster
    }

    /// Restricts the following commands to the policy parts for repairs.
    pub(crate) fn restrict_to_repairs(&self) {
        self.bed.enforce_policy_parts(crate::harness::REPAIR_POLICY_PARTS, "");
    }

    pub(crate) fn write_spec(&self, keys: &str) {
        std::fs::write(self.bed.file("cluster.yaml"), format!("provider: aws\npartitions: 16\n{keys}\n"))
            .expect("written");
    }

    #[expect(clippy::print_stderr, reason = "a test that fails shows every command before the failure")]
    pub(crate) fn run(&self, line: &str, rules: Vec<FaultRule>) -> KvctlRun {
        let mut command = (self.command)(line);
        command.env("PATH", self.bed.file("plugin"));
        self.bed.proxy.reset(rules, 0);
        let run = self.bed.run_to_completion(command);
        eprintln!("$ kvctl {line}\n{run}");
        run
    }

    #[track_caller]
    pub(crate) fn kvctl(&self, line: &str, exit: i32) -> KvctlRun {
        let run = self.run(line, Vec::new());
        assert_eq!(run.exit, exit, "{}", instance_logs(self.bed));
        run
    }

    /// Runs an `up` that is killed at the first call of one of `actions`.
    #[track_caller]
    pub(crate) fn up_killed_at(&self, effect: FaultEffect, actions: &'static str) {
        assert_eq!(self.run(UP, vec![FaultRule { actions, when: Trigger::First(1), effect }]).exit, KILLED);
    }

    /// Returns the ring's node names, sorted. Nodes without partitions are in parentheses.
    pub(crate) fn ring(&self) -> String {
        let run = self.bed.kvctl(&format!("ring show -o json {}", self.first_node));
        let ring: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
        let name = |node: &Value| {
            let name = node["name"].as_str().expect("a name");
            if node["partitions"] == 0 { format!("({name})") } else { name.to_owned() }
        };
        let mut names: Vec<String> = ring["ring"]["nodes"].as_array().expect("nodes").iter().map(name).collect();
        names.sort();
        names.join(" ")
    }

    /// Asserts that the last command replaced `count` instances, registering each before deregistering the next.
    #[track_caller]
    pub(crate) fn assert_replaced_one_at_a_time(&self, count: usize) {
        let calls = self.bed.proxy.changes().into_iter().map(|call| call.action);
        let mut turns: Vec<String> = calls.filter(|action| REPLACEMENT_CALLS.contains(&action.as_str())).collect();
        turns.dedup();
        assert_eq!(turns, REPLACEMENT_CALLS.repeat(count));
    }

    /// Asserts that the ring and AWS have exactly `nodes`, that all keys are readable, and that the plan is empty.
    #[track_caller]
    pub(crate) fn assert_converged(&self, nodes: &str) {
        assert_eq!(self.ring(), nodes);
        let (census, count) = (self.bed.inventory(), nodes.split(' ').count());
        let volumes = census.of_kind("volume").iter().filter(|line| line.contains("-vol-")).count();
        assert_eq!(
            [census.of_kind("instance").len(), volumes, census.of_kind("parameter").len()],
            [count, count, 3 + 2 * count]
        );
        for key in 0..KEYS {
            let read = self.bed.kvctl(&format!("kv get key{key} {}", self.first_node));
            assert_eq!(read.stdout.trim(), format!("value{key}"));
        }
        self.kvctl(PLAN, 0);
    }
}

impl Drop for RunningAwsCluster<'_> {
    /// Frees the node addresses for the next test.
    fn drop(&mut self) {
        self.bed.client().reset();
    }
}
