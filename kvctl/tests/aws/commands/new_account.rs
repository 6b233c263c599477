//! A user's first plan: what it says, and whether its advice and the example work in a small account.

use serde_json::json;
use testkit::run::KvctlRun;

use super::references::write_spec;
use super::run_expecting_refusal;
use crate::harness::AwsTestBed;

const PLAN: &str = "cluster plan -f cluster.yaml";
const UP: &str = "cluster up -f cluster.yaml --yes";
const EXAMPLE: &str = "examples/aws-new-account.yaml";

#[test]
fn example_fits_a_new_account_at_its_stated_price() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.client().configure(&json!({ "quota_processors": 5, "free_plan": true }));
    std::fs::write(bed.file("cluster.yaml"), testkit::manual(EXAMPLE)).expect("written");

    let run = bed.kvctl(UP);

    let (_, cost) = run.exits(0).stderr.split_once("cost     ").expect("a cost");
    let (price, _) = cost.split_once(" (").expect("a date");
    assert!(testkit::manual(EXAMPLE).contains(price), "{run}");
    let monthly = price.split_once(", ").and_then(|(_, rest)| rest.split_once(' ')).expect("a monthly price").0;
    assert!(testkit::manual("../README.md").contains(&format!("{monthly} USD")), "{run}");
    for fact in ["123456789012, region us-east-1: 2 nodes of type t3.small", "the whole internet can reach"] {
        assert!(run.stderr.contains(fact), "{run}");
    }
}

/// Follows the advice for an account that may not create the example's load balancer.
pub(crate) fn check_forbidden_balancer(bed: &AwsTestBed, engine: &str, exit: i32, kvctl: impl Fn(&str) -> KvctlRun) {
    bed.client().configure(&json!({ "quota_processors": 5, "free_plan": true, "balancers_forbidden": true }));
    let example = testkit::manual(EXAMPLE);
    std::fs::write(bed.file("cluster.yaml"), example).expect("written");
    let up = format!("{UP} --engine {engine}");

    let refused = kvctl(&up);
    let advice = &refused.exits(exit).stderr;
    assert!(advice.contains("ask AWS Support") && !advice.contains("report a bug"), "{refused}");
    let commands = crate::printed_commands::find_commands(advice.split_once("you can delete it").expect("a way out").1);
    kvctl(&format!("{} --yes", commands[0].words[1..].join(" "))).exits(0);

    let lines = advice.lines().skip_while(|line| !line.ends_with("settings in cluster.yaml:")).skip(1);
    let settings: Vec<&str> = lines.take(3).map(str::trim).collect();
    assert!(settings.iter().all(|setting| example.contains(setting)), "{settings:?}");
    let kept = example.lines().filter(|line| !line.starts_with("zones:") && !line.starts_with("accept_zone_outage:"));
    std::fs::write(bed.file("cluster.yaml"), kept.chain(settings).collect::<Vec<_>>().join("\n")).expect("written");
    kvctl(&up).exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn account_without_load_balancers_gets_settings_that_work() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_forbidden_balancer(&bed, "sdk", 1, |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn settings_that_a_refusal_prints_pass_the_preflight() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (region, vcpus, addresses) in [
        ("us-east-1", 5, 5),
        ("us-east-1", 64, 1),
        ("us-west-1", 64, 5),
        ("ap-northeast-1", 64, 0),
        ("eu-south-2", 64, 5),
    ] {
        bed.delete_state();
        bed.client().configure(&json!({ "quota_processors": vcpus, "quota_addresses": addresses }));
        write_spec(&bed, &format!("region: {region}\n"));

        let refused = run_expecting_refusal(&bed, UP, Vec::new(), 13, &["fit the account:", "--skip-preflight"]);

        let advice = refused.stderr.lines().skip_while(|line| !line.ends_with("fit the account:")).skip(1);
        let settings: Vec<&str> = advice.take_while(|line| !line.contains("--skip-preflight")).map(str::trim).collect();
        write_spec(&bed, &format!("region: {region}\n{}\n", settings.join("\n")));
        bed.kvctl(PLAN).exits(10);
    }
}

#[test]
fn block_public_access_is_reported_for_the_traffic_that_it_drops() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.enforce_printed_policy("");
    for (mode, keys, expected) in [
        ("off", "", [false, false]),
        ("block-ingress", "", [true, false]),
        ("block-bidirectional", "", [true, true]),
        ("block-bidirectional", "load_balancer: internal\n", [false, true]),
    ] {
        bed.client().configure(&json!({ "block_public_access": mode }));
        write_spec(&bed, keys);

        let run = bed.kvctl(PLAN);

        let ways_out = ["or set `load_balancer: internal`", "or set `nat: none`"];
        assert_eq!(ways_out.map(|text| run.exits(10).stdout.contains(text)), expected, "{mode} {keys}");
    }
}

#[test]
fn shared_vpc_uses_no_quota_and_does_not_show_the_accounts_setting() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    let vpc = |filter, value| {
        client.ec2("DescribeVpcs", &[("Filter.1.Name", filter), ("Filter.1.Value.1", value)]).value("vpcId")
    };
    client.configure(&json!({
        "quota_vpcs": 2,
        "shared_vpc": vpc("is-default", "true"),
        "block_public_access": "block-ingress",
        "public_access_exclusions": [vpc("tag:Name", "shop")],
    }));
    write_spec(&bed, "");
    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");

    let run = bed.kvctl(PLAN);

    for text in ["needs 1 VPC (quota 2, used 1)", "no client can reach the load balancer"] {
        assert!(run.exits(10).stdout.contains(text), "{run}");
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn first_launch_waits_for_the_validation_of_the_account() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n");

    bed.client().configure(&json!({ "account_blocked": true }));
    let run = bed.kvctl(UP);
    assert!(run.exits(1).stderr.contains("ask AWS Support") && !run.stderr.contains("bug"), "{run}");

    bed.client().configure(&json!({ "account_blocked": false, "unverified_launches": 10_000 }));
    let run = bed.kvctl(UP);
    let advice = &run.exits(14).stderr;
    assert!(
        advice.contains("wait for its email") && advice.contains("running  1 ") && !advice.contains("bug"),
        "{run}"
    );

    bed.client().configure(&json!({ "unverified_launches": 3 }));
    bed.kvctl(UP).exits(0);
}
