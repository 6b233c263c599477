//! Runs the shell steps of the manual's workflow for pull requests, as GitHub would.
//!
//! Each job has a new checkout, an empty state directory, no session-manager-plugin, and only its role's permissions.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use testkit::run::KvctlRun;

use super::plan_rule::AwsCluster;
use super::schedule::publish_image;
use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY};
use crate::plan_rule::{PlannedCluster, describe_tokens};

const WORKFLOW: &str = "examples/plan-workflow.yml";
const JOBS: [&str; 3] = ["plan", "apply", "drift"];
/// Knows one merged pull request, and refuses every other question.
const FAKE_GH: &str = r#"#!/bin/sh
case "$*" in
    "api repos/team/infra/commits/merged/pulls "*) echo reviewed ;;
    "run list --workflow kvstore.yml --event pull_request --commit reviewed --status success "*) echo 7 ;;
    "run download 7 --name "*) cp "$ARTIFACTS/$5" plan.json ;;
    *) exit 1 ;;
esac
"#;

fn dev_spec(allow: &str, more: &str) -> String {
    let (version, hash) = (env!("CARGO_PKG_VERSION"), "a".repeat(64));
    let tokens = format!("tokens: [{{name: shop, hash: '{hash}', allow: ['{allow}']}}]");
    format!("provider: aws\npartitions: 16\nversion: {version}\n{tokens}\n{more}\n")
}

struct Pipeline<const TERRAFORM: bool> {
    cluster: AwsCluster<TERRAFORM>,
}

impl<const TERRAFORM: bool> Pipeline<TERRAFORM> {
    fn start(spec: &str) -> Option<Self> {
        let cluster = AwsCluster::start(spec)?;
        testkit::executable::write(&cluster.bed().file("bin/gh"), FAKE_GH);
        std::fs::create_dir(cluster.bed().file("artifacts")).expect("a directory");
        Some(Self { cluster })
    }

    fn bed(&self) -> &AwsTestBed {
        self.cluster.bed()
    }

    fn checkout(&self) -> PathBuf {
        self.bed().file("checkout")
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.checkout().join(file)).expect("the job has written it")
    }

    /// Runs a job for the file `clusters/NAME.yaml` until a step fails, and returns the last step.
    fn run_job(&self, job: &str, name: &str, spec: &str) -> KvctlRun {
        let (bed, checkout) = (self.bed(), self.checkout());
        let _ = std::fs::remove_dir_all(&checkout);
        std::fs::create_dir_all(checkout.join("clusters")).expect("a directory");
        std::fs::write(checkout.join(format!("clusters/{name}.yaml")), spec).expect("written");
        std::fs::write(bed.file("role.yaml"), format!("provider: aws\nenvironment: {name}\n")).expect("written");
        bed.enforce_policy_parts(&Self::policy_parts(job), "-f role.yaml");
        bed.proxy.reset(Vec::new(), 0);

        let workflow = infra::spec::read_yaml(testkit::manual(WORKFLOW)).expect("YAML");
        let mut last = None;
        for step in workflow["jobs"][job]["steps"].as_array().expect("steps") {
            if step["uses"].as_str().is_some_and(|action| action.starts_with("actions/upload-artifact")) {
                let artifact = step["with"]["name"].as_str().expect("a name").replace("${{ matrix.cluster }}", name);
                let file = checkout.join(step["with"]["path"].as_str().expect("a path"));
                std::fs::copy(file, bed.file("artifacts").join(artifact)).expect("it was saved");
            }
            let Some(script) = step["run"].as_str() else { continue };
            if last.insert(bed.run_to_completion(self.shell(script, name))).exit != 0 {
                break;
            }
        }

        let everything = json!({ "Statement": [{ "Effect": "Allow", "Action": "*", "Resource": "*" }] });
        bed.client().enforce(OPERATOR_ACCESS_KEY, &everything);
        last.expect("the job has commands")
    }

    fn policy_parts(job: &str) -> String {
        let comments = testkit::manual(WORKFLOW).lines();
        let parts =
            Vec::from_iter(comments.filter_map(|line| line.trim().strip_prefix("# Policy parts of the role: ")));
        let parts = parts[JOBS.iter().position(|name| *name == job).expect("a job")];
        if TERRAFORM && parts == "read-only" { format!("{parts} terraform-plan") } else { parts.to_owned() }
    }

    fn shell(&self, script: &str, name: &str) -> Command {
        let (kvctl, checkout) = (self.cluster.command(""), self.checkout());
        let mut shell = Command::new("/bin/bash");
        shell.args(["-ec", script]).current_dir(&checkout).stdin(Stdio::null()).env_clear();
        shell.envs(kvctl.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.env("PATH", format!("{}:/usr/bin:/bin", self.bed().file("bin").display()));
        shell.env("KVCTL_STATE_DIR", checkout.join("state")).env("ARTIFACTS", self.bed().file("artifacts"));
        shell.envs([("GITHUB_REPOSITORY", "team/infra"), ("GITHUB_SHA", "merged"), ("CLUSTER", name)]);
        shell.env("GITHUB_STEP_SUMMARY", "summary.md");
        shell
    }

    /// Runs the job of a pull request, and returns its comment.
    fn review(&self, name: &str, spec: &str) -> String {
        self.run_job("plan", name, spec).exits(0);
        let calls = self.bed().proxy.calls();
        let actions = BTreeSet::from_iter(calls.iter().map(|call| call.action.as_str()));
        assert!(actions.is_disjoint(&["GetSecretValue", "SendCommand", "StartSession"].into()), "{actions:?}");

        // Terraform's role can read the nodes' secrets, but no other secret may reach the job's files.
        let admin_token = std::fs::read_to_string(self.bed().file("state/.aws/kvstore-dev/admin.token"));
        let mut grep = Command::new("grep");
        grep.args(["-rlI", "-e", "BEGIN PRIVATE KEY", "-e", admin_token.expect("the operator has it").trim()]);
        if TERRAFORM {
            grep.arg("--exclude=[abc]1-key.pem");
        }
        let found = grep.arg(self.checkout()).output().expect("grep runs");
        assert_eq!(String::from_utf8_lossy(&found.stdout), "");
        self.read("plan.md")
    }

    fn grants_of_shop(&self) -> String {
        describe_tokens(&self.cluster.run("token list -o json"))["shop"].clone()
    }
}

