//! Conditions that block a change: bad credentials, missing permissions, quotas and unreadable resources.

use serde_json::{Value, json};

use super::references::write_spec;
use super::{PLAN_JSON, assert_no_changes, assert_refusal, reject_rule, run_expecting_refusal};
use crate::harness::{AwsTestBed, DOWN, PLAN, UP};
use crate::proxy::{FaultEffect, FaultRule, Trigger};
use crate::sample::pick_evenly;

const STATUS: &str = "cluster status kvstore-dev --provider aws";

#[test]
fn missing_credentials_error_lists_sources() {
    let Some(bed) = AwsTestBed::start() else { return };
    for line in [PLAN, UP, STATUS, DOWN] {
        bed.proxy.reset(Vec::new(), 0);
        let mut command = bed.command(line);
        command.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
        let run = bed.run_to_completion(command);
        assert_refusal(
            &bed,
            &run,
            15,
            &["AWS_PROFILE", "environment", "aws sso login", "us-east-1", "nothing was changed"],
        );
    }
}

#[test]
fn rejected_credentials_are_reported_with_login_hint() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (status, code, message) in [
        (403, "ExpiredToken", "The security token included in the request is expired"),
        (403, "InvalidClientTokenId", "The security token included in the request is invalid"),
        (403, "SignatureDoesNotMatch", "The request signature we calculated does not match"),
    ] {
        let run = run_expecting_refusal(
            &bed,
            UP,
            vec![reject_rule("*", status, code, message)],
            15,
            &[message, "aws sso login"],
        );
        assert!(run.stderr.contains("nothing was changed"), "{run}");
    }
}

#[test]
#[ignore = "deep: aws"]
fn up_resumes_after_credentials_expire() {
    let Some(bed) = AwsTestBed::start() else { return };
    let expired =
        reject_rule("CreateNatGateway", 400, "ExpiredToken", "The security token included in the request is expired");
    let run = bed.kvctl_with(UP, vec![expired], 0);
    run.exits(15);
    for word in ["expired", "aws sso login", "are complete and are kept", "kvctl cluster up"] {
        assert!(run.stderr.contains(word), "it does not say {word:?}: {run}");
    }
    bed.kvctl_with(UP, Vec::new(), 0).exits(0);
    bed.kvctl(PLAN).exits(0);
}

#[test]
fn preflight_reports_all_missing_permissions() {
    let Some(bed) = AwsTestBed::start() else { return };
    let denied = ["ec2:AllocateAddress", "ec2:CreateNatGateway", "ec2:RunInstances"];
    bed.client().configure(&json!({ "denied": denied }));
    run_expecting_refusal(&bed, UP, Vec::new(), 15, &denied);
    run_expecting_refusal(&bed, PLAN, Vec::new(), 15, &denied);
}

#[test]
fn preflight_reports_insufficient_quota() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.client().configure(&json!({ "quota_addresses": 2 }));
    run_expecting_refusal(&bed, UP, Vec::new(), 13, &["needs 3 Elastic IPs (quota 2, used 0", "L-0263D0A3"]);
    // A new account may run 5 vCPUs, and three instances of the default type have 6.
    bed.client().configure(&json!({ "quota_addresses": 5, "quota_processors": 5 }));
    run_expecting_refusal(&bed, UP, Vec::new(), 13, &["needs 6 vCPUs (quota 5, used 0: ONE TOO MANY)", "L-1216C47A"]);
    bed.client().configure(&json!({ "quota_processors": 64, "quota_vpcs": 1 }));
    run_expecting_refusal(&bed, PLAN, Vec::new(), 13, &["needs 1 VPC (quota 1, used 2"]);
}

#[test]
#[ignore = "deep: aws-commands"]
fn vcpu_quota_counts_leaving_nodes_but_not_replaced_instances() {
    let Some(bed) = AwsTestBed::start() else { return };
    let plan = "cluster plan -f cluster.yaml";
    bed.client().configure(&json!({ "quota_processors": 6 }));
    bed.kvctl(UP).exits(0);

    write_spec(&bed, "instance_type: m5.large\n");
    bed.kvctl(plan).exits(10);

    write_spec(&bed, "zones: [us-east-1a, us-east-1b, us-east-1d]\n");
    run_expecting_refusal(&bed, plan, Vec::new(), 13, &["needs 2 vCPUs (quota 6, used 6"]);
}

