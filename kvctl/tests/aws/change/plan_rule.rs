//! The rule of `cluster plan` for every key of a cluster in AWS; see `crate::plan_rule`.
//!
//! The oracles are the proxy's log of calls, the emulator's inventory, and the nodes' own list of tokens.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::MutexGuard;

use serde_json::{Value, json};
use testkit::run::KvctlRun;

use crate::commands::networks::create_existing_vpc;
use crate::commands::{existing_roles, references};
use crate::harness::AwsTestBed;
use crate::instances::{bed_with_node_addresses, install_plugin, write_daemon_wrapper};
use crate::plan_rule::{
    COMMON_CASES, CaseKind, KeyCase, PlannedCluster, alone, assert_every_key_has_a_case, assert_token_changes, case,
    check_pair, check_pairs, describe_tokens, names_of, refused,
};
use crate::proxy::{FaultEffect, FaultRule, Trigger};
use crate::terraform::kit::TerraformTestBed;

const IN_VPC: &str =
    "{vpc_id: '{vpc}', load_balancer: internal, zones: [{name: us-east-1a, private_subnet: '{subnet0}'},
    {name: us-east-1b, private_subnet: '{subnet1}'}, {name: us-east-1c, private_subnet: '{subnet2}'}]}";

/// The emulator's instances start no Prometheus, so this answers its health check.
const HEALTHY_PROMETHEUS: &str = r#"curl() { [[ $* == */-/healthy ]] || command curl "$@"; }"#;

const CASES: &[KeyCase] = &[
    case("", "flow_log_days: 7"),
    case("", "account: '123456789012'"),
    case("deletion_protection: true", "deletion_protection: false"),
    case("share_secrets: false", "share_secrets: true"),
    case("", "tags: {Team: shop}"),
    case("", "volume_gib: 120"),
    case("", "kms_key: 'arn:aws:kms:us-east-1:123456789012:key/11111111-2222-3333-4444-555555555555'"),
    case("", "session_kms_key: 'arn:aws:kms:us-east-1:123456789012:key/5e55'"),
    case("", "node_policies: ['arn:aws:iam::aws:policy/CloudWatchAgentServerPolicy']"),
    case("", "permissions_boundary: 'arn:aws:iam::123456789012:policy/boundary'"),
    case("", "nat: single"),
    case("", "client_port: 443"),
    case("client_cidrs: [198.51.100.0/24]", "client_cidrs: [198.51.100.0/24, 192.0.2.0/24]"),
    case("", "tls_policy: ELBSecurityPolicy-TLS13-1-3-2021-06"),
    case("", "{domain: kv.example.com, hosted_zone: '{zone}', certificate: acm}"),
    case(
        "",
        "rules: [{group: nodes, direction: in, protocol: tcp, ports: 9000, peer: 10.9.0.0/24, description: exporter}]",
    ),
    case(
        "",
        "denied: [{from: internet, to: nodes, protocol: tcp, ports: 22, reason: policy,
                   except: [{from: 192.0.2.0/24, to: nodes, protocol: tcp, ports: 22}]}]",
    ),
    case("", "waivers: [{check: KV-EC2-005, resource: instance/a1, reason: known, until: 2040-01-01}]"),
    case("backups: daily", "backups: 'off'"),
    case("{backups: daily, alerts: ops@example.com}", "{backups: hourly, alerts: ops@example.com}"),
    case("backup_days: 14", "backup_days: 7"),
    case("", "alerts: ops@example.com"),
    case("", "prometheus: server"),
    case("", "zones: [{name: us-east-1a, nodes: 2}, us-east-1b, us-east-1c]"),
    case("", "instance_type: m6i.xlarge"),
    alone("", "image: /aws/service/ami-amazon-linux-latest/al2023-ami-kernel-6.1-x86_64"),
    alone("nodes_per_zone: 2", "nodes_per_zone: 1"),
    alone("", "load_balancer: internal"),
    alone("", "{instance_profile: team-nodes, flow_log_role: team-logs}"),
    alone(
        "",
        "zones: [us-east-1a, us-east-1b, {name: us-east-1d, private_cidr: 10.0.200.0/24, public_cidr: 10.0.201.0/24}]",
    ),
    alone("", "ports: {api: 8443, peer: 7950, gossip: 7951}"),
    alone(
        IN_VPC,
        "{vpc_id: '{vpc}', load_balancer: internal, zones: [{name: us-east-1a, private_subnet: '{subnet0}'},
          {name: us-east-1b, private_subnet: '{subnet1}', nodes: 2, addresses: [10.0.1.14, 10.0.1.99]},
          {name: us-east-1c, private_subnet: '{subnet2}'}]}",
    ),
    refused(
        "",
        "{vpc_id: vpc-0123456789abcdef0, zones: [{name: us-east-1a, private_subnet: subnet-1, public_subnet: subnet-2}]}",
    ),
    refused("", "vpc_cidr: 10.0.0.0/28"),
    alone("", "routes: [{destination: 172.16.0.0/16, target: '{gateway}'}]"),
    refused("", "profile: missing"),
    refused("", "provider: local"),
    refused("", "project: other"),
    refused("", "environment: prod"),
    refused("", "region: eu-west-1"),
];

