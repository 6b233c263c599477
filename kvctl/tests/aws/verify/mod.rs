//! `kvctl verify` against the emulator: findings, output formats and exit codes, for live and saved snapshots.
//!
//! `infra` tests the individual checks; these tests cover the path from AWS to the exit code. `sarif-schema-2.1.0.json`
//! is the schema as OASIS publishes it.

mod all_groups;
mod diagram;
mod fix;
mod formats;
mod unseen;

use serde_json::Value;
use testkit::run::KvctlRun;

use crate::harness::{AwsTestBed, UP};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const VERIFY: &str = "verify all kvstore-dev --provider aws";
/// Call limit for observing the reference network, which takes 79 calls with the state and the identity lookups.
const MAX_CALLS: usize = 81;

fn deny_rule(actions: &'static str, code: &'static str) -> FaultRule {
    FaultRule {
        actions,
        when: Trigger::Always,
        effect: FaultEffect::Refuse { status: 403, code, message: "You may not." },
    }
}

#[track_caller]
fn parse_report(run: &KvctlRun) -> Value {
    serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run}"))
}

fn finding_ids(document: &Value) -> Vec<String> {
    let findings = document["findings"].as_array().expect("findings");
    let id = |one: &Value| {
        let mark = if one["status"] == "unknown" { "?" } else { "" };
        format!("{}{mark}", one["id"].as_str().unwrap_or_default())
    };
    let mut ids: Vec<String> = findings.iter().map(id).collect();
    ids.sort();
    ids
}

/// Runs `verify`, asserts the exit code and that nothing changed, and returns the finding ids.
#[track_caller]
fn run_verify(bed: &AwsTestBed, more: &str, rules: Vec<FaultRule>, exit: i32) -> Vec<String> {
    let run = bed.kvctl_with(&format!("{VERIFY} -o json {more}"), rules, 0);
    run.exits(exit);
    let changes: Vec<String> = bed.proxy.changes().into_iter().map(|call| call.action).collect();
    assert_eq!(changes, [""; 0], "{run}");
    let document = parse_report(&run);
    assert_eq!(document["exit_code"], exit, "{run}");
    finding_ids(&document)
}

fn delete_flow_log(bed: &AwsTestBed) {
    let census = bed.inventory();
    bed.client().ec2("DeleteFlowLogs", &[("FlowLogId.1", census.id("kvstore-dev-fl-vpc"))]).xml();
}

#[test]
fn reference_network_passes_live_and_from_snapshot() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let run = bed.kvctl_with(&format!("{VERIFY} --save-snapshot seen.json"), Vec::new(), 0);
    run.exits(0);
    assert!(run.stdout.starts_with("PASS  ") && run.stdout.contains("kvstore-dev, live, read "), "{run}");
    assert!(bed.proxy.calls().len() <= MAX_CALLS, "{} calls", bed.proxy.calls().len());
    assert!(bed.proxy.changes().is_empty(), "{run}");
    let saved = std::fs::read_to_string(bed.file("seen.json")).expect("written");
    assert!(!saved.contains("123456789012"), "the account is left out");
    // Simulate another machine, without the cluster's state or the daemon binary.
    bed.delete_state();
    std::fs::remove_file(bed.file("bin/kvnode")).expect("it is there");
    assert_eq!(run_verify(&bed, "", Vec::new(), 0), [""; 0]);
    assert_eq!(run_verify(&bed, "--from snapshot seen.json", Vec::new(), 0), [""; 0]);
    assert_eq!(bed.proxy.calls().len(), 0, "a file asks nobody");
}

