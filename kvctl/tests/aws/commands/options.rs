//! Optional settings: a single NAT gateway, an internal load balancer on port 443, a KMS key, a permissions boundary.
//!
//! Results are read directly from the emulator. `terraform::compare` runs the same checks with Terraform.

use testkit::run::KvctlRun;

use crate::harness::AwsTestBed;

pub(crate) const OPTIONS: &str = include_str!("options.yaml");
const UP: &str = "cluster up -f cluster.yaml --yes";
const ROLE: [(&str, &str); 1] = [("RoleName", "kvstore-dev-role-nodes-us-east-1")];

/// Creates the cluster with `engine` and asserts that every option took effect.
pub(crate) fn assert_options_applied(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    std::fs::write(bed.file("cluster.yaml"), OPTIONS).expect("written");
    let run = kvctl(&format!("{UP} --engine {engine}"));
    assert!(run.exits(0).stderr.contains("if us-east-1a fails"), "{run}");
    assert!(kvctl("context show").stdout.contains(":443"));
    let client = bed.client();
    assert_eq!(client.ec2("DescribeNatGateways", &[]).body.matches("<natGatewayId>").count(), 1);
    assert_eq!(client.ec2("DescribeRouteTables", &[]).body.matches("<natGatewayId>").count(), 3);
    let balancer = client.cluster_balancer();
    assert_eq!(balancer.value("Scheme"), "internal");
    assert_eq!(
        client.elb("DescribeListeners", &[("LoadBalancerArn", &balancer.value("LoadBalancerArn"))]).value("Port"),
        "443"
    );
    assert_eq!(client.ec2("DescribeVolumes", &[]).body.matches("key/11111111").count(), 6, "data and root disks");
    assert!(client.iam("GetRole", &ROLE).body.contains("policy/boundary"));
    kvctl("cluster plan").exits(0);
    kvctl("verify all").exits(0);
}

#[test]
#[ignore = "deep: aws"]
fn options_take_effect_and_are_verified() {
    let Some(bed) = AwsTestBed::start() else { return };
    assert_options_applied(&bed, "sdk", |line| bed.kvctl(line));
    bed.client().iam("DeleteRolePermissionsBoundary", &ROLE).xml();
    assert!(bed.kvctl("verify all").exits(10).stdout.contains("permissions boundary"));
    bed.kvctl(UP).exits(0);
    assert!(bed.client().iam("GetRole", &ROLE).body.contains("policy/boundary"));
}

#[test]
#[ignore = "deep: aws"]
fn changing_options_replaces_no_instance_or_volume() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(crate::harness::UP).exits(0);
    let before = bed.inventory();
    for (file, verified) in
        [(OPTIONS, 10), ("provider: aws\nnat: single\nclient_port: 443\n", 0), ("provider: aws\n", 0)]
    {
        std::fs::write(bed.file("cluster.yaml"), file).expect("written");
        bed.kvctl(UP).exits(0);
        // Volumes keep their original KMS key, which `verify` reports.
        bed.kvctl("verify all").exits(verified);
    }
    let lost = before.missing_in(&bed.inventory());
    assert!(!lost.iter().any(|name| name.contains("-node-") || name.contains("-vol-")), "{lost:?}");
    assert!(bed.client().iam("GetRole", &ROLE).body.contains("policy/boundary"), "a boundary is never taken off");
}