enum Lab {
    Sdk(AwsTestBed),
    Terraform(TerraformTestBed),
}

pub(crate) struct AwsCluster<const TERRAFORM: bool> {
    lab: Lab,
    /// The ids that take the place of the cases' placeholders.
    ids: std::cell::RefCell<BTreeMap<String, String>>,
    _turn: MutexGuard<'static, ()>,
}

impl<const TERRAFORM: bool> AwsCluster<TERRAFORM> {
    pub(crate) fn bed(&self) -> &AwsTestBed {
        match &self.lab {
            Lab::Sdk(bed) => bed,
            Lab::Terraform(lab) => &lab.bed,
        }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = match &self.lab {
            Lab::Sdk(bed) => bed.command(line),
            Lab::Terraform(lab) => lab.command(line),
        };
        command.env("PATH", self.bed().file("plugin"));
        command
    }

    #[expect(clippy::print_stderr, reason = "a test that fails shows every command before the failure")]
    fn run_with(&self, line: &str, rules: Vec<FaultRule>, seed: u64) -> KvctlRun {
        self.bed().proxy.reset(rules, seed);
        let run = self.bed().run_to_completion(self.command(line));
        eprintln!("$ kvctl {line}: exit {}\n{}", run.exit, run.stderr);
        run
    }

    /// Creates the resources that `spec` refers to, once.
    fn create_references(&self, spec: &str) {
        let (bed, mut ids) = (self.bed(), self.ids.borrow_mut());
        if spec.contains("{zone}") && !ids.contains_key("{zone}") {
            ids.insert("{zone}".to_owned(), references::create_hosted_zone(bed));
        }
        if spec.contains("{gateway}") && !ids.contains_key("{gateway}") {
            let gateway = bed.client().ec2("CreateTransitGateway", &[]).value("transitGatewayId");
            ids.insert("{gateway}".to_owned(), gateway);
        }
        if spec.contains("{vpc}") && !ids.contains_key("{vpc}") {
            ids.insert("{vpc}".to_owned(), create_existing_vpc(bed).0);
            for number in 0..3 {
                let filter = [("Filter.1.Name", "cidr-block"), ("Filter.1.Value.1", &format!("10.0.{number}.0/24"))];
                ids.insert(
                    format!("{{subnet{number}}}"),
                    bed.client().ec2("DescribeSubnets", &filter).value("subnetId"),
                );
            }
        }
    }

    fn tokens(&self) -> BTreeMap<String, String> {
        describe_tokens(&self.run("token list -o json"))
    }
}

impl<const TERRAFORM: bool> PlannedCluster for AwsCluster<TERRAFORM> {
    const PROVIDER: &str = "aws";
    const BASE: &str = "";
    type State = (Vec<String>, BTreeMap<String, String>, String);

    fn cases() -> Vec<KeyCase> {
        [&COMMON_CASES[..], CASES].concat()
    }