#[test]
fn exit_code_reflects_threshold_baseline_waivers_and_denied_reads() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    delete_flow_log(&bed);
    assert_eq!(
        run_verify(&bed, "--save-snapshot seen.json --write-baseline known.json", Vec::new(), 10),
        ["KV-FLOW-001"]
    );
    assert_eq!(run_verify(&bed, "--from snapshot seen.json", Vec::new(), 10), ["KV-FLOW-001"]);
    assert_eq!(run_verify(&bed, "--fail-on critical", Vec::new(), 0), ["KV-FLOW-001"]);
    assert_eq!(run_verify(&bed, "--baseline known.json", Vec::new(), 0), ["KV-FLOW-001"]);
    let waivers = "provider: aws\nwaivers:\n  - {check: KV-FLOW-001, resource: '*', reason: a trial, until: ";
    for (until, exit, expected) in
        [("2999-12-31", 0, &["KV-FLOW-001"][..]), ("2001-12-31", 10, &["KV-FLOW-001", "KV-WAIVER-001"])]
    {
        std::fs::write(bed.file("cluster.yaml"), format!("{waivers}{until}}}\n")).expect("written");
        assert_eq!(run_verify(&bed, "-f cluster.yaml", Vec::new(), exit), expected, "until {until}");
    }
    let hidden = run_verify(&bed, "", vec![deny_rule("DescribeFlowLogs", "UnauthorizedOperation")], 11);
    assert!(!hidden.is_empty() && hidden.iter().all(|id| id.ends_with('?')), "{hidden:?}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn load_balancer_vpc_and_tag_drift_is_reported() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let (census, client) = (bed.inventory(), bed.client());
    let id = |name: &str| census.id(&format!("kvstore-dev-{name}")).to_owned();
    let (balancer, group, vpc) = (id("alb"), id("tg-nodes"), id("vpc"));
    let (own, nodes) = (id("sg-lb"), id("sg-nodes"));
    let groups = [("SecurityGroups.member.1", own.as_str()), ("SecurityGroups.member.2", &nodes)];
    client.elb("SetSecurityGroups", &[&[("LoadBalancerArn", balancer.as_str())][..], &groups].concat()).xml();
    client.elb("ModifyTargetGroup", &[("TargetGroupArn", &group), ("HealthCheckProtocol", "HTTP")]).xml();
    let tag = [("Tags.member.1.Key", "kvstore:cluster"), ("Tags.member.1.Value", "kvstore-dev")];
    let second = [("Name", "second"), ("Protocol", "HTTPS"), ("Port", "8080"), ("VpcId", vpc.as_str())];
    client.elb("CreateTargetGroup", &[&second[..], &tag].concat()).xml();
    client.ec2("AssociateVpcCidrBlock", &[("VpcId", &vpc), ("CidrBlock", "10.1.0.0/16")]).xml();
    for key in ["Environment", "ManagedBy", "Name", "Project", "Region", "kvstore:cluster", "kvstore:role"] {
        client.ec2("DeleteTags", &[("ResourceId.1", &id("sg-monitoring")), ("Tag.1.Key", key)]).xml();
    }
    let expected =
        ["KV-LB-002", "KV-LB-006", "KV-NET-001", "KV-SG-013", "KV-TAG-001", "KV-TAG-002", "KV-TAG-003", "KV-TAG-005"];
    assert_eq!(run_verify(&bed, "", Vec::new(), 10), expected);
}

#[test]
fn missing_cluster_bad_credentials_and_bad_flags_set_exit_code() {
    let Some(bed) = AwsTestBed::start() else { return };
    assert_eq!(run_verify(&bed, "", Vec::new(), 10), ["KV-CLUSTER-003"], "nothing is there");
    std::fs::write(bed.file("wrong.json"), "{}").expect("written");
    let credentials = || vec![deny_rule("GetCallerIdentity", "InvalidClientTokenId")];
    let check = |line: &str, rules: Vec<FaultRule>, exit: i32, message: &str| {
        let run = bed.kvctl_with(line, rules, 0);
        run.exits(exit);
        assert!(run.stderr.contains(message), "{line}: {run}");
    };
    check(VERIFY, credentials(), 15, "does not accept these credentials");
    check("verify sg-rules --from live", credentials(), 15, "does not accept these credentials");
    // AWS-only checks default to the AWS provider.
    check("verify sg-rules", credentials(), 15, "does not accept these credentials");
    for (line, message) in [
        ("verify --provider aws --from snapshot nothing.json", "there is no nothing.json"),
        ("verify --provider aws --from snapshot wrong.json", "wrong.json cannot be used"),
        ("verify --provider aws --from terraform-plan wrong.json", "wrong.json cannot be used"),
        ("verify --provider aws --baseline wrong.json", "wrong.json cannot be used"),
        ("verify --provider aws --from terraform-plan", "needs a file"),
        ("verify --from live sg-rules", "takes no file"),
        ("verify --from nowhere", "unknown source"),
        ("verify --provider aws --probe", "--probe works only on a local cluster"),
        ("verify --provider local --from live", "--provider conflict"),
        ("verify --watch --from snapshot wrong.json", "--watch needs a live or local cluster"),
        ("verify --watch --provider aws -o json", "--watch needs a line-based output format"),
        ("cluster list -o sarif", "only kvctl verify supports sarif"),
    ] {
        check(line, Vec::new(), 2, message);
        assert_eq!(bed.proxy.calls().len(), 0, "{line} asks nobody");
    }
}

#[test]
fn terraform_plan_and_state_are_verified_offline() {
    let Some(bed) = AwsTestBed::start() else { return };
    let fixture =
        |name: &str| format!("{}/../infra/src/verify/terraform/fixtures/{name}.json", env!("CARGO_MANIFEST_DIR"));
    for (is, other) in [("plan", "state"), ("state", "plan")] {
        let found = run_verify(&bed, &format!("--from terraform-{is} {}", fixture(is)), Vec::new(), 10);
        // The fixture has two zones, but the reference network has three.
        assert!(found.iter().any(|id| id == "KV-EC2-006"), "{found:?}");
        let run = bed.kvctl(&format!("{VERIFY} --from terraform-{other} {}", fixture(is)));
        assert!(run.exits(2).stderr.contains(&format!("is a {is} from Terraform")), "{run}");
        assert_eq!(bed.proxy.calls().len(), 0, "a file asks nobody");
    }
}
