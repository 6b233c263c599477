//! `kvctl verify --fix` repairs each defect in one run and touches nothing else. A repair can be undone, and is refused
//! for a cluster that Terraform manages.
//!
//! All defects share one cluster, which must match the reference after each repair. `infra` tests the repair of every
//! seeded defect; these tests cover the round trip to AWS.

use super::{finding_ids, parse_report, run_verify};
use crate::harness::{AwsTestBed, REPAIR_POLICY_PARTS, UP};
use crate::inventory::AccountInventory;
use crate::network::reference_lines;
use crate::sample::pick_evenly;

const FIX: &str = "verify all kvstore-dev --provider aws --fix --yes -o json --undo-file undo.json";

/// An EC2 action with its parameters. A value `@x` is the id of the resource `kvstore-dev-x`.
type Ec2Call = (&'static str, &'static [(&'static str, &'static str)]);

struct DefectCase {
    calls: &'static [Ec2Call],
    found: &'static [&'static str],
}

/// Builds a call that adds an ingress rule to a security group.
macro_rules! admit {
    ($group:literal, $protocol:literal, $port:literal, $range:expr, $cidr:literal) => {
        (
            "AuthorizeSecurityGroupIngress",
            &[
                ("GroupId", $group),
                ("IpPermissions.1.IpProtocol", $protocol),
                ("IpPermissions.1.FromPort", $port),
                ("IpPermissions.1.ToPort", $port),
                ($range, $cidr),
            ],
        )
    };
}

const V4: &str = "IpPermissions.1.IpRanges.1.CidrIp";
const V6: &str = "IpPermissions.1.Ipv6Ranges.1.CidrIpv6";

const DEFECTS: &[DefectCase] = &[
    DefectCase { calls: &[admit!("@sg-nodes", "tcp", "22", V4, "0.0.0.0/0")], found: &["KV-SG-003"] },
    DefectCase {
        calls: &[
            admit!("@sg-nodes", "tcp", "7946", V4, "0.0.0.0/1"),
            admit!("@sg-nodes", "tcp", "7946", V4, "128.0.0.0/1"),
        ],
        found: &["KV-SG-004"],
    },
    DefectCase { calls: &[admit!("@sg-nodes", "tcp", "8080", V6, "::/0")], found: &["KV-SG-007"] },
    DefectCase { calls: &[admit!("@sg-monitoring", "-1", "-1", V4, "10.9.0.0/16")], found: &["KV-SG-016"] },
    DefectCase { calls: &[admit!("@sg-default", "tcp", "443", V4, "10.0.0.0/16")], found: &["KV-SG-011"] },
    DefectCase {
        calls: &[(
            "RevokeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-nodes"),
                ("IpPermissions.1.IpProtocol", "udp"),
                ("IpPermissions.1.FromPort", "7947"),
                ("IpPermissions.1.ToPort", "7947"),
                ("IpPermissions.1.Groups.1.GroupId", "@sg-nodes"),
            ],
        )],
        found: &["KV-SG-006"],
    },
    DefectCase {
        calls: &[(
            "DeleteNetworkAclEntry",
            &[("NetworkAclId", "@acl-private"), ("Egress", "false"), ("RuleNumber", "400")],
        )],
        found: &["KV-NACL-002"],
    },
    DefectCase {
        calls: &[(
            "ReplaceRoute",
            &[
                ("RouteTableId", "@rtb-private-us-east-1a"),
                ("DestinationCidrBlock", "0.0.0.0/0"),
                ("NatGatewayId", "@nat-us-east-1b"),
            ],
        )],
        found: &["KV-NET-005"],
    },
    DefectCase { calls: &[("DeleteFlowLogs", &[("FlowLogId.1", "@fl-vpc")])], found: &["KV-FLOW-001"] },
    DefectCase {
        calls: &[("CreateTags", &[("ResourceId.1", "@sg-lb"), ("Tag.1.Key", "Name"), ("Tag.1.Value", "mine")])],
        found: &["KV-TAG-002"],
    },
];

