//! What reaches a cluster from outside its own resources, and what `verify` says when it may not read something.

use std::collections::BTreeSet;

use serde_json::json;

use super::all_groups::admit;
use super::{deny_rule, run_verify};
use crate::harness::{AwsTestBed, UP};
use crate::sample::pick_evenly;

const OFFICE_ONLY: &str = "provider: aws\nclient_cidrs: [198.51.100.0/24]\n";
const STATE_BUCKET: &str = "/kvstore-dev-state-123456789012-us-east-1";

fn add_second_balancer(bed: &AwsTestBed) {
    let (census, client) = (bed.inventory(), bed.client());
    let id = |name: &str| census.id(&format!("kvstore-dev-{name}"));
    let [first, second] = ["a", "b"].map(|zone| id(&format!("subnet-public-us-east-1{zone}")));
    let balancer =
        [("Name", "metrics"), ("Type", "network"), ("Subnets.member.1", first), ("Subnets.member.2", second)];
    let balancer = client.elb("CreateLoadBalancer", &balancer).value("LoadBalancerArn");

    let port = [("Protocol", "TCP"), ("Port", "9100")];
    let group = client.elb("CreateTargetGroup", &[&port[..], &[("Name", "metrics"), ("VpcId", id("vpc"))]].concat());
    let group = group.value("TargetGroupArn");
    client.elb("RegisterTargets", &[("TargetGroupArn", &group), ("Targets.member.1.Id", id("node-a1"))]).xml();

    let forward = [
        ("LoadBalancerArn", balancer.as_str()),
        ("DefaultActions.member.1.Type", "forward"),
        ("DefaultActions.member.1.TargetGroupArn", &group),
    ];
    client.elb("CreateListener", &[&port[..], &forward].concat()).xml();
}

fn share_state_bucket(bed: &AwsTestBed) {
    let grant = json!({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::210987654321:root"},
        "Action": "s3:GetObjectTagging", "Resource": format!("arn:aws:s3:::{}/other", &STATE_BUCKET[1..])});
    let policy = json!({"Version": "2012-10-17", "Statement": [grant]}).to_string();
    assert!(bed.client().s3("PUT", &format!("{STATE_BUCKET}?policy"), &policy).status < 300);
    assert!(bed.client().s3("DELETE", &format!("{STATE_BUCKET}?publicAccessBlock"), "").status < 300);
}

#[test]
#[ignore = "deep: aws"]
fn no_denied_read_lets_a_defect_pass_on_a_new_machine() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(bed.file("office.yaml"), OFFICE_ONLY).expect("written");
    bed.kvctl("cluster up -f office.yaml --yes").exits(0);

    // The defaults allow this rule, so only the recorded specification shows that it is wrong.
    admit(&bed, bed.inventory().id("kvstore-dev-sg-lb"), "8080", "0.0.0.0/0");
    add_second_balancer(&bed);
    share_state_bucket(&bed);
    bed.delete_state();
    assert_eq!(run_verify(&bed, "", Vec::new(), 10), ["KV-LB-012", "KV-S3-007", "KV-S3-008", "KV-SG-004"]);

    let actions: BTreeSet<String> = bed.proxy.calls().into_iter().map(|call| call.action).collect();
    assert!(actions.len() > 30, "{actions:?}");
    for action in pick_evenly(actions.into_iter().filter(|action| action != "GetCallerIdentity"), 3) {
        let action: &str = action.leak();
        for topic in ["sg-rules", "load-balancer", "buckets"] {
            bed.delete_state();
            let line = format!("verify {topic} kvstore-dev --provider aws");
            let run = bed.kvctl_with(&line, vec![deny_rule(action, "AccessDenied")], 0);
            assert!([10, 11].contains(&run.exit), "{topic} without {action}: {run}");
        }
    }

    bed.delete_state();
    let without_record = || vec![deny_rule("GET object", "AccessDenied")];
    let run = bed.kvctl_with("verify sg-rules kvstore-dev --provider aws", without_record(), 0);
    assert!(run.exits(11).stderr.contains("-f cluster.yaml"), "{run}");
    bed.kvctl_with("verify sg-rules -f office.yaml", without_record(), 0).exits(10);
}

#[test]
#[ignore = "deep: aws-commands"]
fn propagated_route_counts_only_if_it_diverts_a_flow_and_is_never_removed() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let (census, client) = (bed.inventory(), bed.client());
    let gateway = client.ec2("CreateVpnGateway", &[("Type", "ipsec.1")]).value("vpnGatewayId");
    client.ec2("AttachVpnGateway", &[("VpnGatewayId", &gateway), ("VpcId", census.id("kvstore-dev-vpc"))]).xml();
    let propagate = |block| {
        let table = census.id("kvstore-dev-rtb-private-us-east-1a");
        client
            .ec2("CreateRoute", &[("RouteTableId", table), ("DestinationCidrBlock", block), ("GatewayId", &gateway)])
            .xml();
    };

    propagate("192.168.0.0/16");
    assert_eq!(run_verify(&bed, "", Vec::new(), 0), [""; 0]);
    propagate("128.0.0.0/1");
    assert_eq!(run_verify(&bed, "", Vec::new(), 10), ["KV-NET-009"]);

    for (line, exit) in [("verify all kvstore-dev --provider aws --fix --yes", 10), (UP, 0)] {
        bed.kvctl_with(line, Vec::new(), 0).exits(exit);
        assert!(bed.proxy.changes().iter().all(|call| !call.action.contains("Route")), "{line}");
    }
}