    fn start(spec: &str) -> Option<Self> {
        let (_turn, bed) = bed_with_node_addresses()?;
        install_plugin(&bed);
        write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
        std::fs::write(bed.file("server"), "#!/bin/sh\n# Prometheus\n").expect("written");
        std::fs::write(bed.file("instance-environment"), HEALTHY_PROMETHEUS).expect("written");
        let lab = if TERRAFORM { Lab::Terraform(TerraformTestBed::from_bed(bed)?) } else { Lab::Sdk(bed) };

        let cluster = Self { lab, ids: Default::default(), _turn };
        cluster.write_spec(spec);
        let engine = if TERRAFORM { "terraform" } else { "sdk" };
        cluster.bed().client().boot(&cluster.bed().file("machines").display().to_string());
        cluster.run(&format!("cluster up -f cluster.yaml --yes --engine {engine}")).exits(0);
        Some(cluster)
    }

    fn write_spec(&self, spec: &str) {
        self.create_references(spec);
        let text = self.ids.borrow().iter().fold(spec.to_owned(), |text, (name, id)| text.replace(name, id));
        std::fs::write(self.bed().file("cluster.yaml"), text).expect("written");
        if spec.contains("team-nodes") && self.ids.borrow_mut().insert("{roles}".to_owned(), String::new()).is_none() {
            existing_roles::create(self.bed());
        }
    }

    fn run(&self, line: &str) -> KvctlRun {
        self.run_with(line, Vec::new(), 0)
    }

    fn run_until_killed(&self, line: &str, seed: u64) {
        // A killed Terraform keeps the lock of its state, which only a person may release.
        let actions = if TERRAFORM { "SendCommand|StartSession" } else { "changes" };
        let kill = FaultRule { actions, when: Trigger::OneIn { calls: 12, most: 1 }, effect: FaultEffect::KillAfter };
        self.run_with(line, vec![kill], seed);
    }

    fn state(&self) -> Self::State {
        let ids = self.ids.borrow();
        let without_ids = |text: String| {
            ids.iter().filter(|(_, id)| !id.is_empty()).fold(text, |text, (name, id)| text.replace(id, name))
        };
        let spec = self
            .run("cluster spec kvstore-dev")
            .exits(0)
            .stdout
            .replace(&self.bed().file("").display().to_string(), "");
        // The state's objects have random ids, and the number of their versions depends on the interruption.
        let lines = self
            .bed()
            .inventory()
            .lines
            .into_iter()
            .filter(|line| !line.contains("-state-") && !line.contains("shared/key."));
        (lines.map(without_ids).collect(), self.tokens(), without_ids(spec))
    }

    fn drift(&self) {
        let group = self.bed().inventory().id("kvstore-dev-tg-nodes").to_owned();
        self.bed()
            .client()
            .elb("ModifyTargetGroup", &[("TargetGroupArn", group.as_str()), ("HealthCheckIntervalSeconds", "77")])
            .xml();
    }

    fn run_checked(&self, line: &str, listed: &[Value]) -> KvctlRun {
        let (tokens, inventory) = (self.tokens(), self.bed().inventory());
        let run = self.run(line);
        let calls = self.bed().proxy.changes();
        let count = |action: &str| calls.iter().filter(|call| call.action == action).count();
        let has = |subject: &str| listed.iter().any(|change| change["subject"] == subject);
        assert_eq!(calls.iter().any(|call| call.installs_jobs), has("job"), "{}", json!(listed));

        if listed.is_empty() {
            // Sessions and commands read the nodes' tokens and settings. Terraform locks its own state for a plan.
            let is_read = |action: &str| {
                ["StartSession", "TerminateSession", "SendCommand"].contains(&action)
                    || (TERRAFORM && action.ends_with(" object"))
            };
            // The summary only repeats what the nodes have said, such as their release when a file first pins it.
            let others = calls.iter().filter(|call| !call.is_of_summary);
            let writes = Vec::from_iter(others.map(|call| call.action.as_str()).filter(|action| !is_read(action)));
            assert_eq!(writes, [""; 0], "{run}");
        }
        let launches =
            listed.iter().filter(|change| change["attributes"][0]["name"] == "image" && change["subject"] == "node");
        assert_eq!(count("RunInstances"), launches.count(), "{}", json!(listed));
        assert_eq!(count("TerminateInstances"), names_of(listed, "node", &["replace", "delete"]).len());
        assert_eq!(count("CreateSecret") > 0, names_of(listed, "secrets", &["create"]).len() == 1);
        assert_token_changes(&tokens, &self.tokens(), listed);

        // Every resource that has appeared or gone is named, or belongs to a node that is.
        let now = self.bed().inventory();
        let text = json!(listed).to_string();
        let nodes = names_of(listed, "node", &["create", "replace", "delete"]);
        let mut unlisted = Vec::from_iter(now.missing_in(&inventory).into_iter().chain(inventory.missing_in(&now)));
        unlisted.retain(|name| {
            let is_of_node = nodes.iter().any(|node| name.contains(node.as_str()));
            !(text.contains(&name_in_plan(name)) || is_of_node || name == "(unnamed)" || name.contains("shared/key."))
        });
        assert!(unlisted.is_empty(), "{unlisted:?} are not in {text}");
        run
    }
}