fn inject_defect(bed: &AwsTestBed, census: &AccountInventory, calls: &[Ec2Call]) {
    for (action, parameters) in calls {
        let value = |text: &'static str| match text.strip_prefix('@') {
            Some(name) => census.id(&format!("kvstore-dev-{name}")).to_owned(),
            None => text.to_owned(),
        };
        let values: Vec<(&str, String)> = parameters.iter().map(|(name, text)| (*name, value(text))).collect();
        let values: Vec<(&str, &str)> = values.iter().map(|(name, text)| (*name, text.as_str())).collect();
        bed.client().ec2(action, &values).xml();
    }
}

#[test]
fn fix_repairs_defects_and_changes_nothing_else() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    bed.enforce_policy_parts(REPAIR_POLICY_PARTS, "");
    let healthy = bed.inventory();
    for defect in pick_evenly(DEFECTS, 2) {
        inject_defect(&bed, &bed.inventory(), defect.calls);
        assert_eq!(run_verify(&bed, "", Vec::new(), 10), defect.found);
        let dry = bed.kvctl_with(&FIX.replace("--yes", "--dry-run"), Vec::new(), 0);
        dry.exits(10);
        assert!(bed.proxy.changes().is_empty() && dry.stderr.contains("would fix it"), "{dry}");
        let run = bed.kvctl_with(FIX, Vec::new(), 0);
        run.exits(0);
        assert_eq!(finding_ids(&parse_report(&run)), [""; 0], "{:?}: {run}", defect.found);
        assert!(!bed.proxy.changes().is_empty(), "{run}");
        bed.inventory().assert_lines(&reference_lines(), &run);
        assert_eq!(run_verify(&bed, "", Vec::new(), 0), [""; 0]);
    }
    let replaced = healthy.missing_in(&bed.inventory());
    // Only the deleted flow log and the revoked rule get new ids.
    let recreated = ["kvstore-dev-fl-vpc", "kvstore-dev-sg-nodes/in/7947"];
    assert!(replaced.iter().all(|name| recreated.iter().any(|one| name.contains(one))), "{replaced:?} were made anew");
}

#[test]
#[ignore = "deep: aws-commands"]
fn fix_closes_ssh_although_tagging_a_restored_rule_is_denied() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    bed.enforce_policy_parts(REPAIR_POLICY_PARTS, "");
    let restored: Ec2Call = admit!("@sg-nodes", "tcp", "8080", V4, "10.0.0.0/16");
    inject_defect(&bed, &bed.inventory(), &[("RevokeSecurityGroupIngress", restored.1), restored, DEFECTS[0].calls[0]]);
    // The cluster's name wins over a file of that name.
    std::fs::write(bed.file("kvstore-dev"), r#"{"SecurityGroups": []}"#).expect("written");
    assert!(bed.kvctl("verify sg-rules kvstore-dev").exits(10).stdout.contains("KV-SG-003"));

    let run = bed.kvctl_with(FIX, vec![super::deny_rule("CreateTags", "UnauthorizedOperation")], 0);
    assert!(run.exits(15).stderr.contains("ec2:CreateTags"), "{run}");
    assert!(run.stderr.contains("kvstore-dev-sg-nodes allows tcp/22 from 0.0.0.0/0"), "{run}");
    assert!(!bed.client().ec2("DescribeSecurityGroupRules", &[]).body.contains("<fromPort>22<"), "{run}");
    let run = bed.kvctl_with(FIX, Vec::new(), 0);
    bed.inventory().assert_lines(&reference_lines(), run.exits(0));
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn fix_can_be_undone_and_reapplied() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    bed.enforce_policy_parts(REPAIR_POLICY_PARTS, "");
    inject_defect(&bed, &bed.inventory(), DEFECTS[1].calls);
    let defective = bed.inventory().lines;
    bed.kvctl(FIX).exits(0);
    for expected in ["reverted 2 steps", "nothing is left to undo"] {
        let run = bed.kvctl("verify all kvstore-dev --provider aws --undo undo.json --yes");
        run.exits(0);
        assert!(run.stdout.contains(expected), "{run}");
        assert_eq!(bed.inventory().lines, defective, "{run}");
    }
    assert_eq!(run_verify(&bed, "", Vec::new(), 10), DEFECTS[1].found);
    let run = bed.kvctl("verify all kvstore-dev --provider aws --fix -o json");
    run.exits(13);
    assert_eq!(bed.inventory().lines, defective, "nothing changes without confirmation: {run}");
    bed.kvctl(FIX).exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn fix_ignores_equivalent_rules_and_refuses_terraform_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let census = bed.inventory();
    let world: Ec2Call = (
        "RevokeSecurityGroupIngress",
        &[
            ("GroupId", "@sg-lb"),
            ("IpPermissions.1.IpProtocol", "tcp"),
            ("IpPermissions.1.FromPort", "8080"),
            ("IpPermissions.1.ToPort", "8080"),
            (V4, "0.0.0.0/0"),
        ],
    );
    let halves: [Ec2Call; 2] =
        [admit!("@sg-lb", "tcp", "8080", V4, "0.0.0.0/1"), admit!("@sg-lb", "tcp", "8080", V4, "128.0.0.0/1")];
    inject_defect(&bed, &census, &[halves[0], halves[1], world]);
    let run = bed.kvctl_with(FIX, Vec::new(), 0);
    run.exits(0);
    assert!(bed.proxy.changes().is_empty(), "{run}");

    let manager: Ec2Call =
        ("CreateTags", &[("ResourceId.1", "@vpc"), ("Tag.1.Key", "ManagedBy"), ("Tag.1.Value", "terraform")]);
    inject_defect(&bed, &census, &[manager]);
    let run = bed.kvctl_with(FIX, Vec::new(), 0);
    run.exits(13);
    assert!(bed.proxy.changes().is_empty() && run.stderr.contains("managed by terraform"), "{run}");
}