#[test]
fn wrong_account_is_refused() {
    let Some(bed) = AwsTestBed::start() else { return };
    let text = "provider: aws\naccount: \"210987654321\"\n";
    std::fs::write(bed.file("cluster.yaml"), text).expect("it is written");
    for line in
        ["cluster plan -f cluster.yaml", "cluster up -f cluster.yaml --yes", "cluster down -f cluster.yaml --yes"]
    {
        run_expecting_refusal(&bed, line, Vec::new(), 15, &["123456789012", "210987654321", "cluster.yaml"]);
    }
    // The saved context records the account too.
    bed.kvctl(UP).exits(0);
    let elsewhere = || FaultRule {
        actions: "GetCallerIdentity",
        when: Trigger::Always,
        effect: FaultEffect::Rewrite(|body| body.replace("123456789012", "210987654321")),
    };
    for line in [PLAN, UP, STATUS, DOWN] {
        run_expecting_refusal(&bed, line, vec![elsewhere()], 15, &["123456789012", "210987654321", "context"]);
    }
}

#[test]
fn plan_warns_about_overlapping_vpc() {
    let Some(bed) = AwsTestBed::start() else { return };
    let vpc = bed.client().ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/12")]);
    assert_ne!(vpc.status, 200, "too large");
    let vpc = bed.client().ec2("CreateVpc", &[("CidrBlock", "10.0.128.0/17")]).value("vpcId");
    let run = bed.kvctl(PLAN);
    run.exits(10);
    for word in ["warning", vpc.as_str(), "10.0.128.0/17"] {
        assert!(run.stdout.contains(word), "it does not say {word:?}: {run}");
    }
}

/// Read actions to deny, each with its error code and the resource kind that becomes unreadable.
const READS: [(&str, &str, &str); 9] = [
    ("DescribeFlowLogs", "UnauthorizedOperation", "flow_log"),
    ("DescribeNetworkAcls", "UnauthorizedOperation", "network_acl"),
    ("DescribeSecurityGroupRules", "UnauthorizedOperation", "security_group_rule"),
    ("DescribeInstances", "UnauthorizedOperation", "instance"),
    ("DescribeAddresses", "UnauthorizedOperation", "elastic_ip"),
    ("DescribeLoadBalancers", "AccessDenied", "load_balancer"),
    ("GetRole", "AccessDenied", "role"),
    ("DescribeLogGroups", "AccessDeniedException", "log_group"),
    ("ListCertificates", "AccessDeniedException", "certificate"),
];

fn deny_read_rule(action: &'static str, code: &'static str) -> FaultRule {
    reject_rule(action, 403, code, "You are not authorized to perform this operation.")
}

#[test]
#[ignore = "deep: aws"]
fn denied_read_is_unknown_not_absent() {
    let Some(bed) = AwsTestBed::start() else { return };
    for cluster_exists in [false, true] {
        if cluster_exists {
            bed.kvctl_with(UP, Vec::new(), 0).exits(0);
        }
        for (action, code, kind) in pick_evenly(READS, 1) {
            let rule = || vec![deny_read_rule(action, code)];
            let run = bed.kvctl_with(PLAN_JSON, rule(), 0);
            if bed.proxy.hits() == [0] {
                // The call was not made, because the parent resource does not exist yet.
                assert!(!cluster_exists && run.exit == 10, "{action}: exit {:?}", run.exit);
                continue;
            }
            assert_eq!(run.exit, 11, "{action}, there: {cluster_exists}: {}", run.stderr);
            assert_no_changes(&bed, &run);
            let document: Value = serde_json::from_str(&run.stdout).expect("a document");
            let steps = document["plan"]["steps"].as_array().expect("steps");
            let about = steps.iter().filter(|step| step["key"]["kind"] == kind).count();
            assert_eq!(about, 0, "{action}, there: {cluster_exists}: {}", document["plan"]["steps"]);
            assert!(run.stdout.contains(action), "{action}: {run}");
            run_expecting_refusal(&bed, UP, rule(), 11, &[action, "nothing was changed"]);
            run_expecting_refusal(&bed, STATUS, rule(), 11, &[action, "UNKNOWN"]);
            run_expecting_refusal(&bed, DOWN, rule(), 11, &[action, "nothing was changed"]);
        }
    }
}