fn review_apply_and_detect_drift<const TERRAFORM: bool>() {
    let (before, after) = (dev_spec("read:shop/", ""), dev_spec("write:shop/", "flow_log_days: 7"));
    let Some(pipeline) = Pipeline::<TERRAFORM>::start(&before) else { return };
    pipeline.run_job("drift", "dev", &before).exits(0);
    let invalid = pipeline.run_job("plan", "dev", &dev_spec("read", "volume_gib: many"));
    assert!(invalid.exits(2).stderr.contains("line 5"), "{invalid}");

    let comment = pipeline.review("dev", &after);
    let [rights, details] = ["**New and widened rights**", "<details>"].map(|part| comment.find(part));
    assert!(rights.is_some() && rights < details && comment.contains("→ 7"), "{comment}");

    // The merge has brought in a change that the pull request did not show.
    let unreviewed = pipeline.run_job("apply", "dev", &dev_spec("admin", "flow_log_days: 7"));
    assert!(unreviewed.exits(13).stderr.contains("tokens has changed"), "{unreviewed}");
    assert!(!pipeline.grants_of_shop().contains("write"));

    pipeline.run_job("apply", "dev", &after).exits(0);
    assert!(pipeline.grants_of_shop().contains("write"));
    pipeline.run_job("drift", "dev", &after).exits(0);

    // A cluster that the pull request leaves alone has an empty plan, which takes no lock.
    assert!(pipeline.review("dev", &after).starts_with("### kvstore-dev: no changes"));
    pipeline.run_job("apply", "dev", &after).exits(0);
    let writes = pipeline.bed().proxy.changing_actions();
    assert!(TERRAFORM || writes.iter().all(|action| action == "SendCommand"), "{writes:?}");

    pipeline.cluster.drift();
    pipeline.cluster.run("token revoke shop --yes").exits(0);
    pipeline.run_job("drift", "dev", &after).exits(10);
    let summary = pipeline.read("summary.md");
    assert!(summary.contains("77") && summary.contains("shop was revoked"), "{summary}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn workflow_applies_what_was_reviewed() {
    review_apply_and_detect_drift::<false>();
}

#[test]
#[ignore = "deep: plans"]
fn workflow_applies_what_was_reviewed_with_terraform() {
    review_apply_and_detect_drift::<true>();
}

#[test]
#[ignore = "deep: plans"]
fn workflow_creates_a_cluster_only_from_the_reviewed_image() {
    let Some(pipeline) = Pipeline::<false>::start(&dev_spec("read", "")) else { return };
    let prod = "provider: aws\nenvironment: prod\nvpc_cidr: 10.0.128.0/17\nnat: single\n";
    assert!(pipeline.review("prod", prod).starts_with("### kvstore-prod: a new cluster"));

    publish_image(pipeline.bed());
    let refused = pipeline.run_job("apply", "prod", prod);
    assert!(refused.exits(13).stderr.contains("image"), "{refused}");
    assert_eq!(pipeline.bed().proxy.changing_actions(), [""; 0]);

    pipeline.review("prod", prod);
    pipeline.run_job("apply", "prod", prod).exits(0);
    pipeline.run_job("drift", "prod", prod).exits(0);
}

#[test]
#[ignore = "deep: plans"]
fn tokens_are_unknown_to_a_reader_until_up_has_recorded_them() {
    let spec = dev_spec("read", "");
    let Some(pipeline) = Pipeline::<false>::start(&spec) else { return };
    let summary = "/kvstore-dev-state-123456789012-us-east-1/state.json.summary";
    assert_eq!(pipeline.bed().client().s3("DELETE", summary, "").status, 204);

    pipeline.run_job("plan", "dev", &spec).exits(1);
    let comment = pipeline.read("plan.md");
    assert!(comment.contains("**Unknown**") && !comment.contains("create"), "{comment}");
    let saved: Value = serde_json::from_str(&pipeline.read("plan.json")).expect("JSON");
    assert_eq!(saved["changes"], json!([]));
    pipeline.run_job("drift", "dev", &spec).exits(11);

    pipeline.cluster.run("cluster up -f cluster.yaml --yes").exits(0);
    pipeline.run_job("drift", "dev", &spec).exits(0);
}