#[test]
fn verifying_nine_nodes_makes_bounded_read_only_calls() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(bed.file("cluster.yaml"), "provider: aws\nnodes_per_zone: 3\n").expect("written");
    bed.kvctl(&format!("{UP} -f cluster.yaml")).exits(0);
    assert_eq!(run_verify(&bed, "", Vec::new(), 0), [""; 0]);
    let calls = bed.proxy.calls();
    // The proxy names S3 calls by method: `GET bucket?versioning`.
    let reads =
        |action: &str| ["describe", "get", "list", "head"].iter().any(|verb| action.to_lowercase().contains(verb));
    let others: Vec<&str> = calls.iter().map(|call| call.action.as_str()).filter(|action| !reads(action)).collect();
    assert_eq!(others, [""; 0]);
    // Reading the tags of each node's key takes one call.
    assert!(calls.len() <= super::MAX_CALLS + 8 + 6, "{} calls", calls.len());
    eprintln!("verify: {} calls for nine nodes", calls.len());
}

#[test]
#[ignore = "deep: aws-commands"]
fn widening_load_balancer_access_prints_a_warning() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let group = bed.inventory().id("kvstore-dev-sg-lb").to_owned();
    for (action, cidr) in
        [("AuthorizeSecurityGroupIngress", "198.51.100.0/24"), ("RevokeSecurityGroupIngress", "0.0.0.0/0")]
    {
        let rule = [
            ("GroupId", group.as_str()),
            ("IpPermissions.1.IpProtocol", "tcp"),
            ("IpPermissions.1.FromPort", "8080"),
            ("IpPermissions.1.ToPort", "8080"),
            (V4, cidr),
        ];
        bed.client().ec2(action, &rule).xml();
    }
    let warning = "will allow 0.0.0.0/0 (tcp 8080), as cluster.yaml specifies; it currently allows 198.51.100.0/24";
    for line in [FIX.replace("--yes", "--dry-run"), "cluster up --provider aws --dry-run".to_owned()] {
        let run = bed.kvctl_with(&line, Vec::new(), 0);
        run.exits(10);
        assert!(format!("{}{}", run.stdout, run.stderr).contains(warning), "{run}");
        assert!(bed.proxy.changes().is_empty(), "{run}");
    }
}