#[test]
fn preflight_rejects_binary_for_wrong_architecture() {
    let Some(bed) = AwsTestBed::start() else { return };
    // A bare ELF header for aarch64: 64-bit, little-endian, version 1, no segments.
    let mut binary = vec![0_u8; 64];
    binary[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
    (binary[16], binary[18], binary[54]) = (2, 183, 56);
    std::fs::write(bed.file("bin/kvnode"), binary).expect("written");
    let expected = ["instances m6i.large: the program is for aarch64, the machine is x86_64", "make dist"];
    for line in [PLAN, UP] {
        run_expecting_refusal(&bed, line, Vec::new(), 13, &expected);
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn public_load_balancer_with_only_private_clients_is_refused_where_it_would_begin() {
    let Some(bed) = AwsTestBed::start() else { return };
    let run = |keys: &str, command: &str| {
        write_spec(&bed, &format!("replicas: 2\naccept_zone_outage: true\nbackups: off\n{keys}"));
        bed.kvctl_with(&format!("cluster {command} -f cluster.yaml --yes"), Vec::new(), 0)
    };
    let (two_zones, private) = ("zones: [us-east-1a, us-east-1b]\n", "client_cidrs: [10.0.0.0/16]\n");
    let assert_refused = |keys: &str| {
        for command in ["plan", "up"] {
            assert_refusal(&bed, &run(keys, command), 13, &["admits nobody", "load_balancer: internal"]);
        }
    };

    assert_refused(&format!("{two_zones}{private}"));
    run(&format!("{two_zones}client_cidrs: [10.0.0.0/16, 198.51.100.0/24]\n"), "plan").exits(10);
    run(&format!("{two_zones}{private}load_balancer: internal\n"), "up").exits(0);
    assert_refused(&format!("{two_zones}{private}"));
    bed.kvctl(DOWN).exits(0);

    run(two_zones, "up").exits(0);
    assert_refused(&format!("{two_zones}{private}"));
    bed.kvctl(DOWN).exits(0);

    // Without a load balancer the blocks are right, and a further zone is a change of something else.
    let two_zones =
        "zones: [us-east-1a, {name: us-east-1b, private_cidr: 10.0.200.0/24, public_cidr: 10.0.201.0/24}]\n";
    let one_zone = "zones: [{name: us-east-1a, private_cidr: 10.0.0.0/24, public_cidr: 10.0.1.0/24}]\n";
    run(&format!("{one_zone}nodes_per_zone: 2\n{private}"), "up").exits(0);
    let grown = run(&format!("{two_zones}nodes_per_zone: 2\n{private}"), "plan");
    assert!(grown.exit != 13 && grown.stderr.contains("warning: the load balancer is public"), "{grown}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn advice_after_a_failed_down_deletes_what_was_asked_for() {
    let Some(bed) = AwsTestBed::start() else { return };
    let empty = bed.inventory().lines;
    write_spec(&bed, &format!("{}backups: off\n", super::defaults::ONE_NODE));
    bed.kvctl("cluster up -f cluster.yaml --yes").exits(0);

    let fail_and_follow_advice = |line: &str, action: &'static str| {
        let failed = bed.kvctl_with(line, vec![reject_rule(action, 403, "UnauthorizedOperation", "no")], 0);
        let advice = failed.exits(15).stderr.rsplit_once("run kvctl ").and_then(|(_, rest)| rest.split_once(" again"));
        bed.kvctl_with(&format!("{} --yes", advice.expect("a command").0), Vec::new(), 0)
    };
    let kept = fail_and_follow_advice("cluster down --yes", "DeleteVpc");
    assert!(kept.exits(0).stdout.contains("its data is kept") && !kept.stdout.contains("dev is gone"), "{kept}");

    let deleted = fail_and_follow_advice(DOWN, "DeleteVolume");
    assert!(deleted.exits(0).stdout.contains("dev is gone"), "{deleted}");
    assert_eq!(bed.inventory().lines, empty);
}
