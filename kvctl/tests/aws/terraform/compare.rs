//! `kvctl compare engines` with the real Terraform and the real provider: both engines plan and build the same.
//!
//! `infra` tests how differences are reported. These tests check that there are none, for the default network and a
//! fully customised one, both as planned and as built.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use infra::network::{Network, NetworkSpec};
use infra::resource::Spec;
use serde_json::Value;

use super::kit::{DOWN, TerraformTestBed, UP};
use crate::commands::options::{self, OPTIONS};
use crate::commands::references::{
    UP_FILE, create_hosted_zone, create_security_group, domain_yaml, list_a_records, load_balancer_record,
    ssh_rule_yaml, write_spec,
};
use crate::harness::{self, AwsTestBed};

const CUSTOM_SPEC: &str = include_str!("../../../../infra/src/comparison/fixtures/other.yaml");

/// Returns the output of `terraform show -json` in a directory.
pub(super) fn terraform_show_json(lab: &TerraformTestBed, dir: &Path) -> Vec<u8> {
    // Reuse kvctl's environment.
    let of_kvctl = lab.command("");
    let environment: BTreeMap<_, _> = of_kvctl.get_envs().filter_map(|(name, value)| Some((name, value?))).collect();
    let mut command = Command::new(environment[OsStr::new("KVCTL_TERRAFORM")]);
    command.env_clear().envs(environment).current_dir(dir).stdin(Stdio::null());
    let done = command.args(["show", "-json", "-no-color"]).output().expect("terraform starts");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

/// Returns `infra`'s recorded plan, with the digests of today's scripts in place of its placeholders.
fn recorded_plan() -> String {
    let text = include_str!("../../../../infra/src/comparison/fixtures/plan.json");
    let network = Network::parse(NetworkSpec::default()).expect("the reference network");
    let reading = infra::verify::terraform::read(text, &network).expect("a plan");
    let desired = infra::comparison::desired_resources_for_reading(&network, &reading, None);
    desired.iter().fold(text.to_owned(), |text, resource| match &resource.spec {
        Spec::Instance(one) => text.replace(&format!("USER_DATA_{}", resource.key.role), &one.user_data_digest),
        Spec::Object(one) if one.is_support_file() => text.replace("SCRIPT_SHA256", &one.sha256),
        _ => text,
    })
}

/// Runs `compare engines`, asserts that it changed nothing, and returns its verdict.
#[track_caller]
fn compare_engines(lab: &TerraformTestBed, more: &str, exit: i32) -> String {
    let run = lab.kvctl(&format!("compare engines -o json {more}"));
    run.exits(exit);
    assert_eq!(lab.changes(), [""; 0], "{run}");
    let document: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run}"));
    assert_eq!(document["exit_code"], exit, "{run}");
    document["verdict"].as_str().unwrap_or_default().to_owned()
}

#[test]
#[ignore = "deep: aws-commands"]
fn both_engines_plan_the_same() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let run = lab.kvctl("compare engines");
    run.exits(0);
    assert!(run.stdout.starts_with("PASS  The two engines create the same 115 resources."), "{run}");
    assert!(
        run.stderr.contains("not compared: module.alb[\"main\"].aws_acm_certificate.lb[\"lb\"].domain_name"),
        "{run}"
    );
    // A comparison saves no cluster state.
    assert!(!lab.bed.file("state/.aws").exists(), "no cluster is known");
}

#[test]
#[ignore = "deep: terraform"]
fn both_engines_plan_other_networks_the_same() {
    let Some(lab) = TerraformTestBed::start() else { return };
    std::fs::write(lab.bed.file("other.yaml"), CUSTOM_SPEC).expect("written");
    assert_eq!(compare_engines(&lab, "-f other.yaml", 0), "The two engines create the same 168 resources.");
    // A single-zone cluster has no load balancer.
    let small = "provider: aws\nenvironment: one\nreplicas: 1\naccept_zone_outage: true\nzones: [us-east-1a]\n";
    std::fs::write(lab.bed.file("small.yaml"), small).expect("written");
    assert_eq!(compare_engines(&lab, "-f small.yaml", 0), "The two engines create the same 77 resources.");
}

