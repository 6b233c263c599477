//! The matrix and the picture of a cluster in an existing VPC, whose owner's rules only an account has.
//!
//! The tour draws a cluster in its own VPC.

use crate::commands::networks::create_existing_vpc;
use crate::harness::AwsTestBed;

#[test]
#[ignore = "deep: aws-commands"]
fn matrix_and_picture_show_what_the_owner_of_a_vpc_blocks() {
    let Some(bed) = AwsTestBed::start() else { return };
    let (vpc, acl) = create_existing_vpc(&bed);
    bed.kvctl(&format!("cluster init --vpc {vpc}")).exits(0);
    bed.kvctl("cluster up -f cluster.yaml --yes").exits(0);
    let healthy = bed.kvctl("verify reachability");
    assert!(healthy.exits(0).stdout.contains(" udp/7947") && !healthy.stdout.contains(['!', '✗']), "{healthy}");

    let deny_gossip = [
        ("NetworkAclId", acl.as_str()),
        ("RuleNumber", "90"),
        ("Egress", "false"),
        ("Protocol", "17"),
        ("RuleAction", "deny"),
        ("CidrBlock", "0.0.0.0/0"),
        ("PortRange.From", "7947"),
        ("PortRange.To", "7947"),
    ];
    bed.client().ec2("CreateNetworkAclEntry", &deny_gossip).xml();
    let run = bed.kvctl("verify reachability --diagram network.svg");

    assert!(run.exits(10).stdout.contains("tcp/7946 tcp/9090 tcp/9100 ✗udp/7947"), "{run}");
    let svg = std::fs::read_to_string(bed.file("network.svg")).expect("the picture");
    let document = roxmltree::Document::parse(&svg).expect("well-formed XML");
    let class_of = |start: &str| {
        let mut texts = document.descendants().filter(|node| node.has_tag_name("text"));
        texts
            .find(|node| node.text().is_some_and(|text| text.starts_with(start)))
            .and_then(|node| node.attribute("class"))
    };
    assert_eq!(class_of("udp/7947"), Some("code bad centered"), "{svg}");
    assert_eq!(class_of("tcp/7946"), Some("code normal centered"), "{svg}");
    assert_eq!(svg.matches(">udp/7947<").count(), 1, "six findings share one label: {svg}");
    for shown in [vpc.as_str(), "10.0.3.0/24", "10.0.1.14", "nat-", "HIGH KV-OWNER-001"] {
        assert!(class_of(shown).is_some(), "{shown} is not in {svg}");
    }
}