/// The inventory makes up names for resources that AWS does not name. Returns the part of a plan's name that stands for one.
fn name_in_plan(name: &str) -> String {
    if let Some(listener_or_rule) = name.strip_prefix("kvstore-dev-alb:") {
        return format!("listener-main-{}", listener_or_rule.split('/').next().unwrap_or_default());
    }
    match name.splitn(4, '/').collect::<Vec<_>>()[..] {
        [subnet, "acl" | "table"] => subnet.to_owned(),
        [_group, _direction, ports, peer] => match peer.strip_prefix("kvstore-dev-sg-") {
            Some(group) => format!("{}-{group}", ports.split('-').next().unwrap_or_default()),
            None => peer.replace('/', "-"),
        },
        _ => name.to_owned(),
    }
}

impl<const TERRAFORM: bool> Drop for AwsCluster<TERRAFORM> {
    /// Frees the node addresses for the next cluster.
    fn drop(&mut self) {
        self.bed().client().reset();
    }
}

#[test]
fn every_key_has_a_case() {
    assert_every_key_has_a_case::<AwsCluster<false>>();
}

#[test]
#[ignore = "deep: plans"]
fn sample_of_keys_follows_the_rule() {
    let is_sampled = |case: &&KeyCase| {
        ["tokens:", "client_cidrs:", "deletion_protection:", "backups:"].iter().any(|key| case.after.starts_with(key))
    };
    check_pair::<AwsCluster<false>>(
        &Vec::from_iter(AwsCluster::<false>::cases().iter().filter(is_sampled).copied()),
        1,
    );
}

#[test]
#[ignore = "deep: plans"]
fn settings_of_a_silent_node_are_unknown() {
    let Some(cluster) = AwsCluster::<false>::start("provider: aws\nnode_settings: {hint-age: 2h}") else { return };
    let (bed, plan) = (cluster.bed(), "cluster plan -f cluster.yaml -o json");
    cluster.run(plan).exits(0);

    bed.client().configure(&json!({ "silent_agents": [bed.inventory().id("kvstore-dev-node-c1")] }));
    let document: Value = serde_json::from_str(&cluster.run(plan).exits(11).stdout).expect("a document");
    assert_eq!(document["unknown"], json!([{"subject": "setting", "why": "no answer from c1"}]));

    // A pull request's role may never ask the nodes, which must not fail all its plans.
    bed.enforce_policy_parts("read-only", "-f cluster.yaml");
    let run = cluster.run(plan);
    assert!(run.exits(0).stdout.contains("the settings were compared with the cluster's state"), "{run}");
}

#[test]
#[ignore = "deep: plans"]
fn combined_keys_follow_the_rule() {
    check_pairs::<AwsCluster<false>>(|cases| cases[0].kind != CaseKind::Alone);
}

#[test]
#[ignore = "deep: plans"]
fn changes_of_the_layout_follow_the_rule() {
    check_pairs::<AwsCluster<false>>(|cases| cases[0].kind == CaseKind::Alone);
}

#[test]
#[ignore = "deep: plans"]
fn terraform_follows_the_rule() {
    let is_sampled = |case: &&KeyCase| {
        ["tokens:", "client_cidrs:", "flow_log_days:", "certificate_days:", "{backups: hourly"]
            .iter()
            .any(|key| case.after.starts_with(key))
    };
    let cases = Vec::from_iter(AwsCluster::<true>::cases().iter().filter(is_sampled).copied());
    check_pair::<AwsCluster<true>>(&cases, testkit::search::first_seed());
}
