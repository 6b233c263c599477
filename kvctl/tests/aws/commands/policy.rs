//! Runs the SDK engine under the policy that `kvctl aws policy` prints, enforced by the emulator.
//!
//! `terraform::policy` does the same for Terraform.

use testkit::run::KvctlRun;

use super::options::OPTIONS;
use super::references::{UP_FILE, create_hosted_zone, domain_yaml, write_spec};
use super::{run_expecting_refusal, safeguards, services};
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed, DOWN, OPERATOR_ACCESS_KEY, released_policy};

/// Creates a cluster under the policy of release 0.3.0, then reads, repairs and deletes it with the fewest parts.
pub(crate) fn check_parts(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let admin = bed.client();
    admin.enforce(OPERATOR_ACCESS_KEY, &released_policy());
    kvctl(&format!("cluster up --provider aws --yes --engine {engine}")).exits(0);
    let denied_before = admin.denied();
    let check = |parts: &str, line: &str, exit: i32| {
        bed.enforce_policy_parts(parts, "");
        let run = kvctl(line);
        assert_eq!(admin.denied(), denied_before, "{line}");
        run.exits(exit);
    };
    let planning = if engine == "sdk" { "read-only" } else { "read-only terraform-plan" };
    check("read-only", "cluster status", 0);
    check("read-only", "verify all", 0);
    check(planning, "cluster plan", 0);
    let instance = bed.inventory().id("kvstore-dev-node-a1").to_owned();
    admin.ec2("TerminateInstances", &[("InstanceId.1", &instance)]).xml();
    let census = bed.inventory();
    let other = census.id("kvstore-dev-node-b1");
    admin.ec2("ModifyInstanceAttribute", &[("InstanceId", other), ("GroupId.1", census.id("kvstore-dev-sg-lb"))]).xml();
    check(planning, "cluster plan --skip-preflight", 10);
    check("read-only operate secrets", "cluster up --yes", 0);
    check(ALL_POLICY_PARTS, DOWN, 0);

    bed.enforce_policy_parts("read-only", "");
    let reader = admin.signing_as(OPERATOR_ACCESS_KEY);
    let secret = reader.json("ssm", "AmazonSSM.GetParameter", &serde_json::json!({ "Name": "/kvstore-dev/tokens" }));
    assert_eq!(secret.code(), "AccessDeniedException");
    assert_eq!(reader.s3("GET", "/kvstore-dev-artifacts-123456789012-us-east-1/backups/one", "").status, 403);
}

/// Creates, repairs and deletes a cluster with backups, alerts, a requested certificate and extra node policies.
pub(crate) fn check_optional_services(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    services::write_options(bed, "kv.example.com", &create_hosted_zone(bed));
    let options = std::fs::read_to_string(bed.file("cluster.yaml")).expect("just written");
    std::fs::write(bed.file("cluster.yaml"), options + safeguards::GUARDED).expect("written");
    for (parts, line) in [
        (ALL_POLICY_PARTS, format!("{UP_FILE} --engine {engine}").as_str()),
        ("read-only", "cluster status"),
        ("read-only", "verify all"),
        (if engine == "sdk" { "read-only" } else { "read-only terraform-plan" }, "cluster plan"),
        ("read-only operate secrets", UP_FILE),
        (ALL_POLICY_PARTS, DOWN),
    ] {
        if line == UP_FILE {
            let subscription = bed.client().sns("ListSubscriptions", &[]).value("SubscriptionArn");
            bed.client().sns("Unsubscribe", &[("SubscriptionArn", &subscription)]).xml();
        }
        bed.enforce_policy_parts(parts, "-f cluster.yaml");
        let run = kvctl(line);
        bed.assert_nothing_denied();
        run.exits(0);
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn parts_cover_optional_services() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_optional_services(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn each_part_covers_its_commands() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_parts(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
fn printed_policy_covers_the_commands() {
    let Some(bed) = AwsTestBed::start() else { return };
    let file = format!("{OPTIONS}{}", domain_yaml("kv.example.com", &create_hosted_zone(&bed)));
    std::fs::write(bed.file("cluster.yaml"), file).expect("written");
    bed.enforce_policy_parts(ALL_POLICY_PARTS, "-f cluster.yaml --shared");
    for (line, exit) in [
        ("cluster plan -f cluster.yaml", 10),
        (UP_FILE, 0),
        ("cluster status", 0),
        ("verify all", 0),
        ("cluster share --yes --kms-key alias/operators", 0),
        ("cluster share --fetch -f cluster.yaml --state-dir second", 0),
        (DOWN, 0),
    ] {
        let run = bed.kvctl(line);
        bed.assert_nothing_denied();
        run.exits(exit);
    }
}

#[test]
fn printed_policy_denies_other_clusters_state_and_secrets() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.enforce_printed_policy("");
    let operator = bed.client().signing_as(OPERATOR_ACCESS_KEY);
    let states = "/kvstore-terraform-state-123456789012-us-east-1";
    for (method, path, status) in [
        ("PUT", "", 200),
        ("PUT", "/kvstore-dev/terraform.tfstate", 200),
        ("GET", "/kvstore-prod/terraform.tfstate", 403),
        ("DELETE", "", 403),
    ] {
        assert_eq!(operator.s3(method, &format!("{states}{path}"), "").status, status, "{method} {path}");
    }
    let of_longer_name = "/kvstore-dev-state-backups-123456789012-us-east-1";
    assert_eq!(operator.s3("PUT", of_longer_name, "").status, 403);
    for name in ["/kvstore-prod/tokens", "/kvstore-dev.shared/current"] {
        let reply = operator.json("ssm", "AmazonSSM.GetParameter", &serde_json::json!({ "Name": name }));
        assert_eq!(reply.code(), "AccessDeniedException", "{name}");
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn name_that_another_policy_reaches_is_refused_only_for_a_new_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (keys, reach) in [
        ("environment: terraform\n", "reaches the Terraform states"),
        ("project: shop-dev-tg\n", "shop-dev reaches the target group"),
        ("project: shop-dev\nenvironment: alarm\n", "shop-dev reaches the alarms"),
    ] {
        write_spec(&bed, keys);
        for line in ["cluster plan -f cluster.yaml", UP_FILE] {
            run_expecting_refusal(&bed, line, Vec::new(), 13, &[reach]);
        }
        let policy = bed.kvctl("aws policy -f cluster.yaml");
        assert!(policy.exits(0).stderr.contains(reach), "{policy}");
    }

    // An earlier release has begun to create the cluster.
    let vpc = bed.client().ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/16")]).value("vpcId");
    for (key, value) in [("kvstore:cluster", "shop-dev-alarm"), ("kvstore:role", "main"), ("ManagedBy", "kvctl")] {
        bed.client().ec2("CreateTags", &[("ResourceId.1", &vpc), ("Tag.1.Key", key), ("Tag.1.Value", value)]).xml();
    }
    let run = bed.kvctl(UP_FILE);
    assert!(run.exits(0).stderr.contains("shop-dev reaches the alarms"), "{run}");
}