#[test]
#[ignore = "deep: terraform"]
fn both_engines_build_the_same() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let save = |name: &str| lab.kvctl(&format!("verify all kvstore-dev --provider aws --save-snapshot {name}"));
    lab.bed.kvctl(harness::UP).exits(0);
    save("sdk.json").exits(0);
    lab.bed.clear();
    lab.kvctl(UP).exits(0);
    save("terraform.json").exits(0);
    let built = "The two sides have the same 116 resources.";
    assert_eq!(compare_engines(&lab, "--from terraform.json --with sdk.json", 0), built);
    assert_eq!(compare_engines(&lab, "--from sdk.json --with terraform.json", 0), built);
    // Unlike a plan, a state has every id, so nothing is skipped or inferred from a resource's key.
    let dir = lab.bed.file("state/.aws/kvstore-dev/terraform");
    std::fs::write(lab.bed.file("state.json"), terraform_show_json(&lab, &dir)).expect("written");
    assert_eq!(compare_engines(&lab, "--from state.json", 0), "The two engines create the same 118 resources.");
    assert_eq!(compare_engines(&lab, "--from state.json --with sdk.json", 0), built);
    // A real difference is reported.
    let census = lab.bed.inventory();
    lab.bed.client().ec2("DeleteFlowLogs", &[("FlowLogId.1", census.id("kvstore-dev-fl-vpc"))]).xml();
    save("without.json").exits(10);
    let run = lab.kvctl("compare engines --from without.json --with sdk.json");
    assert!(run.exits(10).stdout.contains("only in the first snapshot  flow-log/flow-logs"), "{run}");
}

#[test]
#[ignore = "deep: terraform"]
fn compare_exit_code_distinguishes_bad_input_from_differences() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(bed.file("wrong.json"), "{}").expect("written");
    let plan = "plan.json";
    std::fs::write(bed.file(plan), recorded_plan()).expect("written");
    for (line, exit, expected) in [
        ("--from nothing.json", 2, "there is no nothing.json"),
        ("--from wrong.json", 2, "wrong.json cannot be used"),
        ("--with wrong.json", 2, "--from"),
        ("--terraform nowhere/terraform", 2, "nowhere/terraform"),
    ] {
        let run = bed.kvctl(&format!("compare engines {line}"));
        assert!(run.exits(exit).stderr.contains(expected), "{line}: {run}");
        assert_eq!(bed.proxy.calls().len(), 0, "{line} asks nobody");
    }
    let run = bed.kvctl(&format!("compare engines --from {plan}"));
    assert!(run.exits(0).stdout.starts_with("PASS  "), "{run}");
    std::fs::write(bed.file("cluster.yaml"), "provider: aws\nvolume_gib: 50\n").expect("written");
    let run = bed.kvctl(&format!("compare engines -f cluster.yaml -o jsonl --from {plan}"));
    let lines: Vec<Value> =
        run.exits(10).stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(
        (lines.len(), &lines[0]["field"], &lines[3]["event"]),
        (4, &"size in GiB".into(), &"end".into()),
        "{run}"
    );
}

#[test]
#[ignore = "deep: terraform"]
fn both_engines_take_the_same_options() {
    let Some(lab) = TerraformTestBed::start() else { return };
    std::fs::write(lab.bed.file("options.yaml"), OPTIONS).expect("written");
    assert_eq!(compare_engines(&lab, "-f options.yaml", 0), "The two engines create the same 111 resources.");
    options::assert_options_applied(&lab.bed, "terraform", |line| lab.kvctl(line));
    std::fs::write(lab.bed.file("options.yaml"), OPTIONS.replace("key/1", "key/9")).expect("written");
    // Changing the KMS key replaces no volume.
    let plan = lab.kvctl("cluster plan -f options.yaml");
    plan.exits(10);
    assert!(plan.stdout.starts_with("CHANGES  kvstore-dev: specification  "), "{}", plan.stdout);
}

#[test]
#[ignore = "deep: terraform"]
fn terraform_adopts_dns_record_and_external_peer_rule() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let (bed, zone) = (&lab.bed, create_hosted_zone(&lab.bed));
    bed.kvctl(harness::UP).exits(0);
    let bastion = create_security_group(bed, "bastion", bed.inventory().id("kvstore-dev-vpc"));
    write_spec(bed, &[domain_yaml("kv.example.com", &zone), ssh_rule_yaml(&bastion)].concat());
    compare_engines(&lab, "-f cluster.yaml", 0);
    bed.kvctl(UP_FILE).exits(0);
    lab.kvctl("cluster adopt --engine terraform --yes").exits(0);
    lab.kvctl("cluster plan").exits(0);

    write_spec(bed, &domain_yaml("store.example.com", &zone));
    assert!(lab.kvctl(UP_FILE).exits(0).stdout.contains("https://store.example.com:8080"));
    assert_eq!(list_a_records(bed, &zone), [load_balancer_record(bed, "store.example.com")]);
    bed.client().ec2("DeleteSecurityGroup", &[("GroupId", &bastion)]).xml();
    lab.kvctl("verify all").exits(0);
    lab.kvctl(DOWN).exits(0);
    assert_eq!(list_a_records(bed, &zone), [""; 0]);
}
